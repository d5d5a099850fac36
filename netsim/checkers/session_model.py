"""The accounting checker's own record of a session (PROTOCOL 12.2)."""

from copy import copy
from dataclasses import dataclass, field, fields, replace

from node.game.params import GameParams

Key = tuple[int, int]
"""The kind and the number of a bet."""
PLAYERS_PER_SECOND = 100
SHORT_WINDOW_MS = 3_000
"""A shortened wait after which the shooter may request a roll (PROTOCOL 12.4).

The shooter normally waits `betting_min_ms` for players who are not ready. The shortened wait
applies if each of those players sits out or has chosen to stay ready for every roll. It starts at
the last operation of any of them, or at the start of betting if that is later.
"""
COUNTDOWN_MS, QUICK_ROLL_MS = 5_000, 3_000
"""Before a match's quick roll, the longest time to bet, and the shooter's time after it."""


@dataclass(slots=True)
class BetModel:
    """An open bet. `vig` was paid in advance, and `working` is 0 (default), 1 (on) or 2 (off)."""

    stake: int = 0
    vig: int = 0
    working: int = 0


@dataclass(slots=True)
class SessionModel:
    """The seats, bets and timers of one session. A player is a member's slot."""

    serial: int
    point: int = 0
    rolls: int = 0
    active_ms: int = 0
    closed_at: int = 0
    """The height of the block that closed betting, or 0 while betting is open."""
    is_carried: bool = False
    """True if an earlier table has closed betting, and this one has not yet drawn the secrets."""
    seats: dict[int, dict[Key, BetModel]] = field(default_factory=dict)
    departed: dict[int, None] = field(default_factory=dict)
    last_ms: dict[int, int] = field(default_factory=dict)
    since_ms: int = 0
    """The block time at which the current betting window opened."""
    crowd_ms: int = 0
    """The largest `time_for_crowd_ms` since then."""
    ready: dict[int, None] = field(default_factory=dict)
    stays_ready: dict[int, bool] = field(default_factory=dict)
    idle: dict[int, None] = field(default_factory=dict)
    """The players who did nothing while betting was open for the requested roll."""
    sitting_out: dict[int, None] = field(default_factory=dict)
    eligible: dict[int, None] = field(default_factory=dict)
    """The players whose bets let them shoot when the last roll was requested."""
    could_roll: dict[int, None] = field(default_factory=dict)
    """Those of them who have not acted since, if a timer requested the roll outside a match."""
    holder: tuple[int, ...] = ()
    """The last roll's shooter, if they were eligible and have kept the dice."""
    is_in_hand: bool = False
    """True if the last roll did not end the hand."""
    is_quick: bool = False
    """True in a match while a point is on, except for the first roll of the finale."""
    shooter: tuple[int, ...] = ()
    """The shooter that a match's last roll announced, until they leave, pass or are absent."""
    is_called: bool = False
    """True from when the shooter or a timer requests a roll until the roll's bets are paid."""
    caller: int | None = None
    """The player who requested the last roll, or None if a timer started it."""
    removed: list[int] = field(default_factory=list)
    """Players removed from the table, who keep their seat until the requested roll is paid."""

    def copy(self) -> SessionModel:
        """Return a copy that shares nothing mutable. `deepcopy` is too slow for every block."""
        other = SessionModel(*(copy(getattr(self, each.name)) for each in fields(self)))
        for player, bets in self.seats.items():
            other.seats[player] = {key: replace(bet) for key, bet in bets.items()}
        return other

    def hand_over(self, old: int, new: int, time_ms: int) -> None:
        """Give the seat of `old` to the member `new`, which counts as activity (PROTOCOL 13.3)."""

        def renamed[T](by_player: dict[int, T]) -> dict[int, T]:
            return {new if player == old else player: value for player, value in by_player.items()}

        self.seats, self.departed = renamed(self.seats), renamed(self.departed)
        self.ready, self.stays_ready = renamed(self.ready), renamed(self.stays_ready)
        self.eligible, self.last_ms = renamed(self.eligible), renamed(self.last_ms | {old: time_ms})
        for absent in self.sitting_out, self.idle, self.could_roll:
            absent.pop(old, None)
        self.holder = (new,) if old in self.holder else self.holder
        self.shooter = (new,) if old in self.shooter else self.shooter
        self.caller = new if self.caller == old else self.caller

    def bets(self) -> list[tuple[int, Key, BetModel]]:
        """Return each open bet, with its player and its key."""
        return [(player, *entry) for player, bets in self.seats.items() for entry in bets.items()]

    def time_for_crowd_ms(self) -> int:
        """Return a second for every `PLAYERS_PER_SECOND` seats, up to 30 s (PROTOCOL 12.4)."""
        return 1_000 * min((len(self.seats) - len(self.departed)) // PLAYERS_PER_SECOND, 30)

    def raise_crowd_time(self, params: GameParams, time_ms: int) -> None:
        """Follow a `sit` in an open window. A longer time restarts the first window of a match."""
        if self.time_for_crowd_ms() > self.crowd_ms:
            self.crowd_ms = self.time_for_crowd_ms()
            if params.hands and not self.rolls:
                self.since_ms = time_ms

    def not_ready(self, caller: int | None) -> list[int]:
        """Return the players at the table, other than `caller`, who are not ready for the roll."""
        present = (player for player in self.seats if player not in self.departed)
        return [player for player in present if player != caller and player not in self.ready]

    def window_ms(self, params: GameParams) -> int:
        """Return how long betting must be open before an automatic roll."""
        limits_ms = [max(params.betting_max_ms, self.crowd_ms)]
        if self.is_quick:
            limits_ms.append(max(COUNTDOWN_MS, self.crowd_ms) + QUICK_ROLL_MS)
        return min(limits_ms)

    def shooter_wait_ms(self, params: GameParams, waiting: list[int]) -> int:
        """Return how long betting must be open for the players in `waiting`, who are not ready."""
        needed_ms = params.betting_min_ms if waiting else 0
        if self.is_quick:
            needed_ms = min(needed_ms, COUNTDOWN_MS)
        elif all(p in self.sitting_out or self.stays_ready.get(p) for p in waiting):
            last_ms = max([self.since_ms, *(self.last_ms[p] for p in waiting)])
            needed_ms = min(needed_ms, last_ms - self.since_ms + SHORT_WINDOW_MS)
        if waiting:
            needed_ms = max(needed_ms, self.crowd_ms)
        if params.hands and not self.rolls:
            needed_ms = max(params.betting_min_ms, self.crowd_ms)
        return needed_ms
