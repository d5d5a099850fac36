"""State sync: a lagging node downloads a verified state despite faulty peers (PROTOCOL 10)."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

import msgspec
import pytest

from consensus import encoding
from consensus.encoding import DecodeError, decode_as, encode
from consensus.light_client import TrustedEpoch
from consensus.protocol.effects import (
    Committed,
    FetchedLogged,
    FetchEnded,
    FloorLogged,
    Now,
    Persist,
    Recovered,
    SealLogged,
    Send,
    SnapshotLogged,
)
from consensus.protocol.messages import (
    Anchor,
    Blocks,
    FrameType,
    GetAnchor,
    GetBlocks,
    GetState,
    Header,
    StateChunk,
    Status,
    block_hash,
    frame,
    parse_frame,
)
from consensus.protocol.timing import TIMER_MS_MAX
from consensus.simplex.chain import genesis
from netsim.model.host import Disk
from node.game.operations import CreateSession, Sit
from node.game.receipts import DONE
from node.replica import replica as replica_module, state_sync
from node.replica.effects import PeerId
from node.replica.epoch_change import EpochChange
from node.replica.loss_limit import LossLimit
from node.replica.membership import EndGame, RenewEpoch, SetVote
from node.replica.state import decode_snapshot
from node.replica.state_sync import ACCOUNTS, FIRST_TURN_MS, StateServer, StateSync, StateTransfer
from node.views.diagnosis import Cause, explain
from tests.harness.craps_cluster import CRAPS, CrapsCluster

LAG_BLOCKS = 24
SNAPSHOT_INTERVAL = 12


@pytest.fixture(autouse=True)
def low_sync_thresholds(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the sync and snapshot thresholds so that a few blocks trigger state sync."""
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", LAG_BLOCKS)
    monkeypatch.setattr(replica_module, "SNAPSHOT_BLOCKS", SNAPSHOT_INTERVAL)


def play_blocks(table: CrapsCluster, blocks: int) -> None:
    """Play until at least `blocks` more blocks are final."""
    rolls = len(table.rolls)
    target_height = table.replicas[0].final.height + blocks
    while table.replicas[0].final.height < target_height:
        rolls += 1
        table.play(rolls, limit_ms=900_000)


@pytest.mark.slow
def test_validator_offline_for_many_blocks_syncs_state_and_votes_again() -> None:
    table = CrapsCluster(4, seed=0)
    table.play(1, limit_ms=300_000)
    table.network.crash(3)
    height = table.replicas[3].final.height
    play_blocks(table, 3 * LAG_BLOCKS)
    table.network.boot(3)
    rolls = len(table.rolls)
    table.play(rolls + 3, limit_ms=900_000)
    table.settle()
    assert table.state_synced == [3]
    records = table.network.hosts[3].disk.records
    heights = {getattr(record, "height", 0) for record in records}
    assert height + LAG_BLOCKS // 2 not in heights  # the skipped blocks were never downloaded
    assert table.replicas[3].is_validator


@pytest.mark.slow
def test_node_offline_for_many_blocks_syncs_the_state_of_a_table_that_has_ended() -> None:
    table = CrapsCluster(4, seed=0)
    table.network.crash(3)
    play_blocks(table, 2 * LAG_BLOCKS)
    for index in range(3):
        assert table.submit_and_wait(index, EndGame()) == DONE
    table.network.run(table.network.now_ms + 5_000)
    table.settle()
    assert table.state_synced == [3]
    assert table.replicas[3].final.membership.has_ended


@pytest.mark.slow
def test_state_with_more_items_than_a_message_may_have_is_served_synced_and_reloaded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Every seat is an item, so 64 players in 1,024 sessions exceed the real limit."""
    monkeypatch.setattr(encoding, "ITEMS_MAX", 300)
    monkeypatch.setattr(state_sync, "LEAVES_PER_CHUNK_MAX", 8)
    table = CrapsCluster(4, seed=0)
    table.network.crash(3)
    for session in range(60):
        table.submit_and_wait(session % 3, CreateSession(CRAPS))
    for player in range(3):
        table.submit(player, *map(Sit, range(60)))
    for _ in range(SNAPSHOT_INTERVAL + 1):
        table.submit_and_wait(0, SetVote(1))
    table.network.boot(3)
    table.settle()
    assert table.state_synced == [3]
    records = table.network.hosts[3].disk.records
    snapshot = next(record for record in records if isinstance(record, SnapshotLogged))
    with pytest.raises(DecodeError, match="more than 300 items"):
        decode_snapshot(snapshot.state, table.context)
    table.network.crash(0)
    table.network.boot(0)
    table.network.crash(1)
    assert table.submit_and_wait(3, SetVote(1)) == DONE


class SyncSource:
    """A table that has played for several epochs, and the state server of its first node."""

    def __init__(self) -> None:
        self.table = CrapsCluster(4, seed=8, newcomers=0)
        self.table.change_vote(1, 0)
        (self.first_sealed_state,) = (
            served._state for served in self.table.replicas[0]._transfer.server._served.values()
        )
        self.table.play(1, limit_ms=300_000)
        self.table.change_vote(1, 1)
        play_blocks(self.table, 2 * LAG_BLOCKS)
        self.server = self.table.replicas[0]._transfer.server
        self.epoch = self.table.replicas[0].final.membership.epoch

    def new_sync(self, linked: Sequence[int] = (7, 8)) -> StateSync:
        """Return a new state sync that starts at genesis and has links to these peers."""
        context = self.table.context
        base = genesis(context.chain_id)
        validators = self.table.invariants._validator_sets[0]
        trusted = TrustedEpoch(context.chain_id, 0, validators, 0, base.hash)
        return StateSync(context, trusted, linked)

    def respond(self, data: bytes) -> Reply:
        """Return an honest peer's response to a request frame."""
        match parse_frame(data)[1]:
            case GetAnchor() as request:
                return self.server.anchor(request, self.epoch)
            case GetState() as request:
                return self.server.chunk(request)
            case GetBlocks(requested):
                block = self.table.network.hosts[0].disk.block(requested)
                return None if block is None else Blocks(requested, (block[:2],), ())
            case other:
                raise AssertionError(f"unexpected request {other}")

    def next_response(self, sync: StateSync, now_ms: int = 0) -> tuple[int, Reply]:
        """Return the peer for the sync's next request, and an honest response to it."""
        request = sync.next_request(now_ms)
        assert request is not None
        return request[0], self.respond(request[1])


def deliver(sync: StateSync, peer: int, message: Anchor | StateChunk | Blocks | None) -> str:
    """Pass a response to `sync` and return its error message, or "" if there is none."""
    return "" if message is None else sync.on_response(peer, message)


def download(
    source: SyncSource, sync: StateSync, delays_ms: Mapping[int, int], limit_ms: int
) -> list[tuple[int, int]]:
    """Run `sync` until it ends or `limit_ms`, and return the time and peer of each request.

    A peer sends each response after its delay. A peer without a delay never responds.
    """
    now_ms, requests, in_flight = 0, [], list[tuple[int, int, Reply]]()
    while sync.block is None and now_ms <= limit_ms:
        if (request := sync.next_request(now_ms)) is not None:
            peer, data = request
            requests.append((now_ms, peer))
            if peer in delays_ms:
                in_flight.append((now_ms + delays_ms[peer], peer, source.respond(data)))
                in_flight.sort(key=lambda entry: entry[0])
        if sync.deadline_ms is None:
            break
        if in_flight and in_flight[0][0] < sync.deadline_ms:
            now_ms, peer, response = in_flight.pop(0)
            assert deliver(sync, peer, response) == ""
        else:
            now_ms = sync.deadline_ms
    return requests


@pytest.fixture(scope="module")
def source() -> Iterator[SyncSource]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replica_module, "SNAPSHOT_BLOCKS", SNAPSHOT_INTERVAL)
        yield SyncSource()


def test_synced_state_is_byte_identical_to_served_snapshot(source: SyncSource) -> None:
    sync = source.new_sync()
    while sync.block is None:
        assert deliver(sync, *source.next_response(sync)) == ""
    newest = next(reversed(source.server._served.values()))
    (snapshot,) = [record for record in sync.records() if isinstance(record, SnapshotLogged)]
    assert snapshot.hash == newest.hash
    assert snapshot.state == newest._state


Reply: TypeAlias = Anchor | StateChunk | Blocks | None
CORRUPTIONS: dict[str, Callable[[Any], Any]] = {
    "wrong-leaf": lambda m: _modified(m, leaves=(b"\x01", *m.leaves[1:])),
    "count-too-high": lambda m: _modified(m, count=m.count + 1),
    "path-too-short": lambda m: _modified(m, paths=((), *m.paths[1:])) if m.tree else None,
    "missing-path": lambda m: _modified(m, paths=m.paths[:-1]) if m.tree else None,
    "wrong-roots": lambda m: _modified(m, roots=(*m.roots[:4], bytes(32))),
    "no-leaves": lambda m: _modified(m, leaves=(), paths=(), count=0),
}


def _modified(message: StateChunk, **changes: object) -> StateChunk:
    return msgspec.structs.replace(message, **changes)


@pytest.mark.parametrize("corruption", CORRUPTIONS)
def test_corrupted_chunk_is_rejected_and_next_peer_is_tried_immediately(
    source: SyncSource, corruption: str
) -> None:
    sync = source.new_sync()
    corrupted_count = 0
    while sync.block is None:
        peer, response = source.next_response(sync)
        if isinstance(response, StateChunk) and peer == 7 and response.leaves:
            forged = CORRUPTIONS[corruption](response)
            if forged is not None:
                corrupted_count += 1
                assert deliver(sync, peer, forged)
                continue
        assert deliver(sync, peer, response) == ""
    assert corrupted_count == 1


def test_state_sync_target_with_corrupted_epoch_change_proof_is_rejected(
    source: SyncSource,
) -> None:
    anchor = source.server.anchor(GetAnchor(0), source.epoch)
    assert anchor.steps
    for offset in range(0, len(anchor.steps[0]), 7):
        sync = source.new_sync()
        request = sync.next_request(0)
        assert request is not None
        corrupted = bytearray(anchor.steps[0])
        corrupted[offset] ^= 0x11
        forged = msgspec.structs.replace(anchor, steps=(bytes(corrupted), *anchor.steps[1:]))
        assert deliver(sync, request[0], forged)
        assert not sync.is_syncing


@pytest.mark.parametrize("field", ["hash", "final"])
def test_state_sync_target_with_corrupted_block_hash_or_finality_proof_is_rejected(
    source: SyncSource, field: str
) -> None:
    sync = source.new_sync()
    peer, anchor = source.next_response(sync)
    while isinstance(anchor, Anchor) and not anchor.final:
        assert deliver(sync, peer, anchor) == ""
        peer, anchor = source.next_response(sync)
    assert isinstance(anchor, Anchor)
    value = getattr(anchor, field)
    forged = msgspec.structs.replace(anchor, **{field: value[:-1] + bytes((value[-1] ^ 1,))})
    expected_error = (
        "does not match its finality proof" if field == "hash" else "invalid finality proof"
    )
    assert expected_error in deliver(sync, peer, forged)
    assert not sync.is_syncing


def test_state_sync_rejects_wrong_block_and_does_not_resume_from_corrupted_chunk(
    source: SyncSource,
) -> None:
    sync, stored = source.new_sync(), list[FetchedLogged]()
    while True:
        peer, response = source.next_response(sync)
        if isinstance(response, Blocks):
            break
        assert deliver(sync, peer, response) == ""
        stored += [record for record in sync.pop_records() if isinstance(record, FetchedLogged)]
    header = decode_as(response.blocks[0][0], Header)
    wrong_header = encode(msgspec.structs.replace(header, time_ms=header.time_ms + 1))
    forged = Blocks(response.hash, ((wrong_header, response.blocks[0][1]),), ())
    assert deliver(sync, peer, forged) == "block does not match the requested hash"
    assert source.new_sync().resume(stored)
    chunk = parse_frame(stored[-1].message)[1]
    assert isinstance(chunk, StateChunk)
    corrupted = frame(FrameType.STATE_CHUNK, _modified(chunk, leaves=(b"\x01", *chunk.leaves[1:])))
    last = FetchedLogged(part=stored[-1].part, message=corrupted)
    assert not source.new_sync().resume([*stored[:-1], last])


def test_only_one_state_sync_runs_and_block_sync_continues_until_its_target_is_verified(
    source: SyncSource,
) -> None:
    transfer = StateTransfer(source.table.context, Recovered(), ())
    assert not transfer.should_start(LAG_BLOCKS - 1, 0)
    assert transfer.should_start(LAG_BLOCKS, 0)
    transfer.begin(source.new_sync()._trusted)
    assert not transfer.should_start(LAG_BLOCKS, 0)
    assert not transfer.is_syncing


def test_no_state_sync_starts_after_a_state_beyond_the_loss_limit(source: SyncSource) -> None:
    table = source.table
    start = CrapsCluster(4, seed=8, newcomers=0).replicas[0].final
    limit = LossLimit.after(table.replicas[0].final, table.identity_of(0))
    assert limit is not None
    unreachable = msgspec.structs.replace(limit, seq=limit.seq + 1)
    transfer = StateTransfer(table.context, Recovered(), (7,))
    transfer.begin(source.new_sync()._trusted)
    sync = transfer.sync
    assert sync is not None
    download(source, sync, {7: 0}, FIRST_TURN_MS)
    effects = transfer.advance(start, table.network.clock(0), lambda: unreachable)
    assert [type(effect) for effect in effects] == [Persist]
    assert (transfer.sync, transfer.is_over) == (None, False)
    assert not transfer.should_start(LAG_BLOCKS, 0)


def test_restarted_node_offers_same_state_sync_target_and_none_for_a_future_epoch(
    source: SyncSource,
) -> None:
    anchor = source.server.anchor(GetAnchor(0), source.epoch)
    assert anchor.final, "the newest state should be a snapshot after the last seal"
    restarted = StateServer(Recovered.of(source.table.network.hosts[0].disk.records))
    assert restarted.anchor(GetAnchor(0), source.epoch) == anchor
    empty = Anchor(source.epoch + 1, (), bytes(32), b"")
    assert restarted.anchor(GetAnchor(source.epoch + 1), source.epoch) == empty


def test_state_sync_without_links_waits_and_asks_the_first_peer_at_once(source: SyncSource) -> None:
    linked: list[int] = []
    sync = source.new_sync(linked)
    assert sync.next_request(0) is None
    assert sync.deadline_ms is None
    linked.append(7)
    assert source.next_response(sync, 10 * TIMER_MS_MAX)[0] == 7
    assert sync.deadline_ms == 10 * TIMER_MS_MAX + FIRST_TURN_MS


def test_unsolicited_state_sync_responses_are_ignored(source: SyncSource) -> None:
    sync = source.new_sync()
    peer, anchor = source.next_response(sync)
    assert deliver(sync, 15 - peer, anchor) == ""
    assert not sync.is_syncing
    assert deliver(sync, peer, anchor) == ""
    while sync.is_syncing and sync.block is None:
        peer, response = source.next_response(sync)
        if isinstance(response, StateChunk):
            ahead = msgspec.structs.replace(response, first=response.first + 1)
            assert deliver(sync, peer, ahead) == ""
        assert deliver(sync, peer, response) == ""
    assert sync.block is not None


def test_state_sync_alternates_peers_with_growing_turns_and_gives_up_if_none_responds(
    source: SyncSource,
) -> None:
    sync = source.new_sync()
    requests = download(source, sync, {}, 3_600_000)
    assert [peer for _, peer in requests] == [7, 8] * 5
    assert [ms // 1_000 for ms, _ in requests] == [0, 5, 15, 25, 40, 60, 90, 130, 190, 250]
    assert sync.has_given_up


def test_peer_that_answers_each_request_slowly_loses_its_turn(source: SyncSource) -> None:
    sync = source.new_sync()
    requests = download(source, sync, {7: FIRST_TURN_MS // 3, 8: 1}, 2 * FIRST_TURN_MS)
    assert sync.block is not None
    assert (FIRST_TURN_MS, 8) in requests


@pytest.mark.parametrize("round_trip_ms", [3_000, 20_000])
def test_state_sync_completes_over_a_slow_link_to_a_single_peer(
    source: SyncSource, round_trip_ms: int
) -> None:
    sync = source.new_sync([7])
    download(source, sync, {7: round_trip_ms}, 30 * round_trip_ms)
    assert sync.block is not None


def test_turn_ends_when_its_link_closes_and_reconnecting_earns_no_second_turn(
    source: SyncSource,
) -> None:
    linked = [7, 8]
    sync = source.new_sync(linked)
    assert deliver(sync, *source.next_response(sync)) == ""
    linked.remove(7)
    assert source.next_response(sync, 1)[0] == 8
    linked[:] = [7]
    sync.on_peer_up(7)
    assert sync.next_request(2) is None
    assert not sync.is_syncing
    assert source.next_response(sync, 2 + FIRST_TURN_MS)[0] == 7


def test_request_is_repeated_on_a_new_link_without_extending_the_turn(source: SyncSource) -> None:
    sync = source.new_sync()
    request = sync.next_request(0)
    sync.on_peer_up(8)
    assert sync.next_request(1) is None
    sync.on_peer_up(7)
    assert sync.next_request(2) == request
    assert sync.deadline_ms == FIRST_TURN_MS


def test_chunk_from_a_peer_that_is_not_having_its_turn_is_ignored(source: SyncSource) -> None:
    sync = source.new_sync()
    assert deliver(sync, *source.next_response(sync)) == ""
    _, chunk = source.next_response(sync)
    assert deliver(sync, 8, chunk) == ""
    assert sync.leaf_count == 0
    assert deliver(sync, 7, chunk) == ""
    assert sync.leaf_count == 1


def test_peer_that_no_longer_serves_the_snapshot_is_asked_for_its_own_at_once(
    source: SyncSource,
) -> None:
    sync = source.new_sync()
    assert deliver(sync, *source.next_response(sync)) == ""
    _, request = sync.next_request(0) or pytest.fail("no request")
    message = parse_frame(request)[1]
    assert isinstance(message, GetState)
    refusal = parse_frame(StateTransfer(source.table.context, Recovered(), ()).serve(message, 0))[1]
    assert isinstance(refusal, Anchor)
    assert deliver(sync, 7, refusal) == ""
    assert sync.next_request(0) == (7, frame(FrameType.GET_ANCHOR, GetAnchor(source.epoch)))


def test_epoch_changes_beyond_the_downloaded_state_are_not_stored(source: SyncSource) -> None:
    """Peer 7 offers the first seal. Peer 8 proves the second one, and offers nothing."""
    records = source.table.network.hosts[0].disk.records
    first, second = (record for record in records if isinstance(record, SealLogged))
    server = StateServer()
    server.on_sealed(0, first.step, first.hash, source.first_sealed_state)
    linked = [7, 8]
    sync = source.new_sync(linked)
    sync.base = -LAG_BLOCKS  # The first seal is only a few blocks high.
    assert sync.next_request(0) is not None
    assert deliver(sync, 7, server.anchor(GetAnchor(0), 1)) == ""
    linked[:] = [8]
    for anchor in (Anchor(0, (), bytes(32), b""), Anchor(1, (second.step,), bytes(32), b"")):
        assert sync.next_request(0) is not None
        assert deliver(sync, 8, anchor) == ""
    linked[:] = [9]
    while sync.block is None:
        _, data = sync.next_request(0) or pytest.fail("no request")
        request = parse_frame(data)[1]
        response = server.chunk(request) if isinstance(request, GetState) else source.respond(data)
        assert deliver(sync, 9, response) == ""
    assert [record.epoch for record in sync.records() if isinstance(record, SealLogged)] == [0]


def test_seal_offered_without_its_epoch_change_proof_is_rejected(source: SyncSource) -> None:
    sync = source.new_sync()
    step = source.server.anchor(GetAnchor(0), source.epoch).steps[0]
    seal = decode_as(step, EpochChange).seal(sync._trusted)
    assert sync.next_request(0) is not None
    fault = deliver(sync, 7, Anchor(0, (), block_hash(seal.header), encode(seal)))
    assert fault == "anchor offers a seal without its epoch change proof"


def test_responses_that_follow_the_last_one_in_its_batch_do_not_change_the_target(
    source: SyncSource,
) -> None:
    sync = source.new_sync()
    download(source, sync, {7: 1}, FIRST_TURN_MS)
    records = sync.records()
    older = next(iter(source.server._served.values()))
    assert deliver(sync, 7, Anchor(0, (), bytes(32), b"")) == ""
    assert deliver(sync, 7, Anchor(source.epoch, (), older.hash, older.finality_proof)) == ""
    assert sync.records() == records


def test_late_response_with_only_the_targets_header_is_no_fault(source: SyncSource) -> None:
    sync = source.new_sync()
    peer, response = source.next_response(sync)
    while not isinstance(response, Blocks):
        assert deliver(sync, peer, response) == ""
        peer, response = source.next_response(sync)
    assert deliver(sync, 8, Blocks(response.hash, ((response.blocks[0][0], b""),), ())) == ""
    assert sync.block is None


@pytest.mark.parametrize("limit", ["STEPS_PER_ANCHOR_MAX", "EPOCH_CHANGES_BYTES_MAX"])
def test_epoch_changes_beyond_the_limit_of_one_anchor_are_fetched_in_the_same_turn(
    source: SyncSource, limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_sync, limit, 1)
    assert len(source.server.anchor(GetAnchor(0), source.epoch).steps) == 1 < source.epoch
    sync = source.new_sync()
    requests = download(source, sync, {7: 1}, FIRST_TURN_MS - 1)
    assert sync.block is not None
    assert {peer for _, peer in requests} == {7}


@pytest.mark.slow
def test_false_height_causes_no_blame_no_pause_and_few_requests() -> None:
    """The invariants raise an error if an honest node blames another."""
    table = CrapsCluster(4, seed=1)
    play_blocks(table, SNAPSHOT_INTERVAL + 1)
    network, replica = table.network, table.replicas[0]
    network.run(network.now_ms + 1_000)
    for _ in range(100):
        network.transmit(3, 0, frame(FrameType.STATUS, Status(0, 0, 1, 10**6, 0, bytes(32), 1, 0)))
        network.run(network.now_ms + FIRST_TURN_MS // 50 - 10)
        assert replica.is_caught_up
        assert replica.status().state_sync is None
    assert replica.processor.received[FrameType.ANCHOR] == 2 * 3
    network.crash(3)  # If it has the dice, the next roll is automatic.
    table.play(len(table.rolls) + 1, limit_ms=table.params.betting_max_ms + 10_000)
    network.run(network.now_ms + 5 * TIMER_MS_MAX)
    assert replica._transfer.sync is None


def test_state_leaf_larger_than_chunk_limit_is_sent_in_its_own_chunk(
    source: SyncSource, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_sync, "CHUNK_BYTES", 150)
    served = next(reversed(source.server._served.values()))
    first = served.chunk(GetState(served.hash, ACCOUNTS, 0))
    assert first is not None
    assert len(first.leaves) == 1 < first.count
    sync = source.new_sync()
    while sync.block is None:
        assert deliver(sync, *source.next_response(sync)) == ""


class LaggingHost:
    """A table whose host 3 has been offline for many blocks. Records that host's effects."""

    def __init__(self, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(state_sync, "CHUNK_BYTES", 1)  # one leaf per chunk
        self.table = CrapsCluster(4, seed)
        self.table.play(1, limit_ms=300_000)
        self.table.network.crash(3)
        play_blocks(self.table, 2 * LAG_BLOCKS)
        self.effects: list[object] = []
        original_observe = self.table.invariants.observe

        def observe(host: int, effect: object) -> None:
            original_observe(host, effect)
            if host == 3:
                self.effects.append(effect)

        self.table.invariants.observe = observe  # type: ignore[method-assign]

    @property
    def disk(self) -> Disk:
        return self.table.network.hosts[3].disk

    @property
    def stored_responses(self) -> int:
        """The number of state sync responses on the host's disk."""
        return sum(isinstance(record, FetchedLogged) for record in self.disk.records)

    @property
    def has_all_leaves(self) -> bool:
        """True if the recorded effects go on from the leaves of a snapshot to its block."""
        sent = [effect.frame for effect in self.effects if isinstance(effect, Send)]
        kinds = {FrameType.GET_STATE, FrameType.GET_BLOCKS}
        requests = [parse_frame(data)[1] for data in sent if data[0] in kinds]
        targets = {request.hash for request in requests if isinstance(request, GetState)}
        return any(isinstance(each, GetBlocks) and each.hash in targets for each in requests)

    def pop_requests(self) -> list[tuple[int, int]]:
        """Return (tree, first leaf) for each state request, and clear the recorded effects."""
        frames = [effect.frame for effect in self.effects if isinstance(effect, Send)]
        self.effects.clear()
        requests = [parse_frame(data)[1] for data in frames if data[0] == FrameType.GET_STATE]
        return [
            (request.tree, request.first) for request in requests if isinstance(request, GetState)
        ]

    def advance_time(self, time_ms: int) -> None:
        """Advance time while the other three players play."""
        self.table.play_turn(time_ms, range(3))


@pytest.mark.slow
def test_state_sync_resumes_after_each_crash_without_requesting_stored_leaves(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # The others play on. If they dropped the snapshot, the download would rightly start again.
    monkeypatch.setattr(state_sync, "SNAPSHOTS_SERVED", 1_000)
    lagging = LaggingHost(11, monkeypatch)
    table, network = lagging.table, lagging.table.network
    network.boot(3)
    fetched: list[tuple[int, int]] = []
    crashes = 0
    while not table.state_synced:
        stored_count = lagging.stored_responses
        lagging.advance_time(1)
        if lagging.stored_responses > stored_count and not table.state_synced:
            is_complete, requests = lagging.has_all_leaves, lagging.pop_requests()
            assert not {*fetched[:-1]} & {*requests}, "only the request in flight may be repeated"
            fetched += requests
            # With only the block left, a restarted node asks for an anchor, and takes a newer one.
            if not is_complete:
                crashes += 1
                network.crash(3)
                network.boot(3)
    assert crashes > 12
    assert lagging.stored_responses == 0, "stored responses should be erased after the sync"
    table.play(len(table.rolls) + 2, limit_ms=900_000)
    table.settle()
    assert table.state_synced == [3]
    assert table.replicas[3].is_validator


@pytest.mark.slow
def test_node_pauses_consensus_for_state_sync_and_resumes_it_if_no_peer_serves_the_state(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lagging = LaggingHost(12, monkeypatch)
    table = lagging.table
    table.network.boot(3)
    while not table.replicas[3]._transfer.is_syncing:
        lagging.advance_time(1)
    lagging.effects.clear()
    height = table.replicas[0].final.height
    base = table.replicas[3].final.height
    table.network.should_drop = lambda _from, _to, data: data[0] == FrameType.GET_STATE
    for _ in range(7):  # until shortly before the third peer's turn ends
        lagging.advance_time(2_000)
    assert table.replicas[3]._transfer.is_syncing
    assert not [effect for effect in lagging.effects if isinstance(effect, Committed)]
    sent = {effect.frame[0] for effect in lagging.effects if isinstance(effect, Send)}
    assert sent
    assert FrameType.VOTE not in sent
    request = frame(FrameType.STATUS, Status(1, 0, 0, 0, 0, bytes(32), 1, 0, 0))
    replies = table.replicas[3].receive([(PeerId(0), request)], table.network.clock(3))
    assert [(reply.to, reply.frame[0]) for reply in replies if isinstance(reply, Send)] == [
        (0, FrameType.STATUS)
    ], "a silent node would be reported as absent"
    diagnosis = explain(table.replicas[3].status())
    assert diagnosis.cause is Cause.BEHIND
    assert "downloading the current state" in diagnosis.player
    assert table.replicas[3].final.height == base
    assert table.replicas[0].final.height > height, "the other nodes should have made progress"
    lagging.advance_time(FIRST_TURN_MS)
    assert table.replicas[3].final.height > height, "block sync should have taken over"
    table.settle()
    assert table.state_synced == []


@pytest.mark.slow
def test_validator_catches_up_although_one_peer_serves_its_own_snapshot_slowly(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Host 0 offers a snapshot that the others no longer serve, and sends a leaf every 4 s."""
    lagging = LaggingHost(15, monkeypatch)
    table, network = lagging.table, lagging.table.network
    old_server = StateServer(Recovered.of(network.hosts[0].disk.records))
    play_blocks(table, 3 * SNAPSHOT_INTERVAL)

    def delay_response(sender: int, receiver: int, data: bytes) -> bool:
        match parse_frame(data)[1]:
            case GetAnchor() as request if receiver == 0:
                network.transmit(0, sender, frame(FrameType.ANCHOR, old_server.anchor(request, 0)))
            case GetState() as request if receiver == 0:
                chunk = old_server.chunk(request)
                assert chunk is not None
                network.transmit(0, sender, frame(FrameType.STATE_CHUNK, chunk), 4_000_000)
            case _:
                return False
        return True

    network.should_drop = delay_response
    network.boot(3)
    network.run(network.now_ms + FIRST_TURN_MS - 100)
    assert table.replicas[3]._transfer.is_syncing
    network.run(network.now_ms + 2_000)
    assert table.state_synced == [3]
    assert table.replicas[3].final.height == table.replicas[0].final.height


@pytest.mark.slow
@pytest.mark.parametrize("message", [b"\x00", b"\x1c\x80"])
def test_invalid_stored_sync_responses_are_discarded_and_node_still_syncs(
    message: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    lagging = LaggingHost(13, monkeypatch)
    lagging.disk.append([FetchedLogged(part=0, message=message)])
    lagging.table.network.boot(3)
    assert lagging.stored_responses == 0
    lagging.table.play(len(lagging.table.rolls) + 2, limit_ms=900_000)
    lagging.table.settle()
    assert lagging.table.state_synced == [3]


@pytest.mark.slow
def test_state_sync_switches_to_newer_snapshot_when_old_one_is_no_longer_served(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lagging = LaggingHost(14, monkeypatch)
    table = lagging.table
    table.network.boot(3)
    while lagging.stored_responses < 4:
        lagging.advance_time(1)
    table.network.crash(3)
    stale = table.replicas[3]._transfer.sync
    assert stale is not None
    play_blocks(table, 3 * SNAPSHOT_INTERVAL)
    table.network.boot(3)
    assert lagging.stored_responses >= 4
    table.play(len(table.rolls) + 4, limit_ms=900_000)
    table.settle()
    assert table.state_synced == [3]
    ended = [item.records for item in lagging.effects if isinstance(item, Persist)]
    ended = [records for records in ended if FetchEnded() in records]
    assert len(ended) == 2
    assert not any(isinstance(item, SnapshotLogged) for item in ended[0])
    snapshots = [item for item in lagging.disk.records if isinstance(item, SnapshotLogged)]
    assert snapshots[-1].height > stale.height


@pytest.mark.slow
def test_blocks_received_in_same_batch_as_state_sync_target_are_not_applied(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    lagging = LaggingHost(20, monkeypatch)
    lagging.table.network.boot(3)
    replica = lagging.table.replicas[3]
    base = replica.final.height
    original_receive = replica.receive
    held: list[tuple[PeerId, bytes]] = []

    def receive(batch: Sequence[tuple[PeerId, bytes]], now: Now) -> Sequence[object]:
        """Hold the anchor until blocks are being applied, then deliver it with more blocks."""
        held.extend(entry for entry in batch if entry[1][0] == FrameType.ANCHOR)
        batch = [entry for entry in batch if entry[1][0] != FrameType.ANCHOR]
        if (
            replica.final.height > base
            and held
            and any(data[0] == FrameType.BLOCKS for _, data in batch)
        ):
            heights.append(replica.final.height)
            batch, held[:] = [*batch, *held], []
        return original_receive(batch, now)

    heights: list[int] = []
    monkeypatch.setattr(replica, "receive", receive)
    while not replica._transfer.is_syncing:
        lagging.advance_time(1)
    assert heights == [replica.final.height]


@pytest.mark.slow
def test_node_syncing_from_idle_table_reaches_latest_block_within_one_second() -> None:
    table = CrapsCluster(4, seed=21)
    table.play(1, limit_ms=300_000)
    table.network.crash(3)
    play_blocks(table, 3 * LAG_BLOCKS)
    table.network.run(table.network.now_ms + 10_000)
    height = table.replicas[0].final.height
    table.network.boot(3)
    table.network.run(table.network.now_ms + 1_000)
    assert table.state_synced == [3]
    assert table.replicas[3].final.height >= height


@pytest.mark.slow
def test_sync_from_an_earlier_epoch_rejects_a_state_that_only_its_validator_signed() -> None:
    """The founder starts the sync with a false height while it is the only validator."""
    forged, table = (CrapsCluster(1, seed=1, newcomers=1, damaged=[0]) for _ in range(2))
    forged.join(1)
    forged.network.crash(1)
    while forged.replicas[0].final.height < 3 * LAG_BLOCKS:
        forged.submit_and_wait(0, SetVote(1))
    anchor = forged.replicas[0]._transfer.server.anchor(GetAnchor(0), 0)

    table.join(1)
    network = table.network
    network.should_drop = lambda _from, _to, data: data[0] == FrameType.ANCHOR
    false_height = Status(0, 0, 0, 10**6, 0, bytes(32), 1, 0, 0)
    network.transmit(0, 1, frame(FrameType.STATUS, false_height), may_drop=False)
    table.run_until(lambda: table.replicas[1]._transfer.sync is not None)
    table.change_vote(1, 1)
    victim = table.replicas[1]
    victim.receive([(PeerId(0), frame(FrameType.ANCHOR, anchor))], network.clock(1))
    assert not victim._transfer.is_syncing


@pytest.mark.slow
def test_restored_node_that_syncs_into_a_later_epoch_runs_the_recovery_check_there() -> None:
    """Its watermark shows a floor only for the epoch in which it finished the check."""
    table = CrapsCluster(4, seed=1)
    table.play(1, limit_ms=300_000)
    table.network.crash(3)
    table.submit_and_wait(0, RenewEpoch(0))
    play_blocks(table, 2 * LAG_BLOCKS)
    table.run_until(lambda: table.replicas[0].final.membership.epoch == 1)
    table.network.boot(3)
    table.replicas[3].coordinator.sign_guard.floor = 1_000
    table.run_until(lambda: table.state_synced == [3])
    assert FloorLogged(epoch=1, view=0) in table.network.hosts[3].disk.records
