/** @file The strip of recent rolls, with their check marks. */

import { historyRolls, rollKey } from "../../game/checks.js";
import { total } from "../../lib/total.js";
import { isBigScreen } from "../../lib/viewer.js";
import { checkText, openRoll, smallDice } from "../../panels/roll_sheet/sheet.js";
import { inEnglish, t } from "../../texts/catalog.js";
import { $, h, patch } from "../../ui/dom.js";
import { outcomeName } from "../../verify/manifest.js";

/**
 * Draw the strip of recent rolls.
 *
 * @param {Game} game
 */
export function drawHistory(game) {
  /** @param {Roll} roll */
  const rollItem = (roll) => {
    const { number, dice, outcome } = roll;
    const name = inEnglish(outcomeName(roll));
    const shown = name || total(dice);
    const validity = game.rollValidity.get(rollKey(roll));
    const mark = validity === true ? " verified" : validity === null ? " unchecked" : "";
    const attributes = {
      class: `centered ${outcome}${mark}${name && " named"}`,
      title: checkText(game, roll, validity),
      onclick: !isBigScreen && (() => openRoll(number)),
    };
    if (isBigScreen) return h("li", attributes, smallDice(roll), shown);
    // Only the latest roll is a tab stop. Its sheet has buttons that lead to the other rolls.
    const label = { "aria-label": t("table.rollSheet.open", { n: shown }) };
    const isLatest = number === game.view.rolls;
    return h("li", attributes, isLatest ? h("button", label, shown) : shown);
  };
  patch($("history"), game.recentRolls.slice(-historyRolls()).map(rollItem));
}
