"""Where members listen: what each of them said last, kept in the folder and passed on (PROTOCOL 14).

The table file knows where the founders listened at the start. Whoever came later, or moved, says so in
a message signed with its identity, which its neighbours keep and pass on; so a node can dial members
that it has never met. A wrong address costs a failed dial and nothing else.
"""

import ipaddress
import math
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import msgspec

from consensus.crypto.signing import (
    Domain,
    Envelope,
    PublicKey,
    Signer,
    key_id,
    parse_envelope,
    sign_envelope,
    verify,
    verify_envelope,
)
from consensus.encoding import Bytes32, DecodeError, Record, Uint, decode_as, encode
from consensus.protocol.messages import FrameType, frame
from node.errors import OperatorError
from node.game.params import PLAYERS_MAX
from node.replica.genesis import ADDRESSES_MAX, Addresses
from node.replica.names import validate_name
from node.storage.files import read_checksummed, write_atomic
from node.storage.table_file import Table, validate_addresses

BOOK_BYTES_MAX = 4 << 20
"""Every slot of a table with eight addresses, signed."""
ANNOUNCEMENT_BYTES_MAX = 1024
NEWS_SECONDS = 5.0
"""Between two announcements of one member that are passed on, in the long run; each costs a write of the
book."""
NEWS_AT_ONCE = 3
"""A node that starts may say first where it is, and then that it has a door for guests."""
DOOR_CHARS_MAX = 21
"""Of an IPv4 address and a port."""
_BOOK_TAG = "address-book"


class PeerAddrs(Record, frozen=True):
    """What a member says of itself: where it listens, since when by its clock.

    `door` is where its guests come in with a browser, empty while nobody can.
    """

    issued_ms: Uint
    addresses: Addresses
    door: Annotated[str, msgspec.Meta(max_length=DOOR_CHARS_MAX)] = ""


class AddressEntry(Record, frozen=True):
    """A member by its slot, as far as dialling goes. `said` is its announcement, empty without one."""

    identity: Bytes32
    nickname: Annotated[str, msgspec.Meta(max_length=24)]
    addresses: Addresses
    said: Annotated[bytes, msgspec.Meta(max_length=ANNOUNCEMENT_BYTES_MAX)] = b""


class _BookFile(Record, frozen=True):
    version: Annotated[int, msgspec.Meta(ge=1, le=1)]
    known: Annotated[tuple[AddressEntry, ...], msgspec.Meta(max_length=PLAYERS_MAX)]


@dataclass(slots=True)
class _Entry:
    addresses: tuple[str, ...]
    door: str = ""
    said: bytes = b""
    issued_ms: int = -1
    paid_until: float = -math.inf
    """Each announcement that was taken uses up `NEWS_SECONDS`."""


class AddressBook:
    """Addresses by identity, and which identities have which slots as far as this node has heard."""

    def __init__(
        self, chain_id: bytes, known: Sequence[AddressEntry], path: Path | None = None
    ) -> None:
        """Begin with what is known; with a `path` every change is written there."""
        self._chain_id = chain_id
        self._path = path
        self._entries: dict[bytes, _Entry] = {}
        self.members: tuple[tuple[bytes, str], ...] = ()
        """Identity and nickname by slot: hints, for slots that the final state here lacks."""
        self.door = ""
        """Where guests come in here; `follow` tells the others."""
        for one in known:
            entry = _Entry(one.addresses)
            if one.said:
                payload = decode_as(parse_envelope(one.said).payload, PeerAddrs)
                entry = _Entry(payload.addresses, payload.door, one.said, payload.issued_ms)
            self._entries[one.identity] = entry
        self.members = tuple((one.identity, one.nickname) for one in known)

    def known(self) -> tuple[AddressEntry, ...]:
        """Return everything, by slot: what a newcomer is given."""
        return tuple(
            AddressEntry(identity, nickname, entry.addresses, entry.said)
            for (identity, nickname), entry in zip(
                self.members,
                (self._entries.get(identity, _Entry(())) for identity, _ in self.members),
                strict=True,
            )
        )

    def addresses_of(self, identity: bytes) -> tuple[str, ...]:
        """Return where a member was said to listen, most likely first."""
        entry = self._entries.get(identity)
        return entry.addresses if entry is not None else ()

    def door_of(self, identity: bytes) -> str:
        """Return where a member says that guests come in, "" if nowhere."""
        entry = self._entries.get(identity)
        return entry.door if entry is not None else ""

    def has_announced(self, identity: bytes) -> bool:
        """Say whether a member has ever said itself where it listens."""
        entry = self._entries.get(identity)
        return entry is not None and bool(entry.said)

    def enrol(self, members: Sequence[tuple[bytes, str]]) -> None:
        """Take note of who has which slot; what was heard of further slots stays a hint.

        Unless it is of somebody who has another: nobody has two.
        """
        own = dict(members)
        further = (one for one in self.members[len(members) :] if one[0] not in own)
        enrolled = (*members, *further)
        if enrolled != self.members:
            self.members = enrolled
            self.save()

    def learn(self, identity: bytes, addresses: Sequence[str]) -> None:
        """Take addresses that nobody signed, unless there are better ones."""
        if identity not in self._entries:
            self._entries[identity] = _Entry(tuple(addresses))
            self.save()

    def follow(self, signer: Signer, places: Sequence[str], now_ms: int) -> bytes:
        """Say where this node listens by now, and its guests come in, if that is news.

        Returns the frame that tells others. Where it was before stays behind that: some may reach it
        there still.
        """
        addresses = self._with(signer.public_key, places)
        entry = self._entries.get(signer.public_key, _Entry(()))
        if addresses is None and entry.door == self.door:
            return b""
        self.announce(signer, addresses or entry.addresses, now_ms)
        return frame(FrameType.PEER_ADDRS, self._entries[signer.public_key].said)

    def meet(self, identity: bytes, places: Sequence[str]) -> None:
        """Take where an invite says that a member is by now, until that one says so itself."""
        if (addresses := self._with(identity, places)) is not None:
            self._entries[identity] = _Entry(addresses)
            self.save()

    def _with(self, identity: bytes, places: Sequence[str]) -> tuple[str, ...] | None:
        """Return a member's addresses with these in front, None if they are there already."""
        known = self.addresses_of(identity)
        if known[: len(places)] == tuple(places):
            return None
        return (*places, *(one for one in known if one not in places))[:ADDRESSES_MAX]

    def announce(self, signer: Signer, addresses: Sequence[str], now_ms: int) -> None:
        """Say where this node listens, if that is news."""
        entry = self._entries.get(signer.public_key)
        told = tuple(addresses), self.door
        if entry is not None and (entry.addresses, entry.door) == told and entry.said:
            return
        issued_ms = now_ms if entry is None else max(now_ms, entry.issued_ms + 1)
        payload = encode(PeerAddrs(issued_ms, *told))
        said = sign_envelope(signer, Domain.PEER_ADDRS, self._chain_id, payload)
        self._entries[signer.public_key] = _Entry(*told, said, issued_ms)
        self.save()

    def take(self, body: bytes, now: float) -> bytes | str | None:
        """Take an announcement that came over a link, at a time in seconds.

        Returns whose it is if it is news to be passed on, a text if its sender is at fault. None is
        for what is old, too soon after the last one, or of nobody that this node knows yet.
        """
        said = _read(body)
        if isinstance(said, str):
            return said
        parsed, payload = said
        identity = next((key for key, _ in self.members if key_id(key) == parsed.kid), None)
        if identity is None:
            return None
        entry = self._entries.get(identity, _Entry(()))
        paid_until = max(entry.paid_until, now) + NEWS_SECONDS
        if payload.issued_ms <= entry.issued_ms or paid_until > now + NEWS_AT_ONCE * NEWS_SECONDS:
            return None
        if problem := _problem_of(self._chain_id, identity, parsed, payload):
            return problem
        self._entries[identity] = _Entry(
            payload.addresses, payload.door, body, payload.issued_ms, paid_until
        )
        self.save()
        return identity

    def announcements(self) -> list[bytes]:
        """Return the frames that tell a new neighbour all that members have said."""
        entries = (self._entries.get(identity) for identity, _ in self.members)
        return [
            frame(FrameType.PEER_ADDRS, entry.said)
            for entry in entries
            if entry is not None and entry.said
        ]

    def save(self) -> None:
        """Write the book, whole or not at all; raises `OperatorError`."""
        if self._path is not None:
            record = _BookFile(1, self.known())
            write_atomic(self._path, _BOOK_TAG, encode(record), replace=True)


def _read(body: bytes) -> tuple[Envelope, PeerAddrs] | str:
    """Return an announcement and what it says, nobody having looked at either, or why it is none."""
    try:
        parsed = parse_envelope(body)
        payload = decode_as(parsed.payload, PeerAddrs)
    except DecodeError as error:
        return f"announcement that does not parse: {error}"
    if len(body) > ANNOUNCEMENT_BYTES_MAX:
        return f"announcement of {len(body)} bytes; the limit is {ANNOUNCEMENT_BYTES_MAX}"
    return parsed, payload


def _problem_of(chain_id: bytes, identity: bytes, parsed: Envelope, payload: PeerAddrs) -> str:
    """Return why an announcement is none by this member of this table, or nothing."""
    if problem := validate_addresses(payload.addresses):
        return f"announcement of an address that is none: {problem}"
    if payload.door and not is_guest_address(payload.door):
        return f"announcement of a door for guests that is none: {payload.door!r}"
    if not verify_envelope(verify, PublicKey(identity), Domain.PEER_ADDRS, chain_id, parsed):
        return "announcement whose signature does not verify"
    return ""


def is_guest_address(text: str) -> bool:
    """Say whether browsers can be sent here: an IPv4 address and a port, written in one way."""
    host, _, port = text.rpartition(":")
    try:
        address = f"{ipaddress.IPv4Address(host)}:{int(port)}"
    except ValueError:
        return False
    return address == text and 0 < int(port) < 1 << 16


def validate_address_entry(chain_id: bytes, one: AddressEntry) -> str:
    """Return why what somebody says of a member is not to be kept and passed on, or nothing."""
    problem = validate_name("nickname", one.nickname) or validate_addresses(one.addresses)
    if problem or not one.said:
        return problem or ""
    said = _read(one.said)
    return said if isinstance(said, str) else _problem_of(chain_id, one.identity, *said)


def founders_of(table: Table) -> tuple[AddressEntry, ...]:
    """Return the members that a table began with, and where they listened then."""
    return tuple(
        AddressEntry(member.identity, member.nickname, addresses)
        for member, addresses in zip(table.descriptor.members, table.addresses, strict=True)
    )


def load_book(path: Path, table: Table) -> AddressBook:
    """Return the book of a folder; before there is one, what the table file knows.

    Raises:
        OperatorError: The file is damaged or not of this version.
    """
    if not path.exists():
        return AddressBook(table.chain_id, founders_of(table), path)
    try:
        record = decode_as(read_checksummed(path, _BOOK_TAG, BOOK_BYTES_MAX), _BookFile)
        return AddressBook(table.chain_id, record.known, path)
    except DecodeError as error:
        raise OperatorError(f"{path} is not an address book: {error}") from None
