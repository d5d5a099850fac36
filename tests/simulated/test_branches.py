"""Computers return to a game that has moved or split, in simulated time (PROTOCOL 15.5)."""

from unittest.mock import patch

import pytest
import trio

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node.party import Press
from netsim.tiers.node.players import Player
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


LID = """
name = "return"
tier = "node"
duration = "50s"
nodes.count = 3
workload = { think = "3s", reaction = "1s", buttons = ["continue", "offer"] }
fault = [{ kind = "closed-lid", at = "8s", nodes = [2], for = "25s" }]
"""


def test_seat_and_vote_are_back_within_10_seconds_of_the_click() -> None:
    press, waits = Player._press, list[float]()

    def is_back(player: Player) -> bool:
        runtime = player.computer.runtime
        if runtime is None or (slot := runtime.replica.player) is None:
            return False
        is_seated = runtime.replica.final.game.seated_in(slot) is not None
        return bool(runtime.table.start) and is_seated and runtime.replica.is_validator

    async def press_and_time(player: Player, button: Press) -> None:
        await press(player, button)
        clicked_at = trio.current_time()
        if button.follows:
            while not is_back(player):  # noqa: ASYNC110
                await trio.sleep(0.1)
            waits.append(trio.current_time() - clicked_at)

    with patch.object(Player, "_press", press_and_time):
        outcome, _ = simulate(parse_scenario(LID), 1)
    outcome.assert_ok()
    (wait,) = waits
    assert wait < 10
