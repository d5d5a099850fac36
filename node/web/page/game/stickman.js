/** @file Chooses the status text and the countdown from the game model. */

import {
  aboutMember,
  aboutPlayer,
  formatList,
  formatNames,
  nodeText,
  shortName,
} from "../lib/format.js";
import { app } from "../lib/store.js";
import { total } from "../lib/total.js";
import { isBigScreen } from "../lib/viewer.js";
import { msUntil } from "../net/clock.js";
import { t } from "../texts/catalog.js";
import { canAffordBet } from "./amounts.js";
import { approvalReason } from "./bets.js";
import { matchCall, stickmanCall } from "./calls.js";
import { isHeldUp, outageOf } from "./model.js";

const MOVE_NOTICE_MS = 12_000;
const AUTO_ROLL_SECONDS = 10; // The automatic roll is counted down only in its last seconds.

/**
 * Return the texts above the felt.
 *
 * @param {Game} game
 * @returns {{headline: string, result: string, hint: string, net: number, isCall: boolean}}
 *   `result` states `net`, the viewer's win or loss on the last roll, or is "". `isCall` is true if
 *   the headline is a stickman's call with a hint that fits on one line.
 */
export function statusOf(game) {
  const amounts = game.rolling || game.connectionError ? [] : Object.values(game.winnings);
  const net = total(amounts);
  const resultKey = net > 0 ? "table.hint.won" : net ? "table.hint.lost" : "table.hint.even";
  const result = amounts.length ? t(resultKey, { n: Math.abs(net) }) : tieText(game);
  const key = noticeKey(game);
  const [headline, hint] = key ? noticeTexts(game, key) : [callOf(game), hintOf(game, result)];
  if (game.view.unapproved.length && !key && !game.rolling) {
    const title = t("table.step.mustApprove.label");
    return { headline: title, result, hint: approvalReason(game), net, isCall: false };
  }
  if (game.isTapWaiting && !key && !game.rolling)
    return { headline, result: "", hint: t("table.hint.tapWaiting"), net, isCall: true };
  if (hasJustMoved(game) && (!key || key === "watching")) {
    const discarded = game.move?.hasDiscarded ? t("table.moved.discarded") : "";
    const sinceLeaving = resultSinceLeaving(game);
    return {
      headline,
      result: sinceLeaving ? "" : result,
      hint: `${discarded || sinceLeaving} ${dealersText(game)}`.trim(),
      net,
      isCall: false,
    };
  }
  const hidesResult = game.view.paused || game.connectionError || isHeldUp(game);
  return { headline, result: hidesResult ? "" : result, hint, net, isCall: !key };
}

/** Say so if the last roll of a match has returned the viewer's bet. @param {Game} game */
function tieText({ view, recentRolls, rolling, hasBetSinceRoll }) {
  const hasTied = recentRolls.at(-1)?.payouts.some(({ player }) => player === view.me);
  return view.match && hasTied && !rolling && !hasBetSinceRoll ? t("plain.tie") : "";
}

/** @param {Game} game */
const hasJustMoved = ({ move }) => move && performance.now() < move.at + MOVE_NOTICE_MS;

/**
 * Return what a player who has rejoined has won or lost since their last table, or "" if nothing.
 *
 * @param {Game} game
 */
function resultSinceLeaving({ move, view }) {
  const me = view.players[view.me];
  if (!me || move?.netAtLeaving === undefined || move.hasDiscarded) return "";
  const net = me.net - move.netAtLeaving;
  return net ? t(net > 0 ? "table.moved.won" : "table.moved.lost", { n: Math.abs(net) }) : "";
}

/** Return the sentence on who makes the dice of a game that has moved. @param {Game} game */
export function dealersText({ validatorSet: { names }, hasUnknownDealers }) {
  if (hasUnknownDealers) return t("table.trust.unknown.title");
  if (!names.every(Boolean)) return t("table.moved.unnamed");
  if (names.length === 1) return aboutMember("table.moved.house", names[0]);
  return t("table.moved.dealers", { names: formatNames([...names].sort()) });
}

/**
 * Return the time left or, once it is up, "Last shooter". It is "" in an open-ended game.
 *
 * @param {Game} game
 */
export function clockText({ view: { minutes_left: n }, hasPuck }) {
  if (n === 0) return t(hasPuck ? "table.clock.lastHand" : "table.clock.lastRoll");
  return n ? t("table.clock.left", { count: n }) : "";
}

const state = {
  lastCall: { gameId: "", rolls: 0 }, // When this page first saw that time is up.
};

/**
 * Return true from the moment that time is up until the dice are out again.
 *
 * @param {Game} game
 */
function isLastCall({ view: { minutes_left: minutesLeft, rolls }, rolling, gameId }) {
  if (minutesLeft !== 0 || rolling) return false;
  if (state.lastCall.gameId !== gameId) state.lastCall = { gameId, rolls };
  return state.lastCall.rolls === rolls;
}

/**
 * Return what the dice on the stage mean in a match's plain words, or else its first question.
 *
 * @param {Game} game
 */
function meaningOf({ rolling, earlyRoll, recentRolls, point, shooter, names, view }) {
  const last = recentRolls.at(-1);
  const roll = rolling ? earlyRoll : last;
  if (!roll && rolling) return t("table.diceOut");
  if (!roll || (!point && roll.outcome === "number"))
    return shooter ? aboutPlayer("plain.firstRoll", shooter) : t("table.hint.placeBets");
  const [key, values] = [`plain.meanings.${roll.outcome}`, { n: total(roll.dice), point }];
  if (roll.outcome !== "natural" && roll.outcome !== "craps") return t(key, values);
  const slot = (rolling ? shooter?.index : last?.shooter) ?? -1;
  const name = names[slot] ? shortName(names[slot]) : t("plain.theShooter");
  return aboutPlayer(key, { name, me: slot >= 0 && slot === view.me }, values);
}

/** @param {Game} game */
const hasShooterTimedOut = (game) => game.shooterChange?.reason === "timedOut";

/** @param {Game} game */
function callOf(game) {
  if (isLastCall(game)) return t(game.hasPuck ? "table.lastCall.hand" : "table.lastCall.roll");
  if (game.view.match) return meaningOf(game);
  return stickmanCall({
    ...game,
    lastRoll: game.recentRolls.at(-1),
    hasNewShooter: Boolean(game.shooterChange) && !hasShooterTimedOut(game),
  });
}

/**
 * Return true if the viewer sits out, and can change that with a bet. A newcomer whose chips are in
 * play would take "sitting out" to mean that they do not count.
 *
 * @param {Game} game
 */
function needsBetToRejoin(game) {
  const isPlaying = game.view.match && Object.keys(game.displayedBets).length;
  return game.sitsOut && !isPlaying && canAffordBet(game);
}

/**
 * Return the sentence below the call. It is shorter if it shares its line with a `result`.
 *
 * @param {Game} game
 * @param {string} result
 */
function hintOf(game, result) {
  if (game.view.match?.is_over) return "";
  if (game.rolling) return t("table.hint.noMoreBets");
  if (result === t("plain.tie")) return t("plain.tieRule", { n: game.bar });
  if (isLastCall(game) && game.hasPuck && !result) return t("table.hint.lastHand");
  // A tentative shooter is not named, because another player's bet may still take the dice.
  const shooter = game.view.shooter_tentative ? null : game.shooter;
  const values = { n: game.point };
  if (needsBetToRejoin(game) && !shooter?.me && !hasShooterTimedOut(game))
    return t(result ? "table.hint.betToRejoin" : "table.hint.sittingOut");
  if (game.shooterChange) {
    const { reason, previous } = game.shooterChange;
    return aboutPlayer(`table.shooterChange.${reason}`, previous);
  }
  if (game.view.match) return matchCall(game);
  if (game.point) {
    const lineBet = game.myBets.pass ? "pass" : game.myBets.dont && "dontPass";
    if (lineBet && !result) return t(`table.hint.${lineBet}`, values);
    if (game.recentRolls.at(-1)?.outcome !== "pointSet") return t("table.hint.point", values);
  }
  if (!shooter) return t("table.hint.placeBets");
  return aboutPlayer("table.hint.hasDice", shooter);
}

/**
 * Return [headline, hint] for a key in the section table.status.
 *
 * @param {Game} game
 * @param {string} key
 */
function noticeTexts(game, key) {
  const removers = game.view.next_game.removed_by;
  const awaited = key === "elsewhere" ? game.view.elsewhere : game.waitingFor;
  const names = removers.length ? removers : awaited;
  const values = {
    name: formatNames(names),
    count: names.length,
    reason: nodeText(game.view.halt_text),
  };
  const title =
    key === "pausedByPlayer"
      ? aboutMember(`table.status.${key}.title`, game.view.paused_by)
      : t(`table.status.${key}.title`, values);
  return [title, t(`table.status.${key}.hint`, values)];
}

/**
 * Return the running countdown, or null: first the time to bet, then the last seconds before the
 * automatic roll. `deadline` is in milliseconds on the table's clock.
 *
 * @param {Game} game
 * @returns {?Countdown}
 */
export function countdownOf(game) {
  const isStopped = game.view.paused || game.rolling || game.view.ended || isHeldUp(game);
  if (isStopped || game.connectionError || game.isInOtherTab) return null;
  const isBetting = msUntil(game.view.roll_allowed_ms) > 0;
  const botsWait = app?.practice && !game.view.match?.is_quick;
  if (isBetting && botsWait) return null;
  const deadline = isBetting ? game.view.roll_allowed_ms : game.view.due_ms;
  const seconds = Math.ceil(msUntil(deadline) / 1000);
  if (!deadline || seconds <= 0 || (!isBetting && seconds > AUTO_ROLL_SECONDS)) return null;
  return { kind: isBetting ? "betting" : "autoRoll", seconds, deadline };
}

/** Return the key of a countdown below table.countdown. @param {Game} game @param {Countdown} countdown */
export const countdownKey = ({ view }, { kind }) =>
  kind === "betting" && view.match?.is_quick ? "quick" : kind;

/**
 * Return the caption that shows the shooter which players are still betting, or else the wait.
 *
 * @param {Game} game
 */
export function rollWaitText(game) {
  if (!game.view.roll_allowed_ms) return ""; // The betting timer starts only when a bet is final.
  const stillBetting = game.players.filter(
    (player) => !(player.me || player.ready || player.stays_ready || player.sits_out),
  );
  const name = game.isCrowd ? "" : formatList(stillBetting.map((player) => player.name));
  const s = Math.ceil(msUntil(game.view.roll_allowed_ms) / 1000);
  return t(name ? "table.rollWait.forPlayers" : "table.rollWait.forTimer", { name, s });
}

/**
 * Return the key in the section table.status of the notice that replaces the call, or "" during play.
 *
 * @param {Game} game
 */
function noticeKey(game) {
  if (game.isInOtherTab) return "otherTab";
  if (game.view.next_game.removed_by.length) return game.isRemoved ? "removedBy" : "hostRemoved";
  if (game.isRemoved) return game.isReplaced ? "replaced" : "removed";
  if (game.view.match?.is_over) return ""; // The last roll stays until the podium.
  if (game.view.ended) return game.view.minutes_left === 0 ? "timeUp" : "ended";
  if (game.connectionError) return outageOf(game);
  if (game.isHalted) return "halted";
  if (!game.isMember && !isBigScreen) return "syncing";
  if (game.waitingFor.length && game.isLeftBehind) return "leftBehind";
  if (game.waitingFor.length && !game.view.height) return "starting";
  // A table that has only just moved has no links yet.
  const isConnecting = game.view.height === game.startHeight && hasJustMoved(game);
  if (game.waitingFor.length && isConnecting) return "continuing";
  if (game.waitingFor.length && game.view.elsewhere.length) return "elsewhere";
  if (isHeldUp(game)) return game.isCutOff ? "cutOff" : "paused";
  if (game.view.dice_text && !game.isSeated && !isBigScreen) return "severalDice";
  if (game.isBeingSeated) return "seating";
  if (game.view.session < 0) return "empty";
  if (game.rolling) return "";
  if (game.view.paused) return game.view.paused_by ? "pausedByPlayer" : "pausedIdle";
  return game.isSeated || isBigScreen ? "" : "watching";
}
