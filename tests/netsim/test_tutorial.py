"""Follow `docs/tutorials/first-simulation.md` with its own files and command lines."""

import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from netsim.checkers.rules import RULES
from netsim.cli import EXIT_CODES, cli
from netsim.scenario.schema import Crash
from netsim.scenario.sources import load_scenario
from tests.docs.markdown import find_commands

TUTORIAL = Path(__file__).parents[2] / "docs/tutorials/first-simulation.md"
SAVED_FILE = re.compile(r"Save [^`]* as `(\S+)`[^`]*```\w+\n(.*?)```", re.DOTALL)
PLACEHOLDERS = {"FILE": r"wrote (\S+)", "RUN_DIR": r"saved in (\S+)"}
"""Where the reader finds each placeholder's value in the output of the previous command."""


def run_line(line: str, previous_output: str) -> tuple[int, str]:
    """Run a `netsim` command line as a shell would. Return its exit code and its output."""
    command, _, redirect = line.partition(" > ")
    program, *words = shlex.split(command)
    assert program == "netsim", line
    arguments = [
        re.findall(PLACEHOLDERS[word], previous_output)[0] if word in PLACEHOLDERS else word
        for word in words
    ]
    result = CliRunner().invoke(cli, arguments, catch_exceptions=False)
    if redirect:
        Path(redirect).write_bytes(result.stdout_bytes)
    return result.exit_code, result.stdout


@pytest.mark.process
def test_tutorial_finds_shrinks_and_reports_the_planted_bug(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = TUTORIAL.read_text(encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    for name, content in SAVED_FILE.findall(text):
        Path(name).write_text(content, encoding="utf-8")
    codes, outputs = [], [""]
    for line in find_commands(text):
        code, output = run_line(line, outputs[-1])
        codes.append(code)
        outputs.append(output)

    ok, violated = EXIT_CODES["ok"], EXIT_CODES["violated"]
    assert codes == [ok, violated, violated, violated, ok, ok, ok], outputs
    _, healthy, sweep, shrink, rerun, report, _, _ = outputs
    assert len(healthy.splitlines()) == 6
    assert all(" ms: G5 " in output for output in (sweep, shrink, rerun))
    assert re.findall(r"at \d+ ms: .*", rerun) == re.findall(r"at \d+ ms: .*", shrink)
    assert "inconclusive" not in rerun
    [shrunk_file] = tmp_path.glob("shrunk-*.toml")
    shrunk = load_scenario(str(shrunk_file))
    assert [type(fault) for fault in shrunk.fault] == [Crash]
    assert (shrunk.byzantine, shrunk.link.loss) == ((), 0)
    assert RULES["G5"] in Path(report.strip()).read_text(encoding="utf-8")
    assert load_scenario("mine.toml") == load_scenario("crashes")
