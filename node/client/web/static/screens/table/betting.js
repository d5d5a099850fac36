/** @file Turns taps and keys on bets into operations, and tracks changes that are not final yet. */

import { cue } from "../../lib/cues.js";
import { openSheet, toast } from "../../lib/dialog.js";
import { $, redraw } from "../../lib/dom.js";
import { fill } from "../../lib/format.js";
import { op, submit } from "../../lib/operations.js";
import { game } from "../../lib/store.js";
import {
  availableChips,
  combinationStakes,
  repeatableBets,
  roundStake,
  totalStake,
} from "./amounts.js";
import { betSheet, openMyBets, openOddsSheet } from "./bet_sheets.js";
import { areaOf } from "./model.js";
import { blockedReason, closedReason, describeBet } from "./next_step.js";
import { TEXT } from "./texts.js";

export const CHIPS = [1, 5, 25, 100, 500];
const LONG_PRESS_MS = 480;

export let chip = 5;
export let tool = null; // The tool that the next tap on a bet applies: "press", "down" or "explain".
// Unconfirmed changes by bet name: {chips: new stake, inFlight: request count, height}.
export let pending = {};
export let receipt = null; // For the viewer's last bet.
let undoStack = []; // The `deltas` of each change since the last roll.
export let hasBetSinceRoll = false; // A new bet clears the last roll's winnings from the felt.

export function selectChip(n) {
  chip = n;
  redraw();
}

/** Start a new round of betting after a roll. */
export function startBettingRound() {
  hasBetSinceRoll = false;
  undoStack = [];
}

/** Drop all changes, because they belong to the previous table. */
export function forgetBets() {
  startBettingRound();
  pending = {};
  receipt = null;
}

/**
 * Submit an operation that changes stakes. The changes are drawn immediately as pending, and are
 * reverted if the table refuses the operation.
 *
 * @param {[string, number][]} deltas Each bet's name, and the chips to add, which may be negative.
 */
async function changeStakes(deltas, operation) {
  const changes = deltas.map(([name, chips]) => {
    pending[name] ??= { chips: game.myBets[name] ?? 0, inFlight: 0, height: 0 };
    pending[name].chips += chips;
    pending[name].inFlight += 1;
    return { name, chips, change: pending[name] };
  });
  const roll = game.rolls + 1;
  undoStack.push(deltas);
  if (totalStake(deltas) > 0) hasBetSinceRoll = true;
  cue("bet");
  redraw();
  const height = await submit([operation]);
  for (const { name, chips, change } of changes) {
    change.inFlight -= 1;
    change.height = Math.max(change.height, height);
    if (!height) change.chips -= chips;
    else if (chips > 0) receipt = { n: chips, name, roll, height };
  }
  if (!height) undoStack = undoStack.filter((entry) => entry !== deltas);
  dropConfirmedChanges();
  redraw();
}

/** Remove the pending changes that the current game model already includes. */
export function dropConfirmedChanges() {
  for (const [name, change] of Object.entries(pending))
    if (!change.inFlight && change.height <= game.height) delete pending[name];
}

/** Add `amount` chips to a bet, up to its maximum. The default is one tap of the selected chip. */
export function placeBet(name, amount) {
  const reason = closedReason(game, name);
  if (reason) return toast(reason);
  const area = game.areas.get(name);
  const stake = game.displayedBets[name] ?? 0;
  const n = Math.min(amount ?? roundStake(game, name, chip), area.max_bet - stake);
  if (n <= 0) return toast(fill(TEXT.maxBet, { n: area.max_bet }));
  if (n > availableChips(game)) return toast(TEXT.notEnoughChips);
  const requested = amount ?? chip;
  const values = { n, chip: requested, max: area.max_bet };
  if (n === requested)
    toast(fill(TEXT.placed, { n: stake + n, bet: describeBet(game, name)[0] }), true);
  else toast(fill(stake + n === area.max_bet ? TEXT.capped : TEXT.rounded, values));
  return changeStakes([[name, n]], op.bet(name, n));
}

/** Bet the selected chip on a combination such as the horn. */
export function placeCombination(combination) {
  const stakes = combinationStakes(combination, chip);
  const n = totalStake(stakes);
  const reason = blockedReason(game) || combination.closed_reason;
  if (reason) return toast(reason);
  if (n > availableChips(game)) return toast(TEXT.notEnoughChips);
  toast(fill(TEXT.placed, { n, bet: combination.title }));
  return changeStakes(stakes, op.bets(stakes));
}

/** Turn the named bets on or off for the coming rolls. */
export async function callBets(names, isOn) {
  if (await submit(names.map((name) => op.call(name, isOn))))
    toast(isOn ? TEXT.myBets.turnedOn : TEXT.myBets.turnedOff, true);
}

/** Take `amount` chips off a bet. The default is the whole bet. */
export function takeDown(name, amount = Infinity) {
  const stake = game.displayedBets[name];
  if (!stake) return toast(TEXT.noBetHere);
  toast(TEXT.takenDown, true);
  return amount < stake
    ? changeStakes([[name, -amount]], op.reduce(name, amount))
    : changeStakes([[name, -stake]], op.takeDown(name));
}

export function repeatBets() {
  if (blockedReason(game)) return toast(blockedReason(game));
  const bets = repeatableBets(game);
  if (!bets.length) toast(TEXT.nothingToRepeat);
  for (const [name, n] of bets) placeBet(name, n);
}

function onBetTap(name) {
  const selected = tool;
  if (selected) selectTool(null);
  if (selected) return applyTool(selected, name);
  // A line bet cannot grow once the point is set, so a tap on it asks for its odds.
  const lineOdds = game.point && game.myBets[name] && { pass: "odds", dont: "lay" }[name];
  if (lineOdds && game.areas.has(lineOdds)) return openOddsSheet([lineOdds]);
  const hasOdds = game.areas.get(name).flat && !closedReason(game, name) && !$("sheet").open;
  return hasOdds ? openOddsSheet([name]) : placeBet(name);
}

/** Offer odds on the viewer's bets that have traveled to a number. */
function onLaneTap(number) {
  if (tool) selectTool(null);
  const odds = [...game.areas.values()].filter(
    (area) => area.number === number && game.myBets[area.flat],
  );
  if (odds.length) return openOddsSheet(odds.map((area) => area.name));
  const hasMovedBet = [`come ${number}`, `dontcome ${number}`].some((bet) => game.myBets[bet]);
  return hasMovedBet ? openMyBets() : toast(fill(TEXT.odds.emptyLane, { n: number }));
}

/** Apply a tool to a betting area. If it holds only bets that moved there, list them instead. */
function applyTool(toolName, name) {
  const stakes = game.displayedBets;
  if (toolName === "explain") return openSheet(() => betSheet(name));
  if (stakes[name]) return toolName === "press" ? placeBet(name, stakes[name]) : takeDown(name);
  return Object.keys(stakes).some((bet) => areaOf(bet) === name)
    ? openMyBets()
    : toast(TEXT.noBetHere);
}

export function selectTool(name) {
  tool = name;
  document.body.dataset.tool = name ?? "";
  redraw();
}

export function onToolButton(name) {
  if (name in TEXT.toolPrompt) {
    selectTool(tool === name ? null : name);
    return tool && toast(TEXT.toolPrompt[name], true);
  }
  if (name === "repeat") return repeatBets();
  const last = undoStack.pop();
  if (!last) return toast(TEXT.nothingToUndo);
  const depth = undoStack.length;
  for (const [bet, chips] of last)
    if (chips > 0) takeDown(bet, chips);
    else placeBet(bet, -chips);
  undoStack.length = depth; // Drop the entries that the undo itself has just pushed.
  return undefined;
}

/* ---- Pointer and keyboard input ---- */

const targetBet = (event) => event.target.closest?.("[data-bet]")?.dataset.bet;
const targetLane = (event) => event.target.closest?.("[data-lane]")?.dataset.lane;
let isLongPress = false;
let longPressTimer;

addEventListener("pointerdown", (event) => {
  const name = targetBet(event);
  isLongPress = false;
  clearTimeout(longPressTimer);
  if (name) {
    longPressTimer = setTimeout(() => {
      isLongPress = true;
      openSheet(() => betSheet(name));
    }, LONG_PRESS_MS);
  }
});
for (const type of ["pointerup", "pointercancel", "scroll"]) {
  addEventListener(
    type,
    () => {
      clearTimeout(longPressTimer);
      setTimeout(() => (isLongPress = false), 400);
    },
    true,
  );
}
addEventListener("contextmenu", (event) => targetBet(event) && event.preventDefault());
// Ignore the click that ends a long press. It would hit the sheet that has just opened.
addEventListener("click", (event) => isLongPress && event.stopPropagation(), true);
// If the first tap of a double tap opens or closes the sheet, the second hits another button.
let wasSheetOpen = false;
addEventListener(
  "click",
  (event) => {
    if (event.detail > 1 && $("sheet").open !== wasSheetOpen) event.stopPropagation();
    else wasSheetOpen = $("sheet").open;
  },
  true,
);
document.addEventListener("click", (event) => {
  const name = targetBet(event);
  const lane = targetLane(event);
  if (lane) onLaneTap(Number(lane));
  else if (name) onBetTap(name);
});

const TOOL_KEYS = { i: "explain", p: "press", Delete: "down" };
const ARROW_KEYS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && tool) selectTool(null);
  const name = targetBet(event);
  if (!(name || targetLane(event)) || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key in ARROW_KEYS) {
    nearestBet(event.target, ARROW_KEYS[event.key])?.focus();
    event.preventDefault();
  } else if (/^[1-5]$/.test(event.key)) selectChip(CHIPS[Number(event.key) - 1]);
  else if (event.key === "u") onToolButton("undo");
  else if (name && event.key in TOOL_KEYS) applyTool(TOOL_KEYS[event.key], name);
});

/** Return the bet button nearest to `current` in the direction [x, y], or null if there is none. */
function nearestBet(current, [x, y]) {
  const from = current.getBoundingClientRect();
  const scope = $("sheet").open ? $("sheet") : $("table");
  const distance = (button) => {
    const to = button.getBoundingClientRect();
    const forward = x
      ? x > 0
        ? to.left - from.right
        : from.left - to.right
      : y > 0
        ? to.top - from.bottom
        : from.top - to.bottom;
    const sideways = x
      ? Math.max(0, to.top - from.bottom, from.top - to.bottom)
      : Math.max(0, to.left - from.right, from.left - to.right);
    return forward < -3 ? Infinity : forward + 3 * sideways + Math.abs(to.left - from.left) / 1000;
  };
  const nearest = [...scope.querySelectorAll(".bet, [data-lane]")]
    .filter((button) => button !== current && button.offsetParent)
    .map((button) => ({ button, distance: distance(button) }))
    .sort((a, b) => a.distance - b.distance)[0];
  return nearest?.distance < Infinity ? nearest.button : null;
}
