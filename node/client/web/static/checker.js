/* Checks final blocks beside the page: a signature takes longer than a picture may wait. */

import { decode } from "./cbor.js";
import { foundersOf, nextVoters, readBlock } from "./final.js";
import { fromHex, toHex } from "./proof.js";

const epochs = [];

/** `chain` is the table's id, by which the player knows it: the terms have to be those it is the hash of. */
function check(chain, { terms, steps, block }) {
  if (!epochs.length) {
    const founders = foundersOf(fromHex(terms));
    if (toHex(founders.table) !== chain) throw new Error("these are the terms of another table");
    epochs.push(founders);
  }
  while (epochs.length <= steps.length)
    epochs.push(nextVoters(epochs.at(-1), fromHex(steps[epochs.length - 1])));
  const shown = decode(fromHex(block));
  return readBlock(epochs[decode(shown[0][0])[2]], shown);
}

onmessage = ({ data: [id, chain, shown] }) => {
  try {
    postMessage([id, check(chain, shown)]);
  } catch (error) {
    postMessage([id, { wrong: error.message }]);
  }
};
