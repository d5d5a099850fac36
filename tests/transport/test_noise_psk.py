"""The responder of guest links, against a transcript from an independent implementation."""

import json
from pathlib import Path

import pytest

from transport.noise import NoiseError
from transport.noise_psk import PskResponder

VECTOR = json.loads(
    (Path(__file__).parents[1] / "data/noise/noiseprotocol_nnpsk0_aesgcm.json").read_bytes()
)
PSK, PROLOGUE = bytes.fromhex(VECTOR["psk"]), bytes.fromhex(VECTOR["prologue"])
PAYLOADS = [bytes.fromhex(message["payload"]) for message in VECTOR["messages"]]
CIPHERTEXTS = [bytes.fromhex(message["ciphertext"]) for message in VECTOR["messages"]]


def test_responder_reproduces_the_transcript() -> None:
    responder = PskResponder(PSK, PROLOGUE)
    assert responder.read(CIPHERTEXTS[0])[0] == PAYLOADS[0]
    ephemeral = bytes.fromhex(VECTOR["resp_ephemeral"])
    assert responder.write(ephemeral, lambda _hash: PAYLOADS[1]) == CIPHERTEXTS[1]
    assert responder.hash.hex() == VECTOR["handshake_hash"]
    sending, receiving = responder.split()
    assert [receiving.decrypt(*each) for each in enumerate(CIPHERTEXTS[2::2])] == PAYLOADS[2::2]
    assert [sending.encrypt(*each) for each in enumerate(PAYLOADS[3::2])] == CIPHERTEXTS[3::2]


def test_first_message_is_refused_if_truncated_or_for_another_secret_or_node() -> None:
    hello = CIPHERTEXTS[0]
    truncated = [(PSK, PROLOGUE, hello[:size]) for size in range(len(hello))]
    for psk, prologue, message in [(bytes(32), PROLOGUE, hello), (PSK, b"", hello), *truncated]:
        with pytest.raises(NoiseError):
            PskResponder(psk, prologue).read(message)
