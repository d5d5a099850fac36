"""A sample of the stress test `lids`, and moves with a cheating founder (PROTOCOL 15.6)."""

from typing import get_args

import pytest

from netsim.scenario.cheats import FounderCheat
from tests.stress.lids import (
    LAST_SHARE,
    LAST_VOTE,
    SERIES,
    cheating,
    failed_move,
    forged_move,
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
@pytest.mark.parametrize("cheat", [c for c in get_args(FounderCheat) if c != "forged-move"])
def test_cheating_host_gets_no_false_signature_and_no_other_roll(cheat: FounderCheat) -> None:
    evening = play(cheating(cheat), until_ms=60_000)
    assert "faulty-founder" in [record.kind for record in evening.faults]
    assert evening.fate == (
        "roll held" if cheat == "withheld-share" else "roll settled by the move"
    )
    if cheat not in {"withheld-share", "two-drafts"}:  # These end with other clicks.
        assert evening.times_of("press", "Continue without player 0")


@pytest.mark.extended
def test_returning_computer_refuses_a_table_that_has_robbed_it() -> None:
    evening = play(forged_move(), until_ms=40_000)
    assert evening.times_of("press", "Rejoin")
    assert [event.host for event in evening.events if event.text == "opens table 2"] == [0]


@pytest.mark.extended
def test_founder_that_has_signed_goes_back_to_a_table_that_plays_on() -> None:
    assert play(party(4, 35, lid(2, 3), *failed_move(4))).fate == "not moved"


@pytest.mark.extended
def test_founder_that_has_signed_learns_the_newer_block_of_one_who_returns() -> None:
    # Only node 2 gets all votes for the block that closes betting, whose leader is another node.
    unheard = (
        'kind = "partition", groups = [[2], [0, 1]], oneway = true, at = "20503ms", for = "1h"'
    )
    evening = play(party(3, 35, unheard, lid(2, at_ms=21_000), *failed_move(3), roll_ms=20_500))
    assert evening.fate == "roll thrown anew"
    assert evening.times_of("table", "table 2 continues a game: player 0, player 1, player 2")
    assert not evening.times_of("press", "without") + evening.times_of("press", "Cancel")


@pytest.mark.extended
def test_computer_that_returns_during_a_move_does_not_hold_it_up_and_is_offered_its_seat() -> None:
    series = SERIES["return-in-move-3"]
    evening = play(series.scenario(3, series.period()[0]))  # The signature is on its way.
    (moved_ms,) = evening.times_of("table", "continues a game")
    (rejoined_ms,) = evening.times_of("press", "Rejoin")
    assert rejoined_ms < moved_ms + 10_000


@pytest.mark.extended
def test_dead_link_of_a_computer_that_wakes_does_not_call_the_founders_back() -> None:
    series = SERIES["move-power-4"]
    evening = play(series.scenario(3, series.period()[0]), until_ms=45_000)
    assert sorted(event.host for event in evening.events if event.text == "Rejoin") == [2, 3]
