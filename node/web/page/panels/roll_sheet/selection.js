/** @file The roll that the roll sheet shows: loads and verifies it, and saves its proof. */

import { markRoll, rollKey } from "../../game/checks.js";
import { askForRoll, gapOf } from "../../game/proofs.js";
import { aboutPlayer, formatNames, nameInSentence } from "../../lib/format.js";
import { isOwner } from "../../lib/viewer.js";
import { download } from "../../net/api.js";
import { retryDelay } from "../../net/retry.js";
import { t } from "../../texts/catalog.js";
import { refreshSheet } from "../../ui/dialog.js";
import { $, h } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";

/**
 * @typedef {object} SheetRoll
 * @property {string} key Changes if the node changes the roll, or the page changes tables.
 * @property {Pick<Roll, "serial" | "number" | "game" | "manifest">} id
 * @property {Roll} [roll] It is missing until the node has sent a roll that is not in the state.
 * @property {Gap} [reason] Set if the node has not sent it.
 * @property {boolean} [isRequested]
 * @property {string} saveStatus The key of a message in the section table.proofFile, or "".
 */

/** @type {Map<string | undefined, string>} The `saveStatus` for each of the node's errors. */
const SAVE_FAILURES = new Map([
  ["not_found", "skipped"],
  ["refused", "tooLarge"],
  ["internal", "unreadable"],
]);

const LOADS_MAX = 2; // Fast taps on Earlier skip the rolls in between.

const state = {
  number: 0,
  /** @type {?SheetRoll} */
  shown: null,
  loads: 0,
};

/** Select a roll. If it has failed to load before, it is requested again. @param {number} number */
export function select(number) {
  state.number = number;
  state.shown = null;
}

/**
 * Return the selected roll, or null if the game has none. The sheet is redrawn once it has loaded.
 *
 * @param {Game} game
 */
export function selectedRoll(game) {
  const [number, latest] = [state.number, game.recentRolls.at(-1)];
  if (!latest) return null;
  const id = { serial: latest.serial, number, game: latest.game, manifest: latest.manifest };
  const roll = game.recentRolls.find((recent) => recent.number === number);
  const key = `${game.chain} ${id.serial} ${number} ${rollKey(roll)}`;
  if (state.shown?.key !== key) state.shown = { key, id, roll, saveStatus: "" };
  if (!state.shown.isRequested && state.loads < LOADS_MAX) load(game, state.shown);
  return state.shown;
}

/**
 * Repeat a request while the node is still reading the stored game, and the sheet shows the roll.
 *
 * @template Reply
 * @param {SheetRoll} shown
 * @param {() => Promise<Reply>} ask
 */
async function untilRead(shown, ask) {
  for (;;) {
    const reply = await ask();
    const isReading = /** @type {?{code?: string}} */ (reply)?.code === "unavailable";
    if (!isReading || state.shown !== shown || !$("sheet").open) return reply;
    await retryDelay();
  }
}

/**
 * Request and verify a roll.
 *
 * @param {Game} game
 * @param {SheetRoll} shown
 */
async function load(game, shown) {
  shown.isRequested = true;
  if (shown.roll && (game.rollValidity.get(rollKey(shown.roll)) ?? null) !== null) return;
  state.loads++;
  if (!shown.roll) {
    const reply = await untilRead(shown, () => askForRoll(game, shown.id, true));
    const { roll } = reply;
    if (roll && Array.isArray(roll.dice) && Array.isArray(roll.payouts))
      shown.roll = { ...roll, ...shown.id, outcome: "number" };
    else shown.reason = gapOf(reply);
  }
  if (shown.roll) await markRoll(shown.roll);
  state.loads--;
  refreshSheet();
}

/** @param {Game} game */
const hostOf = (game) => ({ name: nameInSentence(game.host), me: isOwner });

/**
 * Return why a roll is not verified.
 *
 * @param {Game} game
 * @param {Gap} [reason]
 */
export function uncheckedText(game, { gap, keepers = [] } = {}) {
  if (gap === "moved" && game.startHeight > 0) return t("table.settledByMove");
  if (gap === "restored") return t("table.earlierDevice");
  if (gap !== "skipped") return aboutPlayer("table.notVerified", hostOf(game));
  const advice = keepers.length
    ? t("table.askKeepers", { names: formatNames(keepers) })
    : t("table.askAnybody");
  return `${aboutPlayer("table.skipped", hostOf(game))} ${advice}`;
}

/**
 * Return the button that saves a roll's proof, and what has become of the last tap on it.
 *
 * @param {Game} game
 * @param {SheetRoll} shown
 */
export function saveSection(game, shown) {
  const { id, saveStatus } = shown;
  const file = `bitcraps-roll-${id.number}.proof`;
  const onclick = async () => {
    if (shown.saveStatus === "saving") return;
    shown.saveStatus = "saving";
    refreshSheet();
    const path = `rolls/${id.number}/proof?session=${id.serial}`;
    const failure = await untilRead(shown, () => download(path, file));
    shown.saveStatus = failure ? (SAVE_FAILURES.get(failure.code) ?? "failed") : "saved";
    refreshSheet();
  };
  const message =
    saveStatus === "tooLarge"
      ? aboutPlayer("table.proofFile.tooLarge", hostOf(game))
      : saveStatus && t(`table.proofFile.${saveStatus}`, { file });
  return [
    h("button.secondary save-proof hbox", { onclick }, icon("download"), t("table.proofFile.save")),
    h("p.save-result", { role: "status" }, message),
  ];
}
