"""`bitcraps host --unattended` as a process: restarts at each stage, new options, a moved disk."""

import json
import shutil
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from netsim.tiers.node.browser import Json
from node.game.params import decode_params
from node.results.result_store import ResultStore
from node.results.served_games import make_room
from node.settings.new_table import TableRequest, table_settings
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir
from node.storage.files import write_file
from node.storage.table_file import load_table, params_of
from tests.e2e.freeze import FROZEN
from tests.harness.crowd_phones import Guest
from tests.harness.ports import free_ports
from tests.harness.unattended import (
    SHORT_MATCH,
    UnattendedServer,
    play_to_the_end,
    take_seat,
    unattended_server,
)
from tests.node.processes import TIMEOUT_SECONDS, read_files, run_checked

pytestmark = pytest.mark.process


def as_visitor(server: UnattendedServer, number: int, *, finishes: bool = False) -> Json:
    """Take a seat, and return the view of that moment. With `finishes`, play the match too."""

    async def come_and_go() -> Json:
        guest = Guest(number, server.code, "127.0.0.1")
        with trio.fail_after(TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(guest.phone.run)
                view = await take_seat(guest)
                if finishes:
                    await play_to_the_end(guest)
                nursery.cancel_scope.cancel()
        return view

    return trio.run(come_and_go)


def stack_of(view: Json) -> int:
    chips: int = view["players"][str(view["me"])]["stack"]
    return chips


@pytest.mark.slow
def test_link_outlasts_a_kill_at_each_stage_and_new_options_apply_from_the_next_match(
    tmp_path: Path,
) -> None:
    root, richer = tmp_path / "server", (*SHORT_MATCH, "--buy-in", "2000", "--name", "Rich")
    with unattended_server(root, *SHORT_MATCH) as in_lobby:
        pass
    with unattended_server(root, *SHORT_MATCH) as in_match:
        first = as_visitor(in_match, 1)
    with unattended_server(root, *richer) as resumed:
        second = as_visitor(resumed, 2, finishes=True)
        third = as_visitor(resumed, 3, finishes=True)
    with unattended_server(root, *SHORT_MATCH) as after_podium:
        fourth = as_visitor(after_podium, 4)
    assert in_lobby.link == in_match.link == resumed.link == after_podium.link
    assert first["chain"] == second["chain"]
    views = second, third, fourth
    assert [(view["table"], stack_of(view)) for view in views] == [
        ("Club's table", 1_000),
        ("Rich", 2_000),
        ("Club's table", 1_000),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("has_ended", [False, True])
def test_server_on_a_copy_of_its_directory_starts_another_game(
    tmp_path: Path, has_ended: bool
) -> None:
    with unattended_server(tmp_path / "old", *SHORT_MATCH) as old:
        stuck = as_visitor(old, 1, finishes=has_ended)
    shutil.copytree(
        tmp_path / "old", tmp_path / "new", ignore=lambda path, names: _sockets(Path(path), names)
    )
    with unattended_server(tmp_path / "new", *SHORT_MATCH) as new:
        assert as_visitor(new, 2, finishes=True)["chain"] != stuck["chain"]
    assert new.link == old.link


@pytest.mark.slow
def test_chosen_group_keeps_its_name(tmp_path: Path) -> None:
    root = tmp_path / "server"
    with unattended_server(root, *SHORT_MATCH, "--name", "Friday") as server:
        as_visitor(server, 1, finishes=True)
    group = load_table(DataDir(root).require_current().table).descriptor.group
    with unattended_server(root, *SHORT_MATCH, "--group", group.hex()) as server:
        assert as_visitor(server, 2)["table"] == "Friday"


def _sockets(directory: Path, names: list[str]) -> list[str]:
    return [name for name in names if (directory / name).is_socket()]


@pytest.mark.slow
def test_server_whose_disk_was_full_drops_its_games_and_serves_the_same_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data_dir = DataDir(root := tmp_path / "server")
    with unattended_server(root, *SHORT_MATCH) as old:
        as_visitor(old, 1, finishes=True)
        stuck = as_visitor(old, 2)
    monkeypatch.setattr("node.results.served_games.ROOM_BYTES_MIN", 1 << 62)
    make_room(data_dir)
    assert data_dir.table_ids() == [bytes.fromhex(stuck["chain"])]
    with unattended_server(root, *SHORT_MATCH) as new:
        assert as_visitor(new, 3, finishes=True)["chain"] != stuck["chain"]
    assert new.link == old.link
    output, _ = run_checked("standings", "--json", "--data", root)
    assert [player["name"] for player in json.loads(output)["history"]["players"]] == ["Guest 3"]


@pytest.mark.slow
def test_server_changes_no_game_that_an_earlier_release_has_stored(tmp_path: Path) -> None:
    data_dir = DataDir(root := tmp_path / "server")
    for path, content in read_files(FROZEN / "0.5.0").items():
        write_file(root / path.relative_to(FROZEN / "0.5.0"), content, replace=False)
    update_app_settings(data_dir, guest_port=free_ports(1)[0])
    tables, (group,) = data_dir.table_ids(), ResultStore(data_dir.results, b"").groups()
    files = {path: path.read_bytes() for path in data_dir.results.glob("*.result")}
    files |= read_files(data_dir.tables_root)
    options = "--keep-games", "1", "--group", group.hex()
    with unattended_server(root, *SHORT_MATCH, *options) as server:
        last = [as_visitor(server, number, finishes=True) for number in range(2)][-1]
    assert {*data_dir.table_ids()} == {*tables, bytes.fromhex(last["chain"])}
    assert [path for path, content in files.items() if path.read_bytes() != content] == []


@pytest.mark.slow
def test_preset_has_the_rules_of_the_apps_form(tmp_path: Path) -> None:
    with unattended_server(
        tmp_path / "server", "--preset", "crapless", "--rule=minutes=5"
    ) as server:
        as_visitor(server, 1)
    table = load_table(DataDir(tmp_path / "server").require_current().table)
    _, expected = table_settings(TableRequest("Club", preset="crapless"))
    assert params_of(table) == replace(decode_params(expected), minutes=5)


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("--unattended --admit-all", "leave out --admit-all"),
        ("--unattended --rule join_rule=0", "leave out --rule join_rule"),
        ("--unattended", "add --rule minutes=30, or use --preset match"),
        ("--unattended --preset casino", "add --rule minutes="),
        ("--unattended --preset match --keep-stacks", "leave out --keep-stacks"),
        ("--guest-port 7000", "needs --unattended"),
        ("--keep-games 3", "needs --unattended"),
        ("--preset match --game sicbo", "leave out --game"),
    ],
)
def test_contradicting_options_are_refused(tmp_path: Path, options: str, advice: str) -> None:
    _, errors = run_checked("host", *options.split(), "--data", tmp_path / "server", code=2)
    assert advice in errors
    assert not (tmp_path / "server").exists()
