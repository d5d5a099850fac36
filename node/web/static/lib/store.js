/** @file The latest state from the node, for event handlers and sheets. */

/** @type {?import("./types.js").App} Null until the server has sent it. */
export let app = null;
/** @type {?import("./types.js").Game} The game model, once the table has sent its state. */
export let game = null;

export function setApp(value) {
  app = value;
}

export function setGame(value) {
  game = value;
}
