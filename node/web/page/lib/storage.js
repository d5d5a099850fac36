/**
 * @file Replacements for `localStorage` and `sessionStorage` that never throw.
 *
 * The originals throw if the browser blocks site data or its storage is full. Values then last
 * until the page is closed or reloaded.
 */

import { addOn } from "./add_on.js";

/**
 * Return the browser's storage of this name if it is writable, otherwise one in memory.
 *
 * @param {"localStorage" | "sessionStorage"} name
 * @returns {PageStorage & {isTemporary?: boolean}}
 */
function openStorage(name) {
  const open = () => addOn?.scoped(window[name]) ?? window[name];
  try {
    window[name].setItem("probe", "x".repeat(1024)); // More than the page stores for one table.
    window[name].removeItem("probe");
    return open();
  } catch {
    /** @type {Map<string, ?string>} */
    const values = new Map();
    // Hostile links can fill a shared storage, which must not hide the keys that it already has.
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
/** Tabs with the same scope share their stored values. */
export const storageScope = addOn?.scope ?? "";
