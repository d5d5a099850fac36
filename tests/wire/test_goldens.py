"""Wire format tests: golden files, the CDDL schema, bit flips and fuzzing (PROTOCOL 3, 6, 15).

Only `make generated` changes the golden files. A changed file is a protocol change:
nodes built before and after it cannot communicate.
"""

import hashlib
import json
import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import cbor2
import msgspec
import msgspec.inspect
import pytest

from consensus.beacon.block_items import RollProof, recompute_seed
from consensus.crypto.signing import (
    Domain,
    PublicKey,
    key_id,
    parse_envelope,
    signed_bytes,
    verify,
    verify_envelope,
)
from consensus.encoding import DecodeError, decode, decode_as, digest, encode
from consensus.evidence import verify_evidence
from consensus.protocol.messages import (
    ENVELOPE_TYPES,
    RECORD_TYPES,
    Body,
    Certificate,
    DealMessage,
    FrameType,
    Header,
    Proposal,
    RevealPaths,
    block_hash,
    body_hash,
    frame,
    parse_frame,
    vote_payload,
)
from consensus.vss.dealing import DealHeader, decrypt_box, header_hash
from node.errors import OperatorError
from node.group.presence import Presence, parse_presence, presence_frame
from node.group.roster import Roster, load_roster, save_roster
from node.network.invite import Invite, format_invite, parse_invite
from node.replica.genesis import Descriptor, chain_id_of
from node.replica.membership import verify_join_request
from node.replica.mempool import ActionBody
from node.storage.keystore import verify_link_signature
from node.storage.table_file import SignedTable, is_accepted_by
from tests.wire.cddl import CDDL, matches_rule
from tests.wire.goldens import EPOCH, GROUPS, ExampleTable, Golden, all_goldens, example_table

ROOT = Path(__file__).parents[2]
DATA = ROOT / "tests/data/wire"
NON_REPLICA_FRAME_TYPES = {FrameType.PEER_ADDRS}
"""Frame types that the network layer handles, and that a replica must reject."""
ABBREVIATED_BYTES = 72
"""Longer byte strings are shown as a SHA-256 in a vector's `value`. Its `hex` is complete."""

GOLDENS = {golden.name: golden for golden in all_goldens()}
FRAMES = {
    name: golden for name, golden in GOLDENS.items() if isinstance(golden.frame_type, FrameType)
}


def to_json(value: object) -> Any:
    """Convert a decoded value to JSON data, including the field names."""
    match value:
        case msgspec.Struct():
            fields = {name: to_json(getattr(value, name)) for name in value.__struct_fields__}
            tag = value.__struct_config__.tag
            return fields if tag is None else {type(value).__name__: fields}
        case bytes() if len(value) > ABBREVIATED_BYTES:
            return f"{len(value)} bytes, sha256 {sha256_hex(value)}"
        case bytes():
            return f"h'{value.hex()}'"
        case tuple():
            return [to_json(item) for item in value]
        case _:
            return value


def sha256_hex(data: bytes) -> str:
    """Return the untagged SHA-256 in hex, which standard tools can reproduce."""
    return hashlib.sha256(data).hexdigest()


def decode_golden(golden: Golden, body: bytes) -> object:
    """Decode `body` with the example's schema, or as an envelope if it has no schema."""
    if golden.schema is None:
        return parse_envelope(body)
    return decode_as(body, golden.schema)


def describe(golden: Golden) -> dict[str, Any]:
    """Return the golden file entry for one example."""
    value: object = decode_golden(golden, golden.body)
    if golden.schema is None:
        envelope = parse_envelope(golden.body)
        fields = ("kid", "payload", "signature")
        summary = {field: to_json(getattr(envelope, field)) for field in fields}
    else:
        summary = to_json(value)
    data = golden.body if golden.frame_type is None else golden.frame
    return {"name": golden.name, "rule": golden.rule, "hex": data.hex(), "value": summary}


@pytest.mark.parametrize("group", GROUPS)
def test_wire_encodings_match_the_golden_files(group: str, rewrite: bool) -> None:
    path = DATA / f"{group}.json"
    described = {"vectors": [describe(golden) for golden in GROUPS[group]()]}
    text = json.dumps(described, indent=1, ensure_ascii=False) + "\n"
    if rewrite:
        path.write_bytes(text.encode())
    assert json.loads(path.read_text(encoding="utf-8")) == described
    assert path.read_bytes() == text.encode()


@pytest.mark.parametrize("name", GOLDENS)
def test_golden_example_round_trips_through_decoding_and_encoding(name: str) -> None:
    golden = GOLDENS[name]
    value = decode_golden(golden, golden.body)
    if golden.schema is not None:
        assert encode(value) == golden.body
    if isinstance(golden.frame_type, FrameType):
        frame_type, message = parse_frame(golden.frame)
        assert frame_type is golden.frame_type
        assert message == value


def test_golden_presence_is_a_valid_frame_that_uses_every_field() -> None:
    golden, sender = GOLDENS["presence"], example_table().members[1].identity
    presence = parse_presence(golden.frame, sender)
    assert presence_frame(presence) == golden.frame
    assert all(getattr(presence, field) for field in Presence.__struct_fields__)


def test_roster_file_matches_its_golden_file(tmp_path: Path, rewrite: bool) -> None:
    roster, path = decode_as(GOLDENS["roster"].body, Roster), tmp_path / "group.roster"
    save_roster(path, roster)
    text = path.read_bytes().hex().encode() + b"\n"
    if rewrite:
        (DATA / "roster_file.hex").write_bytes(text)
    assert (DATA / "roster_file.hex").read_bytes() == text
    assert load_roster(path) == roster


# Completeness.


def test_every_frame_type_has_a_golden_example() -> None:
    assert {golden.frame_type for golden in FRAMES.values()} == set(
        FrameType
    ) - NON_REPLICA_FRAME_TYPES
    assert {*RECORD_TYPES, *ENVELOPE_TYPES} == set(FrameType) - NON_REPLICA_FRAME_TYPES


def test_every_signature_domain_has_a_golden_payload() -> None:
    payload_names = {golden.rule.removesuffix("-payload") for golden in all_goldens()}
    envelopes = set(Domain) - {Domain.PEER_ADDRS, Domain.LINK, Domain.KEY_PROOF, Domain.KEY_BINDING}
    assert {domain.name.lower() for domain in envelopes} <= payload_names


def test_golden_action_contains_every_operation_type() -> None:
    operations = decode_as(GOLDENS["action-payload"].body, ActionBody).operations
    (_, field) = msgspec.inspect.type_info(ActionBody).fields  # type: ignore[attr-defined]
    union = field.type.type.item_type if hasattr(field.type, "type") else field.type.item_type
    assert {type(operation) for operation in operations} == {kind.cls for kind in union.types}


@pytest.mark.parametrize("frame_type", sorted(NON_REPLICA_FRAME_TYPES))
def test_network_frame_types_are_rejected_by_the_replica_frame_parser(
    frame_type: FrameType,
) -> None:
    for golden in FRAMES.values():
        with pytest.raises(DecodeError, match="is not allowed on a table link"):
            parse_frame(bytes((frame_type,)) + golden.body)


def test_protocol_document_lists_every_frame_type_with_its_number() -> None:
    text = (ROOT / "docs/protocol/consensus.md").read_text(encoding="utf-8")
    listed = dict(re.findall(r"^\| (\d+) \| `([A-Z_]+)` \|", text, re.MULTILINE))
    numbers = {str(frame_type.value): frame_type.name for frame_type in FrameType}
    assert listed == numbers


# The CDDL schema.


@pytest.mark.slow
@pytest.mark.parametrize("name", GOLDENS)
def test_cddl_rule_accepts_its_golden_example_and_rejects_altered_fields(name: str) -> None:
    golden = GOLDENS[name]
    assert matches_rule(golden.rule, golden.body)
    if golden.rule == "envelope":  # envelopes contain a map, which `decode` rejects
        return
    fields = decode(golden.body)
    assert isinstance(fields, list)
    for other in [1.5, *fields[1:]], [*fields[:-1], -1], [*fields, 0], fields[:-1]:
        assert not matches_rule(golden.rule, cbor2.dumps(other)), other


def boundary_values(kind: msgspec.inspect.Type) -> list[object]:
    """Return values at, just below and just above each limit of a field."""
    if isinstance(kind, msgspec.inspect.Metadata):
        kind = kind.type
    if isinstance(kind, msgspec.inspect.IntType):
        limits = [limit for limit in (kind.ge, kind.le) if limit is not None]
        return [limit + step for limit in limits for step in (-1, 0, 1)]
    if isinstance(kind, msgspec.inspect.BytesType):
        sizes = [size for size in (kind.min_length, kind.max_length) if size is not None]
        return [bytes(size + step) for size in sizes for step in (-1, 0, 1) if size + step >= 0]
    return []


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name, golden in GOLDENS.items() if golden.schema])
def test_python_schema_and_cddl_rule_agree_on_integer_and_length_limits(name: str) -> None:
    golden = GOLDENS[name]
    fields = decode(golden.body)
    described = msgspec.inspect.type_info(golden.schema)
    assert isinstance(fields, list)
    assert isinstance(described, msgspec.inspect.StructType)
    for index, field in enumerate(described.fields, described.tag is not None):
        for value in boundary_values(field.type):
            data = cbor2.dumps([*fields[:index], value, *fields[index + 1 :]])
            try:
                msgspec.convert(cbor2.loads(data), golden.schema, strict=True)
                by_schema = True
            except msgspec.ValidationError:
                by_schema = False
            summary = value if isinstance(value, int) else f"{len(str(value))} bytes"
            assert matches_rule(golden.rule, data) == by_schema, f"{field.name} = {summary}"


def test_cddl_has_no_missing_or_unused_rule_and_no_field_named_like_a_rule() -> None:
    code = re.sub(r";.*", "", CDDL)
    rules = set(re.findall(r"^([a-z][a-z0-9-]*) =", code, re.MULTILINE))
    fields = set(re.findall(r"([a-z][a-z0-9-]*):", code))
    assert {golden.rule for golden in all_goldens()} <= rules
    assert not rules & fields
    for rule in rules - {golden.rule for golden in all_goldens()}:
        uses = re.findall(rf"(?<![a-z0-9-]){rule}(?![a-z0-9-])", code)
        assert len(uses) > 1, f"nothing uses {rule}"


# Bit flips.


HEAD_BYTES = 100
LONG_BYTES = 1_000


def bit_flips(data: bytes) -> Iterator[bytes]:
    """Yield copies of `data` with one bit flipped.

    Every bit of the first `HEAD_BYTES` bytes is flipped, and one bit of each later byte. More than
    `LONG_BYTES` away from both ends, only every eleventh byte is changed.
    """
    for index in range(len(data)):
        if LONG_BYTES <= index < len(data) - LONG_BYTES and index % 11:
            continue
        for bit in range(8) if index < HEAD_BYTES else (index % 8,):
            flipped = bytearray(data)
            flipped[index] ^= 1 << bit
            yield bytes(flipped)


def find_key(example: ExampleTable, kid: bytes) -> PublicKey | None:
    """Return the member key with the key ID `kid`, or None."""
    for member in example.members:
        for key in (member.identity, member.consensus_key):
            if key_id(key) == kid:
                return PublicKey(key)
    return None


def is_signed(example: ExampleTable, domain: Domain, data: bytes) -> bool:
    """Return True if a member signed this envelope for this domain and chain."""
    envelope = parse_envelope(data)
    key = find_key(example, envelope.kid)
    return key is not None and verify_envelope(verify, key, domain, example.chain_id, envelope)


def is_valid_certificate(example: ExampleTable, certificate: Certificate) -> bool:
    """Return True if every signer that the certificate lists signed its vote payload."""
    bits = int.from_bytes(certificate.signers, "little")
    signers = [i for i in range(8 * len(certificate.signers)) if bits >> i & 1]
    if len(signers) != len(certificate.signatures) or max(signers, default=0) >= len(
        example.members
    ):
        return False
    payload = vote_payload(
        certificate.kind, certificate.epoch, certificate.view, certificate.digest
    )
    for signer, signature in zip(signers, certificate.signatures, strict=True):
        key = PublicKey(example.members[signer].consensus_key)
        if not verify(
            key, signed_bytes(key_id(key), Domain.VOTE, example.chain_id, payload), signature
        ):
            return False
    return True


def is_valid_proposal(example: ExampleTable, proposal: Proposal) -> bool:
    """Return True if the proposal's signed vote matches its header, and the header its body."""
    header = decode_as(proposal.header, Header)
    if body_hash(decode_as(proposal.body, Body)) != header.body_hash:
        return False
    block_digest = block_hash(proposal.header)
    expected = vote_payload(1, header.epoch, header.view, block_digest)
    return parse_envelope(proposal.vote).payload == expected and is_signed(
        example, Domain.VOTE, proposal.vote
    )


def is_valid_deal(example: ExampleTable, message: DealMessage) -> bool:
    """Return True if the deal's header is signed and member 1 can decrypt its shares."""
    name = header_hash(parse_envelope(message.deal).payload)
    decode_as(parse_envelope(message.deal).payload, DealHeader)
    return (
        is_signed(example, Domain.DEAL, message.deal)
        and decrypt_box(message, name, 1, example.keys[1].dealing_secret) is not None
    )


def is_authentic(example: ExampleTable, golden: Golden, data: bytes) -> bool:
    """Return True if `data` passes the signature checks for the example's type.

    Malformed data may raise `DecodeError` or `ValueError` instead.
    """
    if golden.frame_type is not None and data[0] != golden.frame_type:
        # The frame type changed. The envelope must not verify in that type's domain either.
        return data[0] in set(Domain) and is_signed(example, Domain(data[0]), data[1:])
    body = data if golden.frame_type is None else data[1:]
    match golden.name:
        case "vote" | "action" | "ack" | "reveal":
            return is_signed(example, Domain[golden.name.upper()], body)
        case "join":
            return verify_join_request(body, example.lobby_id, verify) is not None
        case "accept":
            return is_accepted_by(example.members[1], example.descriptor, body)
        case "deal":
            return is_valid_deal(example, decode_as(body, DealMessage))
        case "proposal":
            return is_valid_proposal(example, decode_as(body, Proposal))
        case "certificate" | "certificate nullify":
            return is_valid_certificate(example, decode_as(body, Certificate))
        case "evidence" | "evidence two dealings" | "false-share":
            return not isinstance(
                verify_evidence(body, example.validators(), example.chain_id, EPOCH, verify), str
            )
        case "descriptor":
            return is_accepted_by(
                example.members[1], decode_as(body, Descriptor), example.table.accepts[1]
            )
        case _:
            raise AssertionError(f"{golden.name} is not signed")


SIGNED = (
    "vote", "action", "deal", "ack", "reveal", "join", "accept", "proposal", "certificate",
    "certificate nullify", "evidence", "evidence two dealings", "false-share", "descriptor",
)  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("name", SIGNED)
def test_flipped_bit_in_a_signed_message_fails_verification(name: str) -> None:
    example, golden = example_table(), GOLDENS[name]
    data = golden.body if golden.frame_type is None else golden.frame
    assert is_authentic(example, golden, data)
    for flipped in bit_flips(data):
        try:
            accepted = is_authentic(example, golden, flipped)
        except DecodeError, ValueError:
            continue
        assert not accepted, flipped.hex()


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in GOLDENS if name not in SIGNED])
def test_flipped_bit_in_an_unsigned_message_is_rejected_or_changes_its_value(name: str) -> None:
    golden = GOLDENS[name]
    original = decode_golden(golden, golden.body)
    for flipped in bit_flips(golden.body):
        try:
            value = decode_golden(golden, flipped)
        except DecodeError:
            continue
        assert value != original
        assert encode(value) == flipped


def test_frame_with_a_flipped_bit_is_rejected_or_re_encodes_to_the_same_bytes() -> None:
    for golden in FRAMES.values():
        for flipped in bit_flips(golden.frame[:400]):
            data = flipped + golden.frame[400:]
            try:
                frame_type, message = parse_frame(data)
            except DecodeError:
                continue
            if frame_type in RECORD_TYPES:
                assert isinstance(message, RECORD_TYPES[frame_type])
                assert frame(frame_type, message) == data


def test_each_signature_accepting_a_table_verifies_only_for_its_own_member() -> None:
    example = example_table()
    message = decode_as(GOLDENS["signed-table"].body, SignedTable)
    for index, (member, accept) in enumerate(zip(example.members, message.accepts, strict=True)):
        assert is_accepted_by(member, example.descriptor, accept)
        assert not is_accepted_by(example.members[index - 1], example.descriptor, accept)
    assert chain_id_of(message.descriptor) == example.chain_id


def test_share_proofs_message_contains_the_signed_share_reveal() -> None:
    carried = decode_as(GOLDENS["reveal-paths"].body, RevealPaths).reveal
    assert carried == GOLDENS["reveal"].body
    assert is_signed(example_table(), Domain.REVEAL, carried)


def test_link_signature_covers_the_specified_bytes_and_differs_from_envelopes() -> None:
    keys, handshake_hash = example_table().keys[0], digest("golden", b"handshake")
    signature = keys.sign_link(handshake_hash)
    covered = b"bitcraps/1\x09" + handshake_hash
    assert verify(keys.identity.public_key, covered, signature)
    assert verify_link_signature(keys.identity.public_key, handshake_hash, signature)
    assert not verify_link_signature(
        example_table().keys[1].identity.public_key, handshake_hash, signature
    )
    kid = key_id(keys.identity.public_key)
    assert signed_bytes(kid, Domain.LINK, example_table().chain_id, b"")[:1] != covered[:1]


def test_invite_with_any_altered_character_is_rejected() -> None:
    invite = decode_as(GOLDENS["invite"].body, Invite)
    text = format_invite(invite)
    assert parse_invite(text) == invite
    for index in range(len(text)):
        # "Z" cannot just uppercase a letter of the prefix, which would be accepted.
        for other in sorted({"Z", "b", "0", "-"} - {text[index]}):
            with pytest.raises(OperatorError):
                parse_invite(text[:index] + other + text[index + 1 :])


def test_dice_seed_is_the_tagged_sha256_of_the_roll_proof() -> None:
    golden = GOLDENS["roll-proof"]
    assert isinstance(decode_golden(golden, golden.body), RollProof)
    assert recompute_seed(golden.body).hex() == sha256_hex(b"\x04roll" + golden.body)
    assert recompute_seed(golden.body) == digest("roll", golden.body)


# Fuzzing.


def mutate(rng: random.Random, data: bytes, others: list[bytes]) -> bytes:
    """Return `data` with one to three random corruptions, some spliced in from `others`."""
    out = bytearray(data)
    for _ in range(rng.randrange(1, 4)):
        index = rng.randrange(len(out) + 1)
        match rng.randrange(6):
            case 0:
                out[index : index + 1] = bytes((rng.randrange(256),))
            case 1:
                out[index:index] = rng.randbytes(rng.randrange(1, 9))
            case 2:
                del out[index : index + rng.randrange(1, 9)]
            case 3:
                other = rng.choice(others)
                begin = rng.randrange(len(other))
                out[index:index] = other[begin : begin + rng.randrange(1, 200)]
            case 4:
                out[index : index + 2] = rng.choice(CBOR_HEADS)
            case _:
                del out[index:]
    return bytes(out)


CBOR_HEADS = [bytes.fromhex(text) for text in (
    "00", "17", "1818", "1bffffffffffffffff", "20", "40", "5f", "60", "80", "9f", "a0", "bf", "c2",
    "d81c", "d818", "f4", "f6", "f7", "f93c00", "fb7ff0000000000000", "ff", "9a00100000",
    "5a00100000", "81818181818181818181",
)]  # fmt: skip


@pytest.mark.slow
def test_fuzzed_frames_raise_no_exception_other_than_decode_error(seed: int) -> None:
    rng = random.Random(seed)
    frames = [golden.frame for golden in FRAMES.values() if len(golden.frame) < 2_000]
    parsed = 0
    for _ in range(15_000):
        data = mutate(rng, rng.choice(frames), frames)
        try:
            frame_type, message = parse_frame(data)
        except DecodeError:
            continue
        parsed += 1
        if frame_type in RECORD_TYPES:
            assert isinstance(message, RECORD_TYPES[frame_type])
            assert frame(frame_type, message) == data
    assert parsed > 100  # some mutated frames must get past the first checks
