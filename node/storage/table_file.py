"""The table file, which defines a table and proves its founders' agreement (PROTOCOL 15).

It holds the descriptor (the table's genesis record), each founder's signed acceptance of that
descriptor, and the founders' network addresses.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated

import msgspec

from consensus.crypto.signing import (
    Domain,
    PublicKey,
    parse_envelope,
    sign_envelope,
    verify,
    verify_envelope,
)
from consensus.encoding import Bytes32, DecodeError, Digest, Record, decode_as, encode
from consensus.protocol.validators import Validators
from node.errors import OperatorError
from node.game.params import GameParams, decode_params
from node.game.registry import manifest_in, missing_package, rules_of_table
from node.game.rules import GameRules
from node.game.versions import KNOWN_RULES, NEWEST_RULES, release_of
from node.replica.descriptor_layouts import (
    UNBOUND_RULES,
    LayoutError,
    decode_any_rules,
    rules_version_in,
)
from node.replica.effects import PeerId
from node.replica.genesis import (
    ACCEPT_BYTES_MAX,
    MEMBERS_MAX,
    Addresses,
    Descriptor,
    Join,
    MemberKeys,
    chain_id_of,
    start_hash,
    validate_descriptor,
)
from node.replica.key_binding import are_keys_proven, bind_keys, is_key_proven, prove_key
from node.replica.membership import Member, Membership, genesis_members
from node.replica.names import validate_name
from node.replica.state import Snapshot
from node.storage.files import read_checksummed, read_record, write_atomic
from node.storage.keystore import Keys
from node.texts import Wording
from transport.base import parse_address

TABLE_BYTES_MAX = 128 << 10
TABLE_TAG = "table-file"
CHECKPOINT_BYTES_MAX = 16 << 20
"""Size limit of a checkpoint, in which a player with 64 bets takes about 2.2 kB."""
START_FILE, _START_TAG = "start.bin", "start-file"


class OtherVersionError(OperatorError):
    """A table file is intact, but was made for another version of the rules."""

    def __init__(self, message: Wording, program: str) -> None:
        """`program` names the software with which the table can be opened."""
        super().__init__(message)
        self.program = program


class MissingGameError(OtherVersionError):
    """A table file is intact, but its game's package is not installed in that edition."""

    def __init__(self, message: Wording, program: str, params: GameParams) -> None:
        """`params` are the table's."""
        super().__init__(message, program)
        self.params = params


def _other_version(directory: Path, version: int, advice: str) -> OtherVersionError:
    return OtherVersionError(
        f"the table in {directory} uses rules version {version}, but this version of "
        f"BitCraps uses {NEWEST_RULES}: {advice}",
        release_of(version),
    )


class Accept(Record, frozen=True):
    """The payload that each genesis member signs to accept the descriptor with this hash.

    `proof` shows that the member holds its consensus key (PROTOCOL 13.4).
    """

    chain_id: Bytes32
    proof: bytes


class SignedTable(Record, frozen=True):
    """A `Table` as it is stored and sent."""

    version: Annotated[int, msgspec.Meta(ge=1, le=1)]
    descriptor: Descriptor
    accepts: Annotated[
        tuple[Annotated[bytes, msgspec.Meta(max_length=ACCEPT_BYTES_MAX)], ...],
        msgspec.Meta(max_length=MEMBERS_MAX),
    ]
    addresses: Annotated[tuple[Addresses, ...], msgspec.Meta(max_length=MEMBERS_MAX)]


class _StartFile(Record, frozen=True):
    start: bytes
    checkpoint: bytes


def member_of(keys: Keys, nickname: str) -> MemberKeys:
    """Return the public keys of `keys` together with a nickname.

    Raises:
        OperatorError: The nickname is invalid.
    """
    if error_message := validate_name("nickname", nickname):
        raise OperatorError(error_message)
    public = keys.consensus.public_key, keys.dealing_public
    binding = bind_keys(keys.identity, *public)
    return MemberKeys(keys.identity.public_key, *public, nickname, binding)


def sign_join(keys: Keys, chain_id: bytes, join: Join) -> bytes:
    """Sign a join request. `chain_id` is the id of a table, or of a lobby (`lobby_id_of`)."""
    proof = b"" if join.guest else prove_key(keys.consensus, join.member.identity, chain_id)
    payload = encode(Join(join.member, join.guest, proof))
    return sign_envelope(keys.identity, Domain.JOIN, chain_id, payload)


def sign_accept(keys: Keys, descriptor: Descriptor) -> bytes:
    """Return this node's signed acceptance of a table descriptor."""
    chain_id = chain_id_of(descriptor)
    proof = prove_key(keys.consensus, keys.identity.public_key, chain_id)
    return sign_envelope(keys.identity, Domain.ACCEPT, chain_id, encode(Accept(chain_id, proof)))


def is_accepted_by(member: MemberKeys, descriptor: Descriptor, envelope: bytes) -> bool:
    """Return True if `envelope` is a valid acceptance of `descriptor`, signed by `member`."""
    chain_id = chain_id_of(descriptor)
    try:
        parsed = parse_envelope(envelope)
        accept = decode_as(parsed.payload, Accept)
    except DecodeError:
        return False
    is_proven = is_key_proven if descriptor.version == UNBOUND_RULES else are_keys_proven
    return (
        accept.chain_id == chain_id
        and verify_envelope(verify, PublicKey(member.identity), Domain.ACCEPT, chain_id, parsed)
        and is_proven(member.keys, accept.proof, member.identity, chain_id, verify)
    )


# Not a Struct, because the constructor must not accept the derived `chain_id`.
@dataclass(frozen=True, slots=True)
class Table:
    """A table descriptor with the genesis members' signed acceptances and known addresses.

    `accepts` and `addresses` are in the same order as the descriptor's members. A stored table
    that continues a game also has the snapshot of its `start`, and the encoded `checkpoint` from
    which that follows (PROTOCOL 15.6).
    """

    descriptor: Descriptor
    accepts: tuple[bytes, ...]
    addresses: tuple[tuple[str, ...], ...]
    start: bytes = field(default=b"", repr=False)
    checkpoint: bytes = field(default=b"", repr=False)
    chain_id: Digest = field(init=False)

    def __post_init__(self) -> None:
        """Compute the chain id from the descriptor."""
        object.__setattr__(self, "chain_id", chain_id_of(self.descriptor))

    @property
    def record(self) -> SignedTable:
        """The table in the form that is stored and sent."""
        return SignedTable(1, self.descriptor, self.accepts, self.addresses)

    def validate(self) -> str | None:
        """Check the descriptor, acceptances and addresses. Return an error message, or None."""
        members = self.descriptor.members
        if error_message := validate_descriptor(self.descriptor):
            return error_message
        if len(self.accepts) != len(members) or len(self.addresses) != len(members):
            return f"{len(self.accepts)} acceptances for {len(members)} members"
        for member, envelope in zip(members, self.accepts, strict=True):
            if not is_accepted_by(member, self.descriptor, envelope):
                return f"the acceptance of {member.nickname} has an invalid signature"
        return validate_addresses([text for texts in self.addresses for text in texts])

    def validators(self) -> Validators:
        """Return the validator set of epoch 0, whose leader order is seeded by the chain id."""
        members = self.descriptor.members
        keys = tuple(PublicKey(members[slot].consensus_key) for slot in self.descriptor.validators)
        return Validators(keys, self.chain_id)

    def first_members(self) -> tuple[Member, ...]:
        """Return the members before the first block, in slot order."""
        if not self.start:
            return genesis_members(self.descriptor)
        return Membership.from_leaves(decode_as(self.start, Snapshot).membership).members

    def slot_of(self, identity: bytes) -> PeerId | None:
        """Return a founder's index in the descriptor, which is its slot in a new game, or None."""
        for slot, member in enumerate(self.descriptor.members):
            if member.identity == identity:
                return PeerId(slot)
        return None


def validate_addresses(addresses: Sequence[str]) -> str | None:
    """Return an error message for the first address that cannot be parsed, or None."""
    for text in addresses:
        try:
            parse_address(text)
        except ValueError as error:
            return str(error)
    return None


def save_table(path: Path, table: Table) -> None:
    """Write the table file atomically. Raises `OperatorError` if the write fails."""
    if table.start:
        data = encode(_StartFile(table.start, table.checkpoint))
        write_atomic(path.with_name(START_FILE), _START_TAG, data, replace=True)
    write_atomic(path, TABLE_TAG, encode(table.record), replace=True)


def load_table(path: Path, *, needs_rules: bool = True) -> Table:
    """Read a table file and verify every genesis member's acceptance.

    Without `needs_rules`, any rules version with a readable layout is accepted. Such a table must
    not be executed.

    Raises:
        OtherVersionError: The file has another rules version, or a game that is not installed.
        OperatorError: The file is missing or corrupted, or has an invalid descriptor or acceptance.
    """
    remedy = "restore it from a backup or from another player's computer, or open a new table"
    data = read_checksummed(path, TABLE_TAG, TABLE_BYTES_MAX, remedy=remedy)
    try:
        if needs_rules and (version := rules_version_in(data, index=1)) not in KNOWN_RULES:
            raise _other_version(path.parent, version, _advice_to_play(version))
        record = decode_any_rules(data, SignedTable)
    except LayoutError as error:
        advice = f"open it with {release_of(error.version)}"
        raise _other_version(path.parent, error.version, advice) from None
    except DecodeError as error:
        raise OperatorError(f"{path} is not a table file: {error}") from None
    carried, start_path = _StartFile(b"", b""), path.with_name(START_FILE)
    if record.descriptor.start:
        carried = read_record(
            start_path, _START_TAG, 2 * CHECKPOINT_BYTES_MAX, _StartFile, remedy=remedy
        )
    if start_hash(carried.start) != record.descriptor.start:
        raise OperatorError(f"{start_path} belongs to another table")
    table = Table(
        record.descriptor, record.accepts, record.addresses, carried.start, carried.checkpoint
    )
    if error_message := table.validate():
        raise OperatorError(f"{path} contains an invalid table: {error_message}")
    if needs_rules:
        _require_package(table)
    return table


def _require_package(table: Table) -> None:
    with suppress(DecodeError):  # `params_of` reports that.
        params = decode_params(table.descriptor.params)
        if (manifest := manifest_in(params.rules)) and (missing := missing_package(params.rules)):
            raise MissingGameError(missing, f"{manifest.name} {manifest.version}", params)


def _advice_to_play(version: int) -> str:
    if version > NEWEST_RULES:
        return "update BitCraps"
    return f"start a new game, which keeps your standings, or open it with {release_of(version)}"


def params_of(table: Table) -> GameParams:
    """Decode a table's parameters. Raises `OperatorError` if this version cannot read them."""
    try:
        return decode_params(table.descriptor.params)
    except DecodeError as error:
        raise OperatorError(
            f"cannot read the table parameters of {table.descriptor.name!r}: {error}"
        ) from None


def rules_of(table: Table) -> GameRules:
    """Return the game rules of a table. Raises `OperatorError` if its house rules are invalid."""
    rules = rules_of_table(params_of(table))
    if isinstance(rules, str):
        raise OperatorError(f"invalid house rules for table {table.descriptor.name!r}: {rules}")
    return rules
