/** @file Formats the counts and times of a result. */

import { chips } from "../../lib/format.js";

/**
 * Return "1 roll" or "1,000 rolls".
 *
 * @param {number} count
 * @param {string} noun
 */
export const counted = (count, noun) => `${chips(count)} ${noun}${count === 1 ? "" : "s"}`;

/**
 * Return "1 hr 12 min", or "" for less than half a minute.
 *
 * @param {number} ms
 */
export function duration(ms) {
  const minutes = Math.round(ms / 60_000);
  const parts = [
    minutes >= 60 && `${Math.floor(minutes / 60)} hr`,
    minutes % 60 && `${minutes % 60} min`,
  ];
  return parts.filter(Boolean).join(" ");
}

/** @param {number} ms */
export const date = (ms) =>
  new Date(ms).toLocaleString("en", { dateStyle: "medium", timeStyle: "short" });

/** Return a name such as "friday-night.csv". @param {string} title @param {string} extension */
export function fileName(title, extension) {
  const words = title.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? ["standings"];
  return `${words.join("-")}.${extension}`;
}
