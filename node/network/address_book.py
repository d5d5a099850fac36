"""Persistent address book of table members, updated by gossip (PROTOCOL 14).

The table file lists the founders' addresses as the host reported them. A member signs an
announcement with its identity key when it joins or changes its address. Peers store and forward
the latest announcement of each member, so a node can dial members that it has never been connected
to. The book also records the address at which each member last answered. The member's other
addresses may belong to an uninvolved host, and are dialed less often (see `dial_schedule.py`).
"""

import ipaddress
import logging
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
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
from node.storage.files import exists, read_checksummed, write_atomic
from node.storage.table_file import Table, validate_addresses
from transport.base import Address, parse_address

log = logging.getLogger(__name__)

BOOK_BYTES_MAX = 4 << 20
"""Size limit of the address book file; fits eight signed addresses for every member slot."""
ANNOUNCEMENT_BYTES_MAX = 1024
ANNOUNCEMENT_INTERVAL_SECONDS = 5.0
"""Average minimum interval between accepted announcements of one member.

Each accepted announcement is forwarded and causes a write of the address book.
"""
ANNOUNCEMENT_BURST = 3
"""Announcements of one member that are accepted in quick succession.

A starting node may announce its addresses first and its guest server right afterwards.
"""
FOUNDING_MS = 0
"""The time of a founder's first announcement. It is the earliest, so a member can use it once."""
GUEST_ADDRESS_CHARS_MAX = 47
"""Maximum length of a guest server address: an IPv6 address in brackets, with a port."""
_BOOK_TAG = "address-book"


class PeerAddrs(Record, frozen=True):
    """Payload of a member's signed address announcement.

    Attributes:
        issued_ms: The member's wall-clock time at signing. A later announcement replaces an earlier
            one.
        addresses: The addresses on which the member's node can be reached.
        guest_address: The address of the member's guest server for browsers, or "" if it has none.
    """

    issued_ms: Uint
    addresses: Addresses
    guest_address: Annotated[str, msgspec.Meta(max_length=GUEST_ADDRESS_CHARS_MAX)] = ""


class AddressEntry(Record, frozen=True):
    """One member's identity key, nickname and addresses, as stored and sent to newcomers.

    `announcement` holds the member's signed address announcement, or is empty if there is none.
    """

    identity: Bytes32
    nickname: Annotated[str, msgspec.Meta(max_length=24)]
    addresses: Addresses
    announcement: Annotated[bytes, msgspec.Meta(max_length=ANNOUNCEMENT_BYTES_MAX)] = b""


class _BookFile(Record, frozen=True):
    """On-disk format of the address book."""

    version: Annotated[int, msgspec.Meta(ge=1, le=1)]
    entries: Annotated[tuple[AddressEntry, ...], msgspec.Meta(max_length=PLAYERS_MAX)]
    verified: tuple[tuple[Bytes32, str], ...]


@dataclass(slots=True)
class _Entry:
    """The latest addresses of one member."""

    addresses: tuple[str, ...]
    guest_address: str = ""
    envelope: bytes = b""
    issued_ms: int = -1
    budget_used_until: float = -math.inf
    """The monotonic time at which the member's allowance of announcements is full again.

    Each accepted announcement moves it `ANNOUNCEMENT_INTERVAL_SECONDS` further into the future.
    """
    is_overridden: bool = False
    """True if `addresses` come from an invite, and are not those in `envelope`."""


class AddressBook:
    """Maps each member's identity key to its addresses, and each slot to its member."""

    def __init__(
        self,
        chain_id: bytes,
        entries: Sequence[AddressEntry],
        path: Path | None = None,
        verified: Iterable[tuple[bytes, str]] = (),
        *,
        is_own_file: bool = False,
    ) -> None:
        """Load `entries`, which are in slot order. If `path` is set, save every change there.

        `verified` pairs identity keys with the addresses at which those members last answered.
        An entry's addresses override its announcement only if they come from this node's own file.
        """
        self._verified = dict(verified)
        self._chain_id = chain_id
        self._path = path
        self._entries: dict[bytes, _Entry] = {}
        self._delayed: dict[bytes, _Entry] = {}  # Each member's newest that exceeds the rate limit.
        self._reported = {
            entry.identity: entry.addresses for entry in entries if not entry.announcement
        }
        self.members = tuple((member.identity, member.nickname) for member in entries)
        """Identity key and nickname by slot.

        Slots beyond those in this node's finalized state are unverified hints.
        """
        self._guests: frozenset[bytes] = frozenset()
        self.guest_address = ""
        """The address of this node's guest server, or "". `update_own_addresses` announces it."""
        for member in entries:
            entry = _Entry(member.addresses)
            if member.announcement:
                payload = decode_as(parse_envelope(member.announcement).payload, PeerAddrs)
                entry = _Entry(
                    payload.addresses, payload.guest_address, member.announcement, payload.issued_ms
                )
                if is_own_file and member.addresses != payload.addresses:
                    entry.addresses, entry.is_overridden = member.addresses, True
            self._entries[member.identity] = entry

    def _entry(self, identity: bytes) -> _Entry:
        """Return a member's entry, or an empty one."""
        return self._entries.get(identity) or _Entry(())

    def entries(self) -> tuple[AddressEntry, ...]:
        """Return the entries of all members in slot order, for saving or sending to a newcomer."""
        return tuple(
            AddressEntry(key, nickname, self._entry(key).addresses, self._entry(key).envelope)
            for key, nickname in self.members
        )

    def addresses_of(self, identity: bytes) -> tuple[str, ...]:
        """Return a member's addresses, the one most likely to work first."""
        return self._entry(identity).addresses

    def verified_address_of(self, identity: bytes) -> str:
        """Return the address at which a member last answered a dial.

        Return "" if there is none, or if it is no longer one of the member's stored addresses.
        """
        address = self._verified.get(identity, "")
        return address if address in self.addresses_of(identity) else ""

    def is_false_address(self, identity: bytes, remote: str) -> bool:
        """Return True if the host or inviter reported `remote`, and an announcement omits it."""
        is_reported = bool(_find_address(self._reported.get(identity, ()), remote))
        return is_reported and not _find_address(self.addresses_of(identity), remote)

    def mark_verified(self, identity: bytes, remote: str) -> None:
        """Record that a member has authenticated at `remote`, if that is one of its addresses."""
        address = _find_address(self.addresses_of(identity), remote)
        if address and address != self._verified.get(identity):
            self._verified[identity] = address
            self.save()

    def mark_host_verified(self, identity: bytes, remote: str) -> None:
        """Mark a member's stored address as verified if the member connected from the same IP.

        Dials to unverified addresses are up to two minutes apart, so the mark speeds up
        reconnecting to a member that this node has never had to dial.

        `remote` is the source address of the member's connection. Nothing is marked if it is a
        public address (`Address.is_public`).
        """
        source, verified = parse_address(remote), self.verified_address_of(identity)
        if source.is_public or (verified and parse_address(verified).host == source.host):
            return
        addresses = map(parse_address, self.addresses_of(identity))
        if match := next((address for address in addresses if address.host == source.host), None):
            self.mark_verified(identity, str(match))

    def guest_address_of(self, identity: bytes) -> str:
        """Return the address of a member's guest server, or "" if it has announced none."""
        return self._entry(identity).guest_address

    def has_announced(self, identity: bytes) -> bool:
        """Return True if the book's addresses of this member come from an announcement.

        One with the time `FOUNDING_MS` does not count. It only signs the addresses from the lobby.
        """
        entry = self._entry(identity)
        return entry.issued_ms > FOUNDING_MS and not entry.is_overridden

    def set_members(
        self, members: Sequence[tuple[bytes, str]], guests: Iterable[bytes] = ()
    ) -> None:
        """Set the identity key and nickname of each slot in the finalized state.

        The book may also know later slots, which a peer reported when this node joined. Those are
        retained, unless their identity appears in `members`, because a member has only one slot.
        The members whose identity keys are in `guests` have no node, so the book stores no
        addresses for them.
        """
        self._guests = frozenset(guests)
        for identity in self._guests:
            self._entries.pop(identity, None)
            self._delayed.pop(identity, None)
        confirmed = dict(members)
        hints = (hint for hint in self.members[len(members) :] if hint[0] not in confirmed)
        updated = (*members, *hints)
        before, self.members = self.members, updated
        # New guests alone are not worth a write: the table's state names them again at a restart.
        adds_computer = any(identity not in self._guests for identity, _ in updated[len(before) :])
        if adds_computer or updated[: len(before)] != before:
            self.save()

    def add_unsigned(self, identity: bytes, addresses: Sequence[str]) -> None:
        """Store unsigned addresses for a member, unless the book already has an entry for it."""
        if identity not in self._entries and identity not in self._guests:
            self._entries[identity] = _Entry(tuple(addresses))
            self.save()

    def update_own_addresses(self, signer: Signer, current: Sequence[str], now_ms: int) -> bytes:
        """Sign a new announcement if this node's addresses or its guest server have changed.

        Earlier addresses stay in the list after the current ones, because some peers may still
        reach the node there.

        Returns:
            The frame to broadcast, or empty bytes if nothing has changed.
        """
        addresses = self._prepend_addresses(signer.public_key, current)
        entry = self._entry(signer.public_key)
        if addresses is None and entry.guest_address == self.guest_address:
            return b""
        self.announce(signer, addresses or entry.addresses, now_ms)
        return frame(FrameType.PEER_ADDRS, self._entries[signer.public_key].envelope)

    def prefer_addresses(self, identity: bytes, preferred: Sequence[str]) -> None:
        """Put `preferred`, the addresses from an invite, first among a member's known addresses.

        They stay first until the member's latest announcement arrives again, or a newer one.
        """
        if (addresses := self._prepend_addresses(identity, preferred)) is not None:
            entry = self._entry(identity)
            self._entries[identity] = replace(entry, addresses=addresses, is_overridden=True)
            self.save()

    def _prepend_addresses(
        self, identity: bytes, preferred: Sequence[str]
    ) -> tuple[str, ...] | None:
        """Return a member's addresses with `preferred` first, or None if they are already first."""
        stored = self.addresses_of(identity)
        if stored[: len(preferred)] == tuple(preferred):
            return None
        others = (address for address in stored if address not in preferred)
        return (*preferred, *others)[:ADDRESSES_MAX]

    def announce(self, signer: Signer, addresses: Sequence[str], now_ms: int) -> None:
        """Sign and store an announcement of this node's addresses, unless it is unchanged."""
        entry = self._entry(signer.public_key)
        announced = tuple(addresses), self.guest_address
        if (entry.addresses, entry.guest_address) == announced and entry.envelope:
            return
        issued_ms = max(now_ms, entry.issued_ms + 1)
        payload = encode(PeerAddrs(issued_ms, *announced))
        envelope = sign_envelope(signer, Domain.PEER_ADDRS, self._chain_id, payload)
        self._entries[signer.public_key] = _Entry(*announced, envelope, issued_ms)
        self.save()

    def receive_announcement(self, body: bytes, now: float) -> bytes | str | None:
        """Verify and store an address announcement received from a peer.

        Args:
            body: The signed announcement.
            now: Monotonic time in seconds, for rate limiting.

        Returns:
            The signer's identity key if the announcement is new and should be forwarded. An error
            message if it is invalid. None if it is stale, is signed by a guest or an unknown
            member, or must wait for `accept_delayed`.
        """
        decoded = _decode_announcement(body)
        if isinstance(decoded, str):
            return decoded
        parsed, payload = decoded
        identity = next((key for key, _ in self.members if key_id(key) == parsed.kid), None)
        if identity is None or identity in self._guests:
            return None
        newest = self._delayed.get(identity) or self._entry(identity)
        is_repeated = payload.issued_ms == newest.issued_ms and not newest.is_overridden
        if is_repeated or payload.issued_ms < newest.issued_ms:
            return None
        if problem := _validate_announcement(self._chain_id, identity, parsed, payload):
            return problem
        self._delayed[identity] = _Entry(
            payload.addresses, payload.guest_address, body, payload.issued_ms
        )
        return identity if self._accept(identity, now) else None

    def accept_delayed(self, now: float) -> dict[bytes, bytes]:
        """Store the announcements that the rate limit has delayed until `now`, in seconds.

        Returns the frames to forward, by the identity key of their signer.
        """
        accepted = [identity for identity in list(self._delayed) if self._accept(identity, now)]
        return {key: frame(FrameType.PEER_ADDRS, self._entries[key].envelope) for key in accepted}

    def _accept(self, identity: bytes, now: float) -> bool:
        """Store a member's delayed announcement and return True, if the rate limit allows that."""
        until = max(self._entry(identity).budget_used_until, now) + ANNOUNCEMENT_INTERVAL_SECONDS
        if until > now + ANNOUNCEMENT_BURST * ANNOUNCEMENT_INTERVAL_SECONDS:
            return False
        self._entries[identity] = replace(self._delayed.pop(identity), budget_used_until=until)
        self.save()
        return True

    def announcements(self) -> list[bytes]:
        """Return the signed announcements of all members as frames, to send over a new link."""
        envelopes = (self._entry(identity).envelope for identity, _ in self.members)
        return [frame(FrameType.PEER_ADDRS, envelope) for envelope in envelopes if envelope]

    def save(self) -> None:
        """Write the address book atomically. Raises `OperatorError` if the write fails."""
        if self._path is not None:
            record = _BookFile(1, self.entries(), tuple(self._verified.items()))
            write_atomic(self._path, _BOOK_TAG, encode(record), replace=True)


def _find_address(addresses: Iterable[str], remote: str) -> str:
    """Return the address whose canonical form is `remote`, or "" if there is none."""
    return next((text for text in addresses if str(parse_address(text)) == remote), "")


def _decode_announcement(body: bytes) -> tuple[Envelope, PeerAddrs] | str:
    """Decode an announcement without verifying it. Return an error message if it is malformed."""
    if len(body) > ANNOUNCEMENT_BYTES_MAX:
        return f"address announcement has {len(body)} bytes; the limit is {ANNOUNCEMENT_BYTES_MAX}"
    try:
        parsed = parse_envelope(body)
        payload = decode_as(parsed.payload, PeerAddrs)
    except DecodeError as error:
        return f"malformed address announcement: {error}"
    return parsed, payload


def _validate_announcement(
    chain_id: bytes, identity: bytes, parsed: Envelope, payload: PeerAddrs
) -> str:
    """Check an announcement's addresses and signature. Return an error message, or "" if valid."""
    if problem := validate_addresses(payload.addresses):
        return f"announcement has an invalid address: {problem}"
    if payload.guest_address and not is_guest_address(payload.guest_address):
        return f"announcement has an invalid guest server address: {payload.guest_address!r}"
    if not verify_envelope(verify, PublicKey(identity), Domain.PEER_ADDRS, chain_id, parsed):
        return "announcement signature does not verify"
    return ""


def is_guest_address(text: str) -> bool:
    """Return True if `text` is a valid guest server address: canonical IP address and port.

    IPv4-mapped addresses are refused, because libraries disagree about their canonical form.
    """
    host, _, port = text.rpartition(":")
    try:
        address = str(Address(str(ipaddress.ip_address(host.strip("[]"))), int(port)))
    except ValueError:
        return False
    return address == text and "%" not in host and "[::ffff:" not in host and 0 < int(port) < 65_536


def validate_address_entry(chain_id: bytes, entry: AddressEntry) -> str:
    """Validate an address book entry sent by a peer. Return an error message, or "" if valid."""
    problem = validate_name("nickname", entry.nickname) or validate_addresses(entry.addresses)
    if problem or not entry.announcement:
        return problem or ""
    decoded = _decode_announcement(entry.announcement)
    if isinstance(decoded, str):
        return decoded
    return _validate_announcement(chain_id, entry.identity, *decoded)


def genesis_entries(table: Table) -> tuple[AddressEntry, ...]:
    """Return address book entries for the genesis members, with their initial addresses."""
    founders = (member.identity for member in table.descriptor.members)
    addresses = dict(zip(founders, table.addresses, strict=True))
    return tuple(
        AddressEntry(member.identity, member.nickname, addresses.get(member.identity, ()))
        for member in table.first_members()
    )


def load_address_book(path: Path, table: Table) -> AddressBook:
    """Load the address book from `path`, or else build it from the table file.

    The file is only a cache, because the members announce their addresses again. One that cannot
    be read is therefore treated like a missing one.
    """
    if exists(path):
        try:
            record = decode_as(read_checksummed(path, _BOOK_TAG, BOOK_BYTES_MAX), _BookFile)
            return AddressBook(
                table.chain_id, record.entries, path, record.verified, is_own_file=True
            )
        except (OperatorError, DecodeError) as error:
            log.warning("address book unusable, starting with the founders reason=%s", error)
    return AddressBook(table.chain_id, genesis_entries(table), path)


def dialable(addresses: Iterable[str]) -> list[str]:
    """Return the addresses that can be dialed, which are all except wildcards such as 0.0.0.0.

    A node that hides its IP address announces a wildcard in its place.
    """
    return [text for text in addresses if not parse_address(text).is_wildcard]
