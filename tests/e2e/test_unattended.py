"""`bitcraps host --unattended`: restarts at each stage, new options, a moved disk."""

import re
import shutil
from functools import partial
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from netsim.tiers.node.browser import Json
from node.control.control_socket import open_control
from node.control.requests import GetStandings, ResetInvite
from node.game.params import decode_params
from node.qr import qr_text
from node.results.result_store import ResultStore
from node.results.served_games import make_room
from node.settings.new_table import TableRequest, table_settings
from node.storage.config import DataDir, write_config
from node.storage.table_file import load_table, params_of
from node.terminal.execute import send_request
from tests.e2e.visitors import come_and_go, read_secret, visit, without_tls
from tests.frozen import FROZEN, thaw
from tests.harness.ports import free_address
from tests.harness.unattended import SHORT_MATCH, unattended_server
from tests.node.processes import read_files, run_checked
from tests.node.simulated_commands import Computers, computers

__all__ = ["computers", "without_tls"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]


async def serve(computers: Computers, *options: str, name: str = "Club") -> str:
    """Start a server or restart it, and return the secret in its link."""
    if name in computers.nodes:
        await computers.stop(name)
    return await read_secret(computers.start(name, "host", "--unattended", *options))


def stack_of(view: Json) -> int:
    chips: int = view["players"][str(view["me"])]["stack"]
    return chips


@pytest.mark.process
def test_link_and_match_outlast_a_kill(tmp_path: Path) -> None:
    links, chains = set(), set()
    with unattended_server(root := tmp_path / "server", *SHORT_MATCH) as in_lobby:
        links.add(in_lobby.link)
    for number in 1, 2:
        with unattended_server(root, *SHORT_MATCH) as server:
            links.add(server.link)
            chains.add(trio.run(come_and_go, server.code, number)["chain"])
    assert (len(links), len(chains)) == (1, 1)


async def test_link_outlasts_a_restart_and_new_options_apply_from_the_next_match(
    computers: Computers,
) -> None:
    code = await serve(computers, *SHORT_MATCH)
    as_visitor = partial(visit, computers, "Club", code)
    first = await as_visitor(1)
    assert await serve(computers, *SHORT_MATCH, "--buy-in", "2000", "--name", "Rich") == code
    second, third = await as_visitor(2, finishes=True), await as_visitor(3, finishes=True)
    assert await serve(computers, *SHORT_MATCH) == code
    fourth = await as_visitor(4)
    assert first["chain"] == second["chain"]
    assert [(view["table"], stack_of(view)) for view in (second, third, fourth)] == [
        ("Club's table", 1_000),
        ("Rich", 2_000),
        ("Club's table", 1_000),
    ]


@pytest.mark.parametrize("has_ended", [False, True])
async def test_server_on_a_copy_of_its_directory_starts_another_game(
    computers: Computers, tmp_path: Path, has_ended: bool
) -> None:
    code = await serve(computers, *SHORT_MATCH)
    stuck = await visit(computers, "Club", code, 1, finishes=has_ended)
    await computers.stop("Club")
    shutil.copytree(tmp_path / "Club", tmp_path / "copy")
    assert await serve(computers, *SHORT_MATCH, name="copy") == code
    assert (await visit(computers, "copy", code, 2, finishes=True))["chain"] != stuck["chain"]


@pytest.mark.parametrize("options", [(), ("--public-url", "https://127.0.0.1:9")])
async def test_invite_commands_print_the_phones_link(computers: Computers, options) -> None:
    code = await serve(computers, *SHORT_MATCH, *options)
    origin = options[1] if options else "http://"
    for number in 1, 2:  # In the lobby, and then at the table.
        shown = await computers.type("Club", "invite")
        assert shown.startswith(origin)
        assert re.findall(r"#invite=(\w+)", shown) == [code]
        link = shown.split()[0]
        assert qr_text(link).strip() in await computers.type("Club", "invite qr")
        (new,) = re.findall(r"#invite=(\w+)", await computers.type("Club", "invite reset"))
        assert code != new == await read_secret(computers.nodes["Club"])
        await visit(computers, "Club", code := new, number)
    async with await open_control(computers.data_dir("Club").root) as node:
        answer = await send_request(node, ResetInvite())
    assert answer.note.startswith("The old link admits nobody now.")


async def test_chosen_group_keeps_its_name(computers: Computers) -> None:
    code = await serve(computers, *SHORT_MATCH, "--name", "Friday")
    await visit(computers, "Club", code, 1, finishes=True)
    group = load_table(computers.data_dir("Club").require_current().table).descriptor.group
    await serve(computers, *SHORT_MATCH, "--group", group.hex())
    assert (await visit(computers, "Club", code, 2))["table"] == "Friday"


async def test_server_whose_disk_was_full_drops_its_old_games_and_plays_on(
    computers: Computers, monkeypatch: pytest.MonkeyPatch
) -> None:
    code, data_dir = await serve(computers, *SHORT_MATCH), computers.data_dir("Club")
    as_visitor = partial(visit, computers, "Club", code)
    await as_visitor(1, finishes=True)
    running = await as_visitor(2)
    await computers.stop("Club")
    with monkeypatch.context() as patch:
        patch.setattr("node.results.served_games.ROOM_BYTES_MIN", 1 << 62)
        make_room(data_dir)
    assert data_dir.table_ids() == [bytes.fromhex(running["chain"])]
    assert await serve(computers, *SHORT_MATCH) == code
    assert (await as_visitor(3, finishes=True))["chain"] == running["chain"]
    report = await computers.call("Club", GetStandings())
    assert [player.name for player in report.history.players] == ["Guest 3"]


async def test_server_changes_no_game_that_an_earlier_release_has_stored(
    computers: Computers, tmp_path: Path
) -> None:
    data_dir = DataDir(root := tmp_path / "Club")
    thaw(FROZEN / "0.5.0", root)
    write_config(data_dir, "Anna", str(free_address()))
    tables, (group,) = data_dir.table_ids(), ResultStore(data_dir.results, b"").groups()
    files = {path: path.read_bytes() for path in data_dir.results.glob("*.result")}
    files |= read_files(data_dir.tables_root)
    code = await serve(computers, *SHORT_MATCH, "--keep-games", "1", "--group", group.hex())
    await visit(computers, "Club", code, 1, finishes=True)
    last = await visit(computers, "Club", code, 2, finishes=True)
    assert {*data_dir.table_ids()} == {*tables, bytes.fromhex(last["chain"])}
    assert [path for path, content in files.items() if path.read_bytes() != content] == []


async def test_preset_has_the_rules_of_the_apps_form(computers: Computers) -> None:
    code = await serve(computers, "--preset", "crapless", "--rule=minutes=5")
    await visit(computers, "Club", code, 1)
    table = load_table(computers.data_dir("Club").require_current().table)
    _, expected = table_settings(TableRequest("Club", preset="crapless"))
    assert params_of(table) == replace(decode_params(expected), minutes=5)


@pytest.mark.process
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
