"""`bitcraps invite`, `admit`, `remove` and the other commands that manage a table's members.

These commands use the control socket of the running node. Those that submit an operation exit once
it is finalized.
"""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import wraps

import click
import trio

from node.admission.desk import GUEST_SEATS_MAX
from node.app.signals import run_until_ended
from node.cli.options import command_text, data_option, input_validation, qr_option, require_table
from node.control.control_socket import ControlClient, open_control
from node.control.requests import (
    GetInvite,
    LeaveTable,
    LetBack,
    RemovePlayer,
    ResetInvite,
    SetGuestSeats,
)
from node.errors import OperatorError
from node.game.receipts import describe
from node.replica.membership import EndGame, SetLocked
from node.replica.mempool import AnyOperation
from node.storage.config import DataDir
from node.storage.files import read_status_file
from node.terminal.commands import Message, parse_approval
from node.terminal.console import print_invite, tell
from node.terminal.status_text import (
    INVITE_WAS_RESET,
    guest_seats_text,
    leave_text,
    let_back_text,
    motion_text,
    removal_texts,
    waiting_text,
)
from node.views.lobby import JoinRequestView
from node.views.table import TableView

FINALIZE_TIMEOUT_SECONDS = 60
"""How long a command waits for finalization. The operation stays pending after a timeout."""
APPROVAL_SECONDS = 10
"""How long `admit` waits for an approval to take effect, so that it can report the outcome.

The approval remains valid after a timeout.
"""


def table_command(body: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Decorate an async command that talks to the running node through a `ControlClient`.

    The decorator adds the `--data` option, connects to the node in that data directory, and passes
    the client to `body`.
    """

    @data_option
    @wraps(body)
    def command(data_dir: DataDir, **arguments: object) -> None:
        async def run() -> None:
            async with await open_control(data_dir.root) as client:
                await body(client, **arguments)

        with input_validation():
            if not read_status_file(data_dir.lobby):  # The node knows what works in a lobby.
                require_table(data_dir)
        run_until_ended(run)

    return command


@click.command()
@click.option("--reset", is_flag=True, help="First replace the invite, so that the old one fails.")
@qr_option
@table_command
async def invite(client: ControlClient, *, reset: bool, qr: bool) -> None:
    """Print the invite to your group.

    It leads to whichever game of the group your node is at, now and later. It lets its holder ask
    for a seat, and a majority of the table's validators must approve that.
    """
    text = (await client.call(ResetInvite() if reset else GetInvite())).invite
    print_invite(text, qr=qr)
    if reset:
        tell(INVITE_WAS_RESET)
    tell(
        "Send this invite to your friends, who run `bitcraps join` with it. At a running "
        f"table, let them in with {command_text(DataDir(client.data_dir), 'admit NAME')}."
    )


@click.command()
@click.argument("name")
@table_command
async def admit(client: ControlClient, name: str) -> None:
    """Approve the request of player NAME to join the table.

    It takes a majority of the validators. Those who have approved the same device before do so
    by themselves, and a phone needs only one player's approval. If several devices ask under one
    name, the command lists a code for each, which you give instead of NAME.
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
    view = await client.view()
    if isinstance(decision := parse_approval(name, view, restores=restores), Message):
        raise OperatorError(decision.text)

    def request_in(view: TableView) -> JoinRequestView | None:
        return next((request for request in view.join_requests if request.id == decision.id), None)

    def is_settled(view: TableView) -> bool:
        """Return True once the command can stop waiting and report on the join request.

        That is when the request is no longer pending, the table lacks a quorum, or the request has
        gained an approval. For a new phone, one approval does not end the wait, because the other
        validators add theirs automatically.
        """
        if (request := request_in(view)) is None or view.quorum_shortfall:
            return True
        others_decide = request.replaces or not request.guest
        return bool(others_decide) and request.approvals > counted

    before = request_in(view)
    assert before is not None, "the decision is on one of the view's requests"
    name, counted = before.name, 0 if before.approved else before.approvals
    await client.call(decision)
    with trio.move_on_after(APPROVAL_SECONDS):
        await client.wait_for_view(is_settled)
    view = await client.view()
    if (request := request_in(view)) is not None:
        progress = f"{request.approvals} of the {request.needed} approvals needed"
        click.echo(f"you approved {name}, who so far has {progress}")
        if view.quorum_shortfall:
            tell(waiting_text(view.quorum_shortfall, view.offline))
    elif before.key in view.member_keys:
        click.echo(f"{name}'s seat is restored" if restores else f"{name} has joined the table")
    else:
        raise OperatorError(f"{name} is no longer waiting to join")


@click.command()
@click.argument("seats", type=click.IntRange(0, GUEST_SEATS_MAX))
@table_command
async def guests(client: ControlClient, seats: int) -> None:
    """Let up to SEATS guests play, without a restart.

    Your node must already host guests. Those who are at the table stay. With 0, this computer
    stops serving phones, also at the group's later games.
    """
    click.echo(guest_seats_text(await client.call(SetGuestSeats(seats))))


@click.command()
@click.argument("name")
@table_command
async def remove(client: ControlClient, name: str) -> None:
    """Remove player NAME from this game and later ones.

    At this table it takes a majority of the validators within five minutes, or a quorum if the
    player is a validator. If they are one of two or three, your node continues at a new table
    without them instead. The player's removable bets are taken down, and their result stays.
    They cannot join the games that you start until you run `let-back`.
    """
    with _until_final():
        reply = await client.call(RemovePlayer(name))
    click.echo(" ".join(filter(None, removal_texts(name, reply, await client.view()))))


@click.command("let-back")
@click.argument("name")
@table_command
async def let_back(client: ControlClient, name: str) -> None:
    """Let the removed player NAME ask to join again.

    A table that has removed them, or was started without them, admits them only with a new key.
    """
    await client.call(LetBack(name))
    click.echo(let_back_text(name))


@click.command()
@table_command
async def end(client: ControlClient) -> None:
    """Vote to end the game for everyone.

    It takes a majority of the validators within five minutes. A roll in progress is settled first.
    """
    await _submit(client, EndGame())
    view = await client.view()
    motions = (motion_text(motion, view) for motion in view.motions if motion.removes < 0)
    click.echo(next(motions, "the game is over"))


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


@contextmanager
def _until_final() -> Iterator[None]:
    """Limit a `with` block that waits for an operation to become final.

    Raises `OperatorError` if the block takes longer than `FINALIZE_TIMEOUT_SECONDS`.
    """
    with trio.move_on_after(FINALIZE_TIMEOUT_SECONDS) as timeout:
        yield
    if timeout.cancelled_caught:
        raise OperatorError(
            f"not finalized after {FINALIZE_TIMEOUT_SECONDS} s: too many validators are "
            "offline; the request takes effect when they are back"
        )


async def _submit(client: ControlClient, operation: AnyOperation) -> None:
    """Submit an operation and wait until it is final. Raises `OperatorError` if it is refused."""
    with _until_final():
        (answer,) = await client.submit((operation,))
    if answer.receipt.code:
        raise OperatorError(describe(answer.receipt))
