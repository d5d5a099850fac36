"""Timeouts count only the time in which the process was running, not time spent suspended."""

import os
import signal
import subprocess
import sys
import time

import pytest

from node import clock as clock_module
from node.clock import STEP_SECONDS_MAX, RunningClock

STOPPED_SECONDS = 3.2
WAIT_SCRIPT = """
import sys, trio
from node.app.signals import run_until_ended

async def wait():
    with trio.move_on_after(3) as timeout:
        print("ready", flush=True)
        await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)
    print(timeout.cancelled_caught, flush=True)

run_until_ended(wait)
"""


def test_running_clock_caps_a_large_step_of_the_monotonic_clock(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = 100.0
    monkeypatch.setattr(time, "perf_counter", lambda: now)
    clock = RunningClock()
    now += 0.5
    assert clock.current_time() == 0.5
    assert clock.deadline_to_sleep_time(0.75) == 0.25
    assert clock.deadline_to_sleep_time(1e9) == clock_module.READ_INTERVAL_SECONDS
    now += 3_600
    assert clock.current_time() == 0.5 + STEP_SECONDS_MAX


@pytest.mark.posix("suspends a process with a signal")
@pytest.mark.process
@pytest.mark.slow
def test_input_that_arrives_while_process_is_suspended_does_not_time_out() -> None:
    process = subprocess.Popen(
        [sys.executable, "-c", WAIT_SCRIPT],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    with process:
        assert process.stdout.readline() == "ready\n"
        os.kill(process.pid, signal.Signals["SIGSTOP"])
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(STOPPED_SECONDS)
        process.stdin.write("here\n")
        process.stdin.flush()
        os.kill(process.pid, signal.Signals["SIGCONT"])
        assert process.stdout.readline() == "False\n"
