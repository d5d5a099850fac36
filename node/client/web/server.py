"""The page of the seat at a node, for its player alone.

It listens on loopback and asks for the secret of this start, which stands in the address that
`bitcraps` prints, behind the `#`, so that no browser ever sends it anywhere by itself. What a page may
ask of the node is what a terminal may, over the same control socket. `docs/api.md` lists it.
"""

import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Annotated

import msgspec
import trio

from node.client.web.feed import TableFeed
from node.client.web.guests import GuestServer
from node.client.web.http import EventStream, HttpServer, Request, Response
from node.client.web.routes import Site, as_json, sentence
from node.replica.mempool import AnyOperation
from node.runtime.control import InviteReply

OPERATIONS_MAX = 64
"""Of one tap: more than any layout that is repeated has bets."""
GUESTS_USUAL = 16
"""Places for guests when the door is opened on the page."""

Operations = Annotated[
    tuple[AnyOperation, ...], msgspec.Meta(min_length=1, max_length=OPERATIONS_MAX)
]
_read_operations = msgspec.json.Decoder(Operations).decode


@dataclass(frozen=True, slots=True)
class GuestsReply:
    """Where guests come in: what they type."""

    entrance: str


class PageServer(Site):
    """Serves the page of one seat, and opens the door for guests."""

    def __init__(self, feed: TableFeed, door: GuestServer) -> None:
        """Serve the seat of the node of a feed; the door is closed."""
        super().__init__(feed)
        self._secret = secrets.token_urlsafe(16)
        self._hosts: frozenset[str] = frozenset()
        self._door = door
        self._nursery: trio.Nursery | None = None

    async def run(self, task_status: "trio.TaskStatus[str]" = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled; started with the address of the page."""
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        port = listener.socket.getsockname()[1]
        self._hosts = frozenset({f"127.0.0.1:{port}", f"localhost:{port}"})
        server = HttpServer(self.answer, now_ms=lambda: round(trio.current_time() * 1000))
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self.feed.run)
            nursery.start_soon(partial(trio.serve_listeners, server.handle, [listener]))
            task_status.started(f"http://127.0.0.1:{port}/#{self._secret}")

    async def admit_guests(self, places: int) -> str:
        """Open the door for so many guests; return the address that they type.

        Raises:
            OperatorError: Nobody could reach this computer.
        """
        assert self._nursery is not None, "the page is served"
        self.feed.show_entrance(await self._door.open(places, self._nursery))
        return self.feed.entrance

    def is_named(self, host: str) -> bool:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Loopback by its names."""
        return host in self._hosts

    async def welcomes(self, _origin: str) -> bool:  # type: ignore[explicit-override]  # typing.override is 3.12
        """No other page has any business with the player's seat."""
        return False

    def viewer(self, request: Request) -> bytes | None:  # type: ignore[explicit-override]  # typing.override is 3.12
        """The player of the node, who knows the secret."""
        given = request.headers.get("authorization", "").removeprefix("Bearer ")
        return b"" if secrets.compare_digest(given.encode(), self._secret.encode()) else None

    async def perform(  # type: ignore[explicit-override]  # typing.override is 3.12
        self, request: Request, path: Sequence[str], viewer: bytes
    ) -> Response | EventStream:
        """What a player may do beside looking."""
        match request.method, path:
            case "POST", ["operations"]:
                try:
                    operations = _read_operations(request.body)
                except msgspec.DecodeError as error:
                    return sentence(400, f"the operations cannot be read: {error}")
                return self.answered(await self.feed.node.submit(operations))
            case "POST", ["invite"]:
                return as_json(InviteReply(await self.feed.node.invite()))
            case "POST", ["guests"]:
                return as_json(GuestsReply(await self.admit_guests(GUESTS_USUAL)))
            case _:
                return await super().perform(request, path, viewer)
