/* The page of one seat: what taps and keys do, and the golden button that knows the next step. */

import {
  $,
  CHIPS,
  ROLLS_DRAWN,
  drawBehind,
  drawCode,
  drawFelt,
  drawMore,
  drawStage,
  drawTray,
  h,
  patch,
  wide,
} from "./draw.js";
import { checkRoll, checkTaken } from "./check.js";
import { cellOf, handedOn, read, shownBets } from "./game.js";
import * as guest from "./guest.js";
import {
  closed,
  halted,
  heeded,
  listed,
  nextStep,
  repeatable,
  stakeOf,
  trustOf,
  wordsOf,
} from "./moment.js";
import { ask, follow, isMoved, isOwner, left } from "./node.js";
import { TEXT, fill } from "./texts.js";
import { madeOf, toldOf } from "./throws.js";

// Operations as the protocol numbers them (docs/protocol.md 11.8).
const SIT = 2, BET = 4, REDUCE = 5, TAKE_DOWN = 6, READY = 8, ROLL = 9, ADMIT = 20; // prettier-ignore
const HOLD_MS = 480;
const SECOND_MS = 1000;

let game = null;
let ticking; // while the table's timers run, time alone changes what is shown
let chip = 5;
let mode = null;
let pending = {}; // what changes just now, by bet: what will lie there, and when the table has it
let receipt = null; // of my last bet
let undo = []; // what I did since the last throw: [bet, chips more]
let answered = false; // whether I have bet since the last throw: then its wins are cleared away

function draw() {
  clearTimeout(marking);
  clearTimeout(ticking);
  const ahead = [game.throwMs, game.dueMs].map(left).filter((ms) => ms > 0);
  if (ahead.length) ticking = setTimeout(draw, Math.min(...ahead.map((ms) => ms % SECOND_MS)) + 1);
  game.lies = shownBets(game, pending);
  game.isJoining = isJoining;
  drawBar();
  drawStage(game, openThrow);
  drawFelt(game, pending, () => openSheet("more"));
  drawRail();
  if ($("sheet").open) $("sheet").refresh();
}

function drawBar() {
  const [kind, values] = trustOf(game);
  patch(
    $("bar"),
    h(
      "button.table",
      { onclick: () => openSheet("invite"), "aria-label": `${game.table}: ${TEXT.invite}` },
      h("strong", game.table),
      h("span", TEXT.invite),
    ),
    // Nobody knows who is there while the table is out of sight.
    (!game.lost || game.isWrong) &&
      h(
        "button",
        { class: `trust ${kind}`, onclick: () => openSheet("trust") },
        h("i", {}),
        fill(TEXT.trust[kind], values),
      ),
  );
}

/* ---- the rail: what is mine ---- */

let taps = { means: "", from: 0 }; // what the golden button does, and the one beside it: see `heeded`
let heeding;
let isTapped = false; // while they do what a tap on one of them asked for

function heed(key) {
  if (performance.now() < taps.from) return;
  isTapped = true;
  go(key);
  isTapped = false;
}

const QUIET = ["any", "asked", "full", "wait", "rolling", "soon", "perhaps", "mode", "retry", "gone", "away"];

function drawRail() {
  const keep = isOwner || guest.hasLinks() ? null : "keep";
  const own = { chip, mode, answered, keep };
  const [key, values, second] = nextStep(game, own);
  taps = heeded(taps, [key, second], isTapped);
  const early = taps.from - performance.now();
  const fresh = early > 0 ? "true" : null;
  clearTimeout(heeding);
  if (fresh) heeding = setTimeout(drawRail, early + 1);
  const [label, below] = TEXT.go[key].map((text) => fill(text, values));
  const idle = Boolean(halted(game));
  const choose = (n) => {
    chip = n;
    drawRail();
  };
  const tool = (name) =>
    h(
      "button",
      {
        id: `tool-${name}`,
        "aria-pressed": name in TEXT.mode ? String(mode === name) : null,
        onclick: () => useTool(name),
      },
      TEXT.tools[name],
    );
  const purse = h("p", h("strong", rackLeft().toLocaleString("en")), h("span", TEXT.chips));
  patch(
    $("rail"),
    !game.scene && h("div.purse", purse, drawTray(chip, choose, idle)),
    !game.scene && h("div.tools", { inert: idle }, Object.keys(TEXT.tools).map(tool)),
    h(
      "div.go",
      second &&
        h(
          "button.second",
          { id: "second", "aria-disabled": fresh, onclick: () => heed(second) },
          TEXT.go[second][0],
        ),
      h(
        "button",
        {
          class: QUIET.includes(key) ? "gold quiet" : "gold",
          id: "gold",
          "aria-disabled": fresh,
          onclick: () => heed(key),
        },
        h("strong", label),
        below && h("span", below),
      ),
    ),
  );
}

function go(key) {
  switch (key) {
    case "here":
      return location.reload();
    case "join":
      return join();
    case "start":
    case "sit":
      return act([[SIT, Math.max(0, game.session)]]);
    case "keep":
      return openSheet("seat");
    case "pass":
    case "come":
    case "odds":
      return bet(key, stakeOf(game, key, chip));
    case "again":
      return repeat();
    case "ready":
      return act([[READY, game.session]]);
    case "roll":
    case "throw":
    case "soon":
    case "perhaps":
      return act([[ROLL, game.session]]);
    case "mode":
      return setMode(null);
    default:
      return undefined;
  }
}

let taken; // the name that was typed, if somebody here has it
let isJoining = false; // from the tap until the table has agreed
// A guest who looks here again, or is connected again, wants the seat, also if it was away for too long.
let isBack = !isOwner;
document.addEventListener("visibilitychange", () => (isBack ||= !isOwner && !document.hidden));

/** Ask for a place at the table under the name that was typed; the seat follows by itself. */
async function join() {
  const name = $("name").value.normalize("NFC").trim().replace(/\s+/g, " ");
  if (!name) {
    $("name").focus();
    return toast(TEXT.noName);
  }
  taken = game.names.find((one) => one.toLowerCase() === name.toLowerCase());
  if (taken) {
    game.taken = taken;
    return draw();
  }
  isJoining = true;
  draw();
  const refused = await guest.join(game.chain, name);
  if (!refused) return undefined;
  isJoining = false;
  draw();
  return toast(refused);
}

/* ---- doing: each step is sent at once, and what gathers meanwhile goes together ---- */

let outbox = [];
let isSending = false;

/** Submit operations; resolves to the height of their block, or says why not: then to 0. */
function act(operations) {
  return new Promise((done) => {
    outbox.push({ operations, done });
    if (!isSending) send();
  });
}

async function send() {
  isSending = true;
  while (outbox.length) {
    const batch = outbox;
    outbox = [];
    const operations = batch.flatMap((one) => one.operations);
    const answers = isOwner
      ? await ask("POST", "operations", operations)
      : await guest.submit(() => game, operations);
    let at = 0;
    for (const { operations, done } of batch) {
      const own = Array.isArray(answers)
        ? answers.slice(at, (at += operations.length))
        : [{ refused: answers.error || TEXT.why.lost }];
      const refused = own.map((answer) => answer.refused).find(Boolean);
      if (refused) toast(refused);
      done(refused ? 0 : Math.max(...own.map((answer) => answer.height)));
    }
    if (Array.isArray(answers)) checkAnswers(answers);
  }
  isSending = false;
}

/** Put chips on a bet, or take some off: they are seen at once, and solid when the table has them. */
async function move(name, chips, operation) {
  const on = (pending[name] ??= { chips: game.mine[name] ?? 0, open: 0, height: 0 });
  on.chips += chips;
  on.open += 1;
  const step = [name, chips];
  const roll = game.rolls + 1;
  undo.push(step);
  draw();
  const height = await act([operation]);
  on.open -= 1;
  on.height = Math.max(on.height, height);
  if (height && chips > 0) receipt = { n: chips, name, roll, height };
  if (!height) {
    on.chips -= chips;
    undo = undo.filter((one) => one !== step);
  }
  settle();
  draw();
}

/** Let go of what changed as soon as the table that is shown here has it. */
function settle() {
  for (const [name, on] of Object.entries(pending))
    if (!on.open && on.height <= game.height) delete pending[name];
}

function bet(name, wanted) {
  const why = closed(game, name);
  if (why) return toast(why);
  const box = game.boxes.get(name);
  const lies = game.lies[name] ?? 0;
  const n = Math.min(wanted ?? stakeOf(game, name, chip), box.most - lies);
  if (n <= 0) return toast(fill(TEXT.why.full, { n: box.most }));
  if (n > rackLeft()) return toast(TEXT.short);
  answered = true;
  const asked = wanted ?? chip;
  const rest = { n, chip: asked, most: box.most };
  if (n === asked) toast(fill(TEXT.placed, { n: lies + n, bet: wordsOf(game, name)[0] }), true);
  else toast(fill(lies + n === box.most ? TEXT.most : TEXT.unit, rest));
  return move(name, n, [BET, game.session, box.kind, box.number, n]);
}

/** Return what I can still bet, without the chips that are on their way. */
function rackLeft() {
  const more = Object.entries(pending).map(([name, on]) => on.chips - (game.mine[name] ?? 0));
  return game.rack - more.reduce((a, b) => a + b, 0);
}

function takeDown(name, some = Infinity) {
  const lies = game.lies[name];
  if (!lies) return toast(TEXT.notYours);
  const key = game.keys.get(name);
  toast(TEXT.undone, true);
  return some < lies
    ? move(name, -some, [REDUCE, game.session, ...key, some])
    : move(name, -lies, [TAKE_DOWN, game.session, ...key]);
}

function repeat() {
  const bets = repeatable(game);
  if (!bets.length) toast(TEXT.noRepeat);
  for (const [name, n] of bets) bet(name, n);
}

function tap(name) {
  const chosen = mode;
  if (chosen) setMode(null);
  if (chosen) return use(chosen, name);
  return bet(name);
}

/** Use a tool on a box; where only bets lie that have moved there, all of them are shown. */
function use(tool, name) {
  const own = game.lies;
  if (tool === "explain") return openSheet("bet", name);
  if (own[name]) return tool === "press" ? bet(name, own[name]) : takeDown(name);
  return Object.keys(own).some((one) => cellOf(one) === name)
    ? openSheet("bet", name)
    : toast(TEXT.notYours);
}

function setMode(name) {
  mode = name;
  document.body.dataset.mode = name ?? "";
  drawRail();
}

function useTool(name) {
  if (name in TEXT.mode) {
    setMode(mode === name ? null : name);
    return mode && toast(TEXT.mode[name], true);
  }
  if (name === "repeat") return repeat();
  const last = undo.pop();
  if (!last) return toast(TEXT.nothing);
  const left = undo.length;
  const [on, chips] = last;
  if (chips > 0) takeDown(on, chips);
  else bet(on, -chips);
  undo.length = left; // what undoes a step is none itself
  return undefined;
}

/* ---- sheets ---- */

const SHEETS = {
  more: moreSheet,
  trust: trustSheet,
  bet: betSheet,
  invite: inviteSheet,
  seat: seatSheet,
  throw: throwSheet,
};

function openSheet(kind, name) {
  const sheet = $("sheet");
  sheet.className = `s-${kind}`;
  sheet.refresh = () => {
    const [title, ...parts] = SHEETS[kind](name);
    const close = { "aria-label": TEXT.close, onclick: () => sheet.close() };
    patch(
      sheet,
      h("header", h("h2", title), h("button.x", close, "×")),
      h("div.body", parts),
      h("p.toast", { role: "status" }),
    );
  };
  patch(sheet); // another sheet begins at its top
  sheet.refresh();
  if (!sheet.open) sheet.showModal();
}

function moreSheet() {
  const choose = (n) => {
    chip = n;
    draw();
  };
  return [
    TEXT.more[0],
    h("div.pick", h("span", TEXT.tap), drawTray(chip, choose, false, "chip2")),
    drawMore(game, pending),
  ];
}

const edges = new Map(); // what a bet costs in the long run, once it was asked for

function edgeOf(name) {
  const behind = { odds: "odds", lay: "layodds" }[name];
  const asked = behind ? `${behind} ${game.point || 4}` : name.replace("putodds", "odds");
  if (!edges.has(asked)) {
    edges.set(asked, null);
    ask("GET", `odds?bet=${encodeURIComponent(asked)}`).then((answer) => {
      edges.set(asked, answer.edge_percent ?? null);
      if ($("sheet").open) $("sheet").refresh();
    });
  }
  const edge = edges.get(asked);
  if (edge === null) return TEXT.edgeWait;
  if (!Number(edge)) return TEXT.edgeNone;
  return [
    h("strong", fill(TEXT.edge, { edge })),
    " ",
    fill(TEXT.edgeWhy, { n: Math.round(100 / edge) }),
  ];
}

function betSheet(name) {
  const box = game.boxes.get(name);
  const [title, text] = wordsOf(game, name);
  const why = closed(game, name);
  const own = game.lies[name];
  const others = game.others[name] ?? [];
  const n = why ? box.least : stakeOf(game, name, chip);
  const [win, per] = box.pays.split(":").map(Number);
  const done = (then) => () => {
    $("sheet").close();
    then();
  };
  return [
    title,
    box.pays &&
      h(
        "p.big",
        fill(TEXT.pays, { pay: box.pays }),
        per && h("small", fill(TEXT.example, { n, won: Math.floor((n * win) / per) })),
      ),
    h("p", text),
    h("p.edge", edgeOf(name)),
    own && h("p", fill(TEXT.yours, { n: own })),
    others.length > 0 &&
      h("p", `${TEXT.others}: ${others.map(([who, chips]) => `${who} ${chips}`).join(", ")}`),
    why && h("p.no", why),
    movedTo(name),
    h(
      "div.row",
      own && h("button.second", { onclick: done(() => takeDown(name)) }, TEXT.back),
      !why &&
        h(
          "button.gold",
          { onclick: done(() => bet(name, own)) },
          h("strong", own ? TEXT.double : fill(TEXT.add, { n })),
        ),
    ),
  ];
}

/** Copy what an element says, in the old way: the newer one does not exist on plain http. */
function take(id) {
  getSelection().selectAllChildren($(id));
  if (document.execCommand("copy")) toast(TEXT.copy[1]);
}

/** The way of a guest's seat into another browser, or to the door of another member. */
function seatSheet() {
  guest.giveLinks();
  const [title, text, warning, at] = TEXT.seat.keep;
  const doors = game.doors.map(([who, address], i) => [
    h("h3", fill(at, { who })),
    h("p.line", h("code", { id: `seat-${i}` }, guest.linkTo(address))),
    h(
      "button.second",
      { onclick: () => take(`seat-${i}`), "aria-label": `${TEXT.copy[0]}: ${fill(at, { who })}` },
      TEXT.copy[0],
    ),
  ]);
  // Without one computer a table of few stands still, whatever door a guest comes to.
  const goesOn = doors.length > 1 && game.voters.length > 3;
  const about = fill(goesOn ? text : TEXT.seat.alone, { host: game.host });
  return [title, h("p", about), h("p", warning), doors];
}

/** Return the bets that moved to a number, with their odds, which are made here. */
function movedTo(name) {
  const moved = Object.keys(game.mine).filter((one) => one !== name && cellOf(one) === name);
  const line = (one) =>
    h(
      "p.row",
      h("span", `${wordsOf(game, one)[0]}: ${fill(TEXT.yours, { n: game.mine[one] })}`),
      h("button.second", { onclick: () => takeDown(one) }, TEXT.back),
    );
  return (
    moved.length > 0 && [h("h3", TEXT.moved), moved.map(line), drawBehind(game, pending, name)]
  );
}

let invite = ""; // made when it is first asked for; it lets one person in

function inviteSheet() {
  if (!invite && isOwner) {
    invite = "…";
    ask("POST", "invite").then((answer) => {
      invite = answer.invite ?? answer.error;
      if ($("sheet").open) $("sheet").refresh();
    });
  }
  const [byPhone, scan, letPhonesIn] = TEXT.guests;
  const code = game.entrance && [h("p", scan), drawCode(game.entrance)];
  if (!isOwner) return [byPhone, code];
  const openDoor = async () => {
    const answer = await ask("POST", "guests");
    if (answer.error !== undefined) toast(answer.error || TEXT.why.lost);
  };
  const [title, text, asking, letIn] = TEXT.inviting;
  const beside = game.doors.filter(([, at]) => at !== game.entrance).map(([who]) => who);
  const ifGone = fill(TEXT.ifGone[beside.length ? 0 : 1], { who: listed(beside) });
  return [
    title,
    h("h3", byPhone),
    code || h("button.gold", { onclick: openDoor }, h("strong", letPhonesIn)),
    !code && beside.length > 0 && h("p", fill(TEXT.alsoHere, { who: listed(beside) })),
    code && h("p", TEXT.sameNetwork),
    code && game.voters.length > 3 && h("p", ifGone),
    h("h3", TEXT.byComputer),
    h("p", text),
    h("p.line", h("code", { id: "invite" }, invite)),
    h("button.gold", { onclick: () => take("invite") }, h("strong", TEXT.copy[0])),
    game.asking.length > 0 && h("h3", asking),
    game.asking.map((one) =>
      h(
        "button.second",
        { onclick: () => act([[ADMIT, one.join]]) },
        fill(letIn, { who: one.name }),
      ),
    ),
  ];
}

/* ---- what I was shown, held against what the table signed ---- */

let checks = new Map(); // by the number of a roll: whether it was right, null if nobody shows its proof
let isChecking = false;
let marking; // what is checked is seen with the next state of the table, or else in a moment
const MARK_MS = 150;

async function checkRolls() {
  if (isChecking) return;
  isChecking = true;
  const unknown = () => game.last.slice(-ROLLS_DRAWN).findLast((roll) => !checks.has(roll.number));
  for (let roll = unknown(); roll; roll = unknown()) {
    const known = checks;
    const { isRight } = await checkRoll(game.chain, roll, game.height);
    known.set(roll.number, isRight);
    if (isRight === false) alarm();
    clearTimeout(marking);
    marking = setTimeout(draw, MARK_MS);
  }
  isChecking = false;
}

function alarm() {
  game.isWrong = true;
  draw();
  toast(TEXT.book.wrong.join(" "));
}

/** Check that the blocks that are said to hold my operations took them. */
async function checkAnswers(answers) {
  const taken = new Map();
  for (const { height, refused } of answers)
    if (!refused) taken.set(height, (taken.get(height) ?? 0) + 1);
  for (const [height, count] of taken) {
    const isTaken = await checkTaken(game.chain, height, game.seat, count);
    if (isTaken === false) alarm();
    if (receipt?.height === height) receipt.isSigned = isTaken;
  }
  refresh();
}

/** Look again at what the open sheet shows. */
const refresh = () => $("sheet").open && $("sheet").refresh();

function trustSheet() {
  const [kind, values] = trustOf(game);
  const [title, text] = TEXT.book[kind].map((each) => fill(each, values));
  const guests = !isOwner && [
    h("p", fill(TEXT.book.guest, { who: game.host })),
    moved && h("p.no", moved),
    h("button.second", { onclick: () => openSheet("seat") }, TEXT.seat.keep[0]),
  ];
  return [
    title,
    h("p", text),
    guests,
    game.rolls ? madeOf(game, game.rolls, kind === "one", refresh) : h("p", TEXT.book.none),
    receipt && [
      h("h3", TEXT.book.bet),
      h("p", fill(TEXT.book.receipt, { ...receipt, bet: wordsOf(game, receipt.name)[0] })),
      receipt.isSigned && h("p", TEXT.book.kept),
    ],
  ];
}

let looked = 0; // the number of the throw at which I look

function openThrow(number) {
  looked = number;
  openSheet("throw");
}

function throwSheet() {
  const step = (id, by) => {
    const to = looked + by;
    const go = () => {
      looked = to;
      refresh();
    };
    return h(
      "button.second",
      { id, onclick: go, disabled: to < 1 || to > game.rolls },
      TEXT.told[id],
    );
  };
  const [title, ...told] = toldOf(game, looked);
  return [
    title,
    told,
    madeOf(game, looked, game.voters.length === 1, refresh),
    h("div.row", step("earlier", -1), step("later", 1)),
  ];
}

/** Say something in passing; what the eye has seen happen is `quiet`, and only read aloud. */
function toast(text, quiet = false) {
  const place = document.querySelector($("sheet").open ? "#sheet .toast" : "body > .toast");
  place.textContent = text[0].toUpperCase() + text.slice(1);
  place.classList.toggle("show", !quiet);
  clearTimeout(toast.timer);
  toast.timer = setTimeout(() => place.classList.remove("show"), 3500);
}

/* ---- hands and keys ---- */

const betAt = (event) => event.target.closest?.("[data-bet]")?.dataset.bet;
let held = false;
let holding;

addEventListener("pointerdown", (event) => {
  const name = betAt(event);
  held = false;
  clearTimeout(holding);
  if (name) {
    holding = setTimeout(() => {
      held = true;
      openSheet("bet", name);
    }, HOLD_MS);
  }
});
for (const end of ["pointerup", "pointercancel", "scroll"]) {
  addEventListener(end, () => {
    clearTimeout(holding);
    setTimeout(() => (held = false), 400);
  }, true); // prettier-ignore
}
addEventListener("contextmenu", (event) => betAt(event) && event.preventDefault());
// The click that ends a hold lands on whatever the sheet has put under the finger.
addEventListener("click", (event) => held && event.stopPropagation(), true);
document.addEventListener("click", (event) => {
  const name = betAt(event);
  if (name) tap(name);
  else if (event.target === $("sheet")) $("sheet").close();
});

const KEYS = { i: "explain", p: "press", Delete: "down" };
const WAYS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && mode) setMode(null);
  const name = betAt(event);
  if (!name || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key in WAYS) {
    nearest(event.target, WAYS[event.key])?.focus();
    event.preventDefault();
  } else if (event.key >= "1" && event.key <= "5") {
    chip = CHIPS[event.key - 1];
    draw();
  } else if (event.key === "u") useTool("undo");
  else if (event.key in KEYS) use(KEYS[event.key], name);
});

/** Return the box that lies nearest in a direction. */
function nearest(from, [x, y]) {
  const at = from.getBoundingClientRect();
  const scope = $("sheet").open ? $("sheet") : document;
  const far = (button) => {
    const to = button.getBoundingClientRect();
    const ahead = x
      ? x > 0
        ? to.left - at.right
        : at.left - to.right
      : y > 0
        ? to.top - at.bottom
        : at.top - to.bottom;
    const aside = x
      ? Math.max(0, to.top - at.bottom, at.top - to.bottom)
      : Math.max(0, to.left - at.right, at.left - to.right);
    return ahead < -3 ? Infinity : ahead + 3 * aside + Math.abs(to.left - at.left) / 1000;
  };
  const found = [...scope.querySelectorAll(".bet")]
    .filter((button) => button !== from && button.offsetParent)
    .map((button) => [far(button), button])
    .sort(([a], [b]) => a - b)[0];
  return found && found[0] < Infinity ? found[1] : null;
}

/* ---- the table as it comes ---- */

wide.addEventListener("change", () => game && draw());
[$("say").textContent, $("hint").textContent] = TEXT.say.loading;
$("felt").setAttribute("aria-label", TEXT.felt);

let moved = ""; // what to say while another node shows the table than the one that served this page
// While the node is gone that served this page, a reload would find nothing.
addEventListener("beforeunload", (event) => isMoved() && event.preventDefault());

let isElsewhere = false;
if (!isOwner) {
  guest.takeSeat(() => {
    isElsewhere = true;
    if (game) {
      game.isElsewhere = true;
      draw();
    }
  });
}

follow(
  guest.identity,
  (state) => {
    if (game && game.chain !== state.chain) location.reload(); // another table has this address now
    const before = game;
    game = { ...read(state), isElsewhere, isWrong: before?.isWrong, taken };
    game.handed = handedOn(game, before);
    settle();
    if (before && before.host !== game.host) {
      moved = isMoved() ? fill(TEXT.seat.moved, { before: before.host, who: game.host }) : "";
      if (moved) toast(moved);
    }
    if (before?.session !== game.session || before.rolls > game.rolls) checks = new Map();
    game.checks = checks;
    if (before && before.rolls !== game.rolls) {
      answered = false;
      undo = [];
    }
    if (answered) game.won = {};
    if (isBack && game.isMember && !game.lost) {
      isBack = isJoining = false;
      if (!game.isSeated) go("sit");
    }
    draw();
    checkRolls();
  },
  (why) => {
    isBack = !isOwner;
    // What nobody could show before, the next one may.
    checks = new Map([...checks].filter(([, isRight]) => isRight !== null));
    if (game) {
      game.lost = why || TEXT.why.lost;
      game.silentFrom ??= performance.now();
      draw();
    } else if (why) $("hint").textContent = why;
  },
);
