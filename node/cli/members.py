"""`bitcraps invite`, `admit`, `vote` and `retire`: who belongs to a table that plays, and who votes.

All of them speak to the node that runs on the folder, and end when what they ask for is final.
"""

import sys

import click
import trio

from node.cli.lifecycle import run_until_ended
from node.cli.options import checking_input, code_option, data_option, print_invite, table_of
from node.client.commands import Say, admission
from node.errors import OperatorError
from node.game.receipts import describe
from node.network.invite import parse_invite
from node.network.upnp import unreachable_warning
from node.replica.membership import MemberOperation, Retire, SetVote
from node.replica.names import name_key, typed_name
from node.runtime.control_socket import ControlClient, open_control
from node.storage.config import DataDir
from transport.base import parse_address

FINAL_SECONDS = 60
"""How long a command waits for a final block; what was asked for stands beyond that."""


@click.command()
@data_option
@code_option
def invite(folder: DataDir, qr: bool) -> int | None:
    """Print an invite to the running table, for one person.

    It holds for a day and while this node runs. Who uses it asks to join: the voters decide.
    """
    _check_table(folder)

    async def ask() -> int:
        async with await open_control(folder.root) as client:
            text = await client.invite()
        print_invite(text, qr=qr)
        places = [parse_address(place) for place in parse_invite(text).addresses]
        if told := unreachable_warning(places, "invite them"):
            click.echo(told, err=True)
        click.echo(
            "Send this line to one person, for `bitcraps join`. When they ask, "
            "`bitcraps admit NAME` lets them in.",
            err=True,
        )
        return 0

    return run_until_ended(ask)


@click.command()
@data_option
@click.argument("name")
def admit(folder: DataDir, name: str) -> int | None:
    """Let in NAME, who asks to join.

    A table may need the word of several voters.
    """
    _check_table(folder)

    async def let_in() -> int:
        async with await open_control(folder.root) as client:
            found = admission(name, await client.view())
            if isinstance(found, Say):
                raise OperatorError(found.text)
            (operation,) = found.operations
            await _do(client, operation)  # type: ignore[arg-type]  # an `Admit`
            view = await client.view()
        waiting = next(
            (one for one in view.asking if name_key(one.name) == name_key(typed_name(name))), None
        )
        if waiting is None:
            click.echo(f"{name} is a member now")
        else:
            click.echo(f"{waiting.approvals} of the {waiting.needed} votes that {name} needs")
        return 0

    return run_until_ended(let_in)


@click.command()
@data_option
@click.argument("wish", type=click.Choice(("on", "off")))
def vote(folder: DataDir, wish: str) -> int | None:
    """Ask for a vote (on), or give it up and only play (off).

    It changes when the table next begins an epoch, which is soon: no betting closes until then.
    """
    return _submit(folder, SetVote(int(wish == "on")), f"vote {wish}: from the next epoch on")


@click.command()
@data_option
def retire(folder: DataDir) -> int | None:
    """Leave the table for good.

    Nobody comes back from that: your chips stay in its books. Leave your game first. At a terminal
    it asks once more.
    """
    _check_table(folder)
    asks = sys.stdin.isatty()
    if asks and not click.confirm("Leave the table for good, chips and all?", err=True):
        raise OperatorError("nothing was done: you stay at the table")
    return _submit(folder, Retire(), "you have left the table")


def _submit(folder: DataDir, operation: MemberOperation, done: str) -> int | None:
    _check_table(folder)

    async def submit() -> int:
        async with await open_control(folder.root) as client:
            await _do(client, operation)
        click.echo(done)
        return 0

    return run_until_ended(submit)


def _check_table(folder: DataDir) -> None:
    with checking_input():
        table_of(folder)


async def _do(client: ControlClient, operation: MemberOperation) -> None:
    """Submit an operation and wait until it is final; raises `OperatorError` if it is refused."""
    with trio.move_on_after(FINAL_SECONDS):
        (answer,) = await client.submit((operation,))
        if answer.receipt.code:
            raise OperatorError(describe(answer.receipt))
        return
    raise OperatorError(
        f"not final after {FINAL_SECONDS} s: too many voters are away; it counts when they are back"
    )
