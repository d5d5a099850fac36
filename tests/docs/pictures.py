"""`make screenshots`: make the README's pictures from a real game and from its commands' output.

`roll.webp` is Anna's page during one roll. Two nodes of that game are then suspended, and
`stall.png` is what `bitcraps log` says about it. `report.png` is the report of a simulation.
"""

import io
import os
import signal
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from html import escape
from pathlib import Path

import trio
from PIL import Image
from playwright.sync_api import Page, expect, sync_playwright

from bench.browser import CHROMIUM, CHROMIUM_ARGS
from node.app.demo_table import NodeProcess
from node.control.control_socket import open_control
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from tests.docs.markdown import find_commands
from tests.node.processes import ROOT
from tests.node.web.screenshots import Players, open_game

COMMANDS = find_commands((ROOT / "README.md").read_text("utf-8"))
FRAME_MS = 40
STALL_SECONDS = 12
RULES = ("betting_min_ms=0", "betting_max_ms=600000", "absent_ms=3600000")
"""These show no countdown. It would race, because the nodes' clocks run on between the frames."""
STEP_ANIMATIONS = """(ms) => {
  const running = document.getAnimations().filter((each) => each.playState === "running");
  for (const each of running) each.currentTime += ms;
  return running.length;
}"""
TERMINAL = """<body style="margin: 0; background: #14181d; color: #dde3ea">
<main style="padding: 14px 18px; width: 104ch; font: 13px/1.5 'DejaVu Sans Mono', monospace">
<b style="color: #8fe3a4">$ {command}</b><div style="white-space: pre-wrap">{output}</div></main>"""


@contextmanager
def open_page(width: int, height: int, scale: float = 1) -> Iterator[Page]:
    """Yield a page of this size in CSS pixels, each of which is `scale` pixels wide."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        yield browser.new_page(
            viewport={"width": width, "height": height},
            device_scale_factor=scale,
            color_scheme="dark",
        )
        browser.close()


class Film:
    """Records a page frame by frame. It stops the page's clocks, so no frame is dropped."""

    def __init__(self, page: Page) -> None:
        self._page = page
        self._frames: list[bytes] = []
        self._durations_ms: list[int] = []
        page.context.new_cdp_session(page).send("Animation.setPlaybackRate", {"playbackRate": 0})
        page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 1)

    def restart(self) -> None:
        """Skip the page's animations, and discard the frames so far."""
        while self._page.evaluate(STEP_ANIMATIONS, 1000):
            self._page.wait_for_timeout(100)
        self._page.clock.run_for(1000)
        self._frames, self._durations_ms = [], []

    def record(self, hold_ms: int) -> None:
        """Record until no animation runs, and show the last frame for `hold_ms`."""
        is_moving = True
        while is_moving:
            self._frames.append(self._page.screenshot())
            is_moving = self._page.evaluate(STEP_ANIMATIONS, FRAME_MS) > 0
            self._durations_ms.append(FRAME_MS if is_moving else hold_ms)
            self._page.clock.run_for(self._durations_ms[-1])

    def save(self, path: Path) -> None:
        """Write the frames as an animation that repeats."""
        first, *rest = (Image.open(io.BytesIO(frame)) for frame in self._frames)
        first.save(
            path, save_all=True, append_images=rest, duration=self._durations_ms, loop=0, quality=75
        )


def record_roll(path: Path, address: str, players: Players) -> None:
    """Record bets and a roll, again until Anna wins without a seven. Runs in a worker thread."""
    with open_page(1216, 760) as page:
        page.clock.install()
        page.goto(address)
        page.locator("#players .me").wait_for()
        film = Film(page)
        while True:
            trio.from_thread.run(partial(players.play_until, has_point=True))
            trio.from_thread.run(players.bet)
            page.wait_for_timeout(1000)
            film.restart()
            film.record(600)
            for bet in ("#bet-field", "#bet-place-5"):
                chip = page.locator(f"{bet} .my-chip")
                before = chip.all_inner_texts()
                page.locator(bet).dispatch_event("click")
                expect(chip).not_to_have_text(before)
                page.wait_for_timeout(1000)  # Until the bet is final.
                film.record(450)
            view = trio.from_thread.run(players.roll)
            roll = view.recent_rolls[-1]
            net = sum(payout.chips for payout in roll.payouts if payout.player == view.me)
            if net > 0 and sum(roll.dice) != 7:
                break
        page.wait_for_timeout(1000)  # Until the page has the result.
        film.record(2200)
        film.save(path)


async def stall(processes: Sequence[NodeProcess]) -> None:
    """Suspend the last two nodes, while the first one's player waits for a bet to be placed."""
    suspended = [each.process for each in processes[2:] if each.process]
    async with await open_control(processes[0].data_dir.root) as anna, trio.open_nursery() as tasks:
        for process in suspended:
            process.send_signal(signal.Signals["SIGSTOP"])
        tasks.start_soon(anna.submit, (PlaceBet(0, CrapsBet.FIELD, 0, 5),))
        await trio.sleep(STALL_SECONDS)
        for process in suspended:
            process.send_signal(signal.Signals["SIGCONT"])


async def play(target: Path, directory: Path) -> None:
    """Play the game in `directory`, and leave each node's data under its name in lower case."""
    async with open_game(directory, RULES) as (address, players, processes):
        await trio.to_thread.run_sync(record_roll, target / "roll.webp", address, players)
        await stall(processes)
        await players.bet()
        await players.roll()
    for each in processes:
        each.data_dir.root.rename(directory / each.name.lower())


def run_from_readme(prefix: str, directory: Path, code: int) -> tuple[str, str]:
    """Run the README's command that starts with `prefix`. Return the command and its output."""
    [command] = (line for line in COMMANDS if line.startswith(prefix))
    path = os.pathsep.join((sysconfig.get_path("scripts"), os.environ["PATH"]))
    result = subprocess.run(
        ["sh", "-c", command], cwd=directory, env=os.environ | {"PATH": path}, check=False,
        stdout=subprocess.PIPE, encoding="utf-8",
    )  # fmt: skip
    assert result.returncode == code, result.stdout
    return command, result.stdout.rstrip()


def capture_commands(target: Path, directory: Path) -> None:
    """Run the README's commands for testers and developers, and take pictures of the results."""
    _, simulated = run_from_readme("netsim run ", directory, code=0)
    command, diagnosis = run_from_readme("bitcraps log ", directory, code=1)
    with open_page(1060, 822, scale=1.5) as page:
        page.goto((directory / simulated.splitlines()[-1]).as_uri())
        overview = page.locator("#overview")
        overview.drag_to(
            overview, source_position={"x": 290, "y": 50}, target_position={"x": 500, "y": 50}
        )  # Selects the range that the timeline shows.
        page.mouse.move(0, 0)
        page.screenshot(path=target / "report.png")
        page.set_content(TERMINAL.format(command=escape(command), output=escape(diagnosis)))
        page.locator("main").screenshot(path=target / "stall.png")


if __name__ == "__main__":
    pictures = Path(sys.argv[1])
    pictures.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as temp_dir:
        trio.run(play, pictures, Path(temp_dir))
        capture_commands(pictures, Path(temp_dir))
