/** @file The earlier tables of a game, as its current table's descriptor names them (PROTOCOL 15.6). */

import { decode } from "./cbor.js";
import { genesisValidators, nextValidators } from "./finality.js";
import { digest, fromHex, toHex } from "./proof.js";

const [CONTINUES_FIELD, ORIGINS_FIELD] = [9, 11];

/**
 * Return the lineage of the table `chain`. Without a descriptor, it is its game's only table.
 *
 * @param {string} chain
 * @param {Bytes} descriptor
 * @returns {Lineage}
 */
export function lineageOf(chain, descriptor) {
  const fields = descriptor.length ? decode(descriptor) : [];
  /** @type {[Bytes, number][]} */
  const origins = fields[ORIGINS_FIELD] ?? [];
  const lastHeights = new Map(origins.map(([id, height]) => [toHex(id), Number(height)]));
  return {
    gameId: toHex(fields[CONTINUES_FIELD] ?? []) || chain,
    startHeight: ([...lastHeights.values()].at(-1) ?? -1) + 1,
    lastHeights: lastHeights.set(chain, Infinity),
  };
}

/**
 * Verify an earlier table against the current table's descriptor. Throws an Error if that fails.
 *
 * @param {Bytes} descriptor
 * @param {Api<"OriginProof">} proof
 * @returns {?{epochs: Validators[], origin: TableOrigin}} Null unless the descriptor names that
 *   table. It names only the last few.
 */
export function verifyOrigin(descriptor, proof) {
  const epochs = [genesisValidators(fromHex(proof.descriptor))];
  /** @type {[Bytes, number, Bytes][]} */
  const origins = decode(descriptor)[ORIGINS_FIELD] ?? [];
  const [, , block] = origins.find(([id]) => toHex(id) === toHex(epochs[0].table)) ?? [];
  if (!block) return null;
  for (const step of proof.epoch_steps)
    epochs.push(nextValidators(epochs[epochs.length - 1], fromHex(step)));
  const [header, last] = [fromHex(proof.header), epochs[epochs.length - 1]];
  if (toHex(header.length ? digest("block", header) : last.seed) !== toHex(block))
    throw new Error("the game has left that table at another block");
  const [, , epoch, view] = header.length ? decode(header) : [0, 0, last.epoch, 0];
  return { epochs, origin: { block, epoch, view } };
}

/**
 * Return true if a final block is part of the game, and not of another or of a discarded branch.
 *
 * @param {Lineage} lineage
 * @param {BlockId} block
 */
export const includesBlock = ({ lastHeights }, { chain, height }) =>
  height <= (lastHeights.get(chain) ?? -1);

/**
 * Return true if a table's first validators are distinct computers, under their own names. Anybody
 * can make up a descriptor that gives the players' names to other keys.
 *
 * @param {Validators} validators
 * @param {PageState["founding_keys"]} listed
 */
export function areListed({ keys, names }, listed) {
  const unused = new Map(listed.map(([name, key]) => [key, name]));
  const isListed = keys
    .map(toHex)
    .every((key, i) => unused.get(key) === names[i] && unused.delete(key));
  return isListed && keys.length > 0;
}
