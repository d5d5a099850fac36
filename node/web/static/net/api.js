/** @file Client for the node's HTTP API and event stream (docs/api.md), with guest failover. */

import { isOnSite, linkedTable } from "../lib/site.js";
import { sleep } from "../lib/sleep.js";
import { localStorage } from "../lib/storage.js";
import { isBigScreen, isOwner, ownerToken } from "../lib/viewer.js";
import { fromHex } from "../verify/proof.js";
import { GuestLink, seatPass } from "./link.js";
import { createStateReader } from "./patches.js";
import { parseReceived } from "./received.js";

const API = "/api/v1/";
const IDLE_TIMEOUT_MS = 4_500; // The node sends a heartbeat every 2 s.
const FIRST_EVENT_TIMEOUT_MS = 5_000;
const GUEST_TIMEOUT_MS = 25_000; // The node answers an action within 20 s, with or without a result.
const OWNER_TIMEOUT_MS = 90_000; // Some of the owner's requests wait for other computers.
const RETRY_MS = 1_000;
const BACKOFF_MAX = 4; // A larger factor would delay a failover beyond 15 s.
const HOST_CHECK_MS = 3_000; // After a failover, the interval between looks for a better server.

/** @param {number} failures */
const backoff = (failures) => Math.min(2 ** failures, BACKOFF_MAX);

/** Wait before a request is repeated. The delay is random, so that a crowd does not return at once. */
export const retryDelay = (failures = 0) =>
  sleep((RETRY_MS * backoff(failures) * (1 + Math.random())) / 2);

/** @param {Response} response */
const readJson = async (response) => parseReceived(await response.text());

/* ---- Failover to another member's guest server ---- */

// The original server is the one that served this page, or on a static site the node in the link.
// A fallback is any other, which the guest has not chosen (docs/threat-model.md).

let server = { url: "", requests: new AbortController() }; // In use; "" is the original.
/**
 * [name, address] of each member's, as listed by the original server.
 *
 * @type {TableView["guest_servers"]}
 */
let guestServers = [];
// `fallbacks` has [name, url] of the other members. On a static site the url is an identity key,
// and the list is saved, because the page can be reloaded while the host is offline.
/** @type {{group?: string, fallbacks?: string[][]}} */
let { group = "", fallbacks = [] } = JSON.parse(localStorage.getItem("fallbacks") ?? "null") ?? {};
/**
 * Its CSP allows requests to them: see node/web/guests.py.
 *
 * @type {HTMLIFrameElement | undefined}
 */
let failoverFrame;

/** @type {Map<string, GuestLink>} On a static site, the `GuestLink` for each url. */
const links = new Map();

/**
 * Send a request to the server at `url`.
 *
 * @param {string} url
 * @param {string} path
 * @param {RequestInit} options
 */
function fetchFrom(url, path, options) {
  const sender = /** @type {Window} */ (url ? failoverFrame?.contentWindow : window);
  if (!isOnSite) {
    const pass = seatPass(new URL(url || location.href).host);
    const query = pass && `${path.includes("?") ? "&" : "?"}pass=${pass}`;
    return sender.fetch(url + API + path + query, options);
  }
  const table = /** @type {LinkedTable} */ (linkedTable);
  if (!links.has(url))
    links.set(url, new GuestLink({ ...table, node: fromHex(url || table.node) }));
  return /** @type {GuestLink} */ (links.get(url)).fetch(API + path, options);
}

/** Return true if the page is using a server other than the original one. */
export const hasFailedOver = () => server.url !== "";

/**
 * Store the other guest servers' addresses, and reload the failover frame if they changed.
 *
 * @param {PageState} state
 */
function updateFallbacks({ view, guest_address: guestAddress }) {
  if (isOwner || hasFailedOver()) return;
  guestServers = view.guest_servers;
  const others = isOnSite
    ? otherNodes(view)
    : guestServers
        .filter(([, address]) => address !== guestAddress)
        .map(([name, address]) => [name, `http://${address}`]);
  if (String(others) === String(fallbacks)) return;
  fallbacks = others;
  if (isOnSite) localStorage.setItem("fallbacks", JSON.stringify({ group, fallbacks }));
  else loadFailoverFrame();
}

/**
 * Return [name, identity key] of the members who run a node, except the host; online ones first.
 *
 * @param {TableView} view
 */
const otherNodes = ({ players, member_keys: keys, offline }) =>
  players
    .flatMap(({ name, guest, removed }, index) => (guest || removed ? [] : [[name, keys[index]]]))
    .filter(([, key]) => key !== linkedTable?.node)
    .sort(([a], [b]) => Number(offline.includes(a)) - Number(offline.includes(b)));

/** Replace the failover frame. The old one stays until the new one has loaded. */
async function loadFailoverFrame() {
  const listed = fallbacks;
  for (let failures = 0; listed === fallbacks; failures++) {
    const frame = document.createElement("iframe");
    frame.hidden = true;
    frame.src = `${API}failover-frame`;
    document.body.append(frame);
    const hasLoaded = await new Promise((resolve) => {
      frame.onload = resolve;
      setTimeout(resolve, GUEST_TIMEOUT_MS);
    });
    // An error page also fires the event, but its document is not accessible.
    if (hasLoaded && frame.contentDocument && listed === fallbacks) {
      failoverFrame?.remove();
      failoverFrame = frame;
      return;
    }
    frame.remove();
    await retryDelay(failures);
  }
}

/**
 * Send further requests to `url`, and abort those that the previous server has not answered.
 *
 * @param {string} url
 */
function useServer(url) {
  if (url === server.url) return;
  server.requests.abort();
  if (hasFailedOver()) links.get(server.url)?.close();
  server = { url, requests: new AbortController() };
}

const serverUrls = () => ["", ...fallbacks.map(([, url]) => url)];

/** Switch to the next server in turn. Return true if that is the original server again. */
function tryNextServer() {
  const urls = serverUrls();
  useServer(urls[(urls.indexOf(server.url) + 1) % urls.length]);
  return !hasFailedOver();
}

/**
 * Request the table's state once. After a failure, the next call asks the next server.
 *
 * @returns {Promise<OrFailure<PageState>>}
 */
export async function requestTable() {
  const reply = await request("GET", "table");
  if (reply.group && (!hasFailedOver() || reply.group === group)) return reply;
  tryNextServer();
  return { error: hasFailedOver() ? "" : (reply.error ?? "") };
}

/**
 * Return true if the server at `url` has a quorum at the table `chain`, or at another running table
 * of the group. The page thus returns to the original from a table that a fallback has made up.
 *
 * @param {string} url
 * @param {string} chain
 */
async function hasLiveTable(url, chain) {
  const timeout = new AbortController();
  setTimeout(() => timeout.abort(), HOST_CHECK_MS);
  try {
    /** @type {PageState} */
    const state = await readJson(await fetchFrom(url, "table", { signal: timeout.signal }));
    const isCurrent = state.chain === chain || (state.group === group && !state.view.ended);
    return isCurrent && state.view.quorum_shortfall === 0;
  } catch {
    return false;
  }
}

/**
 * Return a fallback's state with the names and addresses that the original server listed.
 *
 * @param {PageState} state
 */
function withKnownServers(state) {
  const [host] = /** @type {string[]} */ (fallbacks.find(([, url]) => url === server.url));
  return { ...state, host, view: { ...state.view, guest_servers: guestServers } };
}

/**
 * Send a request to the server in use.
 *
 * @param {string} path
 * @param {RequestInit} [options]
 */
function apiFetch(path, options) {
  const signal = options?.signal ?? timeoutSignal();
  return fetchFrom(server.url, path, { ...FETCH_DEFAULTS, ...options, signal });
}

/** Return a signal that aborts a request when it takes too long, or the page switches servers. */
function timeoutSignal(ms = isOwner ? OWNER_TIMEOUT_MS : GUEST_TIMEOUT_MS) {
  const attempt = new AbortController();
  const { signal } = attempt;
  server.requests.signal.addEventListener("abort", () => attempt.abort(), { signal });
  watchdog(attempt)(ms);
  return signal;
}

/**
 * Guests add no headers, so their cross-origin requests need no CORS preflight.
 *
 * @type {Record<string, string>}
 */
const AUTH_HEADERS = isOwner ? { Authorization: `Bearer ${ownerToken}` } : {};
/** @type {RequestInit} */
const FETCH_DEFAULTS = { headers: AUTH_HEADERS, redirect: "error" };
const STREAM_HEADERS = { ...AUTH_HEADERS, Accept: "text/event-stream" };

/**
 * Send an API request. Resolves to the JSON reply or to {error}; a network error gives "".
 *
 * @template {Method} M
 * @template {string} Path
 * @param {M} method
 * @param {Path} path
 * @param {object} [body] Bytes are sent as they are, and anything else as JSON.
 * @returns {Promise<OrFailure<Reply<M, Path>>>}
 */
export async function request(method, path, body) {
  try {
    const data = body instanceof Uint8Array ? /** @type {Bytes} */ (body) : JSON.stringify(body);
    return await readJson(await apiFetch(path, { method, body: data }));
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
 * @returns {Promise<?Failure>}
 */
export async function download(path, name) {
  try {
    const response = await apiFetch(path);
    if (!response.ok) return await readJson(response);
    saveAs(name, URL.createObjectURL(await response.blob()));
    return null;
  } catch {
    return { error: "" };
  }
}

/**
 * Return true if `source` is a fallback that the page has left.
 *
 * @param {Server} source
 */
export const isAbandoned = (source) => source.url !== "" && source !== server;

/**
 * POST a signed envelope, and retry after a network error, a timeout, a 429 or a 503. That is safe
 * because the table applies an envelope at most once.
 *
 * @param {"actions" | "actions?brief=1"} path
 * @param {Bytes} body
 * @param {Server} source The `server` of the state from which the envelope was built. If that is
 *   a fallback, no other server gets the envelope: a forged state can make it one that never
 *   executes, which would block all later ones.
 * @returns {Promise<[?OrFailure<Reply<"POST", "actions">>, boolean, Server]>}
 *   [reply or null if abandoned, whether the first attempt produced it, who replied].
 */
export async function postSigned(path, body, source) {
  for (let failures = 0; ; failures++) {
    if (isAbandoned(source)) return [null, false, source];
    try {
      const signal = timeoutSignal(GUEST_TIMEOUT_MS);
      const response = await apiFetch(path, { method: "POST", body, signal });
      if (![429, 503].includes(response.status))
        return [await readJson(response), !failures, server];
    } catch {
      // Retry below, possibly at another server.
    }
    await retryDelay(failures);
  }
}

let clockOffsetMs = 0; // The table's clock minus `performance.now()`.

/**
 * Return the milliseconds until the table's clock reaches `timeMs`; negative if it has passed.
 *
 * @param {number} timeMs
 */
export const msUntil = (timeMs) => timeMs - clockOffsetMs - performance.now();

/**
 * Tell this browser's other tabs that this one takes over, and call `onReplaced` when one does.
 * Return false if tabs cannot reach each other.
 *
 * @param {() => void} onReplaced
 */
function claimSeat(onReplaced) {
  if (isBigScreen) return; // It only watches, so it runs beside the tab that plays.
  try {
    const tabs = new BroadcastChannel(`seat ${linkedTable?.scope ?? ""}`);
    tabs.postMessage("taken");
    tabs.onmessage = onReplaced;
    return true;
  } catch {
    // Some browsers block the channel along with site data. Hidden tabs still disconnect.
    return false;
  }
}

/**
 * Return a function that aborts a stream after `ms`, unless it is called again before that.
 *
 * @param {AbortController} stream
 * @returns {(ms: number) => void}
 */
function watchdog(stream) {
  /** @type {Timer} */
  let timer;
  return (ms) => {
    clearTimeout(timer);
    timer = setTimeout(() => stream.abort(), ms);
  };
}

/**
 * Subscribe to the table's state, and reconnect indefinitely.
 *
 * Only the newest tab stays connected, a guest's only while visible. A browser opens at most six
 * connections to a server, so six event streams would block every other request. Two tabs that sign
 * with one key would also reuse sequence numbers.
 *
 * @param {string} identity The guest's public key in hexadecimal, or "".
 * @param {(state: TableState) => void} onState Called with the complete state after each update. Its
 *   `server` is an object that is replaced whenever the page switches servers.
 * @param {(message: string) => void} onDisconnect Called with the node's error message, which may be "".
 * @param {() => void} onReplaced Called when a newer tab takes over.
 */
export async function subscribe(identity, onState, onDisconnect, onReplaced) {
  /** @type {AbortController} Aborts the event stream. */
  let controller;
  /** @type {(value?: unknown) => void} */
  let wake = (_value) => {};
  let chain = "";
  let isReplaced = false;
  let isStalled = false;
  let failures = 0; // How often all servers have failed since the last state.
  // Every tab gets one state. The owner's tab shows join requests in its title while it is hidden.
  const isInactive = () => chain && (isReplaced || (document.hidden && !(isOwner && hasClaim)));
  const disconnectIfInactive = () => isInactive() && controller.abort();
  const hasClaim = claimSeat(() => {
    isReplaced = true;
    disconnectIfInactive();
    onReplaced();
  });
  // After a phone has slept, its connection can look open although it is dead.
  document.addEventListener("visibilitychange", () =>
    document.hidden ? disconnectIfInactive() : wake(),
  );
  addEventListener("pageshow", () => wake());
  addEventListener("online", () => wake());
  // Otherwise one lost connection would leave the guest with a fallback permanently, even with one
  // that the others have left behind at a stalled table.
  setInterval(() => {
    const source = server;
    if (!hasFailedOver() || isInactive()) return;
    for (const url of isStalled ? serverUrls() : [""])
      hasLiveTable(url, chain).then(async (isLive) => {
        if (!isLive || url === source.url) return;
        // Nodes gain a quorum at slightly different times, and a needless switch would cost a tap.
        if (url) await sleep(HOST_CHECK_MS);
        if ((url && (await hasLiveTable(source.url, chain))) || source !== server) return;
        controller.abort();
        useServer(url);
      });
  }, HOST_CHECK_MS);
  for (;;) {
    while (isInactive()) await new Promise((resolve) => (wake = resolve));
    controller = new AbortController();
    let hasState = false;
    const source = server;
    const abortAfter = watchdog(controller);
    wake = () => abortAfter(RETRY_MS);
    try {
      // Giving up on the only server would just add to its load.
      abortAfter(FIRST_EVENT_TIMEOUT_MS * (fallbacks.length ? 1 : backoff(failures)));
      const options = { headers: STREAM_HEADERS, signal: controller.signal };
      const response = await apiFetch(`table?as=${identity}`, options);
      if (!response.ok) throw new Error((await readJson(response)).error);
      // A server whose node is down sends only heartbeats, which must not prevent a failover.
      const onData = () => (hasState || !fallbacks.length) && abortAfter(IDLE_TIMEOUT_MS);
      const readState = createStateReader();
      await readEvents(response.body, onData, (patches) => {
        const state = readState(patches);
        if (patches.some((patch) => patch.view?.clock_ms))
          clockOffsetMs = state.view.clock_ms - performance.now();
        // A fallback's address may belong to a different group by now.
        if (source !== server || (hasFailedOver() && state.group !== group)) throw new Error("");
        if (state.node_error && fallbacks.length) throw new Error(state.node_error);
        ({ chain, group } = state);
        hasState = true;
        isStalled = state.view.quorum_shortfall > 0;
        onData();
        updateFallbacks(state);
        onState({ ...(hasFailedOver() ? withKnownServers(state) : state), server });
        disconnectIfInactive();
      });
      onDisconnect("");
    } catch (/** @type {Decoded} */ error) {
      if (!isInactive()) onDisconnect(error.name === "Error" ? error.message : "");
    }
    controller.abort();
    if (isInactive() || source !== server || (!hasState && !tryNextServer())) continue;
    failures = hasState ? 0 : failures + 1;
    await new Promise((resolve) => {
      wake = resolve;
      retryDelay(failures).then(resolve);
    });
  }
}

/** Stands in for the state of a server that sends none. The table screen needs no other field. */
const BARE_TABLE = /** @type {App} */ ({ stage: "table" });
/** @type {?App} */
let lastApp = null;

/**
 * Follow `GET /api/v1/app` on the original server, while the tab is visible.
 *
 * Resolves once the stage is "table" on a server without a home screen. That stage rarely ends, and
 * the stream would use up one of the browser's connections.
 *
 * @param {(app: App) => void} onApp Called with each state. After the connection of a lobby or of
 *   the owner has failed, that is the last one with `isOffline`.
 */
export async function watchApp(onApp) {
  for (let failures = 0; ; failures++) {
    const stream = new AbortController();
    let isDone = false;
    const abortAfter = watchdog(stream);
    const onData = () => abortAfter(IDLE_TIMEOUT_MS);
    /** @param {App} app */
    const onState = (app) => {
      lastApp = app;
      failures = 0;
      isDone = app.stage === "table" && !app.has_home;
      if (isDone || document.hidden) stream.abort();
      onApp(app);
    };
    const { signal } = stream;
    document.addEventListener("visibilitychange", () => stream.abort(), { signal });
    try {
      abortAfter(IDLE_TIMEOUT_MS * backoff(failures));
      const response = await fetchFrom("", "app", { headers: STREAM_HEADERS, signal });
      // The table screen explains why a request is refused.
      if (response.status === 401 || response.status === 404) onState(BARE_TABLE);
      else if (response.ok) await readEvents(response.body, onData, (apps) => onState(apps.at(-1)));
    } catch (/** @type {Decoded} */ error) {
      if (!(error.name === "AbortError" || error.name === "TypeError")) reportError(error);
    }
    stream.abort();
    if (!lastApp && fallbacks.length && !document.hidden) {
      tryNextServer(); // The game may be going on without the host.
      onState(BARE_TABLE);
    }
    if (isDone) return;
    if (lastApp && (isOwner || lastApp.lobby) && !document.hidden)
      onApp({ ...lastApp, isOffline: true });
    do await retryDelay(failures);
    while (document.hidden);
  }
}

/**
 * Read server-sent events until the stream ends. `onData` is also called for heartbeats.
 *
 * @param {Response["body"]} body
 * @param {() => void} onData
 * @param {(events: Decoded[]) => void} onEvents Called with the events that arrived together.
 */
async function readEvents(body, onData, onEvents) {
  const reader = /** @type {ReadableStream<BufferSource>} */ (body)
    .pipeThrough(new TextDecoderStream())
    .getReader();
  let buffer = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    onData();
    const events = (buffer + value).split("\n\n");
    buffer = events.pop() ?? "";
    const updates = events.filter((event) => event.startsWith("data: "));
    if (updates.length) onEvents(updates.map((event) => parseReceived(event.slice(6))));
  }
}
