/** @file Parses a server's JSON into objects that `ui/dom.js` cannot mistake for its own. */

import { errorText } from "../lib/format.js";

/** The class of the objects in a server's JSON. `h` takes only a plain object for properties. */
class Received {}

/**
 * Parse JSON from a server, so that none of its objects can set the attributes of an element.
 *
 * @param {string} text
 * @returns {Decoded}
 */
export const parseReceived = (text) => markReceived(JSON.parse(text));

/** @param {Response} response */
export const readJson = async (response) => parseReceived(await response.text());

/**
 * Return a node's error with `error` as a sentence in the page's language.
 *
 * @param {Api<"ErrorReply">} reply
 */
export const failureOf = ({ error, code, text }) => ({ error: errorText(text ?? error), code });

/**
 * Make each object in parsed JSON a `Received`. A reviver in `JSON.parse` is several times slower.
 *
 * @param {Decoded} value
 * @returns {Decoded}
 */
function markReceived(value) {
  if (typeof value !== "object" || value === null) return value;
  for (const child of Object.values(value)) markReceived(child);
  return Array.isArray(value) ? value : Object.setPrototypeOf(value, Received.prototype);
}
