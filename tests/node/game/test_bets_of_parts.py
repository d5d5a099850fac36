"""Multi-part bets, such as horn and across, are placed atomically (R27)."""

import pytest

from node.game.craps.bets import CrapsBet
from node.game.operations import PARTS_MAX, PlaceBet, PlaceBets, Ready, bets_of, place
from node.game.receipts import ReceiptCode
from node.game.registry import CRAPS
from tests.node.game.real_games import craps_game

HORN = place(0, [((CrapsBet.HORN, number), 5) for number in (2, 3, 11, 12)])


def test_multi_part_bet_places_all_of_its_parts() -> None:
    game = craps_game().open_session(0, game=CRAPS)
    game.expect_ok((0, HORN))
    assert game.bets(0) == {(CrapsBet.HORN, number): 5 for number in (2, 3, 11, 12)}
    assert game.stacks[0] == 9_980


@pytest.mark.parametrize(
    ("param_changes", "code", "values"),
    [
        ({"buy_in": 17}, ReceiptCode.NOT_ENOUGH_CHIPS, (20, 17)),
        ({"bets_per_seat": 3}, ReceiptCode.TOO_MANY_BETS, (3,)),
        ({"bank": 100}, ReceiptCode.BANK_CANNOT_COVER, None),
    ],
)
def test_multi_part_bet_over_a_limit_is_refused_as_a_whole_and_places_nothing(
    param_changes: dict[str, int], code: int, values: tuple[int, ...] | None
) -> None:
    game = craps_game(**param_changes).open_session(0, game=CRAPS)
    refusal = game.expect_refusal(0, HORN)
    assert refusal.code == code
    assert values in (None, refusal.values)
    assert (game.bets(0), game.state.treasury.layout) == ({}, 0)


def test_refused_multi_part_bet_keeps_existing_bets_and_the_ready_flag() -> None:
    game = craps_game(players=2).open_session(0, game=CRAPS)
    game.expect_ok((0, PlaceBet(0, CrapsBet.HORN, 2, 7)), (0, Ready(0)))
    part = (CrapsBet.HORN.value, 2, 5)
    refusal = game.expect_refusal(0, PlaceBets(0, (part, (CrapsBet.COME.value, 0, 5))))
    assert refusal.code > 100
    assert game.bets(0) == {(CrapsBet.HORN, 2): 7}
    seat = game.session().seats[0]
    assert seat is not None
    assert seat.ready


def test_each_part_of_a_bet_counts_toward_the_operation_limit_of_a_block() -> None:
    game = craps_game(operations_per_block=4).open_session(0, game=CRAPS)
    receipts = game.run_block((0, HORN), (0, Ready(0)))
    assert [receipt.code for receipt in receipts] == [0, ReceiptCode.TOO_MANY_OPERATIONS]


def test_place_operations_convert_to_and_from_lists_of_single_bets() -> None:
    assert place(3, [((1, 0), 10)]) == PlaceBet(3, 1, 0, 10)
    assert bets_of(HORN)[1] == PlaceBet(0, CrapsBet.HORN, 3, 5)
    assert bets_of(Ready(0)) == ()
    assert craps_game().state.params.bets_per_seat <= PARTS_MAX
