"""Simulated computers share signature checks, and every answer is still libsodium's."""

import pytest

from consensus.crypto import signing
from consensus.crypto.signing import SigningKey, is_acceptable_key, verify
from netsim.model.signature_memo import shared_signature_checks

KEY, OTHER = SigningKey(bytes(32)), SigningKey(bytes([1] * 32))


def flipped(data, index):
    return data[:index] + bytes([data[index] ^ 1]) + data[index + 1 :]


def test_forgeries_fail_although_the_true_signature_is_known():
    with shared_signature_checks():
        signature = KEY.sign(b"vote")
        for _ in range(2):
            assert verify(KEY.public_key, b"vote", signature)
            assert not verify(OTHER.public_key, b"vote", signature)
            assert not verify(KEY.public_key, b"vote ", signature)
            assert not any(
                verify(KEY.public_key, b"vote", flipped(signature, i)) for i in range(64)
            )
            assert is_acceptable_key(KEY.public_key)
            assert not is_acceptable_key(bytes(32))


def test_secret_key_with_another_public_key_signs_for_neither():
    with shared_signature_checks():
        signature = signing._sign(b"vote", bytes(32) + OTHER.public_key)[:64]
        assert not verify(OTHER.public_key, b"vote", signature)
        assert not verify(KEY.public_key, b"vote", signature)


def test_libsodium_checks_a_valid_signature_at_most_once(monkeypatch: pytest.MonkeyPatch):
    real, calls = signing._open_signed, []
    monkeypatch.setattr(signing, "_open_signed", lambda *args: calls.append(real(*args)))
    earlier = KEY.sign(b"earlier")
    with shared_signature_checks():
        for message, signature in [(b"earlier", earlier), (b"new", KEY.sign(b"new"))] * 16:
            assert verify(KEY.public_key, message, signature)
    assert calls == [b"earlier"]
