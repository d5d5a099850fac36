/**
 * @file Chooses bet amounts that pay in full and that the table accepts.
 *
 * The node supplies each bet's limits. A valid amount is `min_bet` plus a multiple of `step`.
 */

import { total } from "../lib/total.js";

export const TRAY_CHIPS = [1, 5, 25, 100, 500];
export const FIELD_NUMBERS = [2, 3, 4, 9, 10, 11, 12];

/**
 * Return the viewer's chips on the layout, with the pending changes.
 *
 * @param {Game} game
 */
export const chipsInPlay = (game) => total(Object.values(game.displayedBets));

/**
 * Return the viewer's chips that are not on the layout, with the pending changes.
 *
 * @param {Game} game
 */
export const availableChips = (game) =>
  game.stack + total(Object.values(game.myBets)) - chipsInPlay(game);

/** @param {BettingArea} area @param {number} n @param {(n: number) => number} round */
const roundTo = ({ min_bet: min, step }, n, round) => min + round((n - min) / step) * step;

/**
 * Return the valid amount that stands for `n` chips on a bet, at least the minimum.
 *
 * Odds are rounded up, as at a casino (6 behind a 9), and all other bets down.
 *
 * @param {Game} game
 * @param {string} name
 * @param {number} n
 */
export function roundStake(game, name, n) {
  const area = /** @type {BettingArea} */ (game.areas.get(name));
  return Math.max(area.min_bet, roundTo(area, n, area.flat ? Math.ceil : Math.floor));
}

/**
 * Return how many chips the viewer can add to a bet before it reaches its maximum.
 *
 * @param {Game} game
 * @param {string} name
 */
export const roomOn = (game, name) =>
  (game.areas.get(name)?.max_bet ?? 0) - (game.displayedBets[name] ?? 0);

/**
 * Return the most that `budget` chips can add to a bet, or 0 if the bet is closed or too expensive.
 *
 * @param {Game} game
 * @param {string} name
 * @param {number} [budget]
 */
export function affordableStake(game, name, budget = availableChips(game)) {
  const area = game.areas.get(name);
  if (!area || area.closed_reason) return 0;
  const n = roundTo(area, Math.min(roomOn(game, name), budget), Math.floor);
  return n < area.min_bet ? 0 : n;
}

/** Return true if the viewer has the chips for a bet that is open. @param {Game} game */
export const canAffordBet = (game) =>
  [...game.areas.keys()].some((name) => affordableStake(game, name));

/**
 * Return how many chips the bank is sure to accept on a bet, once the viewer has `stakes`.
 *
 * It assumes that all these bets win together, so the bank may accept more.
 *
 * @param {Game} game
 * @param {BettingArea} area
 * @param {Stakes} stakes
 */
function coveredChips({ view, areas, myBets }, area, stakes) {
  /** @param {BettingArea} area */
  const win = (area) => area.win || area.prize;
  /** @param {BettingArea} area */
  const excess = (area) => Math.max(0, area.prize - area.step);
  let spare = view.bank_spare;
  let share = view.bank_share - (view.players[view.me]?.reserved ?? 0);
  for (const [name, n] of Object.entries(stakes)) {
    const other = areas.get(name);
    if (!other) continue;
    const steps = Math.max(0, n - (myBets[name] ?? 0)) / other.step;
    spare -= steps * win(other);
    share -= steps * excess(other);
  }
  const steps = Math.min(spare / win(area), excess(area) ? share / excess(area) : Infinity);
  return Math.floor(steps) * area.step;
}

/**
 * Like `affordableStake`, but also within the limits of the bank and on the number of bets.
 *
 * @param {Game} game
 * @param {string} name
 * @param {number} [budget]
 * @param {Stakes} [stakes]
 */
export function maxStake(game, name, budget = availableChips(game), stakes = game.displayedBets) {
  const area = game.areas.get(name);
  if (!area || (!stakes[name] && Object.keys(stakes).length >= game.view.bets_per_seat)) return 0;
  return affordableStake(game, name, Math.min(budget, coveredChips(game, area, stakes)));
}

/**
 * Return the amount closest to `n`, up to `max`, that the viewer can add to a bet, or 0.
 *
 * @param {Game} game
 * @param {string} name
 * @param {number} n
 * @param {number} [max]
 */
export const suggestedStake = (game, name, n, max = maxStake(game, name)) =>
  max && Math.min(roundStake(game, name, n), max);

/**
 * Return what a tap on a match's card bets: the hand's stake, rounded up to pay in full, or as much
 * of it as the table accepts.
 *
 * @param {Game} game
 * @param {string} name
 */
export function cardStake(game, name) {
  const { step } = /** @type {BettingArea} */ (game.areas.get(name));
  return suggestedStake(game, name, Math.ceil((game.view.match?.stake ?? 0) / step) * step);
}

/**
 * Return what the viewer can do about a match's card that takes no bet, as a key of `plain.noBet`.
 *
 * @param {Game} game
 * @param {string} name
 * @param {string[]} removable The names of the viewer's bets that can be taken back.
 */
export function cardRemedy(game, name, removable) {
  /** @param {number} more */
  const isEnough = (more) => affordableStake(game, name, availableChips(game) + more) > 0;
  if (isEnough(0) || !isEnough(Infinity)) return "atLimit";
  if (isEnough(game.rebuy)) return "topUp";
  const others = removable.filter((other) => other !== name);
  if (isEnough(total(others.map((other) => game.displayedBets[other])))) return "takeBack";
  return canAffordBet(game) ? "otherCard" : "wait";
}

/** Return true if an offer's bet wins on its total. @param {Game} game @param {Api<"BetToWin">} offer */
function winsOnTotal({ point }, { name, total: n }) {
  if (n === 7) return name === `lay ${point}`;
  return n === point && (name === `buy ${n}` || (name === "field" && FIELD_NUMBERS.includes(n)));
}

/**
 * Return the finale's bet to win, or null. The node's offer does not count the viewer's pending
 * changes, and a guest's node could invent one, so it must fit what the page knows.
 *
 * @param {Game} game
 * @param {Pending} pending
 */
export function betToWin(game, pending) {
  const offer = game.bet_to_win;
  if (!offer?.amount || Object.keys(pending).length || !winsOnTotal(game, offer)) return null;
  const budget = Math.min(offer.amount, availableChips(game));
  return affordableStake(game, offer.name, budget) === offer.amount ? offer : null;
}

/**
 * Return up to three amounts to add to an odds bet: single odds, half of `max`, and `max`.
 *
 * @param {Game} game
 * @param {string} name
 * @param {number} max
 */
export function oddsAmounts(game, name, max) {
  const wanted = [game.displayedBets[game.areas.get(name)?.flat ?? ""] ?? 0, max / 2, max];
  const amounts = new Set(wanted.map((n) => suggestedStake(game, name, n, max)));
  return [...amounts].filter(Boolean).sort((a, b) => a - b);
}

/**
 * Return the profit on `n` chips before any vig, or 0 if it depends on the roll.
 *
 * @param {BettingArea} area
 * @param {number} n
 */
export const profit = ({ win, step }, n) => Math.floor((n * win) / step);

/**
 * Return the stakes that one tap adds to the parts of a combination. Together they come to at most
 * `chip`, unless the minimum is higher.
 *
 * @param {Combination} combination
 * @param {number} chip
 * @returns {[string, number][]} The name and the chips of each part.
 */
export function combinationStakes({ parts, min_units: min, max_units: max }, chip) {
  const unit = total(parts.map((part) => part.chips));
  const units = Math.max(min, Math.min(max, Math.floor(chip / unit)));
  return parts.map((part) => [part.name, part.chips * units]);
}

/** @param {[string, number][]} stakes */
export const totalStake = (stakes) => total(stakes.map(([, n]) => n));

/**
 * Return [name, stake] for the viewer's last resolved bets that they can make again together.
 *
 * @param {Game} game
 */
export function repeatableBets(game) {
  let budget = availableChips(game);
  const stakes = { ...game.displayedBets };
  /** @type {[string, number][]} */
  const repeatable = [];
  for (const [name, { stake, vig }] of Object.entries(game.resolvedBets)) {
    if (stakes[name] || maxStake(game, name, Math.min(stake, budget - vig), stakes) !== stake)
      continue;
    budget -= stake + vig;
    stakes[name] = stake;
    repeatable.push([name, stake]);
  }
  return repeatable;
}
