"""What a recording is made of: the start of each run and, behind it, every input (PROTOCOL 9).

A replica answers the same to the same inputs, so these and what its surroundings answered meanwhile are
all of a node's evening. No secret is among them. Private keys stand here as their public halves, the
shares of dice as zeros until they were shown to everybody; signatures are what a signer answered.
"""

import enum
from collections.abc import Iterable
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
from consensus.vss.dealing import blind_text
from node.game.params import PLAYERS_MAX
from node.replica.replica import Setup

Answer: TypeAlias = bytes | tuple[bytes, ...]
"""What the surroundings of a replica answered it: a signer, a store, a key for dice."""
Odd: TypeAlias = tuple[tuple[Uint, Uint], ...]
"""Answers that were not the usual ones, each behind its number: signatures that do not verify, messages
that took longer than their price."""


RUN_BEGINS, INPUT, BARE_INPUT, RUN_TOLD = 0, 1, 2, 3
"""What an entry begins with."""


class Kind(enum.IntEnum):
    """Which input it was: the methods of `Replica`, then what it is not told."""

    START = 0
    PEER_UP = 1
    RECEIVE = 2
    SUBMIT = 3
    RELAY = 4
    ENTROPY = 5
    DEADLINE = 6
    PEER_DOWN = 7
    END = 8
    """The last entry of a run, with what it ended of; of a node that was killed it is missing."""


def describe(error: BaseException | None) -> str:
    """Return what an error is, as an entry has it; empty without one."""
    return "" if error is None else f"{type(error).__name__}: {error}"


class RunBegins(Record, frozen=True, tag=RUN_BEGINS):
    """A node that starts: who it is, at which table, and what it resumed from."""

    program: str
    """The version that wrote this: another one may decide otherwise."""
    goes_on: Annotated[int, msgspec.Meta(ge=0, le=1)]
    """1 if the run before was of the same process, so that nobody missed anything."""
    chain_id: Bytes32
    members: tuple[bytes, ...]
    """Encoded `Member`s as the table began."""
    voters: tuple[Uint, ...]
    params: bytes
    keys: tuple[Bytes32, Bytes32, Bytes32]
    """Public: identity, votes, dice."""
    slots: Annotated[int, msgspec.Meta(ge=0, le=PLAYERS_MAX)]
    forgotten: tuple[Uint, ...]
    """Epoch and view of a `SigningFloor`; the epoch alone if nobody knows how far."""
    recovered: tuple[tuple[Uint, bytes], ...]
    answers: tuple[Answer, ...]
    odd: Odd
    error: str
    """What the start raised, if it did."""
    hashes: tuple[tuple[Bytes32, Bytes32], ...] = ()
    """Of what has other names in it now: what it comes to, and what it came to then."""


class Input(Record, frozen=True, tag=INPUT):
    """One call of a replica, with both clocks, in milliseconds.

    `given` are its arguments: frames by sender, operations by ticket, or one alone.
    """

    kind: Annotated[int, msgspec.Meta(ge=0, le=Kind.END.value)]
    mono_ms: Uint
    wall_ms: Uint
    given: tuple[tuple[Uint, bytes], ...]
    answers: tuple[Answer, ...]
    odd: Odd
    error: str
    """What the call raised, if it did: the node ended there."""


class BareInput(Record, frozen=True, tag=BARE_INPUT):
    """An input at which nothing was asked and nothing went wrong: most of them, in half the time."""

    kind: Annotated[int, msgspec.Meta(ge=0, le=Kind.END.value)]
    mono_ms: Uint
    wall_ms: Uint
    given: tuple[tuple[Uint, bytes], ...]

    def whole(self) -> Input:
        """Return the same as an `Input`."""
        return Input(self.kind, self.mono_ms, self.wall_ms, self.given, (), (), "")


class RunReportEntry(Record, frozen=True, tag=RUN_TOLD):
    """What the node itself says of its run up to here: the encoded `RunReport`s, alone in its piece.

    Whoever plays the run again comes to the same.
    """

    accounts: bytes


Entry: TypeAlias = RunBegins | Input

_KEPT: tuple[type[LogRecord], ...] = (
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
"""Kinds of records that a start finds, by their number in a recording."""


def blind(record: LogRecord, setup: Setup) -> LogRecord:
    """Return a record with the public half of whatever is secret in it."""
    match record:
        case SharesLogged():
            return msgspec.structs.replace(record, shares=blind_text(record.shares))
        case EpochKeysLogged():
            vote, dice = public_halves(record.vote_seed, record.box_secret, setup)
            return msgspec.structs.replace(record, vote_seed=vote, box_secret=dice)
        case _:
            return record


def public_halves(vote_seed: bytes, box_secret: bytes, setup: Setup) -> tuple[bytes, bytes]:
    """Return the public keys that belong to the secrets of an epoch."""
    return setup.make_signer(vote_seed).public_key, setup.make_dice_key(box_secret).public_key


def encode_recovered(found: Recovered, setup: Setup) -> tuple[tuple[int, bytes], ...]:
    """Return what a start found, without its secrets."""
    records: Iterable[LogRecord] = (
        *(() if found.snapshot is None else (found.snapshot,)),
        *found.blocks, *found.finals, *found.rolls, *found.votes, *found.certificates,
        *found.floors, *found.shares, *found.deal_certificates, *found.actions, *found.epoch_keys,
        *found.seals, *found.fetched, *found.evidence,
    )  # fmt: skip
    return tuple(
        (_KEPT.index(type(one)), encode(msgspec.structs.astuple(blind(one, setup))))
        for one in records
    )


def decode_recovered(records: Iterable[tuple[int, bytes]]) -> Recovered:
    """Return what a run resumed from; raises `DecodeError`."""
    found = []
    for number, data in records:
        values = decode(data)
        if number >= len(_KEPT) or not isinstance(values, list):
            raise DecodeError(f"a recording with a record of kind {number}")
        kind = _KEPT[number]
        fields = dict(zip(kind.__struct_fields__, values, strict=False))
        found.append(convert_as(fields, kind))
    return Recovered.of(found)
