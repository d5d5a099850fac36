"""Every reading command opens the samples of every release, and agrees with that release."""

import json
import os
import re
import tempfile
import zipfile
from pathlib import Path

import pytest

from node.game.versions import KNOWN_RULES
from node.storage.config import DataDir
from node.storage.keystore import load_keys
from tests.fork_server import run_module
from tests.frozen import FROZEN, PASSPHRASE, RELEASES, thaw, unpack
from tests.node.processes import ROOT, read_files, run

pytestmark = pytest.mark.process

FALSE_ALARMS = re.compile(r'Traceback|corrupt|damaged(?!": \[\])|truncated|no recorded events')
STATUS_KEYS = ("chain_id", "height", "state_root", "rolls")
WORDING_KEYS = {"trust", "text", "no_winner"}
"""The keys of sentences for people, which a release may reword."""


class Samples:
    """A copy of a release's files, in which commands run."""

    def __init__(self, release: str, root: Path) -> None:
        self.release, self.root, self.expected = release, root, unpack(release, root)
        self.has_rules = has_rules(root / "finished/Anna")

    def run(self, line: str, *codes: int, program: str = "node") -> str:
        """Run a command that must exit with one of `codes`, or 0. Return its standard output."""
        result = run_module([program, *line.split()], cwd=self.root)
        self.said = result.stdout + result.stderr
        assert result.returncode in (codes or (0,)), (line, self.said)
        assert not FALSE_ALARMS.search(self.said), (line, self.said)
        return result.stdout

    def ask(self, line: str, *codes: int) -> dict:
        return json.loads(self.run(f"{line} --json", *codes))

    def shows_dice(self, recordings: str) -> bool:
        """Without a table's rules, the dice come from its store, which a bundle lacks."""
        return self.has_rules or recordings != "bundle.zip"

    def verify(self, target: str, expected: dict) -> dict:
        if self.has_rules:
            assert_includes(report := self.ask(f"verify {target}"), expected)
        else:
            report = self.ask(f"verify {target}", 2)
            assert (report["verdict"], report["payouts_recomputed"]) == ("inconclusive", False)
            assert report["table_id"] == expected["table_id"]
            assert report["checked"]
        return report


def has_rules(data_dir: Path) -> bool:
    return int(re.search(r"\d+", DataDir(data_dir).version_mark.read_text())[0]) in KNOWN_RULES


def assert_includes(found, expected, path=""):
    """Assert that JSON data has all the values of `expected`. Its objects may have gained keys."""
    if isinstance(expected, dict):
        for key in expected.keys() - WORDING_KEYS:
            assert key in found, f"{path}.{key} is missing"
            assert_includes(found[key], expected[key], f"{path}.{key}")
    elif isinstance(expected, list):
        assert len(found) == len(expected), path
        for index, pair in enumerate(zip(found, expected, strict=True)):
            assert_includes(*pair, f"{path}[{index}]")
    else:
        assert found == expected, path


def counts(fairness: dict) -> dict[str, int]:
    return {dice: outcome["count"] for dice, outcome in fairness["outcomes"].items()}


@pytest.fixture(params=RELEASES)
def samples(request: pytest.FixtureRequest, tmp_path: Path) -> Samples:
    return Samples(request.param, tmp_path)


@pytest.mark.smoke
def test_every_table_has_its_state_root_and_its_rolls(samples):
    for path, expected in samples.expected["tables"].items():
        data_dir, _, table = path.partition("/tables/")
        options = f"--data {data_dir} --table {table}"
        status = samples.ask(f"status {options}")
        assert_includes(status, {key: expected["status"][key] for key in STATUS_KEYS}, path)
        assert status["chips"] == (expected["status"]["chips"] if samples.has_rules else None)
        assert counts(samples.ask(f"fairness {options}")) == counts(expected["fairness"])
        samples.verify(options, expected["verify"])


def test_standings_and_games_are_listed(samples):
    for data_dir, expected in samples.expected["standings"].items():
        standings = samples.ask(f"standings --data {data_dir}")
        if samples.has_rules or data_dir != "unfinished/Anna":
            assert_includes(standings, expected, data_dir)
        else:  # Anna was killed, and her last stored result may lack the last blocks.
            assert standings["group"] == expected["group"]
            assert 0 < standings["result"]["height"] <= expected["result"]["height"]
        listed = samples.run(f"tables --data {data_dir} --json")
        assert all(each.hex() in listed for each in DataDir(samples.root / data_dir).table_ids())
    for command in "status", "standings", "standings --csv", "status --roll 1":
        assert samples.run(f"{command} --data unfinished/Anna")


def test_stored_proofs_are_verified(samples):
    for path, expected in samples.expected["proofs"].items():
        report = samples.verify(path, expected)
        assert [roll["dice"] for roll in report["rolls"]] == [r["dice"] for r in expected["rolls"]]


def test_bets_and_rolls_are_proved_again_if_the_program_has_their_rules(samples):
    for name in "", "continued-":
        bet, roll = (samples.expected["proofs"][f"proofs/{name}{n}.proof"] for n in ("bet", "roll"))
        prove = f"prove --data finished/Ben --table {bet['table_id']}"
        if not samples.has_rules:
            samples.run(f"{prove} --roll 1 --out new.proof", 2)
            assert samples.release in samples.said
            continue
        listed = samples.expected["tables"][f"finished/Ben/tables/{bet['table_id']}"]["bets"]
        assert samples.run(f"{prove} --list").splitlines() == listed
        samples.run(f"{prove} --bet {bet['bet']['name']} --out {name}bet")
        samples.verify(f"{name}bet", bet)
        samples.run(f"{prove} --roll {roll['rolls'][0]['number']} --out {name}roll")
        samples.verify(f"{name}roll", roll)


@pytest.mark.parametrize("path", ["finished/Anna", "unfinished/Ben", "bundle.zip"])
def test_recordings_show_their_blocks_and_rolls(samples, path):
    def facts(events, kind, pattern):
        texts = ((each["block"], each["text"]) for each in events if each["kind"] == kind)
        return {(block, *re.findall(pattern, text)[:1]) for block, text in texts}

    output = samples.run(f"log show {path} --kind final --kind roll --json", 0, 2)
    found, expected = list(map(json.loads, output.splitlines())), samples.expected["events"][path]
    dice = r"^\d+ is \d \d" if samples.shows_dice(path) else ""
    for kind, pattern in ("final", "^[0-9a-f]{8}"), ("roll", dice):  # A hash covers the state root.
        assert facts(found, kind, pattern) == facts(expected, kind, pattern) != set()


@pytest.mark.parametrize("paths", ["finished/Anna finished/Ben finished/Carla", "bundle.zip"])
def test_every_log_command_reads_the_recordings(samples, paths):
    verdicts = 0, 1, 2  # Carla's departure stalls the table, and another release cannot replay.
    proof = samples.expected["proofs"]["proofs/bet.proof"]
    bet, (roll,) = proof["bet"], proof["rolls"]
    story = samples.run(f"log explain {bet['name']} {paths} --table {proof['table_id']}", *verdicts)
    assert f"block {bet['height']}" in story
    assert f"block {roll['height']}" in story
    if samples.shows_dice(paths):
        assert re.search(r"(rolled|is) {} {}".format(*roll["dice"]), story)
    assert "2 rolls" in samples.run(f"log summary {paths}", *verdicts)
    samples.run(f"log diff {paths}", 0, 2)
    samples.run(f"log export {paths} --perfetto trace.json", *verdicts)
    trace = json.loads((samples.root / "trace.json").read_bytes())["traceEvents"]
    assert any(event["name"].startswith(f"block {roll['height']}") for event in trace)
    samples.run(f"log report {paths} --out report.html", *verdicts)
    page = (samples.root / "report.html").read_text("utf-8")
    assert re.findall(r'"roll":(\d+)', page) == ["2", "1"]  # The counts of each table's events.
    # Only a replay can replace the names in a recording.
    samples.run(f"log bundle again.zip {paths} {'' if samples.has_rules else '--names'}", *verdicts)
    assert "roll" in samples.run("log show again.zip --kind roll", *verdicts)


@pytest.mark.parametrize(
    ("name", "verdict"), [("run", "PASSED"), ("sweep", "PASSED"), ("failed", "VIOLATED")]
)
def test_simulations_get_a_report(samples, name, verdict):
    expected = samples.expected[name]
    samples.run(f"report {expected['run']}", program="netsim")
    folders = [path.parent for path in (samples.root / expected["run"]).rglob("result.json")]
    for folder in folders:  # A sweep has one more for each failed seed.
        page = (folder / "report.html").read_text("utf-8")
        assert verdict in page
        assert all(failure["text"] in page for failure in expected.get("failures", ()))


def test_simulation_is_replayed_or_names_its_release(samples):
    result = run_module(["netsim", "replay", samples.expected["run"]["run"]], cwd=samples.root)
    assert result.returncode == 0 or samples.release in result.stdout + result.stderr, result


def test_encrypted_key_opens_with_its_passphrase(samples):
    assert load_keys(DataDir(samples.root / "encrypted/Anna").identity, PASSPHRASE).identity


def test_samples_name_nothing_of_the_machine_that_made_them(samples):
    contents = [*read_files(samples.root).values(), json.dumps(samples.expected).encode()]
    with zipfile.ZipFile(samples.root / "bundle.zip") as bundle:
        contents += map(bundle.read, bundle.namelist())
    paths = [os.fsencode(path) + b"/" for path in (ROOT, tempfile.gettempdir(), Path.home())]
    assert not any(path in content for path in paths for content in contents)
    addresses = set(re.findall(rb"(?:\d{1,3}\.){3}\d{1,3}", b"\n".join(contents)))
    assert addresses <= {b"0.0.0.0", b"127.0.0.1", b"192.168.77.2", b"203.0.113.7"}


@pytest.mark.parametrize("name", sorted(path.name for path in FROZEN.glob("0.*/")))
def test_single_directory_is_verified_or_names_the_release_that_opens_it(name, tmp_path):
    thaw(FROZEN / name, tmp_path)
    release = name.partition("-")[0]
    for command in "status", "fairness", "verify", "prove --list":
        result = run(*command.split(), "--data", tmp_path)
        said = result.stdout + result.stderr
        assert not FALSE_ALARMS.search(said), said
        is_shown = release == "0.5.0" and command in {"status", "fairness"}
        assert result.returncode == (0 if is_shown or has_rules(tmp_path) else 2), said
        assert result.returncode == 0 or release in said, said
