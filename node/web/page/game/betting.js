/** @file Submits the viewer's bets, and tracks the changes that are not final yet. */

import { errorText } from "../lib/format.js";
import { sessionStorage } from "../lib/storage.js";
import { game, redraw } from "../lib/store.js";
import { isOwner } from "../lib/viewer.js";
import { inEnglish, t } from "../texts/catalog.js";
import {
  availableChips,
  combinationStakes,
  repeatableBets,
  roomOn,
  roundStake,
  totalStake,
} from "./amounts.js";
import { betTitle, closedReason, noBetsReason } from "./bets.js";
import { feedback } from "./feedback.js";
import { op, submit } from "./operations.js";

/** @typedef {"press" | "down" | "explain"} Tool */

/** The tools that apply to the next bet that is tapped. */
export const TOOLS = ["press", "down", "explain"];
const USUAL_CHIP = 5;

/** The viewer's choices, and their changes that are not final. Only this module writes it. */
export const betting = {
  chip: USUAL_CHIP,
  /** @type {?Tool} The tool that the next tap on a bet applies: "press", "down" or "explain". */
  tool: null,
  /** @type {Pending} */
  pending: {},
  /** @type {[string, number][][]} The `deltas` of each tap since the last roll. */
  undoStack: [],
  /**
   * The viewer's last bet.
   *
   * @type {?{n: number, name: string, roll: number, operation: Operation}}
   */
  receipt: null,
  hasBetSinceRoll: false, // A new bet clears the last roll's winnings from the felt.
};

/** @param {number} n */
export function selectChip(n) {
  betting.chip = n;
  redraw();
}

const rebuyItem = () => `rebuy ${game.gameId} ${game.view.session}`;

/** Stop suggesting the bets and the chip that have lost the viewer's last stack. */
export function noteRebuy() {
  sessionStorage.setItem(rebuyItem(), String(game.view.rolls));
  betting.chip = USUAL_CHIP;
}

/** @param {number} roll The roll's number. */
export const isSinceRebuy = (roll) => roll > Number(sessionStorage.getItem(rebuyItem()));

/** Start a new round of betting after a roll. */
export function startBettingRound() {
  betting.hasBetSinceRoll = false;
  betting.undoStack = [];
}

/** Drop all changes, because they belong to another game or to a discarded branch. */
export function forgetBets() {
  startBettingRound();
  betting.pending = {};
  betting.receipt = null;
  betting.chip = USUAL_CHIP;
}

/** @param {string} name */
const stakeItem = (name) => `stake ${game.gameId} ${name}`;

/**
 * Return the stake that this tab's own taps last made on a bet. A node cannot raise it.
 *
 * @param {string} name
 */
const tappedStake = (name) => Number(sessionStorage.getItem(stakeItem(name)));

/**
 * Return true if Press and Repeat may bet a stake that the node reports. Their buttons show no
 * amount, so a guest's node must not be able to make one up.
 *
 * @param {string} name
 * @param {number} stake
 */
export const isKnownStake = (name, stake) => isOwner || stake === tappedStake(name);

/**
 * Submit an operation that changes stakes. The changes are drawn immediately as pending, and are
 * reverted if the table refuses the operation.
 *
 * @param {[string, number][]} deltas Each bet's name, and the chips to add, which may be negative.
 * @param {Operation} operation
 */
async function changeStakes(deltas, operation) {
  const changes = deltas.map(([name, chips]) => {
    betting.pending[name] ??= { chips: game.myBets[name] ?? 0, inFlight: 0, height: 0 };
    const tapped = Math.max(0, Math.min(betting.pending[name].chips, tappedStake(name)));
    // A refusal reverts this, so it must not take off more than the player has tapped.
    const added = Math.max(chips, -tapped);
    sessionStorage.setItem(stakeItem(name), String(tapped + added));
    betting.pending[name].chips += chips;
    betting.pending[name].inFlight += 1;
    return { name, chips, added, change: betting.pending[name] };
  });
  const roll = game.view.rolls + 1;
  betting.undoStack.push(deltas);
  if (totalStake(deltas) > 0) betting.hasBetSinceRoll = true;
  feedback.stakeChanged();
  redraw();
  const height = await submit([operation]);
  for (const { name, chips, added, change } of changes) {
    change.inFlight -= 1;
    change.height = Math.max(change.height, height);
    if (!height) change.chips -= chips;
    else if (chips > 0) betting.receipt = { n: chips, name, roll, operation };
    if (!height) sessionStorage.setItem(stakeItem(name), String(tappedStake(name) - added));
  }
  if (!height) forgetUndo(deltas);
  dropConfirmedChanges();
  redraw();
}

/** @param {[string, number][]} refused */
function forgetUndo(refused) {
  betting.undoStack = betting.undoStack
    .map((deltas) => deltas.filter((delta) => !refused.includes(delta)))
    .filter((deltas) => deltas.length);
}

/**
 * Make several changes for one tap, so that one Undo reverts them all, starting with the last.
 *
 * @param {() => void} changeAll
 */
function asOneTap(changeAll) {
  const depth = betting.undoStack.length;
  changeAll();
  const deltas = betting.undoStack.splice(depth).reverse().flat();
  if (deltas.length) betting.undoStack.push(deltas);
}

/** Stop waiting for the blocks that a server has named for the pending changes. */
export function forgetPendingHeights() {
  for (const change of Object.values(betting.pending)) change.height = 0;
}

/** Remove the pending changes that the current game model already includes. */
export function dropConfirmedChanges() {
  for (const [name, change] of Object.entries(betting.pending))
    if (!change.inFlight && change.height <= game.view.height) delete betting.pending[name];
}

/** A player who holds a button down wants to know what it does. */
const heldReason = () => (feedback.isLongPress() ? t("table.heldDown") : "");

/**
 * Add exactly `amount` chips to a bet, or none. The default is one tap of the selected chip.
 *
 * @param {string} name
 * @param {number} [amount]
 * @param {string} [title] What a screen reader calls the bet.
 */
export function placeBet(name, amount, title = betTitle(game, name)) {
  const reason = closedReason(game, name) || heldReason();
  if (reason) return feedback.say(reason);
  const area = /** @type {BettingArea} */ (game.areas.get(name));
  const stake = game.displayedBets[name] ?? 0;
  const n = amount ?? roundStake(game, name, betting.chip);
  if (n > roomOn(game, name)) return feedback.say(t("table.maxBet", { n: area.max_bet }));
  if (n > availableChips(game))
    return feedback.say(t(game.view.match ? "plain.refused.amount" : "table.notEnoughChips"));
  if (n === (amount ?? betting.chip))
    feedback.say(t("table.placed", { n: stake + n, bet: title }), true);
  else if (n > Math.ceil(betting.chip / area.step) * area.step)
    feedback.say(t("table.raised", { n }));
  else feedback.say(t("table.rounded", { n }));
  return changeStakes([[name, n]], op.bet(name, n));
}

/**
 * Bet on a combination such as the horn.
 *
 * @param {Combination} combination
 * @param {[string, number][]} [stakes] The chips for its parts. The default is the selected chip.
 */
export function placeCombination(
  combination,
  stakes = combinationStakes(combination, betting.chip),
) {
  const n = totalStake(stakes);
  const reason = noBetsReason(game) || errorText(combination.closed_reason) || heldReason();
  if (reason) return feedback.say(reason);
  if (n > availableChips(game)) return feedback.say(t("table.notEnoughChips"));
  feedback.say(t("table.placed", { n, bet: inEnglish(combination.title) }));
  return changeStakes(stakes, op.bets(stakes));
}

/**
 * Turn the named bets on or off for the coming rolls, or return them to the default.
 *
 * @param {string[]} names
 * @param {import("./operations.js").Call} call
 */
export async function callBets(names, call) {
  if (await submit(names.map((name) => op.call(name, call))))
    feedback.say(t(`table.myBets.called.${call}`), call === "off");
}

/**
 * Take `amount` chips off a bet. The default is the whole bet.
 *
 * @param {string} name
 */
export function takeDown(name, amount = Infinity) {
  const stake = game.displayedBets[name];
  if (!stake) return feedback.say(t("table.noBetHere"));
  feedback.say(game.view.match ? t("plain.takeBack.done") : t("table.takenDown"), true);
  return amount < stake
    ? changeStakes([[name, -amount]], op.reduce(name, amount))
    : changeStakes([[name, -stake]], op.takeDown(name));
}

/** @param {string[]} names */
export function takeDownAll(names) {
  asOneTap(() => {
    for (const name of names) takeDown(name);
  });
}

export function repeatBets() {
  if (noBetsReason(game)) return feedback.say(noBetsReason(game));
  const bets = repeatableBets(game);
  if (!bets.length) feedback.say(t("table.nothingToRepeat"));
  asOneTap(() => {
    for (const [name, n] of bets) placeBet(name, n);
  });
}

/** @param {?Tool} name */
export function selectTool(name) {
  betting.tool = name;
  redraw();
}

/** @param {string} name */
export function onToolButton(name) {
  if (TOOLS.includes(name)) {
    selectTool(betting.tool === name ? null : /** @type {Tool} */ (name));
    return betting.tool && feedback.say(t(`table.toolPrompt.${betting.tool}`), true);
  }
  if (name === "repeat") return repeatBets();
  if (heldReason()) return feedback.say(heldReason());
  const last = betting.undoStack.pop();
  if (!last) return feedback.say(t("table.nothingToUndo"));
  const depth = betting.undoStack.length;
  for (const [bet, chips] of last)
    if (chips > 0) takeDown(bet, chips);
    else placeBet(bet, -chips);
  betting.undoStack.length = depth; // Drop the entries that the undo itself has just pushed.
  return undefined;
}
