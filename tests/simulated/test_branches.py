"""One computer continues alone, and the others then regain a quorum at the old table."""

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario.schema import parse_scenario
from node.analysis.event_log import TraceEvent

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

SCENARIO = """
name = "branches"
tier = "node"
duration = "85s"
nodes.count = 4
workload = { think = "4s", reaction = "10s", buttons = ["continue", "offer"] }
fault = [
  { kind = "crash", at = "2s", nodes = [1], for = "53s" },
  { kind = "crash", at = "2s", nodes = [2, 3], for = "61s" },
]
"""
"""Node 1 returns first and is offered Rejoin. The other two return before its player reacts."""


@pytest.fixture(scope="module")
def events() -> list[TraceEvent]:
    outcome, run = simulate(parse_scenario(SCENARIO), 1, trace_limit=10)
    outcome.assert_ok()
    assert "table 2 continues a game: player 0" in [event.text for event in run.traces[0]]
    return run.traces[0]


def test_late_click_on_rejoin_is_not_told_to_end_the_game(events: list[TraceEvent]) -> None:
    (refusal,) = (event.text for event in events if event.text.startswith("Rejoin: "))
    assert "that offer has changed" in refusal


def test_party_ends_at_one_table(events: list[TraceEvent]) -> None:
    last = {event.host: event.text for event in events if event.text.startswith("opens table")}
    assert len(set(last.values())) == 1
