/** @file Draws all players' chips on one betting area. */

import { TRAY_CHIPS } from "../../game/amounts.js";
import { betting, selectChip } from "../../game/betting.js";
import { stakesInPlay } from "../../game/restored.js";
import { chips as formatChips } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { isBigScreen } from "../../lib/viewer.js";
import { t } from "../../texts/catalog.js";
import { h } from "../../ui/dom.js";
import { colorOf, initial, playerClass } from "../../ui/player.js";
import { state } from "./state.js";

/** Part of the felt's lettering. Other languages' short forms do not fit on a chip. */
const COMPACT = new Intl.NumberFormat("en", { notation: "compact" });
const STAKES_SPOKEN = 8;

/**
 * Format a stake in at most four characters, such as "250" or "1.2K".
 *
 * @param {number} n
 */
export const shortAmount = (n) => (n < 1000 ? n : COMPACT.format(n));

/**
 * One player's chips on a betting area.
 *
 * @typedef {object} Stake
 * @property {{name: string, index: number, me: boolean}} player
 * @property {number} chips
 * @property {number} [odds] The odds behind the bet.
 * @property {boolean} [areOddsOff] The odds do not work on the next roll.
 * @property {string} [mark] A short label, such as "DC" or "OFF".
 * @property {boolean} [isPending] The table has not confirmed the amount yet.
 * @property {boolean} [offersOdds] The viewer has no odds on this bet, and could add them.
 */

/** In a crowd, this stands for all players together, including the viewer. */
const EVERYONE = { index: Infinity, me: false };

/**
 * Return the players whose chips the felt shows. The viewer's stakes include the pending changes.
 *
 * @returns {(Stake["player"] & {stakes: Stakes})[]}
 */
export function bettors() {
  const { players, isCrowd, totals } = game;
  const shown = players
    .filter(({ me, index }) => !isCrowd || me || index === state.highlightedIndex)
    .map((player) => (player.me ? { ...player, stakes: stakesInPlay(game) } : player));
  return isCrowd
    ? [...shown, { ...EVERYONE, name: t("table.crowd.everyone"), stakes: totals.chips }]
    : shown;
}

/**
 * Return every player's stake on the bet `name`, with the bet `oddsName` as its odds.
 *
 * @param {string} name
 * @returns {Stake[]}
 */
export function stakesOn(name, oddsName = "") {
  return bettors()
    .filter((player) => player.stakes[name])
    .map((player) => {
      const { [name]: chips, [oddsName]: odds } = player.stakes;
      const mark = name.startsWith("dontcome ") ? t("english.felt.dontComeMark") : "";
      if (player.index === EVERYONE.index) return { player, chips: chips + (odds ?? 0), mark };
      if (!player.me) return { player, chips, odds, mark };
      return {
        player,
        chips,
        odds,
        mark: game.betControls.get(name)?.is_working === false ? t("english.felt.off") : mark,
        areOddsOff: game.betControls.get(oddsName)?.is_working === false,
        isPending: Boolean(betting.pending[name] || betting.pending[oddsName]),
        offersOdds: !odds && name.includes(" ") && game.areas.get(oddsName)?.closed_reason === "",
      };
    });
}

/**
 * Return the chips for `stakes`: those of the highlighted player, the viewer's, then the others'.
 *
 * @param {Stake[]} stakes
 * @param {number} room How many chips fit. Further chips fold into three dots.
 * @param {Properties} [properties]
 */
export function chipRow(stakes, room, properties = {}) {
  /** @param {Stake} stake */
  const rank = ({ player }) => (player.index === state.highlightedIndex ? 0 : player.me ? 1 : 2);
  const sorted = [...stakes].sort((a, b) => rank(a) - rank(b));
  const isCrowded = stakes.length > room;
  if (isBigScreen) {
    // Nobody can tap to see the rest, so a crowded area first switches to the smaller tags.
    const tags = sorted.slice(0, 2 * room).map(tag);
    const chips =
      isCrowded || stakes[0]?.player.index === EVERYONE.index ? tags : sorted.map(largeChip);
    return h("span.chips hbox", chips, stakes.length > 2 * room && DOTS);
  }
  const shown = isCrowded ? sorted.slice(0, Math.max(1, room - 1)) : sorted;
  return h(
    "span.chips hbox",
    properties,
    shown.map((stake) => (stake.player.me ? largeChip(stake) : tag(stake))),
    isCrowded && (room > 1 ? DOTS : h("b.folded corner", "···")),
  );
}

const DOTS = h("b.folded", "···");

/**
 * Return the classes for a player's color, and for the highlighting of one player's bets.
 *
 * @param {Stake["player"]} player
 */
function colorClass({ index }) {
  const emphasis = index === state.highlightedIndex ? " highlighted" : " dimmed";
  if (index === EVERYONE.index) return "everyone";
  return playerClass(colorOf(index)) + (state.highlightedIndex < 0 ? "" : emphasis);
}

/** @param {Stake} stake */
function largeChip({ player, chips, odds, areOddsOff, mark, isPending, offersOdds }) {
  const label = [isBigScreen && initial(player.name), mark].filter(Boolean).join(" ");
  const style = `my-chip ${isPending ? "pending " : ""}${colorClass(player)}`;
  const chip = h(`b.${style}`, label && h("i", label), shortAmount(chips));
  if (!odds && !offersOdds) return chip;
  return h(
    `span.with-odds hbox ${odds ? "" : "offer "}${colorClass(player)}`,
    chip,
    odds
      ? h("span", areOddsOff && h("i", t("english.felt.off")), `+${shortAmount(odds)}`)
      : t("english.felt.oddsOffer"),
  );
}

/** @param {Stake} stake */
const tag = ({ player, chips, odds, mark }) =>
  h(
    `b.other-chip ${colorClass(player)}`,
    { title: player.name },
    player.index !== EVERYONE.index && h("i", initial(player.name)),
    `${mark ? `${mark} ` : ""}${shortAmount(chips)}${odds ? `+${shortAmount(odds)}` : ""}`,
  );

/**
 * Return the stakes as phrases for a screen reader, the viewer's first.
 *
 * @param {Stake[]} stakes
 */
export const describeStakes = (stakes) =>
  [...stakes]
    .sort((a, b) => Number(b.player.me) - Number(a.player.me))
    .slice(0, STAKES_SPOKEN)
    .flatMap(({ player, chips, odds, areOddsOff, mark, isPending }) => [
      player.me ? t("table.yourBet", { n: chips }) : `${player.name}: ${formatChips(chips)}`,
      mark === t("english.felt.dontComeMark") ? t("english.bets.dontcome") : mark,
      odds && t(areOddsOff ? "table.withOddsOff" : "table.withOdds", { n: odds }),
      isPending && t("table.pending"),
    ]);

/** Return the chip selector. @param {boolean} isDisabled */
export function chipTray(isDisabled, name = "chip") {
  /** @param {number} n */
  const chipOption = (n) => {
    const radio = { type: "radio", name, value: n, checked: n === betting.chip };
    const input = h("input", { ...radio, onchange: () => selectChip(n) });
    return h(`label.chip c${n}`, input, h("span.centered", n));
  };
  const options = TRAY_CHIPS.map(chipOption);
  return h("fieldset.tray", { inert: isDisabled, "aria-label": t("table.chipValue") }, options);
}
