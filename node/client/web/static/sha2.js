/* SHA-256 and SHA-512 (FIPS 180-4): a browser has its own only on https and on the machine itself. */

const ROUNDS_MAX = 80;
const PRIMES = [];
for (let n = 2; PRIMES.length < ROUNDS_MAX; n++) if (PRIMES.every((p) => n % p)) PRIMES.push(n);

/** Return the first 64 bits behind the point of the root of a prime, by which both hashes begin. */
function fraction(prime, degree) {
  const wanted = BigInt(prime) << (64n * degree);
  let root = 0n;
  for (let bit = 1n << 68n; bit; bit >>= 1n) if ((root | bit) ** degree <= wanted) root |= bit;
  return BigInt.asUintN(64, root);
}

const STARTS = PRIMES.slice(0, 8).map((prime) => fraction(prime, 2n));
const ROUNDS = PRIMES.map((prime) => fraction(prime, 3n));
const upper = (x) => Number(x >> 32n) | 0;
const [STARTS_256, ROUNDS_256] = [STARTS.map(upper), ROUNDS.slice(0, 64).map(upper)];

/** Return data filled up to whole blocks, with its length in bits at the end. */
function padded(data, block) {
  const size = Math.ceil((data.length + 1 + block / 8) / block) * block;
  const view = new DataView(new ArrayBuffer(size));
  new Uint8Array(view.buffer).set(data);
  view.setUint8(data.length, 0x80);
  view.setBigUint64(size - 8, BigInt(data.length) * 8n);
  return view;
}

const turn = (x, n) => (x >>> n) | (x << (32 - n));

/** Return the SHA-256 of bytes. */
export function sha256(data) {
  const view = padded(data, 64);
  const state = [...STARTS_256];
  const w = new Int32Array(64);
  for (let at = 0; at < view.byteLength; at += 64) {
    for (let i = 0; i < 16; i++) w[i] = view.getInt32(at + 4 * i);
    for (let i = 16; i < 64; i++) {
      const [x, y] = [w[i - 15], w[i - 2]];
      const low = turn(x, 7) ^ turn(x, 18) ^ (x >>> 3);
      const high = turn(y, 17) ^ turn(y, 19) ^ (y >>> 10);
      w[i] = w[i - 16] + low + w[i - 7] + high;
    }
    let [a, b, c, d, e, f, g, h] = state;
    for (let i = 0; i < 64; i++) {
      const choice = (e & f) ^ (~e & g);
      const one =
        (h + (turn(e, 6) ^ turn(e, 11) ^ turn(e, 25)) + choice + ROUNDS_256[i] + w[i]) | 0;
      const majority = (a & b) ^ (a & c) ^ (b & c);
      const two = ((turn(a, 2) ^ turn(a, 13) ^ turn(a, 22)) + majority) | 0;
      [a, b, c, d, e, f, g, h] = [(one + two) | 0, a, b, c, (d + one) | 0, e, f, g];
    }
    [a, b, c, d, e, f, g, h].forEach((x, i) => (state[i] = (state[i] + x) | 0));
  }
  const out = new DataView(new ArrayBuffer(32));
  state.forEach((x, i) => out.setInt32(4 * i, x));
  return new Uint8Array(out.buffer);
}

const word = (x) => BigInt.asUintN(64, x);
const twice = (x) => (x << 64n) | x; // its lower half, shifted right, is x turned

/** Return the SHA-512 of bytes. */
export function sha512(data) {
  const view = padded(data, 128);
  const state = [...STARTS];
  const w = [];
  for (let at = 0; at < view.byteLength; at += 128) {
    for (let i = 0; i < 16; i++) w[i] = view.getBigUint64(at + 8 * i);
    for (let i = 16; i < 80; i++) {
      const [x, y] = [w[i - 15], w[i - 2]];
      const [xx, yy] = [twice(x), twice(y)];
      const low = word((xx >> 1n) ^ (xx >> 8n)) ^ (x >> 7n);
      const high = word((yy >> 19n) ^ (yy >> 61n)) ^ (y >> 6n);
      w[i] = word(w[i - 16] + low + w[i - 7] + high);
    }
    let [a, b, c, d, e, f, g, h] = state;
    for (let i = 0; i < 80; i++) {
      const [aa, ee] = [twice(a), twice(e)];
      const choice = g ^ (e & (f ^ g));
      const one = h + word((ee >> 14n) ^ (ee >> 18n) ^ (ee >> 41n)) + choice + ROUNDS[i] + w[i];
      const majority = (a & b) | (c & (a | b));
      const two = word((aa >> 28n) ^ (aa >> 34n) ^ (aa >> 39n)) + majority;
      [a, b, c, d, e, f, g, h] = [word(one + two), a, b, c, word(d + one), e, f, g];
    }
    [a, b, c, d, e, f, g, h].forEach((x, i) => (state[i] = word(state[i] + x)));
  }
  const out = new DataView(new ArrayBuffer(64));
  state.forEach((x, i) => out.setBigUint64(8 * i, x));
  return new Uint8Array(out.buffer);
}
