"""Helpers for tests that run in Linux network namespaces."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from transport.link import IDLE_TIMEOUT_SECONDS, PING_SECONDS

EARLIEST_TIMEOUT_SECONDS = IDLE_TIMEOUT_SECONDS - PING_SECONDS
"""A link cannot time out sooner after its path fails, so a faster recovery did not wait for that.

Namespaces run in real time on a busy machine. Tighter bounds are asserted in virtual time.
"""
UNSHARE_PREFIX = ("unshare", "-rnpf", "--kill-child", "--mount-proc")
"""Command prefix that creates network and PID namespaces, so no child outlives the command."""


def assert_recovers_before_timeout(command: Sequence[str]) -> None:
    """Run a script that breaks a path, and that prints how many seconds the recovery took.

    `pytest -s` shows that time, which docs/performance.md reports.
    """
    root = Path(__file__).parent.parent
    result = subprocess.run(command, cwd=root, check=True, capture_output=True, text=True)
    seconds = float(result.stdout)
    print(f"recovered after {seconds:.2f} s")
    assert seconds < EARLIEST_TIMEOUT_SECONDS
