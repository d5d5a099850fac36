/**
 * @file Replacements for `localStorage` and `sessionStorage` that never throw.
 *
 * The originals throw if the browser blocks site data or its storage is full. Values then last
 * until the page is closed or reloaded.
 */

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
    return window[name];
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
