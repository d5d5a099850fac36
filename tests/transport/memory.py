"""In-memory carriers, for testing the layers above the socket in virtual time."""

from collections.abc import Sequence

import trio

from transport.base import LinkClosed, LinkFault, PathInfo

CAPACITY_WRITES = 64


class MemoryCarrier:
    """One end of an in-memory connection.

    Sending blocks when `CAPACITY_WRITES` writes are unread, as it would on a full socket buffer.
    """

    def __init__(
        self,
        sending: trio.MemorySendChannel[tuple[bytes, ...]],
        receiving: trio.MemoryReceiveChannel[tuple[bytes, ...]],
        remote: str,
    ) -> None:
        """Use `memory_pair` to create connected carriers."""
        self._sending, self._receiving, self._remote = sending, receiving, remote
        self.bytes_received = 0
        self.path = PathInfo("memory")
        """The path that the carrier reports. It has no latency and no loss."""
        self._ready: list[bytes] = []
        self._unsent: tuple[bytes, ...] = ()

    @property
    def remote(self) -> str:
        """The name of the other end, for log messages."""
        return self._remote

    @property
    def idle_seconds(self) -> float:
        """Always zero, because this carrier does not measure idle time."""
        return 0.0

    async def wait_unresponsive(self) -> None:
        """Never return. The link detects an unresponsive peer with its own pings."""
        await trio.sleep_forever()

    def send_probe(self) -> None:
        """Do nothing. The link sends its own pings."""

    async def send_frames(self, frames: Sequence[bytes]) -> None:
        """Send any buffered frames and `frames` in one write. Raises `LinkClosed`."""
        frames, self._unsent = (*self._unsent, *frames), ()
        try:
            await self._sending.send(frames)
        except trio.ClosedResourceError:
            raise LinkClosed(LinkFault.LOCAL) from None
        except trio.BrokenResourceError:
            raise LinkClosed(LinkFault.BROKEN) from None

    def send_nowait(self, frames: Sequence[bytes]) -> bool:
        """Send without blocking, and return True on success. Otherwise buffer the frames."""
        self._unsent += tuple(frames)
        try:
            self._sending.send_nowait(self._unsent)
        except trio.WouldBlock, trio.ClosedResourceError, trio.BrokenResourceError:
            return False
        self._unsent = ()
        return True

    async def receive_frames(self) -> list[bytes]:
        """Wait for the peer's next write and return its frames. Raises `LinkClosed`."""
        if not self._ready:
            try:
                self._ready = list(await self._receiving.receive())
                self.bytes_received += sum(map(len, self._ready))
            except trio.ClosedResourceError:
                raise LinkClosed(LinkFault.LOCAL) from None
            except trio.EndOfChannel:
                raise LinkClosed(LinkFault.CLOSED) from None
        frames, self._ready = self._ready, []
        return frames

    def unread(self, frames: Sequence[bytes]) -> None:
        """Push frames back, so that the next `receive_frames` returns them."""
        self._ready = [*frames, *self._ready]

    async def aclose(self) -> None:
        """Close both directions immediately."""
        self._sending.close()
        self._receiving.close()


def memory_pair() -> tuple[MemoryCarrier, MemoryCarrier]:
    """Return two carriers that are connected to each other."""
    to_right = trio.open_memory_channel[tuple[bytes, ...]](CAPACITY_WRITES)
    to_left = trio.open_memory_channel[tuple[bytes, ...]](CAPACITY_WRITES)
    return (
        MemoryCarrier(to_right[0], to_left[1], "right"),
        MemoryCarrier(to_left[0], to_right[1], "left"),
    )
