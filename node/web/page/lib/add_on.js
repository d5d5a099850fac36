/** @file The one way in which an add-on changes the page. The bundle that a node serves has none. */

/**
 * @typedef {object} AddOn Reaches the nodes for a page that none of them has served.
 * @property {() => Promise<"unsupported" | "noLink" | "searching">} check Resolves to the greeting.
 *   The page connects only after "searching".
 * @property {string[]} relayHosts The servers that the page contacts.
 * @property {string} [scope] Separates this table's storage and tabs from those of others.
 * @property {(storage: Storage) => PageStorage} scoped Returns this table's part of a storage.
 * @property {string} [invite]
 * @property {(url: string) => NodeLink} linkTo The url is "" or that of a fallback.
 * @property {(view: TableView) => string[][]} fallbacksOf Returns [name, url] of the other nodes.
 * @property {() => void} onKeyUsed
 * @property {() => string} shareLink
 * @property {(relays: string) => string} joinNote Takes `relayHosts` as a list in words.
 * @property {(values: object) => string} trustText
 */

/**
 * @typedef {object} NodeLink
 * @property {(path: string, signal: AbortSignal) => Promise<Response>} get
 * @property {(channel: Channel) => Promise<void>} openChannel
 * @property {() => void} close
 */

/** @type {AddOn | undefined} */
export let addOn;

/** Call this before any module that reads `addOn` is imported. @param {AddOn} installed */
export function installAddOn(installed) {
  addOn = installed;
}
