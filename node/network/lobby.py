"""Before the game: the host seats people, everybody signs the same terms (PROTOCOL 15).

The host can refuse or stall, never fork: a table starts with the consent of every member to one
descriptor, and each joiner checks all of them itself. Both sides save the table before they go on.
"""

import contextlib
import hmac
import logging
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

import trio

from consensus.crypto.signing import parse_envelope
from consensus.encoding import DecodeError, decode_as
from node.errors import OperatorError
from node.network.invite import Invite, format_invite
from node.network.lobby_messages import (
    ASKED_SECONDS,
    HANDOVER_SECONDS,
    JOIN_SECONDS,
    LOBBY_FRAME_BYTES_MAX,
    REASON_CHARS_MAX,
    AwaitingApproval,
    LobbyFrameType,
    LobbyRefusal,
    LobbyView,
    RoomMessage,
    Saved,
    TableMessage,
    lobby_frame,
)
from node.network.mdns import advertise_table
from node.network.mesh import ByBluetooth
from node.replica.genesis import (
    MEMBERS_MAX,
    NONCE_BYTES,
    SECRET_BYTES,
    Descriptor,
    MemberKeys,
    build_descriptor,
    lobby_id_of,
    validate_members,
)
from node.replica.names import name_key, typed_name, validate_name
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import (
    Table,
    is_accepted_by,
    member_of,
    open_join,
    sign_accept,
    validate_addresses,
)
from transport.base import Address, Counters, LinkClosed
from transport.endpoint import LinkListener
from transport.link import Link

log = logging.getLogger(__name__)

SIGN_SECONDS = 30
"""Who has not signed the terms by then loses the seat; the others get new terms."""

ASKING_MAX = 8
"""People near by who wait for the host to let them in."""


@dataclass(slots=True)
class _Guest:
    member: MemberKeys
    addresses: tuple[str, ...]
    link: Link | None
    accept: bytes = b""
    saved: bool = False


async def host(  # noqa: PLR0917  (the five terms of a table and its keys)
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
    voters: int | None = None,
    next_let_in: Callable[[], Awaitable[str]] | None = None,
    bluetooth: ByBluetooth | None = None,
) -> Table:
    """Seat `seats` people (1..16, the host among them) and return the table they agreed to.

    `listen` is also where the table will be reached; port 0 takes a free one.
    The first `voters` of them vote, in order of arrival, the host first; None means all.
    `public_hosts` are the hosts to invite to when it listens on all interfaces. `on_change` is called
    first with the invite, then whenever somebody comes or goes. With `next_let_in` people on the same
    network find the table and may ask for a seat without the invite; it waits for the next name that
    the host lets in. By `bluetooth` others need no address.

    Raises:
        OperatorError: A name breaks a rule, the address cannot be listened on, or the table cannot
            be saved.
    """
    own = member_of(keys, nickname)
    if problem := validate_name("table name", name):
        raise OperatorError(problem)
    if not 1 <= seats <= MEMBERS_MAX:
        raise OperatorError(f"a table of {seats} seats; allowed are 1 to {MEMBERS_MAX}")
    if voters is not None and not 1 <= voters <= seats:
        raise OperatorError(
            f"{voters} voters at a table of {seats} seats; allowed are 1 to {seats}"
        )
    lobby = _Host(keys, own, name, params, seats, on_change, voters)
    door = LinkListener(
        credentials_of(keys), lobby.lobby_id, lambda _: True, Counters(), lobby.serve_guest
    )
    outcome: Table | OperatorError | None = None
    async with trio.open_nursery() as nursery:
        try:
            bound = await nursery.start(door.serve, listen)
            if bluetooth is not None:
                neighbours = bluetooth(lobby.lobby_id)
                if next_let_in is not None:
                    neighbours.tell(bound[0], lobby.invite_near, name, nickname)
                nursery.start_soon(neighbours.receive, door)
            if next_let_in is not None:
                nursery.start_soon(advertise_table, bound[0], lobby.invite_near, name, nickname)
                nursery.start_soon(lobby.let_in, next_let_in)
            hosts = public_hosts or (bound[0].host,)
            table = await lobby.run([Address(name, bound[0].port) for name in hosts])
            save(table)
            await lobby.hand_over(table)
            outcome = table
        except OSError as error:
            outcome = OperatorError(f"cannot listen on {listen}: {error.strerror}")
        except OperatorError as error:  # a nursery would hand it on in a group
            outcome = error
        nursery.cancel_scope.cancel()
    if isinstance(outcome, Table):
        return outcome
    assert outcome is not None, "a cancelled lobby does not come here"
    raise outcome


@dataclass
class _Host:
    """The room of one lobby. Guests are told of changes by their own tasks: none waits for another."""

    keys: Keys
    own: MemberKeys
    name: str
    params: bytes
    seats: int
    on_change: Callable[[LobbyView], None]
    voters: int | None = None
    nonce: bytes = field(default_factory=lambda: os.urandom(NONCE_BYTES))
    secret: bytes = field(default_factory=lambda: os.urandom(SECRET_BYTES))
    near_secret: bytes = field(default_factory=lambda: os.urandom(SECRET_BYTES))
    """Of the invite that everybody near by is told: who has it may ask."""
    asking: dict[Link, str] = field(default_factory=dict)
    """Who waits to be let in, and the name they gave: one that may be shown."""
    let_in_here: set[bytes] = field(default_factory=set)
    guests: dict[bytes, _Guest] = field(default_factory=dict)
    descriptor: Descriptor | None = None
    table: Table | None = None
    changed: trio.Event = field(default_factory=trio.Event)
    invite: str = ""

    def __post_init__(self) -> None:
        """Name the lobby; the name binds all that the host may not change later."""
        self.lobby_id = lobby_id_of(
            self.own.identity, self.name, self.nonce, self.seats, self.params, self.voters
        )

    async def run(self, reach: Sequence[Address]) -> Table:
        """Wait for people and for their signatures, as often as it takes."""
        addresses = tuple(map(str, reach))
        self.invite = format_invite(
            Invite(1, self.lobby_id, self.own.identity, self.secret, addresses, 0)
        )
        self.guests[self.own.identity] = _Guest(self.own, addresses, None, saved=True)
        self._room_changed()
        while self.table is None:
            if len(self.guests) < self.seats:
                await self.changed.wait()
            else:
                await self._sign()
        return self.table

    async def _sign(self) -> None:
        """Offer terms to a full room until all have signed, the room changes, or 30 s are over."""
        offered = dict(self.guests)
        members = [guest.member for guest in offered.values()]
        descriptor = self.descriptor = build_descriptor(
            self.name, self.nonce, members, self.params, self.voters
        )
        for guest in offered.values():
            guest.accept = b""
        self.guests[self.own.identity].accept = sign_accept(self.keys, descriptor)
        self._notify()
        with trio.move_on_after(SIGN_SECONDS) as patience:
            while self._still_sits(offered) and not all(g.accept for g in offered.values()):
                await self.changed.wait()
        if self._still_sits(offered) and not patience.cancelled_caught:
            ordered = [offered[member.identity] for member in descriptor.members]
            self.table = Table(
                descriptor,
                tuple(guest.accept for guest in ordered),
                tuple(guest.addresses for guest in ordered),
            )
            self._notify()
            return
        if patience.cancelled_caught:
            await self._unseat([key for key, guest in offered.items() if not guest.accept])

    def _still_sits(self, offered: dict[bytes, _Guest]) -> bool:
        """Say whether nobody has come, gone or changed since terms were offered."""
        return self.guests.keys() == offered.keys() and all(
            self.guests[key] is guest for key, guest in offered.items()
        )

    async def _unseat(self, identities: Sequence[bytes]) -> None:
        gone = [self.guests.pop(identity) for identity in identities if identity in self.guests]
        self._room_changed()
        for guest in gone:
            if guest.link:
                await guest.link.aclose()

    async def hand_over(self, table: Table) -> None:
        """Serve the table until everybody has saved it, for at most 10 s."""
        with trio.move_on_after(HANDOVER_SECONDS):
            while not all(guest.saved for guest in self.guests.values()):
                await self.changed.wait()
        for guest in self.guests.values():
            if not guest.saved:
                log.warning("table not saved by nickname=%s", guest.member.nickname)

    async def serve_guest(self, link: Link) -> None:
        """Run one guest's link to its end; its seat is free again unless the table stands."""
        first = b""
        with trio.move_on_after(JOIN_SECONDS):
            first = (await link.receive())[0]
        if not first:
            return
        if (name := self._name_to_ask_with(link, first)) and not await self._is_let_in(link, name):
            return
        if refusal := self._seat(link, first):
            await self._refuse(link, refusal)
            return
        guest = self.guests.get(link.peer)
        if guest is None or guest.link is not link:
            return
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.keep_alive)
            nursery.start_soon(self._tell, guest, link)
            try:
                while True:
                    for frame in await link.receive():
                        self._hear(guest, frame)
            except (LinkClosed, DecodeError) as error:
                log.info("guest gone nickname=%s reason=%s", guest.member.nickname, error)
            nursery.cancel_scope.cancel()
        # A newer connection may have taken the seat over, and a table keeps its members.
        if self.table is None and guest.link is link and self.guests.get(link.peer) is guest:
            await self._unseat([link.peer])

    # People near by, who have no invite of the host's own.

    def invite_near(self, address: str) -> Invite:
        """Return what everybody near by may ask for a seat with."""
        return Invite(1, self.lobby_id, self.own.identity, self.near_secret, (address,), 0)

    async def let_in(self, next_name: Callable[[], Awaitable[str]]) -> None:
        """Let in whom the host names, as long as the room is open."""
        while True:
            key = name_key(typed_name(await next_name()))
            self.let_in_here.update(
                link.peer for link, name in self.asking.items() if name_key(name) == key
            )
            self._notify()

    def _name_to_ask_with(self, link: Link, frame: bytes) -> str:
        """Return the name of somebody near by whom the host has to let in first, else nothing."""
        if link.peer in self.let_in_here or self.table is not None:
            return ""
        with contextlib.suppress(DecodeError):
            join = open_join(self.lobby_id, frame[1:])
            if hmac.compare_digest(join.secret, self.near_secret):
                return join.member.nickname
        return ""

    def _problem_of_asking(self, who: bytes, name: str) -> str | None:
        """Return why the host is not asked about somebody, or None: one yes is for one person."""
        if problem := validate_name("nickname", name):
            return problem
        for link, other in self.asking.items():
            if link.peer != who and name_key(other) == name_key(name):
                return f"somebody else called {other} asks already: take another name"
        if len(self.asking) >= ASKING_MAX:
            return f"{ASKING_MAX} others ask already: wait a moment"
        return None

    async def _is_let_in(self, link: Link, name: str) -> bool:
        """Wait until the host lets somebody in, or they go."""
        if problem := self._problem_of_asking(link.peer, name):
            await self._refuse(link, problem)
            return False
        self.asking[link] = name
        try:
            self._show()
            await link.send([lobby_frame(LobbyFrameType.WAITING, AwaitingApproval(0, 1))])
            async with trio.open_nursery() as nursery:
                nursery.start_soon(link.keep_alive)
                nursery.start_soon(_end_with, link, nursery.cancel_scope)
                while link.peer not in self.let_in_here:
                    await self.changed.wait()
                nursery.cancel_scope.cancel()
            if link.peer not in self.let_in_here:
                await trio.sleep(ASKED_SECONDS)
        finally:
            del self.asking[link]
            self._show()
        return link.peer in self.let_in_here

    async def _refuse(self, link: Link, refusal: str) -> None:
        log.info("join refused peer=%s reason=%s", link.remote, refusal)
        reason = refusal[:REASON_CHARS_MAX]
        await link.send([lobby_frame(LobbyFrameType.REFUSED, LobbyRefusal(reason))])

    async def _tell(self, guest: _Guest, link: Link) -> None:
        """Send a guest what it has not seen of the room, the terms and the table."""
        room: bytes | None = None
        terms: Descriptor | None = None
        told_table = False
        while guest.link is link:
            frames = []
            if room != (news := self._room_frame()):
                frames.append(room := news)
            if self.descriptor is not None and terms is not self.descriptor:
                terms = self.descriptor
                frames.append(lobby_frame(LobbyFrameType.DESCRIPTOR, terms))
            if self.table is not None and not told_table:
                told_table = True
                table = self.table
                message = TableMessage(table.chain_id, table.accepts, table.addresses)
                frames.append(lobby_frame(LobbyFrameType.TABLE, message))
            if frames:
                with contextlib.suppress(LinkClosed):  # the reader finds out too
                    await link.send(frames)
            else:
                await self.changed.wait()
        await link.aclose()  # a newer connection of this guest has taken over

    def _room_frame(self) -> bytes:
        names = tuple(guest.member.nickname for guest in self.guests.values())
        return lobby_frame(LobbyFrameType.ROOM, RoomMessage(self.seats, names))

    def _seat(self, link: Link, frame: bytes) -> str:
        """Seat a joiner, or return the sentence that it reads."""
        if frame[0] != LobbyFrameType.JOIN or len(frame) > LOBBY_FRAME_BYTES_MAX:
            return "the first message is not a request to join"
        try:
            join = open_join(self.lobby_id, frame[1:])
        except DecodeError as error:
            return f"the request to join cannot be read: {error}"
        if link.peer not in self.let_in_here and not hmac.compare_digest(join.secret, self.secret):
            return "the secret of the invite is wrong"
        if join.member.identity != link.peer:
            return "the request to join is not from the identity of this connection"
        known = self.guests.get(link.peer)
        if self.table is not None:
            if known is None or known.member != join.member:
                return "the table has started"
            # Its link broke after it had signed; the table has the addresses that it gave first.
            known.link, known.saved = link, False
            self._notify()
            return ""
        others = [guest.member for key, guest in self.guests.items() if key != link.peer]
        if len(others) >= self.seats:
            return f"the table is full: {self.seats} of {self.seats} seats are taken"
        if problem := validate_members([*others, join.member]):
            return problem
        if problem := validate_addresses(join.addresses):
            return problem
        if known and known.member == join.member:
            # The newest connection of an identity is the living one. It keeps what it has signed.
            known.link, known.addresses = link, join.addresses
            self._notify()
        else:
            if known:
                known.link = None
            self.guests[link.peer] = _Guest(join.member, join.addresses, link)
            self._room_changed()
        return ""

    def _hear(self, guest: _Guest, frame: bytes) -> None:
        """Take one message of a seated guest; raises `DecodeError` for what is none."""
        if len(frame) > LOBBY_FRAME_BYTES_MAX:
            raise DecodeError(f"a message of {len(frame)} bytes")
        body = frame[1:]
        if frame[0] == LobbyFrameType.SAVED:
            saved = decode_as(body, Saved)
            if self.table is not None and saved.chain_id == self.table.chain_id:
                guest.saved = True
                self._notify()
        elif frame[0] == LobbyFrameType.ACCEPT:
            parse_envelope(body)
            # It may be for terms that were withdrawn meanwhile: then it counts for nothing.
            if (
                self.descriptor is not None
                and not guest.accept
                and is_accepted_by(guest.member, self.descriptor, body)
            ):
                guest.accept = body
                self._notify()
        else:
            raise DecodeError(f"message number {frame[0]} from a guest")

    def _room_changed(self) -> None:
        self.descriptor = None  # terms for another room; nobody may see or sign them any more
        self._show()
        self._notify()

    def _show(self) -> None:
        names = tuple(guest.member.nickname for guest in self.guests.values())
        self.on_change(LobbyView(self.invite, self.seats, names, tuple(self.asking.values())))

    def _notify(self) -> None:
        self.changed.set()
        self.changed = trio.Event()


async def _end_with(link: Link, scope: trio.CancelScope) -> None:
    """Cancel when a link ends, or when somebody speaks who has nothing to say yet."""
    with contextlib.suppress(LinkClosed):
        await link.receive()
    scope.cancel()
