"""Host side of the lobby, where players gather and sign a table descriptor (PROTOCOL 15).

The host can refuse players or stall, but it cannot create a fork. A table starts only when every
member has signed the same descriptor, and each joiner verifies all the signatures itself. Both
sides save the table before they continue.
"""

import contextlib
import hmac
import logging
import os
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

import trio

from consensus.crypto.signing import parse_envelope
from consensus.encoding import DecodeError, decode_as
from node.admission.lobby_messages import (
    HANDOVER_TIMEOUT_SECONDS,
    JOIN_TIMEOUT_SECONDS,
    LOBBY_FRAME_BYTES_MAX,
    REASON_CHARS_MAX,
    REQUEST_LINGER_SECONDS,
    AwaitingApproval,
    LobbyFrameType,
    LobbyRefusal,
    LobbyView,
    RoomMessage,
    Saved,
    TableMessage,
    lobby_frame,
)
from node.errors import OperatorError
from node.network.broker_links import relay_outage
from node.network.invite import Invite, format_invite
from node.network.mdns import advertise_table
from node.network.mesh import LocalLinkFactory
from node.replica.genesis import (
    MEMBERS_MAX,
    NONCE_BYTES,
    RULES_VERSION,
    SECRET_BYTES,
    Descriptor,
    MemberKeys,
    build_descriptor,
    lobby_id_of,
    validate_descriptor,
    validate_members,
)
from node.replica.names import name_key, validate_name
from node.storage.internet import InternetSettings
from node.storage.keystore import VERSION, Keys, credentials_of
from node.storage.table_file import (
    Table,
    is_accepted_by,
    member_of,
    sign_accept,
    validate_addresses,
    verify_join,
)
from node.views.versions import OTHER_RULES_REFUSAL, Version, versions_text
from transport.base import Address, Counters, LinkClosed
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import LinkListener
from transport.link import NO_CHAIN, Link

log = logging.getLogger(__name__)

SIGN_TIMEOUT_SECONDS = 30
"""A joiner that has not signed the descriptor within this time loses its seat.

The remaining joiners later receive a new descriptor.
"""
RELAY_CHECK_SECONDS = 5
"""Interval between checks that a relay is connected. A slow connection takes a few seconds."""

AWAITING_APPROVAL_MAX = 8
"""Maximum number of nearby players that may wait for the host's approval at once."""
DECLINES_PER_ADDRESS = 3
"""After this many declined requests, an IP address needs the invite. Keys and names cost nothing,
so a stranger could otherwise refill the list as fast as the host clears it.
"""


@dataclass(slots=True)
class _Joiner:
    """A seated player. `accept` is its signature of the current descriptor, once received."""

    member: MemberKeys
    addresses: tuple[str, ...]
    link: Link | None
    votes: bool
    accept: bytes = b""
    saved: bool = False


async def host(  # noqa: PLR0917  (the keys and five table settings)
    keys: Keys,
    nickname: str,
    name: str,
    params: bytes,
    seats: int,
    listen: Address,
    *,
    on_change: Callable[[LobbyView], None],
    save: Callable[[Table], None],
    public_hosts: Sequence[str] = (),
    group: bytes | None = None,
    stacks: Mapping[bytes, int] | None = None,
    votes: bool = True,
    on_open: "Callable[[OpenLobby], None]" = lambda _lobby: None,
    advertises: bool = False,
    bluetooth: LocalLinkFactory | None = None,
    internet: InternetSettings | None = None,
) -> Table:
    """Host a lobby until it is full or started, and return the table that everyone signed.

    Args:
        keys: The host's private keys.
        nickname: The host's name at the table.
        name: The table's name.
        params: The encoded game parameters.
        seats: The most players including the host, from 1 to 16.
        listen: The address of the lobby and, later, of the table. Port 0 selects a free port.
        on_change: Called first with the invite, then whenever a player joins or leaves.
        save: Stores the finished table durably.
        public_hosts: The hosts to put in the invite when listening on all interfaces.
        group: The id of the group whose next game this is, or None for a new group.
        stacks: The last closing stacks by identity key, if the table keeps stacks.
        votes: Whether the host wants to be a validator. It is one anyway if nobody else is.
        on_open: Receives the lobby before the first `on_change`, to start it and to decide its
            requests.
        advertises: Whether nearby players can find the lobby, and request a seat without an invite.
        bluetooth: Lets players connect over Bluetooth, without a network address.
        internet: Lets players who have the invite connect through a broker.

    Raises:
        OperatorError: A name or count is invalid, listening fails, or the table cannot be saved.
    """
    own_keys = member_of(keys, nickname)
    if problem := validate_name("table name", name):
        raise OperatorError(problem)
    if not 1 <= seats <= MEMBERS_MAX:
        raise OperatorError(f"a table needs 1 to {MEMBERS_MAX} seats, not {seats}")
    lobby = OpenLobby(
        keys, own_keys, name, params, seats, on_change, group, stacks, votes, internet
    )
    on_open(lobby)
    is_hidden = internet is not None and internet.relay_only
    is_advertised = advertises and not is_hidden
    listener = LinkListener(
        credentials_of(keys), lobby.lobby_id, lambda _: True, Counters(), lobby.serve_joiner
    )
    outcome: Table | OperatorError | None = None
    async with trio.open_nursery() as nursery:
        try:
            bound = [listen] if is_hidden else await nursery.start(listener.serve, listen)
            if internet is not None:
                nursery.start_soon(lobby.accept_brokered, internet, listener)
            if bluetooth is not None:
                local_links = bluetooth(lobby.lobby_id, NO_CHAIN)
                if is_advertised:
                    local_links.advertise(bound[0], lobby.nearby_invite, name, nickname)
                nursery.start_soon(local_links.receive, listener)
            if is_advertised:
                nursery.start_soon(advertise_table, bound[0], lobby.nearby_invite, name, nickname)
            hosts = public_hosts or (bound[0].host,)
            table = await lobby.run([Address(name, bound[0].port) for name in hosts])
            save(table)
            await lobby.hand_over(table)
            outcome = table
        except OSError as error:
            outcome = OperatorError(f"cannot listen on {listen}: {error.strerror}")
        # Caught here because the nursery would wrap it in an exception group.
        except OperatorError as error:
            outcome = error
        nursery.cancel_scope.cancel()
    if isinstance(outcome, Table):
        return outcome
    assert outcome is not None, "cancellation propagates before this point"
    raise outcome


@dataclass
class OpenLobby:
    """The host's state of one lobby.

    Each joiner receives updates from a separate task, so a slow joiner does not delay the others.
    """

    keys: Keys
    own_keys: MemberKeys
    name: str
    params: bytes
    seats: int
    on_change: Callable[[LobbyView], None]
    group: bytes | None = None
    stacks: Mapping[bytes, int] | None = None
    votes: bool = True
    internet: InternetSettings | None = None
    is_starting: bool = False
    nonce: bytes = field(default_factory=lambda: os.urandom(NONCE_BYTES))
    secret: bytes = field(default_factory=lambda: os.urandom(SECRET_BYTES))
    nearby_secret: bytes = field(default_factory=lambda: os.urandom(SECRET_BYTES))
    """Secret of the open invite advertised to nearby players. It only allows requesting a seat."""
    awaiting_approval: dict[Link, str] = field(default_factory=dict)
    """The link and validated nickname of each nearby player that is waiting for approval."""
    approved: set[bytes] = field(default_factory=set)
    declined: set[Link] = field(default_factory=set)
    """The links in `awaiting_approval` whose refusal is about to be sent."""
    declines: Counter[str] = field(default_factory=Counter)
    """The number of declined requests by IP address. Only the host's decisions add to it."""
    guests: tuple[str, ...] = ()
    joiners: dict[bytes, _Joiner] = field(default_factory=dict)
    other_versions: dict[str, Version] = field(default_factory=dict)
    """The versions of invited players that differ from the host's, for at most one per seat."""
    descriptor: Descriptor | None = None
    table: Table | None = None
    changed: trio.Event = field(default_factory=trio.Event)
    invite: str = ""
    relay_warning: str = ""

    def __post_init__(self) -> None:
        """Derive the lobby ID, which commits to the settings that the host may not change."""
        self.preview = self._describe([self.own_keys], 1)
        self.lobby_id = lobby_id_of(self.own_keys.identity, self.preview)

    def _describe(self, members: Sequence[MemberKeys], validator_count: int) -> Descriptor:
        return build_descriptor(
            self.name, self.nonce, members, self.params, validator_count,
            group=self.group, stacks=self.stacks, keeps_stacks=self.stacks is not None,
            people=(*(joiner.member.nickname for joiner in self.joiners.values()), *self.guests),
        )  # fmt: skip

    async def accept_brokered(self, internet: InternetSettings, listener: LinkListener) -> None:
        """Accept joiners through the brokers, and warn while none works, until cancelled."""
        rendezvous = Rendezvous(
            internet.brokers, internet.secret, credentials_of(self.keys),
            is_member=self.joiners.__contains__,
        )  # fmt: skip
        async with trio.open_nursery() as nursery:
            nursery.start_soon(rendezvous.run, listener.accept_brokered)
            while True:
                await trio.sleep(RELAY_CHECK_SECONDS)
                if bool(warning := relay_outage(rendezvous)) != bool(self.relay_warning):
                    self.relay_warning = warning
                    self._publish_view()

    def start(self) -> None:
        """Start with the seated players, unless one of them leaves before all have signed."""
        self.is_starting = True
        self._notify()

    def set_guests(self, names: tuple[str, ...]) -> None:
        """Reserve the names of up to `LOBBY_GUESTS_MAX` guests. The next update lists them."""
        self.guests = names

    def update(self) -> None:
        """Send the state of the lobby to the host and the joiners."""
        self._publish_view()
        self._notify()

    async def run(self, host_addresses: Sequence[Address]) -> Table:
        """Wait until the lobby is full or started, and all who are in it have signed."""
        addresses = tuple(map(str, host_addresses))
        invite = Invite(1, self.lobby_id, self.own_keys.identity, self.secret, addresses, 0)
        self.invite = format_invite(invite.with_internet(self.internet))
        self.joiners[self.own_keys.identity] = _Joiner(
            self.own_keys, addresses, None, self.votes, saved=True
        )
        self._room_changed()
        while self.table is None:
            if len(self.joiners) < self.seats and not self.is_starting:
                await self.changed.wait()
            else:
                await self._collect_signatures()
        return self.table

    async def _collect_signatures(self) -> None:
        """Offer a descriptor until everyone has signed, the player list changes, or 30 s pass."""
        offered = dict(self.joiners)
        # The host is the first joiner, so it becomes the validator if nobody wants a vote.
        voters_first = sorted(offered.values(), key=lambda joiner: not joiner.votes)
        validator_count = sum(joiner.votes for joiner in voters_first) or 1
        descriptor = self._describe([joiner.member for joiner in voters_first], validator_count)
        if problem := validate_descriptor(descriptor):
            raise OperatorError(f"cannot start the table: {problem}")
        self.descriptor = descriptor
        for joiner in offered.values():
            joiner.accept = b""
        self.joiners[self.own_keys.identity].accept = sign_accept(self.keys, descriptor)
        self._notify()
        with trio.move_on_after(SIGN_TIMEOUT_SECONDS) as timeout:
            while self._is_room_unchanged(offered) and not all(g.accept for g in offered.values()):
                await self.changed.wait()
        if self._is_room_unchanged(offered) and not timeout.cancelled_caught:
            ordered = [offered[member.identity] for member in descriptor.members]
            self.table = Table(
                descriptor,
                tuple(joiner.accept for joiner in ordered),
                tuple(joiner.addresses for joiner in ordered),
            )
            self._notify()
            return
        if timeout.cancelled_caught:
            await self._unseat([key for key, joiner in offered.items() if not joiner.accept])

    def _is_room_unchanged(self, offered: dict[bytes, _Joiner]) -> bool:
        """Return True if no player has joined, left or changed since the descriptor was offered."""
        return self.joiners.keys() == offered.keys() and all(
            self.joiners[key] is joiner for key, joiner in offered.items()
        )

    async def _unseat(self, identities: Sequence[bytes]) -> None:
        removed = [
            self.joiners.pop(identity) for identity in identities if identity in self.joiners
        ]
        self.is_starting = False  # The host may not want to play without them.
        self._room_changed()
        for joiner in removed:
            if joiner.link:
                await joiner.link.aclose()

    async def hand_over(self, table: Table) -> None:
        """Wait up to 10 s for every joiner to confirm that it has saved the table."""
        with trio.move_on_after(HANDOVER_TIMEOUT_SECONDS):
            while not all(joiner.saved for joiner in self.joiners.values()):
                await self.changed.wait()
        for joiner in self.joiners.values():
            if not joiner.saved:
                log.warning(
                    "joiner did not confirm saving the table nickname=%s", joiner.member.nickname
                )

    async def serve_joiner(self, link: Link) -> None:
        """Serve a joiner's link, then free its seat unless the table has started."""
        first_frame = b""
        with trio.move_on_after(JOIN_TIMEOUT_SECONDS):
            first_frame = (await link.receive())[0]
        if not first_frame:
            return
        if (
            name := self._nickname_needing_approval(link, first_frame)
        ) and not await self._wait_for_approval(link, name):
            return
        if refusal := self._seat(link, first_frame):
            await self._refuse(link, refusal)
            return
        joiner = self.joiners.get(link.peer)
        if joiner is None or joiner.link is not link:
            return
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.keep_alive)
            nursery.start_soon(self._send_updates, joiner, link)
            try:
                while True:
                    for frame in await link.receive():
                        self._handle_message(joiner, frame)
            except (LinkClosed, DecodeError) as error:
                log.info("joiner disconnected nickname=%s reason=%s", joiner.member.nickname, error)
            nursery.cancel_scope.cancel()
        # Do not free the seat if a newer connection has taken it over or the table has started.
        if self.table is None and joiner.link is link and self.joiners.get(link.peer) is joiner:
            await self._unseat([link.peer])

    # Nearby players, who have no personal invite and need the host's approval.

    def nearby_invite(self, address: str) -> Invite:
        """Return the open invite with which any nearby player may request a seat."""
        return Invite(1, self.lobby_id, self.own_keys.identity, self.nearby_secret, (address,), 0)

    def requests(self) -> dict[bytes, str]:
        """Return the nickname of each nearby player that the host has to decide, by identity."""
        return {
            link.peer: name
            for link, name in self.awaiting_approval.items()
            if link not in self.declined and link.peer not in self.approved
        }

    def decide(self, identity: bytes, *, approve: bool) -> None:
        """Approve or decline the request of the nearby player with this identity key."""
        links = [link for link in self.awaiting_approval if link.peer == identity]
        if approve:
            self.approved.update(link.peer for link in links)
        else:
            self.declines.update({_ip_address(link) for link in links})
            self.declined.update(links, filter(self._is_blocked, self.awaiting_approval))
        self._publish_view()
        self._notify()

    def _is_blocked(self, link: Link) -> bool:
        return self.declines[_ip_address(link)] >= DECLINES_PER_ADDRESS

    def _nickname_needing_approval(self, link: Link, frame: bytes) -> str:
        """Return the nickname in a join request that needs the host's approval, otherwise ""."""
        if link.peer in self.approved or self.table is not None:
            return ""
        with contextlib.suppress(DecodeError):
            join = verify_join(self.lobby_id, frame[1:])
            if hmac.compare_digest(join.secret, self.nearby_secret):
                return join.member.nickname
        return ""

    def _validate_approval_request(self, identity: bytes, name: str) -> str | None:
        """Return an error message if a nearby player cannot be queued for approval, else None.

        Nicknames in the queue must be unique, so that one approval admits exactly one player.
        """
        if problem := validate_name("nickname", name):
            return problem
        for link, other in self.awaiting_approval.items():
            if link.peer != identity and name_key(other) == name_key(name):
                return (
                    f"another player named {other} is already waiting to join; choose a "
                    "different name"
                )
        if len(self.awaiting_approval) >= AWAITING_APPROVAL_MAX:
            return f"{AWAITING_APPROVAL_MAX} others are already waiting to join; try again soon"
        return None

    async def _wait_for_approval(self, link: Link, name: str) -> bool:
        """Wait until the host approves a nearby player or the player leaves. True if approved."""
        declined = f"{self.own_keys.nickname} declined your request; ask for the table's link"
        problem = self._validate_approval_request(link.peer, name)
        if problem := declined if self._is_blocked(link) else problem:
            await self._refuse(link, problem)
            return False
        self.awaiting_approval[link] = name
        try:
            self._publish_view()
            await link.send([lobby_frame(LobbyFrameType.WAITING, AwaitingApproval(0, 1))])
            async with trio.open_nursery() as nursery:
                nursery.start_soon(link.keep_alive)
                nursery.start_soon(_cancel_on_link_activity, link, nursery.cancel_scope)
                while link.peer not in self.approved and link not in self.declined:
                    await self.changed.wait()
                nursery.cancel_scope.cancel()
            if link in self.declined:
                await self._refuse(link, declined)
                return False
            if link.peer not in self.approved:
                await trio.sleep(REQUEST_LINGER_SECONDS)
        finally:
            self.declined.discard(link)
            del self.awaiting_approval[link]
            self._publish_view()
        return link.peer in self.approved

    async def _refuse(self, link: Link, refusal: str) -> None:
        log.info("join refused peer=%s reason=%s", link.remote, refusal)
        reason = refusal[:REASON_CHARS_MAX]
        await link.send([lobby_frame(LobbyFrameType.REFUSED, LobbyRefusal(reason))])

    async def _send_updates(self, joiner: _Joiner, link: Link) -> None:
        """Send a joiner each update of the player list, the descriptor and the finished table."""
        room: bytes | None = None
        descriptor: Descriptor | None = None
        has_sent_table = False
        while joiner.link is link:
            frames = []
            if room != (current_room := self._room_frame()):
                frames.append(room := current_room)
            if self.descriptor is not None and descriptor is not self.descriptor:
                descriptor = self.descriptor
                frames.append(lobby_frame(LobbyFrameType.DESCRIPTOR, descriptor))
            if self.table is not None and not has_sent_table:
                has_sent_table = True
                table = self.table
                message = TableMessage(table.chain_id, table.accepts, table.addresses)
                frames.append(lobby_frame(LobbyFrameType.TABLE, message))
            if frames:
                # The reader task also detects the closed link.
                with contextlib.suppress(LinkClosed):
                    await link.send(frames)
            else:
                await self.changed.wait()
        await link.aclose()  # A newer connection of this joiner has replaced this one.

    def _room_frame(self) -> bytes:
        names = tuple(joiner.member.nickname for joiner in self.joiners.values())
        room = RoomMessage(self.seats, names, self.guests, (self.preview,))
        return lobby_frame(LobbyFrameType.ROOM, room)

    def _seat(self, link: Link, frame: bytes) -> str:
        """Validate a join request and seat its sender. Return the reason for refusing it, or ""."""
        if frame[0] != LobbyFrameType.JOIN or len(frame) > LOBBY_FRAME_BYTES_MAX:
            return "the first message is not a join request"
        try:
            join = verify_join(self.lobby_id, frame[1:])
        except DecodeError as error:
            return f"the join request is malformed: {error}"
        if link.peer not in self.approved and not hmac.compare_digest(join.secret, self.secret):
            return "the invite's secret is wrong"
        if join.member.identity != link.peer:
            return "the join request does not match the identity of this connection"
        self._report_version(join.member.nickname, link.peer_version)
        if link.peer_version[0] != RULES_VERSION:
            return OTHER_RULES_REFUSAL
        existing = self.joiners.get(link.peer)
        if self.table is not None:
            if existing is None or existing.member != join.member:
                return "the table has already started"
            # The joiner reconnected after signing. The table retains its original addresses.
            existing.link, existing.saved = link, False
            self._notify()
            return ""
        others = [joiner.member for key, joiner in self.joiners.items() if key != link.peer]
        if len(others) >= self.seats:
            return f"the table is full: {self.seats} of {self.seats} seats are taken"
        if problem := validate_members([*others, join.member]):
            return problem
        if name_key(join.member.nickname) in map(name_key, self.guests):
            return f"another player is named {join.member.nickname}; choose a different name"
        if problem := validate_addresses(join.addresses):
            return problem
        if existing and (existing.member, existing.votes) == (join.member, join.votes):
            # The newest connection of an identity replaces the old one. Its signature stays valid.
            existing.link, existing.addresses = link, join.addresses
            self._notify()
        else:
            if existing:
                existing.link = None
            self.joiners[link.peer] = _Joiner(join.member, join.addresses, link, bool(join.votes))
            self._room_changed()
        return ""

    def _report_version(self, name: str, version: Version) -> None:
        """Tell the host if a player who has the invite or an approval uses another version."""
        is_new = name not in self.other_versions and len(self.other_versions) < self.seats
        if version == VERSION:
            self.other_versions.pop(name, None)  # The player may have updated.
        elif is_new and not validate_name("nickname", name):
            self.other_versions[name] = version
            self._publish_view()

    def _handle_message(self, joiner: _Joiner, frame: bytes) -> None:
        """Handle one message from a seated joiner. Raises `DecodeError` if it is invalid."""
        if len(frame) > LOBBY_FRAME_BYTES_MAX:
            raise DecodeError(f"message of {len(frame)} bytes is too large")
        body = frame[1:]
        if frame[0] == LobbyFrameType.SAVED:
            saved = decode_as(body, Saved)
            if self.table is not None and saved.chain_id == self.table.chain_id:
                joiner.saved = True
                self._notify()
        elif frame[0] == LobbyFrameType.ACCEPT:
            parse_envelope(body)
            # Ignore a signature for a descriptor that has been withdrawn in the meantime.
            if (
                self.descriptor is not None
                and not joiner.accept
                and is_accepted_by(joiner.member, self.descriptor, body)
            ):
                joiner.accept = body
                self._notify()
        else:
            raise DecodeError(f"unexpected frame type {frame[0]} from a joiner")

    def _room_changed(self) -> None:
        # The descriptor lists the old players, so it must not be sent or signed any more.
        self.descriptor = None
        self._publish_view()
        self._notify()

    def _publish_view(self) -> None:
        names = tuple(joiner.member.nickname for joiner in self.joiners.values())
        waiting = tuple(self.awaiting_approval.values())
        notice = versions_text(self.other_versions | {self.own_keys.nickname: VERSION})
        view = LobbyView(
            self.invite, self.seats, names, waiting, notice, self.guests, self.preview,
            self.internet, self.relay_warning,
        )  # fmt: skip
        self.on_change(view)

    def _notify(self) -> None:
        self.changed.set()
        self.changed = trio.Event()


def _ip_address(link: Link) -> str:
    return link.remote.rpartition(":")[0]


async def _cancel_on_link_activity(link: Link, scope: trio.CancelScope) -> None:
    """Cancel `scope` when the link closes or the waiting player sends an unexpected message."""
    with contextlib.suppress(LinkClosed):
        await link.receive()
    scope.cancel()
