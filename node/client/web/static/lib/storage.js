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

/** Return a storage that keeps all of its values in the item `scope` of `storage`. */
function scoped(storage, scope) {
  const read = () => new Map(JSON.parse(storage.getItem(scope)));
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
  try {
    window[name].setItem("probe", "x".repeat(1024)); // More than the page stores for one table.
    window[name].removeItem("probe");
    return linkedTable ? scoped(window[name], linkedTable.scope) : window[name];
  } catch {
    const values = new Map();
    return {
      isTemporary: true,
      getItem: (key) => values.get(key) ?? null,
      setItem: (key, value) => values.set(key, value),
      removeItem: (key) => values.delete(key),
    };
  }
}

export const localStorage = openStorage("localStorage");
export const sessionStorage = openStorage("sessionStorage");
