"""The line of text that leads somebody to a lobby, or to a table that plays (PROTOCOL 15)."""

import base64
import re
from typing import Annotated

import msgspec

from consensus.crypto.signing import is_acceptable_key
from consensus.encoding import Bytes32, DecodeError, Record, convert_as, decode, digest, encode
from node.errors import OperatorError
from node.replica.genesis import ADDRESSES_MAX, RULES_VERSION, AddressText, Bytes16
from node.storage.table_file import validate_addresses

LOBBY_INVITE, TABLE_INVITE = 1, 2
"""Versions of an invite: to a lobby, to a table that plays."""
INVITE_PREFIX = f"bitcraps{RULES_VERSION}:"
INVITE_CHARS_MAX = 2048
INVITE_BYTES_MIN = 80
"""Its lobby, key and secret alone take as many: what names less was never one."""
EXPIRES_S_MAX = 2**40
"""What holds as long as the node that tells it."""
_CHECK_BYTES = 4
_ANY_PREFIX = re.compile(r"bitcraps([1-9][0-9]{0,3}):", re.IGNORECASE)
_CODED = re.compile(r"[A-Za-z0-9_-]*")
_QUOTED = re.compile(r"^[\s>|]+", re.MULTILINE)
"""What mail and messengers put before each line of a quotation."""


class Invite(Record, frozen=True):
    """What the host hands out, or a member of a running table.

    Version 1 leads to a lobby and lasts as long as it: `expires_s` is 0. Version 2 leads to a table
    that plays: `lobby_id` is its chain id, `host` the member, `expires_s` Unix time.
    """

    version: Annotated[int, msgspec.Meta(ge=LOBBY_INVITE, le=TABLE_INVITE)]
    lobby_id: Bytes32
    host: Bytes32
    secret: Bytes16
    addresses: Annotated[
        tuple[AddressText, ...], msgspec.Meta(min_length=1, max_length=ADDRESSES_MAX)
    ]
    expires_s: Annotated[int, msgspec.Meta(ge=0, le=EXPIRES_S_MAX)]


def format_invite(invite: Invite) -> str:
    """Return the text to hand out: `INVITE_PREFIX` and base64url of length, checksum, invite."""
    body = encode(invite)
    data = len(body).to_bytes(2, "big") + digest("invite", body)[:_CHECK_BYTES] + body
    return INVITE_PREFIX + base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def parse_invite(text: str) -> Invite:
    """Return the one invite that a text holds, in whatever form a messenger hands it over.

    Words and signs around it do not matter, nor line breaks, quotation marks of mail and signs that
    nobody sees within.

    Raises:
        OperatorError: Names what is wrong: none, more than one, a character, cut off, damaged.
    """
    compact = "".join(c for c in _QUOTED.sub("", text) if c.isprintable() and not c.isspace())
    begins = [*_ANY_PREFIX.finditer(compact)]
    if not begins:
        raise OperatorError(f"{compact[:24]!r} is not an invite: one begins with {INVITE_PREFIX!r}")
    ends = [later.start() for later in begins[1:]] + [len(compact)]
    found, problems = set[Invite](), list[OperatorError]()
    for begin, end in zip(begins, ends, strict=True):
        try:
            found.add(_read(int(begin[1]), compact[begin.end() : end]))
        except OperatorError as error:
            problems.append(error)
    if len(found) > 1:
        raise OperatorError(f"the text holds {len(found)} different invites: name one of them")
    if not found:
        raise problems[-1]
    return found.pop()


def _read(version: int, text: str) -> Invite:
    """Return the invite with which the text behind a prefix begins; what follows does not matter."""
    if version != RULES_VERSION:
        todo = "ask the host to" if version < RULES_VERSION else "you have to"
        raise OperatorError(
            f"the invite is to a table for rules version {version} and this BitCraps plays by "
            f"{RULES_VERSION}: {todo} update BitCraps"
        )
    body = _uncover_invite(text)
    try:
        invite = convert_as(decode(body), Invite)
    except DecodeError as error:
        raise OperatorError(f"the invite is not one of this version: {error}") from None
    if (invite.version == LOBBY_INVITE) != (invite.expires_s == 0):
        raise OperatorError("the invite cannot be used: only one to a running table expires")
    if problem := validate_addresses(invite.addresses):
        raise OperatorError(f"the invite cannot be used: {problem}")
    if not is_acceptable_key(invite.host):
        raise OperatorError("the invite cannot be used: its host key is not acceptable")
    return invite


def _uncover_invite(text: str) -> bytes:
    """Return the body behind length and checksum, or say which of them does not fit."""
    head, before = 2 + _CHECK_BYTES, len(INVITE_PREFIX)
    coded = _CODED.match(text)
    assert coded is not None, "it matches nothing as well"
    there = coded.end()
    size = (
        int.from_bytes(base64.urlsafe_b64decode(text[:3] + "A")[:2], "big") if there > 2 else None
    )
    chars = there + 1 if size is None else (8 * (head + size) + 5) // 6
    if size is not None and not (size >= INVITE_BYTES_MIN and chars + before <= INVITE_CHARS_MAX):
        shown = (INVITE_PREFIX + text[:there])[:24]
        raise OperatorError(f"{shown!r} is not an invite: copy all of the line that the host sent")
    if there < chars <= len(text):
        raise OperatorError(
            f"character {before + there + 1} of the invite, {text[there]!r}, cannot be in one"
        )
    if there < chars:
        raise OperatorError(
            f"the invite is cut off: it has {before + there} characters"
            + (f" of {before + chars}" if size is not None else "")
        )
    data = base64.urlsafe_b64decode(text[:chars] + "=" * (-chars % 4))
    body = data[head:]
    canonical = base64.urlsafe_b64encode(data).rstrip(b"=").decode()
    if digest("invite", body)[:_CHECK_BYTES] != data[2:head] or canonical != text[:chars]:
        raise OperatorError("the invite is damaged: its checksum does not fit, copy it again")
    return body
