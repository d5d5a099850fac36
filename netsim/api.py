"""The public interface of the simulator. Import these names from `netsim`.

`docs/how-to/extend-netsim.md` has examples.
"""

import os
from collections.abc import Iterable

from consensus.protocol.effects import Send
from consensus.protocol.messages import FrameType, VoteKind
from netsim.byzantine.consensus_attacks import (
    Adversary,
    HonestStrategy as Strategy,
    read_proposal,
    read_vote,
    send_to_all,
)
from netsim.checkers.custom import Invariant, TableView
from netsim.cluster.players import Behavior, RandomPlayer
from netsim.runner import simulate as runner
from netsim.runner.patcher import Patcher
from netsim.runner.plugins import attach_plugins
from netsim.scenario import parse, schema
from netsim.scenario.counters import EventCounter
from netsim.scenario.plugin_file import PluginError, read_plugin
from netsim.scenario.schema import Scenario, ScenarioError
from netsim.scenario.sources import read_scenario_text
from netsim.tiers.outcome import Outcome, Violation

__all__ = [
    "Adversary", "Behavior", "EventCounter", "FrameType", "Invariant", "Outcome", "Patcher",
    "PluginError", "RandomPlayer", "Scenario", "ScenarioError", "Send", "Strategy", "TableView",
    "Violation", "VoteKind", "load_scenario", "parse_scenario", "read_proposal", "read_vote",
    "send_to_all", "simulate",
]  # fmt: skip


def load_scenario(
    name: str | os.PathLike[str], plugins: Iterable[str | os.PathLike[str]] = ()
) -> Scenario:
    """Load a built-in scenario or a TOML file.

    Args:
        name: The name of a built-in scenario, or else a path.
        plugins: The paths of Python files with strategies, invariants and player behaviors. They
            are read now, and executed again for each run of the scenario.

    Raises:
        ScenarioError: The scenario does not exist, cannot be read, or is invalid.
        PluginError: A plug-in cannot be loaded, or the scenario needs one that is not given.
    """
    name = os.fspath(name)
    return parse_scenario(read_scenario_text(name), plugins, source=name)


def parse_scenario(
    text: str, plugins: Iterable[str | os.PathLike[str]] = (), *, source: str = "scenario"
) -> Scenario:
    """Like `load_scenario`, but take the TOML itself. `source` names it in error messages."""
    if isinstance(plugins, str):
        raise TypeError(f"plugins must be a list of paths, such as [{plugins!r}]")
    files = [read_plugin(path) for path in plugins]
    return attach_plugins(parse.parse_scenario(text, source), files, text, source)


def simulate(scenario: Scenario, seed: int) -> Outcome:
    """Run a scenario to its end. A violation is part of the outcome, and raises no exception.

    In the core and node tiers, the same scenario, plug-ins and seed give the same run. A run
    patches the clocks of its process, so run only one at a time in each process.

    Raises:
        TypeError: `scenario` is not the result of `load_scenario` or `parse_scenario`.
        ValueError: The seed is not between 0 and 2**63 - 1.
        OperatorError: This operating system cannot run the scenario's tier.
    """
    if not isinstance(scenario, Scenario):
        raise TypeError(f"simulate needs a loaded scenario; pass load_scenario({scenario!r:.80})")
    if not 0 <= seed <= schema.SEED_MAX:
        raise ValueError(f"the seed {seed} is not between 0 and {schema.SEED_MAX}")
    return runner.simulate(scenario, seed)[0]
