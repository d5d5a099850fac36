"""Watch what a `phone-flood` costs the honest nodes of the core tier."""

from collections.abc import Callable

from consensus.protocol.messages import Body
from netsim.checkers.flood import FloodChecker
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.model.distributions import US_PER_MS
from netsim.scenario import schema as s
from node.game.receipts import BlockResult

SAMPLE_MS = 250
"""Interval, in virtual time, at which the nodes are checked even if they take no step."""


class FloodMonitor:
    """Feeds a `FloodChecker` for the whole run of a scenario that has a `phone-flood`."""

    def __init__(self, scenario: s.Scenario, flood: s.PhoneFlood, cluster: ReplicaCluster) -> None:
        """Start watching the steps of the cluster's hosts."""
        self._cluster, self._network = cluster, cluster.network
        self._computers = scenario.table_size
        self.checker = FloodChecker(len(scenario.table.guests) + flood.phones[0])
        self._network.on_step, self._network.on_backlog = self._on_step, self._on_backlog
        self._network.at(SAMPLE_MS, self._sample)

    def on_tap(self, player: int, host: int, made_ms: int, is_final: Callable[[], bool]) -> None:
        """Time a tap that `host` has just taken. A sole validator has already finalized it."""
        self.checker.on_tap(player, host, made_ms, is_final)
        self._check_waits(host)

    def on_posted(self, result: BlockResult, body: Body) -> None:
        """Check the next final block."""
        self.checker.on_block(result, body, self._computers, self._network.now_ms)

    def _on_step(self, host: int, work_us: int) -> None:
        self.checker.on_step(host, work_us // US_PER_MS)
        self._check_waits(host)

    def _on_backlog(self, host: int, peer: int) -> None:
        if host in self._cluster.honest and peer in self._cluster.honest:
            raise InvariantViolationError(
                f"blame: host {host} closed its link to the honest host {peer} for sending too much"
            )

    def _check_waits(self, host: int) -> None:
        done_ms = max(self._network.now_ms, self._network.hosts[host].free_ms)
        self.checker.check_waits(host, self._cluster.replicas[host].final, done_ms)

    def _sample(self) -> None:
        self._network.at(self._network.now_ms + SAMPLE_MS, self._sample)
        for host, replica in self._cluster.running_honest().items():
            self._check_waits(host)
            self.checker.check_node(host, replica)
