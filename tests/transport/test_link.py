"""Encrypted links over in-memory carriers: delivery, handshake failures, timeouts (PROTOCOL 14)."""

import dataclasses
import logging
import os
import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import override

import pytest
import trio
import trio.testing
from msgspec.structs import replace
from trio.testing import MockClock

from node.storage.keystore import Keys
from tests.transport.links import (
    STRANGER,
    TABLE,
    A,
    B,
    LinkEnd,
    LinkPair,
    credentials,
    open_link_pair,
)
from tests.transport.memory import MemoryCarrier, memory_pair
from transport.base import RECORD_BYTES_MAX, Counters, LinkClosed, LinkFault, LinkRefused, PathInfo
from transport.framing import join_frames
from transport.in_transit import SENT_BYTES_MAX
from transport.link import (
    BATCH_FRAMES_MAX,
    COUNT_BYTES,
    HANDSHAKE_TIMEOUT_SECONDS,
    IDLE_TIMEOUT_SECONDS,
    MESSAGE_BYTES_MAX,
    NO_CHAIN,
    PING_SECONDS,
    RECORD_DATA_BYTES_MAX,
    REKEY_RECORDS,
    TIMEOUT_POLL_SECONDS,
    WRITE_TIMEOUT_SECONDS,
    Link,
    open_link,
)
from transport.noise import Handshake
from transport.stream_carrier import StreamCarrier

NO_COUNT = bytes(COUNT_BYTES)
"""The start of a record that acknowledges nothing."""


async def receive(link: Link, count: int) -> list[bytes]:
    """Return the next `count` frames."""
    received: list[bytes] = []
    while len(received) < count:
        received += await link.receive()
    return received


async def test_link_delivers_frames_of_every_size_intact_and_in_order(
    autojump_clock: MockClock,
) -> None:
    left, right = (await open_link_pair()).links
    assert left.peer == B.identity.public_key
    assert right.peer == A.identity.public_key
    frames = [b"x", os.urandom(300), os.urandom(65_519), os.urandom(MESSAGE_BYTES_MAX), b"end"]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(left.send, frames)
        assert await receive(right, len(frames)) == frames


async def test_small_frames_are_sent_in_one_write_and_received_in_bounded_batches(
    autojump_clock: MockClock,
) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    frames = [bytes((i % 256,)) for i in range(2 * BATCH_FRAMES_MAX + 7)]
    await left.send(frames)
    assert pair.left.counters.writes == 1
    batches = [await right.receive() for _ in range(3)]
    assert [len(batch) for batch in batches] == [BATCH_FRAMES_MAX, BATCH_FRAMES_MAX, 7]
    assert [frame for batch in batches for frame in batch] == frames
    assert pair.right.counters.frames_received == pair.left.counters.frames_sent == len(frames)


async def test_frames_from_concurrent_senders_are_not_interleaved(
    autojump_clock: MockClock,
) -> None:
    left, right = (await open_link_pair()).links
    long = [bytes((i,)) * 200_000 for i in range(4)]
    async with trio.open_nursery() as nursery:
        for frame in long:
            nursery.start_soon(left.send, [frame, frame[:1]])
        received = await receive(right, 8)
    assert sorted(received[::2]) == long
    assert all(
        short == frame[:1] for frame, short in zip(received[::2], received[1::2], strict=True)
    )


def accept_only(key: bytes) -> Callable[[bytes], bool]:
    """Return a predicate that accepts only the identity `key`."""
    return lambda peer: peer == key


FORGED = replace(credentials(A), sign=lambda _: bytes(64))
IMPERSONATING = replace(credentials(STRANGER), identity=A.identity.public_key)
OFF_CURVE = replace(credentials(A), identity=b"\x02" + bytes(31), sign=lambda _: bytes(64))
REFUSALS = {
    "different table": (
        LinkEnd(credentials(A), b"one"),
        LinkEnd(credentials(B), b"two"),
        (LinkFault.HANDSHAKE, LinkFault.CLOSED),
    ),
    "unknown initiator": (
        LinkEnd(credentials(STRANGER)),
        LinkEnd(credentials(B), roster=accept_only(A.identity.public_key)),
        (None, LinkFault.NOT_ON_ROSTER),
    ),
    "unknown responder": (
        LinkEnd(credentials(A), roster=accept_only(B.identity.public_key)),
        LinkEnd(credentials(STRANGER)),
        (LinkFault.NOT_ON_ROSTER, LinkFault.CLOSED),
    ),
    "connection to self": (
        LinkEnd(credentials(A)),
        LinkEnd(credentials(A)),
        (LinkFault.SELF, LinkFault.CLOSED),
    ),
    "connection to a copy": (
        LinkEnd(credentials(A)),
        LinkEnd(credentials(Keys(A.master, b"copy"))),
        (LinkFault.COPY, LinkFault.COPY),
    ),
    "claim to be a copy": (
        LinkEnd(credentials(A)),
        LinkEnd(IMPERSONATING),
        (LinkFault.IDENTITY, LinkFault.CLOSED),
    ),
    "invalid signature": (LinkEnd(FORGED), LinkEnd(credentials(B)), (None, LinkFault.IDENTITY)),
    "initiator claims another identity": (
        LinkEnd(IMPERSONATING),
        LinkEnd(credentials(B)),
        (None, LinkFault.IDENTITY),
    ),
    "responder claims another identity": (
        LinkEnd(credentials(B)),
        LinkEnd(IMPERSONATING),
        (LinkFault.IDENTITY, LinkFault.CLOSED),
    ),
    "key is not a curve point": (
        LinkEnd(OFF_CURVE),
        LinkEnd(credentials(B)),
        (None, LinkFault.IDENTITY),
    ),
}


@pytest.mark.parametrize("case", REFUSALS)
async def test_invalid_handshake_is_rejected_counted_and_logged(
    case: str, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    left, right, expected = REFUSALS[case]
    left, right = (
        dataclasses.replace(left, counters=Counters()),
        dataclasses.replace(right, counters=Counters()),
    )
    await open_link_pair(left, right)
    for end, expected_fault in zip((left, right), expected, strict=True):
        # The initiator finishes first, and only notices the refusal when it reads.
        if expected_fault is None:
            assert end.link is not None
            with pytest.raises(LinkClosed) as error:
                await end.link.receive()
            assert error.value.fault is LinkFault.CLOSED
        else:
            assert end.link is None
            assert end.fault is expected_fault
            assert end.counters.faults == {expected_fault: 1}
            assert end.counters.opened == 0
            assert f"reason={expected_fault}" in caplog.text


async def test_identity_signature_replayed_from_another_handshake_is_rejected(
    autojump_clock: MockClock,
) -> None:
    signatures: list[bytes] = []

    def sign_and_record(handshake_hash: bytes) -> bytes:
        signatures.append(A.sign_link(handshake_hash))
        return signatures[-1]

    await open_link_pair(LinkEnd(replace(credentials(A), sign=sign_and_record)))
    replayed = LinkEnd(replace(credentials(A), sign=lambda _: signatures[0]))
    pair = await open_link_pair(replayed)
    assert pair.right.fault is LinkFault.IDENTITY


@pytest.mark.parametrize("initiator", [True, False])
async def test_unanswered_handshake_times_out_after_five_seconds(
    initiator: bool, autojump_clock: MockClock
) -> None:
    counters, start = Counters(), trio.current_time()
    other, carrier = memory_pair()
    with pytest.raises(LinkRefused) as error:
        await open_link(
            carrier, credentials(A), TABLE, lambda _: True, counters, initiator=initiator
        )
    assert error.value.fault is LinkFault.HALF_OPEN
    assert counters.faults == {LinkFault.HALF_OPEN: 1}
    assert trio.current_time() - start == pytest.approx(HANDSHAKE_TIMEOUT_SECONDS)
    with pytest.raises(LinkClosed):  # data already sent can be read before the close
        await other.receive_frames() and await other.receive_frames()


VALID_FIRST_MESSAGE = Handshake(
    initiator=True, static=bytes(32), ephemeral=b"\1" * 32, prologue=TABLE
).write(lambda _: b"")


@pytest.mark.parametrize(
    "frames",
    [
        [b""],
        [b"GET / HTTP/1.1\r\n\r\n"],
        [bytes(32)],  # a small-order key
        [VALID_FIRST_MESSAGE[:-1]],
        [VALID_FIRST_MESSAGE + b"payload"],
        [VALID_FIRST_MESSAGE, VALID_FIRST_MESSAGE],
        [os.urandom(RECORD_BYTES_MAX)],
    ],
    ids=["empty", "http", "small order", "short", "payload", "two at once", "random"],
)
async def test_malformed_first_handshake_message_is_rejected(
    frames: list[bytes], autojump_clock: MockClock
) -> None:
    counters = Counters()
    other, carrier = memory_pair()
    await other.send_frames(frames)
    with pytest.raises(LinkRefused) as error:
        await open_link(carrier, credentials(A), TABLE, lambda _: True, counters, initiator=False)
    assert error.value.fault is LinkFault.HANDSHAKE
    assert counters.faults == {LinkFault.HANDSHAKE: 1}


async def dial_raw(
    carrier: MemoryCarrier, payload: Callable[[bytes], bytes], *frames: bytes
) -> None:
    """Run the initiator's handshake as A without using `Link`, with a custom identity payload.

    `frames` are sent as records in the same write as the last handshake message.
    """
    handshake = Handshake(
        initiator=True, static=A.link_secret, ephemeral=b"\1" * 32, prologue=TABLE
    )
    await carrier.send_frames([handshake.write(lambda _: b"")])
    handshake.read((await carrier.receive_frames())[0])
    last = handshake.write(payload)
    sending, _ = handshake.split()
    records = [sending.encrypt(b"", NO_COUNT + join_frames([frame])) for frame in frames]
    await carrier.send_frames([last, *records])


IDENTITY = A.identity.public_key
PAYLOADS: dict[str, Callable[[bytes], bytes]] = {
    "empty": lambda _: b"",
    "unknown version": lambda h: b"\x02" + IDENTITY + A.sign_link(h) + NO_CHAIN + bytes(8),
    "too short": lambda h: b"\x03" + IDENTITY + A.sign_link(h) + NO_CHAIN + bytes(7),
    "too long": lambda h: b"\x03" + IDENTITY + A.sign_link(h) + NO_CHAIN + bytes(9),
}


@pytest.mark.parametrize("case", PAYLOADS)
async def test_malformed_identity_payload_in_the_handshake_is_rejected(
    case: str, autojump_clock: MockClock
) -> None:
    other, carrier = memory_pair()
    counters = Counters()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(dial_raw, other, PAYLOADS[case])
        with pytest.raises(LinkRefused, match="payload of") as error:
            await open_link(
                carrier, credentials(B), TABLE, lambda _: True, counters, initiator=False
            )
    assert error.value.fault is LinkFault.IDENTITY


async def test_records_sent_together_with_the_last_handshake_message_are_delivered(
    autojump_clock: MockClock,
) -> None:
    other, carrier = memory_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(
            dial_raw,
            other,
            lambda h: b"\x03" + IDENTITY + A.sign_link(h) + NO_CHAIN + bytes(8),
            b"one",
            b"two",
        )
        link = await open_link(
            carrier, credentials(B), TABLE, lambda _: True, Counters(), initiator=False
        )
    assert link.peer == IDENTITY
    assert await link.receive() == [b"one", b"two"]


async def test_cancelling_a_handshake_closes_the_connection(autojump_clock: MockClock) -> None:
    other, carrier = memory_pair()
    with trio.move_on_after(1):
        await open_link(carrier, credentials(A), TABLE, lambda _: True, Counters(), initiator=False)
    with pytest.raises(LinkClosed):
        await other.receive_frames()


def flip_bit(record: bytes, offset: int) -> bytes:
    return record[:offset] + bytes((record[offset] ^ 1,)) + record[offset + 1 :]


ATTACKS: dict[str, Callable[[bytes, bytes], Sequence[bytes]]] = {
    "replayed": lambda first, second: [first, first],
    "first bit": lambda first, second: [first, flip_bit(second, 0)],
    "last bit": lambda first, second: [first, flip_bit(second, len(second) - 1)],
    "swapped": lambda first, second: [second, first],
    "dropped": lambda first, second: [second],
    "truncated": lambda first, second: [first, second[:-1]],
    "extended": lambda first, second: [first, second + b"\0"],
    "concatenated": lambda first, second: [first + second],
    "empty": lambda first, second: [first, b""],
    "reflected": lambda first, second: [],
}


@pytest.mark.parametrize("attack", ATTACKS)
async def test_tampered_or_reordered_record_closes_the_link_and_delivers_nothing(
    attack: str, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    await left.send([b"one"])
    await left.send([b"two"])
    first, second = [(await pair.carriers[1].receive_frames())[0] for _ in range(2)]
    records = list(ATTACKS[attack](first, second))
    if attack == "reflected":  # send `right` a record that it encrypted itself
        await right.send([b"mine"])
        records = await pair.carriers[0].receive_frames()
    pair.carriers[1].unread(records)
    for _ in range(2):  # the second call raises the same fault, which is not counted again
        with pytest.raises(LinkClosed) as error:
            await right.receive()
        assert error.value.fault is LinkFault.BAD_RECORD
    assert pair.right.counters.faults == {LinkFault.BAD_RECORD: 1}
    assert pair.right.counters.frames_received == 0
    assert f"reason={LinkFault.BAD_RECORD}" in caplog.text
    with pytest.raises(LinkClosed):
        await right.send([b"after"])
    with pytest.raises(LinkClosed):
        await left.receive()


async def test_record_replayed_from_another_link_between_the_same_peers_closes_the_link(
    autojump_clock: MockClock,
) -> None:
    first, second = await open_link_pair(), await open_link_pair()
    await first.links[0].send([b"from the first"])
    second.carriers[1].unread(await first.carriers[1].receive_frames())
    with pytest.raises(LinkClosed) as error:
        await second.links[1].receive()
    assert error.value.fault is LinkFault.BAD_RECORD


async def test_oversized_length_prefix_closes_the_link_before_the_payload_arrives(
    autojump_clock: MockClock,
) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    # Act as a malicious peer that has the session keys but ignores the limit.
    head = (MESSAGE_BYTES_MAX + 1).to_bytes(4, "big")
    await pair.carriers[0].send_frames([left._sending.encrypt(b"", NO_COUNT + head)])
    with pytest.raises(LinkClosed) as error:
        await right.receive()
    assert error.value.fault is LinkFault.OVERSIZED
    assert pair.right.counters.faults == {LinkFault.OVERSIZED: 1}


async def test_ping_frames_are_rate_limited_and_not_delivered_to_the_reader(
    autojump_clock: MockClock,
) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    stream = join_frames([b""] * 1000 + [b"x"] + [b""] * 1000)
    await pair.carriers[0].send_frames([left._sending.encrypt(b"", NO_COUNT + stream)])
    start = trio.current_time()
    assert await right.receive() == [b"x"]
    assert trio.current_time() - start >= 2, "a flood of pings must be rate-limited"


@pytest.mark.parametrize("empty", [True, False])
async def test_tiny_records_that_complete_no_frame_are_rate_limited_like_pings(
    autojump_clock: MockClock, *, empty: bool
) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    stream = join_frames([bytes(1_000)])
    records = [NO_COUNT + bytes((byte,)) for byte in stream]
    if empty:  # Most of these records are even too short for their count.
        records = [*(NO_COUNT[: size % 5] for size in range(1_003)), NO_COUNT + stream]
    await pair.carriers[0].send_frames([left._sending.encrypt(b"", piece) for piece in records])
    start = trio.current_time()
    assert await right.receive() == [bytes(1_000)]
    assert trio.current_time() - start >= 1


async def test_closed_link_writes_nothing() -> None:
    pair = await open_link_pair()
    left, _ = pair.links
    await left.aclose()
    assert not left.send_nowait([b"x"])
    with pytest.raises(LinkClosed):
        await left.send([b"x"])
    assert pair.left.counters.writes == 0


async def test_both_ends_of_a_link_rekey_at_the_same_record(
    autojump_clock: MockClock,
) -> None:
    left, right = (await open_link_pair()).links
    left._sending.nonce = right._receiving.nonce = REKEY_RECORDS - 2
    before = left._sending._cipher
    for frame in (b"a", b"b", b"c", b"d"):
        await left.send([frame])
        assert await right.receive() == [frame]
    assert left._sending._cipher is not before
    assert left._sending.nonce == REKEY_RECORDS + 2


class LinkReader:
    """Reads a link until it closes, and records the fault and the time."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self.fault: LinkFault | None = None
        self.ended_at = 0.0

    async def run(self) -> None:
        """Read and discard frames until the link closes."""
        try:
            while True:
                await self.link.receive()
        except LinkClosed as error:
            self.fault = error.fault
            self.ended_at = trio.current_time()


async def test_link_stays_open_while_the_peer_pings_and_times_out_when_it_stops(
    autojump_clock: MockClock,
) -> None:
    left, right = map(LinkReader, (await open_link_pair()).links)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(left.run)
        nursery.start_soon(right.run)
        nursery.start_soon(left.link.keep_alive)
        with trio.move_on_after(10 * IDLE_TIMEOUT_SECONDS):
            await right.link.keep_alive()
        assert left.fault is right.fault is None
        silent_since = trio.current_time()  # from now on, only `left` sends pings
    assert left.fault is LinkFault.IDLE_TIMEOUT
    assert right.fault is LinkFault.CLOSED
    # The last ping from `right` may be up to one ping interval old.
    waited = left.ended_at - silent_since
    assert (
        IDLE_TIMEOUT_SECONDS - PING_SECONDS - TIMEOUT_POLL_SECONDS
        <= waited
        <= IDLE_TIMEOUT_SECONDS + TIMEOUT_POLL_SECONDS
    )


async def test_link_closes_as_stalled_when_the_peer_pings_but_never_reads(
    autojump_clock: MockClock,
) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    reader, faults = LinkReader(left), []

    async def flood() -> None:
        try:
            while True:
                await left.send([b"x"])
        except LinkClosed as error:
            faults.append(error.fault)

    async def ping() -> None:  # like `keep_alive`, on an end that never reads
        while left._close_reason is None:
            await right._write([b""])
            await trio.sleep(PING_SECONDS)

    start = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reader.run)
        nursery.start_soon(ping)
        nursery.start_soon(flood)
        await left.keep_alive()
        assert (
            WRITE_TIMEOUT_SECONDS
            <= trio.current_time() - start
            <= WRITE_TIMEOUT_SECONDS + TIMEOUT_POLL_SECONDS
        )
    assert faults == [LinkFault.STALLED]
    assert reader.fault is LinkFault.STALLED
    assert pair.left.counters.faults == {LinkFault.STALLED: 1}


class SlowStream(trio.abc.SendStream):
    """An unbuffered stream that sends at a fixed rate, with 2 s between the pieces of a write."""

    bytes_per_second = 500

    def __init__(self, stream: trio.abc.SendStream) -> None:
        self._stream = stream

    @override
    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    @override
    async def aclose(self) -> None:
        await self._stream.aclose()

    @override
    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        for start in range(0, len(data), 2 * self.bytes_per_second):
            piece = data[start : start + 2 * self.bytes_per_second]
            await trio.sleep(len(piece) / self.bytes_per_second)
            await self._stream.send_all(piece)


async def open_slow_link(monkeypatch: pytest.MonkeyPatch) -> tuple[LinkEnd, LinkEnd]:
    """Run a handshake over a pair of `SlowStream`s."""
    monkeypatch.setattr(StreamCarrier, "path", PathInfo("slow"))
    ends = LinkEnd(credentials(A)), LinkEnd(credentials(B))
    async with trio.open_nursery() as nursery:
        for end, stream in zip(ends, trio.testing.lockstep_stream_pair(), strict=True):
            slow = trio.StapledStream(SlowStream(stream.send_stream), stream.receive_stream)
            carrier = StreamCarrier(slow, "peer")
            nursery.start_soon(partial(end.open, carrier, initiator=end is ends[0]))
    return ends


@pytest.mark.slow
async def test_largest_frame_crosses_in_both_directions_at_once_at_500_bytes_per_second(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    left, right = (end.link for end in await open_slow_link(monkeypatch))
    assert left is not None
    assert right is not None
    frame = os.urandom(MESSAGE_BYTES_MAX)

    async def expect_frame(link: Link) -> None:
        assert await link.receive() == [frame]

    async with trio.open_nursery() as nursery:
        for link in (left, right):
            nursery.start_soon(link.keep_alive)
            nursery.start_soon(link.send, [frame])
        async with trio.open_nursery() as readers:
            for link in (left, right):
                readers.start_soon(expect_frame, link)
        assert trio.current_time() > MESSAGE_BYTES_MAX / 500
        nursery.cancel_scope.cancel()


async def test_handshake_that_trickles_in_keeps_its_fixed_deadline(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(SlowStream, "bytes_per_second", 10)
    ends = await open_slow_link(monkeypatch)
    assert [end.fault for end in ends] == [LinkFault.HALF_OPEN] * 2
    assert trio.current_time() == pytest.approx(HANDSHAKE_TIMEOUT_SECONDS)


async def test_frame_is_in_transit_until_the_record_with_its_last_byte_is_acknowledged(
    autojump_clock: MockClock,
) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    frames = [b"small", bytes(RECORD_DATA_BYTES_MAX), b"unsent"]
    for frame in frames:
        left.in_transit.on_queued(frame)
    await left.send(frames[:2])
    for delivered in range(3):
        await right.send([b"reply"])
        await left.receive()
        assert [frame for frame in frames if frame in left.in_transit] == frames[delivered:]
        if delivered < 2:
            await right.receive()


@pytest.mark.parametrize("count", [0, 2, 1 << 31, (1 << 32) - 1])
async def test_false_count_acknowledges_nothing_and_the_tracked_frames_stay_bounded(
    count: int, autojump_clock: MockClock
) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    left.in_transit.on_queued(b"first")
    await left.send([b"first"])
    record = right._sending.encrypt(b"", count.to_bytes(COUNT_BYTES) + join_frames([b"x"]))
    await pair.carriers[1].send_frames([record])
    assert await left.receive() == [b"x"]
    assert b"first" in left.in_transit
    frames = [bytes((number,)) * (SENT_BYTES_MAX // 2) for number in range(3)]
    for frame in frames:
        left.in_transit.on_queued(frame)
    assert left.send_nowait(frames)
    assert [frame in left.in_transit for frame in frames] == [False, False, True]


async def test_acknowledgements_continue_when_their_count_wraps_around(
    autojump_clock: MockClock,
) -> None:
    left, right = (await open_link_pair()).links
    left._sending.nonce = right._receiving.nonce = (1 << 8 * COUNT_BYTES) - 2
    for _ in range(4):
        left.in_transit.on_queued(b"request")
        await left.send([b"request"])
        assert b"request" in left.in_transit
        await right.send(await right.receive())
        await left.receive()
        assert b"request" not in left.in_transit


async def test_link_times_out_when_its_pings_block_on_a_full_send_buffer(
    autojump_clock: MockClock,
) -> None:
    pair = await open_link_pair()
    left, _ = pair.links
    reader = LinkReader(left)
    for _ in range(64):  # fill the in-memory carrier's buffer
        await left.send([b"x"])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(reader.run)
        await left.keep_alive()
    assert reader.fault in {LinkFault.IDLE_TIMEOUT, LinkFault.STALLED}


async def test_cancelling_a_send_closes_the_link_at_both_ends(autojump_clock: MockClock) -> None:
    pair = await open_link_pair()
    left, right = pair.links
    with trio.move_on_after(1):
        while True:
            await left.send([b"x"])
    with pytest.raises(LinkClosed) as error:
        await left.send([b"y"])
    assert error.value.fault is LinkFault.LOCAL
    right_reader = LinkReader(right)
    await right_reader.run()
    assert right_reader.fault is LinkFault.CLOSED


async def test_closing_a_link_interrupts_pending_receives_at_both_ends(
    autojump_clock: MockClock,
) -> None:
    pair: LinkPair = await open_link_pair()
    readers = [LinkReader(link) for link in pair.links]
    async with trio.open_nursery() as nursery:
        for reader in readers:
            nursery.start_soon(reader.run)
        await trio.testing.wait_all_tasks_blocked()
        await pair.links[0].aclose()
        await pair.links[0].aclose()  # closing twice has no further effect
    assert [reader.fault for reader in readers] == [LinkFault.LOCAL, LinkFault.CLOSED]
    assert pair.left.counters.faults == {LinkFault.LOCAL: 1}


async def test_frames_sent_before_a_link_closes_are_still_delivered(
    autojump_clock: MockClock,
) -> None:
    left, right = (await open_link_pair()).links
    await left.send([b"last words"])
    await left.aclose()
    assert await right.receive() == [b"last words"]
    with pytest.raises(LinkClosed):
        await right.receive()


def test_rejected_handshake_logs_one_line_with_the_peer_and_the_reason(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)

    async def main() -> None:
        await open_link_pair(
            LinkEnd(credentials(STRANGER)),
            LinkEnd(credentials(B), roster=accept_only(A.identity.public_key)),
        )

    trio.run(main, clock=MockClock(autojump_threshold=0))
    (line,) = [record.getMessage() for record in caplog.records]
    peer_id = STRANGER.identity.public_key[:8].hex()
    assert re.fullmatch(
        rf"link refused remote=\S+ via=None reason={LinkFault.NOT_ON_ROSTER}: {peer_id}", line
    )
