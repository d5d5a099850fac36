/**
 * @file Initiator of Noise_NNpsk0_25519_AESGCM_SHA256 (Noise spec, revision 34), on WebCrypto.
 *
 * The handshake is `-> psk, e`, `<- e, ee`. The responder is transport/noise_psk.py. A payload may
 * be computed from the handshake hash, so that it can contain a signature of that hash.
 */

const PROTOCOL = new TextEncoder().encode("Noise_NNpsk0_25519_AESGCM_SHA256");
const KEY_BYTES = 32;
const EMPTY = new Uint8Array();

/**
 * Return the concatenation of arrays of bytes.
 *
 * @param {...ByteList} parts
 */
export function concat(...parts) {
  const result = new Uint8Array(parts.reduce((total, part) => total + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    result.set(part, offset);
    offset += part.length;
  }
  return result;
}

/** @param {...ByteList} parts */
const hashOf = async (...parts) =>
  new Uint8Array(await crypto.subtle.digest("SHA-256", concat(...parts)));

/**
 * Return the three outputs of Noise's HKDF, which is RFC 5869 with an empty `info`.
 *
 * @param {Bytes} chainingKey
 * @param {BufferSource} material
 */
async function hkdf(chainingKey, material) {
  const key = await crypto.subtle.importKey("raw", material, "HKDF", false, ["deriveBits"]);
  const algorithm = { name: "HKDF", hash: "SHA-256", salt: chainingKey, info: EMPTY };
  const bytes = new Uint8Array(await crypto.subtle.deriveBits(algorithm, key, 3 * 8 * KEY_BYTES));
  return [0, 1, 2].map((index) => bytes.slice(index * KEY_BYTES, (index + 1) * KEY_BYTES));
}

/**
 * Return AES-256-GCM with Noise's nonce format. `decrypt` rejects if authentication fails.
 *
 * @param {Bytes} keyBytes
 */
async function createCipher(keyBytes) {
  const usages = /** @type {KeyUsage[]} */ (["encrypt", "decrypt"]);
  const key = await crypto.subtle.importKey("raw", keyBytes, "AES-GCM", false, usages);
  /**
   * @param {"encrypt" | "decrypt"} operation
   * @param {number} nonce
   * @param {Bytes} data
   * @param {Bytes} additionalData
   */
  const apply = async (operation, nonce, data, additionalData) => {
    const iv = new Uint8Array(12);
    new DataView(iv.buffer).setBigUint64(4, BigInt(nonce));
    const algorithm = { name: "AES-GCM", iv, additionalData };
    return new Uint8Array(await crypto.subtle[operation](algorithm, key, data));
  };
  return {
    /** @param {number} nonce @param {Bytes} plaintext @param {Bytes} [hash] */
    encrypt: (nonce, plaintext, hash = EMPTY) => apply("encrypt", nonce, plaintext, hash),
    /** @param {number} nonce @param {Bytes} ciphertext @param {Bytes} [hash] */
    decrypt: (nonce, ciphertext, hash = EMPTY) => apply("decrypt", nonce, ciphertext, hash),
  };
}

/** Resolve to a new X25519 key pair. Rejects if the browser does not have X25519. */
export const generateKeyPair = async () =>
  /** @type {CryptoKeyPair} */ (await crypto.subtle.generateKey("X25519", false, ["deriveBits"]));

/**
 * Begin a handshake.
 *
 * @param {Bytes} psk The 32-byte pre-shared key.
 * @param {Bytes} prologue Bytes on which both parties must agree.
 * @param {CryptoKeyPair} ephemeral A result of `generateKeyPair` that is used for nothing else.
 * @param {(hash: Bytes) => Bytes} makePayload Gets the hash just before the payload.
 * @returns The first `message`, and the function `finish` for the reply. `finish` rejects if the
 *   reply is invalid, and may then be called with another one.
 */
export async function initiate(psk, prologue, ephemeral, makePayload) {
  const ownKey = new Uint8Array(await crypto.subtle.exportKey("raw", ephemeral.publicKey));
  const [afterPsk, extraHash] = await hkdf(PROTOCOL, psk);
  const firstHash = await hashOf(await hashOf(await hashOf(PROTOCOL, prologue), extraHash), ownKey);
  const [afterOwnKey, firstKey] = await hkdf(afterPsk, ownKey);
  const sealed = await (await createCipher(firstKey)).encrypt(0, makePayload(firstHash), firstHash);

  /** @param {Bytes} reply */
  async function finish(reply) {
    const [remoteKey, ciphertext] = [reply.slice(0, KEY_BYTES), reply.slice(KEY_BYTES)];
    const payloadHash = await hashOf(await hashOf(firstHash, sealed), remoteKey);
    const [afterRemoteKey] = await hkdf(afterOwnKey, remoteKey);
    const remote = await crypto.subtle.importKey("raw", remoteKey, "X25519", false, []);
    const exchange = { name: "X25519", public: remote };
    const shared = await crypto.subtle.deriveBits(exchange, ephemeral.privateKey, 8 * KEY_BYTES);
    const [chainingKey, key] = await hkdf(afterRemoteKey, shared);
    const payload = await (await createCipher(key)).decrypt(0, ciphertext, payloadHash);
    const [sendingKey, receivingKey] = await hkdf(chainingKey, EMPTY);
    return {
      payload,
      payloadHash,
      hash: await hashOf(payloadHash, ciphertext),
      sending: await createCipher(sendingKey),
      receiving: await createCipher(receivingKey),
    };
  }
  return { message: concat(ownKey, sealed), finish };
}
