/** @file The sheets that bring a player to a running table: Invite, and Restore seat. */

import { op, submit } from "../game/operations.js";
import { capitalize, fill, formatList } from "../lib/format.js";
import { isOnSite, shareLink } from "../lib/site.js";
import { app, game } from "../lib/store.js";
import { guestInvite, isOutside, isOwner, isPublicAddress } from "../lib/viewer.js";
import { request } from "../net/api.js";
import { tryPublicLink } from "../net/servers.js";
import { PUBLIC, REACH, TEXT } from "../texts/panels.js";
import { primaryButton } from "../ui/controls.js";
import { copyText, openSheet, refreshSheet } from "../ui/dialog.js";
import { $, h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { ask, mayModerate, post, stopServing } from "./actions.js";
import { checkPublicAddress, publicAddressField, publicReach } from "./public_address.js";
import { qrFigure } from "./qr_code.js";

const WORDS = TEXT.invite;

const state = {
  /**
   * The node's reply with its invite to the group.
   *
   * @type {Partial<Api<"InviteReply"> & Failure>}
   */
  reply: {},
  /** @type {"checking" | Awaited<ReturnType<typeof tryPublicLink>>} */
  publicLink: "checking",
};

/** A seat outlasts a reset of the link with which its phone came, so that link may be dead. */
async function checkPublicLink() {
  state.publicLink = "checking";
  state.publicLink = await tryPublicLink();
  refreshSheet();
}

export async function openInvite() {
  state.reply = {};
  if (isOutside) checkPublicLink();
  openSheet(inviteSheet);
  if (isOwner) state.reply = await request("GET", "invite");
  refreshSheet();
}

async function resetLink() {
  if (!(await ask("reset"))) return;
  state.reply = (await post("invite/reset")) ?? state.reply;
  await checkPublicAddress();
}

const resetButton = () => h("button.secondary", { onclick: resetLink }, WORDS.reset);

/**
 * Explain how the guest with this name gets their seat on another phone.
 *
 * @param {string} name
 */
export function openRestore(name) {
  const [title, text] = TEXT.restoreSheet.map((part) => fill(part, { name }));
  if (isOutside) checkPublicLink();
  openSheet(() => [title, h("p", text), phoneAccess()]);
}

/** @param {string} label @param {OnClick} onclick */
const goldButton = (label, onclick) => primaryButton([label], { onclick });

/** Return the way for a phone to reach the table, or what is missing for it. */
function phoneAccess() {
  if (isOnSite) return copyable(shareLink());
  if (isOutside) {
    if (state.publicLink === "valid") return copyable(`${origin}/#invite=${guestInvite}`);
    const texts = { checking: PUBLIC.checking, refused: WORDS.askHost, unanswered: TEXT.offline };
    return h("p", texts[state.publicLink]);
  }
  if (game.guest_address || game.site_link) return qrFigure();
  if (!navigator.onLine) return h("p", WORDS.noNetwork);
  return goldButton(WORDS.allowPhones, () => post("guests"));
}

/** @param {string} link @param {Child} [beside] */
function copyable(link, beside = undefined) {
  const copy = h("button.secondary", { onclick: () => copyText("invite") }, WORDS.copy);
  return [h("code", { id: "invite" }, link), h("div.pair", copy, beside)];
}

/** @param {SubmitEvent & {target: {elements: {site: HTMLInputElement}}}} event */
async function saveSite(event) {
  event.preventDefault();
  await post("app/site", { site: event.target.elements.site.value });
  state.reply = await request("GET", "invite");
  refreshSheet();
}

/**
 * Return who can use the host's link, with the fields for a public address and for a site.
 *
 * @param {string} link
 * @param {boolean} hasInternet
 * @param {string} address The address in the QR code.
 */
export function linkReach(link, hasInternet, address) {
  if (isPublicAddress(address)) {
    const field = publicAddressField(address, app.lobby && resetButton());
    return h("div.reach", h("small", publicReach()), field);
  }
  const site = link.match(/^(https:[^#]*\/)v\d+\/#/)?.[1] ?? "";
  const reach = fill(REACH[site ? "anywhere" : hasInternet ? "computers" : "local"], { site });
  const field = h("label.input", REACH.site, h("input", { id: "site", type: "url", value: site }));
  const form = h("form", { onsubmit: saveSite }, field, h("button.secondary", REACH.save));
  const summary = h("summary", site ? REACH.changeSite : REACH.addSite, icon("down"));
  const ontoggle = () => $("site").focus(); // This also scrolls to it.
  const details = hasInternet && h("details", { ontoggle }, summary, form, h("small", REACH.help));
  const publicField = publicAddressField("", null);
  return h("div.reach", h("small", `${reach} ${REACH.paste}`), publicField, details);
}

function linkSection() {
  const { reply } = state;
  if (reply.error !== undefined) return h("p.warning", capitalize(reply.error || TEXT.offline));
  if (!reply.invite) return null;
  const { guest_address: address, guest_invite: secret, site_link: siteLink } = game;
  const link = isPublicAddress(address)
    ? `${address}/#invite=${secret}`
    : `http://${address}/#invite=${secret}&table=${reply.invite}`;
  const reset = resetButton();
  return [
    h("p", address || siteLink ? WORDS.link : WORDS.code),
    copyable(address && !siteLink ? link : reply.invite, reset), // With a site, that is a link.
    (address || siteLink) && linkReach(siteLink, Boolean(game.internet_notice), address),
  ];
}

/** Return advice on what happens to phones if this computer goes offline. */
function failoverAdvice() {
  const others = game.view.guest_servers.filter(([, address]) => address !== game.guest_address);
  const name = formatList(others.map(([host]) => host));
  return fill(name ? WORDS.failover : WORDS.noFailover, { name });
}

function inviteSheet() {
  if (game.view.ended) return [WORDS.title, h("p", WORDS.ended)];
  if (game.view.locked) {
    const unlock = goldButton(TEXT.players.unlock, () => submit([op.setLocked(false)]));
    return [WORDS.title, h("p", WORDS.locked), mayModerate() && unlock];
  }
  if (isOutside && state.publicLink !== "valid") return [WORDS.title, phoneAccess()];
  if (!isOwner)
    return [
      WORDS.title,
      h("p", isOnSite || isOutside ? WORDS.share : WORDS.scanOnPhone),
      phoneAccess(),
    ];
  const worksAnywhere = game.site_link || isPublicAddress(game.guest_address);
  const localAdvice =
    game.guest_address && !worksAnywhere ? [WORDS.sameNetwork, failoverAdvice()] : [];
  return [
    WORDS.title,
    game.full && h("p.warning", WORDS.full),
    worksAnywhere ? h("p", WORDS.scanAnywhere) : game.guest_address && h("p", WORDS.scan),
    phoneAccess(),
    app.bluetooth && !app.practice && h("p", WORDS.bluetooth),
    linkSection(),
    [...localAdvice, game.internet_notice].map((text) => text && h("small", text)),
    game.guest_address && h("button.compact plain", { onclick: stopServing }, WORDS.stopServing),
  ];
}
