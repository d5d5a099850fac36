"""More whole programs than a table has founders, with that limit lowered (PROTOCOL 15.4).

The simulator's checkers compare each table, stack and approval with the players' clicks.
"""

from collections import Counter

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node import buttons
from node.analysis.event_log import TraceEvent

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

SIX = """
name = "six"
tier = "node"
duration = "35s"
nodes.count = 6
workload = {{ think = "3s", buttons = ["play-again", "continue", "offer"] }}
fault = [{{ {fault}, at = "8s" }}]
"""
NEXT_TABLE_BUTTONS = "Play again", "Keep stacks", "Continue", "Rejoin"


@pytest.fixture(autouse=True)
def keep_stacks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(buttons, "KEEP_STACKS_PROBABILITY", 1)


def play(scenario: str, seed: int) -> list[TraceEvent]:
    outcome, run = simulate(parse_scenario(scenario), seed, trace_limit=10)
    outcome.assert_ok()
    return run.traces[0]


def founder_counts(events: list[TraceEvent]) -> list[int]:
    return [event.text.count("player") for event in events if " a game: " in event.text]


def visitor_counts(events: list[TraceEvent]) -> list[int]:
    return [*Counter(e.text for e in events if e.text.startswith("opens table")).values()]


@pytest.mark.parametrize(
    ("fault", "remaining"),
    [('kind = "end-game"', 6), ('kind = "lost-computer", nodes = [0, 1]', 4)],
    ids=["play again", "continue"],
)
def test_latecomers_need_one_click(
    monkeypatch: pytest.MonkeyPatch, seed: int, fault: str, remaining: int
) -> None:
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 3)
    events = play(SIX.format(fault=fault), seed)
    assert (founder_counts(events), visitor_counts(events)) == ([6, 3], [6, remaining])
    clicks = [event.host for event in events if event.text.startswith(NEXT_TABLE_BUTTONS)]
    assert len(clicks) == len(set(clicks)) == remaining
