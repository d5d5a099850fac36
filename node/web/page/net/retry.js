/** @file How long the page waits for an answer, and before it asks again. */

import { sleep } from "../lib/sleep.js";

/** The node answers a guest within 20 s, with or without a result. */
export const GUEST_TIMEOUT_MS = 25_000;
const RETRY_MS = 1_000;
const BACKOFF_MAX = 4; // A larger factor would delay a failover beyond 15 s.

/**
 * Return the factor by which a wait grows after this many failures.
 *
 * @param {number} failures
 */
export const backoff = (failures) => Math.min(2 ** failures, BACKOFF_MAX);

/** Wait before a request is repeated. The delay is random, so that a crowd does not return at once. */
export const retryDelay = (failures = 0) =>
  sleep((RETRY_MS * backoff(failures) * (1 + Math.random())) / 2);

/**
 * Return a signal that aborts after `ms`, or together with `parent`.
 *
 * @param {number} ms
 * @param {AbortSignal} parent
 */
export function timeoutSignal(ms, parent) {
  const attempt = new AbortController();
  const { signal } = attempt;
  parent.addEventListener("abort", () => attempt.abort(), { signal });
  setTimeout(() => attempt.abort(), ms);
  return signal;
}
