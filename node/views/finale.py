"""Who would win a match on each total of the next roll, and in which place each player would be.

After a total that ends the match, open bets count at their cash-out value (PROTOCOL 16.1). After
any other, they count at face value, as in every rank during play. A bet that depends on the dice
that make a total, which the standard match does not offer, counts with its worst result.
"""

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

import msgspec

from node.game.cash_out import settle_seat, value_after
from node.game.registry import SUMS, TOTALS, deciding_totals
from node.game.rules import Bet, BetKey, Board, GameRules
from node.views.table import BetView, PlayerView, TableView

WINNERS_NAMED = 3
BETS_CACHED = 4_096
"""More than the different bets, by kind, number and stake, that a standard last hand allows."""


class _Gains(NamedTuple):
    """What a bet gains over its face value on each total, and which totals settle or revalue it."""

    chips: tuple[int, ...]
    totals: tuple[int, ...]


class Ending(msgspec.Struct, frozen=True):
    """The `winner_count` players who share first place with `net` chips if `total` ends the match.

    `winners` has up to three of their names. It is empty if nobody would have a rank.
    """

    total: int
    winners: tuple[str, ...]
    winner_count: int
    net: int


class Finale:
    """The ranking of all players after each total of the next roll."""

    def __init__(self, players: Sequence[PlayerView], gains: Mapping[BetView, _Gains]) -> None:
        """Rank `players`, given the `gains` of all their bets."""
        seats: list[list[_Gains]] = []
        for player in players:  # The contract bets of a restored seat stay at its earlier slot.
            earlier = seats[player.replaces[0]] if player.replaces else []
            seats.append([gains[bet] for bet in player.bets] + earlier)
        self._players = players
        rows = map(_nets, players, seats)
        self._nets = dict(zip(TOTALS, zip(*rows, strict=True), strict=True))  # By total and slot.
        self._ascending = {
            total: sorted(net for net in nets if net is not None)
            for total, nets in self._nets.items()
        }

    def ending(self, total: int) -> Ending:
        """Return who wins if `total` ends the match."""
        best = max(self._ascending[total], default=0)
        slots = [slot for slot, net in enumerate(self._nets[total]) if net == best]
        names = sorted(self._players[slot].name for slot in slots)
        return Ending(total, tuple(names[:WINNERS_NAMED]), len(names), best)

    def places(self, slot: int) -> tuple[int, ...]:
        """Return a player's place after each total from 2 to 12, or 0 where they have none."""
        return tuple(self._place(slot, total) for total in TOTALS)

    def _place(self, slot: int, total: int) -> int:
        net, ascending = self._nets[total][slot], self._ascending[total]
        return 0 if net is None else 1 + len(ascending) - bisect_right(ascending, net)


@lru_cache(maxsize=1)  # A state's table part and its seats share one.
def _latest_finale(
    rules: GameRules, board: Board, rake_bp: int, players: tuple[PlayerView, ...]
) -> Finale | None:
    bets = dict.fromkeys(chain.from_iterable(player.bets for player in players))
    if len(bets) > BETS_CACHED:
        return None  # Every tap would make the node value all of them again, which takes seconds.
    gains = {}
    for bet in bets:
        visible = rules.visible_board(board, (BetKey(bet.kind, bet.number),))
        gains[bet] = _gains(rules, visible, rake_bp, bet, deciding_totals(board))
    return Finale(players, gains)


def finale_of(rules: GameRules, view: TableView) -> Finale | None:
    """Return the rankings after the next roll, or None unless that roll can end a match.

    The result is also None while more than `BETS_CACHED` different bets are up.
    """
    if not (view.match and view.match.ending_totals):
        return None
    return _latest_finale(rules, view.board, view.rake_bp, view.players)


def _nets(player: PlayerView, gains: Sequence[_Gains]) -> tuple[int | None, ...]:
    """Return a player's net winnings after each total, or None where they would have no rank."""
    if player.removed:
        return (None,) * len(TOTALS)
    terms = [(player.net,) * len(TOTALS), *(each.chips for each in gains)]
    nets = tuple(map(sum, zip(*terms, strict=True)))
    if player.is_ranked:
        return nets
    ranked = {total for each in gains for total in each.totals}
    return tuple(net if total in ranked else None for total, net in zip(TOTALS, nets, strict=True))


@lru_cache(maxsize=BETS_CACHED)
def _gains(
    rules: GameRules, board: Board, rake_bp: int, shown: BetView, ending_totals: tuple[int, ...]
) -> _Gains:
    bet = Bet(shown.stake, 0, shown.working, shown.vig)
    bets = {BetKey(shown.kind, shown.number): bet}
    gains: dict[int, int] = {}
    for outcome, total in enumerate(SUMS):
        if total in ending_totals:
            value = value_after(rules, rake_bp, board, bets, outcome)
        else:
            paid, remaining = settle_seat(rules, rake_bp, board, bets, outcome)
            value = paid + sum(each.chips for each in remaining.values())
        gain = value - bet.chips
        gains[total] = min(gain, gains.get(total, gain))
    settling = {total for outcome, total in enumerate(SUMS) if rules.settle(board, bets, outcome)}
    totals = tuple(total for total in TOTALS if gains[total] or total in settling)
    return _Gains(tuple(gains[total] for total in TOTALS), totals)
