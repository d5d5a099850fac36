"""Measure how fast two homes behind NAT routers meet, connect directly and replace a broker.

Run `python -m bench.internet --runs 3` on Linux, with nftables and the servers of
`bench/servers.py`. `bench/homes.py` describes the network. Each figure is the median of the runs,
in seconds of wall-clock time:

- `lobby_s`: from starting `bitcraps join` until it shows the lobby, with the start of Python.
- `direct_s`: from the start of the game until the link between two cone NATs is direct.
- `roll_direct_s`, `roll_relayed_s`: from the shooter's `roll` until both nodes have settled it.
- `roll_killed_s`: the same if the broker in use is killed just before, which closes its sockets.
- `roll_frozen_s`: the same if it is suspended, so that the nodes receive no error.
"""

import argparse
import json
import os
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench import print_interpreter
from bench.homes import (
    SERVER_IPS,
    Internet,
    Nat,
    Player,
    emulated_internet,
    place_bets,
    roll,
    wait_for_roll,
)
from bench.measures import medians
from bench.netem import IN_NAMESPACE_OPTION, enter_namespace
from bench.servers import Authority, Server, running_coturn, running_mosquitto, running_nats

TABLE_NAME = "friday night"
INVITE_PATTERN = r"bitcraps\d+:\S+(?=\s)"
MANUAL_ROLL_RULES = ("--rule", "betting_min_ms=1", "--rule", "betting_max_ms=600000")
"""Options of `host` for a table that rolls when, and only when, its shooter says so."""


@dataclass(frozen=True, slots=True)
class Servers:
    """The servers on the public network, and the options of `host` that name them."""

    authority: Authority
    brokers: tuple[Server, ...]
    options: tuple[str, ...]


def start_servers(internet: Internet) -> Servers:
    """Start mosquitto, nats-server and coturn, and have new processes trust their certificates."""
    authority, enter = Authority(internet.root / "authority"), internet.stack.enter_context
    os.environ["SSL_CERT_FILE"] = str(authority.file)
    brokers = (
        enter(running_mosquitto(authority, SERVER_IPS[0])),
        enter(running_nats(authority, SERVER_IPS[1])),
    )
    options = [f"--relay={broker.url}" for broker in brokers]
    options += [f"--stun={enter(running_coturn(host)).url}" for host in SERVER_IPS]
    return Servers(authority, brokers, ("--internet", *options))


def host_lobby(host: Player, seats: int, *options: str) -> str:
    """Open a lobby whose game starts when `seats` players are in it, and return the invite."""
    host.start("host", "--name", TABLE_NAME, "--seats", str(seats), *MANUAL_ROLL_RULES, *options)
    return host.wait_for_output(INVITE_PATTERN)


def open_table(players: Sequence[Player], *options: str) -> str:
    """Have the first player host a game with `options` and the others join. Return the invite."""
    invite = host_lobby(players[0], len(players), *options)
    for player in players[1:]:
        player.start("join", invite)
    for player in players:
        player.wait_for_output("at the table")
    return invite


def seconds_for(action: Callable[[], object]) -> float:
    """Return how long `action` takes."""
    started_at = time.monotonic()
    action()
    return round(time.monotonic() - started_at, 2)


def roll_seconds(players: Sequence[Player], fault: Callable[[], None] = lambda: None) -> float:
    """Place bets, cause `fault`, and return the time of the next roll."""
    shooter, number = place_bets(players)
    fault()
    started_at = time.monotonic()
    shooter.play("roll")
    wait_for_roll(players, number)
    return round(time.monotonic() - started_at, 2)


def measure(internet: Internet, servers: Servers, run: int) -> dict[str, float]:
    """Play at one table with a direct link and at two through a relay."""
    results = {}

    def two_homes(table: str, nat: Nat) -> list[Player]:
        return [internet.add_player(f"{name}-{table}{run}", nat) for name in ("anna", "ben")]

    players = anna, ben = two_homes("direct", "cone")
    ben.start("join", host_lobby(anna, 3, *servers.options))
    results["lobby_s"] = seconds_for(lambda: ben.wait_for_output("2 of 3 seats taken"))
    anna.run("play", "-c", "start")
    ben.wait_for_output("at the table")
    results["direct_s"] = seconds_for(lambda: ben.wait_for_link(anna, "punched"))
    anna.wait_for_link(ben, "punched")
    roll(players)
    results["roll_direct_s"] = roll_seconds(players)
    broker = servers.brokers[0].process
    for name, fault in (
        ("frozen", signal.Signals["SIGSTOP"]),
        ("killed", signal.Signals["SIGKILL"]),
    ):
        for player in players:
            player.kill()
        broker.send_signal(signal.Signals["SIGCONT"])
        open_table(players := two_homes(name, "symmetric"), *servers.options)
        roll(players)
        results["roll_relayed_s"] = roll_seconds(players)
        results[f"roll_{name}_s"] = roll_seconds(players, partial(broker.send_signal, fault))
    for player in players:
        player.kill()
    return results


def main() -> None:
    """Run the benchmark and print one JSON object."""
    parser = argparse.ArgumentParser(prog="python -m bench.internet", description=__doc__)
    parser.add_argument("--runs", type=int, choices=range(1, 21), default=3, metavar="N")
    parser.add_argument(IN_NAMESPACE_OPTION, action="store_true", help=argparse.SUPPRESS)
    runs = parser.parse_args().runs
    enter_namespace("bench.internet")
    with (
        tempfile.TemporaryDirectory(prefix="bitcraps-") as directory,
        emulated_internet(Path(directory)) as internet,
    ):
        results = [measure(internet, start_servers(internet), run) for run in range(runs)]
    print(json.dumps(medians(results)))


if __name__ == "__main__":
    print_interpreter()
    main()
