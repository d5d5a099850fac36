"""`bitcraps continue` and `bitcraps new-game`: go on when a game has ended or lost its quorum."""

import math
from contextlib import suppress

import click
import trio

from node.app.signals import run_until_ended
from node.cli.options import data_option, input_validation, require_table
from node.control.control import NextGame, NodeAccess
from node.control.control_socket import open_control
from node.errors import OperatorError
from node.storage.config import DataDir

AGREEMENT_TIMEOUT_SECONDS = 60
"""How long a command waits for the next game. The consent stands after a timeout."""
POLL_SECONDS = 0.1
"""The node closes its control socket when it moves, so no event announces the next game."""

_start_after_option = click.option(
    "--start-after", type=click.IntRange(0, 3600), metavar="SECONDS",
    help="After this time, go on without the players who have not agreed.",
)  # fmt: skip


@click.command("continue")
@data_option
@_start_after_option
def continue_(data_dir: DataDir, start_after: int | None) -> int | None:
    """Go on with the same stacks after a game has stopped.

    The game must have ended, or lost too many computers. The next one starts when every connected
    computer has agreed. If the others already play it, your node joins them.
    """
    return _request(data_dir, NextGame(), start_after)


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
) -> int | None:
    """Propose a new game with the same people.

    The current game must have stopped. The others agree with `continue` in their terminal, or by
    running this command with the same options.
    """
    return _request(
        data_dir, NextGame(action="new", keep_stacks=keep_stacks, rules=rules), start_after
    )


async def _announce_check(node: NodeAccess) -> None:
    """Print a notice as soon as the node is checking unusual rules, which delays its reply."""
    with suppress(OperatorError):  # The request itself reports a node that has gone.
        view = await node.wait_for_view(lambda view: view.next_game.is_checking)
        click.echo(view.next_game.text, err=True)


def _request(data_dir: DataDir, request: NextGame, start_after: int | None) -> int | None:
    with input_validation():
        old_chain = require_table(data_dir).chain_id.hex()

    async def wait_for_next_game() -> int:
        async with await open_control(data_dir.root) as node, trio.open_nursery() as nursery:
            nursery.start_soon(_announce_check, node)
            await node.next_game(request)
            nursery.cancel_scope.cancel()
        start_at = trio.current_time() + (math.inf if start_after is None else start_after)
        shown = failure = ""
        with trio.move_on_after((start_after or 0) + AGREEMENT_TIMEOUT_SECONDS):
            while True:
                await trio.sleep(POLL_SECONDS)
                with suppress(OperatorError):  # The node is between two tables.
                    async with await open_control(data_dir.root) as node:
                        view = await node.view()
                        if view.chain != old_chain and view.me >= 0:
                            lines = (*view.next_game.move_notices, "The next game has started.")
                            click.echo("\n".join(lines))
                            return 0
                        if view.chain == old_chain and not view.next_game.is_possible:
                            click.echo("Enough players are back online. Play resumes.")
                            return 0
                        if view.chain == old_chain and not view.next_game.offer:
                            failure = view.offer_text  # The node has withdrawn the consent.
                            break
                        if view.next_game.text not in {"", shown}:
                            click.echo(shown := view.next_game.text, err=True)
                        is_held_up = view.next_game.waiting_for or view.next_game.is_left_alone
                        if is_held_up and trio.current_time() >= start_at:
                            await node.next_game(NextGame(action="start"))
        raise OperatorError(
            failure
            or "the next game has not started yet: it starts when the others agree, or go on "
            "without them with --start-after"
        )

    return run_until_ended(wait_for_next_game)
