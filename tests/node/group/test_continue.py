"""Continue carries the whole game to a new table, on loopback (PROTOCOL 15.6)."""

from pathlib import Path

import pytest

from node.control.requests import NextGame
from node.game.operations import PlaceBet, Sit
from node.replica.membership import SetLocked
from tests.node.group.groups import Player, party, table_of, together

pytestmark = pytest.mark.slow

PASS_BET = PlaceBet(0, 1, 0, 10)


def bets_of(player: Player) -> object:
    session = table_of(player).runtime.replica.final.game.session_in(0)
    return [(seat.player, seat.bets) for seat in session.seats if seat], session.dice


async def test_bets_and_lock_are_carried_and_the_absent_player_gets_her_vote_back(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = players = await group.table("Anna", "Ben", "Carla")
        for player in players:
            await player.control.submit((Sit(0),))
            await player.control.submit((PASS_BET,))
        await carla.control.submit((SetLocked(1),))
        old, bets = table_of(carla).runtime.table, bets_of(carla)
        await carla.go_home()
        for player in (anna, ben):
            await player.view(lambda view: view.next_game.dealers == ("Anna", "Ben"))
            await player.control.call(NextGame())
        await together(anna, ben, after=old.chain_id.hex())
        assert bets_of(anna) == bets_of(ben) == bets
        assert table_of(anna).runtime.replica.final.membership.is_locked

        carla.node.resume(carla.config, old)
        await carla.view(lambda view: view.offer)
        await carla.control.call(NextGame())
        await together(*players, after=old.chain_id.hex())
        await carla.view(lambda view: view.own.votes)
        assert bets_of(carla) == bets
        (result,) = await table_of(carla).runtime.submit((PASS_BET,))
        assert not result.receipt.code
