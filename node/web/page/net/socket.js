/** @file One live socket (docs/api.md): its requests, its table state and its timeout. */

import { setClock } from "./clock.js";
import { createStateReader } from "./patches.js";
import { failureOf, parseReceived } from "./received.js";
import { openChannel } from "./servers.js";

const MESSAGE_CHARS_MAX = 16 << 20; // Bounds what a hostile node can make the page parse.
const IDLE_TIMEOUT_MS = 4_500; // Unless a heartbeat names a longer one, as it does in a crowd.
const IDLE_TIMEOUT_MS_MAX = 30_000;

/** The result of a request whose socket has closed, or whose time is up. */
export const NO_ANSWER = Object.freeze({ error: "" });

/**
 * @typedef {object} SocketListener If it throws, the socket closes. A plain `Error` is the reason.
 * @property {() => void} onOpen
 * @property {(app: App) => void} onApp
 * @property {(state: PageState) => void} onTable Called with the complete state after each patch.
 * @property {(dice: Api<"DiceMessage">) => void} onDice Called only after a state of the table.
 * @property {() => void} onAlive Called after each message, which may be only a heartbeat.
 * @property {(failure: Failure & {code?: string}) => void} onClose Only a node's refusal has a code.
 */

/** A connection to one server. It never reconnects. */
export class LiveSocket {
  /** The silence after which the socket counts as dead. */
  idleTimeoutMs = IDLE_TIMEOUT_MS;
  #listener;
  #lifetime = new AbortController();
  /** @type {((text: string) => void) | null} */
  #send = null;
  /** @type {?ReturnType<typeof createStateReader>} Null from a hello until its first patch. */
  #readState = null;
  /** @type {Map<number, (result: Decoded) => void>} The requests without an answer, by id. */
  #waiting = new Map();
  /** @type {?{id: number, onResult: (result: Decoded) => void}} The latest join request. */
  #join = null;
  #lastId = 0;
  #hasReceived = false;
  #guestKey = ""; // That of the latest hello.
  /** @type {Timer} */
  #timer;

  /** @param {Server} server @param {SocketListener} listener */
  constructor(server, listener) {
    this.server = server;
    this.#listener = listener;
    /** Aborts when the socket closes. */
    this.signal = this.#lifetime.signal;
    server.requests.signal.addEventListener("abort", () => this.close(), { signal: this.signal });
  }

  /** True if the socket has opened, even if it has closed since. */
  get hasOpened() {
    return this.#send !== null;
  }

  /** True if a state of the table has arrived since the latest hello. */
  get hasTable() {
    return this.#readState !== null;
  }

  /** Start to connect. A failure closes the socket. */
  open() {
    openChannel(this.server.url, {
      signal: this.signal,
      onOpen: (send) => {
        this.#send = send;
        this.#listener.onOpen();
      },
      onMessage: (text) => this.#receive(text),
      onClose: () => this.close(),
      isAwaitingReply: () => !this.#hasReceived || this.#waiting.size > 0,
    }).catch(() => this.close());
  }

  /** @param {Failure} [failure] */
  close(failure = NO_ANSWER) {
    if (this.signal.aborted) return;
    this.#lifetime.abort();
    clearTimeout(this.#timer);
    this.#listener.onClose(failure);
    for (const onResult of this.#waiting.values()) onResult(NO_ANSWER);
    this.#join?.onResult(NO_ANSWER);
  }

  /**
   * Close the socket after `ms`, unless this is called again before that.
   *
   * @param {number} ms
   */
  closeAfter(ms) {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.close(), ms);
  }

  /**
   * Say who views the page. The patches that are on their way to the previous viewer are dropped.
   *
   * @param {Omit<ClientMessage<"hello">, "type">} viewer
   */
  sendHello(viewer) {
    this.#readState = null;
    this.#guestKey = viewer.key ?? "";
    if (!this.signal.aborted) this.#send?.(JSON.stringify({ type: "hello", ...viewer }));
  }

  /**
   * Send a request. Resolves to its result, to the node's {error, code}, or to `NO_ANSWER`.
   *
   * @template {keyof SocketResults} Type
   * @param {Type} type
   * @param {SocketRequest<Type>} fields
   * @param {number} [timeoutMs] Without it, the request waits for as long as the socket is open.
   * @returns {Promise<OrFailure<SocketResults[Type]> & {code?: string}>}
   */
  request(type, fields, timeoutMs) {
    return new Promise((resolve) => {
      const id = this.#start({ type, ...fields }, resolve);
      if (timeoutMs) setTimeout(() => this.#settle(id, NO_ANSWER), timeoutMs);
    });
  }

  /**
   * Send a join request, which replaces the socket's previous one.
   *
   * @param {SocketRequest<"join">} fields
   * @param {(result: OrFailure<Api<"JoinReply">>) => void} onResult Called with the result and with
   *   each change of it, and with `NO_ANSWER` when the socket closes.
   */
  join(fields, onResult) {
    this.#join = { id: this.#start({ type: "join", ...fields }, onResult), onResult };
  }

  /** @param {object} request @param {(result: Decoded) => void} onResult */
  #start(request, onResult) {
    const id = ++this.#lastId;
    this.#waiting.set(id, onResult);
    if (this.signal.aborted) this.#settle(id, NO_ANSWER);
    else this.#send?.(JSON.stringify({ ...request, id }));
    return id;
  }

  /** @param {number} id @param {unknown} result */
  #settle(id, result) {
    const onResult = this.#waiting.get(id);
    this.#waiting.delete(id);
    onResult?.(result ?? { error: "" });
  }

  /** @param {string} text */
  #receive(text) {
    this.#hasReceived = true;
    try {
      if (text.length > MESSAGE_CHARS_MAX) throw new RangeError("the message is too large");
      this.#dispatch(parseReceived(text));
      if (!this.signal.aborted) this.#listener.onAlive();
    } catch (/** @type {Decoded} */ error) {
      this.close({ error: error.name === "Error" ? error.message : "" });
    }
  }

  /** @param {NodeMessage} message */
  #dispatch(message) {
    switch (message.type) {
      case "app":
        return this.#listener.onApp(message.state);
      case "table":
        return this.#applyPatch(message);
      case "dice":
        return this.hasTable ? this.#listener.onDice(message) : undefined;
      case "reply":
        return this.#settle(message.id, message.result);
      case "error":
        return message.id
          ? this.#settle(message.id, failureOf(message))
          : this.close(failureOf(message));
      case "heartbeat":
        this.idleTimeoutMs = Math.min(message.timeout_ms, IDLE_TIMEOUT_MS_MAX) || IDLE_TIMEOUT_MS;
        return;
      case "join":
        if (message.id === this.#join?.id) this.#join.onResult(message.result);
    }
  }

  /** @param {{patch: Decoded, reset?: boolean, key?: string}} message */
  #applyPatch({ patch, reset, key = "" }) {
    if (reset && key === this.#guestKey) this.#readState = createStateReader();
    if (!this.#readState) return;
    const state = this.#readState(patch);
    if (patch.view?.clock_ms) setClock(state.view.clock_ms);
    this.#listener.onTable(state);
  }
}
