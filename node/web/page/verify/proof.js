/** @file Recomputes a roll's dice from its proof (PROTOCOL 2 and 11.6) with SHA-256. */

import { sha256 } from "@noble/hashes/sha2.js";
import { decode } from "./cbor.js";

/** @param {string} text */
export const fromHex = (text) =>
  Uint8Array.from(text.match(/../g) ?? [], (pair) => parseInt(pair, 16));
/** @param {string} text */
export const utf8 = (text) => new TextEncoder().encode(text);

/** @param {ByteList} bytes */
export const toHex = (bytes) => [...bytes].map((x) => x.toString(16).padStart(2, "0")).join("");

/**
 * Return the tagged hash H(tag, data): SHA-256 of the tag's length, the tag and the data.
 *
 * @param {string} tag
 * @param {ByteList} data
 */
export function digest(tag, data) {
  const name = utf8(tag);
  return sha256(Uint8Array.of(name.length, ...name, ...data));
}

/**
 * Encode an integer as eight big-endian bytes.
 *
 * @param {number} count
 */
export function uint64Bytes(count) {
  const out = new DataView(new ArrayBuffer(8));
  out.setBigUint64(0, BigInt(count));
  return new Uint8Array(out.buffer);
}

/**
 * Return the dice that a proof yields. The roll supplies the game and the number of dice.
 *
 * @param {Bytes} proof
 * @param {Pick<Roll, "serial" | "number" | "dice" | "game" | "manifest">} roll
 */
export function diceFromProof(proof, { serial, number, dice: { length }, game, manifest }) {
  const seed = digest("roll", proof);
  const start = digest("dice", [...seed, ...uint64Bytes(serial), ...uint64Bytes(number)]);
  if (manifest?.dice === 0) return [draw(start, manifest.weights)];
  const dice = [];
  for (let block = start, counter = 0; dice.length < length;) {
    for (const byte of block) if (byte < 252 && dice.length < length) dice.push((byte % 6) + 1);
    counter += 1;
    block = digest(`${game}/dice`, [...start, ...uint64Bytes(counter).slice(4)]);
  }
  return dice;
}

/**
 * Return the index of the outcome that a seed draws.
 *
 * @param {ByteList} seed
 * @param {number[]} weights
 */
function draw(seed, weights) {
  const sum = weights.reduce((before, weight) => before + weight);
  let ticket = Number(BigInt(`0x${toHex(seed)}`) % BigInt(sum));
  return weights.findIndex((weight) => (ticket -= weight) < 0);
}

/**
 * Return a proof's table, its epoch and each [dealer, secret]. A dealer is a validator index in that
 * epoch. An empty secret means that the dealer had none.
 *
 * @param {Bytes} proof
 * @returns {{chain: string, epoch: number, secrets: [number, Bytes][]}}
 */
export function readProof(proof) {
  /** @type {[Bytes, number, unknown, unknown, Decoded[][]]} */
  const [chain, epoch, , , dealings] = decode(proof);
  return {
    chain: toHex(chain),
    epoch,
    secrets: dealings.map(([dealer, , , secret]) => [dealer, secret]),
  };
}
