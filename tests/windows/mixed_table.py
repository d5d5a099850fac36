"""Windows and Linux at one table. Only `make test-windows` runs these tests, on the Linux side."""

import json
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page, expect

from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir
from tests.harness.hangs import TIMEOUT_MS, TIMEOUT_SECONDS
from tests.harness.ports import free_ports
from tests.node.processes import ROOT, Process, wait_until
from tests.node.tables import HOST
from tests.node.web.conftest import Visit, visit  # noqa: F401  (a fixture)
from tests.windows import wine

FIREWALL = Path(__file__).with_name("firewall.py")
ROLLS_PER_STAGE = 3
BOT = ("--bot", "pass", "--pace", "0.5", "--exit-on-eof")
RULES = ("--rule=betting_min_ms=200", "--rule=betting_max_ms=4000")
"""The guest is not ready for every roll, so the timer has to be short."""


class System:
    """An operating system, on which Python modules of the project can be run."""

    def __init__(self, python: Sequence[str], path_name: Callable[[Path], str]) -> None:
        self._python, self._path_name = python, path_name

    def start(self, *args: object, stderr: int = subprocess.STDOUT) -> Process:
        words = (self._path_name(arg) if isinstance(arg, Path) else str(arg) for arg in args)
        return Process(
            [*self._python, "-P", *words], cwd=ROOT, env=wine.environment(),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, encoding="utf-8",
        )  # fmt: skip

    def run(self, module: str, *args: object) -> str:
        """Run a command that must succeed, and return its standard output."""
        with self.start("-m", module, *args, stderr=subprocess.PIPE) as process:
            output, errors = process.communicate(timeout=TIMEOUT_SECONDS)
        assert process.returncode == 0, output + errors
        return output


WINDOWS, LINUX = System(wine.PYTHON, wine.windows_path), System((sys.executable,), str)


class Computer:
    """A bot's node, and everything that its processes have printed.

    `firewall` has the first two arguments of `firewall.py`, or is empty if nothing is blocked.
    """

    def __init__(self, system: System, data: Path, port: int, firewall: Sequence[str]) -> None:
        self.system, self.data, self.output = system, data, ""
        self._program = (FIREWALL, *firewall) if firewall else ("-m", "node")
        self._running: tuple[Process, threading.Thread] | None = None
        system.run("node", "init", "--data", data, "--nickname", data.name,
                   "--listen", f"{HOST}:{port}")  # fmt: skip

    def launch(self, *args: object) -> None:
        process = self.system.start(*self._program, *args, *BOT, "--data", self.data)
        reader = threading.Thread(target=self._collect_output, args=(process,))
        reader.start()
        self._running = process, reader

    def _collect_output(self, process: Process) -> None:
        for line in process.stdout or ():
            self.output += line

    def read(self, pattern: str) -> str:
        """Wait until the node has printed a match, and return it."""
        compiled = re.compile(pattern, re.MULTILINE)
        wait_until(lambda: compiled.search(self.output) or not self.is_running())
        match = compiled.search(self.output)
        assert match is not None, self.output
        return match[0]

    def is_running(self) -> bool:
        return self._running is not None and self._running[1].is_alive()

    def stop(self, *, kill: bool = False) -> None:
        """End the node with SIGKILL, or else by closing its input, which must succeed."""
        if self._running is None:
            return
        (process, reader), self._running = self._running, None
        with process:
            assert process.stdin is not None
            if kill:
                process.kill()
            process.stdin.close()
            code = process.wait(TIMEOUT_SECONDS)
            reader.join()
        assert kill or code == 0, self.output

    def status(self) -> dict[str, Any]:
        assert self.is_running(), self.output
        return dict(json.loads(self.system.run("node", "status", "--json", "--data", self.data)))

    def wait_for_roll(self, number: int) -> None:
        wait_until(lambda: self.status()["rolls"] >= number)

    def transports(self) -> list[str]:
        """Return the transports of the node's links."""
        peers = (self.status()["live"] or {}).get("peers", ())
        return [peer["transport"] for peer in peers if peer["transport"]]


@pytest.fixture(scope="module", autouse=True)
def _wine_server() -> Iterator[None]:
    """Run Wine's server in the private network that the session has entered."""
    with wine.server(has_mount_manager=False):
        yield


@pytest.fixture
def computers(tmp_path: Path, transport: str) -> Iterator[list[Computer]]:
    """A Windows computer and three Linux computers, between which only `transport` works."""
    systems = {"Wendy": WINDOWS, "Lara": LINUX, "Leo": LINUX, "Lucy": LINUX}
    *ports, guest_port = free_ports(len(systems) + 1)
    firewall = ({"tcp": "udp", "udp": "tcp"}[transport], ",".join(map(str, ports)))
    computers = [
        Computer(system, tmp_path / name, port, firewall)
        for (name, system), port in zip(systems.items(), ports, strict=True)
    ]
    update_app_settings(DataDir(computers[0].data), guest_port=guest_port)
    yield computers
    for computer in computers:
        computer.stop(kill=True)
        print(f"--- {computer.data.name}\n{computer.output[-3000:]}")
    for log in tmp_path.rglob("node.log"):
        text = log.read_text(encoding="utf-8")
        print(f"--- {log}\n{text[-3000:]}")
        assert "Traceback" not in text


def play_as_guest(phone: Page, host: Computer) -> None:
    """Bet on the field until a roll has changed the guest's chips at the host."""
    chips = host.status()["chips"]["Gina"]

    def bet_was_settled() -> bool:
        phone.locator("#bet-field").dispatch_event("click")
        return bool(host.status()["chips"]["Gina"] != chips)

    wait_until(bet_was_settled)


@pytest.mark.parametrize("transport", ["tcp", "udp"])
def test_windows_host_plays_with_linux_nodes_and_a_guest_and_recovers_from_a_kill(
    computers: list[Computer],
    visit: Visit,  # noqa: F811
    transport: str,
) -> None:
    host, linux, *_ = computers
    host.launch("host", "--seats", len(computers), "--guests", *RULES)
    invite = host.read(r"^bitcraps\d+:\S+$")
    for computer in computers[1:]:
        computer.launch("join", invite)
    guest_invite = host.read(r"#invite=\S+")
    host.wait_for_roll(ROLLS_PER_STAGE)
    wait_until(lambda: host.transports() == [transport] * 3)

    guest_port = load_app_settings(DataDir(host.data)).guest_port
    phone = visit(f"http://{HOST}:{guest_port}/{guest_invite}")
    phone.locator("#name").fill("Gina")
    phone.get_by_role("button", name="Take a seat").click()
    expect(phone.locator("#players .me:not(.watching)")).to_be_visible(timeout=TIMEOUT_MS)
    play_as_guest(phone, host)

    host.stop(kill=True)
    linux.wait_for_roll(linux.status()["rolls"] + 1)
    host.launch("run", "--guests")
    host.wait_for_roll(linux.status()["rolls"] + ROLLS_PER_STAGE)
    wait_until(lambda: host.transports() == [transport] * 3)
    play_as_guest(phone, host)

    common_height = min(host.status()["height"], linux.status()["height"])
    for computer in computers:
        computer.stop()
    WINDOWS.run("node", "verify", linux.data)
    LINUX.run("node", "verify", host.data)
    reports = [
        system.run("node", "log", "diff", host.data, linux.data) for system in (WINDOWS, LINUX)
    ]
    assert reports[0] == reports[1]
    assert int(re.findall(r"block ([\d,]+)", reports[0])[0].replace(",", "")) >= common_height


@pytest.mark.process
@pytest.mark.parametrize("scenario", ["party", "nodes"])
def test_simulation_has_the_same_replay_token_on_windows_and_linux(scenario: str) -> None:
    windows, linux = (
        json.loads(system.run("netsim", "run", scenario, "--seed", 1, "--no-save", "--json"))
        for system in (WINDOWS, LINUX)
    )
    # A token also names the commit and the Python version. Wine has no git, and its own Python.
    windows_fields, linux_fields = (run["token"].split(":") for run in (windows, linux))
    del windows_fields[3:5], linux_fields[3:5]
    assert windows_fields == linux_fields
