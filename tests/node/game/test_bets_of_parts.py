"""A bet of several parts is all or nothing: horn, across and the like (R27)."""

import pytest

from node.game.craps.bets import CrapsBet
from node.game.operations import PARTS_MAX, PlaceBet, PlaceBets, Ready, bets_of, place
from node.game.receipts import ReceiptCode
from node.game.registry import CRAPS
from tests.node.game.test_craps_table import craps_game

HORN = place(0, [((CrapsBet.HORN, number), 5) for number in (2, 3, 11, 12)])


def test_all_parts_of_a_bet_lie_afterwards() -> None:
    game = craps_game().seated(0, game=CRAPS)
    game.done((0, HORN))
    assert game.bets(0) == {(CrapsBet.HORN, number): 5 for number in (2, 3, 11, 12)}
    assert game.racks[0] == 9_980


@pytest.mark.parametrize(
    ("terms", "code", "values"),
    [
        ({"buy_in": 17}, ReceiptCode.RACK, (20, 17)),
        ({"bets_per_seat": 3}, ReceiptCode.BETS, (3,)),
        ({"bank": 100}, ReceiptCode.BANK, None),
    ],
)
def test_a_part_that_cannot_be_made_leaves_none_and_is_told_of_the_whole(
    terms: dict[str, int], code: int, values: tuple[int, ...] | None
) -> None:
    game = craps_game(**terms).seated(0, game=CRAPS)
    refusal = game.refusal(0, HORN)
    assert refusal.code == code
    assert values in (None, refusal.values)
    assert (game.bets(0), game.state.treasury.layout) == ({}, 0)


def test_a_refused_bet_of_parts_leaves_what_lay_there_and_who_was_ready() -> None:
    game = craps_game(players=2).seated(0, game=CRAPS)
    game.done((0, PlaceBet(0, CrapsBet.HORN, 2, 7)), (0, Ready(0)))
    part = (CrapsBet.HORN.value, 2, 5)
    refusal = game.refusal(0, PlaceBets(0, (part, (CrapsBet.COME.value, 0, 5))))
    assert refusal.code > 100
    assert game.bets(0) == {(CrapsBet.HORN, 2): 7}
    seat = game.session().seats[0]
    assert seat is not None
    assert seat.ready


def test_parts_count_as_operations_of_a_block() -> None:
    game = craps_game(operations_per_block=4).seated(0, game=CRAPS)
    receipts = game.block((0, HORN), (0, Ready(0)))
    assert [receipt.code for receipt in receipts] == [0, ReceiptCode.OPERATIONS]


def test_one_bet_needs_no_parts() -> None:
    assert place(3, [((1, 0), 10)]) == PlaceBet(3, 1, 0, 10)
    assert bets_of(HORN)[1] == PlaceBet(0, CrapsBet.HORN, 3, 5)
    assert bets_of(Ready(0)) == ()
    assert craps_game().state.params.bets_per_seat <= PARTS_MAX


def test_what_a_bet_takes_from_the_rack_has_its_vig_in_it() -> None:
    game = craps_game().seated(0, game=CRAPS)
    assert game.state.cost(0, PlaceBet(0, CrapsBet.BUY, 4, 100)) == 105
    game.done((0, PlaceBet(0, CrapsBet.BUY, 4, 100)))
    assert game.state.cost(0, PlaceBet(0, CrapsBet.BUY, 4, 20)) == 21
    assert game.state.cost(0, PlaceBet(0, CrapsBet.BUY, 7, 20)) == 20
    assert game.state.cost(1, PlaceBet(0, CrapsBet.BUY, 4, 20)) == 20
