"""The replaced patterns of h11."""

import re
from itertools import product

import h11
import pytest
from h11 import _abnf, _readers

from transport.http import http_connection


def test_pattern_reads_every_short_line_as_the_original_does() -> None:
    original, replaced = re.compile(_abnf.header_field.encode()), _readers.header_field_re
    assert replaced != original
    for size in range(6):
        for value in product(b" \ta:\x0b", repeat=size):
            old, new = (each.fullmatch(b"X:" + bytes(value)) for each in (original, replaced))
            assert (old and old.groupdict()) == (new and new.groupdict())


@pytest.mark.parametrize(
    "start",
    [b"HTTP/1.1 200 OK\r\n", b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n"],
    ids=["header", "trailer"],
)
def test_long_line_of_blanks_is_refused(start: bytes) -> None:
    """With the original pattern, each case would take hours."""
    http = http_connection(h11.CLIENT)
    http.send(h11.Request(method="GET", target="/", headers=[("Host", "a")]))
    http.receive_data(start + b"X:" + b"\t" * (1 << 20) + b"\x0b\r\n\r\n")
    with pytest.raises(h11.RemoteProtocolError, match=r"^illegal header line"):
        list(iter(http.next_event, h11.NEED_DATA))


def test_chunk_pattern_reads_every_short_line_as_the_original_does() -> None:
    original, replaced = re.compile(_abnf.chunk_header.encode()), _readers.chunk_header_re
    assert replaced != original
    for size in range(6):
        for line in product(b"1; \r\n", repeat=size):
            old, new = (each.fullmatch(bytes(line) + b"\r\n") for each in (original, replaced))
            assert (old and old.groupdict()) == (new and new.groupdict())
