"""Report the faults that a running node has noted about its own computer."""

from collections.abc import Iterator

from node.analysis.incidents import DATING_ERROR_MS, Incident, Kind, Table
from node.analysis.node_faults import explain_error
from node.recording.notes import SAMPLE_SECONDS, Change, ComputerChanged
from node.time_format import format_duration

NOTICE_MS = 1_000 * (1 + SAMPLE_SECONDS)
"""The longest that a node takes to note a change of its addresses, which it polls each second."""


def find_network_changes(table: Table) -> Iterator[Incident]:
    """Yield the periods in which a computer had no address, and the changes of its address."""
    for slot, traffic in table.traffic.items():
        computer, changes = f"{table.name(slot)}'s computer", traffic.notes_of(ComputerChanged)
        ends_ms = [ms for ms, note in changes if note.change is Change.ONLINE]
        ends_ms += [run.until_ms for run in table.recorded[slot].runs[:-1]]
        for ms, note in changes:
            start_ms = max(0, ms - NOTICE_MS)
            if note.change is Change.NEW_ADDRESS:
                text = f"{computer} changed its network address"
                yield Incident(Kind.NETWORK_CHANGE, (slot,), start_ms, ms, text)
            elif note.change is Change.OFFLINE:
                end_ms = min((end_ms for end_ms in ends_ms if end_ms >= ms), default=None)
                length = f"for about {format_duration(end_ms - ms)}" if end_ms else "any more"
                text = f"{computer} was on no network {length}"
                yield Incident(Kind.NETWORK_CHANGE, (slot,), start_ms, end_ms, text)


def find_recording_failures(table: Table) -> Iterator[Incident]:
    """Yield the periods in which a node kept running, but could not write its recording."""
    for slot, traffic in table.traffic.items():
        name = table.name(slot)
        for ms, error in traffic.cuts:
            end_ms = next((r.since_ms for r in table.recorded[slot].runs if r.since_ms >= ms), None)
            if end_ms is not None and end_ms - ms < DATING_ERROR_MS:
                continue  # The node has stopped at once, which is an incident of its own.
            text = f"{name}'s node could not record this period: {explain_error(error)}"
            yield Incident(Kind.ERROR, (slot,), ms, end_ms, text, wait_ms_max=0)
