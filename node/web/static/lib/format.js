/** @file Formats numbers, lists and texts for players. */

/**
 * Replace the {placeholders} in a text. Numbers get thousands separators, and "a" becomes "an"
 * before 8 and 11. The computer "Anna (table)" is called Anna's.
 *
 * @param {string} text
 * @param {object} [values]
 */
export function fill(text, values = {}) {
  return text
    .replace(/\{(\w+)\}/g, (_, name) => (Reflect.get(values, name) ?? "").toLocaleString("en"))
    .replace(/ \(table\)(?=[’']s (computer|table|guest)| to let | can merge )/g, "")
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
/** Make a sentence of a node's message, which may be empty. @param {string} text */
export const sentence = (text) => text && capitalize(text).replace(/[^.?!]$/, "$&.");
/**
 * Join items as "a, b and c".
 *
 * @param {(string | number)[]} items
 */
export const formatList = (items) => items.join(", ").replace(/, ([^,]*)$/, " and $1");

/** More players than this are a crowd, which the screens summarize. The node has the same limit. */
export const LISTED_MAX = 16;
const CROWD_NAMES = 3;

/**
 * Join the names of players. A crowd is shortened to "a, b, c and 997 others".
 *
 * @param {string[]} names
 * @param {number} count The number of players, if `names` has only some of them.
 */
export function formatNames(names, count = names.length) {
  if (count <= Math.min(LISTED_MAX, names.length)) return formatList(names);
  return formatList([...names.slice(0, CROWD_NAMES), `${chips(count - CROWD_NAMES)} others`]);
}

const ORDINALS = new Intl.PluralRules("en", { type: "ordinal" });
/** @type {Record<string, string>} */
const SUFFIXES = { one: "st", two: "nd", few: "rd", other: "th" };
/**
 * Format a place, such as "1st" or "212th".
 *
 * @param {number} n
 */
export const ordinal = (n) => chips(n) + SUFFIXES[ORDINALS.select(n)];
