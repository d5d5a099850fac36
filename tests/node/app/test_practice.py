"""The person's seat, name and votes at a practice table."""

from pathlib import Path

import pytest
import trio

from node.app.demo_table import MATCH_RULES, practice_plan, practice_table
from node.control.control import Control
from node.control.requests import DecideHall, DecideRequest, NextGame, RemovePlayer
from node.errors import NoTableError
from node.replica.genesis import Join
from node.replica.membership import EndGame, RemoveGuests
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from tests.harness.hangs import TIMEOUT_SECONDS


@pytest.mark.slow
async def test_node_seats_the_person_under_a_name_without_any_request(tmp_path: Path) -> None:
    async with practice_table(practice_plan(tmp_path, "", nodes=1, rules=MATCH_RULES)) as node:
        with trio.fail_after(TIMEOUT_SECONDS):
            view = await Control(node).wait_for_view(lambda view: view.own.seated)
    assert view.own.name == "Player"


async def shown(node, condition):
    """Wait for a view that satisfies `condition`, at this table or a later one."""
    with trio.fail_after(TIMEOUT_SECONDS):
        while True:
            try:
                return await Control(node).wait_for_view(condition)
            except NoTableError:
                await node.stage.changed.wait()


async def seat_phone(node, number, name):
    """Let a phone without a link ask for the seat of `name`, and approve it. Return its slot."""
    driver, keys = await node.driver(), Keys(bytes([number]) * 32)
    driver.group.serve_phones(serves=True)
    slot, chain_id = len((await Control(node).view()).players), driver.group.chain_id
    envelope = sign_join(keys, chain_id, Join(member_of(keys, name), guest=1))
    driver.requests.receive_phone(envelope, "127.0.0.1", b"", withdraws=False)
    (request,) = (await shown(node, lambda view: view.join_requests)).join_requests
    await Control(node).call(DecideRequest(request.id, "approve"))
    await shown(node, lambda view: len(view.players) > slot and not view.join_requests)
    return slot


def computers(view):
    return [player.name for player in view.players if not (player.guest or player.removed)]


@pytest.mark.process
@pytest.mark.real_os("the bots are processes")
async def test_bots_vote_as_the_person_does(tmp_path: Path) -> None:
    async with practice_table(practice_plan(tmp_path, "Pat", rules=MATCH_RULES)) as node:
        control = Control(node)
        await shown(node, lambda view: view.own.seated and not view.offline)
        old = await seat_phone(node, 1, "Gus")
        restored = await seat_phone(node, 2, "Gus")
        assert (await control.view()).players[restored].replaces == (old,)
        other = await seat_phone(node, 3, "Hal")
        await control.call(RemovePlayer("Gus"))
        await shown(node, lambda view: view.players[restored].removed)
        await control.submit([RemoveGuests.of([other])])
        await shown(node, lambda view: view.players[other].removed)
        await control.call(DecideHall("approve"))
        await shown(node, lambda view: view.hall)

        await control.call(RemovePlayer("Anna (bot)"))
        await shown(node, lambda view: sum(player.votes for player in view.players) == 3)
        await control.submit([EndGame()])
        ended = await shown(node, lambda view: view.ended and view.next_game.is_possible)

        await control.call(NextGame(shown=ended.next_game.shown))
        view = await shown(node, lambda view: view.chain != ended.chain and not view.offline)
        assert sorted(computers(view)) == ["Ben (bot)", "Carla (bot)", "Pat"]
        await control.submit([EndGame()])
        await shown(node, lambda view: view.ended)


@pytest.mark.process
@pytest.mark.real_os("the bots are processes")
async def test_game_goes_on_without_a_removed_bot_that_the_table_needed(tmp_path: Path) -> None:
    async with practice_table(practice_plan(tmp_path, "Pat", 3, rules=MATCH_RULES)) as node:
        first = await shown(node, lambda view: view.own.seated and not view.offline)
        await Control(node).call(RemovePlayer("Anna (bot)"))
        view = await shown(node, lambda view: view.chain != first.chain and not view.offline)
        assert sorted(computers(view)) == ["Ben (bot)", "Pat"]
