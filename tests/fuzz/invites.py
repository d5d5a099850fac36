"""Targets: pasted invites and names, and the advertisements of tables on the local network."""

import base64
import unicodedata
from collections.abc import Iterator
from typing import NamedTuple

from zeroconf import ServiceInfo

from consensus.encoding import digest, encode
from node.errors import OperatorError
from node.network import mdns
from node.network.invite import (
    INVITE_PREFIX,
    Invite,
    format_invite,
    parse_invite,
)
from node.replica.names import name_key, normalize_name, validate_person_name
from tests.fuzz.target import Sandbox, Target
from tests.transport.links import A
from transport.base import parse_address

INVITE = "<invite>"
"""In a text, this stands for the encoded invite with its length and checksum."""


class PastedInvite(NamedTuple):
    text: str
    body: bytes

    def filled(self) -> str:
        body = self.body[:0xFFFF]
        data = len(body).to_bytes(2) + digest("invite", body)[:4] + body
        return self.text.replace(INVITE, base64.urlsafe_b64encode(data).rstrip(b"=").decode())


def _invite_seeds() -> Iterator[PastedInvite]:
    host, addresses = A.identity.public_key, ("192.0.2.1:7", "[fe80::1%eth0]:7", "a.example:7")
    local = Invite(bytes(16), host, bytes(16), addresses)
    remote = Invite(
        bytes(16), host, bytes(16), addresses[:1],
        ("wss://al:p%40ss@relay.example:8884/mqtt", "ws://[::1]"), ("s.example:3478",), bytes(16),
    )  # fmt: skip
    yield PastedInvite(INVITE_PREFIX + INVITE, encode(local))
    yield PastedInvite(f"> Join: https://site.example/#{INVITE_PREFIX}{INVITE}.", encode(remote))


def _feed_invite(pasted: PastedInvite, _sandbox: Sandbox) -> bool:
    try:
        invite = parse_invite(pasted.filled())
    except OperatorError:
        return False
    assert parse_invite(format_invite(invite)) == invite
    names = [*map(str, map(parse_address, (*invite.addresses, *invite.stun)))]
    if invite.internet is not None:
        names += map(str, invite.internet.brokers)
    assert all(name.isprintable() for name in names)
    return True


class Advertisement(NamedTuple):
    """The invite, table name and member name in a DNS TXT record, and raw bytes after them."""

    invite: PastedInvite
    table: bytes
    member: bytes
    rest: bytes


def _discovery_seeds() -> Iterator[Advertisement]:
    body = encode(Invite(bytes(16), A.identity.public_key, b"", ("a:7",)))
    yield Advertisement(PastedInvite(INVITE_PREFIX + INVITE, body), b"Friday", b"Ann", b"\3a=b")


def _feed_discovery(advertisement: Advertisement, _sandbox: Sandbox) -> bool:
    invite, table, member, rest = advertisement
    fields = (b"invite=" + invite.filled().encode(), b"table=" + table, b"member=" + member)
    record = b"".join(bytes((len(text[:255]),)) + text[:255] for text in fields) + rest
    info = ServiceInfo(mdns.SERVICE, f"table.{mdns.SERVICE}", properties=record)
    tables = list(mdns._parse_service(info))
    assert not any(_is_control(char) for found in tables for char in found.name + found.member)
    return bool(tables)


def _is_control(char: str) -> bool:
    """`isprintable` would also reject joiners and newer characters, which a name may have."""
    is_direction = char in "\u061c\u200e\u200f" or unicodedata.bidirectional(char) in {
        "LRE", "RLE", "LRO", "RLO", "PDF", "LRI", "RLI", "FSI", "PDI",
    }  # fmt: skip
    return is_direction or unicodedata.category(char) in {"Cc", "Co", "Cs", "Zl", "Zp"}


def _feed_name(text: str, _sandbox: Sandbox) -> bool:
    name_key.__wrapped__(text)  # The cache would hide its time.
    return validate_person_name("name", normalize_name(text)) is None


NAMES = Target(str, lambda: [" Zoe\u0308  \U0001f469\u200d\U0001f680"], _feed_name)
INVITES = Target(PastedInvite, _invite_seeds, _feed_invite)
DISCOVERY = Target(Advertisement, _discovery_seeds, _feed_discovery)
