"""The Prometheus metrics of a node. No label names a phone."""

from collections.abc import Iterable, Iterator
from typing import override

from prometheus_client import generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_PLAIN_0_0_4
from prometheus_client.registry import Collector

from node.lifecycle.open_table import OpenTable
from node.runtime.reporting import absent_validators, collect_statistics
from node.runtime.runtime import ProtocolRuntime
from node.web.guests.attendance import answering_phones
from node.web.guests.server import GuestServer
from node.web.http.server import Response

COUNTERS = {
    "blocks": "Finalized blocks",
    "actions": "Signed actions in finalized blocks",
    "operations": "Operations in finalized blocks",
    "rolls": "Settled rolls",
    "submitted": "Operations submitted at this node",
    "refused_locally": "Operations rejected by this node before they were sent to peers",
    "commits": "Durable writes to the journal",
    "frames_received": "Frames received from peers",
    "frames_sent": "Frames sent to peers",
    "frames_dropped": "Frames dropped because a peer was too slow to receive them",
    "bytes_received": "Bytes received from peers",
    "bytes_sent": "Bytes sent to peers",
}
"""Help text of each counter, by its field of `RuntimeStatistics`.

`commits` and the counters of frames and bytes cover the current run. The others accumulate across
restarts.
"""
GAUGES = {
    "height": "Height of the last finalized block",
    "games_active": "Open sessions",
    "operations_pending": "Submitted operations that have no result yet",
}
PERCENTILES = (50, 90, 99)


def metrics_response(
    table: OpenTable | None, guests: GuestServer | None, *, is_healthy: bool
) -> Response:
    """Return the metrics in the Prometheus text format, without those of a part that is None."""
    metrics = [_gauge("healthy", "1 if this node can serve its table or lobby", is_healthy)]
    if table is not None:
        metrics += (*_table_metrics(table.runtime), *_member_metrics(table.runtime))
    if guests is not None:
        metrics += _phone_metrics(guests)
    return Response(200, generate_latest(_Snapshot(metrics)), CONTENT_TYPE_PLAIN_0_0_4)


class _Snapshot(Collector):
    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = metrics

    @override
    def collect(self) -> Iterable[Metric]:
        return self._metrics


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"bitcraps_{name}", text, value=value)


def _table_metrics(runtime: ProtocolRuntime) -> Iterator[Metric]:
    statistics = collect_statistics(runtime)
    for name, text in COUNTERS.items():
        yield CounterMetricFamily(f"bitcraps_{name}", text, value=getattr(statistics, name))
    for name, text in GAUGES.items():
        yield _gauge(name, text, getattr(statistics, name))
    yield _gauge("view", "Current consensus view", runtime.replica.coordinator.view)
    yield _gauge("halted", "1 if this node has halted permanently", bool(runtime.halted))
    yield _gauge(
        "taps_pending", "Actions of phones that are not final", runtime.guest_actions_pending
    )
    latency = GaugeMetricFamily(
        "bitcraps_latency_seconds", "Time from submission to finalization", labels=["percentile"]
    )
    for percent in PERCENTILES:
        latency.add_metric([str(percent)], getattr(statistics, f"latency_p{percent}_us") / 1e6)
    yield latency


def _member_metrics(runtime: ProtocolRuntime) -> Iterator[Metric]:
    membership, (shortfall, *_) = runtime.replica.final.membership, absent_validators(runtime)
    yield _gauge("quorum_shortfall", "Validators that must connect to form a quorum", shortfall)
    phones = sum(bool(member.guest) and not member.removed for member in membership.members)
    yield _gauge("phones_admitted", "Phones that are members of the table", phones)
    peer_up = GaugeMetricFamily(
        "bitcraps_peer_up", "1 if the link to the computer is up", labels=["peer"]
    )
    for slot in membership.computer_slots:
        if not membership.is_removed(slot):
            peer_up.add_metric([membership.members[slot].nickname], runtime.mesh.is_up(slot))
    yield peer_up


def _phone_metrics(guests: GuestServer) -> Iterator[Metric]:
    budget, phones = guests.budget, len(answering_phones(guests.live))
    yield _gauge("phones_connected", "Phones that are connected to this node", phones)
    refused = CounterMetricFamily(
        "bitcraps_phones_refused", "Refused requests of phones for a seat", labels=["reason"]
    )
    for code, count in ({"": 0} | guests.refusals.totals).items():
        refused.add_metric([code or "other"], count)
    yield refused
    yield CounterMetricFamily(
        "bitcraps_budget_spent_seconds", "Time spent on phones", value=budget.spent_seconds
    )
    used = sum(pool.bytes for pool in budget.pools.values())
    yield _gauge("budget_used_bytes", "Memory that phones' connections hold", used)
    yield _gauge("budget_limit_bytes", "Memory that phones' connections may hold", budget.bytes_max)
