/** @file MQTT 3.1.1 client over WebSocket: one subscription, QoS 0, no stored session. */

import { toHex, utf8 } from "../verify/proof.js";
import { concat } from "./noise.js";

const [CONNECT, CONNACK, PUBLISH, SUBSCRIBE, SUBACK] = [1, 2, 3, 8, 9]; // Packet types.
const [CLEAN_SESSION, HAS_PASSWORD, HAS_USER] = [0x02, 0x40, 0x80]; // Flags of CONNECT.
const SUBSCRIPTION_FAILED = 0x80;
const KEEP_ALIVE_SECONDS = 60; // The caller publishes more often, so PINGREQ is never needed.
const PACKET_BYTES_MAX = 1 << 17; // Twice the largest Noise message.

/** @param {string} text */
function encodeString(text) {
  const bytes = utf8(text);
  return concat([bytes.length >> 8, bytes.length & 0xff], bytes);
}

/** @param {number} type @param {number} flags @param {...ByteList} parts */
function encodePacket(type, flags, ...parts) {
  const body = concat(...parts);
  const header = [(type << 4) | flags];
  let rest = body.length;
  for (; rest > 0x7f; rest >>= 7) header.push(0x80 | (rest & 0x7f));
  return concat(header, [rest], body);
}

/**
 * Return [start of the body, end] of the first packet, or null if its header is incomplete.
 *
 * @param {Bytes} bytes
 * @returns {?[number, number]}
 */
function measurePacket(bytes) {
  let length = 0;
  for (let index = 1; index < bytes.length; index++) {
    length += (bytes[index] & 0x7f) << (7 * (index - 1));
    if (index > 3 || length > PACKET_BYTES_MAX) throw new TypeError("the packet is too large");
    if (bytes[index] < 0x80) return [index + 1, index + 1 + length];
  }
  return null;
}

/** @param {URL} address */
function encodeConnect({ username, password }) {
  const login = [username, password].filter(Boolean).map(decodeURIComponent);
  const flags = CLEAN_SESSION | (username ? HAS_USER : 0) | (password ? HAS_PASSWORD : 0);
  const clientId = toHex(crypto.getRandomValues(new Uint8Array(11))); // At most 23 characters.
  const options = [4, flags, 0, KEEP_ALIVE_SECONDS]; // Protocol level 4 is version 3.1.1.
  const fields = [clientId, ...login].map(encodeString);
  return encodePacket(CONNECT, 0, encodeString("MQTT"), options, ...fields);
}

/**
 * Connect to a broker and subscribe to one topic.
 *
 * @param {string} url `wss://[user:password@]host[:port][/path]`.
 * @param {string} topic The topic to subscribe to.
 * @param {(payload: Bytes) => void} onMessage Called for each message, in order.
 * @param {AbortController} connection Abort it to disconnect. It is aborted on any failure.
 * @returns {Promise<(topic: string, payload: Bytes) => void>} Resolves to the function that
 *   publishes, once the broker has confirmed the subscription.
 */
export function connectBroker(url, topic, onMessage, connection) {
  return new Promise((resolve, reject) => {
    connection.signal.throwIfAborted();
    const address = new URL(url);
    const connect = encodeConnect(address);
    address.username = address.password = "";
    const socket = new WebSocket(address, "mqtt");
    /** @param {string} to @param {Bytes} payload */
    const publish = (to, payload) =>
      socket.send(encodePacket(PUBLISH, 0, encodeString(to), payload));
    /** @param {number} type @param {Bytes} body */
    const onPacket = (type, body) => {
      if (type === PUBLISH) onMessage(body.slice(2 + (body[0] << 8) + body[1]));
      else if (type === CONNACK && body[1] === 0)
        socket.send(encodePacket(SUBSCRIBE, 2, [0, 1], encodeString(topic), [0]));
      else if (type === SUBACK && body[2] !== SUBSCRIPTION_FAILED) resolve(publish);
      else throw new TypeError("the relay refused the connection");
    };
    let buffer = new Uint8Array(); // WebSocket messages need not align with packets.
    socket.binaryType = "arraybuffer";
    socket.onopen = () => socket.send(connect);
    socket.onclose = () => connection.abort(new TypeError("the relay closed the connection"));
    socket.onmessage = ({ data }) => {
      try {
        buffer = concat(buffer, new Uint8Array(data));
        for (;;) {
          const bounds = measurePacket(buffer);
          if (!bounds || bounds[1] > buffer.length) return;
          onPacket(buffer[0] >> 4, buffer.subarray(...bounds));
          buffer = buffer.subarray(bounds[1]);
        }
      } catch (error) {
        connection.abort(error);
      }
    };
    connection.signal.addEventListener("abort", () => {
      socket.close();
      reject(connection.signal.reason);
    });
  });
}
