"""Starts a node's local control socket and its web page, which stay up from table to table."""

from contextlib import suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Annotated, override

import msgspec
import trio
from msgspec import Meta

from node.app.table_services import serve_table
from node.control import requests as control
from node.control.api import Caller, Request, Routes
from node.control.control_socket import serve_control
from node.errors import OperatorError
from node.lifecycle.node import Node
from node.lifecycle.open_table import OpenTable
from node.network.channel import PathRank
from node.network.diagnostics import DiagnosticResult
from node.network.interfaces import ADDRESS_POLL_SECONDS, is_in_own_subnet, is_on_local_network
from node.storage.keystore import VERSION
from node.texts import Text
from transport.base import parse_address
from transport.wakeup import wait_for_tick

if TYPE_CHECKING:
    from node.app.home import Home
    from node.app.page import OwnerPage
    from node.web.guests.server import GuestServer

ROUTES = Routes(control.ROUTES)
"""All routes of the local socket."""
OTHER_VERSION = Text("warning_other_version")


class Servers:
    """Starts a node's servers when they are first needed."""

    def __init__(self, node: Node, nursery: trio.Nursery) -> None:
        """Serve `node` in the nursery that `Node.running` yields."""
        self._node, self._nursery = node, nursery

    async def open_socket(self) -> None:
        """Open the local socket through which other processes control the node.

        Raises `OperatorError` if the socket cannot be opened.
        """
        caller = partial(LocalCaller, self._node, servers=self)
        await self._nursery.start(serve_control, self._node.data_dir.root, ROUTES, caller)

    @cached_property
    def page(self) -> OwnerPage:
        """The node's web page. The first access creates it, and starts the task that updates it."""
        # Imported here so that a node without a page starts faster.
        from node.app import requests
        from node.app.home import Home
        from node.app.page import OwnerPage

        kind = Home if self._node.options.has_home else OwnerPage
        page = kind(self._node, requests.ROUTES, self._nursery)
        self._nursery.start_soon(page.run)
        return page

    @property
    def guests(self) -> GuestServer | None:
        """The server for phones, or None if there is none. Unlike `page`, this starts nothing."""
        return self.page.shown.guests.value if "page" in vars(self) else None

    async def start_home(self, *, resumes: bool) -> Home:
        """Start the app on a node that has a Home, but neither its page's server nor its socket.

        With `resumes`, the app returns to the game that was open when it stopped.
        """
        from node.app.home import Home

        node, home = self._node, self.page
        assert isinstance(home, Home), "the node has a Home"
        await home.start(resumes=resumes)
        self._nursery.start_soon(node.for_each_table, partial(serve_table, node))
        self._nursery.start_soon(node.for_each_table, self.serve_phones)
        return home

    async def serve_phones(self, table: OpenTable) -> None:
        """Start this node's web server for phones when it is needed, until cancelled.

        It is needed if another member runs such a server on the same local network. It is also
        needed if the player offers seats to phones, and they cannot join through a relay.
        """
        group, notices = table.group, self._node.notices
        has_remote_link = bool(group.remote_link)
        while True:
            if group.may_open_guest_port and not table.runtime.book.guest_address:
                host = _neighboring_host(table)
                if host or (group.serves_phones and (group.public_url or not has_remote_link)):
                    try:
                        await (await self.page.shown.wait_for_guests()).open_unasked(host)
                    except OperatorError as error:
                        notices.tell_once(f"This computer cannot serve phones: {error}.")
            await wait_for_tick(ADDRESS_POLL_SECONDS)


def _neighboring_host(table: OpenTable) -> str:
    """Return the name of a member that serves phones on this computer's network, or "".

    The member's address for phones must be in this computer's subnet. That alone proves little,
    because most homes use the same few subnets, so this node's link to the member must be local
    too.
    """
    runtime = table.runtime
    for peer in runtime.mesh.other_peers:
        address, channel = runtime.book.guest_address_of(peer.identity), peer.channel
        if address and channel and channel.rank is PathRank.DIRECT:
            with suppress(ValueError):  # The link may have been dialed by a host name.
                is_near = is_on_local_network(parse_address(channel.link.remote).host)
                if is_near and is_in_own_subnet(parse_address(address).host):
                    return peer.name
    return ""


class LocalCaller(Caller, frozen=True, kw_only=True):
    """A client of the local socket, which is another process of the user who runs the node."""

    servers: Servers

    @override
    def phone_link(self) -> str:
        return self.servers.page.shown.served_link


@ROUTES.add()
class GetPublicFinding(Request, frozen=True):
    """Try the node's public address. The reply is None if it serves none."""

    async def handle(self, caller: LocalCaller) -> DiagnosticResult | None:
        """Run the check, which can take several seconds."""
        if caller.node.group is None or not caller.node.group.public_url:
            return None
        return await caller.servers.page.shown.require_guests().check_public_url()


class Links(msgspec.Struct, frozen=True):
    """The private URL of the player's web page, and the URL for guests ("" unless requested)."""

    owner: str
    guests: str


@ROUTES.add()
class GetLinks(Request, frozen=True):
    """Get the link to the node's web page, and start the page's server if it is not running.

    Later versions send this request too, so it and its reply must keep their fields.

    Attributes:
        port: The port on which to start the server. 0 selects the port of the previous run if that
            is free, and otherwise any free port.
        guests: Whether to start the guest server too.
        version: The version of the requesting program. If the node's version differs, the page
            shows a warning, because a player who double-clicked the program sees only the page.
    """

    port: Annotated[int, Meta(ge=0, le=65_535)] = 0
    guests: bool = False
    version: tuple[int, ...] = VERSION

    async def handle(self, caller: LocalCaller) -> Links:
        """Start the servers, and return their links."""
        if self.version != VERSION:
            caller.node.notices.warn(OTHER_VERSION)
        page = caller.servers.page
        link = await page.link(self.port, "--page-port")
        return Links(link, await page.shown.invite_guests() if self.guests else "")
