"""`make screenshots`: make the README's pictures from real games and from its commands' output.

`roll.webp` is a match on the big screen and a phone. Two nodes of another game are suspended, and
`stall.png` is what `bitcraps log` says about it. `report.png` is the report of a simulation.
"""

import io
import os
import re
import signal
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from html import escape
from pathlib import Path

import trio
from PIL import Image
from playwright.sync_api import Page, expect, sync_playwright

from node.app.demo_table import NodeProcess
from node.control.control_socket import open_control
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from tests.aimed_clicks import aim_each_click
from tests.docs.markdown import find_commands
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.node.processes import ROOT, UNTIMED_RULES
from tests.node.web.apps import App, State
from tests.node.web.phones import ask_for_seat
from tests.node.web.screenshots import open_game

COMMANDS = find_commands((ROOT / "README.md").read_text("utf-8"))
FRAME_MS = 50
GAP_PX = 14
TAP_GUARD_MS = 600
SIDES = {"Anna": "pass", "Ben": "dont", "Carla": "pass"}
STALL_SECONDS = 12
RULES = ("betting_min_ms=0", "betting_max_ms=600000", "absent_ms=3600000")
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
        aim_each_click()
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        yield browser.new_page(
            viewport={"width": width, "height": height},
            device_scale_factor=scale,
            color_scheme="dark",
        )
        browser.close()


class Film:
    """Records pages side by side. It steps their clocks, so no frame is dropped."""

    def __init__(self, app: App, *pages: Page) -> None:
        self._app, self._pages = app, pages
        self.frames: list[tuple[Image.Image, int]] = []
        """Each picture with its duration in milliseconds."""

    @contextmanager
    def scene(self) -> Iterator[None]:
        """Turn the pages' animations on, and let their time pass only in `record`."""
        sessions = {page: page.context.new_cdp_session(page) for page in self._pages}
        for page, session in sessions.items():
            session.send("Animation.setPlaybackRate", {"playbackRate": 0})
            page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 1)
            page.emulate_media(reduced_motion="no-preference")
        yield
        for page, session in sessions.items():
            page.emulate_media(reduced_motion="reduce")
            session.send("Animation.setPlaybackRate", {"playbackRate": 1})
            page.clock.resume()

    def record(self, hold_ms: int) -> None:
        """Record until no animation runs, and show the last frame for `hold_ms`."""
        # Until the pages have the table's state, and a heartbeat has restarted their timeouts.
        self._pages[0].wait_for_timeout(3200)
        # The screenshots are slow, and the app would meanwhile make the next roll by itself.
        self._app.process.send_signal(signal.Signals["SIGSTOP"])
        try:
            self._record_frames(hold_ms)
        finally:
            self._app.process.send_signal(signal.Signals["SIGCONT"])

    def _record_frames(self, hold_ms: int) -> None:
        running = 1
        while running:
            left, right = (Image.open(io.BytesIO(page.screenshot())) for page in self._pages)
            frame = Image.new("RGB", (left.width + GAP_PX + right.width, left.height), "white")
            frame.paste(left)
            frame.paste(right, (left.width + GAP_PX, 0))
            running = sum(page.evaluate(STEP_ANIMATIONS, FRAME_MS) for page in self._pages)
            self.frames.append((frame, FRAME_MS if running else hold_ms))
            for page in self._pages:
                page.clock.run_for(self.frames[-1][1])

    def save(self, path: Path) -> None:
        """Write the frames as an animation that repeats."""
        (first, *rest), durations = zip(*self.frames, strict=True)
        first.save(path, save_all=True, append_images=rest, duration=durations, loop=0, quality=60)


def tap(phone: Page, bet: str) -> None:
    """Tap a card, and wait until the table has taken the bet."""
    card = phone.locator(f"#bet-{bet}:not([aria-disabled])")
    card.wait_for()
    card.dispatch_event("click")
    expect(phone.locator(f"#bet-{bet} .my-chip:not(.pending)")).to_be_visible()


def roll(app: App, phones: Mapping[str, Page]) -> State:
    """Tap everyone's gold button, the shooter's last. Return the view after the roll."""
    view = app.call("table")["view"]
    shooter = phones[view["players"][view["shooter"]]["name"]]
    for phone in sorted(phones.values(), key=lambda phone: phone is shooter):
        button = phone.locator(
            "button#primary", has_text=re.compile("^Roll") if phone is shooter else None
        )
        button.wait_for()
        phone.clock.run_for(TAP_GUARD_MS)
        button.dispatch_event("click")
    return app.wait_for_view(lambda after: after["rolls"] > view["rolls"])


def film_match(app: App, screen: Page, phones: Mapping[str, Page]) -> Film | None:
    """Play the match. Record a bet that Anna wins on an opening roll of Ben's, and the podium.

    Return None if Ben's hand, which is the second, has no such roll.
    """
    film, view = Film(app, screen, phones["Anna"]), app.call("table")["view"]
    while not (view["ended"] or view["match"]["is_over"]):
        if view["match"]["is_quick"]:  # The clock makes these rolls.
            view = app.wait_for_view(lambda after: after["rolls"] > view["rolls"])  # noqa: B023
            continue
        shooter = view["players"][view["shooter"]]["name"]
        if shooter == "Carla" and not film.frames:
            return None
        if not view["board"][0]:
            for name, phone in phones.items():
                if not any(one["name"] == name and one["bets"] for one in view["players"]):
                    # Until its dice have landed, a page shows the old bet and takes no new one.
                    expect(phone.locator("[id^=bet-] .my-chip")).to_have_count(0)
                    for _ in range(1 + (name == "Carla")):
                        tap(phone, SIDES[name])
        if film.frames or view["board"][0] or shooter != "Ben":
            view = roll(app, phones)
            continue
        with film.scene():
            film.record(1500)
            del film.frames[:-1]  # They may show the end of an earlier roll.
            tap(phones["Anna"], "field")
            film.record(1800)
            view = roll(app, phones)
            if sum(view["recent_rolls"][-1]["dice"]) in range(5, 9):
                film.frames.clear()
            else:
                film.record(2800)
    for page in (screen, phones["Anna"]):
        page.locator("#results .podium").wait_for()
    with film.scene():
        film.record(3500)
    return film


def record_match() -> Film | None:
    """Start a short match of three phones at one computer, and return `film_match` of it."""
    with (
        tempfile.TemporaryDirectory(prefix="bitcraps-") as directory,
        App(Path(directory)) as app,
        open_page(1280, 720) as screen,
    ):
        rules = UNTIMED_RULES | {"hands": "3"}
        link = app.open_lobby(preset="match", rules=rules)["lobby"]["link"]
        browser = screen.context.browser
        assert browser
        phones = {name: browser.new_page(viewport={"width": 370, "height": 720}) for name in SIDES}
        for page in (screen, *phones.values()):
            page.emulate_media(reduced_motion="reduce", color_scheme="light")
            page.clock.install()
        screen.goto(app.link)
        screen.get_by_role("switch", name="Use this screen").click()
        screen.get_by_text("To play, scan the code").wait_for()
        for name, phone in phones.items():  # One at a time, since the dice pass in seat order.
            phone.goto(link)
            ask_for_seat(phone, name)
            if name == "Anna":
                phone.get_by_text("You’re in").wait_for()
                app.start_game()
            phone.locator("#players .me:not(.watching)").wait_for(state="attached")
        return film_match(app, screen, phones)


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


async def play(directory: Path) -> None:
    """Play the game in `directory`, and leave each node's data under its name in lower case."""
    async with open_game(directory, RULES) as (_, players, processes):
        await players.play_until(has_point=True)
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
    with open_page(1060, 908, scale=1.5) as page:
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
    while (match_film := record_match()) is None:
        print("Anna won no bet on Ben's opening rolls. Playing another match.")
    match_film.save(pictures / "roll.webp")
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as temp_dir:
        trio.run(play, Path(temp_dir))
        capture_commands(pictures, Path(temp_dir))
