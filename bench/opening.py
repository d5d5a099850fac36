"""How long a node needs to open its folder, with so many blocks in its books.

    python -m bench.opening --blocks 200 200000

Somebody plays alone for a moment. Further blocks, with finals and rolls, are written below the first one, which is
quicker than to play a year. What counts is the processor time of a real node until it answers.
"""

import argparse
import json
import os
import shutil
import statistics
import tempfile
from contextlib import closing
from pathlib import Path
from random import Random

import trio

from consensus.protocol.effects import BlockLogged, FinalLogged, LogRecord, RollLogged
from netsim.stress.crash_recovery import play_alone
from node.cli.demo_table import NodeProcess
from node.errors import OperatorError
from node.runtime.control_socket import open_control
from node.storage.config import DataDir
from node.storage.journal import NodeJournal
from node.storage.store import Store

PLAYED = 100
BLOCK_BYTES = 1_000
BLOCKS_PER_ROLL = 4
PER_COMMIT = 2_000
START_SECONDS = 120


def add_history(folder: Path, blocks: int) -> None:
    """Write so many blocks below the first one of a folder whose node is stopped."""
    with closing(Store(folder)) as store:
        table, owner = store.chain_id, store.owner
    rng = Random("history")
    with closing(NodeJournal(folder, table, owner)) as store:
        for begin in range(0, blocks, PER_COMMIT):
            store._writer.execute("BEGIN IMMEDIATE")  # noqa: SLF001  (no node writes like this)
            for number in range(begin, min(begin + PER_COMMIT, blocks)):
                height, name = -number, rng.randbytes(32)
                records: list[LogRecord] = [
                    BlockLogged(hash=name, height=height, view=0, header=b"", body=rng.randbytes(BLOCK_BYTES)),
                    FinalLogged(height=height, view=0, hash=name, certificate=b""),
                ]  # fmt: skip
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

    _put_meta(store._writer, "seal", store._seal.pack())  # noqa: SLF001


async def opening_ms(folder: Path) -> float:
    """Return the processor time of a node from its start until it answers."""
    process = NodeProcess("node", DataDir(folder), ("run", "--data", str(folder)))
    await process.start()
    assert process.process is not None, "it was started"
    with trio.fail_after(START_SECONDS):
        while True:
            try:
                async with await open_control(folder) as client:
                    await client.status()
                break
            except OperatorError:
                await trio.sleep(0.01)
    took = _processor_ms(process.process.pid)
    await process.stop()
    return took


def _processor_ms(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
    return sum(map(int, fields[11:13])) * 1_000 / os.sysconf("SC_CLK_TCK")


def main() -> None:
    """Parse the arguments, measure in turns, print."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.opening", description=__doc__.split("\n", 1)[0]
    )
    parser.add_argument("--blocks", type=int, nargs="+", default=[200, 200_000])
    parser.add_argument("--times", type=int, default=5)
    chosen = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="bench-") as root:
        played = trio.run(play_alone, Path(root) / "played", PLAYED)
        folders = {}
        for blocks in chosen.blocks:
            folders[blocks] = Path(shutil.copytree(played, Path(root) / str(blocks)))
            add_history(folders[blocks], blocks - PLAYED)
        took: dict[int, list[float]] = {blocks: [] for blocks in folders}
        for _ in range(chosen.times):
            for blocks, folder in folders.items():
                took[blocks].append(trio.run(opening_ms, folder))
    print(
        json.dumps(
            {"opening_ms": {n: statistics.median(ms) for n, ms in took.items()}, "all": took}
        )
    )


if __name__ == "__main__":
    main()
