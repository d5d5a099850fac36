"""Measure how many one-way network delays a player waits for a bet and for the dice.

Run `python -m bench.latency`.

Complete nodes run in the simulator, where computing and disk writes take no time. A message takes
100 ms from one node to another, directly over UDP or through a relay halfway between them. One
player bets and rolls at a human pace, while the leader changes with every block.

- Bet-to-final ends when the player's node reports that the bet is final.
- Tap-to-dice starts with the `roll` operation, and ends when every node's view has the dice.
- Tap-to-payout ends when every node has settled the roll.
"""

import argparse
import json
from typing import Any

from bench import print_interpreter
from bench.targets import Target, exit_if_missed
from tests.harness.latency import DELAY_MS, LINKS, measure

DICE_DELAYS_MAX = 5
"""The one-way delays from the shooter's tap until the last node shows the dice, on direct links."""


def main() -> None:
    """Run the benchmark and print one JSON object."""
    parser = argparse.ArgumentParser(prog="python -m bench.latency", description=__doc__)
    parser.add_argument("--nodes", type=int, nargs="+", default=[2, 4, 7])
    parser.add_argument("--links", nargs="+", choices=LINKS, default=[*LINKS])
    parser.add_argument("--rolls", type=int, default=10)
    options = parser.parse_args()
    tables: list[dict[str, Any]] = [
        {"nodes": nodes, "links": links, **measure(nodes, links, options.rolls)}
        for links in options.links
        for nodes in options.nodes
    ]
    print(json.dumps({"one_way_delay_ms": DELAY_MS, "tables": tables}))
    delays = [table["tap_to_dice"]["max"] for table in tables if table["links"] == "direct"]
    exit_if_missed(Target("tap_to_dice", round(max(delays, default=0), 1), DICE_DELAYS_MAX))


if __name__ == "__main__":
    print_interpreter()
    main()
