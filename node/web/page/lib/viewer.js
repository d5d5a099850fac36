/** @file Who views the page, according to its URL: the owner, a guest or a big screen. */

import { addOn } from "./add_on.js";
import { INVITE_CHARS, linkFields } from "./link_fields.js";
import { sessionStorage } from "./storage.js";

// Secrets arrive in the URL's fragment. They are saved so that a reload of the tab works.
const fragment = addOn ? "" : location.hash.slice(1); // An add-on reads its own link.
const linkedInvite = linkFields(fragment).get("invite")?.slice(0, INVITE_CHARS);
if (linkedInvite !== undefined) {
  sessionStorage.setItem("invite", linkedInvite);
  history.replaceState(null, "", location.pathname + location.search);
} else if (fragment) sessionStorage.setItem("secret", fragment);

/** The secret from the QR code, or "" if the guest typed the address. It admits nobody. */
export const guestInvite = addOn?.invite ?? linkedInvite ?? sessionStorage.getItem("invite") ?? "";
/** True if a part of that secret was lost on the way. */
export const isLinkDamaged = guestInvite.length % INVITE_CHARS > 0;

/** The owner's bearer token for the API, or "". */
export const ownerToken = sessionStorage.getItem("secret") ?? "";
/** True if the viewer is the player who runs the node. Every other viewer is a guest. */
export const isOwner = Boolean(ownerToken);
/** Return true if a guest server's address is a public one. @param {string} address */
export const isPublicAddress = (address) => address.startsWith("https://");
/** True at a table's public address, where each request needs the invite or a seat. */
export const isOutside = !addOn && isPublicAddress(location.origin);
/** True if the page has not come from the table's own network. */
export const isRemote = Boolean(addOn) || isOutside;
/** The query with which the page shows the table without controls. */
const BIG_SCREEN_QUERY = "?view=big-screen";
export const bigScreenUrl = () =>
  location.pathname + BIG_SCREEN_QUERY + (addOn ? location.hash : "");
/** False on a big screen that only watches. */
export const hasControls = location.search !== BIG_SCREEN_QUERY;
export let isBigScreen = !hasControls;
/** True on a big screen that has the owner's controls, but no seat. */
export let isTableScreen = false;
/** Make the page that of a computer that is the table. Call it before the table is drawn. */
export function becomeTableScreen() {
  isBigScreen = true;
  isTableScreen = hasControls;
}
// A new fragment holds a different token or invite, and browsers do not reload for it.
addEventListener("hashchange", () => location.reload());
