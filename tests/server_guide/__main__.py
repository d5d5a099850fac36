"""Installs the server on new machines, and then runs the tests. Arguments go to pytest.

The installation downloads packages, so it cannot be part of the tests, which have no network.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.programs import install
from tests.server_guide.machine import DIRECTORY, SUITES, create_machine, run_online, systemd_steps

PACKAGES = "mmdebstrap", "systemd-container", "debian-archive-keyring"


def prepare(suite: str) -> None:
    """Install the server on a new machine with this release of Debian, and update it."""
    commands, _ = systemd_steps()
    shutil.rmtree(root := DIRECTORY / suite, ignore_errors=True)
    root.mkdir(parents=True)
    create_machine(suite, root)
    run_online(root, commands)
    run_online(root, [line for line in commands if line.startswith("/opt")])


if __name__ == "__main__":
    has_programs = shutil.which("mmdebstrap") and shutil.which("systemd-nspawn")
    if sys.platform != "linux" or os.geteuid() != 0 or not (has_programs or install(PACKAGES)):
        sys.exit(f"This needs root on Linux. On Debian or Ubuntu: apt install {' '.join(PACKAGES)}")
    for each in SUITES:
        prepare(each)
    tests = Path(__file__).with_name("boot.py")
    subprocess.run([sys.executable, "-m", "pytest", "-q", tests, *sys.argv[1:]], check=True)
    shutil.rmtree(DIRECTORY)
