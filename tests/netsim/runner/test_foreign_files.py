"""`netsim` leaves the user's own files alone, and survives files that someone else has made."""

import os
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner

from netsim.cli import EXIT_USAGE, cli
from netsim.runner.artifacts import EVENTS_FILE, RESULT_FILE, SCENARIO_FILE, TRAFFIC_FILE, save_run
from netsim.runner.report import ReportError, write_report
from netsim.runner.simulate import simulate
from netsim.runner.sweep import Sweep, save_sweep
from netsim.scenario.parse import parse_scenario
from netsim.scenario.replay_token import TokenError, parse_token
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import ScenarioError
from netsim.scenario.toml_format import format_scenario
from netsim.tiers.outcome import Outcome, Run

pytestmark = pytest.mark.simulation


@pytest.fixture(scope="module")
def finished() -> tuple[Outcome, Run]:
    scenario = parse_scenario('name = "short"\ndescription = "<!--<script>"\n')
    return simulate(scenario, 1, trace_limit=10, until_ms=50)


@pytest.mark.posix("creating a symbolic link needs a privilege on Windows")
def test_saving_results_follows_no_link(finished: tuple[Outcome, Run], tmp_path: Path) -> None:
    sweep = Sweep(finished[1].scenario, 1)
    (own := tmp_path / RESULT_FILE).write_text("my own file")
    for save in (partial(save_run, tmp_path, *finished), partial(save_sweep, tmp_path, sweep, [1])):
        directory = save()
        for path in list(directory.iterdir()):
            path.unlink()
            path.symlink_to(own)
        save()
        directory.rename(directory.with_suffix(".old"))
        directory.symlink_to(tmp_path)
        with pytest.raises(OSError, match="is a link"):
            save()
    assert own.read_text("utf-8") == "my own file"


@pytest.mark.parametrize(
    ("name", "old", "new"),
    [
        (RESULT_FILE, '"events": ', '"events": "<img src=x onerror=alert(1)>", "x": '),
        (RESULT_FILE, '"violations"', '"other"'),
        (RESULT_FILE, "{", "[" * 100_000),
        (RESULT_FILE, '"netsim1:', '"; touch owned #netsim1:'),
        (RESULT_FILE, '"short"', '"\\ud800"'),
        (SCENARIO_FILE, "=", ""),
        (EVENTS_FILE, '"table":0,', '"table":"<img src=x onerror=alert(1)>",'),
        (EVENTS_FILE, '"ms":0,', '"ms":-1,'),
        (TRAFFIC_FILE, '"step_ms":', '"step_ms":"1","x":'),
    ],
    ids=[
        "markup",
        "missing",
        "nested",
        "command",
        "surrogate",
        "scenario",
        "event",
        "time",
        "step",
    ],
)
def test_report_of_a_forged_run_is_refused(
    name: str, old: str, new: str, finished: tuple[Outcome, Run], tmp_path: Path
) -> None:
    path = save_run(tmp_path, *finished) / name
    path.write_text(path.read_text("utf-8").replace(old, new, 1))
    with pytest.raises(ReportError, match="does not contain a saved run"):
        write_report(path.parent)


@pytest.mark.parametrize(
    ("name", "size"), [(EVENTS_FILE, 2 << 20), (TRAFFIC_FILE, 17 << 20), (RESULT_FILE, 17 << 20)]
)
def test_report_refuses_an_oversized_line_or_file(
    name: str, size: int, finished: tuple[Outcome, Run], tmp_path: Path
) -> None:
    directory = save_run(tmp_path, *finished)
    os.truncate(directory / name, size)
    with pytest.raises(ReportError, match="the limit"):
        write_report(directory)


@pytest.mark.posix("creating a symbolic link needs a privilege on Windows")
def test_report_reads_no_device_and_embeds_no_markup(
    finished: tuple[Outcome, Run], tmp_path: Path
) -> None:
    directory = save_run(tmp_path, *finished)
    assert "<!--<script>" not in write_report(directory).read_text("utf-8")
    (directory / EVENTS_FILE).unlink()
    (directory / EVENTS_FILE).symlink_to(os.devnull)
    with pytest.raises(ReportError, match="not a regular file"):
        write_report(directory)


def test_replay_does_not_record_into_a_used_directory(
    finished: tuple[Outcome, Run], tmp_path: Path
) -> None:
    (tmp_path / "node-0").mkdir()
    arguments = ["replay", finished[0].token, "--until", "50ms", "--record", str(tmp_path)]
    assert CliRunner().invoke(cli, arguments).exit_code == EXIT_USAGE


@pytest.mark.parametrize("character", ["\\u0000", "\\u001b", "\\n"])
def test_scenario_name_with_a_control_character_is_refused(character: str) -> None:
    with pytest.raises(ScenarioError, match="name"):
        parse_scenario(f'name = "a{character}"')


def test_token_with_an_overlong_seed_is_refused(finished: tuple[Outcome, Run]) -> None:
    with pytest.raises(TokenError, match="is not a seed"):
        parse_token(finished[0].token.replace(":1:", f":{'9' * 5_000}:"))


def test_duration_beyond_the_range_of_a_float_is_refused() -> None:
    with pytest.raises(ScenarioError, match="exceeds the maximum"):
        parse_scenario(f'name = "a"\nduration = "{"9" * 400}s"')


def test_report_does_not_expand_a_placeholder_in_the_name(
    finished: tuple[Outcome, Run], tmp_path: Path
) -> None:
    path = save_run(tmp_path, *finished) / RESULT_FILE
    path.write_text(path.read_text("utf-8").replace('"short"', '"__DATA__"'))
    assert "<title>__DATA__," in write_report(path.parent).read_text("utf-8")


def test_token_with_a_control_character_is_refused(finished: tuple[Outcome, Run]) -> None:
    with pytest.raises(TokenError, match="is neither a directory nor a token"):
        parse_token(f"{finished[0].token}\x1bc")


@pytest.mark.parametrize("section", ["", '[[fault]]\nkind = "crash"\nat = "0s"'], ids=len)
@pytest.mark.parametrize(
    "key", ["x - at y", "x` - at `$.fault.z", "\\u001bc\\n", "[" * 10_000], ids=len
)
def test_odd_unknown_key_is_reported_in_one_short_line(section: str, key: str) -> None:
    with pytest.raises(ScenarioError, match="unknown key") as raised:
        parse_scenario(f'name = "a"\n{section}\n"{key}" = 1')
    assert str(raised.value).isprintable()
    assert len(str(raised.value)) < 400


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('duration = "1h"\nfault = [{kind = "pause", at = "0s", every = "1ms"}]', "3,600,001"),
        ('tier = "process"\nswarm.table_sizes = [64]', "64 node processes"),
        ('fault = [{kind = "crash", at = "0s", nodes = [3]}]\nswarm.table_sizes = [1]', "node 3"),
        ('byzantine = [{strategy = "silent", nodes = [3]}]\nswarm.table_sizes = [1]', "node 3"),
        ("nodes = {count = 9000, table_size = 1}\nswarm.table_sizes = [64]", "576,000 nodes"),
    ],
    ids=["faults", "processes", "node", "byzantine", "nodes"],
)
def test_random_choices_cannot_exceed_a_limit(text: str, reason: str) -> None:
    with pytest.raises(ScenarioError, match=reason):
        parse_scenario(f'name = "a"\n{text}')


def test_resolved_scenario_with_extreme_values_can_be_parsed_again() -> None:
    fault = '{kind = "pause", at = "0s", every = "1s", for = "exp(9600h)"}'
    resolved = resolve(parse_scenario(f'name = "a"\nkey_label = "\\u007f"\nfault = [{fault}]'), 1)
    assert parse_scenario(format_scenario(resolved)) == resolved
