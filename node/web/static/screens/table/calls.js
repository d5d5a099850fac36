/** @file What each roll meant for the line bets, and the stickman's call for it. No DOM access. */

const CALLS = {
  newShooter: "New shooter!",
  comingOut: "Coming out!",
  placeBets: "Place your bets!",
  rolling: "Dice are out!",
  made: "Winner, front line!",
  sevenOut: "Seven out!",
};
/** @type {Record<number, string>} */
const COME_OUT_CALLS = {
  2: "Aces, craps!",
  3: "Three, craps!",
  7: "Seven, winner!",
  11: "Yo, winner!",
  12: "Twelve, craps!",
};
/** @type {Record<number, string>} The totals that are neither hard nor easy. */
const NUMBER_CALLS = {
  2: "Aces!",
  3: "Ace-deuce!",
  5: "No-field five!",
  7: "Seven!",
  9: "Center field nine!",
  11: "Yo eleven!",
  12: "Boxcars!",
};
const NUMBER_WORDS = `zero one two three four five six seven eight nine ten eleven twelve thirteen
  fourteen fifteen sixteen seventeen eighteen`.split(/\s+/);

/**
 * What a roll meant for the Pass line. It is "number" if the roll decided nothing, if the game has
 * no puck, or if the known rolls do not go back far enough to tell.
 *
 * @typedef {"natural" | "craps" | "pointSet" | "made" | "sevenOut" | "number"} Outcome
 */

/** @param {number[]} values */
export const total = (values) => values.reduce((a, b) => a + b, 0);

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
