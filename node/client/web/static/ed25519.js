/* Ed25519 (RFC 8032), accepting what every node accepts (docs/protocol.md 3).

   A browser has its own only on https. How long signing takes depends on the secret key here: enough
   for play money, and for nothing else. */

import { sha512 } from "./sha2.js";

const P = 2n ** 255n - 19n;
const L = 2n ** 252n + 27742317777372353535851937790883648493n;
const WINDOW = 4; // bits of a scalar that are worked off at once
const mod = (x) => ((x % P) + P) % P;

function power(base, exponent) {
  let result = 1n;
  for (; exponent; exponent >>= 1n, base = (base * base) % P)
    if (exponent & 1n) result = (result * base) % P;
  return result;
}

const inverse = (x) => power(mod(x), P - 2n);
const D = mod(-121665n * inverse(121666n));
const TWICE_D = 2n * D;
const ROOT_OF_MINUS_ONE = power(2n, (P - 1n) / 4n);

/* A point is [X, Y, Z, T] with x = X/Z, y = Y/Z, xy = T/Z; X, Y, Z, T may be negative. */
const ZERO = [0n, 1n, 1n, 0n];

/** Return the sum of any two points, equal ones too (RFC 8032, 5.1.4). */
function add([x1, y1, z1, t1], [x2, y2, z2, t2]) {
  const a = ((y1 - x1) * (y2 - x2)) % P;
  const b = ((y1 + x1) * (y2 + x2)) % P;
  const c = (((TWICE_D * t1) % P) * t2) % P;
  const d = (2n * z1 * z2) % P;
  const [e, f, g, h] = [b - a, d - c, d + c, b + a];
  return [(e * f) % P, (g * h) % P, (f * g) % P, (e * h) % P];
}

/** Return the sum of the products of [scalar below 2^256, point] pairs. */
function combine(...pairs) {
  const tables = pairs.map(([, point]) => {
    const multiples = [ZERO];
    while (multiples.length < 1 << WINDOW) multiples.push(add(multiples.at(-1), point));
    return multiples;
  });
  let sum = ZERO;
  for (let at = 256 - WINDOW; at >= 0; at -= WINDOW) {
    for (let i = 0; i < WINDOW; i++) sum = add(sum, sum);
    pairs.forEach(([scalar], i) => {
      sum = add(sum, tables[i][Number(BigInt.asUintN(WINDOW, scalar >> BigInt(at)))]);
    });
  }
  return sum;
}

/** Say whether eight times a point is zero. */
function isOfLowOrder(point) {
  for (let i = 0; i < 3; i++) point = add(point, point);
  const [x, y, z] = point;
  return x === 0n && mod(y - z) === 0n;
}

/** Return the number whose bytes, the least first, these are. */
function numberOf(bytes) {
  let number = 0n;
  for (let i = bytes.length - 1; i >= 0; i--) number = (number << 8n) | BigInt(bytes[i]);
  return number;
}

const bytesOf = (number) =>
  Uint8Array.from({ length: 32 }, (_, i) => Number((number >> BigInt(8 * i)) & 255n));

function encodePoint([x, y, z]) {
  const unit = inverse(z);
  return bytesOf(mod(y * unit) | ((mod(x * unit) & 1n) << 255n));
}

/** Return the point that 32 bytes encode, or null if they are not the one encoding of a point. */
function decodePoint(bytes) {
  const number = numberOf(bytes);
  const [y, sign] = [BigInt.asUintN(255, number), number >> 255n];
  const square = mod((y * y - 1n) * inverse(D * y * y + 1n));
  let x = power(square, (P + 3n) / 8n);
  if ((x * x) % P !== square) x = (x * ROOT_OF_MINUS_ONE) % P;
  if (y >= P || (x * x) % P !== square || (x === 0n && sign)) return null;
  if ((x & 1n) !== sign) x = P - x;
  return [x, y, 1n, (x * y) % P];
}

const BASE = decodePoint(bytesOf(mod(4n * inverse(5n))));
const hashed = (...parts) => numberOf(sha512(parts.flatMap((part) => [...part]))) % L;

/** Return the secret number of a seed, the other half of its hash, and its public key. */
function expand(seed) {
  const hash = sha512(seed);
  hash[0] &= 248;
  hash[31] = (hash[31] & 127) | 64;
  const secret = numberOf(hash.subarray(0, 32));
  return [secret, hash.subarray(32), encodePoint(combine([secret, BASE]))];
}

/** Return the public key, 32 bytes, of a seed of 32 bytes. */
export function publicKey(seed) {
  return expand(seed)[2];
}

/** Return the signature, 64 bytes, of a message. */
export function sign(seed, message) {
  const [secret, prefix, key] = expand(seed);
  const nonce = hashed(prefix, message);
  const commitment = encodePoint(combine([nonce, BASE]));
  const answer = (nonce + hashed(commitment, key, message) * secret) % L;
  return Uint8Array.of(...commitment, ...bytesOf(answer));
}

/** Say whether a signature is one that every node accepts: without the cofactor, nothing of low order. */
export function verify(key, message, signature) {
  if (key.length !== 32 || signature.length !== 64) return false;
  const [commitment, answer] = [signature.subarray(0, 32), numberOf(signature.subarray(32))];
  const point = decodePoint(key);
  if (answer >= L || point === null || isOfLowOrder(point)) return false;
  const challenge = hashed(commitment, key, message);
  const [x, y, z, t] = point;
  const wanted = combine([answer, BASE], [challenge, [-x, y, z, -t]]);
  return !isOfLowOrder(wanted) && encodePoint(wanted).every((byte, i) => byte === commitment[i]);
}
