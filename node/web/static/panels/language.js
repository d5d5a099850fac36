/** @file Chooses the page's language, and offers the switch. */

import { localStorage } from "../lib/storage.js";
import { redraw } from "../lib/store.js";
import { ENGLISH, language, t, useLanguage } from "../texts/catalog.js";
import { openSheet, refreshSheet, toast } from "../ui/dialog.js";
import { h, patch } from "../ui/dom.js";
import { icon } from "../ui/icons.js";

const STORAGE_KEY = "language";
/** The tags of the catalogs, which node/web/static_files.py lists. */
const LANGUAGES = (document.body.dataset.languages ?? ENGLISH).split(" ");

/**
 * Return the catalog for a language tag, dropping its last subtags if need be (RFC 4647 3.4).
 *
 * @param {string} tag
 * @returns {string | undefined}
 */
function lookUp(tag) {
  const found = LANGUAGES.find((each) => each.toLowerCase() === tag.toLowerCase());
  if (found || !tag.includes("-")) return found;
  return lookUp(tag.slice(0, tag.lastIndexOf("-")));
}

/** Set the language and the texts of index.html, whose attributes name their keys. */
function drawDocument() {
  document.documentElement.lang = language;
  for (const element of document.querySelectorAll("[data-text]"))
    patch(element, t(String(element.getAttribute("data-text"))));
  for (const element of document.querySelectorAll("[data-label]"))
    element.setAttribute("aria-label", t(String(element.getAttribute("data-label"))));
}

/** Load the language that the player has chosen, or else the browser's favorite, or English. */
export async function loadLanguage() {
  const preferred = [localStorage.getItem(STORAGE_KEY) ?? "", ...navigator.languages];
  const tag = preferred.map(lookUp).find(Boolean) ?? ENGLISH;
  await useLanguage(tag).catch(() => useLanguage(ENGLISH));
  drawDocument();
}

/** @param {string} tag */
async function choose(tag) {
  try {
    await useLanguage(tag);
  } catch {
    return toast(t("language.unavailable"));
  }
  localStorage.setItem(STORAGE_KEY, language);
  drawDocument();
  redraw();
  refreshSheet();
}

/** Return a button with a language's own name for itself. @param {string} tag */
function choice(tag) {
  const name = new Intl.DisplayNames(tag, { type: "language" }).of(tag);
  const isChosen = tag === language;
  const properties = { lang: tag, "aria-pressed": String(isChosen), onclick: () => choose(tag) };
  return h("button.secondary hbox", properties, isChosen && icon("check"), name);
}

export const openLanguages = () =>
  openSheet(() => [
    t("language.title"),
    h("div.languages", LANGUAGES.map(choice)),
    h("p", t("language.unreviewed")),
    h("p", t("language.correct", { guide: "docs/how-to/translate.md" })),
  ]);

/** Return the switch. It is a globe, for a player who cannot read the current language. */
export const languageButton = () =>
  h(
    "button.icon-button language",
    { type: "button", "aria-label": t("language.title"), onclick: openLanguages },
    icon("globe"),
  );
