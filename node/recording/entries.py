"""Entry types of a recording: the start of each run, followed by every input.

A run is a stretch of a recording that can be replayed on its own. A replica is deterministic, so
its inputs and the results of its calls to the environment fully describe its behavior.

Entries contain no secrets. Private keys are replaced by their public keys, dice shares are zeros
until they are revealed, and signatures are recorded as call results.
"""

import enum
from collections.abc import Iterable, Sequence
from typing import Annotated, TypeAlias

import msgspec

from consensus.encoding import Bytes32, DecodeError, Record, Uint, convert_as, decode, encode
from consensus.protocol.effects import (
    ActionLogged,
    BlockLogged,
    CertificateLogged,
    DealCertificateLogged,
    EpochKeysLogged,
    EvidenceLogged,
    FetchedLogged,
    FinalLogged,
    FloorLogged,
    LogRecord,
    Recovered,
    RollLogged,
    SealLogged,
    SharesLogged,
    SnapshotLogged,
    VoteLogged,
)
from consensus.vss.dealing import redact_plaintext
from node.errors import without_secrets
from node.game.params import PLAYERS_MAX
from node.replica.replica import Setup

TIME_MS_MAX = 253_402_128_000_000
"""Exclusive upper bound on the Unix times in a recording.

It is two days before the year 10,000, because `datetime` cannot represent that year.
"""
WallMs: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=TIME_MS_MAX)]
CallResult: TypeAlias = bytes | tuple[bytes, ...]
"""Result of a replica's call to its environment: a signer, the block store or a dice key."""
Overrides: TypeAlias = tuple[tuple[Uint, Uint], ...]
"""The recorded call results that differ from their expected value, as (call number, result).

There are two cases: a signature that failed verification, and a message that took longer to process
than estimated.
"""


RUN_START, INPUT, BARE_INPUT, RUN_REPORT = 0, 1, 2, 3
"""The type tag that is the first element of an encoded entry."""


class InputKind(enum.IntEnum):
    """Type of a recorded input.

    Each value before `END` names a `Replica` method. The replica never receives the others.
    """

    START = 0
    PEER_UP = 1
    RECEIVE = 2
    SUBMIT = 3
    FORWARD = 4
    ENTROPY = 5
    DEADLINE = 6
    PEER_DOWN = 7
    END = 8
    """The last entry of a run, with the error that ended it, if any. A killed node has none."""
    SLOW_SYNC = 9
    """A slow write to the disk, dated at its start. The argument is its duration in ms."""
    NOTE = 10
    """An observation. The argument is an encoded `Note`."""
    CUT = 11
    """The recording failed with this entry's error. Only the run's `END` can follow."""


SLOW_LINK = b"slow"
"""The data of a recorded `PEER_UP` input if the new link is slow, for example over Bluetooth.

For any other link, the data is empty.
"""
_PEER_KINDS = {InputKind.PEER_UP, InputKind.PEER_DOWN, InputKind.RECEIVE}
_SINGLE_ARGUMENT_KINDS = {
    InputKind.PEER_UP, InputKind.PEER_DOWN, InputKind.ENTROPY, InputKind.SLOW_SYNC, InputKind.NOTE
}  # fmt: skip


LATE = 1
"""The number in the argument of a late `NOTE`, which a node appends to a run that is over.

Such a note quotes a log line that the run could not take, or one of a later start that failed. It
does not extend the run, and its monotonic time is 0.
"""


def is_late_note(kind: int, arguments: Sequence[tuple[int, bytes]]) -> bool:
    """Return True if these are the fields of an input that is a `LATE` note."""
    return kind == InputKind.NOTE and any(number == LATE for number, _ in arguments)


def describe_error(error: BaseException | None) -> str:
    """Format an exception for storage in an entry; return "" for None."""
    return "" if error is None else f"{type(error).__name__}: {without_secrets(str(error))}"


class RunStart(Record, frozen=True, tag=RUN_START):
    """First entry of a run: the node's identity, its table and its recovered state."""

    version: str
    """The BitCraps version that wrote the entry. Another version may behave differently."""
    same_process: Annotated[int, msgspec.Meta(ge=0, le=1)]
    """1 if the same process wrote the previous run, so the node did not restart in between."""
    chain_id: Bytes32
    members: tuple[bytes, ...]
    """The genesis members, as encoded `Member` records."""
    validators: tuple[Uint, ...]
    params: bytes
    keys: tuple[Bytes32, Bytes32, Bytes32]
    """The public identity key, consensus key and dice key."""
    slots: Annotated[int, msgspec.Meta(ge=0, le=PLAYERS_MAX)]
    signing_floor: tuple[Uint, ...]
    """The (epoch, view) up to which the node may have cast votes that its journal lacks.

    This is the node's `SigningFloor`. If its view is unknown, the tuple has only the epoch.
    """
    recovered: tuple[tuple[Uint, bytes], ...]
    results: tuple[CallResult, ...]
    overrides: Overrides
    error: str
    """The exception that startup raised, or ""."""
    hashes: tuple[tuple[Bytes32, Bytes32], ...] = ()
    """Hashes that let a recording be replayed after its names were replaced by pseudonyms.

    Each pair is (hash of the data with pseudonyms, hash of the original data). A recording that
    still has its real names has no pairs.
    """
    carried: bytes = b""
    """`Setup.start`, unless `recovered` has a later snapshot."""


class Input(Record, frozen=True, tag=INPUT):
    """One recorded call of a replica method, with monotonic and wall-clock time in ms.

    `arguments` holds (sender, frame) pairs, (ticket, operation) pairs or a single value, depending
    on `kind`.
    """

    kind: Annotated[int, msgspec.Meta(ge=0, le=max(InputKind).value)]
    mono_ms: Uint
    wall_ms: WallMs
    arguments: tuple[tuple[Uint, bytes], ...]
    results: tuple[CallResult, ...]
    overrides: Overrides
    error: str
    """The exception that the call raised, which stopped the node, or ""."""

    def __post_init__(self) -> None:
        """Raise `msgspec.ValidationError` if the arguments do not fit the kind."""
        if (self.kind in _SINGLE_ARGUMENT_KINDS and len(self.arguments) != 1) or (
            self.kind in _PEER_KINDS and any(peer >= PLAYERS_MAX for peer, _ in self.arguments)
        ):
            raise msgspec.ValidationError(f"invalid arguments for an input of kind {self.kind}")


class BareInput(Record, frozen=True, tag=BARE_INPUT):
    """Compact form of an `Input` that has no call results, overrides or error.

    Most inputs are of this form, which takes half as long to record.
    """

    kind: Annotated[int, msgspec.Meta(ge=0, le=max(InputKind).value)]
    mono_ms: Uint
    wall_ms: WallMs
    arguments: tuple[tuple[Uint, bytes], ...]

    def to_input(self) -> Input:
        """Return the equivalent `Input`."""
        return Input(self.kind, self.mono_ms, self.wall_ms, self.arguments, (), (), "")


class RunReportEntry(Record, frozen=True, tag=RUN_REPORT):
    """The node's own summary of the current run so far, as encoded `RunReport`s.

    This entry is always alone in its segment. Replaying the run produces the same reports.
    """

    reports: bytes


Entry: TypeAlias = RunStart | Input

_RECOVERED_TYPES: tuple[type[LogRecord], ...] = (
    SnapshotLogged,
    BlockLogged,
    FinalLogged,
    RollLogged,
    VoteLogged,
    CertificateLogged,
    FloorLogged,
    SharesLogged,
    DealCertificateLogged,
    ActionLogged,
    EpochKeysLogged,
    SealLogged,
    FetchedLogged,
    EvidenceLogged,
)
"""Journal record types that recovery can return. A recording stores the index in this tuple."""


def redact_secrets(record: LogRecord, setup: Setup) -> LogRecord:
    """Return a journal record with private keys replaced by public keys and shares zeroed."""
    match record:
        case SharesLogged():
            return msgspec.structs.replace(record, shares=redact_plaintext(record.shares))
        case EpochKeysLogged():
            vote, dice = derive_public_keys(record.vote_seed, record.box_secret, setup)
            return msgspec.structs.replace(record, vote_seed=vote, box_secret=dice)
        case _:
            return record


def derive_public_keys(vote_seed: bytes, box_secret: bytes, setup: Setup) -> tuple[bytes, bytes]:
    """Return the public consensus key and dice key for an epoch's secrets."""
    return setup.make_signer(vote_seed).public_key, setup.make_dice_key(box_secret).public_key


def encode_recovered(recovered: Recovered, setup: Setup) -> tuple[tuple[int, bytes], ...]:
    """Encode the records that a node recovered from its journal, with secrets redacted."""
    records: Iterable[LogRecord] = (
        *(() if recovered.snapshot is None else (recovered.snapshot,)),
        *recovered.blocks, *recovered.finals, *recovered.rolls, *recovered.votes,
        *recovered.certificates, *recovered.floors, *recovered.shares,
        *recovered.deal_certificates, *recovered.actions, *recovered.epoch_keys,
        *recovered.seals, *recovered.fetched, *recovered.evidence,
    )  # fmt: skip
    return tuple(
        (
            _RECOVERED_TYPES.index(type(record)),
            encode(msgspec.structs.astuple(redact_secrets(record, setup))),
        )
        for record in records
    )


def decode_recovered(records: Iterable[tuple[int, bytes]]) -> Recovered:
    """Decode the recovered records of a run; raise `DecodeError` if one is malformed."""
    decoded = []
    for type_index, data in records:
        values = decode(data)
        if type_index >= len(_RECOVERED_TYPES) or not isinstance(values, list):
            raise DecodeError(f"the recording has a malformed journal record of type {type_index}")
        record_type = _RECOVERED_TYPES[type_index]
        fields = dict(zip(record_type.__struct_fields__, values, strict=False))
        decoded.append(convert_as(fields, record_type))
    return Recovered.of(decoded)
