"""Measure what a crowd of phones costs at one table of real node processes. Needs Linux.

The phones take a user's whole path: they download the page, wait in the app's lobby, play its match
with the real timers, and fetch the podium. They receive the page's proofs, but do not verify them.
Everything runs in a network namespace of its own. Each phase prints one JSON object. CPU time and
memory are those of the node that uses the most.
"""

import argparse
import gc
import json
import math
import platform
import sys
import tempfile
from itertools import chain
from pathlib import Path

import trio

from bench import crowd_cluster, crowd_match, crowd_rolls
from bench.crowd_nodes import add_lan, report, run_in_namespace
from bench.targets import exit_if_missed
from node.game.params import GUESTS_MAX

BARE_SCANS_PER_SECOND = 5_000 / 60
BARE_ROLLS = 3


def _add_path_options(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    add = parser.add_argument_group("only without --bare and --balancer").add_argument
    return [
        add("--nginx", action="store_true", help="phones use the guide's nginx, without TLS"),
        add("--chromium", action="store_true", help="a real browser joins, and checks its dice"),
        add("--third-of-core", action="store_true", help="the host runs for a third of the time"),
        add("--party", action="store_true", help="the host opens a hall only when the lobby asks"),
    ]


def _add_bare_options(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    add = parser.add_argument_group("only with --bare").add_argument
    return [
        add("--peer", choices=["colyseus"], help="also measure this game server; needs npm"),
        add("--spread", action="store_true", help="phones scan the codes of all computers"),
        add("--hostile", type=int, default=0, help="more phones that never read, and keep asking"),
        add("--suspend", type=float, metavar="SECONDS", help="then suspend the host"),
        add("--kill", action="store_true", help="then kill the host"),
        add("--finish", action="store_true", help="then restart, add a computer, end, play again"),
    ]


def _add_balancer_options(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    add = parser.add_argument_group("only with --balancer").add_argument
    faults = [*crowd_cluster.FAULTS]
    return [add("--faults", nargs="*", choices=faults, default=faults, help="default: all")]


def parse_options() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.crowd", description=__doc__)
    add = parser.add_argument
    add("--guests", type=int, default=16, help="phones that play")
    add("--computers", type=int, choices=range(1, 8), default=1)
    add("--scan-seconds", type=float, help="time within which all phones scan the code")
    add("--rolls", type=int, help="end the game after so many rolls; with 0, once all have a seat")
    add_mode = parser.add_mutually_exclusive_group().add_argument
    add_mode(
        "--bare", action="store_true", help="no page, lobby or timers, and three taps for each roll"
    )
    add_mode(
        "--balancer", choices=["haproxy"],
        help="the taps of --bare at unattended servers behind one name, which then fail in turn",
    )  # fmt: skip
    seconds = add("--seconds", type=float, default=20, help="time for the three taps of a roll")
    add("--one-address", action="store_true", help="all phones share one IP address")
    add("--dir", type=Path, help="keep the nodes' data and logs in this new directory")
    add("--inside", type=json.loads, help=argparse.SUPPRESS)  # It holds the peer's results.
    allowed = {
        "a match": _add_path_options(parser),
        "--bare": [seconds, *_add_bare_options(parser)],
        "--balancer": [seconds, *_add_balancer_options(parser)],
    }
    options = parser.parse_args()
    mode = "--bare" if options.bare else "--balancer" if options.balancer else "a match"
    for action in chain(*allowed.values()):
        if action not in allowed[mode] and getattr(options, action.dest) != action.default:
            parser.error(f"{action.option_strings[0]} does not apply to {mode}")
    is_match = mode == "a match"
    if options.scan_seconds is None:
        rate = BARE_SCANS_PER_SECOND if options.bare else crowd_match.SCANS_PER_SECOND
        options.scan_seconds = options.guests / rate
    if options.rolls is None:
        options.rolls = math.inf if is_match else BARE_ROLLS
    if options.rolls < (fewest := 0 if is_match else 1):
        parser.error(f"--rolls must be at least {fewest}")
    if not 1 <= options.guests <= GUESTS_MAX - options.hostile:
        parser.error(f"choose 1 to {GUESTS_MAX} phones, with the hostile ones")
    if options.kill and options.computers < 4:
        parser.error("--kill needs at least 4 computers, or the table loses its quorum")
    if options.balancer and options.computers != crowd_cluster.NODES:
        parser.error(f"--balancer needs --computers {crowd_cluster.NODES}, as the guide's file has")
    return options


def main() -> None:
    """Run the benchmark from the command line."""
    options = parse_options()
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as directory:
        if options.inside is not None:
            add_lan()
            gc.set_threshold(1_000_000)  # A collection would stop all phones at once.
            root = options.dir or Path(directory)
            measure = crowd_cluster.measure if options.balancer else crowd_match.measure
            exit_if_missed(
                *trio.run(crowd_rolls.measure if options.bare else measure, root, options)
            )
            return
        python = f"{platform.python_implementation()} {platform.python_version()}"
        report("setup", python=python, guests=options.guests, computers=options.computers)
        peer = crowd_rolls.measure_colyseus(Path(directory), options) if options.peer else {}
    sys.exit(run_in_namespace("bench.crowd", *sys.argv[1:], "--inside", json.dumps(peer)))


if __name__ == "__main__":
    main()
