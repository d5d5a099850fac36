"""Skip marks for tests that need Linux network namespaces, which some machines forbid."""

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from transport.link import IDLE_TIMEOUT_SECONDS, PING_SECONDS


def can_create_namespaces() -> bool:
    """Return True if this user can create network namespaces with veth pairs and a TUN device."""
    if not (shutil.which("unshare") and shutil.which("ip") and os.access("/dev/net/tun", os.W_OK)):
        return False
    argv = ["unshare", "-rn", "ip", "link", "add", "type", "veth"]
    return subprocess.run(argv, check=False, capture_output=True).returncode == 0


needs_network_namespaces = pytest.mark.skipif(
    not can_create_namespaces(),
    reason="needs Linux with user namespaces, iproute2 and /dev/net/tun",
)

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


def can_create_nat_routers() -> bool:
    """Return True if tests can build NAT routers from namespaces and nftables rules."""
    if not (can_create_namespaces() and shutil.which("nft") and shutil.which("nsenter")):
        return False
    return (
        subprocess.run([*UNSHARE_PREFIX, "true"], check=False, capture_output=True).returncode == 0
    )


needs_nat_routers = pytest.mark.skipif(
    not can_create_nat_routers(),
    reason="needs Linux with user namespaces, iproute2, nftables and /dev/net/tun",
)
needs_dbus_daemon = pytest.mark.skipif(
    shutil.which("dbus-daemon") is None, reason="needs dbus-daemon"
)
