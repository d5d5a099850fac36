"""Substitute recorded hashes so that a pseudonymized recording can be replayed.

A shared recording has pseudonyms in place of player names, but the table's hashes cover the real
names. The recording therefore includes the original hashes. During replay, this module returns the
original hash whenever the consensus code hashes the changed data. No other code alters how the
consensus package computes hashes.
"""

import hashlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from consensus import encoding
from consensus.crypto import merkle, signing


class _Hash(NamedTuple):
    """The part of a `hashlib` hash object that the consensus code uses."""

    value: bytes

    def digest(self) -> bytes:
        return self.value


class _HashState:
    """Process-wide state: the active hash substitutions and the registered listeners."""

    substitutions: Mapping[bytes, bytes] = {}
    listeners: tuple[Callable[[bytes, bytes], None], ...] = ()


_state = _HashState()


def set_substitutions(hashes: Mapping[bytes, bytes]) -> None:
    """Set the original hashes that the consensus code gets in place of the ones it computes.

    `hashes` maps each computed hash to the original one. It replaces any earlier map.
    """
    if hashes is not _state.substitutions and hashes != _state.substitutions:
        _state.substitutions = hashes
        signing.key_id.cache_clear()  # Its cache may hold hashes from before the change.
        _patch_sha256()


@contextmanager
def observe_hashes(listener: Callable[[bytes, bytes], None]) -> Iterator[None]:
    """Call `listener` with the data and digest of each hash the consensus code computes."""
    previous_listeners = _state.listeners
    _state.listeners = (*previous_listeners, listener)
    _patch_sha256()
    try:
        yield
    finally:
        _state.listeners = previous_listeners
        _patch_sha256()


def _patch_sha256() -> None:
    """Make the consensus modules use either `substituting_sha256` or the standard SHA-256.

    `substituting_sha256` is slower, so it is installed only while there are substitutions or
    listeners.
    """
    for module in (encoding, merkle, signing):
        vars(module)["sha256"] = (
            substituting_sha256 if _state.substitutions or _state.listeners else hashlib.sha256
        )


def substituting_sha256(data: bytes) -> _Hash:
    """Return the SHA-256 of `data`, or its substitute from a pseudonymized recording.

    The substitute is the hash that the data had before real names were replaced with pseudonyms.
    """
    computed = hashlib.sha256(data).digest()
    digest = _state.substitutions.get(computed, computed)
    for listener in _state.listeners:
        listener(data, digest)
    return _Hash(digest)
