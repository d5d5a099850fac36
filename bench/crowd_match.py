"""The whole path of `python -m bench.crowd`: the page, the lobby, the match and the podium."""

import argparse
import statistics
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import psutil
import trio

from bench.crowd_nodes import POLL_SECONDS, TIMEOUT_SECONDS, Computer, phone_address, report
from bench.measures import cpu_seconds, quantile
from bench.targets import Target
from netsim.tiers.node.browser import Browser, Json
from node.app.servers import GetLinks
from node.control import requests as control
from node.errors import OperatorError
from node.network.invite import guest_link
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.membership import EndGame
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from node.system import OWN_COMMAND
from node.watched import Watched
from node.web.guests.server import PORTS
from tests.harness.crowd_phones import Code, Guest, take_counts
from tests.harness.proxies import nginx_proxy, nginx_without_tls
from tests.harness.servers import Authority
from transport.base import Address

PROXY_ADDRESS = Address("127.0.0.1", 8443)
TLS_ADDRESS = Address("127.0.0.1", 8444)
"""The proxy for Chromium, whose page needs HTTPS. The other phones leave that time to the node."""
HOST_ANSWER_SECONDS = 10
"""How long the host of a party takes to notice that its lobby asks for a hall."""
REQUESTS_MAX = 8
NAME_FIELD_SECONDS_MAX = 2
PAGE_CPU_MS_MAX = 30
"""It covers all that the node does for a phone until that has its place in the lobby."""
PAGE_CPU_GUESTS_MIN = 100
"""With fewer phones, most of the CPU time is for work that the node does only once."""
PAGE_SECONDS_MAX, SCANS_PER_SECOND = 5, 1_000 / 30
"""The longest wait for the name field, and the rate up to which the page's targets apply."""
SEATED_SECONDS_MAX, SEATED_GUESTS_MAX = 120, 3_000
"""The time from the last scan until all have a seat, and the crowd up to which it applies."""
NO_LOSSES = dict.fromkeys(
    ("user_has_to_reload", "taps_lost", "proofs_missing", "bets_lost_or_doubled"), 0
)
PLAY_LIMITS = {"kb_per_phone_and_roll": 50, "sockets_cut": 0}
"""The targets of undisturbed play, in a crowd of any size."""


class App(Computer):
    """A process of `bitcraps app`, whose owner has its page open."""

    def __init__(self, root: Path, *options: str) -> None:
        """Create the data directory `root` of a new player, who has the name of that directory."""
        arguments = "app", "--no-browser", "--data", str(root), *options
        super().__init__(root.name, DataDir(root), arguments)
        write_config(self.data_dir, self.name, "127.0.0.1:0")
        create_keys(self.data_dir.identity)
        self._lobby = Watched[Json]({})

    async def run(self, task_status: trio.TaskStatus[None]) -> None:
        """Run the app and receive its page's updates, until cancelled."""
        async with trio.open_nursery() as nursery:
            with self.log.open("ab") as log:
                command = *OWN_COMMAND, *self.arguments
                start = partial(trio.run_process, command, stdout=subprocess.DEVNULL, stderr=log)
                self.process = await nursery.start(start)
            link = urlsplit(await self._wait_for_link())
            async with Browser().open_live(link.netloc, {"token": link.fragment}) as socket:
                task_status.started()
                while True:
                    if (message := await socket.receive())["type"] == "app":
                        self._lobby.set(message["state"]["lobby"] or {})

    async def _wait_for_link(self) -> str:
        with trio.fail_after(TIMEOUT_SECONDS):
            while True:
                with suppress(OperatorError):
                    return (await self.call(GetLinks())).owner
                await trio.sleep(POLL_SECONDS)

    async def see_lobby(self, condition: Callable[[Json], object]) -> Json:
        """Wait until the page shows a lobby that satisfies `condition`, and return it."""
        with trio.fail_after(TIMEOUT_SECONDS):
            return await self._lobby.wait_for(lambda lobby: lobby and condition(lobby))


@contextmanager
def third_of_core(process: psutil.Process) -> Iterator[None]:
    """Suspend a process for two thirds of every 0.1 s. Unlike a control group, it needs no root."""
    script = "while kill -STOP $0; do sleep 0.067; kill -CONT $0; sleep 0.032; done"
    limiter = subprocess.Popen(["sh", "-c", script, str(process.pid)])
    try:
        yield
    finally:
        limiter.kill()
        limiter.wait()
        process.resume()


class Match:
    """One run. Its public methods are the phases.

    Attributes:
        targets: Those that apply to the phases so far.
    """

    def __init__(self, root: Path, options: argparse.Namespace, nursery: trio.Nursery) -> None:
        """Create the apps' data directories in `root`. Apps and phones will run in `nursery`."""
        self._options, self._nursery = options, nursery
        limit = ("--seats-per-address", "0") if options.one_address else ()
        self.host = App(root / "Host", *limit)
        self._others = [App(root / f"Computer {number}") for number in range(1, options.computers)]
        self._apps = [self.host, *self._others]
        self._guests: list[Guest] = []
        self.targets: list[Target] = []
        self._first_scan = 0.0
        self._chromium_done = trio.Event()
        self._playing, self._without_podium = Watched(options.guests), Watched(options.guests)
        rate_allows = options.scan_seconds >= options.guests / SCANS_PER_SECOND
        self._has_page_targets = rate_allows and not options.third_of_core

    async def open_lobby(self) -> Code:
        """Open the lobby of the default match with the host as the table. Return its QR code."""
        options, host = self._options, self.host
        for app in self._apps:
            await self._nursery.start(app.run)
        is_hall = options.guests > PARTY_GUESTS_MAX and not options.party
        await host.ask_page(
            "POST", "app/tables", nickname=host.name, rules={"hall": f"{is_hall:d}"}
        )
        lobby = await host.see_lobby(lambda lobby: lobby["address"])
        await host.ask_page("POST", "app/use-as-table", on=True)
        for app in self._others:
            await app.ask_page("POST", "app/join", nickname=app.name, link=lobby["link"])
        await host.see_lobby(lambda lobby: lobby["count"] == options.computers)
        if options.guests > PARTY_GUESTS_MAX and options.party:
            self._nursery.start_soon(self._open_hall_when_asked)
        if options.nginx:
            await host.ask_page("POST", "guests/public", url=(url := f"https://{PROXY_ADDRESS}"))
            lobby = await host.see_lobby(lambda lobby: lobby["address"] == url)
        link = urlsplit(lobby["link"])
        return link.netloc, parse_qs(link.fragment)["invite"][0]

    async def _open_hall_when_asked(self) -> None:
        await self.host.see_lobby(lambda lobby: lobby["asks_for_hall"])
        await trio.sleep(HOST_ANSWER_SECONDS)
        await self.host.ask_page("POST", "hall/approve")

    async def arrive(self, code: Code) -> None:
        """Let the phones scan the code, load the page, and get their places in the lobby."""
        options, waits = self._options, []
        for number in range(options.guests):
            source = phone_address(number, is_shared=options.one_address)
            self._guests.append(Guest(number, code, source))
        interval = options.scan_seconds / options.guests
        delays = {guest: number * interval for number, guest in enumerate(self._guests)}

        async def enter(guest: Guest) -> None:
            await trio.sleep_until(scan := self._first_scan + delays[guest])
            await guest.load_page()
            self._nursery.start_soon(guest.phone.run)
            await guest.phone.has_seen_lobby.wait()
            waits.append(trio.current_time() - scan)
            await guest.phone.join_status.wait_for(lambda status: status == "seated")

        if options.chromium:
            await self._nursery.start(self._watch_in_chromium, code)
        with self._phase("lobby") as results:
            self._first_scan = trio.current_time()
            await self._everyone(enter, options.scan_seconds + TIMEOUT_SECONDS)
            results["median_wait_for_page_s"] = statistics.median(waits)
            results["longest_wait_for_page_s"] = max(waits)
        if self._has_page_targets:
            self._check(results, longest_wait_for_page_s=PAGE_SECONDS_MAX)
            if options.guests >= PAGE_CPU_GUESTS_MIN:
                self._check(results, cpu_ms_per_phone=PAGE_CPU_MS_MAX)

    async def _watch_in_chromium(self, code: Code, task_status: trio.TaskStatus[None]) -> None:
        from bench.crowd_chromium import visit_table  # Only this option needs Playwright.

        def wait_for_scan() -> None:
            trio.from_thread.run_sync(task_status.started)
            time.sleep(self._options.scan_seconds / 2)

        def is_over() -> bool:
            trio.from_thread.check_cancelled()
            return not self._without_podium.value

        server, invite = code
        url = guest_link(server, invite)
        if self._options.nginx:
            url, server = guest_link(f"https://{server}", invite), str(TLS_ADDRESS)
        visit = await trio.to_thread.run_sync(visit_table, url, server, wait_for_scan, is_over)
        report("chromium", **(results := visit._asdict()))
        if self._has_page_targets:
            self._check(results, requests=REQUESTS_MAX, name_field_s=NAME_FIELD_SECONDS_MAX)
        results["rolls_not_shown"] = (await self.host.see()).rolls - visit.rolls_shown
        self._check(results, rolls_not_shown=0, dice_changed=0, dice_taken_back=0, accusations=0)
        self._chromium_done.set()

    async def seat(self) -> None:
        """Start the match. Each phone plays as soon as it has a seat."""
        options = self._options

        async def sit(guest: Guest) -> None:
            await guest.sit()
            guest.problems["missed_first_roll"] += (await guest.see())["rolls"] > 0
            self._nursery.start_soon(self._play_as, guest)

        with self._phase("seating") as results:
            for app in self._others:
                await app.see_lobby(
                    lambda lobby: len(lobby["agreement"]["computers"]) == options.computers
                )
                await app.ask_page("POST", "app/ready")
            await self.host.ask_page("POST", "app/start")
            await self._everyone(sit)
            results["seated_after_first_scan_s"] = trio.current_time() - self._first_scan
        if options.guests <= SEATED_GUESTS_MAX and not options.third_of_core:
            limit = options.scan_seconds + SEATED_SECONDS_MAX
            self._check(results, seated_after_first_scan_s=limit, missed_first_roll=0)

    async def _play_as(self, guest: Guest) -> None:
        while not self._is_over(await guest.see()):
            with trio.fail_after(TIMEOUT_SECONDS):
                await guest.play_match_roll()
        self._playing.set(self._playing.value - 1)
        await guest.fetch_podium()
        self._without_podium.set(self._without_podium.value - 1)

    def _is_over(self, view: Json) -> bool:
        return bool(
            view["ended"] or view["match"].get("is_over") or view["rolls"] >= self._options.rolls
        )

    async def play(self) -> None:
        """Wait until every phone has seen the last roll."""
        with self._phase("play") as results:
            await self._playing.wait_for(lambda count: not count)
            rolls = (await self.host.see()).rolls
            # A guest's first tap took the seat.
            taps = sorted(end - at for guest in self._guests for at, end in guest.taps[1:])
            received = statistics.mean(guest.phone.browser.received for guest in self._guests)
            results.update(
                rolls=rolls, taps=len(taps), kb_per_phone_and_roll=received / rolls / 1_000
            )
            results.update(tap_p50_s=quantile(taps, 500), tap_p99_s=quantile(taps, 990))
        self._check(results, **PLAY_LIMITS)

    async def end(self) -> None:
        """End the match unless it is over, and wait until every phone has the podium."""
        view = await self.host.see()
        with self._phase("podium"), trio.fail_after(TIMEOUT_SECONDS):
            if view.match and not (view.ended or view.match.is_over):
                report("shortened", skipped=f"all bets and rolls from roll {view.rolls + 1} on")
                for app in self._apps:
                    await app.call(control.Submit((EndGame(),)))
            await self._without_podium.wait_for(lambda count: not count)
        if self._options.chromium:
            await self._chromium_done.wait()

    @contextmanager
    def _phase(self, name: str) -> Iterator[Json]:
        """Yield the results of a phase. Then add its costs and losses, and print them."""
        results: Json = {}
        before = {app.usage.pid: cpu_seconds(app.usage.pid) for app in self._apps}
        start, own_start = trio.current_time(), time.process_time()
        yield results
        seconds = trio.current_time() - start
        cpu_s = max(cpu_seconds(pid) - used for pid, used in before.items())
        results.update(
            seconds=seconds,
            cpu_ms_per_phone=1_000 * cpu_s / len(self._guests),
            node_cpu_share=cpu_s / seconds,
            phones_cpu_share=(time.process_time() - own_start) / seconds,
            memory_mb=max(app.usage.memory_info().rss for app in self._apps) // 10**6,
        )
        results.update(NO_LOSSES | take_counts(self._guests))
        report(name, **results)
        # A host that is too slow loses taps to the timers, but must still let everybody in.
        is_slow = self._options.third_of_core or len(self._guests) > SEATED_GUESTS_MAX
        self._check(results, **({"user_has_to_reload": 0} if is_slow else NO_LOSSES))

    def _check(self, results: Json, **limits: float) -> None:
        self.targets += (Target(name, results[name], limit) for name, limit in limits.items())

    async def _everyone(
        self, act: Callable[[Guest], Awaitable[object]], seconds: float = TIMEOUT_SECONDS
    ) -> None:
        with trio.move_on_after(seconds):
            async with trio.open_nursery() as nursery:
                for guest in self._guests:
                    nursery.start_soon(act, guest)
            return
        raise TimeoutError(f"{take_counts(self._guests)}; {self.host.log_tail()}")


async def measure(root: Path, options: argparse.Namespace) -> list[Target]:
    """Run all phases, stop the apps, and return the targets that apply to `options`."""
    async with trio.open_nursery() as nursery:
        match = Match(root, options, nursery)
        with ExitStack() as stack:
            if options.nginx:
                stack.enter_context(nginx_without_tls(PROXY_ADDRESS, PORTS[0]))
                stack.enter_context(nginx_proxy(Authority(root / "ca"), TLS_ADDRESS, PORTS[0]))
            code = await match.open_lobby()
            if options.third_of_core:
                stack.enter_context(third_of_core(match.host.usage))
            await match.arrive(code)
            await match.seat()
            if options.rolls:
                await match.play()
            await match.end()
        nursery.cancel_scope.cancel()
    return match.targets
