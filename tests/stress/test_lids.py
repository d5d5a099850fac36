"""A sample of the stress test `lids`, and moves with a cheating founder (PROTOCOL 15.6)."""

from typing import get_args

import pytest

from netsim.scenario.cheats import FounderCheat
from tests.stress.lids import (
    HOSTS,
    LAST_SHARE,
    LAST_VOTE,
    SERIES,
    cheating,
    failed_move,
    failed_move_in_roll,
    forged_move,
    late_move,
    late_move_after_return,
    late_move_unseen,
    lid,
    party,
    play,
)

pytestmark = [pytest.mark.slow, pytest.mark.simulation]


@pytest.mark.parametrize(
    ("series", "nth", "fate"),
    [
        ("roll-lid-2", LAST_VOTE, "roll thrown anew"),
        ("roll-power-2", LAST_SHARE, "roll held"),
        ("roll-lid-2", LAST_SHARE + 1, "roll settled by the move"),
    ],
)
def test_lost_message_decides_what_becomes_of_the_roll(series: str, nth: int, fate: str) -> None:
    assert play(SERIES[series].scenario(nth)).fate == fate


@pytest.mark.extended
@pytest.mark.parametrize("cheat", sorted({*get_args(FounderCheat)} - {"forged-move", "late-move"}))
def test_cheating_host_gets_no_false_signature_and_no_other_roll(cheat: FounderCheat) -> None:
    run = play(cheating(cheat), until_ms=60_000)
    assert "faulty-founder" in [record.kind for record in run.faults]
    assert run.fate == ("roll held" if cheat == "withheld-share" else "roll settled by the move")
    if cheat not in {"withheld-share", "two-drafts"}:  # These end with other clicks.
        assert run.times_of("press", "Continue without player 0")


@pytest.mark.extended
def test_returning_computer_refuses_a_table_that_has_robbed_it() -> None:
    run = play(forged_move(), until_ms=40_000)
    assert run.times_of("press", "Rejoin")
    assert [event.host for event in run.events if event.text == "opens table 2"] == [0]


@pytest.mark.extended
def test_founder_that_has_signed_goes_back_to_a_table_that_plays_on() -> None:
    assert play(party(4, 35, lid(2, 3), *failed_move(4))).fate == "not moved"


@pytest.mark.parametrize("closed_ms", [20_503, 20_505], ids=["notarized", "final"])
def test_play_goes_on_without_a_click_once_all_are_back_after_a_failed_move(closed_ms: int) -> None:
    # Only node 2 gets all votes for the block that closes betting, whose leader is another node.
    run = play(failed_move_in_roll(closed_ms))
    assert run.fate == "not moved"
    assert run.times_of("press", "Continue")
    assert not run.times_of("press", from_ms=34_000)


@pytest.mark.parametrize("computers", [3, pytest.param(4, marks=pytest.mark.extended)])
@pytest.mark.parametrize("is_back", [False, True])
def test_nobody_follows_a_host_that_completes_a_move_late(computers: int, is_back: bool) -> None:
    scenario, late = (late_move_after_return, 2) if is_back else (late_move, 3)
    run = play(scenario(computers))
    (completed_ms,) = run.times_of("table", f"table {late} continues a game")
    assert run.times_of("roll")[0] <= completed_ms
    visitors = [event.host for event in run.events if event.text == f"opens table {late}"]
    assert visitors == [HOSTS[computers]]


@pytest.mark.extended
def test_computer_that_was_told_avoids_a_void_table_after_a_restart() -> None:
    run = play(late_move_unseen())
    assert [event.host for event in run.events if event.text == "opens table 3"] == [0]


@pytest.mark.extended
def test_computer_that_returns_during_a_move_does_not_hold_it_up_and_is_offered_its_seat() -> None:
    series = SERIES["return-in-move-3"]
    run = play(series.scenario(3, series.period()[0]))  # The signature is on its way.
    (moved_ms,) = run.times_of("table", "continues a game")
    (rejoined_ms,) = run.times_of("press", "Rejoin")
    assert rejoined_ms < moved_ms + 10_000


@pytest.mark.extended
def test_dead_link_of_a_computer_that_wakes_does_not_call_the_founders_back() -> None:
    series = SERIES["move-power-4"]
    run = play(series.scenario(3, series.period()[0]), until_ms=45_000)
    assert sorted(event.host for event in run.events if event.text == "Rejoin") == [2, 3]
