"""What each kind of message takes of a node's processor, beside what its sender is charged for it.

One replica of a table of four hears the most laborious messages that a member can make, a kind at a
time. The prices in `node/replica/peer_budget.py` are rounded from this; on another machine all of them
change together, so what counts is that no kind stands out.
"""

import argparse
import json
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

from bench.measures import probe_verify_per_s, rounded
from consensus.encoding import digest
from consensus.protocol.effects import BlockLogged
from netsim.byzantine.consensus_attacks import Adversary, Quiet
from netsim.byzantine.request_flood import KINDS, demand
from netsim.cluster.counter_cluster import AdversarySeat
from netsim.cluster.craps_cluster import CrapsCluster
from node.replica.effects import PeerId
from node.storage.journal import NodeJournal

ROLLS = 10
FRAMES = 40
EVERY_MS = 1_000
"""Virtual time between two messages: nobody has to wait."""
BLOCKS = 500


def measure_messages() -> dict[str, dict[str, float]]:
    """Return for each kind of message what one takes and what is charged, in microseconds."""
    cheats: list[Adversary] = []

    def boot(seat: AdversarySeat) -> Adversary:
        cheats.append(Adversary(seat, Quiet(), Random("bench")))
        return cheats[-1]

    table = CrapsCluster(4, seed=4, adversaries={3: boot}, signatures="ed25519")
    table.play(ROLLS, limit_ms=600_000)
    network, replica, found = table.network, table.replicas[0], {}
    for number in KINDS:
        frames = [demand(cheats[-1], PeerId(0), number) for _ in range(FRAMES)]
        charged_us, took_ns = -replica.workload.done_us, 0
        for data in frames:
            network.now_ms += EVERY_MS
            now = network.clock(0)
            start_ns = time.process_time_ns()
            replica.receive([(PeerId(3), data)], now)
            took_ns += time.process_time_ns() - start_ns
        charged_us += replica.workload.done_us
        found[number.name] = {"took": took_ns / 1_000 / FRAMES, "charged": charged_us / FRAMES}
    return found


def measure_read_us() -> float:
    """Return how long a node's store takes for a block."""
    with tempfile.TemporaryDirectory(prefix="bitcraps-bench-") as folder:
        store = NodeJournal(Path(folder), bytes(32), bytes(8))
        names: Sequence[bytes] = [
            digest("bench", bytes((at % 256, at // 256))) for at in range(BLOCKS)
        ]
        store.append(
            [
                BlockLogged(hash=name, height=at, view=at, header=bytes(220), body=bytes(500))
                for at, name in enumerate(names, 1)
            ]
        )
        start_ns = time.process_time_ns()
        for name in names:
            store.block(name)
        took_ns = time.process_time_ns() - start_ns
        store.close()
    return took_ns / 1_000 / BLOCKS


def main() -> None:
    """Parse the arguments, measure, print."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.messages", description=__doc__.split("\n", 1)[0]
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    kinds = {name: rounded(figures) for name, figures in measure_messages().items()}
    result = {
        "benchmark": "messages",
        "kinds": kinds,
        "read_us": round(measure_read_us(), 1),
        "ed25519_verify_per_s": round(probe_verify_per_s()),
    }
    if arguments.json:
        print(json.dumps(result, indent=2))
        return
    print(f"{'us a message':16}{'took':>10}{'charged':>10}")
    for name, figures in kinds.items():
        print(f"{name:16}{figures['took']:>10,.0f}{figures['charged']:>10,.0f}")
    print(f"a block from the store: {result['read_us']} us")


if __name__ == "__main__":
    main()
