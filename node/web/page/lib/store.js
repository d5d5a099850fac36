/** @file The latest state from the node, and the signal that the page has to be drawn again. */

// Both are undefined at first. Their types leave that out, because most code only runs afterward.

/** @type {App} Set once the server has sent it. */
export let app;
/** @type {Game} The game model, once the table has sent its state. */
export let game;

/** @param {App} value */
export function setApp(value) {
  app = value;
}

/** @param {NodeGame & Partial<Game>} value */
export function setGame(value) {
  game = /** @type {Game} */ (value);
}

let drawPage = () => {};

/**
 * Set the function that `redraw` calls.
 *
 * @param {() => void} draw
 */
export function onRedraw(draw) {
  drawPage = draw;
}

/** Draw the current screen and the open sheet again. Call this after a change of local state. */
export const redraw = () => drawPage();
