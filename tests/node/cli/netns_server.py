"""Run the commands of the files in docs/server, on a machine that starts with only loopback.

Usage, in new namespaces: `python -m tests.node.cli.netns_server CASE DIRECTORY`.
"""

import json
import os
import re
import shlex
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import override
from urllib.request import Request, urlopen
from zipfile import ZipFile

from playwright.sync_api import sync_playwright

from node.storage.app_settings import load_app_settings
from node.storage.config import DataDir
from node.web.guests.server import PORTS
from tests.aimed_clicks import aim_each_click
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.hangs import TIMEOUT_MS, TIMEOUT_SECONDS
from tests.harness.proxies import NAME, SERVER_FILES, caddy_proxy
from tests.harness.servers import Authority
from tests.node.cli.confine import DATA, unit_values
from tests.node.processes import ROOT, Process, wait_until
from tests.node.web.apps import App
from tests.node.web.phones import ask_for_seat
from transport.base import Address

URL = f"https://{NAME}"
CONFINED = (sys.executable, "-m", "tests.node.cli.confine")
BITCRAPS = (*CONFINED, sys.executable, "-m", "node")
DOCKERFILE = (SERVER_FILES / "Dockerfile").read_text("utf-8")


def json_after(start: str, text: str) -> list[str]:
    (array,) = re.findall(rf"(?m)^{start}.*? (\[.*\])$", text)
    return list(json.loads(array))


def ip(*commands: str) -> None:
    for command in commands:
        subprocess.run(["ip", *command.split()], check=True)


def connect_network() -> None:
    ip("link add eth0 type veth peer name far", "addr add 192.168.50.2/24 dev eth0")
    ip("link set eth0 up", "link set far up", "route add default via 192.168.50.1")


class Machine:
    """A server without a network, on which the public name does not resolve yet."""

    def __init__(self, directory: Path) -> None:
        self.authority, self._hosts = Authority(directory / "ca"), directory / "hosts"
        self._output = directory / "output"
        self._hosts.write_text("127.0.0.1 localhost\n")
        subprocess.run(["mount", "--bind", self._hosts, "/etc/hosts"], check=True)
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", Path(DATA).parent], check=True)
        Path(DATA).mkdir(mode=0o700)
        ip("link set lo up")
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            del os.environ[name]
        os.environ["SSL_CERT_FILE"] = str(self.authority.file)
        self.environment = {
            name: value
            for name, value in os.environ.items()
            if name in {"PATH", "SSL_CERT_FILE"} or name.startswith("BITCRAPS_NO_")
        }

    @contextmanager
    def proxy(self) -> Iterator[None]:
        """Make the public name resolve, and run Caddy there."""
        self._hosts.write_text(f"127.0.0.1 localhost {NAME}\n")
        with caddy_proxy(self.authority, Address(NAME, 443), PORTS[0]):
            yield

    @contextmanager
    def service(self, arguments: Sequence[str]) -> Iterator[None]:
        """Run `bitcraps` until the context ends, and then stop it as systemd and Docker do."""
        with self._output.open("w") as output:
            process = self._process = Process(
                [*BITCRAPS, *arguments], cwd=ROOT, env=self.environment,
                stdin=subprocess.DEVNULL, stdout=output, stderr=output,
            )  # fmt: skip
        try:
            with process:
                yield
                process.terminate()
        finally:
            print(text := self._output.read_text("utf-8"))
        assert process.returncode == 0
        assert "Traceback" not in text

    def read(self, pattern: str) -> str:
        """Wait until the service's output matches `pattern`, and return the match."""

        def matches() -> list[str]:
            assert self._process.poll() is None
            return re.findall(pattern, self._output.read_text("utf-8"))

        wait_until(matches)
        return matches()[0]

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        result = subprocess.run(
            command, cwd=ROOT, env=self.environment, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS,
        )  # fmt: skip
        print(result.stdout, result.stderr)
        return result


def take_a_seat(link: str) -> None:
    """Open the link on a phone, and wait until it can bet."""
    with sync_playwright() as playwright:
        aim_each_click()
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        phone = browser.new_page(ignore_https_errors=True, viewport={"width": 390, "height": 800})
        phone.set_default_timeout(TIMEOUT_MS)
        phone.goto(link)
        ask_for_seat(phone, "Gus").locator("button.offer-card").first.wait_for()


def problem_report(output: str) -> ZipFile:
    """Download the report from the owner's page, whose link is in `output`."""
    ((origin, token),) = re.findall(r"(http://127\.0\.0\.1:\d+)/#(\S+)", output)
    headers = {"Authorization": f"Bearer {token}"}
    request = Request(f"{origin}/api/v1/app/problem-report", headers=headers)
    with urlopen(request, timeout=TIMEOUT_SECONDS) as reply:
        return ZipFile(BytesIO(reply.read()))


def shared_command() -> tuple[list[str], dict[str, str]]:
    """Return the arguments and variables of the unit, which must be those of the container too."""
    _, *arguments = shlex.split(unit_values("ExecStart")[0])
    variables = [*unit_values("Environment"), f"USER={unit_values('User')[0]}"]
    compose = re.sub(r"\$\{DOMAIN.*?\}", NAME, (SERVER_FILES / "compose.yaml").read_text("utf-8"))
    entry_point = json_after("ENTRYPOINT", DOCKERFILE)
    assert [*entry_point, *json_after(" +command:", compose)] == ["bitcraps", *arguments]
    assert re.findall(r"(?m)^ENV PATH=\S+ (.*)$", DOCKERFILE) == [" ".join(variables)]
    return arguments, dict(variable.split("=") for variable in variables)


def check_host(machine: Machine) -> None:
    """The name, the proxy and the network come late, and the guest port is busy at a restart."""
    arguments, variables = shared_command()
    machine.environment |= variables
    health_check = *CONFINED, sys.executable, *json_after("HEALTHCHECK", DOCKERFILE)[1:]
    assert machine.run(*health_check).returncode == 1
    with machine.service(arguments):
        link = machine.read(rf"{URL}/#invite=\w+\s").strip()
        machine.read(f"{URL} cannot be reached")
        with machine.proxy():
            machine.read(f"{URL} works")
            page = machine.run(*BITCRAPS, "play", "--page").stderr
            take_a_seat(link)
            assert problem_report(page).namelist()
            wait_until(lambda: machine.run(*health_check).returncode == 0)
            connect_network()
            for command, text in ("status", "Gus"), ("log", "quorum"), ("doctor", "192.168.50.2"):
                result = machine.run(*BITCRAPS, command)
                assert text in result.stdout
                assert "Traceback" not in result.stderr
    ip("link del eth0")
    with socket.create_server(("", PORTS[0])):
        result = machine.run(*BITCRAPS, *arguments)
    assert result.returncode == 1
    assert f"port {PORTS[0]}, to which the proxy forwards, is in use" in result.stderr
    with machine.proxy(), machine.service(arguments):
        machine.read(re.escape(link))
        machine.read(f"{URL} works")


def check_app(machine: Machine) -> None:
    """The app serves a lobby and resumes a table without a network, and outwaits a busy port."""

    class ConfinedApp(App):
        @override
        def spawn(self, *options: str) -> subprocess.Popen[str]:
            return subprocess.Popen(
                [*BITCRAPS, "app", *options], cwd=ROOT, env=machine.environment,
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                encoding="utf-8",
            )  # fmt: skip

    def assert_served() -> None:
        assert app.call("guests/check", {})["finding"]["works"]
        with urlopen(URL, timeout=TIMEOUT_SECONDS) as page:
            assert b"<title>BitCraps" in page.read()

    with machine.proxy(), ConfinedApp(Path(DATA), "--public-url", URL) as app:
        assert app.open_lobby()["lobby"]["link"].startswith(URL)
        assert_served()
        app.start_game()
        wait_until(lambda: load_app_settings(DataDir(Path(DATA))).is_playing)
        app.kill()
        with socket.create_server(("", PORTS[0])):
            app.start()
            app.wait_for(lambda state: "is in use" in str(state["warnings"]))
        app.wait_for(lambda state: "is in use" not in str(state["warnings"]))
        assert_served()


if __name__ == "__main__":
    CASES = {"host": check_host, "app": check_app}
    CASES[sys.argv[1]](Machine(Path(sys.argv[2])))
