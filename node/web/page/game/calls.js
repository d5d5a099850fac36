/** @file The stickman's call for a roll. */

import { aboutPlayer, shortName } from "../lib/format.js";
import { total } from "../lib/total.js";
import { hasText, inEnglish, t } from "../texts/catalog.js";
import { outcomeName } from "../verify/manifest.js";

/** @import { Outcome } from "./rolls.js" */

/** A total that no dice can show, as from a dishonest node, stays a number. @param {number} n */
const spelled = (n) => ({
  number: hasText(`english.numbers.${n}`) ? t(`english.numbers.${n}`) : n,
});

/** @typedef {{game: string, manifest?: ?Manifest, dice: number[], outcome: Outcome}} CalledRoll */

/**
 * Return the call for a roll. A game from a package gets the name of the outcome.
 *
 * @param {CalledRoll} roll
 * @returns {string}
 */
export function rollCall({ game, manifest, dice, outcome }) {
  if (manifest) return inEnglish(outcomeName({ manifest, dice }));
  const n = total(dice);
  const isAllSame = dice.every((die) => die === dice[0]);
  if (game === "sicbo") {
    if (isAllSame) return t("english.calls.triple", spelled(dice[0]));
    return t(n > 10 ? "english.calls.big" : "english.calls.small", spelled(n));
  }
  const listed = outcome === "number" ? `english.calls.number.${n}` : `english.calls.comeOut.${n}`;
  if (hasText(`english.calls.${outcome}`)) return t(`english.calls.${outcome}`, spelled(n));
  if (hasText(listed)) return t(listed);
  return t(isAllSame ? "english.calls.hard" : "english.calls.easy", spelled(n));
}

/**
 * Return what the stickman calls now.
 *
 * @param {object} table
 * @param {CalledRoll} [table.lastRoll]
 * @param {?CalledRoll} [table.earlyRoll] The roll that awaits its payouts.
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
  if (rolling) return earlyRoll ? rollCall(earlyRoll) : t("english.calls.rolling");
  if (!hasPuck) return lastRoll ? rollCall(lastRoll) : t("english.calls.placeBets");
  if (hasNewShooter) return t("english.calls.newShooter");
  if (lastRoll && (point || !hasBetSinceRoll)) return rollCall(lastRoll);
  return lastRoll?.outcome === "sevenOut"
    ? t("english.calls.newShooter")
    : t("english.calls.comingOut");
}

/**
 * Return the sentence for the call that the node has chosen in a match (node/views/calls.py), or "".
 *
 * @param {Pick<Game, "call" | "point" | "myName">} game
 */
export function matchCall({ call, point, myName }) {
  if (!call) return "";
  const [key, values] = [`plain.calls.${call.kind}`, { n: Number(call.n), point }];
  if (hasText(key)) return t(key, values);
  if (!hasText(`${key}.other`)) return ""; // Another version of the node may have more kinds.
  return aboutPlayer(key, { name: shortName(String(call.name)), me: call.name === myName }, values);
}
