"""Which blocks a node can prove from memory. `test_finality.py` has the page's side."""

import pytest
from msgspec.structs import replace

from consensus.encoding import decode_as, encode
from consensus.light_client import FinalHeader
from consensus.protocol.effects import Committed
from node.replica.state import ChainState
from node.runtime import recent_blocks
from node.runtime.recent_blocks import ACTIONS_KEPT_MS, RecentBlocks
from tests.harness.craps_cluster import CrapsCluster

pytestmark = pytest.mark.slow

Blocks = list[tuple[Committed, ChainState]]


@pytest.fixture(scope="module")
def blocks() -> Blocks:
    """The blocks of two rolls, as if all players were guests."""
    seen: Blocks = []

    def observe(block: Committed, state: ChainState, _seal: FinalHeader | None) -> None:
        membership = state.membership.fork()
        membership.members = tuple(replace(member, guest=1) for member in membership.members)
        seen.append((block, replace(state, membership=membership)))

    table = CrapsCluster(4, seed=1)
    table.replicas[0].on_final = observe
    table.play(2, limit_ms=300_000)
    table.settle()
    return seen


def kept(blocks: Blocks) -> RecentBlocks:
    recent = RecentBlocks()
    for block, state in blocks:
        recent.add(block, state, None)
    return recent


def first_action_proof(recent: RecentBlocks, blocks: Blocks) -> bytes:
    block = next(block for block, _ in blocks if block.body.actions)
    return recent.action_proof(block.height, block.body.actions[0])


def test_action_is_forgotten_after_a_minute(blocks: Blocks) -> None:
    recent, (block, state) = kept(blocks[:-1]), blocks[-1]
    assert first_action_proof(recent, blocks)
    position = replace(state.position, time_ms=state.time_ms + ACTIONS_KEPT_MS)
    recent.add(block, replace(state, position=position), None)
    assert not first_action_proof(recent, blocks)


def test_oldest_blocks_are_forgotten_beyond_the_memory_limit(
    blocks: Blocks, monkeypatch: pytest.MonkeyPatch
) -> None:
    *older, newest = kept(blocks).rolls
    assert older
    monkeypatch.setattr(recent_blocks, "KEPT_BYTES_MAX", 1)
    recent = kept(blocks)
    assert [roll.state.height for roll in recent.rolls] == [newest.state.height]
    assert not first_action_proof(recent, blocks)


def test_block_without_a_certificate_is_proven_by_its_descendants_only(blocks: Blocks) -> None:
    index = next(index for index, (_, state) in enumerate(blocks) if state.rolls)
    roll, child = ((replace(one, certificate=b""), state) for one, state in blocks[index:][:2])
    last = blocks[index + 2]
    assert not kept([roll, last]).rolls[0].block.finality
    proof = decode_as(kept([roll, child, last]).rolls[0].block.finality, FinalHeader)
    assert [proof.header, *proof.path] == [encode(one.header) for one, _ in (roll, child, last)]
    assert proof.certificate == last[0].certificate
