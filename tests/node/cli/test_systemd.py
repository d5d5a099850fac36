"""The service of systemd that the operators' document shows: systemd takes it, and it runs a node."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.node.processes import ROOT, answers, new_folder, start, wait_until


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """Return the home of a user who has installed the program as the readme says."""
    installed = tmp_path / "bitcraps/.venv/bin"
    installed.mkdir(parents=True)
    (installed / "bitcraps").symlink_to(Path(sys.executable).with_name("bitcraps"))
    return tmp_path


@pytest.fixture
def unit(home: Path) -> Path:
    """Return a file with the unit of the document."""
    text = (ROOT / "docs/operating.md").read_text(encoding="utf-8")
    shown = re.search(r"^    \[Unit\]\n(?:(?:    .*)?\n)+", text, re.MULTILINE)
    assert shown is not None
    file = home / "bitcraps.service"
    file.write_text(textwrap.dedent(shown[0]))
    return file


def test_systemd_understands_the_unit(home: Path, unit: Path) -> None:
    if not shutil.which("systemd-analyze"):
        pytest.skip("there is no systemd here")
    told = subprocess.run(
        ["systemd-analyze", "--user", "--man=no", "verify", unit],
        env={**os.environ, "HOME": str(home), "XDG_RUNTIME_DIR": str(home)},
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert (told.returncode, told.stderr) == (0, "")


@pytest.mark.slow
def test_what_the_unit_starts_is_the_users_node_and_it_ends_as_systemd_ends_it(
    home: Path, unit: Path
) -> None:
    folder = new_folder(home / ".bitcraps")
    with start("host", "--data", folder, "--name", "alone", "--seats", 1) as host:
        wait_until(lambda: answers(folder))
        host.terminate()
    (line,) = re.findall(r"^ExecStart=(.*)$", unit.read_text(), re.MULTILINE)
    environment = {name: value for name, value in os.environ.items() if name != "BITCRAPS_HOME"}
    with subprocess.Popen(
        shlex.split(line.replace("%h", str(home))),
        env={**environment, "HOME": str(home)}, stdin=subprocess.DEVNULL, process_group=0,
    ) as service:  # fmt: skip
        wait_until(lambda: answers(folder))
        os.killpg(service.pid, signal.SIGTERM)  # as it does to all processes of a service
    assert service.returncode == 0
    assert not answers(folder)
