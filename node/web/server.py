"""Web server for the node's owner, the player who runs it.

The server listens on loopback and requires a random bearer token. The token
is in the fragment of the URL that `bitcraps` prints, so browsers never send it automatically. The
web UI uses the same control socket as the terminal and has the same permissions. `docs/api.md`
lists the routes.
"""

import secrets
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import msgspec
import trio

from node.admission.guest_admission import check_guest_seats
from node.control.control import Decline, InviteReply, NextGame
from node.errors import OperatorError
from node.web.feed import TableFeed
from node.web.guests import DEFAULT_GUEST_SEATS, GuestServer
from node.web.http import EventStream, HttpServer, Request, Response
from node.web.operations import decode_operations, needs_default_session, to_protocol
from node.web.reports import route_reports
from node.web.routes import BaseServer, error_response, json_response, query_parameter


@dataclass(frozen=True, slots=True)
class GuestsReply:
    """The `host:port` address that guests open in their browsers, and the guest invite."""

    guest_address: str
    guest_invite: str


def new_token() -> str:
    """Return a random bearer token of 128 bits, as URL-safe text."""
    return secrets.token_urlsafe(16)


def page_link(port: int, token: str) -> str:
    """Return the owner's private link."""
    return f"http://127.0.0.1:{port}/#{token}"


async def listen_on_loopback(port: int, option: str) -> trio.SocketListener:
    """Return a listener for the owner's server. Port 0 selects a free port.

    Raises:
        OperatorError: `port` is not available. The message names `option` as the way to change it.
    """
    try:
        (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
    except OSError as error:
        raise OperatorError(
            f"cannot serve the page on port {port}: {error.strerror}; choose another with {option}"
        ) from None
    return listener


class OwnerServer(BaseServer):
    """Serves the web UI for the owner's seat, and starts the guest server on request."""

    def __init__(self, feed: TableFeed, token: str) -> None:
        """Create the player's own web server, with table updates from `feed`."""
        super().__init__(feed)
        self._secret = token
        self._guests: tuple[GuestServer, trio.Nursery] | None = None

    async def run(self, listener: trio.SocketListener) -> None:
        """Serve on a listener from `listen_on_loopback` until cancelled."""
        # All local programs and web sites share the owner's address, so they must not be able to
        # use up its rate limit. Without the token, they get only a file from memory or a refusal.
        server = HttpServer(
            self.handle_request,
            now_ms=lambda: round(trio.current_time() * 1000),
            is_rate_limited=lambda request: self.viewer_key(request) is not None,
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.feed.run)
            nursery.start_soon(partial(trio.serve_listeners, server.handle, [listener]))

    @asynccontextmanager
    async def offering_guests(self, guest_server: GuestServer) -> AsyncIterator[None]:
        """Let the owner start `guest_server` while the context is active, and stop it on exit."""
        async with trio.open_nursery() as nursery:
            self._guests = guest_server, nursery
            nursery.start_soon(guest_server.serve_remote_guests)
            try:
                yield
            finally:
                self._guests, self.feed.guest_invite = None, ""
                self.feed.set_guest_address("")
            nursery.cancel_scope.cancel()

    async def start_guest_server(self, seats: int) -> str:
        """Start the guest server with room for `seats` guests, and return its address.

        Raises:
            OperatorError: There is no table, no network address, or no available port.
        """
        if self._guests is None:
            raise OperatorError("you are not at a table: open or join one first")
        guest_server, nursery = self._guests
        self.feed.set_guest_address(await guest_server.open(seats, nursery))
        self.feed.guest_invite = guest_server.feed.guest_invite
        return self.feed.guest_address

    async def refresh_guest_address(self) -> bool:
        """Follow a change of this computer's address. Return True if guests now need a new link."""
        if self._guests is None or not self.feed.guest_address:
            return False
        guest_server, _ = self._guests
        with suppress(OperatorError):  # The network or the node is down; the next call retries.
            await guest_server.refresh_addresses()
        address = guest_server.feed.guest_address
        if has_changed := address != self.feed.guest_address:
            self.feed.set_guest_address(address)
        return has_changed

    async def allows_origin(self, _origin: str) -> bool:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Reject all cross-origin requests: no other site may use the owner's seat."""
        return False

    def viewer_key(self, request: Request) -> bytes | None:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Return the owner's key, `b""`, if the request has the bearer token, otherwise None."""
        token = request.headers.get("authorization", "").removeprefix("Bearer ")
        return b"" if secrets.compare_digest(token.encode(), self._secret.encode()) else None

    async def route(  # type: ignore[explicit-override]  # typing.override is 3.12
        self, request: Request, path: Sequence[str], viewer_key: bytes
    ) -> Response | EventStream:
        """Handle the owner's routes: operations, invites and starting the guest server."""
        match request.method, path:
            case "POST", ["operations"]:
                return await self._submit(request.body)
            case _, ["report" | "standings" | "standings.csv" | "results", *_] if (
                response := await route_reports(self.feed.node, request, path)
            ):
                return response
            case "POST", ["next-game" | "decline" as name]:
                kind: type[Decline | NextGame] = Decline if name == "decline" else NextGame
                try:
                    decision = msgspec.json.decode(request.body, type=kind)
                except msgspec.DecodeError as error:
                    return error_response(400, f"invalid request: {error}")
                return json_response(await self.feed.node.call(decision))
            case "POST", ["invite"]:
                return json_response(InviteReply(await self.feed.node.invite()))
            case "POST", ["leave"]:
                force = "force=1" in request.query.split("&")
                return json_response(await self.feed.node.leave(force=force))
            case "POST", ["guests"]:
                return await self._host_guests(query_parameter(request, "seats"))
            case _:
                return await super().route(request, path, viewer_key)

    async def _submit(self, body: bytes) -> Response:
        """Submit the named operations in `body`, or none of them if one is invalid."""
        try:
            named = decode_operations(body)
        except OperatorError as error:
            return error_response(400, str(error))
        node, rules, session = self.feed.node, self.feed.rules, 0
        if any(map(needs_default_session, named)):
            session = max(0, (await node.view()).session)  # Sitting at 0 opens the first game.
        try:
            operations = [to_protocol(operation, rules, session) for operation in named]
        except OperatorError as error:
            return error_response(400, str(error))
        return self.results_response(await node.submit(operations))

    async def _host_guests(self, seats_text: str) -> Response:
        """Start the guest server if necessary, and set its number of seats if one is given."""
        try:
            seats = int(seats_text or DEFAULT_GUEST_SEATS)
            check_guest_seats(seats)
        except ValueError:
            return error_response(400, f"seats must be a whole number, not {seats_text[:20]!r}")
        except OperatorError as error:
            return error_response(400, str(error))
        was_running = bool(self.feed.guest_address)
        address = await self.start_guest_server(seats)
        if was_running and seats_text:
            await self.feed.node.set_guest_seats(seats)
        return json_response(GuestsReply(address, self.feed.guest_invite))
