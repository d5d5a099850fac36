"""Format and parse invites: one-line codes that lead to a group's current game (PROTOCOL 15.2)."""

import base64
import re
from typing import Annotated

import msgspec

from consensus.crypto.signing import is_acceptable_key
from consensus.encoding import Bytes32, DecodeError, Record, convert_as, decode, digest, encode
from node.errors import OperatorError
from node.replica.genesis import ADDRESSES_MAX, RULES_VERSION, SECRET_BYTES, AddressText, Bytes16
from node.storage.internet import InternetSettings, Servers, validate_servers
from node.storage.table_file import validate_addresses

INVITE_PREFIX = f"bitcraps{RULES_VERSION}:"
INVITE_CHARS_MAX = 2048
INVITE_BYTES_MIN = 48
"""Minimum size of an encoded invite: its group id and host key alone take this much."""
_CHECKSUM_BYTES = 4
_ANY_PREFIX = re.compile(r"bitcraps([1-9][0-9]{0,3}):", re.IGNORECASE)
_BASE64URL = re.compile(r"[A-Za-z0-9_-]*")
_QUOTE_MARKERS = re.compile(r"^[\s>|]+", re.MULTILINE)
"""Matches the quote markers that email and chat apps put at the start of a line."""


class Invite(Record, frozen=True):
    """Leads to the lobby or table of one node of a group, now and at later games.

    It lets its holder ask for a seat, and admits nobody. `host` is that node's identity key, and
    `secret` is empty in an advertisement to nearby players. An invite for internet play also has
    `relays`, `stun` servers and the group's `rendezvous` secret. Only such an invite may lack
    addresses.
    """

    group: Bytes16
    host: Bytes32
    secret: Annotated[bytes, msgspec.Meta(max_length=SECRET_BYTES)]
    addresses: Annotated[tuple[AddressText, ...], msgspec.Meta(max_length=ADDRESSES_MAX)]
    relays: Servers = ()
    stun: Servers = ()
    rendezvous: Annotated[bytes, msgspec.Meta(max_length=SECRET_BYTES)] = b""

    @property
    def internet(self) -> InternetSettings | None:
        """The settings for internet play, or None if the invite names no relay."""
        if not self.relays:
            return None
        return InternetSettings(self.relays, self.stun, "", self.rendezvous)

    def with_internet(self, internet: InternetSettings | None) -> "Invite":
        """Return this invite with the servers and the secret of `internet`, or without any."""
        if internet is None:
            return msgspec.structs.replace(self, relays=(), stun=(), rendezvous=b"")
        return msgspec.structs.replace(
            self, addresses=() if internet.relay_only else self.addresses,
            relays=internet.relays, stun=internet.stun, rendezvous=internet.secret,
        )  # fmt: skip


class OtherRulesError(OperatorError):
    """The invite is intact, but it is for another rules version."""

    def __init__(self, message: str, invite: Invite) -> None:
        """Store the invite, with which the player can tell its sender about the mismatch."""
        super().__init__(message)
        self.invite = invite


def format_invite(invite: Invite) -> str:
    """Return an invite as text: `INVITE_PREFIX`, then length, checksum and body in base64url."""
    body = encode(invite)
    data = len(body).to_bytes(2, "big") + digest("invite", body)[:_CHECKSUM_BYTES] + body
    return INVITE_PREFIX + base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def parse_invite(text: str) -> Invite:
    """Extract the single invite from a text that may have been pasted from a chat or email.

    Surrounding text is ignored, as are line breaks, quote markers and invisible characters inside
    the invite.

    Raises:
        OperatorError: The text contains no invite or several different ones, or the invite has an
            invalid character, is truncated or is corrupt.
    """
    compact = "".join(
        c for c in _QUOTE_MARKERS.sub("", text) if c.isprintable() and not c.isspace()
    )
    prefixes = [*_ANY_PREFIX.finditer(compact)]
    if not prefixes:
        raise OperatorError(
            f"{compact[:24]!r} is not an invite: paste the host's whole link, or the line that "
            f"starts with {INVITE_PREFIX!r}"
        )
    ends = [match.start() for match in prefixes[1:]] + [len(compact)]
    invites, errors = set[Invite](), list[OperatorError]()
    for prefix, end in zip(prefixes, ends, strict=True):
        try:
            invites.add(_decode_invite(int(prefix[1]), compact[prefix.end() : end]))
        except OperatorError as error:
            errors.append(error)
    if len(invites) > 1:
        raise OperatorError(f"the text contains {len(invites)} different invites; paste only one")
    if not invites:
        raise errors[-1]
    return invites.pop()


def _decode_invite(version: int, text: str) -> Invite:
    """Decode and validate the invite at the start of `text`, ignoring anything after it."""
    if version == RULES_VERSION:
        return _decode_fields(text)
    advice = "ask the host to" if version < RULES_VERSION else "you need to"
    message = (
        f"the invite is for rules version {version}, but this BitCraps uses version "
        f"{RULES_VERSION}: {advice} update BitCraps"
    )
    try:
        invite = _decode_fields(text)
    except OperatorError:
        raise OperatorError(message) from None
    raise OtherRulesError(message, invite)


def _decode_fields(text: str) -> Invite:
    body = _decode_body(text)
    try:
        invite = convert_as(decode(body), Invite)
    except DecodeError as error:
        raise OperatorError(f"the invite has an unsupported format: {error}") from None
    if not (invite.addresses or invite.relays):
        raise OperatorError("the invite is invalid: it has neither an address nor a relay")
    if len(invite.rendezvous) != (SECRET_BYTES if invite.relays else 0):
        raise OperatorError("the invite is invalid: its relays and their secret do not match")
    if problem := validate_addresses(invite.addresses) or validate_servers(
        invite.relays, invite.stun
    ):
        raise OperatorError(f"the invite is invalid: {problem}")
    if not is_acceptable_key(invite.host):
        raise OperatorError("the invite is invalid: its host key is not a valid public key")
    return invite


def _decode_body(text: str) -> bytes:
    """Decode the base64url text, verify its length and checksum, and return the invite body.

    Raises:
        OperatorError: The text has an invalid character, is truncated or fails the checksum.
    """
    header_bytes, prefix_chars = 2 + _CHECKSUM_BYTES, len(INVITE_PREFIX)
    match = _BASE64URL.match(text)
    assert match is not None, "the pattern also matches the empty string"
    valid_chars = match.end()
    size = (
        int.from_bytes(base64.urlsafe_b64decode(text[:3] + "A")[:2], "big")
        if valid_chars > 2
        else None
    )
    expected_chars = valid_chars + 1 if size is None else (8 * (header_bytes + size) + 5) // 6
    if size is not None and not (
        size >= INVITE_BYTES_MIN and expected_chars + prefix_chars <= INVITE_CHARS_MAX
    ):
        excerpt = (INVITE_PREFIX + text[:valid_chars])[:24]
        raise OperatorError(f"{excerpt!r} is not an invite: copy the whole line that the host sent")
    if valid_chars < expected_chars <= len(text):
        raise OperatorError(
            f"the invite has an invalid character at position {prefix_chars + valid_chars + 1}: "
            f"{text[valid_chars]!r}"
        )
    if valid_chars < expected_chars:
        raise OperatorError(
            f"the invite is cut off: it has {prefix_chars + valid_chars} characters"
            + (f" of {prefix_chars + expected_chars}" if size is not None else "")
        )
    data = base64.urlsafe_b64decode(text[:expected_chars] + "=" * (-expected_chars % 4))
    body = data[header_bytes:]
    canonical = base64.urlsafe_b64encode(data).rstrip(b"=").decode()
    if (
        digest("invite", body)[:_CHECKSUM_BYTES] != data[2:header_bytes]
        or canonical != text[:expected_chars]
    ):
        raise OperatorError("the invite is damaged (wrong checksum); copy it again")
    return body
