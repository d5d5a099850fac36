/** @file The live region in which a screen reader hears the game. Nobody sees it. */

import { $, h, patch } from "./dom.js";

/** Long enough to be spoken. After that, a reader who browses the page must not find old news. */
const KEPT_MS = 20_000;

/** Return the region for a modal dialog, which silences that of the page. */
export const announcer = () => h("div.announcer visually-hidden", { "aria-live": "polite" });

/**
 * Have these lines spoken after what is being spoken now.
 *
 * @param {string[]} lines
 */
export function announce(lines) {
  const top = [$("confirm"), $("sheet")].find((dialog) => dialog.open) ?? document.body;
  const message = document.createElement("div");
  const paragraphs = lines.map((line) => h("p", line));
  patch(message, paragraphs);
  top.querySelector(":scope > .announcer")?.append(message);
  setTimeout(() => message.remove(), KEPT_MS);
}
