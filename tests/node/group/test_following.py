"""A computer at an old table is led to where its group is now (PROTOCOL 15.5)."""

from functools import partial

import pytest
import trio
from msgspec.structs import replace

from netsim.model.virtual_sockets import WILDCARD
from node.app.table_services import serve_table
from node.control.requests import NextGame, RemovePlayer
from node.errors import OperatorError
from node.game.operations import PlaceBet, Sit
from node.game.params import encode_params
from node.group.next_table.machine import Change, NextTable
from node.network.invite import parse_invite
from node.storage.table_file import load_table
from node.terminal.script import run_line
from node.terminal.table_text import render_table
from tests.harness.ports import SIMULATED_PORTS, on_host_of
from tests.harness.simulated_os import simulated_network
from tests.node.group.absences import (
    counted_tables,
    finish_match,
    go_home,
    play_on,
    resume,
)
from tests.node.group.groups import (
    PARAMS,
    PLAN,
    end_game,
    party,
    start,
    table_of,
    together,
    until_playing,
)
from tests.node.group.lobbies import visit
from transport.base import Address

pytestmark = [pytest.mark.simulation, pytest.mark.slow, pytest.mark.fast_network]

SMALL_BET = PlaceBet(0, 1, 0, 2)
MATCH = replace(PLAN, params=encode_params(replace(PARAMS, hands=2, max_sessions=1)))


@pytest.fixture(autouse=True)
def long_evening(monkeypatch):
    monkeypatch.setattr("tests.node.group.groups.TIMEOUT_SECONDS", 900)


async def app_of(group, name):
    """Return a player whose tables are advertised, as in the app."""
    player = await group.player(name)
    listen = Address(WILDCARD, player.config.listen.port)
    player.config = replace(player.config, listen=listen)
    with on_host_of(listen.port):
        group.nursery.start_soon(player.node.for_each_table, partial(serve_table, player.node))
    return player


async def match_of(group, *names):
    """Start a match in which the last player has a bet up."""
    host, *others = players = [await app_of(group, name) for name in names]
    link = await host.host(MATCH)
    for player in others:
        player.join(link)
    await start(*players)
    _, placed = await players[-1].control.submit((Sit(0), SMALL_BET))
    assert not placed.receipt.code
    return players


async def play_again(*players):
    """Press Play again once each screen lists all of these players."""
    names, old = {player.name for player in players}, (await players[0].view()).chain
    for player in players:
        await soon(player, lambda view: {*view.next_game.computers} == names)
    for index, player in enumerate(players):
        if index:
            await player.agree()
        else:
            await player.control.call(NextGame(action="new"))
    for player in players:
        await soon(player, lambda view: len(view.players) >= len(names) and not view.ended)
    await together(*players, after=old)
    await until_playing(*players)


async def soon(player, condition):
    with trio.fail_after(60):
        return await player.view(condition)


async def accept(player, kind):
    view = await soon(player, lambda view: view.offer and view.offer.kind == kind)
    await player.control.call(NextGame(shown=view.next_game.shown))
    return view


async def open_next_lobby(host, group_id, **changes):
    await host.host(replace(MATCH, group=group_id, advertises=True, **changes))


async def sleep_through_two_matches(group, *names):
    """Return the players, and the id of the table that has finished the sleeper's match."""
    *others, sleeper = players = await match_of(group, *names)
    await sleeper.go_home()
    if len(names) < 4:
        await play_on(*others)
    finished = await finish_match(*others)
    await play_again(*others)
    await finish_match(*others)
    return players, finished


async def test_sleeper_accepts_her_result_and_founds_the_next_match(tmp_path):
    async with party(tmp_path) as group:
        (anna, ben, carla), finished = await sleep_through_two_matches(
            group, "Anna", "Ben", "Carla"
        )
        resume(carla)
        told = await soon(carla, lambda v: v.offer and v.offer.result and len(v.elsewhere) == 2)
        assert told.offer.kind == "next_game"
        assert "Your game was finished without you." in told.offer.text
        assert "Anna and Ben made the dice" in told.offer.text
        assert finished not in counted_tables(carla)
        await accept(carla, "next_game")
        over = await soon(carla, lambda view: view.next_game.is_over)
        assert finished in counted_tables(carla)
        report = await table_of(carla).standings(result=over.next_game.result)
        assert report.result.chain == finished
        await play_again(anna, ben, carla)
        assert len(table_of(carla).runtime.table.descriptor.members) == 3


async def test_no_text_calls_a_linked_computer_not_connected(tmp_path):
    async with party(tmp_path) as group:
        (_, _, carla), _ = await sleep_through_two_matches(group, "Anna", "Ben", "Carla")
        resume(carla)
        await soon(carla, lambda view: view.offer and view.elsewhere == ("Anna", "Ben"))
        await carla.control.call(NextGame(action="cancel"))
        await trio.sleep(40)
        view, table = await carla.view(), table_of(carla)
        assert (view.offline, view.offer) == ((), None)
        texts = [render_table(view, ()), view.next_game.text, table.diagnose().player]
        texts.append((await run_line(carla.control, "players")).lines)
        for text in texts:
            assert not any(words in text for words in ("not connected", "disconnected", "network"))
            assert "Anna" in text


@pytest.mark.parametrize("asleep", ["in a match that goes on at its table", "on the results"])
async def test_sleeper_whose_game_is_over_needs_no_extra_click(tmp_path, asleep):
    async with party(tmp_path) as group:
        *others, dora = players = await match_of(group, "Anna", "Ben", "Carla", "Dora")
        if asleep == "on the results":
            await finish_match(*players)
        await dora.go_home()
        await finish_match(*others)
        for _ in range(3):
            await play_again(*others)
            await finish_match(*others)
        resume(dora)
        view = await soon(dora, lambda view: len(view.next_game.computers) == 4)
        assert view.offer is None
        assert view.ended or view.next_game.result
        await play_again(dora, *others)


async def test_sleeper_follows_a_game_with_another_name_whose_host_has_gone(tmp_path):
    async with party(tmp_path) as group:
        anna, ben, carla = players = await match_of(group, "Anna", "Ben", "Carla")
        group_id = table_of(anna).group.id
        await finish_match(*players)
        await go_home(*players)
        await open_next_lobby(anna, group_id, name="Saturday")
        ben.join((await anna.lobby()).invite)
        await start(anna, ben)
        await finish_match(anna, ben)
        await anna.go_home()
        resume(carla)
        await play_again(ben, carla)


async def test_sleeper_waits_for_the_start_if_she_does_not_know_a_computer_there(tmp_path):
    async with party(tmp_path) as group:
        anna, ben, carla = players = await match_of(group, "Anna", "Ben", "Carla")
        group_id, dora = table_of(anna).group.id, await app_of(group, "Dora")
        await finish_match(*players)
        await go_home(*players)
        await open_next_lobby(anna, group_id)
        for player in ben, dora:
            player.join((await anna.lobby()).invite)
        await start(anna, ben, dora)
        await finish_match(anna, ben, dora)
        resume(carla)
        view = await soon(carla, lambda view: view.offer and len(view.offer.names) == 2)
        assert view.offer.text == "Waiting for Anna and Ben to start the next game."
        await play_again(anna, ben, dora)
        await accept(carla, "table")
        await dora.approve("Carla")
        await together(anna, ben, carla, dora, after=view.chain)


async def test_finished_game_of_a_peer_does_not_take_continue_away(tmp_path):
    async with party(tmp_path) as group:
        anna, ben, carla = players = await match_of(group, "Anna", "Ben", "Carla")
        group_id = table_of(anna).group.id
        await anna.go_home()
        await open_next_lobby(anna, group_id)
        await start(anna)
        await end_game(anna)
        for player in players[1:]:
            view = await soon(player, lambda view: view.offer and view.offer.kind == "next_game")
            assert not view.next_game.is_over
            assert "Anna" not in view.next_game.computers
            await player.control.call(NextGame(action="cancel"))
        await soon(anna, lambda view: view.next_game.computers == ("Anna",))
        await play_on(ben, carla)


@pytest.mark.parametrize("count", [2, 3, 4], ids=["alone", "without a quorum", "with a quorum"])
@pytest.mark.parametrize("has_moved", [False, True])
async def test_one_click_leads_from_the_old_match_to_the_lobby(tmp_path, count, has_moved):
    async with party(tmp_path) as group:
        anna, *others = players = await match_of(group, *("Anna", "Ben", "Carla", "Dora")[:count])
        group_id, old = table_of(anna).group.id, (await anna.view()).chain
        await go_home(*players)
        if has_moved:
            host = SIMULATED_PORTS.index(anna.config.listen.port)
            simulated_network().moved[host] = "10.0.7.1"
        await open_next_lobby(anna, group_id)
        resume(*others)
        await together(*others)
        for player in others:
            view = await soon(player, lambda view: view.offer and view.elsewhere == ("Anna",))
            assert view.offer.text.startswith("Anna opened a lobby for the next game.")
        for player in others:
            await accept(player, "lobby")
            assert not (await player.lobby()).agreement.has_agreed
        await start(*players)
        await together(*players, after=old)


async def test_lobby_does_not_stop_a_table_that_can_play(tmp_path):
    async with party(tmp_path) as group:
        anna, *others = await match_of(group, "Anna", "Ben", "Carla", "Dora")
        group_id, dora = table_of(anna).group.id, others[-1]
        await anna.go_home()
        await open_next_lobby(anna, group_id)
        view = await soon(dora, lambda view: view.offer and not view.next_game.is_possible)
        with pytest.raises(OperatorError, match="still"):
            await dora.control.call(NextGame(action="new"))
        _, placed = await others[0].control.submit((Sit(0), SMALL_BET))
        assert not placed.receipt.code
        await dora.control.call(NextGame(action="cancel"))
        with pytest.raises(OperatorError, match="offer has changed"):
            await dora.control.call(NextGame(shown=view.next_game.shown))
        await trio.sleep(320)
        assert (await dora.view()).offer is None


@pytest.mark.parametrize("remover", ["host", "guest"])
async def test_lobby_is_not_offered_after_a_removal(tmp_path, remover):
    async with party(tmp_path) as group:
        anna, ben = await match_of(group, "Anna", "Ben")
        group_id = table_of(anna).group.id
        await finish_match(anna, ben)
        one, other = (anna, ben) if remover == "host" else (ben, anna)
        await one.control.call(RemovePlayer(other.name))
        await anna.go_home()
        await open_next_lobby(anna, group_id)
        await trio.sleep(60)
        assert (await ben.view()).offer is None


async def test_terminal_command_leads_from_the_results_to_the_lobby(tmp_path):
    async with party(tmp_path) as group:
        anna, ben = await match_of(group, "Anna", "Ben")
        group_id = table_of(anna).group.id
        old = await finish_match(anna, ben)
        await anna.go_home()
        await open_next_lobby(anna, group_id)
        await soon(ben, lambda view: "Type `continue` to go there" in str(view.offer_text))
        answer = await run_line(ben.control, "continue")
        assert answer.text == "You are on the way to the lobby of Anna."
        await start(anna, ben)
        await together(anna, ben, after=old)


@pytest.mark.parametrize("others", ["play", "are on the results", "wait for her"])
async def test_player_who_opens_an_earlier_game_is_led_back_to_her_later_table(tmp_path, others):
    async with party(tmp_path) as group:
        names = ("Anna", "Ben", "Carla", "Dora")[: 3 if others == "wait for her" else 4]
        *rest, last = players = await match_of(group, *names)
        first = await finish_match(*players)
        await play_again(*players)
        await last.control.submit((Sit(0), SMALL_BET))
        if others == "are on the results":
            await finish_match(*players)
        second = (await last.view()).chain
        await last.go_home()
        table = load_table(last.data_dir.table_dir(bytes.fromhex(first)).table)
        last.node.resume(last.config, table)
        await accept(last, "stored")
        for player in rest:
            assert (await player.view()).offer is None
        assert (await together(*players, after=first)).chain == second


async def test_step_that_does_not_settle_is_logged_as_an_error(tmp_path, monkeypatch, caplog):
    async with party(tmp_path) as group:
        (anna,) = await group.table("Anna")
        assert "does not settle" not in caplog.text
        monkeypatch.setattr(NextTable, "transition", lambda _, now, __: Change(now.state))
        table_of(anna).driver.step()
        errors = [record.message for record in caplog.records if record.levelname == "ERROR"]
        assert errors == ["next table does not settle state=playing reason=None"]


async def test_member_is_elsewhere_only_with_a_group_link_and_without_a_table_link(tmp_path):
    async with party(tmp_path) as group:
        anna, ben = await group.table("Anna", "Ben")
        mesh, slot = table_of(anna).runtime.mesh, (await ben.view()).me
        second = await visit(group.nursery, parse_invite(await anna.link()), "Ben", ben.keys)
        await second.send()
        await trio.sleep(1)
        assert not mesh.is_elsewhere(slot)
        await ben.go_home()
        await trio.sleep(1)
        assert mesh.is_elsewhere(slot)
        await second.link.aclose()
        await trio.sleep(1)
        assert not mesh.is_elsewhere(slot)
        assert not mesh.is_elsewhere(2)
