"""A simulated cluster of counter nodes with invariant checking."""

from collections.abc import Callable, Mapping, Sequence
from typing import override

from consensus.encoding import digest
from consensus.protocol.validators import Validators
from consensus.simplex.coordinator import Tip
from netsim.checkers.invariants import Invariants, InvariantViolationError
from netsim.cluster.adversary import AdversaryContext
from netsim.cluster.counter_chain import CHAIN_ID, root_of
from netsim.cluster.fake_signatures import FakeSignatureScheme, FakeSigningKey
from netsim.model.host import Disk, SimulatedNode
from netsim.model.network_model import Links
from tests.consensus.counter_app import CounterNode
from tests.harness.scripted_network import LIVENESS_MS, ScriptedNetwork


class CounterInvariants(Invariants):
    """Also compares each state root with the one that follows from all finalized increments."""

    @property
    def actions(self) -> tuple[bytes, ...]:
        """All finalized actions, in chain order."""
        return tuple(self._actions)

    @override
    def _extend(self, height: int, hash_: bytes, view: int) -> None:
        super()._extend(height, hash_, view)
        if root_of(dict.fromkeys(self.actions)) != self._chain[-1][1].state_root:
            raise InvariantViolationError(
                f"G6 the state root at height {height} differs from the reference model's"
            )


class CounterCluster:
    """A simulated cluster of `n` validators that replicate a counter."""

    def __init__(
        self,
        n: int,
        seed: int,
        *,
        links: Links | None = None,
        adversaries: Mapping[int, Callable[[AdversaryContext], SimulatedNode]] | None = None,
    ) -> None:
        """Boot all hosts at virtual time 0.

        `adversaries` maps host indices to factories for the Byzantine nodes that run there.
        """
        seeds = [digest("key", bytes((i,))) for i in range(n)]
        self.keys = sorted(map(FakeSigningKey, seeds), key=lambda key: key.public_key)
        self.verify = FakeSignatureScheme(self.keys).verify
        self.validators = Validators(
            tuple(key.public_key for key in self.keys), digest("leaders", bytes(32))
        )
        self._adversaries = dict(adversaries or {})
        self.byzantine = tuple(self._adversaries)
        self.nodes: list[CounterNode] = []
        self.invariants = CounterInvariants(
            self.validators, CHAIN_ID, self.verify, byzantine=self.byzantine
        )
        self.network = ScriptedNetwork(
            seed, n, self._boot, links=links, observe=self.invariants.observe
        )
        for index in range(n):
            self.network.boot(index)

    def _boot(self, index: int, disk: Disk) -> SimulatedNode:
        node = CounterNode(self.validators, index, self.keys[index], self.verify, disk)
        self.nodes[index : index + 1] = [node]
        self.invariants.check_restart(index, node.coordinator.final.height, node.app.root)
        adversary = self._adversaries.get(index)
        if adversary is None:
            return node
        return adversary(
            AdversaryContext(
                index=index,
                key=self.keys[index],
                player_key=self.keys[index],
                validators=self.validators,
                verify=self.verify,
                node=node,
                network=self.network,
                chain_id=CHAIN_ID,
            )
        )

    @property
    def honest(self) -> list[int]:
        """The indices of the honest hosts, whether or not they are running."""
        return [i for i in range(self.validators.n) if i not in self.byzantine]

    def increment(self, name: bytes, at: int | None = None) -> None:
        """Submit an increment at host `at`, or at a random honest host that is running.

        The increment is dropped if there is no such running honest host.
        """
        running = [i for i in self.honest if self.network.hosts[i].node is not None]
        if not running or (at is not None and at not in running):
            return
        if at is None:
            at = self.network.rng.choice(running)
        effects = self.nodes[at].increment(name, self.network.clock(at))
        self.network.perform(at, effects)

    def running_nodes(self) -> list[CounterNode]:
        """Return the honest nodes that are running."""
        return [self.nodes[i] for i in self.honest if self.network.hosts[i].node is not None]

    def finals(self) -> list[Tip]:
        """Return the newest finalized block of each running honest node."""
        return [node.coordinator.final for node in self.running_nodes()]

    def totals(self) -> list[int]:
        """Return the finalized count of each running honest node."""
        return [node.app.total for node in self.running_nodes()]

    def is_idle(self) -> bool:
        """Return True if no running honest node is active or has pending increments."""
        return not any(node.coordinator.is_active or node.app.pool for node in self.running_nodes())

    def settle(self, offline: Sequence[int] = ()) -> None:
        """Check liveness: heal all faults, then run until every pending increment is final.

        Args:
            offline: Hosts that are stopped and stay offline.

        Raises:
            InvariantViolationError: The nodes are not idle at the same block after `LIVENESS_MS`,
                or an honest node holds invalid evidence.
        """
        network = self.network
        network.recover(len(network.hosts), offline)
        limit_ms = network.now_ms + LIVENESS_MS
        while network.now_ms < limit_ms and not self._has_converged():
            network.run(network.now_ms + 500)
        if not self._has_converged():
            raise InvariantViolationError(
                f"L the cluster has not converged after {LIVENESS_MS} ms: {self._describe_nodes()}"
            )
        for index in self.honest:
            self.invariants.check_evidence(index, self.nodes[index].coordinator.evidence)

    def _has_converged(self) -> bool:
        finals = self.finals()
        return self.is_idle() and all(final == finals[0] for final in finals)

    def _describe_nodes(self) -> str:
        return "; ".join(
            f"{node.coordinator.me}: view {node.coordinator.view} "
            f"final {node.coordinator.final.height} active {node.coordinator.is_active} "
            f"pool {len(node.app.pool)}"
            for node in self.running_nodes()
        )
