"""Apps without a network play over Bluetooth, by clicks in a browser (PROTOCOL 14.4).

Each app has its own network namespace, and its own D-Bus with a fake BlueZ daemon.
"""

import os
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import override

import pytest
import trio
from playwright.sync_api import Browser, Locator, Page, expect

pytest.importorskip("dbus_fast", reason="BlueZ exists only on Linux")

from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir
from tests.harness.hangs import TIMEOUT_MS
from tests.node.processes import UNTIMED_RULES, wait_until
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App, create_player, roll_once
from tests.node.web.conftest import PHONE, ROOT, Visit
from tests.transport.ble.virtual_radio import VirtualRadio, set_adapter, virtual_radio
from transport.ble.gatt import CONNECTIONS_MAX

pytestmark = [
    pytest.mark.extended,
    pytest.mark.namespace,
    pytest.mark.needs("dbus-daemon", "namespaces"),
]


class OfflineApp(App):
    """The app of a computer that has only loopback. `bus` is the address of its system bus."""

    def __init__(self, data_dir: Path, bus: str, **environment: str) -> None:
        self._environment = os.environ | {"DBUS_SYSTEM_BUS_ADDRESS": bus} | environment
        if not data_dir.exists():
            create_player(data_dir, data_dir.name)
        super().__init__(data_dir)

    @override
    def spawn(self, *options: str) -> subprocess.Popen[str]:
        with socket.create_server(("127.0.0.1", 0)) as page:
            script = sys.executable, "-m", "tests.node.web.netns_app", str(page.fileno())
            return subprocess.Popen(
                ["unshare", "-rn", *script, "app", "--port", str(page.getsockname()[1]), *options],
                cwd=ROOT, env=self._environment, pass_fds=[page.fileno()],
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                encoding="utf-8",
            )  # fmt: skip


@contextmanager
def room(root: Path, *names: str) -> Iterator[tuple[VirtualRadio, list[OfflineApp]]]:
    """Yield the apps of players in Bluetooth range of each other."""
    with virtual_radio(len(names)) as radio, ExitStack() as stack:
        apps = (OfflineApp(root / name, bus) for name, bus in zip(names, radio.buses, strict=True))
        yield radio, [stack.enter_context(app) for app in apps]


def switch(page: Page) -> Locator:
    return page.get_by_role("switch", name="Bluetooth")


def turn_on(page: Page) -> None:
    switch(page).click()
    expect(switch(page)).to_be_checked()


def press(page: Page, label: str | re.Pattern[str]) -> None:
    page.get_by_role("button", name=label).click(timeout=TIMEOUT_MS)


def test_three_in_a_line_find_each_other_and_play_and_the_far_one_returns_after_a_restart(
    tmp_path: Path, visit: Visit
) -> None:
    with room(tmp_path, "Anna", "Ben", "Carla") as (radio, (anna, ben, carla)):
        radio.separate(0, 2)
        host, near = visit(anna.link), visit(ben.link)
        press(host, "New table")
        host.get_by_text("More", exact=True).click()
        turn_on(host)
        assert_accessible(host)
        anna.open_lobby(rules=UNTIMED_RULES)
        expect(host.get_by_text("under Found nearby. Phones need Wi-Fi.")).to_be_visible()
        expect(host.get_by_text(f"can carry {CONNECTIONS_MAX} others")).to_be_visible()
        assert not re.search(r"127\.0|router|Copy link", host.locator("body").inner_text())
        assert (host.locator(".qr").count(), anna.call("app")["warnings"]) == (0, [])

        turn_on(near)
        near.get_by_text("Hosted by Anna · Not started yet · Bluetooth").wait_for()
        assert_accessible(near)
        press(near, "Join Friday")
        press(host, "Approve Ben")
        press(near, "Ready")
        assert ben.call("app")["warnings"] == []  # The click has interrupted a scan.
        press(host, "Start now")
        ben.wait_for_view(lambda view: "bluetooth" in view["connections"])

        far = visit(carla.link)
        turn_on(far)
        far.get_by_text("With Ben · Playing now · Bluetooth").wait_for()
        press(far, "Join Friday")
        far.get_by_text("Waiting to be admitted: 0 of 2 approvals.").wait_for()
        for page in host, near:
            press(page, "Approve")
        carla.wait_for_stage("table")
        carla.wait_for_view(lambda view: "through Ben" in view["connections"])
        far.get_by_text("You have not approved 2 computers").wait_for()
        press(far, "Approve")
        press(far, re.compile(r"^Players"))
        for name, path in ("Anna", "Through Ben"), ("Ben", "Bluetooth"):
            expect(
                far.locator(".roster li", has=far.get_by_text(name, exact=True))
            ).to_contain_text(path)
        roll_once({anna: {}, ben: {}, carla: {}})

        warning = far.get_by_text("the adapter is off; turn on Bluetooth")
        trio.run(partial(set_adapter, radio.buses[2], "Powered", value=False))
        warning.wait_for()
        trio.run(partial(set_adapter, radio.buses[2], "Powered", value=True))
        warning.wait_for(state="detached")

        far.close()
        carla.stop()
        carla.start()
        carla.wait_for_stage("table")
        chain = carla.wait_for_view(lambda view: "through Ben" in view["connections"])["chain"]

        for app in anna, ben:
            app.call("operations", {"op": "end_game"})
        for page in host, near, visit(carla.link):
            # The podium lists the computers for as long as one is missing.
            expect(page.locator("#results .agreement")).not_to_contain_text("Computers")
            press(page, "Play again")
        apps = anna, ben, carla
        wait_until(
            lambda: all(
                app.call("table").get("view", {}).get("chain", chain) != chain for app in apps
            )
        )
        roll_once({anna: {}, ben: {}, carla: {}})


def test_app_scans_only_while_the_switch_is_on_and_a_page_is_open(
    tmp_path: Path, visit: Visit
) -> None:
    with room(tmp_path, "Anna", "Ben") as (radio, (anna, ben)):
        anna.call("app/bluetooth", {"on": True})
        anna.open_lobby()
        page = visit(ben.link)
        turn_on(page)
        entry = page.get_by_role("button", name="Join Friday")
        entry.wait_for()
        switch(page).click()
        expect(switch(page)).not_to_be_checked()
        entry.wait_for(state="detached")
        wait_until(lambda: not radio.daemons[1]._scanners)
        assert not load_app_settings(DataDir(ben.data_dir)).bluetooth

        turn_on(page)
        entry.wait_for()
        page.close()
        wait_until(lambda: not ben.call("app")["nearby"])  # Every scan would find the table.
        assert not radio.daemons[1]._scanners


@pytest.fixture
def open_page(browser: Browser) -> Iterator[Callable[[App], Page]]:
    """Like `visit`, for a page that gets an error reply, which Chromium logs as an error."""
    with browser.new_context(viewport=PHONE, reduced_motion="reduce") as context:

        def open_app(app: App) -> Page:
            (page := context.new_page()).goto(app.link)
            return page

        yield open_app


def test_page_says_when_the_adapter_is_off_and_recovers_when_it_is_back(
    tmp_path: Path, open_page: Callable[[App], Page]
) -> None:
    with room(tmp_path, "Anna") as (radio, (anna,)):
        problem = (page := open_page(anna)).locator(".bluetooth [role=alert]")
        power = partial(set_adapter, radio.buses[0], "Powered")
        turn_on(page)
        trio.run(partial(power, value=False))
        expect(problem).to_contain_text("the adapter is off; turn on Bluetooth")
        trio.run(partial(power, value=True))
        expect(problem).to_be_empty()
        expect(switch(page)).to_be_checked()


@pytest.mark.parametrize(
    ("has_extra", "advice"),
    [(True, "install and start bluez"), (False, "see the installation guide")],
)
def test_switch_stays_off_and_says_what_is_missing(
    tmp_path: Path, open_page: Callable[[App], Page], advice: str, *, has_extra: bool
) -> None:
    if not has_extra:
        (tmp_path / "bleak.py").write_text("raise ImportError", encoding="utf-8")
    with OfflineApp(tmp_path / "Anna", "unix:path=/missing", PYTHONPATH=str(tmp_path)) as anna:
        switch(page := open_page(anna)).click()
        expect(page.locator(".bluetooth [role=alert]")).to_contain_text(advice)
        assert "--bluetooth" not in page.locator("body").inner_text()
        expect(switch(page)).not_to_be_checked()
        assert not load_app_settings(DataDir(anna.data_dir)).bluetooth
        anna.open_lobby()
        expect(page.get_by_role("heading", name="Nobody can join yet.")).to_be_visible()


def test_app_whose_adapter_has_gone_says_so_and_plays_over_the_network(
    tmp_path: Path, visit: Visit, start_app: Callable[[str], App], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path=/missing")
    create_player(tmp_path / "Anna", "Anna")
    update_app_settings(DataDir(tmp_path / "Anna"), bluetooth=True)
    with App(tmp_path / "Anna") as anna:
        page, ben = visit(anna.link), start_app("Ben")
        expect(page.locator(".bluetooth [role=alert]")).to_contain_text("Bluetooth is unavailable")
        ben.join_lobby("Ben", anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"])
        expect(page.get_by_text("this game uses only the network")).to_be_visible()
        anna.start_game()
        ben.wait_for_stage("table")
        roll_once({anna: {}, ben: {}})
