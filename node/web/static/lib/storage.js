/**
 * @file Replacements for `localStorage` and `sessionStorage` that never throw.
 *
 * The originals throw if the browser blocks site data or its storage is full. Values then last
 * until the page is closed or reloaded.
 *
 * On a static site, each host and link secret has its own values. A host can claim any group id,
 * so a key that was stored by group id alone would sign for whoever claims it.
 */

import { linkedTable } from "./site.js";

const SCOPE_CHARS_MAX = 32_000; // Keeps one host from filling the storage that all tables share.

/**
 * Return a storage that keeps all of its values in the item `scope` of `storage`.
 *
 * @param {Storage} storage
 * @param {string} scope
 * @returns {Pick<Storage, "getItem" | "setItem" | "removeItem">}
 */
function scoped(storage, scope) {
  const read = () => new Map(JSON.parse(storage.getItem(scope) ?? "[]"));
  /** @param {Iterable<[string, string]>} values */
  const write = (values) => {
    const text = JSON.stringify([...values]);
    if (text.length <= SCOPE_CHARS_MAX) storage.setItem(scope, text);
  };
  return {
    getItem: (key) => read().get(key) ?? null,
    setItem: (key, value) => write(read().set(key, String(value))),
    removeItem: (key) => write([...read()].filter(([other]) => other !== key)),
  };
}

/**
 * Return the browser's storage of this name if it is writable, otherwise one in memory.
 *
 * @param {"localStorage" | "sessionStorage"} name
 * @returns {Pick<Storage, "getItem" | "setItem" | "removeItem"> & {isTemporary?: boolean}}
 */
function openStorage(name) {
  const open = () => (linkedTable ? scoped(window[name], linkedTable.scope) : window[name]);
  try {
    window[name].setItem("probe", "x".repeat(1024)); // More than the page stores for one table.
    window[name].removeItem("probe");
    return open();
  } catch {
    /** @type {Map<string, ?string>} */
    const values = new Map();
    // Hostile links can fill a site's storage, which must not hide the keys that it already has.
    /** @param {string} key */
    const storedItem = (key) => {
      try {
        return open().getItem(key);
      } catch {
        return null;
      }
    };
    return {
      isTemporary: true,
      getItem: (key) => (values.has(key) ? (values.get(key) ?? null) : storedItem(key)),
      setItem: (key, value) => values.set(key, value),
      removeItem: (key) => values.set(key, null),
    };
  }
}

export const localStorage = openStorage("localStorage");
export const sessionStorage = openStorage("sessionStorage");
