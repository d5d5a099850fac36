/** @file Formats the times and file names of a result. */

import { language } from "../../texts/catalog.js";

/** @param {number} count @param {"hour" | "minute"} unit */
const withUnit = (count, unit) => count.toLocaleString(language, { style: "unit", unit });

/**
 * Return "1 hr 12 min", or "" for less than half a minute.
 *
 * @param {number} ms
 */
export function duration(ms) {
  const minutes = Math.round(ms / 60_000);
  const parts = [
    minutes >= 60 && withUnit(Math.floor(minutes / 60), "hour"),
    minutes % 60 && withUnit(minutes % 60, "minute"),
  ];
  return parts.filter(Boolean).join(" ");
}

/** @param {number} ms */
export const date = (ms) =>
  new Date(ms).toLocaleString(language, { dateStyle: "medium", timeStyle: "short" });

/** Return a date and time without the year. @param {number} ms */
export const shortDate = (ms) =>
  new Date(ms).toLocaleString(language, {
    month: "short",
    day: "numeric",
    hour: "numeric",
    minute: "2-digit",
  });

/** Return a name such as "friday-night.csv". @param {string} title @param {string} extension */
export function fileName(title, extension) {
  const words = title.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? ["standings"];
  return `${words.join("-")}.${extension}`;
}
