"""Finds the text of a scenario, among the built-in ones or in a file."""

from importlib import resources
from pathlib import Path

from netsim.scenario.parse import parse_scenario
from netsim.scenario.schema import SCENARIO_CHARS_MAX, Scenario, ScenarioError
from node.storage.files import is_system_file
from node.text_input import read_text


def load_scenario(name: str) -> Scenario:
    """Load the built-in scenario called `name`, or else the scenario file at that path.

    Raises:
        ScenarioError: The scenario does not exist, cannot be read, or is invalid.
    """
    return parse_scenario(read_scenario_text(name), name)


def read_scenario_text(name: str) -> str:
    """Return the TOML text of the built-in scenario `name`, or else of the file at that path.

    Raises `ScenarioError` if there is no such scenario or the file cannot be read.
    """
    if name in list_builtin_scenarios():
        return read_builtin_scenario(name)
    path = Path(name)
    if not path.suffix and not path.exists():
        raise ScenarioError(f"{name}: no such file or built-in scenario (see `netsim list`)")
    try:
        return read_text(path, SCENARIO_CHARS_MAX)
    except (OSError, ValueError) as error:
        raise ScenarioError(f"{name}: cannot be read: {error}") from None


def read_builtin_scenario(name: str) -> str:
    """Return the TOML text of a built-in scenario, with its comments.

    Raises:
        ScenarioError: No built-in scenario has this name.
    """
    if name not in list_builtin_scenarios():
        raise ScenarioError(f"{name}: no such built-in scenario (see `netsim list`)")
    resource = resources.files("netsim").joinpath("scenario", "builtin", f"{name}.toml")
    return resource.read_text(encoding="utf-8")


def list_builtin_scenarios() -> tuple[str, ...]:
    """Return the sorted names of the built-in scenarios."""
    directory = resources.files("netsim").joinpath("scenario", "builtin")
    names = [entry.name for entry in directory.iterdir() if not is_system_file(entry.name)]
    return tuple(sorted(name.removesuffix(".toml") for name in names if name.endswith(".toml")))
