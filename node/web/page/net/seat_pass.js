/** @file Proves to a server that this page has a guest's key. */

import { publicKey, sign } from "../verify/ed25519.js";
import { digest, toHex, utf8 } from "../verify/proof.js";

/** Return what is signed for a hash in the domain LINK. @param {Bytes} hash */
export const inLinkDomain = (hash) => Uint8Array.of(...utf8("bitcraps/1\x09"), ...hash);

/** @type {?Bytes} */
export let seatSeed = null;

/**
 * Prove this guest key to all servers from now on. A node serves its seated guests first.
 *
 * @param {Bytes} seed
 */
export function useSeatKey(seed) {
  seatSeed = seed;
  seatPasses.clear();
}

/** @type {Map<string, string>} By server. Signing is slow on a phone. */
const seatPasses = new Map();

/**
 * Return the guest's pass for the server at `host:port` (docs/api.md), or "" without a key.
 *
 * @param {string} address
 */
export function seatPass(address) {
  if (!seatPasses.has(address))
    seatPasses.set(address, toHex(proveSeat(digest("seat-pass", utf8(address)))));
  return seatPasses.get(address);
}

/** Return the guest's key and its signature, or nothing without a key. @param {Bytes} hash */
export const proveSeat = (hash) =>
  seatSeed
    ? Uint8Array.of(...publicKey(seatSeed), ...sign(seatSeed, inLinkDomain(hash)))
    : new Uint8Array();
