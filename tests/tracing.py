"""Skip mark for tests that use strace to fail system calls or to kill a process at one."""

import subprocess

import pytest


def _can_run_strace() -> bool:
    try:
        return (
            subprocess.run(["strace", "-qq", "true"], capture_output=True, check=False).returncode
            == 0
        )
    except OSError:
        return False


needs_strace = pytest.mark.skipif(not _can_run_strace(), reason="needs Linux with strace")
