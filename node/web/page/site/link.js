/**
 * @file A remote guest's encrypted link to a node, through a relay (PROTOCOL 14.7).
 *
 * The link carries the GET requests and the live socket of docs/api.md. The other end is
 * node/web/site/gateway.py.
 */

import { sleep } from "../lib/sleep.js";
import { inLinkDomain, proveSeat, seatSeed } from "../net/seat_pass.js";
import { verify } from "../verify/ed25519.js";
import { digest, toHex, utf8 } from "../verify/proof.js";
import { connectBroker } from "./mqtt.js";
import { concat, generateKeyPair, initiate } from "./noise.js";

/** @typedef {{node: Bytes, topic: string, psk: Bytes}} Target */
/** @typedef {Awaited<ReturnType<Awaited<ReturnType<typeof initiate>>["finish"]>>} Keys */
/**
 * @typedef {object} OpenRequest
 * @property {() => boolean} isAwaitingReply
 * @property {(error: unknown) => void} fail
 * @property {(kind: number, body: Bytes) => void} receive
 */

const [PING, GET, SEND, OPEN, CANCEL, SEAT] = [0, 1, 2, 3, 4, 5]; // Frames to the node.
const MESSAGE = 0; // A frame from the node. Any other kind ends its request, or is its HTTP status.
const LINK_ID_BYTES = 8;
const FRAME_HEADER_BYTES = 10;
const HANDSHAKE = 0xffff_ffff; // The sequence number of both handshake messages.
const RESPONSE_BYTES_MAX = 16 << 20; // Bounds what a hostile node can make the page decompress.
const BACKLOG_MAX = 256; // Datagrams that wait for decryption. Further ones are dropped.
const REQUESTS_MAX = 16; // The node closes a link that has more at once.
const RECORDS_PER_SECOND = 7; // See transport/broker/publish_limit.py for the slowest relay.

const NEXT_RELAY_MS = 1_000; // The head start of each relay over the next one.
const CONNECT_TIMEOUT_MS = 8_000;
const RETRANSMIT_MS = 1_000; // For the first handshake message. It doubles each time.
const TICK_MS = 500;
const REPLY_WAIT_MS = 1_500; // Silence after which a link with an open request sends a ping.
const IDLE_MS = 7_000; // The same for any link. The node drops a link that is silent for 30 s.
const PING_TIMEOUT_MS = 3_000;

/** Resolve to true if the browser has everything that a link needs. */
export const isLinkSupported = () =>
  generateKeyPair().then(
    () => "DecompressionStream" in globalThis,
    () => false,
  );

/** @param {number} value */
const uint32 = (value) => [24, 16, 8, 0].map((shift) => (value >>> shift) & 0xff);
/** @param {Bytes} bytes */
const viewOf = (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);

/** Sends API requests to one node. It connects on the first request, and again after a failure. */
export class GuestLink {
  /** @type {Target} */
  #target;
  #relays;
  /** @type {?Promise<Session>} A promise, while connecting or connected. */
  #session = null;
  /** @type {Session[]} */
  #attempts = [];

  /**
   * @param {{relays: string[], secret: Bytes, node: Bytes}} target The relays' URLs, the
   *   secret of the group's guest links, and the node's identity key.
   */
  constructor({ relays, secret, node }) {
    const topic = `bitcraps/${toHex(digest("guest-link/topic", concat(secret, node)).slice(0, 16))}`;
    this.#target = { node, topic, psk: digest("guest-link/psk", secret) };
    this.#relays = [...relays];
  }

  /**
   * Send a GET request. Rejects with a TypeError if the link fails.
   *
   * @param {string} path The path and query, such as `/api/v1/table`.
   * @param {AbortSignal} signal
   */
  async get(path, signal) {
    return (await this.#connected(signal)).get(path, signal);
  }

  /**
   * Carry a live socket. Rejects if the link fails before that opens.
   *
   * @param {Channel} channel
   */
  async openChannel(channel) {
    return (await this.#connected(channel.signal)).openChannel(channel);
  }

  /** @param {AbortSignal} signal @returns {Promise<Session>} */
  #connected(signal) {
    signal.throwIfAborted();
    const connecting = (this.#session ??= this.#connect());
    return new Promise((resolve, reject) => {
      signal.addEventListener("abort", () => reject(signal.reason));
      connecting.then(resolve, reject);
    });
  }

  /** Disconnect, and fail the open requests. A later request connects again. */
  close() {
    for (const attempt of this.#attempts) attempt.fail("the link was closed");
  }

  /** Try the relays in turn, without giving up on a slow one. The first handshake wins. */
  async #connect() {
    const attempts = this.#relays.map((relay) => new Session(relay, this.#target));
    this.#attempts = attempts;
    const timer = setTimeout(() => this.close(), CONNECT_TIMEOUT_MS);
    /** @type {Promise<unknown>} */
    let turn = Promise.resolve();
    const opened = attempts.map((attempt) => {
      const opening = turn.then(() => attempt.open());
      turn = turn.then(() => Promise.race([sleep(NEXT_RELAY_MS), attempt.ended]));
      return opening;
    });
    try {
      const session = await Promise.any(opened);
      for (const other of attempts) if (other !== session) other.fail("another relay was faster");
      session.ended.then(() => {
        this.#session = null;
        this.#relays = [...this.#relays.filter((url) => url !== session.relay), session.relay];
      });
      return session;
    } catch {
      this.#session = null;
      throw new TypeError("the node does not answer at any relay");
    } finally {
      clearTimeout(timer);
    }
  }
}

/** One handshake through one relay, and the requests that follow. A lost record ends it. */
class Session {
  /** @type {Target} */
  #target;
  #connection = new AbortController();
  #id = crypto.getRandomValues(new Uint8Array(LINK_ID_BYTES));
  /** @type {Awaited<ReturnType<typeof connectBroker>> | undefined} */
  #publish;
  /** @type {?Keys} */
  #keys = null;
  /** @type {?Bytes} */
  #provenSeed = null;
  /** @type {WritableStreamDefaultWriter<BufferSource> | undefined} */
  #inflater;
  #sending = Promise.resolve(); // WebCrypto is asynchronous, so these keep the records in order.
  #receiving = Promise.resolve();
  #backlog = 0;
  #sent = 0;
  /** @type {Promise<unknown>[]} Each resolves a second after one of the latest records. */
  #cooldowns = [];
  #received = 0;
  /** @type {Map<number, OpenRequest>} By id. */
  #requests = new Map();
  #lastRequestId = 0;
  #sentAt = 0;
  #quietSince = 0;
  #pingedAt = 0; // 0 unless a ping is unanswered.

  /** @param {string} relay @param {Target} target */
  constructor(relay, target) {
    this.relay = relay;
    this.#target = target;
    const { signal } = this.#connection;
    this.ended = new Promise((resolve) => signal.addEventListener("abort", resolve));
    this.ended.then(() => {
      for (const request of this.#requests.values()) request.fail(signal.reason);
      this.#requests.clear();
    });
  }

  /** @param {string} reason */
  fail(reason) {
    this.#connection.abort(new TypeError(reason));
  }

  /** Resolve to this session once the node has proven its identity. */
  async open() {
    const { node, topic, psk } = this.#target;
    const { signal } = this.#connection;
    signal.throwIfAborted();
    this.#provenSeed = seatSeed;
    const handshake = await initiate(
      psk,
      concat(node, this.#id),
      await generateKeyPair(),
      proveSeat,
    );
    /** @type {(value?: unknown) => void} */
    let onOpen;
    const isOpen = new Promise((resolve) => (onOpen = resolve));
    /** @param {Bytes} datagram */
    const receive = async (datagram) => {
      const [sequence, message] = [viewOf(datagram).getUint32(0), datagram.subarray(4)];
      if (this.#keys) return this.#receiveRecord(sequence, message);
      const keys = await handshake.finish(message);
      if (!verify(node, inLinkDomain(keys.payloadHash), keys.payload)) return;
      this.#keys = keys;
      onOpen();
    };
    /** @param {Bytes} datagram */
    const onMessage = (datagram) => {
      if (this.#backlog >= BACKLOG_MAX) return;
      this.#backlog++;
      this.#receiving = this.#receiving
        .then(() => receive(datagram))
        .catch(() => {}) // Anyone can publish to the topic, so invalid datagrams are ignored.
        .then(() => void this.#backlog--);
    };
    const inbox = `${topic}/${toHex(this.#id)}`;
    this.#publish = await connectBroker(this.relay, inbox, onMessage, this.#connection);
    for (let waitMs = RETRANSMIT_MS; !this.#keys; waitMs *= 2) {
      this.#publish(topic, concat(this.#id, uint32(HANDSHAKE), handshake.message));
      await Promise.race([isOpen, this.ended, sleep(waitMs)]);
      signal.throwIfAborted();
    }
    const { readable, writable } = new DecompressionStream("deflate");
    this.#inflater = writable.getWriter();
    this.#readFrames(readable.getReader()).catch(() => this.fail("the node sent invalid data"));
    this.#sentAt = this.#quietSince = Date.now();
    const timer = setInterval(() => this.#checkLiveness(), TICK_MS);
    this.ended.then(() => clearInterval(timer));
    return this;
  }

  /** @param {string} path @param {AbortSignal} signal */
  async get(path, signal) {
    /** @type {{status: number, body: Bytes}} */
    const { status, body } = await new Promise((resolve, fail) => {
      /** @type {OpenRequest} */
      const request = {
        isAwaitingReply: () => true,
        fail,
        receive: (status, body) => resolve({ status, body }),
      };
      this.#register(request, signal).then((id) => this.#sendText(GET, id, path), fail);
    });
    return new Response(body, { status });
  }

  /** @param {Channel} channel */
  async openChannel({ signal, onOpen, onMessage, onClose, isAwaitingReply }) {
    /** @type {OpenRequest["receive"]} */
    const receive = (kind, body) =>
      kind === MESSAGE ? onMessage(new TextDecoder().decode(body)) : onClose();
    const id = await this.#register({ isAwaitingReply, fail: onClose, receive }, signal);
    let kind = OPEN;
    onOpen((text) => {
      this.#sendText(kind, id, text);
      kind = SEND;
    });
  }

  /**
   * Resolve to the id of a new request, once the link has room for it.
   *
   * @param {OpenRequest} request
   * @param {AbortSignal} signal Cancels the request.
   */
  async #register(request, signal) {
    while (this.#requests.size >= REQUESTS_MAX) await sleep(TICK_MS);
    this.#connection.signal.throwIfAborted();
    signal.throwIfAborted();
    const id = ++this.#lastRequestId;
    this.#requests.set(id, request);
    signal.addEventListener("abort", () => {
      if (this.#requests.delete(id)) this.#send(CANCEL, id);
      request.fail(signal.reason);
    });
    return id;
  }

  /**
   * Send a frame of a request, after the proof of the guest's key if that is new.
   *
   * @param {number} kind
   * @param {number} id
   * @param {string} text
   */
  #sendText(kind, id, text) {
    if (this.#provenSeed !== seatSeed)
      this.#send(SEAT, 0, proveSeat(/** @type {Keys} */ (this.#keys).hash));
    this.#provenSeed = seatSeed;
    this.#quietSince = Date.now();
    this.#send(kind, id, utf8(text));
  }

  #isAwaitingReply() {
    return [...this.#requests.values()].some((request) => request.isAwaitingReply());
  }

  /** A relay drops messages silently. The ping or its answer reveals a gap to either side. */
  #checkLiveness() {
    const now = Date.now(); // Unlike `performance.now`, it advances while a phone sleeps.
    if (this.#pingedAt) {
      if (now - this.#pingedAt > PING_TIMEOUT_MS) this.fail("the node does not answer");
    } else if (
      now - this.#quietSince > (this.#isAwaitingReply() ? REPLY_WAIT_MS : IDLE_MS) ||
      now - this.#sentAt > IDLE_MS
    ) {
      this.#pingedAt = now;
      this.#send(PING, 0);
    }
  }

  /** @param {number} kind @param {number} id @param {Bytes} [content] */
  #send(kind, id, content = new Uint8Array()) {
    const sequence = this.#sent++;
    this.#sentAt = Date.now();
    this.#sending = this.#sending.then(async () => {
      const record = await /** @type {Keys} */ (this.#keys).sending.encrypt(
        sequence,
        concat([kind], uint32(id), content),
      );
      if (this.#cooldowns.length === RECORDS_PER_SECOND) await this.#cooldowns.shift();
      if (this.#connection.signal.aborted) return;
      this.#publish?.(this.#target.topic, concat(this.#id, uint32(sequence), record));
      this.#cooldowns.push(sleep(1_000));
    });
  }

  /** @param {number} sequence @param {Bytes} record */
  async #receiveRecord(sequence, record) {
    if (sequence < this.#received || this.#connection.signal.aborted) return;
    const compressed = await /** @type {Keys} */ (this.#keys).receiving.decrypt(sequence, record);
    if (sequence > this.#received++) return this.fail("the relay lost a message");
    if (!compressed.length) return this.fail("the node closed the link");
    this.#quietSince = Date.now();
    this.#pingedAt = 0;
    await /** @type {WritableStreamDefaultWriter} */ (this.#inflater).write(compressed);
  }

  /** @param {ReadableStreamDefaultReader<Bytes>} reader */
  async #readFrames(reader) {
    let buffer = new Uint8Array();
    /** @param {number} count */
    const read = async (count) => {
      if (count > RESPONSE_BYTES_MAX) throw new RangeError("the response is too large");
      const parts = [buffer];
      for (let size = buffer.length; size < count; size += parts[parts.length - 1].length)
        parts.push(/** @type {Bytes} */ ((await reader.read()).value));
      const bytes = parts.length > 1 ? concat(...parts) : buffer;
      buffer = bytes.subarray(count);
      return bytes.subarray(0, count);
    };
    for (;;) {
      const header = viewOf(await read(FRAME_HEADER_BYTES));
      const body = await read(header.getUint32(6));
      const [id, kind] = [header.getUint32(0), header.getUint16(4)];
      const request = this.#requests.get(id);
      if (kind !== MESSAGE) this.#requests.delete(id);
      request?.receive(kind, body);
    }
  }
}
