"""Unattended servers in the node tier, and computers and guests that never come back."""

import pytest

from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.sources import load_scenario
from netsim.tiers.outcome import Outcome
from node.group.autopilot import abandonment

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

SERVERS = """
table = {unattended = true, guests = [0], rules = ["minutes=5"]}
workload.think = "3s"
"""


def run(text: str, seed: int) -> Outcome:
    return simulate(parse_scenario(f'name = "t"\ntier = "node"\n{text}'), seed)[0]


def test_server_ends_an_abandoned_game_and_starts_the_next_for_a_later_visitor(seed: int) -> None:
    outcome, _ = simulate(load_scenario("server"), seed)
    outcome.assert_ok()
    assert [outcome.counters[name] for name in ("abandonments", "tables", "guests")] == [1, 2, 2]


def test_server_that_keeps_an_abandoned_game_running_is_reported(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(abandonment, "EMPTY_MS", 600_000)
    # The game starts 15 s after the guest has asked for a seat, which can itself take seconds.
    lost = 'fault = [{kind = "lost-guest", at = "40s"}]\nliveness.within = "70s"'
    [violation] = run(f'duration = "40s"\nnodes.count = 1\n{SERVERS}{lost}', seed).violations
    assert violation.text.startswith("server: the game at table 1 goes on without any player")


def test_operator_continues_once_a_cluster_of_two_has_lost_its_host(seed: int) -> None:
    lost = 'fault = [{kind = "lost-computer", at = "6s", nodes = [0]}]\nexpect = {bets = 0}'
    outcome = run(f'duration = "8s"\nnodes.count = 2\n{SERVERS}{lost}', seed)
    outcome.assert_ok()
    assert outcome.counters["lost_computers"] == 1
    assert outcome.counters["tables"] == 2


def test_last_computer_is_never_lost_and_plays_on_alone(seed: int) -> None:
    outcome = run(
        'duration = "3s"\nnodes.count = 2\nliveness.restart = true\n'
        'workload.buttons = ["play-again", "continue", "offer"]\n'
        'fault = [{kind = "lost-computer", at = "2s", nodes = "all"}]',
        seed,
    )
    assert (outcome.violations, outcome.counters["lost_computers"]) == ((), 1)
    assert (outcome.counters["tables"], outcome.counters["restarts"]) == (2, 1)
