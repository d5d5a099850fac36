"""Nodes with data directories that go from a stopped table to the next one."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import trio.testing

from node.control.control import Control
from node.control.requests import GetDiagnosis, NextGame
from node.errors import OperatorError
from node.game.operations import Sit
from node.game.params import GameParams, encode_params
from node.game.registry import CHECKING_EDGES
from node.group.next_game import Founder, next_descriptor, same_terms
from node.group.summary import PlayerResult
from node.lifecycle.next_game import STALL_SECONDS
from node.lifecycle.node import Node
from node.lifecycle.stored_tables import store_new_table
from node.replica.membership import EndGame, SetLocked
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.table_file import Table, params_of, sign_accept
from node.storage.watermark import SigningWatermark
from tests.node.nodes import running_node
from tests.node.processes import TIMEOUT_SECONDS
from tests.node.tables import make_table

pytestmark = pytest.mark.slow

PARAMS = GameParams()


@asynccontextmanager
async def running(root: Path, table: Table, keys: Keys) -> AsyncIterator[Node]:
    with trio.fail_after(TIMEOUT_SECONDS):
        async with running_node(DataDir(root), table, keys) as node:
            yield node


async def table_after(old: Table, node: Node) -> Table:
    """Wait until the node has moved on from `old`, and return its new table."""
    await node.stage.wait_for(lambda _: node.table and node.table.runtime.table != old)
    return (await node.at_table()).runtime.table


async def test_continue_is_suggested_after_30_seconds_without_a_quorum(
    tmp_path: Path, mock_clock: trio.testing.MockClock
) -> None:
    mock_clock.rate = 1
    table, keys, _ = make_table(2, params=encode_params(PARAMS))
    absent = table.descriptor.members[1].nickname
    async with running(tmp_path, table, keys[0]) as own:
        node = Control(own)
        view = await node.wait_for_view(lambda view: view.next_game.is_possible)
        assert (view.next_game.absent, view.next_game.text) == ((absent,), "")
        mock_clock.jump(STALL_SECONDS)
        view = await node.wait_for_view(lambda view: bool(view.next_game.text))
        advice = f"type `continue` to go on without {absent}"
        assert advice in view.next_game.text
        assert advice in (await node.call(GetDiagnosis()))["player"]


async def test_new_game_needs_an_ended_table_sound_rules_and_consent_to_the_same_offer(
    tmp_path: Path,
) -> None:
    table, keys, _ = make_table(2, params=encode_params(PARAMS))
    async with (
        running(tmp_path / "a", table, keys[0]) as first,
        running(tmp_path / "b", table, keys[1]) as second,
    ):
        anna, ben = Control(first), Control(second)
        await anna.wait_for_view(lambda view: not view.quorum_shortfall)
        with pytest.raises(OperatorError, match="end the game"):
            await anna.call(NextGame(action="new"))
        for node in (anna, ben):
            await node.submit((EndGame(),))
        for node in (anna, ben):
            await node.wait_for_view(lambda view: view.ended)
        with pytest.raises(OperatorError, match="continue or to a new game first"):
            await anna.call(NextGame(action="start"))
        with pytest.raises(OperatorError, match="cannot play with these rules"):
            await anna.call(NextGame(action="new", rules=("buy_in=0",)))
        await anna.call(NextGame(action="new", rules=("buy_in=500",)))
        shown = (await ben.wait_for_view(lambda view: bool(view.next_game.offer))).next_game
        assert "wants a new game (fresh stacks; Buy-in: 500)" in shown.text
        with pytest.raises(OperatorError, match="that offer has changed"):
            await ben.call(NextGame(offer=same_terms(table).id))
        await ben.call(NextGame(offer=shown.offer))
        new = await table_after(table, first)
        assert await table_after(table, second) == new
    assert (new.descriptor.stacks, params_of(new).buy_in) == ((500, 500), 500)
    assert DataDir(tmp_path / "b").current() == DataDir(tmp_path / "b").table_dir(new.chain_id)


async def test_view_says_so_while_the_unusual_rules_of_a_new_game_are_checked(
    tmp_path: Path,
) -> None:
    table, keys, _ = make_table(1, params=encode_params(PARAMS))
    async with running(tmp_path, table, keys[0]) as own:
        node = Control(own)
        await node.submit((EndGame(),))
        await node.wait_for_view(lambda view: view.ended)

        async def propose() -> None:
            with pytest.raises(OperatorError, match=r"small at 40:1 has a house edge of -8\.05"):
                await node.call(NextGame(action="new", rules=("small_tall_pay=40",)))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(propose)
            view = await node.wait_for_view(lambda view: view.next_game.is_checking)
        assert view.next_game.text == CHECKING_EDGES
        assert not (await node.view()).next_game.is_checking


@pytest.mark.parametrize("is_backup", [False, True])
async def test_founder_that_crashed_after_signing_follows_when_the_new_table_reaches_it(
    tmp_path: Path, is_backup: bool
) -> None:
    old, keys, _ = make_table(2, params=encode_params(PARAMS))
    founders = {member.identity: Founder(member, (), 1, b"") for member in old.descriptor.members}
    players = [
        PlayerResult(member.identity, member.nickname, 0, 0, PARAMS.buy_in, PARAMS.buy_in)
        for member in old.descriptor.members
    ]
    descriptor = next_descriptor(old, same_terms(old), founders, players)
    assert descriptor is not None
    new = Table(descriptor, tuple(sign_accept(key, descriptor) for key in keys), old.addresses)
    if is_backup:
        (tmp_path / "original").mkdir()
        store_new_table(DataDir(tmp_path / "original"), old)
        shutil.copytree(tmp_path / "original", tmp_path / "b")
    async with (
        running(tmp_path / "b", old, keys[1]) as behind,
        running(tmp_path / "a", new, keys[0]),
    ):
        first = await behind.at_table()
        await first.runtime.ended.wait()
        behind.go_home()  # At the new table, the node would raise its watermark.
    assert first.succession.table == new
    watermark = SigningWatermark(DataDir(tmp_path / "b").table_dir(new.chain_id).root, new.chain_id)
    assert watermark.signing_floor((0, 0)).view == (None if is_backup else 0)


async def test_continue_joins_the_newer_table_at_which_the_others_already_play(
    tmp_path: Path,
) -> None:
    old, keys, _ = make_table(2, params=encode_params(PARAMS))
    async with running(tmp_path / "a", old, keys[0]):
        pass  # The stored result tells this node that the other computer belongs to the group.
    anna = old.descriptor.members[0]
    descriptor = next_descriptor(
        old, same_terms(old), {anna.identity: Founder(anna, (), 1, b"")}, ()
    )
    assert descriptor is not None
    new = Table(descriptor, (sign_accept(keys[0], descriptor),), old.addresses[:1])
    async with running(tmp_path / "a", new, keys[0]), running(tmp_path / "b", old, keys[1]) as late:
        await Control(late).call(NextGame())
        assert (await table_after(old, late)).chain_id == new.chain_id


async def test_view_shows_the_seating_and_the_lost_lock_after_a_move(tmp_path: Path) -> None:
    table, keys, _ = make_table(1, params=encode_params(PARAMS))
    async with running(tmp_path, table, keys[0]) as node:
        client = Control(node)
        await client.submit((Sit(0), SetLocked(1), EndGame()))
        old = await client.wait_for_view(lambda view: view.ended)
        await client.call(NextGame())
        view = await client.wait_for_view(lambda view: view.chain != old.chain)
        assert view.next_game.is_seating or view.own.seated
        view = await client.wait_for_view(lambda view: not view.next_game.is_seating)
        assert view.own.seated
        assert "unlocked" in view.next_game.move_notices[0]
        await client.submit((SetLocked(1),))
        assert not (await client.view()).next_game.was_locked
