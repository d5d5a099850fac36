"""A game with phones moves to a new table, on loopback (PROTOCOL 15.6)."""

from pathlib import Path

import pytest
import trio

from node.control.requests import NextGame
from node.game.operations import PlaceBet, SetPaused, Sit
from node.group.presence import CHUNK_BYTES
from node.group.roster import Entry
from node.replica.execution import MEMBER_OPERATIONS_MAX
from node.replica.membership import Admit, OpenHall
from tests.english import english
from tests.harness.scripted_guests import ScriptedGuest
from tests.node.group.groups import Player, party, roll, table_of, together

pytestmark = pytest.mark.slow

PASS_BET = PlaceBet(0, 1, 0, 10)


async def admit(host: Player, count: int) -> list[ScriptedGuest]:
    runtime = table_of(host).runtime
    guests = [ScriptedGuest(number, runtime.table.chain_id) for number in range(count)]
    for first in range(0, count, MEMBER_OPERATIONS_MAX):
        batch = guests[first : first + MEMBER_OPERATIONS_MAX]
        results = await runtime.submit([Admit(guest.join, 1_000, ()) for guest in batch])
        assert not any(result.receipt.code for result in results)
    return guests


def bets_at(player: Player) -> dict[int, object]:
    seats = table_of(player).runtime.replica.final.game.session_in(0).seats
    return {seat.player: seat.bets for seat in seats if seat and seat.bets}


@pytest.mark.extended
async def test_hall_of_1000_continues_with_its_bets_and_is_returned_to(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = players = await group.table("Anna", "Ben", "Carla")
        for player in players:
            await player.control.submit((Sit(0), OpenHall()))
        guests = await admit(anna, 1_000)
        await anna.control.submit((SetPaused(1),))
        async with trio.open_nursery() as nursery:
            for guest in guests:
                nursery.start_soon(guest.submit, table_of(anna), Sit(0), PASS_BET)
        old, bets = table_of(anna).runtime.table, bets_at(anna)
        assert len(bets) == 1_000
        await carla.go_home()
        for player in (anna, ben):
            await player.view(lambda view: view.next_game.dealers == ("Anna", "Ben"))
            await player.control.call(NextGame())
        await together(anna, ben, after=old.chain_id.hex())

        carla.node.resume(carla.config, old)
        await carla.view(lambda view: view.offer)
        await carla.control.call(NextGame())
        await together(*players, after=old.chain_id.hex())
        await carla.view(lambda view: view.own.votes)
        assert [*map(bets_at, players)] == [bets] * 3
        new = table_of(carla).runtime.table
        assert len(new.checkpoint) > CHUNK_BYTES
        guests[-1].chain_id = new.chain_id
        await guests[-1].submit(table_of(carla), PASS_BET)
        await anna.control.submit((SetPaused(0), PASS_BET))
        await roll(anna)
        await carla.view(lambda view: view.rolls == 1)


async def test_founder_cannot_remove_a_phone_with_the_move_unless_the_other_is_told(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await group.table("Anna", "Ben", "Carla")
        await admit(carla, 1)
        await anna.view(lambda view: len(view.players) == 4)
        phone = Entry.of(table_of(anna).runtime.replica.final.membership.members[3])
        await carla.go_home()
        for player in (anna, ben):
            await player.view(lambda view: view.next_game.dealers == ("Anna", "Ben"))
        await anna.control.call(NextGame())
        assert ben.node.group is not None
        ben.node.group.set_roster(ben.node.group.roster.remove([phone]))
        await ben.control.call(NextGame())
        view = await anna.view(lambda view: view.next_game.must_confirm)
        assert phone.name in english(view.next_game.notes)[0]
