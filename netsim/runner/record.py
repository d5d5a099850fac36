"""Run a core-tier table with flight recorders, for inspection with `bitcraps log`."""

from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from netsim.model.determinism import determinism_guard
from netsim.model.interrupts import restoring_handler
from netsim.runner.plugins import activate_plugins
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import Scenario
from netsim.tiers.core.run import CoreTierRun
from netsim.tiers.outcome import TableResult
from node.recording.entries import RUN_START, InputKind
from node.recording.recorder import EntryValues, RecordedReplica, RecordingTape
from node.recording.ring_buffer import RecordingRing


class _QueuedRing:
    """Writes a host's entries only between the steps of a simulation, which may not do I/O."""

    def __init__(self, directory: Path, get_report: Callable[[], bytes]) -> None:
        self._get_report, self._report = get_report, b""
        self._ring = RecordingRing(directory, get_report=lambda: self._report)
        self._queue: list[tuple[EntryValues, bytes]] = []
        self._has_started = False

    def append(self, entry: EntryValues) -> None:
        ends_run = self._has_started and entry[0] == RUN_START
        self._queue.append((entry, self._get_report() if ends_run else b""))
        self._has_started = True

    def flush(self) -> None:
        for entry, report in self._queue:
            self._report = report
            self._ring.append(entry)
        self._queue, self._report = [], self._get_report()
        self._ring.flush()

    def close(self) -> None:
        self.flush()
        self._ring.close()


@restoring_handler()
def record_table(
    scenario: Scenario, seed: int, table: int, directory: Path, until_ms: int | None = None
) -> TableResult:
    """Run one table to its end or to `until_ms`, recording node N in `directory`/node-N."""
    with ExitStack() as stack:
        registry = stack.enter_context(activate_plugins(scenario))
        rings: dict[int, _QueuedRing] = {}

        def tape_of(host: int) -> RecordingTape:
            replica = run.cluster.replicas[host]
            assert isinstance(replica, RecordedReplica), (
                "the run was created with recording enabled"
            )
            return replica.tape

        def store_entry(host: int, entry: EntryValues) -> None:
            if host not in rings:
                ring = _QueuedRing(
                    directory / f"node-{host}", lambda: tape_of(host).encode_reports()
                )
                rings[host] = stack.enter_context(closing(ring))
            rings[host].append(entry)

        with determinism_guard():
            run = CoreTierRun(
                resolve(scenario, seed), seed, table, registry=registry, record=store_entry
            )
        try:
            for now_ms in run.checkpoints(until_ms):
                with determinism_guard(), run.interruptible():
                    run.advance(now_ms)
                for ring in rings.values():
                    ring.flush()
        finally:
            for host in rings:
                if run.network.hosts[host].node is not None:
                    tape_of(host).record_event(InputKind.END, run.network.clock(host))
        return run.result()
