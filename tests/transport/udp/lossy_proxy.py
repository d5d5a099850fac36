"""A UDP proxy on loopback that drops and delays datagrams."""

import random
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from tests.harness.ports import free_address
from transport.base import Address


class LossyProxy:
    """Forwards datagrams between clients and `target`.

    Like a NAT, it uses a separate outside port for each client.
    """

    def __init__(
        self, target: Address, loss: float = 0.0, max_delay: float = 0.0, seed: int = 1
    ) -> None:
        """Drop the fraction `loss` of datagrams; delay the rest by up to `max_delay` seconds."""
        self.target, self.loss, self.max_delay = target, loss, max_delay
        self.forwarded = 0
        self._rng = random.Random(seed)
        self._outside: dict[tuple[str, int], trio.socket.SocketType] = {}
        self._nursery: trio.Nursery

    async def run(self, task_status: trio.TaskStatus[Address] = trio.TASK_STATUS_IGNORED) -> None:
        """Forward datagrams until cancelled. Reports the proxy's address through `task_status`."""
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as inside:
            await inside.bind(free_address())
            async with trio.open_nursery() as self._nursery:
                task_status.started(Address(*inside.getsockname()))
                while True:
                    datagram, source = await inside.recvfrom(2000)
                    if source not in self._outside:
                        outside = trio.socket.socket(type=trio.socket.SOCK_DGRAM)
                        self._outside[source] = outside
                        await outside.connect(self.target)
                        self._nursery.start_soon(self._forward_replies, outside, inside, source)
                    self._forward(self._outside[source].send, datagram)

    def change_addresses(self) -> None:
        """Give every client a new outside port, as a NAT does when it loses its mappings."""
        for outside in self._outside.values():
            outside.close()
        self._outside.clear()

    async def _forward_replies(
        self,
        outside: trio.socket.SocketType,
        inside: trio.socket.SocketType,
        source: tuple[str, int],
    ) -> None:
        # the target is down, or the socket was closed
        with outside, suppress(OSError, trio.ClosedResourceError):
            while True:
                datagram = await outside.recv(2000)
                self._forward(lambda data: inside.sendto(data, source), datagram)

    def _forward(self, send: Callable[[bytes], Awaitable[object]], datagram: bytes) -> None:
        if self._rng.random() < self.loss:
            return
        self.forwarded += 1
        delay = self._rng.choice((0, 0.5, 1)) * self.max_delay  # Each jump of a clock takes time.

        async def send_later() -> None:
            await trio.sleep(delay)
            with suppress(OSError, trio.ClosedResourceError):
                await send(datagram)

        self._nursery.start_soon(send_later)
