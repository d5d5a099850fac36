"""Tests of block sync, which fetches a certified block and its ancestors (PROTOCOL 10)."""

import itertools

import pytest

from consensus.encoding import encode
from consensus.protocol.messages import Blocks, Certificate, FrameType, GetBlocks, VoteKind
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex import block_sync, chain as chain_module
from consensus.simplex.block_sync import (
    BLOCKS_BYTES_MAX,
    TIMEOUT_DOUBLINGS_MAX,
    Fetcher,
    serve_blocks,
)
from consensus.simplex.chain import (
    FINAL_BLOCKS_MAX,
    OPEN_BLOCKS_MAX,
    Block,
    Chain,
    genesis,
    parse_block,
)
from consensus.simplex.peers import Peers
from tests.consensus.counter_app import Counter
from tests.consensus.simplex.harness import (
    CHAIN_ID,
    FINALIZE,
    NOTARIZE,
    BuiltBlock,
    CoordinatorHarness,
)

DELTA_MS = 50


def make_blocks(count: int, size: int = 1) -> list[BuiltBlock]:
    return CoordinatorHarness().make_chain(count, size)


def make_finalizations(blocks: list[BuiltBlock]) -> dict[bytes, Certificate]:
    """Return a finalization for each block, by block hash."""
    harness = CoordinatorHarness()
    return {
        built.hash: harness.make_certificate(FINALIZE, built.header.view, built.hash)
        for built in blocks
    }


def finalize(chain: Chain, block: Block) -> None:
    """Add `block` to the chain, execute it and finalize it."""
    chain.add(block)
    assert chain.execute(block) == ""
    chain.finalize(block)


def make_final_chain(blocks: list[BuiltBlock] | None = None) -> Chain:
    """Return a chain in which the given blocks are final and stored."""
    stored: dict[bytes, tuple[bytes, bytes, bytes]] = {}
    chain = Chain(Counter(genesis(CHAIN_ID).hash), genesis(CHAIN_ID), stored.get)
    for built in blocks if blocks is not None else []:
        stored[built.hash] = (built.header_bytes, built.body_bytes, b"")
        finalize(chain, parse_block(built.header_bytes, built.body_bytes))
    return chain


class FetchHarness:
    """The block fetcher of validator 0 of 4, and a source chain that has every block."""

    def __init__(self, blocks: list[BuiltBlock], *, final: bool = True, have: int = 0) -> None:
        """Start to fetch the last of `blocks`. The fetching node has the first `have` blocks."""
        self.blocks = blocks
        self.chain = make_final_chain(blocks[:have])
        self.peers = Peers(4, 4, ValidatorIndex(0))
        self.fetcher = Fetcher(self.chain, self.peers)
        self.source = make_final_chain(blocks)
        self.now_ms = 1_000
        self.set_target(blocks[-1], final=final)

    def set_target(self, target: BuiltBlock | None, *, final: bool = True) -> None:
        target_hash = target.hash if target is not None else None
        self.fetcher.set_target(target_hash, final=final, leader=ValidatorIndex(2))

    def next_request(self) -> tuple[int, GetBlocks]:
        """Advance the clock until a request is due, and return the peer and the request."""
        assert self.fetcher.deadline_ms is not None
        self.now_ms = max(self.now_ms, self.fetcher.deadline_ms)
        request = self.fetcher.next_request(self.now_ms, DELTA_MS)
        assert request is not None
        return request

    def step(self) -> None:
        """Take the next request and deliver an honest response."""
        peer, request = self.next_request()
        assert self.fetcher.on_response(ValidatorIndex(peer), self.respond(request)) == ""

    def respond(self, request: GetBlocks) -> Blocks:
        response = serve_blocks(self.source, request)
        assert response is not None
        return response

    def finish(self) -> list[int]:
        """Run the fetch to its end and return the heights of the fetched blocks."""
        heights = []
        while self.fetcher.deadline_ms is not None:
            self.step()
            heights += self.consume_blocks()
            assert not self.fetcher.conflict
        return heights

    def consume_blocks(self) -> list[int]:
        """Consume the fetched blocks, finalize those that are final, and return their heights."""
        heights = []
        while (fetched := self.fetcher.next_block()) is not None:
            block, final = fetched
            heights.append(block.header.height)
            if final:
                finalize(self.chain, block)
        return heights


def test_one_missing_block_is_fetched_with_one_request() -> None:
    sync = FetchHarness(make_blocks(3), have=2)
    peer, request = sync.next_request()
    assert peer == 2
    assert sync.fetcher.on_response(ValidatorIndex(2), sync.respond(request)) == ""
    assert sync.consume_blocks() == [3]
    assert sync.fetcher.deadline_ms is None


def test_long_gap_is_fetched_in_height_order_without_timeouts() -> None:
    sync = FetchHarness(make_blocks(300))
    heights, peers, requests = [], [], 0
    while sync.fetcher.deadline_ms is not None:
        peer, request = sync.next_request()
        requests += 1
        peers.append(peer)
        assert sync.fetcher.on_response(ValidatorIndex(peer), sync.respond(request)) == ""
        heights += sync.consume_blocks()
    assert heights == list(range(1, 301))
    assert requests < 1 + 3 + 20 + 2
    assert sync.now_ms == 1_000  # no request timed out
    assert len(dict.fromkeys(peers)) <= 2


def test_fetch_switches_peer_and_doubles_timeout_when_peers_do_not_respond() -> None:
    sync = FetchHarness(make_blocks(3))
    requests = []
    for _ in range(5):
        peer, _ = sync.next_request()
        requests.append((peer, sync.now_ms))
    assert [peer for peer, _ in requests] == [2, 3, 1, 2, 3]
    gaps = [after[1] - before[1] for before, after in itertools.pairwise(requests)]
    assert gaps == [200, 400, 800, 1_600]


def test_fetch_timeout_stops_doubling_at_its_limit_and_is_reset_by_a_response() -> None:
    sync = FetchHarness(make_blocks(40))
    times_ms = []
    for _ in range(TIMEOUT_DOUBLINGS_MAX + 4):
        sync.next_request()
        times_ms.append(sync.now_ms)
    gaps = [after - before for before, after in itertools.pairwise(times_ms)]
    assert gaps[TIMEOUT_DOUBLINGS_MAX:] == [gaps[0] << TIMEOUT_DOUBLINGS_MAX] * 3
    sync.step()
    sync.next_request()
    assert sync.fetcher.deadline_ms == sync.now_ms + gaps[0]
    assert sync.finish() == list(range(1, 41))


def test_fetch_discards_invalid_response_and_switches_peer_immediately() -> None:
    blocks = make_blocks(40)
    other_blocks = make_blocks(40, size=2)
    sync = FetchHarness(blocks)
    faults = []
    heights: list[int] = []
    invalid_count = 0
    while sync.fetcher.deadline_ms is not None:
        peer, request = sync.next_request()
        response = sync.respond(request)
        if peer == 2:
            invalid_count += 1
            corrupted = [(h, other_blocks[0].body_bytes if b else b"") for h, b in response.blocks]
            response = Blocks(request.hash, tuple(corrupted), ())
            if request.headers_only:
                pair = (other_blocks[3].header_bytes, b"")
                response = Blocks(request.hash, (pair, pair), ())
        if fault := sync.fetcher.on_response(ValidatorIndex(peer), response):
            faults.append((peer, fault))
        heights += sync.consume_blocks()
    assert heights == list(range(1, 41))
    assert {peer for peer, _ in faults} == {2}
    assert invalid_count == len(faults)
    assert sync.now_ms == 1_000


def test_unrequested_block_is_a_peer_fault_in_every_fetch_phase() -> None:
    sync = FetchHarness(make_blocks(40))
    for _ in range(3):
        peer, request = sync.next_request()
        pair = (sync.blocks[6].header_bytes, b"")
        wrong_response = Blocks(request.hash, (pair,), ())
        assert sync.fetcher.on_response(ValidatorIndex(peer), wrong_response)
        peer, request = sync.next_request()
        assert not sync.fetcher.on_response(ValidatorIndex(peer), sync.respond(request))
        sync.consume_blocks()


def test_fetch_switches_peer_after_incomplete_response() -> None:
    sync = FetchHarness(make_blocks(40))
    sync.step()
    peer, request = sync.next_request()
    response = sync.respond(request)
    partial = Blocks(request.hash, response.blocks[:3], ())
    assert sync.fetcher.on_response(ValidatorIndex(peer), partial) == ""
    next_peer, _ = sync.next_request()
    assert next_peer != peer


def test_fetch_accepts_late_response_and_ignores_stale_response() -> None:
    sync = FetchHarness(make_blocks(60))
    first_peer, first = sync.next_request()
    second_peer, second = sync.next_request()
    assert first_peer != second_peer
    assert sync.fetcher.on_response(ValidatorIndex(first_peer), sync.respond(first)) == ""
    assert sync.fetcher.on_response(ValidatorIndex(second_peer), sync.respond(second)) == ""
    peer, request = sync.next_request()
    assert request.headers_only
    for _ in range(2):
        assert sync.fetcher.on_response(ValidatorIndex(peer), sync.respond(request)) == ""
    peer, request = sync.next_request()
    assert not request.headers_only
    stale = sync.respond(GetBlocks(sync.blocks[55].hash, 50, 1))
    assert sync.fetcher.on_response(ValidatorIndex(3), stale) == ""
    assert sync.fetcher.on_response(ValidatorIndex(3), sync.respond(request)) == ""
    assert sync.consume_blocks() == list(range(1, 17))


def test_newer_finalized_block_does_not_restart_a_running_block_fetch() -> None:
    blocks = make_blocks(200)
    sync = FetchHarness(blocks[:100])
    sync.source = make_final_chain(blocks)
    heights: list[int] = []
    for step in range(200):
        if sync.fetcher.deadline_ms is None:
            break
        sync.step()
        heights += sync.consume_blocks()
        sync.set_target(blocks[100 + step] if heights[-1:] != [100] else None)
    assert heights[:100] == list(range(1, 101))
    assert step < 20


def test_block_fetch_restarts_if_a_block_is_finalized_before_its_headers_reach_the_chain() -> None:
    blocks = make_blocks(150)
    sync = FetchHarness(blocks)
    for _ in range(2):
        sync.step()
    for built in blocks[:30]:  # finalized without the fetcher
        finalize(sync.chain, parse_block(built.header_bytes, built.body_bytes))
    sync.fetcher.on_finalized()
    sync.set_target(blocks[-1])
    assert sync.finish() == list(range(31, 151))


def test_fetch_skips_blocks_that_were_finalized_in_the_meantime() -> None:
    blocks = make_blocks(20)
    sync = FetchHarness(blocks)
    for _ in range(2):
        sync.step()
    sync.step()
    for built in blocks[:5]:
        finalize(sync.chain, parse_block(built.header_bytes, built.body_bytes))
    sync.fetcher.on_finalized()
    assert sync.consume_blocks() == list(range(6, 21))


def test_fetch_reports_conflict_for_finalized_fork_of_the_final_chain() -> None:
    blocks, rival = make_blocks(6), make_blocks(6, size=3)
    sync = FetchHarness(rival)
    sync.chain = make_final_chain(blocks[:3])
    sync.fetcher = Fetcher(sync.chain, Peers(4, 4, ValidatorIndex(0)))
    sync.set_target(rival[-1])
    while not sync.fetcher.conflict:
        sync.step()
    assert sync.chain.final.height == 3


def test_long_chain_of_notarized_blocks_is_fetched_completely() -> None:
    assert FetchHarness(make_blocks(200), final=False).finish() == list(range(1, 201))


def test_fetch_of_notarized_fork_is_abandoned_until_a_block_is_finalized() -> None:
    harness = CoordinatorHarness()
    blocks = harness.make_chain(3)
    fork = harness.make_block(5, blocks[0], (b"fork",))
    sync = FetchHarness(blocks, have=3)
    sync.source = make_final_chain([blocks[0], fork])
    sync.set_target(None)
    sync.set_target(fork, final=False)
    assert sync.finish() == []
    sync.set_target(fork, final=False)
    assert sync.fetcher.deadline_ms is None
    sync.fetcher.on_finalized()
    sync.set_target(fork, final=False)
    assert sync.fetcher.deadline_ms == 0


def test_gap_with_more_hashes_than_the_limit_is_fetched_oldest_part_first(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(block_sync, "HASHES_MAX", 20)
    sync = FetchHarness(make_blocks(50))
    heights = []
    for _ in range(3):
        sync.set_target(sync.blocks[-1])
        heights.append(sync.finish())
    assert heights == [[*range(1, 21)], [*range(21, 41)], [*range(41, 51)]]


def test_peer_that_was_not_asked_cannot_postpone_the_timeout_with_single_blocks() -> None:
    sync = FetchHarness(make_blocks(40))
    silent_peer, request = sync.next_request()
    deadline_ms = sync.fetcher.deadline_ms
    one_block = sync.respond(GetBlocks(request.hash, 1, 0))
    assert sync.fetcher.on_response(ValidatorIndex(1), one_block) == ""
    assert sync.fetcher.deadline_ms == deadline_ms
    assert sync.next_request()[0] != silent_peer


def test_block_from_another_peer_does_not_cost_the_asked_peer_its_turn() -> None:
    sync = FetchHarness(make_blocks(40))
    while sync.fetcher.deadline_ms is not None:
        peer, request = sync.next_request()
        assert (peer, sync.now_ms) == (2, 1_000)
        one_block = sync.respond(GetBlocks(request.hash, 1, request.headers_only))
        sync.fetcher.on_response(ValidatorIndex(3), one_block)
        sync.fetcher.on_response(ValidatorIndex(peer), sync.respond(request))
        sync.consume_blocks()
    assert sync.chain.final.height == 40


def test_padding_does_not_make_an_incomplete_response_count_as_complete() -> None:
    sync = FetchHarness(make_blocks(40))
    peer, request = sync.next_request()
    first = sync.respond(request).blocks[0]
    padded = Blocks(request.hash, (first, (b"padding", bytes(BLOCKS_BYTES_MAX))), ())
    assert sync.fetcher.on_response(ValidatorIndex(peer), padded) == ""
    assert sync.next_request()[0] != peer


def test_peer_that_answers_every_request_is_replaced_at_the_end_of_its_turn(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(block_sync, "REQUESTS_PER_TURN_MAX", 2)
    sync = FetchHarness(make_blocks(64))
    peers = []
    while sync.fetcher.deadline_ms is not None:
        peer, request = sync.next_request()
        peers.append(peer)
        sync.fetcher.on_response(ValidatorIndex(peer), sync.respond(request))
        sync.consume_blocks()
    assert peers == [2, 2, 3, 3, 1, 1]


def test_fetch_asks_a_linked_peer_at_once_when_the_link_of_the_asked_peer_closes() -> None:
    sync = FetchHarness(make_blocks(3))
    assert sync.next_request()[0] == 2
    for peer in map(ValidatorIndex, (3, 2)):
        assert sync.fetcher.next_request(sync.now_ms, DELTA_MS) is None
        sync.peers[peer].is_linked = False
        sync.fetcher.on_link_changed(peer)
    assert (sync.next_request()[0], sync.now_ms) == (1, 1_000)


def test_block_response_stays_within_size_limit() -> None:
    assert BLOCKS_BYTES_MAX < 16 * 60_000
    blocks = make_blocks(20, size=60_000)
    response = serve_blocks(make_final_chain(blocks), GetBlocks(blocks[-1].hash, 16, 0))
    assert response is not None
    total = sum(len(header) + len(body) for header, body in response.blocks)
    assert BLOCKS_BYTES_MAX - 61_000 < total <= BLOCKS_BYTES_MAX
    assert serve_blocks(make_final_chain(), GetBlocks(blocks[0].hash, 1, 0)) is None
    headers = serve_blocks(make_final_chain(blocks), GetBlocks(blocks[-1].hash, 128, 1))
    assert headers is not None
    assert len(headers.blocks) == 20


def test_block_response_with_bodies_includes_finalization_of_every_16th_height() -> None:
    blocks = make_blocks(40)
    finalizations = make_finalizations(blocks)
    stored: dict[bytes, tuple[bytes, bytes, bytes]] = {
        built.hash: (built.header_bytes, built.body_bytes, encode(finalizations[built.hash]))
        for built in blocks
    }
    chain = Chain(Counter(genesis(CHAIN_ID).hash), genesis(CHAIN_ID), stored.get)
    tip = blocks[-1].hash
    response = serve_blocks(chain, GetBlocks(tip, 40, 0))
    assert response is not None
    assert response.certificates == (finalizations[blocks[31].hash], finalizations[blocks[15].hash])
    headers = serve_blocks(chain, GetBlocks(tip, 40, 1))
    assert headers is not None
    assert headers.certificates == ()
    built = blocks[15]
    stored[built.hash] = (
        built.header_bytes,
        bytes(BLOCKS_BYTES_MAX),
        encode(finalizations[built.hash]),
    )
    single = serve_blocks(chain, GetBlocks(built.hash, 1, 0))
    assert single is not None
    # A body of the maximum size leaves no room for the certificate.
    assert single.certificates == ()


@pytest.mark.slow
def test_chain_keeps_a_bounded_number_of_blocks_in_memory() -> None:
    blocks = make_blocks(FINAL_BLOCKS_MAX + 30)
    chain = make_final_chain(blocks)
    loaded: list[bytes] = []
    chain._load_block = loaded.append
    for built in blocks:
        chain.bytes_of(built.hash)
    assert loaded == [built.hash for built in blocks[:30]]
    chain = make_final_chain()
    rivals = [
        CoordinatorHarness().make_block(view, None, (bytes((view,)),)) for view in range(1, 90)
    ]
    for built in rivals:
        chain.add(parse_block(built.header_bytes, built.body_bytes))
    cached = [built for built in rivals if chain.get(built.hash) is not None]
    assert cached == rivals[-OPEN_BLOCKS_MAX:]


@pytest.mark.parametrize("cached", [0, 3])
def test_final_blocks_beyond_the_byte_limit_of_the_cache_are_served_from_the_store(
    cached: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    blocks = make_blocks(10, size=1_000)
    size = len(blocks[-1].body_bytes)
    monkeypatch.setattr(chain_module, "FINAL_BYTES_MAX", cached * size + size // 2)
    sync = FetchHarness(blocks)
    assert list(sync.source._recent) == [built.hash for built in blocks[10 - cached :]]
    assert sync.finish() == list(range(1, 11))


def test_chain_drops_states_of_forks_when_a_block_is_finalized() -> None:
    chain = make_final_chain()
    harness = CoordinatorHarness()
    first, rival = harness.make_block(1), harness.make_block(2, None, (b"rival",))
    child = harness.make_block(3, rival, (b"y",))
    for built in (first, rival, child):
        block = parse_block(built.header_bytes, built.body_bytes)
        chain.add(block)
        assert chain.execute(block) == ""
    final = chain.get(first.hash)
    assert final is not None
    chain.finalize(final)
    assert chain.tip_of(first.hash) is not None
    assert chain.tip_of(rival.hash) is None
    assert chain.tip_of(child.hash) is None


def test_leader_does_not_propose_until_it_has_the_parent_block() -> None:
    harness = CoordinatorHarness(leads_view=2)
    harness.add_action()
    first = harness.make_block(1)
    harness.receive_certificate(harness.make_certificate(NOTARIZE, 1, first.hash))
    harness.advance()
    assert harness.coordinator.view == 2
    assert harness.sent_proposals() == []
    harness.receive_block(first, sender=harness.validators.leader(1))
    harness.advance()
    assert [header.parent_hash for header, _ in harness.sent_proposals()] == [first.hash]


@pytest.mark.parametrize("kind", [NOTARIZE, FINALIZE])
def test_proposal_that_arrives_after_its_certificate_supplies_the_missing_block(
    kind: VoteKind,
) -> None:
    harness = CoordinatorHarness()
    first = harness.make_block(1)
    harness.receive_certificate(harness.make_certificate(kind, 1, first.hash))
    harness.advance()
    assert harness.coordinator.view == 2
    assert harness.sent_frames(FrameType.GET_BLOCKS)
    harness.receive_proposal(first)
    harness.advance()
    assert harness.coordinator.tip.hash == first.hash
    assert (harness.coordinator.final.hash == first.hash) is (kind is FINALIZE)


def test_peer_that_is_ahead_must_be_another_validator_with_a_link() -> None:
    leader, unlinked, follower = ValidatorIndex(1), ValidatorIndex(3), ValidatorIndex(4)
    peers = Peers(5, 4, ValidatorIndex(0))
    peers.mark_present(peers[follower])
    peers[unlinked].is_linked = False
    for index in (leader, unlinked, follower):
        peers[index].final_view = 9
    assert peers.next_ahead(leader, 8) == peers.after(leader) == 2
