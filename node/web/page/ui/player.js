/** @file A player's color and avatar, which are the same on every screen. */

import { game } from "../lib/store.js";
import { h, keepUntranslated } from "./dom.js";

const COLORS = 8;

/** @param {string} name */
export const initial = (name) => ([...name][0] ?? "").toUpperCase();

/**
 * Return the number of the color of the member in a slot of the current table, or -1.
 *
 * @param {number} slot
 */
export const colorOf = (slot) => game.view.players[slot]?.color ?? -1;

/**
 * Return the classes that set `--p` to the color with this number. Repeated colors are striped,
 * except in a crowd, where nearly all would be.
 *
 * @param {number} color
 */
export const playerClass = (color) =>
  `p${color % COLORS}${color < COLORS || game?.isCrowd ? "" : " striped"}`;

/**
 * Return a player's initial in their color. The color -1 is for someone who has no seat yet.
 *
 * @param {string} name
 * @param {number} color
 */
export function avatar(name, color, extraClass = "") {
  keepUntranslated(name);
  const style = color < 0 ? "new" : playerClass(color);
  return h(`b.avatar centered ${style} ${extraClass}`, { "aria-hidden": "true" }, initial(name));
}
