"""Format and parse invites: one-line codes that lead to a group's current game (PROTOCOL 15.2)."""

import base64
import re
from typing import Annotated
from urllib.parse import unquote

import msgspec

from consensus.crypto.signing import is_acceptable_key
from consensus.encoding import Bytes32, DecodeError, Record, decode_as, digest, encode
from node.errors import OperatorError
from node.game.versions import KNOWN_RULES, NEWEST_RULES
from node.replica.genesis import ADDRESSES_MAX, SECRET_BYTES, AddressText, Bytes16
from node.storage.internet import InternetSettings, Servers, validate_servers
from node.storage.table_file import validate_addresses
from node.texts import Text, TextValue, Wording

INVITE_PREFIX = f"bitcraps{NEWEST_RULES}:"
INVITE_CHARS_MAX = 2048
INVITE_BYTES_MIN = 48
"""Minimum size of an encoded invite: its group id and host key alone take this much."""
_CHECKSUM_BYTES = 4
_ANY_PREFIX = re.compile(r"bitcraps([1-9][0-9]{0,3}):", re.IGNORECASE)
_LINE_BREAK = re.compile(r"=?\s[\s>|]*")
"""Matches what line wrapping and email quoting insert into an invite, so that it can be removed.

That is white space and any quote markers (`>` or `|`) after it. A leading `=` is included, because
it marks a soft line break in quoted-printable text (RFC 2045, section 6.7).
"""
_QUOTED_BYTE = re.compile(r"=[0-9A-F]{2}")
"""Matches a byte that an email has escaped as quoted-printable, such as `=20`.

No character of an invite needs escaping, so such a byte is not part of the invite.
"""
_FOREIGN = re.compile(r"&(?:amp|gt|nbsp|#[0-9]+);|[^A-Za-z0-9_:-]")
"""An HTML entity, or a character that no invite contains."""
_PHONE_LINK = re.compile(r"#(invite|node)=")


class Invite(Record, frozen=True):
    """An invitation: the data needed to reach one node of a group, at this or any later game.

    Its holder can ask for a seat, but still needs an approval. `host` is the identity key of the
    node to reach. `secret` proves to that node that the holder was invited. It is empty in the
    public invite that is advertised to nearby players. An invite for internet play also has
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

    def with_internet(self, internet: InternetSettings | None) -> Invite:
        """Return a copy of this invite with the relays, STUN servers and secret of `internet`.

        If `internet` is None, the copy has none of these. If it is set to relay only, the copy has
        no addresses.
        """
        if internet is None:
            return msgspec.structs.replace(self, relays=(), stun=(), rendezvous=b"")
        return msgspec.structs.replace(
            self, addresses=() if internet.relay_only else self.addresses,
            relays=internet.relays, stun=internet.stun, rendezvous=internet.secret,
        )  # fmt: skip


class OtherRulesError(OperatorError):
    """The invite is well-formed, but its rules version is not one of `KNOWN_RULES`."""

    def __init__(self, message: Wording, invite: Invite, *, is_older: bool) -> None:
        """Keep `invite`, so that the player can tell its sender that the rules versions differ."""
        super().__init__(message)
        self.invite, self.is_older = invite, is_older


def format_invite(invite: Invite) -> str:
    """Return an invite as text: `INVITE_PREFIX`, then length, checksum and body in base64url."""
    return INVITE_PREFIX + _encode_body(encode(invite))


def _encode_body(body: bytes) -> str:
    data = len(body).to_bytes(2, "big") + digest("invite", body)[:_CHECKSUM_BYTES] + body
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def parse_invite(text: str) -> Invite:
    """Extract the single invite from a text that may have been pasted from a chat or email.

    Surrounding text is ignored, as is whatever mail programs and messengers insert: line breaks,
    quote markers, quotation marks and invisible characters. The text may be in quoted-printable,
    and percent-encoded up to twice, as in a "safe link". The checksum rules out a wrong reading.

    Raises:
        OperatorError: The text contains no invite or several different ones, or the invite is
            truncated or corrupt.
    """
    joined = unquote(unquote(_LINE_BREAK.sub("", text)))
    invites, errors = set[Invite](), list[OperatorError]()
    # If a text field has dropped the line breaks, `=AB` is a quoted byte or a soft line break.
    for reading in _QUOTED_BYTE.sub("", joined), joined:
        _, *parts = _ANY_PREFIX.split(_FOREIGN.sub("", reading))
        for version, rest in zip(parts[::2], parts[1::2], strict=True):
            try:
                invites.add(_decode_invite(int(version), rest.replace(":", "")))
            except OperatorError as error:
                errors.append(error)
    if len(invites) > 1:
        raise OperatorError(Text("invite_several", {"count": len(invites)}))
    if invites:
        return invites.pop()
    if errors:
        raise next((error for error in errors if isinstance(error, OtherRulesError)), errors[-1])
    if _PHONE_LINK.search(joined.rpartition("table=")[2]):
        raise OperatorError(Text("invite_for_phones"))
    raise OperatorError(
        Text("not_an_invite", {"text": repr(joined[:24]), "prefix": repr(INVITE_PREFIX)})
    )


def rules_version_of(text: str) -> int | None:
    """Return the rules version in the prefix of any version's invite, or None if there is none."""
    return int(match[1]) if (match := _ANY_PREFIX.match(text)) else None


def _decode_invite(version: int, text: str) -> Invite:
    """Decode and validate the invite at the start of `text`, ignoring anything after it."""
    if version in KNOWN_RULES:  # Its sender may have been updated since. The handshake will tell.
        return _decode_fields(text)
    versions: dict[str, TextValue] = {"theirs": str(version), "ours": str(NEWEST_RULES)}
    is_older = version < NEWEST_RULES
    message = Text("invite_older", versions) if is_older else Text("invite_newer", versions)
    try:
        invite = _decode_fields(text)
    except OperatorError:
        raise OperatorError(message) from None
    raise OtherRulesError(message, invite, is_older=is_older)


def _decode_fields(text: str) -> Invite:
    body = _decode_body(text)
    try:
        invite = decode_as(body, Invite)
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
        OperatorError: The text is truncated or fails the checksum.
    """
    header_bytes = 2 + _CHECKSUM_BYTES
    size = int.from_bytes(base64.urlsafe_b64decode(text[:3].ljust(4, "A"))[:2], "big")
    chars = (8 * (header_bytes + size) + 5) // 6
    is_plausible = size >= INVITE_BYTES_MIN and len(INVITE_PREFIX) + chars <= INVITE_CHARS_MAX
    if len(text) < (chars if is_plausible else 3):
        raise OperatorError(Text("invite_cut_off"))
    if is_plausible:
        data = base64.urlsafe_b64decode(text[:chars] + "=" * (-chars % 4))
        if _encode_body(body := data[header_bytes:]) == text[:chars]:
            return body
    raise OperatorError(Text("invite_damaged"))


def guest_link(address: str, invite: str, table_invite: str = "") -> str:
    """Return the URL with which players join through the guest server at `address`.

    `address` is `host:port`, or a public address with its `https://`.
    `invite` is the secret that a phone presents to the server after it opens the URL.
    `table_invite` is the invite that another computer's node uses when its player pastes the URL.

    Both are parameters in the URL's fragment, which a browser never sends. An empty one is omitted.
    Code that parses the URL ignores unknown parameters.
    """
    parameters = {"invite": invite, "table": table_invite}
    fragment = "&".join(f"{name}={value}" for name, value in parameters.items() if value)
    origin = address if address.startswith("https://") else f"http://{address}"
    return f"{origin}/#{fragment}".removesuffix("#")
