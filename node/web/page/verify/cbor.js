/** @file Canonical CBOR (PROTOCOL 2) for unsigned integers, bytes, text and arrays. */

const INT_MAX = 2n ** 63n - 1n;
const DEPTH_MAX = 8;
const ITEMS_MAX = 2 ** 16;
const [UINT, BYTES, TEXT, ARRAY] = [0, 2, 3, 4];
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @param {number} majorType @param {number | bigint} count */
function encodeHead(majorType, count) {
  if (count < 24) return [(majorType << 5) | Number(count)];
  const width = [0, 1, 2].find((power) => count < 2n ** (8n << BigInt(power))) ?? 3;
  const bytes = new DataView(new ArrayBuffer(8));
  bytes.setBigUint64(0, BigInt(count));
  return [(majorType << 5) | (24 + width), ...new Uint8Array(bytes.buffer, 8 - (1 << width))];
}

/**
 * Encode a value. An integer is a number or a BigInt from 0 to 2^63 - 1.
 *
 * @param {Encodable} value
 */
export function encode(value) {
  /** @type {number[]} */
  const out = [];
  /** @param {Encodable} item */
  function append(item) {
    const bytes = typeof item === "string" ? new TextEncoder().encode(item) : item;
    const isInteger =
      typeof item === "bigint" || (typeof item === "number" && Number.isSafeInteger(item));
    if (Array.isArray(item)) {
      out.push(...encodeHead(ARRAY, item.length));
      item.forEach(append);
    } else if (bytes instanceof Uint8Array) {
      out.push(...encodeHead(item === bytes ? BYTES : TEXT, bytes.length));
      for (const byte of bytes) out.push(byte);
    } else if (isInteger && item >= 0 && item <= INT_MAX) {
      out.push(...encodeHead(UINT, item));
    } else throw new TypeError(`cannot encode ${item}`);
  }
  append(value);
  return Uint8Array.from(out);
}

/**
 * Decode canonical CBOR, and throw on any other input. Integers from 2^53 up become BigInts.
 *
 * @param {Bytes} data
 * @returns {Decoded}
 */
export function decode(data) {
  let [offset, items] = [0, 0];
  /** @param {string} reason @returns {never} */
  function fail(reason) {
    throw new Error(`invalid CBOR: ${reason} at byte ${offset}`);
  }
  /** @param {number} size */
  function readBytes(size) {
    if (size > data.length - offset) fail("input is truncated");
    return data.slice(offset, (offset += size));
  }
  /** @param {number} info */
  function readArgument(info) {
    if (info < 24) return info;
    if (info > 27) fail("indefinite or reserved length");
    const width = info - 24;
    const count = readBytes(1 << width).reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
    if (count < (width ? 2n ** (4n << BigInt(width)) : 24n))
      fail("integer is not in its shortest form");
    return count <= Number.MAX_SAFE_INTEGER ? Number(count) : count;
  }
  /** @param {number} depth @returns {Encodable} */
  function readItem(depth) {
    const [first] = readBytes(1);
    const count = readArgument(first & 31);
    if (++items > ITEMS_MAX) fail("too many items");
    switch (first >> 5) {
      case UINT:
        return count <= INT_MAX ? count : fail("integer is too large");
      case BYTES:
        return readBytes(Number(count));
      case TEXT:
        return utf8.decode(readBytes(Number(count)));
      case ARRAY:
        if (depth === DEPTH_MAX || count > data.length) fail("array is too deep or too long");
        return Array.from({ length: Number(count) }, () => readItem(depth + 1));
      default:
        return fail("unsupported major type");
    }
  }
  // A forged proof can have an array in place of bytes. Its 281 would be hashed as the byte 25.
  if (!(data instanceof Uint8Array)) fail("input is not a byte string");
  const value = readItem(0);
  return offset === data.length ? value : fail("trailing data");
}
