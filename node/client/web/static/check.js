/* What the page has checked itself of what the node shows: see `final.js`. */

import { ask } from "./node.js";
import { diceOf, digest, fromHex, toHex } from "./proof.js";

const worker = new Worker("/checker.js", { type: "module" });
const waiting = new Map();
let asked = 0;
const BLOCKS_KEPT = 64;

worker.onmessage = ({ data: [id, found] }) => {
  waiting.get(id)(found);
  waiting.delete(id);
};

/** Return what a quorum agreed that a block did; {wrong} if that does not hold, {error} if nobody shows it. */
async function agreed(chain, height) {
  const shown = await ask("GET", `blocks/${height}`);
  if (shown.error !== undefined) return shown;
  return new Promise((done) => {
    waiting.set(++asked, done);
    worker.postMessage([asked, chain, shown]);
  });
}

/** Say whether a block took this many operations of a player; null if nobody shows it. */
export async function checkTaken(chain, height, player, count) {
  const { error, taken } = await agreed(chain, height);
  return error === undefined ? taken?.[player] >= count : null;
}

/** Return the proof of a roll, and whether it is the one that the table agreed on and the roll as it is
    shown, with all pays: null if nobody shows the votes. {error} if nobody shows the proof.

    `newest` is the height of the table: a node has the newest blocks at hand, and no others. */
export async function checkRoll(chain, roll, newest) {
  const { serial, number } = roll;
  const { error, proof, height } = await ask("GET", `rolls/${number}?game=${serial}`);
  if (error !== undefined) return { error, isRight: null };
  const bytes = fromHex(proof);
  const block = height > newest - BLOCKS_KEPT ? await agreed(chain, height) : { error: "" };
  return { proof: bytes, isRight: block.error === undefined ? isAgreed(roll, bytes, block) : null };
}

function isAgreed(shown, proof, { rolls }) {
  const { serial, number, dice, paid } = shown;
  const roll = rolls?.find((one) => one.serial === serial && one.number === number);
  const chips = {};
  for (const one of paid) chips[one.player] = (chips[one.player] ?? 0) + one.chips;
  return (
    roll?.seed === toHex(digest("roll", proof)) &&
    String(roll.dice) === String(dice) &&
    String(diceOf(proof, shown)) === String(dice) &&
    Object.entries(chips).every(([player, won]) => (roll.chips[player] ?? 0) === won)
  );
}
