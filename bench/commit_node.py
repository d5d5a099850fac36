"""Node under test for `bench.commit`, with real links, game rules and durable storage."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio
from msgspec.structs import replace

from bench.clients import Done
from bench.table import make_keys, make_table
from consensus.crypto.signing import PublicKey, Signer, key_id, verify
from consensus.protocol.effects import LogRecord
from node.game.operations import CreateSession, Operation, Sit
from node.game.registry import CRAPS
from node.network.mesh import LinkSetup
from node.replica.effects import PeerId, SubmissionResult
from node.replica.key_ring import EpochKeys
from node.replica.replica import Replica
from node.runtime.reporting import collect_statistics
from node.runtime.runtime import ProtocolRuntime, replica_setup
from node.storage.journal import NodeJournal
from node.storage.keystore import credentials_of
from transport.base import Address

SESSIONS = 16
STAKE = 30
"""Stake in chips. As a multiple of 5 and 6, it pays whole chips on every place number."""


@dataclass(slots=True)
class MeasuredCounts:
    """Counts of disk commits and signature operations, which the runtime does not track."""

    commits: int = 0
    signed: int = 0
    verified: int = 0


class CountedJournal:
    """Journal wrapper that counts commits."""

    def __init__(self, journal: NodeJournal, counts: MeasuredCounts) -> None:
        self._journal = journal
        self._counts = counts

    def append(self, records: Sequence[LogRecord]) -> None:
        """Count one commit and write `records` durably."""
        self._counts.commits += 1
        self._journal.append(records)

    def checkpoint(self) -> None:
        """Move the records in the write-ahead log into the store, where they can be read."""
        self._journal.checkpoint()


class CountedSigner:
    """Signer wrapper that counts signatures."""

    def __init__(self, signer: Signer, counts: MeasuredCounts) -> None:
        self.public_key = signer.public_key
        self._signer = signer
        self._counts = counts

    def sign(self, message: bytes) -> bytes:
        """Count one signature and sign `message`."""
        self._counts.signed += 1
        return self._signer.sign(message)


class MeasuredNode:
    """Node with instrumented storage and signatures that runs the benchmark's setup phases."""

    def __init__(self, config: dict[str, Any]) -> None:
        self.config = config
        self.counts = MeasuredCounts()
        keys = make_keys(config["nodes"])
        index = PeerId(config["me"])
        table = make_table(keys, config["ports"])
        self.journal = NodeJournal(
            Path(config["folder"]), table.chain_id, key_id(keys[index].identity.public_key)
        )
        setup = replica_setup(table, keys[index])
        setup = replace(
            setup,
            verify=self._verify,
            identity=CountedSigner(setup.identity, self.counts),
            keys=EpochKeys(CountedSigner(setup.keys.signer, self.counts), setup.keys.dice),
        )
        replica = Replica(setup, self.journal.load(), self.journal.block)
        journal = CountedJournal(self.journal, self.counts)
        self.runtime = ProtocolRuntime(
            replica, journal, table, LinkSetup(credentials_of(keys[index]))
        )
        self.listen = Address("127.0.0.1", config["ports"][index])

    def _verify(self, key: PublicKey, message: bytes, signature: bytes) -> bool:
        self.counts.verified += 1
        return verify(key, message, signature)

    async def wait_for_peers(self) -> None:
        """Wait until all peers are connected."""
        # Polling is acceptable here, because the measurement has not started.
        while not all(peer.up for peer in self.runtime.mesh.statistics()):  # noqa: ASYNC110
            await trio.sleep(0.05)

    async def submit_checked(self, operations: list[Operation]) -> None:
        """Submit `operations` and assert that all are accepted."""
        answers = await self.runtime.submit(operations)
        refused = [result.receipt for result in answers if result.receipt.code]
        assert not refused, refused

    def submit(self, operation: Operation, done: Done) -> None:
        """Submit a client's operation and call `done` when it completes."""

        def on_result(result: SubmissionResult | Exception | None) -> None:
            if isinstance(result, SubmissionResult):
                done(result.height > 0 and result.receipt.code == 0)

        self.runtime.submit_nowait(operation, on_result)

    def has_pending_operations(self) -> bool:
        """Return True if a submitted operation has not completed yet."""
        return bool(collect_statistics(self.runtime).operations_pending)

    def frames(self) -> int:
        """Return the number of frames sent so far."""
        return sum(peer.counters.frames_sent for peer in self.runtime.mesh.statistics())

    def totals(self) -> tuple[int, int, int, int]:
        """Return the commits, signatures and verifications so far, and the finalized height."""
        counts = self.counts
        return counts.commits, counts.signed, counts.verified, self.journal.final_height()

    async def perform(self, phase: dict[str, Any]) -> object:
        """Run one setup phase. Unknown phases are ignored."""
        match phase["phase"]:
            case "ready":
                await self.wait_for_peers()
            case "open" if self.config["me"] == 0:
                await self.submit_checked([CreateSession(CRAPS)] * SESSIONS)
            case "sit":
                await self.submit_checked([Sit(session) for session in range(SESSIONS)])
            case _:
                pass
        return "done"
