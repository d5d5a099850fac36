"""Benchmark the CPU overhead of the flight recorder.

Four real nodes play on loopback, each with its own store, thread and craps bot. Two of them record,
and the recording pair changes with each run. All nodes do the same work at the same time, so other
load on the machine slows them equally. The result compares their thread CPU time per block.
"""

import argparse
import json
import math
import os
import statistics
import tempfile
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import trio

from bench import print_interpreter, runtimes
from bench.measures import rounded
from bench.table import BANK, BUY_IN, make_keys, make_table
from consensus.crypto.signing import key_id
from node.game.params import KB_PER_MINUTE_MAX, GameParams
from node.network.interfaces import reserve_port
from node.network.mesh import LinkSetup
from node.recording.recorder import RecordedReplica, RecordingTape
from node.recording.ring_buffer import RING_DIR, RecordingRing
from node.replica.replica import Replica
from node.runtime.runtime import ProtocolRuntime, replica_setup
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from transport.base import Address

NODES = 4
PAIRS = ((0, 1), (2, 3), (0, 2), (1, 3), (0, 3), (1, 2))
"""The recording nodes of successive runs. Each node records in half of the runs."""
HOST = "127.0.0.1"
WARMUP_ROLLS = 2
OVERHEAD_MAX = 0.03
"""Target: the recorder adds at most this fraction of CPU time."""
PARAMS = GameParams(buy_in=BUY_IN, bank=BANK, betting_min_ms=0, kb_per_minute=KB_PER_MINUTE_MAX)


@dataclass(frozen=True, slots=True)
class _BenchNode:
    """One node of the benchmark table. `finish_barrier` keeps it running until all are done."""

    root: Path
    table: Table
    keys: Keys
    port: int
    is_recording: bool
    finish_barrier: threading.Barrier

    def play(self, rolls: int) -> tuple[float, int]:
        """Play `rolls` rolls and return the CPU microseconds per block and the final height."""
        return trio.run(self._play, rolls)

    async def _play(self, rolls: int) -> tuple[float, int]:
        store = NodeJournal(self.root, self.table.chain_id, key_id(self.keys.identity.public_key))
        tape = RecordingTape(lambda entry: ring.append(entry))  # noqa: PLW0108  (defined below)
        ring: RecordingRing = RecordingRing(self.root, get_report=tape.encode_reports)
        with closing(store), closing(ring):
            resumed = replica_setup(self.table, self.keys), store.load(), store.block
            replica = RecordedReplica(tape, *resumed) if self.is_recording else Replica(*resumed)
            runtime = ProtocolRuntime(
                replica, store, self.table, LinkSetup(credentials_of(self.keys))
            )
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ring.run)
                await nursery.start(runtime.run, Address(HOST, self.port))
                nursery.start_soon(runtimes.play, runtime, math.inf)
                before = await runtimes.wait_for_view(
                    runtime, lambda view: view.rolls >= WARMUP_ROLLS
                )
                before_s = time.thread_time()
                after = await runtimes.wait_for_view(
                    runtime, lambda view: view.rolls >= WARMUP_ROLLS + rolls
                )
                cpu_s = time.thread_time() - before_s
                # The other nodes may still need this one's votes.
                await trio.to_thread.run_sync(self.finish_barrier.wait)
                nursery.cancel_scope.cancel()
        blocks = after.height - before.height
        return cpu_s * 1e6 / blocks, after.height


def play(directory: Path, rolls: int, recording: Sequence[int]) -> tuple[float, float, float]:
    """Run one table at which the nodes with the indexes in `recording` record.

    Returns:
        The mean CPU microseconds per block with and without the recorder, and the recorded bytes
        per block.
    """
    keys = make_keys(NODES)
    with ExitStack() as cleanup:
        ports = [cleanup.enter_context(reserve_port(Address(HOST, 0))).port for _ in keys]
    table = make_table(keys, ports, PARAMS)
    barrier = threading.Barrier(NODES)
    nodes = [
        _BenchNode(directory / str(index), table, node_keys, port, index in recording, barrier)
        for index, (node_keys, port) in enumerate(zip(keys, ports, strict=True))
    ]
    with ThreadPoolExecutor(NODES) as threads:
        results = list(threads.map(lambda node: node.play(rolls), nodes))
    with_us = [us for node, (us, _) in zip(nodes, results, strict=True) if node.is_recording]
    without_us = [us for node, (us, _) in zip(nodes, results, strict=True) if not node.is_recording]
    size = sum(
        file.stat().st_size
        for index in recording
        for file in (directory / str(index) / RING_DIR).glob("*")
    )
    blocks = sum(results[index][1] for index in recording)
    return statistics.mean(with_us), statistics.mean(without_us), size / blocks


def measure(rolls: int, runs: int) -> dict[str, object]:
    """Run `runs` tables of `rolls` rolls each and return the mean results."""
    results = []
    for run in range(runs):
        with tempfile.TemporaryDirectory() as directory:
            results.append(play(Path(directory), rolls, PAIRS[run % len(PAIRS)]))
    with_us, without_us, sizes = (statistics.mean(column) for column in zip(*results, strict=True))
    overhead = with_us / without_us - 1
    metrics = {
        "with_us": with_us,
        "without_us": without_us,
        "overhead": overhead,
        "bytes_per_block": sizes,
    }
    return {
        "benchmark": "recorder",
        "rolls": rolls,
        "runs": runs,
        "cores": os.cpu_count(),
        **rounded(metrics),
        "overhead_max": OVERHEAD_MAX,
        "meets_target": overhead <= OVERHEAD_MAX,
    }


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.recorder", description=__doc__)
    parser.add_argument("--rolls", type=int, default=20, help="rolls per run")
    parser.add_argument("--runs", type=int, default=12, help="number of runs, each at a new table")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    result = measure(arguments.rolls, arguments.runs)
    if arguments.json:
        print(json.dumps(result, indent=2))
        return
    print(
        f"CPU per block: {result['without_us']} us without the recorder, "
        f"{result['with_us']} us with it ({result['overhead']:.1%} more); "
        f"{result['bytes_per_block']:.0f} bytes recorded per block"
    )


if __name__ == "__main__":
    print_interpreter()
    main()
