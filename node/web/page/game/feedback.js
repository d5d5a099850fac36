/** @file What the game's logic reports to the player. The screen decides how to show it. */

/**
 * @typedef {object} Feedback
 * @property {(text: string, isVisible?: boolean) => void} say Reports a brief message. `isVisible`
 *   is true if the felt shows the same change, so that only a screen reader needs it.
 * @property {(lines: string[]) => void} announce Tells a screen reader the news of the game.
 * @property {() => boolean} isLongPress Whether the tap that is being handled was held down.
 * @property {() => void} stakeChanged The viewer has put chips on a bet or taken them off.
 * @property {() => void} resultsChecked The check of an action's results has ended.
 */

/** @type {Feedback} */
export const feedback = {
  say() {},
  announce() {},
  isLongPress: () => false,
  stakeChanged() {},
  resultsChecked() {},
};

/**
 * Set the functions that show the feedback.
 *
 * @param {Feedback} handlers
 */
export function onFeedback(handlers) {
  Object.assign(feedback, handlers);
}
