"""The generated reference of the simulator is complete and current."""

from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from netsim.cli import EXIT_USAGE, cli
from netsim.scenario.sources import list_builtin_scenarios, load_scenario
from tests.netsim.reference import generate_reference, key_list

REFERENCE = Path(__file__).parents[2] / "docs/reference/netsim.md"


@pytest.mark.slow
def test_reference_matches_the_code(rewrite: bool) -> None:
    text = generate_reference()
    if rewrite:
        REFERENCE.write_text(text, encoding="utf-8", newline="\n")
    assert REFERENCE.read_text(encoding="utf-8") == text, "run `make generated`"


def test_key_without_a_description_is_rejected() -> None:
    class Section(msgspec.Struct):
        """A section.

        Attributes:
            old: A key with a description.
        """

        old: bool = False
        new: bool = False

    with pytest.raises(ValueError, match="`new` has no description"):
        key_list(Section)


def test_description_of_a_removed_key_is_rejected() -> None:
    class Section(msgspec.Struct):
        """A section.

        Attributes:
            old: A key that no longer exists.
        """

    with pytest.raises(ValueError, match=r"describes keys that it lacks: \['old'\]"):
        key_list(Section)


@pytest.mark.slow
def test_show_prints_a_file_that_loads_as_the_builtin_scenario(tmp_path: Path) -> None:
    file = tmp_path / "mine.toml"
    for name in list_builtin_scenarios():
        file.write_bytes(CliRunner().invoke(cli, ["show", name]).stdout_bytes)
        assert load_scenario(str(file)) == load_scenario(name)


@pytest.mark.parametrize("name", ["nonesuch", "../builtin/party"])
def test_show_refuses_a_name_that_is_not_built_in(name: str) -> None:
    result = CliRunner().invoke(cli, ["show", name])
    assert (result.exit_code, result.stdout) == (EXIT_USAGE, "")
    assert f"{name}: no such built-in scenario (see `netsim list`)" in result.stderr
