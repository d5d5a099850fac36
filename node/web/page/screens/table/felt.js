/** @file Draws the betting areas with everyone's chips. */

import { FIELD_NUMBERS } from "../../game/amounts.js";
import { blockedReason, closedReason, describeBet, noBetsReason } from "../../game/bets.js";
import { betting } from "../../game/betting.js";
import { areaOf, BOX_NUMBERS, lineOddsBet } from "../../game/model.js";
import { nodeText, signed } from "../../lib/format.js";
import { game } from "../../lib/store.js";
import { isBigScreen } from "../../lib/viewer.js";
import { hasText, inEnglish, t } from "../../texts/catalog.js";
import { $, h, patch } from "../../ui/dom.js";
import { die } from "../../ui/icons.js";
import { bettors, chipRow, describeStakes, stakesOn } from "./chips.js";
import { outlookStrip } from "./outlook.js";

/** @import { Stake } from "./chips.js" */

const MAIN_BETS = ["pass", "dont", "come", "dontcome", "field"];
const BETS_WITH_PAYS_LABEL = [...MAIN_BETS, "odds", "lay"];
const BARRED_BETS = ["dont", "dontcome"];
const PACKAGE_GROUP = "package:";
const HARD_NUMBERS = [4, 6, 8, 10];
const ONE_ROLL_BETS = ["any7", "anycraps", "yo", "aces", "acedeuce", "boxcars"];
const SIDE_COMBINATIONS = ["horn", "ce", "hilo"];
/** The bets that lie in the lane under a number, each with its odds. */
const LANE_BETS = { come: "odds", dontcome: "layodds", put: "putodds" };
/** How many of the bets outside the main felt the big screen shows at a craps table. */
const BIG_SCREEN_OTHER_BETS = 3;
/** How many bets it shows at a game without a puck. Those with the most chips have priority. */
const BIG_SCREEN_GROUP_BETS = 16;

/** Its pixels follow the font size, like those of the style sheet. @param {string} query */
const screenOf = (query) => matchMedia(query.replace(/(\d+)px/g, (_, px) => `${px / 16}rem`));

export const wideScreen = screenOf("(min-width: 1160px)");
/** A player's window that has room for the race of a match. As in cards.css. */
export const roomyScreen = screenOf("(min-width: 700px) and (min-height: 550px)");
export const smallScreen = screenOf("(max-width: 359px), (max-height: 759px)");

/**
 * How many chips fit on a betting area: [small phone, phone, computer, big screen].
 *
 * @type {Record<string, number[]>}
 */
const ROOM = {
  place: [2, 4, 5, 4],
  lane: [1, 2, 2, 2],
  pass: [3, 4, 5, 6],
  come: [3, 4, 5, 3],
  dont: [3, 4, 5, 2],
  dontcome: [1, 2, 3, 1],
  field: [2, 3, 4, 2],
  odds: [2, 3, 4, 4],
  more: [1, 1, 2, 2],
  other: [1, 2, 2, 2],
};

/** @param {string} kind */
function roomOn(kind) {
  const size = isBigScreen ? 3 : wideScreen.matches ? 2 : smallScreen.matches ? 0 : 1;
  return (ROOM[kind] ?? ROOM.other)[size];
}

/**
 * Return a button, or a plain box on the big screen. Its name is its content, so that a player can
 * say what they see.
 *
 * @param {string} className
 * @param {Properties} attributes
 * @param {...Child} children
 */
function control(className, attributes, ...children) {
  if (isBigScreen) return h("div", { class: className, id: attributes.id }, children);
  return h("button", { class: className, ...attributes }, children);
}

/** Return the properties of a part that a screen reader calls otherwise. @param {Child[]} phrases */
function spokenAs(...phrases) {
  const label = phrases.filter(Boolean).join(", ");
  return label ? { role: "img", "aria-label": label } : {};
}

/** Return the chips on a button. @param {Stake[]} stakes @param {string} kind @param {string} [reason] Why it is closed. */
const spokenChips = (stakes, kind, reason) =>
  chipRow(stakes, roomOn(kind), spokenAs(...describeStakes(stakes), reason));

/** @param {number} won */
const winBadge = (won) =>
  Boolean(won) && h("span", { class: won < 0 ? "won lost" : "won" }, signed(won));

/**
 * Return the button for a betting area, or null if the table does not offer the bet.
 *
 * @param {string} name
 * @param {Child} [label]
 * @param {Child} [extra]
 */
function betButton(name, label, extra) {
  const area = game.areas.get(name);
  if (!area) return null;
  const [title] = describeBet(game, name);
  const reason = closedReason(game, name);
  const won = game.rolling ? 0 : game.winnings[name];
  // Use the first ratio of a list such as "1:1 on 3,4,9,10,11, 2:1 on 2, 2:1 on 12".
  const payout = area.pays.split(/[ ,]/)[0];
  // The felt has one area for line odds. The other side's odds lie with their line bet.
  const oddsName = game.hasPuck ? { pass: "odds", dont: "lay" }[name] : undefined;
  const stakes = stakesOn(name, oddsName === lineOddsBet(game) ? "" : oddsName);
  const kind = game.manifest ? "other" : name === "lay" ? "odds" : name.split(" ")[0];
  const hasPaysLabel = game.hasPuck && BETS_WITH_PAYS_LABEL.includes(name);
  const hasMyChips = Object.keys(game.displayedBets).some((bet) => areaOf(bet, game) === name);
  const meaning = !label && meaningOf(area);
  return control(
    `bet ${kind}${hasMyChips ? " has-chips" : ""}`,
    {
      id: `bet-${name.replaceAll(" ", "-")}`,
      "data-bet": name,
      "aria-disabled": reason ? "true" : null,
    },
    h(
      "span.name",
      label ? spokenAs(title, meaning) : {},
      label ?? title,
      meaning && h("small.meaning", meaning),
    ),
    extra,
    payout &&
      h(
        won && kind === "place" ? "span.pay covered" : "span.pay",
        hasPaysLabel ? {} : spokenAs(t("table.pays", { payout })),
        hasPaysLabel ? payoutLabel(area, payout) : payout,
      ),
    spokenChips(stakes, kind, reason),
    winBadge(won),
  );
}

/** Return when a bet wins, if that is printed below its name. @param {BettingArea} area */
function meaningOf({ name, rule }) {
  if (game.manifest) return !isBigScreen && inEnglish(rule);
  return (
    game.game === "sicbo" && hasText(`table.sicboBets.${name}`) && t(`table.sicboBets.${name}`)
  );
}

/**
 * Return the payout printed on a betting area, with the barred total or the field's bonuses.
 *
 * @param {BettingArea} area
 * @param {string} payout
 */
function payoutLabel({ name, pays: allPayouts }, payout) {
  if (BARRED_BETS.includes(name)) return t("english.felt.paysBarred", { bar: game.bar, payout });
  if (name !== "field") return t("english.felt.pays", { payout });
  const [two, twelve] = [2, 12].map(
    (n) => allPayouts.match(new RegExp(`([\\d:]{1,20}) on ${n}(, |$)`))?.[1] ?? payout,
  );
  return t(two === twelve ? "english.felt.paysField" : "english.felt.paysFieldEach", {
    payout,
    two,
    twelve,
  });
}

/**
 * Return a number's box: the Place bet, and below it the lane to which Come bets travel.
 *
 * @param {number} n
 */
function numberBox(n) {
  const stakes = Object.entries(LANE_BETS).flatMap(([flat, odds]) =>
    stakesOn(`${flat} ${n}`, `${odds} ${n}`),
  );
  const hasMyChips = stakes.some(({ player }) => player.me);
  // A chip with odds is as wide as two without.
  const isWide = stakes.some(({ odds, offersOdds, mark }) => odds || offersOdds || mark);
  const label = [
    t(hasMyChips ? "table.lane.mine" : "table.lane.others", { n }),
    ...describeStakes(stakes),
  ];
  const lane = h(
    hasMyChips ? "button.lane" : "div.lane",
    {
      id: `lane-${n}`,
      "data-lane": hasMyChips && n,
      ...(hasMyChips ? {} : spokenAs(...label)),
    },
    stakes.length
      ? chipRow(stakes, isWide ? 1 : roomOn("lane"), hasMyChips ? spokenAs(...label) : {})
      : h("small", t("english.bets.come")),
  );
  const isPoint = n === game.point;
  return h(
    isPoint ? "div.box point" : "div.box",
    betButton(`place ${n}`, n),
    Object.keys(LANE_BETS).some((bet) => game.areas.has(bet) || game.areas.has(`${bet} ${n}`)) &&
      lane,
    isPoint && h("span.puck centered", { "aria-hidden": "true" }, t("english.felt.on")),
  );
}

const FIELD_NUMBERS_ROW = h(
  "span.field-numbers hbox",
  FIELD_NUMBERS.map((n) => h(n === 2 || n === 12 ? "span.centered double" : "span.centered", n)),
);

/**
 * Return the main felt of a craps table. A crapless table has ten numbers and no Don't bets.
 *
 * @param {OnClick} onMoreBets
 */
function crapsLayout(onMoreBets) {
  const [come, dontCome, dont] = [betButton("come"), betButton("dontcome"), betButton("dont")];
  const field = betButton("field", null, FIELD_NUMBERS_ROW);
  const line = [betButton("pass"), betButton(lineOddsBet(game))];
  let rows;
  if (isBigScreen) {
    const others = otherBetsInAction().slice(0, BIG_SCREEN_OTHER_BETS);
    rows = [[come, dontCome, field], line, [dont, ...others.map((name) => betButton(name))]];
  } else {
    const drawn = mainFeltBets();
    const hasMore = game.betting_areas.some(({ name, flat }) => !flat && !drawn.has(name));
    const more = hasMore && moreBetsButton(onMoreBets);
    rows = dont ? [[come, dontCome], [field], line, [dont, more]] : [[come, more], [field], line];
  }
  return h(
    "div.layout vbox",
    h(
      game.pointNumbers.length > 6 ? "div.numbers ten" : "div.numbers",
      game.pointNumbers.map((n) => numberBox(n)),
    ),
    rows.filter((row) => row.some(Boolean)).map((row) => h("div", row)),
  );
}

/** Return the names of the bets on the main felt. All others are under "More bets". */
const mainFeltBets = () =>
  new Set([...game.pointNumbers.map((n) => `place ${n}`), ...MAIN_BETS, lineOddsBet(game)]);

/** Return the names of the bets that have chips but no area on the main felt, largest first. */
function otherBetsInAction() {
  const drawn = mainFeltBets().add("odds").add("lay");
  /** @type {Map<string, number>} */
  const totals = new Map();
  for (const player of bettors())
    for (const [name, chips] of Object.entries(player.stakes))
      if (!drawn.has(areaOf(name, game))) totals.set(name, (totals.get(name) ?? 0) + chips);
  return [...totals].sort(([, a], [, b]) => b - a).map(([name]) => name);
}

/**
 * Return the "More bets" button, with each player's total on the bets that only it leads to.
 *
 * @param {OnClick} onclick
 */
function moreBetsButton(onclick) {
  const drawn = mainFeltBets().add("odds").add("lay");
  if (wideScreen.matches)
    for (const name of [...HARD_NUMBERS.map((n) => `hard ${n}`), ...ONE_ROLL_BETS]) drawn.add(name);
  /** @param {string} name */
  const isHidden = (name) => !drawn.has(areaOf(name, game));
  /** @param {Stakes} amounts */
  const sum = (amounts) =>
    Object.entries(amounts).reduce((total, [name, n]) => total + (isHidden(name) ? n : 0), 0);
  const isPending = Object.keys(betting.pending).some(isHidden);
  const stakes = bettors()
    .map((player) => ({
      player,
      chips: sum(player.stakes),
      isPending: player.me && isPending,
    }))
    .filter(({ chips }) => chips);
  const won = game.rolling ? 0 : sum(game.winnings);
  return control(
    blockedReason(game) ? "bet more idle" : "bet more",
    { id: "more", onclick },
    h("span.name", t("table.moreBets")),
    h(
      "span.pay",
      t(wideScreen.matches ? "english.felt.moreBetsWide" : "english.felt.moreBetsNarrow"),
    ),
    spokenChips(stakes, "more"),
    winBadge(won),
  );
}

const HOP_BETS = [1, 2, 3, 4, 5, 6].flatMap((a) =>
  [1, 2, 3, 4, 5, 6].filter((b) => b >= a).map((b) => `hop ${a} ${b}`),
);

const oneRollBets = () => ONE_ROLL_BETS.map((name) => betButton(name));
const hardways = () => HARD_NUMBERS.map((n) => betButton(`hard ${n}`, [die(n / 2), die(n / 2)]));

/**
 * Return the common craps side bets, grouped as on a casino layout.
 *
 * @returns {Record<string, (?VNode)[]>}
 */
const standardGroups = () => ({
  hard: hardways(),
  "one-roll": oneRollBets(),
  hop: HOP_BETS.map((name) => betButton(name, [die(+name[4]), die(+name[6])])),
  buy: BOX_NUMBERS.map((n) => betButton(`buy ${n}`, n)),
  lay: BOX_NUMBERS.map((n) => betButton(`lay ${n}`, n)),
  bonus: ["fire", "small", "tall", "all"].map((name) => betButton(name)),
});

/**
 * How often a sic bo bet's label shows each of its numbers as a die.
 *
 * @type {Record<string, number>}
 */
const DICE_PER_NUMBER = { single: 1, pair: 1, double: 2, triple: 3 };

/**
 * Return the label of a bet below its group's heading: its numbers, as dice or as text.
 *
 * @param {string} name
 * @param {string[]} group The names of all bets in the group.
 */
function labelInGroup(name, group) {
  const [word, ...numbers] = name.split(" ");
  if (game.manifest && !group.every((each) => each.startsWith(`${word} `))) return inEnglish(name);
  const length = game.game === "sicbo" && DICE_PER_NUMBER[word];
  return length ? numbers.map((n) => Array.from({ length }, () => die(+n))) : numbers.join(" ");
}

/** Return a section for each group of bets that are not on the main felt. */
export function moreBetGroups(heading = "h3") {
  const displayed = game.hasPuck ? mainFeltBets() : new Set();
  const groups = game.hasPuck ? standardGroups() : {};
  for (const button of Object.values(groups).flat())
    if (button) displayed.add(String(button.properties["data-bet"]));
  const standardKeys = Object.keys(groups);
  /** @type {Map<string, string[]>} */
  const remaining = new Map();
  for (const { name, group } of game.areas.values())
    if (!displayed.has(name)) remaining.set(group, [...(remaining.get(group) ?? []), name]);
  const miscKey = game.hasPuck ? "misc" : "simple";
  for (const [group, names] of remaining) {
    // A package's names must not be taken for the catalog's keys.
    const key = game.manifest ? PACKAGE_GROUP + group : group;
    if (names.length === 1) (groups[miscKey] ??= []).push(betButton(names[0]));
    else groups[key] = names.map((name) => betButton(name, labelInGroup(name, names)));
  }
  return Object.entries(groups).map(([key, buttons]) => {
    const style = standardKeys.includes(key) ? key : key === "simple" ? "explained" : "";
    const columns = game.manifest && !style ? "fitted" : buttons.length % 6 ? "" : "six-columns";
    return groupSection(key, buttons, heading, `${style} ${columns}`.trim());
  });
}

/** @param {string} group */
function groupTitle(group) {
  if (group.startsWith(PACKAGE_GROUP)) return nodeText(group.slice(PACKAGE_GROUP.length));
  const key = `table.groups.${group.replaceAll(" ", "-")}`;
  return hasText(key) ? t(key) : nodeText(group);
}

/**
 * Return a group of bets below its title, or false if the table offers none of them.
 *
 * @param {string} key
 * @param {(?VNode)[]} buttons
 */
const groupSection = (key, buttons, heading = "h2", style = key) =>
  buttons.some(Boolean) &&
  h(`section.group ${style}`, h(heading, groupTitle(key)), h("div", buttons));

/** @param {Combination} combination */
export const combinationProperties = (combination) => ({
  "data-combination": combination.name,
  "aria-disabled": combination.closed_reason || noBetsReason(game) ? "true" : null,
});

/** Return the hardways and the one-roll bets, which a computer shows beside the felt. */
function sideGroups() {
  /** @param {Combination} combination */
  const combinationButton = (combination) =>
    h(
      "button.bet",
      combinationProperties(combination),
      h("span.name", inEnglish(combination.title)),
      h("span.pay", t(`english.felt.combinationNumbers.${combination.name}`)),
    );
  const combinations = game.combinations.filter(({ name }) => SIDE_COMBINATIONS.includes(name));
  const oneRoll = [...oneRollBets(), ...combinations.map(combinationButton)];
  return [groupSection("hard", hardways()), groupSection("one-roll", oneRoll)];
}

/** Return the felt of a game without a puck. The big screen cannot scroll, so it selects bets. */
function groupLayout() {
  if (!isBigScreen) return h("div.groups", moreBetGroups("h2"));
  const names = [...game.areas.keys()];
  const preferred = [...new Set([...otherBetsInAction(), ...names])];
  const shown = names.filter((name) => preferred.indexOf(name) < BIG_SCREEN_GROUP_BETS);
  const buttons = shown.map((name) => betButton(name));
  return h("div.group", h("div", buttons));
}

/**
 * Draw the betting areas.
 *
 * @param {OnClick} onMoreBets
 */
export function drawFelt(onMoreBets) {
  patch(
    $("felt"),
    (game.hasPuck ? crapsLayout : groupLayout)(onMoreBets),
    game.hasPuck && !isBigScreen && outlookStrip(game),
  );
  patch($("side"), game.hasPuck && wideScreen.matches && !isBigScreen && sideGroups());
}
