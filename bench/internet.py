"""Measure how fast two homes behind NAT routers meet, connect directly and replace a broker.

Run `python -m bench.internet --runs 3` on Linux, with nftables and the servers of
`tests/harness/servers.py`. `tests/harness/homes.py` describes the network. Each figure is the
median of the runs, in seconds of wall-clock time:

- `lobby_s`: from starting `bitcraps join` until it shows the lobby, with the start of Python.
- `direct_s`: from the start of the game until the link between two cone NATs is direct.
- `roll_direct_s`, `roll_relayed_s`: from the shooter's `roll` until both nodes have settled it.
- `roll_killed_s`: the same if the broker in use is killed just before, which closes its sockets.
- `roll_frozen_s`: the same if it is suspended, so that the nodes receive no error.
"""

import argparse
import json
import signal
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from bench import print_interpreter
from bench.measures import medians
from tests.harness.homes import (
    Internet,
    Nat,
    Player,
    emulated_internet,
    place_bets,
    roll,
    wait_for_roll,
)
from tests.harness.internet_tables import (
    Servers,
    host_lobby,
    open_table,
    start_servers,
)
from tests.harness.netem import IN_NAMESPACE_OPTION, enter_namespace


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
