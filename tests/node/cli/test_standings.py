"""`bitcraps standings`, with and without a running node."""

import csv
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeAlias

import pytest
import trio

from consensus.encoding import decode, encode
from node.cli.main import run_command
from node.control.control import Control
from node.game.operations import PlaceBet, Sit
from node.game.params import GameParams, encode_params
from node.group.stored_tables import store_new_table
from node.results.result_store import FILE_BYTES_MAX, ResultStore, Source
from node.storage.config import DataDir
from node.storage.files import read_checksummed, write_atomic
from tests.node.nodes import running_node
from tests.node.results.summaries import key_of, result_of
from tests.node.signed_table import SignedTable
from tests.node.tables import make_table

Run: TypeAlias = Callable[..., str]


@pytest.fixture
def run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Run:
    def run(*options: str, code: int = 0) -> str:
        assert run_command(["standings", "--data", str(tmp_path), *options]) == code
        output = capsys.readouterr()
        return output.err + output.out

    return run


@pytest.fixture
def store(tmp_path: Path) -> ResultStore:
    store = ResultStore(DataDir(tmp_path).results, key_of("me"))
    store.add(result_of("monday", {"me": 300, "bob": -100}), Source.OWN)
    store.add(result_of("friday", {"me": -50, "bob": 1_500}, height=2, on_hold=60), Source.OWN)
    return store


@pytest.mark.usefixtures("store")
def test_standings_show_the_latest_game_and_the_history(run: Run) -> None:
    assert run().splitlines() == [
        "friday (a roll is pending)",
        "  Player    Buy-ins  Stack     Net",
        "  bob         1,000  2,500  +1,500",
        "  me          1,000    950     -50",
        "  The bank                  -1,510",
        "  On hold                       60",
        "  Stacks include the cash-out value of any bets that are up.",
        "",
        "All games of this group (2)",
        "  Player    Wins  Games  Buy-ins  Stack     Net",
        "  me           1      2    2,000  2,250    +250",
        "  bob          0      2    2,000  3,400  +1,400",
        "  The bank                               -1,710",
        "  On hold                                    60",
    ]


@pytest.mark.parametrize("delimiter", [",", ";"])
def test_csv_adds_up_and_has_no_formulas(store: ResultStore, run: Run, delimiter: str) -> None:
    names = ("=1+1", "+1", "-1", "@SUM(A1)", "\t=1", "a,=1", "a;=1", "a\n=1", "\x1b[2J")
    store.add(result_of("evil", dict.fromkeys(names, 1), height=3), Source.OWN)
    lines = run("--csv").splitlines()
    cells = [cell for row in csv.reader(lines, delimiter=delimiter) for cell in row]
    risky = [cell for cell in cells if cell.strip().startswith(tuple("=+-@"))]
    assert set(risky) <= {"-9", "-1719"}  # the bank's results
    rows = list(csv.DictReader(lines))
    for scope in ("game", "history"):
        assert sum(int(row["net"]) for row in rows if row["scope"] == scope) == 0
    assert "\x1b" not in run() + run("--csv")


def test_waiting_result_is_listed_confirmed_and_rejected(store: ResultStore, run: Run) -> None:
    store.add(result_of("solo", {"bob": 48_000}, height=3), Source.VERIFIED, key_of("bob"))
    assert "Results that need confirmation: 1." in run()
    (line,) = (line for line in run("--results").splitlines() if "solo" in line)
    assert "From bob; one computer made the dice" in line
    result = line.split()[0]
    assert "+48,000" in run("--show", result)
    assert "there is no result" in run("--confirm", result[:8], code=2)
    assert "+49,400" not in run()
    assert "+49,400" in run("--confirm", result)
    assert "+49,400" in run()
    assert "You rejected it." in run("--reject", result)
    assert "+49,400" not in run()


def test_other_group_is_chosen_by_name_or_id(store: ResultStore, run: Run) -> None:
    store.add(result_of("Office", {"me": 77}, group=b"\xab" * 16), Source.OWN)
    assert f"{'ab' * 8}  Office (1 game)" in run("--groups")
    assert "+77" not in run()
    assert run("--group", "office") == run("--group", "abab") != run()
    assert "names 0 groups" in run("--group", "club", code=2)


@pytest.mark.usefixtures("store")
def test_damaged_result_is_reported_and_the_others_are_shown(tmp_path: Path, run: Run) -> None:
    (DataDir(tmp_path).results / "x.result").write_text("junk")
    assert "x.result is damaged" in run().splitlines()[0]
    assert "+1,400" in run()


def test_result_of_version_0_1_0_counts_and_one_of_an_unknown_format_is_kept(
    tmp_path: Path, store: ResultStore, run: Run
) -> None:
    (held,) = (held for held in store.all() if held.summary.name == "monday")
    path = DataDir(tmp_path).results / f"{held.id.hex()}.result"
    fields: Any = decode(read_checksummed(path, "result-file", FILE_BYTES_MAX))
    key, ((*summary, players, _continues), evidence, *_later_fields), *others, _floor = fields
    old = (key, ((*summary, [player[:6] for player in players]), evidence), *others)
    before = run()
    write_atomic(path, "result-file", encode(old), replace=True)
    assert run() == before
    write_atomic(path, "result-file", encode([*fields, 0]), replace=True)
    content = path.read_bytes()
    lines = run().splitlines()
    assert lines[0] == f"bitcraps: skipped: {path} has the format of another version of BitCraps"
    assert lines[1] == "friday (a roll is pending)"
    assert "All games" not in run()
    later = result_of("monday", {"me": 1}, height=9)
    assert ResultStore(path.parent, key_of("me")).add(later, Source.OWN)
    assert path.read_bytes() == content


def check_aliases(run: Run) -> None:
    """Count the device of "bobby" as bob's, and undo that."""
    bob, bobby = (key_of(name).hex()[:8] for name in ("bob", "bobby"))
    apart = run("--devices")
    assert {f"bob: {bob}", f"bobby: {bobby}"} <= set(apart.splitlines())
    assert "+1,407" in run("--count-as", bobby, "bob")
    assert f"bob: {bob}, {bobby}" in run("--devices").splitlines()
    assert "bobby" not in run() + run("--csv")
    assert "'xyz' names 0 devices" in run("--count-as", "xyz", "bob", code=2)
    assert "24" in run("--count-as", bobby, "b" * 25, code=2)
    assert run("--count-as", bobby, "", "--devices") == apart


def test_device_is_counted_under_another_name(store: ResultStore, run: Run) -> None:
    store.add(result_of("sunday", {"me": 0, "bobby": 7}, height=3), Source.OWN)
    check_aliases(run)


@pytest.mark.real_os("the command runs in a thread")
async def test_running_node_counts_a_device_under_another_name(tmp_path: Path, run: Run) -> None:
    table, (keys,), _ = make_table(1, params=encode_params(GameParams()))
    store_new_table(DataDir(tmp_path), table)
    async with running_node(DataDir(tmp_path), table, keys) as node:
        for height, nets in enumerate(({"bob": 1_400}, {"bobby": 7}), 1):
            result = result_of(f"week {height}", nets, height=height, group=table.descriptor.group)
            node.results.add(result, Source.OWN)
        await trio.to_thread.run_sync(check_aliases, run)
        await trio.to_thread.run_sync(run, "--count-as", key_of("bobby").hex(), "bob")
    assert "+1,407" in await trio.to_thread.run_sync(run)


def test_empty_data_directory_is_reported_and_left_empty(tmp_path: Path, run: Run) -> None:
    assert "there are no results yet" in run(code=2)
    assert "there is no result" in run("--confirm", "0" * 16, code=2)
    assert "names 0 devices" in run("--count-as", "00", "bob", code=2)
    assert not list(tmp_path.iterdir())


@pytest.mark.simulation
def test_stopped_node_shows_the_last_block_of_its_store(tmp_path: Path, run: Run) -> None:
    table = SignedTable(2)
    table.play(1, limit_ms=300_000)
    table.settle()
    table.write(tmp_path)
    report = json.loads(run("--json"))
    assert report["result"]["height"] == table.chain.newest
    game = report["game"]
    assert sum(player["net"] for player in game["players"]) + game["bank"] + game["on_hold"] == 0


@pytest.mark.real_os("the command runs in a thread")
async def test_running_node_shows_its_live_state_and_takes_the_decision(
    tmp_path: Path, run: Run
) -> None:
    table, (keys,), _ = make_table(1, params=encode_params(GameParams()))
    store_new_table(DataDir(tmp_path), table)
    async with running_node(DataDir(tmp_path), table, keys) as node:
        store, group = node.results, table.descriptor.group
        store.add(result_of("old", {"bob": 5}, group=group), Source.UNVERIFIED, key_of("bob"))
        await Control(node).submit([Sit(0), PlaceBet(0, 1, 0, 10)])
        report = json.loads(await trio.to_thread.run_sync(run, "--json"))
        assert report["result"]["height"] > 0
        assert [player["stack"] for player in report["history"]["players"]] == [10_000]
        (waiting,) = (result for result in report["results"] if result["state"] == "waiting")
        assert "You confirmed it" in await trio.to_thread.run_sync(run, "--confirm", waiting["id"])
        assert "old" in [result.summary.name for result in store.results(group)]
