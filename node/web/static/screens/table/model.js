/**
 * @file Builds the game model, from which the page is drawn, out of the state that the node sends.
 *
 * The node lists the open bets and their limits in `betting_areas`. A guest's page replaces those
 * that decide what it signs: see `verify/bets.js`.
 */

import { isOwner, isTableScreen, guestInvite as linkedInvite } from "../../lib/api.js";
import { isOnSite } from "../../lib/site.js";
import { betKeysOf } from "../../verify/bets.js";
import { outcomesOf } from "./calls.js";

export const BOX_NUMBERS = [4, 5, 6, 8, 9, 10];

/**
 * Return the game model for a `PageState` (docs/openapi.json).
 *
 * @param {TableState} state
 */
export function buildGame({
  host,
  chain,
  group,
  terms,
  view,
  game,
  point,
  bar,
  betting_areas: areas,
  combinations,
  bet_controls: betControls,
  may_pass_dice: mayPassDice,
  has_shooter_bet: hasShooterBet,
  guest_address: guestAddress,
  guest_networks: guestNetworks,
  guest_invite: guestInvite,
  backs_up: backsUp,
  site_link: siteLink,
  internet_notice: internetNotice,
  warnings,
  copy_warning: copyWarning,
  full,
  node_error: connectionError,
  oldest_provable: oldestProvable,
  server,
}) {
  const me = view.players[view.me];
  const shooterIndex = view.shooter;
  const players = view.players
    .map((player, index) => ({
      name: player.name,
      index,
      stack: player.bought_in + player.net,
      net: player.net,
      stakes: Object.fromEntries(player.bets.map((bet) => [bet.name, bet.stake])),
      me: index === view.me,
      status: playerStatus(
        player,
        index === shooterIndex && !view.shooter_tentative,
        view.offline.includes(player.name),
      ),
      seated: player.seated,
      isReady: player.ready || !player.seated,
      staysReady: player.stays_ready,
      sitsOut: player.sits_out,
      betCount: player.bets.length,
      removed: player.removed,
    }))
    .filter((player) => !player.removed && (player.seated || (player.me && !isTableScreen)));
  const lastRoll = view.recent_rolls.at(-1);
  const hasPuck = game === "craps";
  const pointNumbers = areas
    .filter((area) => hasPuck && area.name.startsWith("place "))
    .map((area) => area.number);
  const outcomes = outcomesOf(view.recent_rolls, pointNumbers, point);
  const bets = me ? me.bets : [];
  return {
    table: view.table,
    server,
    host,
    chain,
    group,
    terms,
    guestAddress,
    guestNetworks,
    guestInvite: guestInvite || linkedInvite,
    backsUp,
    siteLink,
    internetNotice,
    warnings,
    copyWarning,
    isFull: full,
    guestServers: view.guest_servers,
    seq: view.seq,
    height: view.height,
    oldestProvable,
    scene: view.me < 0 && !isOwner ? "join" : "",
    myName: me?.name,
    myIndex: view.me,
    stack: me ? me.stack : 0,
    rebuy: me ? me.rebuy : 0,
    isMember: view.me >= 0,
    isSeated: Boolean(me?.seated),
    isReady: Boolean(me?.ready || me?.stays_ready),
    staysReady: Boolean(me?.stays_ready),
    sitsOut: Boolean(me?.sits_out),
    rollAllowedMs: view.roll_allowed_ms,
    dueMs: view.due_ms,
    isPaused: view.paused,
    pausedBy: view.paused_by,
    minutesLeft: view.minutes_left,
    session: view.session,
    rolls: view.rolls,
    hasPuck,
    hasEnded: view.ended,
    isLocked: view.locked,
    cashedOut: view.next_game.cashed_out,
    isRemoved: Boolean(me?.removed),
    isReplaced: view.players.some((player) => player.replaces.includes(view.me)),
    view,
    rolling: view.session >= 0 && !view.betting && !view.ended,
    point,
    bar,
    pointNumbers,
    recentRolls: view.recent_rolls.map((roll, i) => ({ ...roll, game, outcome: outcomes[i] })),
    decision: lastRoll && !point && hasPuck ? outcomes.at(-1) : null,
    winnings: lastRoll ? winningsByArea(lastRoll, view.me) : {},
    shooter:
      shooterIndex < 0
        ? null
        : players.find((player) => player.name === view.players[shooterIndex].name),
    isShooterTentative: view.shooter_tentative,
    players,
    versionNotice: view.version_text,
    waitingFor: view.quorum_shortfall > 0 && !view.ended ? view.offline : [],
    connectionError,
    areas: new Map(areas.map((area) => [area.name, area])),
    combinations,
    betControls: new Map(betControls.map((control) => [control.name, control])),
    mayPassDice,
    hasShooterBet,
    myBets: Object.fromEntries(bets.map((bet) => [bet.name, bet.stake])),
    betKeys: betKeysOf(game),
    otherBets: otherPlayersBets(view),
    validators: view.players.filter((player) => player.votes).map((player) => player.name),
    validatorSet: {
      epoch: view.epoch,
      names: view.validator_slots.map((slot) => view.players[slot].name),
    },
    offline: view.offline,
    names: view.players.map((player) => player.name),
    members: view.players.filter((player) => !player.removed),
    joinRequests:
      view.me < 0 ? view.join_requests : view.join_requests.filter((request) => !request.approved),
    resolvedBets: lastResolvedBets(view, bets),
  };
}

/**
 * Return the URL of the QR code for phones, which changes with its link; or "" if there is none.
 *
 * @param {Game} game
 */
export function qrSource({ guestAddress: address, guestInvite: invite, siteLink }) {
  if (isOnSite || !(address || siteLink)) return "";
  return `guests.svg?${new URLSearchParams(siteLink ? { link: siteLink } : { invite, address })}`;
}

/**
 * Return a key of `TEXT.playerStatus`, which is also the player's CSS class.
 *
 * @param {PlayerView} player
 * @param {boolean} isShooter
 * @param {boolean} isOffline
 * @returns {"offline" | "watching" | "shooter" | "sitting-out" | "ready" | "betting"}
 */
function playerStatus(player, isShooter, isOffline) {
  if (isOffline) return "offline";
  if (!player.seated) return "watching";
  if (isShooter) return "shooter";
  if (player.sits_out) return "sitting-out";
  return player.ready || player.stays_ready ? "ready" : "betting";
}

/**
 * Return {reason, previous} if the shooter has changed since the last roll, otherwise null.
 * `before` is the previous game model.
 *
 * @param {Game} game
 * @param {?Game} before
 * @returns {Game["shooterChange"]}
 */
export function detectShooterChange(game, before) {
  const [previous, current] = [before?.shooter, game.shooter];
  if (!previous || !current || before?.session !== game.session || before.rolls !== game.rolls)
    return null;
  if (previous.name === current.name) return before.shooterChange;
  const previousNow = game.players.find((player) => player.name === previous.name);
  const currentBefore = before.players.find((player) => player.name === current.name);
  if (before.isShooterTentative) return null; // That player never held the dice.
  if (!previousNow?.seated) return { reason: "left", previous };
  return current.betCount === (currentBefore?.betCount ?? 0) && !currentBefore?.sitsOut
    ? { reason: "passed", previous }
    : null;
}

/**
 * Return the other players' stakes as {bet name: [[player name, stake], ...]}.
 *
 * @param {TableView} view
 */
function otherPlayersBets(view) {
  /** @type {Record<string, [string, number][]>} */
  const stakes = {};
  view.players.forEach((player, index) => {
    if (index === view.me) return;
    for (const bet of player.bets) (stakes[bet.name] ??= []).push([player.name, bet.stake]);
  });
  return stakes;
}

/**
 * Return a player's net win (negative for a loss) on a roll, by betting area.
 *
 * @param {RollView} roll
 * @param {number} player
 */
function winningsByArea(roll, player) {
  /** @type {Stakes} */
  const winnings = {};
  for (const payout of roll.payouts) {
    if (payout.player === player && payout.chips)
      winnings[areaOf(payout.name)] = (winnings[areaOf(payout.name)] ?? 0) + payout.chips;
  }
  return winnings;
}

/**
 * Return the betting area that displays a bet. Come bets and their odds sit on the box number.
 *
 * @param {string} name
 */
export function areaOf(name) {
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
 * @param {Api<"BetView">[]} bets
 */
function lastResolvedBets(view, bets) {
  /** @param {Api<"PayoutView">} payout */
  const isResolved = (payout) =>
    payout.player === view.me &&
    payout.stake &&
    !payout.moved_to &&
    payout.name === areaOf(payout.name);
  const lastRoll = view.recent_rolls.findLast((roll) => roll.payouts.some(isResolved));
  const onLayout = new Set(bets.map((bet) => bet.name));
  const resolved = lastRoll
    ? lastRoll.payouts.filter((payout) => isResolved(payout) && !onLayout.has(payout.name))
    : [];
  return Object.fromEntries(resolved.map((payout) => [payout.name, payout]));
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

/**
 * Return "reconnecting", or "expired" or a guest's "lost" once the viewer has to act; else "".
 *
 * @param {Game} game
 * @returns {"" | "reconnecting" | "expired" | "lost"}
 */
export function outageOf({ connectionError, disconnectedAt = Infinity }) {
  /** @type {[number, "expired" | "lost"]} */
  const [limitMs, key] = isOwner ? [EXPIRED_AFTER_MS, "expired"] : [LOST_AFTER_MS, "lost"];
  if (!connectionError) return "";
  return performance.now() - disconnectedAt > limitMs ? key : "reconnecting";
}
