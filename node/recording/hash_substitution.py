"""The hashes of what is not in a recording any more.

A recording that was given away has other names in it, but the hashes of its table cover the true ones. So it brings those
hashes, and a program that plays it again takes them for the hashes of what stands there now. Nothing else touches how the
core hashes.
"""

import hashlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol

from consensus import encoding
from consensus.crypto import merkle, signing


class Hashed(Protocol):
    """As much of a hash as the core asks for."""

    def digest(self) -> bytes:
        """Return its bytes."""
        ...


class _Told:
    """A hash that a recording brought."""

    def __init__(self, digest: bytes) -> None:
        self._digest = digest

    def digest(self) -> bytes:
        return self._digest


class _Hashing:
    """What holds at the moment: the hashes of one recording, and who listens."""

    known: Mapping[bytes, bytes] = {}
    listening: tuple[Callable[[bytes, bytes], None], ...] = ()


_now = _Hashing()


def know(hashes: Mapping[bytes, bytes]) -> None:
    """Take the second hash of each pair wherever the first one comes out, and those of no other recording."""
    if hashes is not _now.known and hashes != _now.known:
        _now.known = hashes
        signing.key_id.cache_clear()  # it remembers hashes
        _take_over()


@contextmanager
def heard(hear: Callable[[bytes, bytes], None]) -> Iterator[None]:
    """Let `hear` be told all that the core hashes meanwhile, with its hash."""
    before = _now.listening
    _now.listening = (*before, hear)
    _take_over()
    try:
        yield
    finally:
        _now.listening = before
        _take_over()


def _take_over() -> None:
    """Let the core hash by `install_recorded_hashes` for as long as somebody needs that: it takes longer."""
    for module in (encoding, merkle, signing):
        vars(module)["sha256"] = (
            install_recorded_hashes if _now.known or _now.listening else hashlib.sha256
        )


def install_recorded_hashes(data: bytes) -> Hashed:
    """Return the SHA-256 of some data, or what a recording brought for it."""
    found: Hashed = hashlib.sha256(data)
    if (told := _now.known.get(found.digest())) is not None:
        found = _Told(told)
    for hear in _now.listening:
        hear(data, found.digest())
    return found
