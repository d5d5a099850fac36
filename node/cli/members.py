"""`bitcraps invite`, `admit`, `remove` and the other commands that manage a table's members.

These commands use the control socket of the running node. Those that submit an operation exit once
it is finalized.
"""

import click
import trio

from node.admission.guest_admission import GUEST_SEATS_MAX
from node.app.signals import run_until_ended
from node.cli.options import (
    command_text,
    data_option,
    input_validation,
    print_invite,
    qr_option,
    require_table,
)
from node.control.control_socket import ControlClient, open_control
from node.errors import OperatorError
from node.game.receipts import describe
from node.network.invite import parse_invite
from node.network.upnp import unreachable_warning
from node.replica.membership import EndGame, MemberOperation, Remove, SetLocked
from node.storage.config import DataDir
from node.terminal.commands import Message, find_request, parse_admit, parse_remove, parse_restore
from node.terminal.status_text import guest_seats_text, leave_text, motion_text
from transport.base import parse_address

FINALIZE_TIMEOUT_SECONDS = 60
"""How long a command waits for finalization. The operation stays pending after a timeout."""


@click.command()
@data_option
@qr_option
def invite(data_dir: DataDir, qr: bool) -> int | None:
    """Print an invite to the running table, for one person.

    The invite is valid for one day, as long as this node keeps running. The table's validators must
    still approve the person who uses it.
    """
    _check_table(data_dir)

    async def request_invite() -> int:
        async with await open_control(data_dir.root) as client:
            text = await client.invite()
        print_invite(text, qr=qr)
        parsed = parse_invite(text)
        addresses = [parse_address(address) for address in parsed.addresses]
        if not parsed.relays and (warning := unreachable_warning(addresses, "invite them")):
            click.echo(warning, err=True)
        click.echo(
            "Send this invite to one person, who runs `bitcraps join` with it. Then let "
            f"them in with {command_text(data_dir, 'admit NAME')}.",
            err=True,
        )
        return 0

    return run_until_ended(request_invite)


@click.command()
@data_option
@click.argument("name")
def admit(data_dir: DataDir, name: str) -> int | None:
    """Approve the request of player NAME to join the table.

    Depending on the table's join_rule, several validators may have to approve.
    """
    return _approve_request(data_dir, name, restores=False)


@click.command()
@data_option
@click.argument("name")
def restore(data_dir: DataDir, name: str) -> int | None:
    """Approve giving guest NAME's seat to a new browser.

    It takes a majority of the validators. First make sure that it really is NAME who is asking.
    """
    return _approve_request(data_dir, name, restores=True)


def _approve_request(data_dir: DataDir, name: str, *, restores: bool) -> int | None:
    _check_table(data_dir)

    async def approve() -> int:
        async with await open_control(data_dir.root) as client:
            command = (parse_restore if restores else parse_admit)(name, await client.view())
            if isinstance(command, Message):
                raise OperatorError(command.text)
            (operation,) = command.operations
            await _submit_and_wait(client, operation)  # type: ignore[arg-type]  # an `Admit`
            request = find_request(name, await client.view(), restores=restores)
        if request is None:
            click.echo(f"{name}'s seat is restored" if restores else f"{name} has joined the table")
        else:
            click.echo(f"{name} has {request.approvals} of the {request.needed} approvals needed")
        return 0

    return run_until_ended(approve)


@click.command()
@data_option
@click.argument("seats", type=click.IntRange(1, GUEST_SEATS_MAX))
def guests(data_dir: DataDir, seats: int) -> int | None:
    """Let up to SEATS guests play, without a restart.

    Your node must already host guests. Those who are at the table stay.
    """
    _check_table(data_dir)

    async def request() -> int:
        async with await open_control(data_dir.root) as client:
            click.echo(guest_seats_text(await client.set_guest_seats(seats)))
        return 0

    return run_until_ended(request)


@click.command()
@data_option
@click.argument("name")
def remove(data_dir: DataDir, name: str) -> int | None:
    """Vote to remove player NAME from the table permanently.

    It takes a majority of the validators within five minutes, or a quorum if the player is a
    validator. The player's removable bets are taken down, and their result stays.
    """
    _check_table(data_dir)

    async def approve() -> int:
        async with await open_control(data_dir.root) as client:
            command = parse_remove(name, await client.view())
            if isinstance(command, Message):
                raise OperatorError(command.text)
            (motion,) = command.operations
            assert isinstance(motion, Remove), f"unexpected operation {motion}"
            await _submit_and_wait(client, motion)
            await _print_progress(client, motion.slot, f"{name} was removed from the table")
        return 0

    return run_until_ended(approve)


@click.command()
@data_option
def end(data_dir: DataDir) -> int | None:
    """Vote to end the game for everyone.

    It takes a majority of the validators within five minutes. A roll in progress is settled first.
    """
    _check_table(data_dir)

    async def approve() -> int:
        async with await open_control(data_dir.root) as client:
            await _submit_and_wait(client, EndGame())
            await _print_progress(client, -1, "the game is over")
        return 0

    return run_until_ended(approve)


async def _print_progress(client: ControlClient, removes: int, passed_message: str) -> None:
    view = await client.view()
    texts = [motion_text(motion, view) for motion in view.motions if motion.removes == removes]
    click.echo(texts[0] if texts else passed_message)


@click.command()
@data_option
def lock(data_dir: DataDir) -> int | None:
    """Stop letting new players in."""
    return _submit(data_dir, SetLocked(1), "the table is locked")


@click.command()
@data_option
def unlock(data_dir: DataDir) -> int | None:
    """Let new players in again."""
    return _submit(data_dir, SetLocked(0), "the table is unlocked")


@click.command()
@data_option
@click.option("--force", is_flag=True, help="Leave even if the table stops without this node.")
def leave(data_dir: DataDir, *, force: bool) -> int | None:
    """Give up your seat and your vote, and stop your node.

    Your chips stay at the table, and starting the node again rejoins it.
    """
    _check_table(data_dir)

    async def request() -> int:
        async with await open_control(data_dir.root) as client:
            reply = await client.leave(force=force)
        text = leave_text(reply, override="Add --force to leave anyway.")
        if reply.stalls_on:
            raise OperatorError(text)
        click.echo(text)
        return 0

    return run_until_ended(request)


def _submit(data_dir: DataDir, operation: MemberOperation, success_message: str) -> int | None:
    _check_table(data_dir)

    async def submit() -> int:
        async with await open_control(data_dir.root) as client:
            await _submit_and_wait(client, operation)
        click.echo(success_message)
        return 0

    return run_until_ended(submit)


def _check_table(data_dir: DataDir) -> None:
    with input_validation():
        require_table(data_dir)


async def _submit_and_wait(client: ControlClient, operation: MemberOperation) -> None:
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
