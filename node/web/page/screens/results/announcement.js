/** @file Tells a screen reader how the game has ended. */

import { announceNews } from "../../game/announcements.js";
import { game } from "../../lib/store.js";

/** Announce the drawn result once it is revealed, and put a focus that was at the table on it. */
export async function announceResult() {
  const summary = document.querySelector("#results .summary");
  if (!summary) return;
  await Promise.allSettled(summary.getAnimations().map(({ finished }) => finished));
  const heading = summary.querySelector("h1");
  if (!heading?.isConnected) return;
  const isFirstTime = !heading.hasAttribute("tabindex");
  heading.tabIndex = -1;
  // A button of the hidden table keeps the focus until the browser has drawn the next frame.
  const focus = document.activeElement;
  if (isFirstTime && (focus === document.body || focus?.closest("[hidden]")))
    heading.focus({ preventScroll: true });
  const title = heading.textContent ?? "";
  // The score shares a line with the place, because a number alone says nothing.
  const parts = [...summary.querySelectorAll(".mine > *")].map(({ textContent }) => textContent);
  const own = parts.join(": ");
  // A screen reader speaks the heading as it gets the focus.
  const lines = isFirstTime && document.activeElement === heading ? [own] : [title, own];
  announceNews(game, { ending: { occasion: [title, own], lines } });
}
