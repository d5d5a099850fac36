"""`netsim` names the release that repeats a saved run, and reports on the run all the same."""

import json
import re
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from netsim.cli import cli
from node import __version__
from tests.netsim.scenarios import SHORT_SCENARIO

pytestmark = pytest.mark.simulation


def netsim(*args: object) -> tuple[int, str]:
    result = CliRunner().invoke(cli, [*map(str, args)])
    return result.exit_code, result.output


@pytest.fixture(scope="module")
def saved(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("saved")
    (folder / "short.toml").write_text(SHORT_SCENARIO)
    output = netsim("run", folder / "short.toml", "--seed", 1, "--runs", folder, "--json")[1]
    return Path(json.loads(output)["run"])


def copy_as(saved: Path, folder: Path, build: str, *removed: str, is_same: bool = False) -> Path:
    """Copy a run as if another build had made it, in which the seed may have had another run."""
    copy = shutil.copytree(saved, folder / "run")
    result = json.loads((copy / "result.json").read_text("utf-8"))
    fields = result["token"].split(":")
    assert fields[3].startswith(__version__)
    fields[3], fields[5] = build, fields[5] if is_same else "00"
    result = {key: result[key] for key in result.keys() - removed} | {"token": ":".join(fields)}
    (copy / "result.json").write_text(json.dumps(result))
    return copy


@pytest.mark.parametrize(
    ("build", "removed", "maker"),
    [
        ("-", ("tier", "skipped"), "BitCraps 0.1.0"),
        ("-", ("tier", "note"), "BitCraps 0.5.0 or earlier"),
        ("0123456789", (), "BitCraps 0.6.0"),
        ("9.9.0-0123456789", (), "BitCraps 9.9.0"),
    ],
)
def test_each_command_names_the_release_of_a_run_that_this_version_does_not_repeat(
    build: str, removed: tuple[str, ...], maker: str, saved: Path, tmp_path: Path
) -> None:
    run = copy_as(saved, tmp_path, build, *removed)
    assert netsim("report", run)[0] == 0
    assert f"simulated by {maker}:" in (run / "report.html").read_text("utf-8")
    for command in ["replay"], ["replay", "--until", "1s"], ["shrink", "--out", tmp_path]:
        code, output = netsim(*command, run)
        assert (code, f"simulated by {maker}:" in output) == (2, True), command


def test_run_of_another_release_is_replayed_if_the_digest_matches(
    saved: Path, tmp_path: Path
) -> None:
    code, output = netsim("replay", copy_as(saved, tmp_path, "-", is_same=True))
    assert (code, "the digest matches" in output, "simulated by" in output) == (0, True, False)


def test_events_without_field_names_give_the_same_report(saved: Path, tmp_path: Path) -> None:
    run = shutil.copytree(saved, tmp_path / "run")
    assert netsim("report", run)[0] == 0
    page = (run / "report.html").read_bytes()
    names = "table", "ms", "host", "kind", "peer", "at_ms", "size", "text", "view", "block"
    events = [json.loads(line) for line in (run / "events.jsonl").read_bytes().splitlines()]
    assert {tuple(event) for event in events} == {names}
    (run / "events.jsonl").write_text("".join(f"{json.dumps([*e.values()])}\n" for e in events))
    assert netsim("report", run)[0] == 0
    assert (run / "report.html").read_bytes() == page


def test_token_of_a_changed_built_in_scenario_names_its_release() -> None:
    for build, maker in ("-", "0.6.0 or earlier"), ("9.9.0", "9.9.0"):
        code, output = netsim("replay", f"netsim1:party.000000000000:1:{build}:3.14:00")
        assert code != 0
        assert re.search(f"party has changed .* simulated by BitCraps {maker}:", output)


def test_unreadable_run_of_a_newer_release_names_that_release(saved: Path, tmp_path: Path) -> None:
    run = copy_as(saved, tmp_path, "9.9.0")
    (run / "scenario.toml").write_text(f"new_key = 1\n{SHORT_SCENARIO}")
    code, output = netsim("report", run)
    assert code != 0
    assert "open it with BitCraps 9.9.0" in output
