"""The servers of a process's node, which outlive its tables: the local socket and the page."""

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Annotated

import trio
from msgspec import Meta

from node.admission.guest_admission import GUEST_SEATS_MAX
from node.control import requests as control
from node.control.api import Caller, Request, Routes
from node.control.control_socket import serve_control
from node.lifecycle.node import Node

if TYPE_CHECKING:
    from node.app.page import OwnerPage

ROUTES = Routes(control.ROUTES)
"""All routes of the local socket."""


class Servers:
    """Starts a node's servers when they are first needed."""

    def __init__(self, node: Node, nursery: trio.Nursery) -> None:
        """Serve `node` in the nursery that `Node.running` yields."""
        self._node, self._nursery = node, nursery

    async def open_socket(self) -> None:
        """Let other processes make requests. Raises `OperatorError` if that is impossible."""
        await self._nursery.start(
            serve_control,
            self._node.data_dir.root,
            ROUTES,
            lambda: LocalCaller(self._node, servers=self),
        )

    @cached_property
    def page(self) -> "OwnerPage":
        """The node's page. The first use starts following the node."""
        # Imported here so that a node without a page starts faster.
        from node.app import requests
        from node.app.home import Home
        from node.app.page import OwnerPage

        kind = Home if self._node.options.has_home else OwnerPage
        page = kind(self._node, requests.ROUTES, self._nursery)
        self._nursery.start_soon(page.run)
        return page


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalCaller(Caller):
    """Another process of the node's owner."""

    servers: Servers


@dataclass(frozen=True, slots=True)
class Links:
    """The owner's private link, and the guests' link if it was asked for."""

    owner: str
    guests: str


@ROUTES.add()
class GetLinks(Request, frozen=True):
    """Get the link to the node's page, whose server starts if necessary.

    Attributes:
        port: The port for a server that is not running yet, or 0 for the previous or any one.
        guests: If not 0, also admit this many guests at the table.
    """

    port: Annotated[int, Meta(ge=0, le=65_535)] = 0
    guests: Annotated[int, Meta(ge=0, le=GUEST_SEATS_MAX)] = 0

    async def handle(self, caller: LocalCaller) -> Links:
        """Start the servers, and return their links."""
        page = caller.servers.page
        link = await page.link(self.port, "--page-port")
        return Links(link, await page.shown.invite_guests(self.guests) if self.guests else "")
