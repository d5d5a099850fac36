/* A throw worked out again from its proof (docs/protocol.md 2 and 11.6), with nothing but SHA-256. */

import { decode } from "./cbor.js";
import { sha256 } from "./sha2.js";

export const fromHex = (text) =>
  Uint8Array.from(text.match(/../g) ?? [], (pair) => parseInt(pair, 16));
export const toHex = (bytes) => [...bytes].map((x) => x.toString(16).padStart(2, "0")).join("");

/** Return H(tag, data): the hash of a length, a tag and data. */
export function digest(tag, data) {
  const name = new TextEncoder().encode(tag);
  return sha256(Uint8Array.of(name.length, ...name, ...data));
}

/** Return a count as eight bytes, the greatest first. */
export function eight(count) {
  const out = new DataView(new ArrayBuffer(8));
  out.setBigUint64(0, BigInt(count));
  return new Uint8Array(out.buffer);
}

/** Return the dice that a proof gives a roll: how many there are, and of which game, tells the roll itself. */
export function diceOf(proof, { serial, number, dice: { length }, game }) {
  const seed = digest("roll", proof);
  const start = digest("dice", [...seed, ...eight(serial), ...eight(number)]);
  const dice = [];
  for (let block = start, more = 0; dice.length < length;) {
    for (const byte of block) if (byte < 252 && dice.length < length) dice.push((byte % 6) + 1);
    more += 1;
    block = digest(`${game}/dice`, [...start, ...eight(more).slice(4)]);
  }
  return dice;
}

/** Return who put which secret into a proof: [[dealer, secret], ...]; an empty one is none. */
export function secretsOf(proof) {
  return decode(proof)[4].map(([dealer, , , secret]) => [dealer, secret]);
}
