/** @file The strip below the full table: what each total of the next roll wins or loses. */

import { signed } from "../../lib/format.js";
import { t } from "../../texts/catalog.js";
import { h } from "../../ui/dom.js";
import { shortAmount } from "./chips.js";

/**
 * Return what the total `n` wins or loses for the viewer's confirmed bets. If that depends on its
 * dice, the cell shows the worst result, after "≥".
 *
 * @param {Game} game
 * @param {number} n
 */
function cell({ outlook, point }, n) {
  const [worst, best] = outlook[n - 2];
  const isExact = worst === best;
  const amount = worst ? signed(worst)[0] + shortAmount(Math.abs(worst)) : "0";
  const style = worst > 0 ? "wins" : best < 0 ? "loses" : isExact ? "" : "varies";
  const values = { n, worst: signed(worst), best: signed(best) };
  return h(
    `div.${style} ${n === point ? "target" : ""}`,
    { role: "img", title: t(isExact ? "plain.exact" : "plain.range", values) },
    h("b", n),
    h("span", isExact ? (worst ? amount : "·") : `≥${amount}`),
  );
}

/** Return the totals from 2 to 12, each with the viewer's chips. @param {Game} game */
export function outlookStrip(game) {
  const cells = game.outlook.map((_, index) => cell(game, index + 2));
  return h("div.outlook", { role: "group", "aria-label": t("plain.outlook") }, cells);
}
