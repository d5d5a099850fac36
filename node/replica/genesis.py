"""What a table is: its descriptor, everybody's consent, and the invite to its lobby (PROTOCOL 15).

The chain id is the hash of the descriptor, so whoever signs for the chain has agreed to every term
in it. Nothing here waits or talks; `node/network/lobby.py` carries these values between people.
"""

from collections.abc import Sequence
from typing import Annotated

import msgspec

from consensus.crypto.signing import is_acceptable_key, key_id
from consensus.encoding import Bytes32, Digest, Record, digest, encode
from node.replica.names import NAME_CHARS_MAX, name_key, validate_name

RULES_VERSION = 2
"""Of all that the state of a table follows from. The descriptor and the invites name it, so that nodes
of two versions tell their players instead of disagreeing."""
MEMBERS_MAX = 16
ADDRESSES_MAX = 8
ADDRESS_CHARS_MAX = 80
NONCE_BYTES = 16
SECRET_BYTES = 16
NO_INVITE = bytes(SECRET_BYTES)
"""In place of an invite's secret: who asks is a guest, without a node."""
ACCEPT_BYTES_MAX = 128
"""An envelope around 35 bytes has 119."""

Text = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX)]
AddressText = Annotated[str, msgspec.Meta(min_length=3, max_length=ADDRESS_CHARS_MAX)]
Addresses = Annotated[tuple[AddressText, ...], msgspec.Meta(max_length=ADDRESSES_MAX)]
Bytes16 = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
Indices = Annotated[
    tuple[Annotated[int, msgspec.Meta(ge=0, lt=MEMBERS_MAX)], ...],
    msgspec.Meta(min_length=1, max_length=MEMBERS_MAX),
]


ParamsBytes = Annotated[bytes, msgspec.Meta(max_length=4096)]
"""An encoded `GameParams`: the lobby agrees to its bytes, the game gives them a meaning."""


class MemberKeys(Record, frozen=True):
    """One seat: three public keys and the name that the others see."""

    identity: Bytes32
    consensus_key: Bytes32
    dealing_key: Bytes32
    nickname: Text


class Descriptor(Record, frozen=True):
    """Every term of a table. Members are sorted by consensus key.

    `validators` and `seats` index `members`: who votes as the table begins, and who plays, which is
    everybody.
    """

    version: Annotated[int, msgspec.Meta(ge=RULES_VERSION, le=RULES_VERSION)]
    name: Text
    nonce: Bytes16
    members: Annotated[tuple[MemberKeys, ...], msgspec.Meta(min_length=1, max_length=MEMBERS_MAX)]
    validators: Indices
    seats: Indices
    params: ParamsBytes


class Join(Record, frozen=True):
    """What a joiner signs: that it knows the invite's secret, its keys, where it will listen.

    A guest has no invite and listens nowhere.
    """

    secret: Bytes16
    member: MemberKeys
    addresses: Addresses


def build_descriptor(
    name: str,
    nonce: bytes,
    members: Sequence[MemberKeys],
    params: ParamsBytes,
    voters: int | None = None,
) -> Descriptor:
    """Return the descriptor in which all members play, and the first `voters` of them vote."""
    voting = members[: len(members) if voters is None else voters]
    ordered = tuple(sorted(members, key=lambda member: member.consensus_key))
    indices = tuple(range(len(members)))
    voters_at = tuple(index for index in indices if ordered[index] in voting)
    return Descriptor(RULES_VERSION, name, nonce, ordered, voters_at, indices, params)


def validate_members(members: Sequence[MemberKeys]) -> str | None:
    """Return why these cannot sit at one table, or None.

    Keys are admitted once, here: canonical and of prime order (PROTOCOL 3), no key twice, no two
    with one key id, and no two nicknames that differ only in case.
    """
    for member in members:
        if problem := validate_name("nickname", member.nickname):
            return problem
        for key in (member.identity, member.consensus_key):
            if not is_acceptable_key(key):
                return f"a key of {member.nickname} is not an acceptable Ed25519 key"
    names = {name_key(member.nickname) for member in members}
    if len(names) != len(members):
        return "two members have the same nickname"
    kids = {key_id(key) for member in members for key in (member.identity, member.consensus_key)}
    dealing = {member.dealing_key for member in members}
    if len(kids) != 2 * len(members) or len(dealing) != len(members):
        return "two keys of the table are the same or share a key id"
    return None


def validate_descriptor(descriptor: Descriptor) -> str | None:
    """Return why nobody should sign this descriptor, or None."""
    members = descriptor.members
    if problem := validate_name("table name", descriptor.name):
        return problem
    if problem := validate_members(members):
        return problem
    keys = [member.consensus_key for member in members]
    if keys != sorted(keys):
        return "the members are not sorted by consensus key"
    everybody = tuple(range(len(members)))
    if descriptor.seats != everybody:
        return "the seats are not all members"
    voters = descriptor.validators
    if list(voters) != sorted(dict.fromkeys(voters)) or voters[-1] >= len(members):
        return "the voters are not members in order, each once"
    return None


def chain_id_of(descriptor: Descriptor) -> Digest:
    """Return the hash that names the table and separates its signatures from all others."""
    return digest("table", encode(descriptor))


def lobby_id_of(  # noqa: PLR0917  (what a lobby is about)
    host: bytes, name: str, nonce: bytes, seats: int, params: ParamsBytes, voters: int | None = None
) -> Digest:
    """Return the id of a lobby: the host cannot change what is in it after inviting.

    The number of voters is named only where not all vote.
    """
    terms: tuple[object, ...] = (host, name, nonce, seats, params)
    if voters is not None and voters != seats:
        terms = (*terms, voters)
    return digest("lobby", encode(terms))
