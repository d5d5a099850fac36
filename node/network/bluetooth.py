"""Members that are near by Bluetooth: under which name, who calls whom, and when (PROTOCOL 14.4)."""

import logging
import math
import operator
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

import trio

from consensus.encoding import digest
from node.network.channel import PathRank
from node.network.invite import Invite, format_invite
from node.network.mdns import DiscoveredTable, read_table
from node.network.mesh import Mesh
from node.storage.config import reachable
from transport.base import Address, Counters, LinkFault, LinkRefused
from transport.ble.adapter import ABOUT_BYTES_MAX, NAME_PREFIX, Bluetooth, DiscoveredDevice
from transport.ble.asyncio_bridge import ChunkStream
from transport.ble.gatt import PLACES
from transport.endpoint import LinkListener
from transport.link import Credentials, Link, open_link
from transport.stream_carrier import StreamCarrier

log = logging.getLogger(__name__)

PLACES_KEPT = 2
"""The last places are for members whom nobody else reaches: so no two groups in range stay apart."""
SECOND_CALL_SECONDS = 5.0
"""How long the greater key leaves it to the smaller one to call, whose system may not see it."""
PAUSE_SECONDS_MIN = 1.0
PAUSE_SECONDS_MAX = 30.0
LASTING_SECONDS = 10.0
"""After a link that lasted so long the next call is not put off."""


def name_of(about: bytes, identity: bytes) -> str:
    """Return the name of a member at a table or of a host at a lobby, for those who know both ids."""
    own = digest("bluetooth", about + identity).hex()
    return f"{NAME_PREFIX}{own[:4]}-{own[4:16]}"


async def scan_tables(bluetooth: Bluetooth) -> tuple[DiscoveredTable, ...]:
    """Return the tables that take people in and are near, each once."""
    found = dict[bytes, DiscoveredTable]()
    for told in await bluetooth.scan_tables():
        with suppress(UnicodeDecodeError, ValueError):
            invite, name, member = told.decode().split("\n")
            for table in read_table(invite, name, member):
                found[table.invite.lobby_id] = table
    return tuple(found.values())


class BleDialSchedule:
    """Whom one member calls when. Without I/O: what there is and the time go in."""

    def __init__(self, own: bytes) -> None:
        """Decide for the member with this identity."""
        self._own = own
        self._ready_at: dict[bytes, float] = {}  # of those who lack a link
        self._pauses: dict[bytes, float] = {}
        self._rest = PAUSE_SECONDS_MIN
        self._rests_until = -math.inf

    def wanted(self, reached: Mapping[bytes, PathRank], now: float) -> frozenset[bytes]:
        """Return who is to be called if near; `reached` says how all others are linked."""
        links = sum(reach is PathRank.NEAR for reach in reached.values())
        worst = PathRank.RELAYED if links < PLACES - PLACES_KEPT else PathRank.NONE
        lacking = {who for who, reach in reached.items() if reach <= worst and links < PLACES}
        for who in self._ready_at.keys() - lacking:
            del self._ready_at[who]
        for who in lacking - self._ready_at.keys():
            self._ready_at[who] = now + (0 if self._own < who else SECOND_CALL_SECONDS)
            self._rest, self._rests_until = PAUSE_SECONDS_MIN, now
        if now < self._rests_until:
            return frozenset()
        return frozenset(who for who, ready_at in self._ready_at.items() if ready_at <= now)

    def missed(self, now: float) -> None:
        """Look less and less often, as nobody that is wanted was near."""
        self._rests_until = now + self._rest
        self._rest = min(2 * self._rest, PAUSE_SECONDS_MAX)

    def begun(self, who: bytes) -> None:
        """Leave a member alone while it is called."""
        self._ready_at[who] = math.inf

    def ended(self, who: bytes, lasted: float, now: float) -> None:
        """Take note that a call is over, and how long the link was there; 0 if there was none."""
        pause = self._pauses.pop(who, PAUSE_SECONDS_MIN)
        if lasted < LASTING_SECONDS:
            self._pauses[who] = min(2 * pause, PAUSE_SECONDS_MAX)
            self._ready_at[who] = now + pause


class BleLinks:
    """Links by Bluetooth for one node at one table or lobby."""

    def __init__(self, bluetooth: Bluetooth, credentials: Credentials, about: bytes) -> None:
        """Use the adapter; `about` is the id of the table or lobby."""
        self._bluetooth, self._credentials, self._about = bluetooth, credentials, about

    def tell(
        self, listen: Address, invite: Callable[[str], Invite | None], name: str, member: str
    ) -> None:
        """Let those near by who look round see a table, and ask for a seat if anybody may."""
        if way := invite(str(reachable(listen, ())[0])):
            told = "\n".join((format_invite(way), name, member)).encode()
            self._bluetooth.about = told if len(told) <= ABOUT_BYTES_MAX else b""

    async def receive(self, door: LinkListener) -> None:
        """Let others call this computer, until cancelled."""
        async with trio.open_nursery() as nursery:

            def admit(stream: ChunkStream) -> None:
                nursery.start_soon(door.admit, StreamCarrier(stream, stream.remote))

            await self._bluetooth.answer(name_of(self._about, self._credentials.identity), admit)

    async def run(self, mesh: Mesh, door: LinkListener) -> None:
        """Keep the members linked that are near, until cancelled."""
        calls = BleDialSchedule(self._credentials.identity)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.receive, door)
            while True:
                wanted = calls.wanted(mesh.reached(), trio.current_time())
                if not wanted:
                    await trio.sleep(PAUSE_SECONDS_MIN)
                    continue
                names = {name_of(self._about, who): who for who in wanted}
                found = await self._bluetooth.look(names)
                if found is None:
                    calls.missed(trio.current_time())
                    continue
                who = names[found.name]
                calls.begun(who)
                nursery.start_soon(self._call, mesh, who, found, calls)

    async def _call(
        self, mesh: Mesh, who: bytes, found: DiscoveredDevice, calls: BleDialSchedule
    ) -> None:
        lasted = await mesh.meet(who, partial(self._open, found, who, mesh.counters))
        calls.ended(who, lasted, trio.current_time())

    async def _open(self, found: DiscoveredDevice, who: bytes, counters: Counters) -> Link:
        stream = await self._bluetooth.connect(found)
        return await open_link(
            StreamCarrier(stream, stream.remote), self._credentials, self._about,
            partial(operator.eq, who), counters, initiator=True,
        )  # fmt: skip

    async def dial(self, who: bytes) -> Link:
        """Link to somebody who is near; raises `LinkRefused`."""
        found = await self._bluetooth.look({name_of(self._about, who)})
        if found is None:
            raise LinkRefused(LinkFault.CUT, "not near by Bluetooth")
        return await self._open(found, who, Counters())
