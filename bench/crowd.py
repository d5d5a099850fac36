"""Measure what a crowd of phones costs at one table of real node processes. Needs Linux.

For each roll, every phone makes two signed bets, presses Ready, and receives the page's proofs,
which it does not verify. The nodes and phones run in a network namespace of their own. Each phase
prints one JSON object. CPU time and memory are those of the node that uses the most.
"""

import argparse
import gc
import json
import os
import platform
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

import psutil
import trio

from bench.measures import cpu_seconds, quantile, rounded
from bench.processes import ROOT, free_ports
from consensus.protocol.validators import quorum
from netsim.tiers.browser import Browser, Json
from node.app.demo_table import NodeProcess
from node.app.servers import GetLinks
from node.control import requests as control
from node.control.api import Handled
from node.control.control_socket import open_control
from node.errors import OperatorError
from node.game.params import GUESTS_MAX
from node.replica.membership import EndGame
from node.settings.table_rules import parse_params
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from node.views.diagnosis import Cause
from node.views.table import TableView
from node.web.state.feed import HEARTBEAT_SECONDS, LARGE_CROWD, LARGE_STALE_SECONDS
from tests.harness.crowd_phones import Code, Guest, ask_without_end, never_read, take_counts
from tests.harness.data_dirs import create_data_dirs
from tests.harness.homes import ip

COLYSEUS = (
    "@colyseus/core@0.16.26",
    "@colyseus/schema@3.0.76",
    "@colyseus/ws-transport@0.16.5",
    "colyseus.js@0.16.22",
)
RULES = "betting_min_ms=0", "betting_max_ms=600000", "absent_ms=3600000", "hall=1"
"""The shooter rolls when every tap is answered, so no timer may come first."""
TIMEOUT_SECONDS = 180
"""Limit of each wait. It only ends a run that has failed."""
POLL_SECONDS = 0.5
ARRIVALS_PER_SECOND = 5_000 / 60

Reply = TypeVar("Reply")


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

    async def call(self, request: Handled[Any, Reply]) -> Reply:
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

    async def ask_page(self, method: str, path: str) -> bytes:
        """Make a request as the owner's page, and return the body of the response."""
        link = urlsplit((await self.call(GetLinks())).owner)
        return await Browser(token=link.fragment).download(link.netloc, method, path)

    async def show_code(self) -> Code:
        """Serve phones, and return what the QR code holds."""
        await self.see(lambda view: not view.quorum_shortfall)
        reply = json.loads(await self.ask_page("POST", "guests"))
        return reply["guest_address"], reply["guest_invite"]


class Evening:
    """One run. Its public methods are the phases."""

    def __init__(self, root: Path, options: argparse.Namespace) -> None:
        """Create the data directories of a table in `root`."""
        self._root, self._options = root, options
        roots = [root / str(number) for number in range(options.computers)]
        _, data_dirs = create_data_dirs(roots, parse_params("craps", RULES)[0])
        self.computers = [
            Computer(f"computer {number}", data_dir, ("run", "--data", str(data_dir.root)))
            for number, data_dir in enumerate(data_dirs)
        ]
        self._host = self.computers[0]
        self._guests: list[Guest] = []

    async def seat(self, nursery: trio.Nursery) -> None:
        """Start the nodes, and let the phones arrive at the rate of a full table in a minute."""
        options = self._options
        for computer in self.computers:
            await computer.start()
        codes = [await computer.show_code() for computer in self.computers]
        codes = codes if options.spread else codes[:1]
        for number in range(options.guests + options.hostile):
            self._guests.append(Guest(number, codes[number % len(codes)], self._source(number)))
        numbers = {guest: number for number, guest in enumerate(self._guests)}

        async def arrive(guest: Guest) -> None:
            await trio.sleep(numbers[guest] / ARRIVALS_PER_SECOND)
            nursery.start_soon(guest.phone.run)
            await guest.sit()

        seconds = await self._everyone(arrive)
        arrivals = (len(self._guests) - 1) / ARRIVALS_PER_SECOND
        self._report("seating", arrivals_s=arrivals, seated_after_last_arrival_s=seconds - arrivals)
        for number, guest in enumerate(self._guests[options.guests :], options.guests):
            query = guest.query if number % 2 else ""  # Half of them pose as strangers.
            for attack in never_read, ask_without_end:
                nursery.start_soon(attack, guest.phone.server, self._source(number), query)
        del self._guests[options.guests :]

    async def play(self, peer: Json) -> None:
        """Measure undisturbed rolls, and compare them with the results of `peer`, if any."""
        turns, nodes = self._options.rolls * len(self._guests), [c.usage for c in self.computers]
        before = {node.pid: cpu_seconds(node.pid) for node in nodes}
        start, own_start, payouts, memory = trio.current_time(), time.process_time(), [], []
        for _ in range(self._options.rolls):
            await self._bet(self._options.seconds)
            payouts.append(await self._roll())
            memory.append(max(node.memory_info().rss for node in nodes) // 10**6)
        cpu_s = max(cpu_seconds(pid) - used for pid, used in before.items())
        costs = {
            "cpu_ms_per_phone_and_roll": 1_000 * cpu_s / turns,
            "last_payout_s": statistics.median_high(payouts),
        }
        taps = sorted(end - at for guest in self._guests for at, end in guest.taps if at >= start)
        received = sum(guest.phone.browser.received for guest in self._guests)
        self._report(
            "play",
            kb_per_phone_and_roll=received / turns / 1_000,
            **costs,
            **{f"{name}_ratio": cost / peer[name] for name, cost in costs.items() if peer},
            memory_mb_after_each_roll=memory,
            tap_p50_s=quantile(taps, 500),
            tap_p99_s=quantile(taps, 990),
            phones_cpu_share=(time.process_time() - own_start) / (trio.current_time() - start),
        )

    async def suspend(self) -> None:
        """Suspend the host amid the bets. Time how long it then takes until all bets are shown."""
        seconds = self._options.suspend
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._bet, seconds)
            await trio.sleep(seconds / 4)
            self._host.usage.suspend()
            try:
                await trio.sleep(seconds)
            finally:
                self._host.usage.resume()
            start = trio.current_time()
        back_s = trio.current_time() - start
        await self._roll()
        self._report("suspend", everybody_back_s=back_s)

    async def kill(self) -> None:
        """Kill the host, and time how long it takes until every phone has made a bet."""
        self._host.usage.kill()
        start = trio.current_time()
        await self._bet(0)
        firsts = (min(end for at, end in guest.taps if at >= start) for guest in self._guests)
        again_s = max(firsts) - start
        await self._roll()
        self._report("kill", everybody_bet_again_s=again_s)
        await self._start_host_again()

    async def restart(self) -> None:
        """Stop and start the host, and play one roll."""
        await self._host.stop()
        start = trio.current_time()
        await self._start_host_again()
        await self._play_on("restart", everybody_back_s=trio.current_time() - start)

    async def add_computer(self) -> None:
        """Let a late computer join and catch up."""
        data_dir, voters = DataDir(self._root / "late"), list(self.computers)
        write_config(data_dir, "Late", "127.0.0.1:0")
        create_keys(data_dir.identity)
        arguments = "join", "-", "--data", str(data_dir.root)
        self.computers.append(late := Computer("Late", data_dir, arguments))
        start = trio.current_time()
        await late.start(f"{(await self._host.call(control.GetInvite())).invite}\n")
        for voter in voters[: quorum(len(voters))]:
            view = await voter.see(lambda view: view.join_requests)
            await voter.call(control.DecideRequest(view.join_requests[0].id, "approve"))
        height = (await late.see(lambda view: view.me >= 0)).height
        report("late computer", caught_up_s=trio.current_time() - start, blocks=height)
        await late.see(lambda view: view.own.votes)

    async def end(self) -> None:
        """End the game, and read its result, the standings and the CSV."""
        start = trio.current_time()
        for computer in self.computers:
            await computer.call(control.Submit((EndGame(),)))
        await self._everyone(lambda guest: guest.see(lambda view: view["ended"]))
        times, body = {"ended_s": trio.current_time() - start}, b""
        for path in "report", "standings", "standings.csv":
            start = trio.current_time()
            body = await self._host.ask_page("GET", path)
            times[f"{path}_s"] = trio.current_time() - start
        self._report("end", **times, guests_in_csv=body.count(b"\ngame,player,Guest "))

    async def play_again(self) -> None:
        """Start the next game with the same stacks, and play one roll."""
        start = trio.current_time()
        for computer in self.computers:
            await computer.see(lambda view: len(view.next_game.computers) == len(self.computers))
        for computer in self.computers:
            await computer.call(control.NextGame("new", keep_stacks=True))
        await self._everyone(Guest.sit)
        await self._play_on("play again", everybody_seated_s=trio.current_time() - start)

    def _source(self, number: int) -> str:
        return "127.1.0.1" if self._options.one_address else f"127.1.{number // 250}.{number % 250}"

    def _report(self, phase: str, **values: object) -> None:
        report(phase, **values, **take_counts(self._guests))

    async def _everyone(self, act: Callable[[Guest], Awaitable[object]]) -> float:
        """Let all guests act at the same time, and return the seconds until the last is done."""
        start = trio.current_time()
        with trio.move_on_after(TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                for guest in self._guests:
                    nursery.start_soon(act, guest)
            return trio.current_time() - start
        raise TimeoutError(f"{take_counts(self._guests)}; {self._host.log_tail()}")

    async def _bet(self, seconds: float) -> None:
        await self._everyone(partial(Guest.bet, seconds=seconds))

    async def _roll(self) -> float:
        """Roll, and return the seconds from the shooter's tap to the last payout."""
        view = await self._guests[0].see()
        return await self._everyone(partial(Guest.watch_roll, roll=view["rolls"] + 1))

    async def _play_on(self, phase: str, **values: object) -> None:
        await self._bet(self._options.seconds)
        await self._host.wait_for_dice()
        await self._roll()
        self._report(phase, **values)

    async def _start_host_again(self) -> None:
        await self._host.start()
        await self._host.show_code()
        await self._everyone(lambda guest: guest.see(lambda _: not guest.phone.has_failed_over))


async def measure(root: Path, options: argparse.Namespace) -> None:
    """Run the phases that `options` select, and stop the nodes."""
    evening = Evening(root, options)
    try:
        async with trio.open_nursery() as nursery:
            await evening.seat(nursery)
            await evening.play(options.inside)
            if options.suspend:
                await evening.suspend()
            if options.kill:
                await evening.kill()
            if options.finish:
                await evening.restart()
                await evening.add_computer()
                await evening.end()
                await evening.play_again()
            nursery.cancel_scope.cancel()
    finally:
        for computer in evening.computers:
            await computer.stop()


def measure_colyseus(root: Path, options: argparse.Namespace) -> Json:
    """Install Colyseus in `root` with npm, and return its results under the same load."""
    install = ["npm", "install", "--silent", "--ignore-scripts", "--prefix", str(root), *COLYSEUS]
    subprocess.run(install, check=True)
    script = shutil.copy(Path(__file__).with_name("crowd_colyseus.cjs"), root)
    arguments = "node", script, options.guests, options.rolls, options.seconds

    def run(totals_ms: int) -> Json:
        output = subprocess.check_output([*map(str, (*arguments, *free_ports(1), totals_ms))])
        results: Json = json.loads(output.splitlines()[-1])
        return results

    report("colyseus", **(result := run(totals_ms=0)))
    seconds = LARGE_STALE_SECONDS if options.guests >= LARGE_CROWD else HEARTBEAT_SECONDS
    report("colyseus at our rate", **run(totals_ms=1_000 * seconds))
    return result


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


def parse_options() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.crowd", description=__doc__)
    add = parser.add_argument
    add("--guests", type=int, default=16, help="phones that play")
    add("--computers", type=int, choices=range(1, 8), default=1)
    add("--rolls", type=int, default=3)
    add("--seconds", type=float, default=20, help="time over which the taps of a roll are spread")
    add("--peer", choices=["colyseus"], help="also measure this game server; needs npm")
    add("--spread", action="store_true", help="phones scan the codes of all computers")
    add("--one-address", action="store_true", help="all phones share one IP address")
    add("--hostile", type=int, default=0, help="more phones, which never read and ask without end")
    add("--suspend", type=float, metavar="SECONDS", help="then suspend the host")
    add("--kill", action="store_true", help="then kill the host")
    add("--finish", action="store_true", help="then restart, add a computer, end and play again")
    add("--dir", type=Path, help="keep the nodes' data and logs in this new directory")
    add("--inside", type=json.loads, help=argparse.SUPPRESS)  # It holds the peer's results.
    options = parser.parse_args()
    if not 1 <= options.guests <= GUESTS_MAX - options.hostile or options.rolls < 1:
        parser.error(
            f"choose at least one roll, and 1 to {GUESTS_MAX} phones with the hostile ones"
        )
    if options.kill and options.computers < 4:
        parser.error("--kill needs at least 4 computers, or the table loses its quorum")
    return options


def main() -> None:
    """Run the benchmark from the command line."""
    options = parse_options()
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as directory:
        if options.inside is not None:
            add_lan()
            gc.set_threshold(1_000_000)  # A collection would stop all phones at once.
            trio.run(measure, options.dir or Path(directory), options)
            return
        python = f"{platform.python_implementation()} {platform.python_version()}"
        report("setup", python=python, guests=options.guests, computers=options.computers)
        peer = measure_colyseus(Path(directory), options) if options.peer else {}
    sys.exit(run_in_namespace("bench.crowd", *sys.argv[1:], "--inside", json.dumps(peer)))


if __name__ == "__main__":
    main()
