"""The responder of guest links, against a transcript from an independent implementation."""

import pytest

from tests.vectors import NOISE_PSK_VECTOR
from transport.noise import NoiseError
from transport.noise_psk import PskResponder

PSK, PROLOGUE = bytes.fromhex(NOISE_PSK_VECTOR["psk"]), bytes.fromhex(NOISE_PSK_VECTOR["prologue"])
PAYLOADS = [bytes.fromhex(message["payload"]) for message in NOISE_PSK_VECTOR["messages"]]
CIPHERTEXTS = [bytes.fromhex(message["ciphertext"]) for message in NOISE_PSK_VECTOR["messages"]]


def test_responder_reproduces_the_transcript() -> None:
    responder = PskResponder(PSK, PROLOGUE)
    assert responder.read(CIPHERTEXTS[0])[0] == PAYLOADS[0]
    ephemeral = bytes.fromhex(NOISE_PSK_VECTOR["resp_ephemeral"])
    assert responder.write(ephemeral, lambda _hash: PAYLOADS[1]) == CIPHERTEXTS[1]
    assert responder.hash.hex() == NOISE_PSK_VECTOR["handshake_hash"]
    sending, receiving = responder.split()
    assert [receiving.decrypt(*each) for each in enumerate(CIPHERTEXTS[2::2])] == PAYLOADS[2::2]
    assert [sending.encrypt(*each) for each in enumerate(PAYLOADS[3::2])] == CIPHERTEXTS[3::2]


def test_first_message_is_refused_if_truncated_or_for_another_secret_or_node() -> None:
    hello = CIPHERTEXTS[0]
    truncated = [(PSK, PROLOGUE, hello[:size]) for size in range(len(hello))]
    for psk, prologue, message in [(bytes(32), PROLOGUE, hello), (PSK, b"", hello), *truncated]:
        with pytest.raises(NoiseError):
            PskResponder(psk, prologue).read(message)
