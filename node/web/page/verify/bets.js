/**
 * @file Replaces what a node says about the bets with what a guest's page can know by itself.
 *
 * The page's own files, or the manifest of a game from a package, say which bet a name stands for.
 * The table's descriptor has that manifest and the limits.
 * A node therefore cannot choose the bet that a tap signs, or round its amount up. It still says
 * which bets are open and what the guest has bet already, which can only lower an amount. In a
 * match it also names the hand, but the table refuses a bet above three of the true stakes.
 * `tests/node/web/test_bet_codes.py` compares the results with those of `node/game/felt.py`.
 */

import { COMBINATIONS, GAMES, MATCH, RULES_FIELD } from "./bet_codes.js";
import { decode } from "./cbor.js";
import { paramsOf } from "./manifest.js";

/** @typedef {Record<string, Decoded>} Options A table's house options by name. */
/** @typedef {BettingArea & {chips: number}} Part */
/** @typedef {BetKind & BetExtras & {name: string, number: number, step: number}} Bet */

const OVER_MAXIMUM = { code: "bet_combination_over_limit", values: {} };
const CRAPS = 1;
const [VIG_EXACT, VIG_DOWN, VIG_UP] = [0, 1, 3];
const STAKE_PER_VIG = 3; // The vig is at most a quarter of stake plus vig (R22).
/** @type {Record<string, string>} Line odds have the unit of these odds on the point. */
const NUMBERED_ODDS = { odds: "odds", lay: "layodds" };

/**
 * Return a game's bets by name, each with the fields of its kind.
 *
 * @param {GameCodes} game
 * @returns {Map<string, Bet>}
 */
const betsOf = ({ kinds }) =>
  new Map(
    kinds.flatMap(({ bets, ...shared }) =>
      bets.map(([name, number, step, more]) => [name, { ...shared, name, number, step, ...more }]),
    ),
  );

const BETS = new Map(Object.values(GAMES).map((game) => [game.name, betsOf(game)]));

/** @typedef {{game: string, manifest?: ?Manifest}} Played */

/** Return how many dice a game uses, or 0 if it has none or is unknown. @param {Played} played */
export const diceCount = ({ game, manifest }) =>
  (manifest ?? Object.values(GAMES).find(({ name }) => name === game))?.dice ?? 0;

/**
 * Return [kind, number] of a bet. Throws a TypeError if the game has no such bet.
 *
 * @param {Played} played
 * @param {string} name
 */
export function betKey({ game, manifest }, name) {
  const bet = /** @type {Bet} */ ((manifest?.bets ?? BETS.get(game))?.get(name));
  return [bet.kind, bet.number];
}

/**
 * Return the name of a table's game and its house options by name (PROTOCOL 12.8).
 *
 * @param {Bytes} choice The table parameter `rules`.
 * @returns {[string, Options]}
 */
function rulesOf(choice) {
  const [number, encoded] = choice.length ? decode(choice) : [CRAPS, []];
  const { name, defaults } = GAMES[number];
  const values = encoded.length ? decode(encoded) : Object.values(defaults);
  return [name, Object.fromEntries(Object.keys(defaults).map((key, i) => [key, values[i]]))];
}

/**
 * Return `options` for a match's hand whose stake is `factor` minimums. It has no vig (R33).
 *
 * @param {Options} options
 * @param {number} factor
 * @returns {Options}
 */
function withRaisedLimits(options, factor) {
  const raised = MATCH.limits.map((name) => {
    const [minimum, maximum] = options[name];
    const [least, most] = [1, MATCH.stakesMax].map((n) => Math.min(n * factor * minimum, maximum));
    const room = name === "number" ? MATCH.unitMax - 1 : 0; // For an amount that pays in full.
    return [name, [Math.max(1, Math.min(least, most - room)), most]];
  });
  return { ...options, ...Object.fromEntries(raised), vig_rounding: VIG_DOWN, vig_minimum: 0 };
}

/**
 * Return the least stake of a buy or lay bet that covers its vig, which wins `win` per `step`.
 *
 * @param {Bet} bet
 * @param {Options} options
 */
function leastForVig({ step, win = 0 }, { vig_minimum: minimum, vig_rounding: rounding }) {
  const vig = Math.max(minimum, [VIG_EXACT, VIG_UP].includes(rounding) ? 1 : 0);
  return Math.max(STAKE_PER_VIG * vig, Math.floor((vig * step) / win) + 1);
}

/**
 * Return a node's `BettingArea` with the page's own codes and limits, for a seat with `stake`.
 *
 * @param {BettingArea} area
 * @param {Map<string, Bet>} bets
 * @param {Options} options
 * @param {number} stake
 * @param {number} point
 */
function verifiedArea(area, bets, options, stake, point) {
  const bet = /** @type {Bet} */ (bets.get(area.name));
  const { name, kind, number, group, flat = "", limits, exactStep } = bet;
  const onPoint = flat && bets.get(`${NUMBERED_ODDS[name]} ${point}`);
  const step = (options.vig_rounding === VIG_EXACT && exactStep) || (onPoint || bet).step;
  const verified = { ...area, name, kind, number, group, flat, step, min_bet: step };
  if (flat) return verified; // The maximum odds depend on the flat bet.
  const [minimum, maximum] = options[limits];
  const least = Math.max(minimum, exactStep ? leastForVig(bet, options) : 0);
  const most = Math.floor(maximum / step) * step;
  verified.min_bet = Math.max(step, Math.ceil(least / step) * step - Math.max(0, stake));
  // The top prize can lower the maximum of a bonus bet. A closed bet has the maximum 0.
  verified.max_bet = limits === "feature" || !area.max_bet ? Math.min(area.max_bet, most) : most;
  return verified;
}

/**
 * Like `verifiedArea`, for a game from a package. Its rules may lower the maximum.
 *
 * @param {BettingArea} area
 * @param {Manifest} manifest
 * @param {number} stake
 */
function manifestArea(area, manifest, stake) {
  const { range, ...bet } = /** @type {ManifestBet} */ (manifest.bets.get(area.name));
  const least = Math.ceil(range[0] / bet.step);
  const min = Math.max(bet.step, least * bet.step - Math.max(0, stake));
  return {
    ...area,
    ...bet,
    flat: "",
    min_bet: min,
    max_bet: Math.min(area.max_bet, range[1]),
  };
}

/**
 * Return a node's `Combination` with the page's own parts, or null if one is not on the layout.
 *
 * @param {Combination} combination
 * @param {BettingArea[]} areas
 * @param {(name: string) => number} stakeOf
 * @param {number} point
 */
function verifiedCombination(combination, areas, stakeOf, point) {
  const { title, units } = COMBINATIONS[combination.name];
  const parts = Object.entries(units)
    .filter(([name]) => !(name === `place ${point}` && stakeOf("pass")))
    .map(
      ([name, chips]) =>
        /** @type {Part} */ ({ ...areas.find((area) => area.name === name), chips }),
    );
  if (!parts.every((part) => part.name)) return null;
  /** @param {Part} part */
  const room = ({ name, max_bet: max, chips }) => Math.floor((max - stakeOf(name)) / chips);
  const isSpread = parts[0].group === "place";
  const least = Math.max(...parts.map((part) => Math.ceil(part.min_bet / part.chips)));
  const most = Math.min(...parts.map(room));
  const closed = parts.find((part) => part.closed_reason);
  return {
    ...combination,
    title,
    rule: isSpread ? `place ${parts.map((part) => part.number).join(", ")}` : combination.rule,
    closed_reason: closed?.closed_reason ?? (most < least ? OVER_MAXIMUM : ""),
    min_units: least,
    max_units: most,
    parts: parts.map(({ name, kind, number, chips }) => ({ name, kind, number, chips })),
  };
}

/** @param {TableView} view @param {string} name */
const ownStake = ({ players, me }, name) =>
  players[me]?.bets.find((bet) => bet.name === name)?.stake ?? 0;

/**
 * Return `state` with the combinations of the viewer's seat. A node sends those of an empty one.
 *
 * @template {PageState} State
 * @param {State} state
 * @returns {State}
 */
export function withSeatCombinations(state) {
  const { view, point, betting_areas: areas } = state;
  const combinations = state.combinations.flatMap(
    (each) => verifiedCombination(each, areas, (name) => ownStake(view, name), point) ?? [],
  );
  return { ...state, combinations };
}

/**
 * Return a `PageState` with the game, the bets and the limits of a descriptor.
 *
 * @param {TableState} state The node's state. Throws a TypeError if it has a bet that the game lacks.
 * @param {Bytes} descriptor The table's descriptor, which the caller has verified.
 * @param {?Manifest} [manifest] The descriptor's manifest, if it has one.
 */
export function withVerifiedBets(state, descriptor, manifest) {
  const { view, point } = state;
  if (manifest)
    return {
      ...state,
      view: { ...view, match: null },
      game: manifest.name,
      point: 0,
      betting_areas: state.betting_areas.map((area) =>
        manifestArea(area, manifest, ownStake(view, area.name)),
      ),
      combinations: [],
    };
  const params = paramsOf(descriptor);
  const [game, tableOptions] = rulesOf(params[RULES_FIELD]);
  const factors = MATCH.factors.slice(0, params[MATCH.handsField]);
  const factor = factors[(view.match?.hand ?? 1) - 1];
  const options = factor ? withRaisedLimits(tableOptions, factor) : tableOptions;
  const bets = /** @type {Map<string, Bet>} */ (BETS.get(game));
  const areas = state.betting_areas.map((area) =>
    verifiedArea(area, bets, options, ownStake(view, area.name), point),
  );
  // The stake sets the amount on the cards.
  const match = factor && view.match ? { ...view.match, stake: options.line[0] } : null;
  return withSeatCombinations({ ...state, view: { ...view, match }, game, betting_areas: areas });
}
