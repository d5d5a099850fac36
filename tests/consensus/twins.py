"""The Twins test: run one validator as two nodes with one key, under all possible partitions.

The method is from Bano et al., "Twins: BFT Systems Made Robust" (arXiv 2004.10617). Two honest
nodes that share a key equivocate without any hand-written attack. In each of the first views, the
machines are split into two groups that cannot exchange that view's messages. Then the network
heals. The nodes replicate a counter. Safety is checked throughout, and increments of the counter
that are submitted after healing must become final.

The test enumerates every split in every view, for every position of the twins in the leader order.
The twins are interchangeable, so scenarios that differ only by swapping them are run once.
"""

import itertools
import random
from collections.abc import Iterator, Sequence
from typing import override

import msgspec

from consensus.protocol.effects import Now, Persist
from consensus.protocol.messages import (
    FrameType,
)
from netsim.byzantine.node_pair import NodePair, view_of
from netsim.cluster.adversary import AdversaryContext
from netsim.model.host import Disk
from tests.consensus.counter_app import CounterNode
from tests.consensus.counter_cluster import CounterCluster

HEAL_MS = 4_000
"""The virtual time at which the partitions end.

A test case splits the network only in its first few views. By this time, those views have ended or
stalled.
"""
VIEWS = 3

Side = int
"""A split of the machines into two groups. Bit i gives the group of machine i."""


class TwinsScenario(msgspec.Struct, frozen=True):
    """One test case of the Twins method, in which one of `n` validators runs on two machines.

    Machines 0 to n - 1 are the validators in leader order from view 1. Machine n runs with the same
    key as machine `twins`. `sides` gives, for each view, how the network is split in two.
    """

    n: int
    twins: int
    sides: tuple[Side, ...]


def scenarios(n: int, views: int = VIEWS) -> Iterator[TwinsScenario]:
    """Yield every Twins test case for `n` validators with partitions in the first `views` views.

    Test cases that differ only by swapping the two twins are yielded once.
    """
    # The two groups are interchangeable, so machine 0 is always in group 0.
    splits = range(0, 1 << (n + 1), 2)
    for twins in range(n):
        for sides in itertools.product(splits, repeat=views):
            if sides <= tuple(_swap_twins(side, twins, n) for side in sides):
                yield TwinsScenario(n, twins, sides)


def _swap_twins(side: Side, twins: int, n: int) -> Side:
    first, second = side >> twins & 1, side >> n & 1
    side &= ~(1 << twins | 1 << n)
    side |= second << twins | first << n
    return side ^ (1 << (n + 1)) - 1 if side & 1 else side


def sample(n: int, count: int, seed: int, views: int = VIEWS) -> Iterator[TwinsScenario]:
    """Yield `count` random scenarios, drawn with replacement."""
    rng = random.Random(seed)
    for _ in range(count):
        sides = tuple(rng.randrange(1 << n) << 1 for _ in range(views))
        yield TwinsScenario(n, rng.randrange(n), sides)


class TwinPair(NodePair[CounterNode]):
    """A Byzantine host that runs two independent counter nodes with the same key, and no disk."""

    def __init__(self, context: AdversaryContext, partitions: PartitionSchedule) -> None:
        """Use the node in `context` as the first twin, and create the second."""
        assert isinstance(context.node, CounterNode), "the Twins test requires counter nodes"
        second = CounterNode(context.validators, context.index, context.key, context.verify, Disk())
        super().__init__(context, context.node, second)
        self._partitions = partitions
        self._machines = partitions.machines[context.index], context.validators.n

    def increment(self, name: bytes, twin: int, now: Now) -> list[object]:
        """Submit a counter increment to only one of two nodes that share a key (the twins).

        The twins then propose different blocks.
        """
        self.nodes[twin].app.add(name)
        return self._route_effects(twin, self.nodes[twin].handle_deadline(now), now)

    @override
    def _is_connected(self, twin: int, peer: int, data: bytes) -> bool:
        return self._partitions.allows(self._machines[twin], self._partitions.machines[peer], data)

    @override
    def _perform(self, twin: int, effect: object, now: Now) -> Sequence[object]:
        return () if isinstance(effect, Persist) else (effect,)


class PartitionSchedule:
    """Network partitions for a Twins test, in which two machines run as the same validator.

    Each of the first views has its own split of the machines into two sides, and that view's frames
    cannot cross between them.

    Until the network heals, frames that belong to no view are dropped, except for players' actions.
    """

    def __init__(self, sides: Sequence[Side], machines: Sequence[int]) -> None:
        """Create the partition schedule. `machines` maps validator indices to machine numbers."""
        self._sides = sides
        self.machines = machines
        self.healed = False

    def allows(self, sender: int, receiver: int, data: bytes) -> bool:
        """Return True if the frame `data` may pass from machine `sender` to machine `receiver`."""
        if self.healed or data[0] == FrameType.ACTION:
            return True
        view = view_of(data)
        if view is None:
            return False
        if view > len(self._sides):
            return True
        side = self._sides[view - 1]
        return side >> sender & 1 == side >> receiver & 1


def run_scenario(scenario: TwinsScenario) -> CounterCluster:
    """Run one scenario, and return the cluster in its final state.

    Raises:
        InvariantViolationError: Safety is violated, or the cluster does not recover after healing.
    """
    n = scenario.n
    order = leaders(n)
    machines = [order.index(index) for index in range(n)]
    partitions = PartitionSchedule(scenario.sides, machines)
    byzantine = order[scenario.twins]
    pairs: list[TwinPair] = []

    def make_twins(context: AdversaryContext) -> TwinPair:
        pairs.append(TwinPair(context, partitions))
        return pairs[-1]

    cluster = CounterCluster(n, 1, adversaries={byzantine: make_twins})
    # Skip the startup check, which would otherwise prevent votes in the first views.
    for node in (*cluster.nodes, *pairs[0].nodes):
        node.coordinator.sign_guard.is_waiting_for_peers = False
    network = cluster.network
    network.should_drop = lambda sender, receiver, data: (
        byzantine not in (sender, receiver)
        and not partitions.allows(machines[sender], machines[receiver], data)
    )
    for twin, name in enumerate((b"first", b"second")):
        network.perform(byzantine, pairs[0].increment(name, twin, network.clock(byzantine)))
    for index in cluster.honest:
        cluster.increment(bytes((index,)), at=index)
    network.run(HEAL_MS)
    partitions.healed = True
    network.heal()
    for a, b in itertools.permutations(range(n), 2):
        network.link_up(a, b)
    cluster.increment(b"healed")
    cluster.settle()
    assert all(total >= len(cluster.honest) + 1 for total in cluster.totals()), cluster.totals()
    return cluster


def leaders(n: int) -> list[int]:
    """Return the validator indices of an `n`-node cluster in leader order, starting at view 1."""
    validators = CounterCluster(n, 0).validators
    return [validators.leader(view) for view in range(1, n + 1)]
