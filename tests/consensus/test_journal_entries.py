"""The public encoding of journal records."""

from typing import get_args

import pytest
from msgspec import msgpack, structs

from consensus import DecodeError, FinalLogged, LogRecord, decode_records, encode_records

FINAL = FinalLogged(height=1, view=2, hash=b"h", certificate=b"")
STORED = b"\x91\x92\x03\x84\xa6height\x01\xa4view\x02\xa4hash\xc4\x01h\xabcertificate\xc4\x00"
"""The entry that release 0.6.0 writes to `steps.bin` for `FINAL`."""


def test_entry_has_the_bytes_of_the_write_ahead_log() -> None:
    assert encode_records([FINAL]) == STORED
    assert decode_records(STORED) == [FINAL]


def test_every_record_type_survives_in_order() -> None:
    samples = {int: 2**63 - 1, bytes: b"\x00\xff"}
    records = [
        kind(**{field.name: samples[field.type] for field in structs.fields(kind)})
        for kind in get_args(LogRecord)
    ]
    assert decode_records(encode_records(records)) == records


@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        *((STORED[:size], "malformed") for size in (0, 3, len(STORED) - 1)),
        (STORED + STORED, "malformed"),
        (msgpack.encode([(3, {"height": 1})]), "missing required field"),
        (msgpack.encode([(-1, {"slot": 1})]), "type -1"),
        (msgpack.encode([(99, {})]), "type 99, which this release lacks"),
    ],
)
def test_damaged_entry_is_refused(entry: bytes, reason: str) -> None:
    with pytest.raises(DecodeError, match=reason):
        decode_records(entry)
