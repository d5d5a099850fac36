"""What the flight recorder costs: at one table two of four nodes have it and two have none, in turns.

Real nodes on loopback, each with its own store, its own thread and a bot that plays craps. They do the same
work at the same time, so whatever else this machine does slows all of them alike; what counts is the
processor time of their threads for a block.
"""

import argparse
import json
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

from bench.measures import rounded
from bench.table import BANK, BUY_IN, make_keys, make_table
from consensus.crypto.signing import key_id
from node.client.play import Bot
from node.client.strategies import STRATEGIES
from node.game.params import GameParams
from node.game.registry import CRAPS
from node.recording.recorder import RecordedReplica, RecordingTape
from node.recording.ring_buffer import RING_FOLDER, RecordingRing
from node.replica.replica import Replica
from node.runtime.control import Control
from node.runtime.runtime import ProtocolRuntime
from node.runtime.startup import setup_of
from node.storage.config import held_port
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, rules_of
from transport.base import Address

NODES = 4
PAIRS = ((0, 1), (2, 3), (0, 2), (1, 3), (0, 3), (1, 2))
"""Which nodes record, turn by turn: each as often as not."""
HOST = "127.0.0.1"
WARM_ROLLS = 2
SHARE_MAX = 0.03
"""The bar."""
TERMS = GameParams(buy_in=BUY_IN, bank=BANK, betting_min_ms=0)


@dataclass(frozen=True, slots=True)
class _Seat:
    """One node of the table; `start` lets all begin together."""

    root: Path
    table: Table
    keys: Keys
    port: int
    records: bool
    start: threading.Barrier

    def play(self, rolls: int) -> tuple[float, int]:
        """Play so many rolls; return the processor time of a block, in microseconds, and the blocks."""
        return trio.run(self._play, rolls)

    async def _play(self, rolls: int) -> tuple[float, int]:
        store = NodeJournal(self.root, self.table.chain_id, key_id(self.keys.identity.public_key))
        with closing(store), closing(RecordingRing(self.root)) as ring:
            resumed = setup_of(self.table, self.keys), store.load(), store.block
            tape = RecordingTape(ring.keep)
            ring.account = tape.account
            replica = RecordedReplica(tape, *resumed) if self.records else Replica(*resumed)
            runtime = ProtocolRuntime(replica, store, self.table, credentials_of(self.keys))
            control, rules = Control(runtime), rules_of(self.table)
            strategy = STRATEGIES[CRAPS]["pass"].make(rules, self.port)
            bot = Bot(control, strategy, rules, pace_seconds=0, patience_seconds=0)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ring.run)
                await nursery.start(runtime.run, Address(HOST, self.port))
                nursery.start_soon(bot.run, None)
                before = await control.see(lambda view: view.rolls >= WARM_ROLLS)
                before_s = time.thread_time()
                after = await control.see(lambda view: view.rolls >= WARM_ROLLS + rolls)
                taken_s = time.thread_time() - before_s
                await trio.to_thread.run_sync(self.start.wait)  # nobody leaves before the others
                nursery.cancel_scope.cancel()
        blocks = after.height - before.height
        return taken_s * 1e6 / blocks, after.height


def play(folder: Path, rolls: int, recording: Sequence[int]) -> tuple[float, float, float]:
    """Let a table play at which these nodes record.

    Returns the processor time of a block for one that records and for one that does not, in microseconds, and what the
    recording of a block takes, in bytes.
    """
    keys = make_keys(NODES)
    with ExitStack() as held:
        ports = [held.enter_context(held_port(Address(HOST, 0))).port for _ in keys]
    table = make_table(keys, ports, TERMS)
    barrier = threading.Barrier(NODES)
    seats = [
        _Seat(folder / str(at), table, each, port, at in recording, barrier)
        for at, (each, port) in enumerate(zip(keys, ports, strict=True))
    ]
    with ThreadPoolExecutor(NODES) as threads:
        taken = list(threads.map(lambda seat: seat.play(rolls), seats))
    with_us = [us for seat, (us, _) in zip(seats, taken, strict=True) if seat.records]
    without_us = [us for seat, (us, _) in zip(seats, taken, strict=True) if not seat.records]
    size = sum(
        file.stat().st_size
        for at in recording
        for file in (folder / str(at) / RING_FOLDER).glob("*")
    )
    blocks = sum(taken[at][1] for at in recording)
    return statistics.mean(with_us), statistics.mean(without_us), size / blocks


def measure(rolls: int, turns: int) -> dict[str, object]:
    """Return the figures of all turns."""
    found = []
    for turn in range(turns):
        with tempfile.TemporaryDirectory() as folder:
            found.append(play(Path(folder), rolls, PAIRS[turn % len(PAIRS)]))
    with_us, without_us, sizes = (statistics.mean(column) for column in zip(*found, strict=True))
    share = with_us / without_us - 1
    figures = {"with_us": with_us, "without_us": without_us, "share": share, "bytes": sizes}
    return {
        "benchmark": "recorder",
        "rolls": rolls,
        "turns": turns,
        "cores": os.cpu_count(),
        **rounded(figures),
        "share_max": SHARE_MAX,
        "holds": share <= SHARE_MAX,
    }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(prog="python -m bench.recorder", description=__doc__)
    parser.add_argument("--rolls", type=int, default=20, help="in a turn")
    parser.add_argument("--turns", type=int, default=12, help="a table each")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    result = measure(arguments.rolls, arguments.turns)
    if arguments.json:
        print(json.dumps(result, indent=2))
        return
    print(
        f"{result['without_us']} us of a processor for a block, {result['with_us']} us with the recorder: "
        f"{result['share']:.1%} more; it writes {result['bytes']:.0f} bytes"
    )


if __name__ == "__main__":
    main()
