"""Benchmark the CPU cost of consensus for 4 to 100 validators, without sockets or disk.

Complete replicas run in the simulator with real Ed25519 signatures, the real game rules and link
delays of 1 to 3 ms. Three players submit cheap operations in a closed loop. Only CPU time inside
the replicas counts: decoding, votes, certificates, execution and state roots. `blocks_per_s` is the
rate at which one core does this work for all nodes.

The result is compared with the minimum signature work, priced at the Ed25519 speed of the same run.
Per block, each node signs two votes and verifies enough votes to complete two quorums. Each action
is signed once and verified by every other node.

A second measurement gives the CPU time per block of a node that starts with an empty disk and
catches up.
"""

import argparse
import gc
import json
import time
from collections.abc import Callable, Sequence
from statistics import fmean
from typing import Any

from bench import print_interpreter
from bench.measures import rounded
from bench.table import PARAMS, make_keys
from bench.targets import Target, exit_if_missed
from consensus.crypto.signing import SigningKey, verify
from consensus.encoding import digest
from consensus.protocol.effects import Now
from consensus.protocol.messages import FrameType
from consensus.protocol.validators import quorum
from consensus.vss.keys import BoxKey
from netsim.model.distributions import DurationDistribution
from netsim.model.host import Disk
from netsim.model.network_model import Links
from node.__main__ import GC_THRESHOLDS
from node.game.operations import CreateSession, Operation, Ready, Sit
from node.game.registry import CRAPS
from node.replica.effects import PeerId, StateSyncCompleted, Submission, SubmissionResult
from node.replica.key_ring import EpochKeys
from node.replica.membership import new_member
from node.replica.replica import Replica, Setup
from node.storage.keystore import Keys
from node.storage.table_file import member_of
from tests.harness.scripted_network import ScriptedNetwork

CHAIN_ID = digest("bench", b"agreement")
BLOCKS = {4: 300, 16: 100, 31: 50, 64: 20, 100: 10}
"""Number of blocks to measure, by validator count. Each is 1 to 2 s of signature work."""
WARMUP_BLOCKS = 10
PLAYERS = 3
"""Number of players at every table size. It is small so that game rules cost little."""
CATCH_UP_BLOCKS = 200
LINKS = Links(latency=DurationDistribution("uniform(1ms,3ms)"))
RATIO_MAX = 2.5
TARGET_SIZES = (16, 31)
"""Validator counts at which replica time must be at most `RATIO_MAX` x the signature time."""
PROBES = 2_000
"""The signatures that are timed, spread over the blocks, because a machine's speed varies."""
PROBE_MESSAGE = bytes(150)
"""Approximately the size of a vote's signed payload."""


class TimedReplica:
    """Replica wrapper that measures CPU time and collects the results of operations."""

    def __init__(self, replica: Replica, *, serves_states: bool = True) -> None:
        """Wrap `replica`. If `serves_states` is False, state sync requests are dropped."""
        self.replica = replica
        self._serves_states = serves_states
        self.cpu_ns = 0
        self.answers: list[SubmissionResult] = []
        self.rebased = False
        """True once state sync has completed. The replica must then be restarted from its disk."""

    @property
    def deadline_ms(self) -> int | None:
        """The replica's next deadline."""
        return self.replica.deadline_ms

    def start(self, now: Now) -> Sequence[object]:
        """Start the replica and add the CPU time to `cpu_ns`."""
        return self._timed(lambda: self.replica.start(now))

    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> Sequence[object]:
        """Report a newly connected peer to the replica."""
        return self._timed(lambda: self.replica.peer_up(peer, now, is_slow=is_slow))

    def peer_down(self, peer: PeerId, now: Now) -> Sequence[object]:
        """Report a lost link to the replica."""
        return self._timed(lambda: self.replica.peer_down(peer, now))

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> Sequence[object]:
        """Deliver received frames to the replica."""
        if not self._serves_states:
            batch = [received for received in batch if received[1][0] != FrameType.GET_ANCHOR]
        return self._timed(lambda: self.replica.receive(batch, now))

    def entropy(self, data: bytes, now: Now) -> Sequence[object]:
        """Supply random bytes to the replica."""
        return self._timed(lambda: self.replica.entropy(data, now))

    def handle_deadline(self, now: Now) -> Sequence[object]:
        """Run the replica's expired timers."""
        return self._timed(lambda: self.replica.handle_deadline(now))

    def submit(self, operations: Sequence[Operation], now: Now) -> Sequence[object]:
        """Submit the local player's operations to the replica."""
        batch = [Submission(ticket, operation) for ticket, operation in enumerate(operations)]
        return self._timed(lambda: self.replica.submit(batch, now))

    def _timed(self, call: Callable[[], Sequence[object]]) -> Sequence[object]:
        start_ns = time.process_time_ns()
        effects = call()
        self.cpu_ns += time.process_time_ns() - start_ns
        self.answers += [effect for effect in effects if isinstance(effect, SubmissionResult)]
        self.rebased = self.rebased or any(
            isinstance(effect, StateSyncCompleted) for effect in effects
        )
        return effects


class SimulatedTable:
    """Simulated table of `n` validators, of which the first `PLAYERS` submit operations."""

    def __init__(self, n: int, up: int) -> None:
        """Start the first `up` nodes, create a game session and seat the players."""
        self.keys = make_keys(n)
        self.serves_states = True
        self.nodes: dict[int, TimedReplica] = {}
        self.network = ScriptedNetwork(1, n, self._boot, links=LINKS)
        for index in range(up):
            self.network.boot(index)
        self.submit_and_wait(0, CreateSession(CRAPS))
        for player in range(PLAYERS):
            self.submit_and_wait(player, Sit(0))

    def _boot(self, index: int, disk: Disk) -> TimedReplica:
        replica = Replica(self.setup(self.keys[index]), disk.load(), disk.block)
        node = TimedReplica(replica, serves_states=self.serves_states)
        self.nodes[index] = node
        return node

    def setup(self, keys: Keys) -> Setup:
        """Return the startup configuration of the node that owns `keys`."""
        members = tuple(
            new_member(member_of(member_keys, f"node {i}"), votes=True, stack=PARAMS.buy_in)
            for i, member_keys in enumerate(self.keys)
        )
        return Setup(
            chain_id=CHAIN_ID,
            members=members,
            validator_slots=tuple(range(len(members))),
            params=PARAMS,
            identity=keys.identity,
            keys=EpochKeys(keys.consensus, BoxKey(keys.dealing_secret)),
            make_signer=SigningKey,
            verify=verify,
        )

    def submit(self, player: int, operation: Operation) -> None:
        """Submit an operation for `player` without waiting for the result."""
        effects = self.nodes[player].submit([operation], self.network.clock(player))
        self.network.perform(player, effects)

    def submit_and_wait(self, player: int, operation: Operation) -> None:
        """Submit an operation for `player`, wait for the result and assert that it succeeded."""
        self.submit(player, operation)
        self.run_until(lambda: bool(self.nodes[player].answers))
        answers = self.nodes[player].answers
        assert [answer.receipt.code for answer in answers] == [0], answers
        answers.clear()

    def run_until(self, done: Callable[[], bool]) -> None:
        """Advance virtual time until `done` returns True."""
        while not done():
            self.network.run(self.network.now_ms + 1)

    def finalize_blocks(self, blocks: int, after_block: Callable[[], None] = lambda: None) -> None:
        """Finalize `blocks` more blocks, with one operation in flight per player."""
        node = self.nodes[0].replica
        height = node.final.height + blocks
        idle = list(range(PLAYERS))
        while node.final.height < height:
            for player in idle:
                self.submit(player, Ready(0))
            before = node.final.height
            self.network.run(self.network.now_ms + 1)
            if node.final.height > before:
                after_block()
            idle = [player for player in range(PLAYERS) if self.nodes[player].answers]
            for player in idle:
                self.nodes[player].answers.clear()

    def cpu_ns(self) -> int:
        """Return the total CPU time of all replicas so far."""
        return sum(node.cpu_ns for node in self.nodes.values())


def probe_ed25519_ns(count: int) -> tuple[float, float]:
    """Return the mean CPU nanoseconds of `count` Ed25519 signatures, and of verifications."""
    key = SigningKey(digest("bench", b"probe"))
    signature = key.sign(PROBE_MESSAGE)

    def cost_ns(call: Callable[[], object]) -> float:
        start_ns = time.process_time_ns()
        for _ in range(count):
            call()
        return (time.process_time_ns() - start_ns) / count

    sign_ns = cost_ns(lambda: key.sign(PROBE_MESSAGE))
    return sign_ns, cost_ns(lambda: verify(key.public_key, PROBE_MESSAGE, signature))


def minimum_signature_work(n: int, actions_per_block: float) -> tuple[float, float]:
    """Return the minimum signatures and verifications per block, summed over all nodes."""
    return 2 * n + actions_per_block, 2 * n * (quorum(n) - 1) + actions_per_block * (n - 1)


def measure_size(n: int, blocks: int) -> dict[str, float]:
    """Measure the cost per block at a table of `n` validators."""
    table = SimulatedTable(n, up=n)
    table.finalize_blocks(WARMUP_BLOCKS)
    probes: list[tuple[float, float]] = []
    node, counts = table.nodes[0].replica, table.network.counts
    height, actions = node.final.height, sum(node.final.game.seqs())
    cpu_ns, sent, frames = table.cpu_ns(), counts.bytes, counts.frames
    table.finalize_blocks(blocks, lambda: probes.append(probe_ed25519_ns(PROBES // blocks)))
    blocks = node.final.height - height
    actions_per_block = (sum(node.final.game.seqs()) - actions) / blocks
    block_ns = (table.cpu_ns() - cpu_ns) / blocks
    signed, verified = minimum_signature_work(n, actions_per_block)
    sign_ns, verify_ns = map(fmean, zip(*probes, strict=True))
    signature_ns = signed * sign_ns + verified * verify_ns
    return {
        "validators": n,
        "blocks": blocks,
        "blocks_per_s": 1e9 / block_ns,
        "actions_per_block": actions_per_block,
        "cpu_ms_per_block": block_ns / 1e6,
        "cpu_ms_per_block_and_node": block_ns / n / 1e6,
        "ed25519_ms_per_block": signature_ns / 1e6,
        "ratio": block_ns / signature_ns,
        "frames_per_block": (counts.frames - frames) / blocks,
        "bytes_per_block": (counts.bytes - sent) / blocks,
        "sign_us": sign_ns / 1000,
        "verify_us": verify_ns / 1000,
    }


def measure_catch_up(n: int) -> dict[str, float]:
    """Measure the cost for a new node to fetch and execute the existing chain."""
    table = SimulatedTable(n, up=n - 1)
    table.finalize_blocks(CATCH_UP_BLOCKS)
    height = table.nodes[0].replica.final.height
    others_ns = table.cpu_ns()
    table.network.boot(n - 1)
    late = table.nodes[n - 1]
    start_ms = table.network.now_ms
    table.run_until(lambda: late.replica.final.height >= height)
    return {
        "validators": n,
        "blocks": height,
        "blocks_per_s": height * 1e9 / late.cpu_ns,
        "cpu_ms_per_block": late.cpu_ns / height / 1e6,
        "serving_ms_per_block": (table.cpu_ns() - others_ns - late.cpu_ns) / height / 1e6,
        "virtual_ms": table.network.now_ms - start_ms,
    }


def measure(sizes: Sequence[int]) -> dict[str, Any]:
    """Run the benchmark for each validator count in `sizes` and return the results."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)  # As in a node.
    rows = [rounded(measure_size(n, BLOCKS.get(n, BLOCKS[100]))) for n in sizes]
    return {
        "benchmark": "agreement",
        "sizes": rows,
        "catch_up": rounded(measure_catch_up(4)),
    }


def format_results(result: dict[str, Any]) -> str:
    """Format the results as a text table."""
    lines = [
        f"{'nodes':>6}{'blocks/s':>10}{'cpu ms/block':>14}{'/node':>8}{'Ed25519 ms':>12}"
        f"{'ratio':>7}{'frames':>8}{'KB/block':>10}"
    ]
    lines += [
        f"{row['validators']:>6}{row['blocks_per_s']:>10.4g}{row['cpu_ms_per_block']:>14.4g}"
        f"{row['cpu_ms_per_block_and_node']:>8.3g}{row['ed25519_ms_per_block']:>12.4g}"
        f"{row['ratio']:>7.3g}{row['frames_per_block']:>8.0f}"
        f"{row['bytes_per_block'] / 1000:>10.4g}"
        for row in result["sizes"]
    ]
    late = result["catch_up"]
    lines += [
        f"catching up, {late['blocks']} blocks of {late['validators']} validators: "
        f"{late['blocks_per_s']:.4g} blocks/s of CPU time, "
        f"{late['serving_ms_per_block']:.2g} ms per block at the serving nodes",
    ]
    return "\n".join(lines)


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.agreement", description="Measure the CPU cost of consensus."
    )
    parser.add_argument(
        "--validators",
        type=int,
        nargs="+",
        default=list(BLOCKS),
        help="validator counts, each 4 or more",
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    result = measure(arguments.validators)
    print(json.dumps(result, indent=2) if arguments.json else format_results(result))
    targets = [
        Target(f"the ratio at {row['validators']} validators", row["ratio"], RATIO_MAX)
        for row in result["sizes"]
        if row["validators"] in TARGET_SIZES
    ]
    exit_if_missed(*targets)


if __name__ == "__main__":
    print_interpreter()
    main()
