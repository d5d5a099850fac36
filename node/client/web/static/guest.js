/**
 * @file A guest's identity key and signed requests (docs/protocol.md 3).
 *
 * The key is generated in the browser and is never sent to a node. The node only forwards the
 * envelopes that are signed here.
 */

import { isOwner, postSigned } from "./api.js";
import { encode } from "./cbor.js";
import { publicKey, sign } from "./ed25519.js";
import { digest, fromHex, toHex } from "./proof.js";
import { sha256 } from "./sha2.js";
import { TEXT } from "./texts.js";

const PROTOCOL = new TextEncoder().encode("bitcraps/1");
const [ACTION, JOIN] = [2, 6]; // Signature domains.
const HEADER = Uint8Array.of(0xa2, 0x01, 0x27, 0x04, 0x48);
const ATTEMPTS_MAX = 3;

/**
 * Return the guest's master secret in hexadecimal: from a rejoin link, from local storage, or new.
 *
 * A rejoin link has the secret in its fragment, which browsers do not send to the server. The
 * fragment is removed from the address bar immediately.
 */
function loadSeed() {
  const stored = localStorage.getItem("seat");
  const [, fromLink] = /^#seat=([0-9a-f]{64})$/.exec(location.hash) ?? [];
  if (fromLink) {
    history.replaceState(null, "", location.pathname);
    if (!stored || stored === fromLink || confirm(TEXT.seat.confirmReplace)) saveSeed(fromLink);
  }
  return localStorage.getItem("seat") ?? toHex(crypto.getRandomValues(new Uint8Array(32)));
}

const saveSeed = (seed) => localStorage.setItem("seat", seed);
const seed = isOwner ? "" : loadSeed();
const secret = isOwner ? null : fromHex(seed);
const key = secret && publicKey(secret);
/** The guest's public key in hexadecimal. It selects the guest's view of the table at the node. */
export const identity = key ? toHex(key) : "";

/** Return the link that restores this seat in any browser, via the guest server at `address`. */
export const rejoinLink = (address) => `http://${address}/#seat=${seed}`;

/** Return true if the guest has viewed the rejoin links. Until then, the page offers them. */
export const hasSeenRejoinLinks = () => localStorage.getItem("links") === seed;
export const markRejoinLinksSeen = () => localStorage.setItem("links", seed);

/**
 * Make this the active tab, and call `onReplaced` when a newer tab takes over. Two tabs that sign
 * with one key would reuse sequence numbers.
 */
export function claimSeat(onReplaced) {
  const tabs = new BroadcastChannel("seat");
  tabs.postMessage("taken");
  tabs.onmessage = onReplaced;
}

/** Return the signed envelope of a payload for one domain and table (docs/protocol.md 3). */
function signEnvelope(domain, chain, payload) {
  const header = Uint8Array.of(...HEADER, ...sha256(key).slice(0, 8));
  const context = Uint8Array.of(...PROTOCOL, domain, ...fromHex(chain));
  const signature = sign(secret, encode(["Signature1", header, context, payload]));
  return Uint8Array.of(0x84, ...encode(header), 0xa0, ...encode(payload), ...encode(signature));
}

/** Send a join request. Resolves to the reason if it is refused, otherwise to a falsy value. */
export async function join(chain, name) {
  saveSeed(seed);
  // Guests never vote or deal, but every member record must contain keys for both.
  const voteKey = publicKey(digest("guest/vote", secret));
  const member = [key, voteKey, digest("guest/deal", secret), name];
  const request = signEnvelope(JOIN, chain, encode([new Uint8Array(16), member, []]));
  const [reply] = await postSigned("join", request);
  return reply.error ?? reply[0]?.refused;
}

let lastSeq = 0; // The sequence number of the last action for which this page got a result.

/**
 * Sign operations as one action and submit it.
 *
 * @param {function(): object} currentGame Returns the latest game model.
 * @param {Array} operations The operations, in protocol form.
 * @returns {Promise<Array|{error: string}>} One result per operation, or an error.
 */
export async function submit(currentGame, operations) {
  for (let attempt = 1; ; attempt++) {
    const seq = Math.max(lastSeq, currentGame().seq) + 1;
    const envelope = signEnvelope(ACTION, currentGame().chain, encode([seq, operations]));
    const [results, isFirstAttempt] = await postSigned("actions", envelope);
    if (results.error) return results;
    lastSeq = seq;
    // Height 0 means that the sequence number is already used, for example by a closed tab. If an
    // earlier response was lost, this same action may have used it, so it is not signed again.
    if (results[0].height) return results;
    if (!isFirstAttempt) return { error: TEXT.outcomeUnknown };
    if (attempt === ATTEMPTS_MAX) return results;
  }
}
