/** @file The earlier tables of a game, as its current table's descriptor names them (PROTOCOL 15.6). */

import { decode } from "./cbor.js";
import { toHex } from "./proof.js";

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
 * Return true if a final block is part of the game, and not of another or of a discarded branch.
 *
 * @param {Lineage} lineage
 * @param {BlockId} block
 */
export const includesBlock = ({ lastHeights }, { chain, height }) =>
  height <= (lastHeights.get(chain) ?? -1);
