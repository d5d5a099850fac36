"""Benchmark a node's startup time as a function of the number of stored blocks.

Run `python -m bench.opening --blocks 200 200000`.

One player plays a short session. Synthetic blocks, finalizations and rolls are then inserted below
the first block, which is much faster than playing them. The result is the CPU time of a real node
process from its start until it answers a status request.
"""

import argparse
import json
import shutil
import statistics
import tempfile
from contextlib import closing
from pathlib import Path
from random import Random

import trio

from bench import print_interpreter
from bench.data_dirs import create_played_data_dir
from bench.measures import cpu_seconds
from consensus.protocol.effects import BlockLogged, FinalLogged, LogRecord, RollLogged
from node.app.demo_table import NodeProcess
from node.control.control_socket import open_control
from node.control.requests import GetStatus
from node.errors import OperatorError
from node.storage.config import DataDir
from node.storage.journal import NodeJournal
from node.storage.store import Store
from node.system import IS_LINUX

PLAYED_BLOCKS = 100
BLOCK_BYTES = 1_000
BLOCKS_PER_ROLL = 4
BLOCKS_PER_COMMIT = 2_000
START_TIMEOUT_SECONDS = 120


def add_history(data_dir: Path, blocks: int) -> None:
    """Insert `blocks` synthetic blocks below the first block in a stopped node's store."""
    with closing(Store(data_dir)) as store:
        table, owner = store.chain_id, store.owner
    rng = Random("history")
    with closing(NodeJournal(data_dir, table, owner)) as store:
        for start in range(0, blocks, BLOCKS_PER_COMMIT):
            store._writer.execute("BEGIN IMMEDIATE")  # noqa: SLF001  (bypasses the write-ahead log)
            for number in range(start, min(start + BLOCKS_PER_COMMIT, blocks)):
                height, block_hash = -number, rng.randbytes(32)
                records: list[LogRecord] = [
                    BlockLogged(
                        hash=block_hash,
                        height=height,
                        view=0,
                        header=b"",
                        body=rng.randbytes(BLOCK_BYTES),
                    ),
                    FinalLogged(height=height, view=0, hash=block_hash, certificate=b""),
                ]
                if number % BLOCKS_PER_ROLL == 0:
                    records.append(
                        RollLogged(
                            session=0, number=-number, height=height, proof=rng.randbytes(300)
                        )
                    )
                for record in records:
                    store._insert(record)  # noqa: SLF001
            _seal(store)
            store._writer.execute("COMMIT")  # noqa: SLF001


def _seal(store: NodeJournal) -> None:
    from node.storage.store import _put_meta

    _put_meta(store._writer, "seal", store._manifest.pack())  # noqa: SLF001


async def measure_startup_ms(data_dir: Path) -> float:
    """Start a node and return its CPU milliseconds until it answers a status request."""
    process = NodeProcess("node", DataDir(data_dir), ("run", "--data", str(data_dir)))
    await process.start()
    assert process.process is not None, "the process has been started"
    with trio.fail_after(START_TIMEOUT_SECONDS):
        while True:
            try:
                async with await open_control(data_dir) as client:
                    await client.call(GetStatus())
                break
            except OperatorError:
                await trio.sleep(0.01)
    cpu_ms = cpu_seconds(process.process.pid) * 1_000
    await process.stop()
    return cpu_ms


def main() -> None:
    """Run the benchmark from the command line, alternating between the store sizes."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.opening", description=__doc__.split("\n", 1)[0]
    )
    parser.add_argument("--blocks", type=int, nargs="+", default=[200, 200_000])
    parser.add_argument("--runs", type=int, default=5)
    arguments = parser.parse_args()
    if not IS_LINUX:
        parser.error("this benchmark needs Linux, because it reads CPU times from /proc")
    with tempfile.TemporaryDirectory(prefix="bench-") as root:
        template_dir = trio.run(create_played_data_dir, Path(root) / "played", PLAYED_BLOCKS)
        data_dirs = {}
        for blocks in arguments.blocks:
            data_dirs[blocks] = Path(shutil.copytree(template_dir, Path(root) / str(blocks)))
            add_history(DataDir(data_dirs[blocks]).require_current().root, blocks - PLAYED_BLOCKS)
        cpu_ms: dict[int, list[float]] = {blocks: [] for blocks in data_dirs}
        for _ in range(arguments.runs):
            for blocks, data_dir in data_dirs.items():
                cpu_ms[blocks].append(trio.run(measure_startup_ms, data_dir))
    print(
        json.dumps(
            {"startup_ms": {n: statistics.median(ms) for n, ms in cpu_ms.items()}, "all": cpu_ms}
        )
    )


if __name__ == "__main__":
    print_interpreter()
    main()
