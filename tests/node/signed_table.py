"""A table whose members signed its terms, and what strangers can be shown of what it played."""

from collections.abc import Sequence
from contextlib import closing
from functools import cached_property
from pathlib import Path
from typing import Any

from consensus.light_client import Trusted
from consensus.protocol.effects import LogRecord
from netsim.cluster.craps_cluster import CrapsCluster
from node.proofs.bet_outcome import BetName
from node.proofs.prover import PlacedBet, find_receipt, list_bets, prove_bet, prove_roll
from node.proofs.receipt import OperationPart
from node.proofs.replay import ReplayedBlock, StoredChain, chain_of_records, replay
from node.replica.membership import Member
from node.storage.config import DataDir
from node.storage.store import NodeStore
from node.storage.table_file import Table, save_table


class DescribedTable(CrapsCluster):
    """A table for `players`; its `chain` is what the first node has when it is first asked for."""

    def __init__(
        self, players: int = 4, seed: int = 1, *, signatures: str = "memo", **options: Any
    ) -> None:
        super().__init__(players, seed, signatures=signatures, described=True, **options)
        assert self.table is not None
        self.agreed: Table = self.table

    @property
    def records(self) -> list[LogRecord]:
        return self.network.hosts[0].disk.records

    @cached_property
    def chain(self) -> StoredChain:
        return chain_of_records(self.records)

    def steps(self, chain: StoredChain | None = None) -> list[ReplayedBlock]:
        """Execute the chain again, or another one that is shown for it."""
        return list(replay(self.terms, self._members, self._voters, chain or self.chain))

    @cached_property
    def bets(self) -> list[PlacedBet]:
        return list(list_bets(self.agreed, self.terms, self.chain))

    def prove(self, bet: BetName) -> bytes:
        return prove_bet(self.agreed, self.terms, self.chain, bet)

    def prove_roll(self, number: int, serial: int | None = None) -> bytes:
        return prove_roll(self.agreed, self.terms, self.chain, number, serial)

    def find_receipt(self, height: int, index: int) -> tuple[Trusted, OperationPart, Member]:
        return find_receipt(self.agreed, self.terms, self.chain, height, index)

    def write(self, root: Path, records: Sequence[LogRecord] | None = None) -> Path:
        """Return the folder of a node that has these records, by default those of the first one."""
        return written(root, self.agreed, self.records if records is None else records)


def written(
    root: Path, table: Table, records: Sequence[LogRecord] = (), chain_id: bytes | None = None
) -> Path:
    """Return a folder with these records and the terms of a table; its store may be of another."""
    with closing(NodeStore(root, chain_id or table.chain_id, b"any host")) as journal:
        journal.append(records)
    save_table(DataDir(root).table, table)
    return root
