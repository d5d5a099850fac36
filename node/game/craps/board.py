"""The craps board: the puck, and the counters that side bets depend on.

The board is a tuple of integers, indexed by the constants below. Bets store no progress of their
own. A bet that uses a counter can be made only while that counter is zero (in a new hand, or right
after a seven), so the board's counter is also the bet's progress. Each counter saturates at the
highest value that any bet uses, which keeps the number of boards finite.
"""

from functools import lru_cache

from node.game.craps.bets import (
    ALL_KEYS,
    CRAPLESS_POINTS,
    POINTS,
    SMALL_NUMBERS,
    TALL_NUMBERS,
    CrapsBet,
)
from node.game.craps.dice import PAIRS, SUMS
from node.game.craps.payouts import HOT_ROLLER, REPEAT_TIMES, REPLAY_TIMES, RIDE_LINE
from node.game.dice import SIDES
from node.game.rules import BetKey, Bets, Board

POINT = 0
"""Index in a board of the current point, which is 0 if the puck is off (R1)."""
HAND_STARTED = 1
"""Index in a board of a flag that is 1 after the first roll of the shooter's hand (R28)."""
WINS = 2
"""Index in a board of the number of pass line wins in this hand."""
POINTS_MADE = slice(3, 9)
"""The board entries that count how often each point (4, 5, 6, 8, 9, 10) was made in this hand."""
ROLLS = 9
"""Index in a board of the number of rolls since the last seven."""
DOUBLES = 10
"""Index in a board of the bitmask of the doubles rolled since the last seven.

Bit n - 1 is set once both dice have shown n in the same roll.
"""
TIMES_ROLLED = slice(11, 21)
"""The board entries that count the rolls of each total other than 7 since the last seven."""
SIZE = 21

OPENING: Board = (0,) * SIZE
_WINS_MAX = max(RIDE_LINE)
_ROLLS_MAX = max(HOT_ROLLER)
_COUNTER_MAX = (
    *(0, 0, _WINS_MAX),
    *[REPLAY_TIMES] * len(POINTS),
    *(_ROLLS_MAX, 0),
    *(REPEAT_TIMES[number] for number in CRAPLESS_POINTS),
)
"""For each entry of a `Board`, the value at which it stops counting; 0 if it is not a counter."""
HIGHEST: Board = (max(CRAPLESS_POINTS), 1, *_COUNTER_MAX[WINS:DOUBLES], 2**SIDES - 1,
                  *_COUNTER_MAX[TIMES_ROLLED])  # fmt: skip
"""The highest value that each entry of a `Board` can have."""
_DOUBLE_BITS = tuple(1 << low - 1 if low == high else 0 for low, high in PAIRS)
"""For each dice outcome, its bit in the board's `DOUBLES` mask, or 0 if the two dice differ."""
_AFTER_SEVEN = (0,) * (SIZE - ROLLS)
_POINT_INDEX = {number: index for index, number in enumerate(POINTS)}
_TOTAL_INDEX = {number: index for index, number in enumerate(CRAPLESS_POINTS)}


def advance(board: Board, outcome: int, points: tuple[int, ...]) -> tuple[Board, bool]:
    """Return the board after an outcome, and True if it was a seven-out (R3, R4).

    `points` are the totals that set a point on a come-out roll.
    """
    point, total = board[POINT], SUMS[outcome]
    if total == 7:
        if point:
            return OPENING, True
        return (0, 1, min(board[WINS] + 1, _WINS_MAX), *board[POINTS_MADE], *_AFTER_SEVEN), False
    after = list(board)
    after[HAND_STARTED] = 1
    if point == total:
        after[POINT] = 0
        _increment(after, WINS)
        if total in _POINT_INDEX:
            _increment(after, POINTS_MADE.start + _POINT_INDEX[total])
    elif not point:
        if total in points:
            after[POINT] = total
        elif total == 11:
            _increment(after, WINS)
    _increment(after, ROLLS)
    _increment(after, TIMES_ROLLED.start + _TOTAL_INDEX[total])
    after[DOUBLES] |= _DOUBLE_BITS[outcome]
    return tuple(after), False


def _increment(board: list[int], index: int) -> None:
    if board[index] < _COUNTER_MAX[index]:
        board[index] += 1


def times_made(board: Board, number: int) -> int:
    """Return how often `number` was made as the point in this hand."""
    return board[POINTS_MADE][_POINT_INDEX[number]] if number in _POINT_INDEX else 0


def different_points(board: Board) -> int:
    """Return how many different points were made in this hand."""
    return sum(map(bool, board[POINTS_MADE]))


def times_rolled(board: Board, number: int) -> int:
    """Return how often `number` was rolled since the last seven."""
    return board[TIMES_ROLLED][_TOTAL_INDEX[number]]


def all_rolled(board: Board, numbers: tuple[int, ...]) -> bool:
    """Return True if each of `numbers` was rolled since the last seven."""
    return all(times_rolled(board, number) for number in numbers)


def different_doubles(board: Board) -> int:
    """Return how many different doubles were rolled since the last seven."""
    return board[DOUBLES].bit_count()


def board_caps(key: BetKey) -> Board:
    """Return the highest value of each counter in the game state that matters to the bet `key`.

    The game state (a `Board`) holds the point and counters of earlier rolls. The cap is 0 for a
    counter that the bet ignores. If two states are equal after `project_board` clamps them to these
    caps, the bet has the same result in both, whatever is rolled next.
    """
    caps = [0] * SIZE
    caps[POINT] = max(CRAPLESS_POINTS)
    match key.kind:
        case CrapsBet.FIRE:
            caps[POINTS_MADE] = [1] * len(POINTS)
        case CrapsBet.REPLAY:
            caps[POINTS_MADE] = [REPLAY_TIMES] * len(POINTS)
        case CrapsBet.RIDE_LINE:
            caps[WINS] = _WINS_MAX
        case CrapsBet.HOT_ROLLER:
            caps[POINT] = 0
            caps[ROLLS] = _ROLLS_MAX
        case CrapsBet.DOUBLES:
            caps[POINT] = 0
            caps[DOUBLES] = 2**SIDES - 1
        case CrapsBet.REPEAT:
            caps[POINT] = 0
            caps[TIMES_ROLLED.start + _TOTAL_INDEX[key.number]] = REPEAT_TIMES[key.number]
        case CrapsBet.SMALL | CrapsBet.TALL | CrapsBet.ALL:
            caps[POINT] = 0
            for number in (*SMALL_NUMBERS, *TALL_NUMBERS):
                if key.kind == CrapsBet.ALL or (number < 7) == (key.kind == CrapsBet.SMALL):
                    caps[TIMES_ROLLED.start + _TOTAL_INDEX[number]] = 1
        case _:
            pass
    return tuple(caps)


def project_board(board: Board, caps: Board) -> Board:
    """Clamp each entry of `board` to its cap in `caps`, which `board_caps` returns for a bet.

    Boards that differ only above the caps, where it does not matter to the bet, become equal.
    """
    return tuple(map(min, board, caps, strict=False))


SIDE_BET_CAPS = {key: caps for key in ALL_KEYS if any((caps := board_caps(key))[POINT + 1 :])}
"""The `board_caps` of each bet that depends on more than the point."""
_SIDE_BETS = frozenset(SIDE_BET_CAPS)


def relevant_board(board: Board, bets: Bets) -> Board:
    """Return `board` with only what matters to changing and settling a seat's `bets`."""
    if _SIDE_BETS.isdisjoint(bets):
        return _betting_board(board[POINT], board[HAND_STARTED], board[ROLLS] > 0)
    return project_board(board, _relevant_caps(_SIDE_BETS.intersection(bets)))


@lru_cache(None)
def _betting_board(point: int, hand_started: int, has_rolls: bool) -> Board:
    """Return a board with only the entries that decide which bets can be made or taken down."""
    board = [*OPENING]
    board[POINT], board[HAND_STARTED], board[ROLLS] = point, hand_started, int(has_rolls)
    return tuple(board)


@lru_cache(maxsize=1_024)
def _relevant_caps(side_bets: frozenset[BetKey]) -> Board:
    caps = [SIDE_BET_CAPS[key] for key in sorted(side_bets)]
    return tuple(map(max, _betting_board(HIGHEST[POINT], 1, has_rolls=True), *caps, strict=True))
