/** @file Installs the static site as the page's add-on. It must import no module that reads that. */

import { installAddOn } from "../lib/add_on.js";
import { t } from "../texts/catalog.js";
import { fromHex } from "../verify/proof.js";
import { GuestLink, isLinkSupported } from "./link.js";
import { linkedTable, rememberLink, shareLink } from "./linked_table.js";
import { scoped } from "./scoped_storage.js";

const relayHosts = linkedTable?.relayHosts ?? [];

/** @type {Map<string, GuestLink>} By the node's identity key, or "" for the host. */
const links = new Map();

/** @param {string} url */
function linkTo(url) {
  const table = /** @type {NonNullable<typeof linkedTable>} */ (linkedTable);
  const link = links.get(url) ?? new GuestLink({ ...table, node: fromHex(url || table.node) });
  links.set(url, link);
  return link;
}

/**
 * Return [name, identity key] of the members who run a node, except the host; online ones first.
 *
 * @param {TableView} view
 */
const otherNodes = ({ players, member_keys: keys, offline }) =>
  players
    .flatMap(({ name, guest, removed }, index) => (guest || removed ? [] : [[name, keys[index]]]))
    .filter(([, key]) => key !== linkedTable?.node)
    .sort(([a], [b]) => Number(offline.includes(a)) - Number(offline.includes(b)));

async function check() {
  if (!linkedTable) return "noLink";
  return (await isLinkSupported()) ? "searching" : "unsupported";
}

/** @param {string} relays */
const joinNote = (relays) =>
  t("lobby.siteNote", {
    site: location.host,
    relays,
    count: relayHosts.length,
  });

installAddOn({
  check,
  relayHosts,
  scope: linkedTable?.scope,
  scoped: (storage) => (linkedTable ? scoped(storage, linkedTable.scope) : storage),
  invite: linkedTable?.invite,
  linkTo,
  fallbacksOf: otherNodes,
  onKeyUsed: rememberLink,
  shareLink,
  joinNote,
  trustText: (values) => t("table.siteTrust", values),
});
