/**
 * @file The table's link when the page runs on a static site (node/web/site/export.py).
 *
 * All tables share the site's origin, and anyone can make up a link. The link is therefore only
 * data: it names relays, a secret and the host's identity key, which the handshake verifies.
 */

import { INVITE_CHARS, linkFields } from "../lib/link_fields.js";
import { fromHex } from "../verify/proof.js";

const RELAYS_MAX = 4; // As in an invite. Bounds the servers that a link can make the page contact.
const LINK_CHARS_MAX = 16_000; // The page stores the link, in storage that all tables share.
const LAST_LINK = "last link";

/**
 * Return the table in a URL's fragment, or null if the fragment is incomplete or invalid.
 *
 * @param {string} fragment
 */
function parseLink(fragment) {
  const fields = linkFields(fragment);
  const [node, secret] = [fields.get("node") ?? "", fields.get("secret") ?? ""];
  const relays = fields.getAll("relay").slice(0, RELAYS_MAX);
  const isValid =
    fragment.length <= LINK_CHARS_MAX &&
    /^[0-9a-f]{64}$/.test(node) &&
    /^[0-9a-f]{32}$/.test(secret) &&
    relays.length > 0 &&
    relays.every((relay) => relay.startsWith("wss://") && URL.canParse?.(relay) !== false);
  if (!isValid) return null;
  return {
    node,
    secret: fromHex(secret),
    invite: fields.get("invite")?.slice(0, INVITE_CHARS) ?? "",
    relays,
    relayHosts: relays.map((relay) => new URL(relay).hostname),
    scope: `${node} ${secret}`,
    fragment: `${fields}`,
  };
}

/** Return the page's fragment. An icon on the home screen may open the page without one. */
function currentFragment() {
  try {
    return location.hash.slice(1) || (window.localStorage.getItem(LAST_LINK) ?? "");
  } catch {
    return ""; // The browser blocks site data.
  }
}

/** The table that the link names. It is null in a frame, where another site could cover buttons. */
export const linkedTable = top === self ? parseLink(currentFragment()) : null;

// A reload must not switch to a table that another tab has joined since.
if (linkedTable && !location.hash) history.replaceState(null, "", `#${linkedTable.fragment}`);

/** Return the link with which another phone can ask for a seat. */
export const shareLink = () => `${location.origin}${location.pathname}#${linkedTable?.fragment}`;

let isRemembered = false;

/** Open this table from now on if the page starts without a link. */
export function rememberLink() {
  if (!linkedTable || isRemembered) return;
  isRemembered = true;
  try {
    window.localStorage.setItem(LAST_LINK, linkedTable.fragment);
  } catch {
    // The browser blocks site data, and the join form says so.
  }
}
