"""The event loop of a simulated node: its speed, its cheating and its observers."""

import math
from collections.abc import Callable, Iterator, Sequence
from typing import Any, override

import msgspec

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from consensus.protocol.effects import LogRecord, Now, Send
from netsim.checkers.approvals import has_bet
from netsim.cluster.version_skew import VersionSkew
from netsim.model.process import true_time
from netsim.model.processor import Processor
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.pace import Wait
from netsim.tiers.node.tables import ObservedTables
from node.network.mesh import LinkSetup
from node.replica.effects import PeerId, ReplicaEffect, Submission, SubmissionResult
from node.replica.mempool import ActionBody, AnyOperation
from node.replica.replica import Replica
from node.runtime.runtime import Journal, ProtocolRuntime
from node.storage.encryption import EncryptedJournal
from node.storage.table_file import Table

LONG_WAIT_SECONDS = 1.0
"""A wait of this length for the result of an action or a roll counts as noticeable to a player."""


class ObservedJournal(msgspec.Struct, frozen=True):
    """Wraps a node's journal (its durable store), to simulate write latency and to observe writes.

    Each write suspends the simulated process. The written records are then passed to a callback.
    """

    journal: Journal
    computer: Computer
    on_durable: Callable[[Sequence[LogRecord]], None]

    def append(self, records: Sequence[LogRecord]) -> None:
        """Write the records, simulate the disk's latency, and pass the records to `on_durable`."""
        with self.computer.atomic_write():
            self.journal.append(records)
            self.computer.process.suspend(self.computer.process.write_us)
            self.on_durable(records)

    def checkpoint(self) -> None:
        """Checkpoint the journal, and suspend the node for the simulated time of one disk write."""
        self.journal.checkpoint()
        self.computer.process.suspend(self.computer.process.write_us)


class SimulatedRuntime(ProtocolRuntime):
    """The runtime of one table on a simulated computer.

    Its replica stays honest: faults change only the frames between the replica and the links.
    """

    def __init__(  # noqa: PLR0917  (the arguments of `ProtocolRuntime`, plus two)
        self,
        computer: Computer,
        tables: ObservedTables,
        replica: Replica,
        journal: EncryptedJournal,
        table: Table,
        links: LinkSetup,
        **options: Any,  # noqa: ANN401
    ) -> None:
        """Create a `ProtocolRuntime` that runs on `computer`, and reports to `tables`."""
        process = computer.process
        observed = ObservedJournal(journal, computer, self._on_durable)
        super().__init__(replica, observed, table, links, **options)
        self._computer, self._tables = computer, tables
        self._processor = Processor(process.speed or 1)
        self._processor.run(replica)
        self._wait_is_long_at: float | None = None
        self.mesh.nat.forwarding._send_now = self._forward  # noqa: SLF001  (the cheater's own node)
        self._observer = tables.observe(computer.index, self)
        self._observer.on_recovered(journal.load())
        self._watch_bets()
        send = self.mesh.send

        def check_and_send(to: PeerId | None, frame: bytes) -> None:
            if computer.is_running and computer.skew is None:
                self._observer.on_release(Send(to, frame))
            send(to, frame)

        self.mesh.send = check_and_send  # type: ignore[method-assign]

    @override
    async def submit(self, operations: Sequence[AnyOperation]) -> list[SubmissionResult]:
        """Submit operations once the observer has checked them."""
        if self._computer.is_running:
            self._observer.on_submit(operations)
        return await super().submit(operations)

    def _watch_bets(self) -> None:
        """Show the observer each bet at the moment when the current replica gets it."""
        replica = self.replica
        submit, forward = replica.submit, replica.forward

        def check_and_submit(batch: Sequence[Submission], now: Now) -> list[ReplicaEffect]:
            if self._computer.is_running and has_bet(each.operation for each in batch):
                self._observer.on_bet()
            return submit(batch, now)

        def check_and_forward(envelopes: Sequence[bytes], now: Now) -> list[ReplicaEffect]:
            for envelope in envelopes if self._computer.is_running else ():
                payload = decode_as(parse_envelope(envelope).payload, ActionBody)
                if has_bet(payload.operations):
                    self._observer.on_bet(envelope)
            return forward(envelopes, now)

        replica.submit = check_and_submit  # type: ignore[method-assign]
        replica.forward = check_and_forward  # type: ignore[method-assign]

    def _forward(self, recipient: bytes, frame: bytes) -> bool:
        if (attack := self._computer.forwarder) is None:
            return self.mesh.send_now(recipient, frame)
        return attack.forward(self.mesh.send_now, recipient, frame)

    @override
    def _step(self) -> None:
        self._computer.process.suspend(self._computer.process.cpu_us)
        super()._step()
        self._charge(())
        if self._wait_is_long_at is not None and true_time() >= self._wait_is_long_at:
            self._wait_is_long_at = math.inf
            self._tables.trace.count("long_waits")
        if not (self.replica.pending or self.replica.final.closed):
            self._wait_is_long_at = None
            for wait in self._computer.waits[-1:]:
                wait.end = min(wait.end, true_time())
        elif self._wait_is_long_at is None:
            self._wait_is_long_at = true_time() + LONG_WAIT_SECONDS
            self._computer.waits.append(Wait(self._computer.index, true_time()))

    def _charge(self, effects: Sequence[ReplicaEffect]) -> None:
        """Suspend the process for the replica's work so far, which has produced `effects`."""
        if self._computer.process.speed is not None:
            self._computer.process.suspend(self._processor.take_us(effects))

    @override
    def _receive(self, frames: Sequence[tuple[PeerId, bytes]], now: Now) -> list[ReplicaEffect]:
        self._observer.on_receive(frames)
        if (attack := self._computer.attack) is not None:
            frames = [(sender, data) for sender, data in frames if attack.accepts(data)]
        return super()._receive(frames, now)

    @override
    def _perform(self, effects: Sequence[ReplicaEffect], now: Now) -> None:
        computer = self._computer
        if not computer.is_running:
            return
        self._charge(effects)
        self._observer.on_effects(effects)
        if computer.attack is not None:
            effects = list(computer.attack.rewrite(self.replica, effects))
        if computer.forwarder is not None:
            effects = computer.forwarder.silence(effects)
        if computer.founder is not None:
            effects = computer.founder.withhold(self.replica, effects)
        if computer.skew is not None:
            effects = list(_skewed(computer.skew, effects))
        self._observer.on_send(effects)
        super()._perform(effects, now)

    @override
    def _restart_replica(self, now: Now) -> list[ReplicaEffect]:
        effects = super()._restart_replica(now)
        self._processor.run(self.replica)
        self._watch_bets()
        if self._computer.is_running:
            self._observer.on_start()
        return effects

    def _on_durable(self, records: Sequence[LogRecord]) -> None:
        if self._computer.is_running:  # A crash undoes the writes that follow it.
            self._observer.on_durable(records)


def _skewed(skew: VersionSkew, effects: Sequence[ReplicaEffect]) -> Iterator[ReplicaEffect]:
    for effect in effects:
        if isinstance(effect, Send):
            yield from (Send(effect.to, frame) for frame in skew.rewrite(effect.frame))
        else:
            yield effect
