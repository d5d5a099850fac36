"""Simulated players and scripted operations in the core tier."""

import random
from collections.abc import Callable, Sequence
from functools import partial

from netsim.checkers.liveness import InclusionChecker
from netsim.cluster.players import Behavior, BetsOnlyPlayer, operation_of
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.model.distributions import US_PER_MS
from netsim.scenario import schema as s
from netsim.tiers.core.guests import Guest
from netsim.tiers.table_run import TableRun
from node.replica.mempool import AnyOperation

FIRST_TURN_MS = 200
"""Earliest virtual time at which a simulated player acts."""
_PLAYER_INPUT = 9
"""The code that marks a simulated player's operations among the inputs in the run's trace."""


class PlayerDriver:
    """Submits the operations of a scenario's workload to the replicas of one table."""

    def __init__(self, run: TableRun, cluster: ReplicaCluster) -> None:
        """Create a driver with no players."""
        self._run, self._cluster, self._network = run, cluster, cluster.network
        self._scenario = scenario = run.scenario
        self._players: dict[int, Behavior] = {}
        self.away = set[int]()
        """The hosts whose members have left the table. Their players skip their turns."""
        hosts = enumerate(scenario.table.guests, scenario.table_size)
        self._guests = {index: Guest(cluster, index, host) for index, host in hosts}
        distances_us = [f.delay.mean_us for f in scenario.fault if isinstance(f, s.Distance)]
        self.inclusion = InclusionChecker(sum(distances_us) // US_PER_MS)
        """Is told of every bet that these players make."""
        self.on_tap: Callable[[int, int, int, Callable[[], bool]], None] = lambda *_tap: None
        """Called with the player, host and time of each tap, and a test of whether it is final."""
        self.is_playing = True
        """Set this to False to stop all players, so that the table can become idle."""

    def add_player(self, slot: int) -> None:
        """Start the simulated player in `slot`, who is a guest or has a node of their own.

        Do nothing if that node is faulty, or if the scenario's workload is `idle`.
        """
        workload = self._scenario.workload
        if workload.kind == "idle" or slot in self._run.faulty:
            return
        rng = self._run.make_rng(f"player {slot}")
        if workload.kind == "play":
            self._players[slot] = self._run.registry.make_player(slot, rng, workload)
            first_ms = FIRST_TURN_MS + int(rng.random() * workload.think.ms)
            self._network.at(first_ms, lambda: self._take_turn(slot, workload.think.ms, rng))
        else:
            self._players[slot] = BetsOnlyPlayer(slot, rng, workload)
            interval_ms = round(1_000 * self._scenario.table_size / workload.bets_per_s)
            first_ms = FIRST_TURN_MS + round(slot * 1_000 / workload.bets_per_s)
            self._network.at(first_ms, lambda: self._take_turn(slot, interval_ms, None))

    @property
    def has_shooter(self) -> bool:
        """True if some running host has a player that may roll. Faulty hosts have no players."""
        workload = self._scenario.workload
        running = filter(self._network.is_up, self._players)
        return workload.kind == "play" and any(
            workload.players[slot % len(workload.players)] != "spectator" for slot in running
        )

    @property
    def has_waiting_guest(self) -> bool:
        """True if a guest whose host is running has an action that is not final."""
        guests = self._guests.values()
        return any(guest.pending and self._network.is_up(guest.host) for guest in guests)

    def schedule(self, operation: s.ScriptedOperation) -> None:
        """Schedule a scripted operation. Its virtual time must be in the future."""
        network, submit = self._network, partial(self._submit_scripted, operation)
        network.first_at(operation.at.ms, partial(network.when_free, operation.node, submit))

    def _take_turn(self, slot: int, interval_ms: int, rng: random.Random | None) -> None:
        network = self._network
        delay_ms = int(interval_ms * (0.5 + rng.random())) if rng is not None else interval_ms
        network.at(network.now_ms + delay_ms, lambda: self._take_turn(slot, interval_ms, rng))
        guest = self._guests.get(slot)
        act = partial(self._act, slot, network.now_ms)
        network.when_free(slot if guest is None else guest.host, act)

    def _act(self, slot: int, tapped_ms: int) -> None:
        """Take a turn that was due at `tapped_ms`, and has waited for the host since."""
        network = self._network
        player = None if slot in self.away else self._players.get(slot)
        if guest := self._guests.get(slot):
            if guest.host not in self._run.faulty and self._is_responsive(guest.host):
                if operations := guest.take_turn(player if self.is_playing else None):
                    if not guest.has_all_results():  # A sole validator takes no second step.
                        due_ms = tapped_ms + guest.rate_limit_wait_ms()  # PROTOCOL 12.5
                        self.inclusion.on_submitted(slot, guest.host, operations, due_ms)
                    self.on_tap(slot, guest.host, tapped_ms, guest.has_all_results)
            else:
                network.trace.count("guest_outages")
            return
        if not self.is_playing or player is None or not self._is_responsive(slot):
            return
        operations = player.next_operations(self._cluster.replicas[slot])
        if operations:
            network.trace.input(network.now_ms, slot, _PLAYER_INPUT, len(operations))
            self._cluster.submit(slot, *operations)
            self.inclusion.on_submitted(slot, slot, self._pending(slot, operations), tapped_ms)
            self.on_tap(slot, slot, tapped_ms, lambda: not self._pending(slot, operations))

    def _pending(self, slot: int, operations: Sequence[AnyOperation]) -> list[AnyOperation]:
        """Return those `operations` that a player's node has accepted but not finalized."""
        pending = self._cluster.replicas[slot].pending
        return [each for each in operations if any(each is other for other in pending)]

    def _submit_scripted(self, operation: s.ScriptedOperation) -> None:
        if operation.node in self._run.faulty or not self._is_responsive(operation.node):
            self._network.trace.count("operations_skipped")
            return
        self._network.trace.note(
            self._network.now_ms, operation.node, "operation", operation.command
        )
        self._cluster.submit(operation.node, operation_of(operation, self._cluster.params))

    def _is_responsive(self, slot: int) -> bool:
        network = self._network
        return network.is_up(slot) and network.hosts[slot].frozen_until_ms <= network.now_ms
