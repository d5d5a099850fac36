"""What the page costs: a node's processor time while five are open, and a browser's at a fast table.

`node`: a table of four nodes with bots; the processor time of one of them for each roll, alone and with five
phones at the table, whose pages show and check all of it. `browser`: eight players bet on each of ten rolls a second, and a
page draws them; what a roll costs the thread that draws. It needs Chromium.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple
from urllib.request import Request, urlopen

import trio
from playwright.sync_api import Page, ViewportSize, sync_playwright

from bench.browser import CHROMIUM, QUIET
from bench.measures import rounded
from consensus.encoding import digest
from node.cli.demo_table import NAMES, DemoPlan, NodeProcess, open_table, prepare
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, Operation, PlaceBet, Roll, Sit
from node.game.registry import CRAPS
from node.replica.genesis import Join
from node.replica.membership import Admit
from node.replica.mempool import sign_action
from node.runtime.control import NodeAccess
from node.runtime.control_socket import open_control
from node.storage.keystore import Keys
from node.storage.table_file import load_table, member_of, sign_join

NODES = 4
PAGES = 5
PACE_SECONDS = 1.0
"""Between the bots' bets and their throw: still quicker than people."""
PLAYERS = 8
ROLLS_PER_SECOND = 10
QUICK_RULES = ("betting_min_ms=1000", "thrower_ms=2000")
"""Nobody waits long for those who only look on."""
FAST_RULES = ("betting_min_ms=0",)
BETS = tuple(
    PlaceBet(0, kind, number, 5)
    for kind, number in ((CrapsBet.FIELD, 0), (CrapsBet.ANY_SEVEN, 0), (CrapsBet.HORN, 11))
)
"""Of each player on each roll, which decides them all."""
NODE_PART_MAX = 0.25
MAIN_THREAD_MS_MAX = 16
"""The bars: five pages cost a quarter of a node, and a roll is drawn within a frame."""
WIDE = ViewportSize(width=1280, height=800)
"""Where most is drawn: all bets are in sight."""


def processor_seconds(process: int) -> float:
    """Return the processor time that a process has taken so far (proc(5))."""
    fields = Path(f"/proc/{process}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@contextmanager
def page_at(folder: Path) -> Iterator[tuple[str, int]]:
    """Serve the page of a running node, as `play --page` does; yield its address and process."""
    with subprocess.Popen(
        [sys.executable, "-m", "node", "play", "--page", "--data", folder],
        stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
    ) as process:  # fmt: skip
        assert process.stderr is not None
        told = (re.search(r"http://\S+", line) for line in process.stderr)
        yield next(found[0] for found in told if found), process.pid
        process.terminate()


def door_of(address: str) -> str:
    """Open the door for guests from a page; return where they come in on this computer."""
    base, _, secret = address.partition("#")
    asked = Request(f"{base}api/v1/guests", b"", {"Authorization": f"Bearer {secret}"})
    with urlopen(asked) as answer:
        port = json.load(answer)["entrance"].rpartition(":")[2]
    return f"http://127.0.0.1:{port}/"


@contextmanager
def browsing(address: str, pages: int) -> Iterator[list[Page]]:
    """Open a page so many times, each on a computer of its own."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        opened = [browser.new_context(viewport=WIDE).new_page() for _ in range(pages)]
        visit(address, opened)
        yield opened
        browser.close()


def visit(address: str, pages: Sequence[Page]) -> None:
    """Look at the table, and take a seat as a guest who has none."""
    for number, page in enumerate(pages):
        page.goto(address)
        page.locator("#gold").wait_for()
        if page.locator("#name").count():
            page.locator("#name").fill(f"phone {number}")
            page.locator("#gold").click()
        page.locator("#players .me").wait_for()


class Spent(NamedTuple):
    """Processor seconds of some processes, and the rolls that were settled meanwhile."""

    seconds: float
    rolls: int


async def spend(node: NodeAccess, processes: list[int], seconds: float) -> Spent:
    """Measure from one roll to another, so that both ends are the same moment of a round."""

    async def next_roll() -> int:
        rolls = (await node.view()).rolls
        return (await node.see(lambda view: view.rolls > rolls)).rolls

    first, before = await next_roll(), sum(map(processor_seconds, processes))
    await trio.sleep(seconds)
    last = await next_roll()
    return Spent(sum(map(processor_seconds, processes)) - before, last - first)


async def measure_node(root: Path, seconds: float) -> dict[str, object]:
    """Return what a roll costs a node of four, in milliseconds, with five guests seated.

    First their phones are dark, then they look on.
    """
    plan = DemoPlan(
        root=root, names=NAMES[:NODES], you=None, rolls=None, pace_seconds=PACE_SECONDS, rules=QUICK_RULES
    )  # fmt: skip
    nodes = prepare(plan)
    async with open_table(plan, nodes), await open_control(nodes[0].folder.root) as node:
        with page_at(nodes[0].folder.root) as (address, server):
            processes = [process_of(nodes[0]), server]
            seated, dark, opened, enough = (trio.Event() for _ in range(4))

            def look(door: str) -> None:
                with browsing(door, PAGES) as pages:
                    for page in pages:
                        page.goto("about:blank")
                    trio.from_thread.run_sync(seated.set)
                    trio.from_thread.run(dark.wait)
                    visit(door, pages)
                    trio.from_thread.run_sync(opened.set)
                    trio.from_thread.run(enough.wait)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(trio.to_thread.run_sync, look, door_of(address)))
                await seated.wait()
                alone = await spend(node, processes, seconds)
                dark.set()
                await opened.wait()
                watched = await spend(node, processes, seconds)
                enough.set()
    each = [1000 * one.seconds / one.rolls for one in (alone, watched)]
    return {
        "node_roll_ms": each[0],
        f"node_roll_with_{PAGES}_pages_ms": each[1],
        "pages_part": each[1] / each[0] - 1,
        "rolls": alone.rolls + watched.rolls,
    }


def process_of(node: NodeProcess) -> int:
    """Return the id of a node's process."""
    assert node.process is not None
    return node.process.pid


class Visitor:
    """A member without a node, as a guest is one."""

    def __init__(self, number: int, chain_id: bytes) -> None:
        """Make the keys of one."""
        self.keys = Keys(digest("bench", bytes((number,))))
        self.name = f"guest {number}"
        self._chain_id = chain_id
        self._actions = 0

    @property
    def join(self) -> bytes:
        """The request to join the table."""
        return sign_join(
            self.keys, self._chain_id, Join(bytes(16), member_of(self.keys, self.name), ())
        )

    async def do(self, node: NodeAccess, *operations: Operation) -> None:
        """Sign operations and hand them in."""
        self._actions += 1
        signed = sign_action(self.keys.identity, self._chain_id, 0, self._actions, operations)
        for answer in await node.relay(signed.envelope):
            assert not answer.receipt.code, answer


async def play_fast(node: NodeAccess, guests: list[Visitor]) -> None:
    """Let everybody bet on each roll, at so many rolls a second, until cancelled."""
    begun = trio.current_time()
    for number in range(sys.maxsize):
        async with trio.open_nursery() as nursery:
            for guest in guests:
                nursery.start_soon(guest.do, node, *BETS)
        view = await node.view()
        line = () if view.board[0] else (PlaceBet(0, CrapsBet.PASS, 0, 5),)
        await node.submit((*line, Roll(0)))
        await trio.sleep_until(begun + (number + 1) / ROLLS_PER_SECOND)


def watch(address: str, seconds: float) -> dict[str, object]:
    """Return what a roll costs the main thread of a page, by the browser's own count."""
    with browsing(address, 1) as (page,):
        session = page.context.new_cdp_session(page)
        session.send("Performance.enable", {"timeDomain": "threadTicks"})

        def look() -> tuple[int, dict[str, float]]:
            rolls = page.locator("#dice .die").first.get_attribute("id")
            assert rolls is not None
            found = session.send("Performance.getMetrics")["metrics"]
            return int(rolls.split("-")[1]), {one["name"]: one["value"] for one in found}

        first, before = look()
        started = time.perf_counter()
        page.wait_for_timeout(1000 * seconds)
        last, after = look()
        taken = time.perf_counter() - started
    parts = {"main_thread": "TaskDuration", "script": "ScriptDuration", "layout": "LayoutDuration",
             "style": "RecalcStyleDuration"}  # fmt: skip
    rolls = last - first
    return {
        "rolls_per_s": rolls / taken,
        **{f"{name}_ms": 1000 * (after[key] - before[key]) / rolls for name, key in parts.items()},
    }


async def measure_browser(root: Path, seconds: float) -> dict[str, object]:
    """Return what a roll costs a browser at a table of eight."""
    plan = DemoPlan(root=root, names=("anna",), you="anna", rolls=None, rules=FAST_RULES)
    nodes = prepare(plan)
    async with open_table(plan, nodes), await open_control(nodes[0].folder.root) as node:
        chain_id = load_table(nodes[0].folder.table).chain_id
        guests = [Visitor(number, chain_id) for number in range(1, PLAYERS)]
        await node.submit((CreateSession(CRAPS), Sit(0)))
        for guest in guests:
            await node.submit((Admit(guest.join),))
            await guest.do(node, Sit(0))
        with page_at(nodes[0].folder.root) as (address, _):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(play_fast, node, guests)
                found = await trio.to_thread.run_sync(watch, address, seconds)
                nursery.cancel_scope.cancel()
    return found


MEASURES = {"node": measure_node, "browser": measure_browser}


def main() -> None:
    """Print one JSON object."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--only", choices=MEASURES, help="one of the measurements")
    parser.add_argument("--seconds", type=float, default=20, help="of each measurement")
    parser.add_argument("--json", action="store_true", help="print nothing else")
    options = parser.parse_args()
    figures: dict[str, object] = {"load": os.getloadavg()[0]}
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as folder:
        for name in [options.only] if options.only else MEASURES:
            root = Path(folder) / name
            root.mkdir()
            figures |= trio.run(MEASURES[name], root, options.seconds)
    if not options.json:
        print(f"bars: {NODE_PART_MAX} of a node, {MAIN_THREAD_MS_MAX} ms of the main thread")
    print(json.dumps(rounded(figures)))


if __name__ == "__main__":
    main()
