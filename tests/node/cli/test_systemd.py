"""The systemd unit in docs/how-to/run-as-a-service.md is valid and runs a node."""

import os
import re
import shlex
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.node.processes import ROOT, is_node_running, new_data_dir, start, wait_until

pytestmark = [pytest.mark.process, pytest.mark.posix("systemd")]


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """Return a home directory in which BitCraps is installed as the README describes."""
    installed = tmp_path / ".local/bin"
    installed.mkdir(parents=True)
    (installed / "bitcraps").symlink_to(Path(sys.executable).with_name("bitcraps"))
    return tmp_path


@pytest.fixture
def unit(home: Path) -> Path:
    """Write the documented unit to a file and return its path."""
    text = (ROOT / "docs/how-to/run-as-a-service.md").read_text(encoding="utf-8")
    match = re.search(r"^    \[Unit\]\n(?:(?:    .*)?\n)+", text, re.MULTILINE)
    assert match is not None
    file = home / "bitcraps.service"
    file.write_text(textwrap.dedent(match[0]))
    return file


@pytest.mark.needs("systemd-analyze")
def test_documented_unit_passes_systemd_analyze_verify(home: Path, unit: Path) -> None:
    result = subprocess.run(
        ["systemd-analyze", "--user", "--man=no", "verify", unit],
        env={**os.environ, "HOME": str(home), "XDG_RUNTIME_DIR": str(home)},
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert (result.returncode, result.stderr) == (0, "")


@pytest.mark.slow
def test_unit_command_runs_the_users_node_and_exits_cleanly_on_sigterm(
    home: Path, unit: Path
) -> None:
    data_dir = new_data_dir(home / ".local/share/bitcraps")
    with start("host", "--data", data_dir, "--name", "alone", "--seats", 1) as host:
        wait_until(lambda: is_node_running(data_dir))
        host.terminate()
    (line,) = re.findall(r"^ExecStart=(.*)$", unit.read_text(), re.MULTILINE)
    environment = {
        name: value
        for name, value in os.environ.items()
        if name not in {"BITCRAPS_HOME", "XDG_DATA_HOME"}
    }
    with subprocess.Popen(
        shlex.split(line.replace("%h", str(home))),
        env={**environment, "HOME": str(home)}, stdin=subprocess.DEVNULL, process_group=0,
    ) as service:  # fmt: skip
        wait_until(lambda: is_node_running(data_dir))
        if sys.platform != "win32":  # systemd signals every process of a service
            os.killpg(service.pid, signal.SIGTERM)
    assert service.returncode == 0
    assert not is_node_running(data_dir)
