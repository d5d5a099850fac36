"""`bitcraps log` on running nodes, on several tables in a row, and on repacked bundles."""

import json
import shutil
import zipfile
from contextlib import closing
from pathlib import Path

import pytest
from msgspec import to_builtins

from netsim import api
from netsim.runner.record import record_table
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.analysis.merge import tail_events
from node.analysis.recording_report import report_of_recordings
from node.analysis.sources import find_sources
from node.analysis.tables import group_by_table
from node.analysis.timeline import EventFilter
from node.recording.ring_buffer import RecordingRing, read_entries
from node.storage.config import DataDir
from node.storage.files import lock_data_dir
from node.time_format import local_time
from tests.node.analysis.recordings import LogCommand

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

TWO_GAMES = """
name = "two-games"
tier = "node"
duration = "41s"
nodes = { count = 2 }
table = { lobby = true }
workload = { think = "2s", buttons = ["play-again"] }
fault = [
    { kind = "pause", on = "rolls", for = "10s", nodes = [1] },
    { kind = "end-game", at = "25s" },
]
"""


@pytest.fixture(scope="module")
def two_games(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directories of two players whose first game stalled, and who played again."""
    directory = tmp_path_factory.mktemp("two-games")
    simulate(parse_scenario(TWO_GAMES), 1, until_ms=40_000, directory=directory)
    return directory


def test_stall_in_the_previous_game_is_reported(
    two_games: Path, log: LogCommand, tmp_path: Path
) -> None:
    first, second = tables = group_by_table(find_sources([two_games]))
    code, output = log(two_games)
    assert (code, output.splitlines()[-1]) == (1, "problems found at 1 of 2 tables")
    assert "no problems" not in output
    assert log(two_games, "--table", second.short_id)[0] == 0
    assert log(two_games, "--since", local_time(first.periods[-1][1] + 1).isoformat())[0] == 0
    assert log("bundle", tmp_path / "report.zip", two_games)[0] == 0
    for path in two_games, tmp_path / "report.zip":
        assert {stall["table"] for stall in json.loads(log("--json", path)[1])["stalls"]} == {
            first.id
        }
    report = report_of_recordings(tables)
    assert [bool(table.periods) for table in report.tables.values()] == [True, False]


def test_player_who_was_at_only_one_table_is_compared_there(
    two_games: Path, log: LogCommand
) -> None:
    for table in group_by_table(find_sources([two_games / "0-1"])):
        code, output = log("diff", two_games / "0-0", table.sources[0].data_dir)
        assert (code, output.splitlines()[0]) == (0, f"table {table.short_id}")


def test_follow_reads_the_next_table_while_the_previous_one_still_grows(
    two_games: Path, tmp_path: Path
) -> None:
    first, second = group_by_table(find_sources([two_games / "0-0"]))
    root = DataDir(tmp_path).tables_root
    shutil.copytree(first.sources[0].data_dir, root / first.id)
    (file,) = find_sources([tmp_path])[0].files
    content = file.read_bytes()
    file.write_bytes(content[: len(content) // 2])
    events = tail_events(tmp_path, EventFilter(kinds=("start", "end")))
    with lock_data_dir(root / first.id):
        assert next(events)[0].kind == "start"
        shutil.copytree(second.sources[0].data_dir, root / second.id)
        assert [next(events)[0].kind for _ in range(2)] == ["start", "end"]
        file.write_bytes(content)
        assert next(events)[0].ms == first.periods[-1][1]


@pytest.fixture
def unfinished(healthy_table: Path, tmp_path: Path) -> Path:
    """A directory with the first third of a healthy node's recording."""
    entries = [*read_entries(find_sources([healthy_table / "node-0"])[0].files)]
    with closing(RecordingRing(tmp_path / "anna")) as ring:
        for entry in entries[: len(entries) // 3]:
            ring.append(to_builtins(entry, builtin_types=(bytes,)))
    return tmp_path / "anna"


def test_bundle_shows_a_crash_only_if_the_node_was_not_running(
    unfinished: Path, log: LogCommand, tmp_path: Path
) -> None:
    with lock_data_dir(unfinished):
        log("bundle", tmp_path / "running.zip", unfinished)
    log("bundle", tmp_path / "again.zip", tmp_path / "running.zip")
    log("bundle", tmp_path / "killed.zip", unfinished)
    assert [log(tmp_path / f"{name}.zip")[0] for name in ("running", "again", "killed")] == [
        0,
        0,
        1,
    ]


def test_until_hides_only_a_later_crash(unfinished: Path, log: LogCommand) -> None:
    assert [log(unfinished, "--until", time)[0] for time in ("22:13:21", "22:14")] == [0, 1]


def test_early_copy_is_no_crash_if_a_peer_received_later_votes(
    unfinished: Path, healthy_table: Path, log: LogCommand
) -> None:
    assert log.incidents(unfinished, healthy_table / "node-1") == []


def test_repacked_bundle_has_the_same_summary(
    unfinished: Path, log: LogCommand, tmp_path: Path
) -> None:
    original, repacked = tmp_path / "report.zip", tmp_path / "repacked.zip"
    with lock_data_dir(unfinished):
        log("bundle", original, unfinished)
    expected = log(original)
    with zipfile.ZipFile(original) as bundle:
        bundle.extractall(tmp_path / "unpacked" / "report")
        files = {name: bundle.read(name) for name in bundle.namelist()}
    assert log(tmp_path / "unpacked") == expected
    for folder, separator in ("", "/"), ("my report/", "/"), ("report/", "\\"), ("../../", "/"):
        with zipfile.ZipFile(repacked, "w", zipfile.ZIP_DEFLATED) as bundle:
            for extra in "0/", ".DS_Store", "__MACOSX/0/recorder/._00000001.rec":
                bundle.writestr(extra, b"")
            for name, content in files.items():
                bundle.writestr((folder + name).replace("/", separator), content)
        assert log(repacked) == expected
    with zipfile.ZipFile(repacked, "w") as bundle:
        bundle.write(original, original.name)
    assert "unpack it" in log(repacked)[1]


def test_bundle_with_a_password_is_not_called_corrupt(log: LogCommand, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "report.zip", "w") as bundle:
        bundle.writestr("0/recorder/00000001.rec", b"")
        bundle.infolist()[0].flag_bits |= 1
    assert "protected by a password" in log(tmp_path / "report.zip")[1]


INTERRUPT_IN_REPLICA = """
from node.replica.replica import Replica

def patch(patcher):
    step = Replica._step
    def interrupt(replica, now):
        effects = step(replica, now)
        if replica.final.height == 3:
            raise KeyboardInterrupt
        return effects
    patcher.patch(Replica, "_step", interrupt)
"""


def test_interrupted_simulation_records_no_crash(log: LogCommand, tmp_path: Path) -> None:
    (plugin := tmp_path / "mine.py").write_text(INTERRUPT_IN_REPLICA, "utf-8")
    scenario = api.parse_scenario('name = "a"\nduration = "9s"\nnodes.count = 2', [plugin])
    with pytest.raises(KeyboardInterrupt):
        record_table(scenario, 1, 0, tmp_path / "run")
    assert log(tmp_path / "run")[0] == log(tmp_path / "run", "--replay")[0] == 0
