"""The meshes of a table's members, and ways to obstruct their paths."""

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from node.network import backoff
from node.network.address_book import genesis_entries
from node.network.channel import Channel
from node.network.mesh import Contact, LinkSetup, Mesh
from node.network.nat_traversal import NatTraversal
from node.replica.effects import PeerId
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import address_at, on_host_of
from tests.node.tables import make_mesh, make_table
from transport.base import Address
from transport.link import Link


def set_delays(monkeypatch: pytest.MonkeyPatch, *paths: str, **seconds: Any) -> None:
    """Change delays in the retry policies with these names."""
    for path in paths:
        monkeypatch.setattr(backoff, path, replace(getattr(backoff, path), **seconds))


class MeshPeer:
    """A mesh with a fake event loop that records received frames and link changes.

    Set `is_reading` to False to leave them in the mesh's queues.
    """

    def __init__(self, table: Table, keys: Keys, index: int, port: int) -> None:
        self.mesh = make_mesh(table, keys, self.wake)
        self.index, self.keys, self.table = index, keys, table
        self.address = address_at(port)
        self.frames: list[tuple[int, bytes]] = []
        self.changes: list[tuple[int, bool]] = []
        self.is_reading = True
        self.raw_links: list[Link] = []  # raw links opened by the test, closed at teardown
        self.changed = trio.Event()
        self.scope = trio.CancelScope()

    def configure(self, **options: Any) -> None:
        """Before `run`, replace the mesh with one that has these options and the same addresses."""
        self.mesh = Mesh(
            self.table, contacts_of(self.table), self.mesh._book,
            LinkSetup(credentials_of(self.keys), **options), self.wake,
        )  # fmt: skip

    def wake(self) -> None:
        if self.is_reading:
            self.changes += self.mesh.take_changes()
            while batch := self.mesh.take(100):
                self.frames += batch
        self.changed.set()

    def set_addresses(self, other: MeshPeer, *addresses: str) -> None:
        """Replace the addresses at which this peer dials `other`. With none, it cannot dial it."""
        self.mesh._book._entries[other.mesh._credentials.identity].addresses = addresses

    def send(self, to: int | None, *frames: bytes) -> None:
        for frame in frames:
            self.mesh.send(None if to is None else PeerId(to), frame)
        self.mesh.flush()

    def flood(self, to: int, *frames: bytes) -> None:
        """Send frames as an attacker would, without skipping those that are in transit."""
        for frame in frames:
            channel_of(self, to).queue(frame)
        channel_of(self, to).flush()

    async def until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self.changed = trio.Event()
            await self.changed.wait()

    def is_up(self, *others: int) -> bool:
        return all(self.mesh.statistics()[other].up for other in others)

    async def until_up(self, *others: int) -> None:
        await self.until(lambda: self.is_up(*others))

    async def until_changes(self, count: int) -> None:
        await self.until(lambda: len(self.changes) >= count)

    async def until_frames(self, count: int) -> None:
        await self.until(lambda: len(self.frames) >= count)

    async def run(
        self, task_status: trio.TaskStatus[list[Address]] = trio.TASK_STATUS_IGNORED
    ) -> None:
        with self.scope, on_host_of(self.address.port):
            async with trio.open_nursery() as nursery:
                task_status.started(await nursery.start(self.mesh.run, self.address))


@contextlib.asynccontextmanager
async def running_meshes(
    size: int, *, start: Sequence[int] | None = None, **kwargs: Any
) -> AsyncIterator[tuple[list[MeshPeer], trio.Nursery]]:
    """Run the meshes of all members, or of those in `start`."""
    table, keys, ports = make_table(size, **kwargs)
    peers = [MeshPeer(table, keys[i], i, ports[i]) for i in range(size)]
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            for index in range(size) if start is None else start:
                await nursery.start(peers[index].run)
            yield peers, nursery
            for peer in peers:
                for link in peer.raw_links:
                    await link.aclose()
            nursery.cancel_scope.cancel()


def channel_of(peer: MeshPeer, other: int) -> Channel:
    channel = peer.mesh._peers[other].channel
    assert channel is not None, "the peer is not connected"
    return channel


def contacts_of(table: Table) -> list[Contact]:
    """Return the genesis members of a table as mesh contacts."""
    entries = enumerate(genesis_entries(table))
    return [Contact(slot, entry.identity, entry.nickname) for slot, entry in entries]


def in_dial_order(peer: MeshPeer, other: MeshPeer) -> tuple[MeshPeer, MeshPeer]:
    """Return the two peers, with the one that has the smaller key and dials first in front."""
    peer_key, other_key = peer.keys.identity.public_key, other.keys.identity.public_key
    return (peer, other) if peer_key < other_key else (other, peer)


async def skip_punching(_nat: NatTraversal, _peer: object) -> None:
    """Stub for `keep_punching`. On loopback there is no NAT, so hole punching would succeed."""


def block_direct_paths(peers: list[MeshPeer], *pairs: tuple[int, int]) -> None:
    """Remove the addresses that each pair of members has for each other, so neither can dial."""
    for first, second in pairs:
        peers[first].set_addresses(peers[second])
        peers[second].set_addresses(peers[first])
