"""Timeouts count only the time in which the process was running, not time spent suspended."""

import signal
import subprocess
import sys
import time

import psutil
import pytest

from node import clock as clock_module
from node.clock import STEP_SECONDS_MAX, RunningClock
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import wait_until

SUSPEND_SCRIPT = """
import os, signal, trio
from node.app.signals import run_until_ended

async def suspend():
    before = trio.current_time()
    os.kill(os.getpid(), signal.SIGSTOP)
    print(trio.current_time() - before)

run_until_ended(suspend)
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
def test_commands_run_on_a_clock_that_skips_a_suspension() -> None:
    command = [sys.executable, "-c", SUSPEND_SCRIPT]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        wait_until(lambda: psutil.Process(process.pid).status() == psutil.STATUS_STOPPED)
        time.sleep(STEP_SECONDS_MAX + 0.1)
        process.send_signal(signal.Signals["SIGCONT"])
        output, _ = process.communicate(timeout=TIMEOUT_SECONDS)
    assert float(output) == pytest.approx(STEP_SECONDS_MAX)
