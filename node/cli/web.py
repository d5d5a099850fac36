"""The `--page` and `--guests` options: start the web UI, print its link and open a browser."""

import os
import sys
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial, wraps
from io import StringIO
from typing import TYPE_CHECKING, TypeVar

import click
import trio

from node.admission.guest_admission import GUEST_SEATS_MAX
from node.errors import OperatorError
from node.network.interfaces import ADDRESS_POLL_SECONDS, is_on_local_network, local_addresses
from node.network.site_link import internet_notice, site_link
from node.settings.table_rules import rule_settings
from node.storage.config import DataDir, load_internet
from node.storage.guest_server import PortFile, load_guest_invite
from node.storage.internet import InternetSettings
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import load_table, params_of, rules_of
from node.system import has_desktop, is_terminal

if TYPE_CHECKING:
    from node.web.feed import ServedTable, TableFeed
    from node.web.guests import GuestServer
    from node.web.server import OwnerServer

C = TypeVar("C", bound=Callable[..., object])
R = TypeVar("R")


def page_options(command: Callable[..., R]) -> Callable[..., R]:
    """Add `--page` and `--page-port` to a command, combined in the parameter `page_port`.

    It is None if neither option is given, and 0 if any free port will do.
    """

    @click.option("--page", is_flag=True, help="Also show the table in your browser.")
    @click.option(
        "--page-port", type=click.IntRange(1, 65_535), metavar="PORT",
        help="Like --page, but on this loopback port, for example to forward it with `ssh -L`.",
    )  # fmt: skip
    @wraps(command)
    def with_page_port(*args: object, page: bool, page_port: int | None, **rest: object) -> R:
        return command(*args, page_port=page_port or (0 if page else None), **rest)

    return with_page_port


def guests_option(command: C) -> C:
    """Add the `--guests` option to a command."""
    return click.option(
        "--guests", type=click.IntRange(1, GUEST_SEATS_MAX), metavar="N",
        help="Let people on your network play from just a browser, up to N at the table.",
    )(command)  # fmt: skip


@asynccontextmanager
async def serve_web_ui(
    data_dir: DataDir,
    guests: int | None,
    port: int | None = None,
    prepare: "Callable[[GuestServer], None]" = lambda _guest_server: None,
) -> "AsyncIterator[GuestServer]":
    """Serve the web UI for the node in `data_dir` and print the player's private link.

    If `guests` is not None, also admit that many browser guests and print their link. The
    player's page is served on `port`, or on any free port. `prepare` gets the guest server before
    that starts.
    """
    # Imported here so that a node without the web UI starts faster.
    from node.web.server import OwnerServer, listen_on_loopback, new_token, page_link

    listener, token = await listen_on_loopback(port or 0, "--page-port"), new_token()
    link = page_link(listener.socket.getsockname()[1], token)
    server = OwnerServer(table_feed(data_dir), token)
    async with trio.open_nursery() as nursery, offer_guests(server, data_dir, guests) as offer:
        prepare(offer)
        nursery.start_soon(server.run, listener)
        print_link(link)
        if guests is not None:
            await invite_guests(server, guests)
        if is_terminal(sys.stdout) and has_local_browser():
            await open_browser(link)
        yield offer
        nursery.cancel_scope.cancel()


def served_table(data_dir: DataDir) -> "ServedTable":
    """Load the current table for the web UI. Raises `OperatorError` if there is none."""
    from node.offline.inspection import find_roll
    from node.proofs.block_proof import prove_block
    from node.web.feed import ServedTable

    table_dir = data_dir.require_current()
    table = load_table(table_dir.table)
    internet = load_internet(table_dir)
    prove = partial(prove_block, table_dir.root, table.descriptor)
    return ServedTable(
        rules_of(table), table.chain_id, prove, partial(find_roll, table_dir),
        table.descriptor.group, rule_settings(params_of(table), rules_of(table)),
        internet_notice(internet, is_host=True), partial(site_link, internet),
    )  # fmt: skip


def table_feed(data_dir: DataDir) -> "TableFeed":
    """Return a new feed from the node in `data_dir`."""
    from node.web.feed import TableFeed

    return TableFeed(data_dir.root, partial(served_table, data_dir))


def add_gateway(server: "GuestServer", settings: InternetSettings | None, keys: Keys) -> None:
    """Let remote guests reach `server` through a group's brokers, if it has internet play."""
    from node.web.guest_gateway import Gateway

    if settings is not None:
        gateway = Gateway(
            settings.brokers, settings.secret, credentials_of(keys), server.handle_api,
            is_seated=server.is_seated,
        )  # fmt: skip
        server.use_gateway(gateway.run, has_site=bool(settings.site))


def new_guest_server(data_dir: DataDir) -> "GuestServer":
    """Return a guest server for the node in `data_dir`. It does not listen yet."""
    from node.web.guests import GuestServer

    return GuestServer(
        table_feed(data_dir), _lan_host, PortFile(data_dir.guest_port),
        partial(click.echo, err=True), partial(load_guest_invite, data_dir),
        allows_address=is_on_local_network,
    )  # fmt: skip


@asynccontextmanager
async def offer_guests(
    server: "OwnerServer", data_dir: DataDir, guests: int | None = None
) -> "AsyncIterator[GuestServer]":
    """Yield a guest server that `server` can start, and follow this computer's address.

    If `guests` is not None, each new link is printed with that number of seats.
    """
    notify = partial(click.echo, err=True)
    guest_server = new_guest_server(data_dir)

    async def follow_address() -> None:
        while True:
            await trio.sleep(ADDRESS_POLL_SECONDS)
            if await server.refresh_guest_address() and not server.feed.site_link:
                notify("This computer's address has changed, so guests need the new QR code.")
                if guests is not None:
                    notify(_guest_invitation(server.feed, guests))

    async with server.offering_guests(guest_server), trio.open_nursery() as nursery:
        nursery.start_soon(follow_address)
        yield guest_server
        nursery.cancel_scope.cancel()


async def invite_guests(server: "OwnerServer", seats: int) -> None:
    """Start the guest server, and print its link and QR code. Raises `OperatorError`."""
    await server.start_guest_server(seats)
    await server.feed.started.wait()  # The feed learns the site's link from the node.
    click.echo(_guest_invitation(server.feed, seats), err=True)


def print_link(link: str) -> None:
    """Print the owner's link to standard error."""
    click.echo(f"Your private link:\n  {link}", err=True)


async def open_browser(link: str) -> None:
    """Open a link in the user's browser."""
    import webbrowser

    await trio.to_thread.run_sync(webbrowser.open, link, abandon_on_cancel=True)


def _lan_host() -> str:
    """Return this computer's best address as the host of a URL, or raise `OperatorError`."""
    addresses = local_addresses()
    if not addresses:
        raise OperatorError(
            "this computer is not connected to a network, so guests cannot reach it"
        )
    ip = addresses[0].ip
    return f"[{ip}]" if ip.version == 6 else str(ip)


def _guest_invitation(feed: "TableFeed", seats: int) -> str:
    """Return the guest link and its QR code, colored to scan on light and dark terminals."""
    import segno

    from node.web.routes import guest_link

    link = feed.site_link or guest_link(feed.guest_address, feed.guest_invite)
    qr_text = StringIO()
    segno.make_qr(link).terminal(qr_text, border=2, compact=True)
    lines = [
        click.style(line, fg="bright_white", bg="black") for line in qr_text.getvalue().splitlines()
    ]
    subject = "One guest" if seats == 1 else f"{seats} guests"
    place = "anywhere" if feed.site_link else "on your Wi-Fi"
    return "\n".join((f"{subject} {place} can join from a phone: {link}", *lines))


def has_local_browser() -> bool:
    """Return True if the user would see a browser that is opened on this computer."""
    return "SSH_CONNECTION" not in os.environ and has_desktop()
