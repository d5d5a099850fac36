"""Installs what the lab needs, builds its images and runs its tests. Arguments go to pytest."""

import os
import platform
import shutil
import sys

import trio

from tests.bluetooth_lab.images import HERE, IMAGES, PROGRAMS, build
from tests.programs import install

KEYRING = "debian-archive-keyring"
MODULES = ("streams.py", "games.py")
"""The lab's tests. Their names do not begin with `test_`, so no other suite collects them."""
OWN_PROCESSES = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
"""Command prefix that creates a PID namespace, so that no virtual machine outlives the tests."""


def prepare() -> None:
    """Install the missing programs and build the missing images, or exit with advice."""
    missing = [package for program, package in PROGRAMS.items() if not shutil.which(program)]
    is_root = hasattr(os, "geteuid") and os.geteuid() == 0
    is_supported = is_root and (platform.system(), platform.machine()) == ("Linux", "x86_64")
    if not is_supported or (missing and not install([*missing, KEYRING])):
        sys.exit(
            "The Bluetooth lab needs root on x86-64 Linux, and 2 GB of disk. On Debian or Ubuntu: "
            f"apt install {' '.join(PROGRAMS.values())} {KEYRING}"
        )
    from tests.bluetooth_lab.machine import save_snapshot  # It needs packages for Linux.

    for image in IMAGES:
        if not image.snapshot.exists():
            print(f"Building the image with BlueZ {image.bluez} in {image.directory}", flush=True)
            print(f"Booting Linux {build(image)}", flush=True)
            trio.run(save_snapshot, image)


if __name__ == "__main__":
    prepare()
    modules = (str(HERE / name) for name in MODULES)
    command = [*OWN_PROCESSES, sys.executable, "-m", "pytest", "-v", *modules, *sys.argv[1:]]
    os.execvp(command[0], command)
