"""A listener empties its queue in a few passes of the scheduler."""

import socket
from contextlib import ExitStack

import pytest
import trio

from tests.harness.hangs import TIMEOUT_SECONDS
from transport.accepting import BatchListener

WAITING = 100


async def listener_with_queue(stack: ExitStack) -> tuple[trio.SocketListener, list[socket.socket]]:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = listener.socket.getsockname()
    return listener, [
        stack.enter_context(socket.create_connection(address, TIMEOUT_SECONDS))
        for _ in range(WAITING)
    ]


@pytest.mark.parametrize("batch_max", [10, WAITING])
async def test_waiting_connections_are_accepted_in_one_step(batch_max: int) -> None:
    with ExitStack() as stack:
        plain, clients = await listener_with_queue(stack)
        async with BatchListener(plain, room=lambda: batch_max, sheds=lambda *_: True) as listener:
            streams = [await listener.accept()]
            with trio.CancelScope() as scope:
                scope.cancel()  # The next checkpoint ends the loop.
                while True:
                    streams.append(await listener.accept())
            peers = [stack.enter_context(stream.socket).getpeername() for stream in streams]
            assert peers == [client.getsockname() for client in clients[:batch_max]]
            assert plain.socket.is_readable() == (batch_max < WAITING)


async def test_connections_are_shed_only_while_the_queue_is_longer_than_a_batch() -> None:
    with ExitStack() as stack:
        plain, clients = await listener_with_queue(stack)
        async with BatchListener(plain, room=lambda: 60, sheds=lambda *_: True) as listener:
            for _ in range(61):
                stack.enter_context((await listener.accept()).socket)
            assert {client.recv(1) for client in clients[61:]} == {b""}
            for _ in range(2):
                stack.enter_context(socket.create_connection(plain.socket.getsockname()))
            with trio.fail_after(TIMEOUT_SECONDS):
                for _ in range(2):
                    stack.enter_context((await listener.accept()).socket)


async def test_closing_the_listener_closes_the_rest_of_its_batch() -> None:
    with ExitStack() as stack:
        plain, clients = await listener_with_queue(stack)
        async with BatchListener(plain) as listener:
            await (await listener.accept()).aclose()
        assert {client.recv(1) for client in clients} == {b""}
