"""Bluetooth LE links between members in range: device names and dialing (PROTOCOL 14.4)."""

import math
import operator
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial

import trio
from msgspec.structs import replace

from consensus.encoding import digest
from node.network.backoff import BLUETOOTH
from node.network.channel import PathRank
from node.network.interfaces import announced_addresses
from node.network.invite import format_invite
from node.network.mdns import Advertise, DiscoveredTable, parse_advertisement
from node.network.mesh import Mesh
from transport.base import Address, Counters, LinkFault, LinkRefused
from transport.ble.adapter import TABLE_INFO_BYTES_MAX, Bluetooth, DiscoveredDevice
from transport.ble.asyncio_bridge import ChunkStream
from transport.ble.gatt import CONNECTIONS_MAX, SERVICE_UUID_PREFIX
from transport.endpoint import LinkListener
from transport.link import Credentials, Link, open_link
from transport.stream_carrier import StreamCarrier

DIAL_ATTEMPTS = 3
"""Number of attempts to find and dial the node that issued an invite. Radio connections often fail
at first.
"""
RESERVED_CONNECTIONS = 2
"""Bluetooth connections reserved for members that cannot be reached in any other way.

Without a reserve, two groups of members within range of each other could stay disconnected.
"""


def advertised_name(prologue: bytes, identity: bytes) -> str:
    """Return the Bluetooth name that a member or lobby host advertises.

    The name is a hash of the group id and the identity key, so only nodes that have
    both can recognize it.
    """
    name_hash = digest("bluetooth", prologue + identity).hex()
    return f"{SERVICE_UUID_PREFIX}{name_hash[:4]}-{name_hash[4:16]}"


async def scan_tables(bluetooth: Bluetooth) -> tuple[DiscoveredTable, ...]:
    """Return the advertisement of each node in Bluetooth range whose table accepts players."""
    tables: list[DiscoveredTable] = []
    for advertisement in await bluetooth.scan_tables():
        with suppress(UnicodeDecodeError, ValueError):
            # Another version may send fewer or more lines.
            invite, name, member, started, *_ = *advertisement.decode().split("\n"), ""
            tables += parse_advertisement(invite, name, member, started)
    return tuple(tables)


class BleDialSchedule:
    """Decides which members to dial over Bluetooth, and when. Performs no I/O."""

    def __init__(self, identity: bytes, *, can_listen: bool = True) -> None:
        """Create the Bluetooth dialing schedule of the node whose identity key is `identity`.

        Pass `can_listen=False` if the node cannot accept Bluetooth connections. It then never waits
        for a peer to dial first.
        """
        self._identity, self._can_listen = identity, can_listen
        self._members: Collection[bytes] = ()
        # earliest dial time of each member that needs a link
        self._ready_at: dict[bytes, float] = {}
        self._pauses: dict[bytes, Iterator[float]] = {}
        self._scan_pauses = BLUETOOTH.pauses()
        self._next_scan_at = -math.inf

    def due_members(self, ranks: Mapping[bytes, PathRank], now: float) -> frozenset[bytes]:
        """Return the identity keys of the members that should be dialed now if they are in range.

        Args:
            ranks: The quality of the current link to each other member.
            now: Monotonic time in seconds.
        """
        self._members = ranks.keys()
        links = sum(rank is PathRank.BLUETOOTH for rank in ranks.values())
        worst = (
            PathRank.FORWARDED if links < CONNECTIONS_MAX - RESERVED_CONNECTIONS else PathRank.NONE
        )
        needing_link = {
            identity
            for identity, rank in ranks.items()
            if rank <= worst and links < CONNECTIONS_MAX
        }
        for identity in self._ready_at.keys() - needing_link:
            del self._ready_at[identity]
        for identity in needing_link - self._ready_at.keys():
            self._ready_at[identity] = now + self._head_start(identity)
            self._scan_pauses, self._next_scan_at = BLUETOOTH.pauses(), now
        if now < self._next_scan_at:
            return frozenset()
        return frozenset(
            identity for identity, ready_at in self._ready_at.items() if ready_at <= now
        )

    def _head_start(self, other: bytes) -> float:
        """Return the seconds to wait before dialing `other`. In each pair, one member waits 0 s.

        An adapter makes one connection at a time, so the members share the dials evenly. They form
        a ring in the order of their identity keys. Each one dials the half of the ring that follows
        it at once, and gives the other half time to dial first.
        """
        if not self._can_listen:
            return BLUETOOTH.first_dial
        ring = sorted({self._identity, other, *self._members})
        steps = (ring.index(other) - ring.index(self._identity)) % len(ring)
        if 2 * steps == len(ring):
            return BLUETOOTH.head_start(self._identity, other)
        return BLUETOOTH.first_dial if 2 * steps < len(ring) else BLUETOOTH.second_dial

    def on_empty_scan(self, now: float) -> None:
        """Double the pause between scans, because the last scan found no member to dial."""
        self._next_scan_at = now + next(self._scan_pauses)

    def on_dial_started(self, identity: bytes) -> None:
        """Exclude a member from scans while a dial or link to it is in progress."""
        self._ready_at[identity] = math.inf

    def on_dial_ended(self, identity: bytes, lifetime: float, now: float) -> None:
        """Back off from dialing a member whose link was short-lived.

        `lifetime` is how long the link lasted in seconds, or 0 if the dial failed.
        """
        self._ready_at.pop(identity, None)
        pauses = self._pauses.pop(identity, BLUETOOTH.pauses())
        if lifetime < BLUETOOTH.stable:
            # Two simultaneous dials can both fail, so the members must not retry in step.
            self._ready_at[identity] = now + next(pauses) + self._head_start(identity)
            self._pauses[identity] = pauses


class BleLinks:
    """Dials and accepts Bluetooth links for one node at one table or lobby."""

    def __init__(
        self, bluetooth: Bluetooth, credentials: Credentials, prologue: bytes, chain_id: bytes
    ) -> None:
        """Use the adapter `bluetooth` for links with this Noise prologue and this chain id."""
        self._bluetooth, self._prologue = bluetooth, prologue
        self._credentials = replace(credentials, chain_id=chain_id)
        self._name = advertised_name(prologue, credentials.identity)

    def advertise(self, listen: Address, advertise: Advertise) -> None:
        """Set the table description that nearby devices can read over Bluetooth.

        `advertise` is called with this node's address, which is derived from `listen`, and returns
        the table. The description is cleared if it returns None or the description is too long.
        """
        info = b""
        if table := advertise(str(announced_addresses(listen, ())[0])):
            fields = format_invite(table.require_invite()), table.name, table.member
            info = "\n".join((*fields, "yes" if table.has_started else "")).encode()
        fits = len(info) <= TABLE_INFO_BYTES_MAX
        self._bluetooth.set_table_info(self._name, info if fits else b"")

    async def receive(self, listener: LinkListener) -> None:
        """Pass incoming Bluetooth connections to `listener` until cancelled."""
        async with trio.open_nursery() as nursery:

            def admit(stream: ChunkStream) -> None:
                nursery.start_soon(listener.accept_bluetooth, StreamCarrier(stream, stream.remote))

            await self._bluetooth.advertise(self._name, admit)

    async def run(self, mesh: Mesh, listener: LinkListener) -> None:
        """Maintain links to the members in Bluetooth range until cancelled."""
        schedule = BleDialSchedule(
            self._credentials.identity, can_listen=self._bluetooth.can_listen
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.receive, listener)
            while True:
                due = schedule.due_members(mesh.path_ranks(), trio.current_time())
                if not due:
                    await trio.sleep(BLUETOOTH.pause_min)
                    continue
                names = {advertised_name(self._prologue, identity): identity for identity in due}
                device = await self._bluetooth.find_device(names)
                if device is None:
                    schedule.on_empty_scan(trio.current_time())
                    continue
                identity = names[device.service_uuid]
                # The member may have dialed this node during the scan.
                if identity in schedule.due_members(mesh.path_ranks(), trio.current_time()):
                    await nursery.start(self._dial_member, mesh, identity, device, schedule)

    async def _dial_member(
        self,
        mesh: Mesh,
        identity: bytes,
        device: DiscoveredDevice,
        schedule: BleDialSchedule,
        *,
        task_status: trio.TaskStatus[None],
    ) -> None:
        """Dial a member over Bluetooth, and run the link until it closes.

        `task_status.started` is called when the connection attempt has ended, because the adapter
        is then free for the next scan.
        """

        async def connect() -> Link:
            try:
                stream = await self._bluetooth.connect(device)
            finally:
                task_status.started()
            return await self._open_link(stream, identity, mesh.counters)

        schedule.on_dial_started(identity)
        peer = mesh.peers_by_identity[identity]
        lifetime = await mesh.run_link_attempt(peer, connect(), dialed=True)
        schedule.on_dial_ended(identity, lifetime, trio.current_time())

    async def _open_link(self, stream: ChunkStream, identity: bytes, counters: Counters) -> Link:
        return await open_link(
            StreamCarrier(stream, stream.remote), self._credentials, self._prologue,
            partial(operator.eq, identity), counters, initiator=True,
        )  # fmt: skip

    async def dial(self, identity: bytes) -> Link:
        """Scan for the node with this identity key and connect to it, in up to three attempts.

        Raises:
            LinkRefused: The node is not in range, or the last connection to it failed.
        """
        failure = LinkRefused(LinkFault.BROKEN, "not in Bluetooth range")
        for _ in range(DIAL_ATTEMPTS):
            device = await self._bluetooth.find_device({advertised_name(self._prologue, identity)})
            if device is not None:
                try:
                    stream = await self._bluetooth.connect(device)
                    return await self._open_link(stream, identity, Counters())
                except LinkRefused as error:
                    failure = error
        raise failure
