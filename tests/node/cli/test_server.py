"""The files in docs/server are valid, and their commands serve a table under their restrictions."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.harness.proxies import SERVER_FILES
from tests.namespaces import SCRIPT_SECONDS, UNSHARE_PREFIX
from tests.node.processes import ROOT

pytestmark = pytest.mark.posix("systemd")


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
@pytest.mark.parametrize("case", ["host", "app"])
def test_confined_server_without_a_network_serves_phones(case: str, tmp_path: Path) -> None:
    script = [sys.executable, "-m", "tests.node.cli.netns_server", case, str(tmp_path)]
    subprocess.run([*UNSHARE_PREFIX, *script], cwd=ROOT, check=True, timeout=SCRIPT_SECONDS)


@pytest.mark.namespace
@pytest.mark.needs("namespaces", "mount-namespaces")
def test_discovery_and_memory_limit_need_neither_loopback_nor_proc() -> None:
    code = """if True:
        import pytest, trio
        from node import errors, system
        from node.network import mdns
        with system.limit_memory(1 << 30), pytest.raises(errors.OperatorError, match="network"):
            trio.run(mdns.browse_tables)
    """
    hide_proc = "sh", "-c", 'mount -t tmpfs tmpfs /proc && exec "$@"', "sh"
    command = ["unshare", "-rnm", *hide_proc, sys.executable, "-c", code]
    subprocess.run(command, cwd=ROOT, check=True, timeout=SCRIPT_SECONDS)
