/** @file Formats numbers, lists and the node's texts in the page's language. */

import {
  capitalize,
  hasText,
  inEnglish,
  isolate,
  numberFormat,
  perLanguage,
  THE_HOST,
  t,
} from "../texts/catalog.js";
import { app, game } from "./store.js";
import { isBigScreen, isOwner } from "./viewer.js";

const ordinalRules = perLanguage((tag) => new Intl.PluralRules(tag, { type: "ordinal" }));
/** The English texts have no comma before "and", as in British usage. @param {string} tag */
const listLocale = (tag) => (tag === "en" ? "en-GB" : tag);
const andList = perLanguage((tag) => new Intl.ListFormat(listLocale(tag)));

/** @param {number} n */
export const chips = (n) => numberFormat().format(n);
/**
 * Format a net result: "+5", "−5" or "0".
 *
 * @param {number} n
 */
export const signed = (n) => (n > 0 ? "+" : n < 0 ? "−" : "") + chips(Math.abs(n));
/**
 * Join items as "a, b and c".
 *
 * @param {(string | number)[]} items
 */
export const formatList = (items) => andList().format(items.map(String).map(isolate));

/** Matches the start of a name that is as wide as 12 Latin letters, or as 6 others. */
const NAME_START = /^(?:\p{Script=Latin}[\p{Script=Latin} .'-]?|\P{M}\p{M}*){1,6}/u;

/** Shorten a name for a phone, where it must not push out the rest of its line. @param {string} name */
export function shortName(name) {
  const [start] = name.match(NAME_START) ?? [name];
  return name.length - start.length > 2 ? `${start.trim()}…` : name;
}

/** More players than this are a crowd, which the screens summarize. The node has the same limit. */
export const LISTED_MAX = 16;
const CROWD_NAMES = 3;

/** Join the full names of members, however many there are. @param {string[]} names */
export const formatAllNames = (names) => formatList(names.map(memberName));

/**
 * Join the names of players. A crowd is shortened to "a, b, c and 997 others".
 *
 * @param {string[]} names
 * @param {number} count The number of players, if `names` has only some of them.
 */
export function formatNames(names, count = names.length) {
  if (count <= Math.min(LISTED_MAX, names.length)) return formatAllNames(names);
  const named = names.slice(0, CROWD_NAMES).map(memberName);
  return formatList([...named, t("format.others", { count: count - named.length })]);
}

/**
 * Return a sentence about a player. Its text `me` addresses the viewer, and `other` names anyone else.
 *
 * @param {string} key
 * @param {{name: string | symbol, me: boolean}} player
 * @param {object} [values] The sentence's other placeholders.
 */
export const aboutPlayer = (key, { name, me }, values = {}) =>
  t(`${key}.${me ? "me" : "other"}`, { ...values, name });

/** Return true if the page is read by the member `name` alone. @param {unknown} name */
const isReader = (name) =>
  Boolean(name) &&
  !isBigScreen &&
  name === (app?.stage === "table" ? game?.myName : app?.lobby?.you);

/**
 * Return a member's name for a sentence. The page's own node is "the host" if it is not a player.
 *
 * @param {string} name
 */
export function nameInSentence(name) {
  const isOwnTable =
    app?.stage === "table"
      ? name === game?.host && name !== ownerName(name)
      : app?.lobby?.is_table && ownerName(name) === app.lobby.host;
  return isOwnTable && (!isOwner || isBigScreen) ? THE_HOST : memberName(name);
}

/** Like `formatNames`, for the subject of a sentence. @param {string[]} names */
export const namesInSentence = (names) =>
  names.length === 1 ? nameInSentence(names[0]) : formatNames(names);

/** Like `aboutPlayer`, for the member of that name. @param {string} key @param {string} name */
export const aboutMember = (key, name) =>
  aboutPlayer(key, { name: nameInSentence(name), me: isReader(name) });

/**
 * Format a place, such as "1st" or "212th".
 *
 * @param {number} n
 */
export const ordinal = (n) => t(`format.ordinal.${ordinalRules().select(n)}`, { n });

/** The placeholders that a node fills with English. */
const ENGLISH_VALUES = ["bet", "detail"];
/** A message may repeat a value, so each level of nested texts could double the length. */
const NODE_TEXT_CHARS_MAX = 2000;

/**
 * Translate a `Text` from the node (node/texts.py). A plain string stays English.
 *
 * A code selects only from the section "node", so it cannot name one of the page's own verdicts.
 * The section "aboutYou" has the same messages for the player whom they name.
 *
 * @param {NodeText | string | null | undefined} text
 * @returns {string}
 */
export function nodeText(text) {
  if (!text) return "";
  if (typeof text === "string") return inEnglish(capitalize(text));
  if (!hasText(`node.${text.code}`)) return t("format.unknownCode");
  const hasSubject = hasText(`aboutYou.${text.code}`);
  const values = Object.entries(text.values ?? {}).map(([name, value]) => {
    if (typeof value !== "string") return [name, nodeValue(value)];
    if (ENGLISH_VALUES.includes(name)) return [name, inEnglish(value)];
    return [name, name === "host" || hasSubject ? nameInSentence(value) : memberName(value)];
  });
  const isAboutReader = hasSubject && isReader(String(text.values?.name ?? text.values?.names));
  const key = isAboutReader ? `aboutYou.${text.code}` : `node.${text.code}`;
  return t(key, Object.fromEntries(values)).slice(0, NODE_TEXT_CHARS_MAX);
}

/** @param {NodeValue} value @returns {string | number} */
function nodeValue(value) {
  if (Array.isArray(value)) return formatNames(value.map((item) => String(nodeValue(item))));
  if (typeof value === "string") return memberName(value);
  return typeof value === "object" ? nodeText(value) : value;
}

/**
 * Return the sentence for a node's error or refusal. One that is a string is only a clause.
 *
 * @param {NodeText | string | undefined} text
 */
export function errorText(text) {
  if (typeof text === "string") return nodeText(text.replace(/[^.?!]$/, "$&."));
  return text?.values?.bet ? capitalize(nodeText(text)) : nodeText(text); // A bet may start it.
}

/** Return why a request was refused, or "". @param {{refused?: string, text?: NodeText}} result */
export const refusalOf = ({ refused, text }) => (refused ? errorText(text ?? refused) : "");

/**
 * Return the name of the person whose computer is the member `name`, as in "Anna (table)".
 *
 * Any computer can take such a name, so use this only for the one whose link the viewer has opened.
 *
 * @param {string} name
 */
export const ownerName = (name) => name.replace(/ \(table\)$/, "");

/** Return a member's name for display. Its mark " (table)" is translated. @param {string} name */
export const memberName = (name) =>
  name === ownerName(name) ? name : t("format.tableComputer", { name: ownerName(name) });
