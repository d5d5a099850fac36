/** @file The race of a match: a bar for each player, and what the next roll can change. */

import { LISTED_MAX, signed } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { hasText, t } from "../../texts/catalog.js";
import { $, h } from "../../ui/dom.js";
import { die } from "../../ui/icons.js";
import { avatar, playerClass } from "../../ui/player.js";
import { reducedMotion } from "./roll.js";
import { state } from "./state.js";

/** @typedef {ReturnType<typeof raceRows>[number]} RaceRow */

const LOWEST_TOTAL = 2;
const TOTALS_BY_CHANCE = [7, 6, 8, 5, 9, 4, 10, 3, 11, 2, 12];
/** @type {Record<string, string>} */
const SIDES = { pass: "with", buy: "with", dont: "against", lay: "against" };
const CROWD_ROWS = 12;
const TALL_ROWS_MAX = 4;
const SCALE_STAKES_MIN = 5; // A small lead must look small.
const OVERTAKE_MS = 700;

/** Return what a total of the next roll wins. @param {number} slot @param {number} n */
export const netOn = (slot, n) => game.needs[slot]?.[n - LOWEST_TOTAL] ?? 0;

/** Return a player's best result on the next roll, with its likeliest total. @param {number} slot */
const bestOf = (slot) =>
  TOTALS_BY_CHANCE.map((n) => ({ total: n, net: netOn(slot, n) })).reduce((a, b) =>
    b.net > a.net ? b : a,
  );

/** Return the players to show, the leader first. `place` is 0 for a player without a rank. */
export function raceRows() {
  const players = game.view.players
    .map((player, slot) => ({ ...player, slot, me: slot === game.view.me, best: bestOf(slot) }))
    .map((player) => ({ ...player, bets: [...player.bets, ...player.inherited] }))
    .filter((player) => !(player.removed || player.is_table))
    .sort((a, b) => Number(b.is_ranked) - Number(a.is_ranked) || b.net - a.net)
    .slice(0, game.isCrowd ? CROWD_ROWS : LISTED_MAX);
  return players.map((player) => ({
    ...player,
    place: player.is_ranked ? 1 + players.findIndex(({ net }) => net === player.net) : 0,
  }));
}

/**
 * Return true if somebody has first place, and is not below an unranked player with bets in play.
 *
 * @param {RaceRow[]} rows
 */
export const hasLeader = ([first, ...others]) =>
  !game.isSolo &&
  Boolean(first?.place) &&
  !others.some(({ net, bets }) => bets.length && net > first.net);

/** Return the player who leads alone, if there is one. @param {RaceRow[]} rows */
export const soleLeader = (rows) => (hasLeader(rows) && rows[1]?.place !== 1 ? rows[0] : null);

/** Return what a match says between its last roll and its result. */
export const closingText = () => t(game.totals.ranked > 1 ? "race.over" : "race.overAlone");

/** Return a player's avatar and name, marked if they shoot or are done. @param {RaceRow} row */
export const nameTag = ({ name, color, slot, me, ready }) =>
  h(
    "div.name-tag hbox",
    avatar(name, color),
    h("strong", me ? t("table.you") : name),
    slot === game.view.shooter && die(5),
    ready &&
      !game.view.match?.is_quick &&
      h("i.up", { role: "img", "aria-label": t("race.done") }, "✓"),
  );

/** Return the card on which a player has bet. @param {RaceRow} row */
function sideOf({ bets }) {
  const sides = [...new Set(bets.flatMap(({ name }) => SIDES[name.split(" ")[0]] ?? []))];
  if (sides.length !== 1)
    return h("b.side", t(sides.length ? "race.sides.both" : "plain.bets.field.title"));
  const [withKey, againstKey] = game.point
    ? ["plain.bets.buy.title", "plain.bets.lay.title"]
    : ["race.sides.with", "race.sides.against"];
  return h(`b.side ${sides[0]}`, t(sides[0] === "with" ? withKey : againstKey, { n: game.point }));
}

/** Return a player's side and best result on the next roll, or why they rest. @param {RaceRow} row */
function riding(row) {
  const { slot, best, bets } = row;
  const gain = t("race.riding", { net: signed(best.net), total: best.total });
  if (bets.length) return [best.net > 0 && h("span", gain), sideOf(row)];
  const status = game.players.find(({ index }) => index === slot)?.status ?? "watching";
  const key = `race.absent.${status}`;
  return hasText(key) && h("small", t(key));
}

/** Return the race. Call `layOutRace` once it is drawn. @param {RaceRow[]} rows */
export function race(rows) {
  const items = rows.map((row) => {
    const [plainColor] = playerClass(row.color).split(" ");
    return h(
      `li.${plainColor}${row.place === 1 && hasLeader(rows) ? " first" : ""}`,
      { id: `racer-${row.slot}`, "data-seat": row.slot },
      h("b.race-place", game.isSolo ? "" : row.place || "–"),
      nameTag(row),
      h("div.track", h("b", signed(row.net)), h("i")),
      h("p.riding", riding(row)),
    );
  });
  return h(rows.length > TALL_ROWS_MAX ? "ol.vbox" : "ol.vbox tall", { id: "race" }, items);
}

/**
 * Size the bars, and slide each row from its last position. The scale runs from the lowest result
 * to the highest that the next roll can give.
 *
 * @param {RaceRow[]} rows
 * @param {number} stake The hand's smallest bet.
 */
export function layOutRace(rows, stake) {
  const low = Math.min(...rows.map(({ net }) => net));
  const high = Math.max(...rows.map(({ net, best }) => net + Math.max(0, best.net)));
  const range = Math.max(high - low, SCALE_STAKES_MIN * stake);
  $("race").style.setProperty("--rows", String(rows.length));
  rows.forEach(({ slot, net, best }, position) => {
    const element = $(`racer-${slot}`);
    element.style.setProperty("--won", String((net - low) / range));
    element.style.setProperty("--riding", String(Math.max(0, best.net) / range));
    const before = state.match.order.indexOf(slot);
    if (before < 0 || before === position || reducedMotion.matches) return;
    const translate = [`0 ${100 * (before - position)}%`, "0 0"];
    element.animate({ translate }, { duration: OVERTAKE_MS, easing: "ease-in-out" });
  });
  state.match.order = rows.map(({ slot }) => slot);
}
