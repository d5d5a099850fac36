/** @file What each roll meant for the line bets, and who won on it. */

import { signed } from "../lib/format.js";
import { total } from "../lib/total.js";
import { isolate } from "../texts/catalog.js";

/**
 * What a roll meant for the Pass line. It is "number" if the roll decided nothing, if the game has
 * no puck, or if the known rolls do not go back far enough to tell.
 *
 * @typedef {"natural" | "craps" | "pointSet" | "made" | "sevenOut" | "number"} Outcome
 */

/**
 * Return the outcome of each of a game's most recent rolls.
 *
 * The point before the first of them is unknown, unless that is the game's first roll. So every
 * possible point is tried, and those that do not lead to the current point are ruled out.
 *
 * @param {{number: number, dice: number[]}[]} rolls Consecutive rolls, oldest first.
 * @param {number[]} pointNumbers The totals that set a point. Empty if the game has no puck.
 * @param {number} point The point after the last roll, or 0.
 * @returns {Outcome[]}
 */
export function outcomesOf(rolls, pointNumbers, point) {
  if (!pointNumbers.length) return rolls.map(() => "number");
  const totals = rolls.map((roll) => total(roll.dice));
  const [first, ...others] = (rolls[0]?.number === 1 ? [0] : [0, ...pointNumbers])
    .map((start) => replay(totals, pointNumbers, start))
    .filter((game) => game.point === point)
    .map((game) => game.outcomes);
  return totals.map((_, index) =>
    first && others.every((other) => other[index] === first[index]) ? first[index] : "number",
  );
}

/**
 * Return the outcome of a roll that has not moved the puck yet.
 *
 * @param {number[]} dice
 * @param {number[]} pointNumbers
 * @param {number} point The point before the roll, or 0.
 * @returns {Outcome}
 */
export const outcomeOf = (dice, pointNumbers, point) =>
  pointNumbers.length ? replay([total(dice)], pointNumbers, point).outcomes[0] : "number";

/**
 * Return the outcomes of consecutive rolls, and the point after them.
 *
 * @param {number[]} totals
 * @param {number[]} pointNumbers
 * @param {number} point The point before the first roll, or 0.
 */
function replay(totals, pointNumbers, point) {
  /** @type {(n: number) => Outcome} */
  const advance = (n) => {
    if (point) {
      if (n !== 7 && n !== point) return "number";
      point = 0;
      return n === 7 ? "sevenOut" : "made";
    }
    if (!pointNumbers.includes(n)) return n === 7 || n === 11 ? "natural" : "craps";
    point = n;
    return "pointSet";
  };
  const outcomes = totals.map(advance);
  return { outcomes, point };
}

/**
 * Return how many of the latest `rolls` are known to follow the last seven-out.
 *
 * @param {{dice: number[], outcome: Outcome}[]} rolls
 */
export const handLength = (rolls) =>
  rolls.length -
  1 -
  rolls.findLastIndex(({ dice, outcome }) => total(dice) === 7 && outcome !== "natural");

/**
 * Return [player index, net] for each player who won or lost on a roll, largest win first.
 *
 * @param {RollView} roll
 */
export function netsOf({ payouts }) {
  /** @type {Map<number, number>} */
  const nets = new Map();
  for (const { player, chips } of payouts) nets.set(player, (nets.get(player) ?? 0) + chips);
  return [...nets].filter(([, net]) => net).sort(([, a], [, b]) => b - a);
}

/**
 * Return a crowd's largest wins on a roll, such as "Anna +500". No proof covers them.
 *
 * @param {Partial<RollView>} [roll]
 */
export const topWins = (roll) =>
  (roll?.top_wins ?? []).map(({ name, chips }) => `${isolate(name)} ${signed(chips)}`);
