/** @file Verifies rolls and receipts from the node against quorum signatures (see finality.js). */

import { request } from "../lib/api.js";
import { actionId } from "./finality.js";
import { diceFromProof, digest, fromHex, toHex } from "./proof.js";

const worker = new Worker(new URL("verify_worker.js", import.meta.url), { type: "module" });
/** @type {Map<number, (result: BlockResult) => void>} By request id. */
const resolvers = new Map();
let lastRequestId = 0;

/** @param {MessageEvent<[number, BlockResult]>} event */
worker.onmessage = ({ data: [id, result] }) => {
  resolvers.get(id)?.(result);
  resolvers.delete(id);
};

/**
 * Fetch and verify the proof of a block. Resolves to {invalid} if verification fails, to {error} if
 * the proof is unavailable, or else to the result of `readBlock` with two more fields. `house` is
 * the name of the block's validator if it has only one, or null. `newestSet` is {epoch, names} of
 * the latest validators that have been proved.
 *
 * @param {string} chain
 * @param {number} height
 * @returns {Promise<BlockResult>}
 */
export async function verifyBlock(chain, height) {
  const reply = await request("GET", `blocks/${height}`);
  if (reply.error !== undefined) return { error: reply.error }; // Its other fields prove nothing.
  return new Promise((resolve) => {
    resolvers.set(++lastRequestId, resolve);
    worker.postMessage([lastRequestId, chain, height, reply]);
  });
}

/**
 * Resolve to true if a block has exactly this signed action and accepted the operations at these
 * positions in it, or to null if the block's proof is unavailable.
 *
 * @param {string} chain
 * @param {number} height
 * @param {Bytes} envelope
 * @param {number[]} positions
 */
export async function verifyAccepted(chain, height, envelope, positions) {
  const { error, actions } = await verifyBlock(chain, height);
  const codes = actions?.[actionId(envelope)];
  return error === undefined ? positions.every((position) => codes?.[position] === 0) : null;
}

/**
 * Verify that a displayed roll and its payouts match a finalized block.
 *
 * @param {string} chain The table id in hexadecimal.
 * @param {Roll} roll The roll as the node reported it.
 * @param {number} oldestProvable The height of the oldest block whose proof the server offers.
 * @returns {Promise<{isValid: ?boolean, proof?: Bytes, house?: ?string, error?: string}>}
 *   `error` replaces `proof` if that is unavailable.
 *   `isValid` is null if the roll's proof or the block's signatures are unavailable.
 *   `house` is a name if one validator made the roll alone.
 */
export async function verifyRoll(chain, roll, oldestProvable) {
  const { serial, number } = roll;
  const { error, proof, height } = await request("GET", `rolls/${number}?session=${serial}`);
  if (error !== undefined) return { error, isValid: null };
  const bytes = fromHex(proof);
  const block = height >= oldestProvable ? await verifyBlock(chain, height) : { error: "" };
  return {
    proof: bytes,
    house: block.house,
    isValid: block.error === undefined ? matchesBlock(roll, bytes, block) : null,
  };
}

/**
 * Return true if a verified block has the same seed, dice and net payouts as the reported roll.
 *
 * @param {Roll} reported
 * @param {Bytes} proof
 * @param {BlockResult} block
 */
function matchesBlock(reported, proof, { rolls }) {
  const { serial, number, dice, payouts } = reported;
  const roll = rolls?.find((settled) => settled.serial === serial && settled.number === number);
  /** @type {SettledRoll["chips"]} */
  const chips = {};
  for (const payout of payouts) chips[payout.player] = (chips[payout.player] ?? 0) + payout.chips;
  // The comparisons below would take "1" for 1, but the page would show the dice 1 and "1" as 11.
  const numbers = [...dice, ...payouts.flatMap((payout) => [payout.player, payout.chips])];
  return (
    numbers.every(Number.isSafeInteger) &&
    roll?.seed === toHex(digest("roll", proof)) &&
    String(roll.dice) === String(dice) &&
    String(diceFromProof(proof, reported)) === String(dice) &&
    Object.keys({ ...chips, ...roll.chips }).every(
      (player) => (roll.chips[player] ?? 0) === (chips[player] ?? 0),
    )
  );
}
