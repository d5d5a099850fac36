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
import { betting, callBets, placeBet, placeCombination, takeDown } from "../../game/betting.js";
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

/** @import { Call } from "../../game/operations.js" */

const EDGE_RETRY_MS = 2000;
/** What a player can call a bet, in the order of `BetView.working`. */
const CALLS = ["default", "on", "off"];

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
  const cost = t("table.placeBet", { n: totalStake(combinationStakes(combination, betting.chip)) });
  const title = h("b", inEnglish(combination.title));
  const texts = [title, " ", h("span", cost), " ", h("small", winningRolls(combination))];
  return h("button", combinationProperties(combination), texts);
}

/** @param {Combination} combination */
function winningRolls({ name, rule }) {
  const key = `table.combinations.${name}`;
  return hasText(key) ? t(key) : inEnglish(rule.replace("place ", ""));
}

/**
 * Open the sheet that explains a combination. Its parts and amounts stay as they were first shown.
 *
 * @param {string} name
 */
export function openCombinationSheet(name) {
  const combination = game.combinations.find((each) => each.name === name);
  if (!combination) return;
  const stakes = combinationStakes(combination, betting.chip);
  /** @param {[string, number]} part */
  const row = ([bet, n]) => {
    const pays = t("table.pays", { payout: inEnglish(game.areas.get(bet)?.pays ?? "") });
    return h("li", rowText(t("table.placed", { n, bet: describeBet(game, bet)[0] }), pays));
  };
  const place = { onclick: closeThen(() => placeCombination(combination, stakes)) };
  openSheet(() => [
    inEnglish(combination.title),
    h("p.big", winningRolls(combination)),
    h("p", t("table.combinationExplained")),
    h("ul.list", stakes.map(row)),
    primaryButton([t("table.placeBet", { n: totalStake(stakes) })], place),
  ]);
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
  if (!area) return [title, ...movedBetSection(name)];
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

/** Explain a bet that has moved to a number, and so has no area of its own. @param {string} name */
function movedBetSection(name) {
  const stake = game.displayedBets[name];
  if (!stake) return [h("p", t("table.odds.decided"))];
  const [word, n] = name.split(" ");
  const isFree = game.betControls.get(name)?.can_take_down;
  const onclick = closeThen(() => takeDown(name));
  return [
    h(
      "p",
      { translate: "yes" },
      t(word === "come" ? "table.movedCome" : "table.movedDontCome", { n }),
    ),
    h("p", t("table.yourBet", { n: stake })),
    isFree ? h("button.secondary", { onclick }, t("table.takeDown")) : h("p", t("table.betStays")),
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

/** Return how the viewer has called one of their bets. @param {string} name */
const callOf = (name) =>
  CALLS[game.view.players[game.view.me]?.bets.find((bet) => bet.name === name)?.working ?? 0];

/**
 * Return the label and the call of a bet's button. Only a bet that is off by default can be called
 * on, so that nobody makes it work on the come-out roll by accident.
 *
 * @param {string} call
 * @param {boolean} isWorking
 * @returns {[string, Call]}
 */
function nextCall(call, isWorking) {
  if (call === "on") return [t("table.myBets.toDefault"), "default"];
  if (call === "off") return [t("table.myBets.turnOn"), "default"];
  return isWorking ? [t("table.myBets.turnOff"), "off"] : [t("table.myBets.turnOn"), "on"];
}

/** List the viewer's bets with what they can ask a dealer to do, and offer to pass the dice. */
function myBetsSheet() {
  const disabled = Boolean(blockedReason(game));
  const controls = [...game.betControls.values()].filter(({ name }) => game.displayedBets[name]);
  const callable = controls.filter((control) => control.can_call);
  /** @param {string} label @param {Api<"BetControl">[]} chosen @param {Call} call */
  const callAllButton = (label, chosen, call) => {
    const names = chosen.map(({ name }) => name);
    const onclick = closeThen(() => callBets(names, call));
    return h("button.secondary", { onclick, disabled: disabled || !names.length }, label);
  };
  /** @param {string} call */
  const calledAs = (call) => callable.filter(({ name }) => callOf(name) === call);
  const resting = calledAs("default").filter((control) => !control.is_working);
  /** @param {Api<"BetControl">} control */
  const row = ({ name, can_call: canCall, can_take_down: canTakeDown, is_working: isOn }) => {
    const [bet] = describeBet(game, name);
    /** @param {string} label @param {OnClick} onclick */
    const button = (label, onclick) =>
      h("button.compact", { onclick, disabled, "aria-label": `${label}: ${bet}` }, label);
    const takeDownOnce = singleClick(() => takeDown(name));
    const n = game.displayedBets[name];
    const stake = isOn ? formatChips(n) : t("table.myBets.off", { n });
    const [label, call] = nextCall(callOf(name), isOn);
    return h(
      "li",
      rowText(bet, callOf(name) === "on" ? t("table.myBets.alwaysOn", { n }) : stake),
      canCall && button(label, () => callBets([name], call)),
      canTakeDown && button(t("table.tools.down"), takeDownOnce),
    );
  };
  const pass = closeThen(() => submit([op.passDice()]));
  return [
    t("table.myBets.title"),
    callable.length > 0 && [
      h(
        "div.pair",
        callAllButton(t("table.myBets.allOff"), [...calledAs("default"), ...calledAs("on")], "off"),
        callAllButton(t("table.myBets.allOn"), calledAs("off"), "default"),
      ),
      resting.length > 0 && callAllButton(t("table.myBets.allAlwaysOn"), resting, "on"),
      calledAs("on").length > 0 &&
        callAllButton(t("table.myBets.allDefault"), calledAs("on"), "default"),
      h("small", t("table.myBets.offExplained")),
    ],
    game.may_pass_dice &&
      h("button.secondary", { onclick: pass, disabled }, t("table.step.passDice.label")),
    controls.length ? h("ul.list", controls.map(row)) : h("p", t("table.myBets.none")),
  ];
}
