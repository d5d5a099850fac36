/** @file The table's clock, as the node last reported it. */

let offsetMs = 0; // The table's clock minus `performance.now()`.

/** @param {number} timeMs The time that the table's clock shows now. */
export function setClock(timeMs) {
  offsetMs = timeMs - performance.now();
}

/**
 * Return the milliseconds until the table's clock reaches `timeMs`; negative if it has passed.
 *
 * @param {number} timeMs
 */
export const msUntil = (timeMs) => timeMs - offsetMs - performance.now();
