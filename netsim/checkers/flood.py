"""Check that a flood of phones keeps a table within what players are promised.

The limits are restated here from the threat model, and do not follow from the product's constants.
They assume a LAN, computers of speed 1, and no other fault. Times are virtual milliseconds, and
include the work that a host has yet to finish. Every check raises `InvariantViolationError`.
"""

from collections.abc import Callable
from typing import NamedTuple

from consensus.protocol.messages import Body
from netsim.checkers.invariants import InvariantViolationError
from node.game.receipts import BlockResult
from node.game.session import Phase
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.views.diagnosis import Cause, explain


class FloodLimits(NamedTuple):
    """What the worst flood may cost at one kind of table.

    Attributes:
        tap_ms: The longest time from an honest player's tap to its final result.
        late_roll_ms: The longest time from the end of the betting time to the settled roll.
        step_ms: The most work in one step of a node, which answers nobody meanwhile.
        mempool_bytes: The most signed actions that a node holds. Decoded, they take 15 times more.
    """

    tap_ms: int
    late_roll_ms: int
    step_ms: int
    mempool_bytes: int


PARTY = FloodLimits(tap_ms=2_000, late_roll_ms=5_000, step_ms=1_000, mempool_bytes=2_000_000)
HALL = FloodLimits(tap_ms=30_000, late_roll_ms=30_000, step_ms=2_000, mempool_bytes=10_000_000)
PARTY_GUESTS_MAX = 64
GUEST_BYTES_PER_HOUR, BURST_MS = 250_000_000, 60_000
"""What all guests together may add to the chain, and for how long they can save that up."""


class _Tap(NamedTuple):
    player: int
    made_ms: int
    is_final: Callable[[], bool]


class FloodChecker:
    """Times the taps, rolls and steps of honest nodes, and weighs their mempools and the chain."""

    def __init__(self, guests: int) -> None:
        """Apply the limits of a table with this many guests."""
        self._limits = PARTY if guests <= PARTY_GUESTS_MAX else HALL
        self._taps: dict[int, list[_Tap]] = {}  # by host, those that are not final
        # host -> rolls so far, start of betting, and time to bet
        self._windows: dict[int, tuple[int, int, int]] = {}
        self._guest_bytes = 0
        self.worst = dict.fromkeys(("tap_ms", "late_roll_ms", "step_ms"), 0)
        """The longest times so far."""

    def on_tap(self, player: int, host: int, made_ms: int, is_final: Callable[[], bool]) -> None:
        """Record a tap of an honest player or guest, who learns its result from `host`."""
        self._taps.setdefault(host, []).append(_Tap(player, made_ms, is_final))

    def on_step(self, host: int, work_ms: int) -> None:
        """Check the length of one step."""
        text = f"step: host {host} has worked on one step for"
        self._check("step_ms", work_ms, self._limits.step_ms, text)

    def check_waits(self, host: int, final: ChainState, now_ms: int) -> None:
        """Check the taps and the roll for which a host waits. Call this after each of its steps."""
        taps = self._taps.get(host, [])
        for tap in taps:
            text = f"flood: a tap of player {tap.player} at host {host} has waited for"
            self._check("tap_ms", now_ms - tap.made_ms, self._limits.tap_ms, text)
        taps[:] = (tap for tap in taps if not tap.is_final())

        # The simulator keeps its own time, because a table that stalls also restarts its timers.
        game, opened_ms = final.game, now_ms
        if host in self._windows:
            _, opened_ms, window_ms = self._windows[host]
            late_ms = now_ms - opened_ms - window_ms
            text = f"flood: the roll at host {host} is late by"
            self._check("late_roll_ms", late_ms, self._limits.late_roll_ms, text)
        session = game.sessions[0] if game.sessions else None
        if session is None or session.phase is Phase.OPEN or game.pause.is_paused:
            self._windows.pop(host, None)
            return
        if host in self._windows and self._windows[host][0] != session.rolls:
            opened_ms = now_ms
        self._windows[host] = session.rolls, opened_ms, session.window_ms(game.params)

    def check_node(self, host: int, replica: Replica) -> None:
        """Check that a node does not claim that actions are kept out, and weigh its mempool."""
        status = replica.status(lambda _slot: True)
        diagnosis = explain(status)
        if diagnosis.stall is Cause.KEPT_OUT or status.has_waited_long:
            raise InvariantViolationError(
                f"flood: host {host} tells its player: {diagnosis.player}"
            )
        size = sum(map(len, replica._mempool._by_envelope))  # noqa: SLF001  (a private structure)
        if size > self._limits.mempool_bytes:
            raise InvariantViolationError(
                f"bounded: the mempool of host {host} has {size} bytes, "
                f"limit {self._limits.mempool_bytes}"
            )

    def on_block(self, result: BlockResult, body: Body, computers: int, now_ms: int) -> None:
        """Check the next final block of a table whose first members are `computers` computers."""
        actions = zip(result.actions, body.actions, strict=True)
        self._guest_bytes += sum(len(data) for (slot, _, _), data in actions if slot >= computers)
        limit = GUEST_BYTES_PER_HOUR * (now_ms + BURST_MS) // 3_600_000
        if self._guest_bytes > limit:
            raise InvariantViolationError(
                f"flood: guests have added {self._guest_bytes} bytes to the chain in {now_ms} ms; "
                f"the limit is {limit}"
            )

    def _check(self, name: str, value_ms: int, limit_ms: int, text: str) -> None:
        self.worst[name] = max(self.worst[name], value_ms)
        if value_ms > limit_ms:
            raise InvariantViolationError(f"{text} {value_ms} ms; the limit is {limit_ms}")
