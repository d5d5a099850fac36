"""A host that gives the founders false addresses of each other cannot keep their links."""

from contextlib import closing, suppress
from pathlib import Path

import pytest
import trio
from trio.socket import SocketType
from trio.testing import MockClock

from netsim.model.environment import deterministic_environment
from netsim.model.virtual_sockets import HOST, address_of, host_at
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.node.run import NodeTierRun
from node.group.next_table.lobby import Lobby
from node.network.address_book import AddressBook
from node.storage.table_file import Table
from transport.base import Address, parse_address

pytestmark = pytest.mark.slow

SCENARIO = """
name = "false-addresses"
tier = "node"
duration = "1h"
workload.think = "4s"
link.transport = "tcp"
table.lobby = true
nodes.count = 4
"""
CHEATER, HONEST = 0, (1, 2, 3)
FIRST_PROXY_PORT = 9_000


class LyingHost:
    """Lists its own proxies as the other founders' addresses, and passes on no announcement."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.carried: list[tuple[int, int]] = []
        """The two ends of each connection that is open at a proxy."""
        self.has_carried = False
        self._true_addresses: dict[int, Address] = {}
        with_known_addresses, receive = (
            Lobby._with_known_addresses,
            AddressBook.receive_announcement,
        )

        def with_false_addresses(lobby: Lobby, table: Table) -> Table:
            table = with_known_addresses(lobby, table)
            if HOST.get() != CHEATER:
                return table
            addresses = tuple((self._lie(own[0]),) for own in table.addresses)
            return Table(table.descriptor, table.accepts, addresses)

        def withhold(book: AddressBook, body: bytes, now: float) -> bytes | str | None:
            return None if HOST.get() == CHEATER else receive(book, body, now)

        monkeypatch.setattr(Lobby, "_with_known_addresses", with_false_addresses)
        monkeypatch.setattr(AddressBook, "receive_announcement", withhold)

    def _lie(self, text: str) -> str:
        address = parse_address(text)
        host = host_at(address.host)
        assert host is not None
        self._true_addresses[host] = address
        return text if host == CHEATER else f"{address_of(CHEATER)}:{FIRST_PROXY_PORT + host}"

    async def run_proxy(self, target: int) -> None:
        """Pass TCP connections on to the node `target`, until cancelled."""
        HOST.set(CHEATER)
        with closing(trio.socket.socket()) as listener:
            await listener.bind((address_of(CHEATER), FIRST_PROXY_PORT + target))
            listener.listen(8)
            async with trio.open_nursery() as nursery:
                while True:
                    near, _ = await listener.accept()
                    nursery.start_soon(self._carry, near, host_at(near.getpeername()[0]), target)

    async def _carry(self, near: SocketType, source: int, target: int) -> None:
        async def pump(reader: SocketType, writer: SocketType) -> None:
            with suppress(OSError):
                while data := await reader.recv(1 << 14):
                    self.has_carried |= source != CHEATER
                    while data:
                        data = data[await writer.send(data) :]
            pumps.cancel_scope.cancel()

        self.carried.append((source, target))
        address = self._true_addresses[target]
        with closing(near), closing(trio.socket.socket()) as far, suppress(OSError):
            await far.connect((address.host, address.port))
            async with trio.open_nursery() as pumps:
                pumps.start_soon(pump, near, far)
                pumps.start_soon(pump, far, near)
        self.carried.remove((source, target))


def test_founders_leave_the_proxies_that_the_host_gave_as_their_addresses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = LyingHost(monkeypatch)
    run = NodeTierRun(resolve(parse_scenario(SCENARIO), 1), 1, 0, tmp_path)
    carried_links: list[tuple[int, int]] = []
    transports: list[str] = []

    def look(now_ms: int) -> None:
        if now_ms == 25_000:
            carried_links.extend(ends for ends in host.carried if CHEATER not in ends)
            for node in HONEST:
                peers = run.runtimes()[node].mesh.statistics()
                transports.extend(peer.transport for peer in peers if peer.remote)

    async def play() -> None:
        trio.socket.set_custom_socket_factory(run.network)
        async with trio.open_nursery() as nursery:
            for target in HONEST:
                nursery.start_soon(host.run_proxy, target)
            await run.run(26_000, look)
            nursery.cancel_scope.cancel()

    with deterministic_environment(1):
        trio.run(play, clock=MockClock(autojump_threshold=0))
    assert run.violation is None
    assert host.has_carried
    assert (carried_links, transports) == ([], ["tcp"] * 9)
