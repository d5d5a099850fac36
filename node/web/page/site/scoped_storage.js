/**
 * @file Gives each host and link secret its own stored values.
 *
 * A host can claim any group id, so a key that was stored by group id alone would sign for whoever
 * claims it.
 */

const SCOPE_CHARS_MAX = 32_000; // Keeps one host from filling the storage that all tables share.

/**
 * Return a storage that keeps all of its values in the item `scope` of `storage`.
 *
 * @param {Storage} storage
 * @param {string} scope
 * @returns {PageStorage}
 */
export function scoped(storage, scope) {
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
