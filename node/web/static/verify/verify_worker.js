/** @file Worker that verifies final blocks. Signature checks are too slow for the UI thread. */

import { decode } from "./cbor.js";
import { genesisValidators, nextValidators, readBlock } from "./finality.js";
import { fromHex, toHex } from "./proof.js";

/** @type {Validators[]} The verified validator set of each epoch of one table. */
let epochs = [];

/**
 * Verify a `BlockReply`. The root of trust is `chain`, the table id: the descriptor's hash.
 *
 * @param {string} chain
 * @param {number} height
 * @param {Api<"BlockReply">} reply
 * @returns {VerifiedBlock}
 */
function verifyBlock(chain, height, { descriptor, epoch_steps: steps, block }) {
  if (!epochs.length || toHex(epochs[0].table) !== chain) {
    const genesis = genesisValidators(fromHex(descriptor));
    if (toHex(genesis.table) !== chain) throw new Error("the descriptor belongs to another table");
    epochs = [genesis];
  }
  while (epochs.length <= steps.length)
    epochs.push(nextValidators(epochs[epochs.length - 1], fromHex(steps[epochs.length - 1])));
  const proof = decode(fromHex(block));
  const validators = epochs[decode(proof[0][0])[2]];
  const { epoch, names } = epochs[epochs.length - 1];
  const house = validators.keys.length === 1 ? validators.names[0] : null;
  return { ...readBlock(validators, proof, height), house, newestSet: { epoch, names } };
}

self.onmessage = ({ data: [id, chain, height, reply] }) => {
  try {
    postMessage([id, verifyBlock(chain, height, reply)]);
  } catch (/** @type {Decoded} */ error) {
    postMessage([id, { invalid: error.message }]);
  }
};
