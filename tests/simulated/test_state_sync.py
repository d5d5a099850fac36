"""State sync: a lagging node downloads a verified state despite faulty peers (PROTOCOL 10)."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeAlias

import msgspec
import pytest

from consensus.encoding import decode_as, encode
from consensus.light_client import TrustedEpoch
from consensus.protocol.effects import (
    Committed,
    FetchedLogged,
    FetchEnded,
    Now,
    Persist,
    Recovered,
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
    frame,
    parse_frame,
)
from consensus.simplex.chain import genesis
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.model.host import Disk
from node.game.receipts import DONE
from node.replica import replica as replica_module, state_sync
from node.replica.effects import PeerId
from node.replica.membership import EndGame, SetVote
from node.replica.state_sync import ACCOUNTS, SYNC_TIMEOUT_MS, StateServer, StateSync, StateTransfer
from node.views.diagnosis import Cause, explain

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


class SyncSource:
    """A table that has played for several epochs, and the state server of its first node."""

    def __init__(self) -> None:
        self.table = CrapsCluster(4, seed=8, newcomers=0)
        assert self.table.submit_and_wait(1, SetVote(0)) == DONE
        self.table.play(1, limit_ms=300_000)
        assert self.table.submit_and_wait(1, SetVote(1)) == DONE
        play_blocks(self.table, 2 * LAG_BLOCKS)
        self.server = self.table.replicas[0]._transfer.server
        self.epoch = self.table.replicas[0].final.membership.epoch

    def new_sync(self) -> StateSync:
        """Return a new state sync that starts at genesis and has peers 7 and 8."""
        context = self.table.context
        base = genesis(context.chain_id)
        validators = self.table.invariants._validator_sets[0]
        trusted = TrustedEpoch(context.chain_id, 0, validators, 0, base.hash)
        return StateSync(context, trusted, {7: None, 8: None}, 0)

    def respond(self, data: bytes) -> "Reply":
        """Return an honest peer's response to a request frame."""
        match parse_frame(data)[1]:
            case GetAnchor() as request:
                return self.server.anchor(request, self.epoch)
            case GetState() as request:
                return self.server.chunk(request)
            case GetBlocks(block_hash):
                block = self.table.network.hosts[0].disk.block(block_hash)
                return None if block is None else Blocks(block_hash, (block[:2],), ())
            case other:
                raise AssertionError(f"unexpected request {other}")

    def next_response(self, sync: StateSync, now_ms: int = 0) -> "tuple[int, Reply]":
        """Return the peer for the sync's next request, and an honest response to it."""
        request = sync.next_request(now_ms)
        assert request is not None
        return request[0], self.respond(request[1])


def deliver(sync: StateSync, peer: int, message: Anchor | StateChunk | Blocks | None) -> str:
    """Pass a response to `sync` and return its error message, or "" if there is none."""
    match message:
        case Anchor():
            return sync.on_anchor(peer, message, 0)
        case StateChunk():
            return sync.on_chunk(peer, message)
        case Blocks():
            return sync.on_blocks(peer, message)
        case None:
            return ""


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
                assert sync.deadline_ms == 0
                continue
        assert deliver(sync, peer, response) == ""
    assert corrupted_count


def test_state_sync_target_with_corrupted_epoch_change_proof_is_rejected(
    source: SyncSource,
) -> None:
    anchor = source.server.anchor(GetAnchor(0), source.epoch)
    assert anchor is not None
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
    transfer, now = StateTransfer(source.table.context, Recovered()), Now(1, 1)
    assert transfer.should_start(LAG_BLOCKS, 0, now)
    transfer.begin(source.new_sync()._trusted, now)
    assert not transfer.should_start(LAG_BLOCKS, 0, now)
    assert not transfer.is_syncing


def test_restarted_node_offers_same_state_sync_target_and_none_for_a_future_epoch(
    source: SyncSource,
) -> None:
    anchor = source.server.anchor(GetAnchor(0), source.epoch)
    assert anchor is not None
    assert anchor.final, "the newest state should be a snapshot after the last seal"
    restarted = StateServer(Recovered.of(source.table.network.hosts[0].disk.records))
    assert restarted.anchor(GetAnchor(0), source.epoch) == anchor
    assert restarted.anchor(GetAnchor(source.epoch + 1), source.epoch) is None


def test_state_sync_timeout_does_not_start_before_first_request(source: SyncSource) -> None:
    sync = source.new_sync()
    assert not sync.has_timed_out(10 * SYNC_TIMEOUT_MS)
    assert sync.next_request(10 * SYNC_TIMEOUT_MS) is not None
    assert not sync.has_timed_out(11 * SYNC_TIMEOUT_MS - 1)
    assert sync.has_timed_out(11 * SYNC_TIMEOUT_MS)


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


def test_state_sync_alternates_peers_and_times_out_if_none_responds(source: SyncSource) -> None:
    sync, now_ms = source.new_sync(), 0
    requested_peers = []
    while not sync.has_timed_out(now_ms):
        request = sync.next_request(now_ms)
        if request is not None:
            requested_peers.append(request[0])
        now_ms = max(now_ms + 1, sync.deadline_ms)
    assert requested_peers[:4] == [7, 8, 7, 8]
    assert now_ms >= state_sync.SYNC_TIMEOUT_MS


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
    lagging = LaggingHost(11, monkeypatch)
    table, network = lagging.table, lagging.table.network
    network.boot(3)
    fetched: list[tuple[int, int]] = []
    crashes = 0
    while not table.state_synced:
        stored_count = lagging.stored_responses
        lagging.advance_time(1)
        if lagging.stored_responses > stored_count and not table.state_synced:
            requests = lagging.pop_requests()
            assert not {*fetched[:-1]} & {*requests}, "only the request in flight may be repeated"
            fetched += requests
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
def test_node_neither_finalizes_blocks_nor_votes_during_state_sync(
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
    servers = [replica._transfer.server for replica in table.replicas[:3]]
    original_methods = [server.chunk for server in servers]
    for server in servers:
        monkeypatch.setattr(server, "chunk", lambda _request: None)
    for _ in range(10):
        lagging.advance_time(2_000)
    assert table.replicas[3]._transfer.is_syncing
    assert not [effect for effect in lagging.effects if isinstance(effect, Committed)]
    sent = {effect.frame[0] for effect in lagging.effects if isinstance(effect, Send)}
    assert sent
    assert FrameType.VOTE not in sent
    for server, chunk in zip(servers, original_methods, strict=True):
        monkeypatch.setattr(server, "chunk", chunk)
    diagnosis = explain(table.replicas[3].status())
    assert diagnosis.cause is Cause.BEHIND
    assert "downloading the current state" in diagnosis.player
    while not table.state_synced:
        assert table.replicas[3].final.height == base
        lagging.advance_time(20)
    assert table.replicas[0].final.height > height, "the other nodes should have made progress"
    table.play(len(table.rolls) + 2, limit_ms=900_000)
    table.settle()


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
