"""`run --standby`: a standby process takes over when the node process dies or hangs."""

import os
import re
import signal
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest

from node.app.standby import HEARTBEAT_SECONDS, MISSED_HEARTBEATS_MAX
from node.recording.log_setup import LOG_FILE
from node.storage.files import LOCK_FILE
from node.storage.store import STORE_FILE
from tests.harness.hangs import TIMEOUT_MS
from tests.node.processes import (
    ROOT,
    Process,
    is_node_running,
    new_data_dir,
    start,
    table_root,
    wait_until,
)

pytestmark = [pytest.mark.process, pytest.mark.posix("fork")]

PATIENT_NODE = f"""
from node.__main__ import main
from node.storage import sqlite_connection
sqlite_connection.BUSY_TIMEOUT_MS = {TIMEOUT_MS}
main()
"""
"""Runs `bitcraps`, but waits for a locked database until the test releases it."""


def lock_holder(data_dir: Path) -> int:
    """Return the pid that holds the data directory's lock, or 0 during a handover."""
    return int((data_dir / LOCK_FILE).read_text() or 0)


def takeover_reasons(data_dir: Path) -> list[str]:
    log = (data_dir / LOG_FILE).read_text()
    return re.findall('"standby took over" reason="the previous process (.*)"', log)


@pytest.mark.slow
def test_standby_takes_over_after_a_crash_or_hang_but_not_after_sigterm(tmp_path: Path) -> None:
    if sys.platform == "win32":
        raise NotImplementedError
    anna = new_data_dir(tmp_path / "anna")
    with start("host", "--data", anna, "--name", "alone", "--seats", 1) as host:
        wait_until(lambda: is_node_running(anna))
        host.terminate()
    with start("run", "--standby", "--exit-on-eof", "--data", anna) as first:
        wait_until(lambda: is_node_running(anna))
        holders = [lock_holder(anna)]
        assert holders == [first.pid]
        player = start("play", "--data", anna)
        assert player.stdout is not None
        assert player.stdout.readline()  # the terminal has connected to the first process
        for failure in (signal.SIGKILL, signal.SIGSTOP):
            os.kill(holders[-1], failure)
            # A node that hangs before it has logged its takeover is not being watched yet.
            wait_until(lambda: len(takeover_reasons(anna)) == len(holders))
            holders.append(lock_holder(anna))
        output, notices = player.communicate("sit\nquit\n")
        assert "The node has stopped. Reconnecting..." in notices
        assert "you take a seat" in output
        os.kill(holders[-1], signal.SIGTERM)
        assert first.stderr is not None
        # The read returns only when every process has exited, so no standby is left.
        errors = first.stderr.read()
    assert f"died; process {holders[1]} is taking over" in errors
    assert f"hung; process {holders[2]} is taking over" in errors
    assert errors.count("is taking over") == 2
    assert takeover_reasons(anna) == ["died", "hung"]


@pytest.mark.slow
def test_slow_startup_is_not_mistaken_for_a_hang(tmp_path: Path) -> None:
    anna = new_data_dir(tmp_path / "anna")
    with start("host", "--data", anna, "--name", "alone", "--seats", 1) as host:
        wait_until(lambda: is_node_running(anna))
        host.terminate()
    command = [sys.executable, "-c", PATIENT_NODE, "run", "--standby", "--exit-on-eof"]
    with closing(sqlite3.connect(table_root(anna) / STORE_FILE, isolation_level=None)) as blocker:
        blocker.execute("BEGIN IMMEDIATE")  # blocks the node's startup
        with Process([*command, "--data", str(anna)], cwd=ROOT, stdin=subprocess.PIPE) as node:
            wait_until(lambda: lock_holder(anna) == node.pid)
            time.sleep(MISSED_HEARTBEATS_MAX * HEARTBEAT_SECONDS + 0.5)
            # A request would wait for the startup, so the log shows that only the host has started.
            assert (anna / LOG_FILE).read_text(encoding="utf-8").count("start version=") == 1
            blocker.execute("ROLLBACK")
            wait_until(lambda: is_node_running(anna))
            assert lock_holder(anna) == node.pid
            node.terminate()
