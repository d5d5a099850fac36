/** @file Dice and icons, as SVG elements that screen readers skip. */

import { h } from "./dom.js";

// The letters a to i are the cells of a 3 x 3 grid, row by row.
/** @type {Record<number, string>} */
const PIPS = { 0: "", 1: "e", 2: "ai", 3: "aei", 4: "acgi", 5: "acegi", 6: "abcghi" };

const DIE_FACE = h("rect", { x: 1, y: 1, width: 38, height: 38, rx: 8 });
const PIP_CIRCLES = [...Array(9).keys()].map((i) =>
  h("circle", { cx: 10.5 + Math.floor(i / 3) * 9.5, cy: 10.5 + (i % 3) * 9.5, r: 3.9 }),
);

/**
 * Return the SVG of a die that shows `n`, or an empty outline if `n` is 0.
 *
 * @param {number} n
 * @param {string} [id]
 */
export function die(n, id) {
  const pips = [...PIPS[n]].map((pip) => PIP_CIRCLES["adgbehcfi".indexOf(pip)]);
  const attributes = { id, viewBox: "0 0 40 40", "aria-hidden": "true" };
  return h(n ? "svg.die" : "svg.die none", attributes, DIE_FACE, pips);
}

/** @param {number[]} faces */
export const dice = (faces) => faces.map((n) => die(n));

/** The two dice above a headline. */
export const TOSSED_DICE = h("div.tossed", dice([5, 6]));

/** @typedef {keyof typeof ICONS} IconName */
const ICONS = {
  laptop: "M5 6h14v10H5zM2 19h20",
  phone: "M9 3h6a2 2 0 0 1 2 2v14a2 2 0 0 1-2 2H9a2 2 0 0 1-2-2V5a2 2 0 0 1 2-2zM11 18h2",
  sound: "M4 10v4h3l5 4V6l-5 4zM15.5 9a4 4 0 0 1 0 6M18 6a8 8 0 0 1 0 12",
  mute: "M4 10v4h3l5 4V6l-5 4zM16 9.5l5 5M21 9.5l-5 5",
  people:
    "M9 11a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7zM2.5 20a6.5 6 0 0 1 13 0M16 4.5a3.4 3.4 0 0 1 0 6.2M18.5 15a6 6 0 0 1 3 5",
  check: "M5 12.5l4.5 4.5L19 7.5",
  lock: "M6 11h12v9H6zM8.5 11V8a3.5 3.5 0 0 1 7 0v3",
  pause: "M8.5 5v14M15.5 5v14",
  flag: "M6 21V4h12l-2.5 4.5L18 13H6",
  leave: "M10 4H5v16h5M10 12h11M17 8l4 4-4 4",
  link: "M10 14l4-4M11 7l1.5-1.5a4.2 4.2 0 0 1 6 6L17 13M13 17l-1.5 1.5a4.2 4.2 0 0 1-6-6L7 11",
  close: "M6 6l12 12M18 6L6 18",
  more: "M5 12v.1M12 12v.1M19 12v.1",
  back: "M15 5l-7 7 7 7",
  down: "M6 9l6 6 6-6",
  download: "M12 4v11M7.5 11l4.5 4.5 4.5-4.5M5 20h14",
  chart: "M4 4v16h16M8 15l4-5 3 3 5-7",
  tv: "M3 5h18v12H3zM8 21h8",
  globe: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18zM3 12h18M12 3c-5 5-5 13 0 18 5-5 5-13 0-18",
  info: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18zM12 11v5M12 8v.1",
};

/**
 * Return the icon with this key in `ICONS`.
 *
 * @param {IconName} name
 */
export const icon = (name) =>
  h("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: ICONS[name] }));
