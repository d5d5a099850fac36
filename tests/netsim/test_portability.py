"""A seed gives the same run and the same files on every operating system."""

import re
import sys
from pathlib import Path

import pytest

from netsim.__main__ import main
from netsim.cli import EXIT_USAGE
from netsim.runner.artifacts import EVENTS_FILE, RESULT_FILE, SCENARIO_FILE, save_run
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.sources import load_scenario
from netsim.scenario.toml_format import scenario_hash
from node.system import IS_WINDOWS

pytestmark = pytest.mark.simulation

DATA = Path(__file__).parents[1] / "data" / "netsim"
SCENARIO = """
name = "portable"
description = "\u2680 is not in code page 1252"
tier = "{tier}"
duration = "3s"
[nodes]
count = 4
[link]
{link}
latency = "exp(10ms)"
loss = 0.02
[[fault]]
kind = "crash"
at = "500ms..1s"
for = "500ms"
"""


@pytest.mark.slow
@pytest.mark.parametrize(("tier", "transport"), [("core", "tcp"), ("node", "tcp"), ("node", "udp")])
def test_seed_gives_the_recorded_scenario_hash_and_digest(
    tier: str, transport: str, rewrite: bool
) -> None:
    """A deliberate change of behavior changes the digests; record them with `--rewrite`."""
    scenario = parse_scenario(SCENARIO.format(tier=tier, link=f'transport = "{transport}"'))
    outcome, _ = simulate(scenario, 1, until_ms=2_500)
    assert not outcome.violations
    line = f"{scenario_hash(scenario)} {outcome.digest}\n".encode()
    path = DATA / f"{tier}-{transport}.txt"
    if rewrite:
        path.write_bytes(line)
    assert line == path.read_bytes()


def test_scenario_saved_by_a_windows_editor_is_read_and_results_are_utf_8_with_lf(
    tmp_path: Path,
) -> None:
    text, file = SCENARIO.format(tier="core", link=""), tmp_path / "portable.toml"
    file.write_text(text, encoding="utf-8-sig", newline="\r\n")
    scenario = load_scenario(str(file))
    assert scenario == parse_scenario(text)
    directory = save_run(tmp_path, *simulate(scenario, 1, trace_limit=10, until_ms=50))
    assert load_scenario(str(directory / SCENARIO_FILE)).description == scenario.description
    for name in (SCENARIO_FILE, RESULT_FILE, EVENTS_FILE):
        content = (directory / name).read_bytes()
        assert content.endswith(b"\n")
        assert b"\r" not in content


@pytest.mark.skipif(not IS_WINDOWS, reason="only Windows refuses all of these commands")
@pytest.mark.parametrize(
    "command",
    ["run processes --no-save", "sweep processes", "stress crash-recovery", "stress crash-points",
     "stress flood"],
)  # fmt: skip
def test_command_that_windows_cannot_run_says_what_it_needs_in_one_line(
    command: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["netsim", *command.split()])
    with pytest.raises(SystemExit, match=str(EXIT_USAGE)):
        main()
    assert re.fullmatch(r"Error: .* needs (POSIX|Linux).*\n", capsys.readouterr().err)
