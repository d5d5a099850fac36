/**
 * @file Ed25519 (RFC 8032) with the same acceptance rules as the node (PROTOCOL 3).
 *
 * Web Crypto is unavailable over plain HTTP, so noble does the arithmetic. Its own `sign` takes no
 * salt, and its own `verify` multiplies by the cofactor, which accepts more than libsodium does.
 */

import { ed25519 } from "@noble/curves/ed25519.js";
import { bytesToNumberLE, concatBytes, equalBytes } from "@noble/curves/utils.js";
import { sha512 } from "@noble/hashes/sha2.js";

const { Point } = ed25519;
const { BASE, Fn } = Point;
// The default window of 6 bits doubles the wait for the first key, and a phone signs only its taps.
BASE.precompute(3);

/** @param {...Uint8Array} parts */
const hashToScalar = (...parts) => Fn.create(bytesToNumberLE(sha512(concatBytes(...parts))));

/**
 * Return the 32-byte public key of a 32-byte seed.
 *
 * @param {Bytes} seed
 * @returns {Bytes}
 */
export const publicKey = (seed) => ed25519.getPublicKey(seed);

/**
 * Return the 64-byte signature of a message.
 *
 * @param {Bytes} seed
 * @param {Bytes} message
 * @param {Bytes} [salt] Random bytes for the nonce, with which each signature is a different one.
 * @returns {Bytes}
 */
export function sign(seed, message, salt = new Uint8Array()) {
  const { scalar, prefix, pointBytes: key } = ed25519.utils.getExtendedPublicKey(seed);
  const nonce = hashToScalar(prefix, salt, message);
  const commitment = BASE.multiply(nonce).toBytes();
  const response = Fn.create(nonce + hashToScalar(commitment, key, message) * scalar);
  return concatBytes(commitment, Fn.toBytes(response));
}

/** Return null if the encoding is invalid or not canonical. @param {Bytes} bytes */
function decodePoint(bytes) {
  try {
    return Point.fromBytes(bytes);
  } catch {
    return null;
  }
}

/**
 * Return true if the signature is valid. Cofactorless; low-order points are rejected.
 *
 * @param {Bytes} key
 * @param {Bytes} message
 * @param {Bytes} signature
 */
export function verify(key, message, signature) {
  const point = decodePoint(key);
  if (point === null || point.isSmallOrder() || signature.length !== 64) return false;
  const commitment = signature.subarray(0, 32);
  const response = bytesToNumberLE(signature.subarray(32));
  if (!Fn.isValid(response)) return false;
  const challenge = hashToScalar(commitment, key, message);
  // "Unsafe" means that the time depends on the scalar. Both scalars are public.
  const expected = BASE.multiplyUnsafe(response).subtract(point.multiplyUnsafe(challenge));
  return !expected.isSmallOrder() && equalBytes(expected.toBytes(), commitment);
}
