"""HTTP/1.1 parsing with h11, in time proportional to the input.

The header pattern of h11 0.16 allows blanks both before and after an empty value. Before it refuses
a line, it tries every way to divide them, which takes seconds for 16 kB. A possessive quantifier
accepts the same lines without backtracking. The pattern for a chunk's size has the same fault with
blanks at the end of an extension.

This module replaces both private patterns, so `pyproject.toml` limits the version of h11. A check
in front of h11 would have to parse the messages again, to tell headers and trailers from bodies.
"""

import re

import h11
from h11 import _readers

HEAD_BYTES_MAX = 16 << 10
"""The most that is buffered of an unfinished start line and its headers."""

_readers.header_field_re = re.compile(
    _readers.header_field_re.pattern.replace(rb":[ \t]*(", rb":[ \t]*+(")
)
_readers.chunk_header_re = re.compile(
    _readers.chunk_header_re.pattern.replace(
        rb"(?P<chunk_ext>;.*)?[ \t]*", rb"(?:(?P<chunk_ext>;.*)|[ \t]*)"
    )
)


def http_connection(role: type[h11.CLIENT | h11.SERVER]) -> h11.Connection:  # noqa: TID251
    """Return the sans-IO state of a new connection, on which this process has `role`."""
    return h11.Connection(role, max_incomplete_event_size=HEAD_BYTES_MAX)  # noqa: TID251
