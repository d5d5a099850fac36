"""The Prometheus metrics and health endpoints of a running node."""

from pathlib import Path

import h11
import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from node.control.control import Control
from node.control.requests import CloseTable, GetDiagnosis, GetStatus
from node.errors import NodeEndedError, OperatorError
from node.game.operations import CreateSession
from node.game.params import GameParams, encode_params
from node.storage.config import DataDir
from node.views.diagnosis import Cause
from node.web.metrics import check_health, serve_metrics
from tests.node.nodes import run_node, running_node, solo_node
from tests.node.tables import make_table
from transport.http import http_connection


async def get(port: int, path: str, host: str = "localhost") -> tuple[int, str]:
    """Send an HTTP GET request to the local port and return the status code and body."""
    http = http_connection(h11.CLIENT)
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
    async with solo_node(DataDir(tmp_path)) as node, trio.open_nursery() as nursery:
        client = Control(node)
        port = await nursery.start(serve_metrics, client, 0)
        await client.submit([CreateSession(1)])
        status, text = await get(port, "/metrics")
        samples = {
            (sample.name, *sample.labels.values()): sample.value
            for family in text_string_to_metric_families(text)
            for sample in family.samples
        }
        node_status = await client.call(GetStatus())
        assert status == 200
        assert samples["bitcraps_operations_total",] == node_status["operations"] > 0
        assert samples["bitcraps_height",] == node_status["height"] > 0
        assert samples["bitcraps_latency_seconds", "0.5"] == node_status["latency_p50_us"] / 1e6 > 0
        assert ("bitcraps_peer_up", "player 0") in samples
        assert await get(port, "/health") == (
            200,
            (await client.call(GetDiagnosis()))["player"] + "\n",
        )
        assert (await get(port, "/"))[0] == 404
        for path in ("/metrics", "/health"):  # DNS rebinding
            assert (await get(port, path, f"bank.example:{port}"))[0] == 421
        with pytest.raises(OperatorError, match=f"cannot serve metrics on port {port}"):
            await serve_metrics(client, port)
        await client.call(CloseTable())
        while (last := await get(port, "/metrics"))[0] == 200:
            pass
        assert last == (503, f"{NodeEndedError()}\n")
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_health_check_fails_only_if_awaited_votes_do_not_arrive_in_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stored, keys, _ = make_table(4, params=encode_params(GameParams()))
    first, *others = ((DataDir(tmp_path / str(n)), stored, keys[n]) for n in range(3))
    async with running_node(*first) as node, trio.open_nursery() as nursery:
        table = await node.at_table()
        nursery.start_soon(table.runtime.submit, [CreateSession(1)])
        monkeypatch.setattr("node.web.metrics.STALL_TIMEOUT_SECONDS", 0.1)
        response = await check_health(Control(node))
        assert response.status == 503
        assert response.body == f"{table.diagnose().player}\n".encode()
        assert table.diagnose().cause is Cause.VOTES
        monkeypatch.setattr("node.web.metrics.STALL_TIMEOUT_SECONDS", 60)
        for member in others:
            nursery.start_soon(run_node, *member)
        assert (await check_health(Control(node))).status == 200
        nursery.cancel_scope.cancel()
