"""A simulated TCP connection that ends during its handshake ends for both hosts."""

from contextlib import suppress
from random import Random

import pytest
import trio
from trio.testing import MockClock

from netsim.model.network_model import NetworkModel
from netsim.model.virtual_sockets import PORT, VirtualNetwork, VirtualSocket, address_of


@pytest.mark.parametrize("host", [0, 1], ids=["client", "server"])
@pytest.mark.parametrize("fault", ["reset", "crash"])
async def test_fault_during_the_handshake_reaches_both_ends(
    fault: str, host: int, autojump_clock: MockClock
) -> None:
    network = VirtualNetwork(NetworkModel(2, Random(0)))
    client, listener = VirtualSocket(network, 0), VirtualSocket(network, 1)
    listener.listen()
    ended = set()

    async def read(end: VirtualSocket) -> None:
        with suppress(OSError):
            if end is client:
                await client.connect((address_of(1), PORT))
            await end.recv(1)
        ended.add(end)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(network.run)
        nursery.start_soon(read, client)
        server, _ = await listener.accept()
        nursery.start_soon(read, server)
        if fault == "reset":
            network.reset_connections([host])
        else:
            network.kill(host)
        await trio.sleep(60)
        nursery.cancel_scope.cancel()
    assert ended == {client, server}
