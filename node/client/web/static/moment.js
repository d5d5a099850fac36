/* What the page says of this moment, and which step is the next. Nothing is drawn here. */

import { total } from "./game.js";
import { isOwner, left } from "./node.js";
import { TEXT, fill } from "./texts.js";

const SOON_S = 10; // from here on the seconds are counted down
const GONE_MS = 5_000; // after so long nobody will answer the player's own page any more: it is on this computer

/** Return a bet's name and what it does, in the page's words or else in the table's. */
export function wordsOf({ hasPuck, boxes }, name) {
  const [word, ...numbers] = name.split(" ");
  const key = word === "lay" && !numbers.length ? "layodds" : word;
  const n = numbers.join(" ");
  const known = hasPuck && TEXT.bets[key];
  const box = boxes.get(name);
  if (!known) return [n || !box ? name : capital(box.group), box ? `${capital(box.rule)}.` : ""];
  const label = n && !known[0].includes("{n}") ? `${known[0]} ${n}` : known[0];
  return [fill(label, { n }), fill(known[1], { n })];
}

export const capital = (text) => text[0].toUpperCase() + text.slice(1);
export const listed = (names) => names.join(", ").replace(/, ([^,]*)$/, `${TEXT.and}$1`);

/** Say whether the program has ended that served its player this page: the next start has another address. */
const isGone = ({ lost, silentFrom }) =>
  isOwner && lost && silentFrom !== undefined && performance.now() - silentFrom > GONE_MS;

/** Say whether who looks on could not sit down: all places are taken, and none of them by this guest. */
export const isShut = ({ scene, isFull, isJoining, asking }) =>
  scene === "join" && isFull && !isJoining && !asking.length;

/** Return why nobody may bet anything now, or nothing if somebody may. */
export function halted(game) {
  if (game.isElsewhere) return TEXT.say.elsewhere[0];
  if (game.lost) return TEXT.why.lost;
  if (game.rolling) return TEXT.why.rolling;
  if (game.waitsFor.length) return fill(TEXT.why.away, { who: listed(game.waitsFor) });
  return game.isSeated ? "" : TEXT.why.seat;
}

/** Return why nothing may be put on a bet now, or nothing if something may. */
export function closed(game, name) {
  if (halted(game)) return halted(game);
  const { closed: why, most } = game.boxes.get(name);
  if (why && most) return fill(TEXT.why.full, { n: most });
  return why && (TEXT.why[name] ?? `${capital(why)}.`);
}

/** Return how many chips a tap puts on a bet: the chosen chip, or the next below that pays whole. */
export function stakeOf(game, name, chip) {
  const { least, step } = game.boxes.get(name);
  return Math.max(least, least + Math.floor((chip - least) / step) * step);
}

export function trustOf(game) {
  const of = game.voters.length;
  const yes = of - game.away.length;
  if (game.isWrong) return ["wrong", {}];
  if (game.waitsFor.length) return ["wait", { who: listed(game.waitsFor), yes, of }];
  if (of === 1) return ["one", { who: game.voters[0] }];
  return [of < 4 ? "few" : "all", { yes, of }];
}

/** Return what is said of the table now: a sentence, a hint, and how long that will be so. */
export function sentences(game) {
  const who = game.isOpen ? null : game.thrower; // whoever is merely offered the dice may not get them
  const mine = Boolean(who?.me);
  const late = lateOf(game);
  const key = keyOf(game, who, late);
  const name =
    key === "away"
      ? listed(game.waitsFor)
      : key === "ready"
        ? listed(late)
        : who?.name;
  const last = game.past.length ? total(game.past.at(-1)) : 0;
  const [asked] = game.asking;
  const values = {
    host: game.host,
    yes: asked?.approvals,
    of: asked?.needed,
    who: name ?? "",
    n: game.event ? last : game.point,
    last,
  };
  let [say, hint] = TEXT.say[key].map((text) => fill(text, values));
  const s = Math.ceil(left(key === "ready" ? game.throwMs : game.dueMs) / 1000);
  const isOn = game.isSeated && !halted(game);
  const isClose = s > 0 && s <= SOON_S && isOn;
  const due = !game.duePasses ? "thrown" : mine ? "mine" : "passed";
  const soon = isClose ? fill(TEXT.soon[key] ?? TEXT.soon[due], { s }) : "";
  if (key.startsWith("point")) {
    if (who && last !== game.point) say = fill(TEXT.say[mine ? "stillMe" : "still"], values);
    if (game.mine.pass || game.mine.dont)
      hint = fill(TEXT.say[game.mine.pass ? "mine" : "against"], values);
  }
  if (!game.hasPuck && last && ["next", "nextMe", "free"].includes(key)) say = `${last}. ${say}`;
  const result = resultOf(game);
  if (isOn && game.sitsOut && !mine) hint = TEXT.say.out;
  else if (isOn && game.handed) {
    const { why, was } = game.handed;
    hint = fill(TEXT.handed[why], { was: was.me ? TEXT.you : was.name });
  } else if (result && !game.event) hint = "";
  return [say, `${result} ${hint}`.trim(), soon];
}

/** Return who else may still bet and keeps the thrower waiting; who sits out has had their say. */
const lateOf = (game) =>
  game.players
    .filter((one) => !(one.me || one.isReady || one.sitsOut || one === game.thrower))
    .map((one) => one.name);

/** Say for whom I wait with the dice, and how long at most. */
function waitOf(game) {
  const late = lateOf(game);
  const s = Math.ceil(left(game.throwMs) / 1000);
  // No time runs before the table has my bet.
  return game.throwMs ? fill(TEXT.waits[late.length ? "for" : "out"], { who: listed(late), s }) : "";
}

/** Return what the last throw was to my chips, or nothing. */
function resultOf(game) {
  const won = Object.values(game.won);
  if (!won.length || game.rolling || game.lost) return "";
  const net = won.reduce((a, b) => a + b, 0);
  return fill(TEXT.say[net > 0 ? "gain" : net ? "loss" : "even"], { n: Math.abs(net) });
}

function keyOf(game, who, late) {
  const me = who?.me ? "Me" : "";
  if (game.isElsewhere) return "elsewhere";
  if (game.lost) return isGone(game) ? "gone" : "lost";
  if (game.scene === "join" && game.asking.length) return "asked";
  if (isShut(game)) return "full";
  if (game.scene) return game.scene;
  if (!game.isMember) return "stranger";
  if (game.waitsFor.length) return "away";
  if (game.session < 0) return "empty";
  if (game.rolling) return "rolling";
  if (!game.isSeated) return "watching";
  if (game.event && who) return game.event + me;
  if (game.event === "seven") return "over";
  if (game.isReady && late.length && left(game.throwMs) > 0) return "ready";
  if (!game.hasPuck) return who ? `next${me}` : "free";
  if (!who) return game.point ? "pointed" : "nobody";
  return (game.point ? "point" : "open") + me;
}

/** Return the bets that the last throw took or paid out and that are open again: [name, chips] each. */
export const repeatable = (game) =>
  Object.entries(game.before).filter(([name]) => game.boxes.has(name) && !closed(game, name));

/** Return the one next step: its text, what is in it, and perhaps a second way beside it.

    Of the page's own: the chosen `chip` and `mode`, whether the player has `answered` the last throw with
    a bet, and the offer to `keep` its seat, if there is one. */
export function nextStep(game, { chip, mode, answered, keep }) {
  const mine = game.lies;
  const throws = game.thrower?.me;
  const allReady = game.players.every((player) => player.isReady || player.me);
  const hadTime = game.throwMs > 0 && left(game.throwMs) <= 0;
  // Who bets otherwise than proposed must not keep the others waiting.
  const done = throws ? hadTime && "throw" : game.isReady ? null : "ready";
  if (mode) return ["mode", { what: TEXT.mode[mode] }];
  if (game.isElsewhere) return ["here"];
  if (isShut(game) && !game.lost) return ["full", { host: game.host }];
  if (game.scene === "join" && !game.lost)
    return [game.isJoining || game.asking.length ? "asked" : "join"];
  if (isGone(game)) return ["gone"];
  if (game.lost || !game.isMember) return ["retry"];
  if (game.waitsFor.length) return ["away", { who: listed(game.waitsFor) }];
  if (game.rolling) return ["rolling"];
  if (!game.isSeated) return game.scene ? ["start"] : ["sit", { n: game.rack }];
  const again = repeatable(game);
  if ((game.event || !game.hasPuck) && !answered && again.length) {
    return [
      "again",
      {
        n: again
          .map(([name, n]) => fill(TEXT.placed, { n, bet: wordsOf(game, name)[0] }))
          .join(", "),
      },
    ];
  }
  const hasBets = Object.keys(mine).length > 0;
  if (!game.hasPuck && !hasBets) return ["any", {}, keep];
  if (game.hasPuck && !game.point && !mine.pass && !mine.dont && !closed(game, "pass"))
    return ["pass", { n: stakeOf(game, "pass", chip) }, (!hasBets && keep) || done];
  // While no bet lies anywhere no time runs, and nobody can throw.
  if (game.point && !game.throwMs && !hasBets && !closed(game, "come"))
    return ["come", { n: stakeOf(game, "come", chip) }, keep || done];
  if (throws && allReady) return ["roll"];
  if (game.point && mine.pass && !mine.odds && !game.isReady && !closed(game, "odds")) {
    return ["odds", { n: stakeOf(game, "odds", chip) }, done];
  }
  if (throws && hadTime) return ["throw"];
  if (throws) return [game.isOpen ? "perhaps" : "soon", { wait: waitOf(game) }];
  return [game.isReady ? "wait" : "ready", {}, keep];
}

const ROLLS = ["roll", "throw", "soon", "perhaps"]; // steps that ask for the same
const FRESH_MS = 500;

/** Return what two buttons do, with these steps on them, and from when on they take taps for it.

    A tap that comes sooner was for what they did `before`. */
export function heeded(before, steps, isTapped) {
  const means = steps.map((step) => (ROLLS.includes(step) ? "roll" : step)).join();
  if (means === before.means) return before;
  // Who taps twice to bet and be ready has done nothing that lasts.
  const isFree = isTapped && steps[0] === "ready";
  return { means, from: isFree ? 0 : performance.now() + FRESH_MS };
}
