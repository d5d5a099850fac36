/**
 * @file A guest's identity key and signed requests (PROTOCOL 3).
 *
 * The key is generated in the browser and is never sent to a node. The node only forwards the
 * envelopes that are signed here. Each group gets an independent key, which all of its games share.
 * A key is never put into a URL, because browsers keep and synchronize their history even if a page
 * replaces the entry.
 */

import { addOn } from "../lib/add_on.js";
import { localStorage } from "../lib/storage.js";
import { t } from "../texts/catalog.js";
import { encode } from "../verify/cbor.js";
import { publicKey, sign } from "../verify/ed25519.js";
import { headerOf, signedBytes } from "../verify/finality.js";
import { digest, fromHex, toHex } from "../verify/proof.js";
import { viewAs } from "./live.js";
import { askOnce, sendAction, sendJoin } from "./requests.js";
import { useSeatKey } from "./seat_pass.js";
import { isAbandoned } from "./servers.js";

// Signature domains.
const ACTION = 2;
const JOIN = 6;

const IS_GUEST = 1;
const SEED_BYTES = 32;
const SIGNATURE_BYTES = 64;
const NO_PROOF = new Uint8Array(); // Only a computer proves that it holds its consensus key.
const NO_BINDING = new Uint8Array(); // Only a computer signs its consensus and dealing keys.

const randomSeed = () => crypto.getRandomValues(new Uint8Array(SEED_BYTES));

/** @type {string} The guest's master secret in hexadecimal. */
let seed;
/** @type {Bytes} The same in bytes. */
let secret;
/** @type {Bytes} Its public key. */
let key;
/** The id of the group to which the key belongs. */
export let group = "";
/** The id of the lobby or table for which the page signs. */
export let chain = "";
/** The guest's public key in hexadecimal. It selects the guest's view of the table at the node. */
export let identity = "";

/**
 * Return what this browser has stored about the group under `item`, or "".
 *
 * @param {string} item
 */
export const recall = (item) => localStorage.getItem(`${item} ${group}`) ?? "";

/**
 * Store a value about the group. "" deletes it.
 *
 * @param {string} item
 * @param {string} value
 */
export function remember(item, value) {
  if (!value) localStorage.removeItem(`${item} ${group}`);
  else if (value !== recall(item)) localStorage.setItem(`${item} ${group}`, value);
}

/**
 * Sign for this lobby or table from now on, with the group's stored key or else a new one.
 * Return true if the key has changed. The node then sends the table's state again, for that key.
 *
 * @param {{chain: string, group: string}} place
 */
export function usePlace(place) {
  const unsaved = place.group === group ? seed : "";
  ({ chain, group } = place);
  const next = recall("seat") || unsaved || toHex(randomSeed());
  if (next === seed) return false;
  seed = next;
  secret = fromHex(seed);
  key = publicKey(secret);
  identity = toHex(key);
  useSeatKey(secret);
  viewAs(identity);
  return true;
}

/**
 * Sign for the table of this game model from now on. Remember a member's name and rules.
 *
 * @param {Game} game
 */
export function useTable(game) {
  chain = game.chain;
  if (!game.isMember) return;
  addOn?.onKeyUsed();
  remember("asking", "");
  // A phone that was removed or replaced must not ask for that name's seat at the next table.
  remember("name", game.isRemoved ? "" : game.myName);
  remember("terms", JSON.stringify(game.terms));
}

/**
 * Return the rules that differ from the guest's last game, for `nodeText`.
 *
 * @param {Game} game
 */
export function changedTerms(game) {
  const previous = recall("terms"); // Not parsed, because a fallback may have sent any JSON.
  const changed = game.terms.filter((term) => !previous.includes(JSON.stringify(term)));
  return changed.map((term) => game.term_texts[term] ?? term);
}

/**
 * Return the signed envelope of a payload for one domain at this table (PROTOCOL 3).
 *
 * @param {number} domain
 * @param {Bytes} payload
 * @param {Bytes} [salt]
 */
function signEnvelope(domain, payload, salt) {
  const signature = sign(secret, signedBytes(key, domain, fromHex(chain), payload), salt);
  return envelopeOf(payload, signature);
}

/** @param {Bytes} payload @param {Bytes} signature */
const envelopeOf = (payload, signature) =>
  Uint8Array.of(0x84, ...encode(headerOf(key)), 0xa0, ...encode(payload), ...encode(signature));

/**
 * Return the most bytes that a signed action with these operations has, whatever its number.
 *
 * @param {Encodable[]} operations The operations, in protocol form.
 */
export const actionBytes = (operations) =>
  envelopeOf(encode([Number.MAX_SAFE_INTEGER, operations]), new Uint8Array(SIGNATURE_BYTES)).length;

/** @param {Bytes} envelope */
const toBase64 = (envelope) => btoa(String.fromCharCode(...envelope));

/**
 * The open join request. `subject` has all that it depends on, because signing is slow on a phone.
 *
 * @type {?{subject: string, request: SocketRequest<"join">, stop: AbortController}}
 */
let openJoin = null;

/**
 * Ask for a seat at the current lobby or table until `stopAsking`, unless the page already does.
 *
 * @param {string} name
 * @param {(reply: Api<"JoinReply">) => void} onReply
 */
export function askForSeat(name, onReply) {
  const isNewSeat = recall("restoring") !== chain;
  const subject = `${identity} ${chain} ${isNewSeat} ${name}`;
  if (subject === openJoin?.subject) return;
  stopAsking();
  remember("seat", seed);
  // Guests never vote or deal, but every member record must contain keys for both.
  const voteKey = publicKey(digest("guest/vote", secret));
  const member = [key, voteKey, digest("guest/deal", secret), name, NO_BINDING];
  const envelope = toBase64(signEnvelope(JOIN, encode([member, IS_GUEST, NO_PROOF])));
  const request = { envelope, chain, new_seat: isNewSeat };
  openJoin = { subject, request, stop: new AbortController() };
  sendJoin(request, onReply, openJoin.stop.signal);
}

/** Stop following the open join request, if there is one. */
export function stopAsking() {
  openJoin?.stop.abort();
  openJoin = null;
}

/** Take the open join request back, if there is one. */
export function withdraw() {
  if (openJoin) askOnce("join", { ...openJoin.request, withdraw: true });
  stopAsking();
}

/**
 * The actions that may have used up their sequence numbers, which a state does not show yet.
 *
 * @type {Set<{table: string, server: Server, seq: number, answeredBy?: Server}>}
 */
const actions = new Set();

/**
 * Return the lowest free sequence number, so that the next action fills the gap of a lost one.
 *
 * @param {Game} game
 */
function nextSeq({ server, view }) {
  for (const action of actions) {
    // A fallback's result may be forged.
    const isForeign = action.server !== server && action.answeredBy !== server;
    const isOver = action.answeredBy && (action.seq <= view.seq || isForeign);
    if (isOver || action.table !== chain || isAbandoned(action.server)) actions.delete(action);
  }
  const used = new Set([...actions].map((action) => action.seq));
  let seq = view.seq + 1;
  while (used.delete(seq)) seq += 1;
  return seq;
}

/**
 * Sign operations as one action and submit it. Whatever the node answers, they are not signed
 * again: a node could report a refusal falsely, and then submit every copy.
 *
 * @param {Game} game The game model from whose table the operations were built.
 * @param {Encodable[]} operations The operations, in protocol form.
 * @returns {Promise<Submitted>}
 */
export async function submit(game, operations) {
  if (chain !== game.chain) return { results: { error: t("table.status.ended.title") } };
  const action = { table: chain, server: game.server, seq: nextSeq(game) };
  // Without a salt, a node could name a used sequence number and replay the proof of an equal tap.
  const envelope = signEnvelope(ACTION, encode([action.seq, operations]), randomSeed());
  actions.add(action);
  const { results, answeredBy } = await sendAction(toBase64(envelope), chain, action.server);
  Object.assign(action, { answeredBy });
  if (!Array.isArray(results)) actions.delete(action);
  return { results, envelope, seq: action.seq };
}
