"""Lets the players of `groups.py` leave, and the others play on without them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import pytest
from msgspec.structs import replace

from node.errors import OperatorError
from node.game.operations import PlaceBet, Sit
from node.game.receipts import Receipt
from node.game.state import GameState
from node.replica.execution import _Transition
from node.replica.membership import EndGame
from node.replica.mempool import AnyOperation
from node.storage.table_file import load_table
from tests.node.group.groups import (
    Player,
    continue_with,
    table_of,
)

PASS_BET = PlaceBet(0, 1, 0, 10)


async def go_home(*players: Player) -> None:
    for player in players:
        await player.go_home()


def resume(*players: Player) -> None:
    for player in players:
        current = player.data_dir.current()
        assert current is not None
        player.node.resume(player.config, load_table(current.table))


async def play_on(*players: Player) -> str:
    """Continue with just these computers, and return the new table's id."""
    view = await continue_with(*players)
    await players[0].control.submit(
        (Sit(0),) if not table_of(players[0]).is_seated else (PASS_BET,)
    )
    return view.chain


def counted_tables(player: Player) -> list[str]:
    games = player.node.results.games(table_of(player).group.id)
    return [tables[-1].summary.chain_id.hex() for tables in games]


@contextmanager
def side_effect(trigger: AnyOperation, change: Callable[[GameState], None]) -> Iterator[None]:
    """Let `trigger` also change the game. A block that some node has executed keeps its result."""
    apply_member = _Transition._apply_member

    def apply(transition: _Transition, player: int, operation: AnyOperation) -> Receipt:
        if operation == trigger:
            change(transition.game)
        return apply_member(transition, player, operation)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(_Transition, "_apply_member", apply)
        yield


async def finish_match(*players: Player) -> str:
    """Let the running validators skip to the end of the last hand. Return the table's id."""

    def skip(game: GameState) -> None:
        game.clock = replace(game.clock, hands=game.params.hands)

    with side_effect(EndGame(), skip):
        for player in players:
            with suppress(OperatorError):  # The votes before it may have ended the game.
                await player.control.submit((EndGame(),))
        for player in players:
            await player.view(
                lambda view: view.ended and len(view.next_game.computers) == len(players)
            )
    return (await players[0].view()).chain
