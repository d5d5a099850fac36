"""The load of `python -m bench.crowd --bare`, which another game server can carry too.

The phones load no page, and join a running table without timers. For each roll, every phone makes
two signed bets, presses Ready, and receives the page's proofs.
"""

import argparse
import json
import shutil
import statistics
import subprocess
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import trio

from bench.crowd_match import NO_LOSSES, PLAY_LIMITS
from bench.crowd_nodes import TIMEOUT_SECONDS, Computer, phone_address, report
from bench.measures import cpu_seconds, quantile
from bench.processes import free_ports
from bench.targets import Target
from consensus.protocol.validators import quorum
from netsim.tiers.node.browser import Json
from node.control import requests as control
from node.replica.membership import EndGame
from node.settings.table_rules import parse_params
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from node.web.state.feed import HEARTBEAT_SECONDS, LARGE_CROWD, LARGE_STALE_SECONDS
from tests.harness.crowd_phones import Code, Guest, ask_without_end, never_read, take_counts
from tests.harness.data_dirs import create_data_dirs

COLYSEUS = (
    "@colyseus/core@0.18.33",
    "@colyseus/schema@5.0.53",
    "@colyseus/ws-transport@0.18.4",
    "@colyseus/sdk@0.18.11",
)
RULES = "betting_min_ms=0", "betting_max_ms=600000", "absent_ms=3600000", "hall=1"
"""The shooter rolls when every tap is answered, so no timer may come first."""
PEER_GUESTS = 1_000
PEER_LIMITS = {
    "last_dice_s_ratio": 1.0,
    "last_payout_s_ratio": 2.0,
    "cpu_ms_per_phone_and_roll_ratio": 1.2,
}
"""The targets for `PEER_GUESTS` at one computer, as multiples of Colyseus's time for a roll."""


class RollTimes(NamedTuple):
    """The seconds from the shooter's tap until the last phone has the dice, and its payout."""

    dice: float
    payout: float


class Rounds:
    """Phones that take seats at some computers, and bet on roll after roll."""

    def __init__(self, computers: list[Computer], options: argparse.Namespace) -> None:
        """Use `computers`, of which the first is the host."""
        self.computers, self._host, self._options = computers, computers[0], options
        self._guests: list[Guest] = []

    async def seat(self, codes: Sequence[Code], nursery: trio.Nursery) -> None:
        """Let the phones arrive one after another, and scan `codes` in turn."""
        options = self._options
        for number in range(options.guests + options.hostile):
            self._guests.append(Guest(number, codes[number % len(codes)], self._source(number)))
        numbers = {guest: number for number, guest in enumerate(self._guests)}
        interval = options.scan_seconds / options.guests

        async def arrive(guest: Guest) -> None:
            await trio.sleep(numbers[guest] * interval)
            await self._enter(guest, nursery)

        seconds = await self._everyone(arrive)
        arrivals = (len(self._guests) - 1) * interval
        self._report("seating", arrivals_s=arrivals, seated_after_last_arrival_s=seconds - arrivals)
        for number, guest in enumerate(self._guests[options.guests :], options.guests):
            query = guest.query if number % 2 else ""  # Half of them pose as strangers.
            for attack in never_read, ask_without_end:
                nursery.start_soon(attack, guest.phone.server, self._source(number), query)
        del self._guests[options.guests :]

    async def _enter(self, guest: Guest, nursery: trio.Nursery) -> None:
        nursery.start_soon(guest.phone.run)
        await guest.sit()

    async def play(self, peer: Json) -> Json:
        """Measure undisturbed rolls, and return the results, compared with any of `peer`."""
        turns, nodes = self._options.rolls * len(self._guests), [c.usage for c in self.computers]
        before = {node.pid: cpu_seconds(node.pid) for node in nodes}
        start, own_start, rolls, memory = trio.current_time(), time.process_time(), [], []
        payout_cpu = []
        for _ in range(self._options.rolls):
            await self._bet(self._options.seconds)
            used = cpu_seconds(nodes[0].pid)
            rolls.append(await self._roll())
            payout_cpu.append(cpu_seconds(nodes[0].pid) - used)
            memory.append(max(node.memory_info().rss for node in nodes) // 10**6)
        cpu_ms = [1_000 * (cpu_seconds(pid) - used) / turns for pid, used in before.items()]
        costs = {
            "cpu_ms_per_phone_and_roll": max(cpu_ms),
            "last_dice_s": statistics.median_high(roll.dice for roll in rolls),
            "last_payout_s": statistics.median_high(roll.payout for roll in rolls),
        }
        taps = self._taps_since(start)
        received = sum(guest.phone.browser.received for guest in self._guests)
        return self._report(
            "play",
            kb_per_phone_and_roll=received / turns / 1_000,
            **costs,
            **{f"{name}_ratio": cost / peer[name] for name, cost in costs.items() if peer},
            host_cpu_s_until_last_payout=statistics.median_high(payout_cpu),
            cpu_ms_of_each_node=[round(each, 2) for each in cpu_ms],
            memory_mb_after_each_roll=memory,
            tap_p50_s=quantile(taps, 500),
            tap_p99_s=quantile(taps, 990),
            phones_cpu_share=(time.process_time() - own_start) / (trio.current_time() - start),
        )

    def _source(self, number: int) -> str:
        return phone_address(number, is_shared=self._options.one_address)

    def _taps_since(self, start: float) -> list[float]:
        """Return the seconds that each tap from the time `start` on has taken, shortest first."""
        return sorted(end - at for guest in self._guests for at, end in guest.taps if at >= start)

    def _report(self, phase: str, **values: object) -> Json:
        """Print and return the results of a phase, with the phones' problems in it."""
        report(phase, **(results := {**values, **take_counts(self._guests)}))
        return results

    async def _everyone(self, act: Callable[[Guest], Awaitable[object]]) -> float:
        """Let all guests act at the same time, and return the seconds until the last is done."""
        start = trio.current_time()
        with trio.move_on_after(TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                for guest in self._guests:
                    nursery.start_soon(act, guest)
            return trio.current_time() - start
        raise self._timeout()

    def _timeout(self) -> TimeoutError:
        return TimeoutError(f"{take_counts(self._guests)}; {self._host.log_tail()}")

    async def _bet(self, seconds: float) -> None:
        await self._everyone(partial(Guest.bet, seconds=seconds))

    async def _roll(self) -> RollTimes:
        """Let the shooter roll. One task watches all phones, which share this process's time."""
        with trio.move_on_after(TIMEOUT_SECONDS):
            views = {guest: await guest.see() for guest in self._guests}
            newest = max(views.values(), key=lambda view: view["height"])
            shooter = next(guest for guest in views if views[guest]["me"] == newest["shooter"])
            await shooter.see(lambda view: view["shooter"] == view["me"])
            roll, start = newest["rolls"] + 1, trio.current_time()
            await shooter.watch_roll(roll)
            for guest in self._guests:
                await guest.see_payout(roll)
            payout = trio.current_time() - start
            return RollTimes(max(guest.dice_at[roll] for guest in self._guests) - start, payout)
        raise self._timeout()


class DirectRun(Rounds):
    """One run in which the phones reach the nodes directly. Its public methods are the phases."""

    def __init__(self, root: Path, options: argparse.Namespace) -> None:
        """Create the data directories of a table in `root`."""
        self._root = root
        roots = [root / str(number) for number in range(options.computers)]
        _, data_dirs = create_data_dirs(roots, parse_params("craps", RULES)[0])
        computers = [
            Computer(f"computer {number}", data_dir, ("run", "--data", str(data_dir.root)))
            for number, data_dir in enumerate(data_dirs)
        ]
        super().__init__(computers, options)

    async def open(self) -> list[Code]:
        """Start the nodes, and return the codes that the phones scan."""
        for computer in self.computers:
            await computer.start()
        codes = [await computer.show_code() for computer in self.computers]
        return codes if self._options.spread else codes[:1]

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

    async def _play_on(self, phase: str, **values: object) -> None:
        await self._bet(self._options.seconds)
        await self._host.wait_for_dice()
        await self._roll()
        self._report(phase, **values)

    async def _start_host_again(self) -> None:
        await self._host.start()
        await self._host.show_code()
        await self._everyone(lambda guest: guest.see(lambda _: not guest.phone.has_failed_over))


async def measure(root: Path, options: argparse.Namespace) -> list[Target]:
    """Run the phases that `options` select, stop the nodes, and return the targets of the play."""
    run, played = DirectRun(root, options), {}
    try:
        async with trio.open_nursery() as nursery:
            await run.seat(await run.open(), nursery)
            played = NO_LOSSES | await run.play(options.inside)
            if options.suspend:
                await run.suspend()
            if options.kill:
                await run.kill()
            if options.finish:
                await run.restart()
                await run.add_computer()
                await run.end()
                await run.play_again()
            nursery.cancel_scope.cancel()
    finally:
        for computer in run.computers:
            await computer.stop()
    is_compared = options.peer and (options.guests, options.computers) == (PEER_GUESTS, 1)
    limits = NO_LOSSES | PLAY_LIMITS | (PEER_LIMITS if is_compared else {})
    return [Target(name, played[name], limit) for name, limit in limits.items()]


def measure_colyseus(root: Path, options: argparse.Namespace) -> Json:
    """Install Colyseus in `root` with npm, and return its results under the same load."""
    install = ["npm", "install", "--silent", "--ignore-scripts", "--prefix", str(root), *COLYSEUS]
    subprocess.run(install, check=True)
    script = shutil.copy(Path(__file__).with_name("crowd_colyseus.cjs"), root)
    arguments = "node", script, options.guests, options.rolls, options.seconds

    def run(totals_ms: int) -> Json:
        output = subprocess.check_output([*map(str, (*arguments, *free_ports(1), totals_ms))])
        results: Json = json.loads(output.splitlines()[-1])
        return results | {"last_dice_s": results["last_payout_s"]}  # One patch has both.

    report("colyseus", **(result := run(totals_ms=0)))
    seconds = LARGE_STALE_SECONDS if options.guests >= LARGE_CROWD else HEARTBEAT_SECONDS
    report("colyseus at our rate", **run(totals_ms=1_000 * seconds))
    return result
