"""Measure how long rolls take over Bluetooth, in simulated time.

Run `python -m bench.bluetooth`, or measure one table with, for example, `--table room 8 20000`.

Full nodes with the product's link code play over `tests.harness.radio` alone. The clock
starts when the nodes do, so the first roll includes finding each other, connecting, taking seats
and dealing. Before each roll, every player bets and says that they are ready. A roll counts when
the last node has settled it. CPU and disk time are not counted.

"Sent" is what crossed the air, with all headers. "Least" counts only the messages of the fewest
blocks that a roll needs, each sent once along the shortest route and without any header.
"""

import argparse
import itertools
import logging
import random
import statistics
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import override

import trio
import trio.testing

from bench import print_interpreter
from bench.targets import Target, exit_if_missed
from consensus.crypto.shamir import ELEMENT_BYTES
from consensus.crypto.signing import key_id
from consensus.encoding import DIGEST_BYTES, digest
from consensus.protocol.effects import Now
from consensus.protocol.messages import FrameType
from consensus.protocol.validators import quorum
from consensus.vss.dealing import BATCH, FIRST_BATCH, OUTER_PATH_LENGTH
from netsim.cluster.genesis import build_signed_table, member_keys
from node.clock import monotonic_ms
from node.game.params import GameParams, encode_params
from node.network.bluetooth import BleLinks
from node.network.mesh import LinkSetup
from node.replica.effects import PeerId, ReplicaEffect
from node.replica.replica import Replica
from node.runtime.events import VIEW_EVENTS
from node.runtime.runtime import ProtocolRuntime, replica_setup
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from tests.harness.radio import Adapter, Radio
from tests.harness.runtimes import play
from transport.base import Address

LATER_ROLLS = 100
START_WALL_MS = 1_800_000_000_000
ROLL_SECONDS_MAX = 900
"""A table that needs longer for one roll has stopped, and the run fails."""
HOPS: dict[str, Callable[[int, int], int]] = {
    "room": lambda _first, _second: 1,
    "line": lambda first, second: abs(first - second),
    "star": lambda first, second: 1 if 0 in {first, second} else 2,
}
"""The length of the shortest route between two computers, by the shape of the table.

In a star, only the first computer can listen, as with one Linux computer among others.
"""


@dataclass(frozen=True, slots=True)
class Setting:
    """A table: its shape, its number of players, and what each adapter carries per second.

    The last `absent` players never start their nodes.
    """

    shape: str
    players: int
    bytes_per_second: int
    absent: int = 0


TARGETS = {
    Setting("room", 4, 20_000): (8, 1.5),
    Setting("room", 4, 5_000): (30, 5),
    Setting("room", 8, 20_000): (25, 5),
    Setting("line", 5, 20_000): (45, 7),
}
"""The most seconds that the first roll and a later roll should take."""


@dataclass(slots=True)
class Run:
    """What one table did.

    Attributes:
        marks: The time in seconds and the bytes sent so far, at each roll.
        sizes: The size of the smallest frame of each type that a node received.
    """

    marks: list[tuple[float, int]] = field(default_factory=list)
    sizes: dict[int, int] = field(default_factory=dict)

    def later_roll(self) -> tuple[float, float]:
        """Return the mean seconds and bytes of the rolls after the first."""
        (start, bytes_at_start), (end, bytes_at_end) = self.marks[0], self.marks[-1]
        count = len(self.marks) - 1
        return (end - start) / count, (bytes_at_end - bytes_at_start) / count


class MeasuredReplica(Replica):
    """A replica that notes the sizes of the frames that it receives."""

    sizes: dict[int, int]

    @override
    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[ReplicaEffect]:
        """Note the smallest size of each frame type, and process the frames."""
        for _, frame in batch:
            self.sizes[frame[0]] = min(len(frame), self.sizes.get(frame[0], len(frame)))
        return super().receive(batch, now)


async def run_node(
    folder: Path,
    table: Table,
    keys: Keys,
    adapter: Adapter,
    run: Run,
    *,
    task_status: trio.TaskStatus[ProtocolRuntime],
) -> None:
    """Run a node whose only links are those of `adapter`, until cancelled."""
    folder.mkdir()  # noqa: ASYNC240  (the simulated clock would jump while a thread does this)
    journal = NodeJournal(folder, table.chain_id, key_id(keys.identity.public_key))
    try:
        credentials = credentials_of(keys)
        replica = MeasuredReplica(replica_setup(table, keys), journal.load(), journal.block)
        replica.sizes = run.sizes
        links = BleLinks(adapter, credentials, table.descriptor.group, table.chain_id)
        runtime = ProtocolRuntime(
            replica, journal, table, LinkSetup(credentials, links),
            wall_ms=lambda: START_WALL_MS + monotonic_ms(),
        )  # fmt: skip
        async with trio.open_nursery() as nursery:
            await nursery.start(runtime.run, Address("127.0.0.1", 0))
            task_status.started(runtime)
    finally:
        journal.close()


async def wait_for_roll(runtimes: Sequence[ProtocolRuntime], roll: int) -> None:
    """Wait until every node has settled this many rolls."""
    for runtime in runtimes:
        with runtime.events.subscribe(*VIEW_EVENTS) as events:
            while runtime.counters.counts.rolls < roll:
                await events.receive()


async def measure(root: Path, setting: Setting, rolls: int, seed: int = 1) -> Run:
    """Play `rolls` rolls. It needs a clock that jumps, such as trio's `MockClock`.

    `seed` chooses the keys, the order of the computers and the timing of the radio. Runs with the
    same seed still differ a little, because nodes and trio draw random numbers of their own.

    Raises:
        trio.TooSlowError: A roll took more than `ROLL_SECONDS_MAX`. A nursery wraps the error.
    """
    rng, run, hops = random.Random(seed), Run(), HOPS[setting.shape]
    keys = member_keys(digest("bench", bytes((seed, i))) for i in range(setting.players))
    table = build_signed_table(keys, encode_params(GameParams()), addresses=[()] * len(keys))
    rng.shuffle(keys)
    async with trio.open_nursery() as nursery:
        radio = Radio(setting.bytes_per_second, lambda a, b: hops(a, b) == 1, nursery, rng)
        runtimes: list[ProtocolRuntime] = []
        for index, own in enumerate(keys[: setting.players - setting.absent]):
            adapter = Adapter(radio, can_listen=setting.shape != "star" or index == 0)
            runtimes.append(
                await nursery.start(run_node, root / str(index), table, own, adapter, run)
            )
            nursery.start_soon(play, runtimes[-1], rolls)
        for roll in range(1, rolls + 1):
            with trio.fail_after(ROLL_SECONDS_MAX):
                await wait_for_roll(runtimes, roll)
            run.marks.append((trio.current_time(), radio.bytes_sent))
        nursery.cancel_scope.cancel()
    return run


def least_bytes(setting: Setting, sizes: dict[int, int]) -> tuple[float, float]:
    """Return the fewest bytes for the first roll and for a later one, given the frames' sizes.

    A roll needs one block each for the bets, the close and the settlement. The first roll also
    needs one for the seats and one for the deal certificates.
    """
    n, hops = setting.players, HOPS[setting.shape]
    mean_hops = statistics.mean(itertools.starmap(hops, itertools.combinations(range(n), 2)))
    broadcast = (n - 1) * mean_hops
    block = sizes[FrameType.DRAFT] + 2 * n * sizes[FrameType.VOTE]
    action = 2 * sizes[FrameType.ACTION]  # It is sent alone and in a block, as is a certificate.
    settle = n * (quorum(n) * ELEMENT_BYTES + OUTER_PATH_LENGTH * DIGEST_BYTES)
    roll = 3 * block + (n + 1) * action + n * sizes[FrameType.REVEAL] + settle
    deal, signatures = (
        sizes[FrameType.DEAL],
        sizes[FrameType.ACK] + 2 * sizes[FrameType.SYSTEM_ITEMS],
    )
    secret = 2 * DIGEST_BYTES + (n.bit_length() - 1) * DIGEST_BYTES
    first = roll + 2 * block + n * (action + deal + signatures)
    later = roll + n * (deal + (BATCH - FIRST_BATCH) * secret + signatures) / BATCH
    return broadcast * first, broadcast * later


def describe(setting: Setting, run: Run) -> str:
    """Return one line of the printed table."""
    targets = TARGETS.get(setting, ("-", "-"))
    name = f"{setting.players} in a {setting.shape}, {setting.bytes_per_second / 1000:g} kB/s"
    cells = [
        f"{seconds:7.2f} {target:>6} {sent / 1000:8.0f} {least / 1000:8.0f}"
        for (seconds, sent), target, least in zip(
            (run.marks[0], run.later_roll()), targets, least_bytes(setting, run.sizes), strict=True
        )
    ]
    return f"{name:24}{'    '.join(cells)}"


def main() -> None:
    """Run the benchmark and print one line for each table."""
    parser = argparse.ArgumentParser(prog="python -m bench.bluetooth", description=__doc__)
    parser.add_argument("--table", nargs=3, metavar=("SHAPE", "PLAYERS", "BYTES_PER_SECOND"))
    parser.add_argument("--absent", type=int, default=0, help="players of that table who stay away")
    parser.add_argument("--rolls", type=int, default=LATER_ROLLS, help="rolls after the first")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    settings = list(TARGETS)
    if options.table:
        shape, players, rate = options.table
        if shape not in HOPS:
            parser.error(f"the shape {shape!r} is not one of {', '.join(HOPS)}")
        settings = [Setting(shape, int(players), int(rate), options.absent)]
    logging.disable(logging.WARNING)  # Refused forwarders are part of finding a route.
    columns = f"{'s':>7} {'target':>6} {'sent kB':>8} {'least kB':>8}"
    print(f"{'':24}{'first roll':^32}    {'later rolls':^32}\n{'table':24}{columns}    {columns}")
    targets = []
    for setting in settings:
        with tempfile.TemporaryDirectory(prefix="bitcraps-") as directory:
            run = trio.run(
                measure, Path(directory), setting, 1 + options.rolls, options.seed,
                clock=trio.testing.MockClock(autojump_threshold=0),
            )  # fmt: skip
        print(describe(setting, run), flush=True)
        if setting in TARGETS:
            first_max, later_max = TARGETS[setting]
            targets.append(Target(f"first_roll_s of {setting}", run.marks[0][0], first_max))
            if options.rolls >= LATER_ROLLS:  # In a shorter run, one dealing dominates the mean.
                targets.append(Target(f"later_roll_s of {setting}", run.later_roll()[0], later_max))
    exit_if_missed(*targets)


if __name__ == "__main__":
    print_interpreter()
    main()
