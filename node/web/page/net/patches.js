/** @file Turns the merge patches of the live socket into states of the table (docs/api.md). */

import { withSeatCombinations } from "../verify/bets.js";

const DOCUMENT_CHARS_MAX = 16 << 20; // Bounds what a hostile node can make the page keep.
const SLOTS_MAX = 1 << 16; // A loop over a sparse array takes time for each gap.

/** @param {unknown} value */
const isRecord = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/**
 * Return `old` with a merge patch (RFC 7386) applied. Objects keep the class of the patch's.
 *
 * @param {Decoded} old
 * @param {Decoded} patch
 * @returns {Decoded}
 */
function applyPatch(old, patch) {
  if (!isRecord(patch)) return patch;
  const fields = new Map(isRecord(old) ? Object.entries(old) : []);
  for (const [key, value] of Object.entries(patch))
    if (value === null) fields.delete(key);
    else fields.set(key, applyPatch(fields.get(key), value));
  return Object.setPrototypeOf(Object.fromEntries(fields), Object.getPrototypeOf(patch));
}

/** @param {Decoded} entries */
function sparseArray(entries) {
  const array = [];
  for (const [slot, entry] of Object.entries(entries))
    if (Number(slot) < SLOTS_MAX) array[Number(slot)] = entry;
  return array;
}

/**
 * Return the state in a socket's document. In a crowd, its lists by slot are sparse arrays.
 *
 * @param {Decoded} document
 * @returns {PageState}
 */
function assemble({ seat = {}, ...table }) {
  const state = applyPatch(table, seat);
  const view = { ...state.view, recent_rolls: Object.values(state.view.recent_rolls) };
  for (const name of ["players", "member_keys", "connections"])
    view[name] = sparseArray(view[name]);
  const areas = Object.values(state.betting_areas);
  return withSeatCombinations({ ...state, view, betting_areas: areas });
}

/**
 * Return a function that takes the next patch to one document, and returns the state after it.
 *
 * @returns {(patch: Decoded) => PageState}
 */
export function createStateReader() {
  let document = {};
  return (patch) => {
    document = applyPatch(document, patch);
    if (JSON.stringify(document).length > DOCUMENT_CHARS_MAX)
      throw new RangeError("the table's state is too large");
    return assemble(document);
  };
}
