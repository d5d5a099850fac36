"""Sets of a session's seats, so that no operation has to search all seats.

A phone can repeat an operation at no cost, and a table can have thousands of seats. The sets are
derived from the seats, and are no part of the replicated state.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import TypeAlias

import msgspec
from msgspec.structs import replace

from node.game.seat import Seat

NOBODY = -1
SeatSet: TypeAlias = int
"""A bit set, in which bit i stands for seat i."""


def first_from(seats: SeatSet, start: int) -> int:
    """Return the first of `seats` clockwise from seat `start`, inclusive, or NOBODY if empty."""
    later = seats >> start
    return start + _lowest(later) if later else _lowest(seats)


def without(seats: SeatSet, index: int) -> SeatSet:
    """Return `seats` without seat `index`, which may be NOBODY."""
    is_member = index != NOBODY and seats >> index & 1
    return seats ^ (1 << index) if is_member else seats


def ascending(seats: SeatSet) -> Iterator[int]:
    """Yield the index of each of `seats`, lowest first."""
    while seats:
        yield (index := _lowest(seats))
        seats ^= 1 << index


def _lowest(seats: SeatSet) -> int:
    return (seats & -seats).bit_length() - 1


class SeatSets(msgspec.Struct, gc=False):
    """The seats of one session, grouped by the properties that its rules ask about."""

    taken: SeatSet = 0
    seated: SeatSet = 0
    """The taken seats whose players have not left. All further sets are subsets of this one."""
    sitting_out: SeatSet = 0
    ready: SeatSet = 0
    stays_ready: SeatSet = 0
    with_bets: SeatSet = 0
    eligible: SeatSet = 0
    """The seats whose bets allow them to roll (R2)."""
    by_last_ms: dict[int, SeatSet] = {}
    """The seats by the block time of their last activity. No set is empty."""
    times_ms: list[int] = []
    """The keys of `by_last_ms`, in ascending order."""

    @property
    def active(self) -> SeatSet:
        """The seated players who are not sitting out."""
        return self.seated & ~self.sitting_out

    def copy(self) -> SeatSets:
        """Return an independent copy."""
        return replace(self, by_last_ms=self.by_last_ms.copy(), times_ms=self.times_ms.copy())

    def last_active(self, start_ms: int, end_ms: int) -> SeatSet:
        """Return the seats whose last activity was from `start_ms` until before `end_ms`."""
        times_ms, seats = self.times_ms, 0
        for time_ms in times_ms[bisect_left(times_ms, start_ms) : bisect_left(times_ms, end_ms)]:
            seats |= self.by_last_ms[time_ms]
        return seats

    def newest_activity_ms(self, seats: SeatSet, *, within_ms: int) -> int | None:
        """Return the time at which one of `seats` last acted.

        The result is None unless that is less than `within_ms` before anybody's last activity.
        """
        for time_ms in reversed(self.times_ms):
            if time_ms <= self.times_ms[-1] - within_ms:
                break
            if self.by_last_ms[time_ms] & seats:
                return time_ms
        return None

    def remove(self, index: int, last_ms: int) -> None:
        """Remove a seat from all sets. `last_ms` is its last activity when it was added."""
        others = ~(1 << index)
        self.taken &= others
        self.seated &= others
        self.sitting_out &= others
        self.ready &= others
        self.stays_ready &= others
        self.with_bets &= others
        self.eligible &= others
        if remaining := self.by_last_ms.get(last_ms, 0) & others:
            self.by_last_ms[last_ms] = remaining
        elif self.by_last_ms.pop(last_ms, 0):
            del self.times_ms[bisect_left(self.times_ms, last_ms)]

    def add(self, index: int, seat: Seat, *, is_eligible: bool) -> None:
        """Add a seat that is in no set to those that it belongs to."""
        bit = 1 << index
        self.taken |= bit
        if seat.riding:
            return
        self.seated |= bit
        if seat.sitting_out:
            self.sitting_out |= bit
        if seat.ready:
            self.ready |= bit
        if seat.stays_ready:
            self.stays_ready |= bit
        if seat.bets:
            self.with_bets |= bit
        if is_eligible:
            self.eligible |= bit
        if seat.last_ms not in self.by_last_ms:
            insort(self.times_ms, seat.last_ms)
        self.by_last_ms[seat.last_ms] = self.by_last_ms.get(seat.last_ms, 0) | bit
