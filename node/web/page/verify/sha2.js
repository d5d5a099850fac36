/** @file SHA-256 and SHA-512 (FIPS 180-4). Web Crypto is available only on HTTPS and localhost. */

const ROUNDS_MAX = 80;
/** @type {number[]} */
const PRIMES = [];
for (let n = 2; PRIMES.length < ROUNDS_MAX; n++) if (PRIMES.every((p) => n % p)) PRIMES.push(n);

/**
 * Return the first 64 fractional bits of a root of a prime. The SHA-2 constants are these.
 *
 * @param {number} prime
 * @param {bigint} degree
 */
function rootFraction(prime, degree) {
  const target = BigInt(prime) << (64n * degree);
  let root = 0n;
  for (let bit = 1n << 68n; bit; bit >>= 1n) if ((root | bit) ** degree <= target) root |= bit;
  return BigInt.asUintN(64, root);
}

const INITIAL_HASH = PRIMES.slice(0, 8).map((prime) => rootFraction(prime, 2n));
const ROUND_CONSTANTS = PRIMES.map((prime) => rootFraction(prime, 3n));
/** @param {bigint} x */
const high32 = (x) => Number(x >> 32n) | 0;
const [INITIAL_HASH_256, ROUND_CONSTANTS_256] = [
  INITIAL_HASH.map(high32),
  ROUND_CONSTANTS.slice(0, 64).map(high32),
];

/**
 * Pad data to whole blocks, ending with its length in bits.
 *
 * @param {ByteList} data
 * @param {number} block
 */
function pad(data, block) {
  const size = Math.ceil((data.length + 1 + block / 8) / block) * block;
  const view = new DataView(new ArrayBuffer(size));
  new Uint8Array(view.buffer).set(data);
  view.setUint8(data.length, 0x80);
  view.setBigUint64(size - 8, BigInt(data.length) * 8n);
  return view;
}

/** @param {number} x @param {number} n */
const rotateRight = (x, n) => (x >>> n) | (x << (32 - n));

/**
 * Return the SHA-256 digest of a byte array.
 *
 * @param {ByteList} data
 */
export function sha256(data) {
  const view = pad(data, 64);
  const state = [...INITIAL_HASH_256];
  const w = new Int32Array(64);
  for (let offset = 0; offset < view.byteLength; offset += 64) {
    for (let i = 0; i < 16; i++) w[i] = view.getInt32(offset + 4 * i);
    for (let i = 16; i < 64; i++) {
      const [x, y] = [w[i - 15], w[i - 2]];
      const sigma0 = rotateRight(x, 7) ^ rotateRight(x, 18) ^ (x >>> 3);
      const sigma1 = rotateRight(y, 17) ^ rotateRight(y, 19) ^ (y >>> 10);
      w[i] = w[i - 16] + sigma0 + w[i - 7] + sigma1;
    }
    let [a, b, c, d, e, f, g, h] = state;
    for (let i = 0; i < 64; i++) {
      const choice = (e & f) ^ (~e & g);
      const t1 =
        (h +
          (rotateRight(e, 6) ^ rotateRight(e, 11) ^ rotateRight(e, 25)) +
          choice +
          ROUND_CONSTANTS_256[i] +
          w[i]) |
        0;
      const majority = (a & b) ^ (a & c) ^ (b & c);
      const t2 = ((rotateRight(a, 2) ^ rotateRight(a, 13) ^ rotateRight(a, 22)) + majority) | 0;
      [a, b, c, d, e, f, g, h] = [(t1 + t2) | 0, a, b, c, (d + t1) | 0, e, f, g];
    }
    [a, b, c, d, e, f, g, h].forEach((x, i) => (state[i] = (state[i] + x) | 0));
  }
  const out = new DataView(new ArrayBuffer(32));
  state.forEach((x, i) => out.setInt32(4 * i, x));
  return new Uint8Array(out.buffer);
}

/** @param {bigint} x */
const low64 = (x) => BigInt.asUintN(64, x);
/** @param {bigint} x */
const duplicate = (x) => (x << 64n) | x; // Shifting this right rotates x in the low 64 bits.

/**
 * Return the SHA-512 digest of a byte array.
 *
 * @param {ByteList} data
 */
export function sha512(data) {
  const view = pad(data, 128);
  const state = [...INITIAL_HASH];
  /** @type {bigint[]} */
  const w = [];
  for (let offset = 0; offset < view.byteLength; offset += 128) {
    for (let i = 0; i < 16; i++) w[i] = view.getBigUint64(offset + 8 * i);
    for (let i = 16; i < 80; i++) {
      const [x, y] = [w[i - 15], w[i - 2]];
      const [xx, yy] = [duplicate(x), duplicate(y)];
      const sigma0 = low64((xx >> 1n) ^ (xx >> 8n)) ^ (x >> 7n);
      const sigma1 = low64((yy >> 19n) ^ (yy >> 61n)) ^ (y >> 6n);
      w[i] = low64(w[i - 16] + sigma0 + w[i - 7] + sigma1);
    }
    let [a, b, c, d, e, f, g, h] = state;
    for (let i = 0; i < 80; i++) {
      const [aa, ee] = [duplicate(a), duplicate(e)];
      const choice = g ^ (e & (f ^ g));
      const t1 =
        h + low64((ee >> 14n) ^ (ee >> 18n) ^ (ee >> 41n)) + choice + ROUND_CONSTANTS[i] + w[i];
      const majority = (a & b) | (c & (a | b));
      const t2 = low64((aa >> 28n) ^ (aa >> 34n) ^ (aa >> 39n)) + majority;
      [a, b, c, d, e, f, g, h] = [low64(t1 + t2), a, b, c, low64(d + t1), e, f, g];
    }
    [a, b, c, d, e, f, g, h].forEach((x, i) => (state[i] = low64(state[i] + x)));
  }
  const out = new DataView(new ArrayBuffer(64));
  state.forEach((x, i) => out.setBigUint64(8 * i, x));
  return new Uint8Array(out.buffer);
}
