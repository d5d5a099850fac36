/* The one encoding of a value (docs/protocol.md 2): counts, bytes, text, and lists of these. */

const INT_MAX = 2n ** 63n - 1n;
const DEPTH_MAX = 8;
const ITEMS_MAX = 2 ** 16;
const [COUNT, BYTES, TEXT, LIST] = [0, 2, 3, 4];
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

function head(kind, count) {
  if (count < 24) return [(kind << 5) | Number(count)];
  const width = [0, 1, 2, 3].find((power) => count < 2n ** (8n << BigInt(power)));
  const bytes = new DataView(new ArrayBuffer(8));
  bytes.setBigUint64(0, BigInt(count));
  return [(kind << 5) | (24 + width), ...new Uint8Array(bytes.buffer, 8 - (1 << width))];
}

/** Return the encoding of a value; a count is a number or a BigInt from 0 to 2^63 - 1. */
export function encode(value) {
  const out = [];
  function put(item) {
    const bytes = typeof item === "string" ? new TextEncoder().encode(item) : item;
    const isWhole = typeof item === "bigint" || Number.isSafeInteger(item);
    if (Array.isArray(item)) {
      out.push(...head(LIST, item.length));
      item.forEach(put);
    } else if (bytes instanceof Uint8Array) {
      out.push(...head(item === bytes ? BYTES : TEXT, bytes.length));
      for (const byte of bytes) out.push(byte);
    } else if (isWhole && item >= 0 && item <= INT_MAX) {
      out.push(...head(COUNT, item));
    } else throw new TypeError(`${item} has no encoding`);
  }
  put(value);
  return Uint8Array.from(out);
}

/** Return the value that bytes encode, or throw if they are not its one encoding. A count from 2^53 on
    is a BigInt. */
export function decode(data) {
  let [at, items] = [0, 0];
  function refuse(why) {
    throw new Error(`not the encoding of a value: ${why} at byte ${at}`);
  }
  function take(size) {
    if (size > data.length - at) refuse("it is cut off");
    return data.slice(at, (at += size));
  }
  function argument(low) {
    if (low < 24) return low;
    if (low > 27) refuse("a length is open");
    const width = low - 24;
    const count = take(1 << width).reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
    if (count < (width ? 2n ** (4n << BigInt(width)) : 24n)) refuse("a number is too long");
    return count <= Number.MAX_SAFE_INTEGER ? Number(count) : count;
  }
  function next(depth) {
    const [first] = take(1);
    const count = argument(first & 31);
    if (++items > ITEMS_MAX) refuse("there are too many items");
    switch (first >> 5) {
      case COUNT:
        return count <= INT_MAX ? count : refuse("a number is too great");
      case BYTES:
        return take(count);
      case TEXT:
        return utf8.decode(take(count));
      case LIST:
        if (depth === DEPTH_MAX || count > data.length) refuse("a list is too deep or too long");
        return Array.from({ length: count }, () => next(depth + 1));
      default:
        return refuse("a kind is unknown");
    }
  }
  const value = next(0);
  return at === data.length ? value : refuse("more follows");
}
