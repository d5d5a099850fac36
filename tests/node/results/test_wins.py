"""Who has won a game, and how wins rank a group."""

import pytest
from msgspec.structs import replace

from node.results.standings import group_standings, standings, winners
from node.results.summary import NO_COLOR, Status
from tests.node.results.summaries import key_of, result_of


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


def test_removed_player_has_no_place_but_a_restored_seat_keeps_it() -> None:
    game = result_of("friday", {"Ann": 90, "Ben": 5, "Cy": -5, "Ben/phone": 0}).summary
    ann, ben, cy, phone = game.players
    players = replace(ann, removed=1), replace(ben, removed=1), cy, replace(phone, color=NO_COLOR)
    game = replace(game, status=Status.ENDED, players=players, rules_version=15)
    rows = standings([game]).players
    assert [(row.place, row.name) for row in rows] == [(1, "Ben"), (2, "Cy"), (0, "Ann")]
    assert winners([[game]]) == [("Ben",)]


@pytest.mark.parametrize(("version", "removed"), [(14, "Ann"), (14, "Ben"), (15, "Ben")])
def test_win_survives_an_update_and_the_removal_of_the_loser(version: int, removed: str) -> None:
    game = result_of("friday", {"Ann": 90, "Ben": 5}).summary
    players = tuple(replace(each, removed=int(each.name == removed)) for each in game.players)
    game = replace(game, status=Status.ENDED, players=players, rules_version=version)
    assert winners([[game]]) == [("Ann",)]


def test_running_game_ranks_a_player_who_is_even_but_not_a_latecomer() -> None:
    game = result_of("friday", {"Ann": 0, "Ben": 0, "Cy": -5}).summary
    rows = standings([game], decided={key_of("Ben")}).players
    assert [(row.place, row.name) for row in rows] == [(1, "Ben"), (2, "Cy"), (0, "Ann")]
