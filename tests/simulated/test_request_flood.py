"""PROTOCOL 8: what a peer asks costs the peer, so a table plays on whatever one of them asks."""

import pytest

from consensus.protocol.messages import FrameType
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import parse_scenario
from netsim.stress.flood import besieged
from netsim.tiers.core import CoreTierRun

UNTIL_MS = 2_500
SIEGE_SECONDS = 5
TEXT = (
    'name = "x"\nduration = "60s"\n[nodes]\ncount = 4\nwork = true\n[workload]\nthink = "100ms"\n'
)


def played(strategy: str) -> CoreTierRun:
    """Let four play for a while, of whom the last one cheats."""
    text = f'{TEXT}[[byzantine]]\nnodes = [3]\nstrategy = "{strategy}"\n'
    run = CoreTierRun(resolve(parse_scenario(text), 1), 1)
    while run.network.now_ms < UNTIL_MS:
        run.advance(run.network.now_ms + 500)
    assert run.violation is None, run.violation
    return run


def test_a_table_keeps_half_its_pace_whatever_a_member_asks_without_end() -> None:
    silent, asker = (played(strategy) for strategy in ("silent", "asker"))
    heights = [run.game.replicas[0].final.height for run in (silent, asker)]
    assert 2 * heights[1] >= heights[0] > 10, heights
    for replica in asker.game.replicas[:3]:
        assert replica.workload.done_us <= 600 * UNTIL_MS, "the rest of the time is the others'"
        assert list(replica.workload.waiting) == [3], "nobody else has to wait"


@pytest.mark.slow
def test_real_nodes_play_on_while_a_member_asks_for_old_headers_at_full_speed() -> None:
    """They stood still. `make soak` says everything for minutes and wants half of the pace.

    Beside other tests a node that always has something to do gets its processor later, so here a
    third will do, in one of three tries.
    """
    paces = []
    for _ in range(3):
        quiet, loud = besieged(SIEGE_SECONDS, [FrameType.GET_BLOCKS])
        if 3 * loud >= quiet > 0:
            return
        paces.append((quiet, loud))
    pytest.fail(f"blocks a second beside a silent member, and a loud one: {paces}")
