"""HTTP endpoints for monitoring a node: Prometheus `/metrics` and a one-line `/health`.

They listen on loopback only. To expose them, put an authenticating proxy in front.
"""

from collections.abc import Iterator
from typing import Any

import trio
from prometheus_client import generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_PLAIN_0_0_4
from prometheus_client.registry import Collector
from typing_extensions import override

from node.control.control import NodeAccess
from node.control.requests import GetDiagnosis, GetStatus
from node.errors import OperatorError, trying_to
from node.runtime.events import BlockFinalized
from node.views.diagnosis import Cause
from node.web.http.server import WRONG_HOST, HttpRequest, Response, has_own_host, serve_on_loopback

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
"""Help text of each counter, by its key in the node's status.

`commits` and the counters of frames and bytes cover the current run. The others accumulate across
restarts.
"""
GAUGES = {
    "height": "Height of the last finalized block",
    "view": "Current consensus view",
    "games_active": "Open sessions",
    "operations_pending": "Submitted operations that have no result yet",
    "quorum_shortfall": "Additional validators that must connect to form a quorum",
}
LATENCIES = {"0.5": "latency_p50_us", "0.9": "latency_p90_us", "0.99": "latency_p99_us"}
_HEALTHY_CAUSES = frozenset({Cause.PLAYERS.value, Cause.CONSENSUS.value})
_TRANSIENT_CAUSES = frozenset({Cause.VOTES.value, Cause.SHARES.value, Cause.DEALINGS.value})
STALL_TIMEOUT_SECONDS = 3
"""How long the table may wait for votes or shares before `/health` reports a stall."""


async def serve_metrics(
    node: NodeAccess, port: int, task_status: "trio.TaskStatus[int]" = trio.TASK_STATUS_IGNORED
) -> None:
    """Serve `/metrics` and `/health` on loopback until cancelled.

    `port` may be 0 to pick a free one. The bound port is passed to `task_status.started`.

    Raises:
        OperatorError: The port is in use.
    """

    async def handle(request: HttpRequest) -> Response:
        if not has_own_host(request):
            return WRONG_HOST
        try:
            match request.method, request.path:
                case "GET", "/metrics":
                    metrics = render_metrics(await node.call(GetStatus()))
                    return Response(200, metrics, CONTENT_TYPE_PLAIN_0_0_4)
                case "GET", "/health":
                    return await check_health(node)
                case _:
                    return Response(404, b"not found: try /metrics or /health\n")
        except OperatorError as error:
            return Response(503, f"{error}\n".encode())

    with trying_to(f"serve metrics on port {port}"):
        (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
    task_status.started(listener.socket.getsockname()[1])
    await serve_on_loopback(handle, listener)


async def check_health(node: NodeAccess) -> Response:
    """Return the `/health` response: 200, or 503 if the node or the table is stalled.

    This can take up to `STALL_TIMEOUT_SECONDS`.

    Raises:
        OperatorError: The node has stopped.
    """
    async with node.watch(BlockFinalized) as blocks:
        diagnosis = await node.call(GetDiagnosis())
        if diagnosis["cause"] in _TRANSIENT_CAUSES:
            with trio.move_on_after(STALL_TIMEOUT_SECONDS):
                await blocks.receive()
                return Response(200, b"the table is making progress\n")
            diagnosis = await node.call(GetDiagnosis())
    return Response(
        200 if diagnosis["cause"] in _HEALTHY_CAUSES else 503, f"{diagnosis['player']}\n".encode()
    )


def render_metrics(status: dict[str, Any]) -> bytes:
    """Render a node's status in the Prometheus text format."""
    return generate_latest(_Snapshot(status))


class _Snapshot(Collector):
    """Prometheus collector that reports one snapshot of the node's status."""

    def __init__(self, status: dict[str, Any]) -> None:
        self._status = status

    @override
    def collect(self) -> Iterator[Metric]:
        status = self._status
        for name, text in COUNTERS.items():
            yield CounterMetricFamily(f"bitcraps_{name}", text, value=status[name])
        for name, text in GAUGES.items():
            yield GaugeMetricFamily(f"bitcraps_{name}", text, value=status[name])
        halted = "1 if this node has halted permanently"
        yield GaugeMetricFamily("bitcraps_halted", halted, value=bool(status["halted"]))
        latency = GaugeMetricFamily(
            "bitcraps_latency_seconds", "Time from submission to finalization", labels=["quantile"]
        )
        for quantile, name in LATENCIES.items():
            latency.add_metric([quantile], status[name] / 1_000_000)
        yield latency
        peer_up = GaugeMetricFamily(
            "bitcraps_peer_up", "1 if the link to the peer is up", labels=["peer"]
        )
        for peer in status["peers"]:
            peer_up.add_metric([peer["name"]], peer["up"])
        yield peer_up
