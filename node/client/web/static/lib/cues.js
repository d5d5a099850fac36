/** @file Sound and vibration. Every cue also has a visual counterpart. */

/** Play the cue with this name. */
export function cue(_name) {}

/** Return the button that turns the sound on and off. */
export const muteButton = () => null;
