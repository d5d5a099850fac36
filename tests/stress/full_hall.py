"""The scenario `phone-flood` with f cheaters and 5,000 phones, which is too slow to sweep."""

from netsim.scenario import schema as s
from netsim.scenario.resolve import resolve
from netsim.tiers.core.run import CoreTierRun

# The honest players tap no faster than their share allows, and the flood spends all that its
# phones have saved up.
_SCENARIO = """
name = "full-hall"
duration = "50s"
link = {latency = "uniform(1ms,4ms)", stream = true}
table = {rules = ["betting_min_ms=2000", "betting_max_ms=4000"], guests = [0, 0]}
workload = {think = "10s"}
byzantine = [{strategy = "scripted", count = "f"}]
nodes = {count = 4}
expect = {counters = ["flood_actions"]}

[[fault]]
kind = "phone-flood"
at = "0s"
for = "45s"
phones = [4998]
actions = [100000]
tactics = ["store", "hold-dice", "show-some", "silent", "repeat"]
"""


def flood_full_hall(validators: int, seed: int) -> dict[str, int]:
    """Run one flood, and return its longest times in simulated milliseconds, and its actions.

    Raises:
        AssertionError: The run has violated an invariant.
    """
    scenario = s.with_table_size(s.parse_scenario(_SCENARIO), validators)
    run = CoreTierRun(resolve(scenario, seed), seed)
    for until_ms in run.checkpoints(None):
        run.advance(until_ms)
    assert run.flood is not None
    figures = run.flood.checker.worst | {"actions": run.trace.counters["flood_actions"]}
    assert run.violation is None, f"{run.violation.text} {figures}"
    return figures
