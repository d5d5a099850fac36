"""Who would win a match on each total of the next roll, and how those behind could still win.

A total that ends the match decides every bet (R33), so nothing is left to cash out.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import chain
from typing import NamedTuple, TypeAlias

import msgspec

from node.game.felt import nearest_amount
from node.game.params import BASIS, CHIPS_MAX
from node.game.registry import presentation_of
from node.game.rules import Bet, BetKey, Board, GameRules
from node.views.table import BetView, PlayerView, TableView

TOTALS = tuple(range(2, 13))
"""The totals of a match's two dice."""
WINNERS_NAMED = 3
BETS_CACHED = 4_096
"""More than the different bets, by kind, number and stake, that a standard last hand allows."""


_Gains: TypeAlias = tuple[int, ...]
"""What a bet wins on each total from 2 to 12. A loss is negative."""


class Ending(msgspec.Struct, frozen=True):
    """The `winner_count` players who share first place with `net` chips if `total` ends the match.

    `winners` has up to three of their names. It is empty if nobody would have a rank.
    `is_out_of_reach` is true if no change of the others' bets could give them `net` on this roll.
    """

    total: int
    winners: tuple[str, ...]
    winner_count: int
    net: int
    is_out_of_reach: bool = False


class BetToWin(msgspec.Struct, frozen=True):
    """Adding `amount` chips to the bet `name` makes a player the only winner if `total` is next."""

    name: str
    amount: int
    total: int


class _OpenBet(NamedTuple):
    """A bet that can be made now, with the `stakes` that the rules allow on it.

    `profits` is what `stakes.step` chips win on each total, before the rake.
    """

    key: BetKey
    name: str
    stakes: range
    profits: _Gains

    def won(self, stake: int, total: int, rake_bp: int) -> int:
        """Return what `stake` chips win on `total`, which must not lose them."""
        profit = stake // self.stakes.step * self.profits[TOTALS.index(total)]
        return profit - profit * rake_bp // BASIS

    def least_to_add(self, stake: int, total: int, gap: int, rake_bp: int) -> int:
        """Return the fewest chips on top of `stake` that win over `gap` more on `total`, or 0."""
        target = self.won(stake, total, rake_bp) + max(0, gap)
        if self.won(self.stakes[-1], total, rake_bp) <= target:
            return 0
        index = bisect_right(self.stakes, target, key=lambda n: self.won(n, total, rake_bp))
        return self.stakes[index] - stake


class Finale:
    """The ranking of all players after each total of the next roll."""

    def __init__(
        self,
        rules: GameRules,
        players: Sequence[PlayerView],
        largest_bets: Sequence[BetView],
        gains: Mapping[BetView, _Gains],
        contracts: Container[BetView],
    ) -> None:
        """Rank `players`, given the `gains` of their bets and of the largest that are open.

        `contracts` are the bets that cannot be taken down.
        """
        self._rules, self._players, self._largest_bets = rules, players, largest_bets
        self._gains, self._contracts = gains, contracts
        self._bets: list[tuple[BetView, ...]] = []
        for player in players:  # As `bets_in_play`, but in linear time for all players.
            earlier = self._bets[player.replaces[0]] if player.replaces else ()
            self._bets.append(player.bets + earlier)
        rows = map(
            _nets,
            players,
            (list(map(gains.__getitem__, bets)) for bets in self._bets),
            strict=False,
        )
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
        is_safe = len(slots) == 1 and not self._can_be_caught(slots[0], best, total)
        return Ending(total, tuple(names[:WINNERS_NAMED]), len(names), best, is_safe)

    def _can_be_caught(self, winner: int, net: int, total: int) -> bool:
        """Return True if another player could reach `net` on `total` by changing their bets.

        Each is assumed to afford the largest bets, and to remove every losing bet that they may.
        """

        def won(bets: Iterable[BetView]) -> int:
            results = ((bet, self._gains[bet][TOTALS.index(total)]) for bet in bets)
            return sum(chips for bet, chips in results if chips > 0 or bet in self._contracts)

        open_kinds, reach = [bet.kind for bet in self._largest_bets], won(self._largest_bets)
        return any(
            player.net + won(bet for bet in bets if bet.kind not in open_kinds) + reach >= net
            for slot, (player, bets) in enumerate(zip(self._players, self._bets, strict=True))
            if slot != winner and not (player.removed or player.is_table)
        )

    def places(self, slot: int) -> tuple[int, ...]:
        """Return a player's place after each total from 2 to 12, or 0 where they have none."""
        return tuple(self._place(slot, total) for total in TOTALS)

    def _place(self, slot: int, total: int) -> int:
        net, ascending = self._nets[total][slot], self._ascending[total]
        return 0 if net is None else 1 + len(ascending) - bisect_right(ascending, net)

    def is_first(self, slot: int, totals: Iterable[int]) -> bool:
        """Return True if a player would be first on any of `totals`, alone or with others."""
        return any(self._place(slot, total) == 1 for total in totals)

    def _wins_alone(self, slot: int, total: int) -> bool:
        net = self._nets[total][slot]
        return self._place(slot, total) == 1 and self._ascending[total][-2:-1] != [net]

    def bet_to_win(self, view: TableView, slot: int) -> BetToWin | None:
        """Return the smallest bet that the table accepts and that can win a player the match.

        A bet that breaks a tie comes first, because one on the other total would give up that tie.
        Of two equal amounts, the one on the 7 is chosen, or else the one that pays more. There is
        none for a player who has no seat, has no rival, or would win alone on a total that ends the
        match. `view` is the one from which this finale was made.
        """
        totals, player = view.match.ending_totals if view.match else (), self._players[slot]
        if not player.seated or player.removed or any(self._wins_alone(slot, n) for n in totals):
            return None
        found = []
        for total, bet in _winning_bets(self._rules, view.board, totals):
            if not self._ascending[total]:
                continue
            net = self._nets[total][slot]
            gap = self._ascending[total][-1] - (player.net if net is None else net)
            stake = sum(each.stake for each in player.bets if (each.kind, each.number) == bet.key)
            amount = bet.least_to_add(stake, total, gap, view.rake_bp)
            if amount and self._has_room(view, player, bet.key, stake, amount):
                is_behind, won = self._place(slot, total) != 1, bet.won(amount, total, 0)
                found.append((is_behind, amount, total != 7, -won, bet.name, total))
        if not found:
            return None
        _, amount, _, _, name, total = min(found)
        return BetToWin(name, amount, total)

    def _has_room(
        self, view: TableView, player: PlayerView, key: BetKey, stake: int, amount: int
    ) -> bool:
        """Return True if the seat, the stack and the bank (R29) allow `amount` more."""
        prize = self._rules.prize(key, stake + amount) - self._rules.prize(key, stake)
        return (
            (stake > 0 or len(player.bets) < view.bets_per_seat)
            and amount <= player.stack
            and prize <= view.bank_spare
            and prize - amount <= max(0, view.bank_share - player.reserved)
        )


@lru_cache(maxsize=1)  # A state's table part and its seats share one.
def _latest_finale(
    rules: GameRules, board: Board, rake_bp: int, players: tuple[PlayerView, ...]
) -> Finale | None:
    bets = dict.fromkeys(chain.from_iterable(player.bets for player in players))
    if len(bets) > BETS_CACHED:
        return None  # Every tap would make the node value all of them again, which takes seconds.
    largest_bets, gains = tuple(_largest_bets(rules, board)), {}
    for bet in (*bets, *largest_bets):
        visible = rules.visible_board(board, (BetKey(bet.kind, bet.number),))
        gains[bet] = _gains(rules, visible, rake_bp, bet)
    contracts = {bet for bet in bets if rules.is_contract(board, BetKey(bet.kind, bet.number))}
    return Finale(rules, players, largest_bets, gains, contracts)


def _largest_bets(rules: GameRules, board: Board) -> Iterator[BetView]:
    """Yield each bet that is open, at its maximum."""
    for key in rules.bet_keys:
        if stake := nearest_amount(rules, board, {}, key, CHIPS_MAX):
            yield BetView(kind=key.kind, number=key.number, name="", stake=stake)


@lru_cache(maxsize=16)  # The board stays the same throughout a finale.
def _winning_bets(
    rules: GameRules, board: Board, totals: tuple[int, ...]
) -> tuple[tuple[int, _OpenBet], ...]:
    """Return each of `totals` with each open bet that wins on it."""
    bets = [_open_bet(rules, board, largest) for largest in _largest_bets(rules, board)]
    return tuple((n, bet) for n in totals for bet in bets if bet.profits[TOTALS.index(n)] > 0)


def _open_bet(rules: GameRules, board: Board, largest: BetView) -> _OpenBet:
    key = BetKey(largest.kind, largest.number)
    step = rules.exposure(board, key, 0).unit
    stakes = range(step, largest.stake + 1, step)
    least = bisect_left(stakes, True, key=lambda n: not rules.check_bet(board, {}, key, n))
    gains = _gains(rules, rules.visible_board(board, (key,)), 0, largest)
    profits = tuple(chips * step // largest.stake for chips in gains)
    return _OpenBet(key, rules.bet_name(key), stakes[least:], profits)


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
    nets = tuple(map(sum, zip((player.net,) * len(TOTALS), *gains, strict=True)))
    if player.is_ranked:
        return nets
    return tuple(net if any(each[n] for each in gains) else None for n, net in enumerate(nets))


@lru_cache(maxsize=BETS_CACHED)
def _gains(rules: GameRules, board: Board, rake_bp: int, shown: BetView) -> _Gains:
    bets = {BetKey(shown.kind, shown.number): Bet(shown.stake, 0)}
    outlook = presentation_of(rules.name).outlook(rules, board, bets, rake_bp)
    return tuple(net.worst for net in outlook.values())
