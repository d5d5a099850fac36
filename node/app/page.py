"""The web page of the player who runs the node: its current screen, and its servers."""

from collections.abc import Sequence
from typing import Any, override

import trio
from msgspec.structs import replace

from node.control.api import Route, operation_rate
from node.errors import NoTableError, printable_line
from node.group.roles.joiner import Joiner
from node.group.roles.lobby_host import LobbyHost
from node.lifecycle.node import AtTable, Hosting, Joining, Node
from node.network.adapter import bluetooth_notice
from node.network.invite import guest_link
from node.recording.log_setup import LOG_FILE
from node.replica.names import TABLE_MARK
from node.runtime.events import GroupChanged, StageChanged, WarningsChanged
from node.storage.config import APP_LOG_FILE
from node.texts import Text
from node.views.lobby import LobbyView
from node.watched import Watched
from node.web.api.visitor import Visitor
from node.web.guests.server import GuestServer
from node.web.owner import OwnerServer, listen_again, page_link
from node.web.site.add_on import serve_remote_guests
from node.web.state.app_state import AppState
from node.web.state.feed import TableFeed
from node.web.state.lobby import owners_lobby

QUIT_DELAY_SECONDS = 0.5
"""The delay between Quit and stopping, so that open tabs get the reply and the last state."""


class NodePages:
    """Serves the table of one node to browsers.

    Attributes:
        feed: The source of the table updates that all browsers receive.
        guests: The server for guests (players who have only a browser), or None while the node is
            in no lobby or game.
    """

    def __init__(self, node: Node, routes: Sequence[Route]) -> None:
        """Create the feed of table updates for browsers. `run` creates the guest server later."""
        self.feed = TableFeed(node)
        self.guests = Watched[GuestServer | None](None)
        self._routes = routes

    async def run(self) -> None:
        """Keep the web page up to date until cancelled.

        During each lobby or game, also run the web server for guests' phones.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.feed.run)
            await self.feed.node.for_each_activity(self._serve_guests)

    async def _serve_guests(self) -> None:
        if (group := self.feed.node.group) is None:
            return
        server = GuestServer(self.feed, self._routes, group)
        self.guests.set(server)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(serve_remote_guests, server, group)
                await server.run()
        finally:
            self.guests.set(None)

    def require_guests(self) -> GuestServer:
        """Return the web server for guests. Raises `NoTableError` outside a lobby or game."""
        if self.guests.value is None:
            raise NoTableError(Text("not_at_table"))
        return self.guests.value

    async def wait_for_guests(self) -> GuestServer:
        """Wait until the node is in a lobby or game, and return its web server for guests."""
        await self.guests.wait_for(bool)
        return self.require_guests()

    async def invite_guests(self) -> str:
        """Admit browser-only guests, and return the URL at which they join.

        Raises `OperatorError` if the guest server cannot start, or if the node is not at a table.
        An unattended host also admits guests to its lobby. A further node of its cluster waits for
        a table, where it has learned the link.
        """
        node = self.feed.node
        if node.options.unattended is None:
            await node.at_table()
        await (await self.wait_for_guests()).open()
        if node.options.unattended is not None and node.options.unattended.terms is None:
            await node.stage.wait_for(lambda stage: isinstance(stage, AtTable))
        return self.guest_link

    @property
    def guest_link(self) -> str:
        """The URL at which phones join: on the group's website if any, else on the guest server."""
        return self.feed.site_link or guest_link(self.feed.shown_address, self.feed.guest_invite)

    @property
    def served_link(self) -> str:
        """Like `guest_link`, but "" while the guest server is closed or admits nobody."""
        return self.guest_link if self.feed.guest_address and self.feed.guest_invite else ""


class Owner(Visitor, frozen=True, kw_only=True):
    """The player who runs the node, as a caller of the page's server."""

    page: OwnerPage

    @override
    def phone_link(self) -> str:
        return self.page.shown.served_link


class OwnerPage:
    """The web page of the player who runs the node. The subclass `Home` adds the start screen.

    Attributes:
        state: The `AppState`, which determines the screen that the page shows.
        shown: The `NodePages` of the node whose table the page shows.
        has_quit: Set when the process should end.
        log_file: The file that errors are written to.
    """

    def __init__(self, node: Node, routes: Sequence[Route], nursery: trio.Nursery) -> None:
        """Create the web page of `node`. The first `link` call starts its server in `nursery`."""
        self._node, self._routes, self._nursery = node, routes, nursery
        has_home = node.options.has_home
        self.log_file = node.data_dir.root.absolute() / (APP_LOG_FILE if has_home else LOG_FILE)
        shown_path = printable_line(str(self.log_file))  # A path need not be valid Unicode.
        self.state = Watched(AppState(stage="joining", has_home=has_home, log_file=shown_path))
        self.has_quit = trio.Event()
        self._viewers = Watched(0)
        self.shown = self._own_pages = NodePages(node, routes)
        self._rate = operation_rate()
        self._link = ""
        self._opens_guests = False  # While it is set, the link for a lobby is not ready.
        self._listening = trio.Lock()
        self._show_stage()

    async def run(self) -> None:
        """Update the page's `state` whenever the node's stage, warnings or group change.

        This runs until cancelled.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._own_pages.run)
            with self._node.events.subscribe(StageChanged, WarningsChanged, GroupChanged) as events:
                while not events.is_closed:
                    self._show_stage()
                    await events.wait()

    async def link(self, port: int, option: str) -> str:
        """Return the private URL of the player's web page, and start its server if necessary.

        Raises:
            OperatorError: `port` is not available. The error's hint names `option`, the
                command-line option that sets the port.
        """
        async with self._listening:
            if not self._link:
                listener, token = await listen_again(self._node.data_dir, port, option)
                self._link = page_link(listener.socket.getsockname()[1], token)
                self._nursery.start_soon(
                    OwnerServer(self._routes, token, self.caller).run, listener
                )
        return self._link

    def quit(self) -> None:
        """Tell the open browser tabs that the program is quitting, and then end it as Ctrl-C does.

        The player keeps their seat, and can resume the game later.
        """

        async def stop() -> None:
            await trio.sleep(QUIT_DELAY_SECONDS)
            self.has_quit.set()
            if not self._node.options.has_home:
                self._node.go_home()

        self._update(has_quit=True)
        self._nursery.start_soon(stop)

    def caller(self) -> Owner:
        """Return the player as the caller of an API request from the page."""
        feed = self.shown.feed
        return Owner(
            feed.node, self._rate, feed=feed, app=self.state, app_viewers=self._viewers, page=self
        )

    def _update(self, **changes: Any) -> None:  # noqa: ANN401  # the fields of `AppState`
        self.state.set(replace(self.state.value, **changes))

    def _show_stage(self) -> None:
        """Update the page's state from the node's stage, warnings and Bluetooth setting.

        While a table is starting or closing, the page keeps its previous screen.
        """
        notice = bluetooth_notice() if (is_on := self._node.uses_bluetooth.value) else ""
        notices, group = self._node.notices, self._node.group
        has_choice = group and isinstance(group.role, Joiner) and not group.is_hidden
        self._update(
            warnings=notices.warnings, copy_warning=notices.copy_warning, bluetooth=is_on,
            bluetooth_notice=notice,
            backs_up_phones=group.may_open_guest_port if group and has_choice else None,
        )  # fmt: skip
        if group is not None:
            role = group.role
            place = role.elsewhere.place if isinstance(role, LobbyHost | Joiner) else None
            self._update(group_places=() if place is None else (place.view,))
        match self._node.stage.value:
            case Hosting(lobby) if not self._opens_guests and group is not None:
                address = self._own_pages.feed.guest_address
                self._update(stage="lobby", lobby=owners_lobby(lobby, group, address), progress="")
            case Joining(LobbyView() as lobby, progress) if group is not None:
                self._update(stage="lobby", lobby=owners_lobby(lobby, group, ""), progress=progress)
            case Joining(None, progress) if progress:
                self._update(stage="joining", lobby=None, progress=progress)
            case AtTable(table):
                is_table = table.member.own.member.nickname.endswith(TABLE_MARK)
                self._update(stage="table", lobby=None, progress="", is_table=is_table)
            case _:
                pass
