"""A node as a process: it ends in good order when asked, and loudly when it is at fault."""

import contextlib
import json
import logging
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from node.errors import OperatorError
from node.game.operations import CreateSession
from node.runtime import log_setup as logs_module
from node.runtime.control_socket import SOCKET_FILE, open_control
from node.runtime.log_setup import CHANGES_MAX, LOG_FILE, logging_to

ROOT = Path(__file__).parents[3]


class ServedNode(NamedTuple):
    process: trio.Process
    errors: trio.abc.ReceiveStream


@contextlib.asynccontextmanager
async def node_process(folder: Path, case: str) -> AsyncIterator[ServedNode]:
    """Start a node process and wait until its control socket answers."""
    with trio.fail_after(20):
        process = await trio.lowlevel.open_process(
            [sys.executable, "-m", "tests.node.runtime.runtime_child", str(folder), case],
            cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip
        try:
            output, errors = process.stdout, process.stderr
            assert output is not None
            assert errors is not None
            async with output, errors:
                assert bytes(await output.receive_some(100)) in {b"ready", b"ready\n"}
                yield ServedNode(process, errors)
        finally:
            process.kill()
            await process.wait()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, "stop"])
async def test_a_node_that_is_asked_to_end_does_so_in_good_order(
    tmp_path: Path, number: signal.Signals | str
) -> None:
    async with node_process(tmp_path, "sound") as node:
        async with await open_control(tmp_path) as client:
            await client.submit([CreateSession(1)])
            if isinstance(number, signal.Signals):
                node.process.send_signal(number)
            else:
                await client.stop()
        code = await node.process.wait()
        errors = await node.errors.receive_some(10_000)
    assert not (tmp_path / SOCKET_FILE).exists()
    if number == signal.SIGINT:
        assert code == -signal.SIGINT or b"KeyboardInterrupt" in errors
    else:
        assert (code, errors) == (0, b"")
    async with node_process(tmp_path, "sound"), await open_control(tmp_path) as client:
        assert (await client.view()).height == 1


async def test_a_node_at_fault_ends_with_a_traceback_and_a_code_that_is_not_zero(
    tmp_path: Path,
) -> None:
    async with node_process(tmp_path, "broken") as node:
        async with await open_control(tmp_path) as client:
            with pytest.raises(OperatorError, match="the node has stopped"):
                await client.submit([CreateSession(1)])
        assert await node.process.wait() == 1
        errors = b""
        while data := await node.errors.receive_some(10_000):
            errors += data
    assert b"AssertionError: chips do not add up" in errors
    written = (tmp_path / LOG_FILE).read_text()
    assert "CRITICAL node.runtime.runtime the node ends" in written
    assert "AssertionError: chips do not add up" in written


# The log


def test_the_log_is_one_line_an_event_whatever_a_peer_writes_into_it(tmp_path: Path) -> None:
    with logging_to(tmp_path):
        logging.getLogger("node.x").info("fault reason=%s", "a\nCRITICAL b\r")
        logging.getLogger("node.x").debug("not shown")
    (line,) = (tmp_path / LOG_FILE).read_text().splitlines()
    assert line.endswith("Z INFO node.x fault reason=a\\nCRITICAL b\\r")


def test_the_log_stays_within_its_bounds(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logs_module, "LOG_BYTES_MAX", 1_000)
    with logging_to(tmp_path, logging.DEBUG):
        for _ in range(1_000):
            logging.getLogger("node.x").debug("x" * 100)
    files = sorted(path.name for path in tmp_path.iterdir())
    assert files == [LOG_FILE, *(f"{LOG_FILE}.{i}" for i in (1, 2, 3))]
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) <= 4_000


def test_what_repeats_is_one_line_a_minute_whoever_it_comes_from(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = [0.0]
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    node = logging.getLogger("node.x")
    with logging_to(tmp_path):
        for number in range(3_000):
            now[0] = number / 25  # for two minutes
            node.warning("link refused peer=%s reason=%s", f"10.0.0.7:{50_000 + number}", "many")
            node.warning("fault peer=%d reason=a message of %d bytes", number % 2, 1_000 + number)
    written = (tmp_path / LOG_FILE).read_text()
    lines = [line.partition("node.x ")[2] for line in written.splitlines()]
    assert [line for line in lines if "refused" in line] == [
        "link refused peer=10.0.0.7:50000 reason=many",
        "link refused peer=10.0.0.7:51499 reason=many times=1499",
        "link refused peer=10.0.0.7:52999 reason=many times=1500",
    ]
    assert len([line for line in lines if "fault peer=1" in line]) == 3


def test_a_link_that_comes_and_goes_is_told_each_time_unless_it_never_rests(tmp_path: Path) -> None:
    with logging_to(tmp_path):
        for _ in range(100):
            logging.getLogger("node.x").info("link down peer=%d", 1)
            logging.getLogger("node.x").info("link up peer=%d", 1)
        lines = (tmp_path / LOG_FILE).read_text().splitlines()
    assert [line.split()[-2] for line in lines] == ["down", "up"] * CHANGES_MAX


def test_a_program_finds_each_value_of_the_log_by_its_name(tmp_path: Path) -> None:
    node = logging.getLogger("node.x")
    with logging_to(tmp_path, as_json=True):
        for _ in range(CHANGES_MAX + 2):
            node.info("link up peer=%d name=%s", 1, 'B"en\n')
        node.warning("own limits stay as they were: %s", "why")
    *_, up, odd, again = map(json.loads, (tmp_path / LOG_FILE).read_text().splitlines())
    assert datetime.fromisoformat(up.pop("time")).tzinfo is not None
    assert up == {"level": "INFO", "from": "node.x", "what": "link up", "peer": 1, "name": 'B"en\n'}
    assert odd["what"] == "own limits stay as they were: why"
    assert (again["what"], again["peer"], again["times"]) == ("link up", 1, 2)


def test_a_log_that_cannot_be_written_is_an_operators_error(tmp_path: Path) -> None:
    (tmp_path / LOG_FILE).mkdir()
    with pytest.raises(OperatorError, match="cannot write"), logging_to(tmp_path):
        pass


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs a device that is always full")
def test_a_log_on_a_full_disk_loses_lines_and_stops_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / LOG_FILE).symlink_to("/dev/full")
    with logging_to(tmp_path):
        logging.getLogger("node.x").info("lost")
    assert capsys.readouterr().err == ""
