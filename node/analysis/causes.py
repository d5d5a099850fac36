"""Find the causes of a table's problems by combining the detectors for each kind of fault."""

from collections.abc import Callable, Iterable

from node.analysis.clock_skew import find_clock_skew
from node.analysis.incidents import Incident, Table
from node.analysis.leaders import find_byzantine_leaders
from node.analysis.slow_nodes import find_slow_disks, find_slow_links

DETECTORS: tuple[Callable[[Table], Iterable[Incident]], ...] = (
    find_clock_skew,
    find_slow_disks,
    find_slow_links,
    find_byzantine_leaders,
)


def find_incidents(table: Table) -> list[Incident]:
    """Return the incidents of a table in the order in which they began."""
    incidents = [incident for detect in DETECTORS for incident in detect(table)]
    return sorted(incidents, key=lambda incident: incident.start_ms)
