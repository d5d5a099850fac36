"""Guest server: lets players who have a browser but no node take their own seat.

A guest's key is generated in the browser and is never sent to a node. The guest signs every action,
so the node can only forward or drop it (PROTOCOL 11.8). The only thing that the node signs for a
guest is the approval of the join request (PROTOCOL 15.3). The guest server is a separate listener
for the local network. It starts when this node's owner enables it, or when another member on the
same network enables theirs.

Members exchange their guest server addresses (PROTOCOL 14). If the node that served a page goes
down, the page stays loaded and sends its requests to another guest server. No other node's scripts
ever get access to the key. A document's Content Security Policy is fixed at load time, so the page
sends these requests from an iframe, which it reloads when the addresses change. The iframe's policy
lists IP addresses. CSP 3 specifies only host names there, but Chromium, Firefox 157 and WebKitGTK
2.48 accept IPv4 addresses.
"""

import logging
import re
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from typing import ClassVar, override

import trio

from consensus.crypto.signing import SIGNATURE_BYTES
from node.control.api import Callers, Route, operation_rate
from node.errors import ErrorCode, OperatorError
from node.game.params import GUESTS_MAX
from node.group.admission.credentials import SeatPass
from node.group.admission.policy import is_seated
from node.group.open_group import OpenGroup
from node.lifecycle.node import Hosting, Joining
from node.lifecycle.open_table import OpenTable
from node.network.diagnostics import DiagnosticResult
from node.network.interfaces import (
    ADDRESS_POLL_SECONDS,
    is_on_local_network,
    is_port_free,
    local_networks,
)
from node.replica.membership import Membership
from node.results.game_report import Excerpts
from node.runtime.events import GroupChanged
from node.runtime.sampling import Tally
from node.storage.app_settings import load_app_settings, update_app_settings
from node.system import raise_open_files_limit
from node.texts import Text
from node.watched import Watched
from node.web.api.live import REQUEST_BYTES
from node.web.api.routes import API, LIVE_PATH, BaseServer
from node.web.api.visitor import Visitor
from node.web.guests.attendance import Attendance, answering_phones
from node.web.http.budget import Budget
from node.web.http.channel import SOCKET_BYTES
from node.web.http.proxy import ReverseProxy
from node.web.http.server import (
    CONNECTION_BYTES,
    LOOPBACK_BYTES_MAX,
    WRONG_HOST,
    HttpRequest,
    HttpServer,
    Response,
    Upgrade,
)
from node.web.state.app_state import AppState
from node.web.state.feed import ANONYMOUS, KEY_BYTES, LARGE_STALE_SECONDS, TableFeed
from node.web.state.lobby import public_lobby
from node.web.state.shared_report import SharedReport
from transport.base import parse_address
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

PARTY_BYTES, HALL_BYTES = 24 << 20, 256 << 20
"""The memory for all connections and links. No flood takes the seats' half of it."""
OTHER_FILES = 768
"""The open files that phones must leave to the journal, the links and the other servers."""
HALL_FILES = HALL_BYTES // CONNECTION_BYTES + OTHER_FILES
PORTS = range(7777, 7877)
"""Ports to try in order; the first is easy to type. The chosen port is reused after a restart,
because browser storage is tied to the origin and open pages reconnect to that port.
"""
PORT_WAIT_SECONDS = 5
"""How long to wait for a port that must not change. A process that stops frees it sooner."""
LOBBY_PAUSE_SECONDS = 0.01
"""The pause between two updates of a lobby, for each player, up to `LARGE_STALE_SECONDS`.

An update goes to every phone, and shows a crowd only its new size (`bench.crowd`).
"""
NEEDS_LINK = Text("needs_current_link")
_INVITE = re.compile("(?:^|&)invite=((?:[0-9a-fA-F]{2})+)(?:&|$)")
_PASS = re.compile(f"(?:^|&)pass=([0-9a-fA-F]{{{2 * (KEY_BYTES + SIGNATURE_BYTES)}}})(?:&|$)")


class Guest(Visitor, frozen=True, kw_only=True):
    """A guest's browser that makes a request, directly from `address` or through a broker."""

    is_owner: ClassVar[bool] = False

    server: GuestServer
    address: str

    @property
    def has_seat(self) -> bool:
        """True if the guest has proven a seat through a relay. Its `address` is then its key."""
        return len(self.address) == 2 * KEY_BYTES

    @override
    def viewer(self, key: str) -> bytes:
        """Decode the hexadecimal identity key that a guest claims, or return `ANONYMOUS`.

        The result is never the empty key, which would select the owner's view.
        """
        with suppress(ValueError):
            if len(identity := bytes.fromhex(key)) == KEY_BYTES:
                return identity
        return ANONYMOUS

    @override
    async def wait_for_table(self) -> None:
        """Wait for the table. In a lobby, the error must not be the one for the owner."""
        _require_game(self.app.value)
        await self.node.at_table()

    @override
    async def next_turn(self) -> None:
        """Wait for a turn in the guests' budget."""
        await self.server.budget.next_turn()

    @override
    def thread_turn(self) -> AbstractAsyncContextManager[None]:
        """Return a context that lets only one guest at a time run a thread."""
        return self.server.budget.thread_turn()

    @override
    async def game_report(self, _result: str) -> Excerpts:
        """Return the current game's report, whichever game was asked for: guests see no other."""
        return await self.server.report.get(await self.node.at_table())


class GuestServer(BaseServer):
    """Shows the table to the admitted guests, and forwards their actions.

    It serves them until the node returns to the app's Home screen.

    Attributes:
        feed: The feed of the node's table.
        address: The `host:port` that guests open, or "" while the server is closed.
        proxy: The reverse proxy that serves the group's public address, if it has one.
        refusals: Counts the phones that get no seat, by the code of the `Text` that they are shown.
    """

    def __init__(self, feed: TableFeed, routes: Sequence[Route], group: OpenGroup) -> None:
        """Create the server for the feed's node, without listening yet."""
        super().__init__(routes, Callers.GUESTS, lambda: feed, Budget(PARTY_BYTES))
        self.feed, self._node, self._group = feed, feed.node, group
        group.connected_phones = partial(answering_phones, self.live)
        group.let_taps_pass = self._let_taps_pass
        self.address = Watched("")
        has_lobby = isinstance(self._node.stage.value, Joining | Hosting)
        self._app = Watched(AppState(stage="lobby" if has_lobby else "table"))
        self._rate, self._viewers = operation_rate(), Watched(0)
        self._port, self._must_remember = 0, False
        saved = load_app_settings(self._node.data_dir)
        self._network = saved.guest_network
        self._opening = trio.Lock()
        self._listeners: list[trio.SocketListener] = []
        self.proxy = ReverseProxy(
            lambda: group.public_url, self._node.options.public.proxies, saved.forgeable_url,
            key=b"" if group.cluster is None else group.cluster.key,
        )  # fmt: skip
        self.refusals = Tally()
        self.report = SharedReport()
        self._hall_bytes = HALL_BYTES  # Less if this process may open only a few files.
        self._has_warned_of_files = False
        self._last_table: OpenTable | None = None

    async def run(self) -> None:
        """Keep the guests' pages up to date, and accept connections after `open`."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.budget.run)
                nursery.start_soon(self.live.run, self._app)
                nursery.start_soon(self._show_lobby)
                nursery.start_soon(self._node.for_each_table, self._follow_table)
                nursery.start_soon(self._node.for_each_table, self._take_attendance)
                while True:
                    await self.address.wait_for(bool)
                    async with trio.open_nursery() as local:
                        local.start_soon(self._serve_local_guests)
                        await self._follow_address()
                        local.cancel_scope.cancel()
                    self._close()
        finally:
            self._close()

    @property
    def is_listening(self) -> bool:
        """True while the server's port is open."""
        return bool(self._listeners)

    @property
    def _is_loopback_only(self) -> bool:
        """True for a server whose phones all come through a proxy on the same machine."""
        options = self._node.options
        return bool(options.unattended and options.public.url and not options.public.proxies)

    def _close(self) -> None:
        for listener in self._listeners:
            listener.socket.close()
        self._listeners, self._port = [], 0
        self._announce("")

    async def open(self, *, is_backup: bool = False) -> None:
        """Listen for guests on the local network, unless the server already does.

        Guests are players who use only a phone's browser. If this computer hides its IP address, it
        opens no port, and guests can join only through the group's website and a relay.

        Once the node is at a table, the app will serve phones after a restart too. That does not
        hold for a server that only `is_backup` for the guests of another member.

        Raises:
            OperatorError: This computer has neither a network nor a public address, or hides its
                address without a site, no port is available, or a file cannot be written.
        """
        group = self._group
        await self._node.stage.wait_for(lambda _: group.role)  # It has the internet settings.
        if group.internet is None or not group.internet.relay_only:
            async with self._opening:
                host = self._lan_host()
                if not self._port:
                    await self._bind()
            self._announce(f"{host}:{self._port}")
        elif not group.remote_link:
            raise OperatorError(
                Text("phones_need_site"), hint="name one with --site, or leave out --relay-only"
            )
        group.serve_phones(serves=True)
        self._must_remember |= bool(self._port) and not is_backup
        if self._node.table is not None:
            self._remember_group()

    def _remember_group(self) -> None:
        if self._must_remember:
            with suppress(OperatorError):
                update_app_settings(self._node.data_dir, guest_group=self._group.id)
            self._must_remember = False

    async def open_unasked(self, host: str) -> None:
        """Start the server for browser-only guests automatically, and notify the local player.

        `host` is the name of another member whose guests can fail over to this server if that
        member's computer fails. It is "" if there is no such member.
        """
        if self.address.value:
            return
        await self.open(is_backup=bool(host))
        reason = f", so that they can play on without {host}'s computer" if host else ""
        self._node.notices.tell(
            f"This computer now serves phones at {self.address.value}{reason}. To decline, type "
            "`guests off`."
        )

    def choose_network(self, interface: str) -> None:
        """Choose the network interface whose address is given to phones.

        While that interface is disconnected, another one is used. The server listens on all
        networks, so phones that were given another address keep playing.

        Raises:
            OperatorError: The server is closed, the interface has no address, or a file cannot be
                written.
        """
        if not (self._port and interface in local_networks()):
            raise OperatorError(f"this computer serves no phones on {interface[:40]!r}")
        update_app_settings(self._node.data_dir, guest_network=interface)
        self._network = interface
        self._announce(f"{self._lan_host()}:{self._port}")

    async def set_public_url(self, url: str) -> None:
        """Serve phones at a result of `parse_public_url`, or only locally if `url` is "".

        Raises:
            OperatorError: The server cannot open, or a file cannot be written.
        """
        if url:
            if self._group.is_hidden:
                raise OperatorError("while your IP address is hidden, no port is open for a proxy")
            await self.open()
        self._group.set_public_url(url)
        self.feed.discard_parts()

    async def check_public_url(self) -> DiagnosticResult | None:
        """Try the public address, which can take seconds. Return None if none is served."""
        if not (self._group.public_url and self._port):
            return None
        from node.web.guests.public_check import check_public_url  # Slow to import.

        finding = await check_public_url(
            self.proxy, self._port, is_loopback_only=self._is_loopback_only
        )
        try:
            update_app_settings(self._node.data_dir, forgeable_url=self.proxy.forgeable_url)
        except OperatorError as error:
            log.warning("the result of the address check lasts only until a restart: %s", error)
        return finding

    def _lan_host(self) -> str:
        """Return this computer's address for phones, as the host part of a URL.

        It is that of the chosen network interface, or else of the best one. Without a network, it
        is the loopback address if a proxy serves the phones. Otherwise this raises `OperatorError`.
        """
        if self._is_loopback_only:
            return "127.0.0.1"
        if not (networks := local_networks()):
            if self._group.public_url:
                return "127.0.0.1"
            raise OperatorError(Text("phones_need_wifi"))
        return networks.get(self._network) or next(iter(networks.values()))

    async def _bind(self) -> None:
        """Listen on the saved port or else on a free one, which is saved.

        The listeners use the wildcard address, because the computer can change networks, unless the
        server `_is_loopback_only`. With `--public-url`, a saved port never changes, because the
        proxy would not follow. An unattended server never picks a port, because nobody would see
        which.
        """
        saved, options = load_app_settings(self._node.data_dir), self._node.options
        fixed = saved.guest_port if options.public.url else 0
        if options.unattended is not None:
            fixed = options.unattended.guest_port or saved.guest_port or PORTS[0]
        if fixed:
            self._listeners = await _wait_for_port(
                fixed,
                is_local=not self._group.public_url,
                is_server=options.unattended is not None,
                is_loopback_only=self._is_loopback_only,
            )
            self._port = fixed
            update_app_settings(self._node.data_dir, guest_port=fixed)
            return
        # The node may not listen on its table's port yet.
        reserved = {0, self._group.player.config.listen.port or saved.table_port}
        for port in saved.guest_port, *PORTS:
            if port not in reserved and (listeners := await _listen(port)):
                self._listeners = listeners
                break
        else:
            raise OperatorError(
                f"cannot listen for guests on any port from {PORTS[0]} to {PORTS[-1]}"
            )
        self._port = port  # The listeners stay in use if the next line fails.
        update_app_settings(self._node.data_dir, guest_port=port)
        if saved.guest_port not in {0, port}:
            self._node.notices.warn(
                Text("warning_guest_port", {"old": str(saved.guest_port), "port": str(port)})
            )

    def _announce(self, address: str) -> None:
        """Publish the server's address to the pages and to the other members."""
        self.address.set(address)
        self.feed.guest_address = address
        self.feed.guest_networks = local_networks() if address else {}
        self._node.events.publish(GroupChanged())
        if (table := self._node.table) is not None:
            table.runtime.announcer.set_guest_address(address)

    async def _follow_table(self, table: OpenTable) -> None:
        self._last_table = table
        self._remember_group()
        if self.address.value:
            table.runtime.announcer.set_guest_address(self.address.value)
        self._app.set(AppState())
        runtime = table.runtime
        await runtime.members_changed.wait_for(lambda _: runtime.replica.final.membership.is_hall)
        self._make_room_for_hall()

    async def _let_taps_pass(self) -> None:
        """End the batch of a crowd, as a phone's call for a roll does, and wait for its taps."""
        if self.budget.is_crowded:
            with self.budget.without_batches():
                await self.budget.yield_to_seats()

    async def _take_attendance(self, table: OpenTable) -> None:
        await Attendance(table, self.live, self.refusals).run()

    def _make_room_for_hall(self) -> None:
        """Raise the budget, and tell the owner once if too few files may be open for a hall."""
        self.budget.bytes_max, self.live.is_hall = self._hall_bytes, True
        phones = self._hall_bytes // (SOCKET_BYTES + REQUEST_BYTES)
        if phones < GUESTS_MAX and not self._has_warned_of_files:
            self._has_warned_of_files = True
            self._node.notices.warn(
                f"This system limits open files, so only about {phones:,} phones fit on this "
                f"computer. For more, raise the limit (`ulimit -n`) to {HALL_FILES}."
            )

    async def _show_lobby(self) -> None:
        """Show phones the lobby that the node hosts, until its first table starts."""
        while self._app.value.stage == "lobby":
            changed = self._node.stage.changed
            if isinstance(stage := self._node.stage.value, Hosting):
                lobby = public_lobby(stage.lobby, self._group)
                self._app.set(AppState(stage="lobby", lobby=lobby))
                if lobby.hall:
                    self._make_room_for_hall()
                await trio.sleep(min(lobby.count * LOBBY_PAUSE_SECONDS, LARGE_STALE_SECONDS))
            elif isinstance(stage, Joining):  # The host may have left its lobby for another.
                self._app.set(AppState(stage="lobby"))
            await changed.wait()

    async def _serve_local_guests(self) -> None:
        files = raise_open_files_limit(HALL_FILES)
        if (room := (files - OTHER_FILES) * CONNECTION_BYTES) < HALL_BYTES:
            log.warning("the limit of %d open files leaves less room for phones", files)
            self._hall_bytes = max(room, LOOPBACK_BYTES_MAX)
            self.budget.bytes_max = min(self.budget.bytes_max, self._hall_bytes)
            if self.live.is_hall:
                self._make_room_for_hall()
        server = HttpServer(
            self.handle_request,
            self.budget,
            seat_of=self._seat_of,
            allows_address=is_on_local_network,
            proxy=self.proxy,
        )
        await server.serve(self._listeners)

    async def _follow_address(self) -> None:
        """Announce changes of this computer's address, until the server must close."""
        while self._group.may_open_guest_port:
            with suppress(OperatorError):  # The network is down.
                address = f"{self._lan_host()}:{self._port}"
                is_in_code = not (self._group.remote_link or self._group.public_url)
                if address != self.address.value and is_in_code:
                    self._node.notices.warn(Text("warning_address_changed"))
                if (address, local_networks()) != (self.address.value, self.feed.guest_networks):
                    self._announce(address)
            await wait_for_tick(ADDRESS_POLL_SECONDS)

    @property
    def _membership(self) -> Membership | None:
        """The table's members. During a move they stay, or else all phones would be strangers."""
        table = self._node.table or self._last_table
        return None if table is None else table.runtime.replica.final.membership

    def _seat_of(self, request: HttpRequest) -> str:
        """Return the key, in hexadecimal, of the seated guest whose pass a request has, or ""."""
        membership, seat_pass = self._membership, _pass_of(request)
        if membership is None or seat_pass is None:
            return ""
        return (
            seat_pass.key.hex() if self._group.admission.proves_seat(membership, seat_pass) else ""
        )

    def is_seated(self, key: bytes) -> bool:
        """Return True if the phone with this key has a seat at the table."""
        membership = self._membership
        return membership is not None and is_seated(membership, key)

    def _ask_desk(self, request: HttpRequest) -> bool:
        """Return the verdict on a request from outside, or False if its address is gone."""
        group = self._group
        if group.role is None or f"https://{request.server_address}" != group.public_url:
            return False
        return group.admission.admits_outsider(
            group.admission_facts(),
            group.roster,
            group.codes(),
            _secret_of(request),
            _pass_of(request),
        )

    @override
    async def handle_api(self, request: HttpRequest) -> Response | Upgrade:
        """Serve an API route, but send nothing to the outside once the address has changed."""
        url = self._group.public_url
        response = await super().handle_api(request)
        return WRONG_HOST if request.is_outside and url != self._group.public_url else response

    @override
    def admission_version(self) -> object:
        """Return what changes with the public address, with a reset, and when a seat is lost."""
        lost_seats = 0 if self._membership is None else self._membership.removed_count
        return self._group.public_url, self._group.roster.invite_salt, lost_seats

    @override
    def visitor(self, request: HttpRequest) -> Guest:
        """Return the guest who makes a request.

        Before the game starts, this raises `OperatorError` for any request except those that show
        or join the lobby. It also does for one from outside that has neither the code nor a seat.
        """
        if request.is_outside and not self._ask_desk(request):
            self.refusals.add(NEEDS_LINK.code)
            raise OperatorError(NEEDS_LINK, ErrorCode.NEEDS_LINK)
        if request.path not in {f"{API}/app", LIVE_PATH}:
            _require_game(self._app.value)
        return Guest(
            self._node, self._rate, feed=self.feed, app=self._app, app_viewers=self._viewers,
            server=self, address=request.address,
        )  # fmt: skip

    @override
    def allows_origin(self, origin: str) -> bool:
        """Accept pages from an IP address on the local network, so that guests can fail over.

        Any local address is accepted, because the guest may have loaded the page from a computer
        that has since left or changed its address. This grants no new access, because whoever
        serves such a page could also call this server directly.
        """
        with suppress(ValueError):
            return is_on_local_network(parse_address(origin.removeprefix("http://")).host)
        return False


async def _listen(port: int, *, is_loopback_only: bool = False) -> list[trio.SocketListener]:
    """Return listeners for all addresses or for loopback, or none if the port is in use."""
    listeners = []
    if is_port_free(port):
        for host in ("127.0.0.1", "::1") if is_loopback_only else (None,):
            with suppress(OSError):  # Another program was faster, or there is no IPv6.
                listeners += await trio.open_tcp_listeners(port, host=host)
            if not listeners:
                break
    return listeners


async def _wait_for_port(
    port: int, *, is_local: bool = False, is_server: bool = False, is_loopback_only: bool = False
) -> list[trio.SocketListener]:
    """Listen on exactly this port. Raises `OperatorError` after `PORT_WAIT_SECONDS`."""
    for _ in range(PORT_WAIT_SECONDS // ADDRESS_POLL_SECONDS):
        if listeners := await _listen(port, is_loopback_only=is_loopback_only):
            return listeners
        await trio.sleep(ADDRESS_POLL_SECONDS)
    role = "which the phones' link names" if is_local else "to which the proxy forwards"
    raise OperatorError(
        f"port {port}, {role}, is in use by another program",
        hint="stop that program, or name another port with --guest-port"
        if is_server
        else "stop that program",
    )


def _require_game(app: AppState) -> None:
    if app.stage == "lobby":
        raise OperatorError(Text("game_not_started"), ErrorCode.UNAVAILABLE)


def _secret_of(request: HttpRequest) -> bytes:
    match = _INVITE.search(request.query)
    return b"" if match is None else bytes.fromhex(match[1])


def _pass_of(request: HttpRequest) -> SeatPass | None:
    if (match := _PASS.search(request.query)) is None:
        return None
    proof = bytes.fromhex(match[1])
    return SeatPass(proof[:KEY_BYTES], proof[KEY_BYTES:], request.server_address)
