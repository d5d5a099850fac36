/** @file The stickman's call for a roll. */

import { total } from "../lib/total.js";
import { CALLS, COME_OUT_CALLS, NUMBER_CALLS, NUMBER_WORDS } from "../texts/calls.js";

/** @import { Outcome } from "./rolls.js" */

/**
 * Return the call for a roll of two dice (craps) or three (sic bo).
 *
 * @param {{dice: number[], outcome: Outcome}} roll
 * @returns {string}
 */
export function rollCall({ dice, outcome }) {
  const n = total(dice);
  const word = NUMBER_WORDS[n];
  const isAllSame = dice.every((die) => die === dice[0]);
  if (dice.length === 3) {
    if (isAllSame) return `Triple ${NUMBER_WORDS[dice[0]]}!`;
    return `${n > 10 ? "Big" : "Small"}, ${word}!`;
  }
  if (outcome === "natural" || outcome === "craps") return COME_OUT_CALLS[n];
  if (outcome === "pointSet") return `The point is ${word}.`;
  if (outcome !== "number") return CALLS[outcome];
  return NUMBER_CALLS[n] ?? `${isAllSame ? "Hard" : "Easy"} ${word}!`;
}

/**
 * Return what the stickman calls now.
 *
 * @param {object} table
 * @param {{dice: number[], outcome: Outcome}} [table.lastRoll]
 * @param {?{dice: number[], outcome: Outcome}} [table.earlyRoll] The roll that awaits its payouts.
 * @param {boolean} table.hasPuck
 * @param {number} table.point The point, or 0.
 * @param {boolean} table.rolling Whether the dice are out.
 * @param {boolean} table.hasNewShooter Whether the dice were passed on since the last roll.
 * @param {boolean} table.hasBetSinceRoll Whether the viewer has moved on to the next roll.
 * @returns {string}
 */
export function stickmanCall({
  lastRoll,
  earlyRoll,
  hasPuck,
  point,
  rolling,
  hasNewShooter,
  hasBetSinceRoll,
}) {
  if (rolling) return earlyRoll ? rollCall(earlyRoll) : CALLS.rolling;
  if (!hasPuck) return lastRoll ? rollCall(lastRoll) : CALLS.placeBets;
  if (hasNewShooter) return CALLS.newShooter;
  if (lastRoll && (point || !hasBetSinceRoll)) return rollCall(lastRoll);
  return lastRoll?.outcome === "sevenOut" ? CALLS.newShooter : CALLS.comingOut;
}
