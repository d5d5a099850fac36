"""A road for datagrams alone: a proxy on loopback that loses, delays and doubles them."""

import random
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from transport.base import Address

HOST = "127.0.0.1"


class LossyRoad:
    """Carries datagrams between whoever sends to its port and a target, as a home router does."""

    def __init__(
        self, target: Address, loss: float = 0.0, late: float = 0.0, seed: int = 1
    ) -> None:
        """Lose a share of them, and let the others take up to `late` seconds."""
        self.target, self.loss, self.late = target, loss, late
        self.carried = 0
        self._rng = random.Random(seed)
        self._outside: dict[tuple[str, int], trio.socket.SocketType] = {}
        self._nursery: trio.Nursery

    async def run(self, task_status: "trio.TaskStatus[Address]" = trio.TASK_STATUS_IGNORED) -> None:
        """Carry until cancelled; reports where."""
        with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as inside:
            await inside.bind((HOST, 0))
            async with trio.open_nursery() as self._nursery:
                task_status.started(Address(*inside.getsockname()))
                while True:
                    datagram, source = await inside.recvfrom(2000)
                    if source not in self._outside:
                        outside = trio.socket.socket(type=trio.socket.SOCK_DGRAM)
                        self._outside[source] = outside
                        await outside.connect(self.target)
                        self._nursery.start_soon(self._back, outside, inside, source)
                    self._pass(self._outside[source].send, datagram)

    def change_addresses(self) -> None:
        """Let everybody inside have another address outside from now on."""
        for outside in self._outside.values():
            outside.close()
        self._outside.clear()

    async def _back(
        self,
        outside: trio.socket.SocketType,
        inside: trio.socket.SocketType,
        source: tuple[str, int],
    ) -> None:
        with outside, suppress(OSError, trio.ClosedResourceError):  # nobody listens, or closed
            while True:
                datagram = await outside.recv(2000)
                self._pass(lambda data: inside.sendto(data, source), datagram)

    def _pass(self, send: Callable[[bytes], Awaitable[object]], datagram: bytes) -> None:
        if self._rng.random() < self.loss:
            return
        self.carried += 1
        late = self._rng.random() * self.late

        async def later() -> None:
            await trio.sleep(late)
            with suppress(OSError, trio.ClosedResourceError):
                await send(datagram)

        self._nursery.start_soon(later)
