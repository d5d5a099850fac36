"""Simulate a `phone-flood` by f cheaters with 5,000 phones, which is too slow to sweep.

It prints the longest tap, delay of a roll and step, in simulated time. The exit code is 1 if one
exceeds its limit, if an honest node closes its link to another, or if any other invariant fails.
"""

import argparse
import json
import sys

from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.core.run import CoreTierRun

# The honest players tap no faster than their share allows, and the flood spends all that its
# phones have saved up.
_SCENARIO = """
name = "full-hall"
duration = "21s"
link = {latency = "uniform(1ms,4ms)", stream = true}
table = {rules = ["betting_min_ms=2000", "betting_max_ms=4000"], guests = [0, 0]}
workload = {think = "5s"}
byzantine = [{strategy = "scripted", count = "f"}]
nodes = {count = 4}

[[fault]]
kind = "phone-flood"
at = "0s"
for = "20s"
phones = [4998]
actions = [40000]
aimed = true
tactics = ["store", "hold-dice", "show-some", "silent"]
"""


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.full_hall", description=__doc__)
    parser.add_argument("--validators", type=int, default=4, help="f of them cheat")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    scenario = s.with_table_size(parse_scenario(_SCENARIO), arguments.validators)
    run = CoreTierRun(resolve(scenario, arguments.seed), arguments.seed)
    for until_ms in run.checkpoints(None):
        run.advance(until_ms)
    assert run.flood is not None, "the scenario has a flood"
    actions = run.trace.counters.get("flood_actions", 0)
    print(json.dumps(run.flood.checker.worst | {"actions": actions}))
    if run.violation is not None:
        sys.exit(run.violation.text)


if __name__ == "__main__":
    main()
