"""Accepts TCP connections in batches, so that a busy process still empties its listen queue.

`trio.serve_listeners` accepts one connection in each pass of the scheduler. The passes of a busy
process are long, so its clients time out in the queue, connect again, and make the queue longer.
"""

import socket
from collections import deque
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from typing import override

import trio

from transport.forking import keep_from_forks

BATCH_MAX = 128
"""The most connections that are accepted in one step. Each takes about 0.2 ms to set up."""


class BatchListener(trio.abc.Listener[trio.SocketStream]):
    """A listener that takes the connections which wait behind the first without a checkpoint."""

    def __init__(
        self,
        listener: trio.SocketListener,
        *,
        room: Callable[[], int] = lambda: BATCH_MAX,
        turn: Callable[[], AbstractAsyncContextManager[object]] = nullcontext,
        sheds: Callable[[str, socket.socket], bool] | None = None,
    ) -> None:
        """Take ownership of `listener`.

        Args:
            listener: The listening socket.
            room: Returns the most connections to accept in this step. One is always accepted.
            turn: Returns a context that is entered for each batch, and may delay it.
            sheds: Is asked while the queue is longer than a batch. If it returns True for an IP
                address and its connection, that is closed at once, for a fraction of the cost.
        """
        self._listener, self._room, self._turn, self._sheds = listener, room, turn, sheds
        keep_from_forks(listener.socket)
        self._accepted = deque[trio.SocketStream]()
        self._is_behind = False

    @override
    async def accept(self) -> trio.SocketStream:
        """Return the next connection. Raises as `trio.SocketListener.accept` does."""
        if not self._accepted:
            self._accepted.append(await self._listener.accept())
            async with self._turn():
                self._accept_waiting()
        return self._accepted.popleft()

    def _accept_waiting(self) -> None:
        own, sheds = self._listener.socket, self._sheds if self._is_behind else None
        self._is_behind = False
        # An empty queue ends the batch. So does any other error, which trio's next accept handles.
        with suppress(OSError), socket.fromfd(own.fileno(), own.family, own.type) as duplicate:
            duplicate.setblocking(False)
            for _ in range(1, self._room()):
                connection, address = duplicate.accept()
                if sheds and sheds(address[0], connection):
                    connection.close()
                else:
                    wrapped = trio.socket.from_stdlib_socket(connection)
                    self._accepted.append(trio.SocketStream(wrapped))
            self._is_behind = True

    @override
    async def aclose(self) -> None:
        """Close the listening socket, and the connections that `accept` has not returned."""
        while self._accepted:
            self._accepted.pop().socket.close()
        await self._listener.aclose()
