"""A simulated table with a signed descriptor, from which proofs can be built."""

from collections.abc import Sequence
from contextlib import closing
from functools import cached_property
from pathlib import Path
from typing import Any

from consensus.protocol.effects import LogRecord
from node.group.stored_tables import store_new_table
from node.proofs.bet_outcome import BetId
from node.proofs.lineage import Lineage
from node.proofs.prover import PlacedBet, Prover
from node.proofs.receipt import OperationPart
from node.proofs.replay import ReplayedBlock, StoredChain, replay
from node.replica.state import start_state
from node.storage.config import DataDir
from node.storage.store import NodeStore
from node.storage.table_file import Table
from tests.harness.craps_cluster import CrapsCluster
from tests.harness.data_dirs import chain_of_records


class SignedTable(CrapsCluster):
    """Simulated craps cluster whose members have signed a table descriptor.

    `chain` is read from the first node's records on first access and is then cached.
    """

    def __init__(
        self, players: int = 4, seed: int = 1, *, signatures: str = "cached", **options: Any
    ) -> None:
        super().__init__(players, seed, signatures=signatures, with_descriptor=True, **options)
        assert self.table is not None
        self.signed_table: Table = self.table

    @property
    def records(self) -> list[LogRecord]:
        return self.network.hosts[0].disk.records

    @cached_property
    def chain(self) -> StoredChain:
        return chain_of_records(self.records)

    def replay_blocks(self, chain: StoredChain | None = None) -> list[ReplayedBlock]:
        """Replay this table's chain, or `chain` in its place, and return the executed blocks."""
        state = start_state(self.context, self.signed_table.descriptor, b"")
        return list(replay(self.context, state, chain or self.chain))

    def prover(self) -> Prover:
        return Prover(Lineage(self.signed_table, self.chain, self.verify))

    @cached_property
    def bets(self) -> list[PlacedBet]:
        return list(self.prover().list_bets())

    def prove(self, bet: BetId) -> bytes:
        return self.prover().prove_bet(bet)

    def prove_roll(self, number: int, serial: int | None = None) -> bytes:
        return self.prover().prove_roll(number, serial)

    def operation_part(self, height: int, index: int) -> OperationPart:
        """Return the proof of one receipt, also for a bet, which no bundle may contain alone."""
        prover = self.prover()
        return prover._operation_part(*prover._find_operation(BetId(height, index)))

    def write(self, root: Path, records: Sequence[LogRecord] | None = None) -> Path:
        """Write a data directory with `records`, by default the first node's, and return it."""
        return write_data_dir(root, self.signed_table, self.records if records is None else records)


def write_data_dir(
    root: Path, table: Table, records: Sequence[LogRecord] = (), chain_id: bytes | None = None
) -> Path:
    """Write a data directory with a store of `records` and a table file, and return it.

    Pass `chain_id` to create a store that belongs to a different table than the table file.
    """
    data_dir = DataDir(root)
    store_new_table(data_dir, table)
    with closing(
        NodeStore(data_dir.require_current().root, chain_id or table.chain_id, b"any host")
    ) as journal:
        journal.append(records)
    return root
