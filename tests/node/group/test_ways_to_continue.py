"""Terminals, bots, other games, removals and stuck tables all carry the game (PROTOCOL 15.6)."""

from collections.abc import Sequence
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from consensus.protocol.messages import FrameType
from node.bots.player import Bot
from node.control.next_game import agree_to_offers
from node.control.requests import NextGame, RemovePlayer
from node.errors import OperatorError
from node.game.params import encode_params
from node.lifecycle.open_table import OpenTable
from node.replica.effects import PeerId
from node.settings.table_rules import change_params
from node.terminal.script import run_line
from node.views.table import TableView
from tests.node.group.groups import (
    PARAMS,
    PLAN,
    Party,
    Player,
    party,
    roll,
    start,
    table_of,
    together,
)

pytestmark = pytest.mark.slow


async def type_line(player: Player, line: str) -> str:
    return (await run_line(player.control, line)).text


async def table_with_bets(
    group: Party, bet: str = "pass 10", rules: Sequence[str] = ()
) -> tuple[list[Player], TableView]:
    """Return Anna, Ben and Carla, who has the dice, and Anna's view after each has bet 10."""
    anna, *others = players = [await group.player(name) for name in ("Anna", "Ben", "Carla")]
    link = await anna.host(replace(PLAN, params=encode_params(change_params(PARAMS, rules))))
    for player in others:
        player.join(link)
    await start(*players)
    for player in reversed(players):
        await type_line(player, "sit")
        await type_line(player, bet)
    return players, await anna.view(lambda view: view.layout == 30)


@pytest.mark.parametrize(("rule", "bet"), [("minutes=45", "pass 10"), ("game=sicbo", "big 10")])
async def test_terminals_continue_with_the_bets_and_the_clock_and_roll_for_the_absent_shooter(
    tmp_path: Path, rule: str, bet: str
) -> None:
    async with party(tmp_path) as group:
        (anna, ben, carla), old = await table_with_bets(group, bet, [rule])
        await carla.go_home()
        await anna.view(lambda view: view.next_game.is_possible)
        group.nursery.start_soon(type_line, anna, "continue")
        asked = await ben.view(lambda view: view.next_game.offer)
        assert "Anna and Ben would make the dice" in asked.next_game.text
        assert await type_line(ben, "continue") == "The game continues at a new table."
        new = await together(anna, ben, after=old.chain)
        assert (new.layout, new.minutes_left, new.own.seated) == (30, old.minutes_left, True)
        await roll({"Anna": anna, "Ben": ben}[new.players[new.shooter].name])
        await anna.view(lambda view: view.rolls == 1)


async def test_bot_follows_a_removal_and_bets_once_on_the_roll(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (anna, ben, _), old = await table_with_bets(group)

        async def play(table: OpenTable) -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(agree_to_offers, ben.control)
                await Bot(ben.control, lambda _: ("field 5",), table.rules, 0, 600).run(None)

        group.nursery.start_soon(ben.node.for_each_table, play)
        await anna.view(lambda view: view.layout == 35)
        await anna.control.call(RemovePlayer("Carla"))
        await together(anna, ben, after=old.chain)
        await type_line(ben, "pass 1")  # A second bet of the bot would be final by now.
        new = await ben.view()
        assert {bet.name: bet.stake for bet in new.own.bets} == {"pass": 11, "field": 5}
        assert [player.name for player in new.players if player.removed] == ["Carla"]
        for player in (anna, ben):
            await type_line(player, "ready")
        if new.shooter != new.me:
            await roll(anna)
        await ben.view(lambda view: view.rolls and "field" in {bet.name for bet in view.own.bets})


async def test_bot_follows_a_continue_and_another_rejoins_by_itself(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (anna, ben, carla), old = await table_with_bets(group)
        table = table_of(carla).runtime.table
        await carla.go_home()
        group.nursery.start_soon(ben.node.for_each_table, lambda _: agree_to_offers(ben.control))
        await ben.view(lambda view: view.next_game.dealers == ("Anna", "Ben"))
        await anna.view(lambda view: view.next_game.dealers == ("Anna", "Ben"))
        await anna.control.call(NextGame())
        await together(anna, ben, after=old.chain)
        carla.node.resume(carla.config, table)
        await carla.view()
        group.nursery.start_soon(
            carla.node.for_each_table, lambda _: agree_to_offers(carla.control)
        )
        assert (await together(anna, ben, carla, after=old.chain)).layout == 30


async def test_computer_that_restarts_after_signing_says_so_and_all_continue(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        players, old = await table_with_bets(group)
        anna, table = players[0], table_of(players[0]).runtime.table
        await anna.go_home()
        anna.data_dir.table_dir(table.chain_id).superseded.touch()
        anna.node.resume(anna.config, table)
        view = await anna.view(lambda view: len(view.next_game.computers) == 3)
        assert view.next_game.is_suggested
        assert "has stopped playing at this table" in view.next_game.text
        await anna.control.call(NextGame())
        for player in players[1:]:
            await player.agree()
        assert (await together(*players, after=old.chain)).layout == 30


async def test_held_roll_names_its_holder_and_only_an_explicit_command_ends_the_game(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with party(tmp_path) as group:
        (anna, ben, carla), old = await table_with_bets(group)
        runtime = table_of(carla).runtime
        send = runtime.mesh.send

        def withhold(to: PeerId | None, frame: bytes) -> None:
            is_vote = frame[0] in {FrameType.VOTE, FrameType.CERTIFICATE}
            if is_vote or not runtime.replica.final.closed:
                send(to, frame)

        monkeypatch.setattr(runtime.mesh, "send", withhold)
        await roll(carla)
        for player in (anna, ben):
            await player.view(lambda view: not view.betting)
        await carla.go_home()
        await anna.view(lambda view: view.next_game.is_roll_held)
        with pytest.raises(OperatorError, match="until its last roll is finished"):
            await anna.control.call(NextGame())
        with pytest.raises(OperatorError, match=r"finished without Carla,.*`new game keep`"):
            await type_line(anna, "continue")
        group.nursery.start_soon(type_line, anna, "new game keep")
        await ben.view(lambda view: view.next_game.offer)
        with pytest.raises(OperatorError, match=r"no winner.*`accept`"):
            await type_line(ben, "continue")
        assert await type_line(ben, "accept") == "The next game has started."
        new = await together(anna, ben, after=old.chain)
        assert [player.stack for player in new.players] == [990, 990]
