"""An outage costs no player the roll or the seat, and no cheater can feign one (PROTOCOL 12.4)."""

from typing import Any

import pytest

from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit
from node.game.params import GameParams
from node.game.receipts import DONE
from tests.harness.craps_cluster import CrapsCluster

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

PARAMS = GameParams()
PASS_BET = PlaceBet(0, CrapsBet.PASS, 0, 10)
FIELD_BET = PlaceBet(0, CrapsBet.FIELD, 0, 5, roll=1)
REACTION_MS = 8_000
"""How long the players need to notice that the table is back, and to bet."""


def open_window(
    size: int, params: GameParams = PARAMS, damaged: tuple[int, ...] = ()
) -> tuple[CrapsCluster, int]:
    """Return a table on a LAN at which player 0 has made the first bet, and the time of that."""
    links = Links(latency=DurationDistribution("2ms"), stream=True)
    table = CrapsCluster(size, seed=1, params=params, links=links, damaged=damaged)
    for player in range(size):
        table.submit_and_wait(player, Sit(0))
    table.network.run(table.network.now_ms + 1_000)
    table.submit_and_wait(0, PASS_BET)
    return table, table.network.now_ms


def interrupt(table: CrapsCluster, kind: str, until_ms: int) -> None:
    """Keep the table from making blocks until `until_ms`."""
    network, size = table.network, len(table.replicas)
    match kind:
        case "partition":
            network.partition(range(size // 2), range(size // 2, size))
            network.run(until_ms)
            network.heal()
        case "crash":
            network.crash(0)
            network.run(until_ms)
            network.boot(0)
        case "sleep":  # The monotonic clock stops, so the node sees only a step of its wall clock.
            network.hosts[0].clock.shift(until_ms - network.now_ms)
        case _:
            network.hosts[0].frozen_until_ms = until_ms
            network.run(until_ms)


@pytest.mark.parametrize("late_ms", [-5_000, -2_000, -100, 500, 5_000])
@pytest.mark.parametrize(
    ("size", "kind"),
    [
        (1, "sleep"),
        (1, "freeze"),
        (1, "crash"),
        (2, "freeze"),
        (2, "partition"),
        (3, "partition"),
        (4, "partition"),
    ],
)
def test_players_get_time_to_bet_after_an_outage_that_ends_around_the_automatic_roll(
    size: int, kind: str, late_ms: int
) -> None:
    table, opened_ms = open_window(size)
    table.network.run(opened_ms + 1_000)
    interrupt(table, kind, opened_ms + PARAMS.betting_max_ms + late_ms)
    table.network.run(table.network.now_ms + REACTION_MS)
    assert [table.submit_and_wait(player, FIELD_BET) for player in range(size)] == [DONE] * size
    table.run_until(lambda: bool(table.rolls))
    session = table.replicas[0].final.game.session_in(0)
    assert not any(map(session.sits_out, range(1, size)))


def test_outage_that_ends_just_before_the_idle_limit_costs_no_seat() -> None:
    params = GameParams(betting_max_ms=600_000, absent_ms=60_000)
    table, opened_ms = open_window(3, params)
    interrupt(table, "partition", opened_ms + params.absent_ms - 2_000)
    table.network.run(table.network.now_ms + REACTION_MS)
    assert [table.submit_and_wait(player, FIELD_BET) for player in range(3)] == [DONE] * 3


@pytest.mark.parametrize("size", [1, 2, 4])
def test_idle_table_rolls_on_time_after_a_few_heartbeats(size: int) -> None:
    table, opened_ms = open_window(size)
    height = len(table.results)
    table.run_until(lambda: bool(table.rolls))
    assert abs(table.network.now_ms - opened_ms - PARAMS.betting_max_ms) < 500
    assert len(table.results) - height < 12


@pytest.mark.parametrize("cheater", range(4))
@pytest.mark.parametrize("shift_ms", [-60_000, 2_900, 60_000])
def test_cheater_cannot_feign_an_outage_with_its_block_times(
    cheater: int, shift_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    table, opened_ms = open_window(4, damaged=(cheater,))
    coordinator = table.replicas[cheater].coordinator
    build = coordinator._build

    def build_with_false_time(tip: Any, proof: Any, time_ms: int) -> Any:
        return build(tip, proof, max(time_ms + shift_ms, tip.time_ms + 1))

    monkeypatch.setattr(coordinator, "_build", build_with_false_time)
    table.run_until(lambda: bool(table.rolls))
    assert table.network.now_ms - opened_ms < PARAMS.betting_max_ms + 1_000
