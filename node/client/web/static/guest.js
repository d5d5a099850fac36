/* The seat of a guest. Its key is made here and never leaves this browser: what it does is signed here, in
   the bytes of docs/protocol.md 3, and the node can only pass it on. */

import { encode } from "./cbor.js";
import { publicKey, sign } from "./ed25519.js";
import { handIn, isOwner } from "./node.js";
import { digest, fromHex, toHex } from "./proof.js";
import { sha256 } from "./sha2.js";
import { TEXT } from "./texts.js";

const PROTOCOL = new TextEncoder().encode("bitcraps/1");
const [ACTION, JOIN] = [2, 6]; // what a signature is for
const HEADER = Uint8Array.of(0xa2, 0x01, 0x27, 0x04, 0x48);
const TRIES_MAX = 3;

/** The guest's master secret: of the seat that a link brings, of the one here, else a new one.

    Behind the `#` it is never sent anywhere, and it leaves the address at once. */
function seed() {
  const kept = localStorage.getItem("seat");
  const [, brought] = /^#seat=([0-9a-f]{64})$/.exec(location.hash) ?? [];
  if (brought) {
    history.replaceState(null, "", location.pathname);
    if (!kept || kept === brought || confirm(TEXT.seat.replace)) keep(brought);
  }
  return localStorage.getItem("seat") ?? toHex(crypto.getRandomValues(new Uint8Array(32)));
}

const keep = (seat) => localStorage.setItem("seat", seat);
const seat = isOwner ? "" : seed();
const secret = isOwner ? null : fromHex(seat);
const key = secret && publicKey(secret);
/** What the node is asked with, so that it shows the table as this guest sees it. */
export const identity = key ? toHex(key) : "";

/** Return the link that brings this seat into any browser, by the door at an address. */
export const linkTo = (address) => `http://${address}/#seat=${seat}`;

/** Whether the guest has seen these links: until then they are offered beside the next step. */
export const hasLinks = () => localStorage.getItem("links") === seat;
export const giveLinks = () => localStorage.setItem("links", seat);

/** Play in this tab: two that sign with one key would use the same numbers. An older one is told. */
export function takeSeat(leave) {
  const tabs = new BroadcastChannel("seat");
  tabs.postMessage("taken");
  tabs.onmessage = leave;
}

/** Sign a payload for one purpose at one table; return the envelope (docs/protocol.md 3). */
function envelope(domain, chain, payload) {
  const header = Uint8Array.of(...HEADER, ...sha256(key).slice(0, 8));
  const about = Uint8Array.of(...PROTOCOL, domain, ...fromHex(chain));
  const signature = sign(secret, encode(["Signature1", header, about, payload]));
  return Uint8Array.of(0x84, ...encode(header), 0xa0, ...encode(payload), ...encode(signature));
}

/** Ask for a place at the table under a name; resolves to why not, if there is a reason. */
export async function join(chain, name) {
  keep(seat);
  // A guest has no vote. The keys to vote and to deal with are there because every member has some.
  const votes = publicKey(digest("guest/vote", secret));
  const member = [key, votes, digest("guest/deal", secret), name];
  const request = envelope(JOIN, chain, encode([new Uint8Array(16), member, []]));
  const [answer] = await handIn("join", request);
  return answer.error ?? answer[0]?.refused;
}

let last = 0; // the number of the last action of which this page knows

/** Sign operations as one action and hand it in; resolves to what became of each, or to {error}.

    `table` returns the newest state of the table. */
export async function submit(table, operations) {
  for (let tries = 1; ; tries++) {
    const number = Math.max(last, table().seq) + 1;
    const signed = envelope(ACTION, table().chain, encode([number, operations]));
    const [answers, isSure] = await handIn("actions", signed);
    if (answers.error) return answers;
    last = number;
    // Height 0: something else has this number, as of a tab that was left, so this will never be done.
    // After a lost answer it may be this itself.
    if (answers[0].height) return answers;
    if (!isSure) return { error: TEXT.unsure };
    if (tries === TRIES_MAX) return answers;
  }
}
