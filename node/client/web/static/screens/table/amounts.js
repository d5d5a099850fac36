/**
 * @file Chooses bet amounts that pay in full and that the viewer can afford. No DOM access.
 *
 * The node supplies each bet's limits. A valid amount is `min_bet` plus a multiple of `step`.
 */

/** @import { BettingArea, Combination, Game } from "../../lib/types.js" */

const sum = (values) => values.reduce((a, b) => a + b, 0);

/** Return the viewer's chips on the layout, with the pending changes. */
export const chipsInPlay = (game) => sum(Object.values(game.displayedBets));

/** Return the viewer's chips that are not on the layout, with the pending changes. */
export const availableChips = (game) =>
  game.stack + sum(Object.values(game.myBets)) - chipsInPlay(game);

/** @param {BettingArea} area */
const roundTo = ({ min_bet: min, step }, n, round) => min + round((n - min) / step) * step;

/**
 * Return the valid amount that stands for `n` chips on a bet, at least the minimum.
 *
 * Odds are rounded up, as at a casino (6 behind a 9), and all other bets down.
 *
 * @param {Game} game
 */
export function roundStake(game, name, n) {
  const area = game.areas.get(name);
  return Math.max(area.min_bet, roundTo(area, n, area.flat ? Math.ceil : Math.floor));
}

/**
 * Return the most that `budget` chips can add to a bet, or 0 if the bet is closed or too expensive.
 *
 * @param {Game} game
 */
export function maxStake(game, name, budget = availableChips(game)) {
  const area = game.areas.get(name);
  if (!area || area.closed_reason) return 0;
  const room = area.max_bet - (game.displayedBets[name] ?? 0);
  const n = roundTo(area, Math.min(room, budget), Math.floor);
  return n < area.min_bet ? 0 : n;
}

/** Return the amount closest to `n` that the viewer can add to a bet, or 0 if there is none. */
export const suggestedStake = (game, name, n) =>
  maxStake(game, name) && Math.min(roundStake(game, name, n), maxStake(game, name));

/**
 * Return up to three amounts to add to an odds bet: single odds, half the maximum and the maximum.
 *
 * @param {Game} game
 */
export function oddsAmounts(game, name) {
  const max = maxStake(game, name);
  const wanted = [game.displayedBets[game.areas.get(name).flat] ?? 0, max / 2, max];
  const amounts = new Set(wanted.map((n) => suggestedStake(game, name, n)));
  return [...amounts].filter(Boolean).sort((a, b) => a - b);
}

/**
 * Return the profit on `n` chips before any vig, or 0 if it depends on the roll.
 *
 * @param {BettingArea} area
 */
export const profit = ({ win, step }, n) => Math.floor((n * win) / step);

/**
 * Return the stakes that one tap adds to the parts of a combination. Together they come to at most
 * `chip`, unless the minimum is higher.
 *
 * @param {Combination} combination
 * @returns {[string, number][]} The name and the chips of each part.
 */
export function combinationStakes({ parts, min_units: min, max_units: max }, chip) {
  const unit = sum(parts.map((part) => part.chips));
  const units = Math.max(min, Math.min(max, Math.floor(chip / unit)));
  return parts.map((part) => [part.name, part.chips * units]);
}

export const totalStake = (stakes) => sum(stakes.map(([, n]) => n));

/** Return [name, stake] for the viewer's last resolved bets that they can make again together. */
export function repeatableBets(game) {
  let budget = availableChips(game);
  return Object.entries(game.resolvedBets).filter(([name, n]) => {
    const fits = !game.displayedBets[name] && maxStake(game, name, Math.min(n, budget)) === n;
    if (fits) budget -= n;
    return fits;
  });
}
