/** @file The viewer's rank, and what the next roll wins or loses. Both views show these. */

import { formatAlternatives, ordinal, signed } from "../../lib/format.js";
import { t } from "../../texts/catalog.js";
import { h } from "../../ui/dom.js";
import { shortAmount } from "./chips.js";

/**
 * Return the line with the viewer's rank and gap, and a match's hand and stake. The rank shows
 * once two players have one. After the last roll, it is left to the podium.
 *
 * @param {Game} game
 */
export function standingLine({ rank, rival, totals, isCrowd, view: { match } }) {
  const lead = rival?.lead ?? 0;
  const gap = lead > 0 ? "behind" : lead < 0 ? "ahead" : "level";
  const key = isCrowd ? "plain.crowdRank" : `plain.rank.${gap}`;
  const values = {
    rank: ordinal(rank),
    players: totals.ranked,
    n: Math.abs(lead),
    name: rival?.name,
  };
  const hasRivals = isCrowd ? totals.ranked > 1 : rival;
  return h(
    "p.standing",
    h("b", rank > 0 && !match?.is_over && hasRivals && t(key, values)),
    match && h("span", t(match.hand === match.hands ? "plain.lastHand" : "plain.hand", match)),
  );
}

/** Return the caption of the strip. @param {Game} game */
export function outlookCaption({ places, view: { match } }) {
  if (!match || !places.length) return t("plain.outlook");
  return t("plain.finale.caption", { totals: formatAlternatives(match.ending_totals) });
}

/** @typedef {{style: string, title: string, text: string}} Cell */

/**
 * Describe what the total `n` wins or loses for the viewer's confirmed bets. If that depends on its
 * dice, the cell shows the worst result, after "≥".
 *
 * @param {Game} game
 * @param {number} n
 * @returns {Cell}
 */
function chipsCell({ outlook }, n) {
  const [worst, best] = outlook[n - 2];
  const isExact = worst === best;
  const amount = worst ? signed(worst)[0] + shortAmount(Math.abs(worst)) : "0";
  return {
    style: worst > 0 ? "wins" : best < 0 ? "loses" : isExact ? "" : "varies",
    title: t(isExact ? "plain.exact" : "plain.range", {
      n,
      worst: signed(worst),
      best: signed(best),
    }),
    text: isExact ? (worst ? amount : "·") : `≥${amount}`,
  };
}

/**
 * Describe the viewer's place after the total `n`. Its color compares it with the current place.
 *
 * @param {Game} game
 * @param {number} n
 * @returns {Cell}
 */
function placeCell({ places, rank, view: { match } }, n) {
  const place = places[n - 2];
  const ends = match?.ending_totals.includes(n);
  if (!place) return { style: "", title: t("plain.finale.unranked", { n }), text: "·" };
  const isBetter = (ends && place === 1) || place < rank;
  const isWorse = rank > 0 && place > rank;
  const tone = isBetter ? "wins" : isWorse ? "loses" : "";
  return {
    style: `${tone} ${ends ? "ends" : ""}`,
    title: t(ends ? "plain.finale.ends" : "plain.finale.continues", { n, place: ordinal(place) }),
    text: place < 100 ? ordinal(place) : String(place), // A cell has room for four characters.
  };
}

/**
 * Return the totals from 2 to 12, each with the viewer's chips or, if the roll can end the match,
 * the viewer's place.
 *
 * @param {Game} game
 */
export function outlookStrip(game) {
  const cells = game.outlook.map((_, index) => {
    const n = index + 2;
    const { style, title, text } = (game.places.length ? placeCell : chipsCell)(game, n);
    const shown = [h("b", n), h("span", text)];
    return h(`div.${style} ${n === game.point ? "target" : ""}`, { role: "img", title }, shown);
  });
  return h("div.outlook", { role: "group", "aria-label": outlookCaption(game) }, cells);
}
