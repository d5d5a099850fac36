"""Tests of frame parsing and of block and vote hashing (PROTOCOL 6).

The test vectors for each message are checked in tests/wire.
"""

import random

import msgspec
import pytest
from hypothesis import given, strategies as st

from consensus.crypto.merkle import MerkleTree, verify_proof
from consensus.encoding import ITEMS_MAX, DecodeError, Value, decode, encode
from consensus.protocol.messages import (
    ACTION_BYTES_MAX,
    ENVELOPE_TYPES,
    GUEST_BATCH_BYTES_MAX,
    HEADERS_PER_REQUEST_MAX,
    MESSAGE_BYTES_MAX,
    RECORD_TYPES,
    Blocks,
    Body,
    FrameType,
    GetBlocks,
    GuestBatch,
    Proposal,
    Status,
    VoteKind,
    block_hash,
    body_hash,
    frame,
    gossiped_actions,
    guest_batches,
    parse_frame,
    vote_payload,
)
from tests.work import count_lines

BODY = Body(b"cert", (b"skip",), (b"item",), (b"action", b"other"))
values: st.SearchStrategy[Value] = st.recursive(
    st.integers(0, 2**64) | st.binary(max_size=70) | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=14),
    max_leaves=20,
)


def test_empty_frame_oversized_frame_and_unknown_frame_type_are_rejected() -> None:
    for data in (b"", bytes((FrameType.STATUS,)), bytes(MESSAGE_BYTES_MAX + 1)):
        with pytest.raises(DecodeError, match=f"a message of {len(data)} bytes"):
            parse_frame(data)
    unknown = set(range(256)) - {frame_type.value for frame_type in FrameType}
    for frame_type in unknown:
        with pytest.raises(DecodeError, match=f"unknown frame type {frame_type}"):
            parse_frame(bytes((frame_type, 0x80)))


@pytest.mark.parametrize("size", [86, 91, 122, 320])
def test_guest_batches_are_full_and_keep_every_action_in_order(size: int) -> None:
    envelopes = [number.to_bytes(size, "big") for number in range(100)]
    batches = guest_batches(envelopes)
    assert [envelope for data in batches for envelope in gossiped_actions(data)] == envelopes
    assert all(parse_frame(data)[0] is FrameType.GUEST_BATCH for data in batches)
    one_more = GuestBatch((*gossiped_actions(batches[0]), bytes(size)))
    with pytest.raises(DecodeError, match=f"the limit is {GUEST_BATCH_BYTES_MAX}"):
        parse_frame(frame(FrameType.GUEST_BATCH, one_more))


def test_frame_type_accepts_only_its_own_body_format() -> None:
    assert not set(RECORD_TYPES) & set(ENVELOPE_TYPES)
    envelope = frame(FrameType.VOTE, encode([1]))
    for frame_type in ENVELOPE_TYPES:
        with pytest.raises(DecodeError, match="envelope"):
            parse_frame(bytes((frame_type,)) + envelope[1:])
    status = encode(Status(0, 0, 1, 0, 0, bytes(32), 5, 0))
    accepting_types = []
    for frame_type in RECORD_TYPES:
        try:
            parse_frame(bytes((frame_type,)) + status)
        except DecodeError:
            continue
        accepting_types.append(frame_type)
    assert accepting_types == [FrameType.STATUS]


@pytest.mark.parametrize(
    "message",
    [
        GetBlocks(bytes(32), HEADERS_PER_REQUEST_MAX + 1, 0),
        GetBlocks(bytes(32), 0, 0),
        GetBlocks(bytes(31), 1, 0),
        GetBlocks(bytes(32), 1, 2),
        Blocks(bytes(32), ((b"", b""),) * (HEADERS_PER_REQUEST_MAX + 1), ()),
        Proposal(bytes(1025), b"", b""),
        Proposal(b"", bytes(MESSAGE_BYTES_MAX - 8191), b""),
        Proposal(b"", b"", bytes(257)),
        Status(0, 2**63, 0, 0, 0, bytes(32), 0, 0),
        Status(0, -1, 0, 0, 0, bytes(32), 0, 0),
    ],
)
def test_message_with_a_field_outside_its_limits_is_rejected(message: msgspec.Struct) -> None:
    frame_type = next(
        frame_type for frame_type, kind in RECORD_TYPES.items() if isinstance(message, kind)
    )
    with pytest.raises(DecodeError):
        parse_frame(bytes((frame_type,)) + encode(message))


def test_block_body_accepts_actions_only_up_to_the_action_size_limit() -> None:
    for size, is_valid in ((ACTION_BYTES_MAX, True), (ACTION_BYTES_MAX + 1, False)):
        data = encode(Body(b"", (), (), (bytes(size),)))
        try:
            msgspec.convert(decode(data), Body, strict=True)
        except msgspec.ValidationError:
            assert not is_valid
        else:
            assert is_valid


@pytest.mark.slow
@given(st.sampled_from(FrameType), st.binary(max_size=300) | values.map(encode))
def test_arbitrary_frame_body_is_rejected_or_round_trips_as_its_frame_type(
    frame_type: FrameType, body: bytes
) -> None:
    data = bytes((frame_type,)) + body
    try:
        parsed_type, message = parse_frame(data)
    except DecodeError:
        return
    assert parsed_type is frame_type
    if frame_type in RECORD_TYPES:
        assert isinstance(message, RECORD_TYPES[frame_type])
        assert frame(frame_type, message) == data


@pytest.mark.slow
def test_random_cbor_heads_are_rejected_or_reencode_to_the_same_bytes(seed: int) -> None:
    rng = random.Random(seed)
    heads = [bytes((major << 5 | low,)) for major in range(8) for low in (*range(4), 23, 24, 25)]
    decoded = 0
    for _ in range(40_000):
        data = b"".join(
            rng.choice(heads) + rng.randbytes(rng.randrange(3)) for _ in range(rng.randrange(1, 7))
        )
        try:
            value = decode(data)
        except DecodeError:
            continue
        decoded += 1
        assert encode(value) == data
    assert decoded > 500


@pytest.mark.slow
@pytest.mark.parametrize("frame_type", [*RECORD_TYPES, *ENVELOPE_TYPES])
@pytest.mark.parametrize("item", [b"\x80", b"\x00", b"\x40", b"\xa0", b"\x60", b"\xf9\x7e\x00"])
def test_one_megabyte_frame_of_tiny_items_is_rejected_quickly(
    frame_type: FrameType, item: bytes
) -> None:
    count = (MESSAGE_BYTES_MAX - 6) // len(item)
    data = bytes((frame_type,)) + b"\x9a" + count.to_bytes(4, "big") + item * count

    def reject() -> None:
        with pytest.raises(DecodeError):
            parse_frame(data)

    assert count_lines(reject) < 12 * ITEMS_MAX


def test_body_hash_depends_on_every_part_of_the_body_and_its_position() -> None:
    hashes = {
        body_hash(BODY),
        body_hash(Body(b"other", BODY.skips, BODY.system, BODY.actions)),
        body_hash(Body(b"cert", (), BODY.system, BODY.actions)),
        body_hash(Body(b"cert", BODY.skips, (), BODY.actions)),
        body_hash(Body(b"cert", BODY.skips, BODY.system, (b"action",))),
        body_hash(Body(b"cert", BODY.skips, BODY.system, (b"other", b"action"))),
        body_hash(Body(b"cert", BODY.skips, (b"item", b"action"), (b"other",))),
        body_hash(Body(b"cert", BODY.skips, (), (b"item", *BODY.actions))),
    }
    assert len(hashes) == 8


def test_merkle_path_proves_that_an_action_is_in_a_block_body() -> None:
    leaves = [b"j" + encode((BODY.parent_cert, BODY.skips)), b"sitem", b"aaction", b"aother"]
    tree = MerkleTree(leaves)
    assert tree.root() == body_hash(BODY)
    assert verify_proof(body_hash(BODY), 4, 3, b"a" + BODY.actions[1], tree.proof(3))
    assert not verify_proof(body_hash(BODY), 4, 3, b"s" + BODY.actions[1], tree.proof(3))


def test_block_hash_and_vote_payload_depend_on_every_input() -> None:
    assert block_hash(b"a") != block_hash(b"b")
    payloads = {
        vote_payload(kind, epoch, view, block_digest)
        for kind in VoteKind
        for epoch in (0, 1)
        for view in (0, 1)
        for block_digest in (block_hash(b"a"), block_hash(b"b"))
    }
    assert len(payloads) == 24
