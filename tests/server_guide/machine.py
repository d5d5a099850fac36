"""Reads the commands of the guide, and creates the machines that run them."""

import re
import shutil
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil

from tests.docs.markdown import find_commands
from tests.node.processes import ROOT

SUITES = "bookworm", "trixie"
DIRECTORY = ROOT / "runs" / "server-guide"
GUIDE = (ROOT / "docs/how-to/run-a-server.md").read_text("utf-8")
DOMAIN = "craps.localhost"
"""The reader's name. Caddy signs the certificate for a name in `.localhost` itself."""
CLONE = "/srv/bitcraps"
INSTALL_SECONDS = 1_200
NSPAWN = ("systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--console=pipe")
ENTER_CGROUP = 'echo $$ > "$0/cgroup.procs"; mount --bind "${0%/*}" /sys/fs/cgroup; exec "$@"'


def commands_of(heading: str) -> list[str]:
    (section,) = re.findall(rf"(?s)\n### {heading}\n(.*?)\n##", GUIDE)
    return [line.replace("=craps.example.org", f"={DOMAIN}") for line in find_commands(section)]


def systemd_steps() -> tuple[list[str], list[str]]:
    """Return the guide's commands that install the server, and those that start it."""
    *commands, follow_log = commands_of("With systemd")
    assert follow_log.startswith("journalctl")
    start = next(index for index, line in enumerate(commands) if line.startswith("systemctl"))
    return commands[:start], commands[start:]


def create_machine(suite: str, root: Path) -> None:
    """Create what a hosting company delivers, and copy the repository's files into it."""
    packages = "--include=systemd,systemd-sysv,ca-certificates,curl"
    subprocess.run(["mmdebstrap", "--variant=minbase", packages, suite, root], check=True)
    (root / "etc/hosts").write_text(f"127.0.0.1 localhost {DOMAIN}\n")
    list_files = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(list_files, cwd=ROOT, text=True).split("\0")[:-1]:
        (copy := root / CLONE[1:] / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, copy)


@contextmanager
def container_command(root: Path) -> Iterator[tuple[str, ...]]:
    """Yield the command that starts the machine, in a control group of its own.

    It sees only version 2 of the control groups, which a recent systemd demands.
    """
    mounts = psutil.disk_partitions(all=True)
    parent = next(mount.mountpoint for mount in mounts if mount.fstype == "cgroup2")
    group = tempfile.mkdtemp(prefix="bitcraps-", dir=parent)
    try:
        yield "unshare", "--mount", "sh", "-ec", ENTER_CGROUP, group, *NSPAWN, f"--directory={root}"
    finally:
        subprocess.run(["find", group, "-type", "d", "-delete"], check=True)


def run_online(root: Path, commands: list[str]) -> None:
    """Run commands in the machine while it is off, with this computer's network and its trust."""
    trusted = f"--bind-ro={ssl.get_default_verify_paths().cafile}:/run/trusted.pem"
    variables = (f"--setenv={name}=/run/trusted.pem" for name in ("SSL_CERT_FILE", "PIP_CERT"))
    options = f"--chdir={CLONE}", "--resolv-conf=replace-host", trusted
    with container_command(root) as start:
        subprocess.run(
            [*start, *options, *variables, "sh", "-exc", "\n".join(commands)],
            stdin=subprocess.DEVNULL, check=True, timeout=INSTALL_SECONDS,
        )  # fmt: skip
