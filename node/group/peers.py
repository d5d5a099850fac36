"""Track the computers that a node is linked to, and their status messages (PROTOCOL 15.2).

The status message, `Presence`, is the same on links between the members of a table and on other
links within the group. To limit what a peer can cost, the node stores only one such message per
link, and reads the peer's frames at a limited rate.
"""

import logging
import math
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Protocol, TypeAlias

import trio
from msgspec.structs import replace

from consensus.encoding import DecodeError
from node.group.next_table.facts import PeerLink
from node.group.presence import (
    PRESENCE_BYTES_MAX,
    Presence,
    parse_presence,
    presence_frame,
)
from node.network.channel import Channel
from node.network.frames import ServiceFrame
from node.network.mesh import PAUSE_FACTOR, Mesh
from node.views.versions import Version
from node.watched import Watched
from transport.base import LinkClosed, LinkFault, split_remote
from transport.endpoint import NON_MEMBER_LINKS_MAX
from transport.link import Link

log = logging.getLogger(__name__)

LINKS_PER_PEER = 2
"""The most simultaneous links to one peer that is in this node's group but not at its table.

There can be two, because both ends may dial at once. A further link closes the oldest one, which is
taken to be left over from before a restart of the peer.
"""
STRANGER_SECONDS = 10
"""How long an unknown peer that is not at the table may stay connected without asking to join."""
FRAMES_PER_SECOND = 50
BYTES_PER_SECOND = 1 << 20
"""The most frames and bytes per second that are read from a link to a peer outside the table.

The limits keep such a peer from slowing down play at the table.
"""
BURST_SECONDS = 2.0
"""The burst allowance of the CPU limit on links to peers that are not at this node's table.

After each status message, `_Turns` pauses these links in proportion to the time that the message
took to process. Links that have been idle may skip up to this many seconds of such pauses.
"""
COPY_SECONDS = 30.0
"""How long an identity key counts as copied after two running nodes were last seen to use it.

Two such nodes replace each other's links to a table's members about every 5 s.
"""
KEYS_WATCHED = 256
PROGRAMS_WATCHED = 4
"""How many identity keys, and how many processes per key, are tracked to detect copied keys."""
TURNED_AWAY_MAX = 16
"""How many computers with another rules version are kept until the next step reads them."""

Send: TypeAlias = Callable[[bytes], Awaitable[None]]


class Session(Protocol):
    """The exchange of game results with the peer on one link."""

    async def run(self, send: Send) -> None:
        """Send this node's part of the exchange of game results through `send`, until cancelled."""
        ...

    def receive(self, frame: bytes) -> bool:
        """Handle a frame without blocking. Return False to close the link."""
        ...


class Peer:
    """One link to another computer.

    Attributes:
        link: The link.
        is_member: True for a link between members of the current table. False for a group link,
            which leads to a node of the same group that is not at this table.
        is_stranger: True for a group link whose key was unknown when it opened.
        presence: The latest status message from the peer, or None.
        outgoing: This node's status message for the peer. It is sent whenever it changes.
        scope: A cancel scope, at whose deadline a group link closes.
        close: Makes the link close, without blocking.
    """

    def __init__(self, link: Link, *, is_member: bool, is_stranger: bool = False) -> None:
        """Wrap a link on which the peer has not yet sent its status."""
        self.link, self.is_member, self.is_stranger = link, is_member, is_stranger
        self.presence: Presence | None = None
        self.outgoing = Watched[Presence | None](None)
        self.scope = trio.CancelScope()
        self.close: Callable[[], None] = self.scope.cancel

    @property
    def facts(self) -> PeerLink:
        """The link as it is now."""
        return PeerLink(
            identity=self.link.peer, is_member=self.is_member, chain_id=self.link.peer_chain_id,
            presence=self.presence,
        )  # fmt: skip

    async def send_presences(self, send: Send) -> None:
        """Send this node's status to the peer whenever `outgoing` changes, until cancelled.

        If the status changes several times during one send, only the newest value is sent next.
        """
        serial = 0
        while True:
            changed = self.outgoing.changed
            if (presence := self.outgoing.value) is not None:
                serial += 1
                await send(presence_frame(replace(presence, serial=serial)))
            await changed.wait()


class _Turns:
    """Processes the frames of several links one at a time, and limits their share of the CPU.

    After each frame, all the links pause in proportion to the time that it took.
    """

    def __init__(self) -> None:
        self._lock, self._resumes_at = trio.Lock(), -math.inf

    async def run(self, work: Callable[[], bool]) -> bool:
        async with self._lock:
            await trio.sleep_until(self._resumes_at)
            started, outcome = time.thread_time(), work()
            pause = PAUSE_FACTOR * (time.thread_time() - started)
            self._resumes_at = max(self._resumes_at, trio.current_time() - BURST_SECONDS) + pause
            return outcome


@dataclass(slots=True)
class _Programs:
    """Detects that two running nodes use the same identity key (PROTOCOL 15.2).

    Each start of the program has a new Noise static key, so an old one never returns after a
    restart. If links arrive with static key A, then B, then A again, two programs are therefore
    running at once.

    Attributes:
        statics: The static keys seen, with that of the latest link last.
        changed_at: When the latest static key last changed.
        copied_until: Until when the identity key counts as copied.
    """

    statics: tuple[bytes, ...] = ()
    changed_at: float = -math.inf
    copied_until: float = -math.inf

    def add(self, link: Link, now: float) -> bool:
        """Record a link from this peer; return True if a different process made the previous one.

        Processes that use the same identity key are told apart by their Noise static keys. A link
        is ignored if its handshake began before the current process was first seen, because it may
        be a late arrival from a process that has since stopped.
        """
        if link.peer_static in self.statics[-1:] or link.started_at < self.changed_at:
            return False
        if link.peer_static in self.statics:
            self.copied_until = now + COPY_SECONDS
        self.statics, self.changed_at = (*self.statics, link.peer_static)[-PROGRAMS_WATCHED:], now
        return True


class Peers:
    """A node's open links to the other computers in its group of players.

    These include the members of the node's table and computers that are not at that table. For the
    latter, this class implements the `GroupLinks` interface.
    """

    def __init__(
        self,
        knows: Callable[[bytes], bool],
        open_session: Callable[[bytes], Session | None],
        on_change: Callable[[], None],
    ) -> None:
        """Start without links.

        Args:
            knows: Returns True if the peer with this identity key may stay connected without asking
                to join.
            open_session: Starts exchanging game results with the peer that has this key, or returns
                None if that peer gets no results.
            on_change: Called when a link opens or closes, and when a peer's status message arrives.
        """
        self.knows = knows
        self._open_session, self._on_change = open_session, on_change
        self._peers: dict[Link, Peer] = {}  # Oldest first.
        self._programs: dict[bytes, _Programs] = {}  # By identity key; the latest link last.
        self._closed = Watched(0)
        self._turned_away = deque[tuple[bytes, Version]](maxlen=TURNED_AWAY_MAX)
        self._strangers_turns, self._known_turns = _Turns(), _Turns()

    def __iter__(self) -> Iterator[Peer]:
        """Iterate over all links."""
        return iter(list(self._peers.values()))

    def links(self) -> list[PeerLink]:
        """Return all links as they are now, oldest first."""
        return [peer.facts for peer in self]

    def heard(self) -> dict[bytes, tuple[Peer, Presence]]:
        """Map each peer's identity key to its link and the status message received on that link.

        Of several links to one peer, the newest that has delivered a status message is chosen.
        """
        return {peer.link.peer: (peer, peer.presence) for peer in self if peer.presence is not None}

    def presences(self) -> dict[bytes, Presence]:
        """Return each peer's status message by identity key, from its newest link that has one."""
        return {identity: presence for identity, (_, presence) in self.heard().items()}

    def take_turned_away(self) -> list[tuple[bytes, Version]]:
        """Return the key and version of each computer with other rules, since the last call."""
        turned_away = list(self._turned_away)
        self._turned_away.clear()
        return turned_away

    def check_copies(self) -> set[bytes]:
        """Return the identity keys that two running programs have recently used at the same time.

        Call this at intervals below `COPY_SECONDS`, because a key is forgotten after that time.
        """
        now = trio.current_time()
        copied = {key for key, programs in self._programs.items() if now < programs.copied_until}
        for key in copied:
            if len({peer.link.peer_static for peer in self if peer.link.peer == key}) > 1:
                self._programs[key].copied_until = now + COPY_SECONDS
        return copied

    def _add(self, peer: Peer) -> None:
        """Add a link, and close older links from any other process with the same identity key.

        If that other process is still running, it dials again, which reveals that two computers
        have a copy of the key. While a key is considered copied, this method closes no links for
        it.
        """
        link, now = peer.link, trio.current_time()
        programs = self._programs[link.peer] = self._programs.pop(link.peer, _Programs())
        if len(self._programs) > KEYS_WATCHED:
            del self._programs[next(iter(self._programs))]
        if programs.add(link, now) and now >= programs.copied_until:
            for other in self:
                if other.link.peer == link.peer and other.link.peer_static != link.peer_static:
                    other.close()
        self._peers[link] = peer

    def register(self, mesh: Mesh) -> None:
        """Exchange `PRESENCE` frames, the nodes' status messages, on each link of `mesh`."""

        def start(nursery: trio.Nursery, channel: Channel) -> None:
            peer = Peer(channel.link, is_member=True)
            peer.close = partial(channel.close, "another program has linked with its key")
            peer.presence = self._presence_of_replaced_link(channel.link)
            self._add(peer)
            nursery.start_soon(self._run_member, peer, channel)

        mesh.register(
            ServiceFrame.PRESENCE,
            lambda _, link, frame: (
                link not in self._peers or self._receive(self._peers[link], frame)
            ),
            on_link=start,
        )

    def _presence_of_replaced_link(self, link: Link) -> Presence | None:
        """Return what the program on a new table link has last said on its old one, if any.

        The peer would otherwise count as absent until its next presence arrives.
        """
        old = (peer for peer in self if peer.is_member and peer.link.peer == link.peer)
        said = [peer.presence for peer in old if peer.link.peer_static == link.peer_static]
        return replace(said[-1], serial=0) if said and said[-1] else None

    async def _run_member(self, peer: Peer, channel: Channel) -> None:
        try:
            self._on_change()
            await peer.send_presences(channel.send_when_free)
        finally:
            self._remove(peer)

    async def serve(self, link: Link) -> LinkFault | None:
        """Serve a link to a computer that is not at this node's table, until the link ends.

        Returns the fault that ended the link, if any. The caller closes the link. Nothing is sent
        to a computer with another rules version, or read from it.
        """
        if link.has_other_rules:
            self._turned_away.append((link.peer, link.peer_version))
            self._on_change()
            return None
        for old in self._group_links(link.peer)[: 1 - LINKS_PER_PEER]:
            old.scope.cancel()
        peer = Peer(link, is_member=False, is_stranger=not self.knows(link.peer))
        strangers = [other for other in self if other.is_stranger and not other.scope.cancel_called]
        if peer.is_stranger and len(strangers) + 1 >= NON_MEMBER_LINKS_MAX:
            # The oldest link without a waiting request frees the listener's last place.
            for other in [other for other in strangers if other.scope.deadline < math.inf][:1]:
                other.scope.cancel()
        self._add(peer)
        peer.scope.deadline = trio.current_time() + STRANGER_SECONDS
        session, send = self._open_session(link.peer), partial(_send, link, trio.Lock())
        fault = None
        try:
            self._on_change()
            with peer.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(link.keep_alive)
                    nursery.start_soon(peer.send_presences, send)
                    if session is not None:
                        nursery.start_soon(session.run, send)
                    try:
                        await self._read(peer, session)
                    except LinkClosed as error:
                        fault = error.fault
                    nursery.cancel_scope.cancel()
        finally:
            self._remove(peer)
        return fault

    async def wait_closed(self, identity: bytes) -> bool:
        """Wait until all group links to the peer `identity` close. Return False if it had none."""
        had_link = bool(self._group_links(identity))
        await self._closed.wait_for(lambda _: not self._group_links(identity))
        return had_link

    def is_linked(self, identity: bytes) -> bool:
        """Return True if the peer `identity` has a group link that has delivered its status."""
        return any(peer.presence is not None for peer in self._group_links(identity))

    def _group_links(self, identity: bytes) -> list[Peer]:
        return [peer for peer in self if peer.link.peer == identity and not peer.is_member]

    async def _read(self, peer: Peer, session: Session | None) -> None:
        turns = self._strangers_turns if peer.is_stranger else self._known_turns
        while True:
            for frame in await peer.link.receive():
                if frame[0] == ServiceFrame.RESULT:
                    # The peer may know this node, and not be known.
                    is_valid = session is None or session.receive(frame)
                else:
                    receive = partial(self._receive, peer, frame)
                    is_valid = frame[0] == ServiceFrame.PRESENCE and await turns.run(receive)
                if not is_valid:
                    log.info(
                        "group link closed remote=%s via=%s reason=%s",
                        *split_remote(peer.link.remote),
                        "unexpected frame",
                    )
                    return
                await trio.sleep(max(1 / FRAMES_PER_SECOND, len(frame) / BYTES_PER_SECOND))

    def _receive(self, peer: Peer, frame: bytes) -> bool:
        """Store a peer's status message, unless a newer one is stored. Return False if invalid."""
        own = peer.outgoing.value
        is_asking = own is not None and bool(own.requests) and not own.hosted
        may_list_members = is_asking and not peer.is_member
        if len(frame) > PRESENCE_BYTES_MAX and not may_list_members:
            return False
        try:
            presence = parse_presence(frame, peer.link.peer)
        except DecodeError as error:
            log.info(
                "presence refused remote=%s via=%s reason=%s",
                *split_remote(peer.link.remote),
                error,
            )
            return False
        if peer.presence is None or presence.serial > peer.presence.serial:
            peer.presence = presence
            self._on_change()
        return True

    def _remove(self, peer: Peer) -> None:
        del self._peers[peer.link]
        self._closed.set(self._closed.value + 1)
        self._on_change()


async def _send(link: Link, lock: trio.Lock, frame: bytes) -> None:
    async with lock:
        with suppress(LinkClosed):  # Reading fails too, which ends the link.
            await link.send([frame])
