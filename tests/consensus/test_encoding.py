"""Tests that each value has one encoding and that the decoder rejects all others (PROTOCOL 2)."""

import hashlib
import json
import subprocess
import sys
import tracemalloc
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from consensus.encoding import (
    _STRINGS_SKIPPED_MAX,
    DEPTH_MAX,
    INT_MAX,
    ITEMS_MAX,
    DecodeError,
    Record,
    Uint,
    Value,
    decode,
    decode_as,
    digest,
    encode,
    encode_array,
)
from tests.work import count_lines

values: st.SearchStrategy[Value] = st.recursive(
    st.integers(0, INT_MAX) | st.binary(max_size=40) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=4),
    max_leaves=12,
)

VECTORS = json.loads(
    (Path(__file__).parents[1] / "data/rfc8949/appendix_a.json").read_text(encoding="utf-8")
)


def parse_vector_value(json_value: object) -> Value:
    """Return a test vector's value. The JSON file writes byte strings as {"bytes": hex}."""
    if isinstance(json_value, dict):
        return bytes.fromhex(json_value["bytes"])
    assert isinstance(json_value, int | str | list)
    return json_value


def test_rfc_8949_vector_file_contains_every_example() -> None:
    assert len(VECTORS["values"]) == 23
    assert len(set(VECTORS["refused"])) == 58 + 1


@pytest.mark.parametrize(("encoded", "json_value"), VECTORS["values"])
def test_rfc_8949_examples_within_the_data_model_round_trip(
    encoded: str, json_value: object
) -> None:
    assert encode(parse_vector_value(json_value)).hex() == encoded
    assert decode(bytes.fromhex(encoded)) == parse_vector_value(json_value)


@pytest.mark.parametrize("encoded", VECTORS["refused"])
def test_all_other_rfc_8949_examples_are_rejected(encoded: str) -> None:
    data = bytes.fromhex(encoded)
    with pytest.raises(DecodeError):
        decode(data)
    # It is also rejected as a field of a record, where only the schema adds a check.
    for field in (Uint, bytes, str, tuple[Uint, ...]):
        with pytest.raises(DecodeError):
            decode_as(b"\x81" + data, tuple[field])  # type: ignore[valid-type]


@pytest.mark.parametrize(
    "encoded",
    [
        "1801",  # 1 in two bytes
        "1b0000000000000001",  # 1 in nine bytes
        "1817",  # for each width, the largest integer that has a shorter form
        "1900ff",
        "1a0000ffff",
        "1b00000000ffffffff",
        "9817" + "00" * 23,
        "9900ff" + "00" * 255,
        "8201",  # an array that lacks an item
        "810101",  # a value after an array
        "8118f6f6",  # a null after an array
        "580141",  # a one-byte string with a long length
        "5817" + "00" * 23,  # for each width, the longest string whose length has a shorter form
        "5900ff" + "00" * 255,
        # a truncated string, which a null appended by the decoder must not complete
        "5820" + "00" * 31,
        "5821" + "00" * 32,
        "41",
        "825818" + "00" * 24 + "1801",  # a non-minimal integer after a string
        "8b" + ("5818" + "00" * 24) * 10 + "1801",  # the same after many strings
        "01ff",  # trailing break
        "0101",  # two values
        "",  # empty input
        "9b00000000ffffffff",  # a huge declared array length without items
        "c1c1c1c100",  # nested tags
        "d81c80",  # shareable
        "d8236161",  # regular expression
        "61ff",  # invalid UTF-8
        "81" * (DEPTH_MAX + 1) + "00",  # one level deeper than allowed
        "bf00",  # an unterminated indefinite-length map
        "1bffffffffffffffff",  # an integer above the maximum
        "1b8000000000000000",  # the smallest integer above the maximum
        "c240",  # an empty bignum
        "81f6",  # null
        "7b7fffffffffffffff61",  # a huge declared text length
        "9f",  # an unterminated indefinite-length array
        "62c328",  # a text that is not UTF-8
        "63eda080",  # a surrogate
    ],
)
def test_non_canonical_or_malformed_encoding_is_rejected(encoded: str) -> None:
    with pytest.raises(DecodeError):
        decode(bytes.fromhex(encoded))


@given(st.lists(st.sampled_from("00 17 18 19 1a 1b 80 81 82 98 99 f6 ff".split()), max_size=7))  # noqa: SIM905
def test_sequence_of_integer_and_array_heads_is_rejected_or_round_trips(parts: list[str]) -> None:
    data = bytes.fromhex("".join(parts))
    with suppress(DecodeError):
        assert encode(decode(data)) == data


@st.composite
def cbor_encodings(draw: st.DrawFn, depth: int = 2) -> tuple[bytes, bool]:
    """Draw a CBOR value with heads of any width, and whether all heads are minimal."""
    major = draw(st.sampled_from((0, 2, 4) if depth else (0, 2)))
    items = draw(st.lists(cbor_encodings(depth - 1), max_size=10)) if major == 4 else []
    sizes = st.sampled_from((0, 1, 2, 23, 24, 32, 33, 64, 255, 256))
    number = len(items) if major == 4 else draw(sizes)
    heads = [bytes((major << 5 | number,))] if number < 24 else []
    for low, width in ((24, 1), (25, 2), (26, 4), (27, 8)):
        if number < 1 << 8 * width:
            heads.append(bytes((major << 5 | low,)) + number.to_bytes(width))
    head = draw(st.sampled_from(heads[:1] * 20 + heads))
    # Fill strings with bytes that look like CBOR heads.
    filling = draw(st.sampled_from((b"\0", b"\x18", b"\x58", b"\xf6"))) * (number * (major == 2))
    data = head + filling + b"".join(item for item, _ in items)
    return data, head == heads[0] and all(is_shortest for _, is_shortest in items)


@pytest.mark.slow
@given(cbor_encodings())
def test_value_is_accepted_only_if_all_its_cbor_heads_are_minimal(
    example: tuple[bytes, bool],
) -> None:
    data, is_shortest = example
    if is_shortest:
        assert encode(decode(data)) == data
    for wrong in (data[:-1], data + b"\0") if is_shortest else (data,):
        with pytest.raises(DecodeError):
            decode(wrong)


@pytest.mark.parametrize("count", range(_STRINGS_SKIPPED_MAX - 1, _STRINGS_SKIPPED_MAX + 2))
def test_head_after_more_long_strings_than_the_quick_check_skips_must_be_minimal(
    count: int,
) -> None:
    value: list[Value] = [*[bytes(100)] * count, 5]
    assert decode(encode(value)) == value
    with pytest.raises(DecodeError, match="shorter or other encoding"):
        decode(encode(value)[:-1] + b"\x18\x05")


def test_arrays_nested_to_the_depth_limit_are_accepted() -> None:
    for innermost in (b"\x00", b"\x40"):
        data = b"\x81" * DEPTH_MAX + innermost
        assert encode(decode(data)) == data


@pytest.mark.slow
@given(values)
def test_every_value_round_trips_through_encode_and_decode(value: Value) -> None:
    assert decode(encode(value)) == value


@pytest.mark.slow
@given(st.binary(max_size=60) | values.map(encode), st.integers(0), st.integers(0, 255))
def test_arbitrary_bytes_are_rejected_or_reencode_to_the_same_bytes(
    data: bytes, position: int, byte: int
) -> None:
    if data:
        offset = position % len(data)
        data = data[:offset] + bytes((byte,)) + data[offset + 1 :]
    try:
        value = decode(data)
    except DecodeError:
        return
    assert encode(value) == data


@pytest.mark.parametrize(
    "encoded",
    [
        "a0",  # a map
        "a1616101",
        "c074323031332d30332d32315432303a30343a30305a",  # a date
        "c11a514b67b0",
        "c249010000000000000000",  # a bignum
        "c48221196ab3",  # a decimal fraction
        "d8236161",  # a regular expression, which a decoder would compile
        "d81c80",  # a shared value
        "d9010280",  # a set
        "d9d9f700",  # the self-described CBOR tag
        "d9270f00",  # an unknown tag
    ],
)
def test_maps_and_tags_are_rejected_even_if_the_schema_accepts_any_object(encoded: str) -> None:
    with pytest.raises(DecodeError):
        decode_as(b"\x81" + bytes.fromhex(encoded), tuple[object])


@pytest.mark.parametrize("encoded", ["9fff", "5f4100ff", "7fff", "bfff"])
def test_indefinite_length_is_rejected_before_its_content_is_read(encoded: str) -> None:
    with pytest.raises(DecodeError, match="indefinite"):
        decode(bytes.fromhex(encoded))


MEGABYTE = 1 << 20


def array_of(item: bytes, size: int) -> bytes:
    """Return the encoding of an array that fills `size` bytes with copies of one encoded item."""
    count = (size - 5) // len(item)
    return b"\x9a" + count.to_bytes(4, "big") + item * count


@pytest.mark.slow
@pytest.mark.parametrize(
    "bomb",
    [
        array_of(b"\x80", MEGABYTE),  # a list object for each byte
        array_of(b"\xa0", MEGABYTE),
        array_of(b"\x82\x00\x00", MEGABYTE),
        array_of(b"\x00", MEGABYTE),
        array_of(b"\x61a", MEGABYTE),
        array_of(b"\x81" * 7 + b"\x00", MEGABYTE),
        b"\x81" * MEGABYTE,
        b"\xd8\x1c\x81" * 1000,
        b"\xc2\x5a\x00\x0f\xff\x00" + b"\xff" * MEGABYTE,  # a bignum with two million digits
        b"\xba\x00\x01\x00\x00"
        + b"".join(b"\xc2\x44" + i.to_bytes(4, "big") + b"\0" for i in range(1 << 16)),
        # declared lengths that exceed the input
        b"\x9b\x00\x00\xff\xff\xff\xff\xff\xff" + bytes(MEGABYTE),
        b"\x5b\x00\x00\xff\xff\xff\xff\xff\xff" + bytes(MEGABYTE),
    ],
)
def test_one_megabyte_decoding_bomb_is_rejected_with_bounded_time_and_memory(bomb: bytes) -> None:
    def reject() -> None:
        with pytest.raises(DecodeError):
            decode(bomb)

    tracemalloc.start()
    reject()
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak < 8 * MEGABYTE
    assert count_lines(reject) < 12 * ITEMS_MAX


def test_value_at_the_item_limit_is_accepted_and_one_more_item_is_rejected() -> None:
    largest: list[Value] = [255] * (ITEMS_MAX - 1)  # the array itself is an item too
    assert decode(encode(largest)) == largest
    with pytest.raises(DecodeError, match=str(ITEMS_MAX)):
        decode(encode([*largest, 255]))


def test_long_string_counts_as_one_item_toward_the_decoding_limit() -> None:
    text = "\u6c34" * ITEMS_MAX
    assert decode(encode([text, bytes(2 * ITEMS_MAX)])) == [text, bytes(2 * ITEMS_MAX)]


@pytest.mark.slow
@given(st.lists(st.binary(max_size=20_000) | st.integers(0, INT_MAX), min_size=3, max_size=8))
def test_large_value_with_few_items_is_accepted(items: list[Value]) -> None:
    value = [*items, bytes(ITEMS_MAX)]
    assert decode(encode(value)) == value


class _Inner(Record, frozen=True):
    first: Uint
    second: bytes = b""


class _Outer(Record, frozen=True):
    inner: tuple[_Inner, ...]


@pytest.mark.parametrize("kind", [_Inner, _Outer])
def test_record_with_a_missing_or_extra_field_is_rejected(kind: type[Record]) -> None:
    def encode_record(inner: Value) -> bytes:
        return encode(inner if kind is _Inner else [[inner]])

    record = decode_as(encode_record([1, b""]), kind)
    assert encode(record) == encode_record([1, b""])
    wrong_fields: list[Value] = [[1], [1, b"", 0], []]
    for fields in wrong_fields:
        with pytest.raises(DecodeError):
            decode_as(encode_record(fields), kind)


def test_digest_depends_on_its_domain_separation_tag() -> None:
    assert digest("a", b"x") != digest("b", b"x")
    assert digest("a", b"bx") != digest("ab", b"x")
    assert digest("block", b"") == hashlib.sha256(b"\x05block").digest()


@pytest.mark.parametrize("size", [0, 1, 23, 24, 255, 256, 1_000])
def test_encode_array_of_encoded_items_equals_encoding_the_whole_array(size: int) -> None:
    items: list[Value] = [[i, b"x" * (i % 30)] for i in range(size)]
    assert encode_array([encode(item) for item in items]) == encode(items)


@pytest.mark.process
@pytest.mark.smoke
def test_two_threads_can_use_a_type_for_the_first_time_at_once() -> None:
    """With msgspec 0.22, the script ends with a segmentation fault."""
    command = [sys.executable, "-X", "faulthandler", "-m", "tests.consensus.msgspec_threads"]
    root = Path(__file__).parents[2]
    result = subprocess.run(command, cwd=root, check=False, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
