/** @file Worker that verifies final blocks. Signature checks are too slow for the UI thread. */

import { decode } from "./cbor.js";
import {
  genesisValidators,
  nextValidators,
  readAction,
  readRolls,
  verifyMember,
} from "./finality.js";
import { verifyOrigin } from "./lineage.js";
import { fromHex, toHex } from "./proof.js";

/** @type {Validators[]} The verified validator set of each epoch of one table. */
let epochs = [];
let provenSeat = ""; // The slot and key that a proof has shown to belong together at that table.

const [EPOCH_FIELD, HEIGHT_FIELD] = [2, 4]; // Of a header.

/** @param {Decoded[]} proof */
const provedHeader = ([finality]) => decode(decode(finality)[0]);

/**
 * Return [the validators of its epoch if they are known, its fields] for a proof in hexadecimal.
 *
 * @param {string} text
 * @param {Validators[]} [known] The epochs of the proof's table.
 * @returns {[Validators | undefined, Decoded[]]}
 */
function open(text, known = epochs) {
  const proof = decode(fromHex(text));
  return [known[provedHeader(proof)[EPOCH_FIELD]], proof];
}

/**
 * Verify a claim. The root of trust is `chain`, the table id: the descriptor's hash.
 *
 * @param {Viewer} viewer
 * @param {Claim} claim
 * @param {Partial<Api<"SeatProof">>} seatProof
 * @returns {Verdict}
 */
function check({ chain, descriptor, slot, identity }, claim, { epoch_steps: steps = [], member }) {
  if (!epochs.length || toHex(epochs[0].table) !== chain) {
    const genesis = genesisValidators(fromHex(descriptor));
    if (toHex(genesis.table) !== chain) throw new Error("the descriptor belongs to another table");
    epochs = [genesis];
    provenSeat = "";
  }
  while (epochs.length <= steps.length)
    epochs.push(nextValidators(epochs[epochs.length - 1], fromHex(steps[epochs.length - 1])));
  if ("epoch" in claim) {
    const { epoch, names } = epochs[epochs.length - 1];
    return { newestSet: { epoch, names }, needsSeatProof: epoch < claim.epoch };
  }
  if (!Number.isInteger(slot)) throw new Error("the slot is not an integer");
  if (identity && slot >= 0 && provenSeat !== `${slot} ${identity}`) {
    const [signers, proof] = member ? open(member) : [];
    if (!signers || !proof) return { needsSeatProof: true };
    verifyMember(signers, proof, { slot, identity });
    provenSeat = `${slot} ${identity}`;
  }
  const earlier =
    "origin" in claim && claim.origin ? verifyOrigin(fromHex(descriptor), claim.origin) : undefined;
  const [validators, proof] = open(claim.proof, earlier === null ? [] : earlier?.epochs);
  if (!validators) return { needsSeatProof: true };
  if ("envelope" in claim) return { codes: readAction(validators, proof, { ...claim, slot }) };
  const house = validators.keys.length === 1 ? validators.names[0] : null;
  const player = { slot, account: fromHex(claim.account) };
  const rolls = readRolls(validators, proof, player, earlier?.origin);
  return { rolls, house, height: provedHeader(proof)[HEIGHT_FIELD] };
}

self.onmessage = ({ data: [id, viewer, claim, seatProof] }) => {
  try {
    postMessage([id, check(viewer, claim, seatProof)]);
  } catch (/** @type {Decoded} */ error) {
    postMessage([id, { invalid: error.message }]);
  }
};
