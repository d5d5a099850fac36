"""`bitcraps host --unattended` as a process: restarts at each stage, new options, a moved disk."""

import json
import shutil
from pathlib import Path

import pytest
import trio

from netsim.tiers.node.browser import Json
from node.game.params import decode_params
from node.settings.new_table import TableRequest, table_settings
from node.storage.config import DataDir
from node.storage.table_file import load_table, params_of
from tests.harness.crowd_phones import Guest
from tests.harness.unattended import (
    SHORT_MATCH,
    UnattendedServer,
    play_to_the_end,
    take_seat,
    unattended_server,
    visit,
)
from tests.node.processes import TIMEOUT_SECONDS, run_checked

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
def test_archive_has_the_standings_of_the_older_matches(tmp_path: Path) -> None:
    root = tmp_path / "server"
    with unattended_server(root, *SHORT_MATCH, "--keep-games", "1") as server:
        for number in range(3):
            trio.run(visit, [Guest(number, server.code, "127.0.0.1")])
    output, _ = run_checked("standings", "--json", "--data", DataDir(root).archive)
    assert [player["name"] for player in json.loads(output)["history"]["players"]] == ["Guest 0"]


@pytest.mark.slow
def test_preset_has_the_rules_of_the_apps_form(tmp_path: Path) -> None:
    with unattended_server(tmp_path / "server", "--preset", "crapless") as server:
        as_visitor(server, 1)
    table = load_table(DataDir(tmp_path / "server").require_current().table)
    _, expected = table_settings(TableRequest("Club", preset="crapless"))
    assert params_of(table) == decode_params(expected)


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("--unattended --admit-all", "leave out --admit-all"),
        ("--unattended --rule join_rule=0", "leave out --rule join_rule"),
        ("--keep-games 3", "needs --unattended"),
        ("--preset match --game sicbo", "leave out --game"),
    ],
)
def test_contradicting_options_are_refused(tmp_path: Path, options: str, advice: str) -> None:
    _, errors = run_checked("host", *options.split(), "--data", tmp_path / "server", code=2)
    assert advice in errors
    assert not (tmp_path / "server").exists()
