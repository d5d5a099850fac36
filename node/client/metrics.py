"""What a node counts, for programs that watch it: Prometheus' text format, and its health in a sentence.

Both are answered on loopback alone. Who wants them elsewhere puts something before it that asks who is there.
"""

from collections.abc import Iterator
from typing import Any

import trio
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_PLAIN_0_0_4
from prometheus_client.registry import Collector

from node.client.web.http import HttpServer, Request, Response
from node.errors import OperatorError
from node.runtime.control import NodeAccess
from node.runtime.events import Final
from node.views.diagnosis import Cause

COUNTERS = {
    "blocks": "Blocks that became final",
    "actions": "Signed actions in them",
    "operations": "Operations in them",
    "rolls": "Rolls that were settled",
    "submitted": "Operations asked for at this node",
    "refused_here": "Of those, refused before anybody else heard of them",
    "commits": "Steps made durable",
    "frames_received": "Messages from peers",
    "frames_sent": "Messages to peers",
    "frames_dropped": "Messages to peers that were too slow for them",
    "bytes_received": "Bytes from peers",
    "bytes_sent": "Bytes to peers",
}
"""Counts of `RuntimeStatistics`, over all runs of this node or this one's links."""
GAUGES = {
    "height": "The last final block",
    "view": "The view in which the table votes",
    "games_active": "Open games",
    "waiting": "Operations without an answer yet",
    "waits_for": "Voters missing for a quorum, as far as links tell",
}
LATENCIES = {"0.5": "latency_p50_us", "0.9": "latency_p90_us", "0.99": "latency_p99_us"}
_WELL = frozenset({Cause.PLAYERS.value, Cause.AGREEING.value})
_PASSING = frozenset({Cause.VOTES.value, Cause.SHARES.value, Cause.DEALINGS.value})
PATIENCE_SECONDS = 3
"""Every block waits for votes, and every roll for shares: that is trouble only if it lasts so long."""


async def serve_metrics(
    node: NodeAccess, port: int, task_status: "trio.TaskStatus[int]" = trio.TASK_STATUS_IGNORED
) -> None:
    """Answer `/metrics` and `/health` until cancelled; started with the port, which may be 0.

    Raises:
        OperatorError: The port is taken.
    """

    async def answer(request: Request) -> Response:
        try:
            return await look(request)
        except OperatorError as error:
            return Response(503, f"{error}\n".encode())

    async def look(request: Request) -> Response:
        match request.method, request.path:
            case "GET", "/metrics":
                return Response(200, text_of(await node.status()), CONTENT_TYPE_PLAIN_0_0_4)
            case "GET", "/health":
                return await health_of(node)
            case _:
                return Response(404, b"there is /metrics and /health\n")

    try:
        (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
    except OSError as error:
        raise OperatorError(f"cannot serve metrics on port {port}: {error.strerror}") from None
    server = HttpServer(answer, now_ms=lambda: round(trio.current_time() * 1000))
    task_status.started(listener.socket.getsockname()[1])
    await trio.serve_listeners(server.handle, [listener])


async def health_of(node: NodeAccess) -> Response:
    """Return the answer to who asks for a node's health: 503 if it or the table cannot go on.

    Takes up to `PATIENCE_SECONDS`; raises `OperatorError` if the node has ended.
    """
    async with node.watch(Final) as blocks:
        why = await node.why()
        if why["cause"] in _PASSING:
            with trio.move_on_after(PATIENCE_SECONDS):
                await blocks.receive()
                return Response(200, b"the table goes on\n")
            why = await node.why()
    return Response(200 if why["cause"] in _WELL else 503, f"{why['player']}\n".encode())


def text_of(status: dict[str, Any]) -> bytes:
    """Return the status of a node as Prometheus reads it."""
    registry = CollectorRegistry()
    registry.register(_Snapshot(status))
    return generate_latest(registry)


class _Snapshot(Collector):
    """The figures of one moment."""

    def __init__(self, status: dict[str, Any]) -> None:
        self._status = status

    def collect(self) -> Iterator[Metric]:  # type: ignore[explicit-override]  # typing.override is 3.12
        status = self._status
        for name, text in COUNTERS.items():
            yield CounterMetricFamily(f"bitcraps_{name}", text, value=status[name])
        for name, text in GAUGES.items():
            yield GaugeMetricFamily(f"bitcraps_{name}", text, value=status[name])
        halted = "Whether this node has stopped for good"
        yield GaugeMetricFamily("bitcraps_halted", halted, value=bool(status["halted"]))
        latency = GaugeMetricFamily(
            "bitcraps_latency_seconds", "From an operation to its final block", labels=["quantile"]
        )
        for quantile, name in LATENCIES.items():
            latency.add_metric([quantile], status[name] / 1_000_000)
        yield latency
        linked = GaugeMetricFamily("bitcraps_peer_up", "Whether a link stands", labels=["peer"])
        for peer in status["peers"]:
            linked.add_metric([peer["name"]], peer["up"])
        yield linked
