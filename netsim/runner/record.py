"""Run a core-tier table with flight recorders, for inspection with `bitcraps log`."""

from contextlib import ExitStack, closing
from pathlib import Path

from netsim.model.determinism import determinism_guard
from netsim.model.interrupts import restoring_handler
from netsim.runner.plugins import activate_plugins
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import Scenario
from netsim.tiers.core.run import CoreTierRun
from netsim.tiers.outcome import TableResult
from node.recording.entries import InputKind
from node.recording.recorder import EntryValues, RecordedReplica, RecordingTape
from node.recording.ring_buffer import RecordingRing


@restoring_handler()
def record_table(
    scenario: Scenario, seed: int, table: int, directory: Path, until_ms: int | None = None
) -> TableResult:
    """Run one table to its end or to `until_ms`, recording node N in `directory`/node-N."""
    with ExitStack() as stack:
        registry = stack.enter_context(activate_plugins(scenario))
        rings: dict[int, RecordingRing] = {}

        def tape_of(host: int) -> RecordingTape:
            replica = run.cluster.replicas[host]
            assert isinstance(replica, RecordedReplica), (
                "the run was created with recording enabled"
            )
            return replica.tape

        def store_entry(host: int, entry: EntryValues) -> None:
            if host not in rings:
                ring = RecordingRing(
                    directory / f"node-{host}", get_report=lambda: tape_of(host).encode_reports()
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
