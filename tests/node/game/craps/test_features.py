"""Side bets that last for a whole hand or until a seven, played roll by roll (R28)."""

from collections.abc import Sequence

import pytest

from node.game.craps.bets import CRAPLESS_POINTS, POINTS
from node.game.craps.board import OPENING
from node.game.rules import Bet
from tests.node.game.craps.table import KEYS, RULES, roll

# One pair of dice for each total.
DICE_FOR_TOTAL = {
    2: (1, 1), 3: (1, 2), 4: (1, 3), 5: (1, 4), 6: (1, 5), 7: (1, 6),
    8: (2, 6), 9: (3, 6), 10: (4, 6), 11: (5, 6), 12: (6, 6),
}  # fmt: skip


def play_bet(name: str, rolls: Sequence[int | tuple[int, int]]) -> tuple[int, int]:
    """Play a one-chip bet and return the deciding roll's number and the net win.

    A roll is a total or a pair of dice. If no roll decides the bet, the result is (len(rolls), 0).
    """
    board, bets = OPENING, {KEYS[name]: Bet(1, 1)}
    for number, total_or_dice in enumerate(rolls, 1):
        low, high = (
            DICE_FOR_TOTAL[total_or_dice] if isinstance(total_or_dice, int) else total_or_dice
        )
        board, bets, rows, _ = roll(RULES, board, bets, low, high)
        for row in rows:
            if row.profit or row.lost:
                return number, row.profit - row.lost
    return len(rolls), 0


@pytest.mark.parametrize(
    ("points_made", "net"), [(0, -1), (1, -1), (2, -1), (3, -1), (4, 24), (5, 249)]
)
def test_fire_bet_pays_at_the_seven_out_by_the_number_of_different_points_made(
    points_made: int, net: int
) -> None:
    rolls = [number for point in POINTS[:points_made] for number in (point, point)]
    rolls += [4, 4] * bool(points_made)  # A repeated point counts only once.
    rolls += [7, 11, 2]  # Naturals and craps do not end the hand.
    rolls += [5, 7]
    assert play_bet("fire", rolls) == (len(rolls), net)


def test_fire_bet_is_paid_as_soon_as_the_sixth_point_is_made() -> None:
    rolls = [number for point in POINTS for number in (point, point)]
    assert play_bet("fire", rolls) == (12, 999)


@pytest.mark.parametrize(
    ("wins", "net"),
    [(0, -1), (2, -1), (3, 1), (4, 3), (5, 5), (6, 10), (7, 10),
     (8, 20), (9, 20), (10, 50), (12, 50)],
)  # fmt: skip
def test_ride_the_line_bet_pays_by_the_number_of_naturals_and_points_made(
    wins: int, net: int
) -> None:
    winning_rolls = [(7,), (11,), (6, 3, 6)]
    rolls = [number for win in range(wins) for number in winning_rolls[win % 3]]
    rolls += [12, 8, 7]
    assert play_bet("ride", rolls) == (len(rolls), net)


def test_replay_bet_wins_when_one_point_is_made_three_times() -> None:
    assert play_bet("replay", [4, 4, 6, 6, 4, 4, 4, 4]) == (8, 120)
    assert play_bet("replay", [4, 4, 6, 6, 4, 4, 6, 6, 8, 7]) == (10, -1)
    # The 4 is rolled five times, but is made as the point only twice.
    assert play_bet("replay", [4, 4, 5, 4, 5, 4, 4]) == (7, 0)
    assert play_bet("replay", [4, 4, 4, 4, 7, 7, 5, 7]) == (8, -1)


@pytest.mark.parametrize(
    ("name", "numbers", "pay"),
    [("small", (2, 3, 4, 5, 6), 34), ("tall", (8, 9, 10, 11, 12), 34),
     ("all", CRAPLESS_POINTS, 175)],
)  # fmt: skip
def test_small_tall_and_all_bets_need_each_of_their_numbers_before_a_seven(
    name: str, numbers: tuple[int, ...], pay: int
) -> None:
    assert play_bet(name, numbers) == (len(numbers), pay)
    assert play_bet(name, tuple(reversed(numbers))) == (len(numbers), pay)
    for missing in numbers:
        incomplete = [n for n in CRAPLESS_POINTS if n != missing]
        assert play_bet(name, incomplete) == (len(incomplete), 0)
        assert play_bet(name, [*incomplete, 7]) == (len(incomplete) + 1, -1)
    assert play_bet(name, [7]) == (1, -1)


@pytest.mark.parametrize(
    ("number", "times", "pay"),
    [(2, 2, 40), (3, 3, 50), (4, 4, 65), (5, 5, 80), (6, 6, 90),
     (8, 6, 90), (9, 5, 80), (10, 4, 65), (11, 3, 50), (12, 2, 40)],
)  # fmt: skip
def test_repeater_bet_wins_when_its_number_is_rolled_often_enough_before_a_seven(
    number: int, times: int, pay: int
) -> None:
    other = 5 if number != 5 else 6
    rolls = [other, number] * times
    assert play_bet(f"repeat {number}", rolls) == (2 * times, pay)
    one_short = [number] * (times - 1)
    assert play_bet(f"repeat {number}", one_short) == (times - 1, 0)
    assert play_bet(f"repeat {number}", [*one_short, 7]) == (times, -1)


@pytest.mark.parametrize(
    ("count", "net"),
    [(0, -1), (9, -1), (10, 2), (14, 2), (15, 4), (19, 4), (20, 10), (29, 10), (30, 50), (99, 50)],
)
def test_hot_roller_bet_pays_by_the_number_of_rolls_before_a_seven(count: int, net: int) -> None:
    rolls = [(n % 5 + 8) for n in range(count)]
    assert play_bet("hot", [*rolls, 7]) == (count + 1, net)


@pytest.mark.parametrize(
    ("doubles", "net"), [(0, -1), (1, -1), (2, -1), (3, 5), (4, 10), (5, 25), (6, 150)]
)
def test_doubles_bet_pays_by_the_number_of_different_doubles_before_a_seven(
    doubles: int, net: int
) -> None:
    rolls = [(n, n) for n in range(1, doubles + 1)]
    rolls += [*rolls, (1, 2), (min(doubles + 1, 5), 6 if doubles else 5)]
    assert play_bet("doubles", [*rolls, 7]) == (len(rolls) + 1, net)


@pytest.mark.parametrize(
    ("rolls", "expected"),
    [
        ([(2, 2), (2, 2)], (2, 180)),
        ([(2, 2), (5, 5)], (2, 40)),
        ([(3, 3), (1, 1)], (2, -1)),
        ([(3, 3), (1, 5)], (2, -1)),
        ([(4, 4), 7], (2, -1)),
        ([(1, 1)], (1, -1)),
        ([(6, 6)], (1, -1)),
        ([(1, 3)], (1, -1)),
        ([7], (1, -1)),
    ],
)
def test_twice_hard_bet_wins_on_two_hardways_in_a_row(
    rolls: list[int | tuple[int, int]], expected: tuple[int, int]
) -> None:
    assert play_bet("twice", rolls) == expected


@pytest.mark.parametrize(
    ("rolls", "expected"),
    [
        ([7], (1, 2)), ([4, 7], (2, 3)), ([10, 7], (2, 3)),
        ([2], (1, -1)), ([3], (1, -1)), ([11], (1, -1)), ([12], (1, -1)),
        ([6, 6], (2, -1)), ([6, 5], (2, -1)),
    ],
)  # fmt: skip
def test_muggsy_bet_is_decided_within_two_rolls(
    rolls: list[int | tuple[int, int]], expected: tuple[int, int]
) -> None:
    assert play_bet("muggsy", rolls) == expected


def test_seven_out_resets_all_game_state_but_come_out_seven_keeps_the_hands_counters() -> None:
    board = OPENING
    for total in (4, 4, 5, 5, 2, 6):
        board = roll(RULES, board, {}, *DICE_FOR_TOTAL[total])[0]
    assert roll(RULES, board, {}, 3, 4)[0] == OPENING
    after_point = roll(RULES, board, {}, *DICE_FOR_TOTAL[6])[0]
    after_natural = roll(RULES, after_point, {}, 3, 4)[0]
    assert after_natural[:9] == (0, 1, 4, 1, 1, 1, 0, 0, 0)
    assert after_natural[9:] == (0,) * 12
