"""The life cycle of a node: going Home, failures, the move to the next table, and warnings."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.analysis.sources import Recording
from node.analysis.summary import summarize_recordings
from node.control.control import Control, NodeAccess
from node.control.control_socket import open_control
from node.control.requests import GetWarnings, NextGame
from node.errors import NodeEndedError, NoTableError, OperatorError
from node.game.params import GameParams, encode_params
from node.group.roles.lobby_host import NewTable
from node.group.stored_tables import store_new_table
from node.lifecycle.node import (
    AtHome,
    AtTable,
    Hosting,
    Joining,
    Node,
    NodeOptions,
    Stage,
    Starting,
    Stopped,
)
from node.network.invite import Invite, parse_invite
from node.recording.ring_buffer import newest_entry
from node.replica.membership import EndGame, SetLocked
from node.runtime.events import BlockFinalized, StageChanged
from node.storage.config import Config, DataDir
from node.storage.files import write_file
from node.storage.table_file import Table
from tests.harness.ports import free_ports, occupy
from tests.node.group.stored_groups import GROUP, KEYS, earlier_results, group_table
from tests.node.nodes import solo_node
from tests.node.storage.disk_errors import hidden_by_disk_error
from tests.node.tables import HOST, LOOPBACK_CONFIG, make_table
from transport.base import Address

PARAMS = encode_params(GameParams())


@asynccontextmanager
async def node_at_home(root: Path, name: str, *, has_home: bool = True) -> AsyncIterator[Node]:
    node = Node(DataDir(root / name), NodeOptions(has_home=has_home, confirms=True), KEYS[name])
    with trio.fail_after(30):
        async with node.running():
            yield node


def config_of(name: str, port: int = 0) -> Config:
    return Config(nickname=name, listen=Address(HOST, port))


def store_table(node: Node, name: str, port: int = 0) -> Table:
    table = group_table({name: port or free_ports(1)[0]})
    store_new_table(node.data_dir, table)
    return table


async def reach[S: Stage](node: Node, kind: type[S]) -> S:
    stage = await node.stage.wait_for(lambda stage: isinstance(stage, kind))
    assert isinstance(stage, kind)
    return stage


async def open_lobby(node: Node, name: str, plan: NewTable) -> Invite:
    node.host(config_of(name), plan)
    return parse_invite((await reach(node, Hosting)).lobby.invite)


@pytest.mark.slow
@pytest.mark.parametrize("stage", [AtHome, Joining, Hosting, Starting, AtTable])
async def test_node_goes_home_from_each_stage_and_can_then_play_again(
    tmp_path: Path, stage: type[Stage]
) -> None:
    lobby = NewTable(name="friday", params=PARAMS)
    async with node_at_home(tmp_path, "Anna") as anna, node_at_home(tmp_path, "Ben") as ben:
        table = store_table(anna, "Anna")
        if stage is Joining:
            anna.join(config_of("Anna"), await open_lobby(ben, "Ben", lobby))
            await anna.stage.wait_for(lambda now: isinstance(now, Joining) and now.lobby)
        elif stage is Hosting:
            anna.host(config_of("Anna"), lobby)
        elif stage is not AtHome:
            anna.resume(LOOPBACK_CONFIG, table)
        await reach(anna, stage)
        if stage is not AtHome:
            with pytest.raises(OperatorError, match="go to Home first"):
                anna.resume(LOOPBACK_CONFIG, table)
        anna.go_home()
        assert await reach(anna, AtHome) == AtHome()
        with pytest.raises(NoTableError, match="not at a table"):
            await Control(anna).view()
        anna.resume(LOOPBACK_CONFIG, table)
        (result,) = await Control(anna).submit([SetLocked(1)])
        assert result.height > 0


async def test_node_without_home_stops_instead(tmp_path: Path) -> None:
    async with solo_node(DataDir(tmp_path)) as node:
        node.go_home()
        with pytest.raises(NoTableError):
            await Control(node).submit([SetLocked(1)])
        await reach(node, Stopped)
        node.go_home()
        with pytest.raises(NodeEndedError):
            await Control(node).view()


async def test_failed_activity_leads_home_with_its_error_and_can_be_repeated(
    tmp_path: Path,
) -> None:
    (port,) = free_ports(1)
    async with node_at_home(tmp_path, "Anna") as node:
        table = store_table(node, "Anna", port)
        async with await occupy(Address(HOST, port)):
            node.resume(config_of("Anna", port), table)
            with pytest.raises(NoTableError, match="not at a table"):
                await Control(node).view()
        error = (await reach(node, AtHome)).error
        assert isinstance(error, OperatorError)
        assert str(port) in str(error)
        node.resume(LOOPBACK_CONFIG, table)
        assert (await Control(node).view()).me == 0


async def test_table_that_was_deleted_since_it_was_listed_is_not_resumed(tmp_path: Path) -> None:
    async with node_at_home(tmp_path, "Anna") as node:
        deleted, current = store_table(node, "Anna"), make_table(1)[0]
        store_new_table(node.data_dir, current)
        node.data_dir.table_dir(deleted.chain_id).table.unlink()
        node.resume(LOOPBACK_CONFIG, deleted)
        with pytest.raises(NoTableError):
            await node.at_table()
        assert "was deleted" in str((await reach(node, AtHome)).error)
        assert node.data_dir.current() == node.data_dir.table_dir(current.chain_id)


@pytest.mark.parametrize("lasts_for", ["activity", "table"])
async def test_failed_service_ends_its_activity_but_not_the_node(
    tmp_path: Path, lasts_for: str
) -> None:
    failure = OperatorError("the file is damaged")

    async def fail(*_table: object) -> None:
        raise failure

    async with node_at_home(tmp_path, "Anna") as node, trio.open_nursery() as nursery:
        table = store_table(node, "Anna")
        nursery.start_soon(
            node.for_each_table if lasts_for == "table" else node.for_each_activity, fail
        )
        for _ in range(2):
            node.resume(LOOPBACK_CONFIG, table)
            assert (await reach(node, AtHome)).error is failure
        nursery.cancel_scope.cancel()


async def test_failed_activity_of_a_node_without_home_is_raised(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    failure = pytest.RaisesExc(OperatorError, match=str(port))
    with pytest.RaisesGroup(failure, flatten_subgroups=True):
        async with (
            await occupy(Address(HOST, port)),
            node_at_home(tmp_path, "Anna", has_home=False) as node,
        ):
            node.resume(config_of("Anna", port), store_table(node, "Anna", port))
            await trio.sleep_forever()


async def end_and_continue(client: NodeAccess) -> str:
    """End the game and consent to the next one. Return the id of the old table."""
    await client.submit([EndGame()])
    old = await client.wait_for_view(lambda view: view.ended)
    await client.call(NextGame())
    return old.chain


@pytest.mark.slow
async def test_request_during_a_move_waits_and_is_answered_by_the_next_table(
    tmp_path: Path,
) -> None:
    async with solo_node(DataDir(tmp_path)) as node:
        old, client = await node.at_table(), Control(node)
        chain = await end_and_continue(client)
        await old.runtime.ended.wait()
        assert node.table is None
        (result,) = await client.submit([SetLocked(1)])
        assert (result.height > 0, result.receipt.code) == (True, 0)
        assert (await client.view()).chain != chain
        assert (await node.at_table()).runtime.replica.final.membership.is_locked


@pytest.mark.slow
async def test_control_connection_and_subscription_survive_a_move(tmp_path: Path) -> None:
    async with solo_node(DataDir(tmp_path)), await open_control(tmp_path) as client:
        connection = client._connection
        async with client.watch(StageChanged, BlockFinalized) as events:
            chain = await end_and_continue(client)
            # A subscription that had to connect again would report `EventsDropped`.
            while (event := await events.receive()) != StageChanged():
                assert isinstance(event, BlockFinalized)
            assert await events.receive() == StageChanged()
            (result,) = await client.submit([SetLocked(1)])
            event = await events.receive()
            assert isinstance(event, BlockFinalized)
            assert event.height == 1 <= result.height
        assert (await client.view()).chain != chain
        assert client._connection is connection


@pytest.mark.slow
@pytest.mark.parametrize(
    ("host", "stack", "warning"),
    [
        ("Anna", 8_400, ""),
        ("Anna", 5_000, "Carla 8,400 instead of 5,000"),
        ("Stranger", 8_400, "you have not played in that group with the computer"),
    ],
)
async def test_wrong_opening_stack_or_unknown_host_stays_a_warning_until_the_player_goes_home(
    tmp_path: Path, host: str, stack: int, warning: str
) -> None:
    plan = NewTable(name="friday", params=PARAMS, seats=2, group=GROUP, keeps_stacks=True)
    async with node_at_home(tmp_path, host) as other, node_at_home(tmp_path, "Carla") as carla:
        earlier_results(other.data_dir.results, host, stack)
        earlier_results(carla.data_dir.results, "Carla")
        carla.join(config_of("Carla"), await open_lobby(other, host, plan))
        await reach(carla, AtTable)
        warnings = tuple(map(str, carla.notices.warnings))
        assert [warning in text for text in warnings] == ([True] if warning else [])
        assert await Control(carla).call(GetWarnings()) == warnings
        carla.go_home()
        await reach(carla, AtHome)
        assert carla.notices.warnings == ()


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["store.db is damaged", "cannot listen on"])
async def test_error_that_keeps_a_table_from_opening_is_logged_and_quoted(
    tmp_path: Path, reason: str
) -> None:
    (port,) = free_ports(1)
    async with node_at_home(tmp_path, "Anna") as node:
        table = store_table(node, "Anna", port)
        root = node.data_dir.table_dir(table.chain_id).root
        node.resume(config_of("Anna", port), table)
        await reach(node, AtTable)
        node.go_home()
        await reach(node, AtHome)
        before, last_entry = summarize_recordings([Recording(root)]), newest_entry(root)
        if is_damaged := "damaged" in reason:
            (root / "store.db").write_bytes(b"x" * 8_192)
            (root / "store.db-wal").unlink(missing_ok=True)
        async with await occupy(Address(HOST, port)):
            node.resume(config_of("Anna", port), table)
            await reach(node, AtHome)
    logged = (node.data_dir.root / "node.log").read_text("utf-8").splitlines()
    assert [reason in line for line in logged if "level=ERROR" in line] == [True]
    for force_replay in False, True:
        after = summarize_recordings([Recording(root, force_replay)])
        assert [reason in each.text for each in after.quotes if each.level == "error"] == [True]
        assert after.has_problems
        assert not after.gaps
        assert after.table.reports[0].runs[0] == before.table.reports[0].runs[0]
    assert all(run.recorded.saved_reports() for run in Recording(root).runs())
    assert (newest_entry(root) == last_entry) == is_damaged


async def test_disk_error_in_the_cleanup_does_not_hide_why_the_node_stopped(tmp_path: Path) -> None:
    data_dir = DataDir(tmp_path / "Anna")
    write_file(data_dir.version_mark, b"rules 9999, release 99.0.0\n", replace=False)
    with hidden_by_disk_error(data_dir.tables_root), pytest.raises(OperatorError, match="newer"):
        async with node_at_home(tmp_path, "Anna"):
            pass
    assert data_dir.version_mark.exists()
