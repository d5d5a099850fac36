"""Benchmark how fast a node with an empty disk catches up with a table of four.

Three replicas build a chain in the simulator, with real signatures. The fourth then joins twice:
once by block sync, which fetches and executes every block, and once by state sync. CPU time is that
of the joining replica only. `bytes_per_block` counts all traffic during the catch-up.

With `--processes` the measurement is repeated with real processes, sockets and stores. `rss_mib` is
the peak memory of the joining process, and `rss_start_mib` is its peak before it connected. Finally
one of the other three nodes stops and the joining node submits an operation. That operation can be
finalized only if the joining node votes.
"""

import argparse
import json
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, override

from bench import print_interpreter
from bench.agreement import SimulatedTable
from bench.measures import rounded
from bench.processes import free_ports, run_workers
from bench.table import make_table
from consensus.crypto.signing import key_id
from consensus.protocol.effects import FinalLogged, LogRecord
from netsim.model.host import Disk
from node.replica.replica import Setup
from node.replica.state_sync import SYNC_LAG_BLOCKS
from node.runtime.runtime import replica_setup
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys
from node.storage.table_file import Table
from node.system import IS_LINUX

NODES = 4
BLOCKS = 10_000
MODULE = "bench.catch_up_node"
RECORDS_PER_COMMIT = 5_000
"""Records per transaction when a simulated chain is written to a store."""


class PreparedChain(SimulatedTable):
    """Simulated table at which all nodes but one have built a chain.

    It uses real table parameters, so node processes can load the chain.
    """

    def __init__(self, blocks: int) -> None:
        """Build a chain of `blocks` blocks."""
        self.table: Table | None = None
        super().__init__(NODES, up=NODES - 1)
        self.finalize_blocks(blocks)

    @override
    def setup(self, keys: Keys) -> Setup:
        """Return the startup configuration of the node that owns `keys`."""
        if self.table is None:
            self.ports = free_ports(NODES)
            self.table = make_table(self.keys, self.ports)
        return replica_setup(self.table, keys)

    @property
    def height(self) -> int:
        """The height of the latest finalized block."""
        return self.nodes[0].replica.final.height


def measure_simulated(chain: PreparedChain, *, serves_states: bool) -> dict[str, float]:
    """Start the last node with an empty disk and return the cost of reaching the chain tip."""
    network, height = chain.network, chain.height
    for index in range(NODES - 1):
        network.crash(index)
        chain.serves_states = serves_states
        network.boot(index)
    chain.serves_states = True
    # The restarted nodes must finalize their latest blocks again.
    chain.run_until(lambda: chain.height >= height)
    start_ms, sent = network.now_ms, network.counts.bytes
    network.boot(NODES - 1)
    late = chain.nodes[NODES - 1]
    spent_ns = 0
    while chain.nodes[NODES - 1].replica.final.height < height:
        network.run(network.now_ms + 1)
        if late.rebased:
            spent_ns += late.cpu_ns
            network.crash(NODES - 1)
            network.boot(NODES - 1)
            late = chain.nodes[NODES - 1]
    spent_ns += late.cpu_ns
    network.crash(NODES - 1)
    executed = sum(
        isinstance(record, FinalLogged) for record in network.hosts[NODES - 1].disk.records
    )
    network.hosts[NODES - 1].disk = Disk()
    return {
        "blocks": height,
        "executed": executed,
        "blocks_per_s": height * 1e9 / spent_ns,
        "cpu_s": spent_ns / 1e9,
        "bytes_per_block": (network.counts.bytes - sent) / height,
        "virtual_ms": network.now_ms - start_ms,
    }


def write_store(data_dir: Path, table: Table, keys: Keys, records: Sequence[LogRecord]) -> None:
    """Write the records of a simulated disk to a real store in `data_dir`."""
    with closing(
        NodeJournal(data_dir, table.chain_id, key_id(keys.identity.public_key))
    ) as journal:
        for start in range(0, len(records), RECORDS_PER_COMMIT):
            journal.append(records[start : start + RECORDS_PER_COMMIT])


def measure_processes(chain: PreparedChain, root: Path, *, serves_states: bool) -> dict[str, float]:
    """Measure the catch-up with real node processes, whose data is stored under `root`."""
    table = chain.table
    assert table is not None, "the table is created when the first node starts"
    kind = "state" if serves_states else "blocks"
    configurations: list[dict[str, object]] = [
        {
            "data_dir": str(root / f"{kind}-{index}"),
            "me": index,
            "nodes": NODES,
            "ports": chain.ports,
            "serves_states": serves_states,
        }
        for index in range(NODES)
    ]
    for index in range(NODES - 1):
        records = chain.network.hosts[index].disk.records
        write_store(root / f"{kind}-{index}", table, chain.keys[index], records)
    with ExitStack() as third, run_workers(MODULE, configurations[:2]):
        third.enter_context(run_workers(MODULE, configurations[2:3]))
        start = time.perf_counter()
        with run_workers(MODULE, configurations[3:]) as late:
            (metrics,) = late.phase("wait_for_height", height=chain.height)
            seconds = time.perf_counter() - start
            third.close()
            (outcome,) = late.phase("submit")
    assert outcome == "final", outcome
    return {
        "blocks": chain.height,
        "blocks_per_s": chain.height / metrics["cpu_s"],
        "wall_s": seconds,
        **metrics,
    }


def measure(blocks: int, *, processes: bool) -> dict[str, Any]:
    """Run the benchmark and return the results of each catch-up method."""
    chain = PreparedChain(blocks)
    results: dict[str, Any] = {
        "benchmark": "catch_up",
        "nodes": NODES,
        "by_blocks": rounded(measure_simulated(chain, serves_states=False)),
    }
    if chain.height >= SYNC_LAG_BLOCKS:
        results["by_state"] = rounded(measure_simulated(chain, serves_states=True))
    if processes:
        with tempfile.TemporaryDirectory(prefix="bench-") as root:
            by_blocks = measure_processes(chain, Path(root), serves_states=False)
            results["processes_by_blocks"] = rounded(by_blocks)
            if chain.height >= SYNC_LAG_BLOCKS:
                by_state = measure_processes(chain, Path(root), serves_states=True)
                results["processes_by_state"] = rounded(by_state)
    return results


def format_results(result: dict[str, Any]) -> str:
    """Format the results as text, with one line per catch-up method."""
    return "\n".join(
        f"{name}: " + ", ".join(f"{field} {value}" for field, value in metrics.items())
        for name, metrics in result.items()
        if isinstance(metrics, dict)
    )


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.catch_up", description="Measure how fast a node catches up."
    )
    parser.add_argument(
        "--blocks", type=int, default=BLOCKS, help="number of blocks to catch up on"
    )
    parser.add_argument("--processes", action="store_true", help="also measure real node processes")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    if arguments.processes and not IS_LINUX:
        parser.error("--processes needs Linux, because it reads memory use from /proc")
    result = measure(arguments.blocks, processes=arguments.processes)
    print(json.dumps(result, indent=2) if arguments.json else format_results(result))


if __name__ == "__main__":
    print_interpreter()
    main()
