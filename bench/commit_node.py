"""One node of a real table: real links, real rules, every step durable."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import trio

from bench.clients import Done
from bench.table import make_keys, make_table
from consensus.crypto.signing import PublicKey, Signer, key_id, verify
from consensus.protocol.effects import LogRecord
from node.game.craps.bets import POINTS, CrapsBet
from node.game.operations import CreateSession, Operation, PlaceBet, Reduce, Sit, TakeDown
from node.game.registry import CRAPS
from node.replica.effects import Answer, PeerId
from node.replica.key_ring import EpochKeys
from node.replica.replica import Replica
from node.runtime.runtime import ProtocolRuntime
from node.runtime.startup import setup_of
from node.storage.journal import NodeJournal
from node.storage.keystore import credentials_of
from transport.base import Address

SESSIONS = 16
STAKE = 30
"""Pays exactly on every point: a multiple of 5 and of 6."""


@dataclass(slots=True)
class MeasuredCounts:
    """What the measured node did, beside what its runtime counts."""

    commits: int = 0
    signed: int = 0
    verified: int = 0


class CountedJournal:
    """A journal that counts its commits."""

    def __init__(self, journal: NodeJournal, counts: MeasuredCounts) -> None:
        self._journal = journal
        self._counts = counts

    def append(self, records: Sequence[LogRecord]) -> None:
        """Make the records durable."""
        self._counts.commits += 1
        self._journal.append(records)

    def settle(self) -> None:
        """Bring all to where it is read."""
        self._journal.settle()


class CountedSigner:
    """A signer that counts its signatures."""

    def __init__(self, signer: Signer, counts: MeasuredCounts) -> None:
        self.public_key = signer.public_key
        self._signer = signer
        self._counts = counts

    def sign(self, message: bytes) -> bytes:
        """Sign."""
        self._counts.signed += 1
        return self._signer.sign(message)


def bets(client: int, alone: bool) -> Iterator[Operation]:
    """Yield place bets and their taking down, for ever; one spot of the table for each client.

    Clients that share a spot take down only what they put there.
    """
    session = client % SESSIONS
    number = POINTS[client // SESSIONS % len(POINTS)]
    place = PlaceBet(session, CrapsBet.PLACE, number, STAKE)
    down = (
        TakeDown(session, CrapsBet.PLACE, number)
        if alone
        else Reduce(session, CrapsBet.PLACE, number, STAKE)
    )
    while True:
        yield place
        yield down


class MeasuredNode:
    """The node of one process and what the phases do with it."""

    def __init__(self, config: dict[str, Any]) -> None:
        self.config = config
        self.counts = MeasuredCounts()
        keys = make_keys(config["nodes"])
        me = PeerId(config["me"])
        table = make_table(keys, config["ports"])
        self.journal = NodeJournal(
            Path(config["folder"]), table.chain_id, key_id(keys[me].identity.public_key)
        )
        setup = setup_of(table, keys[me])
        setup = replace(
            setup,
            verify=self._verify,
            identity=CountedSigner(setup.identity, self.counts),
            keys=EpochKeys(CountedSigner(setup.keys.signer, self.counts), setup.keys.dice),
        )
        replica = Replica(setup, self.journal.load(), self.journal.block)
        journal = CountedJournal(self.journal, self.counts)
        self.runtime = ProtocolRuntime(replica, journal, table, credentials_of(keys[me]))
        self.listen = Address("127.0.0.1", config["ports"][me])

    def _verify(self, key: PublicKey, message: bytes, signature: bytes) -> bool:
        self.counts.verified += 1
        return verify(key, message, signature)

    async def link(self) -> None:
        """Wait until every peer is linked."""
        # Nothing is measured yet, so looking now and then will do.
        while not all(peer.up for peer in self.runtime.mesh.statistics()):  # noqa: ASYNC110
            await trio.sleep(0.05)

    async def must(self, operations: list[Operation]) -> None:
        """Submit operations that cannot be refused."""
        answers = await self.runtime.submit(operations)
        refused = [each.receipt for each in answers if each.receipt.code]
        assert not refused, refused

    def submit(self, operation: Operation, done: Done) -> None:
        """Submit a client's operation."""

        def take(given: Answer | None) -> None:
            if given is not None:
                done(given.height > 0 and given.receipt.code == 0)

        self.runtime.submit_nowait(operation, take)

    def frames(self) -> int:
        """Return the frames sent so far."""
        return sum(peer.counters.frames_sent for peer in self.runtime.mesh.statistics())

    def totals(self) -> tuple[int, int, int, int]:
        counts = self.counts
        return counts.commits, counts.signed, counts.verified, self.journal.final_height()

    async def perform(self, phase: dict[str, Any]) -> object:
        """Carry out one phase."""
        match phase["phase"]:
            case "ready":
                await self.link()
            case "open" if self.config["me"] == 0:
                await self.must([CreateSession(CRAPS)] * SESSIONS)
            case "sit":
                await self.must([Sit(session) for session in range(SESSIONS)])
            case _:
                pass
        return "done"
