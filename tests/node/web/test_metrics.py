"""The Prometheus metrics and health endpoints of a running node."""

from pathlib import Path

import h11
import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from node.control.control import Control
from node.errors import NODE_ENDED, OperatorError
from node.game.operations import CreateSession
from node.runtime.reporting import diagnose
from node.views.diagnosis import Cause
from node.web.metrics import check_health, serve_metrics
from tests.e2e.test_catching_up import RestartableNode
from tests.node.control.test_control import real_node


async def get(port: int, path: str, host: str = "localhost") -> tuple[int, str]:
    """Send an HTTP GET request to the local port and return the status code and body."""
    http = h11.Connection(h11.CLIENT)
    request = h11.Request(method="GET", target=path, headers=[("Host", host)])
    stream = await trio.open_tcp_stream("127.0.0.1", port)
    async with stream:
        await stream.send_all((http.send(request) or b"") + (http.send(h11.EndOfMessage()) or b""))
        status, body = 0, b""
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                http.receive_data(await stream.receive_some(65_536))
            elif isinstance(event, h11.Response):
                status = event.status_code
            elif isinstance(event, h11.Data):
                body += event.data
    return status, body.decode()


async def test_metrics_and_health_endpoints_reflect_the_node_status(tmp_path: Path) -> None:
    async with real_node(tmp_path) as client, trio.open_nursery() as nursery:
        port = await nursery.start(serve_metrics, client, 0)
        await client.submit([CreateSession(1)])
        status, text = await get(port, "/metrics")
        samples = {
            (sample.name, *sample.labels.values()): sample.value
            for family in text_string_to_metric_families(text)
            for sample in family.samples
        }
        node_status = await client.status()
        assert status == 200
        assert samples["bitcraps_operations_total",] == node_status["operations"] > 0
        assert samples["bitcraps_height",] == node_status["height"] > 0
        assert samples["bitcraps_latency_seconds", "0.5"] == node_status["latency_p50_us"] / 1e6 > 0
        assert ("bitcraps_peer_up", "player 0") in samples
        assert await get(port, "/health") == (200, (await client.why())["player"] + "\n")
        assert (await get(port, "/"))[0] == 404
        for path in ("/metrics", "/health"):  # DNS rebinding
            assert (await get(port, path, f"bank.example:{port}"))[0] == 421
        with pytest.raises(OperatorError, match=f"cannot serve metrics on port {port}"):
            await serve_metrics(client, port)
        await client.stop()
        while (last := await get(port, "/metrics"))[0] == 200:
            pass
        assert last == (503, f"{NODE_ENDED}\n")
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_health_check_fails_only_if_awaited_votes_do_not_arrive_in_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, *others = (RestartableNode(tmp_path, index) for index in range(3))
    async with trio.open_nursery() as nursery:
        runtime = await nursery.start(first.run)
        nursery.start_soon(runtime.submit, [CreateSession(1)])
        monkeypatch.setattr("node.web.metrics.STALL_TIMEOUT_SECONDS", 0.1)
        response = await check_health(Control(runtime))
        assert response.status == 503
        assert response.body == f"{diagnose(runtime).player}\n".encode()
        assert diagnose(runtime).cause is Cause.VOTES
        monkeypatch.setattr("node.web.metrics.STALL_TIMEOUT_SECONDS", 60)
        for node in others:
            nursery.start_soon(nursery.start, node.run)
        assert (await check_health(Control(runtime))).status == 200
        nursery.cancel_scope.cancel()
