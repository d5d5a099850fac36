"""Time-outs count the time in which a process ran, not that in which it stood still."""

import os
import signal
import subprocess
import sys
import time

import pytest

from node.runtime import clock as clock_module
from node.runtime.clock import STEP_SECONDS_MAX, RunningClock

STOPPED_SECONDS = 3.2
WAITS = """
import sys, trio
from node.cli.lifecycle import run_until_ended

async def wait():
    with trio.move_on_after(3) as patience:
        print("ready", flush=True)
        await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)
    print(patience.cancelled_caught, flush=True)

run_until_ended(wait)
"""


def test_a_clock_leaves_out_what_no_running_process_would_miss(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    clock = RunningClock()
    now += 0.5
    assert clock.current_time() == 0.5
    assert clock.deadline_to_sleep_time(0.75) == 0.25
    assert clock.deadline_to_sleep_time(1e9) == clock_module.READ_SECONDS
    now += 3_600
    assert clock.current_time() == 0.5 + STEP_SECONDS_MAX


@pytest.mark.slow
def test_an_answer_that_came_while_a_process_was_stopped_is_in_time() -> None:
    process = subprocess.Popen(
        [sys.executable, "-c", WAITS], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    assert process.stdin is not None
    assert process.stdout is not None
    with process:
        assert process.stdout.readline() == "ready\n"
        os.kill(process.pid, signal.SIGSTOP)
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(STOPPED_SECONDS)
        process.stdin.write("here\n")
        process.stdin.flush()
        os.kill(process.pid, signal.SIGCONT)
        assert process.stdout.readline() == "False\n"
