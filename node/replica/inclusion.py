"""Track the actions without which this node does not let betting close (PROTOCOL 12.5).

Validators that have a veto can fail every block with a certain player's action, and let all other
blocks pass. An honest validator therefore lists the actions that an honest leader's closing block
would have. Once a listed action is overdue, the validator votes for no block that closes betting
without it. Keeping a player out then stops the dice, and the players can continue at a new table.
"""

import msgspec

from consensus.protocol.effects import Now, Send
from consensus.simplex.coordinator import ConsensusCoordinator
from node.game.operations import Roll, Tick
from node.replica.block_space import required_actions
from node.replica.effects import PeerId
from node.replica.guest_budget import GUESTS_PART_BYTES, backlog_ms
from node.replica.mempool import Action, Mempool, gossip_frames
from node.replica.state import ChainState

PERIOD_MS_MIN = 300
"""The shortest period of an `InclusionList`.

A bet is signed within two periods, listed within one more, and overdue after another two. On a LAN
that is 1.5 s. A page sends it at once, so a bet counts if it is made 2 s before betting closes.
"""
PERIOD_ROUND_TRIPS = 4
"""The period on a slower network, in round trips. It is about twice what a block takes."""
RELAY_DELTAS = 6
"""How long a listed action waits at least before it is relayed, in multiples of Δ̂.

It spares slow links if the period is short, because one validator is near or offline.
"""
KEPT_OUT_MS, KEPT_OUT_VIEWS = 10_000, 3
"""A listed action counts as kept out after this time, and this many views plus f.

With at most f faults, an action is final within f + 2 views (PROTOCOL 7.2), unless blocks are full.
A hall therefore adds its `backlog_ms`.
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
        self._long_wait_ms: int | None = None  # when the oldest entry will have waited too long
        self._reviewed: tuple[int, ...] = ()  # what the last review depended on
        self.deadline_ms: int | None = None
        """Monotonic time at which `advance` must be called again, or None."""

    @property
    def wait_ms_max(self) -> int:
        """How long a listed action may wait before it is overdue."""
        return 2 * self._period_ms

    def advance(
        self,
        final: ChainState,
        tip: ChainState,
        coordinator: ConsensusCoordinator,
        now: Now,
        *,
        relays: bool,
    ) -> list[Send[PeerId]]:
        """Review the list if that is due, and return the messages that relay waiting actions.

        Args:
            final: The state after the newest final block. A block that is only notarized takes no
                action off the list, because cheaters can still have it skipped.
            tip: The state after the newest notarized block.
            coordinator: The consensus coordinator of the current epoch.
            now: The current time.
            relays: True if this node votes at a table that tolerates a fault. A cheater could show
                an action to this node alone, which would then refuse the blocks of honest leaders.
        """
        self._now_ms, self._period_ms = now.mono_ms, _period_ms(coordinator)
        if not self._mempool or final.membership.has_ended:
            self._entries, self._long_wait_ms, self.deadline_ms = {}, None, None
            return []
        inputs = self._mempool.changes, final.height, coordinator.view
        if self.deadline_ms is None and inputs != self._reviewed:
            self.deadline_ms = now.mono_ms + self._period_ms
        if self.deadline_ms is None or now.mono_ms < self.deadline_ms:
            return []
        self._reviewed, self.deadline_ms = inputs, None
        self._review(final, coordinator, now)
        return self._relay(tip, coordinator.delta_ms) if relays else []

    def _review(self, final: ChainState, coordinator: ConsensusCoordinator, now: Now) -> None:
        """List the `required_actions`, keeping the age of those that are listed already."""
        # Each epoch counts its views from the start.
        views = (
            coordinator.view - self._view if coordinator.view >= self._view else coordinator.view
        )
        earlier, self._entries, self._view = self._entries, {}, coordinator.view
        for action in required_actions(self._mempool, final, coordinator.timing.table_clock(now)):
            key = action.player, action.seq
            if entry := earlier.get(key):
                entry.views += views
            self._entries[key] = entry or _Entry(action, now.mono_ms)
        oldest_ms = min((entry.since_ms for entry in self._entries.values()), default=None)
        self._long_wait_ms = None if oldest_ms is None else oldest_ms + _patience_ms(final)

    def _relay(self, tip: ChainState, delta_ms: int) -> list[Send[PeerId]]:
        """Broadcast, once, each action from an earlier review that no notarized block has.

        Guests' actions beyond their part of one block wait for the next period. A hall's backlog
        would otherwise fill the links, ahead of this node's votes.
        """
        actions, room = [], GUESTS_PART_BYTES
        for entry in self._entries.values():
            size = entry.action.size if tip.membership.members[entry.action.player].guest else 0
            if self._now_ms < entry.since_ms + RELAY_DELTAS * delta_ms or size > room:
                self.deadline_ms = self._now_ms + self._period_ms
            elif not entry.is_relayed and _is_missing(entry.action, tip):
                entry.is_relayed = True
                actions.append(entry.action)
                room -= size
        return [Send(None, data) for data in gossip_frames(actions, tip.membership)]

    def is_overdue_after(self, state: ChainState, called_ms: int, clock_ms: int) -> bool:
        """Return True if the state after a block lacks an action that was overdue at `called_ms`.

        A player who is rate limited at `clock_ms`, this node's table clock, does not count. The
        block's own time would not do, because a cheater can hold it back.
        """
        return any(
            called_ms >= entry.since_ms + self.wait_ms_max
            and _is_missing(entry.action, state)
            and state.game.accounts[entry.action.player].free_ms <= clock_ms
            for entry in self._entries.values()
        )

    @property
    def has_waited_long(self) -> bool:
        """True if an action has been listed for too long, however few views have ended."""
        return self._long_wait_ms is not None and self._now_ms >= self._long_wait_ms

    def kept_out(self, final: ChainState, f: int) -> tuple[int, ...]:
        """Return the players whose actions have waited for longer than `f` faults can explain."""
        if not self.has_waited_long:
            return ()
        long_ago_ms = self._now_ms - _patience_ms(final)
        # Honest leaders hold back a player who calls the roll early, for up to the time to bet.
        crowd_ms = max((each.crowd_ms for each in final.game.sessions if each), default=0)
        held_ms = {
            player: max(final.game.params.betting_min_ms, crowd_ms)
            for (player, _), entry in self._entries.items()
            if any(isinstance(operation, Roll | Tick) for operation in entry.action.operations)
        }
        players = {
            player: None
            for (player, _), entry in self._entries.items()
            if _is_missing(entry.action, final)
            and entry.views >= f + KEPT_OUT_VIEWS
            and entry.since_ms + held_ms.get(player, 0) <= long_ago_ms
        }
        return tuple(players)


def _is_missing(action: Action, state: ChainState) -> bool:
    """Return True if `state` has not executed the action's sequence number, and still can."""
    member, account = state.membership.members[action.player], state.game.accounts[action.player]
    return account.seq < action.seq and not member.is_removed_guest


def _patience_ms(final: ChainState) -> int:
    return KEPT_OUT_MS + backlog_ms(final.membership.guest_count)


def _period_ms(coordinator: ConsensusCoordinator) -> int:
    # The delay estimate Δ̂ would not do, because validators that have a veto can raise it at will.
    return max(PERIOD_MS_MIN, PERIOD_ROUND_TRIPS * coordinator.timing.near_round_trip_ms)
