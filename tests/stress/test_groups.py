"""The rules of a group hold in random runs, and the command finds a planted bug."""

import pytest
from click.testing import CliRunner

from tests.planted.bugs import planted
from tests.planted.group_bugs import GROUP_BUGS
from tests.stress.__main__ import stress
from tests.stress.groups import GroupRun

pytestmark = pytest.mark.simulation


@pytest.mark.slow
@pytest.mark.smoke
def test_run_passes_and_depends_only_on_its_seed(seed: int) -> None:
    assert GroupRun(seed).run() == GroupRun(seed).run()


@pytest.mark.slow
def test_command_names_a_failing_seed_and_repeats_it() -> None:
    [bug] = [bug for bug in GROUP_BUGS if bug.name == "staller-unnamed"]
    with planted(bug):
        found = CliRunner().invoke(stress, ["groups", "--seeds", str(bug.seeds)])
        seed = found.output.removeprefix("seed ").partition(":")[0]
        repeat = ["groups", "--first", seed, "--seeds", "1"]
        again = CliRunner().invoke(stress, repeat)
    assert (found.exit_code, again.exit_code, again.output) == (1, 1, found.output)
    assert CliRunner().invoke(stress, repeat).output.startswith("no violation")
