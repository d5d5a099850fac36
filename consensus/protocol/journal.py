"""The stored encoding of journal records (docs/reference/stored-formats.md)."""

from collections.abc import Iterable

import msgspec
from msgspec import Raw, msgpack

from consensus.encoding import DecodeError
from consensus.protocol.effects import (
    ActionLogged,
    BlockLogged,
    CertificateLogged,
    DealCertificateLogged,
    EpochKeysErased,
    EpochKeysLogged,
    EvidenceErased,
    EvidenceLogged,
    FetchedLogged,
    FetchEnded,
    FinalLogged,
    FloorLogged,
    LogRecord,
    RollLogged,
    SealLogged,
    SharesLogged,
    SnapshotLogged,
    VoteLogged,
)

RECORD_TYPES: tuple[type[LogRecord], ...] = (
    VoteLogged,
    BlockLogged,
    CertificateLogged,
    FinalLogged,
    ActionLogged,
    RollLogged,
    FloorLogged,
    SharesLogged,
    DealCertificateLogged,
    SnapshotLogged,
    EpochKeysLogged,
    EpochKeysErased,
    SealLogged,
    FetchedLogged,
    FetchEnded,
    EvidenceLogged,
    EvidenceErased,
)
"""A type's index in this tuple is its code on disk, so a new type goes at the end."""
_CODES = {kind: code for code, kind in enumerate(RECORD_TYPES)}
_ENTRY_DECODER = msgpack.Decoder(list[tuple[int, Raw]])


def encode_records(records: Iterable[LogRecord]) -> bytes:
    """Encode journal records as one entry, which every later release can decode.

    An entry has no checksum. Store it atomically, for example as one row of a database.
    """
    return msgpack.encode([(_CODES[type(record)], record) for record in records])


def decode_records(entry: bytes) -> list[LogRecord]:
    """Return the records of one entry that `encode_records` has made, in their order.

    Raises:
        DecodeError: The entry is malformed or incomplete, or has a record of a later release.
    """
    try:
        return [
            msgpack.decode(record, type=_record_type(code))
            for code, record in _ENTRY_DECODER.decode(entry)
        ]
    except msgspec.DecodeError as error:
        raise DecodeError(f"malformed journal entry: {error}") from None


def _record_type(code: int) -> type[LogRecord]:
    if not 0 <= code < len(RECORD_TYPES):
        raise DecodeError(f"the journal has a record of type {code}, which this release lacks")
    return RECORD_TYPES[code]
