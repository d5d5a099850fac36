/** @file The strip of recent rolls, with their check marks. */

import { historyRolls, rollKey } from "../../game/checks.js";
import { total } from "../../lib/total.js";
import { isBigScreen } from "../../lib/viewer.js";
import { checkText, openRoll, smallDice } from "../../panels/roll_sheet/sheet.js";
import { t } from "../../texts/catalog.js";
import { $, h, patch } from "../../ui/dom.js";

/**
 * Draw the strip of recent rolls.
 *
 * @param {Game} game
 */
export function drawHistory(game) {
  /** @param {Roll} roll */
  const rollItem = (roll) => {
    const { number, dice, outcome } = roll;
    const validity = game.rollValidity.get(rollKey(roll));
    const mark = validity === true ? " verified" : validity === null ? " unchecked" : "";
    const attributes = {
      class: `centered ${outcome}${mark}`,
      title: checkText(game, roll, validity),
      onclick: !isBigScreen && (() => openRoll(number)),
    };
    if (isBigScreen) return h("li", attributes, smallDice(dice), total(dice));
    // Only the latest roll is a tab stop. Its sheet has buttons that lead to the other rolls.
    const label = { "aria-label": t("table.rollSheet.open", { n: total(dice) }) };
    const isLatest = number === game.view.rolls;
    return h("li", attributes, isLatest ? h("button", label, total(dice)) : total(dice));
  };
  patch($("history"), game.recentRolls.slice(-historyRolls()).map(rollItem));
}
