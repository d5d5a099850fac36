"""Child script: short games in Firefox and WebKit.

Run `python -m tests.e2e.netns_engines GAME DIR` in new network and PID namespaces. `GAME` is a key
of `GAMES`.
"""

import os
import sys
from pathlib import Path

from tests.e2e.engines import Tab, firefox, webkit
from tests.harness.homes import ip
from tests.harness.servers import Authority
from tests.node.processes import UNTIMED_RULES, wait_until
from tests.node.web.apps import App, running_app
from tests.node.web.conftest import ROLLED_BY_ANNA
from tests.node.web.phones import FRAME_IS_LOADED_JS
from tests.node.web.sites import serving_site
from tests.servers import private_relay

LAPTOP, PHONE = (1280, 720), (390, 664)
WIFI_ADDRESS = "192.168.77.10"
"""A page from here is an insecure context, as on a real phone. One from loopback is not."""
REACH_FALLBACK_JS = """(address) => {
  const { WebSocket } = document.querySelector("iframe").contentWindow;
  const socket = new WebSocket(`ws://${address}/api/v1/live`);
  socket.onopen = () => socket.send('{"type": "hello"}');
  socket.onmessage = ({ data }) => (window.isReached ||= data.includes('"host":"Carl"'));
  return true;
}"""
"""Opens a socket to Carl's computer, which only the policy of the failover frame allows."""


def ask_for_seat(guest: Tab, link: str) -> None:
    guest.resize(*PHONE)
    guest.goto(link)
    guest.click("#screen input")
    guest.write("Ben")
    guest.click("button", "Take a seat")
    guest.wait_for("h1", "You’re in, Ben.")


def roll(anna: App, **tabs: Tab) -> None:
    """Bet 5 on Pass for each named player, and roll. Each tab must show the node's dice."""
    for tab in tabs.values():
        tab.click("button", "Bet 5 on Pass")
    view = anna.wait_for_view(lambda view: view["layout"] == 5 * len(tabs))
    tabs[view["players"][view["shooter"]]["name"]].click("button", "Roll the dice")
    (settled,) = anna.wait_for_view(lambda view: view["rolls"])["recent_rolls"]
    for tab in tabs.values():
        tab.wait_for("#history li", str(sum(settled["dice"])))


def play_on_wifi(root: Path, owner: Tab, guest: Tab) -> None:
    """Anna hosts in one tab, and Ben is her guest in the other. Carl is the second validator."""
    with running_app(root / "Anna") as anna, running_app(root / "Carl") as carl:
        link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
        owner.resize(*LAPTOP)
        owner.goto(anna.link)
        ask_for_seat(guest, link)
        assert guest.evaluate("[location.hostname, isSecureContext]") == [WIFI_ADDRESS, False]
        carl.join_lobby("Carl", link)
        anna.wait_for(lambda state: not state["lobby"]["agreement"]["waiting_for"])
        owner.click("button", "Start now")
        roll(anna, Anna=owner, Ben=guest)
        for tab in owner, guest:
            tab.wait_for("#history li.verified")
        wait_until(lambda: guest.evaluate(f"({FRAME_IS_LOADED_JS})()"))
        fallback = dict(anna.call("table")["view"]["guest_servers"])["Carl"]
        guest.evaluate(f"({REACH_FALLBACK_JS})('{fallback}')")
        wait_until(lambda: guest.evaluate("window.isReached"))
        owner.click("#open-players")
        owner.click("#sheet button", "End game")
        owner.click("#confirm button", "End game")
        carl.wait_for_view(lambda view: view["motions"])
        (result,) = carl.call("operations", {"op": "end_game"})
        assert not result["refused"], result
        for tab in owner, guest:
            tab.wait_for("#screen *", "Ledger and charts")


def play_in_both_roles(root: Path) -> None:
    with firefox() as first, webkit() as second:
        play_on_wifi(root / "firefox-hosts", first, second)
        play_on_wifi(root / "webkit-hosts", second, first)


def play_through_private_relay(root: Path) -> None:
    authority = Authority(root / "authority")
    os.environ["SSL_CERT_FILE"] = str(authority.file)
    with (
        private_relay(authority, "sesame") as relay,
        serving_site(authority, root / "www") as site,
        running_app(root / "Anna", "--relay", relay.url, "--site", site) as anna,
        firefox() as guest,
    ):
        ask_for_seat(guest, anna.open_lobby(internet=True, rules=UNTIMED_RULES)["lobby"]["link"])
        anna.start_game()
        roll(anna, Ben=guest)
        guest.wait_for(f"#history li[title='{ROLLED_BY_ANNA}']:not(.verified)")


GAMES = {"wifi": play_in_both_roles, "relay": play_through_private_relay}

if __name__ == "__main__":
    ip(
        "link set lo up",
        "link add wlan0 type veth peer name peer0",
        f"addr add {WIFI_ADDRESS}/24 dev wlan0",
        "link set wlan0 up",
        "link set peer0 up",
    )
    GAMES[sys.argv[1]](Path(sys.argv[2]))
