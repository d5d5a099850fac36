"""The files in docs/server are valid, and their commands serve a table under their restrictions."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.proxies import SERVER_FILES
from tests.namespaces import UNSHARE_PREFIX
from tests.node.processes import ROOT

pytestmark = pytest.mark.posix("systemd")
TIMEOUT_SECONDS = 300


@pytest.mark.process
@pytest.mark.needs("systemd-analyze")
def test_systemd_finds_the_unit_valid_and_hardened(tmp_path: Path) -> None:
    unit = tmp_path / "bitcraps.service"
    text = (SERVER_FILES / unit.name).read_text("utf-8")
    unit.write_text(text.replace("/opt/bitcraps/bin/bitcraps", sys.executable))
    for check in ["verify", "--man=no"], ["security", "--offline=true", "--threshold=20"]:
        result = subprocess.run(
            ["systemd-analyze", *check, unit], capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, result
        assert unit.name not in result.stderr  # An unknown setting is only a warning.


@pytest.mark.namespace
@pytest.mark.needs("nat-routers", "servers", "systemd-analyze", "chromium")
@pytest.mark.parametrize("case", ["unit", "container", "app"])
def test_confined_server_without_a_network_serves_phones(case: str, tmp_path: Path) -> None:
    script = [sys.executable, "-m", "tests.node.cli.netns_server", case, str(tmp_path)]
    subprocess.run([*UNSHARE_PREFIX, *script], cwd=ROOT, check=True, timeout=TIMEOUT_SECONDS)
