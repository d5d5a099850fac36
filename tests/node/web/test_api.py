"""Tests of the owner's HTTP API: its documentation and its access control."""

import json
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from http.client import parse_headers
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

import pytest
from msgspec.structs import replace

from netsim.tiers.node.live_protocol import RefusedError
from node.app.requests import ROUTES
from tests.node.processes import is_node_running, wait_until
from tests.node.web.apps import App
from tests.node.web.conftest import (
    BITCRAPS,
    ROOT,
    TIMEOUT_SECONDS,
    UNTIMED,
    single_node_table,
    start_node,
    store_table,
)
from tests.node.web.live_client import LiveClient
from tests.node.web.openapi import openapi

DOCS = Path(__file__).parents[3] / "docs"


@pytest.fixture(scope="module")
def address(data_dir: Path) -> Iterator[str]:
    """The URL of Anna's page at a table with two sets of dice."""
    with single_node_table(data_dir, replace(UNTIMED, max_sessions=2)) as (address, _):
        yield address


def test_openapi_document_matches_served_types(*, rewrite: bool) -> None:
    generated = json.dumps(openapi(ROUTES), indent=1) + "\n"
    if rewrite:
        (DOCS / "openapi.json").write_text(generated, encoding="utf-8")
    assert (DOCS / "openapi.json").read_text(encoding="utf-8") == generated


@pytest.mark.process
def test_request_without_a_token_is_told_how_to_send_one(address: str) -> None:
    with pytest.raises(HTTPError) as raised:
        urlopen(f"{address.partition('#')[0]}api/v1/table")
    with raised.value as response:
        assert response.code == 401
        assert "Authorization: Bearer" in json.load(response)["error"]


def assert_example_bot_plays(address: str) -> None:
    text = (DOCS / "api.md").read_text(encoding="utf-8")
    match = re.search(r"<!-- example bot -->\n```python\n(.*?)```", text, re.DOTALL)
    assert match is not None
    bot_run = subprocess.run(
        [sys.executable, "-c", match[1], address],
        capture_output=True,
        encoding="utf-8",
        timeout=60,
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
    anna.open_lobby(preset="match", min_bet=25, rules={"betting_min_ms": "0"})
    anna.start_game()
    assert_example_bot_plays(anna.link)


def http_status(url: str, headers: Mapping[str, str], data: bytes | None = None) -> int:
    try:
        with urlopen(Request(url, data, dict(headers))) as response:
            return int(response.status)
    except HTTPError as error:
        with error:
            return error.code


@pytest.mark.process
def test_every_route_needs_the_token(address: str) -> None:
    for route in (route for route in ROUTES if route.method):
        url = address.partition("#")[0] + "api/v1" + re.sub(r"\{\w+\}", "0", route.path)
        assert http_status(url, {}, b"{}" if route.method == "POST" else None) == 401, route.path


@pytest.mark.process
@pytest.mark.parametrize(
    ("path", "headers", "data", "status"),
    [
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
    ],
)
def test_unauthorized_and_invalid_requests_get_error_status(
    address: str, path: str, headers: dict[str, str], data: bytes | None, status: int
) -> None:
    base, _, secret = address.partition("#")
    all_headers = {"Authorization": f"Bearer {secret}", **headers}
    assert http_status(base + path, all_headers, data) == status


@pytest.mark.process
def test_page_port_that_is_in_use_is_reported_in_one_line(address: str, tmp_path: Path) -> None:
    port = urlsplit(address).port
    store_table({"Ben": tmp_path})
    with start_node("run", "--data", tmp_path, "--exit-on-eof"):
        wait_until(lambda: is_node_running(tmp_path))
        result = subprocess.run(
            [*BITCRAPS, "play", "--data", str(tmp_path), "--page-port", str(port)],
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    assert result.returncode == 1
    assert re.fullmatch(f"bitcraps: cannot serve the page on port {port}: .*\n", result.stderr)


@pytest.mark.process
def test_requests_without_the_token_do_not_use_up_the_owners_budget(address: str) -> None:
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


@pytest.mark.process
@pytest.mark.parametrize("token", ["", "wrong"])
def test_live_socket_without_the_token_gets_only_a_refusal(address: str, token: str) -> None:
    with LiveClient(address, token=token) as client:
        assert next(client.messages())["code"] == "unauthorized"
        with pytest.raises(RefusedError):
            next(client.messages())


@pytest.mark.process
def test_operations_that_are_sent_without_waiting_execute_in_their_order(address: str) -> None:
    with LiveClient(address) as client:
        for last in ("lock", "unlock") * 3:
            for op in *("lock", "unlock") * 4, last:
                client.send({"type": "operations", "id": 1, "operations": {"op": op}})
            for _ in range(9):
                client.next("reply")
            with LiveClient(address) as fresh:
                fresh.next("table")
                assert fresh.state["view"]["locked"] == (last == "lock")
