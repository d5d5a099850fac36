"""Who has won a game, and how wins rank a group."""

import pytest
from msgspec.structs import replace

from node.results.standings import group_standings, standings, winners
from node.results.summary import NO_COLOR, Status
from tests.node.results.summaries import result_of


@pytest.mark.parametrize(
    ("nets", "on_hold", "names"),
    [
        ((-5, -9), 0, ("Ann",)), ((5, 5), 0, ("Ann", "Ben")), ((0, 0), 0, ()),
        ((9, 5), 3, ("Ann",)), ((9, 5), 4, ()), ((-5, 0), 0, ()), ((5, 0), 0, ()),
    ],
)  # fmt: skip
def test_game_has_winners_once_it_is_over_and_decided(
    nets: tuple[int, int], on_hold: int, names: tuple[str, ...]
) -> None:
    game = result_of("monday", {"Ann": nets[0], "Ben": nets[1]}, on_hold=on_hold).summary
    assert winners([[game], [result_of("running", {"Ben": 1}).summary]]) == [names, ()]


def test_two_wins_beat_one_wild_game_and_a_continued_game_is_one_win() -> None:
    games = [
        [result_of("wild", {"Ann": -1, "Ben": 9_000}).summary],
        [
            result_of("stalled", {"Ann": 20, "Ben": 0}).summary,
            result_of("continued", {"Ann": 0, "Ben": 10}, continues="stalled").summary,
        ],
        [replace(result_of("last", {"Ann": 1, "Ben": 0}).summary, status=Status.ENDED)],
    ]
    rows = group_standings(games).players
    assert [(row.place, row.name, row.wins) for row in rows] == [(1, "Ann", 2), (2, "Ben", 1)]


@pytest.mark.parametrize("last_net", [0, -1])
def test_spectator_of_a_continued_game_does_not_beat_those_who_lost(last_net: int) -> None:
    stalled = result_of("stalled", {"Ann": -5, "Ben": -9, "Cy": 0, "Gone": 0}).summary
    last = result_of("last", {"Ann": last_net, "Cy": 0}, continues="stalled").summary
    ann, cy = last.players
    cy = replace(cy, color=NO_COLOR) if last_net else cy
    tables = [stalled, replace(last, status=Status.ENDED, players=(ann, cy))]
    assert [row.name for row in standings(tables).players] == ["Ann", "Ben"]
    assert winners([[stalled], tables]) == [("Ann",), ("Ann",)]
