"""The QR code and the link lead to the host's table, whatever its networks and free ports are."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.namespaces import UNSHARE_PREFIX
from tests.node.processes import ROOT

pytestmark = [pytest.mark.extended, pytest.mark.namespace, pytest.mark.needs("nat-routers")]


def run_check(name: str, root: Path) -> None:
    command = [*UNSHARE_PREFIX, sys.executable, "-m", "tests.e2e.netns_qr_code", name, str(root)]
    result = subprocess.run(
        command, cwd=ROOT, check=False, capture_output=True, text=True, timeout=110
    )
    assert result.returncode == 0, result.stderr


def test_host_switches_the_code_between_ethernet_and_wifi_and_both_join(tmp_path: Path) -> None:
    run_check("switch", tmp_path)


def test_lobby_avoids_ports_that_are_taken_at_any_address(tmp_path: Path) -> None:
    run_check("ports", tmp_path)
