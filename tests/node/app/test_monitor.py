"""A node's health check, its metrics, and its log on standard error."""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from node.app.monitor import Monitor
from node.app.servers import Servers
from node.app.verdict import find_problem
from node.control.control import Control
from node.errors import OperatorError
from node.game.operations import CreateSession
from node.game.params import GameParams, encode_params
from node.lifecycle.node import Node
from node.recording.log_setup import LOG_FILE, parse_line
from node.storage.config import DataDir
from node.storage.table_file import load_table
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_ports
from tests.harness.scripted_guests import ScriptedGuest
from tests.node.node_processes import read_until
from tests.node.nodes import run_node, running_node, solo_node, until
from tests.node.processes import ROOT, run, run_checked, start, wait_until
from tests.node.tables import make_table
from tests.node.web.apps import create_player
from tests.node.web.live_client import call_once
from transport.base import Address

HEALTHY = 200, "healthy\n"


def fetch(url: str, method: str = "GET", **headers: str) -> tuple[int, str]:
    try:
        response = urlopen(Request(url, headers=headers, method=method), timeout=TIMEOUT_SECONDS)
    except HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()


def samples_of(text: str) -> dict[tuple[str, ...], float]:
    return {
        (sample.name.removeprefix("bitcraps_"), *sample.labels.values()): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


async def get(base: str, path: str, host: str = "localhost") -> tuple[int, str]:
    return await trio.to_thread.run_sync(lambda: fetch(base + path, Host=host))


@asynccontextmanager
async def monitored(
    node: Node, *, wants_phones: bool = False
) -> AsyncIterator[tuple[Monitor, str]]:
    """Yield a node's monitor, and its URL."""
    async with trio.open_nursery() as nursery:
        monitor = Monitor(node, Servers(node, nursery), wants_phones=wants_phones)
        port = await monitor.start(nursery, Address("127.0.0.1", 0))
        yield monitor, f"http://127.0.0.1:{port}"
        nursery.cancel_scope.cancel()


@pytest.mark.real_os("urllib is the client")
async def test_metrics_and_health_reflect_the_node(tmp_path: Path) -> None:
    async with solo_node(DataDir(tmp_path)) as node, monitored(node) as (monitor, base):
        await Control(node).submit([CreateSession(1)])
        samples, table = samples_of((await get(base, "/metrics"))[1]), await node.at_table()
        assert samples["operations_total",] == table.status()["operations"] == 1
        assert samples["latency_seconds", "50"] > 0
        assert samples["healthy",] == samples["peer_up", "player 0"] == 1
        assert await get(base, "/health") == HEALTHY
        assert (await get(base, "/"))[0] == 404
        assert (await get(base, "/health", "bank.example"))[0] == 421  # DNS rebinding
        taken = Address("127.0.0.1", int(base.rpartition(":")[2]))
        async with trio.open_nursery() as nursery:
            with pytest.raises(OperatorError, match=f"cannot serve metrics on {taken}"):
                await monitor.start(nursery, taken)
            nursery.cancel_scope.cancel()
        node.go_home()
        await node.wait_stopped()
        assert (await get(base, "/health"))[0] == 503
        assert samples_of((await get(base, "/metrics"))[1]) == {("healthy",): 0}


@pytest.mark.real_os("urllib is the client")
async def test_health_needs_no_optional_package(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delitem(sys.modules, "node.web.metrics", raising=False)
    monkeypatch.setitem(sys.modules, "prometheus_client", None)
    async with solo_node(DataDir(tmp_path)) as node, monitored(node) as (_, base):
        assert await get(base, "/health") == HEALTHY
        status, text = await get(base, "/metrics")
        assert (status, ".[metrics]" in text) == (501, True)


async def test_missing_server_for_phones_and_full_disk_are_unhealthy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with solo_node(DataDir(tmp_path)) as node:
        async with monitored(node, wants_phones=True) as (monitor, _):
            assert monitor.problem().startswith("the server for phones is not listening: ")
        monkeypatch.setattr("node.app.verdict.FREE_BYTES_MIN", 1 << 62)
        assert monitor.problem().startswith("the disk is full: ")


@pytest.mark.slow
@pytest.mark.real_os("urllib is the client")
async def test_table_without_a_quorum_is_unhealthy_until_it_returns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    monkeypatch.setattr("node.app.verdict.STALL_MS", 500)
    monkeypatch.setattr("node.app.monitor.WARNINGS_POLL_SECONDS", 1)
    stored, keys, _ = make_table(4, params=encode_params(GameParams()))
    first, *others = ((DataDir(tmp_path / str(n)), stored, keys[n]) for n in range(3))
    with trio.fail_after(TIMEOUT_SECONDS):
        async with running_node(*first) as node, monitored(node) as (_, base):
            await until(lambda: "unhealthy reason=the table is stuck (waiting for" in caplog.text)
            await until(lambda: "no quorum missing=2 offline=" in caplog.text)
            assert (await get(base, "/health"))[0] == 503
            async with trio.open_nursery() as nursery:
                for member in others:
                    nursery.start_soon(run_node, *member)
                await until(lambda: "healthy" in caplog.messages)
                nursery.cancel_scope.cancel()


async def test_table_that_has_its_quorum_is_not_called_stuck(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When a partition ends, the wait is already long while the nodes confirm the next block."""
    monkeypatch.setattr("node.app.verdict.STALL_MS", 0)
    async with solo_node(DataDir(tmp_path)) as node:
        assert find_problem(node, lacks_guest_server=False).startswith("play is delayed (")


@pytest.mark.slow
@pytest.mark.process
def test_debug_log_shows_a_failed_dial_with_the_name_and_the_address(tmp_path: Path) -> None:
    create_player(anna := tmp_path / "anna", "Anna")
    create_player(ben := tmp_path / "ben", "Ben")
    with start("host", "--data", anna, "--seats", 2, "--bot", "field", "--exit-on-eof") as host:
        invite = read_until(host.stdout, r"bitcraps\d+:\S+")[0]
        options = "--bot", "field", "--exit-on-eof", "--log-level", "debug"
        with start("join", invite, "--data", ben, *options) as guest:
            read_until(guest.stderr, 'event="link up" peer=Anna remote=')
            host.kill()
            dial = r'level=DEBUG .*event="dial failed" peer=Anna remote=\S+:\d+ '
            read_until(guest.stderr, dial)
            wait_until(lambda: re.search(dial, (ben / LOG_FILE).read_text("utf-8")))


@pytest.mark.slow
@pytest.mark.process
@pytest.mark.needs("promtool")
def test_server_reports_its_lobby_its_match_and_a_copied_directory(tmp_path: Path) -> None:
    create_player(anna := tmp_path / "anna", "Anna")
    base = f"http://127.0.0.1:{(port := free_ports(1)[0])}"
    options = "--metrics", f"127.0.0.1:{port}", "--exit-on-eof"
    with start("host", "--data", anna, "--rule", "hands=5", *options) as lobby:
        invite = read_until(lobby.stdout, r"bitcraps\d+:\S+")[0]
        read_until(lobby.stderr, "/metrics")
        assert (fetch(f"{base}/health"), fetch(f"{base}/health", "HEAD")) == (HEALTHY, (200, ""))
        run_checked("play", "-c", "start", "--data", anna)
        read_until(lobby.stderr, 'event="match started"')
    with start("run", "--data", anna, "--guests", "--log-format", "json", *options) as node:
        url, code = read_until(node.stdout, r"phone: (\S+)#invite=(\S+)").groups()
        chain = load_table(DataDir(anna).require_current().table).chain_id
        phone = ScriptedGuest(1, chain)
        call_once(url, "join", chain=chain.hex(), invite=code, envelope=phone.join)
        wait_until(lambda: samples_of(fetch(f"{base}/metrics")[1])["phones_admitted",] == 1)
        metrics = fetch(f"{base}/metrics")[1]
        assert phone.name not in metrics
        assert samples_of(metrics)["budget_spent_seconds_total",] > 0
        subprocess.run(["promtool", "check", "metrics"], input=metrics, text=True, check=True)
        shutil.copytree(anna, tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock"))
        run_checked("play", "-c", "end game", "--data", anna)
        wait_until(lambda: "match ended" in (anna / LOG_FILE).read_text("utf-8"))
        assert fetch(f"{base}/health") == HEALTHY
        _, errors = node.communicate(timeout=TIMEOUT_SECONDS)
    for log in errors, (anna / LOG_FILE).read_text("utf-8"):
        events = [json.loads(line)["event"] for line in log.splitlines()]
        assert (events.count("match started"), events.count("match ended")) == (log != errors, 1)
        assert not any(secret in log for secret in (invite, code, "/#"))
    with start("run", "--data", tmp_path / "copy", *options) as node:
        read_until(node.stderr, "event=unhealthy .*is a copy")
        status, text = fetch(f"{base}/health")
        assert (status, text.endswith("`bitcraps play -c continue`\n")) == (503, True)
        run_checked("play", "-c", "continue", "--data", tmp_path / "copy")
        read_until(node.stderr, "event=healthy")


@pytest.mark.needs("promtool")
@pytest.mark.process
def test_alert_fires_if_the_node_is_unhealthy_down_or_not_scraped(tmp_path: Path) -> None:
    def case(alerts: int, up: int | None = None, healthy: int | None = None) -> object:
        values = {"up": up, "bitcraps_healthy": healthy}
        series = [
            {"series": f'{name}{{job="bitcraps"}}', "values": f"{value}+0x5"}
            for name, value in values.items()
            if value is not None
        ]
        count = 'count(ALERTS{alertstate="firing"}) or vector(0)'
        check = {"expr": count, "eval_time": "4m", "exp_samples": [{"value": alerts}]}
        return {"interval": "1m", "input_series": series, "promql_expr_test": [check]}

    rules = str(ROOT / "docs/server/alerts.yml")
    tests = [case(0, up=1, healthy=1), case(1, up=1, healthy=0), case(1, up=0), case(1)]
    (file := tmp_path / "test.yml").write_text(json.dumps({"rule_files": [rules], "tests": tests}))
    subprocess.run(["promtool", "check", "rules", rules], check=True)
    subprocess.run(["promtool", "test", "rules", file], check=True)


@pytest.mark.process
def test_app_serves_health_and_keeps_its_link_out_of_the_log(tmp_path: Path) -> None:
    options = "--no-browser", "--metrics", 0, "--log-format", "json"
    with start("app", "--data", tmp_path, *options) as app:
        token = read_until(app.stdout, r"/#(\S+)")[1]
        assert fetch(read_until(app.stderr, r"(http://\S+)/metrics")[1] + "/health") == HEALTHY
        app.terminate()
        assert app.stderr is not None
        for line in app.stderr:
            assert token not in json.dumps(json.loads(line))


@pytest.mark.process
@pytest.mark.parametrize("log_format", ["text", "json"])
def test_error_that_ends_the_command_is_a_log_line(tmp_path: Path, log_format: str) -> None:
    result = run("run", "--data", tmp_path, "--log-format", log_format)
    (fields,) = map(parse_line, result.stderr.splitlines())
    assert result.stderr.startswith("{") == (log_format == "json")
    assert (fields["event"], str(fields["code"])) == ("exit", str(result.returncode))


NOISY = """
import sys, warnings
from node.recording.stderr_log import logging_to_stderr
with logging_to_stderr(as_json=True):
    for number in range(8_000):
        print("line", number, file=sys.stderr)
    warnings.warn("last")
    print("done", flush=True)
    input()
"""


@pytest.mark.slow
@pytest.mark.process
def test_reader_that_falls_behind_stalls_nothing_and_gets_the_newest_lines() -> None:
    pipe = subprocess.PIPE
    command = sys.executable, "-P", "-c", NOISY
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as process:
        read_until(process.stdout, "done")
        _, errors = process.communicate("\n", TIMEOUT_SECONDS)
    events = [json.loads(line) for line in errors.splitlines()]
    texts = [event["text"] for event in events if event["event"] == "notice"]
    assert (texts[-2], "UserWarning: last" in texts[-1]) == ("line 7999", True)
    dropped = sum(event["lines"] for event in events if event["event"] == "output dropped")
    assert (dropped > 0, len(texts) + dropped) == (True, 8_001)
