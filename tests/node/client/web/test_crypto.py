"""The page's own signatures, hashes and encoding judge as the node's do (PROTOCOL 2 and 3).

A call of the browser is dear, so each takes all its cases at once.
"""

import hashlib
import json
import random
from collections.abc import Iterator
from pathlib import Path

from playwright.sync_api import Page

from consensus.crypto.signing import PublicKey, SigningKey, verify
from consensus.encoding import DEPTH_MAX, INT_MAX, ITEMS_MAX, DecodeError, Value, decode, encode

DATA = Path(__file__).parents[3] / "data"
L = 2**252 + 27742317777372353535851937790883648493
SIZES = (0, 1, 55, 56, 63, 64, 111, 112, 119, 120, 127, 128, 1000)
"""Messages around the ends of the blocks of both hashes."""


def vectors(name: str) -> list[list[str]]:
    found: list[list[str]] = json.loads((DATA / f"ed25519/{name}.json").read_text())["vectors"]
    return found


def flipped(data: bytes, chance: random.Random) -> bytes:
    at, bit = chance.randrange(len(data)), chance.randrange(8)
    return data[:at] + bytes((data[at] ^ 1 << bit,)) + data[at + 1 :]


def signatures(chance: random.Random) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield keys, messages and signatures on both sides of the line."""
    for said, public, made, *_ in vectors("speccheck"):
        yield bytes.fromhex(public), bytes.fromhex(said), bytes.fromhex(made)
    for public, made, said, *_ in vectors("cctv"):
        yield bytes.fromhex(public), said.encode(), bytes.fromhex(made)
    good = SigningKey(chance.randbytes(32)).public_key
    for low in json.loads((DATA / "ed25519/cctv.json").read_text())["low_order_encodings"]:
        yield bytes.fromhex(low), b"m", bytes.fromhex(low) + bytes(32)
        yield good, b"m", bytes.fromhex(low) + bytes(32)
    for size in SIZES:
        signer, message = SigningKey(chance.randbytes(32)), chance.randbytes(size)
        key, signature = signer.public_key, signer.sign(message)
        above = int.from_bytes(signature[32:], "little") + L
        yield key, message, signature
        yield key, message + b"\0", signature
        yield key, message, signature[:32] + above.to_bytes(32, "little")
        yield key, message, signature[:-1]
        yield key, message, flipped(signature, chance)
        yield flipped(key, chance), message, signature


def test_signatures_are_made_and_judged_as_by_the_node(page: Page) -> None:
    chance = random.Random(18)
    seeds = [(bytes.fromhex(secret), bytes.fromhex(message))
             for _, secret, _, message, _ in vectors("rfc8032")]  # fmt: skip
    seeds += [(chance.randbytes(32), chance.randbytes(size)) for size in SIZES]
    judged = list(signatures(chance))
    made, verdicts = page.evaluate(
        """async ([seeds, judged]) => {
          const { publicKey, sign, verify } = await import("/ed25519.js");
          const { fromHex, toHex } = await import("/proof.js");
          return [
            seeds.map((pair) => pair.map(fromHex))
              .map(([seed, message]) => [publicKey(seed), sign(seed, message)].map(toHex)),
            judged.map((parts) => verify(...parts.map(fromHex))),
          ];
        }""",
        [[[part.hex() for part in parts] for parts in cases] for cases in (seeds, judged)],
    )
    signers = [(SigningKey(seed), message) for seed, message in seeds]
    assert made == [[one.public_key.hex(), one.sign(message).hex()] for one, message in signers]
    expected = [verify(PublicKey(key), message, signature) for key, message, signature in judged]
    assert verdicts == expected
    assert expected.count(True) > len(SIZES), "no signature was accepted: nothing was compared"


def test_hashes_are_those_of_the_node(page: Page) -> None:
    data = [random.Random(size).randbytes(size) for size in SIZES]
    hashes = page.evaluate(
        """async (data) => {
          const { sha256, sha512 } = await import("/sha2.js");
          const { fromHex, toHex } = await import("/proof.js");
          return data.map(fromHex).map((one) => [sha256(one), sha512(one)].map(toHex));
        }""",
        [one.hex() for one in data],
    )
    assert hashes == [[hashlib.new(name, one).hexdigest() for name in ("sha256", "sha512")]
                      for one in data]  # fmt: skip


def value(chance: random.Random, depth: int = 0) -> Value:
    match chance.randrange(4 if depth < DEPTH_MAX else 3):
        case 0:
            return min(INT_MAX, max(0, (1 << chance.randrange(64)) + chance.randrange(-1, 2)))
        case 1:
            return chance.randbytes(chance.choice((0, 3, 23, 24, 255, 256)))
        case 2:
            return "".join(chance.choices("aé€😀\ufeff\0", k=chance.randrange(12)))
        case _:
            return [value(chance, depth + 1) for _ in range(chance.randrange(5))]


def written(one: Value) -> object:
    """Return a value as JSON can say it."""
    match one:
        case int():
            return str(one)
        case bytes():
            return {"bytes": one.hex()}
        case str():
            return {"text": one}
        case _:
            return [written(item) for item in one]


def judged(data: bytes) -> object:
    try:
        return written(decode(data))
    except DecodeError:
        return None


def test_only_the_one_encoding_of_a_value_is_read(page: Page) -> None:
    chance = random.Random(18)
    known = json.loads((DATA / "rfc8949/appendix_a.json").read_text(encoding="utf-8"))
    cases = [bytes.fromhex(one) for one in [row[0] for row in known["values"]] + known["refused"]]
    good = [encode([value(chance) for _ in range(3)]) for _ in range(300)]
    cases += good + [flipped(one, chance) for one in good for _ in range(5)]
    cases += [one[:-1] for one in good] + [one + b"\0" for one in good]
    cases += [b"\x81" * depth + b"\0" for depth in (DEPTH_MAX, DEPTH_MAX + 1)]
    cases += [
        b"\x9a" + size.to_bytes(4, "big") + b"\x80" * size for size in (ITEMS_MAX - 1, ITEMS_MAX)
    ]
    cases += [bytes.fromhex(one) for one in ("", "1801", "1900ff", "1b8000000000000000", "9b00000000ffffffff",
                                             "5b7fffffffffffffff", "63eda080", "62c328", "7b7fffffffffffffff61")]  # fmt: skip
    read = page.evaluate(
        """async (cases) => {
          const { decode, encode } = await import("/cbor.js");
          const { fromHex, toHex } = await import("/proof.js");
          const written = (one) =>
            Array.isArray(one) ? one.map(written)
            : one instanceof Uint8Array ? { bytes: toHex(one) }
            : typeof one === "string" ? { text: one }
            : String(one);
          return cases.map((data) => {
            let value;
            try {
              value = decode(fromHex(data));
            } catch {
              return null;
            }
            if (toHex(encode(value)) !== data) throw new Error(`${data} is encoded otherwise`);
            return written(value);
          });
        }""",
        [one.hex() for one in cases],
    )
    for data, found in zip(cases, read, strict=True):
        assert found == judged(data), data.hex()[:200]


def test_what_is_no_value_of_the_protocol_is_not_encoded(page: Page) -> None:
    others = "[-1, 0.5, 2 ** 53, 2n ** 63n, null, undefined, {}, [undefined]]"
    encoded = page.evaluate(
        f"""async () => {{
          const {{ encode }} = await import("/cbor.js");
          return {others}.filter((one) => {{
            try {{
              return encode(one);
            }} catch {{
              return false;
            }}
          }});
        }}"""
    )
    assert encoded == []
