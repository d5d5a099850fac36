/** @file The latest state from the node, for event handlers and sheets. */

/** The reply to `GET /api/v1/app`, or null until it has arrived. */
export let app = null;
/** The game model, or null until the table has sent its state. */
export let game = null;

export function setApp(value) {
  app = value;
}

export function setGame(value) {
  game = value;
}
