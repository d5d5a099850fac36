"""`run --standby` with real processes: one dies or hangs, and another one goes on in its place."""

import os
import re
import signal
import sqlite3
import time
from contextlib import closing
from pathlib import Path

import pytest

from node.cli.standby import BEAT_SECONDS, SILENT_BEATS_MAX
from node.runtime.log_setup import LOG_FILE
from node.storage.files import LOCK_FILE
from node.storage.store import STORE_FILE
from tests.node.processes import answers, new_folder, start, wait_until


def holder(folder: Path) -> int:
    """Return the process that runs the node of a folder, 0 while that changes."""
    return int((folder / LOCK_FILE).read_text() or 0)


@pytest.mark.slow
def test_another_process_goes_on_unless_the_node_was_asked_to_end(tmp_path: Path) -> None:
    anna = new_folder(tmp_path / "anna")
    with start("host", "--data", anna, "--name", "alone", "--seats", 1) as host:
        wait_until(lambda: answers(anna))
        host.terminate()
    with start("run", "--standby", "--leash", "--data", anna) as first:
        wait_until(lambda: answers(anna))
        holders = [holder(anna)]
        assert holders == [first.pid]
        player = start("play", "--data", anna)
        assert player.stdout is not None
        assert player.stdout.readline()  # it is at the first node
        for failure in (signal.SIGKILL, signal.SIGSTOP):
            os.kill(holders[-1], failure)
            wait_until(lambda: holder(anna) not in {0, *holders})
            wait_until(lambda: answers(anna))
            holders.append(holder(anna))
        shown, _ = player.communicate("sit\nquit\n")
        assert "The node has ended. Looking whether it comes back." in shown
        assert "you take a seat" in shown
        os.kill(holders[-1], signal.SIGTERM)
        assert first.stderr is not None
        # The pipe ends when the last process does that has it: none waits any more.
        told = first.stderr.read()
    assert f"died; process {holders[1]} goes on" in told
    assert f"hung; process {holders[2]} goes on" in told
    assert told.count("goes on") == 2
    logged = re.findall("taken over reason=the process before (.*)", (anna / LOG_FILE).read_text())
    assert logged == ["died", "hung"]


@pytest.mark.slow
def test_a_node_that_starts_slowly_is_not_taken_for_one_that_hangs(tmp_path: Path) -> None:
    anna = new_folder(tmp_path / "anna")
    with start("host", "--data", anna, "--name", "alone", "--seats", 1) as host:
        wait_until(lambda: answers(anna))
        host.terminate()
    with (
        closing(sqlite3.connect(anna / STORE_FILE, isolation_level=None)) as other,
        start("run", "--standby", "--leash", "--data", anna) as node,
    ):
        other.execute("BEGIN IMMEDIATE")  # for which the node waits
        wait_until(lambda: holder(anna) == node.pid)
        time.sleep(SILENT_BEATS_MAX * BEAT_SECONDS + 0.5)
        assert not answers(anna)
        other.execute("ROLLBACK")
        wait_until(lambda: answers(anna))
        assert holder(anna) == node.pid
        node.terminate()
