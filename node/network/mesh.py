"""Links to the other members of a table, and the bounds on what they may cost (PROTOCOL 14).

The owner of the replica pulls: link changes, then frames, fairly from every peer. It pushes: frames
into one bounded outbox a peer, and who belongs to the table, as that changes. It never waits for a
peer, and nothing that a peer or a stranger does can make this node hold more than the limits below,
slow the others down, or end it.
"""

import logging
import math
import operator
import secrets
from collections import deque
from collections.abc import Awaitable, Callable, Container, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol, TypeAlias

import trio

from consensus.protocol.messages import FrameType
from node.errors import OperatorError
from node.network.address_book import AddressBook
from node.network.admission import INVITED
from node.network.channel import FRAME_COST_BYTES, Channel, PathRank
from node.network.hole_punching import (
    PLACES,
    PLACES_MAX,
    ObservedAddresses,
    parse_observed_addresses,
    public_first,
)
from node.network.invite import Invite
from node.network.peer import PeerState, PeerStatus
from node.network.relay import BYTES_PER_SECOND, QUEUE_BYTES_MAX, RELAYED, RelayedCarrier, Relays
from node.replica.effects import PeerId
from transport.base import (
    Address,
    Counters,
    LinkClosed,
    LinkFault,
    LinkRefused,
    PathInfo,
    parse_address,
)
from transport.endpoint import LinkListener, dial
from transport.link import MESSAGE_BYTES_MAX, Credentials, DirectReader, Link, open_link
from transport.wakeup import Wakeup

log = logging.getLogger(__name__)

OUTBOX_BYTES_MAX = 4 << 20
"""What waits for one peer, in flight included; beyond it frames are dropped, the protocol repeats."""
BACKOFF_SECONDS_MIN = 0.1
BACKOFF_SECONDS_MAX = 5.0
SECOND_DIAL_SECONDS = 5.0
"""How long the greater key waits for the smaller one to dial, for it may not be able to."""
RELAY_SECONDS = 0.3
"""How long a member without a link is left to those who dial it, before others are asked to relay."""
LENT_BYTES = 32 << 10
"""So much is relayed for a peer before it has to wait for that."""
RELAY_BACKOFF_SECONDS_MAX = 30.0
"""Who is away is asked for no more often: it calls itself when it is back."""
VAIN_SECONDS = 2.0
"""Who was dialled in vain for so long is out of reach, and relayed to, until there is a direct link."""
FIRST_CALL_SECONDS = 3.0
"""So much longer who has never had a link is left to those who call by Bluetooth: it takes its time."""
DIRECT_SECONDS = 15.0
"""How often a direct way is looked for while another member relays."""
PUNCH_SECONDS_MAX = 600.0
"""So rarely at last, if home routers have let nothing through."""
ANSWER_SECONDS = 3.0
"""How long a member is waited for that was asked as what others see it."""
ASKED_MAX = 4
"""So many are asked as what they see this node."""
KNOCK_SECONDS = 5.0
"""For each member a node knocks at the places that it names no more often."""
AGAIN_SECONDS = 0.25
"""How often it is looked whether a silent link is heard again, or others can relay."""
HEARD_SECONDS = 0.3
"""By so much a member that relays was heard later than the one that is silent."""
LAST_SECONDS = 0.1
"""So long a silent link is asked once more before a worse one takes its place."""
GIVE_WAY_SECONDS = 0.2
"""By so much the smaller key is ahead if both ends notice that."""
HOLD_OFF_SECONDS = 5.0
"""An offender's link stays closed for this long."""
ANNOUNCEMENT_SECONDS = 0.001
"""So long a peer is not read for each announcement, several times what it takes to look at one."""
FAREWELL_SECONDS = 60.0
"""How long a link with a member that has left lasts: enough to see that the table let it go."""


_NUMBER = operator.itemgetter(0)
_OF_LINKS = frozenset({int(FrameType.PEER_ADDRS), RELAYED, PLACES, INVITED})
"""First bytes of what the owner never sees."""
_CLAIMS = frozenset({int(FrameType.PEER_ADDRS), PLACES, INVITED})
"""Of these, what has to be looked at for a while: whoever says much of it is read less."""


@dataclass(frozen=True, slots=True)
class Contact:
    """Who has a slot of the table. One that `left` is not dialled, and its links are short."""

    slot: int
    identity: bytes
    name: str
    left: bool = False


class AdmissionHandler(Protocol):
    """Who takes the links of newcomers, on the port of the table."""

    def expects(self, identity: bytes) -> bool:
        """Say whether this identity is let in to ask for a place, or to be handed the table."""
        ...

    async def receive(self, link: Link) -> list[bytes]:
        """Run such a link to its end, or return its first frames if it is a member's."""
        ...

    def hear(self, member: bytes, frame: bytes) -> bool:
        """Take what a member says of newcomers; return whether it makes sense."""
        ...


class LocalLinkProvider(Protocol):
    """Who links to members that can be reached without any address."""

    async def run(self, mesh: "Mesh", door: LinkListener) -> None:
        """Keep them linked until cancelled; `door` takes their calls."""
        ...

    def tell(
        self, listen: Address, invite: Callable[[str], Invite | None], name: str, member: str
    ) -> None:
        """Let those who look round see a table, as `advertise_table` does on a network."""
        ...

    async def receive(self, door: LinkListener) -> None:
        """Let `door` take their calls until cancelled."""
        ...

    async def dial(self, who: bytes) -> Link:
        """Link to one of them; raises `LinkRefused`."""
        ...


ByBluetooth: TypeAlias = Callable[[bytes], LocalLinkProvider]
"""Returns the neighbours at a table or lobby, by its id."""


class Mesh:
    """A direct link to every other member, as far as they can be reached."""

    def __init__(  # noqa: PLR0917  (who, with what, and whom to wake)
        self,
        chain_id: bytes,
        contacts: Sequence[Contact],
        book: AddressBook,
        credentials: Credentials,
        wake: Callable[[], None],
        counters: Counters | None = None,
    ) -> None:
        """`wake` is called, often and from any task, when there is something to take."""
        self.counters = counters or Counters()
        self.waiting: Container[int] = ()
        """Whose turn it is not: what these say stays here, and beyond the limits in their hands."""
        self.changes: list[tuple[PeerId, bool]] = []
        """What there is for `take_changes`."""
        self.gate: AdmissionHandler | None = None
        """Takes the links of those who ask to join; None lets nobody in but members."""
        self.neighbours: LocalLinkProvider | None = None
        self.bell: Wakeup | None = None
        """What the owner waits for, if it reads the sockets of links itself."""
        self._chain_id = chain_id
        self._book = book
        self._credentials = credentials
        self._wake = wake
        self._peers: dict[int, PeerState] = {}
        self._others: list[PeerState] = []
        self._by_identity: dict[bytes, PeerState] = {}
        self._untended: list[PeerState] = []
        self._grown = trio.Event()
        self._unflushed: list[Channel] = []
        self._turn = 0
        self._relays = Relays(self.say, self._by_identity.__contains__)
        self._begun: deque[Callable[[], Awaitable[object]]] = deque()  # for tasks of their own
        self._door = LinkListener(
            credentials, chain_id, self._may_enter, self.counters, self._accept,
            is_member=self._by_identity.__contains__,
        )  # fmt: skip
        self.seen_as: tuple[Address, ...] = ()
        """Where others last saw the UDP port here."""
        self.update(contacts)

    def update(self, contacts: Sequence[Contact]) -> None:
        """Take note of who belongs to the table; who is not named any more loses its link."""
        named = {contact.slot: contact.identity for contact in contacts}
        for slot in [s for s, peer in self._peers.items() if peer.identity != named.get(s)]:
            self._forget(self._peers.pop(slot))  # what was heard of this slot was wrong
        for contact in contacts:
            known = self._peers.get(contact.slot)
            if known is not None:
                if contact.left and not known.left and known.channel is not None:
                    known.channel.scope.deadline = trio.current_time() + FAREWELL_SECONDS
                known.name, known.left = contact.name, contact.left
                continue
            index = PeerId(contact.slot)
            peer = PeerState(index, contact.identity, contact.name, contact.left)
            self._peers[contact.slot] = peer
            if contact.identity != self._credentials.identity:
                self._others.append(peer)
                self._by_identity[contact.identity] = peer
                self._untended.append(peer)
        self._grown.set()

    def _forget(self, peer: PeerState) -> None:
        peer.gone = True
        peer.stirred.set()
        peer.relayed.set()
        if peer in self._others:
            self._others.remove(peer)
            del self._by_identity[peer.identity]
        if peer.channel is not None:
            peer.channel.close("another member has its place")

    async def run(
        self,
        listen: Address,
        task_status: "trio.TaskStatus[list[Address]]" = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Listen and dial until cancelled; reports the bound addresses.

        Raises:
            OperatorError: The address cannot be listened on (in a group, as it leaves a nursery).
        """
        async with trio.open_nursery() as nursery:
            try:
                bound = await nursery.start(self._door.serve, listen)
            except OSError as error:
                raise OperatorError(f"cannot listen on {listen}: {error.strerror}") from None
            task_status.started(bound)
            if self.neighbours is not None:
                nursery.start_soon(self.neighbours.run, self, self._door)
            while True:
                for peer in self._untended:
                    nursery.start_soon(self._keep_linked, peer)
                    nursery.start_soon(self._keep_reached, peer)
                    nursery.start_soon(self._keep_punching, peer)
                self._untended.clear()
                while self._relays.callers:
                    nursery.start_soon(self._welcome, *self._relays.callers.popleft())
                while self._begun:
                    nursery.start_soon(self._begun.popleft())
                self._grown = trio.Event()
                await self._grown.wait()

    # What the owner pulls and pushes: plain calls, no waiting.

    @property
    def has_input(self) -> bool:
        """Whether there is something to take."""
        for peer in self._others:
            if peer.inbox and peer.index not in self.waiting:
                return True
        return bool(self.changes)

    def take_changes(self) -> Sequence[tuple[PeerId, bool]]:
        """Return (peer, is up) since the last call, in order; a new link repeats its `True`."""
        changes, self.changes = self.changes, []
        return changes

    def take(self, limit: int) -> list[tuple[PeerId, bytes]]:
        """Return up to `limit` frames: one of each peer in turn, in order of arrival per peer."""
        batch: list[tuple[PeerId, bytes]] = []
        ring = [peer for peer in self._others if peer.inbox and peer.index not in self.waiting]
        if len(ring) > 1:
            self._turn = (self._turn + 1) % len(ring)
            ring = ring[self._turn :] + ring[: self._turn]
        for peer in ring:
            if len(batch) == limit:
                break
            frame = peer.inbox.popleft()
            peer.inbox_bytes -= len(frame)
            batch.append((peer.index, frame))
            if peer.inbox:
                ring.append(peer)  # it has another turn, behind all others
            if peer.drained is not None:
                peer.drained.set()
        return batch

    def send(self, to: PeerId | None, frame: bytes) -> None:
        """Queue a frame for one peer, or for all; dropped and counted when it cannot be queued.

        It goes out with the next `flush`.
        """
        assert 0 < len(frame) <= MESSAGE_BYTES_MAX, f"a frame of {len(frame)} bytes"
        cost = len(frame) + FRAME_COST_BYTES
        chosen = self._others if to is None else filter(None, (self._peers.get(to),))
        for peer in chosen:
            channel = peer.channel
            if channel is None:
                peer.counters.absent += 1
            elif channel.queued_bytes + cost > OUTBOX_BYTES_MAX:
                peer.counters.dropped += 1
            elif not (channel.is_slow and frame in channel.waiting):  # a repetition comes in time
                if not channel.waiting:
                    self._unflushed.append(channel)
                channel.queue(frame)

    def flush(self) -> None:
        """Send what was queued since the last call: once for all that the owner does in a turn."""
        for channel in self._unflushed:
            channel.flush()
        self._unflushed.clear()

    def ban_temporarily(self, index: PeerId, why: str) -> None:
        """Close the link to an offender, forget what it sent, and refuse it for 5 s."""
        peer = self._peers.get(index)
        if peer is None:  # it was forgotten meanwhile
            return
        peer.held_until = trio.current_time() + HOLD_OFF_SECONDS
        peer.counters.hold_offs += 1
        peer.inbox.clear()
        peer.inbox_bytes = 0
        if peer.drained is not None:
            peer.drained.set()
        log.warning("peer held off peer=%d name=%s reason=%s", index, peer.name, why)
        if peer.channel is not None:
            peer.channel.close(why)

    def redial_all(self) -> None:
        """Begin the links over TCP again: this computer has another address. UDP goes on by itself."""
        for peer in self._others:
            channel = peer.channel
            if channel is not None and channel.link.road.name == "tcp":
                peer.is_urgent = True
                channel.close("this computer has another address")

    def statistics(self) -> tuple[PeerStatus, ...]:
        """Return one status for each member, the own one included, in member order."""
        return tuple(self._status(peer) for _, peer in sorted(self._peers.items()))

    def _status(self, peer: PeerState) -> PeerStatus:
        channel = peer.channel
        road = PathInfo("") if channel is None else channel.link.road
        return PeerStatus(
            name=peer.name,
            up=peer.identity == self._credentials.identity or channel is not None,
            remote="" if channel is None else channel.link.remote,
            road="punched" if channel is not None and channel.is_punched else road.name,
            round_trip_ms=round(road.round_trip * 1000),
            loss_percent=round(road.loss * 100),
            queued_bytes=0 if channel is None else channel.queued_bytes,
            counters=peer.counters,
        )

    # Tasks.

    def _may_enter(self, identity: bytes) -> bool:
        is_asking = self.gate is not None and self.gate.expects(identity)
        return is_asking or identity in self._by_identity

    async def _accept(self, link: Link) -> None:
        first: list[bytes] = []
        if self.gate is not None and self.gate.expects(link.peer):
            first = await self.gate.receive(link)
            if not first:
                return
        if (peer := self._by_identity.get(link.peer)) is not None:
            await self._run_link(peer, link, dialled=False, first=first)

    async def _keep_linked(self, peer: PeerState) -> None:
        """Dial whenever there is no link: at once with the smaller key, later with the greater."""
        dials_first = self._credentials.identity < peer.identity
        delay = BACKOFF_SECONDS_MIN
        last: str = ""
        while not peer.gone:
            await self._until_unlinked(peer, direct=True)
            with trio.move_on_after(DIRECT_SECONDS):
                await self._until_unlinked(peer)
            if peer.is_direct:
                continue
            if peer.left or not self._book.addresses_of(peer.identity):
                peer.vain_since = -math.inf
                peer.stirred = trio.Event()
                await peer.stirred.wait()
                continue
            await trio.sleep(max(0.0, peer.held_until - trio.current_time()))
            if not (dials_first or peer.is_urgent or self._is_hidden_from(peer)):
                await trio.sleep(SECOND_DIAL_SECONDS)
                if peer.is_direct:
                    continue
            peer.vain_since = min(peer.vain_since, trio.current_time())
            lasted, last = await self._dial_all(peer, last)
            if lasted >= BACKOFF_SECONDS_MAX:
                delay = BACKOFF_SECONDS_MIN
            await trio.sleep(_jittered(delay))
            delay = min(2 * delay, BACKOFF_SECONDS_MAX)

    def _is_hidden_from(self, peer: PeerState) -> bool:
        """Whether a member has nowhere to dial, as its own place is for all and the one here is not."""
        here, there = (
            any(parse_address(text).is_routable for text in self._book.addresses_of(identity))
            for identity in (self._credentials.identity, peer.identity)
        )
        return there and not here

    async def _dial_all(self, peer: PeerState, last: str) -> tuple[float, str]:
        """Dial one address after the other until there is a link, that of the last one first.

        Returns how long the link lasted, and where it was.
        """
        addresses = self._book.addresses_of(peer.identity)
        for text in sorted(addresses, key=lambda address: address != last):
            if peer.gone:
                break
            address = parse_address(text)
            who = partial(operator.eq, peer.identity)
            dialling = dial(address, self._credentials, self._chain_id, who, self.counters)
            lasted = await self._open_link(peer, dialling, dialled=True)
            if lasted or peer.is_direct:
                return lasted, text
        return 0.0, last

    async def _keep_reached(self, peer: PeerState) -> None:
        """Have another member relay while there is no link, until a direct one is there."""
        dials_first = self._credentials.identity < peer.identity
        delay = BACKOFF_SECONDS_MIN
        while not peer.gone:
            if peer.channel is not None:
                await self._until_unlinked(peer)
                delay = BACKOFF_SECONDS_MIN
            await trio.sleep(RELAY_SECONDS + (0 if dials_first else SECOND_DIAL_SECONDS))
            if self.neighbours is not None and not peer.counters.links:
                await trio.sleep(FIRST_CALL_SECONDS)
            if trio.current_time() < peer.vain_since + VAIN_SECONDS:
                continue
            await trio.sleep(max(0.0, peer.held_until - trio.current_time()))
            for relay in sorted(self._others, key=lambda one: -one.reach):
                if peer.channel is None and relay.channel is not None and not peer.left:
                    carrier = self._relays.open(relay.channel.link, relay.name, peer.identity)
                    if await self._call(peer, carrier, calls=True):
                        delay = BACKOFF_SECONDS_MIN
            await trio.sleep(_jittered(delay))
            delay = min(2 * delay, RELAY_BACKOFF_SECONDS_MAX)

    async def _call(self, peer: PeerState, carrier: RelayedCarrier, *, calls: bool) -> float:
        """Link to a member through another, or be linked to."""
        opening = open_link(
            carrier, self._credentials, self._chain_id, partial(operator.eq, peer.identity),
            self.counters, initiator=calls,
        )  # fmt: skip
        return await self._open_link(peer, opening, dialled=calls)

    async def _welcome(self, identity: bytes, carrier: RelayedCarrier) -> None:
        """Take the call of a member that a relay has passed on."""
        if (peer := self._by_identity.get(identity)) is not None:
            await self._call(peer, carrier, calls=False)
        else:  # it was forgotten meanwhile
            await carrier.aclose()

    async def _watch(self, peer: PeerState, channel: Channel) -> None:
        """Have others asked to relay whenever a direct link is silent."""
        while True:
            await channel.link.silence()
            heard = trio.Event()
            self._begin(partial(self._pass_by, peer, channel, heard))
            await heard.wait()

    async def _pass_by(self, peer: PeerState, silent: Channel, heard: trio.Event) -> None:
        """Link to a member through another one, unless it is heard again before that is done.

        Not through one that is as silent: then it is this node that nobody reaches.
        """
        if self._credentials.identity > peer.identity:
            await trio.sleep(GIVE_WAY_SECONDS)
        pause = LAST_SECONDS
        while peer.channel is silent and silent.is_quiet:
            for relay in self._others:
                channel = relay.channel
                if peer.channel is not silent or channel in {None, silent}:
                    continue
                assert channel is not None, "looked at above"
                if channel.link.unheard + HEARD_SECONDS < silent.link.unheard:
                    carrier = self._relays.open(channel.link, relay.name, peer.identity)
                    await self._call(peer, carrier, calls=True)
                elif pause < AGAIN_SECONDS:
                    channel.link.send_probe()  # where nobody speaks all are quiet
            await trio.sleep(pause)
            pause = AGAIN_SECONDS
        heard.set()

    def _begin(self, task: Callable[[], Awaitable[object]]) -> None:
        """Let something run in a task of its own."""
        self._begun.append(task)
        self._grown.set()

    async def _keep_punching(self, peer: PeerState) -> None:
        """Look for a way through both home routers while another member relays, ever more rarely."""
        dials_first = self._credentials.identity < peer.identity
        delay = DIRECT_SECONDS
        while not peer.gone:
            if peer.reach is not PathRank.RELAYED:
                peer.relayed = trio.Event()
                await peer.relayed.wait()
                await trio.sleep(0 if dials_first else SECOND_DIAL_SECONDS)
                continue
            peer.told = trio.Event()
            self.say(peer.identity, ObservedAddresses(await self._find_places(), asks=True).frame())
            with trio.move_on_after(ANSWER_SECONDS):
                await peer.told.wait()
            calling = self._door.call(peer.places, partial(operator.eq, peer.identity))
            if await self._open_link(peer, calling, dialled=True) >= BACKOFF_SECONDS_MAX:
                delay = DIRECT_SECONDS
            else:
                await trio.sleep(_jittered(delay))
                delay = min(2 * delay, PUNCH_SECONDS_MAX)

    async def _open_way(self, peer: PeerState) -> None:
        """Let a member in through the home router here, if there is one, for it is about to call."""
        self.say(peer.identity, ObservedAddresses(await self._find_places(), asks=False).frame())
        await self._door.knock(peer.places)

    async def _find_places(self) -> tuple[Address, ...]:
        """Return as what the UDP port here is seen by others, or was when it was last asked.

        Members linked by TCP are asked too, though last: it may only have answered first.
        """
        channels = (peer.channel for peer in self._others)
        links = [one.link for one in channels if one is not None and one.is_known_place]
        links.sort(key=lambda link: link.road.name != "udp")
        asked = [parse_address(link.remote) for link in links]
        if seen := await self._door.knock(public_first(asked)[:ASKED_MAX]):
            self.seen_as = tuple(public_first(seen)[:PLACES_MAX])
        return self.seen_as

    def reached(self) -> dict[bytes, PathRank]:
        """Return how each member is linked who may be, by identity."""
        now = trio.current_time()
        there = (peer for peer in self._others if not peer.left and peer.held_until <= now)
        return {peer.identity: peer.reach for peer in there}

    async def meet(self, identity: bytes, opening: Callable[[], Awaitable[Link]]) -> float:
        """Dial a member by a way that neighbours know; return the seconds that the link lasted."""
        peer = self._by_identity.get(identity)
        return 0.0 if peer is None else await self._open_link(peer, opening(), dialled=True)

    async def _until_unlinked(self, peer: PeerState, *, direct: bool = False) -> None:
        """Wait until there is no link with a member, or no `direct` one."""
        while peer.is_direct if direct else peer.channel is not None:
            if peer.unlinked.is_set():
                peer.unlinked = trio.Event()
            await peer.unlinked.wait()

    def say(self, identity: bytes, frame: bytes) -> bool:
        """Send a member a frame if there is a way and not much waits on it."""
        peer = self._by_identity.get(identity)
        if peer is None or peer.channel is None:
            return False
        if peer.channel.queued_bytes + len(frame) > QUEUE_BYTES_MAX:
            return False
        peer.channel.queue(frame)
        peer.channel.flush()
        return True

    async def _open_link(
        self, peer: PeerState, opening: Awaitable[Link], *, dialled: bool
    ) -> float:
        """Open a link and run it to its end; return the seconds it lasted, 0 if there was none."""
        opened_at = math.inf
        try:
            link = await opening
            opened_at = trio.current_time()
            try:
                await self._run_link(peer, link, dialled=dialled)
            finally:
                await link.aclose()
        except LinkRefused as error:
            log.debug("dial failed peer=%d reason=%s", peer.index, error)
        except Exception:
            # One link must not end the node, whatever went wrong on it (PROTOCOL 14).
            self.counters.faults[LinkFault.CRASHED] += 1
            log.exception("link failed peer=%d", peer.index)
        return max(0.0, trio.current_time() - opened_at)

    async def _run_link(
        self,
        peer: PeerState,
        link: Link,
        *,
        dialled: bool,
        first: Sequence[bytes] = (),
    ) -> None:
        """Run one link to its end, if it is the one to keep; `first` was received already."""
        by_smaller = dialled == (self._credentials.identity < peer.identity)
        channel = Channel(link, peer.counters, by_smaller=by_smaller)
        if (old := peer.channel) is not None and old.is_quiet and old.reach > channel.reach:
            old.link.send_probe()  # the way may be back: both ends ask, and each hears the other
            await trio.sleep(LAST_SECONDS)
            old = peer.channel
        if trio.current_time() < peer.held_until:
            log.info("link refused peer=%d reason=held off after too many faults", peer.index)
            return
        if old is not None and old.outranks(channel):
            log.debug("link refused peer=%d reason=there is a better one", peer.index)
            return
        if old is not None:
            old.close("replaced by a newer link")  # of two by one dialler, the newest lives
        if peer.gone:
            return
        peer.channel = channel
        for frame in self._book.announcements():
            channel.queue(frame)
        if channel.reach is not PathRank.DIRECT:
            peer.vain_since = -math.inf
        if channel.reach is PathRank.RELAYED:
            peer.relayed.set()
        elif channel.reach is PathRank.DIRECT:
            peer.vain_since = math.inf
            channel.is_punched = link.remote in map(str, peer.places)
            channel.is_known_place = dialled or channel.is_punched
            peer.is_urgent = False
            if channel.is_known_place and not any(place.is_routable for place in self.seen_as):
                self._begin(self._find_places)
        peer.counters.links += 1
        self._changed(peer, up=True)
        log.info("link up peer=%d name=%s remote=%s", peer.index, peer.name, link.remote)
        try:
            with channel.scope:
                if peer.left:
                    channel.scope.deadline = trio.current_time() + FAREWELL_SECONDS
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(link.keep_alive)
                    nursery.start_soon(channel.run)
                    nursery.start_soon(self._watch, peer, channel)
                    await self._read(peer, link, first)
                    nursery.cancel_scope.cancel()
        finally:
            is_gone = peer.channel is channel
            peer.unlinked.set()
            if is_gone:
                peer.channel = None
                self._changed(peer, up=False)
            self._relays.lost(link, is_gone=is_gone)

    async def _read(self, peer: PeerState, link: Link, first: Sequence[bytes]) -> None:
        shortcut = DirectReader(self.bell, partial(self._take_plain, peer)) if self.bell else None
        try:
            while True:
                received = first or await link.receive(shortcut)
                first = ()
                frames = self._for_owner(peer, link, received)
                peer.hear(frames, sum(map(len, frames)))
                self._wake()
                if frames is not received:
                    announced = sum(frame[0] in _CLAIMS for frame in received)
                    await trio.sleep(announced * ANNOUNCEMENT_SECONDS)
                if peer.lent_bytes > LENT_BYTES:
                    await trio.sleep(peer.lent_bytes / BYTES_PER_SECOND)
                    peer.lent_bytes = 0
                while not peer.has_room():
                    peer.drained = trio.Event()
                    await peer.drained.wait()
        except LinkClosed as error:
            log.info("link down peer=%d name=%s reason=%s", peer.index, peer.name, error)

    def _take_plain(self, peer: PeerState, frames: Sequence[bytes]) -> bool:
        """Take frames if all are for the owner, and the peer need not wait behind them."""
        size = 0
        for frame in frames:
            if frame[0] in _OF_LINKS:
                return False
            size += len(frame)
        if not peer.has_room(len(frames), size):
            return False
        peer.hear(frames, size)
        self._wake()
        return True

    def _for_owner(self, peer: PeerState, link: Link, frames: Sequence[bytes]) -> Sequence[bytes]:
        """Take out what members say of their addresses, and relayed records; pass on what is news.

        What proves nothing stays in: the owner counts it as a fault like any that does not parse.
        """
        if _OF_LINKS.isdisjoint(map(_NUMBER, frames)):
            return frames
        left = []
        for frame in frames:
            if frame[0] == RELAYED:
                cost = self._relays.take(link, peer.name, frame)
                peer.lent_bytes += cost
                if not cost:
                    left.append(frame)
                elif self._relays.callers:
                    self._grown.set()
                continue
            if frame[0] == PLACES and (said := parse_observed_addresses(frame)) is not None:
                self._hear_places(peer, said)
                continue
            if (
                frame[0] == INVITED
                and self.gate is not None
                and self.gate.hear(peer.identity, frame)
            ):
                continue
            if frame[0] != FrameType.PEER_ADDRS:
                left.append(frame)
                continue
            news = self._book.take(frame[1:], trio.current_time())
            if isinstance(news, str):
                log.info("announcement refused peer=%d reason=%s", peer.index, news)
                left.append(frame)
            elif news is not None:
                for other in self._others:
                    if other.channel is not None and other is not peer:
                        self.send(other.index, frame)
                self.flush()
                self.stir(news)
        return left

    def _hear_places(self, peer: PeerState, said: ObservedAddresses) -> None:
        """Take where a member says that it can be met, and go there as well if it is about to call."""
        peer.places = said.places
        peer.told.set()
        now = trio.current_time()
        if said.asks and not peer.is_direct and now >= peer.knocked_at + KNOCK_SECONDS:
            peer.knocked_at = now
            self._begin(partial(self._open_way, peer))

    def doors(self) -> list[tuple[bytes, str]]:
        """Return members whom everybody reaches, as this node did, and where."""
        channels = [(peer.identity, peer.channel) for peer in self._others]
        return [
            (identity, one.link.remote)
            for identity, one in channels
            if one is not None and one.is_known_place and not one.is_punched
            if parse_address(one.link.remote).is_routable
        ]

    def stir(self, identity: bytes) -> None:
        """Dial a member soon: an address of it was learnt."""
        if (peer := self._by_identity.get(identity)) is not None:
            peer.stirred.set()

    def _changed(self, peer: PeerState, *, up: bool) -> None:
        self.changes.append((peer.index, up))
        self._wake()


def _jittered(seconds: float) -> float:
    """Return half to all of `seconds`, so that a restarted table does not dial in step."""
    return seconds * (500 + secrets.randbelow(501)) / 1000
