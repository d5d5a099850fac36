"""Planted bugs that show only with a scenario's own game or house rules."""

from types import ModuleType

from msgspec.structs import replace

from netsim.runner.patcher import Bug, Patcher, Plant
from node.game.craps import resolution
from node.game.sicbo import rules as sicbo


def _ignore_rule(module: ModuleType, function: str, **default: int) -> Plant:
    """Plant a bug by which a function that takes the house rules sees a rule's default value."""

    def plant(patcher: Patcher) -> None:
        pay = getattr(module, function)
        patcher.patch(module, function, lambda rules, *rest: pay(replace(rules, **default), *rest))

    return plant


TABLE_BUGS = (
    Bug("wrong-sicbo-payout", "a sic bo pair pays 5 to 1, not 6",
        _ignore_rule(sicbo, "_payout", pair_pay=5), "guests", 2),
    Bug("field-rule-ignored", "the field pays double on 12, not triple",
        _ignore_rule(resolution, "_one_roll", field_12=2), "friendly", 8),
)  # fmt: skip
TABLE_SCENARIOS = {
    "small-bank": 'duration = "20s"\n[nodes]\ncount = 4\n[table]\nrules = ["bank=300"]\n',
    "friendly": 'duration = "30s"\n[nodes]\ncount = 1\n[table]\nrules = ["field_12=3"]\n'
    '[workload]\nthink = "100ms"\n',
}
