"""Benchmark the CPU cost of the web UI, on the node and in the browser.

`node`: four nodes play with bots. Measures one node's CPU time per roll, first without open pages
and then with five guests whose pages display and verify every roll. The browser slows the whole
computer down, so `pages_part` is corrected by the `slowdown` of the nodes that serve no page.

`browser`: eight players bet on every roll, at one roll per second. Measures the longest task of a
page's main thread in CPU time, at the full table and in a match.

Requires Chromium.
"""

import argparse
import json
import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import trio
from playwright.sync_api import Page, ViewportSize, sync_playwright

from bench import print_interpreter
from bench.measures import cpu_seconds, rounded
from bench.targets import Target, exit_if_missed
from node.app.demo_table import NAMES, DemoPlan, NodeProcess, open_table, practice_table, prepare
from node.app.servers import GetLinks, Servers
from node.control.control import NodeAccess
from node.control.control_socket import open_control
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Roll, Sit
from node.game.params import HANDS_MAX, KB_PER_MINUTE_MAX
from node.lifecycle.open_table import OpenTable
from node.replica.membership import Admit
from node.system import IS_LINUX
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.scripted_guests import ScriptedGuest, start_guest_server

NODES = 4
PAGES = 5
PACE_SECONDS = 1.0
"""Delay between the bots' bets and their roll. This is still faster than human play."""
PLAYERS = 8
ROLLS_PER_SECOND = 1
QUICK_RULES = ("betting_min_ms=1000", "betting_max_ms=2000")
"""Short timers, so that guests who only watch do not delay the game for long."""
FAST_RULES = ("betting_min_ms=0", f"kb_per_minute={KB_PER_MINUTE_MAX}")
MATCH_RULES = (f"hands={HANDS_MAX}", *FAST_RULES)
BETS = tuple(
    PlaceBet(0, kind, number, 5)
    for kind, number in ((CrapsBet.FIELD, 0), (CrapsBet.ANY_SEVEN, 0), (CrapsBet.HORN, 11))
)
"""The bets that each player places before each roll. Every roll resolves all of them."""
GUEST_CHIPS = 100_000
"""The usual buy-in can be lost on `BETS` before a measurement ends."""
TARGETS = {"pages_part": 0.25, "casino_longest_task_ms": 50, "match_longest_task_ms": 50}
"""Five pages add at most 25% to a node's CPU time, and no task delays a tap noticeably."""
TRACED = ("disabled-by-default-devtools.timeline", "blink.user_timing")
WIDE = ViewportSize(width=1280, height=800)
"""The most expensive viewport to draw, because it shows the most bets and chips."""


@contextmanager
def open_pages(address: str, pages: int) -> Iterator[list[Page]]:
    """Open `address` in `pages` separate browser contexts, and yield the pages."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        opened = [browser.new_context(viewport=WIDE).new_page() for _ in range(pages)]
        load_and_join(address, opened)
        yield opened
        browser.close()


def load_and_join(address: str, pages: Sequence[Page]) -> None:
    """Load `address` in each page, and join as a guest if the page has no seat yet."""
    for number, page in enumerate(pages):
        page.goto(address)
        page.locator("#primary, #name").wait_for()
        if page.locator("#name").count():
            page.locator("#name").fill(f"phone {number}")
            page.keyboard.press("Enter")
        page.locator("#players .me").wait_for(state="attached")


class CpuUsage(NamedTuple):
    """CPU seconds used by the first node and by all others, and the rolls settled meanwhile."""

    seconds: float
    others_seconds: float
    rolls: int


async def measure_cpu(node: NodeAccess, processes: Sequence[int], seconds: float) -> CpuUsage:
    """Measure CPU time for at least `seconds`, from one roll to another.

    Starting and ending on a roll makes the interval cover only complete betting rounds.
    """

    async def next_roll() -> int:
        rolls = (await node.view()).rolls
        return (await node.wait_for_view(lambda view: view.rolls > rolls)).rolls

    first, before = await next_roll(), {pid: cpu_seconds(pid) for pid in processes}
    await trio.sleep(seconds)
    last = await next_roll()
    own, *others = (cpu_seconds(pid) - before[pid] for pid in processes)
    return CpuUsage(own, sum(others), last - first)


async def measure_node(root: Path, seconds: float) -> dict[str, object]:
    """Return the CPU milliseconds per roll of one of four nodes, with five guests seated.

    The first measurement has the guests' pages closed, and the second has them open.
    """
    plan = DemoPlan(
        root=root,
        names=NAMES[:NODES],
        you=None,
        rolls=None,
        pace_seconds=PACE_SECONDS,
        rules=QUICK_RULES,
    )
    nodes = prepare(plan)
    async with open_table(plan, nodes), await open_control(nodes[0].data_dir.root) as node:
        address, processes = (await node.call(GetLinks())).owner, [*map(process_id, nodes)]
        seated, baseline_done, opened, finished = (trio.Event() for _ in range(4))

        def run_browsers(guest_url: str) -> None:
            with open_pages(guest_url, PAGES) as pages:
                for page in pages:
                    page.goto("about:blank")
                trio.from_thread.run_sync(seated.set)
                trio.from_thread.run(baseline_done.wait)
                load_and_join(guest_url, pages)
                trio.from_thread.run_sync(opened.set)
                trio.from_thread.run(finished.wait)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                partial(trio.to_thread.run_sync, run_browsers, start_guest_server(address))
            )
            await seated.wait()
            baseline = await measure_cpu(node, processes, seconds)
            baseline_done.set()
            await opened.wait()
            watched = await measure_cpu(node, processes, seconds)
            finished.set()
    ms_per_roll = [1000 * usage.seconds / usage.rolls for usage in (baseline, watched)]
    slowdown = (watched.others_seconds / watched.rolls) / (baseline.others_seconds / baseline.rolls)
    return {
        "node_roll_ms": ms_per_roll[0],
        f"node_roll_with_{PAGES}_pages_ms": ms_per_roll[1],
        "slowdown": slowdown,
        "pages_part": ms_per_roll[1] / slowdown / ms_per_roll[0] - 1,
        "rolls": baseline.rolls + watched.rolls,
    }


def process_id(node: NodeProcess) -> int:
    """Return the process id of a node."""
    assert node.process is not None
    return node.process.pid


async def play_fast(node: NodeAccess, table: OpenTable, guests: list[ScriptedGuest]) -> None:
    """Have every guest bet on every roll, at `ROLLS_PER_SECOND`, until cancelled."""
    started = trio.current_time()
    for number in range(sys.maxsize):
        view = await node.wait_for_view(lambda view: view.betting)
        bets = (PlaceBet(0, CrapsBet.FIELD, 0, view.match.stake),) if view.match else BETS
        async with trio.open_nursery() as nursery:
            for guest in guests:
                nursery.start_soon(guest.submit, table, *bets)
        line = () if view.board[0] or view.match else (PlaceBet(0, CrapsBet.PASS, 0, 5),)
        if view.match and view.shooter:
            await guests[view.shooter - 1].submit(table, Roll(0))
        else:
            await node.submit((*line, Roll(0)))
        await trio.sleep_until(started + (number + 1) / ROLLS_PER_SECOND)


def longest_task_ms(address: str, seconds: float) -> float:
    """Return the most CPU time that one task of a page's main thread takes, from a trace."""
    with open_pages(address, 1) as (page,):
        browser = page.context.browser
        assert browser is not None
        browser.start_tracing(page=page, categories=TRACED)
        page.evaluate("performance.mark('main')")
        page.wait_for_timeout(1000 * seconds)
        events = json.loads(browser.stop_tracing())["traceEvents"]
    thread = next((each["pid"], each["tid"]) for each in events if each["name"] == "main")
    tasks = (e for e in events if e["name"] == "RunTask" and (e["pid"], e["tid"]) == thread)
    return float(max(task.get("tdur", 0) for task in tasks) / 1000)


async def measure_browser(root: Path, seconds: float) -> dict[str, object]:
    """Return the longest task of a page at a table of eight players, for each format."""
    return {
        f"{name}_longest_task_ms": await _trace_table(root / name, rules, seconds)
        for name, rules in (("casino", FAST_RULES), ("match", MATCH_RULES))
    }


async def _trace_table(root: Path, rules: tuple[str, ...], seconds: float) -> float:
    plan = DemoPlan(root=root, names=("anna",), you="anna", rolls=None, rules=rules)
    async with practice_table(plan) as host, await open_control(host.data_dir.root) as node:
        table = await host.at_table()
        guests = [ScriptedGuest(n, table.runtime.table.chain_id) for n in range(1, PLAYERS)]
        await node.wait_for_view(lambda view: view.own.seated)
        for guest in guests:
            await node.submit((Admit(guest.join, GUEST_CHIPS, ()),))
            await guest.submit(table, Sit(0))
        async with trio.open_nursery() as nursery:
            address = await Servers(host, nursery).page.link(0, "--page-port")
            nursery.start_soon(play_fast, node, table, guests)
            longest_ms = await trio.to_thread.run_sync(longest_task_ms, address, seconds)
            nursery.cancel_scope.cancel()
    return longest_ms


BENCHMARKS = {"node": measure_node, "browser": measure_browser}


def main() -> None:
    """Run the benchmarks and print the results as one JSON object."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--only", choices=BENCHMARKS, help="run only this benchmark")
    parser.add_argument("--seconds", type=float, default=20, help="duration of each measurement")
    options = parser.parse_args()
    if not IS_LINUX:
        parser.error("this benchmark needs Linux, because it reads CPU times from /proc")
    figures: dict[str, Any] = {"load": os.getloadavg()[0]}  # type: ignore[attr-defined, unused-ignore]
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as temp_dir:
        for name in [options.only] if options.only else BENCHMARKS:
            root = Path(temp_dir) / name
            root.mkdir()
            figures |= trio.run(BENCHMARKS[name], root, options.seconds)
    print(json.dumps(rounded(figures)))
    targets = [Target(name, figures[name], TARGETS[name]) for name in figures if name in TARGETS]
    exit_if_missed(*targets)


if __name__ == "__main__":
    print_interpreter()
    main()
