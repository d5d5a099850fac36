"""The runtime of a full node, with the clocks and the speed of its simulated process."""

# mypy: disable-error-code="explicit-override"
# `typing.override` requires Python 3.12.

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

import trio

from consensus.protocol.effects import LogRecord, Now
from netsim.model.process import Process
from netsim.tiers.relays import Relays
from node.recording.recorder import RecordedReplica
from node.replica.genesis import RULES_VERSION
from node.runtime.runtime import ProtocolRuntime
from node.storage.journal import NodeJournal
from node.storage.table_file import Table
from transport.link import Credentials

LONG_WAIT_SECONDS = 1.0
"""A wait of this length for the result of an action or a roll counts as noticeable to a player."""
HANDSHAKE_VERSION = (RULES_VERSION, 0, 1, 0)
"""The fixed software version that simulated nodes announce in their handshakes.

It keeps the hash of a run's trace independent of the installed release.
"""


class ObservedJournal:
    """Wraps a node's journal (its durable store), to simulate write latency and to observe writes.

    Each write suspends the simulated process. The written records are then passed to a callback.
    """

    def __init__(
        self,
        journal: NodeJournal,
        process: Process,
        on_durable: Callable[[Sequence[LogRecord]], None],
    ) -> None:
        """Wrap `journal`. `on_durable` is called with the records of each write."""
        self._journal = journal
        self._process = process
        self._on_durable = on_durable

    def append(self, records: Sequence[LogRecord]) -> None:
        """Write the records, simulate the disk's latency, and pass the records to `on_durable`."""
        self._journal.append(records)
        self._process.suspend(self._process.write_us)
        self._on_durable(records)

    def checkpoint(self) -> None:
        """Checkpoint the journal, and suspend the node for the simulated time of one disk write."""
        self._journal.checkpoint()
        self._process.suspend(self._process.write_us)


class SimulatedRuntime(ProtocolRuntime):
    """The runtime of a node in a simulated process.

    It writes a recording like a real node. As with `RunningClock`, its monotonic time leaves out
    long suspensions of the process.
    """

    def __init__(
        self,
        replica: RecordedReplica,
        journal: ObservedJournal,
        table: Table,
        credentials: Credentials,
        process: Process,
        *,
        relays: Relays,
        on_long_wait: Callable[[], None],
    ) -> None:
        """Create the runtime of a node that runs in `process`.

        `on_long_wait` is called once for each wait of the player that reaches `LONG_WAIT_SECONDS`.
        """
        credentials = replace(credentials, version=HANDSHAKE_VERSION)
        super().__init__(
            replica, journal, table, credentials, on_sync=replica.tape.record_sync,
            internet=relays.internet, connect_broker=relays.brokers.connect,
        )  # fmt: skip
        self._process = process
        self._on_long_wait = on_long_wait
        self._wait_is_long_at: float | None = None
        wait = self._wakeup.wait

        async def wait_on_trio_clock(deadline_ms: int | None) -> None:
            await wait(None if deadline_ms is None else deadline_ms + process.uncounted_ms)

        self._wakeup.wait = wait_on_trio_clock  # type: ignore[method-assign]

    def now(self) -> Now:
        """Return the times that the node's `RunningClock` and wall clock would show."""
        now = super().now()
        return Now(now.mono_ms - self._process.uncounted_ms, now.wall_ms)

    def _step(self) -> None:
        self._process.suspend(self._process.cpu_us)
        super()._step()
        if self._wait_is_long_at is not None and trio.current_time() >= self._wait_is_long_at:
            self._wait_is_long_at = math.inf
            self._on_long_wait()
        if not (self.replica.pending or self.replica.final.closed):
            self._wait_is_long_at = None
        elif self._wait_is_long_at is None:
            self._wait_is_long_at = trio.current_time() + LONG_WAIT_SECONDS
