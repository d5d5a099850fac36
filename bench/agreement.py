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

With `--followers` or `--shared-mbit`, the benchmark measures traffic and simulated time instead,
which do not depend on the machine. Links take 10 ms, and each node has netsim's processor at speed
1. It counts the bytes that all nodes send for one bet at an idle table. Then every computer taps
once within 7 s, which is three times for a roll of 20 s, and waits until its tap is final.
"""

import argparse
import functools
import gc
import json
import random
import time
from collections.abc import Callable, Sequence
from statistics import fmean, median
from typing import Any, override

from msgspec.structs import replace

from bench import print_interpreter
from bench.measures import rounded
from bench.table import PARAMS, make_keys
from bench.targets import Target, exit_if_missed
from consensus.crypto.signing import SigningKey, verify
from consensus.encoding import digest
from consensus.protocol.effects import Now
from consensus.protocol.messages import FrameType
from consensus.protocol.validators import VALIDATORS_MAX, quorum
from consensus.vss.keys import BoxKey
from netsim.model.distributions import DurationDistribution
from netsim.model.host import Disk
from netsim.model.network_model import Links, NetworkModel
from netsim.model.processor import Processor
from node.__main__ import GC_THRESHOLDS
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, Operation, PlaceBet, Ready, Sit
from node.game.registry import CRAPS
from node.replica.effects import PeerId, StateSyncCompleted, Submission, SubmissionResult
from node.replica.key_ring import EpochKeys
from node.replica.membership import new_member
from node.replica.peer_budget import Stopwatch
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
WIFI_LINKS = Links(latency=DurationDistribution("10ms"), stream=True)
BYTES_PER_MBIT = 125_000
BETS = 4
PAUSE_MS = 1_000
"""Time after a bet in which the traffic still counts for that bet."""
TAP_WINDOW_MS = 7_000
TAP_WAIT_MS_MAX = 20_000
"""A tap that is not final after this time counts with this time."""
COMPUTERS_MAX = 256
"""`make_keys` has no more keys."""
TARGET_TABLE = (16, 48)
"""The validators and followers to which `BET_BYTES_MAX` and `TAP_MS_MAX` apply."""
BET_BYTES_MAX = 700_000
TAP_MS_MAX = 500
"""Limit of the median tap, on a shared channel of `TARGET_MBIT`."""
TARGET_MBIT = 50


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

    def __init__(self, n: int, up: int, model: NetworkModel | None = None) -> None:
        """Start the first `up` nodes, create a game session and seat the players.

        Without a `model`, the network has `LINKS`.
        """
        self.keys = make_keys(n)
        self.serves_states = True
        self.nodes: dict[int, TimedReplica] = {}
        self.network = ScriptedNetwork(1, n, self._boot, links=LINKS, model=model)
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


class TableWithFollowers(SimulatedTable):
    """Simulated table at which work takes simulated time, and not all computers vote."""

    def __init__(self, validators: int, followers: int, shared_mbit: int = 0) -> None:
        """Start all nodes, and wait until the dice are dealt and the table is idle.

        Unless `shared_mbit` is 0, all frames share one channel of that many Mbit/s.
        """
        n, rate = validators + followers, shared_mbit * BYTES_PER_MBIT
        self._validators = validators
        self._verify = functools.cache(verify)  # This saves real time only.
        self._processors = [Processor(1) for _ in range(n)]
        model = NetworkModel(n, random.Random(1), links=WIFI_LINKS, channel_rate=rate)
        super().__init__(n, up=n, model=model)
        self.submit_and_wait(0, PlaceBet(0, CrapsBet.PASS, 0, 10))
        self.run_until(self._is_dealt_and_idle)
        self.network.run(self.network.now_ms + PAUSE_MS)

    def _is_dealt_and_idle(self) -> bool:
        return all(
            node.replica.final.beacon.can_close() and not node.replica.coordinator.is_active
            for node in self.nodes.values()
        )

    @override
    def _boot(self, index: int, disk: Disk) -> TimedReplica:
        node = super()._boot(index, disk)
        processor = self.network.hosts[index].processor = self._processors[index]
        processor.run(node.replica)
        return node

    @override
    def setup(self, keys: Keys) -> Setup:
        """Return the startup configuration of the node that owns `keys`."""
        setup = super().setup(keys)
        voters, others = setup.members[: self._validators], setup.members[self._validators :]
        return replace(
            setup,
            members=(*voters, *(replace(member, wants_vote=0) for member in others)),
            validator_slots=tuple(range(self._validators)),
            verify=self._verify,
            stopwatch=Stopwatch(self._processors[self.keys.index(keys)].read_ns),
        )

    def bytes_per_bet(self) -> float:
        """Return the mean bytes that all nodes together send for a bet, without link headers."""
        before = self.network.counts.bytes
        for _ in range(BETS):
            self.submit_and_wait(0, PlaceBet(0, CrapsBet.FIELD, 0, 5))
            self.network.run(self.network.now_ms + PAUSE_MS)
        return (self.network.counts.bytes - before) / BETS

    def seat_everybody(self) -> None:
        """Seat the players of all further computers, and wait for each seat."""
        for player in range(PLAYERS, len(self.nodes)):
            self.submit_and_wait(player, Sit(0))
        self.run_until(self._is_dealt_and_idle)
        self.network.run(self.network.now_ms + PAUSE_MS)

    def tap_waits_ms(self) -> list[int]:
        """Let each seated player tap once in `TAP_WINDOW_MS`, and return how long each waits."""
        network, waits = self.network, []
        tapped_ms = {
            player: network.now_ms + network.rng.randrange(TAP_WINDOW_MS) for player in self.nodes
        }
        for player, at_ms in tapped_ms.items():
            network.at(at_ms, functools.partial(self.submit, player, Ready(0)))
        while tapped_ms:
            network.run(network.now_ms + 1)
            for player, at_ms in list(tapped_ms.items()):
                if self.nodes[player].answers or network.now_ms - at_ms >= TAP_WAIT_MS_MAX:
                    waits.append(network.now_ms - tapped_ms.pop(player))
        return waits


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


def measure_traffic(validators: int, followers: int, shared_mbit: int) -> dict[str, float]:
    """Measure the bytes of a bet, and the simulated time of a tap while everybody plays."""
    table = TableWithFollowers(validators, followers, shared_mbit)
    bet_bytes = table.bytes_per_bet()
    table.seat_everybody()
    waits_ms = table.tap_waits_ms()
    return {
        "validators": validators,
        "followers": followers,
        "shared_mbit": shared_mbit,
        "bytes_per_bet": bet_bytes,
        "median_tap_ms": median(waits_ms),
        "slowest_tap_ms": max(waits_ms),
    }


def format_traffic(rows: Sequence[dict[str, float]]) -> str:
    """Format the results of `measure_traffic` as a text table."""
    lines = [f"{'validators':>10}{'followers':>11}{'KB/bet':>8}{'tap ms':>8}{'slowest':>9}"]
    lines += [
        f"{row['validators']:>10}{row['followers']:>11}{row['bytes_per_bet'] / 1000:>8.0f}"
        f"{row['median_tap_ms']:>8.0f}{row['slowest_tap_ms']:>9}"
        for row in rows
    ]
    return "\n".join(lines)


def traffic_targets(rows: Sequence[dict[str, float]]) -> list[Target]:
    """Return the targets that apply to these results of `measure_traffic`."""
    targets = []
    for row in rows:
        if (row["validators"], row["followers"]) == TARGET_TABLE:
            targets.append(Target("a bet in bytes", row["bytes_per_bet"], BET_BYTES_MAX))
            if row["shared_mbit"] == TARGET_MBIT:
                targets.append(Target("the median tap in ms", row["median_tap_ms"], TAP_MS_MAX))
    return targets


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


def parse_arguments(options: Sequence[str] | None = None) -> argparse.Namespace:
    """Parse `options`, by default those of the command line. Exits if one is invalid."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.agreement",
        description="Measure the CPU cost of consensus, or its traffic.",
    )
    parser.add_argument(
        "--validators", type=int, nargs="+", help="validator counts, each 4 or more"
    )
    parser.add_argument(
        "--followers",
        type=int,
        nargs="+",
        help="measure traffic, with these numbers of computers that do not vote",
    )
    parser.add_argument(
        "--shared-mbit",
        type=int,
        default=0,
        help="measure traffic, on one channel of this many Mbit/s that all computers share",
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args(options)
    if arguments.shared_mbit < 0:
        parser.error(f"--shared-mbit is {arguments.shared_mbit}, but must not be negative")
    if arguments.shared_mbit and not arguments.followers:
        arguments.followers = [0]
    if not arguments.validators:
        arguments.validators = [TARGET_TABLE[0]] if arguments.followers else list(BLOCKS)
    for validators in arguments.validators:
        if not 4 <= validators <= VALIDATORS_MAX:
            parser.error(f"--validators is {validators}, but must be from 4 to {VALIDATORS_MAX}")
    most = COMPUTERS_MAX - max(arguments.validators)
    for followers in arguments.followers or ():
        if not 0 <= followers <= most:
            parser.error(f"--followers is {followers}, but must be from 0 to {most}")
    return arguments


def report_traffic(arguments: argparse.Namespace) -> None:
    """Measure and print the traffic of each table that `arguments` name, and check the targets."""
    gc.set_threshold(*GC_THRESHOLDS)
    rows = [
        measure_traffic(validators, followers, arguments.shared_mbit)
        for validators in arguments.validators
        for followers in arguments.followers
    ]
    result = {"benchmark": "agreement", "traffic": rows}
    print(json.dumps(result, indent=2) if arguments.json else format_traffic(rows))
    exit_if_missed(*traffic_targets(rows))


def report_cpu_time(arguments: argparse.Namespace) -> None:
    """Measure and print the CPU time of each table that `arguments` name, and check the targets."""
    result = measure(arguments.validators)
    print(json.dumps(result, indent=2) if arguments.json else format_results(result))
    targets = [
        Target(f"the ratio at {row['validators']} validators", row["ratio"], RATIO_MAX)
        for row in result["sizes"]
        if row["validators"] in TARGET_SIZES
    ]
    exit_if_missed(*targets)


def main() -> None:
    """Run the benchmark from the command line."""
    arguments = parse_arguments()
    if arguments.followers:
        report_traffic(arguments)
    else:
        report_cpu_time(arguments)


if __name__ == "__main__":
    print_interpreter()
    main()
