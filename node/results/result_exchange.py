"""Exchange of a group's results over a link to another computer (PROTOCOL 16.6).

Each side offers the game results that it accepts, and offers a table's result again when
it has a better one. The other side fetches what it lacks, one chunk at a time, then verifies,
merges and stores it.

A peer can delay only its own exchange. For each peer, this node holds at most one upload, one
download and `OFFERS_QUEUED_MAX` offers in memory. A peer's results are verified in a worker thread,
and the time spent on them counts against that peer's time budget.
"""

import logging
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Annotated, TypeAlias

import msgspec
import trio
from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import Bytes32, DecodeError, Record, Uint, decode_as, encode
from consensus.protocol.effects import Recovered
from node.errors import OperatorError
from node.game.versions import KNOWN_RULES
from node.network.channel import Channel
from node.network.frames import ServiceFrame
from node.network.mesh import Mesh
from node.results.evidence import lacks_package, merge_result, verify_result
from node.results.result_store import FILE_BYTES_MAX, ResultStore, Source
from node.results.summary import Result, Status, summary_id
from transport.link import Link
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

CHUNK_BYTES = 16 << 10
"""Bytes of a game result that are sent in one frame.

On a slow link, a consensus vote is queued behind at most one such chunk.
"""
OFFERS_PER_FRAME = 12
"""The most game results that one frame offers to a peer.

A link may send small frames ahead of large ones. This limit keeps every frame of offers small
(below 1 KiB), so that one cannot overtake another.
"""
OFFERS_QUEUED_MAX = 4_096
"""The most results offered by one peer that are queued for download.

This is far more games than a group plays.
"""
UPLOAD_BYTES_PER_SECOND = 1 << 20
ENCODING_SPEEDUP = 16
"""How many times faster encoding a game result is assumed to be than uploading it.

Encoding a result of n bytes counts as n / `ENCODING_SPEEDUP` bytes toward the upload rate limit.
"""
WORK_BURST_SECONDS = 1.0
"""The processing time that a peer's results may take before the peer has to wait."""
WORK_PAUSE_FACTOR = 10
"""Seconds that a peer must wait for each second spent on processing its game results.

The first `WORK_BURST_SECONDS` of processing cause no wait.
"""
RESCAN_SECONDS = 5
"""Interval between checks for new game results to offer to a peer, such as newly confirmed ones."""

SendFrame: TypeAlias = Callable[[bytes], Awaitable[None]]


class ResultOffer(Record, frozen=True):
    """Announces a game result that the sender can supply. `id` is the hash of its summary."""

    chain_id: Bytes32
    height: Uint
    id: Bytes32


class ResultOffers(Record, frozen=True, tag=0):
    """A message that lists game results which the peer can request from the sender.

    It lists only results that are new, or have improved, since the last such message on this link.
    """

    offers: Annotated[tuple[ResultOffer, ...], msgspec.Meta(max_length=OFFERS_PER_FRAME)]


class GetResult(Record, frozen=True, tag=1):
    """A request for one chunk of a table's encoded result. Offset 0 starts a transfer."""

    chain_id: Bytes32
    offset: Uint


class ResultChunk(Record, frozen=True, tag=2):
    """The response to `GetResult`. A chunk shorter than `CHUNK_BYTES` ends the transfer."""

    data: Annotated[bytes, msgspec.Meta(max_length=CHUNK_BYTES)]


ResultMessage: TypeAlias = ResultOffers | GetResult | ResultChunk
_SendMessage: TypeAlias = Callable[[ResultMessage], Awaitable[None]]


def result_frame(message: ResultMessage) -> bytes:
    """Encode a message of the result exchange as a link frame."""
    return bytes((ServiceFrame.RESULT,)) + encode(message)


@dataclass(slots=True)
class _Work:
    """Seconds of processing that a peer has caused, in the worker thread and in the event loop.

    `waited_for` is the part of that time for which the peer has already been delayed. Each field is
    written by only one thread.
    """

    in_worker: float = 0.0
    in_event_loop: float = 0.0
    waited_for: float = 0.0

    @property
    def excess(self) -> float:
        return self.in_worker + self.in_event_loop - self.waited_for - WORK_BURST_SECONDS


class ResultExchange:
    """Exchanges a group's game results: verifies and stores those of peers, and offers its own.

    Attributes:
        live_table: The value that was last passed to `set_live_table`.
        work: The time spent on processing each peer's results. Reconnecting does not reset it.
    """

    def __init__(
        self,
        store: ResultStore,
        group: bytes,
        identity: bytes,
        load_own_shares: Callable[[bytes], Recovered],
        is_removed: Callable[[bytes], bool] = lambda _: False,
    ) -> None:
        """Create the service that exchanges game results with peers. It is idle until one connects.

        Args:
            store: This node's results.
            group: The group whose results are exchanged.
            identity: This node's identity key.
            load_own_shares: Given a table's chain id, returns this node's dice shares and its
                records of each epoch's last block. It is called in a worker thread.
            is_removed: Returns True for a key that the player has removed. Such a peer is limited
                to the results of tables at which it played. Those are still exchanged, because
                its dice shares may be needed to settle a table's last roll.
        """
        self._is_removed = is_removed
        self.live_table = b""
        self.changed = trio.Event()
        self.work: dict[bytes, _Work] = defaultdict(_Work)
        self._store, self._group, self._identity = store, group, identity
        self._load_own_shares = load_own_shares
        self._worker = trio.CapacityLimiter(1)

    def register(self, mesh: Mesh) -> None:
        """Exchange game results over each link that `mesh` opens to a member of its table."""
        sessions: dict[Link, ResultSession] = {}

        def start(nursery: trio.Nursery, channel: Channel) -> None:
            sessions[channel.link] = self.open(channel.link.peer, is_at_table=True)
            nursery.start_soon(run, channel)

        async def run(channel: Channel) -> None:
            try:
                await sessions[channel.link].run(channel.send_when_free)
            finally:
                del sessions[channel.link]

        mesh.register(
            ServiceFrame.RESULT,
            lambda _peer, link, frame: link not in sessions or sessions[link].receive(frame),
            on_link=start,
        )

    def open(self, peer: bytes, *, is_at_table: bool = False) -> ResultSession:
        """Return a session that exchanges game results with a peer over a new link.

        `peer` is the peer's identity key. If the peer is at this node's table (`is_at_table`), it
        is not offered the result of the live table.
        """
        return ResultSession(self, peer, is_at_table=is_at_table)

    def set_live_table(self, chain_id: bytes) -> None:
        """Name this node's table until a next game may replace it, and from then on pass `b""`.

        The live table's result is not offered to its members. They compute it themselves, and on
        slow links its transfers would delay the very blocks that they are waiting for.
        """
        if chain_id != self.live_table:
            self.live_table = chain_id
            self.announce()

    def announce(self) -> None:
        """Offer each connected peer the game results that are new or have changed."""
        changed, self.changed = self.changed, trio.Event()
        changed.set()

    def supplied(self, peer: bytes) -> list[Result]:
        """Return the game results to offer to `peer`: the accepted one of each table.

        If this node's player has removed `peer` from the group, it gets only the results of tables
        at which it played.
        """
        results = (held.result for held in self._store.tally(self._group).accepted)
        return [r for r in results if not self._is_removed(peer) or r.summary.player(peer)]

    def wants(self, peer: bytes, offer: ResultOffer) -> bool:
        """Return True if a game result that `peer` offers may improve on this node's stored one."""
        best = self._store.best(offer.chain_id)
        if self._is_removed(peer) and (best is None or best.summary.player(peer) is None):
            return False
        if best is None:
            return offer.chain_id not in self._store.labels.empty
        summary = best.summary
        if summary.rules_version not in KNOWN_RULES:
            return not best.is_verified and best.id != offer.id
        if not best.is_verified:
            return best.id != offer.id or not lacks_package(best.result.evidence)
        # Even a result from an earlier block can have the shares that a pending roll lacks.
        return offer.height > summary.height or summary.status == Status.ROLL_PENDING

    async def accept(self, peer: bytes, chain_id: bytes, data: bytes) -> None:
        """Verify, merge and store an encoded result. One that is invalid is logged and dropped."""
        work = self.work[peer]
        while True:
            while (seconds := min(work.excess, WORK_BURST_SECONDS)) > 0:
                await trio.sleep(seconds * WORK_PAUSE_FACTOR)
                work.waited_for += seconds + 1e-6  # The margin absorbs rounding.
            stored = self._store.verified(chain_id)
            outcome = await trio.to_thread.run_sync(
                self._check_timed, work, chain_id, data, stored,
                limiter=self._worker, abandon_on_cancel=True,
            )  # fmt: skip
            # Merge again if another task has stored a result of this table in the meantime.
            if outcome is not None and self._store.verified(chain_id) == stored:
                break
        if isinstance(outcome, str):
            log.info("result refused key=%s reason=%s", peer[:4].hex(), outcome)
            return
        started = time.perf_counter()
        try:
            if self._store.add(*outcome, peer):
                self.announce()
        except OperatorError as error:
            log.warning("result not stored reason=%s", error)
        work.in_event_loop += time.perf_counter() - started

    def _check_timed(
        self, work: _Work, chain_id: bytes, data: bytes, stored: Result | None
    ) -> tuple[Result, Source] | str | None:
        """Verify a peer's game result with `_check`, and charge the time to that peer's `work`.

        Return None without verifying if the peer is already over its time budget.
        """
        if work.excess > 0:  # The peer reconnected while its previous result was being verified.
            return None
        started = time.perf_counter()
        try:
            return self._check(chain_id, data, stored)
        finally:
            work.in_worker += time.perf_counter() - started

    def _check(
        self, chain_id: bytes, data: bytes, stored: Result | None
    ) -> tuple[Result, Source] | str:
        try:
            result = decode_as(data, Result)
        except DecodeError as error:
            return f"it is malformed: {error}"
        summary = result.summary
        if (summary.group, summary.chain_id) != (self._group, chain_id):
            return "it belongs to another group or table"
        if summary.rules_version not in KNOWN_RULES or lacks_package(result.evidence):
            return result, Source.UNVERIFIED
        proved = verify_result(result, verify)
        if isinstance(proved, str):
            return proved
        load = partial(self._load_own_shares, chain_id)
        merged = merge_result(proved, stored, self._identity, load)
        if isinstance(merged, str):
            return merged
        return replace(merged, follows=result.follows), Source.VERIFIED


class ResultSession:
    """The exchange of game results with one peer, over a link that must not drop frames."""

    def __init__(self, exchange: ResultExchange, peer: bytes, *, is_at_table: bool) -> None:
        """Start exchanging results with `peer`, who is at this node's table if `is_at_table`."""
        self._exchange, self._peer, self._is_at_table = exchange, peer, is_at_table
        self._offers: dict[bytes, ResultOffer] = {}
        self._offered = trio.Event()
        self._request_sender, self._requests = trio.open_memory_channel[GetResult](1)
        self._chunk_sender, self._chunks = trio.open_memory_channel[bytes](1)
        self._expects_chunk = False

    def receive(self, frame: bytes) -> bool:
        """Handle a frame from the peer without blocking.

        Return False if it is malformed, is a chunk that was not requested, or is a request that
        arrives while another is still queued.
        """
        if len(frame) > CHUNK_BYTES + 16:
            return False
        try:
            message: ResultMessage = decode_as(frame[1:], ResultMessage)  # type: ignore[arg-type]
            match message:
                case ResultOffers(offers):
                    for offer in offers[: OFFERS_QUEUED_MAX - len(self._offers)]:
                        self._offers[offer.chain_id] = offer
                    self._offered.set()
                case GetResult():
                    self._request_sender.send_nowait(message)
                case ResultChunk(data):
                    if not self._expects_chunk:
                        return False
                    self._expects_chunk = False
                    self._chunk_sender.send_nowait(data)
        except DecodeError, trio.WouldBlock:
            return False
        return True

    async def run(self, send: SendFrame) -> None:
        """Offer, upload and download results until cancelled. Calls of `send` do not overlap."""
        lock = trio.Lock()

        async def send_message(message: ResultMessage) -> None:
            async with lock:
                await send(result_frame(message))

        async with trio.open_nursery() as nursery:
            for task in (self._offer, self._upload, self._download):
                nursery.start_soon(task, send_message)

    async def _offer(self, send: _SendMessage) -> None:
        exchange = self._exchange
        offered: dict[bytes, Result] = {}
        while True:
            changed = exchange.changed
            skipped = exchange.live_table if self._is_at_table else b""
            new = [
                result
                for result in exchange.supplied(self._peer)
                if (chain_id := result.summary.chain_id) != skipped
                if offered.get(chain_id) != result
            ]
            offered.update((result.summary.chain_id, result) for result in new)
            for start in range(0, len(new), OFFERS_PER_FRAME):
                summaries = (result.summary for result in new[start : start + OFFERS_PER_FRAME])
                offers = (ResultOffer(s.chain_id, s.height, summary_id(s)) for s in summaries)
                await send(ResultOffers(tuple(offers)))
            await wait_for_tick(RESCAN_SECONDS, unless=changed)

    async def _upload(self, send: _SendMessage) -> None:
        data = b""  # kept during a transfer, because the stored result can change
        async for request in self._requests:
            cost_bytes = CHUNK_BYTES
            if request.offset == 0:
                results = self._exchange.supplied(self._peer)
                found = (r for r in results if r.summary.chain_id == request.chain_id)
                data = next(map(encode, found), b"")
                cost_bytes += len(data) // ENCODING_SPEEDUP
            chunk = data[request.offset : request.offset + CHUNK_BYTES]
            if len(chunk) < CHUNK_BYTES:
                data = b""
            await send(ResultChunk(chunk))
            await trio.sleep(cost_bytes / UPLOAD_BYTES_PER_SECOND)

    async def _download(self, send: _SendMessage) -> None:
        while True:
            await self._offered.wait()
            self._offered = trio.Event()
            while self._offers:
                offer = self._offers.pop(next(iter(self._offers)))
                if self._exchange.wants(self._peer, offer):
                    data = await self._fetch(send, offer.chain_id)
                    await self._exchange.accept(self._peer, offer.chain_id, data)

    async def _fetch(self, send: _SendMessage, chain_id: bytes) -> bytes:
        """Download a table's encoded result from the peer. Return `b""` if it is too large."""
        data = bytearray()
        while len(data) <= FILE_BYTES_MAX:
            self._expects_chunk = True
            await send(GetResult(chain_id, len(data)))
            chunk = await self._chunks.receive()
            data += chunk
            if len(chunk) < CHUNK_BYTES:
                return bytes(data)
        return b""
