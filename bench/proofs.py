"""Benchmark the size of bet proofs and the speed of verifying proofs and stores.

Four players play craps with real signatures, and the validator set changes twice. The benchmark
then builds and verifies a proof of a recently settled bet. It also audits a data directory as
`bitcraps verify` does, which re-executes every block and checks every signature. Times are CPU time
on one core. `bundle_max_seals` is the number of validator set changes up to which a proof stays
under 16 KiB.
"""

import argparse
import json
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

from bench import print_interpreter
from bench.measures import rounded
from bench.targets import Target, exit_if_missed
from consensus.crypto.signing import key_id, verify
from consensus.encoding import decode_as, encode
from node.game.receipts import ReceiptCode
from node.proofs.audit import audit_data_dir
from node.proofs.lineage import Lineage
from node.proofs.prover import Prover
from node.proofs.verifier import MAGIC, Bundle, check_bundle
from node.replica.membership import EPOCH_MS_MIN, SetVote
from node.storage.config import TableDir
from node.storage.store import NodeStore
from node.storage.table_file import save_table
from tests.harness.craps_cluster import CrapsCluster
from tests.harness.data_dirs import chain_of_records

BLOCKS = 1_000
VALIDATOR_CHANGES = 2
BUNDLE_BYTES = 16 << 10
CHECKS = 100
LIMIT_MS = 3_600_000
RECORDS_PER_COMMIT = 5_000
"""Records per transaction when a simulated chain is written to a store."""


def build_chain(blocks: int) -> CrapsCluster:
    """Simulate a table until it has `blocks` blocks, with evenly spaced validator changes."""
    table = CrapsCluster(4, seed=1, signatures="cached", with_descriptor=True)
    for change in range(VALIDATOR_CHANGES + 1):
        goal = blocks * (change + 1) // (VALIDATOR_CHANGES + 1)
        while table.replicas[0].final.height < goal:
            table.play(len(table.rolls) + 1, LIMIT_MS)
        if change < VALIDATOR_CHANGES:
            receipt = table.submit_and_wait(2, SetVote(change % 2))
            assert receipt.code == ReceiptCode.DONE, receipt
            table.network.run(table.network.now_ms + EPOCH_MS_MIN + 5_000)
    table.settle()
    return table


def timed[T](call: Callable[[], T]) -> tuple[float, T]:
    """Return the CPU seconds and the result of one call."""
    start = time.process_time()
    result = call()
    return time.process_time() - start, result


def measure(blocks: int) -> dict[str, object]:
    """Run the benchmark on a chain of `blocks` blocks and return the results."""
    table = build_chain(blocks)
    assert table.table is not None, "the cluster was created with a table file"
    records = table.network.hosts[0].disk.records
    chain = chain_of_records(records)
    last = [result.height for result in table.results if result.rolls][-1]
    new_prover = partial(Prover, Lineage(table.table, chain, table.verify))
    bets = [bet for bet in new_prover().list_bets() if bet.id.height < last]
    bet = bets[-1]
    prove_s, data = timed(lambda: new_prover().prove_bet(bet.id))
    check_s, _ = timed(lambda: [check_bundle(data, verify) for _ in range(CHECKS)])
    seals = decode_as(data[len(MAGIC) :], Bundle).epochs
    seal_bytes = max(len(encode(step)) for step in seals)
    base_bytes = len(data) - sum(len(encode(step)) for step in seals)
    with tempfile.TemporaryDirectory(prefix="bench-") as root:
        table_dir = TableDir(Path(root))
        save_table(table_dir.table, table.table)
        owner_id = key_id(table.identity_of(0))
        with closing(NodeStore(table_dir.root, table.chain_id, owner_id)) as journal:
            for start in range(0, len(records), RECORDS_PER_COMMIT):
                journal.append(records[start : start + RECORDS_PER_COMMIT])
        audit_s, audit = timed(lambda: audit_data_dir(table_dir.root, table.chain_id))
        store_bytes = sum(file.stat().st_size for file in table_dir.root.glob("store.db*"))
    return {
        "benchmark": "proofs",
        "blocks": chain.newest,
        "epochs": audit.epochs,
        "bundle_bytes": len(data),
        "bundle_bytes_per_seal": seal_bytes,
        "bundle_max_seals": (BUNDLE_BYTES - base_bytes) // seal_bytes,
        "prove_s": prove_s,
        "bundles_per_s": CHECKS / check_s,
        "verified_blocks_per_s": audit.blocks / audit_s,
        "signatures_per_block": audit.signatures / audit.blocks,
        "store_bytes_per_block": store_bytes / audit.blocks,
    }


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.proofs", description="Measure proof size and speed."
    )
    parser.add_argument("--blocks", type=int, default=BLOCKS, help="length of the chain")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    result: dict[str, Any] = rounded(measure(arguments.blocks))
    lines = [f"{name}: {value}" for name, value in result.items()]
    print(json.dumps(result, indent=2) if arguments.json else "\n".join(lines))
    exit_if_missed(Target("bundle_bytes", result["bundle_bytes"], BUNDLE_BYTES))


if __name__ == "__main__":
    print_interpreter()
    main()
