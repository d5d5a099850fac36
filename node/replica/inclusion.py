"""Track the actions without which this node does not let betting close (PROTOCOL 12.5).

Validators that have a veto can fail every block with a certain player's action, and let all other
blocks pass. An honest validator therefore lists the actions that it would itself put into the next
block. Once a listed action is overdue, the validator votes for no block that closes betting without
it. Keeping a player out then stops the dice, and the players can continue at a new table.
"""

import msgspec

from consensus.protocol.effects import Now, Send
from consensus.protocol.messages import FrameType, frame
from consensus.simplex.engine import Engine
from node.game.operations import Roll, Tick
from node.replica.effects import PeerId
from node.replica.mempool import RESEND_CAPACITY, Action, Mempool, reserved_share
from node.replica.rebroadcast import actions_after
from node.replica.state import ChainState

PERIOD_MS_MIN = 300
"""The shortest period of an `InclusionList`.

A bet is signed within two periods, listed within one more, and overdue after another two. On a LAN
that is 1.5 s. A page adds up to 0.4 s, so a bet counts if it is made 2 s before betting closes.
"""
PERIOD_ROUND_TRIPS = 4
"""The period on a slower network, in round trips. It is about twice what a block takes."""
RELAY_DELTAS = 6
"""How long a listed action waits at least before it is relayed, in multiples of Δ̂.

It spares slow links if the period is short, because one validator is near or offline.
"""
KEPT_OUT_MS, KEPT_OUT_VIEWS = 10_000, 3
"""A listed action counts as kept out after this time, and this many views plus f.

With at most f faults, an action is final within f + 2 views (PROTOCOL 7.2).
"""


class _Entry(msgspec.Struct):
    """A listed action, its monotonic time of listing, and how many views have ended since."""

    action: Action
    since_ms: int
    views: int = 0
    is_relayed: bool = False


class InclusionList:
    """Lists the actions that wait for a final block, and tells which of them are overdue.

    An action is listed within a period, relayed after one more, and overdue two periods after it
    was listed. At a healthy table it is final before any of that.
    """

    def __init__(self, mempool: Mempool) -> None:
        """Watch the actions in `mempool`."""
        self._mempool = mempool
        self._entries: dict[tuple[int, int], _Entry] = {}  # by player and sequence number
        self._period_ms = PERIOD_MS_MIN
        self._now_ms = self._view = 0
        self._reviewed: tuple[int, ...] = ()  # what the last review depended on
        self.deadline_ms: int | None = None
        """Monotonic time at which `advance` must be called again, or None."""

    @property
    def wait_ms_max(self) -> int:
        """How long a listed action may wait before it is overdue."""
        return 2 * self._period_ms

    def advance(
        self, final: ChainState, tip: ChainState, engine: Engine, now: Now, *, relays: bool
    ) -> list[Send[PeerId]]:
        """Review the list if that is due, and return the messages that relay waiting actions.

        Args:
            final: The state after the newest final block. A block that is only notarized takes no
                action off the list, because cheaters can still have it skipped.
            tip: The state after the newest notarized block.
            engine: The consensus engine of the current epoch.
            now: The current time.
            relays: True if this node votes at a table that tolerates a fault. A cheater could show
                an action to this node alone, which would then refuse the blocks of honest leaders.
        """
        self._now_ms, self._period_ms = now.mono_ms, _period_ms(engine)
        if not self._mempool or final.membership.has_ended:
            self._entries, self.deadline_ms = {}, None
            return []
        inputs = self._mempool.changes, final.height, engine.view
        if self.deadline_ms is None and inputs != self._reviewed:
            self.deadline_ms = now.mono_ms + self._period_ms
        if self.deadline_ms is None or now.mono_ms < self.deadline_ms:
            return []
        self._reviewed, self.deadline_ms = inputs, None
        self._review(final, engine, now)
        return self._relay(tip, engine.delta_ms) if relays else []

    def _review(self, final: ChainState, engine: Engine, now: Now) -> None:
        """List this node's choice for the next block, and drop final and rate-limited actions."""
        accounts, clock_ms = final.game.accounts, engine.timing.table_clock(now)
        self._entries = {
            (player, seq): entry
            for (player, seq), entry in self._entries.items()
            if accounts[player].seq < seq and accounts[player].free_ms <= clock_ms
        }
        # Each epoch counts its views from the start.
        views = engine.view - self._view if engine.view >= self._view else engine.view
        self._view = engine.view
        for entry in self._entries.values():
            entry.views += views
        for action in actions_after(final, self._mempool, clock_ms):
            self._entries.setdefault((action.player, action.seq), _Entry(action, now.mono_ms))

    def _relay(self, tip: ChainState, delta_ms: int) -> list[Send[PeerId]]:
        """Broadcast, once, each action from an earlier review that no notarized block has."""
        sends: list[Send[PeerId]] = []
        for (player, seq), entry in self._entries.items():
            if self._now_ms < entry.since_ms + RELAY_DELTAS * delta_ms:
                self.deadline_ms = self._now_ms + self._period_ms
            elif not entry.is_relayed and tip.game.accounts[player].seq < seq:
                entry.is_relayed = True
                sends.append(Send(None, frame(FrameType.ACTION, entry.action.envelope)))
        return sends

    def is_overdue_after(self, state: ChainState, called_ms: int, clock_ms: int) -> bool:
        """Return True if the state after a block lacks an action that was overdue at `called_ms`.

        A player who is rate limited at `clock_ms`, this node's table clock, does not count. The
        block's own time would not do, because a cheater can hold it back.
        """
        accounts = state.game.accounts
        return any(
            called_ms >= entry.since_ms + self.wait_ms_max
            and accounts[player].seq < seq
            and accounts[player].free_ms <= clock_ms
            for (player, seq), entry in self._required(state).items()
        )

    def _required(self, state: ChainState) -> dict[tuple[int, int], _Entry]:
        """Return all entries or, in a flood, those within their players' reserved shares.

        In a flood, each validator lists different actions, and no block could hold them all.
        """
        costs: dict[int, int] = {}
        reserved = {}
        for (player, seq), entry in self._entries.items():
            costs[player] = costs.get(player, 0) + entry.action.cost()
            if costs[player] <= reserved_share(state.membership, player, RESEND_CAPACITY):
                reserved[player, seq] = entry
        return reserved if 2 * sum(costs.values()) > RESEND_CAPACITY else self._entries

    @property
    def has_waited_long(self) -> bool:
        """True if an action has been listed for `KEPT_OUT_MS`, however few views have ended."""
        return any(self._now_ms >= entry.since_ms + KEPT_OUT_MS for entry in self._entries.values())

    def kept_out(self, final: ChainState, f: int) -> tuple[int, ...]:
        """Return the players whose actions have waited for longer than `f` faults can explain."""
        # Honest leaders hold back a player who calls the roll early, for up to the time to bet.
        held_ms = {
            player: final.game.params.betting_min_ms
            for (player, _), entry in self._entries.items()
            if any(isinstance(operation, Roll | Tick) for operation in entry.action.operations)
        }
        players = {
            player: None
            for (player, seq), entry in self._entries.items()
            if final.game.accounts[player].seq < seq
            and entry.views >= f + KEPT_OUT_VIEWS
            and self._now_ms >= entry.since_ms + KEPT_OUT_MS + held_ms.get(player, 0)
        }
        return tuple(players)


def _period_ms(engine: Engine) -> int:
    # The delay estimate Δ̂ would not do, because validators that have a veto can raise it at will.
    return max(PERIOD_MS_MIN, PERIOD_ROUND_TRIPS * engine.timing.near_round_trip_ms)
