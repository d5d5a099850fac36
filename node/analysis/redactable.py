"""Selects the parts of a recording in which names can be found, and counts the other parts.

Names are found by the layout of the records that hold them. A bundle with pseudonyms therefore
leaves out everything whose layout is unknown.
"""

import re
from collections import Counter
from collections.abc import Callable, Mapping
from itertools import takewhile

import msgspec

from consensus.encoding import DecodeError, decode_as
from consensus.protocol.messages import parse_frame
from node.analysis.run_cache import RecordedRun
from node.recording.entries import Input, InputKind, RunStart
from node.recording.playback import submission_of
from node.recording.ring_buffer import Gap, RingSegment
from node.replica.membership import Member
from node.replica.mempool import operations_in
from node.storage.keystore import VERSION

OLDEST_RELEASE = (0, 6, 0)
"""The first release whose recordings have names only where `pseudonyms.py` looks for them."""
_RELEASE = re.compile(r"([0-9]{1,4})\.([0-9]{1,4})\.([0-9]{1,4})")
_PARSERS: Mapping[int, Callable[[bytes], object]] = {
    InputKind.RECEIVE: parse_frame,
    InputKind.FORWARD: operations_in,
    InputKind.SUBMIT: lambda operation: submission_of(0, operation),
}


class Omissions:
    """What a bundle leaves out, because its names cannot be replaced."""

    def __init__(self) -> None:
        """Start with nothing left out."""
        self._counts = Counter[str]()

    def add(self, kind: str) -> None:
        """Count one part. `kind` is a plural, and contains no text from the recording."""
        self._counts[kind] += 1

    @property
    def text(self) -> str:
        """A line that lists the parts, or "" if there are none."""
        parts = ", ".join(f"{kind} ({count:,})" for kind, count in self._counts.items())
        return parts and f"left out, because names in them cannot be replaced: {parts}"


def redactable_part(run: RecordedRun, omissions: Omissions) -> RecordedRun:
    """Return a run of a known release up to its first damage. A `Gap` stands for the rest.

    The damaged part may have been the start of a run of any other release.
    """
    segments = tuple(takewhile(_is_readable, run.parts))
    start = next(RecordedRun(segments).read(), None)
    if not isinstance(start, RunStart):
        kind, segments = "runs whose start is missing, damaged or of another version", ()
    elif not (release := _RELEASE.fullmatch(start.version)):
        kind, segments = "runs of an unknown version", ()
    elif not _has_known_layout(start, tuple(map(int, release.groups()))):
        kind, segments = f"runs of version {start.version}", ()
    elif len(segments) < len(run.parts):
        kind = "ends of runs, from a part that is damaged or of another version"
    else:
        return run
    omissions.add(kind)
    return RecordedRun((*segments, Gap("", kind)))


def _is_readable(part: RingSegment | Gap) -> bool:
    return isinstance(part, RingSegment) and not any(isinstance(e, Gap) for e in part.read())


def _has_known_layout(start: RunStart, release: tuple[int, ...]) -> bool:
    try:
        for member in start.members:
            decode_as(member, Member)
    except DecodeError:
        return False
    return OLDEST_RELEASE <= release <= VERSION[1:]


def without_unknown_messages(entry: Input, omissions: Omissions) -> Input:
    """Return an input with zeros in place of each message that cannot be decoded.

    A replay rejects the zeros as the node has rejected the message.
    """
    if (parse := _PARSERS.get(entry.kind)) is None:
        return entry
    arguments = []
    for number, data in entry.arguments:
        try:
            parse(data)
            arguments.append((number, data))
        except DecodeError:
            arguments.append((number, bytes(len(data))))
            if any(data):
                omissions.add("undecodable messages")
    return msgspec.structs.replace(entry, arguments=tuple(arguments))
