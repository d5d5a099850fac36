"""The descriptor that creates a table, and the request to join one (PROTOCOL 15).

The chain id is the hash of the descriptor, so a signature that covers the chain id also covers
every table parameter. This module only defines and validates the data. `node/group/next_table`
exchanges it between players.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated

import msgspec

from consensus.crypto.signing import SIGNATURE_BYTES, is_acceptable_key, key_id
from consensus.encoding import (
    DIGEST_BYTES,
    Bytes32,
    DecodeError,
    Digest,
    Record,
    Uint,
    digest,
    encode,
)
from node.game.options import Bit
from node.game.params import CHIPS_MAX, PEOPLE_MAX, Chips, GameParams, decode_params
from node.game.versions import KNOWN_RULES, NEWEST_RULES
from node.replica.key_binding import Binding, BoundKeys
from node.replica.names import NAME_CHARS_MAX, name_key, validate_name

MEMBERS_MAX = 16
ORIGINS_MAX = 32
"""How many of a game's earlier tables a descriptor names. The oldest are dropped first."""
ADDRESSES_MAX = 8
ADDRESS_CHARS_MAX = 80
NONCE_BYTES = 16
SECRET_BYTES = 16
ACCEPT_BYTES_MAX = 192
"""Maximum size of a signed acceptance. The envelope for its 101-byte payload takes 185 bytes."""

Text = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX)]
AddressText = Annotated[str, msgspec.Meta(min_length=3, max_length=ADDRESS_CHARS_MAX)]
Addresses = Annotated[tuple[AddressText, ...], msgspec.Meta(max_length=ADDRESSES_MAX)]
Bytes16 = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
Indices = Annotated[
    tuple[Annotated[int, msgspec.Meta(ge=0, lt=MEMBERS_MAX)], ...],
    msgspec.Meta(min_length=1, max_length=MEMBERS_MAX),
]


ParamsBytes = Annotated[bytes, msgspec.Meta(max_length=16 << 10)]
"""An encoded `GameParams`. The lobby treats it as opaque bytes, and the game decodes it."""


class MemberKeys(Record, frozen=True):
    """A member's three public keys, its nickname, and the binding of the keys (PROTOCOL 13.4)."""

    identity: Bytes32
    consensus_key: Bytes32
    dealing_key: Bytes32
    nickname: Text
    binding: Binding = b""

    @property
    def keys(self) -> BoundKeys:
        """The consensus and dealing keys, with their binding."""
        return BoundKeys(self.consensus_key, self.dealing_key, self.binding)


class Origin(Record, frozen=True):
    """An earlier table of a game, and the block from which the game was carried on.

    `validators` are the nicknames of that table's validators after the block, in sorted order.
    """

    chain_id: Bytes32
    height: Uint
    block: Bytes32
    validators: Annotated[tuple[Text, ...], msgspec.Meta(max_length=MEMBERS_MAX)]


class Descriptor(Record, frozen=True):
    """The genesis record of a table: its name, members and table parameters.

    Attributes:
        version: The version of the table's rules, which `params` repeats.
        nonces: The random number that each member drew for this table.
        members: The founders, sorted by consensus key.
        validators: The validators of the first epoch, as indices into `members`.
        stacks: Each member's opening stack, which counts as a buy-in, or 0 in a continued game.
        group: The id that all games of the same group of players share.
        keeps_stacks: 1 if a player enters the game with their last closing stack, 0 with the
            buy-in. A table that continues a game has that game's value.
        continues: The chain id of the first table of the game that this table continues, or b"".
        people: Nicknames in the order of their colors. It may list guests and absent players.
        origins: The tables from which the game was carried to this one, oldest first.
        start: The `start_hash` of the carried state, in which members have their earlier slots.
    """

    version: Annotated[int, msgspec.Meta(ge=KNOWN_RULES[0], le=NEWEST_RULES)]
    name: Text
    nonces: Annotated[tuple[Bytes16, ...], msgspec.Meta(max_length=MEMBERS_MAX)]
    members: Annotated[tuple[MemberKeys, ...], msgspec.Meta(min_length=1, max_length=MEMBERS_MAX)]
    validators: Indices
    stacks: Annotated[tuple[Chips, ...], msgspec.Meta(min_length=1, max_length=MEMBERS_MAX)]
    params: ParamsBytes
    group: Bytes16
    keeps_stacks: Bit
    continues: Annotated[bytes, msgspec.Meta(max_length=DIGEST_BYTES)]
    people: Annotated[tuple[Text, ...], msgspec.Meta(max_length=PEOPLE_MAX)]
    origins: Annotated[tuple[Origin, ...], msgspec.Meta(max_length=ORIGINS_MAX)] = ()
    start: Annotated[bytes, msgspec.Meta(max_length=DIGEST_BYTES)] = b""

    @property
    def start_height(self) -> int:
        """The height before the table's first block. A move counts as one block."""
        return self.origins[-1].height + 1 if self.origins else 0


class Join(Record, frozen=True):
    """A join request, which the applicant signs for one table or for a group's lobby.

    `guest` is 1 for a phone, which has no node and never votes. `proof` is a computer's key proof
    (PROTOCOL 13.4), which `sign_join` fills in. A phone needs none.
    """

    member: MemberKeys
    guest: Bit = 0
    proof: Annotated[bytes, msgspec.Meta(max_length=SIGNATURE_BYTES)] = b""


def build_descriptor(
    name: str,
    nonce: bytes,
    members: Sequence[MemberKeys],
    params: ParamsBytes,
    validator_count: int | None = None,
    *,
    group: bytes | None = None,
    stacks: Mapping[bytes, int] | None = None,
    keeps_stacks: bool = False,
    continues: bytes = b"",
    people: Sequence[str] = (),
    nonces: Mapping[bytes, bytes] | None = None,
) -> Descriptor:
    """Return the descriptor for a new table at which all `members` play.

    The first `validator_count` members become validators. By default, all of them do. Without a
    `group`, the table starts a new group, whose id is the nonce. `stacks` maps identity keys to
    opening stacks, and a member who is not in it gets the buy-in. Likewise, a member who is not in
    `nonces` gets `nonce`.
    """
    validators = members[: len(members) if validator_count is None else validator_count]
    ordered = tuple(sorted(members, key=lambda member: member.consensus_key))
    validator_slots = tuple(slot for slot, member in enumerate(ordered) if member in validators)
    decoded = _read_params(params)
    opening = tuple((stacks or {}).get(member.identity, decoded.buy_in) for member in ordered)
    drawn = tuple((nonces or {}).get(member.identity, nonce) for member in ordered)
    return Descriptor(
        decoded.rules_version, name, drawn, ordered, validator_slots, opening, params,
        group or nonce, int(keeps_stacks), continues, tuple(people[:PEOPLE_MAX]),
    )  # fmt: skip


def start_hash(snapshot: bytes) -> bytes:
    """Return the value of `Descriptor.start` for the snapshot of a start, or b"" for none."""
    return snapshot and digest("start", snapshot)


def color_order(descriptor: Descriptor, nicknames: Iterable[str]) -> dict[str, str]:
    """Return all people of a table in the order that assigns their colors (PROTOCOL 16.2).

    The result maps each person's normalized name (`name_key`) to their nickname. The people named
    in the table's founding record, `descriptor`, come first. They are followed by `nicknames`,
    which must list the table's members in the order of their member numbers.
    """
    return {name_key(name): name for name in (*descriptor.people, *nicknames)}


def colors_of(descriptor: Descriptor, nicknames: Sequence[str]) -> list[int]:
    """Return the number of each member's color, given their nicknames in slot order."""
    numbers = {key: number for number, key in enumerate(color_order(descriptor, nicknames))}
    return [numbers[name_key(name)] for name in nicknames]


def _read_params(params: ParamsBytes) -> GameParams:
    """Decode table parameters. If they are malformed, return ones with no buy-in and no bank."""
    try:
        return decode_params(params)
    except DecodeError:
        return GameParams(buy_in=0, bank=0)


def validate_members(members: Sequence[MemberKeys]) -> str | None:
    """Check that these members can share a table. Return an error message, or None.

    Keys are validated once, here. They must be canonical and of prime order (PROTOCOL 3). No two
    members may share a key or a key id, or have nicknames that differ only in case.
    """
    for member in members:
        if error := validate_name("nickname", member.nickname):
            return error
        for key in (member.identity, member.consensus_key):
            if not is_acceptable_key(key):
                return f"{member.nickname} has an invalid Ed25519 key"
    names = {name_key(member.nickname) for member in members}
    if len(names) != len(members):
        return "two members have the same nickname"
    key_ids = {key_id(key) for member in members for key in (member.identity, member.consensus_key)}
    dealing_keys = {member.dealing_key for member in members}
    if len(key_ids) != 2 * len(members) or len(dealing_keys) != len(members):
        return "two keys at the table are identical or share a key id"
    return None


def validate_descriptor(descriptor: Descriptor) -> str | None:
    """Check a descriptor before signing it. Return an error message, or None if it is valid."""
    members = descriptor.members
    if error := validate_name("table name", descriptor.name):
        return error
    if error := validate_members(members):
        return error
    named = (*descriptor.people, *(n for origin in descriptor.origins for n in origin.validators))
    if error := next(filter(None, (validate_name("nickname", name) for name in named)), None):
        return error
    if len(descriptor.continues) not in {0, DIGEST_BYTES}:
        return f"the id of the continued game has {len(descriptor.continues)} bytes"
    params = _read_params(descriptor.params)
    if descriptor.version in KNOWN_RULES and descriptor.version != params.rules_version:
        return f"its parameters are not those of rules version {descriptor.version}"
    if not bool(descriptor.continues) == bool(descriptor.origins) == bool(descriptor.start):
        return "a table has an origin and a start exactly if it continues a game"
    keys = [member.consensus_key for member in members]
    if keys != sorted(keys):
        return "the members are not sorted by consensus key"
    if len(descriptor.stacks) != len(members):
        return f"{len(descriptor.stacks)} opening stacks for {len(members)} members"
    if len(descriptor.nonces) != len(members):
        return f"{len(descriptor.nonces)} nonces for {len(members)} members"
    barred = params.barred
    if founder := next((member for member in members if key_id(member.identity) in barred), None):
        return f"{founder.nickname} is barred from the table"
    if (total := params.bank + sum(descriptor.stacks)) > CHIPS_MAX:
        return f"{total} chips in total; a table can have at most {CHIPS_MAX}"
    validators = descriptor.validators
    if list(validators) != sorted(dict.fromkeys(validators)) or validators[-1] >= len(members):
        return "the validators must be distinct member slots in ascending order"
    return None


def chain_id_of(descriptor: Descriptor) -> Digest:
    """Return the chain id, the hash that identifies a table and binds signatures to it."""
    return digest("table", encode(descriptor))


def lobby_id_of(group: bytes) -> Digest:
    """Return the id of a group's lobby, which replaces the chain id in a join request to it."""
    return digest("lobby", group)
