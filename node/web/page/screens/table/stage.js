/** @file Draws the stickman's call, the dice and the puck, and plays the cues. */

import { matchCall } from "../../game/calls.js";
import { isHeldUp } from "../../game/model.js";
import { handLength } from "../../game/rolls.js";
import { countdownOf, statusOf } from "../../game/stickman.js";
import { formatList, nodeText, shortName } from "../../lib/format.js";
import { redraw } from "../../lib/store.js";
import { hasControls } from "../../lib/viewer.js";
import { msUntil } from "../../net/clock.js";
import { t } from "../../texts/catalog.js";
import { cue } from "../../ui/cues.js";
import { toast } from "../../ui/dialog.js";
import { $, h, keepUntranslated, patch } from "../../ui/dom.js";
import { die } from "../../ui/icons.js";
import { diceCount } from "../../verify/bets.js";
import { facesOf, outcomeName } from "../../verify/manifest.js";
import { drawHistory } from "./history.js";
import { drawPlayers } from "./players.js";
import {
  isLanding,
  isMoving,
  land,
  moveChips,
  msUntilLanded,
  revealOnLanding,
  stopTumbling,
  tumble,
} from "./roll.js";
import { state } from "./state.js";

/** @typedef {ReturnType<typeof statusOf>} Status */
/**
 * @typedef {object} Shown
 * @property {?string} gameId Null before the first call.
 * @property {number} rolls
 * @property {number} landed
 * @property {boolean} isOut
 * @property {string} turn
 * @property {number} [seconds]
 */

const HOT_ROLLS = 6; // A hand glows from this length on.
const HOTTEST_ROLLS = 18;
export const LAST_SECONDS = 3;

const { stage } = state;

/**
 * Return true while the chips, the puck and the history stay as they were, so that they do not give
 * away the result of the moving dice. A new bet ends this, because its chip must appear at once.
 *
 * @param {Game} game
 */
export const hidesResult = (game) => isLanding() && !game.hasBetSinceRoll;

/**
 * Return true while the screen must not show yet that the game has ended. A match waits until its
 * last dice and chips have left the felt, where they would cover "And the winner is…".
 *
 * @param {Game} game
 */
export const hidesEnding = ({ view }) =>
  view.match?.is_over ? isMoving() : view.ended && isLanding();

/**
 * Return true while the felt stays as it was before the roll.
 *
 * @param {Game} game
 */
export const holdsFelt = (game) => hidesResult(game) || hidesEnding(game);

/**
 * Return true, and say why, if a match's bet has been tapped on a felt that is held. What it offers
 * was for the roll that is over.
 *
 * @param {Game} game
 */
export function refusesHeldTap(game) {
  if (holdsFelt(game)) toast(t("plain.refused.rolling"));
  return holdsFelt(game);
}

/**
 * Let the dice tumble at once, while the table decides on the viewer's throw.
 *
 * @param {Game} game
 * @param {Promise<number>} answer The height of the block that accepts the throw, or 0.
 * @param {number} aim The direction, from -1 (to the left) to 1 (to the right).
 */
export async function showThrow({ chain, view: { rolls } }, answer, aim) {
  const thrown = { chain, rolls, aim, height: Infinity };
  stage.myThrow = thrown;
  redraw();
  thrown.height = await answer;
  redraw();
}

/**
 * Return true if the dice have been thrown and their result is not known.
 *
 * @param {Game} game
 */
function areDiceOut(game) {
  const { myThrow } = stage;
  const isMine = myThrow.chain === game.chain && myThrow.rolls === game.view.rolls;
  return !game.earlyRoll && (game.rolling || (isMine && game.view.height < myThrow.height));
}

/**
 * Draw everything above the felt.
 *
 * @param {Game} game
 */
export function drawStage(game) {
  const status = statusOf(game);
  const before = stage.shown.gameId === game.gameId ? stage.shown : null;
  stage.shown = {
    gameId: game.gameId,
    rolls: game.view.rolls,
    // The dice land before the roll is settled, if the node has reconstructed them.
    landed: game.earlyRoll?.number ?? game.view.rolls,
    isOut: areDiceOut(game),
    turn: turnOf(game),
    seconds: countdownOf(game)?.seconds,
  };
  $("table").classList.toggle("my-turn", Boolean(stage.shown.turn));
  drawDice(game);
  animateRoll(game, before ?? stage.shown);
  stage.hasUnshownPayouts =
    before !== null && (stage.hasUnshownPayouts || game.view.rolls > before.rolls);
  if (!hidesResult(game)) drawOutcome(game);
  // Screen readers and the tab's title would tell even an invisible result.
  if (isLanding()) {
    $("dice").setAttribute("aria-label", t("table.diceOut"));
    $("status").classList.add("outdated");
  } else drawStatus(game, status);
  // A big screen that only watches is silent: it often runs beside a player's tab.
  if (before && hasControls) playCues(game, status, before);
}

/**
 * Return "" if the viewer is not the shooter, "awaited" if the others wait, or else "shooter".
 *
 * @param {Game} game
 */
function turnOf(game) {
  if (!game.shooter?.me || game.view.shooter_tentative || game.view.ended) return "";
  const isTimeUp = game.view.roll_allowed_ms > 0 && msUntil(game.view.roll_allowed_ms) <= 0;
  const isAwaited = game.players.length > 1 && (isTimeUp || game.areOthersReady);
  return isAwaited && !game.rolling && !game.view.paused ? "awaited" : "shooter";
}

/** @param {Game} game @param {Shown} before */
function animateRoll(game, before) {
  const { shown, myThrow } = stage;
  const roll = game.earlyRoll ?? game.recentRolls.at(-1);
  const isStuck = game.connectionError || isHeldUp(game) || game.isInOtherTab;
  if (shown.isOut && !isStuck) tumble(diceCount(game), game.rolling ? 0.5 : myThrow.aim);
  else if (!shown.isOut && shown.landed > before.landed && roll) {
    land(facesOf(roll));
    revealOnLanding($("status"));
  } else stopTumbling();
}

/** @param {Game} game @param {Status} status @param {Shown} before */
function playCues(game, { net }, before) {
  const { shown } = stage;
  if (shown.isOut && !before.isOut) cue("throw");
  if (shown.landed > before.landed) cue("roll");
  if (game.view.rolls > before.rolls) {
    const result = net > 0 ? "win" : game.decision === "sevenOut" ? "sevenOut" : "";
    if (result) setTimeout(() => cue(result), msUntilLanded());
  }
  if (shown.turn !== before.turn && (!before.turn || shown.turn === "awaited")) cue("turn");
  const hasToAct = game.isSeated && !game.view.match?.is_quick && (!game.isReady || shown.turn);
  if (hasToAct && shown.seconds !== before.seconds && Number(shown.seconds) <= LAST_SECONDS)
    cue("tick");
}

/** @param {Game} game @param {Status} status */
function drawStatus(game, { headline, result, hint, net, isCall }) {
  $("versions").hidden = !game.view.version_text;
  patch($("versions"), nodeText(game.view.version_text));
  $("status").className = isCall ? "call" : "";
  $("stage").classList.toggle("has-call", isCall && hint !== "" && hint === matchCall(game));
  if (!hasControls) document.title = headline;
  if (game.call?.name) keepUntranslated(shortName(String(game.call.name)));
  patch($("headline"), headline);
  patch($("hint"), h("b", { class: net < 0 && "down" }, result), ` ${hint}`);
}

/**
 * Return the seconds that are left as a ring, which was full when their deadline first appeared.
 *
 * @param {Countdown} countdown
 */
export function dial({ deadline, seconds }) {
  if (deadline !== stage.fullDial.deadline) stage.fullDial = { deadline, seconds };
  const circle = { cx: 20, cy: 20, r: 18 };
  const arc = {
    ...circle,
    pathLength: stage.fullDial.seconds,
    "stroke-dasharray": `${seconds} 9999`,
  };
  const attributes = { viewBox: "0 0 40 40", "aria-hidden": "true" };
  return h("svg.dial", attributes, h("circle", circle), h("circle", arc));
}

/** @param {Game} game */
function drawDice(game) {
  const { shown, hand } = stage;
  const roll = shown.isOut ? null : (game.earlyRoll ?? game.recentRolls.at(-1));
  const dice = roll ? facesOf(roll) : Array(diceCount(game)).fill(0);
  const heat = Math.min(1, Math.max(0, hand - HOT_ROLLS + 1) / (HOTTEST_ROLLS - HOT_ROLLS + 1));
  // The page knows only the recent rolls, and the hand may have begun before them.
  const mayBeLonger = hand === game.recentRolls.length && hand < game.view.rolls;
  const hotKey = mayBeLonger ? "table.hotHandAtLeast" : "table.hotHand";
  for (const id of ["dice", "felt"]) $(id).style.setProperty("--heat", String(heat));
  patch(
    $("dice"),
    dice.map((face, index) => die(face, `die-${shown.landed}-${index}`)),
    heat > 0 && !game.view.match && h("b.heat", t(hotKey, { count: hand })),
  );
  const blank = shown.isOut ? t("table.diceOut") : t("table.fairness.noRolls");
  $("dice").setAttribute("aria-label", roll ? outcomeName(roll) || formatList(dice) : blank);
}

/**
 * Draw the parts that tell the last roll's result, and move its chips.
 *
 * @param {Game} game
 */
function drawOutcome(game) {
  stage.hand = game.hasPuck ? handLength(game.recentRolls) : 0;
  drawDice(game);
  drawHistory(game);
  drawPlayers(game);
  const roll = game.recentRolls.at(-1);
  if (stage.hasUnshownPayouts && roll) moveChips(roll, game.view.me);
  stage.hasUnshownPayouts = false;
  $("puck").className = game.point ? "is-on" : "";
  patch(
    $("puck"),
    game.hasPuck && [
      h("b.centered", game.point ? t("english.felt.on") : t("english.felt.off")),
      h(
        "span",
        game.point ? t("english.felt.point", { n: game.point }) : t("english.felt.noPoint"),
      ),
    ],
  );
}
