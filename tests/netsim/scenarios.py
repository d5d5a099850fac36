"""Short scenarios, and the pieces from which tests build their own."""

from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario

LIVENESS_FAILURE_SCENARIO = (
    'name = "stuck"\nduration = "4s"\n[nodes]\ncount = 4\n[liveness]\nwithin = "4s"\nrolls = 999\n'
    '[[byzantine]]\nstrategy = "silent"\nnodes = [0]\n'
    '[[fault]]\nkind = "partition"\nat = "2s"\n'
)
"""A scenario that violates liveness, because no table completes 999 rolls in 4 s."""
QUICK_SCENARIO = """
name = "quick"
duration = "6s"
[nodes]
count = 4
"""
SHORT_SCENARIO = (
    QUICK_SCENARIO.replace('"6s"', '"2s"')
    + "[expect]\nbets = 0\nrolls = 0\n[liveness]\nrolls = 0\n"
)
IDLE = '[workload]\nkind = "idle"\n[liveness]\nrolls = 0\n'
NODE_1 = "nodes = [1]\n"


def scenario_of(text: str, tier: str = "core", duration: str = "4s") -> s.Scenario:
    head = f'name = "t"\ntier = "{tier}"\nduration = "{duration}"\n'
    return parse_scenario(f"{head}{text}\n[expect]\nbets = 0\nrolls = 0\n")


def fault(kind: str, keys: str = NODE_1, at: str = "2s", duration: str = "500ms") -> str:
    return f'[[fault]]\nkind = "{kind}"\nat = "{at}"\nfor = "{duration}"\n{keys}\n'
