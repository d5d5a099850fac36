"""Tests of the owner's HTTP API: its documentation and its access control."""

import json
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from http.client import parse_headers
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

import pytest
from msgspec.structs import replace

from netsim.tiers.node.live_protocol import RefusedError
from node.app.requests import ROUTES
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import on_host_of
from tests.node.app.simulated_apps import (
    Apps,
    SimulatedApp,
    apps,
    fetch,
    start_table,
)
from tests.node.processes import UNTIMED_RULES, is_node_running, run_checked, wait_until
from tests.node.web.apps import App
from tests.node.web.conftest import (
    UNTIMED,
    single_node_table,
    start_node,
    store_table,
)
from tests.node.web.openapi import openapi

__all__ = ["apps"]

DOCS = Path(__file__).parents[3] / "docs"
REQUESTS: list[tuple[str, dict[str, str], bytes | None, int]] = [
    ("", {}, None, 200),
    ("", {"Host": "bank.example"}, None, 421),  # DNS rebinding
    ("", {"Host": "localhost.bank.example"}, None, 421),
    ("", {"Host": "anna.local.example:80"}, None, 421),
    ("", {"Host": "127.0.0.1.example"}, None, 421),
    ("", {"Host": "[::1]:8000"}, None, 200),
    ("", {"Host": "192.168.1.20"}, None, 200),
    ("api/v1/table", {"Host": "localhost:9", "Origin": "http://localhost:9"}, None, 200),
    ("api/v1/table", {"Host": "localhost:9", "Origin": "http://localhost:8"}, None, 403),
    ("api/v1/table", {"Host": "Annas-Laptop.local.:7777"}, None, 200),
    ("api/v1/table", {"Host": "anna.local", "Authorization": ""}, None, 401),
    ("", {"Origin": "http://bank.example"}, None, 403),
    ("nowhere.js", {}, None, 404),
    ("../server.py", {}, None, 404),
    ("api/v1/table", {}, None, 200),
    ("api/v1/table", {"Authorization": "Bearer x"}, None, 401),
    ("api/v1/table", {"Origin": "null"}, None, 403),
    ("api/v1/operations", {"Authorization": ""}, b'{"op":"roll"}', 401),
    ("api/v1/operations", {}, b"[[9,0]]", 400),
    ("api/v1/operations", {}, b'{"op":"bet","bet":"lucky","amount":5}', 400),
    ("api/v1/operations", {}, b'{"op":"unlock"}', 200),
    ("api/v1/operations", {}, b"[]", 400),
    ("api/v1/operations", {}, b"\xff", 400),
    ("api/v1/rolls/9999999999999", {}, None, 404),
    ("api/v1/rolls/0", {}, None, 404),
    ("api/v1/rolls/0", {}, b"", 405),
    ("api/v1/operations", {}, None, 405),
    ("api/v1/failover-frame", {}, None, 403),
    ("api/v1/live", {}, None, 400),
    ("api/v1/live", {"Origin": "http://bank.example"}, None, 403),
    ("api/v1/live", {"Host": "bank.example"}, None, 421),
    ("api/v1/standings", {}, None, 200),
    ("api/v1/standings?group=nowhere", {}, None, 404),
    ("api/v1/results/0123456789abcdef/confirm", {}, b"", 404),
    ("api/v1/results/0123456789abcdef/reject", {"Authorization": ""}, b"", 401),
    ("api/v1/odds?bet=x", {}, None, 404),
]
"""The path, the changed headers, the body and the expected status of the owner's requests."""


@pytest.fixture(scope="module")
def address(data_dir: Path) -> Iterator[str]:
    """The URL of Anna's page at a table with two sets of dice."""
    with single_node_table(data_dir, replace(UNTIMED, max_sessions=2)) as (address, _):
        yield address


@pytest.fixture
async def anna(apps: Apps) -> SimulatedApp:
    """An app at a table of its own."""
    await start_table(app := await apps.start("Anna"))
    return app


def test_openapi_document_matches_served_types(*, rewrite: bool) -> None:
    generated = json.dumps(openapi(ROUTES), indent=1) + "\n"
    if rewrite:
        (DOCS / "openapi.json").write_text(generated, encoding="utf-8")
    assert (DOCS / "openapi.json").read_text(encoding="utf-8") == generated


def assert_example_bot_plays(address: str) -> None:
    text = (DOCS / "api.md").read_text(encoding="utf-8")
    match = re.search(r"<!-- example bot -->\n```python\n(.*?)```", text, re.DOTALL)
    assert match is not None
    bot_run = subprocess.run(
        [sys.executable, "-c", match[1], address],
        capture_output=True,
        encoding="utf-8",
        timeout=TIMEOUT_SECONDS,
        check=False,
    )
    assert re.fullmatch(r"stack \d+\n", bot_run.stdout), bot_run.stderr
    assert bot_run.stderr == ""  # Alone at the table, the bot is never refused.


@pytest.mark.process
@pytest.mark.smoke
def test_example_bot_in_api_docs_plays_a_game(address: str) -> None:
    # The bot names no session, so its operations must go to the game in which it has a seat.
    base, _, secret = address.partition("#")
    second_session = [{"op": "open_session"}, {"op": "open_session"}, {"op": "sit", "session": 1}]
    headers = {"Authorization": f"Bearer {secret}"}
    request = Request(f"{base}api/v1/operations", json.dumps(second_session).encode(), headers)
    with urlopen(request) as response:
        assert [result["refused"] for result in json.load(response)] == [""] * 3
    assert_example_bot_plays(address)


@pytest.mark.process
def test_example_bot_follows_the_stakes_of_a_match(start_app: Callable[..., App]) -> None:
    anna = start_app("Anna")
    anna.open_lobby(preset="match", min_bet=25, rules=UNTIMED_RULES)
    anna.start_game()
    assert_example_bot_plays(anna.link)


@pytest.mark.slow
async def test_every_route_needs_the_token(anna: SimulatedApp) -> None:
    for route in (route for route in ROUTES if route.method):
        target = "/api/v1" + re.sub(r"\{\w+\}", "0", route.path)
        with on_host_of(anna.port):
            status, reply = await fetch(
                anna.address, target, b"{}" if route.method == "POST" else None
            )
        assert status == 401, route.path
        assert "Authorization: Bearer" in json.loads(reply)["error"]


@pytest.mark.slow
async def test_unauthorized_and_invalid_requests_get_error_status(anna: SimulatedApp) -> None:
    for path, headers, body, status in REQUESTS:
        assert (await anna.fetch(f"/{path}", body, **headers))[0] == status, (path, headers, body)


async def test_body_beyond_a_limit_is_refused_with_that_limit(anna: SimulatedApp) -> None:
    for body, limit in (
        (b"[" * 60_000, b"32 levels"),
        (b'{"op":"bet","bet":"field","amount":%b}' % (b"9" * 5_000), b"32 digits"),
    ):
        status, reply = await anna.fetch("/api/v1/operations", body)
        assert (status, b"the limit of " + limit in reply) == (400, True)


@pytest.mark.process
def test_page_port_that_is_in_use_is_reported_in_one_line(tmp_path: Path) -> None:
    store_table({"Ben": tmp_path})
    with (
        socket.create_server(("127.0.0.1", 0)) as other,
        start_node("run", "--data", tmp_path, "--exit-on-eof"),
    ):
        wait_until(lambda: is_node_running(tmp_path))
        port = other.getsockname()[1]
        _, errors = run_checked("play", "--data", tmp_path, "--page-port", port, code=1)
    assert re.fullmatch(f"bitcraps: cannot serve the page on port {port}: .*\n", errors)


@pytest.mark.process
def test_requests_without_the_token_do_not_use_up_the_owners_budget(address: str) -> None:
    """The budget counts CPU time, which does not pass in a simulation."""
    url = urlsplit(address)
    token = f"Authorization: Bearer {url.fragment}\r\n"
    requests = [("/api/v1/table", "")] * 400
    requests += [("/", ""), ("/api/v1/table", token)] * 5
    statuses = []
    with (
        socket.create_connection(("127.0.0.1", url.port), TIMEOUT_SECONDS) as connection,
        connection.makefile("rb") as responses,
    ):
        for path, header in requests:
            connection.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n{header}\r\n".encode())
            statuses.append(int(responses.readline().split()[1]))
            responses.read(int(parse_headers(responses)["Content-Length"]))
    assert statuses[-10:] == [200] * 10


@pytest.mark.slow
@pytest.mark.parametrize("token", ["", "wrong"])
async def test_live_socket_without_the_token_gets_only_a_refusal(
    anna: SimulatedApp, token: str
) -> None:
    async with anna.socket(token) as client:
        assert (await client.live.receive())["code"] == "unauthorized"
        with pytest.raises(RefusedError):
            await client.live.receive()


@pytest.mark.slow
async def test_operations_that_are_sent_without_waiting_execute_in_their_order(
    anna: SimulatedApp,
) -> None:
    async with anna.socket() as client:
        for last in ("lock", "unlock") * 3:
            for op in *("lock", "unlock") * 4, last:
                await client.live.send({"type": "operations", "id": 1, "operations": {"op": op}})
            replies = [await client.next("reply") for _ in range(9)]
            height = max(reply["result"][0]["height"] for reply in replies)
            view = await anna.wait_for_view(lambda view: view["height"] >= height)  # noqa: B023
            assert view["locked"] == (last == "lock")
