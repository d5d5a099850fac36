/** @file The lobby, and the screens of a guest who has no seat yet. */

/** Return the screen, or null to show the table. Also called while the stage is "table". */
export const render = (_state) => null;
