/* What a state of the table means to the player here. Nothing is drawn and no rule is guessed: which
   bets are open, and with which stakes, the node says in `boxes`. */

import { isOwner } from "./node.js";

export const NUMBERS = [4, 5, 6, 8, 9, 10];
const sum = (values) => values.reduce((a, b) => a + b, 0);
export const total = (dice) => sum(dice);

/** Return what the page draws of a state that the node sent. */
export function read({ host, chain, view, game, point, boxes, entrance, full, lost }) {
  const me = view.players[view.me];
  const throws = view.thrower;
  const players = view.players
    .map((player, index) => ({
      name: player.name,
      me: index === view.me,
      is: standing(player, index === throws && !view.thrower_open, view.away.includes(player.name)),
      seated: player.seated,
      isReady: player.ready || !player.seated,
      sitsOut: player.sits_out,
      bets: player.bets.length,
      left: player.left,
    }))
    .filter((player) => !player.left && (player.seated || player.me));
  const last = view.last.at(-1);
  const hasPuck = game === "craps";
  const numbers = boxes.filter((box) => box.name.startsWith("place ")).map((box) => box.number);
  const bets = me ? me.bets : [];
  return {
    table: view.table,
    host,
    chain,
    entrance,
    isFull: full,
    doors: view.doors,
    seq: view.seq,
    height: view.height,
    scene: sceneOf(view, entrance),
    me: me?.name,
    seat: view.me,
    rack: me ? me.rack : 0,
    isMember: view.me >= 0,
    isSeated: Boolean(me && me.seated),
    isReady: Boolean(me && me.ready),
    sitsOut: Boolean(me && me.sits_out),
    throwMs: view.throw_ms,
    dueMs: view.due_ms,
    duePasses: view.due_passes,
    session: view.session,
    rolls: view.rolls,
    hasPuck,
    rolling: view.session >= 0 && !view.betting,
    point,
    past: view.last.map((roll) => roll.dice),
    last: view.last.map((roll) => ({ ...roll, game })),
    event: last && !point && hasPuck ? eventOf(view.last, numbers) : null,
    won: last ? winsOf(last, view.me) : {},
    thrower:
      throws < 0 ? null : players.find((player) => player.name === view.players[throws].name),
    isOpen: view.thrower_open,
    players,
    waitsFor: view.waits_for > 0 ? view.away : [],
    lost,
    boxes: new Map(boxes.map((box) => [box.name, box])),
    mine: Object.fromEntries(bets.map((bet) => [bet.name, bet.stake])),
    keys: new Map([...boxes, ...bets].map(({ name, kind, number }) => [name, [kind, number]])),
    others: othersOf(view),
    voters: view.players.filter((player) => player.votes).map((player) => player.name),
    away: view.away,
    names: view.players.map((player) => player.name),
    asking: view.me < 0 ? view.asking : view.asking.filter((one) => !one.approved),
    before: lastLayout(view, bets),
  };
}

/** Return what the page is there for: "join" for a guest, "invite" for who waits for some, else "". */
function sceneOf(view, entrance) {
  if (view.me < 0) return isOwner ? "" : "join";
  const waits = entrance && !view.players[view.me].seated && !view.rolls;
  return isOwner && waits ? "invite" : "";
}

function standing(player, throws, away) {
  if (away) return "away";
  if (!player.seated) return "out";
  if (throws) return "throws";
  if (player.sits_out) return "silent";
  return player.ready ? "ready" : "betting";
}

/** Return why the dice have gone to another seat since the last throw: {why, was}, or nothing. */
export function handedOn(game, before) {
  const [was, who] = [before?.thrower, game.thrower];
  if (!was || !who || before.session !== game.session || before.rolls !== game.rolls) return null;
  if (was.name === who.name) return before.handed;
  const now = game.players.find((player) => player.name === was.name);
  const had = before.players.find((player) => player.name === who.name);
  if (now?.sitsOut) return { why: "slow", was };
  if (before.isOpen) return null; // they were only offered
  if (!now?.seated) return { why: "left", was };
  return who.bets === (had?.bets ?? 0) && !had?.sitsOut ? { why: "passed", was } : null;
}

/** Return who else has chips on each bet: {bet: [[name, chips], ...]}. */
function othersOf(view) {
  const found = {};
  view.players.forEach((player, index) => {
    if (index === view.me) return;
    for (const bet of player.bets) (found[bet.name] ??= []).push([player.name, bet.stake]);
  });
  return found;
}

/** Return what a roll won or lost for a player, by the box in which the chips lay. */
function winsOf(roll, me) {
  const won = {};
  for (const paid of roll.paid) {
    if (paid.player === me && paid.chips)
      won[cellOf(paid.name)] = (won[cellOf(paid.name)] ?? 0) + paid.chips;
  }
  return won;
}

/** Return the box on the felt where a bet lies: come bets move into those of the numbers. */
export function cellOf(name) {
  const [word, number] = name.split(" ");
  return number && ["come", "dontcome", "odds", "layodds", "put", "putodds"].includes(word)
    ? `place ${number}`
    : name;
}

/** Return what the last throw meant to a round that it ended or did not begin. */
function eventOf(last, numbers) {
  const totals = last.map((roll) => total(roll.dice));
  const n = totals.pop();
  // After any 7 the puck is off, and before the first throw: from there on it is known.
  const known = totals.lastIndexOf(7);
  if (known < 0 && last[0].number !== 1) return null;
  let point = 0;
  for (const each of totals.slice(known + 1)) {
    if (!point && numbers.includes(each)) point = each;
    else if (each === point) point = 0;
  }
  if (point) return n === 7 ? "seven" : "made";
  return n === 7 || n === 11 ? "natural" : "craps";
}

/** Return the bets that the last throw which decided some took or paid out, but for those that lie there. */
function lastLayout(view, bets) {
  const isGone = (one) =>
    one.player === view.me && one.stake && !one.moved && one.name === cellOf(one.name);
  const last = view.last.findLast((roll) => roll.paid.some(isGone));
  const up = new Set(bets.map((bet) => bet.name));
  const gone = last ? last.paid.filter((one) => isGone(one) && !up.has(one.name)) : [];
  return Object.fromEntries(gone.map((one) => [one.name, one.stake]));
}

/** Return how many of my chips lie on each bet, those that change just now as they will be. */
export function shownBets(game, pending) {
  const changed = Object.entries(pending).map(([name, on]) => [name, on.chips]);
  const all = { ...game.mine, ...Object.fromEntries(changed) };
  return Object.fromEntries(Object.entries(all).filter(([, chips]) => chips > 0));
}

/** Return the odds that belong to my bet on the line. */
export const oddsOf = (game) => (game.mine.dont && !game.mine.pass ? "lay" : "odds");
