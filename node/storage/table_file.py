"""A table as the folder of a member keeps it: terms, everybody's consent, addresses (PROTOCOL 15)."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated

import msgspec

from consensus.crypto.signing import (
    Domain,
    PublicKey,
    is_acceptable_key,
    parse_envelope,
    sign_envelope,
    verify,
    verify_envelope,
)
from consensus.encoding import Bytes32, DecodeError, Digest, Record, decode, decode_as, encode
from consensus.protocol.validators import Validators
from node.errors import OperatorError
from node.game.params import GameParams, decode_params
from node.game.registry import rules_of_table
from node.game.rules import GameRules
from node.replica.effects import PeerId
from node.replica.genesis import (
    ACCEPT_BYTES_MAX,
    MEMBERS_MAX,
    RULES_VERSION,
    Addresses,
    Descriptor,
    Join,
    MemberKeys,
    chain_id_of,
    validate_descriptor,
)
from node.replica.names import validate_name
from node.storage.files import read_checksummed, write_atomic
from node.storage.keystore import Keys
from transport.base import parse_address

TABLE_BYTES_MAX = 64 << 10
TABLE_TAG = "table-file"


class Accept(Record, frozen=True):
    """What every seat signs: the terms, by their hash."""

    chain_id: Bytes32


class _TableFile(Record, frozen=True):
    version: Annotated[int, msgspec.Meta(ge=1, le=1)]
    descriptor: Descriptor
    accepts: Annotated[
        tuple[Annotated[bytes, msgspec.Meta(max_length=ACCEPT_BYTES_MAX)], ...],
        msgspec.Meta(max_length=MEMBERS_MAX),
    ]
    addresses: Annotated[tuple[Addresses, ...], msgspec.Meta(max_length=MEMBERS_MAX)]


def member_of(keys: Keys, nickname: str) -> MemberKeys:
    """Return the public half of `keys` under a nickname.

    Raises:
        OperatorError: The nickname breaks a rule.
    """
    if problem := validate_name("nickname", nickname):
        raise OperatorError(problem)
    return MemberKeys(
        keys.identity.public_key, keys.consensus.public_key, keys.dealing_public, nickname
    )


def sign_join(keys: Keys, lobby_id: bytes, join: Join) -> bytes:
    """Return the Join envelope; it holds for this lobby only."""
    return sign_envelope(keys.identity, Domain.JOIN, lobby_id, encode(join))


def open_join(lobby_id: bytes, envelope: bytes) -> Join:
    """Return the Join of a well-formed, well-signed envelope; raises `DecodeError`."""
    parsed = parse_envelope(envelope)
    join = decode_as(parsed.payload, Join)
    key = PublicKey(join.member.identity)
    if not is_acceptable_key(key) or not verify_envelope(
        verify, key, Domain.JOIN, lobby_id, parsed
    ):
        raise DecodeError("the signature of the Join does not verify")
    return join


def sign_accept(keys: Keys, descriptor: Descriptor) -> bytes:
    """Return this node's consent to every term of the descriptor."""
    chain_id = chain_id_of(descriptor)
    return sign_envelope(keys.identity, Domain.ACCEPT, chain_id, encode(Accept(chain_id)))


def is_accepted_by(member: MemberKeys, descriptor: Descriptor, envelope: bytes) -> bool:
    """Say whether `envelope` is the consent of `member` to this descriptor."""
    chain_id = chain_id_of(descriptor)
    try:
        parsed = parse_envelope(envelope)
    except DecodeError:
        return False
    return parsed.payload == encode(Accept(chain_id)) and verify_envelope(
        verify, PublicKey(member.identity), Domain.ACCEPT, chain_id, parsed
    )


@dataclass(frozen=True, slots=True)
class Table:
    """A descriptor that every member has accepted, with what is known of their addresses.

    `accepts` and `addresses` are in member order, which is validator and player order too.
    """

    descriptor: Descriptor
    accepts: tuple[bytes, ...]
    addresses: tuple[tuple[str, ...], ...]
    chain_id: Digest = field(init=False)

    def __post_init__(self) -> None:
        """Name the chain."""
        object.__setattr__(self, "chain_id", chain_id_of(self.descriptor))

    def problem(self) -> str | None:
        """Return why this is not a table that all its members agreed to, or None."""
        members = self.descriptor.members
        if problem := validate_descriptor(self.descriptor):
            return problem
        if len(self.accepts) != len(members) or len(self.addresses) != len(members):
            return f"{len(self.accepts)} consents for {len(members)} members"
        for member, envelope in zip(members, self.accepts, strict=True):
            if not is_accepted_by(member, self.descriptor, envelope):
                return f"the consent of {member.nickname} does not verify"
        return validate_addresses([text for texts in self.addresses for text in texts])

    def validators(self) -> Validators:
        """Return the voters of epoch 0; their leader order is seeded by the chain id."""
        members = self.descriptor.members
        keys = tuple(PublicKey(members[at].consensus_key) for at in self.descriptor.validators)
        return Validators(keys, self.chain_id)

    def slot_of(self, identity: bytes) -> PeerId | None:
        """Return the slot of the founder with this identity key, or None for a stranger."""
        for slot, member in enumerate(self.descriptor.members):
            if member.identity == identity:
                return PeerId(slot)
        return None


def validate_addresses(addresses: Sequence[str]) -> str | None:
    """Return why one of these is not an address to dial, or None."""
    for text in addresses:
        try:
            parse_address(text)
        except ValueError as error:
            return str(error)
    return None


def save_table(path: Path, table: Table) -> None:
    """Write the table to `path`, whole or not at all; raises `OperatorError`."""
    record = _TableFile(1, table.descriptor, table.accepts, table.addresses)
    write_atomic(path, TABLE_TAG, encode(record), replace=True)


def load_table(path: Path) -> Table:
    """Read the table from `path` and check everybody's consent.

    Raises:
        OperatorError: The file is missing, damaged, for other rules than this program's, or not of a
            table all members agreed to.
    """
    data = read_checksummed(path, TABLE_TAG, TABLE_BYTES_MAX)
    try:
        if (version := rules_version(data)) != RULES_VERSION:
            raise OperatorError(_other_rules(path.parent, version))
        record = decode_as(data, _TableFile)
    except DecodeError as error:
        raise OperatorError(f"{path} is not a table file: {error}") from None
    table = Table(record.descriptor, record.accepts, record.addresses)
    if problem := table.problem():
        raise OperatorError(f"{path} is not a table to play at: {problem}")
    return table


def rules_version(data: bytes) -> int:
    """Return the version in the descriptor of a table file of any version; raises `DecodeError`."""
    match decode(data):
        case [_, [int(version), *_], *_]:
            return version
        case _:
            raise DecodeError("it has no descriptor")


def _other_rules(folder: Path, version: int) -> str:
    todo = (
        "update BitCraps"
        if version > RULES_VERSION
        else (
            f"`bitcraps status --data {folder}` shows everybody's chips, to begin a new table with"
        )
    )
    return (
        f"the table in {folder} is for rules version {version} and this BitCraps plays by "
        f"{RULES_VERSION}, so it cannot go on here: {todo}"
    )


def params_of(table: Table) -> GameParams:
    """Return the game's terms; raises `OperatorError` if this version knows no such terms."""
    try:
        return decode_params(table.descriptor.params)
    except DecodeError as error:
        raise OperatorError(
            f"the terms of {table.descriptor.name!r} cannot be read: {error}"
        ) from None


def rules_of(table: Table) -> GameRules:
    """Return the rules of the game that a table plays; raises `OperatorError`."""
    rules = rules_of_table(params_of(table).rules)
    if isinstance(rules, str):
        raise OperatorError(f"the house rules of {table.descriptor.name!r}: {rules}")
    return rules
