/** @file Keeps one live socket open to the best server, and passes on the states that it brings. */

import { isOutside, isOwner, ownerToken } from "../lib/viewer.js";
import { isOutdated, isReachable, leaveIfStranded, noteShown, returnToOriginal } from "./probes.js";
import { backoff, retryDelay } from "./retry.js";
import {
  acceptState,
  hasFailedOver,
  hasFallbacks,
  inviteFor,
  isDirect,
  passFor,
  server,
  tryNextServer,
} from "./servers.js";
import { LiveSocket } from "./socket.js";
import { claimSeat, isReplaced, isTabActive } from "./tabs.js";

const FIRST_STATE_TIMEOUT_MS = 5_000;
const HALL_CONNECT_TIMEOUT_MS = 30_000; // For the handshake, and again for the hello.
const WAKE_TIMEOUT_MS = 2_500; // After a phone has slept, a dead connection can look open.
const SERVER_CHECK_MS = 3_000; // The interval between looks for a better server.
const SILENCE_MS = 12_000; // A crowd's socket gets a message this often, but times out much later.

/** Stands in for the original server's state. The table screen needs no other field. */
const BARE_TABLE = /** @type {App} */ ({ stage: "table" });

/**
 * @typedef {object} AppListener
 * @property {(app: App) => void} onApp Called with each state of the original server. After the
 *   connection of a lobby or of the owner has failed, that is the last one with `isOffline`.
 * @property {() => void} onBlocked Called if the server answers, but no socket has ever opened.
 * @property {() => void} onShutOut Called if a public address refuses the page, which then gives up.
 */
/**
 * @typedef {object} TableListener
 * @property {(state: TableState) => void} onState It may throw an Error to reject the state.
 * @property {(dice: Api<"DiceMessage">) => void} onDice Called with dice that precede their state.
 * @property {(message: string) => void} onDisconnect Called with the reason, which may be "".
 * @property {() => void} onReplaced Called when another tab takes over.
 */

/** @type {AppListener} */
let appListener;
/** @type {TableListener | undefined} */
let tableListener;
/** @type {App | undefined} */
let lastApp;
/** @type {TableState | undefined} */
let lastTable;
let isHall = false; // As the original server has said.
let guestKey = "";
let runningTasks = 0; // Those of `stayConnected`.
/** Ends the wait between two connections. */
let resume = () => {};

/** One attempt to connect to the server in use, and the life of its socket. */
class Connection {
  /** @type {LiveSocket | undefined} */
  socket;
  /** True once the socket has brought all that the current screen needs. */
  hasState = false;
  heardAt = Infinity; // In `performance.now()` time.
  /** @type {(socket: ?LiveSocket) => void} */
  #resolveReady = () => {};
  /** @type {Promise<?LiveSocket>} */
  ready = new Promise((resolve) => (this.#resolveReady = resolve));

  /**
   * Connect, and resolve to the reason why the socket has closed.
   *
   * @param {number} failures How often all servers have failed since the last state.
   * @returns {Promise<Failure & {code?: string}>}
   */
  run(failures) {
    return new Promise((resolve) => {
      const socket = new LiveSocket(server, {
        onOpen: () => {
          if (mayBeHall() && !hasFailedOver()) socket.closeAfter(connectTimeoutMs(failures));
          sendHello(socket);
        },
        onApp: (app) => this.#onApp(socket, app),
        onTable: (state) => this.#onTable(socket, state),
        onDice: (dice) => tableListener?.onDice(dice),
        onAlive: () => this.#onAlive(socket),
        onClose: (failure) => {
          connection = new Connection();
          this.#resolveReady(null);
          resolve(failure);
        },
      });
      this.socket = socket;
      socket.closeAfter(connectTimeoutMs(failures));
      if (failures && isDirect) openIfReachable(socket);
      else socket.open();
    });
  }

  /** @param {LiveSocket} socket @param {App} app */
  #onApp(socket, app) {
    if (hasFailedOver()) return; // A fallback could make the page reload, or show a lobby.
    if (app.lobby) isHall = Boolean(app.lobby.hall);
    showApp(app);
    if (app.stage !== "table") this.#becomeReady(socket);
  }

  /** @param {LiveSocket} socket @param {PageState} received */
  #onTable(socket, received) {
    if (isOutdated(received)) throw new Error("");
    const state = acceptState(received);
    if (!hasFailedOver()) isHall = state.view.hall;
    if (!lastApp) showApp(BARE_TABLE); // The game goes on without the host.
    tableListener?.onState(state);
    if (socket.hasTable) {
      lastTable = state;
      noteShown(state);
      this.#becomeReady(socket);
    } else socket.closeAfter(FIRST_STATE_TIMEOUT_MS); // The listener has chosen the guest's key.
  }

  /** @param {LiveSocket} socket */
  #becomeReady(socket) {
    this.hasState = true;
    this.#resolveReady(socket);
  }

  /** @param {LiveSocket} socket */
  #onAlive(socket) {
    this.heardAt = performance.now();
    // A server whose node is down sends only heartbeats, which must not prevent a failover.
    if (this.hasState || !mayFailOver()) socket.closeAfter(socket.idleTimeoutMs);
    disconnectIfIdle();
  }
}

/** The open connection, or else the next one. */
let connection = new Connection();

const mayFailOver = () => hasFallbacks() && (!lastApp || lastApp.stage === "table");

/** A newcomer has just got the page from this server, so its silence most likely means a crowd. */
const mayBeHall = () => isHall || (!lastApp && !isOwner && isDirect && !hasFallbacks());

/**
 * Return how long a new socket may stay silent. At a busy node it waits behind those of the other
 * phones, and a retry would join the end of that queue.
 *
 * @param {number} failures How often all servers have failed since the last state.
 */
function connectTimeoutMs(failures) {
  const hasJustAnswered = server.isChosen && lastTable?.server !== server;
  if (mayBeHall() && (failures || hasJustAnswered || !mayFailOver()))
    return HALL_CONNECT_TIMEOUT_MS;
  return FIRST_STATE_TIMEOUT_MS * (mayFailOver() ? 1 : backoff(failures));
}

/** Return true if the page can do without a socket. Every tab gets one state to show. */
function isIdle() {
  const hasScreen = lastApp?.stage === "table" ? lastTable : lastApp;
  return Boolean(hasScreen) && !isTabActive() && !runningTasks;
}

function disconnectIfIdle() {
  if (isIdle()) connection.socket?.close();
}

function lookForBetterServer() {
  if (!lastTable || isIdle()) return;
  returnToOriginal();
  if (connection.hasState)
    leaveIfStranded(() => performance.now() > connection.heardAt + SILENCE_MS);
}

function wake() {
  // A hall's healthy socket can be silent for longer.
  if (!isHall) connection.socket?.closeAfter(WAKE_TIMEOUT_MS);
  resume();
}

/** @param {LiveSocket} socket */
function sendHello(socket) {
  const { url } = socket.server;
  if (isOwner) socket.sendHello({ token: ownerToken });
  else socket.sendHello({ key: guestKey, pass: passFor(url), invite: inviteFor(url) });
}

/**
 * Open the socket only if its server answers over HTTP. A browser delays a WebSocket further with
 * each one that has failed (RFC 6455 7.2.3), which would slow the return from a long outage.
 *
 * @param {LiveSocket} socket
 */
async function openIfReachable(socket) {
  if (!(await isReachable(socket.server.url, socket.signal))) return socket.close();
  socket.signal.addEventListener("abort", () => {
    if (!lastApp && !socket.hasOpened) appListener.onBlocked();
  });
  socket.open();
}

/** @param {App} app */
function showApp(app) {
  lastApp = app;
  callListener(() => appListener.onApp(app));
}

/**
 * Report an exception in `call` as a bug, so that the page goes on connecting.
 *
 * @param {() => void} call
 */
function callListener(call) {
  try {
    call();
  } catch (error) {
    reportError(error);
  }
}

/** @param {Failure & {code?: string}} failure @param {Server} source */
function showFailure({ error, code }, source) {
  const isRefused = !source.url && ["unauthorized", "needs_link", "forbidden"].includes(code ?? "");
  // The table screen explains a refusal.
  if (isRefused) showApp(BARE_TABLE);
  else if (lastApp && (isOwner || lastApp.lobby)) showApp({ ...lastApp, isOffline: true });
  callListener(() => tableListener?.onDisconnect(source.url && code ? "" : error));
}

/**
 * Follow the node, and reconnect until the page closes. Call this once.
 *
 * @param {AppListener} listener
 */
export async function followApp(listener) {
  appListener = listener;
  document.addEventListener("visibilitychange", () =>
    document.hidden ? disconnectIfIdle() : wake(),
  );
  addEventListener("pageshow", (event) => event.persisted && wake());
  addEventListener("online", wake);
  setInterval(lookForBetterServer, SERVER_CHECK_MS);
  for (let failures = 0; ;) {
    while (isIdle()) await pause();
    const [attempt, source] = [connection, server];
    const failure = await attempt.run(failures);
    if (isOutside && failure.code === "needs_link") return listener.onShutOut();
    if (attempt.hasState) failures = 0;
    if (isIdle()) continue;
    showFailure(failure, source);
    if (source !== server) continue;
    if (!attempt.hasState) {
      if (mayFailOver()) tryNextServer();
      if (hasFailedOver()) continue;
      failures += 1;
    }
    await Promise.race([pause(), retryDelay(failures)]);
  }
}

/** @returns {Promise<void>} Resolves at the next call of `resume`. */
const pause = () => new Promise((resolve) => (resume = resolve));

/**
 * Pass on the table's states, and take the seat over from other tabs. Call this once, when the
 * app's stage becomes "table".
 *
 * @param {TableListener} listener
 */
export function followTable(listener) {
  tableListener = listener;
  claimSeat(() => {
    if (isReplaced) {
      listener.onReplaced();
      return disconnectIfIdle();
    }
    connection.socket?.close(); // The tab plays again from the first state of a new socket.
    resume();
  });
}

/**
 * Follow the table from this guest's seat from now on.
 *
 * @param {string} key The guest's public key in hexadecimal.
 */
export function viewAs(key) {
  guestKey = key;
  if (connection.socket) sendHello(connection.socket);
}

/** Return the id of the table that the page shows. */
export const shownChain = () => lastTable?.chain;

/** Resolve to the socket once it has brought a state, or to null if that attempt fails. */
export const readySocket = () => connection.ready;

/**
 * Run a task that needs the socket. Until it ends, even a hidden tab stays connected.
 *
 * @template T
 * @param {() => Promise<T>} task
 */
export async function stayConnected(task) {
  if (isIdle()) resume();
  runningTasks += 1;
  try {
    return await task();
  } finally {
    runningTasks -= 1;
  }
}
