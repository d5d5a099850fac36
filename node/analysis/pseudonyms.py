"""Replace player names with pseudonyms in a recording that is shared with others.

Each name is stored next to its player's identity key, and the table's hashes cover both. Both are
replaced by values of the same length, and the recording includes the original hashes so that it
replays as before. A reader who knows none of the identity keys cannot confirm a guessed name from
the hashes, because that would require guessing the key too.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from hashlib import blake2b, sha256
from itertools import pairwise
from typing import NamedTuple

import msgspec
from msgspec.msgpack import decode, encode
from msgspec.structs import replace

from consensus.crypto.signing import SigningKey
from consensus.encoding import encode as encode_value
from node.analysis.member_changes import LastChange, last_change
from node.analysis.redactable import Omissions, without_unknown_messages
from node.analysis.run_cache import RecordedRun, map_runs_cached, read_reports
from node.analysis.sources import Step, replay_entries
from node.errors import OperatorError
from node.game.params import PLAYERS_MAX
from node.recording.entries import RUN_REPORT, BareInput, Entry, Input, InputKind, RunStart
from node.recording.hash_substitution import observe_hashes, substituting_sha256
from node.recording.notes import OMITTED, QUOTE_CHARS_MAX, Logged, decode_note
from node.recording.ring_buffer import Gap, RingSegment
from node.replica.names import NAME_CHARS_MAX, name_key, validate_name
from node.texts import join_names

# CBOR prefixes of a 32-byte key, a short text and a long text.
_KEY, _TEXT, _LONG_TEXT = b"\x58\x20", 0x60, 0x78
_KEY_SIZE = len(_KEY) + 32
_BOUND_KEYS = b"\x83" + _KEY  # An array of three items, the first of which is a key.
_PATH_OR_ADDRESS = re.compile(r"(?<!\S)\S*[/.:@\\]\w(?:.*[/.:@\\]\w)?\S*")
"""Matches the file paths and network addresses in an error message, so that they can be removed.

One match extends from the first to the last word that looks like a path or address, because a path
may contain spaces.
"""
_RAW_DATA = re.compile(r"""\bb['"].*|[0-9a-fA-F]{16,}""", re.DOTALL)
"""Matches a key in an error message, and everything from a literal of bytes on."""
ERROR_CHARS_MAX = 2_000
"""The length to which an error message is cut before paths and addresses are removed from it.

The limit is needed because each word is compared with every player's name.
"""
PLAYER_RECORDS_MAX = 4 * PLAYERS_MAX
"""The most distinct member records and join requests whose names are replaced by pseudonyms.

There is a limit because each replacement costs a pass over the recordings.
"""
SHORT_REPLAY_SHARE = 0.5
"""If more of a run than this has to be replayed, a worker process replays all of it."""
SEARCHED_BYTES_MIN = 5
"""The shortest encoded name that the last check looks for. Hashes have shorter ones by chance."""
_NO_REPORT = encode([(RUN_REPORT, b"")])
"""A segment without information. A reader notices a gap only if some segment follows it."""
_FIRST_EMOTICON = 0x1F600
"""First code point of the Unicode emoticons block. Each emoticon takes four bytes in UTF-8."""


class Pseudonyms(msgspec.Struct, frozen=True, dict=True):
    """The substitutions that hide the players of a recording.

    Attributes:
        replacements: Pairs of original and replacement bytes of equal length, longest first.
        names: The pseudonym for each real name.
    """

    replacements: tuple[tuple[bytes, bytes], ...]
    names: Mapping[str, str]

    def is_found_in(self, content: bytes) -> bool:
        """Return True if `content` has a player's name or identity."""
        return self.apply(content) != content

    def apply(self, content: bytes) -> bytes:
        """Return `content` with the players' names and identities replaced."""
        for original, replacement in self.replacements:
            content = content.replace(original, replacement)
        return content

    def rewrite(self, runs: Sequence[RecordedRun], omissions: Omissions) -> Iterator[bytes | Gap]:
        """Yield the segments of one node's runs, with players replaced by pseudonyms.

        Each run must be a result of `redactable_part`. Whatever else cannot be cleaned is left out,
        and is added to `omissions`.

        The runs are replayed first, to collect the hashes of the data that has the real names. The
        rewritten recording must include those hashes, because its pseudonyms hash differently and a
        replay would otherwise diverge.
        """
        for run, run_hashes in zip(runs, self._hashes_of(runs), strict=True):
            for part in run.parts:
                content = self._rewrite_part(part, run_hashes, omissions)
                if isinstance(content, Gap):
                    yield from (content, _NO_REPORT)
                    break
                if content is not None:
                    yield content

    def _hashes_of(self, runs: Sequence[RecordedRun]) -> list[bytes]:
        """Return the `hashes_of_run` of each run. Only long replays go to worker processes."""
        hashes: dict[int, bytes] = {}
        for index, (run, next_run) in enumerate(pairwise(runs)):
            change = last_change(run, next_run, self.is_found_in)
            if change and change.share <= SHORT_REPLAY_SHARE:
                hashes[index] = hashes_of_run(self, run, change)
        others = {index: run for index, run in enumerate(runs) if index not in hashes}
        name = f"hashes-{blake2b(encode(self.replacements), digest_size=8).hexdigest()}"
        replayed = [*map_runs_cached(name, partial(hashes_of_run, self), [*others.values()])]
        hashes.update(zip(others, replayed, strict=True))
        return [hashes[index] for index in range(len(runs))]

    def _rewrite_part(
        self, part: RingSegment | Gap, hashes: bytes, omissions: Omissions
    ) -> bytes | Gap | None:
        """Return the content of a segment with pseudonyms, or a `Gap` if a name would remain.

        `hashes` is the encoded list of original hashes that a replay needs once the names are
        replaced. It is stored in the segment's `RunStart` entry, if there is one.

        Returns None for a run report that cannot be rewritten, for example because its stall
        explanations mention players. A reader then replays the run to rebuild the report.
        """
        if isinstance(part, Gap):
            return part
        if part.kind == RUN_REPORT:
            return self._rewrite_reports(part)
        entries: list[Entry | BareInput] = []
        for entry in part.read():
            if isinstance(entry, Gap):
                return entry
            error = entry.error and self._redact_error(entry.error)
            if isinstance(entry, RunStart):
                entries.append(replace(entry, error=error, hashes=decode(hashes)))
            else:
                entries.append(self._redact_input(replace(entry, error=error), omissions))
        content = self.apply(encode(entries))
        if any(name in content for name in self._encoded_names):
            omissions.add(kind := "ends of runs, from a name in an unknown place")
            return Gap("", kind)
        return content

    @cached_property
    def _encoded_names(self) -> list[bytes]:
        """The real names in CBOR, except those that can be in a cleaned recording by chance."""
        encoded = map(encode_value, self.names.keys() - self.names.values())
        return [name for name in encoded if len(name) >= SEARCHED_BYTES_MIN]

    def _redact_input(self, entry: Input, omissions: Omissions) -> Input | BareInput:
        entry = without_unknown_messages(entry, omissions)
        if entry.kind == InputKind.NOTE:
            ((number, note),) = entry.arguments
            if not (redacted := self._redact_note(note)) and note:
                omissions.add("notes of another version")
            entry = replace(entry, arguments=((number, redacted),))
        if entry.results or entry.overrides or entry.error:
            return entry
        return BareInput(entry.kind, entry.mono_ms, entry.wall_ms, entry.arguments)

    def _redact_note(self, data: bytes) -> bytes:
        """Remove all texts from the values of a quoted log line. A name becomes its pseudonym."""
        match decode_note(data):
            case None:  # Nobody knows what is private in a note of another version.
                return b""
            case Logged() as note:
                values = (
                    self._redact_value(value) if isinstance(value, str) else value
                    for value in note.values
                )
                return encode(replace(note, values=tuple(values)))
            case note:  # Decoding has dropped the fields that another version may have added.
                return encode(note)

    def _redact_value(self, text: str) -> str:
        """Return the pseudonyms for a name or a list of names, and `OMITTED` for any other text."""
        names = [text] if text in self.names else re.split(r", | and ", text)
        if all(name in self.names for name in names):
            return join_names([self.names[name] for name in names])[:QUOTE_CHARS_MAX]
        return OMITTED

    def _rewrite_reports(self, segment: RingSegment) -> bytes | None:
        if (run_reports := read_reports(segment)) is None:
            return None
        for report in (run_report.report for run_report in run_reports):
            mentions_names = (
                has_names for stall in report.stalls for _, has_names in stall.reasons
            )
            if any(mentions_names) or not self.names.keys() >= {*report.names}:
                return None
            report.names = tuple(self.names[name] for name in report.names)
            report.halt_reason = self._redact_error(report.halt_reason)
            faults, report.faults = report.faults, Counter()
            for (slot, fault), count in faults.items():
                report.faults[slot, self._redact_error(fault)] += count
            for run in report.runs:
                run.end = run.end and self._redact_error(run.end)
        return encode([(RUN_REPORT, encode(run_reports))])

    def _redact_error(self, error: str) -> str:
        """Replace the names in an error message, and remove paths, addresses and raw data."""
        text = _RAW_DATA.sub("...", error[:ERROR_CHARS_MAX])
        text = self._name_pattern.sub(lambda match: self.names.get(match[0], OMITTED), text)
        return _PATH_OR_ADDRESS.sub("...", text)

    @cached_property
    def _name_pattern(self) -> re.Pattern[str]:
        longest_first = sorted(self.names, key=len, reverse=True)
        names = "|".join(map(re.escape, longest_first)) or "(?!)"
        return re.compile(rf"(?<!\w)(?:{names})(?!\w)", re.IGNORECASE)


def original_segments(runs: Sequence[RecordedRun]) -> Iterator[bytes | Gap]:
    """Yield the unmodified segments of one node's runs."""
    return (part if isinstance(part, Gap) else part.content() for run in runs for part in run.parts)


def pseudonyms_for(runs: Sequence[RecordedRun]) -> Pseudonyms:
    """Create pseudonyms for all players who appear in the runs."""
    run_reports = (run_report for run in runs for run_report in run.saved_reports() or ())
    return generate_pseudonyms(
        (segment.content() for run in runs for segment in run.segments),
        {name for run_report in run_reports for name in run_report.report.names},
    )


def hashes_of_run(
    pseudonyms: Pseudonyms, run: RecordedRun, change: LastChange | None = None
) -> bytes:
    """Return the encoded hash substitutions needed to replay a run with pseudonyms.

    Replacing names with pseudonyms changes the hash of any data that contains them. The result is
    a list of (hash of the pseudonymized data, hash of the original data) pairs. A replay uses the
    second hash of a pair wherever it computes the first.

    The run is replayed up to its last `change` of members, or else to its end.
    """
    # The consensus code caches key ids, so the replay below may not hash the keys again.
    hashes = {
        _sha256(replacement): substituting_sha256(original).digest()
        for original, replacement in pseudonyms.replacements
    }

    def record_hash(data: bytes, original_hash: bytes) -> None:
        if (replacement := pseudonyms.apply(data)) != data:
            hashes[_sha256(replacement)] = original_hash

    with observe_hashes(record_hash):
        for count, item in enumerate(replay_entries(run.read()), 1):
            if change and isinstance(item, Step) and change.is_behind(count, item.playback.replica):
                break
    return encode(list(hashes.items()))


def _sha256(data: bytes) -> bytes:
    return sha256(data).digest()


def generate_pseudonyms(contents: Iterable[bytes], report_names: Iterable[str] = ()) -> Pseudonyms:
    """Create pseudonyms for all players who appear in recordings or in their saved reports.

    `contents` is the bytes of each recording segment, and `report_names` is the player names in the
    reports.
    """
    replacements: dict[bytes, bytes] = {}
    names: dict[str, str] = {}
    numbers: dict[str, int] = {}
    players = {candidate: None for content in contents for candidate in _players_in(content)}
    if len(players) > PLAYER_RECORDS_MAX:
        raise OperatorError(
            f"the recordings have {len(players):,} player records, but the limit for pseudonyms is "
            f"{PLAYER_RECORDS_MAX:,}: use --names to keep the real names"
        )
    for player in players:
        number = numbers.setdefault(name_key(player.name), len(numbers))
        replacement = names[player.name] = _pseudonym(number, len(player.name.encode()))
        # A join request stores the name after a different key than a member record does.
        for key in (player.identity, player.key):
            replacements[key + encode_value(player.name)] = key + encode_value(replacement)
        replacements[player.identity] = SigningKey(_sha256(player.identity)).public_key
    # Players whose member records are in an unreadable part of the recording.
    for name in sorted({*report_names} - names.keys()):
        names[name] = _pseudonym(len(names), len(name.encode()))
    # Names are matched together with the preceding key, so replace bare keys last.
    longest_first = sorted(replacements.items(), key=lambda pair: -len(pair[0]))
    return Pseudonyms(tuple(longest_first), names)


def _pseudonym(number: int, size: int) -> str:
    """Return pseudonym `number`, exactly `size` bytes long: Aaaa, Bbbb and so on.

    A long pseudonym uses four-byte characters to stay within the limit on name length.
    """
    if size > NAME_CHARS_MAX:
        return chr(_FIRST_EMOTICON + number) * (size // 4) + ("", "e", "é", "€")[size % 4]
    # A replay refuses equivalent names, and "l" is equivalent to "i".
    letters = "abcdefghijkmnopqrstuvwxyz"
    cycle, first = divmod(number, len(letters))
    return letters[first].upper().ljust(size, letters[(first + cycle) % len(letters)])[:size]


class _Player(NamedTuple):
    """A player found in a recording, either in a member record or in a join request."""

    identity: bytes
    key: bytes
    """The public key that directly precedes the player's name in the encoded record or request."""
    name: str


def _players_in(content: bytes) -> Iterator[_Player]:
    offset = -1
    while (offset := content.find(_KEY, offset + 1)) >= 0:
        key = content[offset + len(_KEY) : offset + _KEY_SIZE]
        name, end = _text_at(content, offset + _KEY_SIZE)
        if not name or validate_name("nickname", name):
            continue
        if content.startswith(_BOUND_KEYS, end):  # A `Member`, which starts with its identity key.
            yield _Player(key, key, name)
        # A `Join` request.
        elif offset >= 2 * _KEY_SIZE and content.startswith(_KEY, offset - 2 * _KEY_SIZE):
            identity = content[offset - 2 * _KEY_SIZE + len(_KEY) : offset - _KEY_SIZE]
            yield _Player(identity, key, name)


def _text_at(content: bytes, offset: int) -> tuple[str, int]:
    """Return the CBOR text at `offset`, or "" if there is none, and the offset after it."""
    head = content[offset : offset + 2]
    if len(head) < 2 or not _TEXT < head[0] <= _LONG_TEXT:
        return "", offset
    is_long = head[0] == _LONG_TEXT
    size = head[1] if is_long else head[0] - _TEXT
    offset += 1 + is_long
    try:
        return content[offset : offset + size].decode(), offset + size
    except UnicodeDecodeError:
        return "", offset
