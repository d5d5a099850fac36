"""Which table of a continued game counts, and when a match has no winner (PROTOCOL 16.3)."""

from itertools import permutations
from pathlib import Path

import pytest
from msgspec.structs import replace

from netsim.tiers.node.liveness import shared_totals
from node.game.versions import NEWEST_RULES
from node.replica.names import name_key
from node.results.result_store import ResultStore, Source
from node.results.standings_text import standings_text
from node.results.stored_games import latest_game, list_games
from node.results.summary import Match, Result, Status
from node.storage.config import DataDir
from tests.node.results.summaries import GROUP, decide_best, key_of, nets_of, report_of, result_of
from tests.node.tables import make_table

DESCRIPTOR = replace(make_table(1)[0].descriptor, group=GROUP)


def table(founders: str, after: Result | None = None, *, blocks: int = 10) -> Result:
    """Return an unfinished match at the computers with these letters. The first one leads by 40."""
    nets = dict.fromkeys("ABCDE", -10) | {founders[0]: 30}
    height = blocks + (after.summary.height if after else 0)
    summary = result_of(founders, nets, height=height, founders=tuple(founders)).summary
    game = after.summary.game if after else b""
    origins = (*after.origins, (after.summary.chain_id, after.summary.height)) if after else ()
    summary = replace(summary, rules_version=NEWEST_RULES, continues=game)
    return Result(summary, b"", Match.UNFINISHED, origins)


def ended(result: Result, match: Match = Match.FINISHED, validators: str = "") -> Result:
    keys = tuple(map(key_of, validators)) or result.summary.validators
    summary = replace(result.summary, status=Status.ENDED, validators=keys)
    return replace(result, summary=summary, match=match)


def at(result: Result, time_ms: int, validators: str) -> Result:
    """Return `result` with this block time, and with the computers of these letters as voters."""
    keys = tuple(map(key_of, validators))
    return replace(result, summary=replace(result.summary, time_ms=time_ms, validators=keys))


def attend(store: ResultStore, *results: Result) -> None:
    for result in results:
        summary = result.summary
        store.mark_opened(replace(DESCRIPTOR, continues=summary.continues), summary.chain_id)
        store.add(result, Source.OWN)


def receive(store: ResultStore, *results: Result) -> None:
    for result in results:
        assert store.add(result, Source.VERIFIED, key_of("B"))


def states(store: ResultStore) -> dict[str, str]:
    listed: dict[str, str] = {result.name: result.state for result in report_of(store).results}
    assert store.count_waiting(GROUP) == [*listed.values()].count("waiting")
    return listed


def winner(store: ResultStore) -> str:
    return "".join(row.name * row.wins for row in report_of(store).history.players)


@pytest.fixture
def store(tmp_path: Path) -> ResultStore:
    """The results of A."""
    return ResultStore(tmp_path, key_of("A"))


FOUR, FIVE = table("ABCD"), table("ABCDE")
AB, CD, CDE = table("AB", FOUR), table("CD", FOUR), table("CDE", FIVE)


def test_table_that_was_opened_last_counts_alone(store: ResultStore, tmp_path: Path) -> None:
    for result, net in (FOUR, 30), (table("BA", FOUR, blocks=99), -10), (AB, 30), (FOUR, 30):
        attend(store, result)
        for loaded in store, ResultStore(tmp_path, key_of("A")):
            assert states(loaded) == {result.summary.name: "played"}
            assert nets_of(loaded)["A"] == net
            assert loaded.closing_stacks(GROUP)[name_key("A")] == 1_000 + net
            assert loaded.closing_stacks(GROUP, before=key_of("ABCD")) == {}
            assert report_of(loaded, key_of("ABCD").hex()) == report_of(loaded)
    assert {*report_of(store).other_tables} == {key_of("BA").hex(), key_of("AB").hex()}


@pytest.mark.parametrize(("blocks", "state"), [(1, "replaced"), (2, "waiting")])
def test_signatures_give_a_table_no_claim_until_it_has_a_block(
    store: ResultStore, blocks: int, state: str
) -> None:
    attend(store, FOUR, AB)
    receive(store, table("BAC", FOUR, blocks=blocks))
    assert states(store) == {"AB": "played", "BAC": state}


@pytest.mark.parametrize(("blocks", "state"), [(1, "replaced"), (2, "waiting")])
def test_table_without_a_block_lends_no_backers_to_one_that_continues_it(
    store: ResultStore, blocks: int, state: str
) -> None:
    attend(store, FOUR, ended(table("AC", FOUR)))
    signed = table("BAC", FOUR, blocks=blocks)
    receive(store, signed, ended(table("B", signed, blocks=99)))
    assert states(store)["B"] == state


def test_table_that_was_left_needs_no_shares_and_is_not_the_latest(tmp_path: Path) -> None:
    data_dir = DataDir(tmp_path)
    store, discarded = ResultStore(data_dir.results, key_of("A")), table("A", FOUR, blocks=99)
    for result in FOUR, discarded, AB:
        attend(store, replace(result, summary=replace(result.summary, status=Status.ROLL_PENDING)))
    games = [replace(game, has_files=True) for game in list_games(data_dir, store)]
    (last,) = (game for game in games if game.has_unsettled_roll)
    assert (last.name, last.is_superseded, latest_game(games)) == ("AB", False, last)


def test_earlier_tables_and_a_discarded_branch_ask_nothing(store: ResultStore) -> None:
    attend(store, table("ABCD", blocks=9), AB, CD)
    receive(store, FOUR, table("AB", FOUR, blocks=99))
    assert states(store) == {"CD": "played", "AB": "replaced"}


@pytest.mark.parametrize("me", ["A", "without a net"])
def test_play_without_the_player_counts_only_while_she_confirms_it(tmp_path: Path, me: str) -> None:
    store, house = ResultStore(tmp_path, key_of(me)), table("C", FOUR)
    attend(store, FOUR)
    receive(store, house, ended(table("CD", house)))
    assert (states(store), winner(store)) == (
        {"ABCD": "played", "C": "replaced", "CD": "waiting"}, ""
    )  # fmt: skip
    question = standings_text(report_of(store, report_of(store).results[-1].id))
    assert "C was the house" in question
    assert "The computers of C and D made the dice." in question
    decide_best(store, "CD", counts=True)
    attend(store := ResultStore(tmp_path, key_of(me)), FOUR)  # A restart is no decision.
    assert (states(store), winner(store), nets_of(store)["C"]) == ({"CD": "confirmed"}, "C", 30)
    decide_best(store, "CD", counts=False)
    assert (winner(store), nets_of(store)["C"]) == ("", -10)


@pytest.mark.parametrize(
    ("changes", "is_warned"),
    [
        ({"stack": 900}, False),
        ({"stack": 899}, True),
        ({"stack": 0, "bought_in": 100}, True),
        ({"name": "X"}, True),
        ({"identity": key_of("X")}, True),
    ],
)
def test_question_says_if_a_result_takes_more_than_her_bets(
    store: ResultStore, changes: dict[str, object], *, is_warned: bool
) -> None:
    store.add(FOUR, Source.OWN, floor=900)
    her, *others = CD.summary.players
    forged = replace(her, **changes)
    bank = CD.summary.bank_closing + her.net - forged.net
    summary = replace(CD.summary, players=(forged, *others), bank_closing=bank)
    receive(store, replace(CD, summary=summary))
    question = standings_text(report_of(store, report_of(store).results[-1].id))
    assert ("more from you than the bets" in question) == is_warned


def takes_more_than_bets(store: ResultStore, name: str) -> bool:
    game, held = store.game_at(key_of(name)), store.best(key_of(name))
    assert game
    assert held
    return game.takes_more_than_bets(held)


def test_result_that_omits_her_table_may_only_let_her_win(store: ResultStore) -> None:
    attend(store, AB)
    receive(store, CD, table("ACD", FOUR))
    assert [takes_more_than_bets(store, name) for name in ("CD", "ACD")] == [True, False]


def test_confirming_the_table_that_the_majority_stayed_at_can_be_undone(store: ResultStore) -> None:
    attend(store, FOUR, table("A", FOUR))
    receive(store, ended(table("ABCD", blocks=50)))
    assert states(store) == {"A": "played", "ABCD": "waiting"}
    decide_best(store, "ABCD", counts=True)
    assert states(store)["ABCD"] == "confirmed"
    decide_best(store, "ABCD", counts=False)
    assert states(store) == {"A": "played", "ABCD": "rejected"}


@pytest.mark.parametrize("is_followed", [False, True])
@pytest.mark.parametrize("match", [Match.NONE, Match.UNFINISHED])
def test_early_end_gives_a_win_only_in_a_casino_game(
    store: ResultStore, match: Match, *, is_followed: bool
) -> None:
    attend(store, replace(FOUR, match=match))
    assert not report_of(store).result.no_winner
    attend(store, table("BA", blocks=99) if is_followed else ended(table("ABCD", blocks=11), match))
    says_so = "no winner: it was not played" in standings_text(
        report_of(store, key_of("ABCD").hex())
    )
    assert (winner(store), says_so) == (("", True) if match else ("A", False))


def test_unfinished_match_gives_no_win_where_it_cannot_be_verified(store: ResultStore) -> None:
    store.add(ended(FOUR, Match.UNFINISHED), Source.UNVERIFIED, key_of("B"))
    decide_best(store, "ABCD", counts=True)
    assert (winner(store), nets_of(store)["A"]) == ("", 30)


THREE, MAJORITY = table("ABC"), table("ABC", FIVE)
BRANCHES = {
    "equal halves": ([FOUR, ended(AB)], [ended(CD)], ""),
    "half that has shrunk": ([FOUR, ended(AB)], [CD, ended(table("C", CD))], ""),
    "own minority": ([FIVE, ended(table("AB", FIVE))], [ended(CDE)], ""),
    "unfinished half": ([FOUR, ended(AB)], [ended(CD, Match.UNFINISHED)], "A"),
    "same result": ([FOUR, ended(AB)], [ended(table("ACD", FOUR))], "A"),
    "majority that has shrunk": (
        [FIVE, MAJORITY, ended(table("A", MAJORITY))], [ended(table("DE", FIVE))], "A"
    ),
    "invented computers": ([FOUR, ended(AB)], [ended(table("CXYZ", FOUR), validators="CD")], "A"),
    "invented lineage": ([FOUR, ended(AB)], [CD, ended(table("E", CD))], "A"),
    "half that came over": ([FOUR, ended(AB, validators="AC")], [CD, ended(table("D", CD))], "A"),
    "half of long ago": ([FOUR, ended(AB, validators="ABE")], [ended(CD)], "A"),
    "one who finished both": ([THREE, ended(table("AB", THREE))], [ended(table("CB", THREE))], ""),
    "one who is said to have finished both": (
        [THREE, ended(table("A", THREE), validators="AB")],
        [table("CB", THREE), ended(table("C", table("CB", THREE)), validators="CB")], "A"
    ),
    "after the end": ([ended(FOUR)], [ended(table("BCD", FOUR))], "A"),
    "all three after the end": ([ended(THREE)], [ended(table("BAC", THREE))], "A"),
    "no common table": ([ended(AB)], [ended(CD)], "A"),
    "later block after the end": ([ended(FOUR)], [table("ABCD", blocks=99)], "A"),
}  # fmt: skip


@pytest.mark.parametrize("case", BRANCHES)
def test_only_a_finished_branch_of_at_least_half_takes_a_win_away(
    store: ResultStore, case: str
) -> None:
    own, others, name = BRANCHES[case]
    attend(store, *own)
    receive(store, *others)
    shown = report_of(store).result
    assert (shown.state, shown.name) == ("played", own[-1].summary.name)
    assert (winner(store), shown.no_winner) == (name, "" if name else "disputed")


def test_simulator_compares_the_chips_although_a_minority_has_finished_too(
    store: ResultStore,
) -> None:
    attend(store, FOUR, ended(AB))
    before = shared_totals(report_of(store))
    receive(store, ended(table("C", FOUR)))
    assert shared_totals(report_of(store)) == before


@pytest.mark.parametrize(
    ("results", "name"),
    [
        ([FIVE, ended(CDE), ended(table("ABXY", FIVE, blocks=99))], "C"),
        ([FIVE, ended(CDE), ended(table("DE", CDE))], "C"),
        ([FIVE, CDE, ended(table("AB", CDE))], ""),
        ([FIVE, CDE, ended(table("DE", CDE)), ended(table("AB", FIVE, blocks=99))], "D"),
        ([ended(FIVE, Match.NONE), ended(table("DE", FIVE), Match.NONE)], "A"),
        ([FOUR, ended(AB), ended(CD)], ""),
    ],
)
def test_largest_branch_of_a_missed_game_counts_in_any_order(
    tmp_path: Path, results: list[Result], name: str
) -> None:
    chosen = set()
    for number, order in enumerate(permutations(results)):
        store = ResultStore(tmp_path / str(number), key_of("Me"))
        attend(store, result_of("last week", dict.fromkeys("ABCDE", 0)))
        receive(store, *order)
        _, result = store.results(GROUP)
        chosen.add(result)
        assert winner(store) == name
    assert len(chosen) == 1


def test_invented_table_does_not_replace_a_game_of_an_older_version(store: ResultStore) -> None:
    first = result_of("first", {"A": 1, "C": 2, "D": 3})
    for result in first, result_of("second", {"A": 4}, continues="first", height=2):
        store.add(result, Source.OWN)
    receive(store, table("CD", first))
    assert nets_of(store) == {"A": 5, "C": 2, "D": 3}


def test_own_branch_counts_again_once_it_has_overtaken_a_confirmed_one(store: ResultStore) -> None:
    attend(store, FOUR, table("A", FOUR, blocks=5))
    receive(store, table("C", FOUR))
    decide_best(store, "C", counts=True)
    assert states(store) == {"C": "confirmed"}
    attend(store, table("A", FOUR, blocks=20))
    assert states(store) == {"A": "played", "C": "replaced"}


@pytest.mark.parametrize(
    ("own", "other", "match", "counted"),
    [
        (table("ABD", FOUR), table("C", FOUR), Match.FINISHED, "ABD"),
        (table("ABD", FOUR), table("C", FOUR), Match.NONE, "ABD"),
        (table("AB", FOUR, blocks=20), CD, Match.NONE, "AB"),
        (table("AB", FOUR, blocks=20), CD, Match.FINISHED, "CD"),  # Each half may choose.
        (table("A", FOUR, blocks=20), table("CDB", FOUR), Match.FINISHED, "CDB"),
    ],
)
def test_own_branch_that_ends_later_overtakes_a_confirmed_end_only_if_it_is_better(
    store: ResultStore, own: Result, other: Result, match: Match, counted: str
) -> None:
    attend(store, FOUR, replace(own, summary=replace(own.summary, height=own.summary.height - 1)))
    receive(store, ended(other, match))
    decide_best(store, other.summary.name, counts=True)
    assert states(store) == {other.summary.name: "confirmed"}
    attend(store, ended(own, match))
    assert [name for name, state in states(store).items() if state != "replaced"] == [counted]


@pytest.mark.parametrize(("left", "counted"), [("ABD", "ABD"), ("A", "CD")])
def test_left_branch_with_the_better_end_counts_once_the_next_game_has_begun(
    store: ResultStore, left: str, counted: str
) -> None:
    attend(store, FOUR, ended(table(left, FOUR)), ended(CD, validators="CDA"))
    assert states(store) == {"CD": "played"}
    attend(store, table("AE"))
    assert states(store) == {counted: "played", "AE": "played"}


def test_end_of_a_left_table_that_the_player_has_missed_needs_her_click(store: ResultStore) -> None:
    attend(store, FOUR, ended(table("A", FOUR)), table("AE"))
    receive(store, ended(table("ABCD", blocks=50)))
    assert states(store) == {"A": "played", "ABCD": "waiting", "AE": "played"}


PLAYED_ON = table("ABCD", blocks=50)
"""`FOUR` after more blocks, which the table of D alone lacks."""


@pytest.mark.parametrize(("validators", "counted"), [("D", "ABCD"), ("DA", "D"), ("DB", "D")])
def test_table_that_played_on_counts_again_after_a_short_visit_to_a_smaller_one(
    store: ResultStore, validators: str, counted: str
) -> None:
    attend(store, PLAYED_ON, at(table("D", FOUR), 3, validators))
    assert states(store) == {"D": "played"}
    attend(store, table("AE"))
    assert states(store) == {counted: "played", "AE": "played"}


def test_lone_player_is_asked_before_a_table_that_played_on_counts(store: ResultStore) -> None:
    attend(store, FOUR, table("A", FOUR), table("AE"))
    receive(store, PLAYED_ON)
    assert states(store) == {"A": "played", "ABCD": "waiting", "AE": "played"}


@pytest.mark.parametrize(("validators", "state"), [("D", "replaced"), ("DB", "waiting")])
def test_player_who_has_stayed_behind_can_count_the_table_to_which_half_have_gone(
    store: ResultStore, validators: str, state: str
) -> None:
    attend(store, PLAYED_ON)
    receive(store, at(table("D", FOUR), 3, validators))
    assert states(store) == {"ABCD": "played", "D": state}
    decide_best(store, "D", counts=True)
    assert states(store)["D"] == ("confirmed" if state == "waiting" else "replaced")


@pytest.mark.parametrize(
    ("own", "founders", "validators"),
    [
        (table("ABCDE", blocks=50), "D", "DB"),
        (PLAYED_ON, "CD", "CD"),
        (ended(PLAYED_ON, Match.UNFINISHED), "D", "DB"),
    ],
    ids=["fewer than half", "only its founders", "her own has ended"],
)
def test_player_who_has_stayed_behind_is_not_asked_about_any_other_smaller_table(
    store: ResultStore, own: Result, founders: str, validators: str
) -> None:
    attend(store, own)
    origin = FIVE if len(own.summary.founders) == 5 else FOUR
    receive(store, at(table(founders, origin, blocks=5), 3, validators))
    assert states(store)[founders] == "replaced"


@pytest.mark.parametrize(
    ("left", "last"),
    [
        (table("ABC", FIVE), table("AD", FIVE)),
        (table("ABCDE", blocks=50), at(table("D", FIVE), 3, "DA")),
    ],
    ids=["another branch", "a voter has followed"],
)
def test_larger_table_counts_again_only_if_it_is_the_origin_and_no_voter_has_followed(
    store: ResultStore, left: Result, last: Result
) -> None:
    attend(store, FIVE, left, last, table("AE"))
    assert states(store) == {last.summary.name: "played", "AE": "played"}


def test_open_branch_is_only_as_large_as_its_last_table(store: ResultStore) -> None:
    """B was alone, and was rightly offered the end at C's table. A must be asked about it too."""
    attend(store, FOUR, AB)
    receive(store, table("B", AB), ended(table("C", FOUR), Match.UNFINISHED))
    decide_best(store, "B", counts=True)
    assert states(store) == {"B": "confirmed", "C": "waiting"}


def test_finished_match_is_not_challenged_by_an_abandoned_branch(store: ResultStore) -> None:
    attend(store, FOUR, ended(table("A", FOUR), validators="ACD"))
    receive(store, CD)
    assert states(store) == {"A": "played", "CD": "replaced"}


@pytest.mark.parametrize(
    ("validators", "state"), [("A", "waiting"), ("AB", "replaced"), ("ABCD", "replaced")]
)
def test_player_is_asked_about_a_table_that_played_on_unless_half_vote_at_her_own(
    store: ResultStore, validators: str, state: str
) -> None:
    alone, keys = table("A", FOUR), tuple(map(key_of, validators))
    attend(store, FOUR, replace(alone, summary=replace(alone.summary, validators=keys)))
    receive(store, table("ABCD", blocks=50))
    assert states(store) == {"A": "played", "ABCD": state}


@pytest.mark.parametrize("is_confirmed", [False, True])
@pytest.mark.parametrize(
    ("validators", "time_ms", "is_abandoned"),
    [("AC", 3, True), ("AC", 1, False), ("A", 3, False), ("AD", 3, False)],
)
def test_longer_branch_has_no_claim_once_its_players_have_come_over(
    store: ResultStore, validators: str, time_ms: int, *, is_abandoned: bool, is_confirmed: bool
) -> None:
    attend(store, FOUR, table("A", FOUR, blocks=5))
    receive(store, at(table("C", FOUR, blocks=20), 2, "C"))
    if is_confirmed:
        decide_best(store, "C", counts=True)
    attend(store, at(table("A", FOUR), time_ms, validators))
    unchanged = "confirmed" if is_confirmed else "waiting"
    assert states(store)["C"] == ("replaced" if is_abandoned else unchanged)


def test_branch_keeps_its_claim_if_its_player_has_founded_both_tables(store: ResultStore) -> None:
    attend(store, FOUR, at(table("AC", FOUR), 3, "AC"))
    receive(store, at(table("CD", FOUR, blocks=20), 2, "C"))
    assert states(store)["CD"] == "waiting"


def test_peer_cannot_claim_that_the_players_of_a_branch_have_come_over(store: ResultStore) -> None:
    attend(store, FOUR, at(AB, 2, "AB"))
    receive(store, at(table("C", FOUR), 3, "ABC"))
    assert states(store) == {"AB": "played", "C": "replaced"}


def test_confirmed_table_counts_although_it_is_smaller_than_its_origin(store: ResultStore) -> None:
    attend(store, FOUR)
    receive(store, table("C", FOUR))
    decide_best(store, "C", counts=True)
    assert states(store) == {"C": "confirmed"}


def test_table_that_played_on_is_not_replaced_by_one_from_its_past(store: ResultStore) -> None:
    attend(store, FOUR)
    receive(store, table("CD", FOUR, blocks=50), table("C", CD))
    assert states(store)["CD"] == "waiting"


def test_older_version_neither_carries_a_loss_nor_leaves_a_table(store: ResultStore) -> None:
    """Its tables add up, so a later one has no floor to keep, and the earlier one still counts."""
    first = result_of("first", {"A": 0, "C": 0})
    second = result_of("second", {"A": -500, "C": 500}, continues="first", height=2)
    store.add(first, Source.OWN, floor=900)
    receive(store, second)
    assert not takes_more_than_bets(store, "second")
    attend(store, second)
    assert not store.has_left(key_of("first"))
