"""Old games do not fill the disk, and deleting one never lets a node sign twice."""

import os
import shutil
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pytest
import trio

from netsim.cluster.genesis import build_signed_table, member_keys
from node.control.control import Control
from node.control.requests import LeaveTable, NextGame
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Roll, Sit
from node.game.params import GameParams, encode_params
from node.group.presence import Computer
from node.group.stored_tables import own_shares, store_admitted, store_new_table
from node.lifecycle.node import Node, NodeOptions
from node.network.address_book import AddressEntry, genesis_entries
from node.recording.ring_buffer import RING_BYTES_MAX, RING_DIR
from node.replica.membership import EndGame
from node.results.result_exchange import ResultExchange, ResultOffer
from node.results.result_store import ResultStore, Source
from node.results.stored_games import delete_empty_games, delete_files, list_games
from node.results.summary import PlayerResult, Result, Status, Summary
from node.storage.config import DataDir
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, load_keys
from node.storage.player import create_player
from node.storage.table_file import Table, member_of
from node.storage.wal import SECTOR_BYTES, WAL_BYTES, WAL_FILE
from node.storage.watermark import WATERMARK_FILE, SigningWatermark
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_ports
from tests.node.checkpoints import continuation
from tests.node.nodes import running_node
from tests.node.storage.store_child import CHAIN_ID, OWNER, make_batch
from tests.node.tables import HOST, LOOPBACK_CONFIG
from tests.node.web.apps import App

PARAMS = encode_params(GameParams())


@pytest.fixture
def anna(tmp_path: Path) -> DataDir:
    create_player(data_dir := DataDir(tmp_path / "anna"), LOOPBACK_CONFIG)
    return data_dir


def keys_of(data_dir: DataDir) -> Keys:
    return load_keys(data_dir.identity)


def results_of(data_dir: DataDir) -> ResultStore:
    return ResultStore(data_dir.results, keys_of(data_dir).identity.public_key)


def files_of(data_dir: DataDir, table: Table) -> list[str]:
    return [path.name for path in data_dir.table_dir(table.chain_id).root.iterdir()]


def watermark_of(data_dir: DataDir, table: Table) -> SigningWatermark:
    return SigningWatermark(data_dir.table_dir(table.chain_id).root, table.chain_id)


def add_table(data_dir: DataDir, continues: Table | None = None) -> Table:
    """Store a one-player table: the first of a new group, or the next one of a game."""
    keys, nonce = keys_of(data_dir), bytes([len(data_dir.table_ids()) + 1]) * 16
    addresses = [(f"{HOST}:{free_ports(1)[0]}",)]
    table = build_signed_table([keys], PARAMS, nonce=nonce, addresses=addresses)
    if continues is not None:
        table = continuation(continues, table, keys, continues.descriptor.group)
    store_new_table(data_dir, table)
    return table


def add_result(
    data_dir: DataDir,
    table: Table,
    status: Status,
    *,
    net: int = 0,
    others: Sequence[PlayerResult] = (),
) -> None:
    """Give a table an empty store, and a result that is otherwise invented."""
    me, descriptor = keys_of(data_dir).identity.public_key, table.descriptor
    summary = Summary(
        descriptor.group, table.chain_id, descriptor.name, descriptor.version, 0,
        len(data_dir.table_ids()), status, (me,), (me,), 500, 500 - net, 0,
        (PlayerResult(me, "anna", 0, 0, 100, 100 + net), *others), descriptor.continues,
    )  # fmt: skip
    assert results_of(data_dir).add(Result(summary, b""), Source.OWN)
    if status != Status.ROLL_PENDING:  # A node would replace this result from the store.
        NodeJournal(data_dir.table_dir(table.chain_id).root, table.chain_id, b"owner").close()


async def end_game(node: Node) -> None:
    await Control(node).submit((EndGame(),))
    await Control(node).wait_for_view(lambda view: view.ended)


# Recordings and the write-ahead log.


@pytest.mark.slow
async def test_node_deletes_the_oldest_recordings_of_other_tables_first(anna: DataDir) -> None:
    tables = [add_table(anna) for _ in range(3)]
    paths = [
        anna.table_dir(tables[index].chain_id).root / RING_DIR / f"{age + 1:08}.rec"
        for age, index in enumerate((2, 1, 0, 1))
    ]
    for seconds, path in enumerate(paths):
        path.parent.mkdir(exist_ok=True)
        path.touch()
        os.truncate(path, RING_BYTES_MAX // 4 if seconds else 100)
        os.utime(path, (seconds, seconds))
    os.truncate(paths[1], RING_BYTES_MAX // 2)
    os.utime(paths[1], (1, 1))
    async with running_node(anna, tables[2], keys_of(anna)):
        pass
    assert [path.exists() for path in paths] == [True, False, True, True]


def test_closed_journal_frees_its_log_and_can_vote_at_once_afterwards(tmp_path: Path) -> None:
    watermark = SigningWatermark(tmp_path, CHAIN_ID)
    watermark.initialize()
    for number in (1, 2):
        with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER, watermark)) as journal:
            assert watermark.signing_floor(journal.newest_vote()).view == 0
            assert (tmp_path / WAL_FILE).stat().st_size == WAL_BYTES
            journal.append(make_batch(number))
        assert (tmp_path / WAL_FILE).stat().st_size == SECTOR_BYTES


def test_log_is_kept_after_a_failed_checkpoint(tmp_path: Path) -> None:
    with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER)) as journal:
        journal.append(make_batch(1))
        journal._writer.execute("PRAGMA query_only = ON")
        with pytest.raises(OperatorError):
            journal.checkpoint()
    with closing(NodeJournal(tmp_path, CHAIN_ID, OWNER)) as journal:
        assert journal.newest_vote() > (0, 0)


# Games without a roll.


@pytest.mark.slow
async def test_game_without_a_roll_is_deleted_once_the_node_has_left_it(anna: DataDir) -> None:
    first, keys = add_table(anna), keys_of(anna)
    with trio.fail_after(TIMEOUT_SECONDS):
        async with running_node(anna, first, keys) as node:
            await end_game(node)
            await Control(node).call(NextGame(action="new"))
            await node.stage.wait_for(lambda _: node.table and node.table.runtime.table != first)
            second = (await node.at_table()).runtime.table
            await end_game(node)
            result = node.results.get(first.chain_id)
            assert len(anna.tables()) == 2
            await Control(node).call(LeaveTable())
            await node.wait_stopped()
    assert files_of(anna, first) == files_of(anna, second) == [WATERMARK_FILE]
    results = results_of(anna)
    assert (anna.current(), results.all()) == (None, [])

    # A peer still has the result.
    assert result is not None
    exchange = ResultExchange(
        results, first.descriptor.group, b"", lambda chain_id: own_shares(anna, keys, chain_id)
    )
    assert not exchange.wants(
        b"peer", ResultOffer(first.chain_id, result.summary.height, bytes(32))
    )
    assert not results.add(result, Source.VERIFIED, b"peer")


@pytest.mark.slow
@pytest.mark.parametrize("rolls", [False, True])
async def test_home_deletes_an_ended_game_after_a_crash_unless_it_had_a_roll(
    anna: DataDir, *, rolls: bool
) -> None:
    table = add_table(anna)
    with trio.fail_after(TIMEOUT_SECONDS):
        async with running_node(anna, table, keys_of(anna)) as node:
            if rolls:
                # The line bets cancel out, except on a 12, so the net does not reveal the roll.
                bets = (PlaceBet(0, kind, 0, 10) for kind in (CrapsBet.PASS, CrapsBet.DONT_PASS))
                assert not any(
                    result.receipt.code for result in await Control(node).submit((Sit(0), *bets))
                )
                while not (await node.at_table()).runtime.rolls:
                    await Control(node).submit((Roll(0),))
            await end_game(node)
    shutil.rmtree(anna.results)
    assert len(Node(anna, NodeOptions(has_home=True)).games()) == rolls
    assert (files_of(anna, table) == [WATERMARK_FILE]) != rolls


@pytest.mark.parametrize(
    ("first_status", "last_status", "net", "is_deleted"),
    [
        (Status.OPEN, Status.ENDED, 0, True),
        (Status.ENDED, Status.OPEN, 0, False),
        (Status.ENDED, None, 0, False),
        (Status.ENDED, Status.ENDED, 5, False),
    ],
)
def test_continued_game_is_deleted_only_as_a_whole(
    anna: DataDir,
    first_status: Status,
    last_status: Status | None,
    net: int,
    *,
    is_deleted: bool,
) -> None:
    add_result(anna, first := add_table(anna), first_status)
    last = add_table(anna, continues=first)
    if last_status is not None:
        ben = PlayerResult(bytes(32), "ben", 0, 0, 100, 100)
        add_result(anna, last, last_status, net=net, others=[ben])
    delete_empty_games(anna, results_of(anna))
    assert len(anna.tables()) == (0 if is_deleted else 2)


def test_interrupted_deletion_is_completed_but_a_table_joined_again_is_kept(anna: DataDir) -> None:
    add_result(anna, table := add_table(anna), Status.ENDED)
    store = anna.table_dir(table.chain_id).root / "store.db"
    results_of(anna).mark_empty([table.chain_id])
    store.unlink()
    delete_empty_games(anna, results_of(anna))
    assert (files_of(anna, table), results_of(anna).all()) == ([WATERMARK_FILE], [])
    store_new_table(anna, table)
    add_result(anna, table, Status.OPEN)
    delete_empty_games(anna, results_of(anna))
    assert len(anna.tables()) == 1


def test_nothing_is_deleted_from_an_exported_seat(anna: DataDir) -> None:
    table = add_table(anna)
    anna.moved.touch()
    with pytest.raises(OperatorError, match="was exported"):
        delete_files(anna, table.chain_id)


# Signing after a deletion.


@pytest.mark.parametrize("fault", ["", "copy", "damage"])
def test_deleted_table_that_is_joined_again_has_a_signing_floor(
    anna: DataDir, tmp_path: Path, fault: str
) -> None:
    table = add_table(anna)
    for view in (5, 100):
        watermark_of(anna, table).raise_to(0, view)
    if fault == "copy":
        anna = DataDir(shutil.copytree(anna.root, tmp_path / "copy"))
    elif fault == "damage":
        with (anna.table_dir(table.chain_id).root / WATERMARK_FILE).open("r+b") as file:
            file.seek(512)  # The slot with the higher view.
            file.write(b"damage")
    delete_files(anna, table.chain_id)
    store_new_table(anna, table)
    floor = watermark_of(anna, table).signing_floor((0, 0)).view
    assert (floor is None) == bool(fault)
    assert floor is None or floor >= 100


@pytest.mark.parametrize("is_backup", [False, True])
def test_backup_is_recognized_although_its_current_table_was_deleted(
    anna: DataDir, tmp_path: Path, *, is_backup: bool
) -> None:
    delete_files(anna, add_table(anna).chain_id)
    if is_backup:
        anna = DataDir(shutil.copytree(anna.root, tmp_path / "copy"))
    assert floor_after_admission(anna) == (None if is_backup else 0)


def test_backup_is_recognized_without_the_name_of_its_current_table(
    anna: DataDir, tmp_path: Path
) -> None:
    add_table(anna)
    anna = DataDir(shutil.copytree(anna.root, tmp_path / "copy"))
    anna.current_marker.unlink()
    assert floor_after_admission(anna) is None


def floor_after_admission(anna: DataDir) -> int | None:
    table = build_signed_table(member_keys([bytes(32)]), PARAMS)
    own = Computer(member_of(keys_of(anna), "anna"), (f"{HOST}:1",))
    members = (*genesis_entries(table), AddressEntry(own.identity, "anna", ()))
    store_admitted(anna, table, members, own)
    return watermark_of(anna, table).signing_floor((0, 0)).view


# Home.


@pytest.mark.process
def test_home_deletes_a_game_and_then_its_group(anna: DataDir) -> None:
    ben, carl = (PlayerResult(bytes([n]) * 32, f"p{n}", 0, 0, 100, 100) for n in (1, 2))
    add_result(anna, other := add_table(anna), Status.ENDED, net=1, others=[carl])
    add_result(anna, first := add_table(anna), Status.ROLL_PENDING, net=7, others=[ben, carl])
    add_result(anna, last := add_table(anna, continues=first), Status.OPEN)
    results = results_of(anna)
    for player, table in ((ben, first), (carl, other)):
        results.set_alias(player.identity.hex(), f"{player.name}'s phone")
        results.mark_hosted(table.descriptor.group)
    with App(anna.root) as app:
        group, kept = app.call("app")["groups"]
        (game,) = group["games"]
        assert (game["has_unsettled_roll"], kept["games"][0]["has_unsettled_roll"]) == (True, False)
        for kind, own_id in (("games", game["id"]), ("groups", group["id"])):
            assert app.call(f"app/{kind}/{own_id}/delete", {})["code"] == "refused"
            assert app.call(f"app/{kind}/00/delete", {})["code"] == "not_found"
        assert len(anna.tables()) == 3
        state = app.call(f"app/games/{game['id']}/delete?force=1", {})
        assert state["groups"] == [group | {"games": []}, kept]
        assert files_of(anna, first) == files_of(anna, last) == [WATERMARK_FILE]
        assert app.call(f"app/groups/{group['id']}/delete", {})["groups"] == [kept]
        results = results_of(anna)
        assert [held.summary.chain_id for held in results.all()] == [other.chain_id]
        assert results.labels.hosted == (other.descriptor.group,)
        assert [identity for identity, _ in results.labels.aliases] == [carl.identity]
        assert app.call(f"app/groups/{kept['id']}/delete", {})["groups"] == []
        assert files_of(anna, other) == [WATERMARK_FILE]


def test_table_cannot_continue_a_game_of_another_group(anna: DataDir) -> None:
    """Its host could otherwise keep the player from resuming that game, or have it deleted."""
    unfinished, other = add_table(anna), add_table(anna)
    hostile = continuation(unfinished, other, keys_of(anna), other.descriptor.group)
    store_new_table(anna, hostile)
    add_result(anna, unfinished, Status.OPEN)
    add_result(anna, hostile, Status.ENDED)
    delete_empty_games(anna, results_of(anna))
    games = {game.chain_id: game for game in list_games(anna, results_of(anna))}
    assert games.keys() == {unfinished.chain_id, other.chain_id}
    assert games[unfinished.chain_id].unfinished_table == unfinished
