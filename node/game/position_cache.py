"""Cache of stake changes and roll settlements, keyed by a seat's set of bets.

A `Position` is a seat's bets without their ids. The result of a stake change or a roll depends only
on the rules, the position and `GameRules.board_key`. Players who bet alike, or who repeat their
bets, therefore share cached results. Positions are interned, so a lookup compares identities
instead of bets.

Storing a result costs more than computing it, so a result is cached only when it is requested a
second time. After an uncached step, a seat has no position until it has no bets again, and its
results are computed bet by bet. A player who never repeats a pattern thus pays almost nothing for
the cache.

The cache is bounded. When full, it accepts no new entries until `MISSES_BEFORE_RESET` misses, and
is then cleared. A position that a seat still holds stays valid, but is no longer shared.
"""

from collections.abc import Hashable, Sequence
from functools import lru_cache
from typing import Final

import msgspec

from node.game.operations import PlaceBet, StakeOperation, TakeDown
from node.game.params import BASIS, CHIPS_MAX
from node.game.receipts import DONE, Receipt, ReceiptCode
from node.game.rules import Bet, BetKey, Bets, Board, GameRules, Refusal, Settlement, intern_key

CACHE_SIZE_MAX: Final = 1 << 14
"""Capacity, counting bets in positions, results and requests seen once; a few MiB."""
MISSES_BEFORE_RESET: Final = 1 << 18
"""The number of misses after which a full cache is cleared."""
CACHES_MAX: Final = 8
"""The number of (rules, rake) pairs with a cache. A process runs only a few tables."""


class Position:
    """An interned set of bets with all ids set to 0, compared by identity.

    It never contains `history_dependent_bets`.
    """

    __slots__ = ("bets",)

    def __init__(self, bets: Bets) -> None:
        """Create a cacheable set of one seat's bets. `bets` must not be modified afterwards."""
        self.bets = bets


class StakeChange(msgspec.Struct, frozen=True, gc=False):
    """The effect of adding chips to a bet or removing them: the new stake, and the deltas."""

    key: BetKey
    stake: int
    vig: int
    chips: int
    """Chips moved from the rack to the layout, including vig; negative for a refund."""
    prize: int
    """The change in the seat's maximum possible winnings."""
    bets: int
    """The change in the seat's number of bets."""
    removed: tuple[BetKey, ...] = ()
    """The bets removed: `key` if it is taken down completely, and its dependents."""
    receipt: Receipt = DONE
    after: Position | None = None

    def apply(self, bets: dict[BetKey, Bet], now: int) -> None:
        """Apply the change to `bets` in place. A new bet gets the ordinal `now` as its id."""
        if self.removed:
            for key in self.removed:
                del bets[key]
        elif self.bets:
            bets[self.key] = Bet(self.stake, now, 0, self.vig)
        else:
            existing = bets[self.key]
            bets[self.key] = Bet(self.stake, existing.id, existing.working, self.vig)


class SeatSettlement(msgspec.Struct, frozen=True, gc=False):
    """The result of one roll for all bets of a seat, per bet and as totals."""

    rows: Sequence[Settlement]
    collected: int
    """Chips moved from the layout to the bank: lost stakes and vig."""
    stakes: int
    """Chips moved from the layout to the rack; negative if a win pays the bet's next vig."""
    won: int
    """Chips moved from the bank to the rack, after the rake."""
    vig: int
    rake: int
    chips: int
    """The change in the seat's chips on the layout, computed from its bets."""
    prizes: int
    """The change in the seat's maximum possible winnings."""
    bets: int
    """The change in the seat's number of bets."""
    moves: Sequence[Settlement] = ()
    """Settlements that the caller must still apply to the seat's bets with `apply_settlement`."""
    after: Position | None = None


class PositionCache:
    """Computes and caches stake changes and settlements for one set of rules and one rake."""

    def __init__(self, rules: GameRules, rake_bp: int) -> None:
        """Create an empty cache."""
        self.rules = rules
        self._rake_bp = rake_bp
        self._board_key = rules.board_key
        self._empty = Position({})
        self._positions: dict[Hashable, Position] = {}
        self._stake_changes: dict[Hashable, StakeChange] = {}
        self._settlements: dict[Hashable, dict[Position | None, SeatSettlement]] = {}
        self._requested_once: dict[Hashable, None] = {}
        self._size = self._misses = 0

    def stake_change(
        self, bets: Bets, position: Position | None, board: Board, operation: StakeOperation
    ) -> StakeChange | Refusal:
        """Return the effect of a stake operation on `bets`, or a `Refusal`.

        `position` is the interned position of `bets`, or None if it is unknown.
        """
        if position is None and not bets:
            position = self._empty
        amount = None if type(operation) is TakeDown else operation.amount
        board_key = self._board_key(board)
        cache_key = (position, board_key, type(operation), operation.kind, operation.number, amount)
        cached = self._stake_changes.get(cache_key)
        if cached is not None:
            return cached
        key = intern_key(operation.kind, operation.number)
        if type(operation) is PlaceBet:
            change = self._increase(bets, board, key, operation.amount)
        else:
            change = self._decrease(bets, board, key, amount)
        if position is None or type(change) is Refusal or key in self.rules.history_dependent_bets:
            return change
        if self._should_cache(cache_key):
            after = dict(position.bets)
            change.apply(after, 0)
            change = self._stake_changes[cache_key] = msgspec.structs.replace(
                change, after=self._intern(after)
            )
            self._size += 1
        return change

    def _increase(
        self, bets: Bets, board: Board, key: BetKey, amount: int
    ) -> StakeChange | Refusal:
        """Compute the effect of adding `amount` chips to a bet."""
        if not 0 < amount <= CHIPS_MAX:
            return Refusal(ReceiptCode.INVALID_AMOUNT, (max(amount, 0), CHIPS_MAX))
        rules, existing = self.rules, bets.get(key)
        if refusal := rules.check_bet(board, bets, key, amount):
            return refusal
        if existing is not None:
            return self._set_stake(key, existing, existing.stake + amount)
        vig = rules.vig(key, amount)
        return StakeChange(key, amount, vig, amount + vig, rules.prize(key, amount), 1)

    def _decrease(
        self, bets: Bets, board: Board, key: BetKey, amount: int | None
    ) -> StakeChange | Refusal:
        """Compute the effect of taking `amount` chips off a bet, or all chips if it is None.

        Removing a whole bet also removes the bets that depend on it.
        """
        rules, existing = self.rules, bets.get(key)
        if existing is None:
            return Refusal(ReceiptCode.NO_BET)
        amount = existing.stake if amount is None else amount
        if not 0 < amount <= existing.stake:
            return Refusal(ReceiptCode.EXCEEDS_STAKE, (max(amount, 0), existing.stake))
        if refusal := rules.check_reduce(board, bets, key, amount):
            return refusal
        if amount < existing.stake:
            return self._set_stake(key, existing, existing.stake - amount)
        removed, chips, prize = (key, *rules.dependents(bets, key)), 0, 0
        for removed_key in removed:
            chips += bets[removed_key].stake + bets[removed_key].vig
            prize += rules.prize(removed_key, bets[removed_key].stake)
        return StakeChange(
            key, 0, 0, -chips, -prize, -len(removed), removed, _refund_receipt(chips)
        )

    def _set_stake(self, key: BetKey, existing: Bet, stake: int) -> StakeChange:
        """Compute the effect of changing the stake of a bet that stays on the layout."""
        vig, prize = self.rules.vig(key, stake), self.rules.prize
        chips = stake + vig - existing.stake - existing.vig
        receipt = DONE if stake > existing.stake else _refund_receipt(-chips)
        return StakeChange(
            key, stake, vig, chips, prize(key, stake) - prize(key, existing.stake), 0, (), receipt
        )

    def cached_settlements(
        self, board: Board, outcome: int
    ) -> dict[Position | None, SeatSettlement]:
        """Return the cached payouts of each set of bets for this game state and dice outcome.

        The key None is never present, so a seat without a position always misses.
        """
        cache_key = self._board_key(board), outcome
        by_position = self._settlements.get(cache_key)
        if by_position is None:
            self._size += 1
            by_position = self._settlements[cache_key] = {}
        return by_position

    def cache_settlement(
        self,
        position: Position,
        board: Board,
        outcome: int,
        rows: Sequence[Settlement],
    ) -> SeatSettlement | None:
        """Cache and return the payouts of a set of bets; None the first time they are requested.

        Also returns None while the cache is full.
        """
        cache_key = (position, self._board_key(board), outcome)
        if not self._should_cache(cache_key):
            return None
        bets = dict(position.bets)
        settlement = self.apply(bets, rows, 0)
        settlement = msgspec.structs.replace(settlement, moves=rows, after=self._intern(bets))
        self._size += 1 + len(rows)
        self.cached_settlements(board, outcome)[position] = settlement
        return settlement

    def apply(
        self, bets: dict[BetKey, Bet], rows: Sequence[Settlement], now: int
    ) -> SeatSettlement:
        """Apply settlements to `bets` in place and return the seat's totals.

        `now` is the ordinal given to bets that stay up or move. The exposure is not updated here,
        because a roll can change the exposure of every bet.
        """
        prize, rake_bp, count = self.rules.prize, self._rake_bp, len(bets)
        collected = stakes = won = vigs = rakes = chips = prizes = 0
        for row in rows:
            before, profit, vig, left = row.before, row.profit, row.vig, row.left
            bet = bets[before]
            chips_before, chips_left = bet.stake + bet.vig, left + row.left_vig
            after = row.returned + row.lost + vig + chips_left
            assert chips_before + profit == after, (
                f"{row} of {bet} turns {chips_before} chips into {after}"
            )
            collected += row.lost + vig
            stakes += row.returned - profit
            vigs += vig
            if profit:
                rake = rake_of(row, rake_bp) if rake_bp else 0
                won += profit - rake
                rakes += rake
            apply_settlement(bets, row, now)
            chips += chips_left - chips_before
            prizes -= prize(before, bet.stake)
            if left:
                merged_stake = bets[row.key].stake
                prizes += prize(row.key, merged_stake) - prize(row.key, merged_stake - left)
        bet_count_change = len(bets) - count
        return SeatSettlement(
            rows, collected, stakes, won, vigs, rakes, chips, prizes, bet_count_change
        )

    def _intern(self, bets: Bets) -> Position | None:
        """Return the shared `Position` for `bets`, or None if a bet depends on earlier rolls."""
        if not self.rules.history_dependent_bets.isdisjoint(bets):
            return None
        cache_key = tuple(
            (key, bets[key].stake, bets[key].working, bets[key].vig) for key in sorted(bets)
        )
        position = self._positions.get(cache_key) if cache_key else self._empty
        if position is None:
            self._size += 1 + len(cache_key)
            bets_without_ids = {
                key: Bet(stake, 0, working, vig) for key, stake, working, vig in cache_key
            }
            position = self._positions[cache_key] = Position(bets_without_ids)
        return position

    def _should_cache(self, cache_key: Hashable) -> bool:
        """Record a request, and return True if it was seen before and the cache has room."""
        if self._size >= CACHE_SIZE_MAX:
            self._misses += 1
            if self._misses < MISSES_BEFORE_RESET:
                return False
            self._positions, self._stake_changes, self._settlements, self._requested_once = (
                {},
                {},
                {},
                {},
            )
            self._size = self._misses = 0
        if cache_key in self._requested_once:
            del self._requested_once[cache_key]
            self._size -= 1
            return True
        self._requested_once[cache_key] = None
        self._size += 1
        return False


@lru_cache
def _refund_receipt(chips: int) -> Receipt:
    return Receipt(DONE.code, (chips,))


def apply_settlement(bets: dict[BetKey, Bet], row: Settlement, now: int) -> None:
    """Apply one settlement to `bets`: remove the bet, and put any remainder at its new key.

    If the seat already has a bet at that key, the two are merged.
    """
    bet = bets.pop(row.before)
    if not row.left:
        return
    key, stake, vig, bet_id = row.key, row.left, row.left_vig, now
    working = bet.working if key == row.before else 0
    existing = bets.get(key)
    if existing is not None:
        stake, vig = stake + existing.stake, vig + existing.vig
        bet_id, working = existing.id, existing.working
    bets[key] = Bet(stake, bet_id, working, vig)


def rake_of(row: Settlement, rake_bp: int) -> int:
    """Return the rake on a win. It is charged only on profit that is left after the vig."""
    return min(row.profit, row.returned) * rake_bp // BASIS


@lru_cache(maxsize=CACHES_MAX)
def position_cache_for(rules: GameRules, rake_bp: int) -> PositionCache:
    """Return the process-wide `PositionCache` for these rules and this rake."""
    return PositionCache(rules, rake_bp)
