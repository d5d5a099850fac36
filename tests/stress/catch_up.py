"""Catch-up test: a long-offline validator and a new member sync from one honest peer.

One of five validators misses thousands of blocks and several epochs, and then a new member joins
with no state. Only one peer gives them usable data: another corrupts every block and state
response, and the responses of the rest are dropped. All simulator invariants are checked.

Finally the corrupting peer crashes, so that the table needs the votes of the nodes that caught up.
All nodes must end with the same state.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import override

from consensus.protocol.effects import Send
from consensus.protocol.messages import FrameType
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.adversary import AdversaryContext
from node.replica.membership import EPOCH_MS_MIN, SetVote
from tests.harness.craps_cluster import CrapsCluster

BLOCKS = 10_000
CORRUPTING, DROPPED, TOGGLING, OFFLINE, NEWCOMER = range(1, 6)
"""Host indexes by role. Host 0 is the only usable source of blocks and state.

- `CORRUPTING` corrupts its sync responses.
- `DROPPED` sends sync responses that are lost.
- `TOGGLING` sends sync responses that are lost, and also leaves and rejoins the validator set.
- `OFFLINE` is offline while the blocks are produced.
- `NEWCOMER` joins at the end.
"""
SYNC_RESPONSES = (FrameType.ANCHOR, FrameType.STATE_CHUNK, FrameType.BLOCKS)
TIMEOUT_MS = 3_600_000
EPOCH_MS = EPOCH_MS_MIN + 5_000
"""How long the test waits after it has requested a change of the validator set.

This exceeds the minimum duration of an epoch, so the change is due by the next block.
"""
VOTE_CHANGES = 4
"""Number of times that `TOGGLING` leaves or rejoins the validator set. Each starts an epoch."""


class CorruptingPeer(Adversary):
    """Wraps an honest node, and flips one bit in each of its block and state responses."""

    def __init__(self, seat: AdversaryContext) -> None:
        """Wrap the honest node from the adversary context `seat`."""
        super().__init__(seat, HonestStrategy(), Random(0))

    @override
    def _apply_strategy(self, effects: Sequence[object]) -> list[object]:
        return [
            Send(effect.to, effect.frame[:-9] + bytes((effect.frame[-9] ^ 1,)) + effect.frame[-8:])
            if isinstance(effect, Send) and effect.frame[0] in SYNC_RESPONSES
            else effect
            for effect in effects
        ]


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncCost:
    """Cost of one node's catch-up. `cpu_s` is the CPU time of the whole simulation meanwhile."""

    blocks: int
    used_state_sync: bool
    virtual_ms: int
    cpu_s: float
    frames: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CatchUpResult:
    """Result of a catch-up test. `faults` counts the invalid peer messages that nodes reported."""

    blocks: int
    epochs: int
    offline: SyncCost
    newcomer: SyncCost
    rolls: int
    faults: int


class CatchUpRun:
    """One simulated run of the catch-up test."""

    def __init__(self, seed: int, *, state_sync: bool) -> None:
        """Start the table and play one roll with all five validators online.

        If `state_sync` is False, all state sync requests are dropped, so nodes must fetch every
        block.
        """
        self.table = CrapsCluster(
            OFFLINE + 1, seed, newcomers=1, adversaries={CORRUPTING: CorruptingPeer}
        )
        self._state_sync = state_sync
        self.table.network.should_drop = self._should_drop
        self.table.play(1, TIMEOUT_MS)

    def _should_drop(self, sender: int, to: int, data: bytes) -> bool:
        if data[0] == FrameType.GET_ANCHOR:
            return not self._state_sync
        if to not in (OFFLINE, NEWCOMER) or data[0] not in SYNC_RESPONSES:
            return False
        # Block sync might otherwise start with host 0, and never ask the corrupting peer.
        has_met_corruption = bool(self.table.network.counts.faults)
        return sender in (DROPPED, TOGGLING) or (sender == 0 and not has_met_corruption)

    @property
    def height(self) -> int:
        """The finalized height of host 0."""
        return self.table.replicas[0].final.height

    def run(self, blocks: int) -> CatchUpResult:
        """Finalize `blocks` blocks with one validator offline, then sync it and the new member.

        Raises:
            InvariantViolationError: An invariant was violated, or a node failed to catch up.
        """
        table = self.table
        table.network.crash(OFFLINE)
        goal = self.height + blocks
        for change in range(VOTE_CHANGES):
            self._play_to(goal - blocks + blocks * (change + 1) // (VOTE_CHANGES + 1))
            table.submit_and_wait(TOGGLING, SetVote(change % 2))
            table.network.run(table.network.now_ms + EPOCH_MS)
        self._play_to(goal)
        offline = self._measure_catch_up(OFFLINE, lambda: table.network.boot(OFFLINE))
        newcomer = self._measure_catch_up(NEWCOMER, lambda: table.join(NEWCOMER))
        for host in (OFFLINE, NEWCOMER):
            self._make_validator(host)
        table.network.crash(CORRUPTING)
        table.play(len(table.rolls) + 3, TIMEOUT_MS)
        table.settle()
        return CatchUpResult(
            blocks=self.height,
            epochs=table.replicas[0].final.membership.epoch,
            offline=offline,
            newcomer=newcomer,
            rolls=len(table.rolls),
            faults=sum(table.network.counts.faults.values()),
        )

    def _play_to(self, height: int) -> None:
        while self.height < height:
            self.table.play(len(self.table.rolls) + 1, TIMEOUT_MS)

    def _make_validator(self, host: int) -> None:
        """Make a host a validator, if it is new or was removed from the set while offline."""
        table = self.table
        if not table.replicas[host].is_validator:
            table.submit_and_wait(host, SetVote(1))
            table.network.run(table.network.now_ms + EPOCH_MS)
            table.play(len(table.rolls) + 1, TIMEOUT_MS)
        assert table.replicas[host].is_validator, f"host {host} did not become a validator"

    def _measure_catch_up(self, host: int, start_node: Callable[[], object]) -> SyncCost:
        table, network = self.table, self.table.network
        start_height = table.replicas[host].final.height if host < len(table.replicas) else 0
        start_ms, start_s, frames = network.now_ms, time.process_time(), network.counts.frames
        rebased = len(table.state_synced)
        start_node()
        # State sync asks the oldest link first, so make that the one to the corrupting peer.
        for peer in (0, DROPPED, TOGGLING):
            network.link_down(host, peer)
            network.link_up(host, peer)
        while table.replicas[host].final.height < self.height:
            network.run(network.now_ms + 10)
            if network.now_ms - start_ms > TIMEOUT_MS:
                raise InvariantViolationError(
                    f"L host {host} did not catch up within {TIMEOUT_MS} ms"
                )
        return SyncCost(
            blocks=self.height - start_height,
            used_state_sync=table.state_synced[rebased:] == [host],
            virtual_ms=network.now_ms - start_ms,
            cpu_s=round(time.process_time() - start_s, 2),
            frames=network.counts.frames - frames,
        )
