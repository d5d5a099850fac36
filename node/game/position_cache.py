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
from node.game.rules import Bet, Bets, Board, GameRules, Refusal, Settlement, intern_key
from node.game.seat import Position
from node.game.stakes import (
    SeatSettlement,
    StakeChange,
    decrease_stake,
    increase_stake,
    settle_seat,
)

CACHE_SIZE_MAX: Final = 1 << 14
"""The most items in a `PositionCache`. A full cache takes a few MiB.

An item is a cached set of bets (a `Position`), a bet in such a set, a cached result, or the key of
a result that has been requested only once so far.
"""
MISSES_BEFORE_RESET: Final = 1 << 18
"""The number of misses after which a full cache is cleared."""
CACHES_MAX: Final = 8
"""The most `PositionCache` objects that a process keeps, one for each pair of rules and rake.

It is small, because a process runs only a few tables.
"""


class PositionCache:
    """Caches the results of `node.game.stakes` for one set of rules and one rake."""

    def __init__(self, rules: GameRules, rake_bp: int) -> None:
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
        """Return the effect of raising, reducing or taking down one of `bets`, or a `Refusal`.

        `position` is the shared object that stands for `bets` in cache keys. If it is None, the
        result is computed without the cache. The exception is empty `bets`, for which the cache has
        its own `Position`.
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
            change = increase_stake(self.rules, bets, board, key, operation.amount)
        else:
            change = decrease_stake(self.rules, bets, board, key, amount)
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

    def cached_settlements(
        self, board: Board, outcome: int
    ) -> dict[Position | None, SeatSettlement]:
        """Return the cached payouts for this game state and dice outcome, by a seat's set of bets.

        Callers use the key None for a seat whose set of bets has no cache entry. The result never
        contains that key, so such a lookup always misses.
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
        """Compute, cache and return how one roll settles a seat's set of bets, `position`.

        `rows` holds the result of each bet. The cache key is the bets, the game state `board` and
        the roll's `outcome`. Returns None and caches nothing the first time that a key is
        requested, and while the cache is full.
        """
        cache_key = (position, self._board_key(board), outcome)
        if not self._should_cache(cache_key):
            return None
        bets = dict(position.bets)
        settlement = settle_seat(self.rules, self._rake_bp, bets, rows, 0)
        settlement = msgspec.structs.replace(settlement, moves=rows, after=self._intern(bets))
        self._size += 1 + len(rows)
        self.cached_settlements(board, outcome)[position] = settlement
        return settlement

    def _intern(self, bets: Bets) -> Position | None:
        """Return the one cached `Position` that all seats with these bets share.

        Return None if a bet's outcome depends on earlier rolls, because that is not cached.
        """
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
        """Note a lookup of `cache_key`, and return True if its value should now be cached.

        A value is cached only on its second lookup, and only if the cache has room. A full cache is
        emptied after `MISSES_BEFORE_RESET` further calls.
        """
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


@lru_cache(maxsize=CACHES_MAX)
def position_cache_for(rules: GameRules, rake_bp: int) -> PositionCache:
    """Return the process-wide `PositionCache` for these rules and this rake."""
    return PositionCache(rules, rake_bp)
