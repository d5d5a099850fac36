/** @file Asks servers over HTTP whether they are worth a socket. */

import { sleep } from "../lib/sleep.js";
import { readJson } from "./received.js";
import { timeoutSignal } from "./retry.js";
import { fetchFrom, server, serverUrls, useServer } from "./servers.js";

const PROBE_TIMEOUT_MS = 3_000;
/** Nodes gain a quorum at slightly different times, and a needless switch would cost a tap. */
const QUORUM_WAIT_MS = 3_000;

/**
 * Resolve to true if the server at `url` answers. A proxy whose node is down gives a 5xx status.
 *
 * @param {string} url
 * @param {AbortSignal} signal
 */
export async function isReachable(url, signal) {
  try {
    return (await fetchFrom(url, "app", { signal })).status < 500;
  } catch {
    return false;
  }
}

/**
 * Resolve to true if the server at `url` answers a GET with JSON that satisfies `condition`.
 *
 * @template {string} Path
 * @param {string} url
 * @param {Path} path
 * @param {(reply: Reply<"GET", Path>) => boolean} condition
 */
async function probe(url, path, condition) {
  const signal = timeoutSignal(PROBE_TIMEOUT_MS, server.requests.signal);
  try {
    return condition(await readJson(await fetchFrom(url, path, { signal })));
  } catch {
    return false;
  }
}

/**
 * Resolve to true if the server at `url` has a quorum at this table, or at another running table
 * of the group. The page thus returns to the original from a table that a fallback has made up.
 *
 * @param {string} url
 * @param {PageState} table
 */
const hasLiveTable = (url, { chain, group }) =>
  probe(url, "table", (state) => {
    const isCurrent = state.chain === chain || (state.group === group && !state.view.ended);
    return isCurrent && state.view.quorum_shortfall === 0;
  });

/**
 * Resolve to true if the page should leave its fallback for the server at `url`.
 *
 * @param {string} url
 * @param {PageState} table
 */
async function isBetter(url, table) {
  if (!url)
    return (await probe(url, "app", (app) => app.stage === "lobby")) || hasLiveTable(url, table);
  if (url === server.url || !(await hasLiveTable(url, table))) return false;
  await sleep(QUORUM_WAIT_MS);
  return !(await hasLiveTable(server.url, table));
}

/**
 * Switch from a fallback to the original server if that is back, or to another fallback if the
 * others have left this one behind at a stalled table.
 *
 * @param {PageState} table The latest state.
 */
export function lookForBetterServer(table) {
  const source = server;
  for (const url of table.view.quorum_shortfall > 0 ? serverUrls() : [""])
    isBetter(url, table).then(
      (shouldSwitch) => shouldSwitch && source === server && useServer(url),
    );
}
