"""Let the simulated computers share the results of libsodium's Ed25519 functions.

Every node checks the same signatures, and each check takes about 0.1 ms (`bench.simulator`). Only
the library's pure functions are replaced, and a result is reused only for exactly the same bytes.
A node therefore still makes each of its calls and pays for it from its budget, a planted bug in its
code still takes effect, and a forgery still reaches libsodium.
"""

# ruff: noqa: SLF001

from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from hashlib import sha256
from unittest.mock import patch

from consensus.crypto import signing

SIGNATURES_MAX = 1 << 16
"""Limit on the remembered signatures. They take about 6 MB, and are all forgotten at once."""
KEYS_MAX = 4_096
"""Limit on the remembered results for keys. Only an attacker brings more to a run."""
_SEED_BYTES = 32


@contextmanager
def shared_signature_checks() -> Iterator[None]:
    """Check each key and each valid signature at most once within this context."""
    real_sign, real_open = signing._sign, signing._open_signed
    derive_keys = lru_cache(KEYS_MAX)(signing._derive_keys)
    is_valid_point = lru_cache(KEYS_MAX)(signing._is_valid_point)
    valid: set[tuple[bytes, bytes]] = set()  # the public key, and the hash of the signed message

    def remember(signed: bytes, key: bytes) -> None:
        if len(valid) >= SIGNATURES_MAX:
            valid.clear()
        valid.add((key, sha256(signed).digest()))

    def sign(message: bytes, secret: bytes) -> bytes:
        signed = real_sign(message, secret)
        key, true_secret = derive_keys(secret[:_SEED_BYTES])
        if secret == true_secret:  # It contains the public key, which a cheater could replace.
            remember(signed, key)
        return signed

    def open_signed(signed: bytes, key: bytes) -> bytes:
        if (key, sha256(signed).digest()) not in valid:
            real_open(signed, key)
            remember(signed, key)
        return signed[signing.SIGNATURE_BYTES :]

    with patch.multiple(
        signing,
        _sign=sign,
        _open_signed=open_signed,
        _derive_keys=derive_keys,
        _is_valid_point=is_valid_point,
    ):
        yield
