/** @file Which language the page starts in. The choice holds for all tables of this origin. */

const STORAGE_KEY = "language";

/**
 * Return the offered language for a tag, dropping its last subtags if need be (RFC 4647 3.4).
 *
 * @param {string} tag
 * @param {string[]} offered
 * @returns {string | undefined}
 */
function lookUp(tag, offered) {
  const found = offered.find((each) => each.toLowerCase() === tag.toLowerCase());
  if (found || !tag.includes("-")) return found;
  return lookUp(tag.slice(0, tag.lastIndexOf("-")), offered);
}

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
 *
 * @param {string[]} offered
 */
export function preferredLanguage(offered) {
  const preferred = [storedLanguage(), ...navigator.languages];
  return preferred.map((tag) => lookUp(tag, offered)).find(Boolean) ?? "en";
}
