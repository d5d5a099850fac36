"""`bitcraps invite`, `admit`, `vote` and `retire`: change the membership of a running table.

These commands use the control socket of the running node. Those that submit an operation exit once
it is finalized.
"""

import sys

import click
import trio

from node.cli.lifecycle import run_until_ended
from node.cli.options import data_option, input_validation, print_invite, qr_option, require_table
from node.client.commands import Message, parse_admit
from node.errors import OperatorError
from node.game.receipts import describe
from node.network.invite import parse_invite
from node.network.upnp import unreachable_warning
from node.replica.membership import MemberOperation, Retire, SetVote
from node.replica.names import name_key, normalize_name
from node.runtime.control_socket import ControlClient, open_control
from node.storage.config import DataDir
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
        addresses = [parse_address(address) for address in parse_invite(text).addresses]
        if warning := unreachable_warning(addresses, "invite them"):
            click.echo(warning, err=True)
        click.echo(
            "Send this invite to one person, who runs `bitcraps join` with it. Then let "
            "them in with `bitcraps admit NAME`.",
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
    _check_table(data_dir)

    async def approve() -> int:
        async with await open_control(data_dir.root) as client:
            command = parse_admit(name, await client.view())
            if isinstance(command, Message):
                raise OperatorError(command.text)
            (operation,) = command.operations
            await _submit_and_wait(client, operation)  # type: ignore[arg-type]  # an `Admit`
            view = await client.view()
        request = next(
            (
                entry
                for entry in view.join_requests
                if name_key(entry.name) == name_key(normalize_name(name))
            ),
            None,
        )
        if request is None:
            click.echo(f"{name} has joined the table")
        else:
            click.echo(f"{name} has {request.approvals} of the {request.needed} approvals needed")
        return 0

    return run_until_ended(approve)


@click.command()
@data_option
@click.argument("setting", type=click.Choice(("on", "off")))
def vote(data_dir: DataDir, setting: str) -> int | None:
    """Start (on) or stop (off) voting on blocks as a validator.

    You can keep playing either way. The change takes effect in the next epoch, which starts soon;
    there are no rolls until then.
    """
    return _submit(
        data_dir, SetVote(int(setting == "on")), f"vote {setting}: takes effect in the next epoch"
    )


@click.command()
@data_option
def retire(data_dir: DataDir) -> int | None:
    """Leave the table permanently.

    This can't be undone. Your balance stays in the table's ledger. Leave your current game first.
    In a terminal, you are asked to confirm.
    """
    _check_table(data_dir)
    is_interactive = sys.stdin.isatty()
    if is_interactive and not click.confirm(
        "Leave the table permanently and give up your chips?", err=True
    ):
        raise OperatorError("canceled: you are still at the table")
    return _submit(data_dir, Retire(), "you have left the table")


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
