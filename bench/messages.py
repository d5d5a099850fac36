"""Compare the CPU cost of each message type with its charge against the peer budget.

One replica at a table of four receives the most expensive messages that a member can construct, one
type at a time. The charges in `node/replica/peer_budget.py` are rounded from these results. All
costs scale together on another machine, so what matters is that no type is out of proportion.
"""

import argparse
import json
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

from bench import print_interpreter
from bench.craps_cluster import CrapsCluster
from bench.measures import probe_verify_per_s, rounded
from consensus.encoding import digest
from consensus.protocol.effects import BlockLogged
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy
from netsim.byzantine.request_flood import FLOOD_TYPES, expensive_frame
from netsim.cluster.adversary import AdversaryContext
from node.replica.effects import PeerId
from node.storage.journal import NodeJournal

ROLLS = 10
FRAMES = 40
INTERVAL_MS = 1_000
"""Virtual time between messages. It is long enough that the sender is never throttled."""
BLOCKS = 500


def measure_messages() -> dict[str, dict[str, float]]:
    """Return the CPU time and the budget charge per message type, in microseconds."""
    adversaries: list[Adversary] = []

    def boot(seat: AdversaryContext) -> Adversary:
        adversaries.append(Adversary(seat, HonestStrategy(), Random("bench")))
        return adversaries[-1]

    table = CrapsCluster(4, seed=4, adversaries={3: boot}, signatures="ed25519")
    table.play(ROLLS, limit_ms=600_000)
    network, replica, costs = table.network, table.replicas[0], {}
    for frame_type in FLOOD_TYPES:
        frames = [expensive_frame(adversaries[-1], PeerId(0), frame_type) for _ in range(FRAMES)]
        charged_us, cpu_ns = -replica.budget.total_us, 0
        for data in frames:
            network.now_ms += INTERVAL_MS
            now = network.clock(0)
            start_ns = time.process_time_ns()
            replica.receive([(PeerId(3), data)], now)
            cpu_ns += time.process_time_ns() - start_ns
        charged_us += replica.budget.total_us
        costs[frame_type.name] = {
            "cpu_us": cpu_ns / 1_000 / FRAMES,
            "charged_us": charged_us / FRAMES,
        }
    return costs


def measure_read_us() -> float:
    """Return the CPU microseconds needed to read one block from a node's store."""
    with tempfile.TemporaryDirectory(prefix="bitcraps-bench-") as data_dir:
        store = NodeJournal(Path(data_dir), bytes(32), bytes(8))
        block_hashes: Sequence[bytes] = [
            digest("bench", bytes((index % 256, index // 256))) for index in range(BLOCKS)
        ]
        store.append(
            [
                BlockLogged(
                    hash=block_hash, height=index, view=index, header=bytes(220), body=bytes(500)
                )
                for index, block_hash in enumerate(block_hashes, 1)
            ]
        )
        start_ns = time.process_time_ns()
        for block_hash in block_hashes:
            store.block(block_hash)
        cpu_ns = time.process_time_ns() - start_ns
        store.close()
    return cpu_ns / 1_000 / BLOCKS


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.messages", description=__doc__.split("\n", 1)[0]
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    kinds = {name: rounded(metrics) for name, metrics in measure_messages().items()}
    result = {
        "benchmark": "messages",
        "kinds": kinds,
        "read_us": round(measure_read_us(), 1),
        "ed25519_verify_per_s": round(probe_verify_per_s()),
    }
    if arguments.json:
        print(json.dumps(result, indent=2))
        return
    print(f"{'us per message':16}{'CPU':>10}{'charged':>10}")
    for name, metrics in kinds.items():
        print(f"{name:16}{metrics['cpu_us']:>10,.0f}{metrics['charged_us']:>10,.0f}")
    print(f"reading one block from the store: {result['read_us']} us")


if __name__ == "__main__":
    print_interpreter()
    main()
