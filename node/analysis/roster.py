"""Read the members of a table, and their operations, from a run that cannot be replayed.

The records here name only the first fields of each layout, which all releases share.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from consensus.crypto.signing import key_id, parse_envelope
from consensus.encoding import Bytes32, DecodeError, Record, Uint, convert_as, decode_as
from consensus.protocol.effects import Recovered
from consensus.protocol.validators import quorum
from node.game.params import decode_params
from node.game.registry import rules_of_table
from node.game.rules import GameRules
from node.proofs.receipt import MemberName, operation_text
from node.recording.entries import RunStart
from node.recording.hash_substitution import set_substitutions
from node.recording.run_summary import RunReport
from node.replica.membership import Admit, ValidatorSlots
from node.replica.mempool import AnyOperation
from node.replica.names import validate_name
from node.replica.state import BlockPosition

UNKNOWN_OPERATION = "an operation that this version cannot read"


class _Snapshot(Record, frozen=True, forbid_unknown_fields=False):
    position: BlockPosition
    closed: Any
    game: Any
    membership: tuple[bytes, ...]


class _EpochLeaf(Record, frozen=True, forbid_unknown_fields=False):
    epoch: Uint
    start_ms: Uint
    validator_slots: ValidatorSlots


class _Applicant(Record, frozen=True, forbid_unknown_fields=False):
    identity: Bytes32
    consensus_key: Bytes32
    dealing_key: Bytes32
    nickname: str


class _Join(Record, frozen=True, forbid_unknown_fields=False):
    member: _Applicant


@dataclass(slots=True)
class Roster:
    """The members during a run, from its start and from the last report that the node saved in it.

    Attributes:
        names: The nicknames by slot. Those who joined after that report are missing.
        me: The slot of the node's own player, if it is known.
        validators: The slots of the last known validators.
        validator_counts: The number of validators in each epoch of which it is known.
        height: The height of the state with which the run starts.
        rules: The table's game, unless this version cannot load it. It only names the bets.
    """

    names: tuple[str, ...] = ()
    me: int | None = None
    validators: tuple[int, ...] = ()
    validator_counts: dict[int, int] = field(default_factory=dict)
    height: int = 0
    rules: GameRules | None = None
    _slots: dict[bytes, int] = field(default_factory=dict)  # By the id of the identity key.

    @classmethod
    def of(cls, start: RunStart, recovered: Recovered, saved: Sequence[RunReport]) -> Roster:
        """Return as much as can be decoded."""
        set_substitutions(dict(start.hashes))  # Key ids are hashes.
        roster = cls()
        with suppress(DecodeError):
            rules = rules_of_table(decode_params(start.params))
            roster.rules = None if isinstance(rules, str) else rules
        with suppress(DecodeError):
            roster._read_state(start, recovered)
        for report in (each.report for each in saved):
            roster.names, roster.me, roster.validators = report.names, report.me, report.validators
            roster.validator_counts |= {epoch: len(each) for epoch, each in report.leaders.items()}
        return roster

    def _read_state(self, start: RunStart, recovered: Recovered) -> None:
        leaves, epoch = start.members, _EpochLeaf(0, 0, start.validators)
        if state := (recovered.snapshot.state if recovered.snapshot else start.carried):
            snapshot = decode_as(state, _Snapshot, is_trusted=True)
            leaves, self.height = snapshot.membership[:-1], snapshot.position.height
            epoch = decode_as(b"".join(snapshot.membership[-1:]), _EpochLeaf)
        members = [decode_as(leaf, MemberName) for leaf in leaves]
        if any(validate_name("nickname", member.nickname) for member in members):
            raise DecodeError("a nickname is invalid")
        self.names = tuple(member.nickname for member in members)
        self._slots = {key_id(member.identity): slot for slot, member in enumerate(members)}
        self.me = self._slots.get(key_id(start.keys[0]))
        self.validators = tuple(slot for slot in epoch.validator_slots if slot < len(members))
        if self.validators:
            self.validator_counts[epoch.epoch] = len(self.validators)

    @property
    def quorum(self) -> int:
        """The quorum of `validators`."""
        return quorum(max(len(self.validators), 1))

    def note_applicants(self, payload: bytes) -> None:
        """Learn the keys of the members whom an action admits, so that their bets have a name."""
        for operation in _operations(payload):
            with suppress(ValueError):  # It may name a pending request, or have been refused.
                if isinstance(operation, Admit):
                    member = decode_as(parse_envelope(operation.join).payload, _Join).member
                    slot = self.names.index(member.nickname)
                    self._slots.setdefault(key_id(member.identity), slot)

    def operations(self, action: bytes) -> list[tuple[int, AnyOperation | None]]:
        """Return each operation of a signed action with the signer's slot, or -1 if it is unknown.

        An operation that this version cannot decode is None. A malformed action has no operations.
        """
        try:
            envelope = parse_envelope(action)
        except DecodeError:
            return []
        return [(self._slots.get(envelope.kid, -1), each) for each in _operations(envelope.payload)]

    def slot_of(self, kid: bytes) -> int | None:
        """Return the slot of the member whose identity key has this id, if it is known."""
        return self._slots.get(kid)

    def text_of(self, operation: AnyOperation | None) -> str:
        """Describe an operation as a verb phrase."""
        if operation is None:
            return UNKNOWN_OPERATION
        return operation_text(operation, self.rules, dict(enumerate(self.names)))


def _operations(payload: bytes) -> list[AnyOperation | None]:
    try:
        _, values = decode_as(payload, tuple[Uint, list[Any]])
    except DecodeError:
        return []
    return [*map(to_operation, values)]


class _Wrapped(Record, frozen=True):
    """msgspec keeps the schema of a record, but analyzes a bare union again for each value."""

    operation: AnyOperation


def to_operation(value: object) -> AnyOperation | None:
    """Convert a decoded value to an operation, or to None if this version has no such one."""
    try:
        return convert_as([value], _Wrapped).operation
    except DecodeError:
        return None
