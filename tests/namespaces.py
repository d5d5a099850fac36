"""Helpers for tests that run in Linux network namespaces."""

import subprocess
import sys
from pathlib import Path

from tests.harness.hangs import TIMEOUT_SECONDS

UNSHARE_PREFIX = ("unshare", "-rnpf", "--kill-child", "--mount-proc")
"""Command prefix that creates network and PID namespaces, so no child outlives the command."""
SCRIPT_SECONDS = 5 * TIMEOUT_SECONDS


def run_script(module: str, *arguments: object) -> str:
    """Run a module that must succeed in new namespaces, and return its standard output."""
    result = subprocess.run(
        [*UNSHARE_PREFIX, sys.executable, "-m", module, *map(str, arguments)],
        cwd=Path(__file__).parent.parent, check=False, stdout=subprocess.PIPE, text=True,
        timeout=SCRIPT_SECONDS,
    )  # fmt: skip
    assert result.returncode == 0, result.stdout
    return result.stdout


def disable_link_timeouts() -> None:
    """Keep this process's links open however long they are silent.

    A script that then recovers from a broken path has not waited for a timeout, on any machine.
    """
    from node.network import peer
    from transport import link

    for module, name in (
        (link, "IDLE_TIMEOUT_SECONDS"),
        (link, "WRITE_TIMEOUT_SECONDS"),
        (peer, "IDLE_TIMEOUT_SECONDS"),
        (peer, "SLOW_IDLE_TIMEOUT_SECONDS"),
    ):
        assert hasattr(module, name), f"{module.__name__} has no {name}"
        setattr(module, name, 2 * SCRIPT_SECONDS)
