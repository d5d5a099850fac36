/** @file The side bets, and the sheets that list and explain bets. */

import { request } from "../../lib/api.js";
import { closeSheet, refreshSheet } from "../../lib/dialog.js";
import { h } from "../../lib/dom.js";
import { capitalize, fill } from "../../lib/format.js";
import { die } from "../../lib/icons.js";
import { game } from "../../lib/store.js";
import { chip, pending, placeBet, selectChip, takeDown } from "./betting.js";
import { betButton, mainFeltBets } from "./felt.js";
import { areaOf, BOX_NUMBERS } from "./model.js";
import { closedReason, describeBet, stakePerTap } from "./next_step.js";
import { chipTray } from "./rail.js";
import { TEXT } from "./texts.js";

const HOP_BETS = [1, 2, 3, 4, 5, 6].flatMap((a) =>
  [1, 2, 3, 4, 5, 6].filter((b) => b >= a).map((b) => `hop ${a} ${b}`),
);
const ONE_ROLL_BETS = ["any7", "anycraps", "yo", "aces", "acedeuce", "boxcars"];

/** Return the buttons for odds on the bets that have moved to the box number `name`. */
export function oddsButtons(game, pending, name) {
  const odds = [...game.areas.keys()].filter((bet) => /odds /.test(bet) && areaOf(bet) === name);
  return h(
    "div.group",
    h(
      "div",
      odds.map((bet) => betButton(game, pending, bet)),
    ),
  );
}

/** Return the common craps side bets, grouped as on a casino layout. `bet` creates a button. */
const standardGroups = (bet) => ({
  hard: [4, 6, 8, 10].map((n) => bet(`hard ${n}`, [die(n / 2), die(n / 2)])),
  "one-roll": ONE_ROLL_BETS.map((name) => bet(name)),
  hop: HOP_BETS.map((name) => bet(name, [die(+name[4]), die(+name[6])])),
  buy: BOX_NUMBERS.map((n) => bet(`buy ${n}`, n)),
  lay: BOX_NUMBERS.map((n) => bet(`lay ${n}`, n)),
  bonus: ["fire", "small", "tall", "all"].map((name) => bet(name)),
});

/** Return a section for each group of bets that are not on the main felt. */
export function moreBetGroups(game, pending, heading = "h3") {
  const bet = (name, label) => betButton(game, pending, name, label);
  const displayed = mainFeltBets(game);
  const groups = game.hasPuck ? standardGroups(bet) : {};
  for (const button of Object.values(groups).flat())
    if (button) displayed.add(button.properties["data-bet"]);
  const standardKeys = Object.keys(groups);
  const remaining = new Map();
  for (const { name, group } of game.areas.values())
    if (!displayed.has(name)) remaining.set(group, [...(remaining.get(group) ?? []), name]);
  const miscKey = game.hasPuck ? "misc" : "simple";
  for (const [group, names] of remaining) {
    if (names.length === 1) (groups[miscKey] ??= []).push(bet(names[0]));
    else groups[group] = names.map((name) => bet(name, name.split(" ").slice(1).join(" ")));
  }
  return Object.entries(groups)
    .filter(([, buttons]) => buttons.some(Boolean))
    .map(([key, buttons]) =>
      h(
        "section",
        {
          class: `group ${standardKeys.includes(key) ? key : ""} ${buttons.length % 6 ? "" : "six-columns"}`,
        },
        h(heading, TEXT.groups[key] ?? capitalize(key)),
        h("div", buttons),
      ),
    );
}

export function moreBetsSheet() {
  return [
    TEXT.moreBets[0],
    h("div.chip-picker", h("span", TEXT.chipValue), chipTray(chip, selectChip, false, "chip2")),
    moreBetGroups(game, pending),
  ];
}

export const houseEdges = new Map(); // Percent by bet name; null until the node has supplied it.

/** Return the text for a bet's house edge. The first call for a bet requests it from the node. */
function houseEdgeText(name) {
  const lineOdds = { odds: "odds", lay: "layodds" }[name];
  const bet = lineOdds ? `${lineOdds} ${game.point || 4}` : name.replace("putodds", "odds");
  if (!houseEdges.has(bet)) {
    houseEdges.set(bet, null);
    request("GET", `odds?bet=${encodeURIComponent(bet)}`).then((reply) => {
      houseEdges.set(bet, reply.edge_percent ?? null);
      refreshSheet();
    });
  }
  const edge = houseEdges.get(bet);
  if (edge === null) return TEXT.edgeLoading;
  if (!Number(edge)) return TEXT.edgeNone;
  return [
    h("strong", fill(TEXT.edge, { edge })),
    " ",
    fill(TEXT.edgeExplained, { n: Math.round(100 / edge) }),
  ];
}

export function betSheet(name) {
  const area = game.areas.get(name);
  const [title, rule] = describeBet(game, name);
  const reason = closedReason(game, name);
  const stake = game.displayedBets[name];
  const others = game.otherBets[name] ?? [];
  const n = reason ? area.min_bet : stakePerTap(game, name, chip);
  const [win, per] = area.pays.split(":").map(Number);
  const closeThen = (action) => () => {
    closeSheet();
    action();
  };
  return [
    title,
    area.pays &&
      h(
        "p.big",
        fill(TEXT.pays, { payout: area.pays }),
        per && h("small", fill(TEXT.payoutExample, { n, won: Math.floor((n * win) / per) })),
      ),
    h("p", rule),
    h("p.edge", houseEdgeText(name)),
    stake && h("p", fill(TEXT.yourBet, { n: stake })),
    others.length > 0 &&
      h(
        "p",
        `${TEXT.otherBets}: ${others.map(([player, chips]) => `${player} ${chips}`).join(", ")}`,
      ),
    reason && h("p.warning", reason),
    movedBetsSection(name),
    h(
      "div.row",
      stake && h("button.secondary", { onclick: closeThen(() => takeDown(name)) }, TEXT.takeDown),
      !reason &&
        h(
          "button.primary",
          { onclick: closeThen(() => placeBet(name, stake)) },
          h("strong", stake ? TEXT.pressBet : fill(TEXT.placeBet, { n })),
        ),
    ),
  ];
}

/** List the viewer's bets that have moved to a box number, with buttons to add odds to them. */
function movedBetsSection(name) {
  const moved = Object.keys(game.myBets).filter((bet) => bet !== name && areaOf(bet) === name);
  const row = (bet) =>
    h(
      "p.row",
      h("span", `${describeBet(game, bet)[0]}. ${fill(TEXT.yourBet, { n: game.myBets[bet] })}`),
      h("button.secondary", { onclick: () => takeDown(bet) }, TEXT.takeDown),
    );
  return (
    moved.length > 0 && [h("h3", TEXT.movedBets), moved.map(row), oddsButtons(game, pending, name)]
  );
}
