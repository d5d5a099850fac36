/** @file Applies the page's language, and offers the switch. */

import { redraw } from "../lib/store.js";
import { retryDelay } from "../net/retry.js";
import { language, t, useLanguage } from "../texts/catalog.js";
import { openSheet, refreshSheet, toast } from "../ui/dialog.js";
import { h, patch } from "../ui/dom.js";
import { icon } from "../ui/icons.js";

/** The node that has the catalogs may be gone for good, while the game goes on at another. */
const RETRIES_MAX = 5;
const state = { wanted: "" };

/** Set the language and the texts of index.html, whose attributes name their keys. */
function drawDocument() {
  document.documentElement.lang = language;
  for (const element of document.querySelectorAll("[data-text]"))
    patch(element, t(String(element.getAttribute("data-text"))));
  for (const element of document.querySelectorAll("[data-label]"))
    element.setAttribute("aria-label", t(String(element.getAttribute("data-label"))));
}

/** Use the language whose catalog came with the page. */
export async function loadLanguage() {
  await useLanguage(window.loader.firstLanguage);
  drawDocument();
}

/** @param {string} tag @param {number} failures @returns {Promise<void>} */
async function choose(tag, failures = 0) {
  state.wanted = tag;
  try {
    await useLanguage(tag);
  } catch {
    if (failures === RETRIES_MAX) return toast(t("language.unavailable"));
    toast(t("document.connecting"));
    await retryDelay(failures);
    if (state.wanted === tag) await choose(tag, failures + 1);
    return;
  }
  window.loader.storeLanguage(language);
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
    h("div.languages", window.loader.languages.map(choice)),
    h("p", t("language.unreviewed")),
    h("p", t("language.correct", { guide: "docs/how-to/translate.md" })),
    h("a.licenses", { href: "licenses.txt", target: "_blank" }, t("language.licenses")),
  ]);

/** Return the switch. It is a globe, for a player who cannot read the current language. */
export const languageButton = () =>
  h(
    "button.icon-button language",
    { type: "button", "aria-label": t("language.title"), onclick: openLanguages },
    icon("globe"),
  );
