"""Nodes that meet end with the same results, whatever a peer sends."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock, wait_all_tasks_blocked, wait_all_threads_completed

from consensus.crypto.signing import verify
from consensus.encoding import decode_as, digest, encode
from consensus.protocol.effects import NOTHING_RECOVERED
from node.game.versions import NEWEST_RULES
from node.network.frames import ServiceFrame
from node.results.evidence import verify_result
from node.results.result_exchange import (
    CHUNK_BYTES,
    OFFERS_PER_FRAME,
    OFFERS_QUEUED_MAX,
    UPLOAD_BYTES_PER_SECOND,
    WORK_BURST_SECONDS,
    WORK_PAUSE_FACTOR,
    GetResult,
    ResultChunk,
    ResultExchange,
    ResultOffer,
    ResultOffers,
    ResultSession,
    result_frame,
)
from node.results.result_store import (
    FILE_BYTES_MAX,
    RESULT_BYTES_MIN,
    SENDER_BYTES_MAX,
    ResultStore,
    Source,
)
from node.results.summary import Result, Status
from tests.node.results.stalled_tables import ResultTable

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

OBSERVER, PEER = b"o" * 32, b"p" * 32


@dataclass(frozen=True)
class Game:
    """A table of three, a result from before its last roll, and each node's while that waits."""

    table: ResultTable
    earlier: Result
    stalled: list[Result]


@pytest.fixture(scope="module")
def game() -> Game:
    table = ResultTable(3)
    table.play(2, 120_000)
    earlier = table.result(2)
    table.stall()
    return Game(table, earlier, [table.result(host) for host in range(3)])


class Node:
    """A result store with its exchange. `host` is the node's place at the game's table, if any."""

    def __init__(self, directory: Path, game: Game, host: int | None, *own: Result) -> None:
        self.identity = OBSERVER if host is None else game.table.identity_of(host)
        self.store = ResultStore(directory / self.identity.hex(), self.identity)
        journal = NOTHING_RECOVERED if host is None else game.table.network.hosts[host].disk.load()
        group = game.earlier.summary.group
        self.exchange = ResultExchange(self.store, group, self.identity, lambda _chain_id: journal)
        self.sent: list[bytes] = []
        for result in own:
            assert self.store.add(result, Source.OWN)


@asynccontextmanager
async def linked(*pairs: tuple[Node, Node], is_at_table: bool = False) -> AsyncIterator[None]:
    def sender(node: Node, remote: ResultSession) -> Callable[[bytes], Awaitable[None]]:
        async def send(frame: bytes) -> None:
            await trio.lowlevel.checkpoint()
            node.sent.append(frame)
            assert remote.receive(frame)

        return send

    async with trio.open_nursery() as nursery:
        for a, b in pairs:
            at_a = a.exchange.open(b.identity, is_at_table=is_at_table)
            at_b = b.exchange.open(a.identity, is_at_table=is_at_table)
            nursery.start_soon(at_a.run, sender(a, at_b))
            nursery.start_soon(at_b.run, sender(b, at_a))
        yield
        nursery.cancel_scope.cancel()


async def run_for(clock: MockClock, seconds: float, step: float = 0.5) -> None:
    """Advance virtual time, but never while a worker thread runs."""
    for _ in range(round(seconds / step)):
        for _ in range(2):
            await wait_all_tasks_blocked()
            await wait_all_threads_completed()
        clock.jump(step)


def of_other_version(game: Game, number: int = 0) -> Result:
    chain_id = digest("table", encode(number))
    summary = replace(game.earlier.summary, rules_version=NEWEST_RULES + 1, chain_id=chain_id)
    return Result(summary, b"")


async def test_withholder_that_arrives_later_settles_the_roll_on_every_node(
    tmp_path: Path, game: Game, mock_clock: MockClock
) -> None:
    first, second = (Node(tmp_path, game, host, game.stalled[host]) for host in range(2))
    late, chain_id = Node(tmp_path, game, 2, game.earlier), game.table.chain_id
    async with linked((first, second)):
        await run_for(mock_clock, 10)
        assert first.exchange.supplied(PEER)[0].summary.status == Status.ROLL_PENDING
        async with linked((second, late)):  # The first node never meets the late one.
            await run_for(mock_clock, 20)
            quiet = [len(node.sent) for node in (first, second, late)]
            await run_for(mock_clock, 20)
    assert [len(node.sent) for node in (first, second, late)] == quiet
    [summary] = {node.exchange.supplied(PEER)[0].summary for node in (first, second, late)}
    assert (summary.chain_id, summary.status, summary.on_hold) == (chain_id, Status.OPEN, 0)


async def test_earlier_block_is_not_fetched_and_a_live_table_is_not_offered_to_its_nodes(
    tmp_path: Path, game: Game, mock_clock: MockClock
) -> None:
    genesis = ResultTable(3).result(0)
    behind, ahead = Node(tmp_path, game, 0, genesis), Node(tmp_path, game, 1, game.earlier)
    ahead.exchange.set_live_table(game.table.chain_id)
    async with linked((behind, ahead), is_at_table=True):
        await run_for(mock_clock, 10)
        assert (ahead.sent, behind.exchange.supplied(PEER)) == ([], [genesis])
        ahead.exchange.set_live_table(b"")
        await run_for(mock_clock, 10)
    assert behind.exchange.supplied(PEER) == ahead.exchange.supplied(PEER) == [game.earlier]


async def test_forged_and_foreign_results_are_not_stored(tmp_path: Path, game: Game) -> None:
    node, result = Node(tmp_path, game, None), game.earlier
    summary, chain_id = result.summary, game.table.chain_id
    other_group = replace(summary, group=b"another group id", rules_version=NEWEST_RULES + 1)
    for forged in (
        encode(replace(result, summary=replace(summary, height=summary.height + 1))),
        encode(replace(result, evidence=b"")),
        encode(Result(other_group, b"")),
        encode(of_other_version(game)),
        encode(result)[:-1],
    ):
        await node.exchange.accept(PEER, chain_id, forged)
        assert node.store.best(chain_id) is None
    assert not node.store.held(summary.group)
    unproven = replace(result, evidence=b"")
    assert node.exchange._check(chain_id, encode(unproven), None) == verify_result(unproven, verify)
    await node.exchange.accept(PEER, chain_id, encode(result))
    assert node.store.verified(chain_id) == result


async def test_result_that_conflicts_with_the_stored_one_is_dropped(tmp_path: Path) -> None:
    table = ResultTable(2)
    state = table.proved(0).state
    later = replace(state, position=replace(state.position, time_ms=state.position.time_ms + 1))
    first, second = table.forge(state, 50), table.forge(later, 50)
    store = ResultStore(tmp_path, OBSERVER)
    exchange = ResultExchange(store, first.summary.group, OBSERVER, lambda _: NOTHING_RECOVERED)
    for result in first, second:
        await exchange.accept(PEER, table.chain_id, encode(result))
        assert store.verified(table.chain_id) == first
    assert "conflicts with block" in str(exchange._check(table.chain_id, encode(second), first))


async def test_summary_of_another_rules_version_replaces_nothing_and_needs_confirmation(
    tmp_path: Path, game: Game, mock_clock: MockClock
) -> None:
    other, chain_id = of_other_version(game), game.table.chain_id
    player, observer = Node(tmp_path, game, 0, game.earlier, other), Node(tmp_path, game, None)
    claim = encode(replace(other, summary=replace(other.summary, chain_id=chain_id, height=10**9)))
    for node in (player, observer):
        await node.exchange.accept(PEER, chain_id, claim)
    for _ in range(2):
        observer.sent.clear()
        async with linked((player, observer)):
            await run_for(mock_clock, 10)
    assert not observer.sent, "the second link fetches nothing, and unconfirmed results stay local"
    assert player.store.get(chain_id) == observer.store.get(chain_id) == game.earlier
    held = observer.store.best(other.summary.chain_id)
    assert held is not None
    assert (held.source, held.summary) == (Source.UNVERIFIED, other.summary)
    assert not observer.exchange.supplied(PEER)


@pytest.mark.parametrize(
    ("source", "newer", "is_wanted"), [(Source.OWN, 1, False), (Source.UNVERIFIED, 0, True)]
)
def test_offer_may_replace_an_unverified_result_but_not_an_own_one_of_other_rules(
    tmp_path: Path, game: Game, source: Source, newer: int, *, is_wanted: bool
) -> None:
    node = Node(tmp_path, game, None)
    summary = replace(game.earlier.summary, rules_version=NEWEST_RULES + newer)
    assert node.store.add(Result(summary, b""), source, PEER)
    assert node.exchange.wants(PEER, ResultOffer(summary.chain_id, 0, bytes(32))) == is_wanted


def test_result_of_a_table_that_was_deleted_as_empty_is_not_wanted(tmp_path: Path) -> None:
    store = ResultStore(tmp_path, OBSERVER)
    exchange = ResultExchange(store, bytes(16), OBSERVER, lambda _: NOTHING_RECOVERED)
    store.mark_empty([bytes(32)])
    assert not exchange.wants(PEER, ResultOffer(bytes(32), 1, bytes(32)))


def test_removed_key_exchanges_only_the_results_that_list_it(tmp_path: Path, game: Game) -> None:
    node, member = Node(tmp_path, game, 0, game.earlier), game.table.identity_of(1)
    group = game.earlier.summary.group
    exchange = ResultExchange(
        node.store, group, node.identity, lambda _: NOTHING_RECOVERED, is_removed=lambda _: True
    )
    later, unknown = (ResultOffer(key, 10**6, bytes(32)) for key in (game.table.chain_id, PEER))
    assert (exchange.supplied(member), exchange.supplied(PEER)) == ([game.earlier], [])
    assert exchange.wants(member, later)
    for peer, offer in ((member, unknown), (PEER, later)):
        assert node.exchange.wants(peer, offer)
        assert not exchange.wants(peer, offer)


def test_result_is_not_checked_while_its_sender_has_to_wait(tmp_path: Path, game: Game) -> None:
    exchange = Node(tmp_path, game, None).exchange
    work, chain_id = exchange.work[PEER], game.table.chain_id
    work.in_worker = WORK_BURST_SECONDS + 1
    assert exchange._check_timed(work, chain_id, encode(game.earlier), None) is None


@pytest.mark.parametrize("extra_bytes", [0, 1])
async def test_large_result_is_sent_in_chunks(
    tmp_path: Path, game: Game, mock_clock: MockClock, extra_bytes: int
) -> None:
    padded = replace(of_other_version(game), evidence=bytes(100_000))
    padding = -len(encode(padded)) % CHUNK_BYTES + extra_bytes
    large = replace(padded, evidence=bytes(100_000 + padding))
    player, observer = Node(tmp_path, game, 0, large), Node(tmp_path, game, None)
    async with linked((player, observer)):
        await run_for(mock_clock, 10)
    assert observer.store.get(large.summary.chain_id) == replace(large, evidence=b"")
    assert max(map(len, player.sent)) < CHUNK_BYTES + 16


async def test_a_thousand_results_fill_only_the_senders_share_of_the_store(
    tmp_path: Path, game: Game
) -> None:
    node = Node(tmp_path, game, None)
    for number in range(1_000):
        result = of_other_version(game, number)
        node.exchange.work.clear()  # The next test covers the pauses.
        await node.exchange.accept(PEER, result.summary.chain_id, encode(result))
    assert len(node.store.held(bytes(16))) == SENDER_BYTES_MAX // RESULT_BYTES_MIN
    await node.exchange.accept(b"h" * 32, game.table.chain_id, encode(game.earlier))
    assert node.store.verified(game.table.chain_id) == game.earlier


async def test_peer_waits_for_the_work_that_it_caused_and_delays_nobody_else(
    tmp_path: Path, game: Game, mock_clock: MockClock
) -> None:
    node, other = Node(tmp_path, game, None), of_other_version(game)
    await node.exchange.accept(PEER, game.table.chain_id, b"forged")
    assert node.exchange.work[PEER].in_worker > 0
    node.exchange.work[PEER].in_worker = WORK_BURST_SECONDS + 3
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node.exchange.accept, PEER, other.summary.chain_id, encode(other))
        await node.exchange.accept(b"h" * 32, game.table.chain_id, encode(game.earlier))
        await run_for(mock_clock, 3 * WORK_PAUSE_FACTOR - 1)
        assert [held.result for held in node.store.held(other.summary.group)] == [game.earlier]
        await run_for(mock_clock, 3)
        assert node.store.get(other.summary.chain_id) == other


async def test_malformed_frames_and_frames_out_of_turn_are_faults(
    tmp_path: Path, game: Game
) -> None:
    session = Node(tmp_path, game, None).exchange.open(PEER)
    offer, request = ResultOffer(bytes(32), 1, bytes(32)), result_frame(GetResult(bytes(32), 0))
    assert session.receive(request)
    for frame in (
        request,
        bytes((ServiceFrame.RESULT,)),
        result_frame(ResultChunk(b"nobody asked")),
        result_frame(ResultChunk(bytes(2 * CHUNK_BYTES))),
        result_frame(ResultOffers((offer,) * (OFFERS_PER_FRAME + 1))),
    ):
        assert not session.receive(frame)
    full = (ResultOffer(bytes(32), 2**63 - 1, bytes(32)),) * OFFERS_PER_FRAME
    assert len(result_frame(ResultOffers(full))) <= 1_024


async def test_endless_offers_and_an_endless_result_take_bounded_memory(
    tmp_path: Path, game: Game
) -> None:
    session = Node(tmp_path, game, None).exchange.open(PEER)
    for number in range(OFFERS_QUEUED_MAX + 100):
        offer = ResultOffer(digest("table", encode(number)), 1, bytes(32))
        assert session.receive(result_frame(ResultOffers((offer,))))
    assert len(session._offers) == OFFERS_QUEUED_MAX
    offsets: list[int] = []

    async def answer(frame: bytes) -> None:
        offsets.append(decode_as(frame[1:], GetResult).offset)
        if offsets.count(0) == 2:
            scope.cancel()
        await trio.lowlevel.checkpoint()
        assert session.receive(result_frame(ResultChunk(bytes(CHUNK_BYTES))))

    with trio.CancelScope() as scope:
        await session.run(answer)
    assert max(offsets) == FILE_BYTES_MAX


async def test_requests_are_answered_at_a_limited_rate(
    tmp_path: Path, game: Game, autojump_clock: MockClock
) -> None:
    session = Node(tmp_path, game, 0, game.earlier).exchange.open(PEER)
    request, frames = result_frame(GetResult(game.table.chain_id, 0)), []

    async def ask_again(frame: bytes) -> None:
        frames.append(frame)
        assert len(frames) < 1_000
        session.receive(request)
        await trio.lowlevel.checkpoint()

    with trio.move_on_after(1):
        await session.run(ask_again)
    assert 10 < len(frames) <= UPLOAD_BYTES_PER_SECOND // CHUNK_BYTES + 2
