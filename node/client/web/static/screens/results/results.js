/** @file The result of a game, and the standings of its group. */

/** Return the screen, or null if there is no result to show. Called first in every stage. */
export const render = (_state) => null;
