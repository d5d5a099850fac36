"""A node process: graceful shutdown, exit after a bug, and the format and limits of its log."""

import contextlib
import json
import logging
import re
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from node.control.control_socket import SOCKET_FILE, open_control
from node.control.requests import CloseTable
from node.errors import NoTableError, OperatorError
from node.game.operations import CreateSession
from node.recording import log_setup as logs_module
from node.recording.log_setup import LOG_FILE, STATE_CHANGES_MAX, logging_to
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import ROOT


class ServedNode(NamedTuple):
    process: trio.Process
    errors: trio.abc.ReceiveStream


@contextlib.asynccontextmanager
async def node_process(data_dir: Path, case: str) -> AsyncIterator[ServedNode]:
    """Start a node process and wait until its control socket is ready."""
    with trio.fail_after(TIMEOUT_SECONDS):
        process = await trio.lowlevel.open_process(
            [sys.executable, "-m", "tests.node.runtime.runtime_child", str(data_dir), case],
            cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
        )  # fmt: skip
        try:
            output, errors = process.stdout, process.stderr
            assert output is not None
            assert errors is not None
            async with output, errors:
                assert bytes(await output.receive_some(100)) == b"ready"
                yield ServedNode(process, errors)
        finally:
            process.kill()
            await process.wait()


@pytest.mark.process
@pytest.mark.parametrize(
    "trigger",
    [
        *(
            pytest.param(number, marks=pytest.mark.posix("sends a signal"))
            for number in (signal.SIGTERM, signal.SIGINT)
        ),
        "stop",
    ],
)
async def test_node_shuts_down_gracefully_on_a_signal_or_stop_request(
    tmp_path: Path, trigger: signal.Signals | str
) -> None:
    async with node_process(tmp_path, "healthy") as node:
        async with await open_control(tmp_path) as client:
            await client.submit([CreateSession(1)])
            if isinstance(trigger, signal.Signals):
                node.process.send_signal(trigger)
            else:
                await client.call(CloseTable())
        code = await node.process.wait()
        errors = await node.errors.receive_some(10_000)
    assert not (tmp_path / SOCKET_FILE).exists()
    if trigger == signal.SIGINT:
        assert code == -signal.SIGINT or b"KeyboardInterrupt" in errors
    else:
        assert (code, errors) == (0, b"")
    async with node_process(tmp_path, "healthy"), await open_control(tmp_path) as client:
        assert (await client.view()).height == 1


@pytest.mark.process
async def test_failed_assertion_exits_the_node_with_a_traceback_and_code_1(
    tmp_path: Path,
) -> None:
    async with node_process(tmp_path, "broken") as node:
        async with await open_control(tmp_path) as client:
            with pytest.raises(NoTableError):
                await client.submit([CreateSession(1)])
        assert await node.process.wait() == 1
        errors = b""
        while data := await node.errors.receive_some(10_000):
            errors += data
    assert b"AssertionError: chips do not add up" in errors
    log_text = (tmp_path / LOG_FILE).read_text()
    assert 'CRITICAL logger=node.runtime.runtime event="stopping after a failure' in log_text
    assert "AssertionError: chips do not add up" in log_text


# Logging


def parse_logfmt(line: str) -> dict[str, str]:
    """Accept only pairs with distinct keys, whose values are bare words or quoted strings."""
    pairs = re.findall(r'(\w+)=("(?:[^"\\]|\\.)*"|[^\s"=]+)', line)
    assert " ".join(map("=".join, dict(pairs).items())) == line
    return {key: json.loads(value) if value[0] == '"' else value for key, value in pairs}


@pytest.mark.parametrize(
    "text", ["", "a\nlevel=CRITICAL\r", 'x" y="', "a=b", "C:\\", "\x1b\x85\u2028", "\udc80", "5% é"]
)
def test_every_line_is_logfmt_and_keeps_its_values(
    tmp_path: Path, text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logging.root, "handlers", [])  # pytest must not capture a surrogate.
    logger = logging.Logger("a library")  # noqa: LOG001
    with logging_to(tmp_path):
        logger.addHandler(logging.getLogger("node").handlers[-1])
        logger.info("link up name=%s peer=%d", text, 1)
        logger.info("got %s", text)
        logger.info("set level=%s", text)
        logger.error("failed", exc_info=ValueError(f"<{text}>"))
        logger.debug("not shown")
        for _repeat in range(3):
            logger.warning(text)
    lines = (tmp_path / LOG_FILE).read_text("utf-8").splitlines()
    named, unnamed, clashing, failed, _, repeated = map(parse_logfmt, lines)
    assert all(map(str.isprintable, lines))
    assert (named["event"], named["name"], named["peer"]) == ("link up", text, "1")
    assert (unnamed["event"], clashing["level"]) == (f"got {text}", "INFO")
    assert failed["error"] == f"ValueError: <{text}>"
    assert (repeated["event"], repeated["times"]) == (text, "2")


def test_line_that_a_full_disk_has_torn_does_not_spoil_the_next(tmp_path: Path) -> None:
    (path := tmp_path / LOG_FILE).write_bytes(b'event=whole\nevent="to')
    with logging_to(tmp_path):
        logging.getLogger("node.x").info("next")
    events = [parse_logfmt(line)["event"] for line in path.read_text().splitlines()]
    assert events == ["whole", "next"]


def test_log_files_are_rotated_and_their_total_size_is_bounded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs_module, "LOG_BYTES_MAX", 1_000)
    with logging_to(tmp_path):
        for number in range(1_000):  # Lines of different loggers are never collapsed.
            logging.getLogger(f"node.x{number}").info("x" * 100)
    files = sorted(path.name for path in tmp_path.iterdir())
    assert files == [LOG_FILE, *(f"{LOG_FILE}.{i}" for i in (1, 2, 3))]
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) <= 4_000


@pytest.mark.slow
def test_repeated_log_messages_are_collapsed_to_one_line_per_minute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = [0.0]
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    logger = logging.getLogger("node.x")
    with logging_to(tmp_path):
        for number in range(3_000):
            now[0] = number / 25  # The messages span two minutes.
            logger.warning(
                "link refused remote=%s reason=%s", f"10.0.0.7:{50_000 + number}", "many"
            )
            logger.warning("fault peer=%d reason=a message of %d bytes", number % 2, 1_000 + number)
    log_text = (tmp_path / LOG_FILE).read_text()
    lines = [line.partition("event=")[2].replace('"', "") for line in log_text.splitlines()]
    assert [line for line in lines if "refused" in line] == [
        "link refused remote=10.0.0.7:50000 reason=many",
        "link refused remote=10.0.0.7:51499 reason=many times=1499",
        "link refused remote=10.0.0.7:52999 reason=many times=1500",
    ]
    assert len([line for line in lines if "fault peer=1" in line]) == 3


def test_each_link_state_change_is_logged_up_to_a_limit(tmp_path: Path) -> None:
    with logging_to(tmp_path):
        for _ in range(100):
            logging.getLogger("node.x").info("link down peer=%d", 1)
            logging.getLogger("node.x").info("link up peer=%d", 1)
        lines = (tmp_path / LOG_FILE).read_text().splitlines()
    assert [parse_logfmt(line)["event"] for line in lines] == [
        "link down",
        "link up",
    ] * STATE_CHANGES_MAX


def test_change_of_format_converts_the_log_and_loses_nothing(tmp_path: Path) -> None:
    for run, as_json in enumerate((False, True, False)):
        with logging_to(tmp_path, as_json=as_json):
            logging.getLogger("node.x").info("start name=%s", f'"run"\n{run}')
        lines = (tmp_path / LOG_FILE).read_text().splitlines()
        names = [(json.loads if as_json else parse_logfmt)(line)["name"] for line in lines]
        assert names == [f'"run"\n{each}' for each in range(run + 1)]


def test_json_log_has_a_field_for_each_key_value_pair(tmp_path: Path) -> None:
    logger = logging.getLogger("node.x")
    with logging_to(tmp_path, as_json=True):
        for _ in range(STATE_CHANGES_MAX + 2):
            logger.info("link up peer=%d name=%s", 1, 'B"en\n')
        logger.warning("a message without fields: %s", "text")
    *_, up, unstructured, repeated = map(json.loads, (tmp_path / LOG_FILE).read_text().splitlines())
    assert datetime.fromisoformat(up.pop("time")).tzinfo is not None
    assert up == {
        "level": "INFO",
        "logger": "node.x",
        "event": "link up",
        "peer": 1,
        "name": 'B"en\n',
    }
    assert unstructured["event"] == "a message without fields: text"
    assert (repeated["event"], repeated["peer"], repeated["times"]) == ("link up", 1, 2)


@pytest.mark.parametrize("level", [logging.INFO, logging.DEBUG])
@pytest.mark.usefixtures("captured_libraries")
def test_debug_level_adds_no_lines_of_libraries(tmp_path: Path, level: int) -> None:
    (library := logging.getLogger("a talkative library")).setLevel(logging.DEBUG)
    with logging_to(tmp_path, level):
        library.debug("GET /?invite=1234")
        logging.getLogger("transport.x").debug("dial failed peer=%s remote=%s", "ben", None)
    lines = map(parse_logfmt, (tmp_path / LOG_FILE).read_text().splitlines())
    assert [[*line.values()][3:] for line in lines] == [["dial failed", "ben"]] * (
        level == logging.DEBUG
    )
    assert not logging.getLogger("transport.x").isEnabledFor(logging.DEBUG)


def test_unwritable_log_file_raises_operator_error(tmp_path: Path) -> None:
    (tmp_path / LOG_FILE).mkdir()
    with pytest.raises(OperatorError, match="cannot write"), logging_to(tmp_path):
        pass


@pytest.mark.posix("needs /dev/full")
@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs a device that is always full")
def test_log_lines_are_dropped_silently_on_a_full_disk(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / LOG_FILE).symlink_to("/dev/full")
    with logging_to(tmp_path):
        logging.getLogger("node.x").info("lost")
    assert capsys.readouterr().err == ""
