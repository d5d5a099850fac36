/** @file HTTP requests to the server in use (docs/api.md). Those of live play are in requests.js. */

import { isOwner } from "../lib/viewer.js";
import { failureOf, readJson } from "./received.js";
import { GUEST_TIMEOUT_MS, timeoutSignal } from "./retry.js";
import { fetchFrom, server } from "./servers.js";

const OWNER_TIMEOUT_MS = 90_000; // Some of the owner's requests wait for other computers.
const TIMEOUT_MS = isOwner ? OWNER_TIMEOUT_MS : GUEST_TIMEOUT_MS;

/**
 * Send a request, which fails if it takes too long or the page switches servers.
 *
 * @param {string} path
 * @param {RequestInit} [options]
 */
function apiFetch(path, options) {
  const signal = timeoutSignal(TIMEOUT_MS, server.requests.signal);
  return fetchFrom(server.url, path, { ...options, signal });
}

/**
 * Send an API request. Resolves to the JSON reply or to {error}; a network error gives "".
 *
 * @template {Method} M
 * @template {string} Path
 * @param {M} method
 * @param {Path} path
 * @param {object} [body] It is sent as JSON.
 * @returns {Promise<OrFailure<Reply<M, Path>>>}
 */
export async function request(method, path, body) {
  try {
    const response = await apiFetch(path, { method, body: JSON.stringify(body) });
    const reply = await readJson(response);
    return /** @type {OrFailure<Reply<M, Path>>} */ (response.ok ? reply : failureOf(reply));
  } catch {
    return /** @type {OrFailure<Reply<M, Path>>} */ ({ error: "" });
  }
}

/** @param {string} name @param {string} href */
export const saveAs = (name, href) =>
  Object.assign(document.createElement("a"), { href, download: name }).click();

/**
 * Let the browser save the reply to a GET as the file `name`. Resolves to null, or like `request`.
 *
 * @param {string} path
 * @param {string} name
 * @returns {Promise<(Failure & {code?: string}) | null>}
 */
export async function download(path, name) {
  try {
    const response = await apiFetch(path);
    if (!response.ok) return failureOf(await readJson(response));
    // A type that a server has chosen could make a browser open the file as a page of this origin.
    const file = new Blob([await response.arrayBuffer()], { type: "application/octet-stream" });
    saveAs(name, URL.createObjectURL(file));
    return null;
  } catch {
    return { error: "" };
  }
}
