/** @file The home screen: new table, join, practice and earlier games. */

/** Return the screen for the stages "home" and "joining". */
export const render = (_state) => null;
