"""Length-prefixed framing: reassembly from arbitrary chunks, and the size limit (PROTOCOL 14)."""

import pytest
from hypothesis import given, strategies as st

from transport.base import LinkClosed, LinkFault
from transport.framing import FrameReader, join_frames


@given(st.lists(st.binary(max_size=50), max_size=8), st.lists(st.integers(1, 40)))
def test_frames_are_reassembled_however_the_stream_is_split(
    frames: list[bytes], chunk_sizes: list[int]
) -> None:
    stream = join_frames(frames)
    reader, received, offset = FrameReader(50), [], 0
    for size in [*chunk_sizes, len(stream)]:
        received += reader.feed(stream[offset : offset + size])
        offset += size
    assert received == frames
    assert not reader.is_mid_frame


@given(st.binary(max_size=200), st.integers(0, 60))
def test_reader_buffers_only_the_bytes_of_an_incomplete_frame(stream: bytes, limit: int) -> None:
    reader = FrameReader(limit)
    try:
        frames = reader.feed(stream)
    except LinkClosed:
        return
    remainder = stream[len(join_frames(frames)) :]
    assert join_frames(frames) + remainder == stream
    assert reader.is_mid_frame == bool(remainder)
    assert len(remainder) < 4 or len(remainder) < 4 + int.from_bytes(remainder[:4], "big")


def test_length_prefix_above_the_limit_is_rejected_before_the_payload_arrives() -> None:
    assert FrameReader(100).feed((100).to_bytes(4, "big")) == []
    with pytest.raises(LinkClosed, match=r"101 bytes announced; the limit is 100") as error:
        FrameReader(100).feed((101).to_bytes(4, "big"))
    assert error.value.fault is LinkFault.OVERSIZED


def test_reader_buffer_stays_bounded_for_a_large_frame_followed_by_many_small_ones() -> None:
    reader = FrameReader(1 << 20)
    long, short = bytes(1 << 20), [b"x"] * 10_000
    stream = join_frames([long, *short])
    received = []
    for offset in range(0, len(stream), 1400):
        received += reader.feed(stream[offset : offset + 1400])
        assert reader._buffer.__sizeof__() < 3 << 20
    assert received == [long, *short]
