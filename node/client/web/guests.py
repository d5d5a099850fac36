"""The door for guests: people with a phone and without a node, who take a seat of their own.

A guest's key is made in the browser and never leaves it. What comes in here is signed by the guest, and
the node can only pass it on or not (PROTOCOL 11.8). Of its own it signs one thing for a guest: that it
lets them in, as its player could (PROTOCOL 13.3). The door is a listener of its own for the local network,
and there is none until somebody opens it.

Members tell each other of their doors (PROTOCOL 14). When the node that served a page is gone, the page stays
and asks at another door: so the key stays where it is, and no other node's program gets to see it. What a page
may reach is fixed when it is loaded. So it asks from within a frame, which it loads anew when there is news.
Its policy names addresses. CSP 3 speaks of names alone there, yet Chromium, Firefox 157 and WebKitGTK 2.48 take them.
"""

import ipaddress
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import parse_qs

import trio

from consensus.crypto.signing import verify
from node.client.web.feed import TableFeed
from node.client.web.http import EventStream, HttpServer, Request, Response
from node.client.web.routes import Site, sentence
from node.errors import OperatorError
from node.replica.membership import Admit, open_newcomer

PORTS = range(7777, 7877)
"""The first is easy to type, the next free one is taken instead. Then it is the same after every restart:
browsers keep what is theirs by address, and phones that look for the table look there."""
RETRY_SECONDS = 1
"""Before a port that something else has is tried again."""
KEY_BYTES = 32
NOBODY = bytes(KEY_BYTES)
"""With whose eyes somebody looks who has no key yet: no member can have this one."""


class GuestServer(Site):
    """Lets guests in, shows each the table, and passes on what they sign."""

    def __init__(
        self,
        feed: TableFeed,
        find_host: Callable[[], str],
        port_file: Path,
        tell: Callable[[str], None],
    ) -> None:
        """Begin closed; `find_host` says where guests reach this computer, `port_file` keeps the port.

        The feed is for guests alone, so that whatever they do, the node hears its player. `tell` is for
        what that player has to know.
        """
        super().__init__(feed)
        self._find_host = find_host
        self._port_file = port_file
        self._tell = tell
        self._port = 0
        self._places = 0
        self._guests: set[bytes] = set()
        self._turn = trio.CapacityLimiter(1)

    async def open(self, places: int, nursery: trio.Nursery) -> str:
        """Have places for so many guests, served in `nursery`; return the address that they type.

        Raises:
            OperatorError: Nobody could reach this computer.
        """
        host = self._find_host()
        if not self._port:
            known = self._known_port()
            listener = await _listen((known,) if known else PORTS)
            if listener is not None:
                self._port = listener.socket.getsockname()[1]
                self._port_file.write_text(f"{self._port}\n")
            elif known:
                self._port = known
            else:
                raise OperatorError("this computer lets no program listen for guests")
            nursery.start_soon(self.feed.run)
            nursery.start_soon(self._serve, listener)
        self._places = places
        self._count()
        await self.feed.open_door(f"{host}:{self._port}")
        return self.feed.entrance

    def _known_port(self) -> int:
        """Return the port of earlier starts, 0 if there is none."""
        with suppress(OSError, ValueError):
            port = int(self._port_file.read_text())
            return port if 0 < port < 1 << 16 else 0
        return 0

    async def _serve(self, listener: trio.SocketListener | None) -> None:
        """Answer guests, as soon as nothing else has their port."""
        if listener is None:
            self._tell(
                f"Something else has port {self._port}, where your guests' phones look for the table: "
                "they are let in as soon as it is free."
            )
        while listener is None:
            await trio.sleep(RETRY_SECONDS)
            listener = await _listen((self._port,))
        server = HttpServer(self.answer, now_ms=lambda: round(trio.current_time() * 1000))
        await trio.serve_listeners(server.handle, [listener])

    def is_named(self, host: str) -> bool:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Any address in figures: only a name could be bound to this computer by somebody else."""
        name, _, port = host.rpartition(":")
        try:
            return port == str(self._port) and bool(ipaddress.ip_address(name.strip("[]")))
        except ValueError:
            return False

    async def welcomes(self, origin: str) -> bool:  # type: ignore[explicit-override]  # typing.override is 3.12
        """A page that another member of the table serves: its guests go on here when that one is gone."""
        try:
            return origin in await self._neighbours()
        except OperatorError:
            return False

    async def _neighbours(self) -> tuple[str, ...]:
        """Return where else guests of this table come in, as browsers name it; raises `OperatorError`."""
        return tuple(f"http://{door}" for _, door in (await self.feed.node.view()).doors)

    def viewer(self, request: Request) -> bytes | None:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Whoever names a key, for a table has no secrets among those who play; never the node's player."""
        try:
            key = bytes.fromhex(parse_qs(request.query).get("as", [""])[0])
        except ValueError:
            return NOBODY
        return key if len(key) == KEY_BYTES else NOBODY

    async def perform(  # type: ignore[explicit-override]  # typing.override is 3.12
        self, request: Request, path: Sequence[str], viewer: bytes
    ) -> Response | EventStream:
        """What a guest may do beside looking: hand in what it has signed."""
        match request.method, path:
            case "POST", ["join"]:
                return await self._let_in(request.body)
            case "POST", ["actions"]:
                return self.answered(await self.feed.node.relay(request.body))
            case "GET", ["neighbours"]:
                policy = f"default-src 'none'; connect-src {' '.join(await self._neighbours())}; "
                framed = ("Content-Security-Policy", f"{policy}frame-ancestors 'self'")
                return Response(200, kind="text/html; charset=utf-8", headers=(framed,))
            case "GET", ["table"]:
                return await super().perform(request, path, viewer)
            case _:
                # Each may take a second of this computer, and half of the time stays with the node.
                async with self._turn:
                    begun = trio.current_time()
                    answer = await super().perform(request, path, viewer)
                    await trio.sleep(trio.current_time() - begun)
                    return answer

    async def _let_in(self, join: bytes) -> Response:
        """Say yes to a newcomer for this node, while there are places."""
        newcomer = open_newcomer(join, self.feed.chain_id, verify)
        if newcomer is None or not newcomer.guest:  # others may vote: the player lets them in
            return sentence(400, "this is no request to join this table as a guest")
        if newcomer.identity in self._guests:
            return self.answered(())  # the node has said so, and says it once
        if len(self._guests) >= self._places:
            return sentence(403, f"all places are taken: ask {self.feed.host} for one more")
        self._guests.add(newcomer.identity)
        self._count()
        answers = await self.feed.node.submit((Admit(join),))
        if answers[0].receipt.code:
            self._guests.discard(newcomer.identity)
            self._count()
        return self.answered(answers)

    def _count(self) -> None:
        """Let who looks on know whether there is a place."""
        self.feed.show_places(self._places - len(self._guests))


async def _listen(ports: Sequence[int]) -> trio.SocketListener | None:
    """Listen on every interface, at the first of these ports that is free."""
    for port in ports:
        with suppress(OSError):
            (listener,) = await trio.open_tcp_listeners(port, host="0.0.0.0")  # noqa: S104  (that is what it is for)
            return listener
    return None
