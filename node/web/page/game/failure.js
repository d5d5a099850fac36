/** @file The warning after a failed check, whichever check that was. A reload does not clear it. */

import { localStorage } from "../lib/storage.js";
import { game, redraw } from "../lib/store.js";
import { t } from "../texts/catalog.js";
import { feedback } from "./feedback.js";

/**
 * Return true if a check has failed on this page, or in this browser during that game.
 *
 * @param {string} gameId
 */
export const hasFailedCheck = (gameId) =>
  game?.verificationFailed || Boolean(localStorage.getItem(`failed ${gameId}`));

export const failedCheckText = () =>
  `${t("table.trust.failed.title")} ${t("table.trust.failed.text")}`;

/** Warn that the node has sent something that contradicts the table's signatures. */
export function reportFailedCheck() {
  localStorage.setItem(`failed ${game.gameId}`, "1");
  game.verificationFailed = true;
  try {
    redraw();
  } finally {
    feedback.say(failedCheckText());
  }
}
