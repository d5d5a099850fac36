/** @file Draws the stickman's call, the dice and the puck, and plays the cues. */

import { isBigScreen, msUntil } from "../../lib/api.js";
import { cue } from "../../lib/cues.js";
import { $, h, patch } from "../../lib/dom.js";
import { formatList } from "../../lib/format.js";
import { die } from "../../lib/icons.js";
import { drawHistory } from "./history.js";
import { drawPlayers } from "./players.js";
import { countdownOf, statusOf } from "./stickman.js";
import { TEXT } from "./texts.js";

const DICE_ANIMATION_MS = 600;
export const LAST_SECONDS = 3;

/** What the previous call of `drawStage` showed. Cues announce the changes. */
let shown = null;
let lastRollAt = 0;

/** Draw everything above the felt. */
export function drawStage(game) {
  const status = statusOf(game);
  const before = shown?.chain === game.chain ? shown : null;
  shown = {
    chain: game.chain,
    rolls: game.rolls,
    // The dice land before the roll is settled, if the node has reconstructed them.
    landed: game.earlyRoll?.number ?? game.rolls,
    turn: turnOf(game),
    seconds: countdownOf(game)?.seconds,
  };
  const isNewRoll = before?.landed !== shown.landed;
  $("table").classList.toggle("my-turn", Boolean(shown.turn));
  drawStatus(game, status, isNewRoll);
  drawDice(game, isNewRoll);
  drawHistory(game);
  drawPlayers(game);
  // The big screen is silent, because it often runs on the same computer as a player's tab.
  if (before && !isBigScreen) playCues(game, status, before);
}

/** Return "" if the viewer is not the shooter, "awaited" if the others wait, or else "shooter". */
function turnOf(game) {
  if (!game.shooter?.me || game.isShooterTentative || game.hasEnded) return "";
  const others = game.players.filter((player) => !player.me);
  const isTimeUp = game.rollAllowedMs > 0 && msUntil(game.rollAllowedMs) <= 0;
  const isAwaited = others.length > 0 && (isTimeUp || others.every((player) => player.isReady));
  return isAwaited && !game.rolling && !game.isPaused ? "awaited" : "shooter";
}

function playCues(game, { net }, before) {
  if (shown.landed > before.landed) cue("roll");
  if (game.rolls > before.rolls) {
    const result = net > 0 ? "win" : game.decision === "sevenOut" ? "sevenOut" : "";
    if (result) setTimeout(() => cue(result), lastRollAt + DICE_ANIMATION_MS - performance.now());
  }
  if (shown.turn !== before.turn && (!before.turn || shown.turn === "awaited")) cue("turn");
  const hasToAct = game.isSeated && (!game.isReady || shown.turn);
  if (hasToAct && shown.seconds !== before.seconds && shown.seconds <= LAST_SECONDS) cue("tick");
}

function drawStatus(game, { headline, result, hint, net, isCall }, isNewRoll) {
  $("versions").hidden = !game.versionNotice;
  $("versions").textContent = `${game.versionNotice}.`.replace(/^./, (c) => c.toUpperCase());
  $("status").className = isCall ? "call" : "";
  // Screen readers must announce a new roll even if the text is unchanged.
  if (isNewRoll || $("headline").textContent !== headline)
    $("headline").textContent = document.title = headline;
  if (!isNewRoll && $("hint").textContent === `${result} ${hint}`) return;
  const emphasis = document.createElement("b");
  emphasis.className = net < 0 ? "down" : "";
  emphasis.textContent = result;
  $("hint").replaceChildren(emphasis, ` ${hint}`);
}

function drawDice(game, isNewRoll) {
  if (isNewRoll) {
    // Skip the animation when rolls arrive faster than it can play.
    $("dice").classList.toggle("quick", performance.now() - lastRollAt < DICE_ANIMATION_MS);
    lastRollAt = performance.now();
  }
  const roll = game.earlyRoll ?? game.recentRolls.at(-1);
  const dice = roll?.dice ?? (game.hasPuck ? [0, 0] : [0, 0, 0]);
  // The ids change with each roll, so the elements are recreated and their animation restarts.
  patch(
    $("dice"),
    dice.map((n, index) => die(n, `die-${shown.landed}-${index}`)),
  );
  $("dice").setAttribute("aria-label", dice[0] ? formatList(dice) : TEXT.fairness.noRolls);
  $("dice").classList.toggle("rolling", game.rolling && !game.earlyRoll);
  $("puck").className = game.point ? "is-on" : "";
  patch(
    $("puck"),
    game.hasPuck && [
      h("b", game.point ? TEXT.on : TEXT.off),
      h("span", game.point ? `${TEXT.point} ${game.point}` : TEXT.noPoint),
    ],
  );
}
