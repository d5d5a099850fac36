"""The node processes and the network namespace of the benchmarks with many phones."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import psutil
import trio

from bench.measures import rounded
from bench.processes import ROOT
from netsim.tiers.node.browser import Browser
from node.app.demo_table import NodeProcess
from node.app.servers import GetLinks
from node.control import requests as control
from node.control.api import Handled
from node.control.control_socket import open_control
from node.errors import OperatorError
from node.views.diagnosis import Cause
from node.views.table import TableView
from tests.harness.crowd_phones import Code
from tests.harness.homes import ip

TIMEOUT_SECONDS = 180
"""Limit of each wait. It only ends a run that has failed."""
POLL_SECONDS = 0.5


def report(phase: str, **values: object) -> None:
    """Print the results of a phase."""
    print(json.dumps({"phase": phase} | rounded(values, 3)), flush=True)


class Computer(NodeProcess):
    """A node's process, and what its owner does."""

    @property
    def usage(self) -> psutil.Process:
        """The running process."""
        assert self.process is not None, "the node was started"
        return psutil.Process(self.process.pid)

    async def call[Reply](self, request: Handled[Any, Reply]) -> Reply:
        """Make a request on the node's local socket."""
        async with await open_control(self.data_dir.root) as client:
            return await client.call(request)

    async def see(self, condition: Callable[[TableView], object] = bool) -> TableView:
        """Wait until the node shows a table view that satisfies `condition`, and return it."""
        with trio.move_on_after(TIMEOUT_SECONDS):
            while self.process is not None and self.process.poll() is None:
                with suppress(OperatorError):
                    if condition(view := await self.call(control.GetView())):
                        return view
                await trio.sleep(POLL_SECONDS)
        raise TimeoutError(f"{self.name} does not show the expected table: {self.log_tail()}")

    async def wait_for_dice(self) -> None:
        """Wait until the table needs only its players. A new one deals after its first bet."""
        with trio.fail_after(TIMEOUT_SECONDS):
            while True:
                if Cause((await self.call(control.GetDiagnosis()))["cause"]) is Cause.PLAYERS:
                    return
                await trio.sleep(POLL_SECONDS)

    async def ask_page(self, method: str, path: str, **fields: object) -> bytes:
        """Make a request as the owner's page, and return the body of the response."""
        link = urlsplit((await self.call(GetLinks())).owner)
        body = json.dumps(fields).encode() if method == "POST" else b""
        return await Browser(token=link.fragment).download(link.netloc, method, path, body)

    async def show_code(self) -> Code:
        """Serve phones, and return what the QR code holds."""
        await self.see(lambda view: not view.quorum_shortfall)
        reply = json.loads(await self.ask_page("POST", "guests"))
        return reply["guest_address"], reply["guest_invite"]


def run_in_namespace(module: str, *arguments: str) -> int:
    """Run a module in new network and process namespaces, and return its exit status."""
    if not shutil.which("unshare"):
        sys.exit("this benchmark needs Linux with `unshare` from util-linux")
    namespace = "unshare", "-rnpf", "--kill-child", "--mount-proc"
    most_files = "sh", "-c", 'ulimit -n "$(ulimit -Hn)" && exec "$@"', "sh"
    command = sys.executable, "-P", "-m", module, *arguments
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    return subprocess.call([*namespace, *most_files, *command], env=environment)


def add_lan() -> None:
    """Give a new network namespace its loopback, and an address at which a node serves phones."""
    ip("link set lo up", "link add lan type veth peer name wall", "link set wall up")
    ip("addr add 10.77.0.1/24 dev lan", "link set lan up")


def phone_address(number: int, *, is_shared: bool) -> str:
    """Return the IP address of a phone, which is the same for all if it `is_shared`."""
    return "127.1.0.1" if is_shared else f"127.1.{number // 250}.{number % 250}"
