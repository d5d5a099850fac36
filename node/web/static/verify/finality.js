/**
 * @file Light client: verifies finality proofs without trusting the node that supplied them
 * (PROTOCOL 4, 5 and 9.4). Every failed check throws an Error with the reason.
 */

import { decode, encode } from "./cbor.js";
import { verify } from "./ed25519.js";
import { digest, toHex, uint64Bytes } from "./proof.js";
import { sha256 } from "./sha2.js";

const VOTE = 1;
const FINALIZE = 3;
const [SEAL, TAIL] = [1, 2];
const ACTION_TAG = 0x61; // "a"
const PROTOCOL = new TextEncoder().encode("bitcraps/1");

/** @param {Bytes} a @param {Bytes} b */
const bytesEqual = (a, b) => toHex(a) === toHex(b);
/** @param {Bytes} key */
const keyId = (key) => sha256(key).slice(0, 8);

/** @param {unknown} condition @param {string} message */
function ensure(condition, message) {
  if (!condition) throw new Error(message);
}

/**
 * Return the Merkle root implied by a leaf proof: [leaf count, leaf index, content, path].
 *
 * @param {[number, number, Bytes, Bytes[]]} leaf
 */
function merkleRoot([count, index, content, path]) {
  // JavaScript would otherwise treat an empty array as the number 0.
  ensure([count, index].every(Number.isInteger), "leaf count or index is not an integer");
  const siblings = [...path];
  let node = digest("merkle/leaf", content);
  ensure(index < count, "leaf index is outside the Merkle tree");
  for (
    let [position, width] = [index, count];
    width > 1;
    position >>= 1, width = Math.ceil(width / 2)
  ) {
    if ((position ^ 1) >= width) continue;
    ensure(siblings.length, "Merkle path is too short");
    const sibling = /** @type {Bytes} */ (siblings.shift());
    node = digest("merkle/node", position & 1 ? [...sibling, ...node] : [...node, ...sibling]);
  }
  ensure(!siblings.length, "Merkle path is too long");
  return digest("merkle/root", [...uint64Bytes(count), ...node]);
}

/**
 * Return the Merkle root of a tree whose leaves have these digests. There must be at least one.
 *
 * @param {Bytes[]} digests
 */
function rootOfDigests(digests) {
  let layer = digests;
  while (layer.length > 1)
    layer = layer.flatMap((left, i, all) =>
      i % 2 ? [] : [all[i + 1] ? digest("merkle/node", [...left, ...all[i + 1]]) : left],
    );
  return digest("merkle/root", [...uint64Bytes(digests.length), ...layer[0]]);
}

/**
 * Return the validator set of epoch 0. The table id is the hash of the descriptor.
 *
 * @param {Bytes} descriptor
 * @returns {Validators}
 */
export function genesisValidators(descriptor) {
  /** @type {[unknown, unknown, unknown, Decoded[][], number[]]} */
  const [, , , members, validators] = decode(descriptor);
  const table = digest("table", descriptor);
  const [keys, names] = [1, 3].map((field) => validators.map((slot) => members[slot][field]));
  return { table, epoch: 0, keys, names, seed: table };
}

/**
 * Verify an `epoch-step`, the proof of an epoch's last block, and return the next validators.
 *
 * A step lists only keys, so the name of a new key is "". A sole validator keeps its name, because
 * no set is ever replaced as a whole.
 *
 * @param {Validators} validators
 * @param {Bytes} step
 * @returns {Validators}
 */
export function nextValidators(validators, step) {
  const fields = decode(step);
  const [state, keys, count, path, [tail], ...votes] = fields.slice(6);
  const leaderOrder = validators.keys
    .map((key, index) => [toHex(digest("leader", [...validators.seed, ...keyId(key)])), index])
    .sort(([a], [b]) => (a < b ? -1 : 1));
  /** @type {(block: Decoded[], flag: number, receipts: Bytes) => Bytes} */
  const blockHash = ([view, height, time, parentView, parent, body], flag, receipts) =>
    digest(
      "block",
      encode([
        1,
        validators.table,
        validators.epoch,
        view,
        height,
        time,
        parentView,
        parent,
        leaderOrder[view % leaderOrder.length][1],
        flag,
        body,
        state,
        receipts,
      ]),
    );
  const seal = blockHash(fields, SEAL, merkleRoot([count, count - 1, encode(keys), path]));
  /** @type {[number, Bytes]} */
  const last = tail ? [tail[0], blockHash(tail, TAIL, seal)] : [fields[0], seal];
  verifyCertificate(validators, [...votes, FINALIZE, validators.epoch, ...last], ...last);
  /** @param {Bytes} key */
  const nameOf = (key) => validators.names[validators.keys.findIndex((k) => bytesEqual(k, key))];
  const isStillAlone = keys.length === 1 && validators.keys.length === 1;
  const names = isStillAlone
    ? validators.names
    : keys.map((/** @type {Bytes} */ key) => nameOf(key) ?? "");
  return { table: validators.table, epoch: validators.epoch + 1, keys, names, seed: seal };
}

/**
 * Verify that a certificate holds a quorum of finalize votes for the given view and block hash.
 *
 * @param {Validators} validators
 * @param {Decoded[]} certificate
 * @param {number} view
 * @param {Bytes} hash
 */
function verifyCertificate(validators, certificate, view, hash) {
  const [signers, signatures, ...statement] = certificate;
  const n = validators.keys.length;
  const quorum = n - Math.floor((n - 1) / 3);
  const vote = encode([FINALIZE, validators.epoch, view, hash]);
  ensure(bytesEqual(encode(statement), vote), "certificate is for a different statement");
  const signerIndexes = [...signers].flatMap((byte, i) =>
    [0, 1, 2, 3, 4, 5, 6, 7].filter((bit) => (byte >> bit) & 1).map((bit) => 8 * i + bit),
  );
  const isWellFormed =
    signers.length === Math.ceil(n / 8) && signerIndexes.length === signatures.length;
  ensure(isWellFormed, "signer bitmap does not match the validators or the signatures");
  ensure(
    signerIndexes.length >= quorum,
    `certificate has ${signerIndexes.length} votes; quorum is ${quorum} of ${n}`,
  );
  const context = Uint8Array.of(...PROTOCOL, VOTE, ...validators.table);
  signerIndexes.forEach((index, i) => {
    const key = validators.keys[index]; // An index out of range throws on the next line.
    const headers = Uint8Array.of(0xa2, 1, 0x27, 4, 0x48, ...keyId(key));
    const signed = encode(["Signature1", headers, context, vote]);
    ensure(verify(key, signed, signatures[i]), "invalid vote signature");
  });
}

/**
 * Verify a `final-header` against its epoch's validators, and return its height and two roots.
 *
 * The other header fields need no validation, because a quorum has signed the header.
 *
 * @param {Validators} validators
 * @param {[Bytes, Bytes[], Bytes]} proof
 */
function verifyFinality(validators, [first, path, certificate]) {
  let hash = digest("block", first);
  for (const data of path) {
    // A tail block has the hash of its seal in place of a receipts root.
    const header = decode(data);
    const ancestor = header[9] === TAIL ? header[12] : header[7];
    ensure(bytesEqual(ancestor, hash), "header does not extend the previous block");
    hash = digest("block", data);
  }
  const [kind, epoch, view, votedHash, signers, signatures] = decode(certificate);
  verifyCertificate(
    validators,
    [signers, signatures, kind, epoch, view, votedHash],
    decode(path.at(-1) ?? first)[3],
    hash,
  );
  const header = decode(first);
  return { height: header[4], body: header[10], receipts: header[12] };
}

const [RECEIPT_FIELDS, ROLL_FIELDS] = [5, 15];

/**
 * Verify a final block and return its results.
 *
 * @param {Validators} validators The validator set of the block's epoch.
 * @param {Decoded[]} block [finality proof, proofs of all leaves under the block's receipts root, the
 *   digests of all leaves of its body].
 * @param {number} expectedHeight The height of the block that was requested.
 * @returns The object {height, rolls, actions}. Each roll has its dice, its seed and each player's
 *   net win in `chips`. `actions` has the receipt codes of each action, by its `actionId`.
 */
export function readBlock(validators, [proof, leaves, digests], expectedHeight) {
  const { height, body, receipts } = verifyFinality(validators, proof);
  ensure(height === expectedHeight, `proof is for block ${height}, not ${expectedHeight}`);
  /** @param {number[]} leaf @param {number} i */
  const isInPlace = ([count, index], i) => count === leaves.length && index === i;
  ensure(leaves.every(isInPlace), "a leaf is missing or out of order");
  /** @param {unknown} item */
  const isDigest = (item) => item instanceof Uint8Array && item.length === body.length;
  ensure(digests.every(isDigest) && bytesEqual(rootOfDigests(digests), body), "wrong body");
  /** @type {[SettledRoll[], number[][]]} */
  const [rolls, codes] = [[], []];
  for (const leaf of leaves) {
    ensure(bytesEqual(merkleRoot(leaf), receipts), "leaf is not under the receipts root");
    const values = decode(leaf[2]);
    if (typeof values[0] !== "number") continue; // This leaf lists the next validators.
    if (values.length === RECEIPT_FIELDS) {
      if (values[3] === 0) codes.push([]); // Otherwise the leaf continues a long action.
      codes[codes.length - 1].push(...values[4].map((/** @type {number[]} */ [code]) => code));
    } else if (values.length === ROLL_FIELDS) {
      /** @type {SettledRoll["chips"]} */
      const chips = {};
      for (const [player, , , lost, profit, vig, rake] of values[10])
        chips[player] = (chips[player] ?? 0) + profit - rake - lost - vig;
      const seed = toHex(values[13]);
      rolls.push({ serial: values[1], number: values[2], dice: values[4], chips, seed });
    }
  }
  // The actions are the body's last leaves, and the receipts are in their order.
  /** @type {string[]} */
  const ids = digests.slice(digests.length - codes.length).map(toHex);
  return { height, rolls, actions: Object.fromEntries(ids.map((id, i) => [id, codes[i]])) };
}

/**
 * Return the digest, in hexadecimal, of the leaf that a signed action has in a block's body.
 *
 * @param {Bytes} envelope
 */
export const actionId = (envelope) => toHex(digest("merkle/leaf", [ACTION_TAG, ...envelope]));
