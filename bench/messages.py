"""Compare the CPU cost of each message type, and of blocks, with what a replica charges.

One replica at a table of four receives the most expensive messages that a member can construct, one
type at a time. A sole validator then builds blocks of its guests' actions. The charges in
`node/replica/peer_budget.py` are rounded from these results, and `netsim` turns them into time. All
costs scale together on another machine, so what matters is that none is out of proportion.
"""

import argparse
import json
import statistics
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

from msgspec.structs import replace

from bench import print_interpreter
from bench.measures import probe_verify_per_s, rounded
from consensus.crypto.signing import Signer
from consensus.encoding import digest
from consensus.protocol.effects import BlockLogged
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy
from netsim.byzantine.request_flood import FLOOD_TYPES, expensive_frame
from netsim.cluster.adversary import AdversaryContext
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit, TakeDown
from node.replica.effects import PeerId
from node.replica.mempool import AnyOperation, sign_action
from node.storage.journal import NodeJournal
from tests.harness.craps_cluster import SCRIPTED_PARAMS, CrapsCluster

ROLLS = 10
FRAMES = 40
INTERVAL_MS = 1_000
"""Virtual time between messages. It is long enough that the sender is never throttled."""
BLOCKS = 500
BLOCK_SHAPES = ((1, 1, 1), (1_000, 1, 1), (1_000, 500, 1), (1_000, 500, 16))
"""The (guests, actions, operations per action) of the measured blocks. They isolate each cost."""
BLOCKS_PER_SHAPE = 5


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


def measure_blocks() -> dict[str, dict[str, float]]:
    """Return the median CPU time and the charge per shape of block, in microseconds.

    They include decoding the actions, but not verifying their signatures.
    """
    table = CrapsCluster(1, seed=4, params=replace(SCRIPTED_PARAMS, bank=10**9, hall=1))
    network, replica = table.network, table.replicas[0]
    phones: list[Signer] = []

    def finalize(actions: Sequence[Sequence[AnyOperation]]) -> tuple[float, int]:
        """Let the first phones each take an action, and return the CPU time and the charge."""
        accounts = replica.final.game.accounts
        envelopes = [
            sign_action(
                phones[slot - 1], table.chain_id, slot, accounts[slot].seq + 1, each
            ).envelope
            for slot, each in enumerate(actions, 1)
        ]
        charged_us, start_ns = replica.budget.total_us, time.process_time_ns()
        effects = replica.forward(envelopes, network.clock(0))
        while replica.final.game.accounts[1].seq == accounts[1].seq:
            network.now_ms += 1
            effects += replica.handle_deadline(network.clock(0))
        costs = (time.process_time_ns() - start_ns) / 1_000, replica.budget.total_us - charged_us
        network.perform(0, effects)
        network.run(network.now_ms + INTERVAL_MS)
        return costs

    costs = {}
    bet_and_take_down = (PlaceBet(0, CrapsBet.FIELD, 0, 5), TakeDown(0, CrapsBet.FIELD, 0))
    for guests, actions, operations in BLOCK_SHAPES:
        while len(phones) < guests:
            key, admit = table.invent_phone(len(phones))
            phones.append(key)
            table.submit_and_wait(0, admit)
        finalize([[Sit(0)]] * actions)
        action = (bet_and_take_down * operations)[:operations]
        samples = [finalize([action] * actions) for _ in range(BLOCKS_PER_SHAPE)]
        cpu_us, charged_us = map(statistics.median, zip(*samples, strict=True))
        name = f"{guests} guests, {actions} x {operations}"
        costs[name] = {"cpu_us": cpu_us, "charged_us": charged_us}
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
    blocks = {name: rounded(metrics) for name, metrics in measure_blocks().items()}
    verify_per_s = probe_verify_per_s()
    result = {
        "benchmark": "messages",
        "kinds": kinds,
        "blocks": blocks,
        "read_us": round(measure_read_us(), 1),
        "ed25519_verify_per_s": round(verify_per_s),
    }
    if arguments.json:
        print(json.dumps(result, indent=2))
        return
    for title, rows in (("us per message", kinds), ("us per block", blocks)):
        print(f"{title:24}{'CPU':>10}{'charged':>10}")
        for name, metrics in rows.items():
            print(f"{name:24}{metrics['cpu_us']:>10,.0f}{metrics['charged_us']:>10,.0f}")
    print(f"reading one block from the store: {result['read_us']} us")
    print(f"verifying a signature: {1e6 / verify_per_s:.0f} us")


if __name__ == "__main__":
    print_interpreter()
    main()
