"""Find the periods in which a roll waited for a player, in a running node or during a replay."""

from collections.abc import Iterator
from typing import Annotated, TypeAlias

import msgspec

from node.game.seat_sets import ascending, without
from node.game.session import GameSession, Phase
from node.recording.entries import WallMs
from node.replica.state import ChainState

WAIT_MS_MIN = 10_000
"""A shorter wait for a player is normal play."""
WAITS_MAX = 50
"""A report keeps this many waits, which are the longest."""
AWAITED_MAX = 3
"""If a roll waits for more players than this, none of them is holding it up."""
SAMPLE_MS = 1_000
"""The least time between two looks at the sessions, of which a table can have a thousand."""

_Key: TypeAlias = tuple[int, int, int]
"""A session's serial number, the number of its next roll, and the slot of an awaited player."""


class PlayerWait(msgspec.Struct, array_like=True):
    """A period in which roll `roll` of the session `serial` waited for the player in `slot`."""

    serial: int
    roll: Annotated[int, msgspec.Meta(ge=1)]
    slot: Annotated[int, msgspec.Meta(ge=0)]
    since_ms: WallMs
    until_ms: WallMs

    @property
    def length_ms(self) -> int:
        """The duration of the wait."""
        return self.until_ms - self.since_ms


class WaitObserver:
    """Samples whom the final state waits for, and adds the long waits to `waits`."""

    def __init__(self, waits: list[PlayerWait]) -> None:
        self._waits = waits
        self._open: dict[_Key, PlayerWait] = {}
        self._state: ChainState | None = None
        self._state_ms = self._sampled_ms = 0

    def observe(self, final: ChainState, wall_ms: int) -> None:
        """Take note of the final state after an input."""
        if self._state is not None and wall_ms >= self._sampled_ms + SAMPLE_MS:
            self._sampled_ms = wall_ms
            self._sample(self._state, wall_ms)  # That state has lasted until now.
        if final is not self._state:
            self._state, self._state_ms = final, wall_ms

    def _sample(self, state: ChainState, wall_ms: int) -> None:
        self._open = {
            key: self._open.get(key) or PlayerWait(*key, self._state_ms, self._state_ms)
            for key in _awaited(state)
        }
        for wait in self._open.values():
            was_short, wait.until_ms = wait.length_ms < WAIT_MS_MIN, wall_ms
            if was_short and wait.length_ms >= WAIT_MS_MIN:
                if len(self._waits) == WAITS_MAX:
                    self._waits.remove(min(self._waits, key=lambda each: each.length_ms))
                self._waits.append(wait)


def _awaited(state: ChainState) -> Iterator[_Key]:
    if state.game.pause.is_paused or state.membership.has_ended:
        return
    for session in state.game.sessions:
        if session is not None and session.phase == Phase.BETTING:
            for seat in _awaited_seats(session):
                yield session.serial, session.rolls + 1, session.player_at(seat)


def _awaited_seats(session: GameSession) -> Iterator[int]:
    """Yield the seats that are still betting, or else the shooter's, which only has to roll."""
    sets = session.sets
    if session.is_quick or session.awaits_arrivals() or not sets.seated:
        return
    shooter, betting = session.shooter_seat(), sets.active & ~sets.ready & ~sets.stays_ready
    if not without(betting, shooter):
        yield shooter
    elif betting.bit_count() <= AWAITED_MAX:
        yield from ascending(betting)
