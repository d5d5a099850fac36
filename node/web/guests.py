"""Guest server: lets players who have a browser but no node take their own seat.

A guest's key is generated in the browser and is never sent to a node. The guest signs every action,
so the node can only forward or drop it (PROTOCOL 11.8). The only thing that the node signs for a
guest is the approval of the join request (PROTOCOL 13.3). The guest server is a separate listener
for the local network, and runs only after the owner enables it.

Members exchange their guest server addresses (PROTOCOL 14). If the node that served a page goes
down, the page stays loaded and sends its requests to another guest server. No other node's scripts
ever get access to the key. A document's Content Security Policy is fixed at load time, so the page
sends these requests from an iframe, which it reloads when the addresses change. The iframe's policy
lists IP addresses. CSP 3 specifies only host names there, but Chromium, Firefox 157 and WebKitGTK
2.48 accept IPv4 addresses.
"""

import secrets
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import Protocol
from urllib.parse import parse_qs
from weakref import WeakValueDictionary

import msgspec
import trio

from consensus.crypto.signing import verify
from node.errors import INVALID_ACTION, OperatorError
from node.replica.membership import (
    JOIN_BYTES_MAX,
    Member,
    validate_join_nickname,
    verify_join_request,
)
from node.replica.names import name_key
from node.runtime.guest_actions import RELAYED_BYTES_MAX
from node.web.feed import TableFeed
from node.web.http import EventStream, HttpServer, Request, Response
from node.web.lobby import GuestLobby, LobbyVisit
from node.web.reports import csv_response, report_response
from node.web.routes import (
    BaseServer,
    OperationResult,
    error_response,
    json_response,
    query_parameter,
)
from node.web.static_files import is_static_path

PORTS = range(7777, 7877)
"""Ports to try in order; the first is easy to type. The chosen port is reused after a restart,
because browser storage is tied to the origin and open pages reconnect to that port.
"""
RETRY_SECONDS = 1
"""Delay between attempts to bind the saved port while it is in use."""
KNOWN_ADDRESSES_MAX = 4
"""How many guest addresses of one member are remembered. An open page keeps its origin when its
host's address changes, and that is just when it needs to fail over.
"""
REPORT_LIFETIME_SECONDS = 10
"""How long the guests' report is reused without a new block. Other games' results can change."""
DEFAULT_GUEST_SEATS = 16
"""Number of guest seats unless the owner chooses one."""
SEATS_POLL_SECONDS = 1
"""Interval at which a node with internet play checks which guests are seated."""
KEY_BYTES = 32
ANONYMOUS = bytes(KEY_BYTES)
"""Viewer key for a request without a valid key. No member can have this key."""


class PortStore(Protocol):
    """Storage for the port. A browser keeps a guest's key per port, so the port must not change."""

    def load(self) -> int:
        """Return the port of an earlier run, or 0."""

    def save(self, port: int) -> None:
        """Store the port, or raise `OperatorError`."""


class GuestServer(BaseServer):
    """HTTP server that admits guests, shows them the table and forwards their actions."""

    def __init__(
        self,
        feed: TableFeed,
        find_host: Callable[[], str],
        port_store: PortStore,
        notify: Callable[[str], None],
        load_invite: Callable[[], str],
        *,
        allows_address: Callable[[str], bool],
    ) -> None:
        """Create the server without listening yet.

        Args:
            feed: A feed used only for guests, so that they cannot block the owner's connection to
                the node.
            find_host: Returns the IP address at which guests can reach this computer, with
                brackets if it is IPv6.
            port_store: Keeps the port across restarts.
            notify: Displays a message to the owner.
            load_invite: Returns the guest invite, which must stay the same across restarts.
            allows_address: Returns True if an IP address is on the local network.
        """
        super().__init__(feed)
        self.lobby: GuestLobby | None = None
        """The lobby in which guests wait, or None unless this computer hosts one."""
        self._allows_address = allows_address
        self._find_host = find_host
        self._port_store = port_store
        self._notify = notify
        self._load_invite = load_invite
        self.is_open = trio.Event()
        """Set once `open` has succeeded."""
        self._run_gateway: Callable[[], Awaitable[None]] | None = None
        self._has_gateway = trio.Event()
        self._has_site = False
        self._seated_keys: frozenset[str] = frozenset()
        self._remote_invites: dict[str, str] = {}  # By `name_key`, for each approval in the lobby.
        self._remote_keys: dict[str, bytes] = {}  # The first identity key that used each of those.
        self._is_feed_running = False
        self._port = 0
        self._reports: dict[str, Response] = {}
        self._reports_block: tuple[bytes, int] | None = None
        self._reports_expiry = 0.0
        self._slow_request_lock = trio.Lock()
        self._address_locks: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()
        self._known_addresses: defaultdict[str, deque[str]] = defaultdict(
            lambda: deque(maxlen=KNOWN_ADDRESSES_MAX)
        )

    async def open(self, seats: int, nursery: trio.Nursery) -> str:
        """Start serving in `nursery` if necessary, and admit guests until the table has `seats`.

        A server that is already running keeps its number of seats.

        Returns:
            The `host:port` address for guests.

        Raises:
            OperatorError: This computer has no network address, no port is available, or the port
                cannot be stored.
        """
        self.feed.guest_invite = self._load_invite()
        host = self._find_host()
        if not self._port:
            saved_port = self._port_store.load()
            listeners = await _listen((saved_port,) if saved_port else PORTS)
            if saved_port:
                self._port = saved_port
            elif listeners:
                self._port = self._save_port(listeners)
            else:
                raise OperatorError(
                    f"cannot listen for guests on any port from {PORTS[0]} to {PORTS[-1]}"
                )
            self.feed.guest_seats = seats
            self.is_open.set()
            nursery.start_soon(self._serve, listeners)
            if self._is_feed_running:
                with suppress(OperatorError):  # The feed sets the seats when it reconnects.
                    await self.feed.node.set_guest_seats(seats)
            self._start_feed(nursery)
        await self.feed.announce_guest_address(f"{host}:{self._port}")
        return self.feed.guest_address

    def _start_feed(self, nursery: trio.Nursery) -> None:
        if not self._is_feed_running:
            self._is_feed_running = True
            nursery.start_soon(self.feed.run)

    def use_gateway(self, run: Callable[[], Awaitable[None]], *, has_site: bool) -> None:
        """Set the function that serves remote guests. Only the first call counts.

        Raises:
            OperatorError: The guest invite cannot be loaded.
        """
        if self._run_gateway is not None:
            return
        if has_site:  # The invite is then a link that phones can open.
            self.feed.guest_seats = self.feed.guest_seats or DEFAULT_GUEST_SEATS
            self.feed.guest_invite = self._load_invite()
        self._run_gateway, self._has_site = run, has_site
        self._has_gateway.set()

    def is_seated(self, key: bytes) -> bool:
        """Return True if `serve_remote_guests` last saw a guest with this identity key."""
        return key.hex() in self._seated_keys

    async def serve_remote_guests(self) -> None:
        """Run the gateway until cancelled, starting when a remote guest may need it.

        That is after `use_gateway`, at once if there is a site, and otherwise once
        the table has a guest, whose page may switch to this node.
        """
        await self._has_gateway.wait()
        assert self._run_gateway is not None, "the event was set"
        async with trio.open_nursery() as nursery:
            self._start_feed(nursery)
            while not (self._has_site or self._seated_keys):
                await self._refresh_seats()
            nursery.start_soon(self._run_gateway)
            while True:
                await self._refresh_seats()

    async def _refresh_seats(self) -> None:
        await trio.sleep(SEATS_POLL_SECONDS)
        with suppress(OperatorError):  # The node is restarting, or the game has not started.
            view = await self.feed.node.view()
            self._seated_keys = frozenset(
                key
                for key, player in zip(view.member_keys, view.players, strict=True)
                if player.guest and not player.left
            )

    async def refresh_addresses(self) -> None:
        """Announce this server's address if it has changed, and note those of the other members.

        Raises:
            OperatorError: This computer has no network address, or the node is unreachable.
        """
        address = f"{self._find_host()}:{self._port}"
        if address != self.feed.guest_address:
            await self.feed.announce_guest_address(address)
        await self._guest_addresses()

    def _save_port(self, listeners: list[trio.SocketListener]) -> int:
        """Store and return the port of `listeners`. Closes them if it raises `OperatorError`."""
        port: int = listeners[0].socket.getsockname()[1]
        try:
            self._port_store.save(port)
        except OperatorError:
            for listener in listeners:
                listener.socket.close()
            raise
        return port

    async def _serve(self, listeners: list[trio.SocketListener]) -> None:
        """Serve guests. Without `listeners`, first wait until the saved port is free."""
        if not listeners:
            self._notify(
                f"Port {self._port} is in use by another program. Your guests' phones "
                "connect to that port, so they can join as soon as it is free."
            )
        while not listeners:
            await trio.sleep(RETRY_SECONDS)
            listeners = await _listen((self._port,))
        await self.feed.started.wait()  # Open pages reconnect at once, and would get errors.
        # The listeners use the wildcard address, because the computer can change networks.
        server = HttpServer(
            self.handle_request,
            now_ms=lambda: round(trio.current_time() * 1000),
            # A page loads dozens of files from memory, and eight people may share an address.
            is_rate_limited=lambda request: not is_static_path(request.path),
            allows_address=self._allows_address,
        )
        await trio.serve_listeners(server.handle, listeners)

    async def allows_origin(self, origin: str) -> bool:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Accept pages from any member's guest server, so that their guests can fail over."""
        with suppress(OperatorError):
            await self._guest_addresses()
        return any(
            origin == f"http://{address}"
            for addresses in self._known_addresses.values()
            for address in addresses
        )

    async def _guest_addresses(self) -> list[str]:
        """Return the addresses of the table's guest servers, and add them to the known ones.

        Raises:
            OperatorError: The node is unreachable.
        """
        servers = (await self.feed.node.view()).guest_servers
        for name, address in servers:
            if address not in self._known_addresses[name]:
                self._known_addresses[name].append(address)
        return [address for _, address in servers]

    def viewer_key(self, request: Request) -> bytes | None:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Return the key in the `as` parameter, or `ANONYMOUS`; never the owner's empty key.

        The key is not authenticated, because players at a table have no private state.
        """
        try:
            key = bytes.fromhex(parse_qs(request.query).get("as", [""])[0])
        except ValueError:
            return ANONYMOUS
        return key if len(key) == KEY_BYTES else ANONYMOUS

    async def route(  # type: ignore[explicit-override]  # typing.override is 3.12
        self, request: Request, path: Sequence[str], viewer_key: bytes
    ) -> Response | EventStream:
        """Handle the guest routes: signed join requests, signed actions and the failover frame."""
        match request.method, path:
            case "POST", ["lobby"]:
                return self._visit_lobby(request)
            case _ if self.app.state.stage == "lobby" and list(path) != ["app"]:
                # The feed still reads the owner's previous table, which may be another group's.
                raise OperatorError("the game has not started: wait for the host")
            case "POST", ["join"]:
                return await self._join(request)
            case "POST", ["actions"]:
                return await self._relay(request.body)
            case "GET", ["report" | "standings" | "standings.csv" as name]:
                return await self._report(name, request.address)
            case "GET", ["failover-frame"]:
                sources = " ".join(map(_csp_source, await self._guest_addresses()))
                policy = f"default-src 'none'; connect-src {sources}; "
                csp_header = ("Content-Security-Policy", f"{policy}frame-ancestors 'self'")
                return Response(200, content_type="text/html; charset=utf-8", headers=(csp_header,))
            case _:
                return await super().route(request, path, viewer_key)

    @asynccontextmanager
    async def slow_request_turn(self, address: str) -> AsyncIterator[None]:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Wait for a turn to run a request that can take a second of CPU.

        One such request runs at a time and is followed by an equally long pause, which leaves half
        of the time to the node. Addresses take turns, so one client cannot make the others wait for
        its whole backlog.
        """
        async with self._address_locks.setdefault(address, trio.Lock()), self._slow_request_lock:
            started = trio.current_time()
            try:
                yield
            finally:
                with trio.CancelScope(shield=True):  # Being evicted must not skip the pause.
                    await trio.sleep(trio.current_time() - started)

    def _visit_lobby(self, request: Request) -> Response:
        try:
            visit = msgspec.json.decode(request.body, type=LobbyVisit)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            return error_response(400, f"invalid request: {error}")
        if self.lobby is None:
            return json_response(None)  # Pages keep asking until they see that the table runs.
        is_invited = not request.is_remote and self.has_guest_invite(request)
        reply = self.lobby.visit(visit, request.address, is_invited=is_invited)
        if request.is_remote and reply.invite:
            name = next(name_key(player.name) for player in reply.lobby.players if player.is_you)
            invite = self._remote_invites.setdefault(name, secrets.token_urlsafe())
            reply = replace(reply, invite=invite)
        return json_response(reply)

    def _is_invited(self, request: Request, guest: Member) -> bool:
        """Return True if a join request needs no further approval by the owner.

        The guest invite admits any number of guests to all of the owner's tables, so it counts only
        on the local network. A remote guest's invite is for the approved name and for one key.
        """
        if not request.is_remote:
            return self.has_guest_invite(request)
        name, invite = name_key(guest.nickname), query_parameter(request, "invite")
        return (
            name in self._remote_invites
            and secrets.compare_digest(invite.encode(), self._remote_invites[name].encode())
            and self._remote_keys.setdefault(name, guest.identity) == guest.identity
        )

    async def _report(self, name: str, address: str) -> Response:
        """Return the current game's report or standings. All guests share one computation."""
        if not self._has_current_reports():
            async with self.slow_request_turn(address):
                if not self._has_current_reports():
                    await self._load_reports()
        return self._reports[name]

    def _has_current_reports(self) -> bool:
        is_same_block = self._reports_block == self.feed.newest_block
        return is_same_block and trio.current_time() < self._reports_expiry

    async def _load_reports(self) -> None:
        block, report = self.feed.newest_block, await self.feed.node.game_report()
        # The owner's other groups, decisions and files are private.
        standings = replace(report.standings, results=(), groups=(), damaged=())
        self._reports = {
            "report": report_response(replace(report, standings=standings, owner="")),
            "standings": json_response(standings),
            "standings.csv": csv_response(standings),
        }
        self._reports_block = block
        self._reports_expiry = trio.current_time() + REPORT_LIFETIME_SECONDS

    async def _relay(self, envelope: bytes) -> Response:
        """Forward a signed action. An invalid one gets status 400, because clients retry a 503."""
        if len(envelope) > RELAYED_BYTES_MAX:
            return error_response(
                400, f"the action has {len(envelope)} bytes, but the limit is {RELAYED_BYTES_MAX}"
            )
        try:
            return self.results_response(await self.feed.node.relay(envelope))
        except OperatorError as error:
            if str(error).startswith(INVALID_ACTION):  # The control socket carries only the text.
                return error_response(400, str(error))
            raise

    async def _join(self, request: Request) -> Response:
        """Check the guest invite, and pass a guest's join request on to the node."""
        join = request.body
        if problem := validate_join_nickname(join):
            return json_response([OperationResult(0, problem)])
        newcomer = verify_join_request(join, self.feed.chain_id, verify)
        # A member who is not a guest could vote, so that request needs a personal invite.
        if newcomer is None or not newcomer.guest or len(join) > JOIN_BYTES_MAX:
            return error_response(400, "the body is not a valid guest join request for this table")
        reply = await self.feed.node.join_as_guest(
            join,
            address=request.address,
            invited=self._is_invited(request, newcomer),
            restores=query_parameter(request, "restore") == "1",
        )
        return json_response([OperationResult(reply.height, reply.refusal)])


def _csp_source(address: str) -> str:
    """Return a CSP source that matches `address`. For IPv6, CSP can only restrict the port."""
    return f"http://*:{address.rpartition(':')[2]}" if "[" in address else f"http://{address}"


async def _listen(ports: Sequence[int]) -> list[trio.SocketListener]:
    """Listen on all interfaces at the first free port. Return no listeners if none is free."""
    for port in ports:
        with suppress(OSError):
            return await trio.open_tcp_listeners(port)  # IPv4 and IPv6
    return []
