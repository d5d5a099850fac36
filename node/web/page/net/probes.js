/** @file Asks servers whether they are worth a socket, and whether they accept the link. */

import { sleep } from "../lib/sleep.js";
import { guestInvite } from "../lib/viewer.js";
import { readJson } from "./received.js";
import { GUEST_TIMEOUT_MS, timeoutSignal } from "./retry.js";
import { fetchFrom, hasFailedOver, otherFallbacks, server, useServer } from "./servers.js";
import { LiveSocket } from "./socket.js";

const PROBE_TIMEOUT_MS = 3_000;
/** Nodes gain a quorum at slightly different times, and a needless switch would cost a tap. */
const QUORUM_WAIT_MS = 3_000;
/**
 * How long a table or a server that the page has left must play before the page goes back. A
 * computer that has just woken takes up to 8 s to notice that its links are dead.
 */
const STEADY_MS = 12_000;

/** @type {TableState} The latest state that the page has shown. */
let table;
/** @type {Set<string>} The ids of the tables that it has shown before. */
const leftTables = new Set();
/** @type {Map<string, number>} By url, in `performance.now()` time. */
const playingSince = new Map();
let isSearching = false;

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
 * Try this tab's public link as a friend would, who has no seat. An HTTP request could not do that,
 * because its cookie may hold the pass.
 *
 * @returns {Promise<"valid" | "refused" | "unanswered">}
 */
export const tryPublicLink = () =>
  new Promise((resolve) => {
    const socket = new LiveSocket(server, {
      onOpen: () => socket.sendHello({ invite: guestInvite }),
      onApp() {
        resolve("valid");
        socket.close();
      },
      onTable() {},
      onDice() {},
      onAlive() {},
      onClose: ({ code }) => resolve(code === "needs_link" ? "refused" : "unanswered"),
    });
    socket.closeAfter(GUEST_TIMEOUT_MS);
    socket.open();
  });

/**
 * Resolve to the JSON with which the server at `url` answers a GET, or to null.
 *
 * @template {string} Path
 * @param {string} url
 * @param {Path} path
 * @returns {Promise<?Reply<"GET", Path>>}
 */
async function probe(url, path) {
  const signal = timeoutSignal(PROBE_TIMEOUT_MS, server.requests.signal);
  try {
    return await readJson(await fetchFrom(url, path, { signal }));
  } catch {
    return null;
  }
}

/** Note that the page shows this state of the server in use. @param {TableState} state */
export function noteShown(state) {
  if (table) leftTables.add(table.chain);
  leftTables.delete(state.chain);
  playingSince.delete(server.url);
  table = state;
}

const isStalled = () => table.service === "waiting" || table.service === "cut_off";

/**
 * Note a server's status, and return true if it has been playing for `STEADY_MS`.
 *
 * @param {string} url
 * @param {PageState["service"]} [status]
 */
function isSteady(url, status) {
  if (status !== "playing") playingSince.delete(url);
  else if (!playingSince.has(url)) playingSince.set(url, performance.now());
  return performance.now() >= (playingSince.get(url) ?? Infinity) + STEADY_MS;
}

/**
 * Return true if the server in use has been left behind at an earlier table. If that table plays
 * on, the page goes back to it, because a fallback may have made up the later one.
 *
 * @param {PageState} state
 */
export function isOutdated({ chain, service }) {
  if (!leftTables.has(chain) || service === "ended") return false;
  const hasOriginalMoved = !(hasFailedOver() || table.server.url);
  return !(hasOriginalMoved || isSteady(server.url, service));
}

/**
 * Resolve to the service of the server at `url` if the page could play through it, or else to null.
 *
 * @param {string} url
 * @param {boolean} [isWary] The server must have been playing for a while.
 */
async function usableService(url, isWary = false) {
  const service = await probe(url, "service");
  const hasBeenSteady = isSteady(url, service?.status);
  if (service?.group !== table.group) return null;
  const hasLeft = leftTables.has(service.chain);
  if (service.status === "ended")
    return service.chain === table.chain || (isStalled() && !hasLeft) ? service : null;
  if (isWary || hasLeft) return hasBeenSteady ? service : null;
  return service.status === "playing" ? service : null;
}

/** Switch from a fallback to the original server, if that has a lobby or can serve the page. */
export async function returnToOriginal() {
  if (!hasFailedOver()) return;
  const source = server;
  // Its links may come and go, or it may still be catching up with the game's new table.
  const isWary = source.isChosen || leftTables.size > 0;
  const isBack =
    (await usableService("", isWary && !isStalled())) ||
    (await probe("", "app"))?.stage === "lobby";
  if (isBack && source === server) useServer("", true);
}

/**
 * Return the fallbacks that are worth a probe. Those that are linked to a waiting server wait with
 * it, and a whole hall must not keep asking them.
 *
 * @param {boolean} isSilent
 */
function candidates(isSilent) {
  const { hall, players, connections } = table.view;
  const skipsLinked = hall && table.service === "waiting" && !isSilent;
  const linked = players.filter((_, slot) => connections[slot]).map(({ name }) => name);
  return otherFallbacks()
    .filter(([name]) => !(skipsLinked && linked.includes(name)))
    .map(([, url]) => url);
}

/**
 * Switch to a fallback that can serve the page, if the server in use cannot. The choice is random,
 * so that a crowd spreads over all of them.
 *
 * @param {() => boolean} isSilent Returns true while the open socket's next message is overdue.
 */
export async function leaveIfStranded(isSilent) {
  if (isSearching || !(isStalled() || isSilent())) return;
  const source = server;
  /** @type {string[]} */
  const usable = [];
  const probes = candidates(isSilent()).map(async (url) => {
    const service = await usableService(url);
    // A silent server that still has its links is only busy.
    if (!service || (!isStalled() && service.linked.includes(table.host))) return;
    usable.push(url);
    await sleep(QUORUM_WAIT_MS);
  });
  isSearching = true;
  await Promise.allSettled(probes); // A fallback's answer may be malformed.
  const shouldLeave =
    usable.length && (isSilent() || (isStalled() && !(await usableService(source.url))));
  isSearching = false;
  if (shouldLeave && source === server)
    useServer(usable[Math.floor(Math.random() * usable.length)], true);
}
