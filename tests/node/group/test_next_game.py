"""Nodes with data directories that go from a stopped table to the next one."""

import shutil
import threading
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import partial
from itertools import groupby
from pathlib import Path

import pytest
import trio
import trio.testing

from node.control.control import Control
from node.control.requests import DecideRequest, GetDiagnosis, NextGame
from node.errors import OperatorError
from node.game.odds import validate_house_edge
from node.game.operations import Sit
from node.game.params import GameParams, encode_params
from node.game.registry import CHECKING_EDGES
from node.game.rules import GameRules
from node.group.next_table.states import Agreed, Playing, State
from node.group.next_table.terms import continuing_terms
from node.group.roles.stall_watch import STALL_SECONDS
from node.group.stored_tables import store_new_table
from node.lifecycle.node import Node
from node.recording.log_setup import LOG_FILE, parse_line
from node.replica.genesis import build_descriptor
from node.replica.membership import EndGame, OpenHall
from node.storage.config import DataDir
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table, params_of, sign_accept
from node.storage.watermark import SigningWatermark
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import address_at
from tests.node.group.groups import party, table_of
from tests.node.nodes import running_node, table_after
from tests.node.tables import make_table
from transport.base import Counters, parse_address
from transport.endpoint import dial

pytestmark = pytest.mark.slow

PARAMS = GameParams()


@asynccontextmanager
async def running(root: Path, table: Table, keys: Keys) -> AsyncIterator[Node]:
    with trio.fail_after(TIMEOUT_SECONDS):
        async with running_node(DataDir(root), table, keys) as node:
            yield node


def successor(old: Table, keys: Sequence[Keys]) -> Table:
    """Return a table at which the first members of `old`, who have these keys, play again."""
    members, terms = old.descriptor.members[: len(keys)], old.descriptor
    descriptor = build_descriptor(
        terms.name, b"n" * 16, members, terms.params,
        group=terms.group, keeps_stacks=True,
    )  # fmt: skip
    accepts = tuple(sign_accept(key, descriptor) for key in keys)
    return Table(descriptor, accepts, old.addresses[: len(keys)])


async def test_continue_is_suggested_30_seconds_after_a_start_without_a_quorum(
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
            await node.wait_for_view(lambda view: len(view.next_game.computers) == 2)
        with pytest.raises(OperatorError, match="continue or to a new game first"):
            await anna.call(NextGame(action="start"))
        with pytest.raises(OperatorError, match="cannot play with these rules"):
            await anna.call(NextGame(action="new", rules=("buy_in=0",)))
        await anna.call(NextGame(action="new", rules=("buy_in=500",)))
        shown = (await ben.wait_for_view(lambda view: bool(view.next_game.offer))).next_game
        assert "wants a new game (fresh stacks; Buy-in: 500)" in shown.text
        with pytest.raises(OperatorError, match="that offer has changed"):
            await ben.call(NextGame(offer=continuing_terms(table.descriptor, table.chain_id).id))
        await ben.call(NextGame(offer=shown.offer))
        new = await table_after(table, first)
        assert await table_after(table, second) == new
    assert (new.descriptor.stacks, params_of(new).buy_in) == ((500, 500), 500)
    assert DataDir(tmp_path / "b").current() == DataDir(tmp_path / "b").table_dir(new.chain_id)


@pytest.mark.parametrize("request_", [NextGame(), NextGame(action="new", rules=("odds=1x",))])
async def test_next_table_of_a_hall_is_a_hall(tmp_path: Path, request_: NextGame) -> None:
    table, keys, _ = make_table(1, params=encode_params(PARAMS))
    async with running(tmp_path, table, keys[0]) as own:
        node = Control(own)
        await node.submit((OpenHall(), EndGame()))
        await node.wait_for_view(lambda view: view.ended)
        await node.call(request_)
        assert (params_of(table).hall, params_of(await table_after(table, own)).hall) == (0, 1)


@pytest.mark.real_os("the screen changes while a worker thread computes")
async def test_view_says_so_while_the_unusual_rules_of_a_new_game_are_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    is_shown = threading.Event()

    def check_once_shown(rules: GameRules, rake_bp: int) -> str | None:
        assert is_shown.wait(TIMEOUT_SECONDS)
        return validate_house_edge(rules, rake_bp)

    monkeypatch.setattr("node.game.registry.validate_house_edge", check_once_shown)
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
            is_shown.set()
        assert view.next_game.text == str(CHECKING_EDGES)
        assert not (await node.view()).next_game.is_checking


@pytest.mark.parametrize("is_backup", [False, True])
async def test_founder_that_crashed_after_signing_is_offered_the_table_and_joins_by_a_click(
    tmp_path: Path, is_backup: bool
) -> None:
    old, keys, _ = make_table(2, params=encode_params(PARAMS))
    new = successor(old, keys)
    if is_backup:
        (tmp_path / "original").mkdir()
        store_new_table(DataDir(tmp_path / "original"), old)
        shutil.copytree(tmp_path / "original", tmp_path / "b")
    async with (
        running(tmp_path / "b", old, keys[1]) as behind,
        running(tmp_path / "a", new, keys[0]),
    ):
        first = await behind.at_table()
        await Control(behind).wait_for_view(lambda view: view.offer is not None)
        assert first.driver.next_table is None
        await Control(behind).call(NextGame())
        await first.runtime.ended.wait()
        behind.go_home()  # At the new table, the node would raise its watermark.
    assert first.driver.next_table == new
    watermark = SigningWatermark(DataDir(tmp_path / "b").table_dir(new.chain_id).root, new.chain_id)
    assert watermark.signing_floor((0, 0)).view == (None if is_backup else 0)


async def test_continue_joins_the_newer_table_at_which_the_others_already_play(
    tmp_path: Path,
) -> None:
    old, keys, _ = make_table(2, params=encode_params(PARAMS))
    async with running(tmp_path / "a", old, keys[0]):
        pass  # The stored result tells this node that the other computer belongs to the group.
    new = successor(old, keys[:1])
    async with (
        running(tmp_path / "a", new, keys[0]) as anna,
        running(tmp_path / "b", old, keys[1]) as late,
    ):
        await Control(late).call(NextGame())  # He has not found her table yet.
        view = await Control(late).wait_for_view(lambda view: view.offer is not None)
        assert not view.next_game.has_agreed  # Otherwise he would found a table alone.
        await Control(late).call(NextGame())
        view = await Control(anna).wait_for_view(lambda view: bool(view.join_requests))
        await Control(anna).call(DecideRequest(view.join_requests[0].id, "approve"))
        assert (await table_after(old, late)).chain_id == new.chain_id


async def test_player_does_not_found_a_table_alone_while_a_new_link_has_brought_no_presence(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.situation.ALONE_MS", 1_000_000)
    table, keys, ports = make_table(3, params=encode_params(PARAMS))
    credentials, group = credentials_of(keys[1], table.chain_id), table.descriptor.group
    async with running(tmp_path, table, keys[0]) as node:
        link = await dial(address_at(ports[0]), credentials, group, bool, Counters())
        async with aclosing(link):
            await Control(node).wait_for_view(lambda view: any(view.connections))
            driver = await node.driver()
            assert (await Control(node).call(NextGame())).has_agreed
            assert driver.next_table is None
            assert isinstance(driver.machine.state, Agreed)


async def test_view_shows_the_seating_at_the_next_game(tmp_path: Path) -> None:
    table, keys, _ = make_table(1, params=encode_params(PARAMS))
    async with running(tmp_path, table, keys[0]) as node:
        client = Control(node)
        await client.submit((Sit(0), EndGame()))
        old = await client.wait_for_view(lambda view: view.ended)
        await client.call(NextGame())
        view = await client.wait_for_view(lambda view: view.chain != old.chain)
        assert view.next_game.is_seating or view.own.seated
        view = await client.wait_for_view(lambda view: not view.next_game.is_seating)
        assert view.own.seated


async def test_link_that_replaces_another_does_not_stop_the_table(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        players = await group.table("Anna", "Ben")
        dialer, other = sorted(players, key=lambda player: player.keys.identity.public_key)
        table, key, states = table_of(dialer), other.keys.identity.public_key, set[State]()
        mesh, address = table.runtime.mesh, parse_address(table.runtime.book.addresses_of(key)[0])
        peer, opening = mesh.peers_by_identity[key], mesh._dial(key, address, is_trusted=True)
        links = peer.counters.links
        group.nursery.start_soon(partial(mesh.run_link_attempt, peer, opening, dialed=True))

        def has_heard_on_new_link(_steps: int) -> bool:
            states.add(table.driver.machine.state)
            heard = table.group.peers.heard().get(key)
            is_new = heard and peer.channel and heard[0].link is peer.channel.link
            return bool(peer.counters.links > links and is_new and heard and heard[1].serial)

        await table.driver.stepped.wait_for(has_heard_on_new_link)
        assert states == {Playing()}


async def test_lobby_is_in_the_log(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (anna,) = await group.table("Anna")
        lines = map(parse_line, (anna.data_dir.root / LOG_FILE).read_text().splitlines())
        steps = [(s["state"], s.get("players")) for s in lines if s["event"] == "next table"]
        expected = [("agreed", "Anna"), ("moved", "Anna"), ("playing", None)]
        assert [step for step, _ in groupby(steps)] == expected
