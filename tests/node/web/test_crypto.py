"""The JavaScript signatures, hashes and CBOR must match the node's (PROTOCOL 2 and 3).

A call into the browser is slow, so each test evaluates all its cases in one call.
"""

import hashlib
import json
import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page

from consensus.crypto.signing import PublicKey, SigningKey, verify
from consensus.encoding import DEPTH_MAX, INT_MAX, ITEMS_MAX, DecodeError, Value, decode, encode

pytestmark = pytest.mark.extended

DATA = Path(__file__).parents[2] / "data"
L = 2**252 + 27742317777372353535851937790883648493
SIZES = (0, 1, 55, 56, 63, 64, 111, 112, 119, 120, 127, 128, 1000)
"""Message sizes around the block and padding boundaries of SHA-256 and SHA-512."""


def load_vectors(name: str) -> list[list[str]]:
    rows: list[list[str]] = json.loads((DATA / f"ed25519/{name}.json").read_text())["vectors"]
    return rows


def flip_random_bit(data: bytes, rng: random.Random) -> bytes:
    at, bit = rng.randrange(len(data)), rng.randrange(8)
    return data[:at] + bytes((data[at] ^ 1 << bit,)) + data[at + 1 :]


def signature_cases(rng: random.Random) -> Iterator[tuple[bytes, bytes, bytes]]:
    """Yield valid and invalid (key, message, signature) triples."""
    for raw_message, public, signature_hex, *_ in load_vectors("speccheck"):
        yield bytes.fromhex(public), bytes.fromhex(raw_message), bytes.fromhex(signature_hex)
    for public, signature_hex, raw_message, *_ in load_vectors("cctv"):
        yield bytes.fromhex(public), raw_message.encode(), bytes.fromhex(signature_hex)
    good = SigningKey(rng.randbytes(32)).public_key
    for low in json.loads((DATA / "ed25519/cctv.json").read_text())["low_order_encodings"]:
        yield bytes.fromhex(low), b"m", bytes.fromhex(low) + bytes(32)
        yield good, b"m", bytes.fromhex(low) + bytes(32)
    for size in SIZES:
        signer, message = SigningKey(rng.randbytes(32)), rng.randbytes(size)
        key, signature = signer.public_key, signer.sign(message)
        unreduced = int.from_bytes(signature[32:], "little") + L
        yield key, message, signature
        yield key, message + b"\0", signature
        yield key, message, signature[:32] + unreduced.to_bytes(32, "little")
        yield key, message, signature[:-1]
        yield key, message, signature + b"\0"
        yield key, message, signature[:32] + bytes(32)
        yield key[:-1], message, signature
        yield key, message, flip_random_bit(signature, rng)
        yield flip_random_bit(key, rng), message, signature


def test_javascript_ed25519_signs_and_verifies_like_the_node(static_page: Page) -> None:
    rng = random.Random(18)
    seeds = [(bytes.fromhex(secret), bytes.fromhex(message))
             for _, secret, _, message, _ in load_vectors("rfc8032")]  # fmt: skip
    seeds += [(rng.randbytes(32), rng.randbytes(size)) for size in SIZES]
    triples = list(signature_cases(rng))
    signed, accepted = static_page.evaluate(
        """async ([seeds, triples]) => {
          const { publicKey, sign, verify } = await import("/verify/ed25519.js");
          const { fromHex, toHex } = await import("/verify/proof.js");
          return [
            seeds.map((pair) => pair.map(fromHex))
              .map(([seed, message]) => [publicKey(seed), sign(seed, message)].map(toHex)),
            triples.map((parts) => verify(...parts.map(fromHex))),
          ];
        }""",
        [[[part.hex() for part in parts] for parts in cases] for cases in (seeds, triples)],
    )
    signers = [(SigningKey(seed), message) for seed, message in seeds]
    assert signed == [
        [signer.public_key.hex(), signer.sign(message).hex()] for signer, message in signers
    ]
    expected = [verify(PublicKey(key), message, signature) for key, message, signature in triples]
    assert accepted == expected
    assert expected.count(True) > len(SIZES), "no signature was accepted: nothing was compared"


def test_salted_signatures_differ_and_the_node_accepts_them(static_page: Page) -> None:
    signatures = static_page.evaluate(
        """async () => {
          const { sign } = await import("/verify/ed25519.js");
          return [1, 2, 3].map((salt) =>
            [...sign(new Uint8Array(32), Uint8Array.of(7), Uint8Array.of(salt))]);
        }"""
    )
    key = SigningKey(bytes(32)).public_key
    assert len(set(map(bytes, signatures))) == 3
    assert all(verify(key, b"\7", bytes(signature)) for signature in signatures)


def test_stored_seed_is_the_guests_key(static_page: Page) -> None:
    _, seed, key, *_ = load_vectors("rfc8032")[0]
    identity = static_page.evaluate(
        """async (seed) => {
          localStorage.setItem("seat ab", seed);
          const guest = await import("/net/guest.js");
          guest.usePlace({ chain: "cd", group: "ab" });
          return guest.identity;
        }""",
        seed,
    )
    assert identity == key


def test_javascript_tagged_hash_matches_hashlib(static_page: Page) -> None:
    data = [random.Random(size).randbytes(size) for size in SIZES]
    hashes = static_page.evaluate(
        """async (data) => {
          const { digest, fromHex, toHex } = await import("/verify/proof.js");
          return data.map((message) => toHex(digest("roll", fromHex(message))));
        }""",
        [message.hex() for message in data],
    )
    assert hashes == [hashlib.sha256(b"\4roll" + message).hexdigest() for message in data]


def random_value(rng: random.Random, depth: int = 0) -> Value:
    match rng.randrange(4 if depth < DEPTH_MAX else 3):
        case 0:
            return min(INT_MAX, max(0, (1 << rng.randrange(64)) + rng.randrange(-1, 2)))
        case 1:
            return rng.randbytes(rng.choice((0, 3, 23, 24, 255, 256)))
        case 2:
            return "".join(rng.choices("aé€😀\ufeff\0", k=rng.randrange(12)))
        case _:
            return [random_value(rng, depth + 1) for _ in range(rng.randrange(5))]


def to_json(value: Value) -> object:
    """Return a JSON representation of a CBOR value that preserves its type."""
    match value:
        case int():
            return str(value)
        case bytes():
            return {"bytes": value.hex()}
        case str():
            return {"text": value}
        case _:
            return [to_json(item) for item in value]


def decode_or_none(data: bytes) -> object:
    try:
        return to_json(decode(data))
    except DecodeError:
        return None


def test_javascript_cbor_decoder_accepts_only_canonical_encodings(static_page: Page) -> None:
    rng = random.Random(18)
    rfc_vectors = json.loads((DATA / "rfc8949/appendix_a.json").read_text(encoding="utf-8"))
    cases = [
        bytes.fromhex(case)
        for case in [row[0] for row in rfc_vectors["values"]] + rfc_vectors["refused"]
    ]
    good = [encode([random_value(rng) for _ in range(3)]) for _ in range(300)]
    cases += good + [flip_random_bit(case, rng) for case in good for _ in range(5)]
    cases += [case[:-1] for case in good] + [case + b"\0" for case in good]
    cases += [b"\x81" * depth + b"\0" for depth in (DEPTH_MAX, DEPTH_MAX + 1)]
    cases += [
        b"\x9a" + size.to_bytes(4, "big") + b"\x80" * size for size in (ITEMS_MAX - 1, ITEMS_MAX)
    ]
    malformed = ("", "1801", "1900ff", "1b8000000000000000", "9b00000000ffffffff",
                 "5b7fffffffffffffff", "63eda080", "62c328", "7b7fffffffffffffff61")  # fmt: skip
    cases += [bytes.fromhex(case) for case in malformed]
    decoded = static_page.evaluate(
        """async (cases) => {
          const { decode, encode } = await import("/verify/cbor.js");
          const { fromHex, toHex } = await import("/verify/proof.js");
          const toJson = (item) =>
            Array.isArray(item) ? item.map(toJson)
            : item instanceof Uint8Array ? { bytes: toHex(item) }
            : typeof item === "string" ? { text: item }
            : String(item);
          return cases.map((data) => {
            let value;
            try {
              value = decode(fromHex(data));
            } catch {
              return null;
            }
            if (toHex(encode(value)) !== data) throw new Error(`${data} does not round-trip`);
            return toJson(value);
          });
        }""",
        [case.hex() for case in cases],
    )
    for data, actual in zip(cases, decoded, strict=True):
        assert actual == decode_or_none(data), data.hex()[:200]


def test_javascript_cbor_encoder_rejects_unsupported_values(static_page: Page) -> None:
    unsupported = "[-1, 0.5, 2 ** 53, 2n ** 63n, null, undefined, {}, [undefined]]"
    encoded = static_page.evaluate(
        f"""async () => {{
          const {{ encode }} = await import("/verify/cbor.js");
          return {unsupported}.filter((value) => {{
            try {{
              return encode(value);
            }} catch {{
              return false;
            }}
          }});
        }}"""
    )
    assert encoded == []
