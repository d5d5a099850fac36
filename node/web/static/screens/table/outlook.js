/** @file The viewer's rank, and what the next roll wins or loses. Both views show these. */

import { fill, ordinal, signed } from "../../lib/format.js";
import { PLAIN } from "../../texts/table.js";
import { h } from "../../ui/dom.js";
import { shortAmount } from "./chips.js";

/**
 * Return the line with the viewer's rank and gap, and a match's hand and stake.
 *
 * @param {Game} game
 */
export function standingLine({ rank, rival, view: { match } }) {
  const lead = rival?.lead ?? 0;
  const text = PLAIN.rank[lead > 0 ? "behind" : lead < 0 ? "ahead" : "level"];
  return h(
    "p.standing",
    h("b", rival && fill(text, { rank: ordinal(rank), n: Math.abs(lead), name: rival.name })),
    match && h("span", fill(PLAIN.hand, match)),
  );
}

/**
 * Return the totals from 2 to 12, each with what it wins or loses for the viewer's confirmed bets.
 * A total whose result depends on its dice shows the worst one, after "≥".
 *
 * @param {Game} game
 */
export function outlookStrip({ outlook, point }) {
  const cells = outlook.map(([worst, best], index) => {
    const [n, isExact] = [index + 2, worst === best];
    const tone = worst > 0 ? "wins" : best < 0 ? "loses" : isExact ? "" : "varies";
    const amount = worst ? signed(worst)[0] + shortAmount(Math.abs(worst)) : "0";
    const values = { n, worst: signed(worst), best: signed(best) };
    const title = fill(isExact ? PLAIN.exact : PLAIN.range, values);
    const shown = [h("b", n), h("span", isExact ? (worst ? amount : "·") : `≥${amount}`)];
    return h(`div.${tone} ${n === point ? "target" : ""}`, { role: "img", title }, shown);
  });
  return h("div.outlook", { role: "group", "aria-label": PLAIN.outlook }, cells);
}
