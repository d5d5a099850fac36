"""Simulation runs shared by the consensus tests and the mutation tests.

Each `run_*` function takes the number of validators and a seed. It raises an `AssertionError` if
the cluster violates safety or liveness.
"""

import random
from collections.abc import Callable, Mapping

from consensus.encoding import decode_as
from consensus.protocol.messages import Certificate, FrameType, VoteKind, VotePayload
from consensus.protocol.timing import DELTA_MS_MIN
from netsim.byzantine.consensus_attacks import (
    Adversary,
    Equivocator,
    ForkingLeader,
    HonestStrategy,
    read_vote,
)
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.adversary import AdversaryContext
from netsim.model.distributions import DurationDistribution
from netsim.model.host import SimulatedNode
from netsim.model.network_model import Links
from tests.consensus.counter_cluster import CounterCluster
from tests.harness.scripted_network import ScriptedNetwork


def schedule_increments(
    table: CounterCluster, count: int, every_ms: int, start_ms: int = 100
) -> None:
    """Schedule `count` counter increments, `every_ms` apart, starting at `start_ms`."""
    for i in range(count):
        name = i.to_bytes(2, "big")
        table.network.at(start_ms + every_ms * i, lambda name=name: table.increment(name))  # type: ignore[misc]


def schedule_random_faults(table: CounterCluster, rng: random.Random, until_ms: int) -> None:
    """Degrade the links, skew the clocks, and schedule random crashes and partitions.

    All crashes and partitions start before the virtual time `until_ms`.
    """
    network = table.network
    n = table.validators.n
    network.links = Links(
        latency=DurationDistribution(
            f"uniform({rng.choice((1, 5, 40))}ms,{rng.choice((40, 60, 200))}ms)"
        ),
        loss=rng.choice((0, 50, 150, 300)),
        duplication=rng.choice((0, 50, 200)),
    )
    for host in network.hosts:
        host.clock.offset_ms = rng.randrange(-2_000, 2_000)
    for _ in range(rng.randrange(3 * n)):
        _schedule_crash(table, rng, until_ms)
    for _ in range(rng.randrange(6)):
        _schedule_partition(table, rng, until_ms)


def _schedule_crash(table: CounterCluster, rng: random.Random, until_ms: int) -> None:
    index, effects = rng.randrange(table.validators.n), rng.randrange(8)
    down_ms = rng.choice((20, 200, 1_000, 5_000))
    table.network.at(
        rng.randrange(until_ms), lambda: crash_soon(table.network, index, effects, down_ms)
    )


def _schedule_partition(table: CounterCluster, rng: random.Random, until_ms: int) -> None:
    network = table.network
    hosts = list(range(table.validators.n))
    rng.shuffle(hosts)
    split_index = rng.choice((1, len(hosts) // 2))
    one_way = rng.random() < 0.5
    start_ms, duration_ms = rng.randrange(until_ms), rng.choice((100, 1_000, 4_000))
    network.at(
        start_ms,
        lambda: network.partition(hosts[:split_index], hosts[split_index:], one_way=one_way),
    )
    network.at(start_ms + duration_ms, network.heal)


def adversary_factories(
    strategies: Mapping[int, Callable[[], HonestStrategy]],
) -> dict[int, Callable[[AdversaryContext], SimulatedNode]]:
    """Return an adversary factory for each host, each with its own strategy instance."""

    def factory_for(
        strategy: Callable[[], HonestStrategy],
    ) -> Callable[[AdversaryContext], SimulatedNode]:
        return lambda context: Adversary(context, strategy())

    return {index: factory_for(strategy) for index, strategy in strategies.items()}


def run_random_faults(n: int, seed: int) -> None:
    """Run under message loss, duplication, partitions and crashes, then heal the network."""
    rng = random.Random(f"{n} {seed}")
    table = CounterCluster(n, seed)
    schedule_random_faults(table, rng, 15_000)
    schedule_increments(table, 30, every_ms=rng.choice((50, 400)))
    table.network.run(20_000)
    table.settle()


def run_equivocating_leader(n: int, seed: int) -> None:
    """Run with a leader that sends each half of the nodes a different block.

    The leader votes for both blocks.
    """
    table = CounterCluster(n, seed, adversaries=adversary_factories({seed % n: Equivocator}))
    schedule_increments(table, 20, every_ms=60)
    table.network.run(5_000)
    table.settle()


def run_forking_leaders(n: int, seed: int) -> None:
    """Run a busy cluster in which f Byzantine leaders build on old parent blocks."""
    f = (n - 1) // 3
    hosts = random.Random(seed).sample(range(n), f)
    table = CounterCluster(
        n, seed, adversaries=adversary_factories(dict.fromkeys(hosts, ForkingLeader))
    )
    schedule_increments(table, 60, every_ms=15)
    table.network.run(5_000)
    table.settle()


def is_vote_or_certificate(data: bytes, kind: VoteKind, view: int | None = None) -> bool:
    """Return True if a frame is a vote or certificate of `kind`, and of `view` if given."""
    message: Certificate | VotePayload | None = read_vote(data)
    if data[0] == FrameType.CERTIFICATE:
        message = decode_as(data[1:], Certificate)
    return message is not None and message.kind == kind and view in (None, message.view)


def run_lost_finalization(n: int, seed: int) -> None:
    """Check that a node that missed the last finalization gets it from idle peers."""
    table = CounterCluster(n, seed)
    network = table.network
    network.run(1_000)
    lagging_node = max(table.honest, key=lambda i: table.validators.leader(2) != i)
    network.should_drop = lambda _, to, data: (
        to == lagging_node and is_vote_or_certificate(data, VoteKind.FINALIZE)
    )
    table.increment(b"x", at=(lagging_node + 1) % n)
    network.run(1_070)
    final_heights = [node.coordinator.final.height for node in table.nodes]
    assert final_heights[lagging_node] == 0, "the scenario requires one node to lag behind"
    assert sum(final_heights) == n - 1, (
        "the scenario requires all other nodes to have finalized the block"
    )
    network.should_drop = None
    network.run(6_000)
    if table.totals() != [1] * n or not table.is_idle():
        raise InvariantViolationError(
            f"L totals are {table.totals()} after the last finalization was lost"
        )
    if network.counts.blocks != 1:
        raise InvariantViolationError(f"L {network.counts.blocks} blocks for one increment")


def run_split_finalization(n: int, seed: int) -> None:
    """Check progress after two nodes vote to finalize a view and two vote to nullify it.

    Neither a finalization nor a nullification of that view can ever exist.
    """
    assert n == 4
    table = CounterCluster(n, seed)
    network = table.network
    network.run(1_000)
    nullifiers = (2, 3)
    network.should_drop = lambda _, to, data: (
        to in nullifiers
        and (
            is_vote_or_certificate(data, VoteKind.NOTARIZE)
            or is_vote_or_certificate(data, VoteKind.FINALIZE)
        )
    )
    leader = table.validators.leader(1)
    table.increment(b"x", at=leader)
    while not all(_has_nullified(table, i) for i in nullifiers):
        network.run(network.now_ms + 1)
        assert network.now_ms < 5_000, "the scenario requires two nodes to vote nullify"
    network.should_drop = None
    network.run(20_000)
    if table.totals() != [1] * n or not table.is_idle():
        raise InvariantViolationError(f"L totals are {table.totals()} after a split finalization")
    if network.counts.blocks > 2:
        raise InvariantViolationError(
            f"L {network.counts.blocks} blocks were finalized; expected at most 2, one of "
            "them empty"
        )


def run_missed_action(n: int, seed: int) -> None:
    """Check that a node that never received an action helps to skip a crashed leader."""
    table = CounterCluster(n, seed)
    network = table.network
    network.run(1_000)
    leader = table.validators.leader(1)
    network.crash(leader)
    idle_node = (leader + 1) % n
    network.should_drop = lambda _, to, data: to == idle_node and data[0] == FrameType.ACTION
    start_ms = network.now_ms
    table.increment(b"x", at=(leader + 2) % n)
    while min(table.totals()) < 1:
        network.run(network.now_ms + 1)
        # The other nodes nullify 3Δ̂ after the action has arrived. Five more message delays follow:
        # their votes, the idle node's vote, a proposal, and two rounds. Each takes up to 20 ms.
        if network.now_ms > start_ms + 3 * DELTA_MS_MIN + 6 * 20:
            raise InvariantViolationError(
                "L the idle node has not joined the nullification after "
                f"{network.now_ms - start_ms} ms"
            )


def run_split_certificates(n: int, seed: int) -> None:
    """Check progress after two nodes see a view notarized and two see it nullified."""
    assert n == 4
    table = CounterCluster(n, seed)
    network = table.network
    network.run(1_000)
    leader = table.validators.leader(1)
    notarizers = [i for i in range(n) if i != leader][:2]
    network.should_drop = lambda _, to, data: (
        is_vote_or_certificate(data, VoteKind.NOTARIZE)
        or (to in notarizers and is_vote_or_certificate(data, VoteKind.NULLIFY))
    )
    table.increment(b"x", at=leader)
    while not all(_has_nullified(table, i) for i in range(n)):
        network.run(network.now_ms + 1)
        assert network.now_ms < 5_000, "the scenario requires all nodes to vote nullify"
    # Keep dropping messages until no node has a reason to retransmit anything from view 1.
    network.should_drop = lambda _, to, data: (
        data[0] == FrameType.PROPOSAL
        or is_vote_or_certificate(
            data, VoteKind.NULLIFY if to in notarizers else VoteKind.NOTARIZE, view=1
        )
    )
    while min(node.coordinator.view for node in table.nodes) < 3:
        network.run(network.now_ms + 1)
        assert network.now_ms < 10_000, "the scenario requires both certificates"
    network.run(network.now_ms + 100)
    network.should_drop = None
    table.settle()
    assert table.totals() == [1] * n


def _has_nullified(table: CounterCluster, index: int) -> bool:
    return any(
        getattr(record, "kind", None) == VoteKind.NULLIFY
        for record in table.network.hosts[index].disk.records
    )


def first_failure(scenario: Callable[[int, int], None], n: int, seeds: int) -> str:
    """Run a scenario with `seeds` seeds and return the first failure message, or ""."""
    for seed in range(seeds):
        try:
            scenario(n, seed)
        except AssertionError as error:
            return f"seed {seed}: {error}"
    return ""


def crash_soon(network: ScriptedNetwork, index: int, effects: int, down_ms: int) -> None:
    """Cut a host's power after it performs `effects` more effects.

    After `down_ms` from now, the host reboots if it has crashed. Otherwise, the crash is
    canceled.
    """
    host = network.hosts[index]
    if host.node is None:
        return
    host.crash_after = effects

    def reboot() -> None:
        host.crash_after = None
        if host.node is None:
            network.boot(index)

    network.at(network.now_ms + down_ms, reboot)
