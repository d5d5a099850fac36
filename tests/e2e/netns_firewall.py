"""Child script: Carla cannot get through Anna's firewall, until Anna switches to internet play.

Run `python -m tests.e2e.netns_firewall DIR` in a new network namespace, which becomes the Wi-Fi's
router, and also holds the relay and the browser. Each app has a namespace of its own.
"""

import json
import os
import re
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import override

import msgspec
from playwright.sync_api import Browser, Page, expect, sync_playwright

from node.network.invite import format_invite, parse_invite
from node.storage.config import DataDir, write_config
from tests.aimed_clicks import aim_each_click
from tests.harness.chromium import CHROMIUM, CHROMIUM_ARGS
from tests.harness.hangs import TIMEOUT_MS
from tests.harness.homes import ip, new_namespace, run_in_namespace
from tests.harness.servers import Authority, Server, running_mosquitto
from tests.node.processes import UNTIMED_RULES, command
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App, roll_once

HOSTS = {"Anna": "192.168.1.20", "Ben": "192.168.1.21", "Carla": "192.168.1.22"}
ROUTER, RELAY = "192.168.1.1", "11.0.0.1"


class Laptop(App):
    """An app on the Wi-Fi. It knows a relay, and does not use it unless it is asked to."""

    def __init__(self, data_dir: Path, pid: int, relay: Server) -> None:
        self._pid, name = pid, data_dir.name
        self.prefix = ("nsenter", "-t", str(pid), "-n")
        ip(f"link add name {name} master wifi up type veth peer name wlan0 netns {pid}")
        ip(
            f"addr add {HOSTS[name]}/24 dev wlan0", "link set wlan0 up",
            f"route add default via {ROUTER}", pid=pid,
        )  # fmt: skip
        write_config(DataDir(data_dir), name)
        with DataDir(data_dir).config.open("a", encoding="utf-8") as config:
            config.write(f'relays = ["{relay.url}"]\n')
        super().__init__(data_dir)

    @override
    def spawn(self, *options: str) -> subprocess.Popen[str]:
        with socket.create_server(("127.0.0.1", 0)) as page:
            script = sys.executable, "-m", "tests.node.web.netns_app", str(page.fileno())
            return subprocess.Popen(
                [*self.prefix, *script, "app", "--port", str(page.getsockname()[1]), *options],
                pass_fds=[page.fileno()], stdin=subprocess.DEVNULL, stderr=subprocess.PIPE,
                stdout=subprocess.PIPE, encoding="utf-8",
            )  # fmt: skip

    def set_firewall(self, rules: str) -> None:
        """Replace the nftables rules for incoming packets."""
        chain = f"chain in {{ type filter hook input priority filter; {rules}; }}"
        run_in_namespace(self._pid, "nft -f -", f"flush ruleset\ntable inet wall {{ {chain}; }}")

    def open_page(self, browser: Browser) -> Page:
        page = browser.new_page(viewport={"width": 1280, "height": 800})
        page.set_default_timeout(TIMEOUT_MS)
        page.goto(self.link)
        return page


def paste(page: Page, link: str) -> None:
    page.get_by_label("Invite link").fill(link)
    page.locator("form.paste").get_by_role("button", name="Join").click()


def check_joiner_messages(anna: Laptop, page: Page, link: str) -> None:
    """Carla's page tells dropped packets, a refusal and another subnet apart."""
    body = page.locator("body")
    anna.set_firewall(f"ip saddr {HOSTS['Carla']} drop")
    paste(page, link)
    expect(body).to_contain_text(re.compile("address range.*a firewall.*guest Wi-Fi"))
    anna.set_firewall(f"ip saddr {HOSTS['Carla']} reject")
    paste(page, link)
    expect(body).to_contain_text(re.compile("refused the connection.*a firewall"))
    elsewhere = msgspec.structs.replace(parse_invite(link), addresses=("10.1.2.3:7700",))
    paste(page, format_invite(elsewhere))
    expect(body).to_contain_text("10.1.2.3:7700, which is outside your network")


def check_findings(anna: Laptop, page: Page, link: str) -> None:
    """Behind a firewall that drops everything, the sheet says what the command says."""
    anna.set_firewall('iifname "lo" accept; ct state established,related accept; drop')
    page.get_by_role("button", name="Nobody can connect?").click()
    sheet, port = page.locator("#sheet"), parse_invite(link).addresses[0].rpartition(":")[2]
    expect(sheet).to_contain_text(f"allow port {port} (TCP and UDP) for computers, and port 7777")
    expect(sheet).to_contain_text("Internet play uses 11.0.0.1")
    assert_accessible(page)
    argv = [*anna.prefix, *command("doctor", "--json", "--data", anna.data_dir)]
    output = subprocess.run(argv, check=True, capture_output=True, text=True).stdout
    assert "can reach" not in output.replace("everyone can reach", ""), output
    checks = {check["name"]: check for check in map(json.loads, output.splitlines())}
    assert (checks["firewall"]["works"], checks["discovery"]["works"]) == (None, False), checks
    for name in ("network", "guests", "discovery", "firewall"):
        for text in (checks[name]["message"], checks[name]["advice"]):
            expect(sheet).to_contain_text(text, ignore_case=True)


def play(anna: Laptop, ben: Laptop, carla: Laptop, relay: Server, browser: Browser) -> None:
    link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
    ben.join_lobby("Ben", link)
    annas, carlas = anna.open_page(browser), carla.open_page(browser)
    check_joiner_messages(anna, carlas, link)
    check_findings(anna, annas, link)
    assert "New client" not in relay.log.read_text(), "a Wi-Fi game has contacted the relay"
    assert "not hosting" in ben.call("app/internet", {})["error"]

    for laptop in (anna, ben):  # Not even hole punching gets through this.
        laptop.set_firewall(f"ip saddr {HOSTS['Carla']} drop")
    annas.get_by_role("button", name="Switch to internet play").click()
    expect(annas.locator("#sheet")).to_contain_text("delivered a test message")
    paste(carlas, annas.locator("#new-link").text_content() or "")
    carlas.get_by_role("button", name="Ready").click()
    annas.keyboard.press("Escape")
    expect(annas.locator(".arrivals b")).to_contain_text(["Anna", "Ben", "Carla"])
    browser.close()
    ben.wait_for(lambda state: "Carla" in state["lobby"]["agreement"]["computers"])
    assert not ben.call("app/ready", {})
    anna.start_game()
    for laptop in (ben, carla):
        laptop.wait_for_stage("table")
    roll_once({anna: {}, ben: {}, carla: {}})


def main(root: Path) -> None:
    ip(
        "link set lo up", "link add name wifi up type bridge", f"addr add {ROUTER}/24 dev wifi",
        f"addr add {RELAY} dev lo",
    )  # fmt: skip
    authority = Authority(root / "authority")
    os.environ["SSL_CERT_FILE"] = str(authority.file)
    expect.set_options(timeout=TIMEOUT_MS)
    with ExitStack() as stack:
        enter = stack.enter_context
        relay = enter(running_mosquitto(authority, RELAY))
        anna, ben, carla = (enter(Laptop(root / n, enter(new_namespace()), relay)) for n in HOSTS)
        aim_each_click()
        browser = enter(sync_playwright()).chromium.launch(
            executable_path=CHROMIUM, args=(*CHROMIUM_ARGS, "--no-proxy-server")
        )
        play(anna, ben, carla, relay, browser)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
