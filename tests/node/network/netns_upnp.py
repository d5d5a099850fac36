"""Child script: games on a LAN with a UPnP router, and a counter of the packets that leave the LAN.

Run `python -m tests.node.network.netns_upnp CHECK DIR` in new network and PID namespaces.
The players share one computer. A failed assertion exits with an error.
"""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import trio

from node.network import upnp
from node.network.mdns import GROUP
from node.storage.internet import NO_PUBLIC_SERVERS_VARIABLE
from tests.harness.homes import Player, ip, run_in_namespace, wait_for
from tests.node.network.upnp_router import FakeUpnpRouter, running_router
from tests.node.processes import UNTIMED_RULES, command
from tests.node.web.apps import App, create_player, roll_once

LAN_IP = "192.168.1.20"
COUNT_PACKETS = f"""
table ip watch {{
  chain out {{
    type filter hook output priority filter;
    udp dport {{ 53, {upnp.SSDP_ADDRESS.port} }} counter accept;
    ip daddr {{ 127.0.0.1, {LAN_IP}, {GROUP} }} accept; meta l4proto {{ tcp, udp }} counter;
  }}
}}
"""
"""Counts name lookups, searches for a router, and all traffic to other computers except mDNS."""


def count_packets() -> int:
    rules = subprocess.check_output(["nft", "list", "ruleset"], text=True)
    return sum(map(int, re.findall(r"counter packets (\d+)", rules)))


def start_app(data_dir: Path) -> App:
    """Start an app that listens on the LAN, as it does by default."""
    create_player(data_dir, data_dir.name, "0.0.0.0:0")
    return App(data_dir)


def check_wifi(root: Path, router: FakeUpnpRouter) -> None:
    """Host and join in the app and in the terminal, restart, and move to the next table."""
    carl = Player(root / "Carl", ())
    with start_app(root / "Anna") as anna:
        link = anna.open_lobby(rules=UNTIMED_RULES)["lobby"]["link"]
        carl.start("join", link)
        anna.wait_for(lambda state: len(state["lobby"]["players"]) == 2)
        anna.wait_for(lambda state: not state["lobby"]["agreement"]["waiting_for"])
        anna.start_game()
        first = anna.wait_for_view(lambda view: not view["offline"])["chain"]
        anna.kill()
        anna.start()
        anna.wait_for_stage("table")
        anna.wait_for_view(lambda view: not view["offline"])
        anna.call("operations", {"op": "end_game"})
        carl.play("end game")
        anna.wait_for_view(lambda view: view["ended"] and len(view["next_game"]["computers"]) == 2)
        assert "error" not in (reply := anna.call("next-game", {})), reply
        carl.wait_for_view(lambda view: bool(view.next_game.offer))
        carl.run("play", "-c", "continue")
        anna.wait_for_view(lambda view: view["chain"] != first)
        carl.kill()
        assert "forward" not in carl.logs().split("node.log")[0]
    carl.start("host", "--name", "saturday", "--seats", "2")
    assert "forward" not in carl.wait_for_output(r"(?s).*seats taken")
    assert (count_packets(), router.mappings) == (0, [])


def check_internet(root: Path, router: FakeUpnpRouter) -> None:
    """The same counter sees a game with internet play. Its relays are out of reach.

    The table closes by a click, by a hang-up, and by closing the terminal of a node at its prompt,
    after which a shell would send further hang-ups.
    """
    assert sys.platform == "linux"
    with start_app(root / "Anna") as anna:
        anna.open_lobby(internet=True, rules=UNTIMED_RULES)
        anna.start_game()
        wait_for(lambda: len(router.mappings) == 2, "the port mappings")
        assert count_packets()
        assert not router.deleted
        chain = anna.call("table")["chain"]
        roll_once({anna: {}})  # A game without a roll would be deleted at Home.
        anna.call("app/home", {})
        assert router.deleted == [mapping[:2] for mapping in router.mappings]
        anna.call("app/resume", {"id": chain})
        wait_for(lambda: len(router.mappings) == 4, "the port mappings")
        anna.process.send_signal(signal.Signals["SIGHUP"])
        assert anna.process.wait() == 0
    window, terminal = os.openpty()  # type: ignore[attr-defined, unused-ignore]
    node = subprocess.Popen(
        ["setsid", "--ctty", *command("play", "--data", anna.data_dir)],
        stdin=terminal, stdout=terminal, stderr=terminal, env=os.environ | {"TERM": "xterm"},
    )  # fmt: skip
    wait_for(lambda: len(router.mappings) == 6, "the port mappings")
    os.close(window)
    while node.poll() is None:
        node.send_signal(signal.Signals["SIGHUP"])
        with suppress(subprocess.TimeoutExpired):
            node.wait(0.001)
    expected = [mapping[:2] for mapping in router.mappings]
    assert router.deleted == expected, (router.deleted, expected, node.returncode)


async def main(check: str, root: Path) -> None:
    async with running_router(router := FakeUpnpRouter("8.8.4.4"), LAN_IP):
        run_check = {"wifi": check_wifi, "internet": check_internet}[check]
        await trio.to_thread.run_sync(run_check, root, router)


if __name__ == "__main__":
    ip(
        "link set lo up", "link add name near type veth peer name far",
        f"addr add {LAN_IP}/24 dev near", "link set near up", "link set far up",
        "route add default dev near",
    )  # fmt: skip
    run_in_namespace(0, "nft -f -", COUNT_PACKETS)
    for variable in upnp.DISABLE_VARIABLE, NO_PUBLIC_SERVERS_VARIABLE:
        os.environ.pop(variable, None)  # No packet can leave this namespace.
    trio.run(main, sys.argv[1], Path(sys.argv[2]))
