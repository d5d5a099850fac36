"""Per-peer work budgets keep a table running during a request flood (PROTOCOL 8)."""

from itertools import pairwise, product
from pathlib import Path

import pytest
import trio

from consensus.protocol.messages import DealMessage, FrameType, frame
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.core.run import CoreTierRun
from node.errors import OperatorError
from node.game.operations import CreateSession
from node.replica import peer_budget
from tests.harness.craps_cluster import CrapsCluster
from tests.stress.flood import FloodRun

UNTIL_MS = 2_500
BASE_SCENARIO = 'name = "x"\nduration = "60s"\n[nodes]\ncount = 4\n[workload]\nthink = "100ms"\n'


def run_with_adversary(strategy: str) -> tuple[CoreTierRun, list[set[int]]]:
    """Run four nodes for `UNTIL_MS`. The last node is Byzantine and uses `strategy`.

    Also return the peers that each honest node has throttled at any time.
    """
    text = f'{BASE_SCENARIO}[[byzantine]]\nnodes = [3]\nstrategy = "{strategy}"\n'
    run = CoreTierRun(resolve(parse_scenario(text), 1), 1)
    throttled: list[set[int]] = [set(), set(), set()]
    while run.network.now_ms < UNTIL_MS:
        run.advance(run.network.now_ms + 20)
        for peers, replica in zip(throttled, run.cluster.replicas[:3], strict=True):
            peers.update(replica.budget.postponed)
    assert run.violation is None, run.violation
    return run, throttled


@pytest.mark.slow
def test_table_keeps_half_its_block_rate_during_request_flood() -> None:
    baseline, _ = run_with_adversary("silent")
    flooded, throttled = run_with_adversary("request-flooder")
    heights = [run.cluster.replicas[0].final.height for run in (baseline, flooded)]
    assert 2 * heights[1] >= heights[0] > 10, heights
    for replica in flooded.cluster.replicas[:3]:
        assert replica.budget.total_us <= 600 * UNTIL_MS, "requests may use at most 60% of the time"
    assert throttled == [{3}] * 3, "only the flooder should be throttled"


@pytest.mark.slow
def test_table_keeps_its_block_rate_during_and_after_a_flood_by_followers() -> None:
    text = BASE_SCENARIO.replace("count = 4", "count = 4\nnewcomers = 8")
    text += '[[fault]]\nkind = "follower-flood"\nat = "2s"\nfor = "2s"\n'
    run = CoreTierRun(resolve(parse_scenario(text), 1), 1)
    heights = [0]
    for until_ms in (2_000, 4_000, 4_500, 6_500):
        run.advance(until_ms)
        heights.append(run.cluster.replicas[0].final.height)
        is_flooded = any(replica.budget.postponed for replica in run.cluster.replicas)
        assert is_flooded == (until_ms == 4_000), until_ms
    assert run.violation is None, run.violation
    before, during, _, after = (end - start for start, end in pairwise(heights))
    assert 2 * during >= before > 10, heights
    assert after >= 0.8 * before, heights


@pytest.mark.slow
def test_cheaters_that_replay_a_validators_deal_header_do_not_mute_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Messages cost a hundred times as much during the flood, so that a small one is enough."""
    victim, honest, cheaters = 0, range(1, 5), (5, 6)
    table = CrapsCluster(7, seed=1, damaged=cheaters)
    table.play(1, limit_ms=60_000)
    network, beacon = table.network, table.replicas[1]._epoch.beacon
    network.run(network.now_ms + 1_000)
    assert beacon is not None
    replay = frame(FrameType.DEAL, DealMessage(beacon._deals[victim, 0], bytes(32), b""))
    network.should_drop = lambda sender, _to, data: sender in cheaters and data != replay
    with monkeypatch.context() as patch:
        patch.setattr(peer_budget, "MESSAGE_US", 100 * peer_budget.MESSAGE_US)
        for _ in range(150):
            for cheater, holder in product(cheaters, honest):
                network.transmit(cheater, holder, replay)
            network.run(network.now_ms + 40)
    start_ms = network.now_ms
    table.submit(1, CreateSession(1))
    table.run_until(lambda: not table.replicas[1].pending)
    assert network.now_ms - start_ms < 2_000


@pytest.mark.process
def test_flood_test_fails_if_a_node_has_exited(tmp_path: Path) -> None:
    async def kill_a_node() -> None:
        async with FloodRun(tmp_path)._run_nodes() as nodes:
            process = nodes[1].process
            assert process is not None
            process.kill()
            await process.wait()

    with pytest.raises(OperatorError, match="exited during the flood"):
        trio.run(kill_a_node)
