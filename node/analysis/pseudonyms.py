"""Other names for the players in a recording that is given away.

A name stands beside the identity key of its player, and the table's hashes cover both. So each gets another one of its
length, and the recording brings the hashes of what stood there: it is played again as before. Whoever knows none of those
keys cannot check a guess at a name, for it would have to guess a key as well.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from hashlib import blake2b, sha256
from typing import NamedTuple

from msgspec.msgpack import decode, encode

from consensus.crypto.signing import SigningKey
from consensus.encoding import encode as encode_value
from node.analysis.run_cache import RecordedRun, map_runs_cached
from node.analysis.sources import play
from node.recording.entries import INPUT, RUN_BEGINS, RUN_TOLD
from node.recording.hash_substitution import heard, install_recorded_hashes
from node.recording.ring_buffer import Gap, RingSegment
from node.recording.run_summary import RunReport, decode_account
from node.replica.names import NAME_CHARS_MAX, validate_name

# How a key, a text and an array begin.
_KEY, _TEXT, _LONG_TEXT, _ARRAY = b"\x58\x20", 0x60, 0x78, 0x80
_KEY_SIZE = len(_KEY) + 32
_PLACES = re.compile(r"\S*[/.:@\\]\w(?:.*[/.:@\\]\w)?\S*")
"""From the first word that looks like a place to the last one: a folder may have spaces in its name."""
_FACES = 0x1F600
"""The first of many pictures of faces."""


@dataclass(frozen=True)
class Pseudonyms:
    """What takes the place of what, each of the same length, the longest first; and names by name."""

    changes: tuple[tuple[bytes, bytes], ...]
    names: Mapping[str, str]

    def put_into(self, content: bytes) -> bytes:
        """Return content without the names, identities and addresses of players."""
        for true, other in self.changes:
            content = content.replace(true, other)
        return content

    def piece(self, piece: RingSegment, hashes: bytes) -> bytes | None:
        """Return a piece of a run with the other names; its start brings the `hashes`, encoded.

        None stands for what a node said of a time when it waited for others: such sentences name them. Whoever reads the
        run plays it again for that.
        """
        if piece.kind == RUN_TOLD:
            ((_, told),) = decode(piece.content())
            return self._retold(told)
        entries = decode(self.put_into(piece.content()))
        for entry in entries:
            if entry[0] == RUN_BEGINS:
                entry[-1] = decode(hashes)
                entry[-2] = self._retell(entry[-2])
            elif entry[0] == INPUT:
                entry[-1] = self._retell(entry[-1])
        return encode(entries)

    def _retold(self, told: bytes) -> bytes | None:
        accounts = decode_account(told, list[RunReport])
        for account in (one.account for one in accounts):
            named = (has_names for stall in account.stalls for _, has_names in stall.reasons)
            if any(named) or not self.names.keys() >= {*account.names}:
                return None
            account.names = tuple(self.names[name] for name in account.names)
            account.halted = self._retell(account.halted)
            for run in account.runs:
                run.end = run.end and self._retell(run.end)
        return encode([(RUN_TOLD, encode(accounts))])

    def _retell(self, error: str) -> str:
        """Return why a node ended, without what may be an address or a folder, or a name."""
        return self._names.sub(lambda found: self.names[found[0]], _PLACES.sub("...", error))

    @cached_property
    def _names(self) -> re.Pattern[str]:
        longest_first = sorted(self.names, key=len, reverse=True)
        return re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, longest_first)) or '(?!)'})(?!\w)")

    @property
    def mark(self) -> str:
        """Return what tells them from others."""
        return blake2b(encode(self.changes), digest_size=8).hexdigest()


def as_written(nodes: Sequence[Sequence[RecordedRun]]) -> Iterator[Iterator[bytes | Gap]]:
    """Yield the pieces of each node's runs."""
    for some in nodes:
        yield (
            part if isinstance(part, Gap) else part.content() for run in some for part in run.parts
        )


def pseudonyms_for(nodes: Sequence[Sequence[RecordedRun]]) -> Pseudonyms:
    """Return other names for all players in the runs of some nodes."""
    runs = [run for some in nodes for run in some]
    pieces = [part for run in runs for part in run.parts if isinstance(part, RingSegment)]
    told = (one for run in runs for one in run.told() or ())
    return invent(
        (piece.content() for piece in pieces), {name for one in told for name in one.account.names}
    )


def with_pseudonyms(
    nodes: Sequence[Sequence[RecordedRun]], others: Pseudonyms
) -> Iterator[Iterator[bytes | Gap]]:
    """Yield the pieces of each node's runs with other names; the runs are played again for that."""
    runs = [run for some in nodes for run in some]
    hashes = map_runs_cached(
        f"hashes-{others.mark}", partial(hashes_of_run, others), runs, plays=True
    )
    for some in nodes:
        yield (
            given
            for run, known in zip(some, hashes, strict=False)
            for part in run.parts
            if (given := part if isinstance(part, Gap) else others.piece(part, known)) is not None
        )


def hashes_of_run(others: Pseudonyms, run: RecordedRun) -> bytes:
    """Return what it takes to play a run with other names again: pairs of hashes, encoded.

    The first of each comes out then, the second one came out before.
    """
    # The core remembers who has which key, so it may not hash the keys again.
    hashes = {
        _sha256(other): install_recorded_hashes(true).digest() for true, other in others.changes
    }

    def hear(data: bytes, found: bytes) -> None:
        if (other := others.put_into(data)) != data:
            hashes[_sha256(other)] = found

    with heard(hear):
        for _ in play(run.read()):
            pass
    return encode(list(hashes.items()))


def _sha256(data: bytes) -> bytes:
    return sha256(data).digest()


def invent(contents: Iterable[bytes], told: Iterable[str] = ()) -> Pseudonyms:
    """Return pseudonyms for all players in the pieces of recordings, and for those that were `told` of."""
    changes: dict[bytes, bytes] = {}
    names: dict[str, str] = {}
    numbers: dict[str, int] = {}
    for player in {one: None for content in contents for one in _players_in(content)}:
        number = numbers.setdefault(player.name.casefold(), len(numbers))
        other = names[player.name] = _invented(number, len(player.name.encode()))
        for key in (player.identity, player.key):  # who joins is written down with another one
            changes[_behind(key, player.name)] = _behind(key, other)
        if player.addresses:
            nowhere = ["0" * len(address) for address in player.addresses]
            known = _behind(player.key, player.name, player.addresses)
            changes[known] = _behind(player.key, other, nowhere)
        changes[player.identity] = SigningKey(_sha256(player.identity)).public_key
    for name in sorted({*told} - names.keys()):  # what names them otherwise cannot be read
        names[name] = _invented(len(names), len(name.encode()))
    # A name is looked for behind its key, so a key alone comes last.
    longest_first = sorted(changes.items(), key=lambda change: -len(change[0]))
    return Pseudonyms(tuple(longest_first), names)


def _behind(key: bytes, *values: object) -> bytes:
    return key + b"".join(map(encode_value, values))


def _invented(number: int, size: int) -> str:
    """Return the pseudonym of this number with so many bytes: Aaaa, Bbbb, ...; a long one has few characters."""
    if size > NAME_CHARS_MAX:
        return chr(_FACES + number) * (size // 4) + ("", "e", "é", "€")[size % 4]
    first = chr(ord("A") + number % 26)
    return (first * (number // 26 + 1)).ljust(size, first.lower())[:size]


class _Player(NamedTuple):
    """Somebody named in a recording: as a member of the table, or in a request to join it."""

    identity: bytes
    key: bytes
    """That one of its keys that stands before its name."""
    name: str
    addresses: tuple[str, ...]


def _players_in(content: bytes) -> Iterator[_Player]:
    at = -1
    while (at := content.find(_KEY, at + 1)) >= 0:
        key = content[at + len(_KEY) : at + _KEY_SIZE]
        names, end = _texts_at(content, at + _KEY_SIZE, 1)
        if not names or validate_name("nickname", names[0]):
            continue
        if content.startswith(_KEY, end):  # a `Member`, which begins with its identity
            yield _Player(key, key, names[0], ())
        elif at >= 2 * _KEY_SIZE and content.startswith(_KEY, at - 2 * _KEY_SIZE):  # of a `Join`
            identity = content[at - 2 * _KEY_SIZE + len(_KEY) : at - _KEY_SIZE]
            addresses, _ = _texts_at(content, end + 1, content[end] - _ARRAY)
            yield _Player(identity, key, names[0], addresses)


def _texts_at(content: bytes, at: int, count: int) -> tuple[tuple[str, ...], int]:
    """Return so many texts that are encoded at a place, and where they end; none if others are there."""
    texts = []
    for _ in range(count):
        head = content[at : at + 2]
        if len(head) < 2 or not _TEXT < head[0] <= _LONG_TEXT:
            return (), at
        is_long = head[0] == _LONG_TEXT
        size = head[1] if is_long else head[0] - _TEXT
        at += 1 + is_long
        try:
            texts.append(content[at : at + size].decode())
        except UnicodeDecodeError:
            return (), at
        at += size
    return tuple(texts), at
