"""The Twins test: run one validator as two nodes with one key, under all possible partitions.

The method is from Bano et al., "Twins: BFT Systems Made Robust" (arXiv 2004.10617). Two honest
nodes that share a key equivocate without any hand-written attack. In each of the first views, the
machines are split into two groups that cannot exchange that view's messages. Then the network
heals. Safety is checked throughout, and increments submitted after healing must become final.

The test enumerates every split in every view, for every position of the twins in the leader order.
The twins are interchangeable, so scenarios that differ only by swapping them are run once.
"""

import itertools
import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from consensus.crypto.signing import Envelope
from consensus.encoding import decode_as
from consensus.protocol.effects import Now, Persist, Send
from consensus.protocol.messages import (
    Certificate,
    FrameType,
    Header,
    Proposal,
    VotePayload,
    parse_frame,
)
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.engine import Engine, genesis
from netsim.cluster.counter_app import Counter, CounterNode
from netsim.cluster.counter_cluster import CHAIN_ID, AdversaryContext, CounterCluster
from netsim.model.host import Disk, SimulatedNode
from node.replica.effects import PeerId

HEAL_MS = 4_000
"""The time at which the network heals. By then, the partitioned views have ended or stalled."""
VIEWS = 3

Side = int
"""A split of the machines into two groups. Bit i gives the group of machine i."""


@dataclass(frozen=True, slots=True)
class TwinsScenario:
    """One Twins test case with `n` validators.

    Machines 0 to n - 1 are the validators in leader order from view 1, and machine n is the second
    twin. `twins` is the machine that is duplicated. `sides` has one split for each view.
    """

    n: int
    twins: int
    sides: tuple[Side, ...]


def scenarios(n: int, views: int = VIEWS) -> Iterator[TwinsScenario]:
    """Yield all scenarios, omitting those that differ only by swapping the twins."""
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


class NodePair(ABC):
    """Two nodes with one identity. A subclass decides which frames each of them exchanges."""

    nodes: Sequence[SimulatedNode]

    @property
    def deadline_ms(self) -> int | None:
        """The earlier of the two twins' deadlines, or None."""
        deadlines = [node.deadline_ms for node in self.nodes if node.deadline_ms is not None]
        return min(deadlines, default=None)

    def start(self, now: Now) -> list[object]:
        """Start both twins."""
        return self._run_both(now, lambda node: node.start(now))

    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> list[object]:
        """Notify both twins of a new link to `peer`."""
        return self._run_both(now, lambda node: node.peer_up(peer, now, is_slow=is_slow))

    def peer_down(self, peer: PeerId, now: Now) -> list[object]:
        """Notify both twins that the link to `peer` is lost."""
        return self._run_both(now, lambda node: node.peer_down(peer, now))

    def handle_deadline(self, now: Now) -> list[object]:
        """Fire the expired timers of both twins."""
        return self._run_both(now, lambda node: node.handle_deadline(now))

    def entropy(self, data: bytes, now: Now) -> list[object]:
        """Raise `NotImplementedError`, because no request for entropy reaches the network."""
        raise NotImplementedError

    def _run_both(
        self, now: Now, call: Callable[[SimulatedNode], Sequence[object]]
    ) -> list[object]:
        first, second = self.nodes
        return self._route_effects(0, call(first), now) + self._route_effects(1, call(second), now)

    @abstractmethod
    def _route_effects(self, twin: int, effects: Sequence[object], now: Now) -> list[object]:
        """Return those effects of twin 0 or 1 that the network should perform."""


class TwinPair(NodePair):
    """A Byzantine host that runs two independent counter nodes with the same key."""

    def __init__(
        self, context: AdversaryContext, second: CounterNode, partitions: "PartitionSchedule"
    ) -> None:
        """Use the node in `context` as the first twin, and `second` as the other."""
        assert isinstance(context.node, CounterNode), "the Twins test requires counter nodes"
        self.nodes: Sequence[CounterNode] = (context.node, second)
        self._index = context.index
        self._n = context.validators.n
        self._partitions = partitions

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[object]:
        """Deliver to each twin the frames that the partition allows it to receive."""
        effects: list[object] = []
        for twin, node in enumerate(self.nodes):
            frames = [
                (sender, data)
                for sender, data in batch
                if self._partitions.allows(
                    self._partitions.machine(sender), self._machine(twin), data
                )
            ]
            if frames:
                effects += self._route_effects(twin, node.receive(frames, now), now)
        return effects

    def increment(self, name: bytes, twin: int, now: Now) -> list[object]:
        """Give an increment to one twin only, so that the twins propose different blocks."""
        self.nodes[twin].app.add(name)
        return self._route_effects(twin, self.nodes[twin].handle_deadline(now), now)

    def _machine(self, twin: int) -> int:
        return self._partitions.machine(self._index) if twin == 0 else self._n

    def _route_effects(self, twin: int, effects: Sequence[object], now: Now) -> list[object]:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Address a twin's frames to the peers that it can reach, and drop its disk writes."""
        routed: list[object] = []
        for effect in effects:
            match effect:
                case Send(to, data):
                    peers = range(self._n) if to is None else (to,)
                    routed += [
                        Send(ValidatorIndex(peer), data)
                        for peer in peers
                        if peer != self._index
                        and self._partitions.allows(
                            self._machine(twin), self._partitions.machine(peer), data
                        )
                    ]
                case Persist():
                    pass
                case _:
                    routed.append(effect)
        return routed


class PartitionSchedule:
    """The partition of the machines in each of the first views.

    Until the network heals, frames that refer to no view are dropped, except for actions.
    """

    def __init__(self, sides: Sequence[Side], machines: Sequence[int]) -> None:
        """Create the schedule. `machines` maps each validator index to its machine number."""
        self._sides = sides
        self._machines = machines
        self.healed = False

    def machine(self, index: int) -> int:
        """Return the machine number of a validator index."""
        return self._machines[index]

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


def view_of(data: bytes) -> int | None:
    """Return the view of a vote, proposal or certificate frame, or None for other frames."""
    _, message = parse_frame(data)
    match message:
        case Envelope() if data[0] == FrameType.VOTE:
            return decode_as(message.payload, VotePayload).view
        case Proposal():
            return decode_as(message.header, Header).view
        case Certificate():
            return message.view
        case _:
            return None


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
        pairs.append(TwinPair(context, _make_second_twin(context), partitions))
        return pairs[-1]

    cluster = CounterCluster(n, 1, adversaries={byzantine: make_twins})
    # Skip the startup check, which would otherwise prevent votes in the first views.
    for node in (*cluster.nodes, *pairs[0].nodes):
        node.engine.sign_guard.is_waiting_for_peers = False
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


def _make_second_twin(context: AdversaryContext) -> CounterNode:
    disk = Disk()

    def make_engine(app: Counter) -> Engine:
        return Engine(
            chain_id=CHAIN_ID,
            epoch=0,
            validators=context.validators,
            me=ValidatorIndex(context.index),
            signer=context.key,
            verify=context.verify,
            app=app,
            load_block=disk.block,
        )

    return CounterNode(
        context.validators.kids[context.index], genesis(CHAIN_ID).hash, (), make_engine
    )
