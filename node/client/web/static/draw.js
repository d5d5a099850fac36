/**
 * @file Renders the stage and the felt with a small virtual DOM.
 *
 * The output depends on the game model, the selected chip and the pending bet changes.
 * `game.displayedBets` holds the viewer's stakes with those changes applied.
 */

import { BOX_NUMBERS, areaOf, lineOddsBet, total } from "./game.js";
import {
  blockedReason,
  capitalize,
  closedReason,
  describeBet,
  formatList,
  isTurnedAway,
  statusTexts,
} from "./next_step.js";
import { localStorage } from "./storage.js";
import { TEXT, fill } from "./texts.js";

export const CHIPS = [1, 5, 25, 100, 500];
const HOP_BETS = [1, 2, 3, 4, 5, 6].flatMap((a) =>
  [1, 2, 3, 4, 5, 6].filter((b) => b >= a).map((b) => `hop ${a} ${b}`),
);
const ONE_ROLL_BETS = ["any7", "anycraps", "yo", "aces", "acedeuce", "boxcars"];
const MAIN_BETS = ["pass", "dont", "come", "dontcome", "field"];
const BETS_WITH_PAYS_LABEL = [...MAIN_BETS, "odds", "lay"];
const FIELD_NUMBERS = [2, 3, 4, 9, 10, 11, 12];
// The letters a to i are the cells of a 3 x 3 grid, row by row.
const PIPS = { 0: "", 1: "e", 2: "ai", 3: "aei", 4: "acgi", 5: "acegi", 6: "abcghi" };

export const $ = (id) => document.getElementById(id);
export const wideScreen = matchMedia("(min-width: 1160px)");

/** Virtual DOM element. A string or number among its children is a text node. */
class VNode {
  constructor(tag, properties, children) {
    this.tag = tag;
    this.id = properties.id;
    this.properties = properties;
    this.children = children;
  }
}

/** Anything but a `VNode` becomes text, so that JSON from a server cannot pose as an element. */
const flattenChildren = (children) =>
  children
    .flat(9)
    .filter((child) => child != null && child !== false && child !== "")
    .map((child) => (child instanceof VNode ? child : String(child)));

/**
 * Create a virtual element: h("p.class", {id: "x"}, "text", [children]). Strings are never parsed
 * as markup, so player names cannot inject HTML.
 */
export function h(tag, ...children) {
  const [name, className] = tag.split(".");
  const properties = children[0]?.constructor === Object ? children.shift() : {};
  return new VNode(
    name,
    className ? { class: className, ...properties } : properties,
    flattenChildren(children),
  );
}

const rendered = new WeakMap(); // The virtual children from each element's last `patch`.

/**
 * Update an element's children. Existing nodes are reused, so that a button is not replaced during
 * a tap. The diff uses the previous virtual nodes because reading the DOM is much slower.
 */
export function patch(element, ...children) {
  const next = flattenChildren(children);
  patchChildren(element, rendered.get(element) ?? [], next);
  rendered.set(element, next);
}

function patchChildren(element, previous, next) {
  next.forEach((child, index) => {
    const old = previous[index];
    if (child === old) return;
    if (old === undefined) return element.append(createNode(child));
    const node = element.childNodes[index];
    if (child.tag !== old.tag || child.id !== old.id) node.replaceWith(createNode(child));
    else if (!child.tag) node.data = child;
    else {
      patchProperties(node, old.properties, child.properties);
      patchChildren(node, old.children, child.children);
    }
  });
  for (let count = previous.length; count > next.length; count--) element.lastChild.remove();
}

function createNode(child) {
  if (!child.tag) return child;
  const namespace = SVG_TAGS.includes(child.tag) ? "2000/svg" : "1999/xhtml";
  const element = document.createElementNS(`http://www.w3.org/${namespace}`, child.tag);
  patchProperties(element, {}, child.properties);
  element.append(...child.children.map(createNode));
  return element;
}

function patchProperties(element, previous, next) {
  for (const key of Object.keys({ ...previous, ...next })) {
    const value = next[key] ?? false;
    if (value === (previous[key] ?? false)) continue;
    if (key.startsWith("on")) element[key] = value || null;
    else if (value === false) element.removeAttribute(key);
    else element.setAttribute(key, value === true ? "" : value);
  }
}

const SVG_TAGS = ["svg", "rect", "circle"];
const DIE_FACE = h("rect", { x: 1, y: 1, width: 38, height: 38, rx: 8 });
const PIP_CIRCLES = [...Array(9).keys()].map((i) =>
  h("circle", { cx: 10.5 + Math.floor(i / 3) * 9.5, cy: 10.5 + (i % 3) * 9.5, r: 3.9 }),
);

/** Return the SVG of a die that shows `n`, or an empty outline if `n` is 0. */
export function die(n, id) {
  const pips = [...PIPS[n]].map((pip) => PIP_CIRCLES["adgbehcfi".indexOf(pip)]);
  const attributes = {
    class: n ? "die" : "die none",
    id,
    viewBox: "0 0 40 40",
    "aria-hidden": "true",
  };
  return h("svg", attributes, DIE_FACE, pips);
}

const initial = (name) => [...name][0].toUpperCase();
export const formatSigned = (n) => (n > 0 ? "+" : "−") + Math.abs(n).toLocaleString("en");

/* ---- Stage: status, dice, puck, roll history and players ---- */

export const HISTORY_ROLLS = 7;
const DICE_ANIMATION_MS = 600;
let announcedRoll = -1;
let lastRollAt = 0;

/** Draw the stage. `onOpenRoll` is called with the number of a roll when it is tapped. */
export function drawStage(game, onOpenRoll) {
  $("versions").hidden = !game.versionNotice;
  $("versions").textContent = `${game.versionNotice}.`.replace(/^./, (c) => c.toUpperCase());
  const [headline, hint, countdown] = statusTexts(game);
  // Screen readers must announce a new roll even if the text is unchanged.
  const isNewRoll = announcedRoll !== game.rolls;
  announcedRoll = game.rolls;
  if (isNewRoll) {
    // Skip the animation when rolls arrive faster than it can play.
    $("dice").classList.toggle("quick", performance.now() - lastRollAt < DICE_ANIMATION_MS);
    lastRollAt = performance.now();
  }
  if (isNewRoll || $("headline").textContent !== headline)
    $("headline").textContent = document.title = headline;
  if (isNewRoll || $("hint").textContent !== hint) $("hint").textContent = hint;
  // The countdown replaces the hint only visually. A screen reader would announce every second.
  $("countdown").textContent = countdown;
  $("status").className = countdown && "counting-down";
  document.body.className = game.scene ? `lobby ${game.scene}` : game.hasPuck ? "" : "no-puck";
  document.body.dataset.net = game.rolling
    ? 0
    : Math.sign(Object.values(game.winnings).reduce((a, b) => a + b, 0));
  const placeholder = game.scene === "join" ? [5, 2] : game.hasPuck ? [0, 0] : [0, 0, 0];
  const dice = game.recentDice.at(-1) ?? placeholder;
  // The ids change with each roll, so the elements are recreated and their animation restarts.
  patch(
    $("dice"),
    dice.map((n, index) => die(n, `die-${game.rolls}-${index}`)),
  );
  $("dice").setAttribute("aria-label", dice[0] ? formatList(dice) : TEXT.fairness.noRolls);
  $("dice").classList.toggle("rolling", game.rolling);
  $("puck").className = game.point ? "is-on" : "";
  patch(
    $("puck"),
    h("b", game.point ? TEXT.on : TEXT.off),
    h("span", game.point ? `${TEXT.point} ${game.point}` : TEXT.noPoint),
  );
  $("history").setAttribute("aria-label", TEXT.history);
  patch(
    $("history"),
    game.recentRolls.slice(-HISTORY_ROLLS).map(({ number, dice }) => {
      const isVerified = game.rollValidity.get(number);
      const className = [game.hasPuck && total(dice) === 7 && "seven", isVerified && "verified"]
        .filter(Boolean)
        .join(" ");
      const attributes = {
        class: className || null,
        title: isVerified && TEXT.verified,
        onclick: () => onOpenRoll(number),
      };
      // Only the latest roll is a tab stop. Its sheet has buttons that lead to the other rolls.
      return number === game.rolls
        ? h(
            "li",
            attributes,
            h(
              "button",
              { "aria-label": fill(TEXT.rollSheet.open, { n: total(dice) }) },
              total(dice),
            ),
          )
        : h("li", attributes, total(dice));
    }),
  );
  drawPlayers(game);
}

let firstPlayerName; // The most recent shooter, who is listed first until there is a new one.

function drawPlayers(game) {
  firstPlayerName =
    game.players.find((player) => player.status === "shooter")?.name ?? firstPlayerName;
  const first = Math.max(
    0,
    game.players.findIndex((player) => player.name === firstPlayerName),
  );
  const seats = [...game.players.slice(first), ...game.players.slice(0, first)];
  $("players").className = seats.length > 4 ? "many" : "";
  const seatItem = ({ name, me, status }) =>
    h(
      "li",
      { class: status + (me ? " me" : "") },
      h("b", initial(name)),
      h(
        "span",
        me ? TEXT.you : name,
        h("small", (me && TEXT.myStatus[status]) || TEXT.playerStatus[status]),
      ),
    );
  patch($("players"), seats.map(seatItem));
}

/* ---- Felt: the betting areas ---- */

/** Return the chips on a betting area: the viewer's stakes, then the other players' initials. */
function areaChips(game, pending, name) {
  const myChips = Object.entries(game.displayedBets)
    .filter(([bet]) => areaOf(bet) === name)
    .map(([bet, chips]) => {
      const prefix =
        bet === name ? "" : bet.startsWith("dont") ? "D" : bet.startsWith("come") ? "C" : "+";
      return h(
        "b",
        { class: pending[bet] ? "my-chip pending" : "my-chip" },
        prefix && h("i", prefix),
        chips.toLocaleString("en"),
      );
    });
  const others = game.otherBets[name] ?? [];
  const capacity = /^(place|hard)/.test(name) ? (myChips.length ? 1 : 2) : name === "field" ? 2 : 3;
  const visible = others.length > capacity ? capacity - 1 : capacity;
  return h(
    "span.chips",
    myChips,
    others.slice(0, visible).map(([player]) => h("span.other-chip", initial(player))),
    others.length > visible && h("span.other-chip", `+${others.length - visible}`),
  );
}

/** Return the button for a betting area, or null if the table does not offer the bet. */
function betButton(game, pending, name, label, extra) {
  const area = game.areas.get(name);
  if (!area) return null;
  const [title] = describeBet(game, name);
  const reason = closedReason(game, name);
  const chips = game.displayedBets[name];
  const won = game.rolling ? 0 : game.winnings[name];
  const isPoint = name === `place ${game.point}`;
  // Use the first ratio of a list such as "1:1 on 3,4,9,10,11, 2:1 on 2, 2:1 on 12".
  const payout = area.pays.split(/[ ,]/)[0];
  const ariaParts = [
    title,
    payout && fill(TEXT.pays, { payout }),
    chips && fill(TEXT.yourBet, { n: chips }),
    pending[name] && TEXT.pending,
    reason,
    won && formatSigned(won),
  ];
  const kind = name === "lay" ? "odds" : name.split(" ")[0];
  const hasMyChips = Object.keys(game.displayedBets).some((bet) => areaOf(bet) === name);
  const className = ["bet", kind, isPoint && "point", hasMyChips && "has-chips"]
    .filter(Boolean)
    .join(" ");
  return h(
    "button",
    {
      class: className,
      id: `bet-${name.replaceAll(" ", "-")}`,
      "data-bet": name,
      "aria-disabled": reason ? "true" : null,
      "aria-label": ariaParts.filter(Boolean).join(", "),
    },
    isPoint && h("span.puck", TEXT.on),
    h("span.name", label ?? title),
    extra,
    !(won && name.startsWith("place")) &&
      payout &&
      h("span.pay", payoutLabel(name, payout, area.pays)),
    areaChips(game, pending, name),
    won && h("span", { class: won < 0 ? "won lost" : "won" }, formatSigned(won)),
  );
}

/** Return the payout printed on a betting area. The field adds that of its circled numbers. */
function payoutLabel(name, payout, allPayouts) {
  if (!BETS_WITH_PAYS_LABEL.includes(name)) return payout;
  const bonus = name === "field" && allPayouts.match(/([\d:]+) on 12$/)?.[1];
  return bonus ? fill(TEXT.paysField, { payout, bonus }) : fill(TEXT.pays, { payout });
}

/** Return the QR code of the guest server, captioned with its address. */
export function qrFigure({ guestAddress: address, guestInvite }) {
  const query = new URLSearchParams({ invite: guestInvite, address }); // Reloads if either changes.
  const image = h("img", { src: `guests.svg?${query}`, alt: address });
  return h("figure.qr", image, h("figcaption", TEXT.typeAddress, h("strong", address)));
}

/** Draw the betting areas, or the join form or QR code that replaces them before play starts. */
export function drawFelt(game, pending, onMoreBets, onAskRestore) {
  if (game.scene) {
    const input = { id: "name", maxlength: 24, autocomplete: "nickname", enterkeyhint: "go" };
    const { namesake } = game;
    const taken = namesake && fill(namesake.guest ? TEXT.isThisYou : TEXT.nameTaken, namesake);
    const warning = taken && h("p.warning", { role: "alert" }, taken);
    const notSaved = localStorage.isTemporary && h("p.warning", TEXT.seat.notSaved);
    const fields = [
      warning || notSaved || h("p", TEXT.hint.firstBet),
      h("label", TEXT.name, h("input", input)),
      namesake?.guest && h("button.secondary", { onclick: onAskRestore }, TEXT.askRestore),
    ];
    const form = !isTurnedAway(game) && !game.isReturning && fields;
    patch($("felt"), game.scene === "join" ? form : qrFigure(game));
    patch($("side"));
    return;
  }
  if (!game.hasPuck) {
    patch($("felt"), moreBetGroups(game, pending, "h2"));
    patch($("side"));
    return;
  }
  const bet = (name, label, extra) => betButton(game, pending, name, label, extra);
  const odds = bet(lineOddsBet(game));
  const numbers = BOX_NUMBERS.map((n) => bet(`place ${n}`, n));
  const fieldNumbers = h(
    "span.field-numbers",
    FIELD_NUMBERS.map((n) => h(n === 2 || n === 12 ? "span.double" : "span", n)),
  );
  const moreButton = h(
    "button",
    { class: blockedReason(game) ? "bet more idle" : "bet more", id: "more", onclick: onMoreBets },
    h("span.name", TEXT.moreBets[0]),
    h("span.pay", TEXT.moreBets[1]),
    moreBetsTotals(game),
  );
  patch(
    $("felt"),
    wideScreen.matches
      ? [
          bet("dontcome"),
          numbers,
          bet("come"),
          bet("field", null, fieldNumbers),
          bet("dont"),
          bet("pass"),
          odds,
        ]
      : [
          numbers,
          bet("come"),
          bet("dontcome"),
          bet("field", null, fieldNumbers),
          bet("pass"),
          odds,
          bet("dont"),
          moreButton,
        ],
  );
  patch($("side"), wideScreen.matches && moreBetGroups(game, pending, "h2"));
}

/** Return the names of the bets on the main felt. All others are under "More bets". */
const mainFeltBets = (game) =>
  new Set([...BOX_NUMBERS.map((n) => `place ${n}`), ...MAIN_BETS, lineOddsBet(game)]);

/** Return the badges for the viewer's total stake and winnings under "More bets". */
function moreBetsTotals(game) {
  const mainBets = mainFeltBets(game);
  const sum = (amounts) =>
    Object.entries(amounts).reduce(
      (subtotal, [name, n]) => subtotal + (mainBets.has(areaOf(name)) ? 0 : n),
      0,
    );
  const [staked, won] = [sum(game.displayedBets), game.rolling ? 0 : sum(game.winnings)];
  return [
    staked > 0 && h("span.chips", h("b.my-chip", staked.toLocaleString("en"))),
    won !== 0 && h("span", { class: won < 0 ? "won lost" : "won" }, formatSigned(won)),
  ];
}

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

/** Return the chip selector. `onSelect` is called with the value of the tapped chip. */
export function chipTray(selected, onSelect, isDisabled, name = "chip") {
  const chipOption = (n) =>
    h(
      "label",
      { class: `chip c${n}` },
      h("input", {
        type: "radio",
        name,
        value: n,
        checked: n === selected,
        onchange: () => onSelect(n),
      }),
      h("span", n),
    );
  return h(
    "fieldset.tray",
    { inert: isDisabled, "aria-label": TEXT.chipValue },
    CHIPS.map(chipOption),
  );
}
