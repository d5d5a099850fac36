/**
 * @file A guest's identity key and signed requests (docs/protocol.md 3).
 *
 * The key is generated in the browser and is never sent to a node. The node only forwards the
 * envelopes that are signed here. Each group gets an independent key, which all of its games share.
 * A key is never put into a URL, because browsers keep and synchronize their history even if a page
 * replaces the entry.
 */

import { TEXT } from "../screens/table/texts.js";
import { encode } from "../verify/cbor.js";
import { publicKey, sign } from "../verify/ed25519.js";
import { digest, fromHex, toHex } from "../verify/proof.js";
import { sha256 } from "../verify/sha2.js";
import { hasFailedOver, postSigned, request, requestTable, retryDelay } from "./api.js";
import { fill } from "./format.js";
import { useSeatKey } from "./link.js";
import { rememberLink } from "./site.js";
import { localStorage } from "./storage.js";

const PROTOCOL = new TextEncoder().encode("bitcraps/1");
const [ACTION, JOIN] = [2, 6]; // Signature domains.
const HEADER = Uint8Array.of(0xa2, 0x01, 0x27, 0x04, 0x48);
const ATTEMPTS_MAX = 3;

const SEED_BYTES = 32;
let seed, secret, key; // The guest's master secret in hexadecimal and in bytes, and its public key.
/** The id of the group to which the key belongs. */
export let group = "";
let chain = ""; // The id of the table for which the page signs.
/** The guest's public key in hexadecimal. It selects the guest's view of the table at the node. */
export let identity = "";

const saveSeed = (seed) => localStorage.setItem(`seat ${group}`, seed);

/**
 * Ask the server for the group's id, and load or create the key for that group.
 *
 * @param {(message: string) => void} onError Called with the node's message, or "", before each retry.
 */
export async function loadSeat(onError) {
  for (;;) {
    const reply = await requestTable();
    ({ chain, group } = reply);
    if (group) break;
    onError(reply.error);
    await retryDelay();
  }
  const stored = localStorage.getItem(`seat ${group}`);
  useSeed(stored ?? toHex(crypto.getRandomValues(new Uint8Array(SEED_BYTES))));
}

/** Sign for the table of this game model from now on, and remember the rules of a member's game. */
export function useTable(game) {
  chain = game.chain;
  if (game.isMember) rememberLink();
  const terms = JSON.stringify(game.terms);
  if (game.isMember && isApproved(game) && localStorage.getItem(`terms ${group}`) !== terms)
    localStorage.setItem(`terms ${group}`, terms);
}

/** Return the rules that differ from the guest's last game, or null if that game is unknown. */
export function changedTerms(game) {
  const previous = JSON.parse(localStorage.getItem(`terms ${group}`));
  return previous && game.terms.filter((term) => !previous.includes(term));
}

function useSeed(value) {
  seed = value;
  secret = fromHex(seed);
  key = publicKey(secret);
  identity = toHex(key);
  useSeatKey(secret);
}

/** Return the code that restores this seat in any browser. */
export const rejoinCode = () => seed;

/** Switch to the seat of a rejoin code. Resolves to an error message, or "". */
export async function restoreSeat(code) {
  const restored = code.replace(/\s/g, "").toLowerCase();
  if (toHex(fromHex(restored)) !== restored || restored.length !== 2 * SEED_BYTES)
    return TEXT.seat.unknownCode;
  const { view, error } = await request("GET", `table?as=${toHex(publicKey(fromHex(restored)))}`);
  if (!view) return error || TEXT.blocked.disconnected;
  // Otherwise a code from another group would become the key for this one too.
  if (view.me < 0 && !view.returning_name) return TEXT.seat.unknownCode;
  saveSeed(restored);
  useSeed(restored);
  return "";
}

/** Return true if the guest has viewed the rejoin code. Until then, the page offers it. */
export const hasSeenRejoinCode = () => localStorage.getItem(`code seen ${group}`) === identity;
export const markRejoinCodeSeen = () => localStorage.setItem(`code seen ${group}`, identity);

/** Return the signed envelope of a payload for one domain at this table (docs/protocol.md 3). */
function signEnvelope(domain, payload) {
  const header = Uint8Array.of(...HEADER, ...sha256(key).slice(0, 8));
  const context = Uint8Array.of(...PROTOCOL, domain, ...fromHex(chain));
  const signature = sign(secret, encode(["Signature1", header, context, payload]));
  return Uint8Array.of(0x84, ...encode(header), 0xa0, ...encode(payload), ...encode(signature));
}

/**
 * Send a join request, and repeat it until `isMember` returns true. The node forgets the request if
 * it restarts, and submits it only when the table has room for another one.
 *
 * @param {boolean} restores Ask for the seat of the guest who has this name.
 * @returns {Promise<string>} The reason if the request is refused, otherwise "".
 */
export async function join(name, isMember, restores) {
  saveSeed(seed);
  // Guests never vote or deal, but every member record must contain keys for both.
  const voteKey = publicKey(digest("guest/vote", secret));
  const member = [key, voteKey, digest("guest/deal", secret), name];
  const payload = encode([new Uint8Array(16), member, [], 0]);
  let signedFor, envelope;
  while (!isMember()) {
    if (signedFor !== chain) [signedFor, envelope] = [chain, signEnvelope(JOIN, payload)];
    const [reply] = await postSigned(restores ? "join?restore=1" : "join", envelope);
    const refusal = reply.error ?? reply[0].refused;
    if (refusal && signedFor === chain) return refusal;
    await retryDelay();
  }
  return "";
}

const approvedFallbacks = new Set();
const fallbackId = ({ server, host }) => `${server.url} ${host}`;

/** Return true if a game model comes from the original server or from an approved fallback. */
export const isApproved = (game) => !game.server.url || approvedFallbacks.has(fallbackId(game));

/**
 * Like `isApproved`, but first ask the guest if necessary. An approval lasts until the page closes.
 *
 * A server supplies the bet kinds and limits, so it decides what a tap signs, and any member can
 * announce one. The member's name comes from the original server.
 */
export function askApproval(game) {
  if (!isApproved(game) && confirm(fill(TEXT.seat.approveFallback, { name: game.host })))
    approvedFallbacks.add(fallbackId(game));
  return isApproved(game);
}

// By server, [table id, sequence number] of the last action with a result. A fallback's may be
// forged.
const lastSeqs = new WeakMap();

/**
 * Sign operations as one action and submit it.
 *
 * @param {function(): object} currentGame Returns the latest game model.
 * @param {Array} operations The operations, in protocol form.
 * @returns {Promise<Array|{error: string}>} One result per operation, or an error.
 */
export async function submit(currentGame, operations) {
  const table = chain;
  for (let attempt = 1; ; attempt++) {
    const game = currentGame();
    if (chain !== table) return { error: TEXT.status.ended[0] };
    // The page may have failed over while the operations were queued.
    if (!askApproval(game)) return { error: TEXT.seat.notApproved };
    const { server, seq: finalSeq } = game;
    const [lastTable, lastSeq] = lastSeqs.get(server) ?? [];
    const seq = Math.max(lastTable === table ? lastSeq : 0, finalSeq) + 1;
    const envelope = signEnvelope(ACTION, encode([seq, operations]));
    const [results, isFirstAttempt] = await postSigned("actions", envelope, server);
    // A node that is behind can refuse an action that an earlier attempt has delivered.
    if (!results || (results.error && !isFirstAttempt)) return { error: TEXT.outcomeUnknown };
    if (results.error) return results;
    lastSeqs.set(server, [table, seq]);
    // Height 0 means that the sequence number is already used, for example by a closed tab. If an
    // earlier response was lost, this same action may have used it, so it is not signed again.
    if (results[0].height) return results;
    if (!isFirstAttempt) return { error: TEXT.outcomeUnknown };
    // A fallback could give this answer falsely, and then submit every signed copy.
    if (attempt === ATTEMPTS_MAX || server.url || hasFailedOver()) return results;
  }
}
