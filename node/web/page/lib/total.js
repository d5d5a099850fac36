/** @file The sum of dice or of amounts. */

/** @param {number[]} values */
export const total = (values) => values.reduce((a, b) => a + b, 0);
