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
import { hasFailedOver, postJoin, postSigned, requestTable, retryDelay } from "./api.js";
import { fill } from "./format.js";
import { useSeatKey } from "./link.js";
import { rememberLink } from "./site.js";
import { localStorage } from "./storage.js";

const PROTOCOL = new TextEncoder().encode("bitcraps/1");
const [ACTION, JOIN] = [2, 6]; // Signature domains.
const HEADER = Uint8Array.of(0xa2, 0x01, 0x27, 0x04, 0x48);
const IS_GUEST = 1;
const ATTEMPTS_MAX = 3;

const SEED_BYTES = 32;
let seed, secret, key; // The guest's master secret in hexadecimal and in bytes, and its public key.
/** The id of the group to which the key belongs. */
export let group = "";
/** The id of the lobby or table for which the page signs. */
export let chain = "";
/** The guest's public key in hexadecimal. It selects the guest's view of the table at the node. */
export let identity = "";

/** Return what this browser has stored about the group under `item`, or "". */
export const recall = (item) => localStorage.getItem(`${item} ${group}`) ?? "";

/** Store a value about the group. "" deletes it. */
export function remember(item, value) {
  if (!value) localStorage.removeItem(`${item} ${group}`);
  else if (value !== recall(item)) localStorage.setItem(`${item} ${group}`, value);
}

/** Sign for this lobby or table from now on, with the group's stored key or else a new one. */
export function usePlace(place) {
  const unsaved = place.group === group ? seed : "";
  ({ chain, group } = place);
  const next =
    recall("seat") || unsaved || toHex(crypto.getRandomValues(new Uint8Array(SEED_BYTES)));
  if (next === seed) return;
  seed = next;
  secret = fromHex(seed);
  key = publicKey(secret);
  identity = toHex(key);
  useSeatKey(secret);
}

/**
 * Ask the server for the group's id, and load or create the key for that group.
 *
 * @param {(message: string) => void} onError Called with the node's message, or "", before each retry.
 */
export async function loadSeat(onError) {
  for (;;) {
    const reply = await requestTable();
    if (reply.group) return usePlace(reply);
    onError(reply.error);
    await retryDelay();
  }
}

/** Sign for the table of this game model from now on. Remember a member's name and rules. */
export function useTable(game) {
  chain = game.chain;
  if (!game.isMember) return;
  rememberLink();
  if (!isApproved(game)) return;
  remember("asking", "");
  // A phone that was removed or replaced must not ask for that name's seat at the next table.
  remember("name", game.isRemoved ? "" : game.myName);
  remember("terms", JSON.stringify(game.terms));
}

/** Return the rules that differ from the guest's last game. */
export function changedTerms(game) {
  const previous = JSON.parse(recall("terms") || "[]");
  return game.terms.filter((term) => !previous.includes(term));
}

/** Return the signed envelope of a payload for one domain at this table (docs/protocol.md 3). */
function signEnvelope(domain, payload) {
  const header = Uint8Array.of(...HEADER, ...sha256(key).slice(0, 8));
  const context = Uint8Array.of(...PROTOCOL, domain, ...fromHex(chain));
  const signature = sign(secret, encode(["Signature1", header, context, payload]));
  return Uint8Array.of(0x84, ...encode(header), 0xa0, ...encode(payload), ...encode(signature));
}

let lastJoin = {}; // Signing is slow on a phone, and a request is repeated every second.

/** Send a join request once, or withdraw it. Resolves to a `JoinReply` or to {error}. */
export function join(name, withdraw = false) {
  remember("seat", seed);
  const signedFor = `${seed} ${chain} ${name}`;
  if (lastJoin.signedFor !== signedFor) {
    // Guests never vote or deal, but every member record must contain keys for both.
    const voteKey = publicKey(digest("guest/vote", secret));
    const member = [key, voteKey, digest("guest/deal", secret), name];
    lastJoin = { signedFor, envelope: signEnvelope(JOIN, encode([member, IS_GUEST])) };
  }
  return postJoin(lastJoin.envelope, { chain, withdraw });
}

const approvedFallbacks = new Set();
const fallbackId = ({ server, host }) => `${server.url} ${host}`;

/** Return true if a game model comes from the original server or from an approved fallback. */
export const isApproved = (game) => !game.server.url || approvedFallbacks.has(fallbackId(game));

/**
 * Record the guest's tap that agrees to bet through a fallback. It lasts until the page closes.
 *
 * A server supplies the bet kinds and limits, so it decides what a tap signs, and any member can
 * announce one. The member's name comes from the original server.
 */
export const approve = (game) => approvedFallbacks.add(fallbackId(game));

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
    if (!isApproved(game)) return { error: fill(TEXT.seat.notApproved, game) };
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
