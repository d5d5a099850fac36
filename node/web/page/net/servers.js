/**
 * @file The servers that the page may use, which of them it uses, and how it reaches each.
 *
 * The original server is the one that served this page, or with an add-on the node in the link.
 * A fallback is any other, which the guest has not chosen (docs/threat-model.md).
 */

import { addOn } from "../lib/add_on.js";
import { errorText } from "../lib/format.js";
import { sleep } from "../lib/sleep.js";
import { localStorage } from "../lib/storage.js";
import { guestInvite, isOutside, isOwner, ownerToken } from "../lib/viewer.js";
import { GUEST_TIMEOUT_MS, retryDelay } from "./retry.js";
import { seatPass } from "./seat_pass.js";

const API = "/api/v1/";
const HELD_SOCKET_MS = 300; // On a LAN, a socket normally opens much sooner.
/** See node/web/http/proxy.py. Tabs share it, so each request sets it anew. */
const CREDENTIALS_COOKIE = "__Host-bitcraps";
const COOKIE_ATTRIBUTES = "Path=/; Secure; SameSite=Strict; Max-Age=60";
/**
 * Guests add no headers, so their cross-origin requests need no CORS preflight.
 *
 * @type {Record<string, string>}
 */
const AUTH_HEADERS = isOwner ? { Authorization: `Bearer ${ownerToken}` } : {};
/** @type {RequestInit} */
const FETCH_DEFAULTS = { headers: AUTH_HEADERS, redirect: "error" };

/** @type {Server} The server in use. The url of the original one is "". */
export let server = { url: "", requests: new AbortController() };
/**
 * [name, address] of each member's, as listed by the original server.
 *
 * @type {TableView["guest_servers"]}
 */
let guestServers = [];
// `fallbacks` has [name, url] of the other members. With an add-on the url is an identity key,
// and the list is saved, because the page can be reloaded while the host is offline.
// `keys` are the `founding_keys` that the original server has listed.
/** @type {{group?: string, fallbacks?: string[][], keys?: PageState["founding_keys"]}} */
let {
  group = "",
  fallbacks = [],
  keys = [],
} = JSON.parse(localStorage.getItem("fallbacks") ?? "null") ?? {};
/**
 * Its CSP allows requests to them: see node/web/guests/server.py.
 *
 * @type {HTMLIFrameElement | undefined}
 */
let failoverFrame;

/** True if the page connects to the nodes' guest servers, one of which has served it. */
export const isDirect = !addOn;

/**
 * Return the window whose Content Security Policy allows the server at `url`.
 *
 * @param {string} url
 */
const windowFor = (url) =>
  /** @type {typeof window} */ (url ? failoverFrame?.contentWindow : window);

/**
 * Return the guest's pass for the server at `url`, or "". A link proves the seat by itself.
 *
 * @param {string} url
 */
export function passFor(url) {
  const pass = addOn ? "" : seatPass(new URL(url || location.href).host);
  if (!isOutside) return pass;
  // A page that has just been loaded does not learn its group, and so its key, until it is let in.
  if (pass) localStorage.setItem("pass", pass);
  return localStorage.getItem("pass") ?? "";
}

/**
 * Return the invite to present to the server at `url`. A fallback never gets it.
 *
 * @param {string} url
 */
export const inviteFor = (url) => (url ? "" : guestInvite);

/**
 * Put a guest's credentials where the next request has them. Return those that go into its query.
 *
 * @param {string} url
 */
function presentCredentials(url) {
  const pass = passFor(url);
  if (!isOutside) return pass && `pass=${pass}`;
  const credentials = `invite=${encodeURIComponent(guestInvite)}&pass=${pass}`;
  if (!navigator.cookieEnabled) return credentials;
  // biome-ignore lint/suspicious/noDocumentCookie: Older phones have no Cookie Store API.
  document.cookie = `${CREDENTIALS_COOKIE}=${credentials}; ${COOKIE_ATTRIBUTES}`;
  return "";
}

/**
 * Send an HTTP request to the server at `url`. With an add-on, that is always a GET.
 *
 * @param {string} url
 * @param {string} path
 * @param {RequestInit & {signal: AbortSignal}} options
 */
export function fetchFrom(url, path, options) {
  if (addOn) return addOn.linkTo(url).get(API + path, options.signal);
  const credentials = presentCredentials(url);
  const query = credentials && `${path.includes("?") ? "&" : "?"}${credentials}`;
  // A relative URL would inherit a password from the page's link, and `fetch` refuses those.
  const target = (url || location.origin) + API + path + query;
  return windowFor(url).fetch(target, { ...FETCH_DEFAULTS, ...options });
}

/**
 * Open what carries a live socket to the server at `url`. Rejects if it cannot even start.
 *
 * @param {string} url
 * @param {Channel} channel
 */
export async function openChannel(url, channel) {
  const { signal } = channel;
  if (signal.aborted) return;
  if (addOn) return addOn.linkTo(url).openChannel(channel);
  const origin = (url || location.origin).replace(/^http/, "ws"); // https becomes wss.
  const socket = new (windowFor(url).WebSocket)(`${origin}${API}live`);
  let hasOpened = false;
  socket.onopen = () => {
    hasOpened = true;
    channel.onOpen((text) => socket.send(text));
  };
  socket.onmessage = (event) => channel.onMessage(event.data);
  socket.onerror = channel.onClose;
  socket.onclose = channel.onClose;
  signal.addEventListener("abort", () => socket.close());
  releaseSocket(url, signal, () => hasOpened);
}

/**
 * Send small requests while a socket is connecting. Safari 26 can hold a socket to a LAN address
 * back until the page's next request (WebKit bug 302823). A slow server gets one at a time.
 *
 * @param {string} url
 * @param {AbortSignal} signal Aborts when the socket closes.
 * @param {() => boolean} hasOpened
 */
async function releaseSocket(url, signal, hasOpened) {
  for (let waitMs = HELD_SOCKET_MS; ; waitMs *= 3) {
    await sleep(waitMs);
    if (hasOpened() || signal.aborted) return;
    /** @type {RequestInit} */
    const options = { method: "HEAD", mode: "no-cors", cache: "no-store", signal };
    await windowFor(url)
      .fetch(`${url || location.origin}/`, options)
      .catch(() => {});
  }
}

export const hasFallbacks = () => fallbacks.length > 0;

/** Return true if the page is using a server other than the original one. */
export const hasFailedOver = () => server.url !== "";

/**
 * Store the other guest servers' addresses, and reload the failover frame if they changed.
 *
 * @param {PageState} state
 */
function updateFallbacks({
  view,
  guest_address: guestAddress,
  service,
  founding_keys: listedKeys,
}) {
  if (isOwner || hasFailedOver()) return;
  guestServers = view.guest_servers;
  const others = addOn
    ? addOn.fallbacksOf(view)
    : guestServers
        .filter(([, address]) => address !== guestAddress)
        .map(([name, address]) => [name, `http://${address}`]);
  // A new table learns the addresses only as its links come up.
  const isIncomplete = service !== "playing" && others.length < fallbacks.length;
  const hasNewServers = !isIncomplete && String(others) !== String(fallbacks);
  if (!hasNewServers && String(listedKeys) === String(keys)) return;
  keys = listedKeys;
  if (hasNewServers) fallbacks = others;
  if (addOn) localStorage.setItem("fallbacks", JSON.stringify({ group, fallbacks, keys }));
  else if (hasNewServers) loadFailoverFrame();
}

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
 * Use the server at `url` from now on. That ends the previous server's socket and requests.
 *
 * @param {string} url
 * @param {boolean} [isChosen] A probe has found that it can serve the page.
 */
export function useServer(url, isChosen = false) {
  if (url === server.url) return;
  server.requests.abort();
  if (hasFailedOver()) addOn?.linkTo(server.url).close();
  server = { url, requests: new AbortController(), isChosen };
}

/** Return [name, url] of each fallback that is not in use. */
export const otherFallbacks = () => fallbacks.filter(([, url]) => url !== server.url);

/** Switch to the next server in turn. */
export function tryNextServer() {
  const urls = ["", ...fallbacks.map(([, url]) => url)];
  useServer(urls[(urls.indexOf(server.url) + 1) % urls.length]);
}

/**
 * Return true if `source` is a fallback that the page has left.
 *
 * @param {Server} source
 */
export const isAbandoned = (source) => source.url !== "" && source !== server;

/**
 * Return a fallback's state with the names, keys and addresses that the original server listed.
 *
 * @param {PageState} state
 */
function withKnownServers(state) {
  const [host] = /** @type {string[]} */ (fallbacks.find(([, url]) => url === server.url));
  return {
    ...state,
    host,
    guest_address: addOn ? "" : server.url.replace("http://", ""),
    guest_networks: {},
    founding_keys: keys,
    view: { ...state.view, guest_servers: guestServers },
  };
}

/**
 * Return what the page may use of a state from the server in use, and learn the fallbacks from it.
 * Throws an Error if the page should leave that server.
 *
 * @param {PageState} state
 * @returns {TableState}
 */
export function acceptState(state) {
  // A fallback's address may belong to a different group by now.
  if (hasFailedOver() && state.group !== group) throw new Error("");
  if (state.node_error && hasFallbacks()) throw new Error(errorText(state.node_error));
  group = state.group;
  updateFallbacks(state);
  return { ...(hasFailedOver() ? withKnownServers(state) : state), server };
}
