"""Check the Noise XX handshake against test vectors from other implementations."""

import json
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, strategies as st

from transport.noise import CipherState, Handshake, NoiseError

DATA = Path(__file__).parents[1] / "data/noise"
CACOPHONY = json.loads((DATA / "cacophony_xx_25519_chachapoly_sha256.json").read_text())
REKEYED = json.loads((DATA / "noiseprotocol_xx_with_rekey.json").read_text())
Vector = dict[str, Any]


def handshakes(
    vector: Vector, prologues: tuple[str, str] | None = None
) -> tuple[Handshake, Handshake]:
    initiator, responder = (
        Handshake(
            initiator=role == "init",
            static=bytes.fromhex(vector[f"{role}_static"]),
            ephemeral=bytes.fromhex(vector[f"{role}_ephemeral"]),
            prologue=bytes.fromhex(prologues[index] if prologues else vector[f"{role}_prologue"]),
        )
        for index, role in enumerate(("init", "resp"))
    )
    return initiator, responder


def fixed_payload(payload: bytes, _handshake_hash: bytes) -> bytes:
    """Return `payload`, ignoring the handshake hash."""
    return payload


def exchange(vector: Vector, pair: tuple[Handshake, Handshake]) -> None:
    """Run the three handshake messages and compare each with the vector, in both directions."""
    for index, message in enumerate(vector["messages"][:3]):
        payload, ciphertext = (bytes.fromhex(message[k]) for k in ("payload", "ciphertext"))
        writer, reader = pair[index % 2], pair[1 - index % 2]
        assert writer.write(partial(fixed_payload, payload)) == ciphertext
        assert reader.read(ciphertext)[0] == payload


@pytest.mark.parametrize("vector", [CACOPHONY, REKEYED], ids=["cacophony", "noiseprotocol"])
def test_noise_handshake_messages_and_hash_match_the_reference_vectors(vector: Vector) -> None:
    pair = handshakes(vector)
    exchange(vector, pair)
    assert pair[0].hash == pair[1].hash == bytes.fromhex(vector["handshake_hash"])


def test_noise_transport_messages_match_the_cacophony_vectors() -> None:
    pair = handshakes(CACOPHONY)
    exchange(CACOPHONY, pair)
    ciphers = [side.split() for side in pair]
    assert len(CACOPHONY["messages"]) == 6
    for index, message in enumerate(CACOPHONY["messages"][3:], 3):
        payload, ciphertext = (bytes.fromhex(message[k]) for k in ("payload", "ciphertext"))
        assert ciphers[index % 2][0].encrypt(b"", payload) == ciphertext
        assert ciphers[1 - index % 2][1].decrypt(b"", ciphertext) == payload


def test_noise_records_and_rekeying_match_the_noiseprotocol_vectors() -> None:
    pair = handshakes(REKEYED)
    exchange(REKEYED, pair)
    ciphers_by_role = {
        role: side.split() for role, side in zip(("init", "resp"), pair, strict=True)
    }
    other = {"init": "resp", "resp": "init"}
    for record in REKEYED["transport"]:
        if role := record.get("rekey"):
            ciphers_by_role[role][0].rekey()
            ciphers_by_role[other[role]][1].rekey()
            continue
        role = record["from"]
        payload, ciphertext = (bytes.fromhex(record[k]) for k in ("payload", "ciphertext"))
        assert ciphers_by_role[role][0].encrypt(b"", payload) == ciphertext
        assert ciphers_by_role[other[role]][1].decrypt(b"", ciphertext) == payload


def advance(steps: int) -> tuple[Handshake, Handshake]:
    """Return the initiator and responder after `steps` handshake messages with empty payloads."""
    pair = handshakes(CACOPHONY)
    for index in range(steps):
        pair[1 - index % 2].read(pair[index % 2].write(lambda _: b""))
    return pair


@pytest.mark.slow
@pytest.mark.parametrize("steps", [1, 2])
def test_any_flipped_bit_in_an_encrypted_handshake_message_is_rejected(steps: int) -> None:
    message = advance(steps)[steps % 2].write(lambda _: b"identity")
    for bit in range(8 * len(message)):
        altered = bytearray(message)
        altered[bit // 8] ^= 1 << bit % 8
        with pytest.raises(NoiseError):
            advance(steps)[1 - steps % 2].read(bytes(altered))


def test_handshake_with_mismatched_prologues_fails_at_the_first_encrypted_message() -> None:
    initiator, responder = handshakes(CACOPHONY, ("00", "01"))
    assert responder.read(initiator.write(lambda _: b""))[0] == b""
    with pytest.raises(NoiseError):
        initiator.read(responder.write(lambda _: b""))


def test_small_order_ephemeral_key_is_rejected() -> None:
    _, responder = handshakes(CACOPHONY)
    responder.read(bytes(32))
    with pytest.raises(NoiseError, match="small order"):
        responder.write(lambda _: b"")


@given(st.binary(max_size=200), st.integers(0, 2))
def test_arbitrary_handshake_bytes_raise_no_exception_other_than_noise_error(
    data: bytes, steps: int
) -> None:
    reader = advance(steps)[1 - steps % 2]
    try:
        reader.read(data)
    except NoiseError:
        return
    assert steps == 0  # the first message is unauthenticated, so only its length is checked
    assert len(data) >= 32


def test_rekeyed_cipher_cannot_decrypt_a_message_encrypted_with_the_old_key() -> None:
    sender, receiver = CipherState(bytes(32)), CipherState(bytes(32))
    ciphertext = sender.encrypt(b"", b"x")
    receiver.rekey()
    with pytest.raises(NoiseError):
        receiver.decrypt(b"", ciphertext)
