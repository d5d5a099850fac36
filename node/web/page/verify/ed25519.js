/**
 * @file Ed25519 (RFC 8032) with the same acceptance rules as the node (PROTOCOL 3).
 *
 * Web Crypto is unavailable over plain HTTP. Signing here is not constant-time, which is acceptable
 * for play money only.
 */

import { sha512 } from "./sha2.js";

const P = 2n ** 255n - 19n;
const L = 2n ** 252n + 27742317777372353535851937790883648493n;
const WINDOW = 4; // Scalar bits processed per step.
/** @param {bigint} x */
const mod = (x) => ((x % P) + P) % P;

/** @type {(base: bigint, exponent: bigint) => bigint} */
function power(base, exponent) {
  let result = 1n;
  for (; exponent; exponent >>= 1n, base = (base * base) % P)
    if (exponent & 1n) result = (result * base) % P;
  return result;
}

/** @param {bigint} x */
const inverse = (x) => power(mod(x), P - 2n);
const D = mod(-121665n * inverse(121666n));
const TWICE_D = 2n * D;
const SQRT_MINUS_ONE = power(2n, (P - 1n) / 4n);

/* Extended coordinates: [X, Y, Z, T] with x = X/Z, y = Y/Z, xy = T/Z. Values may be negative. */
const IDENTITY = [0n, 1n, 1n, 0n];

/**
 * Add two points, which may be equal (RFC 8032, 5.1.4).
 *
 * @type {(p: bigint[], q: bigint[]) => bigint[]}
 */
function add([x1, y1, z1, t1], [x2, y2, z2, t2]) {
  const a = ((y1 - x1) * (y2 - x2)) % P;
  const b = ((y1 + x1) * (y2 + x2)) % P;
  const c = (((TWICE_D * t1) % P) * t2) % P;
  const d = (2n * z1 * z2) % P;
  const [e, f, g, h] = [b - a, d - c, d + c, b + a];
  return [(e * f) % P, (g * h) % P, (f * g) % P, (e * h) % P];
}

/**
 * Return the sum of scalar * point over [scalar, point] pairs. Scalars are below 2^256.
 *
 * @param {...[bigint, bigint[]]} pairs
 */
function multiScalarMultiply(...pairs) {
  const tables = pairs.map(([, point]) => {
    const multiples = [IDENTITY];
    while (multiples.length < 1 << WINDOW)
      multiples.push(add(multiples[multiples.length - 1], point));
    return multiples;
  });
  let sum = IDENTITY;
  for (let shift = 256 - WINDOW; shift >= 0; shift -= WINDOW) {
    for (let i = 0; i < WINDOW; i++) sum = add(sum, sum);
    pairs.forEach(([scalar], i) => {
      sum = add(sum, tables[i][Number(BigInt.asUintN(WINDOW, scalar >> BigInt(shift)))]);
    });
  }
  return sum;
}

/**
 * Return true if eight times the point is the identity.
 *
 * @param {bigint[]} point
 */
function hasLowOrder(point) {
  for (let i = 0; i < 3; i++) point = add(point, point);
  const [x, y, z] = point;
  return x === 0n && mod(y - z) === 0n;
}

/**
 * Decode a little-endian integer.
 *
 * @param {Bytes} bytes
 */
function fromLittleEndian(bytes) {
  let number = 0n;
  for (let i = bytes.length - 1; i >= 0; i--) number = (number << 8n) | BigInt(bytes[i]);
  return number;
}

/** @param {bigint} number */
const toLittleEndian = (number) =>
  Uint8Array.from({ length: 32 }, (_, i) => Number((number >> BigInt(8 * i)) & 255n));

/** @type {(point: bigint[]) => Bytes} */
function encodePoint([x, y, z]) {
  const zInverse = inverse(z);
  return toLittleEndian(mod(y * zInverse) | ((mod(x * zInverse) & 1n) << 255n));
}

/**
 * Decode a 32-byte point. Return null if the encoding is invalid or not canonical.
 *
 * @param {Bytes} bytes
 */
function decodePoint(bytes) {
  const number = fromLittleEndian(bytes);
  const [y, sign] = [BigInt.asUintN(255, number), number >> 255n];
  const square = mod((y * y - 1n) * inverse(D * y * y + 1n));
  let x = power(square, (P + 3n) / 8n);
  if ((x * x) % P !== square) x = (x * SQRT_MINUS_ONE) % P;
  if (y >= P || (x * x) % P !== square || (x === 0n && sign)) return null;
  if ((x & 1n) !== sign) x = P - x;
  return [x, y, 1n, (x * y) % P];
}

const BASE = /** @type {bigint[]} */ (decodePoint(toLittleEndian(mod(4n * inverse(5n)))));
/** @param {...Bytes} parts */
const hashToScalar = (...parts) => fromLittleEndian(sha512(parts.flatMap((part) => [...part]))) % L;

/**
 * Expand a seed into [secret scalar, nonce prefix, public key].
 *
 * @param {Bytes} seed
 * @returns {[bigint, Bytes, Bytes]}
 */
function expand(seed) {
  const hash = sha512(seed);
  hash[0] &= 248;
  hash[31] = (hash[31] & 127) | 64;
  const secret = fromLittleEndian(hash.subarray(0, 32));
  return [secret, hash.subarray(32), encodePoint(multiScalarMultiply([secret, BASE]))];
}

/**
 * Return the 32-byte public key of a 32-byte seed.
 *
 * @param {Bytes} seed
 */
export function publicKey(seed) {
  return expand(seed)[2];
}

/**
 * Return the 64-byte signature of a message.
 *
 * @param {Bytes} seed
 * @param {Bytes} message
 * @param {Bytes} [salt] Random bytes for the nonce, with which each signature is a different one.
 */
export function sign(seed, message, salt = new Uint8Array()) {
  const [secret, prefix, key] = expand(seed);
  const nonce = hashToScalar(prefix, salt, message);
  const commitment = encodePoint(multiScalarMultiply([nonce, BASE]));
  const response = (nonce + hashToScalar(commitment, key, message) * secret) % L;
  return Uint8Array.of(...commitment, ...toLittleEndian(response));
}

/**
 * Return true if the signature is valid. Cofactorless; low-order points are rejected.
 *
 * @param {Bytes} key
 * @param {Bytes} message
 * @param {Bytes} signature
 */
export function verify(key, message, signature) {
  if (key.length !== 32 || signature.length !== 64) return false;
  const [commitment, response] = [
    signature.subarray(0, 32),
    fromLittleEndian(signature.subarray(32)),
  ];
  const point = decodePoint(key);
  if (response >= L || point === null || hasLowOrder(point)) return false;
  const challenge = hashToScalar(commitment, key, message);
  const [x, y, z, t] = point;
  const expected = multiScalarMultiply([response, BASE], [challenge, [-x, y, z, -t]]);
  return !hasLowOrder(expected) && encodePoint(expected).every((byte, i) => byte === commitment[i]);
}
