"""The page beside the terminal: started, told to the player, and opened where there is a desktop."""

import os
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from io import StringIO
from typing import TypeVar

import click
import trio

from node.errors import OperatorError
from node.game.rules import GameRules
from node.replica.genesis import MEMBERS_MAX
from node.storage.config import DataDir, current_addresses
from node.storage.table_file import load_table
from transport.base import Address

C = TypeVar("C", bound=Callable[..., object])


def page_option(command: C) -> C:
    """Add `--page`."""
    return click.option("--page", is_flag=True, help="Show the table in a browser as well.")(
        command
    )


def guests_option(command: C) -> C:
    """Add `--guests`."""
    return click.option(
        "--guests", type=click.IntRange(1, MEMBERS_MAX), metavar="N",
        help="Let N people on this network take a seat with nothing but a browser.",
    )(command)  # fmt: skip


@asynccontextmanager
async def page_of(folder: DataDir, rules: GameRules, guests: int | None) -> AsyncIterator[None]:
    """Serve the page of the seat at a folder's node, and say where it is; so for guests, if any."""
    # Without a page a node starts sooner.
    import webbrowser

    from node.client.web.feed import TableFeed
    from node.client.web.guests import GuestServer
    from node.client.web.server import PageServer
    from node.proofs.block_proof import prove_block
    from node.runtime.inspection import find_roll

    table = load_table(folder.table)
    prove = partial(prove_block, folder.root, table.descriptor)
    feed = partial(TableFeed, folder.root, rules, table.chain_id, prove, partial(find_roll, folder))
    tell = partial(click.echo, err=True)
    server = PageServer(feed(), GuestServer(feed(), _host_here, folder.door, tell))
    async with trio.open_nursery() as nursery:
        address = await nursery.start(server.run)
        click.echo(f"The table in a browser, for you alone:\n  {address}", err=True)
        if guests is not None:
            entrance = await server.admit_guests(guests)
            click.echo(_invitation(entrance, guests), err=True)
        if _has_desktop():
            await trio.to_thread.run_sync(webbrowser.open, address, abandon_on_cancel=True)
        yield
        nursery.cancel_scope.cancel()


def _host_here() -> str:
    """Return where others on this network reach this computer; raises `OperatorError`."""
    found = current_addresses(Address("0.0.0.0", 0), ())  # noqa: S104  (nothing listens there)
    if not found:
        raise OperatorError("this computer is in no network, so no guest could reach it")
    return found[0].host


def _invitation(address: str, places: int) -> str:
    """Return what a phone scans, or its owner types: dark on light in every terminal."""
    from node.client.web.routes import code_of

    drawn = StringIO()
    code_of(address).terminal(drawn, border=2, compact=True)
    lines = [
        click.style(line, fg="bright_white", bg="black") for line in drawn.getvalue().splitlines()
    ]
    who = "one guest" if places == 1 else f"{places} guests"
    return "\n".join(
        (f"A seat for {who} on your Wi-Fi, with nothing but a phone: http://{address}", *lines)
    )


def _has_desktop() -> bool:
    """Say whether a browser that is opened here would be seen by the one who types."""
    if "SSH_CONNECTION" in os.environ or not sys.stdout.isatty():
        return False
    return sys.platform == "darwin" or bool(
        os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY")
    )
