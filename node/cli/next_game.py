"""`bitcraps continue` and `bitcraps new-game`: go on when a game has ended or lost its quorum."""

import math
from contextlib import suppress

import click
import msgspec
import trio

from node.app.signals import run_until_ended
from node.cli.options import data_option, input_validation, require_table
from node.control.control import NodeAccess, wait_for_change
from node.control.control_socket import open_control
from node.control.requests import NextGame
from node.errors import OperatorError
from node.runtime.events import VIEW_EVENTS
from node.storage.config import DataDir
from node.views.next_game import NextGameView

AGREEMENT_TIMEOUT_SECONDS = 60
"""How long a command waits for the next game to start.

The player's agreement to that game remains valid after a timeout.
"""
NOT_STARTED = (
    "the next game has not started yet: it starts when the others agree, or go on without them "
    "with --start-after"
)

_start_after_option = click.option(
    "--start-after", type=click.IntRange(0, 3600), metavar="SECONDS",
    help="After this time, go on without the players who have not agreed.",
)  # fmt: skip


@click.command("continue")
@data_option
@_start_after_option
def continue_(data_dir: DataDir, start_after: int | None) -> None:
    """Go on with the same stacks after a game has stopped.

    The game must have ended, or lost too many computers. The next one starts when every connected
    computer has agreed. If the others already play it, your node joins them. If another player
    has removed or left out someone, this command agrees to that.
    """
    _request(data_dir, NextGame(), start_after)


@click.command("new-game")
@data_option
@click.option("--keep-stacks", is_flag=True, help="Keep everyone's stack instead of the buy-in.")
@click.option(
    "--rule", "rules", multiple=True, metavar="NAME=VALUE",
    help="Change game, buy_in, bank or a rule that `bitcraps rules` lists; repeatable.",
)  # fmt: skip
@_start_after_option
def new_game(
    data_dir: DataDir, *, keep_stacks: bool, rules: tuple[str, ...], start_after: int | None
) -> None:
    """Propose a new game with the same people.

    The current game must have stopped. The others agree with `continue` in their terminal, or by
    running this command with the same options.
    """
    _request(data_dir, NextGame(action="new", keep_stacks=keep_stacks, rules=rules), start_after)


async def _announce_check(node: NodeAccess) -> None:
    """Print a notice once the node starts to check the house edges of the next game's rules.

    For unusual rules that check takes seconds, which delays the node's reply.
    """
    with suppress(OperatorError):  # The request itself reports a node that has gone.
        view = await node.wait_for_view(lambda view: view.next_game.is_checking)
        click.echo(view.next_game.text, err=True)


def _request(data_dir: DataDir, request: NextGame, start_after: int | None) -> None:
    with input_validation():
        old_chain = require_table(data_dir).chain_id.hex()

    async def consent() -> None:
        async with await open_control(data_dir.root) as node:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_announce_check, node)
                without = (await node.view()).next_game.without
                await node.call(msgspec.structs.replace(request, without=without))
                nursery.cancel_scope.cancel()
            with trio.move_on_after((start_after or 0) + AGREEMENT_TIMEOUT_SECONDS):
                click.echo(await _wait_for_next_game(node, request, old_chain, start_after))
                return
        raise OperatorError(NOT_STARTED)

    run_until_ended(consent)


async def _confirm(node: NodeAccess, request: NextGame, view: NextGameView) -> None:
    """Renew the player's agreement to the next game, after the proposal for it has changed.

    If the other players now want to leave someone out, this prints the changes and agrees to leave
    out the same people. Otherwise it raises `OperatorError`, so that the player can decide.
    """
    notes = " ".join(view.notes)
    if not view.without:
        raise OperatorError(f"the next game has changed. {notes} To agree, repeat this command")
    click.echo(notes, err=True)
    await node.call(msgspec.structs.replace(request, shown=view.shown, without=view.without))


async def _wait_for_next_game(
    node: NodeAccess, request: NextGame, old_chain: str, start_after: int | None
) -> str:
    """Print progress while the players agree on the next game; return a closing message.

    Raises:
        OperatorError: The player's agreement was withdrawn or must be given again, or the node has
            stopped.
    """
    start_at = trio.current_time() + (math.inf if start_after is None else start_after)
    shown = ""
    async with node.watch(*VIEW_EVENTS) as events:
        while (view := await node.view()).chain == old_chain:
            next_game = view.next_game
            if not next_game.is_possible:
                return "Enough players are back online. Play resumes."
            if next_game.must_confirm:
                await _confirm(node, request, next_game)
                continue
            text = view.offer_text if view.offer else next_game.text
            if text not in {"", shown}:
                click.echo(shown := text, err=True)
            if view.offer and not (view.offer.is_asking or next_game.has_agreed):
                await node.call(NextGame())  # The group's table has turned up since the request.
            elif not (next_game.offer or view.offer):
                raise OperatorError(view.offer_text or NOT_STARTED)
            is_due = trio.current_time() >= start_at
            if is_due and next_game.waiting_for:
                with suppress(OperatorError):  # The next view shows what has changed.
                    await node.call(NextGame(action="start"))
            with trio.move_on_at(math.inf if is_due else start_at):
                await wait_for_change(events, view)
    view = await node.wait_for_view(lambda view: view.me >= 0)
    return "\n".join((*view.next_game.move_notices, "The next game has started."))
