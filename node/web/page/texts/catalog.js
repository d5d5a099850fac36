/**
 * @file The page's language, and the texts of its catalog (docs/how-to/translate.md).
 *
 * A catalog is in node/web/texts, in the format "i18next JSON v4". No text is available before
 * `useLanguage` has resolved, and the language can change, so look a text up when it is shown.
 */

/** @typedef {Map<string, string>} Catalog The messages by their dotted keys. */

export const ENGLISH = "en";
/** Unicode's directional isolates. They are invisible, and no name can contain them. */
const [ENGLISH_START, ENGLISH_END] = ["\u2066", "\u2069"];
const ENGLISH_MARK = /[\u2066\u2069]/g;
/** The blocks that Unicode reserves for right-to-left scripts. */
const RIGHT_TO_LEFT =
  /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;
const LEFT_TO_RIGHT_MARK = "\u200e";
const PLACEHOLDER = /\{\{(\w+)(?:, (\w+))?\}\}/g;

/** The BCP 47 tag of the language in use. */
export let language = ENGLISH;
let requested = ENGLISH;
let context = "";
/** @type {Map<string, Catalog>} */
const catalogs = new Map();

/**
 * @param {object} tree
 * @param {string} prefix
 * @returns {[string, string][]}
 */
const flatten = (tree, prefix = "") =>
  Object.entries(tree).flatMap(([key, value]) =>
    typeof value === "string" ? [[prefix + key, value]] : flatten(value, `${prefix}${key}.`),
  );

/** @param {string} tag */
async function download(tag) {
  if (catalogs.has(tag)) return;
  const name = `texts/${tag}.json`;
  await window.loader.download(name);
  catalogs.set(tag, new Map(flatten(JSON.parse(window.loader.read(name)))));
}

/**
 * Switch to a language. If its catalog cannot be loaded, reject and keep the current one.
 *
 * @param {string} tag
 */
export async function useLanguage(tag) {
  requested = tag;
  await download(tag);
  if (requested === tag) language = tag; // A slow download must not undo a later choice.
}

/**
 * Return a function that returns `create(tag)`, by default for the language in use. It keeps the
 * results, because an `Intl` object is slow to create.
 *
 * @template T
 * @param {(tag: string) => T} create
 * @returns {(tag?: string) => T}
 */
export function perLanguage(create) {
  const created = new Map();
  return (tag = language) => {
    if (!created.has(tag)) created.set(tag, create(tag));
    return created.get(tag);
  };
}

const pluralRules = perLanguage((tag) => new Intl.PluralRules(tag));
export const numberFormat = perLanguage((tag) => new Intl.NumberFormat(tag));

/**
 * Return a message of the catalog. Translation tools leave one that is not translated yet empty.
 *
 * @param {string} tag The language of the message.
 * @param {string} key
 * @param {unknown} [count] Selects the plural form.
 */
function findMessage(tag, key, count) {
  const catalog = catalogs.get(language);
  const form = typeof count === "number" ? pluralRules(tag).select(count) : "other";
  // Polish and Russian use "other" only for fractions, so translation tools leave it out.
  const suffixes = ["", `_${form}`, "_other", "_many"];
  return suffixes.map((suffix) => catalog?.get(key + suffix)).find(Boolean);
}

/**
 * Return the English for a message that the translation lacks (node/web/catalogs.py).
 *
 * @param {string} key
 * @param {unknown} [count]
 */
const findFallback = (key, count) => findMessage(ENGLISH, `fallback.${key}`, count);

/**
 * Prefer the messages in the catalog's section `name` to those with the same key outside it.
 *
 * @param {string} name The section, or "" for none.
 */
export function useContext(name) {
  context = name;
}

/** @param {string} key */
export const hasText = (key) => Boolean(findMessage(language, key) || findFallback(key));

/** A value that stands for the words "the host", in the case that its placeholder names. */
export const THE_HOST = Symbol("the host");

/** @param {string} text */
export const capitalize = (text) => text[0].toUpperCase() + text.slice(1);

/** @param {string} before The message up to the placeholder. @param {string} [grammaticalCase] */
function hostWords(before, grammaticalCase = "nominative") {
  const words = t(`format.host.${grammaticalCase}`);
  return /(^|[.!?] )$/.test(before) ? capitalize(words) : words;
}

/**
 * Return the text for `key` in the page's language, or else in English. Throws for an unknown key.
 *
 * @param {string} key
 * @param {object} [values] Strings and numbers for the {{placeholders}}. The number `count` also
 *   selects the plural form.
 * @returns {string}
 */
export function t(key, values = {}) {
  if (context && hasText(`${context}.${key}`)) key = `${context}.${key}`;
  const count = Reflect.get(values, "count");
  const translated = findMessage(language, key, count);
  const message = translated || findFallback(key, count);
  if (!message) throw new Error(`no text has the key ${key}`);
  const text = message.replace(PLACEHOLDER, (_, name, grammaticalCase, offset) => {
    const value = Reflect.get(values, name) ?? "";
    if (value === THE_HOST) return hostWords(message.slice(0, offset), grammaticalCase);
    return typeof value === "number" ? numberFormat().format(value) : isolate(String(value));
  });
  return translated ? text : inEnglish(text);
}

/**
 * Keep a right-to-left name from changing places with the amount or the name after it, by ending
 * it with an invisible mark (Unicode Standard Annex 9, 2.6). Any other text is returned unchanged.
 * `t`, `h` and `formatList` do this, so call it only where a name is joined in another way.
 *
 * @param {string} name
 */
export const isolate = (name) =>
  RIGHT_TO_LEFT.test(name) && !name.endsWith(LEFT_TO_RIGHT_MARK) ? name + LEFT_TO_RIGHT_MARK : name;

/**
 * Mark a text that stays English. The result is a string, so it can be a value in another text.
 *
 * @param {string} text
 */
export const inEnglish = (text) =>
  text && language !== ENGLISH
    ? ENGLISH_START + text.replace(ENGLISH_MARK, "") + ENGLISH_END
    : text;

/**
 * Split a text into parts, of which every second one was marked by `inEnglish`.
 *
 * @param {string} text
 */
export const splitByLanguage = (text) => text.split(ENGLISH_MARK);
