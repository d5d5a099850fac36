/** @file The sheets that list and explain bets. */

import {
  affordableStake,
  combinationStakes,
  maxStake,
  oddsAmounts,
  profit,
  roomOn,
  roundStake,
  totalStake,
} from "../../game/amounts.js";
import { blockedReason, closedReason, describeBet } from "../../game/bets.js";
import { betting, callBets, placeBet, takeDown } from "../../game/betting.js";
import { op, submit } from "../../game/operations.js";
import { chips as formatChips } from "../../lib/format.js";
import { sleep } from "../../lib/sleep.js";
import { game } from "../../lib/store.js";
import { request } from "../../net/api.js";
import { hasText, inEnglish, isolate, perLanguage, t } from "../../texts/catalog.js";
import { primaryButton, rowText, singleClick } from "../../ui/controls.js";
import { closeSheet, openSheet, refreshSheet } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { bettors, chipTray } from "./chips.js";
import { combinationProperties, moreBetGroups } from "./felt.js";
import { state } from "./state.js";

const EDGE_RETRY_MS = 2000;

const edgeFormat = perLanguage((tag) => new Intl.NumberFormat(tag, { minimumFractionDigits: 2 }));

/** @param {() => unknown} action */
const closeThen = (action) => () => {
  closeSheet();
  action();
};

/**
 * Return the button of a combination, which shows what one tap costs.
 *
 * @param {Combination} combination
 */
function combinationButton(combination) {
  const { name, title, rule } = combination;
  const cost = t("table.placeBet", { n: totalStake(combinationStakes(combination, betting.chip)) });
  const key = `table.combinations.${name}`;
  const wins = hasText(key) ? t(key) : inEnglish(rule.replace("place ", ""));
  const texts = [h("b", inEnglish(title)), " ", h("span", cost), " ", h("small", wins)];
  return h("button", combinationProperties(combination), texts);
}

export function moreBetsSheet() {
  return [
    t("table.moreBets"),
    h("div.chip-picker hbox", h("span", t("table.chipValue")), chipTray(false, "chip2")),
    game.combinations.length > 0 && [
      h("h3", t("table.groups.combinations")),
      h("div.combinations", game.combinations.map(combinationButton)),
    ],
    moreBetGroups(),
  ];
}

/**
 * Return the text for a bet's house edge. The first call for a bet requests it from the node.
 *
 * @param {string} name
 */
function houseEdgeText(name) {
  const { houseEdges } = state;
  const lineOdds = { odds: "odds", lay: "layodds" }[name];
  const crapsBet = lineOdds ? `${lineOdds} ${game.point || 4}` : name.replace("putodds", "odds");
  const bet = game.hasPuck ? crapsBet : name;
  if (!houseEdges.has(bet)) {
    houseEdges.set(bet, null);
    request("GET", `odds?bet=${encodeURIComponent(bet)}`).then(async (reply) => {
      if (reply.edge_percent) houseEdges.set(bet, reply.edge_percent);
      else {
        await sleep(EDGE_RETRY_MS);
        houseEdges.delete(bet); // An open sheet then asks again.
      }
      refreshSheet();
    });
  }
  const edge = houseEdges.get(bet);
  if (edge === null) return t("table.edgeLoading");
  if (!Number(edge)) return t("table.edgeNone");
  const meaning = t("table.edgeExplained", { n: Math.round(100 / Number(edge)) });
  return [h("strong", t("table.edge", { edge: edgeFormat().format(Number(edge)) })), " ", meaning];
}

/**
 * Open the sheet that explains a bet and offers to add to it. The amount on its button stays as it
 * was first shown, or a node could change it under the player's finger.
 *
 * @param {string} name
 * @param {number} [wanted] The chips to offer if they fit. The default is the stake, or one chip.
 */
export function openBetSheet(name, wanted = game.displayedBets[name]) {
  let offer = 0;
  openSheet(() => {
    if (offer <= 0 && roomOn(game, name) > 0)
      offer = Math.min(wanted ?? roundStake(game, name, betting.chip), roomOn(game, name));
    return betSheet(name, offer);
  });
}

/**
 * @param {string} name
 * @param {number} offer The chips that the sheet's button adds, or 0 if none fit.
 */
function betSheet(name, offer) {
  const area = game.areas.get(name);
  const [title, rule] = describeBet(game, name);
  if (!area) return [title, h("p", t("table.odds.decided"))];
  const reason = closedReason(game, name);
  const stake = game.displayedBets[name];
  const others = bettors()
    .filter((player) => !player.me && player.stakes[name])
    .map((player) => `${isolate(player.name)} ${formatChips(player.stakes[name])}`)
    .join(", ");
  const n = offer || area.min_bet;
  const add = t(stake ? "table.pressBet" : "table.placeBet", { n });
  const warning = reason || (n >= roomOn(game, name) && t("table.maxBet", { n: area.max_bet }));
  return [
    title,
    area.pays &&
      h(
        "p.big",
        t("table.pays", { payout: inEnglish(area.pays) }),
        area.win > 0 && h("small", t("table.payoutExample", { n, won: profit(area, n) })),
      ),
    h("p", { translate: "yes" }, rule), // Its numbers are totals, not amounts.
    h("p.edge", houseEdgeText(name)),
    stake && h("p", t("table.yourBet", { n: stake })),
    others && h("p", game.isCrowd ? others : t("table.otherBets", { stakes: others })),
    warning && h("p.warning", warning),
    h(
      "div.row",
      stake &&
        h("button.secondary", { onclick: closeThen(() => takeDown(name)) }, t("table.takeDown")),
      !reason && offer > 0 && primaryButton([add], { onclick: closeThen(() => placeBet(name, n)) }),
    ),
  ];
}

/**
 * Open a sheet that offers amounts for each of the named odds bets. They stay as first shown.
 *
 * @param {string[]} names
 */
export function openOddsSheet(names) {
  /** @type {Map<string, [number, number[]]>} */
  const offers = new Map();
  openSheet(() => {
    // A roll can decide a bet while the sheet is open.
    const areas = names.flatMap((name) => game.areas.get(name) ?? []);
    const current = areas.filter((area) => game.displayedBets[area.flat]);
    if (!current.length) return [t("table.odds.title"), h("p", t("table.odds.decided"))];
    const [[title, ...body], ...others] = current.map((area) => oddsSection(area, offers));
    return [title, body, others.map(([heading, ...rest]) => [h("h3", heading), rest])];
  }, "odds-sheet");
}

/**
 * Return [title, ...elements] with a button for each suggested amount of an odds bet.
 *
 * @param {BettingArea} area
 * @param {Map<string, [number, number[]]>} offers The maximum and the amounts shown, by bet name.
 */
function oddsSection(area, offers) {
  const { name, flat } = area;
  // If no amount is sure to be accepted, the player may still try one, but none is suggested.
  const most = maxStake(game, name);
  const current = oddsAmounts(game, name, most || affordableStake(game, name));
  const [max, amounts] = offers.get(name) ?? [most, current];
  if (amounts.length) offers.set(name, [max, amounts]);
  const reason = closedReason(game, name) || (!amounts.length && t("table.notEnoughChips"));
  const stake = game.displayedBets[name];
  /** @param {number} n */
  const amountButton = (n) => {
    const isMax = n === max;
    return h(
      isMax ? "button.primary" : "button.secondary",
      { onclick: closeThen(() => placeBet(name, n)) },
      h("strong", isMax ? t("table.odds.max", { n }) : formatChips(n)),
      " ",
      h("span", t("table.odds.wins", { n: profit(area, n) })),
    );
  };
  return [
    t(flat.startsWith("dont") ? "table.odds.lay" : "table.odds.take", {
      bet: describeBet(game, flat)[0],
    }),
    h("p", t(stake ? "table.odds.addTo" : "table.odds.pays", { payout: area.pays, n: stake })),
    !reason && !max && h("p.warning", t("table.odds.mayBeRefused")),
    reason ? h("p.warning", reason) : h("div.amounts", amounts.map(amountButton)),
    stake &&
      h("button.compact", { onclick: closeThen(() => takeDown(name)) }, t("table.odds.takeDown")),
  ];
}

export const openMyBets = () => openSheet(myBetsSheet, "my-bets");

/** List the viewer's bets with what they can ask a dealer to do, and offer to pass the dice. */
function myBetsSheet() {
  const disabled = Boolean(blockedReason(game));
  const controls = [...game.betControls.values()].filter(({ name }) => game.displayedBets[name]);
  /** @param {boolean} isOn */
  const callAllButton = (isOn) => {
    const names = controls
      .filter((control) => control.can_call && control.is_working !== isOn)
      .map((control) => control.name);
    return h(
      "button.secondary",
      { onclick: closeThen(() => callBets(names, isOn)), disabled: disabled || !names.length },
      isOn ? t("table.myBets.allOn") : t("table.myBets.allOff"),
    );
  };
  /** @param {Api<"BetControl">} control */
  const row = ({ name, can_call: canCall, can_take_down: canTakeDown, is_working: isOn }) => {
    const [bet] = describeBet(game, name);
    /** @param {string} label @param {OnClick} onclick */
    const button = (label, onclick) =>
      h("button.compact", { onclick, disabled, "aria-label": `${label}: ${bet}` }, label);
    const takeDownOnce = singleClick(() => takeDown(name));
    const n = game.displayedBets[name];
    const stake = isOn ? formatChips(n) : t("table.myBets.off", { n });
    return h(
      "li",
      rowText(bet, stake),
      canCall &&
        button(isOn ? t("table.myBets.turnOff") : t("table.myBets.turnOn"), () =>
          callBets([name], !isOn),
        ),
      canTakeDown && button(t("table.tools.down"), takeDownOnce),
    );
  };
  const pass = closeThen(() => submit([op.passDice()]));
  return [
    t("table.myBets.title"),
    controls.some((control) => control.can_call) && [
      h("div.pair", callAllButton(false), callAllButton(true)),
      h("small", t("table.myBets.offExplained")),
    ],
    game.may_pass_dice &&
      h("button.secondary", { onclick: pass, disabled }, t("table.step.passDice.label")),
    controls.length ? h("ul.list", controls.map(row)) : h("p", t("table.myBets.none")),
  ];
}
