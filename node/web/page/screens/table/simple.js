/** @file The simple view: a few bets as cards in plain words, and what the rolls mean for them. */

import { affordableStake, profit, suggestedStake } from "../../game/amounts.js";
import { betTitle, blockedReason, plainBet } from "../../game/bets.js";
import { betting, placeBet, selectTool, takeDown } from "../../game/betting.js";
import { lineOddsBet } from "../../game/model.js";
import { TAP_GUARD_MS } from "../../game/next_step.js";
import { formatList } from "../../lib/format.js";
import { localStorage } from "../../lib/storage.js";
import { app, game, redraw } from "../../lib/store.js";
import { total } from "../../lib/total.js";
import { isBigScreen } from "../../lib/viewer.js";
import { t } from "../../texts/catalog.js";
import { netChips, primaryButton, rowText, singleClick } from "../../ui/controls.js";
import { closeSheet, openSheet, toast } from "../../ui/dialog.js";
import { $, h, patch } from "../../ui/dom.js";
import { chipRow, stakesOn } from "./chips.js";
import { outlookCaption, outlookStrip, standingLine } from "./outlook.js";
import { state } from "./state.js";

const SIDES = ["pass", "dont"];
const LIKELY_NUMBERS = [6, 8, 5]; // Two of these are offered besides the point.

const { simple } = state;

const usualView = () => (game.view.match || app?.practice ? "simple" : "full");
// Each default has its own stored choice, so a switch in a match does not change a Casino table.
const viewKey = () => `view-for-${usualView()}`;

/** Return true if the player has chosen the simple view, or has it by default. */
export function showsSimpleView() {
  const view = localStorage.getItem(viewKey()) ?? usualView();
  return game.hasPuck && !isBigScreen && view === "simple";
}

export function switchView() {
  localStorage.setItem(viewKey(), game.isSimple ? "full" : "simple");
  selectTool(null);
}

/** Return the names of the bets that make sense now. */
function offeredBets() {
  const { point, myBets, areas } = game;
  if (!point) return ["pass", "dont", "field"];
  const hasOdds = (myBets.pass || myBets.dont) && areas.get(lineOddsBet(game))?.max_bet;
  const numbers = LIKELY_NUMBERS.filter((n) => n !== point).slice(0, 2);
  const onPoint = hasOdds ? lineOddsBet(game) : `place ${point}`;
  return [onPoint, ...numbers.map((n) => `place ${n}`), "field"];
}

/**
 * Return the title of a bet on the next roll, with the shooter's name if that is certain.
 *
 * @param {string} name
 */
function titleOf(name) {
  const shooter = !game.view.shooter_tentative && game.shooter;
  if (!shooter || !SIDES.includes(name)) return betTitle(game, name);
  return t(`plain.sides.${name}.${shooter.me ? "me" : "other"}`, shooter);
}

/**
 * Return the button that bets the amount which it shows.
 *
 * @param {BettingArea} area
 */
function card(area) {
  const { name } = area;
  const n = simple.shown.prices[name];
  const isShort = affordableStake(game, name, Infinity) && !affordableStake(game, name);
  const limit = t(isShort ? "plain.tooFewChips.label" : "plain.atLimit.label");
  const advice = t(isShort ? "plain.tooFewChips.hint" : "plain.atLimit.hint");
  const refusal = blockedReason(game) || (n ? "" : advice);
  const isGuarded = Boolean(simple.guardTimer);
  const wins = t(area.win ? "table.odds.wins" : "plain.winsAtLeast", { n: profit(area, n) || n });
  const price = t(game.displayedBets[name] ? "plain.addToBet" : "table.placeBet", { n });
  const mine = stakesOn(name).filter(({ player }) => player.me);
  return h(
    "button.offer-card",
    {
      id: `bet-${name.replace(" ", "-")}`,
      "aria-disabled": refusal || isGuarded ? "true" : null,
      onclick: () => isGuarded || (refusal ? toast(refusal) : placeBet(name, n, titleOf(name))),
    },
    h("span.what", h("b", titleOf(name)), " ", h("small", plainBet(game, name)?.[1])),
    chipRow(mine, 1),
    h("span.price", n ? [h("b", price), " ", h("small", wins)] : limit),
  );
}

/**
 * Return the key in the section plain.reasons that says why a roll has decided a bet.
 *
 * @param {Roll} roll
 * @param {Api<"PayoutView">} payout
 */
function reasonFor({ dice, outcome }, { name, chips }) {
  if (!chips) return "returned";
  if (!plainBet(game, name)) return "other";
  if (name === "field") return chips > 0 ? "inField" : "notInField";
  if (outcome === "natural" || outcome === "craps") return "opening";
  return total(dice) === 7 ? "sevenFirst" : "numberFirst";
}

/** Return `text` with its `part` in bold. @param {string} text @param {string} part */
const withBold = (text, part) =>
  text.split(part).map((rest, index) => [index > 0 && h("b", part), rest]);

/**
 * Return what the viewer's bets won or lost on a roll, with one line for each reason.
 *
 * @param {Roll} roll
 */
function resultLines(roll) {
  const own = roll.payouts.filter((payout) => payout.player === game.view.me);
  const decided = own.filter((payout) => payout.chips || !payout.moved_to);
  /** @param {Api<"PayoutView">} payout */
  const groupOf = (payout) => `${payout.chips > 0} ${reasonFor(roll, payout)}`;
  return [...new Set(decided.map(groupOf))].map((group) => {
    const payouts = decided.filter((payout) => groupOf(payout) === group);
    const titles = formatList(payouts.map(({ name }) => betTitle(game, name)));
    const values = { bets: titles, count: payouts.length, n: total(roll.dice) };
    const line = t(`plain.reasons.${reasonFor(roll, payouts[0])}`, values);
    const net = total(payouts.map(({ chips }) => chips));
    return h("li", netChips(net), " ", h("span", withBold(line, titles)));
  });
}

/**
 * Return the lines that describe the viewer's bets which are on none of the cards.
 *
 * @param {string[]} offered
 */
function otherBetsLines(offered) {
  const offKey = game.point ? "plain.resting" : "plain.awaitsTarget";
  const [sentences, listed] = /** @type {string[][]} */ ([[], []]);
  for (const [name, n] of Object.entries(game.displayedBets)) {
    if (offered.includes(name)) continue;
    const values = { n, bet: titleOf(name), target: game.point };
    const isOff = game.betControls.get(name)?.is_working === false;
    if (SIDES.includes(name)) sentences.push(t(`plain.sides.${name}.inPlay`, values));
    else listed.push(t(isOff ? offKey : "plain.staked", values));
  }
  return [
    sentences.length > 0 && h("li.main-bet", sentences.join(" ")),
    listed.length > 0 && h("li", h("small", t("plain.inPlay", { bets: listed.join(", ") }))),
  ];
}

export const openTakeBack = () => openSheet(takeBackSheet, "my-bets");

/** List the viewer's bets, with a button for each that can be taken back, and one for all. */
function takeBackSheet() {
  const stakes = game.displayedBets;
  const disabled = Boolean(blockedReason(game));
  const controls = [...game.betControls.values()].filter(({ name }) => stakes[name]);
  const free = controls.filter((control) => control.can_take_down).map(({ name }) => name);
  free.sort((a, b) => Number(b === "lay") - Number(a === "lay")); // Odds leave with their flat bet.
  /** @param {string[]} names */
  const takeBack = (names) =>
    singleClick(() => {
      closeSheet();
      for (const name of names) takeDown(name);
    });
  const rows = controls.map(({ name }) => {
    const [bet, isFree] = [titleOf(name), free.includes(name)];
    const note = !isFree ? "stays" : name === "dont" && game.point ? "final" : "stake";
    const button = {
      onclick: takeBack([name]),
      disabled,
      "aria-label": t("plain.takeBack.label", { bet }),
    };
    return h(
      "li",
      rowText(bet, t(`plain.takeBack.${note}`, { count: stakes[name] })),
      isFree && h("button.compact", button, t("plain.takeBack.button")),
    );
  });
  const all = t("plain.takeBack.all", { count: total(free.map((name) => stakes[name])) });
  return [
    t("plain.takeBack.title"),
    rows.length ? h("ul.list", rows) : h("p", t("table.myBets.none")),
    free.length > 1 && primaryButton([all], { onclick: takeBack(free), disabled }),
  ];
}

/**
 * Set the cards' amounts. They briefly ignore taps if the table has changed a card or raised its
 * amount, because such a tap was meant for what the card showed before.
 *
 * @param {string[]} offered
 */
function updatePrices(offered) {
  const before = simple.shown;
  const prices = offered.map((name) => [name, suggestedStake(game, name, betting.chip)]);
  simple.shown = {
    prices: Object.fromEntries(prices),
    chip: betting.chip,
    stake: game.view.match?.stake,
  };
  const hasChosenChip = betting.chip !== before.chip && simple.shown.stake === before.stake;
  const isSameOrder = String(offered) === String(Object.keys(before.prices));
  const hasRisen = offered.some((name) => simple.shown.prices[name] > before.prices[name]);
  if (isSameOrder && (hasChosenChip || !hasRisen)) return;
  clearTimeout(simple.guardTimer);
  simple.guardTimer = setTimeout(() => {
    simple.guardTimer = undefined;
    redraw();
  }, TAP_GUARD_MS);
}

/** Draw the simple view in place of the betting areas. */
export function drawSimpleView() {
  const [offered, roll] = [offeredBets(), game.recentRolls.at(-1)];
  updatePrices(offered);
  patch($("side"));
  const results = roll ? resultLines(roll) : [];
  if (game.view.match?.is_over) {
    const summary = results.length ? results : h("li", t("table.crowd.noDecision"));
    return patch($("felt"), standingLine(game), h("ul.reasons", summary));
  }
  const advice = t(game.point ? "plain.advice.target" : "plain.advice.noTarget");
  const lines = [...results, ...otherBetsLines(offered)].filter(Boolean);
  patch(
    $("felt"),
    standingLine(game),
    h("ul.reasons", lines.length ? lines : h("li", h("small", advice))),
    h("div", h("small", { "aria-hidden": "true" }, outlookCaption(game)), outlookStrip(game)),
    h("div.offers", offered.flatMap((name) => game.areas.get(name) ?? []).map(card)),
  );
}
