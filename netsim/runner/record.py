"""A simulated table whose nodes record what they are told, as real ones do: for `bitcraps log`."""

from contextlib import ExitStack, closing
from pathlib import Path

from netsim.model.determinism import sealed
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import Scenario
from netsim.tiers.core import CoreTierRun
from netsim.tiers.outcome import TableResult
from node.recording.entries import Kind
from node.recording.recorder import Plain, RecordedReplica, RecordingTape
from node.recording.ring_buffer import RecordingRing

WINDOW_MS = 1_000


def record_table(
    scenario: Scenario, seed: int, table: int, folder: Path, until_ms: int | None = None
) -> TableResult:
    """Run one table to its end, or up to a time; its nodes' folders are `folder`/node-N."""
    with ExitStack() as held:
        rings: dict[int, RecordingRing] = {}

        def tape_of(host: int) -> RecordingTape:
            replica = one.game.replicas[host]
            assert isinstance(replica, RecordedReplica), "this table records"
            return replica.tape

        def keep(host: int, entry: Plain) -> None:
            if host not in rings:
                ring = RecordingRing(folder / f"node-{host}")
                rings[host] = held.enter_context(closing(ring))
                ring.account = lambda: tape_of(host).account()
            rings[host].keep(entry)

        with sealed():
            one = CoreTierRun(resolve(scenario, seed), seed, table, record=keep)
        now_ms = 0
        while not one.is_done and now_ms != until_ms:
            now_ms = min(now_ms + WINDOW_MS, until_ms or now_ms + WINDOW_MS)
            with sealed():
                one.advance(now_ms)
            for ring in rings.values():
                ring.write()
        for host in rings:
            if one.network.hosts[host].node is not None:
                tape_of(host).notes(Kind.END, one.network.clock(host))
        return one.ended()
