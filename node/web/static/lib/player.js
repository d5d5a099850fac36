/** @file A player's color and avatar, which are the same on every screen. */

import { h } from "./dom.js";

const SEAT_COLORS = 8;

export const initial = (name) => ([...name][0] ?? "").toUpperCase();

/** Return the classes that set `--p` to a member's color. Repeated colors are striped. */
export const seatClass = (index) =>
  `p${index % SEAT_COLORS}${index < SEAT_COLORS ? "" : " striped"}`;

/** Return a member's initial in their color. An index of -1 is someone who has no seat yet. */
export const avatar = (name, index) =>
  h(
    "b",
    { class: `avatar ${index < 0 ? "new" : seatClass(index)}`, "aria-hidden": "true" },
    initial(name),
  );
