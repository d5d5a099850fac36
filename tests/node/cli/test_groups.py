"""One data directory holds a player's tables: first use, `start`, next games and `tables`."""

import json
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from consensus.encoding import encode
from consensus.protocol.effects import BlockLogged, FinalLogged
from netsim.cluster.genesis import build_signed_table
from node.app.hosting import plan_table
from node.cli.main import run_command
from node.cli.options import command_text
from node.errors import OperatorError
from node.game.params import GameParams, decode_params, encode_params
from node.group.next_table.facts import Facts, JoinerFacts
from node.group.next_table.lobby import Lobby, Screen
from node.group.next_table.lobby_screen import stack_notes
from node.group.presence import Computer, Terms
from node.group.roles.lobby_host import NewTable
from node.group.roster import Roster
from node.group.stored_tables import store_admitted, store_new_table
from node.network.address_book import genesis_entries
from node.replica.genesis import Descriptor
from node.replica.names import name_key
from node.results.people import People
from node.results.result_store import ResultStore, Source
from node.results.stored_games import delete_table, find_group, list_games
from node.results.summary import PlayerResult, Result, Status, Summary
from node.settings.new_table import TableRequest, table_settings
from node.settings.table_arguments import TableArguments
from node.settings.table_rules import change_params
from node.storage.config import DataDir, read_config
from node.storage.files import lock_data_dir, write_atomic, write_file
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, load_keys
from node.storage.table_file import TABLE_TAG, Table, load_table, member_of
from node.storage.watermark import WATERMARK_FILE, SigningWatermark
from node.system import IS_WINDOWS
from tests.english import english
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.checkpoints import continuation
from tests.node.processes import (
    UNTIMED_OPTIONS,
    Process,
    is_node_running,
    messages,
    new_data_dir,
    read_files,
    run_checked,
    start,
    wait_until,
)

PARAMS = encode_params(GameParams())
LOOPBACK = ("--listen", "127.0.0.1:0")


@pytest.fixture
def anna(tmp_path: Path) -> DataDir:
    return DataDir(new_data_dir(tmp_path / "anna"))


def add_table(data_dir: DataDir, name: str, status: Status | None, stack: int = 10_000) -> Table:
    """Store a one-player table as the current one, with a result unless `status` is None."""
    keys, number = load_keys(data_dir.identity), len(data_dir.table_ids()) + 1
    table = build_signed_table(
        [keys], PARAMS, name=name, nonce=bytes([number]) * 16, addresses=[("127.0.0.1:7000",)]
    )
    store_new_table(data_dir, table)
    if status is not None:
        identity = keys.identity.public_key
        summary = Summary(
            table.descriptor.group, table.chain_id, name, 3, 0, number, status, (identity,),
            (identity,), stack, 10_000, 0, (PlayerResult(identity, "anna", 0, 0, 10_000, stack),),
        )  # fmt: skip
        assert ResultStore(data_dir.results, identity).add(Result(summary, b""), Source.OWN)
    return table


def watermark_of(data_dir: DataDir, table: Table) -> SigningWatermark:
    return SigningWatermark(data_dir.table_dir(table.chain_id).root, table.chain_id)


def current_table(data_dir: DataDir) -> Table:
    return load_table(data_dir.require_current().table)


# The layout.


def test_each_table_keeps_its_own_watermark_even_if_it_is_stored_again(anna: DataDir) -> None:
    first = add_table(anna, "friday", None)
    watermark_of(anna, first).raise_to(2, 5)
    second = add_table(anna, "monday", None)
    assert current_table(anna) == second
    store_new_table(anna, first)
    assert current_table(anna) == first
    assert [watermark_of(anna, table).position for table in (first, second)] == [(2, 37), (0, 0)]


@pytest.mark.parametrize(("content", "floor"), [(b"", 0), (bytes(600), 0), (b"damaged", None)])
def test_node_may_vote_at_a_table_whose_watermark_a_crash_left_blank(
    anna: DataDir, content: bytes, floor: int | None
) -> None:
    table = build_signed_table([load_keys(anna.identity)], PARAMS)
    write_file(anna.table_dir(table.chain_id).root / WATERMARK_FILE, content, replace=False)
    store_new_table(anna, table)
    assert watermark_of(anna, table).signing_floor((0, 0)).view == floor


@pytest.mark.parametrize("is_founder", [False, True])
@pytest.mark.parametrize("is_backup", [False, True])
def test_player_that_joins_a_running_table_from_a_backup_needs_the_recovery_check(
    anna: DataDir, tmp_path: Path, is_backup: bool, is_founder: bool
) -> None:
    add_table(anna, "friday", None)
    data_dir = DataDir(shutil.copytree(anna.root, tmp_path / "backup")) if is_backup else anna
    keys = load_keys(anna.identity)
    founder = keys if is_founder else Keys(bytes(32))
    table = build_signed_table([founder], PARAMS, name="later", addresses=[("127.0.0.1:7000",)])
    members, own = [*genesis_entries(table)], Computer(member_of(keys, "anna"))
    if not is_founder:
        members.append(replace(members[0], identity=own.identity, nickname="anna"))
    store_admitted(data_dir, table, members, own)
    assert watermark_of(data_dir, table).signing_floor((0, 0)).view == (None if is_backup else 0)


def test_hint_has_the_data_option_only_if_the_directory_is_not_the_default(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("BITCRAPS_HOME", "/games/anna")
    assert command_text(DataDir(Path("/games/anna")), "play") == "`bitcraps play`"
    quoted = '"my game"' if IS_WINDOWS else "'my game'"
    assert command_text(DataDir(Path("my game")), "play") == f"`bitcraps play --data {quoted}`"


def test_game_that_its_group_has_continued_is_not_unfinished(
    anna: DataDir, capsys: pytest.CaptureFixture[str]
) -> None:
    old = add_table(anna, "friday", Status.OPEN)
    new = continuation(old, old, load_keys(anna.identity), old.descriptor.group)
    store_new_table(anna, new)
    other_group = add_table(anna, "monday", Status.OPEN)
    games = list_games(anna, ResultStore(anna.results, b""))
    assert [game.unfinished_table for game in games] == [None, other_group, new]
    assert run_command(["tables", "--data", str(anna.root)]) == 0
    assert "  continued  " in capsys.readouterr().out


# Deleting a table.


def test_deleted_table_keeps_its_result_and_its_watermark(anna: DataDir) -> None:
    old = add_table(anna, "friday", Status.OPEN)
    table_dir = anna.table_dir(old.chain_id)
    NodeJournal(table_dir.root, old.chain_id, b"owner").close()
    watermark_of(anna, old).raise_to(1, 9)
    add_table(anna, "monday", None)
    assert (
        run_command(["tables", "--data", str(anna.root), "--delete", old.chain_id.hex()[:8]]) == 0
    )
    assert [path.name for path in table_dir.root.iterdir()] == ["sign.mark"]
    game = find_group(list_games(anna, ResultStore(anna.results, b"")), old.descriptor.group.hex())
    assert (game.group, game.unfinished_table) == (old.descriptor.group, None)
    store_new_table(anna, old)
    floor = watermark_of(anna, old).signing_floor((0, 0))
    assert floor.view is not None
    assert (floor.epoch, floor.view) > (1, 9)


@pytest.mark.parametrize(
    ("status", "is_current", "reason"),
    [
        (None, False, "result of this table is not stored"),
        (Status.ROLL_PENDING, False, "last roll of this table is pending"),
        (Status.OPEN, True, "is your current table"),
    ],
)
def test_table_that_is_still_needed_is_not_deleted(
    anna: DataDir, status: Status | None, is_current: bool, reason: str
) -> None:
    table = add_table(anna, "friday", status)
    if not is_current:
        add_table(anna, "monday", None)
    before = read_files(anna.root)
    with pytest.raises(OperatorError, match=reason):
        delete_table(anna, table.chain_id)
    assert read_files(anna.root) == before


def test_table_with_a_block_after_its_result_or_a_running_node_is_not_deleted(
    anna: DataDir,
) -> None:
    table = add_table(anna, "friday", Status.ENDED)
    root = anna.table_dir(table.chain_id).root
    with lock_data_dir(root), pytest.raises(OperatorError, match="already running"):
        delete_table(anna, table.chain_id)
    with closing(NodeJournal(root, table.chain_id, b"owner")) as journal:
        block = BlockLogged(hash=bytes(32), height=1, view=1, header=b"", body=b"")
        journal.append([block, FinalLogged(height=1, view=1, hash=bytes(32), certificate=b"")])
    with pytest.raises(OperatorError, match="not stored"):
        delete_table(anna, table.chain_id)


# The next game.


def test_next_game_inherits_the_rules_that_are_not_given() -> None:
    rules = ("odds=2.5x", "field=5-50", "rebuys_max=1")
    previous, _ = TableArguments(game="craps", buy_in=500, bank=9_000, rules=rules).parse()
    given = TableArguments(
        game="craps", buy_in=10_000, bank=7_000, rules=("field=1-9",), given=frozenset({"bank"})
    )
    expected = TableArguments(
        game="craps", buy_in=500, bank=7_000, rules=(*rules[::2], "field=1-9")
    )
    assert given.with_defaults(previous).encode(2) == expected.encode(2)
    sicbo = TableArguments(game="sicbo", buy_in=1, bank=1, rules=(), given=frozenset({"game"}))
    assert sicbo.with_defaults(previous).rules == ("rebuys_max=1",)


@pytest.mark.parametrize(
    ("known", "notice"),
    [
        ({"anna": 9_000}, ""),
        ({"anna": 8_000}, "By your own results, the stacks should be anna 8,000 instead of 9,000."),
        (
            {"anna": 9_000, "ben": 5},
            "By your own results, the stacks should be ben 5 instead of 700.",
        ),
        ({}, "You have no results of this group, so you cannot check the stacks."),
    ],
)
def test_joiner_compares_the_opening_stacks_with_its_own_results(
    known: dict[str, int], notice: str
) -> None:
    anna, ben = (Computer(member_of(Keys(n.encode().ljust(32)), n)) for n in ("anna", "ben"))
    screen = Screen(
        terms=Terms("friday", encode_params(GameParams(buy_in=700)), keeps_stacks=1),
        computers=(anna, ben), stacks=((anna.identity, 9_000), (ben.identity, 700)),
    )  # fmt: skip
    stacks = {name_key(name): stack for name, stack in known.items()}
    facts = Facts(
        now_ms=0, group=b"", own=ben, roster=Roster(), people=People(), links=(),
        known_name=lambda _: "", role=JoinerFacts(inviter=anna.identity),
    )  # fmt: skip
    lobby = Lobby(facts=facts, peers={}, present=screen, closing_stacks=stacks)
    assert "".join(english(stack_notes(lobby, screen))) == notice


@pytest.mark.process
@pytest.mark.parametrize(
    ("options", "form"),
    [
        ((), TableRequest("anna", preset="casino", rules={"closed": ""})),
        (("--game", "sicbo", "--buy-in", 50_000), TableRequest("anna", "", "sicbo", 50_000)),
    ],
)
def test_host_and_the_form_open_the_same_table(
    anna: DataDir, processes: list[Process], options: tuple[object, ...], form: TableRequest
) -> None:
    processes.append(start("host", "--data", anna.root, "--seats", 1, *options))
    wait_until(lambda: is_node_running(anna.root))
    descriptor = load_table(anna.require_current().table).descriptor
    assert (descriptor.name, descriptor.params) == table_settings(form)


def stop(process: Process) -> str:
    """Stop a command, and return what it wrote to standard error."""
    process.terminate()
    return messages(process.communicate(timeout=TIMEOUT_SECONDS)[1])


@pytest.mark.process
def test_game_after_an_upgrade_opens_with_the_stack_in_the_result(
    anna: DataDir, processes: list[Process]
) -> None:
    old = add_table(anna, "friday", Status.OPEN, stack=8_400)
    write_atomic(anna.table_dir(old.chain_id).table, TABLE_TAG, encode([1, [2]]), replace=True)
    ResultStore(anna.results, b"").mark_hosted(old.descriptor.group)
    processes.append(host := start("host", "--data", anna.root, "--name", "friday", "--seats", 1))
    wait_until(lambda: host.poll() is not None or is_node_running(anna.root))
    assert "rules of the last game cannot be read" in stop(host)
    descriptor = current_table(anna).descriptor
    assert (descriptor.group, descriptor.stacks) == (old.descriptor.group, (8_400,))


@pytest.mark.parametrize(
    ("hands", "option", "keeps_stacks"),
    [(0, None, True), (0, False, False), (5, None, False), (5, True, True)],
)
def test_next_game_keeps_the_stacks_by_default_unless_it_is_a_match(
    anna: DataDir, hands: int, option: bool | None, keeps_stacks: bool
) -> None:
    add_table(anna, "friday", Status.ENDED)
    results = ResultStore(anna.results, load_keys(anna.identity).identity.public_key)
    (last,) = list_games(anna, results)
    arguments = TableArguments(game="craps", buy_in=10_000, bank=None, rules=(f"hands={hands}",))
    plan = plan_table("", arguments, 2, last, results, is_new=False, keeps_stacks=option)
    assert isinstance(plan, NewTable)
    assert plan.keeps_stacks is keeps_stacks


@pytest.mark.process
def test_name_selects_only_a_hosted_group_and_an_id_selects_any(
    anna: DataDir, processes: list[Process]
) -> None:
    visited = add_table(anna, "friday", Status.ENDED, stack=8_400).descriptor.group

    def host(*options: object) -> tuple[Descriptor, str]:
        processes.append(process := start("host", "--data", anna.root, "--seats", 1, *options))
        wait_until(lambda: process.poll() is not None or is_node_running(anna.root))
        errors = stop(process)
        return current_table(anna).descriptor, errors

    own, errors = host("--name", "Friday")
    assert (own.name, own.keeps_stacks) == ("Friday", 0)
    assert own.group != visited
    assert f"add --group {visited.hex()[:16]}." in errors
    second, _ = host("--name", "FRIDAY", "--new-game")
    assert second.group == own.group
    assert second.nonces != own.nonces
    old, _ = host("--group", visited.hex()[:16])
    assert (old.name, old.group, old.stacks) == ("friday", visited, (8_400,))
    assert "'xyz' names 0 of your groups" in host("--group", "xyz")[1]


@pytest.mark.process
def test_new_players_start_a_game_and_later_its_next_game(
    tmp_path: Path, processes: list[Process]
) -> None:
    anna, ben = DataDir(tmp_path / "anna"), DataDir(tmp_path / "ben")

    def open_lobby(*options: object) -> tuple[Process, str]:
        processes.append(host := start("host", "--data", anna.root, *LOOPBACK, *options))
        assert host.stdout is not None
        invite = host.stdout.readline().strip()
        assert invite, host.communicate()
        return host, invite

    def play(*options: object) -> tuple[Process, Process, str]:
        host, invite = open_lobby(*options)
        joiner = start("join", invite, "--data", ben.root, "--nickname", "ben", *LOOPBACK)
        processes.append(joiner)
        wait_until(lambda: "anna, ben" in anna.lobby.read_text())
        run_checked("play", "--data", anna.root, "-c", "start")
        wait_until(lambda: is_node_running(anna.root) and is_node_running(ben.root))
        return host, joiner, invite

    host, joiner, first_invite = play("--nickname", "anna", *UNTIMED_OPTIONS)
    first = current_table(anna)
    assert (first.descriptor.name, read_config(ben).nickname) == ("anna's table", "ben")
    output, _ = run_checked("play", "--data", ben.root, stdin_text="sit\npass 70\nquit\n")
    assert f"`bitcraps play --data {ben.root}`" in output
    stop(host)
    stop(joiner)

    host, _ = open_lobby("--new-game")
    host.kill()
    host.wait()
    assert current_table(anna) == first

    host, joiner, _ = play("--new-game", "--buy-in", 500)
    run_checked("play", "--data", anna.root, stdin_text="sit\nquit\n")
    stop(host)
    errors = stop(joiner)
    second = current_table(ben)
    result = ResultStore(anna.results, b"").get(first.chain_id)
    assert result is not None
    stacks = {player.identity: player.stack for player in result.summary.players}
    assert second.descriptor.stacks == tuple(stacks[m.identity] for m in second.descriptor.members)
    assert "Stacks: anna 1,000, ben 1,000." in errors
    assert "Warning" not in errors
    assert second.descriptor.group == first.descriptor.group
    assert second.addresses == first.addresses
    params = decode_params(second.descriptor.params)
    assert params == change_params(decode_params(first.descriptor.params), ["buy_in=500"])
    status, _ = run_checked("status", "--data", ben.root, "--table", first.chain_id.hex()[:8])
    assert "buy-in 1,000" in status

    processes.append(joiner := start("join", first_invite, "--data", ben.root))
    wait_until(lambda: is_node_running(ben.root))
    stop(joiner)
    assert current_table(ben) == second, "an invite leads to the group's latest game"

    add_table(anna, "other", None)
    delete_table(anna, first.chain_id)
    listed, _ = run_checked(
        "tables", "--data", anna.root, "--delete", second.chain_id.hex(), "--json"
    )
    assert [game["files"] for game in json.loads(listed)] == ["deleted", "deleted", "stored"]
    processes.append(host := start("host", "--data", anna.root, "--seats", 1, "--fresh-stacks"))
    wait_until(lambda: host.poll() is not None or is_node_running(anna.root))
    third = current_table(anna).descriptor
    assert (third.group, third.params) == (first.descriptor.group, second.descriptor.params)
    assert third.stacks == (500,)
