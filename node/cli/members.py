"""`bitcraps invite`, `admit`, `remove` and the other commands that manage a table's members.

These commands use the control socket of the running node. Those that submit an operation exit once
it is finalized.
"""

from collections.abc import Awaitable, Callable
from functools import wraps

import click
import trio

from node.admission.guest_admission import GUEST_SEATS_MAX
from node.app.signals import run_until_ended
from node.cli.options import command_text, data_option, input_validation, qr_option, require_table
from node.control.control_socket import ControlClient, open_control
from node.control.requests import CreateInvite, LeaveTable, SetGuestSeats
from node.errors import OperatorError
from node.game.receipts import describe
from node.network.invite import parse_invite
from node.network.upnp import unreachable_warning
from node.replica.membership import EndGame, Remove, SetLocked
from node.replica.mempool import AnyOperation
from node.storage.config import DataDir
from node.terminal.commands import (
    Message,
    Play,
    find_request,
    parse_admit,
    parse_remove,
    parse_restore,
)
from node.terminal.console import print_invite, tell
from node.terminal.status_text import guest_seats_text, leave_text, motion_text
from transport.base import parse_address

FINALIZE_TIMEOUT_SECONDS = 60
"""How long a command waits for finalization. The operation stays pending after a timeout."""


def table_command(body: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Turn a function that takes a `ControlClient` into the body of a command with `--data`."""

    @data_option
    @wraps(body)
    def command(data_dir: DataDir, **arguments: object) -> None:
        async def run() -> None:
            async with await open_control(data_dir.root) as client:
                await body(client, **arguments)

        with input_validation():
            require_table(data_dir)
        run_until_ended(run)

    return command


@click.command()
@qr_option
@table_command
async def invite(client: ControlClient, qr: bool) -> None:
    """Print an invite to the running table, for one person.

    The invite is valid for one day, as long as this node keeps running. The table's validators must
    still approve the person who uses it.
    """
    text = (await client.call(CreateInvite())).invite
    print_invite(text, qr=qr)
    parsed = parse_invite(text)
    addresses = [parse_address(address) for address in parsed.addresses]
    if not parsed.relays:
        tell(unreachable_warning(addresses, "invite them"))
    tell(
        "Send this invite to one person, who runs `bitcraps join` with it. Then let "
        f"them in with {command_text(DataDir(client.data_dir), 'admit NAME')}."
    )


@click.command()
@click.argument("name")
@table_command
async def admit(client: ControlClient, name: str) -> None:
    """Approve the request of player NAME to join the table.

    Depending on the table's join_rule, several validators may have to approve.
    """
    await _approve_request(client, name, restores=False)


@click.command()
@click.argument("name")
@table_command
async def restore(client: ControlClient, name: str) -> None:
    """Approve giving guest NAME's seat to a new browser.

    It takes a majority of the validators. First make sure that it really is NAME who is asking.
    """
    await _approve_request(client, name, restores=True)


async def _approve_request(client: ControlClient, name: str, *, restores: bool) -> None:
    parse = parse_restore if restores else parse_admit
    await _submit(client, _operation_of(parse(name, await client.view())))
    if (request := find_request(name, await client.view(), restores=restores)) is None:
        click.echo(f"{name}'s seat is restored" if restores else f"{name} has joined the table")
    else:
        click.echo(f"{name} has {request.approvals} of the {request.needed} approvals needed")


@click.command()
@click.argument("seats", type=click.IntRange(1, GUEST_SEATS_MAX))
@table_command
async def guests(client: ControlClient, seats: int) -> None:
    """Let up to SEATS guests play, without a restart.

    Your node must already host guests. Those who are at the table stay.
    """
    click.echo(guest_seats_text(await client.call(SetGuestSeats(seats))))


@click.command()
@click.argument("name")
@table_command
async def remove(client: ControlClient, name: str) -> None:
    """Vote to remove player NAME from the table permanently.

    It takes a majority of the validators within five minutes, or a quorum if the player is a
    validator. The player's removable bets are taken down, and their result stays.
    """
    motion = _operation_of(parse_remove(name, await client.view()))
    assert isinstance(motion, Remove), f"unexpected operation {motion}"
    await _submit(client, motion)
    await _print_progress(client, motion.slot, f"{name} was removed from the table")


@click.command()
@table_command
async def end(client: ControlClient) -> None:
    """Vote to end the game for everyone.

    It takes a majority of the validators within five minutes. A roll in progress is settled first.
    """
    await _submit(client, EndGame())
    await _print_progress(client, -1, "the game is over")


async def _print_progress(client: ControlClient, removes: int, passed_message: str) -> None:
    view = await client.view()
    texts = [motion_text(motion, view) for motion in view.motions if motion.removes == removes]
    click.echo(texts[0] if texts else passed_message)


@click.command()
@table_command
async def lock(client: ControlClient) -> None:
    """Stop letting new players in."""
    await _submit(client, SetLocked(1))
    click.echo("the table is locked")


@click.command()
@table_command
async def unlock(client: ControlClient) -> None:
    """Let new players in again."""
    await _submit(client, SetLocked(0))
    click.echo("the table is unlocked")


@click.command()
@click.option("--force", is_flag=True, help="Leave even if the table stops without this node.")
@table_command
async def leave(client: ControlClient, *, force: bool) -> None:
    """Give up your seat and your vote, and stop your node.

    Your chips stay at the table, and starting the node again rejoins it.
    """
    reply = await client.call(LeaveTable(force=force))
    text = leave_text(reply, override="Add --force to leave anyway.")
    if reply.stalls_on:
        raise OperatorError(text)
    click.echo(text)


def _operation_of(command: Play | Message) -> AnyOperation:
    """Return a command's only operation. Raises `OperatorError` if there is a message instead."""
    if isinstance(command, Message):
        raise OperatorError(command.text)
    (operation,) = command.operations
    return operation


async def _submit(client: ControlClient, operation: AnyOperation) -> None:
    """Submit an operation and wait until it is finalized.

    Raises:
        OperatorError: The operation was rejected, or was not finalized in time.
    """
    with trio.move_on_after(FINALIZE_TIMEOUT_SECONDS):
        (answer,) = await client.submit((operation,))
        if answer.receipt.code:
            raise OperatorError(describe(answer.receipt))
        return
    raise OperatorError(
        f"not finalized after {FINALIZE_TIMEOUT_SECONDS} s: too many validators are "
        "offline; the request takes effect when they are back"
    )
