"""The programs and kernel features that some tests need besides Python.

A test names them with `@pytest.mark.needs(...)`, which keeps it out of `make test`. Where one is
missing, the test is skipped, or fails if pytest runs with `--require-programs`.

`python -m tests.programs` installs the missing ones if it runs as root on Debian or Ubuntu.
Otherwise it names them. Given arguments for `apt-get install`, it does the same for those.
"""

import functools
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.harness.chromium import CHROMIUM, FULL_CHROMIUM
from tests.harness.servers import PACKAGES as SERVER_PACKAGES, find_program
from tests.namespaces import UNSHARE_PREFIX

BIOME = Path(__file__).parent.parent / "node_modules/.bin/biome"
UNICODE_DATA = Path("/usr/share/unicode")
BARE_PACKAGES = frozenset({"firefox-esr", "prometheus", "webkit2gtk-driver", "xvfb"})
"""Installed without what they recommend: services, a desktop, and fonts that alter the page."""
SERVICES = {name: name for name in (*SERVER_PACKAGES.values(), "prometheus")} | {
    "etcd-server": "etcd"
}
"""The systemd service of each package that has one."""


@dataclass(frozen=True)
class Requirement:
    """Something that a test needs from the machine.

    Attributes:
        description: Completes the sentence "This test needs ...".
        packages: The Debian package of each program by its name, or of data by its absolute path.
        check: Returns True if the requirement is met. By default, the programs only have to exist.
    """

    description: str
    packages: dict[str, str]
    check: Callable[[], bool] | None = None

    def missing_packages(self) -> list[str]:
        return [package for name, package in self.packages.items() if not _is_installed(name)]


def _is_installed(name: str) -> bool:
    return Path(name).exists() if Path(name).is_absolute() else find_program(name) is not None


def _succeeds(*command: str) -> bool:
    try:
        return subprocess.run(command, check=False, capture_output=True).returncode == 0
    except OSError:
        return False


def _can_create_network_namespaces() -> bool:
    add_link = ("unshare", "-rn", "ip", "link", "add", "type", "veth")
    return os.access("/dev/net/tun", os.W_OK) and _succeeds(*add_link)


def _can_create_nat_routers() -> bool:
    has_programs = all(map(shutil.which, ("nft", "nsenter")))
    return has_programs and is_available("namespaces") and _succeeds(*UNSHARE_PREFIX, "true")


REQUIREMENTS = {
    "chromium": Requirement(
        "Chromium, on the PATH or in the variable CHROMIUM",
        {"chromium-headless-shell": "chromium-headless-shell"},
        lambda: CHROMIUM is not None,
    ),
    "full-chromium": Requirement(
        "a complete Chromium, with content settings",
        {"chromium": "chromium"},
        lambda: FULL_CHROMIUM is not None,
    ),
    "firefox": Requirement("Firefox ESR", {"firefox-esr": "firefox-esr"}),
    "webkit": Requirement(
        "WebKitGTK's WebKitWebDriver, and Xvfb",
        {"WebKitWebDriver": "webkit2gtk-driver", "Xvfb": "xvfb"},
    ),
    "servers": Requirement(
        "mosquitto, nats-server, nginx, Caddy, HAProxy and coturn", SERVER_PACKAGES
    ),
    "tinyproxy": Requirement("tinyproxy", {"tinyproxy": "tinyproxy-bin"}),
    "etcd": Requirement("etcd", {"etcd": "etcd-server"}),
    "promtool": Requirement("promtool", {"promtool": "prometheus"}),
    "dnsmasq": Requirement("dnsmasq", {"dnsmasq": "dnsmasq-base"}),
    "strace": Requirement(
        "strace, and the permission to trace processes",
        {"strace": "strace"},
        lambda: _succeeds("strace", "-qq", "true"),
    ),
    "namespaces": Requirement(
        "Linux with user namespaces, iproute2 and /dev/net/tun",
        {"ip": "iproute2"},
        _can_create_network_namespaces,
    ),
    "nat-routers": Requirement(
        "Linux with user namespaces, iproute2, nftables and /dev/net/tun",
        {"ip": "iproute2", "nft": "nftables"},
        _can_create_nat_routers,
    ),
    "mount-namespaces": Requirement(
        "Linux with unprivileged mount namespaces", {}, lambda: _succeeds("unshare", "-rm", "true")
    ),
    "bindfs": Requirement(
        "bindfs, and the permission to mount it in a mount namespace",
        {"bindfs": "bindfs"},
        lambda: _succeeds("unshare", "-rmpf", "bindfs", "-n", "-o", "nonempty", "/mnt", "/mnt"),
    ),
    "dbus-daemon": Requirement("dbus-daemon", {"dbus-daemon": "dbus-daemon"}),
    "systemd-analyze": Requirement("systemd-analyze", {"systemd-analyze": "systemd"}),
    "biome": Requirement(
        "Node.js and Biome, which `make check` installs with npm",
        {"npm": "npm"},
        lambda: BIOME.exists() and shutil.which("node") is not None,
    ),
    "esbuild": Requirement(
        "Node.js and esbuild, which `make page` installs with npm",
        {"npm": "npm"},
        lambda: BIOME.with_name("esbuild").exists() and shutil.which("node") is not None,
    ),
    "unicode-data": Requirement(
        "the Unicode Character Database", {str(UNICODE_DATA / "UnicodeData.txt"): "unicode-data"}
    ),
    "git": Requirement("Git", {"git": "git"}),
    "make": Requirement("Make", {"make": "make"}),
}


@functools.cache
def is_available(name: str) -> bool:
    """Return True if this machine meets the requirement with this name in `REQUIREMENTS`."""
    requirement = REQUIREMENTS[name]
    if requirement.check is None:
        return not requirement.missing_packages()
    return requirement.check()


def install(packages: Sequence[str]) -> bool:
    """Install Debian packages. Return False if this user or system cannot install all of them."""
    if not shutil.which("apt-get") or not os.access("/var/lib/dpkg", os.W_OK):
        return False
    # The tests start their own servers. The packages would also start them at every boot.
    services = [SERVICES[package] for package in packages if package in SERVICES]
    if services and Path("/run/systemd/system").exists():
        subprocess.run(["systemctl", "--quiet", "mask", *services], check=True)
    print(f"Installing {', '.join(packages)}", flush=True)
    # Recommended packages are needed too: those of Chromium include the fonts of the page.
    commands = (
        ["update"],
        ["install", "--yes", *(package for package in packages if package not in BARE_PACKAGES)],
        ["install", "--yes", "--no-install-recommends", *BARE_PACKAGES.intersection(packages)],
    )
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    return all(
        subprocess.run(
            ["apt-get", "-qq", *arguments], env=environment, stdout=subprocess.DEVNULL, check=False
        ).returncode
        == 0
        for arguments in commands
    )


def missing_packages() -> list[str]:
    """Return the package of each program in `REQUIREMENTS` that this machine lacks."""
    requirements = REQUIREMENTS.values()
    return sorted({package for each in requirements for package in each.missing_packages()})


if __name__ == "__main__":
    wanted = sys.argv[1:] or missing_packages()
    if wanted and not install(wanted):
        print(f"Some tests need more programs. On Debian or Ubuntu: apt install {' '.join(wanted)}")
