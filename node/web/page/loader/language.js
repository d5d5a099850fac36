/** @file Which language the page starts in. The choice holds for all tables of this origin. */

const STORAGE_KEY = "language";

/** @typedef {{tag: string, given: Intl.Locale, likely: Intl.Locale}} Language */

/**
 * Parse a tag, and add its likely script and region (Unicode Technical Standard 35, 4.3).
 *
 * @param {string} tag
 * @returns {Language[]} Nothing if the tag is malformed.
 */
function parse(tag) {
  try {
    const given = new Intl.Locale(tag);
    return [{ tag, given, likely: given.maximize() }];
  } catch {
    return [];
  }
}

/** @param {Language} one @param {Language} other */
const isSameLanguage = (one, other) => one.likely.language === other.likely.language;

/**
 * Return the best offered language in the script of `wanted`: its own region's, or a general one.
 *
 * @param {Language} wanted
 * @param {Language[]} offered
 */
function lookUp(wanted, offered) {
  const { script, region } = wanted.likely;
  const readable = offered.filter(
    (each) => isSameLanguage(each, wanted) && each.likely.script === script,
  );
  return (
    readable.find(({ given }) => given.baseName === wanted.given.baseName) ??
    readable.find(({ given }) => given.region === region) ??
    readable.find(({ given }) => !given.region) ??
    readable[0]
  );
}

/**
 * Return true for the "zh" that a browser adds after "zh-TW". It asks for no other script.
 *
 * @param {Language} language
 * @param {number} index
 * @param {Language[]} preferred
 */
const isImplied = (language, index, preferred) =>
  language.given.baseName === language.given.language &&
  preferred.slice(0, index).some((earlier) => isSameLanguage(earlier, language));

function storedLanguage() {
  try {
    return window.localStorage.getItem(STORAGE_KEY) ?? "";
  } catch {
    return ""; // The browser blocks site data.
  }
}

/** @param {string} tag */
export function storeLanguage(tag) {
  try {
    window.localStorage.setItem(STORAGE_KEY, tag);
  } catch {
    // The choice lasts until the page is reloaded.
  }
}

/**
 * Return the language that the player has chosen, or else the browser's favorite, or English.
 * A language in another script is the last resort before English.
 *
 * @param {string[]} tags The offered languages.
 */
export function preferredLanguage(tags) {
  const offered = tags.flatMap(parse);
  const preferred = [storedLanguage(), ...navigator.languages]
    .flatMap(parse)
    .filter((language, index, all) => !isImplied(language, index, all));
  const choices = [
    ...preferred.map((wanted) => lookUp(wanted, offered)),
    ...preferred.map((wanted) => offered.find((each) => isSameLanguage(each, wanted))),
  ];
  return choices.find(Boolean)?.tag ?? "en";
}
