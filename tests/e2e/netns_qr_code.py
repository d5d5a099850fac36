"""Child script: a laptop whose default route is Ethernet, and whose Wi-Fi is another subnet.

Run `python -m tests.e2e.netns_qr_code CHECK DIR` in new network and PID namespaces, which become
the laptop. `CHECK` names a function in `CHECKS`.
"""

import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import urlopen

import segno
from playwright.sync_api import Page, expect, sync_playwright

from node.network.invite import parse_invite
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from tests.aimed_clicks import aim_each_click
from tests.english import english
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.hangs import TIMEOUT_MS, TIMEOUT_SECONDS
from tests.harness.homes import ip, new_namespace
from tests.node.network.netns_addresses import as_friend, connect_wifi
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App, create_player
from transport.base import parse_address

ETHERNET, WIFI, IPV6 = "10.1.1.20", "192.168.1.20", "fd00::20"


def start_app(data_dir: Path, listen: str = "0.0.0.0:0") -> App:
    """Start an app that listens on all networks, and has last served phones on port 7777."""
    create_player(data_dir, data_dir.name, listen)
    update_app_settings(DataDir(data_dir), guest_port=7777)
    return App(data_dir)


def switch(page: Page, area: str, name: str, host: str) -> None:
    page.locator(area).get_by_label("The phones\u2019 network").select_option(
        label=f"{name} · {host}"
    )
    expect(page.locator(area)).to_contain_text(f"{host}:7777")


def check_switch(root: Path, wired: int, wireless: int) -> None:
    """Switch networks wherever the code is shown. Friends on both networks join."""
    expect.set_options(timeout=TIMEOUT_MS)
    with ExitStack() as stack:
        anna = stack.enter_context(start_app(root / "Anna"))
        chromium = stack.enter_context(sync_playwright()).chromium
        aim_each_click()
        browser = chromium.launch(executable_path=CHROMIUM, args=CHROMIUM_ARGS)
        page = browser.new_page(viewport={"width": 1280, "height": 720}, reduced_motion="reduce")
        page.set_default_timeout(TIMEOUT_MS)
        wired_link = anna.open_lobby()["lobby"]["link"]
        assert urlsplit(wired_link).hostname == ETHERNET
        page.goto(anna.link)
        switch(page, "#lobby", "Wi-Fi", WIFI)
        assert_accessible(page)
        lobby = anna.call("app")["lobby"]
        scanned = lobby["link"].partition("&")[0]
        assert lobby["qr"] == ["".join(map(str, row)) for row in segno.make_qr(scanned).matrix]
        with as_friend(wireless):
            assert socket.socket().connect_ex((ETHERNET, 7777)), "the networks are separate"
            carl = stack.enter_context(start_app(root / "Carl"))
        enter = f'#!/bin/sh\nexec nsenter -t {wireless} -n {CHROMIUM} "$@"'
        (launcher := root / "phone").write_text(enter)
        launcher.chmod(0o700)
        phone = chromium.launch(executable_path=launcher, args=CHROMIUM_ARGS).new_page()
        phone.set_default_timeout(TIMEOUT_MS)
        phone.goto(scanned)
        phone.locator("#name").fill("Ben")
        phone.get_by_role("button", name="Take a seat").click()
        expect(phone.get_by_role("heading", level=1)).to_have_text("You\u2019re in, Ben.")
        phone.close()
        with as_friend(wired):
            dora = stack.enter_context(start_app(root / "Dora"))
        for pid, app, link in (wireless, carl, wired_link), (wired, dora, lobby["link"]):
            with as_friend(pid):  # Each has the link that was copied for the other network.
                app.call("app/join", {"nickname": app.data_dir.name, "link": link})
                app.wait_for_stage("lobby")
                app.call("app/home", {})
        assert not anna.call("app/home", {})["warnings"]

        assert anna.open_lobby()["lobby"]["address"] == f"{WIFI}:7777"
        anna.start_game()
        page.get_by_role("button", name="Invite").first.click()
        switch(page, "#sheet", "Ethernet", ETHERNET)
        expect(page.locator("#invite")).to_contain_text(f"http://{ETHERNET}:7777/")
        anna.call("app/home", {})
        anna.open_lobby()
        anna.call("app/use-as-table", {"on": True})
        anna.start_game()
        switch(page, "#join-code", "Wi-Fi", WIFI)
        assert WIFI in str(page.locator("#join-code img").get_attribute("src"))
        assert anna.call("table")["warnings"] == []
        assert "no phones on 'lo'" in anna.call("guests/network", {"interface": "lo"})["error"]
        ip("link set wlan0 down")
        expect(page.locator("#join-code")).to_contain_text(f"{ETHERNET}:7777")
        expect(page.locator("#join-code select")).to_have_count(0)


def assert_leads_to(app: App, nickname: str) -> int:
    """Open a lobby, check that its address leads to it, and return the port."""
    address = app.open_lobby(nickname)["lobby"]["address"]
    with urlopen(f"http://{address}/api/v1/app", timeout=TIMEOUT_SECONDS) as response:
        assert f'"host":"{nickname}"' in response.read().decode()
    return parse_address(address).port


def check_ports(root: Path, _wired: int, _wireless: int) -> None:
    """Let programs hold the saved ports in each way, and open a lobby. Then run `doctor`."""
    with start_app(root / "Anna") as anna:
        for host in "0.0.0.0", ETHERNET, WIFI, "127.0.0.1", "::", IPV6, "::1":
            update_app_settings(DataDir(anna.data_dir), guest_port=7777, table_port=9000)
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            with (
                socket.create_server((host, 7777), family=family),
                socket.create_server((host, 9000), family=family),
            ):
                assert assert_leads_to(anna, "Anna") == 7778, host
            state = anna.wait_for(lambda state: english(state["warnings"]))
            assert "Port 7777 is in use" in english(state["warnings"])[0]
            invite = parse_invite(state["lobby"]["link"])
            assert parse_address(invite.addresses[0]).port != 9000, host
            anna.call("app/home", {})
        update_app_settings(DataDir(anna.data_dir), guest_port=7777)
        assert assert_leads_to(anna, "Anna") == 7777
        with start_app(root / "Ben", "0.0.0.0:7778") as ben:  # The next port is his table's.
            assert assert_leads_to(ben, "Ben") == 7779
        anna.call("guests/network", {"interface": "wlan0"})
        doctor = [sys.executable, "-m", "node", "doctor", "--data", str(anna.data_dir)]
        report = subprocess.run(doctor, check=False, capture_output=True, text=True).stdout
        assert f"leads to {WIFI} on wlan0" in report, report


CHECKS = {"switch": check_switch, "ports": check_ports}

if __name__ == "__main__":
    with new_namespace() as wired_pid, new_namespace() as wireless_pid:
        connect_wifi(wireless_pid, "192.168.1.9/24")
        ip(
            f"addr add {WIFI}/24 dev wlan0", f"addr add {IPV6}/64 dev wlan0",
            f"link add name eth0 up type veth peer name eth0 netns {wired_pid}",
            f"addr add {ETHERNET}/24 dev eth0", "route add default via 10.1.1.1",
        )  # fmt: skip
        ip("link set lo up", "link set eth0 up", "addr add 10.1.1.9/24 dev eth0", pid=wired_pid)
        CHECKS[sys.argv[1]](Path(sys.argv[2]), wired_pid, wireless_pid)
