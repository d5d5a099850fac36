"""`make screenshots`: capture the web UI at a table of eight players, for visual review.

The script runs four nodes and four scripted guests, and shows Anna's seat in a browser.
"""

import sys
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import trio
from playwright.sync_api import Page, sync_playwright

from node.app.demo_table import DemoPlan, NodeProcess, open_table, prepare
from node.app.servers import GetLinks
from node.control.control import NodeAccess
from node.control.control_socket import open_control
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, Operation, PlaceBet, Ready, Roll, Sit
from node.game.registry import CRAPS
from node.replica.effects import BlockExecuted
from node.replica.membership import Admit
from node.storage.table_file import load_table
from node.views.table import TableView
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.scripted_guests import ScriptedGuest, start_guest_server
from tests.node.web.live_client import call_once

SIZES = {"laptop": (1280, 800), "phone": (390, 844), "small-phone": (320, 640)}
COMPUTERS = ("Anna", "Ben", "Carla", "Dev")
GUESTS = ("Elena", "Gus", "Maximilian Featherstone", "Priya")
RULES = ("betting_min_ms=60000", "betting_max_ms=120000")
"""Long enough that the countdown runs in every screenshot."""
EXTRA_BETS = (
    (CrapsBet.PLACE, 8, 12),
    (CrapsBet.PLACE, 8, 30),
    (CrapsBet.PLACE, 6, 18),
    (CrapsBet.PLACE, 9, 25),
    (CrapsBet.FIELD, 0, 25),
    (CrapsBet.HARD, 6, 5),
    (CrapsBet.PLACE, 4, 10),
    (CrapsBet.FIELD, 0, 15),
)
"""The kind, number and stake that each player bets before each roll, besides Pass or Come."""
ROLLS_MIN = 5
ANIMATION_MS = 700


def send_action(guest_link: str, envelope: bytes) -> None:
    """Send a guest's action to a guest server, and assert success."""
    results = call_once(guest_link, "action", envelope=envelope)
    assert not any(result["refused"] for result in results), results


class Players:
    """Plays for all players, which are given by name. The guests play through Anna's node."""

    def __init__(
        self, nodes: Mapping[str, NodeAccess], guests: Mapping[str, ScriptedGuest], guest_link: str
    ) -> None:
        self._node, self._nodes, self._guests = nodes["Anna"], nodes, guests
        self._guest_link = guest_link

    async def _submit(self, slot: int, *operations: Operation) -> None:
        name = (await self._node.view()).players[slot].name
        if name in self._guests:
            send_action(self._guest_link, self._guests[name].sign(*operations))
        else:
            await self._nodes[name].submit(operations)

    async def bet(self) -> None:
        """Have everyone bet on Pass, or some on Come, and keep their extra bet up."""
        view = await self._node.view()
        line = CrapsBet.COME if view.board[0] else CrapsBet.PASS
        for slot, (kind, number, stake) in enumerate(EXTRA_BETS):
            if slot < 3 or line == CrapsBet.PASS:
                await self._submit(slot, PlaceBet(0, line, 0, 5 * (1 + slot % 3)))
            if all((bet.kind, bet.number) != (kind, number) for bet in view.players[slot].bets):
                await self._submit(slot, PlaceBet(0, kind, number, stake))

    async def roll(self) -> TableView:
        """End the betting, roll, and return Anna's view once the roll is settled."""
        rolls = (await self._node.view()).rolls
        for slot in range(len(EXTRA_BETS)):
            await self._submit(slot, Ready(0))
        async with self._node.watch(BlockExecuted) as blocks:
            await self._submit((await self._node.view()).shooter, Roll(0))
            while (view := await self._node.view()).rolls == rolls:
                await blocks.receive()
        return view

    async def play_until(self, *, has_point: bool) -> None:
        """Roll until the puck is on or off."""
        view = await self._node.view()
        while view.rolls < ROLLS_MIN or bool(view.board[0]) != has_point:
            await self.bet()
            view = await self.roll()


def capture_all(directory: Path, address: str, players: Players) -> None:
    """Write a screenshot of each main screen to `directory`. Runs in a worker thread."""

    def capture(page: Page, name: str, *sizes: str) -> None:
        for size in sizes:
            width, height = SIZES[size]
            page.set_viewport_size({"width": width, "height": height})
            page.wait_for_timeout(ANIMATION_MS)
            page.screenshot(path=directory / f"{name}-{size}.png", scale="css")

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        context = browser.new_context(color_scheme="dark")
        page, big_screen = context.new_page(), context.new_page()
        trio.from_thread.run(partial(players.play_until, has_point=True))
        trio.from_thread.run(players.bet)
        page.goto(address)
        page.locator("#players .me").wait_for()
        capture(page, "point", *SIZES)
        big_screen.goto(address.replace("#", "?view=big-screen#"))
        big_screen.locator("#players .shooter").wait_for()
        capture(big_screen, "big-screen", "laptop")
        big_screen.close()
        openers = {
            "bets": "#more",
            "history": "#history button",
            "players": "#open-players",
            "trust": "#trust",
            "invite": "#bar .table",
        }
        for name, opener in openers.items():
            page.locator(opener).click()
            capture(page, name, "phone")
            page.keyboard.press("Escape")
        page.locator("#headline").click()  # Removes the focus outline.
        trio.from_thread.run(partial(players.play_until, has_point=False))
        capture(page, "result", *SIZES)
        browser.close()


@asynccontextmanager
async def open_game(
    root: Path, rules: tuple[str, ...] = RULES
) -> AsyncIterator[tuple[str, Players, Sequence[NodeProcess]]]:
    """Run the table with its data in `root`. Yield Anna's link, the players and the processes."""
    plan = DemoPlan(root=root, names=COMPUTERS, you=None, rolls=None, rules=rules)
    processes = prepare(plan)
    data_dir = processes[0].data_dir
    for process in processes:
        process.arguments = ("--data", str(process.data_dir.root))  # No bot plays.
    async with open_table(plan, processes), AsyncExitStack() as stack:
        nodes = {
            each.name: await stack.enter_async_context(await open_control(each.data_dir.root))
            for each in processes
        }
        anna, chain_id = nodes["Anna"], load_table(data_dir.require_current().table).chain_id
        await anna.submit((CreateSession(CRAPS),))
        for node in nodes.values():
            await node.submit((Sit(0),))
        address = (await anna.call(GetLinks())).owner
        guest_link = start_guest_server(address)
        guests = {name: ScriptedGuest(number, chain_id) for number, name in enumerate(GUESTS)}
        for name, guest in guests.items():
            guest.name = name
            for node in nodes.values():
                await node.submit((Admit(guest.join, (await node.view()).buy_in, ()),))
            send_action(guest_link, guest.sign(Sit(0)))
        yield address, Players(nodes, guests, guest_link), processes


async def main(directory: Path, root: Path) -> None:
    """Run the table with its data in `root`, and write the screenshots to `directory`."""
    async with open_game(root) as (address, players, _):
        await trio.to_thread.run_sync(capture_all, directory, address, players)


if __name__ == "__main__":
    target = Path(sys.argv[1])
    target.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as temp_dir:
        trio.run(main, target, Path(temp_dir))
