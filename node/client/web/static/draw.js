/* The page as it looks. Everything is drawn from one object, `game`, and a little of the page's own:
   the chosen chip, the chosen tool, and which bets change just now (what will lie there is in `game.lies`). */

import { NUMBERS, cellOf, oddsOf, total } from "./game.js";
import { capital, closed, halted, isShut, listed, sentences, wordsOf } from "./moment.js";
import { TEXT, fill } from "./texts.js";

export const CHIPS = [1, 5, 25, 100, 500];
const HOPS = [1, 2, 3, 4, 5, 6].flatMap((a) =>
  [1, 2, 3, 4, 5, 6].filter((b) => b >= a).map((b) => `hop ${a} ${b}`),
);
const ONE_THROW = ["any7", "anycraps", "yo", "aces", "acedeuce", "boxcars"];
const LINE = ["pass", "dont", "come", "dontcome", "field"];
const PAY_IN_WORDS = [...LINE, "odds", "lay"];
const FIELD = [2, 3, 4, 9, 10, 11, 12];
const PIPS = { 0: "", 1: "e", 2: "ai", 3: "aei", 4: "acgi", 5: "acegi", 6: "abcghi" };

export const $ = (id) => document.getElementById(id);
export const wide = matchMedia("(min-width: 1160px)");

/** What an element is to be. A text or number among its kids stands for itself. */
class Wanted {
  constructor(tag, properties, kids) {
    this.tag = tag;
    this.id = properties.id;
    this.properties = properties;
    this.kids = kids;
  }
}

const present = (kids) =>
  kids.flat(9).filter((kid) => kid != null && kid !== false && kid !== "");

/** Describe an element: h("p.class", {id: "x"}, "text", [kids]). Names are text here, never markup. */
export function h(tag, ...kids) {
  const [name, look] = tag.split(".");
  const properties = kids[0]?.constructor === Object ? kids.shift() : {};
  return new Wanted(name, look ? { class: look, ...properties } : properties, present(kids));
}

const drawn = new WeakMap(); // what `patch` has put into an element

/** Fill an element. What is there already stays: a button must not vanish under a finger.

    The new description is held against the last one, for to ask the browser takes much longer. */
export function patch(element, ...kids) {
  const wanted = present(kids);
  change(element, drawn.get(element) ?? [], wanted);
  drawn.set(element, wanted);
}

function change(element, before, wanted) {
  wanted.forEach((kid, index) => {
    const was = before[index];
    if (kid === was) return;
    if (was === undefined) return element.append(make(kid));
    const there = element.childNodes[index];
    if (kid.tag !== was.tag || kid.id !== was.id) there.replaceWith(make(kid));
    else if (!kid.tag) there.data = kid;
    else {
      dress(there, was.properties, kid.properties);
      change(there, was.kids, kid.kids);
    }
  });
  for (let left = before.length; left > wanted.length; left--) element.lastChild.remove();
}

function make(kid) {
  if (!kid.tag) return kid;
  const space = SVG_TAGS.includes(kid.tag) ? "2000/svg" : "1999/xhtml";
  const element = document.createElementNS(`http://www.w3.org/${space}`, kid.tag);
  dress(element, {}, kid.properties);
  element.append(...kid.kids.map(make));
  return element;
}

function dress(element, before, wanted) {
  for (const key of Object.keys({ ...before, ...wanted })) {
    const value = wanted[key] ?? false;
    if (value === (before[key] ?? false)) continue;
    if (key.startsWith("on")) element[key] = value || null;
    else if (value === false) element.removeAttribute(key);
    else element.setAttribute(key, value === true ? "" : value);
  }
}

const SVG_TAGS = ["svg", "rect", "circle"];
const BODY = h("rect", { x: 1, y: 1, width: 38, height: 38, rx: 8 });
const SPOTS = [...Array(9).keys()].map((at) =>
  h("circle", { cx: 10.5 + Math.floor(at / 3) * 9.5, cy: 10.5 + (at % 3) * 9.5, r: 3.9 }),
);

export function die(n, id) {
  const pips = [...PIPS[n]].map((pip) => SPOTS["adgbehcfi".indexOf(pip)]);
  const look = { class: n ? "die" : "die none", id, viewBox: "0 0 40 40", "aria-hidden": "true" };
  return h("svg", look, BODY, pips);
}

const initial = (name) => [...name][0].toUpperCase();
export const signed = (n) => (n > 0 ? "+" : "−") + Math.abs(n).toLocaleString("en");

/* ---- the stage: what happens now ---- */

export const ROLLS_DRAWN = 7;
const FALL_MS = 600;
let spoken = -1;
let fell = 0; // when the newest dice did

/** Draw what happens now; `look` is called with the number of a throw that somebody wants to see. */
export function drawStage(game, look) {
  const [say, hint, soon] = sentences(game);
  const isNew = spoken !== game.rolls; // read aloud even if the words are the same
  spoken = game.rolls;
  if (isNew) {
    // Dice that follow each other so fast are not seen to fall.
    $("dice").classList.toggle("quick", performance.now() - fell < FALL_MS);
    fell = performance.now();
  }
  if (isNew || $("say").textContent !== say) $("say").textContent = document.title = say;
  if (isNew || $("hint").textContent !== hint) $("hint").textContent = hint;
  // Time that runs out takes the place of the hint for the eye; read aloud it would never end.
  $("soon").textContent = soon;
  $("said").className = soon && "late";
  document.body.className = game.scene ? `solo ${game.scene}` : game.hasPuck ? "" : "plain";
  document.body.dataset.net = game.rolling
    ? 0
    : Math.sign(Object.values(game.won).reduce((a, b) => a + b, 0));
  const none = game.scene === "join" ? [5, 2] : game.hasPuck ? [0, 0] : [0, 0, 0];
  const dice = game.past.at(-1) ?? none;
  // A new throw gets new dice, which are seen to fall.
  patch(
    $("dice"),
    dice.map((n, place) => die(n, `die-${game.rolls}-${place}`)),
  );
  $("dice").setAttribute("aria-label", dice[0] ? listed(dice) : TEXT.book.none);
  $("dice").classList.toggle("rolling", game.rolling);
  $("puck").className = game.point ? "is-on" : "";
  patch(
    $("puck"),
    h("b", game.point ? TEXT.on : TEXT.off),
    h("span", game.point ? `${TEXT.point} ${game.point}` : TEXT.noPoint),
  );
  $("past").setAttribute("aria-label", TEXT.past);
  patch(
    $("past"),
    game.last.slice(-ROLLS_DRAWN).map(({ number, dice }) => {
      const isSigned = game.checks.get(number);
      const mark = [game.hasPuck && total(dice) === 7 && "seven", isSigned && "signed"]
        .filter(Boolean)
        .join(" ");
      const how = {
        class: mark || null,
        title: isSigned && TEXT.signed,
        onclick: () => look(number),
      };
      // One of them is enough for the keyboard: from there the others are a step away.
      return number === game.rolls
        ? h(
            "li",
            how,
            h("button", { "aria-label": fill(TEXT.told.look, { n: total(dice) }) }, total(dice)),
          )
        : h("li", how, total(dice));
    }),
  );
  drawPlayers(game);
}

let leads; // the name of who stands first: the thrower, and after that until somebody else is

function drawPlayers(game) {
  leads = game.players.find((player) => player.is === "throws")?.name ?? leads;
  const first = Math.max(
    0,
    game.players.findIndex((player) => player.name === leads),
  );
  const seats = [...game.players.slice(first), ...game.players.slice(0, first)];
  $("players").className = seats.length > 4 ? "many" : "";
  const seat = ({ name, me, is }) =>
    h(
      "li",
      { class: is + (me ? " me" : "") },
      h("b", initial(name)),
      h("span", me ? TEXT.you : name, h("small", (me && TEXT.isMe[is]) || TEXT.is[is])),
    );
  patch($("players"), seats.map(seat));
}

/* ---- the felt: what can be done ---- */

function chipsOn(game, pending, name) {
  const own = Object.entries(game.lies)
    .filter(([bet]) => cellOf(bet) === name)
    .map(([bet, chips]) => {
      const mark =
        bet === name ? "" : bet.startsWith("dont") ? "D" : bet.startsWith("come") ? "C" : "+";
      return h(
        "b",
        { class: pending[bet] ? "own pending" : "own" },
        mark && h("i", mark),
        chips.toLocaleString("en"),
      );
    });
  const others = game.others[name] ?? [];
  const room = /^(place|hard)/.test(name) ? (own.length ? 1 : 2) : name === "field" ? 2 : 3;
  const seen = others.length > room ? room - 1 : room;
  return h(
    "span.on",
    own,
    others.slice(0, seen).map(([who]) => h("span.other", initial(who))),
    others.length > seen && h("span.other", `+${others.length - seen}`),
  );
}

function drawBet(game, pending, name, label, extra) {
  const box = game.boxes.get(name);
  if (!box) return null; // this table does not take it
  const [words] = wordsOf(game, name);
  const why = closed(game, name);
  const chips = game.lies[name];
  const won = game.rolling ? 0 : game.won[name];
  const isPoint = name === `place ${game.point}`;
  const pay = box.pays.split(/[ ,]/)[0]; // "1:1 on 3,4,9,10,11, 2:1 on 2, 2:1 on 12"
  const spoken = [
    words,
    pay && fill(TEXT.pays, { pay }),
    chips && fill(TEXT.yours, { n: chips }),
    pending[name] && TEXT.pending,
    why,
    won && signed(won),
  ];
  const kind = name === "lay" ? "odds" : name.split(" ")[0];
  const isMine = Object.keys(game.lies).some((one) => cellOf(one) === name);
  const look = ["bet", kind, isPoint && "point", isMine && "has"].filter(Boolean).join(" ");
  return h(
    "button",
    {
      class: look,
      id: `bet-${name.replaceAll(" ", "-")}`,
      "data-bet": name,
      "aria-disabled": why ? "true" : null,
      "aria-label": spoken.filter(Boolean).join(", "),
    },
    isPoint && h("span.puck", TEXT.on),
    h("span.name", label ?? words),
    extra,
    !(won && name.startsWith("place")) && pay && h("span.pay", payText(name, pay, box.pays)),
    chipsOn(game, pending, name),
    won && h("span", { class: won < 0 ? "won lost" : "won" }, signed(won)),
  );
}

/** Return what a box says of its pay; the field pays more on the numbers in a ring. */
function payText(name, pay, pays) {
  if (!PAY_IN_WORDS.includes(name)) return pay;
  const more = name === "field" && pays.match(/([\d:]+) on 12$/)?.[1];
  return more ? fill(TEXT.paysField, { pay, more }) : fill(TEXT.pays, { pay });
}

/** Draw what a guest's phone scans, and the address for those who type. */
export function drawCode(address) {
  const code = h("i", { role: "img", "aria-label": address });
  return h("figure.qr", code, h("figcaption", TEXT.type, h("strong", address)));
}

export function drawFelt(game, pending, openMore) {
  if (game.scene) {
    const name = { id: "name", maxlength: 24, autocomplete: "nickname", enterkeyhint: "go" };
    const taken = game.taken && h("p.no", { role: "alert" }, fill(TEXT.taken, { who: game.taken }));
    const asks = [taken || h("p", TEXT.say.first), h("label", TEXT.name, h("input", name))];
    const form = !isShut(game) && asks;
    patch($("felt"), game.scene === "join" ? form : drawCode(game.entrance));
    patch($("side"));
    return;
  }
  if (!game.hasPuck) {
    patch($("felt"), drawMore(game, pending, "h2"));
    patch($("side"));
    return;
  }
  const bet = (name, label, extra) => drawBet(game, pending, name, label, extra);
  const odds = bet(oddsOf(game));
  const numbers = NUMBERS.map((n) => bet(`place ${n}`, n));
  const run = h(
    "span.run",
    FIELD.map((n) => h(n === 2 || n === 12 ? "span.double" : "span", n)),
  );
  const more = h(
    "button",
    { class: halted(game) ? "bet more idle" : "bet more", id: "more", onclick: openMore },
    h("span.name", TEXT.more[0]),
    h("span.pay", TEXT.more[1]),
    inMore(game),
  );
  patch(
    $("felt"),
    wide.matches
      ? [
          bet("dontcome"),
          numbers,
          bet("come"),
          bet("field", null, run),
          bet("dont"),
          bet("pass"),
          odds,
        ]
      : [
          numbers,
          bet("come"),
          bet("dontcome"),
          bet("field", null, run),
          bet("pass"),
          odds,
          bet("dont"),
          more,
        ],
  );
  patch($("side"), wide.matches && drawMore(game, pending, "h2"));
}

/** Return the bets that lie on the felt of a phone. */
const onFelt = (game) => new Set([...NUMBERS.map((n) => `place ${n}`), ...LINE, oddsOf(game)]);

/** Return what I have on the bets that are a tap away, and what they have won. */
function inMore(game) {
  const felt = onFelt(game);
  const sum = (chips) =>
    Object.entries(chips).reduce((all, [name, n]) => all + (felt.has(cellOf(name)) ? 0 : n), 0);
  const [lie, won] = [sum(game.lies), game.rolling ? 0 : sum(game.won)];
  return [
    lie > 0 && h("span.on", h("b.own", lie.toLocaleString("en"))),
    won !== 0 && h("span", { class: won < 0 ? "won lost" : "won" }, signed(won)),
  ];
}

/** Return the odds that may lie behind bets which have moved to a number. */
export function drawBehind(game, pending, name) {
  const odds = [...game.boxes.keys()].filter((one) => /odds /.test(one) && cellOf(one) === name);
  return h(
    "div.group",
    h(
      "div",
      odds.map((one) => drawBet(game, pending, one)),
    ),
  );
}

/** Return the bets of craps that most tables know, in the groups of the printed felt. */
const printed = (bet) => ({
  hard: [4, 6, 8, 10].map((n) => bet(`hard ${n}`, [die(n / 2), die(n / 2)])),
  one: ONE_THROW.map((name) => bet(name)),
  hop: HOPS.map((name) => bet(name, [die(+name[4]), die(+name[6])])),
  buy: NUMBERS.map((n) => bet(`buy ${n}`, n)),
  lay: NUMBERS.map((n) => bet(`lay ${n}`, n)),
  hand: ["fire", "small", "tall", "all"].map((name) => bet(name)),
});

/** Return the bets that do not lie on the felt of a phone, in groups. */
export function drawMore(game, pending, heading = "h3") {
  const bet = (name, label) => drawBet(game, pending, name, label);
  const shown = onFelt(game);
  const groups = game.hasPuck ? printed(bet) : {};
  for (const button of Object.values(groups).flat())
    if (button) shown.add(button.properties["data-bet"]);
  const ours = Object.keys(groups);
  const others = new Map();
  for (const { name, group } of game.boxes.values())
    if (!shown.has(name)) others.set(group, [...(others.get(group) ?? []), name]);
  const rest = game.hasPuck ? "rest" : "simple";
  for (const [group, names] of others) {
    if (names.length === 1) (groups[rest] ??= []).push(bet(names[0]));
    else groups[group] = names.map((name) => bet(name, name.split(" ").slice(1).join(" ")));
  }
  return Object.entries(groups)
    .filter(([, buttons]) => buttons.some(Boolean))
    .map(([key, buttons]) =>
      h(
        "section",
        { class: `group ${ours.includes(key) ? key : ""} ${buttons.length % 6 ? "" : "six"}` },
        h(heading, TEXT.groups[key] ?? capital(key)),
        h("div", buttons),
      ),
    );
}

/** Draw the row of chips; `choose` is called with the one that is tapped. */
export function drawTray(chip, choose, idle, name = "chip") {
  const one = (n) =>
    h(
      "label",
      { class: `chip c${n}` },
      h("input", { type: "radio", name, value: n, checked: n === chip, onchange: () => choose(n) }),
      h("span", n),
    );
  return h("fieldset.tray", { inert: idle, "aria-label": TEXT.tap }, CHIPS.map(one));
}
