"""Boots the installed machines without a network. No other suite collects this module."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import wait_until
from tests.server_guide.machine import (
    CLONE,
    DIRECTORY,
    DOMAIN,
    SUITES,
    commands_of,
    container_command,
    systemd_steps,
)

CADDY_ROOT = "/var/lib/caddy/.local/share/caddy/pki/authorities/local/root.crt"


class Shell:
    """Runs commands as root in a machine that has booted."""

    def __init__(self, init: int) -> None:
        self._enter = "nsenter", f"--target={init}", "--all", "--root", "--wd"

    def attempt(self, command: str) -> subprocess.CompletedProcess[str]:
        result = subprocess.run(
            [*self._enter, "sh", "-c", f"cd {CLONE} && {command}"],
            env={"PATH": f"/usr/sbin:{os.defpath}"}, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False,
            timeout=TIMEOUT_SECONDS,
        )  # fmt: skip
        print(f"$ {command}\n{result.stdout}")
        return result

    def run(self, command: str) -> str:
        result = self.attempt(command)
        assert result.returncode == 0, result.stdout
        return result.stdout

    def read(self, command: str, pattern: str) -> str:
        """Repeat a command until its output matches `pattern`, and return the last match."""
        matches: list[str] = []

        def has_matched() -> bool:
            matches.extend(re.findall(pattern, self.attempt(command).stdout))
            return bool(matches)

        wait_until(has_matched)
        return matches[-1]


@contextmanager
def booted(root: Path) -> Iterator[Shell]:
    """Boot the machine with only a loopback interface, and shut it down on exit."""
    options = "--private-network", "--boot"
    with (
        container_command(root) as start,
        subprocess.Popen([*start, *options], stdin=subprocess.DEVNULL) as container,
    ):

        def inits() -> list[int]:
            assert container.poll() is None
            children = psutil.Process(container.pid).children()
            return [child.pid for child in children if child.name() == "systemd"]

        try:
            wait_until(inits)
            shell = Shell(*inits())
            shell.read("systemctl is-system-running", "running|degraded")
            yield shell
        finally:
            container.terminate()


def served_link(shell: Shell, attach: str) -> str:
    """Check that the server is healthy behind its proxy, and return the phones' link."""
    shell.read("curl --silent 127.0.0.1:9777/metrics", "bitcraps_")
    shell.read(f"curl --silent --cacert {CADDY_ROOT} https://{DOMAIN}", "<title>BitCraps")
    link = shell.read(f"{attach} -c invite", rf"https://{DOMAIN}/#invite=\w+")
    shell.read("journalctl --boot --unit bitcraps", re.escape(link))
    assert shell.run("systemctl show --property=NRestarts --value bitcraps") == "0\n"
    return link


@pytest.mark.parametrize("suite", SUITES)
def test_server_starts_and_keeps_its_link_after_a_reboot(suite: str) -> None:
    _, start = systemd_steps()
    (attach,) = (line for line in commands_of("Manage and monitor the table") if "runuser" in line)
    with booted(DIRECTORY / suite) as shell:
        for command in start:
            shell.run(command)
        link = served_link(shell, attach)
    with booted(DIRECTORY / suite) as shell:
        assert served_link(shell, attach) == link
