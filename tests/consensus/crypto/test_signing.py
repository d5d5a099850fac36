"""Tests of Ed25519 key and signature validity, and of the envelope format (PROTOCOL 3)."""

import json
from pathlib import Path

import cbor2
import pytest
from hypothesis import given, strategies as st

from consensus.crypto.signing import (
    Domain,
    Envelope,
    PublicKey,
    SigningKey,
    build_envelope,
    is_acceptable_key,
    key_id,
    parse_envelope,
    sig_structure,
    sign_envelope,
    signed_bytes,
    verify,
    verify_envelope,
)
from consensus.encoding import DecodeError, encode

CHAIN = b"c" * 32
KEY = SigningKey(b"1" * 32)
L = 2**252 + 27742317777372353535851937790883648493

DATA = Path(__file__).parents[2] / "data"
RFC_8032 = json.loads((DATA / "ed25519/rfc8032.json").read_bytes())
SPECCHECK = json.loads((DATA / "ed25519/speccheck.json").read_bytes())
CCTV = json.loads((DATA / "ed25519/cctv.json").read_bytes())
COSE = json.loads((DATA / "cose/sign1.json").read_bytes())
LOW_ORDER = CCTV["low_order_encodings"]


@pytest.mark.parametrize(("name", "secret", "public", "message", "signature"), RFC_8032["vectors"])
def test_rfc_8032_vectors_sign_and_verify(
    name: str, secret: str, public: str, message: str, signature: str
) -> None:
    key = SigningKey(bytes.fromhex(secret))
    assert key.public_key.hex() == public, name
    assert key.sign(bytes.fromhex(message)).hex() == signature
    assert verify(key.public_key, bytes.fromhex(message), bytes.fromhex(signature))
    assert is_acceptable_key(key.public_key)


@pytest.mark.parametrize(
    ("message", "key", "signature", "verifies", "is_acceptable", "description"),
    SPECCHECK["vectors"],
)
def test_edge_cases_from_the_paper_taming_the_many_eddsas_give_the_expected_results(
    message: str, key: str, signature: str, verifies: bool, is_acceptable: bool, description: str
) -> None:
    public = PublicKey(bytes.fromhex(key))
    assert verify(public, bytes.fromhex(message), bytes.fromhex(signature)) is verifies, description
    assert is_acceptable_key(public) is is_acceptable, description
    assert not (verifies and is_acceptable), (
        "the protocol must reject every one of these edge cases"
    )


@pytest.mark.parametrize(("key", "signature", "message", "verifies", "edges"), CCTV["vectors"])
def test_cctv_ed25519_vectors_with_low_order_components_give_the_expected_results(
    key: str, signature: str, message: str, verifies: bool, edges: str
) -> None:
    public = PublicKey(bytes.fromhex(key))
    assert verify(public, message.encode(), bytes.fromhex(signature)) is verifies, edges
    assert not is_acceptable_key(public), edges


def test_signature_with_non_canonical_s_is_rejected() -> None:
    signature = KEY.sign(b"m")
    s = int.from_bytes(signature[32:], "little") + L
    assert not verify(KEY.public_key, b"m", signature[:32] + s.to_bytes(32, "little"))


@pytest.mark.parametrize("key", LOW_ORDER)
def test_low_order_key_is_rejected_and_its_universal_signature_does_not_verify(key: str) -> None:
    public = PublicKey(bytes.fromhex(key))
    assert not is_acceptable_key(public)
    for r in LOW_ORDER:
        assert not verify(public, b"anything", bytes.fromhex(r) + bytes(32))


@pytest.mark.parametrize("r", LOW_ORDER)
def test_signature_with_low_order_r_is_rejected(r: str) -> None:
    assert not verify(KEY.public_key, b"m", bytes.fromhex(r) + bytes(32))


def test_mixed_order_key_is_rejected_even_though_its_signature_verifies() -> None:
    # The owner of such a key can sign so that cofactored and cofactorless verifiers disagree.
    # Rejecting the key at registration makes all verifiers agree.
    (mixed,) = [v for v in SPECCHECK["vectors"] if v[3]]
    assert not is_acceptable_key(bytes.fromhex(mixed[1]))


@pytest.mark.parametrize("y", [2**255 - 19 + 3, 2**255 - 19 + 5, 2**255 - 1])
def test_non_canonical_public_key_is_rejected(y: int) -> None:
    assert not is_acceptable_key(y.to_bytes(32, "little"))


@pytest.mark.parametrize("size", [0, 1, 63, 65, 128])
def test_signature_of_wrong_length_is_rejected(size: int) -> None:
    signature = (KEY.sign(b"m") * 2)[:size]
    assert not verify(KEY.public_key, b"m", signature)
    # Extra signature bytes must not be read as the start of the message.
    assert not verify(KEY.public_key, b"", KEY.sign(b"m") + b"m")


@pytest.mark.parametrize("size", [0, 31, 33])
def test_public_key_of_wrong_length_is_rejected(size: int) -> None:
    assert not is_acceptable_key(bytes(size))
    assert not verify(PublicKey(bytes(size)), b"m", bytes(64))


@pytest.mark.slow
@given(st.binary(max_size=70_000), st.sampled_from(Domain))
def test_envelope_is_a_cose_sign1_structure_that_cbor2_can_decode(
    payload: bytes, domain: Domain
) -> None:
    data = sign_envelope(KEY, domain, CHAIN, payload)
    protected, unprotected, content, signature = cbor2.loads(data)
    assert cbor2.loads(protected) == {1: -8, 4: key_id(KEY.public_key)}
    assert unprotected == {}
    assert content == payload
    envelope = parse_envelope(data)
    assert envelope == Envelope(key_id(KEY.public_key), payload, signature)
    assert build_envelope(envelope.kid, envelope.payload, envelope.signature) == data
    assert verify_envelope(verify, KEY.public_key, domain, CHAIN, envelope)


@pytest.mark.parametrize(
    ("example", "protected", "external_aad", "payload", "to_be_signed", "message"),
    COSE["structures"],
)
def test_sig_structure_matches_the_cose_working_group_examples(
    example: str, protected: str, external_aad: str, payload: str, to_be_signed: str, message: str
) -> None:
    parts = [bytes.fromhex(part) for part in (protected, external_aad, payload)]
    assert sig_structure(*parts).hex() == to_be_signed, example
    # The examples have no key id, a non-empty unprotected header and usually a tag, so they are not
    # valid envelopes.
    with pytest.raises(DecodeError):
        parse_envelope(bytes.fromhex(message))


def test_signature_of_the_cose_ed25519_example_verifies() -> None:
    _, protected, external_aad, payload, _, message = COSE["structures"][0]
    signed = sig_structure(*(bytes.fromhex(part) for part in (protected, external_aad, payload)))
    signature = bytes.fromhex(message)[-64:]
    assert verify(PublicKey(bytes.fromhex(COSE["key"])), signed, signature)
    assert SigningKey(bytes.fromhex(COSE["secret"])).sign(signed) == signature


@pytest.mark.parametrize(("domain", "payload", "structure", "message"), COSE["profile"])
def test_envelope_matches_vectors_from_an_independent_cose_library(
    domain: int, payload: str, structure: str, message: str
) -> None:
    signer = SigningKey(bytes.fromhex(COSE["secret"]))
    chain, data = bytes.fromhex(COSE["profile_chain"]), bytes.fromhex(message)
    content = bytes.fromhex(payload)
    kid = key_id(signer.public_key)
    assert signed_bytes(kid, Domain(domain), chain, content).hex() == structure
    assert sign_envelope(signer, Domain(domain), chain, content) == data
    assert verify_envelope(verify, signer.public_key, Domain(domain), chain, parse_envelope(data))


def make_envelope_variants(data: bytes) -> dict[str, bytes]:
    """Return variants of an envelope in other COSE_Sign1 encodings, by description."""
    protected, _, payload, signature = cbor2.loads(data)
    kid = cbor2.loads(protected)[4]
    body = data[1:]
    map_offset = data.index(b"\xa0")
    return {
        "tagged": b"\xd2" + data,
        "tagged in two bytes": b"\xd8\x12" + data,
        "indefinite array": b"\x9f" + body + b"\xff",
        "array of five": b"\x85" + body + b"\x40",
        "trailing byte": data + b"\x00",
        "leading byte": b"\x00" + data,
        "kid unprotected": cbor2.dumps([b"\xa1\x01\x27", {4: kid}, payload, signature]),
        "kid before algorithm": cbor2.dumps(
            [b"\xa2\x04\x48" + kid + b"\x01\x27", {}, payload, signature]
        ),
        "another header": cbor2.dumps(
            [b"\xa3" + protected[1:] + b"\x03\x00", {}, payload, signature]
        ),
        "another algorithm": cbor2.dumps(
            [b"\xa2\x01\x26" + protected[3:], {}, payload, signature]
        ),
        "unprotected header": cbor2.dumps([protected, {3: 0}, payload, signature]),
        "unprotected map in two bytes": data[:map_offset] + b"\xb8\x00" + data[map_offset + 1 :],
        "no payload": cbor2.dumps([protected, {}, None, signature]),
        "chunked payload": data[: map_offset + 1] + b"\x5f" + cbor2.dumps(payload) + b"\xff\x58\x40"
        + signature,
        "non-minimal payload length": data[: map_offset + 1] + b"\x5a"
        + len(payload).to_bytes(4, "big") + payload + b"\x58\x40" + signature,
        "non-minimal signature length": data[:-66] + b"\x59\x00\x40" + signature,
        "short signature": cbor2.dumps([protected, {}, payload, signature[:-1]]),
        "long signature": cbor2.dumps([protected, {}, payload, signature + b"\0"]),
        "short kid": cbor2.dumps([b"\xa2\x01\x27\x04\x47" + kid[1:], {}, payload, signature]),
    }  # fmt: skip


@pytest.mark.parametrize(
    "variant", make_envelope_variants(sign_envelope(KEY, Domain.VOTE, CHAIN, b"p" * 30))
)
def test_any_other_encoding_of_an_envelope_is_rejected(variant: str) -> None:
    data = sign_envelope(KEY, Domain.VOTE, CHAIN, b"p" * 30)
    parse_envelope(data)
    with pytest.raises(DecodeError):
        parse_envelope(make_envelope_variants(data)[variant])


def test_signature_is_invalid_for_another_domain_chain_or_key() -> None:
    envelope = parse_envelope(sign_envelope(KEY, Domain.VOTE, CHAIN, b"p"))
    other = SigningKey(b"2" * 32).public_key
    assert verify_envelope(verify, KEY.public_key, Domain.VOTE, CHAIN, envelope)
    assert not verify_envelope(verify, KEY.public_key, Domain.ACTION, CHAIN, envelope)
    assert not verify_envelope(verify, KEY.public_key, Domain.VOTE, b"d" * 32, envelope)
    assert not verify_envelope(verify, other, Domain.VOTE, CHAIN, envelope)


def test_envelope_with_another_signers_key_id_does_not_verify() -> None:
    other = key_id(SigningKey(b"2" * 32).public_key)
    signature = KEY.sign(signed_bytes(other, Domain.VOTE, CHAIN, b"p"))
    envelope = parse_envelope(build_envelope(other, b"p", signature))
    assert not verify_envelope(verify, KEY.public_key, Domain.VOTE, CHAIN, envelope)


@pytest.mark.slow
def test_any_flipped_bit_invalidates_a_signed_envelope() -> None:
    data = sign_envelope(KEY, Domain.VOTE, CHAIN, encode([1, 0, 7, bytes(32)]))
    for bit in range(8 * len(data)):
        flipped = bytearray(data)
        flipped[bit // 8] ^= 1 << bit % 8
        try:
            envelope = parse_envelope(bytes(flipped))
        except DecodeError:
            continue
        assert not verify_envelope(verify, KEY.public_key, Domain.VOTE, CHAIN, envelope), bit


@pytest.mark.slow
@given(st.binary(max_size=200))
def test_arbitrary_bytes_are_rejected_or_round_trip_as_an_envelope(data: bytes) -> None:
    try:
        envelope = parse_envelope(data)
    except DecodeError:
        return
    assert build_envelope(envelope.kid, envelope.payload, envelope.signature) == data
