/** @file Formats numbers, lists and texts for players. */

/**
 * Replace the {placeholders} in a text. Numbers get thousands separators, and "a" becomes "an"
 * before 8 and 11.
 *
 * @param {string} text
 * @param {object} [values]
 */
export function fill(text, values = {}) {
  return text
    .replace(/\{(\w+)\}/g, (_, name) => (Reflect.get(values, name) ?? "").toLocaleString("en"))
    .replace(/\ba (?=8\b|11\b)/g, "an ");
}

/** @param {number} n */
export const chips = (n) => n.toLocaleString("en");
/**
 * Format a net result: "+5", "−5" or "0".
 *
 * @param {number} n
 */
export const signed = (n) => (n > 0 ? "+" : n < 0 ? "−" : "") + chips(Math.abs(n));
/** @param {string} text */
export const capitalize = (text) => text[0].toUpperCase() + text.slice(1);
/**
 * Join items as "a, b and c".
 *
 * @param {(string | number)[]} items
 */
export const formatList = (items) => items.join(", ").replace(/, ([^,]*)$/, " and $1");
