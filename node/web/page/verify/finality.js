/**
 * @file Light client: verifies finality proofs without trusting the node that supplied them
 * (PROTOCOL 4, 5 and 9.4). Every failed check throws an Error with the reason.
 */

import { sha256 } from "@noble/hashes/sha2.js";
import { decode, encode } from "./cbor.js";
import { verify } from "./ed25519.js";
import { digest, toHex, uint64Bytes } from "./proof.js";

const VOTE = 1;
const [NOTARIZE, FINALIZE] = [1, 3];
const [SEAL, TAIL] = [1, 2];
const ACTION_TAG = 0x61; // "a"
const ENVELOPE_PAYLOAD = [16, -66]; // Between the headers and the signature (PROTOCOL 3).
const PROTOCOL = new TextEncoder().encode("bitcraps/1");

/** @param {Bytes} a @param {Bytes} b */
const bytesEqual = (a, b) => toHex(a) === toHex(b);
/** @param {Bytes} key */
const keyId = (key) => sha256(key).slice(0, 8);

/** Return the protected header of this key's envelopes. @param {Bytes} key */
export const headerOf = (key) => Uint8Array.of(0xa2, 1, 0x27, 4, 0x48, ...keyId(key));

/**
 * Return what a key signs for a payload in one domain at a table (PROTOCOL 3).
 *
 * @param {Bytes} key
 * @param {number} domain
 * @param {Bytes} table
 * @param {Bytes} payload
 */
export const signedBytes = (key, domain, table, payload) =>
  encode(["Signature1", headerOf(key), Uint8Array.of(...PROTOCOL, domain, ...table), payload]);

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
 * Return the validator set of epoch 0. The table id is the hash of the descriptor.
 *
 * @param {Bytes} descriptor
 * @returns {Validators}
 */
export function genesisValidators(descriptor) {
  /** @type {[unknown, unknown, unknown, Decoded[][], number[]]} */
  const [, , , members, validators] = decode(descriptor);
  const table = digest("table", descriptor);
  const [keys, names] = [1, 3].map((field) => validators.map((index) => members[index][field]));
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
 * @param {number} [kind] Another kind of vote to require.
 */
function verifyCertificate(validators, certificate, view, hash, kind = FINALIZE) {
  const [signers, signatures, ...statement] = certificate;
  const n = validators.keys.length;
  const quorum = n - Math.floor((n - 1) / 3);
  const vote = encode([kind, validators.epoch, view, hash]);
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
  signerIndexes.forEach((index, i) => {
    const key = validators.keys[index]; // An index out of range throws on the next line.
    const signed = signedBytes(key, VOTE, validators.table, vote);
    ensure(verify(key, signed, signatures[i]), "invalid vote signature");
  });
}

/**
 * Verify a `final-header` against its epoch's validators, and return its height and roots.
 *
 * The other header fields need no validation, because a quorum has signed the header.
 *
 * @param {Validators} validators
 * @param {Bytes} finality
 * @param {TableOrigin} [origin] Where the game has left the validators' table, if it has.
 */
function verifyFinality(validators, finality, origin) {
  const [first, path, certificate] = decode(finality);
  let hash = digest("block", first);
  for (const data of path) {
    // A tail block has the hash of its seal in place of a receipts root.
    const header = decode(data);
    const ancestor = header[9] === TAIL ? header[12] : header[7];
    ensure(bytesEqual(ancestor, hash), "header does not extend the previous block");
    hash = digest("block", data);
  }
  const [, , lastEpoch, lastView] = decode(path.at(-1) ?? first);
  const [kind, epoch, view, votedHash, signers, signatures] = decode(certificate);
  // The block from which a game has continued counts even if it is only notarized.
  const isOrigin = origin && bytesEqual(hash, origin.block);
  verifyCertificate(
    validators,
    [signers, signatures, kind, epoch, view, votedHash],
    lastView,
    hash,
    isOrigin && kind === NOTARIZE ? NOTARIZE : FINALIZE,
  );
  const isCarried = !origin || isOrigin || (lastEpoch - origin.epoch || lastView - origin.view) < 0;
  ensure(isCarried, "block was not carried to the next table");
  const header = decode(first);
  return { height: header[4], body: header[10], state: header[11], receipts: header[12] };
}

const [RECEIPT_FIELDS, SUMMARY_FIELDS] = [5, 4];
const [MEMBERS, ACCOUNTS] = [1, 2]; // Among the inputs of the state root.
const [HISTORY_FIELD, HISTORY_ENTRIES, ENTRY_BYTES] = [7, 16, 32]; // Of an account.
const DIGEST_BYTES = 32;

/**
 * Verify that a leaf is under a root, and return its decoded content.
 *
 * @param {Decoded} leaf
 * @param {Bytes} root
 */
function readLeaf(leaf, root) {
  ensure(bytesEqual(merkleRoot(leaf), root), "leaf is not under its root");
  return decode(leaf[2]);
}

/** @param {Bytes[]} roots @param {Bytes} state */
function verifyStateRoots(roots, state) {
  const areDigests = roots.every(
    (root) => root instanceof Uint8Array && root.length === DIGEST_BYTES,
  );
  const joined = roots.flatMap((root) => [...root]);
  ensure(areDigests && bytesEqual(digest("state", joined), state), "wrong state roots");
}

/**
 * Verify that a `page-member-proof` shows this identity key, in hexadecimal, in this slot.
 *
 * @param {Validators} validators Those of the proof's epoch, as for the functions below.
 * @param {Decoded[]} proof
 * @param {{slot: number, identity: string}} seat
 */
export function verifyMember(validators, [finality, roots, leaf], { slot, identity }) {
  verifyStateRoots(roots, verifyFinality(validators, finality).state);
  const [key] = readLeaf(leaf, roots[MEMBERS]);
  ensure(leaf[1] === slot && toHex(key) === identity, "the seat belongs to another key");
}

/**
 * Verify a `page-action-proof`, and return the receipt code of each of the action's operations.
 *
 * @param {Validators} validators
 * @param {Decoded[]} proof
 * @param {{slot: number, height: number, envelope: Bytes}} action `slot` must be the signer's.
 */
export function readAction(validators, [finality, count, index, path, leaves], action) {
  const { height, body, receipts } = verifyFinality(validators, finality);
  ensure(height === action.height, `proof is for block ${height}, not ${action.height}`);
  const content = Uint8Array.of(ACTION_TAG, ...action.envelope);
  ensure(bytesEqual(merkleRoot([count, index, content, path]), body), "action is not in the block");
  const [seq] = decode(decode(action.envelope.slice(...ENVELOPE_PAYLOAD)));
  /** @type {number[]} */
  const codes = [];
  for (const leaf of leaves) {
    const values = readLeaf(leaf, receipts);
    const isOwn =
      values.length === RECEIPT_FIELDS && values[0] === action.slot && values[1] === seq;
    ensure(isOwn && values[3] === codes.length, "receipt belongs to another operation");
    codes.push(...values[4].map((/** @type {number[]} */ [code]) => code));
  }
  return codes;
}

/**
 * Verify the leaf of an account, and return [serial, number, won, lost] of its recent rolls.
 *
 * @param {Decoded} leaf
 * @param {Bytes} root
 * @param {number} slot
 */
function readHistory(leaf, root, slot) {
  const history = new DataView(readLeaf(leaf, root)[HISTORY_FIELD].buffer);
  if (slot >= leaf[0]) return []; // The player joined later.
  ensure(leaf[1] === slot, "account belongs to another player");
  return Array.from({ length: history.byteLength / ENTRY_BYTES }, (_, entry) =>
    [0, 8, 16, 24].map((offset) => Number(history.getBigUint64(entry * ENTRY_BYTES + offset))),
  );
}

/**
 * Verify a `page-rolls-proof`, and return its rolls with one player's net win on each.
 *
 * @param {Validators} validators
 * @param {Decoded[]} proof
 * @param {{slot: number, account: Bytes}} player A negative slot needs no account, and wins 0.
 * @param {TableOrigin} [origin] Where the game has left the validators' table, if it has.
 * @returns {SettledRoll[]}
 */
export function readRolls(validators, [finality, roots, leaves], { slot, account }, origin) {
  const { state, receipts } = verifyFinality(validators, finality, origin);
  verifyStateRoots(roots, state);
  const history = slot < 0 ? [] : readHistory(decode(account), roots[ACCOUNTS], slot);
  // Only rolls of other sessions in the same block can have pushed a roll out of the history.
  const isComplete = new Set(history.map(([serial]) => serial)).size < HISTORY_ENTRIES;
  return leaves.map((/** @type {Decoded} */ leaf) => {
    const values = readLeaf(leaf, receipts);
    const [serial, number, dice, seed] = values;
    ensure(values.length === SUMMARY_FIELDS && Array.isArray(dice), "leaf is not a roll summary");
    const entry = history.find((played) => played[0] === serial && played[1] === number);
    const chips = entry ? entry[2] - entry[3] : isComplete ? 0 : null;
    return { serial, number, dice, seed: toHex(seed), chips };
  });
}
