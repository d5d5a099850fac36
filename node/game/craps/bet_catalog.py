"""The list of craps bets for the odds analyzer, and the board state that each depends on."""

from collections.abc import Iterator, Sequence
from functools import lru_cache

from node.game.craps import bet_names
from node.game.craps.bets import ALL_KEYS, CrapsBet, bet_key, has_traveled
from node.game.craps.board import (
    OPENING,
    POINT,
    POINTS_MADE,
    SIZE,
    TIMES_ROLLED,
    board_caps,
    project_board,
)
from node.game.craps.params import VersionedParams
from node.game.craps.vig import VIG_KINDS, exact_vig_unit, minimum_stake_for_vig
from node.game.rules import Bet, BetKey, Board, CatalogEntry, GameRules

_DUPLICATE_ODDS = (CrapsBet.COME_ODDS, CrapsBet.DONT_COME_ODDS, CrapsBet.PUT_ODDS)
"""Odds that get no catalog entry, because they pay the same as pass and don't pass odds."""
_NUMBERED_ODDS = {
    CrapsBet.PASS_ODDS: CrapsBet.COME_ODDS,
    CrapsBet.DONT_PASS_ODDS: CrapsBet.DONT_COME_ODDS,
}
_SYMMETRIC_KINDS = (CrapsBet.FIRE, CrapsBet.REPLAY, CrapsBet.ALL)
"""Bets for which two equally likely totals, such as 4 and 10, are interchangeable."""


def catalog_entries(rules: GameRules, params: VersionedParams) -> Iterator[CatalogEntry]:
    """Yield an odds table entry for each bet that the table offers, and for combination bets.

    If a player can turn a bet on or off, its entry describes the bet when it is on.
    """
    for key, kind in ALL_KEYS.items():
        if not params.allows(key) or has_traveled(key) or kind in _DUPLICATE_ODDS:
            continue
        for board, name in _starting_boards(params, key):
            bet = _minimum_bet(rules, params, board, key)
            pays = bet_names.pays_text(params, key, board[POINT])
            yield CatalogEntry(name, pays, bet_names.rule_text(key), board, ((key, bet),))
    for name, parts in bet_names.COMBINATIONS.items():
        if name != "hornhigh" and all(params.allows(key) for key in parts):
            bets = tuple((key, Bet(1, 0)) for key in parts)
            yield CatalogEntry(name, "per part", bet_names.split_text(parts), OPENING, bets)


def _minimum_bet(rules: GameRules, params: VersionedParams, board: Board, key: BetKey) -> Bet:
    stake = rules.exposure(board, key, 0).unit
    if key.kind in VIG_KINDS:
        unit = exact_vig_unit(key, stake)
        stake = -(-minimum_stake_for_vig(params, key, stake) // unit) * unit
    working = 1 if rules.check_working(board, {key: Bet(stake, 0)}, key, 1) is None else 0
    return Bet(stake, 0, working, rules.vig(key, stake))


def _starting_boards(params: VersionedParams, key: BetKey) -> Iterator[tuple[Board, str]]:
    """Yield (game state, name) for each entry that the bet `key` has in the catalog of bets.

    The game state is the one in which the bet is made. Most bets have one entry, made before the
    first roll. Pass and don't pass odds depend on the point, so they have one entry per point,
    named like the equivalent come or don't come odds.
    """
    numbered_kind = _NUMBERED_ODDS.get(ALL_KEYS[key])
    if numbered_kind is None:
        yield OPENING, bet_names.bet_name(key)
    else:
        for point in params.points:
            yield (point, 1, *OPENING[2:]), bet_names.bet_name(bet_key(numbered_kind, point))


def visible_board(board: Board, keys: Sequence[BetKey]) -> Board:
    """Return the game state reduced to the parts that the bets in `keys` depend on."""
    board = project_board(board, _combined_caps(tuple(keys)))
    kind = keys[0].kind if keys else 0
    if kind in _SYMMETRIC_KINDS and all(key.kind == kind for key in keys):
        return _fold_mirrored(board)
    return board


@lru_cache(maxsize=1_024)
def _combined_caps(keys: tuple[BetKey, ...]) -> Board:
    return tuple(map(max, *((0,) * SIZE, (0,) * SIZE), *map(board_caps, keys), strict=False))


def _fold_mirrored(board: Board) -> Board:
    """Return a canonical form of a game state, for bets that treat n and 14 - n alike.

    The totals n and 14 - n, such as 4 and 10, are equally likely. For such a bet, it therefore
    makes no difference if they swap their counts of points made or of times rolled. The result
    gives the larger count of each pair to the lower total.
    """
    point, made, roll_counts = board[POINT], list(board[POINTS_MADE]), list(board[TIMES_ROLLED])
    for low in range(len(made) // 2):
        high, number = len(made) - 1 - low, low + 4
        if made[low] < made[high]:
            made[low], made[high] = made[high], made[low]
            point = 14 - point if point in {number, 14 - number} else point
        elif made[low] == made[high] and point == 14 - number:
            point = number
    for low in range(len(roll_counts) // 2):
        high = len(roll_counts) - 1 - low
        if roll_counts[low] < roll_counts[high]:
            roll_counts[low], roll_counts[high] = roll_counts[high], roll_counts[low]
    folded = list(board)
    folded[POINT], folded[POINTS_MADE], folded[TIMES_ROLLED] = point, made, roll_counts
    return tuple(folded)
