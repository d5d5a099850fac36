"""Mutate and sign the values nested in an input, and keep the encodings around them valid.

A byte-level mutation of canonical CBOR nearly always fails in the decoder, and a mutation of a
signed payload always fails at the signature. Neither would test the code behind those checks.
"""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

import cbor2
from msgspec import msgpack

from consensus.crypto.signing import (
    SIGNATURE_BYTES,
    Domain,
    Signer,
    build_envelope,
    key_id,
    parse_envelope,
    sign_envelope,
)
from consensus.encoding import DecodeError, decode

BOUNDARIES = (
    *range(5),
    *(2**bits + step for bits in (5, 7, 8, 10, 16, 31, 32, 53, 62, 63) for step in (-1, 0)),
    -1,
)
WORDS = ("", "\0", "\n", "\x1b]0;\a", "\u202e", "\u00b2", "\U0001f3b2", "../", "9" * 30, "a" * 300)
WORD_BYTES = (*(word.encode() for word in WORDS), b"9" * 4_400, b"[" * 4_000, b"\xff")
RAW_PROBABILITY = 0.03
"""How often an encoded value is mutated as plain bytes, which tests its decoder."""
UNSIGNED = b"sign in domain ".ljust(SIGNATURE_BYTES - 1)
"""With a domain byte after it, this stands for a signature that `Attacker.sign` will add."""


def open_nested(data: bytes) -> tuple[Any, Callable[[Any], bytes]] | None:
    """Return the value that `data` encodes and a function that encodes another in its place.

    This recognizes signed envelopes and CBOR arrays, both also after a type byte, and MessagePack
    arrays.
    """
    for prefix, body in ((b"", data), (data[:1], data[1:])):
        if b"\x81" <= body[:1] <= b"\x99":
            with suppress(DecodeError):
                signed = parse_envelope(body)
                encode = partial(build_envelope, signed.kid, signature=signed.signature)
                return signed.payload, partial(_prefixed, prefix, encode)
            with suppress(DecodeError):
                return decode(body), partial(_prefixed, prefix, cbor2.dumps)
    if b"\x91" <= data[:1] <= b"\x9f" or data[:1] == b"\xdc":
        with suppress(Exception):
            if msgpack.encode(value := msgpack.decode(data)) == data:
                return value, msgpack.encode
    return None


def _prefixed(prefix: bytes, encode: Callable[[Any], bytes], value: object) -> bytes:
    return prefix + encode(value)


def mutate(value: Any, rng: Random, mutate_bytes: Callable[[bytes], bytes]) -> Any:
    """Return a copy of `value` with one change, at a random depth."""
    match value:
        case bool():
            return not value
        case int():
            bit = 1 << rng.randrange(max(value.bit_length(), 4))
            return rng.choice((value + 1, abs(value - 1), value ^ bit, rng.choice(BOUNDARIES)))
        case str():
            return _mutate_plain(value.encode(), rng, mutate_bytes).decode(errors="replace")
        case bytes() if rng.random() > RAW_PROBABILITY and (nested := open_nested(value)):
            return nested[1](mutate(nested[0], rng, mutate_bytes))
        case bytes():
            return _mutate_plain(value, rng, mutate_bytes)
        case [_, *_]:
            return _mutate_list(list(value), rng, mutate_bytes)
        case []:
            return [rng.choice((0, 99, b"", "", [], bytes(32)))]
        case dict() if value:
            return dict(_mutate_list([[*item] for item in value.items()], rng, mutate_bytes))
        case _:
            return rng.choice((None, 0, 1e300, {0: 1}))


def _mutate_plain(data: bytes, rng: Random, mutate_bytes: Callable[[bytes], bytes]) -> bytes:
    position, choice = rng.randint(0, len(data)), rng.random()
    if choice < 0.05:
        return b""
    if choice < 0.15:
        return data[:position] + rng.choice(WORD_BYTES) + data[position:]
    if choice < 0.5:  # Keys and hashes have a fixed length.
        return (mutate_bytes(data) + data)[: len(data)]
    return mutate_bytes(data)


def _mutate_list(items: list[Any], rng: Random, mutate_bytes: Callable[[bytes], bytes]) -> Any:
    index, choice = rng.randrange(len(items)), rng.random()
    if choice < 0.03:
        del items[index]
    elif choice < 0.06:
        items[index:index] = [rng.choice(items)] * rng.choice((1, 1, 1, 2, 70))
    elif choice < 0.09:
        items[index] = rng.choice(items)
    else:  # Larger items have more to mutate.
        weights = [len(msgpack.encode(item)) ** 0.5 for item in items]
        (index,) = rng.choices(range(len(items)), weights)
        items[index] = mutate(items[index], rng, mutate_bytes)
    return items


class Attacker:
    """Signs mutated payloads with its own keys. All other signatures stay as they are."""

    def __init__(self, chain_id: bytes, *keys: Signer) -> None:
        self._chain_id = chain_id
        self._keys = {key_id(key.public_key): key for key in keys}

    def unsign(self, data: bytes) -> bytes:
        """Replace each of the attacker's signatures in a seed with `UNSIGNED` and its domain."""

        def replace_signature(envelope: bytes) -> Iterator[bytes]:
            old = parse_envelope(envelope)
            for domain in Domain:
                if envelope == sign_envelope(
                    self._keys[old.kid], domain, self._chain_id, old.payload
                ):
                    yield build_envelope(
                        old.kid, self.unsign(old.payload), UNSIGNED + bytes((domain,))
                    )

        return bytes(self._replace_envelopes(data, replace_signature))

    def sign(self, data: bytes) -> bytes:
        """Undo `unsign`, for a payload that may have changed since."""

        def add_signature(envelope: bytes) -> Iterator[bytes]:
            old = parse_envelope(envelope)
            for domain in Domain:
                if old.signature == UNSIGNED + bytes((domain,)):
                    payload = self.sign(old.payload)
                    yield sign_envelope(self._keys[old.kid], domain, self._chain_id, payload)

        return bytes(self._replace_envelopes(data, add_signature))

    def _replace_envelopes(self, value: Any, replace: Callable[[bytes], Iterator[bytes]]) -> Any:
        if isinstance(value, list):
            return [self._replace_envelopes(item, replace) for item in value]
        if not isinstance(value, bytes) or not any(bytes(kid) in value for kid in self._keys):
            return value
        for start in (0, 1):
            with suppress(DecodeError):
                if parse_envelope(value[start:]).kid in self._keys:
                    return value[:start] + next(replace(value[start:]), value[start:])
        if (nested := open_nested(value)) is None:
            return value
        return nested[1](self._replace_envelopes(nested[0], replace))
