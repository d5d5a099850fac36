/** @file Verifies the node's rolls and results against the table's signatures. */

import { refreshSheet, toast } from "../../lib/dialog.js";
import { redraw } from "../../lib/dom.js";
import { game } from "../../lib/store.js";
import { verifyAccepted, verifyRoll } from "../../verify/verify.js";
import { outcomeOf } from "./calls.js";
import { HISTORY_ROLLS } from "./history.js";
import { TEXT } from "./texts.js";

export let rollValidity = new Map(); // By roll number: true, false, or null if the proof is unavailable.
let isVerifying = false;
let verifiedRedrawTimer; // Draws a new check mark if no state update does so first.
const VERIFIED_REDRAW_MS = 150;

export let receipt = null; // For the viewer's last bet.

export function setReceipt(value) {
  receipt = value;
}

/** The dice that a node has shown and whose settlement has not arrived, oldest first. */
let earlyRolls = [];

/**
 * Set `game.earlyRoll`, and report a node whose dice differ from those that were shown early.
 *
 * Early dice have no proof. They are compared with the settled roll, which `verifyRecentRolls`
 * verifies. They stay on the page if the node restarts or another node takes over.
 */
export function trackEarlyRoll() {
  const { chain, session, recentRolls, view } = game;
  // The serial number of a settled roll is verified, so it takes precedence.
  const serial = (recentRolls.at(-1) ?? view.early_roll)?.serial;
  const next = { number: game.rolls + 1, dice: view.early_roll?.dice };
  const shownAs = ({ number }) =>
    earlyRolls.find(
      (roll) =>
        roll.chain === chain &&
        roll.number === number &&
        (serial === undefined ? roll.session === session : roll.serial === serial),
    );
  if (game.rolling && next.dice && !shownAs(next))
    earlyRolls = [...earlyRolls, { ...next, chain, session, serial }].slice(-HISTORY_ROLLS);
  const differs = (roll) => roll.dice && String((shownAs(roll) ?? roll).dice) !== String(roll.dice);
  if (!game.verificationFailed && [...recentRolls, next].some(differs)) reportVerificationFailure();
  const settled = recentRolls.map(shownAs);
  earlyRolls = earlyRolls.filter((roll) => !settled.includes(roll));
  const early = shownAs(next);
  game.earlyRoll = early
    ? { ...early, outcome: outcomeOf(early.dice, game.pointNumbers, game.point) }
    : null;
}

/** Verify the unverified rolls in the history, newest first. */
export async function verifyRecentRolls() {
  if (isVerifying) return;
  isVerifying = true;
  const nextUnverified = () =>
    game.recentRolls.slice(-HISTORY_ROLLS).findLast((roll) => !rollValidity.has(roll.number));
  for (let roll = nextUnverified(); roll; roll = nextUnverified()) {
    const results = rollValidity; // The map may be replaced during the await.
    const { chain } = game;
    const { isValid } = await verifyRoll(chain, roll, game.oldestProvable);
    if (chain !== game.chain) continue; // The proof may be from the next game.
    results.set(roll.number, isValid);
    if (isValid === false) reportVerificationFailure();
    clearTimeout(verifiedRedrawTimer);
    verifiedRedrawTimer = setTimeout(redraw, VERIFIED_REDRAW_MS);
  }
  isVerifying = false;
}

function reportVerificationFailure() {
  game.verificationFailed = true;
  redraw();
  toast(TEXT.trust.failed.join(" "));
}

/**
 * Verify that the blocks named in the node's results really accepted the viewer's operations.
 *
 * Blocks up to `heightBefore` were final before the operations were sent, so they prove nothing.
 */
export async function verifyResults(chain, results, heightBefore) {
  const countByHeight = new Map();
  for (const { height, refused } of results)
    if (!refused) countByHeight.set(height, (countByHeight.get(height) ?? 0) + 1);
  for (const [height, count] of countByHeight) {
    const isAccepted =
      height > heightBefore && (await verifyAccepted(chain, height, game.myIndex, count));
    if (chain !== game.chain) return;
    if (isAccepted === false) reportVerificationFailure();
    if (receipt?.height === height) receipt.isVerified = isAccepted;
  }
  refreshSheet();
}

/** Keep only the results for which `shouldKeep(isValid)` is true. The rest are verified again. */
export function resetRollValidity(shouldKeep = (_isValid) => false) {
  rollValidity = new Map([...rollValidity].filter(([, isValid]) => shouldKeep(isValid)));
}

export const cancelVerifiedRedraw = () => clearTimeout(verifiedRedrawTimer);
