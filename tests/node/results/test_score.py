"""The right score: continued games, people with several devices, and results that overcharge."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.errors import OperatorError
from node.results.game_report import build_game_report
from node.results.result_store import ResultStore, Source
from node.results.standings_text import standings_csv, standings_text
from node.results.summary import NO_COLOR
from node.views.history import GameHistory, Hand
from tests.english import english
from tests.node.results.summaries import GROUP, decide_best, key_of, nets_of, report_of, result_of

ANN, BEN = key_of("Ann"), key_of("Ben")
FIRST = result_of("first", {"Ann": -1_000, "Ben": 50, "Cy": 20}, buy_ins={"Ann": 2_000})
SECOND = result_of(
    "second", {"Ben": -10, "Ann": 70}, height=2, continues="first", buy_ins={"Ben": 1_050}
)


@pytest.fixture
def store(tmp_path: Path) -> ResultStore:
    """Ann's results."""
    return ResultStore(tmp_path, ANN)


def states_of(store: ResultStore) -> list[str]:
    return [result.state for result in report_of(store).results]


def test_older_game_of_two_tables_has_one_winner_and_one_row_in_the_history(
    store: ResultStore,
) -> None:
    store.add(FIRST, Source.OWN)
    store.add(SECOND, Source.OWN)
    for table in ("", key_of("first").hex(), key_of("second").hex()):
        report = report_of(store, table)
        rows = [(row.name, row.bought_in, row.stack, row.net) for row in report.game.players]
        assert rows == [
            ("Ben", 1_000, 1_040, 40),
            ("Cy", 1_000, 1_020, 20),
            ("Ann", 2_000, 1_070, -930),
        ]
        assert (report.group.games, len(report.results), report.history) == (1, 1, report.game)
    report = report_of(store)
    assert "All games" not in standings_text(report)
    assert f"game,player,Ann,{ANN.hex()},,1,0,2000,1070,-930" in standings_csv(report).splitlines()


def test_older_game_of_two_tables_has_one_chart(store: ResultStore) -> None:
    store.add(FIRST, Source.OWN)
    store.add(SECOND, Source.OWN)
    histories = {
        key_of("first"): GameHistory(
            height=1, rolls=2, dice=2, totals={7: 2}, samples=[(-500, 5), (-1_000, 50, 20)]
        ),
        key_of("second"): GameHistory(
            height=2, rolls=2, dice=2, totals={7: 1, 4: 1}, samples=[(0, 30), (-10, 70)],
            rebuys=[(1, 1)], longest=Hand(shooter=1, start=0, end=2, rolls=2),
        ),
    }  # fmt: skip
    charts = build_game_report(report_of(store), histories.get).charts
    assert charts is not None
    assert charts.positions == (0, 1, 2, 3, 4)
    ben, cy, ann = charts.bankrolls
    assert (ben, cy, ann) == ((0, 5, 50, 50, 40), (0, 0, 20, 20, 20), (0, -500, -1_000, -970, -930))
    assert (charts.rebuys, charts.gaps) == (((2, 3),), ())
    assert charts.longest_hand == Hand(shooter=2, start=2, end=4, rolls=2)
    assert {entry.total: entry.count for entry in charts.dice if entry.count} == {4: 1, 7: 3}
    del histories[key_of("first")]
    partial = build_game_report(report_of(store), histories.get).charts
    assert partial is not None
    assert (partial.gaps, [line[-1] for line in partial.bankrolls]) == ((0,), [40, 20, -930])


def test_person_has_one_row_for_all_devices(store: ResultStore) -> None:
    store.add(result_of("week 1", {"Ann": 5, "Gina/phone": -30}), Source.OWN)
    store.recognize(GROUP, [(key_of("GINA/new phone"), "GINA")], 1_500)
    store.add(result_of("week 2", {"Ann": 5, "GINA/new phone": 10}, height=2), Source.OWN)
    _, gina = report_of(store).history.players
    assert (gina.name, gina.games, gina.net) == ("GINA", 2, -20)
    assert gina.devices == (key_of("Gina/phone").hex(), key_of("GINA/new phone").hex())


def test_device_counts_under_another_name_until_that_is_undone(
    store: ResultStore, tmp_path: Path
) -> None:
    store.add(result_of("week 1", {"Ann": 5, "Gina": -30}), Source.OWN)
    store.add(result_of("week 2", {"Ann": 5, "G": 10}, height=2), Source.OWN)
    store.set_alias(key_of("G").hex()[:8], "Gina")
    assert nets_of(ResultStore(tmp_path, ANN)) == {"Ann": 10, "Gina": -20}
    with pytest.raises(OperatorError, match="names 3 devices"):
        store.set_alias("", "Gina")
    store.set_alias(key_of("G").hex(), "")
    assert nets_of(store) == {"Ann": 10, "Gina": -30, "G": 10}


def test_missed_game_that_lists_the_player_without_a_net_counts(store: ResultStore) -> None:
    store.add(result_of("week 1", {"Ann": 5, "Ben": 0, "Cy": 0}), Source.OWN)
    missed = result_of("week 2", {"Ann": 0, "Ben": 7, "Cy": 0}, height=2, founders=("Ben", "Cy"))
    assert store.add(missed, Source.VERIFIED, BEN)
    assert nets_of(store) == {"Ann": 5, "Ben": 7, "Cy": 0}


@pytest.mark.parametrize("device", ["Ann", "ann/invented"])
def test_missed_game_that_charges_the_players_key_or_name_waits(
    store: ResultStore, device: str
) -> None:
    store.add(result_of("week 1", {"Ann": 5, "Ben": 0, "Cy": 0}), Source.OWN)
    missed = result_of("week 2", {device: -900, "Ben": 0}, height=2, founders=("Ben", "Cy"))
    assert store.add(missed, Source.VERIFIED, BEN)
    assert (nets_of(store)["Ann"], states_of(store)) == (5, ["played", "waiting"])
    assert "it says that you played" in english(report_of(store).results[1].trust[0])
    decide_best(store, "week 2", counts=True)
    store.set_alias(key_of(device).hex(), "Ann")
    assert min(nets_of(store).values()) == -895


@pytest.mark.parametrize(
    ("net", "bought_in", "counts"),
    [(29, 1_000, True), (28, 1_000, False), (500, 1_000, True), (-49_951, 51_000, False)],
)
def test_later_result_counts_only_if_it_takes_no_more_than_the_players_bets(
    store: ResultStore, tmp_path: Path, net: int, bought_in: int, counts: bool
) -> None:
    store.add(result_of("friday", {"Ann": 49, "Mal": 0}), Source.OWN, floor=1_029)
    later = result_of("friday", {"Ann": net, "Mal": 0}, height=10**9, buy_ins={"Ann": bought_in})
    assert store.add(later, Source.VERIFIED, key_of("Mal"))
    for loaded in (store, ResultStore(tmp_path, ANN)):
        assert nets_of(loaded)["Ann"] == (net if counts else 49)
    decide_best(store, "friday", counts=False)
    assert (nets_of(store)["Ann"], states_of(store)) == (49, ["played", "rejected"])
    store.add(result_of("friday", {"Ann": 60, "Mal": 0}, height=10**10), Source.VERIFIED, BEN)
    assert nets_of(store)["Ann"] == 49
    decide_best(store, "friday", counts=True)
    assert nets_of(store)["Ann"] == 60


@pytest.mark.parametrize(
    ("nets", "name", "buy_in"),
    [
        ({"Ann": 49}, "Zed", 1_000),
        ({"Ann": 49, "ann/invented": -900}, "Ann", 1_000),
        ({"Ann": 49, "ann/invented": 0}, "Ann", 0),
    ],
    ids=["her win under another name", "a namesake's loss", "a namesake's empty stack"],
)
def test_later_result_that_changes_what_counts_under_the_players_name_waits(
    store: ResultStore, nets: dict[str, int], name: str, buy_in: int
) -> None:
    store.add(result_of("friday", {"Ann": 49, "Mal": 0}), Source.OWN, floor=1_049)
    later = result_of("friday", nets | {"Mal": 0}, height=9, buy_ins={"ann/invented": buy_in})
    ann, *others = later.summary.players
    summary = replace(later.summary, players=(replace(ann, name=name), *others))
    assert store.add(replace(later, summary=summary), Source.VERIFIED, key_of("Mal"))
    assert (nets_of(store), states_of(store)) == ({"Ann": 49, "Mal": 0}, ["played", "waiting"])


def test_later_result_counts_beside_an_earlier_device_of_the_player(store: ResultStore) -> None:
    nets = {"Ann/lost": -7, "Ann": 49, "Mal": 0}
    store.add(result_of("friday", nets), Source.OWN, floor=1_049)
    store.add(result_of("friday", nets | {"Mal": 3}, height=9), Source.VERIFIED, key_of("Mal"))
    assert nets_of(store) == {"Ann": 42, "Mal": 3}


def test_keys_in_a_later_result_do_not_make_invented_games_count(store: ResultStore) -> None:
    store.add(result_of("friday", {"Ann": 49, "Mal": 0}), Source.OWN, floor=1_049)
    planted = result_of("friday", {"Ann": 49, "Mal": 0, "Puppet": 0}, height=9)
    store.add(planted, Source.VERIFIED, key_of("Mal"))
    store.add(result_of("invented", {"Mal": 999, "Puppet": 0}, height=10), Source.VERIFIED, BEN)
    assert (nets_of(store)["Mal"], states_of(store)) == (0, ["verified", "waiting"])


def test_member_without_a_color_is_left_out_unless_that_would_hide_a_net(
    store: ResultStore,
) -> None:
    result = result_of("party", {"Ann": 0, "Ben": 0, "Cy": -30})
    ann, ben, cy = result.summary.players
    players = (replace(ann, color=NO_COLOR), ben, replace(cy, color=NO_COLOR))
    store.add(replace(result, summary=replace(result.summary, players=players)), Source.OWN)
    assert nets_of(store) == {"Ben": 0, "Cy": -30}
    history = GameHistory(height=1, rolls=2, dice=2, totals={7: 2}, samples=[(0, 5, -10)])
    charts = build_game_report(report_of(store), lambda _: history).charts
    assert charts is not None
    assert charts.bankrolls == ((0, -10, -30), (0, 5, 0))
