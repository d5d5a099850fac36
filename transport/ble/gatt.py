"""The GATT service: its UUIDs and the table of connected centrals (PROTOCOL 14.4)."""

from collections.abc import Callable
from functools import partial
from typing import Protocol

from transport.ble.asyncio_bridge import AsyncioThread, BleConnection
from transport.ble.chunking import CHUNK_BYTES_MAX

PLACES = 6
"""Who may be connected here at once; most adapters carry seven, in either role."""
ABOUT_UUID = "b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e0000"
"""Read by who looks round: what a node tells everybody near by."""
PLACE_UUID = "b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e0100"
"""Read by a caller: which of the following is its own, as one byte; no byte if all are taken."""
LINK_UUIDS = tuple(f"b9ac6e05-8d1c-4f0e-9a51-2d6f7c3e02{place:02x}" for place in range(PLACES))
ATT_HEAD_BYTES = 3
"""What a write or a notification takes of the connection's unit beside its value."""
SERVE_AGAIN_SECONDS = 30


class Server(Protocol):
    """What a system has to offer for others to call this computer."""

    async def serve(self, name: str, callers: "ConnectedCentrals") -> None:
        """Be seen under a name and hand on what callers do, until cancelled."""
        ...

    async def say(self, place: int, chunk: bytes) -> None:
        """Notify whoever listens at a place."""
        ...

    async def drop_connection(self, device: str) -> None:
        """End the connection with a device."""
        ...


class ConnectedCentrals:
    """Who is connected to this computer, each at a place of its own. All in asyncio's thread."""

    def __init__(
        self,
        thread: AsyncioThread,
        lines: set[BleConnection],
        server: Server,
        admit: Callable[[BleConnection], None],
        about: Callable[[], bytes],
    ) -> None:
        """Hand each new line to `admit`, which is called in trio's thread.

        `lines` are all that the adapter has, in both roles.
        """
        self.about = about
        """Returns what is read of `ABOUT_UUID`."""
        self._thread, self._lines = thread, lines
        self._server, self._admit = server, admit
        self._places: dict[int, BleConnection] = {}

    def place_for(self, device: str, unit_bytes: int) -> bytes:
        """Return what a device reads of `PLACE_UUID`; its connection carries `unit_bytes` at once."""
        for place, line in list(self._places.items()):
            if line.is_over or line.remote == device:  # it has connected again
                self.left(place)
        free = [place for place in range(PLACES) if place not in self._places]
        if not free or len(self._lines) >= PLACES:
            return b""
        line = self._places[free[0]] = BleConnection(
            self._thread,
            self._lines,
            device,
            min(unit_bytes - ATT_HEAD_BYTES, CHUNK_BYTES_MAX),
            partial(self._server.say, free[0]),
            partial(self._server.drop_connection, device),
        )
        self._thread.token.run_sync_soon(self._admit, line)
        return bytes(free[:1])

    def hear(self, device: str, place: int, chunk: bytes) -> None:
        """Take what a device has written at a place, if that is its own."""
        line = self._places.get(place)
        if line is not None and line.remote == device:
            line.hear(chunk)

    def left(self, place: int) -> None:
        """Take note that nobody listens at a place any more."""
        if (line := self._places.pop(place, None)) is not None:
            line.end()
