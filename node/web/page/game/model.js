/**
 * @file Builds the game model, from which the page is drawn, out of the state that the node sends.
 *
 * The node lists the open bets and their limits in `betting_areas`. A guest's page replaces those
 * that decide what it signs: see `verify/bets.js`.
 *
 * In a crowd, `view.players` has holes, and the lists that are derived from it have only some of the
 * players. Whatever is said about everybody must then come from `totals`.
 */

import { errorText, LISTED_MAX } from "../lib/format.js";
import { guestInvite, hasControls, isOwner } from "../lib/viewer.js";
import { addStakes, withRestoredSeats } from "./restored.js";
import { outcomesOf } from "./rolls.js";

export const BOX_NUMBERS = [4, 5, 6, 8, 9, 10];

/**
 * Return the game model: a `PageState` (docs/openapi.json), with what the page derives from it.
 *
 * @param {TableState} state
 * @param {?Manifest} [manifest] That of a game from a package.
 */
export function buildGame(state, manifest = null) {
  const { offline, elsewhere, next_game: next } = state.view;
  const view = {
    ...withRestoredSeats(state.view),
    offline: offline.filter((name) => !next.removed_by.includes(name)),
    elsewhere: elsewhere.filter((name) => !next.removed_by.includes(name)),
  };
  const absent = [...view.offline, ...view.elsewhere];
  const { game, point, betting_areas: areas, totals } = state;
  const isCrowd = totals.players > LISTED_MAX;
  const awaitsTimer = view.match && (!view.rolls || view.match.is_quick); // R33
  const me = view.players[view.me];
  const players = view.players
    .map((player, index) => ({
      ...player,
      index,
      me: index === view.me,
      stakes: stakesOf([...player.bets, ...player.inherited]),
      status: playerStatus(view, index),
    }))
    // The leaders of a crowd keep their places while they are away.
    .filter(
      (player) => player.seated || (player.me && !player.is_table) || (isCrowd && player.guest),
    )
    .filter((player) => !player.removed);
  const members = view.players.filter((player) => !player.removed);
  const lastRoll = view.recent_rolls.at(-1);
  const hasPuck = game === "craps";
  const pointNumbers = areas
    .filter((area) => hasPuck && area.name.startsWith(view.match ? "buy " : "place "))
    .map((area) => area.number);
  const outcomes = outcomesOf(view.recent_rolls, pointNumbers, point);
  const entrants = members.filter(
    (player) => !player.is_table && (player.seated || player.is_ranked || player.bets.length),
  );
  const isSolo = !isCrowd && entrants.length === 1; // There is a score, but no place to compete for.
  return {
    ...state,
    view,
    manifest,
    isSolo,
    finale: isSolo ? [] : state.finale,
    places: isSolo ? [] : state.places,
    guest_invite: state.guest_invite || guestInvite,
    connectionError: errorText(state.node_error),
    disconnectedAt: Infinity, // In `performance.now()` time.
    isJoining: view.me < 0 && !isOwner && hasControls,
    myName: me?.name,
    stack: me?.stack ?? 0,
    rebuy: me?.rebuy ?? 0,
    boughtIn: me?.bought_in ?? 0,
    isMember: view.me >= 0,
    isSeated: Boolean(me?.seated),
    isBeingSeated: view.next_game.is_seating && !me?.seated,
    isReady: Boolean(me?.ready || me?.stays_ready),
    staysReady: Boolean(me?.stays_ready),
    sitsOut: Boolean(me?.sits_out),
    isRemoved: Boolean(me?.removed) || (isOwner && next.removed_by.length > 0),
    mayModerate: isOwner && Boolean(me?.votes) && !me.removed && !me.cheated && !view.ended,
    isReplaced: view.players.some((player) => player.replaces.includes(view.me)),
    hasPuck,
    rolling: view.session >= 0 && !view.betting && !view.ended,
    pointNumbers,
    recentRolls: view.recent_rolls.map((roll, i) => ({
      ...roll,
      game,
      manifest,
      outcome: outcomes[i],
    })),
    decision: lastRoll && !point && hasPuck ? outcomes.at(-1) : null,
    winnings: lastRoll ? winningsByArea(lastRoll, view.me, hasPuck) : {},
    shooter: players.find((player) => player.index === view.shooter),
    players,
    isCrowd,
    playerCount: isCrowd ? totals.players : members.filter((member) => !member.is_table).length,
    areOthersReady: !awaitsTimer && totals.betting <= Number(Boolean(me?.seated && !me.ready)),
    waitingFor: view.quorum_shortfall > 0 && !view.ended ? absent : [],
    absent,
    isHalted: isOwner && Boolean(view.halt_text),
    // The owner is told more, in the question whether to continue.
    isCutOff: state.service === "cut_off" && !view.ended && !(isOwner && hasControls),
    isLeftBehind:
      isOwner &&
      hasControls &&
      (Boolean(view.offer) || next.declined.length > 0 || (next.is_over && elsewhere.length > 0)),
    areas: new Map(areas.map((area) => [area.name, area])),
    betControls: new Map(state.bet_controls.map((control) => [control.name, control])),
    myBets: stakesOf(me?.bets ?? []),
    inheritedBets: stakesOf(me?.inherited ?? []),
    validators: view.players.filter((player) => player.votes).map((player) => player.name),
    computers: view.players
      .filter((player) => player.votes || !(player.guest || player.removed || player.cheated))
      .map((player) => player.name),
    validatorSet: {
      epoch: view.epoch,
      names: view.validator_slots.map((slot) => view.players[slot].name),
    },
    names: view.players.map((player) => player.name),
    members,
    resolvedBets: lastResolvedBets(view, hasPuck),
  };
}

/** Return true if the page's node can make nothing final. @param {Game} game */
export const isHeldUp = (game) => game.isCutOff || game.waitingFor.length > 0;

/** @param {PlayerView["bets"]} bets */
const stakesOf = (bets) => addStakes(bets.map((bet) => [bet.name, bet.stake]));

/**
 * Return the status that is shown beside a name, which is also the player's CSS class.
 *
 * @param {TableView} view
 * @param {number} index
 * @returns {"offline" | "elsewhere" | "watching" | "shooter" | "sitting-out" | "ready" | "betting"}
 */
function playerStatus(view, index) {
  const player = view.players[index];
  if (view.offline.includes(player.name)) return "offline";
  if (view.elsewhere.includes(player.name)) return "elsewhere";
  if (!player.seated) return "watching";
  if (index === view.shooter && !view.shooter_tentative) return "shooter";
  if (player.sits_out) return "sitting-out";
  return player.ready || player.stays_ready ? "ready" : "betting";
}

/**
 * Return {reason, previous} if the shooter has changed since the last roll, or has lost the dice in
 * a match by leaving that roll to the clock; otherwise null. `before` is the previous game model.
 *
 * @param {Game} game
 * @param {?Game} before
 * @returns {Game["shooterChange"]}
 */
export function detectShooterChange(game, before) {
  const [previous, current] = [before?.shooter, game.shooter];
  if (!before || !previous || !current) return null;
  if (before.view.session !== game.view.session) return null;
  const newRolls = game.view.rolls - before.view.rolls;
  if (previous.name === current.name) return newRolls ? null : before.shooterChange;
  const previousNow = game.players.find((player) => player.name === previous.name);
  if (newRolls) {
    const isSameHand = newRolls === 1 && game.view.match && game.decision !== "sevenOut";
    return isSameHand && previousNow?.sits_out ? { reason: "timedOut", previous } : null;
  }
  const currentBefore = before.players.find((player) => player.name === current.name);
  if (before.view.shooter_tentative) return null; // That player never held the dice.
  if (game.isCrowd && !previousNow) return null; // The page cannot tell whether they have left.
  if (game.members.some((member) => member.replaces.includes(previous.index))) return null;
  if (!previousNow?.seated) return { reason: "left", previous };
  return current.bets.length === (currentBefore?.bets.length ?? 0) && !currentBefore?.sits_out
    ? { reason: "passed", previous }
    : null;
}

/**
 * Return a player's net win (negative for a loss) on a roll, by betting area.
 *
 * @param {RollView} roll
 * @param {number} player
 * @param {boolean} hasPuck
 */
function winningsByArea(roll, player, hasPuck) {
  /** @type {Stakes} */
  const winnings = Object.create(null); // A node could hide a loss under the name "__proto__".
  for (const payout of roll.payouts) {
    const area = areaOf(payout.name, { hasPuck });
    if (payout.player === player && payout.chips)
      winnings[area] = (winnings[area] ?? 0) + payout.chips;
  }
  return winnings;
}

/**
 * Return the betting area that displays a bet. Come bets and their odds sit on the box number.
 *
 * @param {string} name
 * @param {{hasPuck: boolean}} game
 */
export function areaOf(name, { hasPuck }) {
  if (!hasPuck) return name;
  const [word, number] = name.split(" ");
  return number && ["come", "dontcome", "odds", "layodds", "put", "putodds"].includes(word)
    ? `place ${number}`
    : name;
}

/**
 * Return {bet name: payout} for the viewer's bets from the most recent roll that resolved any.
 * Bets that are on the layout now are left out.
 *
 * @param {TableView} view
 * @param {boolean} hasPuck
 */
function lastResolvedBets(view, hasPuck) {
  /** @param {Api<"PayoutView">} payout */
  const isResolved = (payout) =>
    payout.player === view.me &&
    payout.stake &&
    !payout.moved_to &&
    payout.name === areaOf(payout.name, { hasPuck });
  const lastRoll = view.recent_rolls.findLast((roll) => roll.payouts.some(isResolved));
  const onLayout = new Set(view.players[view.me]?.bets.map((bet) => bet.name));
  if (!lastRoll) return {};
  const resolved = lastRoll.payouts.filter((each) => isResolved(each) && !onLayout.has(each.name));
  const roll = lastRoll.number;
  return Object.fromEntries(resolved.map((payout) => [payout.name, { ...payout, roll }]));
}

/**
 * Return the viewer's stakes by bet name, with the pending changes already applied.
 *
 * @param {Game} game
 * @param {Pending} pending
 * @returns {Stakes}
 */
export function withPendingBets(game, pending) {
  /** @type {[string, number][]} */
  const changed = Object.entries(pending).map(([name, change]) => [name, change.chips]);
  const stakes = { ...game.myBets, ...Object.fromEntries(changed) };
  return Object.fromEntries(Object.entries(stakes).filter(([, chips]) => chips > 0));
}

/**
 * Return the name of the odds bet that goes with the viewer's line bet.
 *
 * @param {Game} game
 */
export const lineOddsBet = (game) => (game.myBets.dont && !game.myBets.pass ? "lay" : "odds");

// The owner's server is on the same computer, so being unreachable this long means it has exited.
const EXPIRED_AFTER_MS = 5_000;
const LOST_AFTER_MS = 15_000; // Enough for a guest's page to try three servers that do not answer.
const HALL_LOST_AFTER_MS = 60_000; // After a restart, a whole hall queues up to reconnect.

/**
 * Return "reconnecting", or "expired" or a guest's "lost" once the viewer has to act; else "".
 *
 * @param {Game} game
 * @returns {"" | "reconnecting" | "expired" | "lost"}
 */
export function outageOf({ connectionError, disconnectedAt, view }) {
  const lostAfterMs = view?.hall ? HALL_LOST_AFTER_MS : LOST_AFTER_MS;
  /** @type {[number, "expired" | "lost"]} */
  const [limitMs, key] = isOwner ? [EXPIRED_AFTER_MS, "expired"] : [lostAfterMs, "lost"];
  if (!connectionError) return "";
  // A server has no other QR code, and restores no seat, so its guests can only wait.
  const mayAct = isOwner || !view?.has_one_operator;
  return mayAct && performance.now() - disconnectedAt > limitMs ? key : "reconnecting";
}
