"""Full mesh of links to the other table members, with per-peer limits (PROTOCOL 14).

The runtime's event loop pulls link changes and received frames, taking frames from all peers in
turn. It pushes outgoing frames into one bounded queue per peer, and updates the member list. None
of these calls block. No peer or unauthenticated client can make this node exceed the memory limits
below, delay other peers, or crash the node. NAT traversal is in `nat_traversal.py`. Frames that are
not for the replica go to the service that has registered their type.
"""

import contextlib
import logging
import math
import operator
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from functools import partial
from typing import Protocol, TypeAlias

import msgspec
import trio
from msgspec import Struct
from msgspec.structs import replace

from consensus.protocol.messages import FrameType
from node.errors import trying_to
from node.network import backoff
from node.network.address_book import AddressBook, dialable
from node.network.broker_links import BrokerLinks
from node.network.channel import FRAME_COST_BYTES, PROBE_TIMEOUT_SECONDS, Channel, PathRank
from node.network.forwarding import BYTES_PER_SECOND, QUEUE_BYTES_MAX
from node.network.frames import ServiceFrame
from node.network.group_links import NO_GROUP_LINKS, GroupLinks
from node.network.mdns import Advertise
from node.network.nat_traversal import NatTraversal, Task
from node.network.path_choice import PathChoice
from node.network.peer import INBOX_BYTES_MAX, INBOX_FRAMES_MAX, PeerState, PeerStatus
from node.replica.effects import PeerId
from node.storage.internet import InternetSettings
from node.storage.table_file import Table
from transport.base import (
    Address,
    Counters,
    LinkClosed,
    LinkFault,
    LinkRefused,
    PathInfo,
    parse_address,
    split_remote,
)
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import LinkListener, dial, dial_first
from transport.link import MESSAGE_BYTES_MAX, TIMEOUT_POLL_SECONDS, Credentials, Link
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

OUTBOX_BYTES_MAX = 4 << 20
"""Send queue limit per peer, including data in flight.

Further frames are dropped; the consensus protocol retransmits them.
"""
FORWARDING_BURST_BYTES = 32 << 10
"""Bytes of forwarding traffic, including overhead, that a peer may send before reading from it is
paused to enforce the rate limit.
"""
BAN_SECONDS = 5.0
"""How long links to a banned peer are refused."""
BACKLOG_SECONDS_MAX = 3
"""How long a throttled peer may have frames waiting before its backlog is discarded.

The backlog is discarded by closing the link. The socket buffers can hold many minutes' worth of
requests, and there is no other way to empty them without the cost of reading them.
"""
FRAME_COST_SECONDS = 0.001
"""Default pause in reading from a peer after each of its frames for a registered service. It is
several times as long as processing an address announcement takes.
"""
PAUSE_FACTOR = 10
"""After a service has handled a peer's frame, reading from that peer pauses for at least this
multiple of the CPU time that the frame took.
"""
DEPARTED_LINK_SECONDS = 60.0
"""How long a removed member can stay linked, so that its node can verify the removal."""
DEPARTED_RETURN_SECONDS = 600.0
"""How long a removed member that has come back for that purpose must wait to do so again."""


_FRAME_TYPE = operator.itemgetter(0)

FrameHandler: TypeAlias = Callable[[PeerState, Link, bytes], bool]
"""Handles a frame from a peer's link without blocking. Returns False if the frame is malformed."""


class _LoggedRefusalError(LinkRefused):
    """A failed dial that already has its line in the log."""


class Contact(msgspec.Struct, frozen=True):
    """The member in one slot of the table.

    A `discharged` member is one who has been removed and whose votes the table no longer needs. It
    is not dialed, and its links are closed after a short time. A `guest` plays in a browser and has
    no node, so its key cannot open a link of any kind and its address announcements are ignored.
    """

    slot: int
    identity: bytes
    name: str
    discharged: bool = False
    guest: bool = False
    is_follower: bool = False


class LocalLinkProvider(Protocol):
    """Provides links to nearby members over a transport without IP addresses, such as Bluetooth."""

    async def run(self, mesh: Mesh, listener: LinkListener) -> None:
        """Maintain links to nearby members until cancelled; `listener` accepts incoming ones."""
        ...

    def advertise(self, listen: Address, advertise: Advertise) -> None:
        """Advertise a table to nearby devices, as `advertise_table` does on the LAN."""
        ...

    async def receive(self, listener: LinkListener) -> None:
        """Pass incoming connections to `listener` until cancelled."""
        ...

    async def dial(self, identity: bytes) -> Link:
        """Connect to the nearby node with this identity key. Raises `LinkRefused`."""
        ...


LocalLinkFactory: TypeAlias = Callable[[bytes, bytes], LocalLinkProvider]
"""Creates the local link provider for the given Noise prologue and chain id."""


class LinkSetup(Struct, frozen=True):
    """How a node links to its peers.

    Attributes:
        credentials: This node's keys for link handshakes.
        local_links: Also reaches the members nearby, such as over Bluetooth.
        internet: Also reaches the members through these brokers.
        group_links: Serves the nodes of the same group that are not at this table.
    """

    credentials: Credentials
    local_links: LocalLinkProvider | None = None
    internet: InternetSettings | None = None
    group_links: GroupLinks = NO_GROUP_LINKS


def _grant_link_time(peer: PeerState) -> float:
    """Return when a new link to `peer` must close. Only a discharged member has a limit."""
    if not peer.discharged:
        return math.inf
    if (now := trio.current_time()) >= peer.returned_at + DEPARTED_RETURN_SECONDS:
        peer.returned_at = now
    return peer.returned_at + DEPARTED_LINK_SECONDS


class Mesh:
    """Maintains one link to every other reachable member, over the best path that it finds."""

    def __init__(
        self,
        table: Table,
        contacts: Sequence[Contact],
        book: AddressBook,
        links: LinkSetup,
        wake: Callable[[], None],
    ) -> None:
        """Create the mesh. It opens no links until `run` is called.

        Args:
            table: The table. Links are bound to its group, and handshakes name its chain id.
            contacts: The members, including this node.
            book: The members' addresses.
            links: How this node links to its peers.
            wake: Called from any task, possibly often, when frames or link changes are ready.
        """
        self.counters = Counters()
        self.changes: list[tuple[PeerId, bool]] = []
        """Link changes that `take_changes` has not returned yet, as (peer, is_up) pairs."""
        self.woke_at = -math.inf
        """When this computer last woke up or joined a network, on trio's clock."""
        internet, group_links = links.internet, links.group_links
        self.local_links, self.internet = links.local_links, internet
        self.is_relay_only = internet is not None and bool(internet.relay_only)
        """True if this node hides its address, and so neither listens nor dials directly."""
        self._group_links = group_links
        self._chain_id, self._group = table.chain_id, table.descriptor.group
        self._book = book
        self._credentials = credentials = replace(links.credentials, chain_id=table.chain_id)
        self._wake = wake
        self._handlers: dict[int, tuple[FrameHandler, float]] = {}
        self._link_hooks: list[Callable[[trio.Nursery, Channel], None]] = []
        self._peers: dict[int, PeerState] = {}
        self.other_peers: list[PeerState] = []
        self.peers_by_identity: dict[bytes, PeerState] = {}
        # Peers with a link or with unread frames. Each step visits only these.
        self._active_peers: list[PeerState] = []
        self._unflushed: list[Channel] = []
        self._turn = 0
        self._avoided_until: dict[bytes, float] = {}
        self._follower_dials = backoff.Pacer(backoff.DIRECT.turn)
        self._throttled: Collection[int] = ()
        self._backlog_since: dict[int, float] = {}
        # tasks for `run` to start
        self._spawned, self._to_start = trio.open_memory_channel[Task](math.inf)
        self._listener = LinkListener(
            credentials, self._group, self._may_connect, self.counters, self._serve,
            is_member=self._is_known,
        )  # fmt: skip
        stun_servers = () if internet is None else internet.stun_servers
        self.nat = NatTraversal(self, self._listener, stun_servers)
        self.broker_links: BrokerLinks | None = None
        if internet is not None:
            rendezvous = Rendezvous(
                internet.brokers, internet.secret, credentials, is_member=self._is_known
            )
            self.broker_links = BrokerLinks(rendezvous, self, group_links, self._listener)
        self.register(FrameType.PEER_ADDRS, self._receive_announcement)
        self.register(ServiceFrame.OBSERVED_ADDRESSES, self.nat.receive_addresses)
        # Forwarding is charged by the byte instead.
        self.register(ServiceFrame.FORWARDING, self.nat.receive_forwarding, cost_seconds=0)
        self.update(contacts)

    def register(
        self,
        frame_type: int,
        handler: FrameHandler,
        cost_seconds: float = FRAME_COST_SECONDS,
        *,
        on_link: Callable[[trio.Nursery, Channel], None] | None = None,
    ) -> None:
        """Give the frames of one type to a service instead of the replica. Call this before `run`.

        Args:
            frame_type: The first byte of the frames. Each type has one service.
            handler: Handles a frame. If it returns False, the frame is passed on to the replica,
                which counts it as a fault of the sender.
            cost_seconds: The minimum pause in reading from a peer after each of these frames. The
                pause is `PAUSE_FACTOR` times the handler's CPU time if that is longer. With 0,
                there is no such pause, and the service must limit its own load.
            on_link: Called for each new link to a member, before its first frame is handled. The
                nursery is cancelled when the link closes.
        """
        assert frame_type not in self._handlers, f"frame type {frame_type} already has a service"
        self._handlers[frame_type] = handler, cost_seconds
        if on_link is not None:
            self._link_hooks.append(on_link)

    def update(self, contacts: Sequence[Contact]) -> None:
        """Set the table's member list to `contacts`.

        If the list does not have a known peer under the same member slot as before, that peer is
        forgotten and its link is closed.
        """
        current = {(contact.slot, contact.identity, contact.guest) for contact in contacts}
        for slot, peer in list(self._peers.items()):
            if (slot, peer.identity, peer.guest) not in current:
                self._forget_peer(self._peers.pop(slot))  # The hint for this slot was wrong.
        for contact in contacts:
            existing = self._peers.get(contact.slot)
            if existing is not None:
                if contact.discharged and not existing.discharged and existing.channel is not None:
                    existing.channel.scope.deadline = trio.current_time() + DEPARTED_LINK_SECONDS
                existing.name, existing.discharged = contact.name, contact.discharged
                existing.is_follower = contact.is_follower
                continue
            peer = PeerState(
                index=PeerId(contact.slot),
                identity=contact.identity,
                name=contact.name,
                discharged=contact.discharged,
                guest=contact.guest,
                is_follower=contact.is_follower,
                paths=PathChoice(self._avoided_until),
            )
            self._peers[contact.slot] = peer
            if contact.identity == self._credentials.identity:
                peer.version = self._credentials.version
            elif not contact.guest:
                self.other_peers.append(peer)
                self.peers_by_identity[contact.identity] = peer
                if not self.is_relay_only:
                    self.spawn(partial(self._keep_linked, peer))
                    self.spawn(partial(self.nat.keep_forwarded, peer))
                    self.spawn(partial(self.nat.keep_punching, peer))
                if self.broker_links is not None:
                    self.spawn(partial(self.broker_links.keep_linked, peer))

    def _forget_peer(self, peer: PeerState) -> None:
        peer.is_forgotten = True
        peer.should_dial.set()
        peer.linked_indirectly.set()
        if peer in self.other_peers:
            self.other_peers.remove(peer)
            self._active_peers = [other for other in self._active_peers if other is not peer]
            del self.peers_by_identity[peer.identity]
        if peer.channel is not None:
            peer.channel.close("its slot belongs to a different member")

    async def run(
        self,
        listen: Address,
        task_status: trio.TaskStatus[list[Address]] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Listen and dial until cancelled. Reports the bound addresses through `task_status`.

        Raises:
            OperatorError: Listening on the address failed. The nursery wraps it in an exception
                group.
        """
        async with trio.open_nursery() as nursery:
            with trying_to(f"listen on {listen}"):
                bound = [Address("127.0.0.1", listen.port)]
                if not self.is_relay_only:
                    bound = await nursery.start(self._listener.serve, listen)
            task_status.started(bound)
            if self.local_links is not None:
                nursery.start_soon(self.local_links.run, self, self._listener)
            if self.broker_links is not None:
                nursery.start_soon(self.broker_links.rendezvous.run, self._listener.accept_brokered)
            async for task in self._to_start:
                nursery.start_soon(task)

    # Non-blocking calls for the event loop.

    @property
    def has_input(self) -> bool:
        """True if `take` or `take_changes` has something to return."""
        return bool(self.changes or self._readable_peers())

    def _readable_peers(self) -> list[PeerState]:
        with_frames = (peer for peer in self._active_peers if peer.inbox)
        return [peer for peer in with_frames if peer.index not in self._throttled]

    def take_changes(self) -> Sequence[tuple[PeerId, bool]]:
        """Return the link changes since the last call, in order, as (peer, is_up) pairs.

        A peer that is already up is reported as up again when a new link replaces its old one, and
        when its `is_slow` changes.
        """
        changes, self.changes = self.changes, []
        return changes

    def take(self, limit: int) -> list[tuple[PeerId, bytes]]:
        """Return up to `limit` received frames, round-robin across peers and in order per peer."""
        batch: list[tuple[PeerId, bytes]] = []
        rotation = self._readable_peers()
        if len(rotation) > 1:
            self._turn = (self._turn + 1) % len(rotation)
            rotation = rotation[self._turn :] + rotation[: self._turn]
        for peer in rotation:
            if len(batch) == limit:
                break
            frame = peer.inbox.popleft()
            peer.inbox_bytes -= len(frame)
            batch.append((peer.index, frame))
            if peer.inbox:
                rotation.append(peer)  # Give the peer another turn after all the others.
            peer.drained.set()
        return batch

    def send(self, to: PeerId | None, frame: bytes) -> None:
        """Queue a frame for one peer, or for all connected peers if `to` is None.

        The frame is sent by the next `flush`. It is dropped and counted if the peer has no link or
        its send queue is full. It is skipped if an equal frame is still on its way to that peer.
        """
        assert 0 < len(frame) <= MESSAGE_BYTES_MAX, f"invalid frame size: {len(frame)} bytes"
        cost = len(frame) + FRAME_COST_BYTES
        recipients = self._active_peers if to is None else filter(None, (self._peers.get(to),))
        for peer in recipients:
            channel = peer.channel
            if channel is None:
                peer.counters.dropped_no_link += 1
            elif channel.queued_bytes + cost > OUTBOX_BYTES_MAX:
                peer.counters.dropped_queue_full += 1
            elif frame not in channel.link.in_transit:
                if not channel.queued_frames:
                    self._unflushed.append(channel)
                channel.queue(frame)

    def flush(self) -> None:
        """Send all frames queued since the last call. Called once per batch of effects."""
        for channel in self._unflushed:
            channel.flush()
        self._unflushed.clear()

    def ban_temporarily(self, index: PeerId, reason: str) -> None:
        """Disconnect a faulty peer, discard its unread frames, and refuse its links for 5 s."""
        peer = self._peers.get(index)
        if peer is None:  # The peer was removed in the meantime.
            return
        peer.banned_until = trio.current_time() + BAN_SECONDS
        peer.counters.bans += 1
        log.warning("peer banned temporarily peer=%s reason=%s", peer.name, reason)
        peer.disconnect(reason)

    def throttle(self, peers: Collection[int]) -> None:
        """Stop processing frames from `peers`, which have used up their share of this node's time.

        Each call replaces the previous set. A throttled peer's frames wait in its inbox, and its
        link is not read while that inbox is full. The peer is disconnected if its backlog has
        lasted `BACKLOG_SECONDS_MAX` and fills half of the inbox. It may reconnect at once.
        """
        self._throttled = peers
        now = trio.current_time()
        for index in peers:
            self._backlog_since.setdefault(index, now)
        for index, since in list(self._backlog_since.items()):
            peer = self._peers.get(index)
            if peer is None or not (peer.inbox or index in peers):
                del self._backlog_since[index]
            elif now >= since + BACKLOG_SECONDS_MAX and not peer.has_room(
                INBOX_FRAMES_MAX // 2, INBOX_BYTES_MAX // 2
            ):
                log.warning("backlog discarded peer=%s", peer.name)
                peer.disconnect("it sent more than its work budget allows")
                del self._backlog_since[index]

    def redial_all(self, *, has_moved: bool) -> None:
        """End all dial backoff, because this computer has woken up or joined a network.

        If its address has changed (`has_moved`), also reconnect all TCP links. UDP links migrate to
        the new address without reconnecting.
        """
        self.woke_at = trio.current_time()
        for peer in self.other_peers:
            peer.dial_schedule.reset()
            peer.has_new_network = True
            peer.should_dial.set()
            channel = peer.channel
            if has_moved and channel is not None and channel.link.path.name == "tcp":
                channel.close("the local address changed")

    def version_of(self, slot: int) -> tuple[int, ...]:
        """Return the software version that the member in `slot` has last stated, or ()."""
        return self._peers[slot].version if slot in self._peers else ()

    def is_up(self, slot: int) -> bool:
        """Return True if the member in `slot` has a link or is this node itself."""
        peer = self._peers.get(slot)
        return peer is not None and (
            peer.channel is not None or peer.identity == self._credentials.identity
        )

    def is_elsewhere(self, slot: int) -> bool:
        """Return True if the member in `slot` is linked, but at another table or in a lobby."""
        peer = self._peers.get(slot)
        return peer is not None and not peer.channel and self._group_links.is_linked(peer.identity)

    def is_slow(self, slot: int) -> bool:
        """Return True if the path to the member in `slot` is slow. See `PeerState.is_slow`."""
        return slot in self._peers and self._peers[slot].is_slow

    def statistics(self) -> tuple[PeerStatus, ...]:
        """Return the link status of every member in slot order, including this node itself."""
        return tuple(self._status(peer) for _, peer in sorted(self._peers.items()))

    def _status(self, peer: PeerState) -> PeerStatus:
        channel = peer.channel
        path = PathInfo("") if channel is None else channel.link.path
        return PeerStatus(
            name=peer.name,
            up=self.is_up(peer.index),
            is_elsewhere=self.is_elsewhere(peer.index),
            remote="" if channel is None else channel.link.remote,
            transport="punched" if channel is not None and channel.is_punched else path.name,
            round_trip_ms=round(path.round_trip * 1000),
            loss_percent=round(path.loss * 100),
            datagram_limit=path.datagram_limit,
            keeps_stalling=peer.keeps_stalling,
            version=() if peer.discharged else peer.version,
            queued_bytes=0 if channel is None else channel.queued_bytes,
            counters=peer.counters,
        )

    # Accepting, dialing and running links.

    def _is_known(self, identity: bytes) -> bool:
        return identity in self.peers_by_identity or self._group_links.knows(identity)

    def _may_connect(self, identity: bytes) -> bool:
        """Return True if this identity may complete a handshake.

        Members always may. So may anyone else if this node serves group links, over which a
        stranger can ask for a seat.
        """
        return self._group_links is not NO_GROUP_LINKS or identity in self.peers_by_identity

    async def _serve(self, link: Link, *, dialed: bool = False) -> None:
        """Run a link to any node of the group, whether or not it is at this table."""
        if link.peer_chain_id != self._chain_id:
            await self._group_links.serve(link)
        elif (peer := self.peers_by_identity.get(link.peer)) is not None:
            await self._run_link(peer, link, dialed=dialed)

    async def _keep_linked(self, peer: PeerState) -> None:
        """Dial a peer, with backoff, whenever there is no direct link to it.

        The side with the smaller identity key dials at once. The other side waits before its first
        dial. Setting the event `PeerState.should_dial` cuts the current backoff pause short.
        """
        head_start = backoff.DIRECT.head_start(self._credentials.identity, peer.identity)
        pauses, links_at_last_dial = backoff.DIRECT.pauses(), None
        while not peer.is_forgotten:
            await peer.wait_unlinked(direct=True)
            with trio.move_on_after(backoff.DIRECT_RETRY_SECONDS):
                await peer.wait_unlinked()
            if peer.is_direct:
                continue
            if peer.discharged or not self._book.addresses_of(peer.identity):
                peer.unreachable_since = -math.inf
                peer.should_dial = trio.Event()
                await peer.should_dial.wait()
                continue
            await trio.sleep(max(0.0, peer.banned_until - trio.current_time()))
            is_retry = links_at_last_dial == peer.counters.links
            if head_start and not (is_retry or self._is_hidden_from(peer)):
                await peer.let_dial_first(head_start)
                if peer.is_direct:
                    continue
            if await self._group_links.wait_closed(peer.identity):
                continue
            peer.unreachable_since = min(peer.unreachable_since, trio.current_time())
            peer.should_dial, links_at_last_dial = trio.Event(), peer.counters.links
            peer.has_new_network = False
            if await self._dial_all(peer) >= backoff.DIRECT.stable:
                pauses = backoff.DIRECT.pauses()
            with trio.move_on_after(backoff.jittered(next(pauses))):
                await peer.should_dial.wait()
            if peer.is_follower and peer.channel is None:
                await self._follower_dials.wait_turn()

    def _is_hidden_from(self, peer: PeerState) -> bool:
        """Return True if the address book has a public address for the peer but not this node."""
        is_local_public, is_peer_public = (
            any(parse_address(text).is_public for text in self._book.addresses_of(identity))
            for identity in (self._credentials.identity, peer.identity)
        )
        return is_peer_public and not is_local_public

    async def _dial_all(self, peer: PeerState) -> float:
        """Dial a peer at its known addresses, and run the first link that opens.

        The address at which the peer last answered is tried first. Its other addresses follow, if
        its `DialSchedule` says that they are due.

        Returns:
            The lifetime in seconds of the first link that opens, or 0 if none does.
        """
        verified = self._book.verified_address_of(peer.identity)
        are_announced = self._book.has_announced(peer.identity)
        others = peer.dial_schedule.take_due(
            [text for text in self._book.addresses_of(peer.identity) if text != verified],
            trio.current_time(),
            are_announced=are_announced,
        )
        addresses = dialable([verified, *others] if verified else others)
        if peer.is_forgotten or not addresses:
            return 0.0

        async def dial_one(text: str) -> Link:
            # Addresses from a join request were approved, and a lossy path needs the full attempt.
            is_trusted = text == verified or not are_announced
            address = parse_address(text)
            try:
                return await self._dial(peer.identity, address, is_trusted=is_trusted)
            except LinkRefused as error:
                log.debug("dial failed peer=%s remote=%s reason=%s", peer.name, address, error)
                raise _LoggedRefusalError(error.fault, error.detail) from error

        return await self.run_link_attempt(peer, dial_first(addresses, dial_one), dialed=True)

    def spawn(self, task: Task) -> None:
        """Run `task` in the background, independently of any link."""
        self._spawned.send_nowait(task)

    def path_ranks(self) -> dict[bytes, PathRank]:
        """Return the rank of the network path to each peer, by identity key.

        Banned peers are left out, and so are removed members whose votes are no longer needed.
        """
        now = trio.current_time()
        eligible = (
            peer for peer in self.other_peers if not peer.discharged and peer.banned_until <= now
        )
        return {peer.identity: peer.rank for peer in eligible}

    async def dial_group_member(self, identity: bytes, *addresses: Address) -> None:
        """Dial a known member of the group at unverified addresses, and run the first link.

        If that member is at this node's table, the link is an ordinary mesh link, over which both
        nodes announce their addresses. Otherwise it is passed to the `GroupLinks` object.
        """
        peer = self.peers_by_identity.get(identity)
        if self.is_relay_only or (peer is not None and peer.is_direct):
            return
        with self._surviving_link_errors(None if peer is None else peer.name, addresses[0]):
            link = await dial_first(addresses, partial(self._dial, identity, is_trusted=False))
            async with contextlib.aclosing(link):
                await self._serve(link, dialed=True)

    async def _dial(self, identity: bytes, address: Address, *, is_trusted: bool) -> Link:
        is_peer = partial(operator.eq, identity)
        return await dial(
            address, self._credentials, self._group, is_peer, self.counters, is_trusted=is_trusted
        )

    @contextlib.contextmanager
    def _surviving_link_errors(
        self, name: str | None, address: Address | None = None
    ) -> Iterator[None]:
        """Catch and log every exception from a link, so that a link cannot crash the node.

        The log gets the peer's `name` and `address`, if they are known.
        """
        try:
            yield
        except _LoggedRefusalError:
            pass
        except LinkRefused as error:
            log.debug("no link opened peer=%s remote=%s reason=%s", name, address, error)
        except Exception:
            self.counters.faults[LinkFault.CRASHED] += 1
            log.exception("link failed peer=%s remote=%s", name, address)

    def send_now(self, identity: bytes, frame: bytes) -> bool:
        """Send a frame to a member at once. Return False if it has no link or a long send queue."""
        peer = self.peers_by_identity.get(identity)
        if peer is None or peer.channel is None:
            return False
        if peer.channel.queued_bytes + len(frame) > QUEUE_BYTES_MAX:
            return False
        peer.channel.queue(frame)
        peer.channel.flush()
        return True

    async def run_link_attempt(
        self, peer: PeerState, opening: Awaitable[Link], *, dialed: bool
    ) -> float:
        """Open a link and run it until it closes. Return its lifetime in seconds, 0 on failure."""
        opened_at = math.inf
        with self._surviving_link_errors(peer.name):
            async with contextlib.aclosing(await opening) as link:
                opened_at = trio.current_time()
                if dialed:
                    self._book.mark_verified(peer.identity, link.remote)
                await self._run_link(peer, link, dialed=dialed)
        return max(0.0, trio.current_time() - opened_at)

    async def _run_link(self, peer: PeerState, link: Link, *, dialed: bool) -> None:
        """Run a link until it closes, unless the peer is banned or already has a better link."""
        if link.peer_chain_id != self._chain_id or link.has_other_rules:
            await self._serve_outside_table(peer, link)
            return
        dialed_by_smaller = dialed == (self._credentials.identity < peer.identity)
        channel = Channel(link, peer.counters, dialed_by_smaller=dialed_by_smaller)
        if (old := peer.channel) is not None and old.is_idle and old.rank > channel.rank:
            # The old path may have recovered. Both ends probe it, so each receives the other's
            # probe.
            old.link.send_probe()
            await trio.sleep(PROBE_TIMEOUT_SECONDS)
            old = peer.channel
        # After a restart of the peer the old link is dead. If it is not, `Peers` finds the copy.
        if old is not None and old.link.peer_static == link.peer_static and old.outranks(channel):
            log.debug("link refused peer=%s reason=%s", peer.name, "a better link exists")
            return
        if reason := peer.refuse_new_link():
            log.info("link refused peer=%s reason=%s", peer.name, reason)
            return
        channel.scope.deadline = _grant_link_time(peer)
        if old is not None:
            # If the same side dialed both links, the newer one wins.
            old.close("replaced by a newer link")
        if peer.is_forgotten or channel.scope.deadline <= trio.current_time():
            return
        peer.set_channel(channel)
        for frame in () if peer.discharged else self._book.announcements():
            channel.queue(frame)
        if channel.rank is not PathRank.DIRECT:
            peer.unreachable_since = -math.inf
        if channel.rank <= PathRank.FORWARDED:
            peer.linked_indirectly.set()
        elif channel.rank is PathRank.DIRECT:
            peer.unreachable_since = math.inf
            self._book.mark_host_verified(peer.identity, link.remote)
            self.nat.on_direct_link(peer, channel, dialed=dialed)
        peer.counters.links += 1
        self._record_link_change(peer, up=True)
        log.info("link up peer=%s remote=%s via=%s", peer.name, *split_remote(link.remote))
        try:
            with channel.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(link.keep_alive)
                    nursery.start_soon(channel.run)
                    nursery.start_soon(self._watch_speed, peer, channel)
                    nursery.start_soon(self.nat.watch_link, peer, channel)
                    if self.broker_links is not None:
                        nursery.start_soon(self.broker_links.watch_link, peer, channel)
                    for on_link in self._link_hooks:
                        on_link(nursery, channel)
                    await self._read_link(peer, link)
                    nursery.cancel_scope.cancel()
        finally:
            is_disconnected = peer.channel is channel
            peer.unlinked.set()
            if is_disconnected:
                peer.set_channel(None)
                self._record_link_change(peer, up=False)
            self.nat.forwarding.on_link_closed(link, is_disconnected=is_disconnected)

    async def _serve_outside_table(self, peer: PeerState, link: Link) -> None:
        """Pass on the link of a member that is at another table, or has other newest rules.

        In the second case, no frame is exchanged.
        """
        if link.has_other_rules and peer.version != link.peer_version:
            log.info("link refused peer=%s reason=%s", peer.name, "it has another rules version")
            peer.version = link.peer_version
            if peer.channel is None:
                self._record_link_change(peer, up=False)  # The screens say who must update.
        await self._group_links.serve(link)

    async def _watch_speed(self, peer: PeerState, channel: Channel) -> None:
        """Report when a link becomes slow or stops being slow, and look for a better path."""
        was_slow = peer.is_slow
        while True:
            peer.check_speed(channel)
            if peer.is_slow != was_slow:
                was_slow = not was_slow
                log.info("link speed changed peer=%s slow=%s", peer.name, was_slow)
                self._record_link_change(peer, up=True)
            if channel.via and self._credentials.identity < peer.identity and not peer.discharged:
                self._compare_paths(peer, channel)
                await trio.sleep(TIMEOUT_POLL_SECONDS)  # Trials are timed from the link's start.
            else:
                await wait_for_tick()

    def _compare_paths(self, peer: PeerState, channel: Channel) -> None:
        """Start a trial of another path for a link that a third party carries, if one is due."""
        brokers, delay = self.broker_links, channel.link.delay_seconds
        others = [*(brokers.paths_besides(channel) if brokers else ()), *self.nat.paths_to(peer)]
        if trial := peer.paths.start_trial(channel.rank, delay, others, trio.current_time()):
            path, within = trial
            dialer = brokers if brokers and path.rank is PathRank.BROKERED else self.nat
            self.spawn(partial(dialer.dial, peer, path.via, within))

    async def _read_link(self, peer: PeerState, link: Link) -> None:
        """Move frames from a link into the peer's inbox until it closes, applying backpressure."""
        try:
            while True:
                received = await link.receive()
                frames, cost_seconds = self._dispatch(peer, link, received)
                peer.add_to_inbox(frames)
                self._wake()
                if frames is not received:
                    await trio.sleep(cost_seconds)
                if peer.forwarding_bytes > FORWARDING_BURST_BYTES:
                    await trio.sleep(peer.forwarding_bytes / BYTES_PER_SECOND)
                    peer.forwarding_bytes = 0
                while not peer.has_room():
                    peer.drained = trio.Event()
                    await peer.drained.wait()
        except LinkClosed as error:
            log.info("link down peer=%s reason=%s", peer.name, error)
            if peer.channel is not None and peer.channel.has_stalled(error.fault):
                peer.stalled_at = (peer.stalled_at[1], trio.current_time())

    def _dispatch(
        self, peer: PeerState, link: Link, frames: Sequence[bytes]
    ) -> tuple[Sequence[bytes], float]:
        """Pass each frame to the service that has registered its type.

        Return the frames that no service accepted, which go to the replica, and the seconds for
        which reading from the peer must pause.
        """
        if self._handlers.keys().isdisjoint(map(_FRAME_TYPE, frames)):
            return frames, 0.0
        remaining, total_seconds = [], 0.0
        for frame in frames:
            handler, cost_seconds = self._handlers.get(frame[0], (None, 0.0))
            started = time.thread_time() if cost_seconds else 0.0
            if handler is None or not handler(peer, link, frame):
                remaining.append(frame)
            if cost_seconds:
                total_seconds += max(cost_seconds, PAUSE_FACTOR * (time.thread_time() - started))
        return remaining, total_seconds

    def _receive_announcement(self, peer: PeerState, link: Link, frame: bytes) -> bool:
        """Store a member's addresses and, if they are new, pass them on to the other peers.

        Close the link if it leads to an address that turns out not to be the peer's.
        Whoever reported that address may be carrying the link, and could hold it up. A punched link
        stays, or a host could prevent it by reporting the peer's external address.
        """
        result = self._book.receive_announcement(frame[1:], trio.current_time())
        if isinstance(result, str):
            log.info("announcement refused peer=%s reason=%s", peer.name, result)
            return False
        if result is not None:
            self.spread_announcement(result, frame, source=peer)
        is_false = self._book.is_false_address(peer.identity, link.remote)
        if is_false and peer.channel and not peer.channel.is_punched:
            peer.channel.close("the peer has not announced this address")
        return True

    def spread_announcement(
        self, signer: bytes, frame: bytes, source: PeerState | None = None
    ) -> None:
        """Forward a newly stored announcement to all peers but its `source`, and dial `signer`."""
        for other in self.other_peers:
            if other.channel is not None and other is not source and not other.discharged:
                self.send(other.index, frame)
        self.flush()
        self.dial_soon(signer)

    def dial_soon(self, identity: bytes) -> None:
        """Wake the dial task of a member, because a new address for it has arrived."""
        if (peer := self.peers_by_identity.get(identity)) is not None:
            peer.dial_schedule.on_announcement()
            if not peer.is_direct:
                peer.should_dial.set()

    def _record_link_change(self, peer: PeerState, *, up: bool) -> None:
        self._active_peers = [other for other in self.other_peers if other.channel or other.inbox]
        self.changes.append((peer.index, up))
        self._wake()
