/** @file Applies Press, Take down and Explain to a bet, to a number's lane, or to a combination. */

import { roomOn } from "../../game/amounts.js";
import { closedReason } from "../../game/bets.js";
import {
  isKnownStake,
  placeBet,
  placeCombination,
  takeDown,
  takeDownAll,
} from "../../game/betting.js";
import { areaOf } from "../../game/model.js";
import { game } from "../../lib/store.js";
import { t } from "../../texts/catalog.js";
import { toast } from "../../ui/dialog.js";
import { openBetSheet, openCombinationSheet, openMyBets, openOddsSheet } from "./bet_sheets.js";

/** @import { Tool } from "../../game/betting.js" */

/** @param {string} [name] The name of a combination on the screen. */
export const combinationNamed = (name) =>
  /** @type {Combination} */ (game.combinations.find((each) => each.name === name));

/**
 * Apply a tool to an area of the felt.
 *
 * @param {Tool} tool
 * @param {{bet?: string, lane?: string, combination?: string}} area The element's data.
 */
export function applyTool(tool, { bet, lane, combination }) {
  if (lane) return toLane(tool, `place ${lane}`);
  return bet ? toBet(tool, bet) : toCombination(tool, combinationNamed(combination));
}

/** Return the viewer's bets that have moved to a number, and their odds. @param {string} box */
const betsInLane = (box) =>
  Object.keys(game.displayedBets).filter((name) => name !== box && areaOf(name, game) === box);

/** @param {string} name */
const canBeDoubled = (name) =>
  isKnownStake(name, game.displayedBets[name]) && game.displayedBets[name] <= roomOn(game, name);

/** If the area holds only bets that have moved there, the tool is for those. @param {Tool} tool @param {string} name */
function toBet(tool, name) {
  const stake = game.displayedBets[name];
  if (tool === "explain") return openBetSheet(name);
  if (!stake) return toLane(tool, name);
  if (tool === "down") return takeDown(name);
  return canBeDoubled(name) || closedReason(game, name)
    ? placeBet(name, stake)
    : openBetSheet(name);
}

/**
 * A bet that has moved cannot grow, so Press is for its odds. So is Take down if the bet must stay.
 *
 * @param {Tool} tool
 * @param {string} box The Place bet on the lane's number.
 * @returns {unknown}
 */
function toLane(tool, box) {
  const held = betsInLane(box);
  const [flat, ...others] = held.filter((name) => !game.areas.get(name)?.flat);
  if (!flat) return toast(t("table.noBetHere"));
  if (tool === "explain") return openBetSheet(flat);
  if (others.length) return openMyBets();
  const odds = [...game.areas.values()].find((area) => area.flat === flat)?.name;
  const hasOdds = odds !== undefined && held.includes(odds);
  if (tool === "down") {
    const isFree = game.betControls.get(flat)?.can_take_down;
    return isFree || hasOdds ? takeDown(isFree || !odds ? flat : odds) : toast(t("table.betStays"));
  }
  if (hasOdds) return toBet(tool, odds);
  return odds ? openOddsSheet([odds]) : toast(t("table.betMoved"));
}

/** Press and Take down apply to each part on which the viewer has chips. @param {Tool} tool @param {Combination} combination */
function toCombination(tool, combination) {
  if (tool === "explain") return openCombinationSheet(combination.name);
  const held = combination.parts.map(({ name }) => name).filter((name) => game.displayedBets[name]);
  if (!held.length) return toast(t("table.noBetHere"));
  if (tool === "down") return takeDownAll(held);
  if (!held.every(canBeDoubled)) return openCombinationSheet(combination.name);
  return placeCombination(
    combination,
    held.map((name) => [name, game.displayedBets[name]]),
  );
}
