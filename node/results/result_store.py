"""The game results that a node stores, each in an atomically written file (PROTOCOL 16.3).

A result that supersedes others is written before they are deleted. Loading merges the files again,
so an interruption between the two steps loses nothing.

A result from a peer counts against that peer's storage quota. When a storage limit is reached, new
results are refused; no stored result is deleted to make room. For each table at which this node has
played, there is always room for two results: the one that the node computed itself, and a peer's
result from a later block of that table.
"""

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path

from msgspec.structs import replace

from consensus.encoding import INT_MAX, encode
from node import system
from node.errors import DiskError, ErrorCode, OperatorError, trying_to
from node.replica.genesis import Descriptor
from node.replica.names import normalize_name, validate_name
from node.results.branches import WHOLE_GAME_VERSION, Game, Tally
from node.results.people import Labels, People, Recognition, ServedGame
from node.results.report import ID_CHARS, find_result
from node.results.standings import (
    Decision,
    HeldResult,
    Source,
    games_of,
    merge,
    own_identity,
)
from node.results.summary import ENTRIES_MAX, EVIDENCE_BYTES_MAX, Match, Result, Summary, summary_id
from node.storage.files import exists, list_directory, read_record, write_atomic
from node.texts import Text

__all__ = ["ResultStore", "Source"]

SENDER_BYTES_MAX = 16 << 20
"""The most disk space for game results that one peer sent and the player has not confirmed."""
RECEIVED_BYTES_MAX = 128 << 20
"""The most disk space for game results that peers sent and the player has not confirmed.

The limit applies to all peers together. Results that the player has rejected do not count.
"""
RESULT_BYTES_MIN = 64 << 10
"""Each game result counts as at least this many bytes against its sender's storage quota.

One peer can thus supply at most 256 results, which is a weekly game for five years.
"""
PLAYER_BYTES = 512
"""The bytes that each player in a game result counts against the sender's storage quota.

It is at least the size of the longest encoding of one player's entry.
"""
FILE_BYTES_MAX = EVIDENCE_BYTES_MAX + 2 * PLAYER_BYTES * ENTRIES_MAX
LABELS_BYTES_MAX = 64 << 20
"""Room for 200 games, in each of which all phones of a hall have new keys."""
STACKS_CACHED = 8
"""The most return values of `ResultStore.closing_stacks` that are cached.

The cache must be bounded, because a peer can cause lookups for any number of tables.
"""
SUFFIX = ".result"
_REMEDY = "restore it from a backup, or delete it"
_TAG = "result-file"
LABELS_FILE = "labels.bin"
_LABELS_TAG = "labels-file"


class ResultStore:
    """The game results that this node stores on disk, for all groups in which its player plays.

    Only one process at a time may change them.

    Attributes:
        labels: The player's local notes on devices, groups and tables.
        damaged: One message for each file that could not be read and was skipped.
    """

    def __init__(self, directory: Path, identity: bytes, *, is_limited: bool = False) -> None:
        """Load the results stored in `directory`. The first write creates the directory.

        `identity` is this node's identity key, which is recorded as the sender of its own results.
        A store that `is_limited` holds no results until `limit_to` names a game.

        Raises `OperatorError` if a disk error hides the directory or the labels.
        """
        self._directory, self._own_identity = directory, identity
        self._only_game = (b"", b"") if is_limited else None  # With its group's id first.
        self._other_games: dict[tuple[bytes, bytes], list[Path]] = {}  # Their files.
        self._tables: dict[bytes, list[HeldResult]] = {}
        self._loaded: dict[bytes, list[HeldResult]] = {}  # Before they were merged.
        self._groups: dict[bytes, list[HeldResult]] = {}
        self._opened: dict[tuple[bytes, bytes], bytes] = {}  # By group and game, the last table.
        self._tallies: dict[bytes, Tally] = {}
        self._people: dict[bytes, People] = {}
        self._stacks: dict[tuple[bytes, bytes], dict[str, int]] = {}
        self.damaged: list[str] = []
        self._load(path for path in list_directory(directory) if path.name.endswith(SUFFIX))
        self.labels = Labels()
        if exists(path := directory / LABELS_FILE):
            try:
                self.labels = read_record(path, _LABELS_TAG, LABELS_BYTES_MAX, Labels)
            except DiskError:
                raise
            except OperatorError:
                self.damaged.append(f"{path} is damaged: {_REMEDY}")

    def _load(self, paths: Iterable[Path]) -> None:
        """Replace the results in memory with those in the files `paths`."""
        tables: dict[bytes, list[HeldResult]] = {}
        for path in sorted(paths, key=str):
            try:
                held = read_record(path, _TAG, FILE_BYTES_MAX, HeldResult, remedy=_REMEDY)
            except OperatorError as error:
                self.damaged.append(str(error))
                continue
            summary = held.summary
            if self._is_within_limit(summary):
                tables.setdefault(summary.chain_id, []).append(held)
            else:
                self._other_games.setdefault((summary.group, summary.game), []).append(path)
        self._loaded = {chain_id: held for chain_id, held in tables.items() if len(held) > 1}
        self._tables = tables | {chain_id: merge(held) for chain_id, held in self._loaded.items()}
        self._clear_caches()

    def limit_to(self, group: bytes, game: bytes) -> None:
        """Hold only the results of one game from now on, and refuse all others.

        The other games keep their files, but take no memory and count for nothing.
        """
        if (group, game) == self._only_game:
            return
        for chain_id, table in self._tables.items():
            paths = {*map(self._path, (*self._loaded.get(chain_id, ()), *table))}
            summary = table[0].summary
            self._other_games.setdefault((summary.group, summary.game), []).extend(paths)
        self._only_game = group, game
        self._load(self._other_games.pop(self._only_game, ()))

    def _is_within_limit(self, summary: Summary) -> bool:
        return self._only_game in {None, (summary.group, summary.game)}

    def groups(self) -> list[bytes]:
        """Return the ids of the groups that have standings, most recently played first.

        A group has standings if at least one of its stored results counts in them.
        """
        groups = dict.fromkeys(held.summary.group for held in self.all())
        latest = {
            group: counts[-1].summary.time_ms for group in groups if (counts := self._counts(group))
        }
        return sorted(latest, key=lambda group: (latest[group], group), reverse=True)

    def tally(self, group: bytes) -> Tally:
        """Return which of a group's results count."""
        if group in self._tallies:
            return self._tallies[group]
        me = own_identity(chain.from_iterable(self._tables.values()))
        tally = Tally(self.held(group), me, self.labels.choices)
        if tally.games:  # A peer can name any number of other groups.
            self._tallies[group] = tally
        return tally

    def results(self, group: bytes) -> list[Result]:
        """Return the results that enter a group's standings, oldest first."""
        return [held.result for held in self._counts(group)]

    def games(self, group: bytes) -> list[list[HeldResult]]:
        """Return the results that count in a group's standings, as one list per game.

        Only a game from before `WHOLE_GAME_VERSION` can have several results, one per table.
        """
        return games_of(self._counts(group))

    def people(self, group: bytes) -> People:
        """Return for whom the devices of one of the player's groups count."""
        if group not in self._people:
            own = (held for held in self.held(group) if held.source == Source.OWN)
            self._people[group] = People([*own, *self._counts(group)], self.labels, group)
        return self._people[group]

    def all(self) -> list[HeldResult]:
        """Return all stored game results, even those that are unconfirmed or were rejected."""
        return [held for table in self._tables.values() for held in table]

    def held(self, group: bytes) -> list[HeldResult]:
        """Return all stored game results of a group, including unconfirmed and rejected ones."""
        if not self._groups:
            groups: dict[bytes, list[HeldResult]] = {}
            for held in self.all():
                groups.setdefault(held.summary.group, []).append(held)
            self._groups = groups
        return [*self._groups.get(group, ())]

    def count_waiting(self, group: bytes) -> int:
        """Count a group's results from peers that await the player's confirmation or rejection."""
        tally = self.tally(group)
        return sum(tally.state_of(held) == "waiting" for held in self.held(group))

    def best(self, chain_id: bytes) -> HeldResult | None:
        """Return a table's best stored result with its source, or None.

        The result need not be one that counts toward the standings.
        """
        return next(iter(self._tables.get(chain_id, ())), None)

    def own(self, chain_id: bytes) -> HeldResult | None:
        """Return the result that this node computed from its own chain of a table, or None."""
        return next(
            (held for held in self._tables.get(chain_id, ()) if held.source == Source.OWN), None
        )

    def counting(self, chain_id: bytes) -> HeldResult | None:
        """Return the result that counts for a table if that table counts for its game, or None."""
        best = self.best(chain_id)
        accepted = () if best is None else self.tally(best.summary.group).accepted
        return next((held for held in accepted if held.summary.chain_id == chain_id), None)

    def game_at(self, chain_id: bytes) -> Game | None:
        """Return the game of a table, or None if no result of that table is stored."""
        best = self.best(chain_id)
        return self.tally(best.summary.group).games[best.summary.game] if best else None

    def counts_finished_match(self, chain_id: bytes) -> bool:
        """Return True if the result that counts for the game of a table is a finished match."""
        game = self.game_at(chain_id)
        return bool(game and game.chosen and game.chosen.result.match == Match.FINISHED)

    def get(self, chain_id: bytes) -> Result | None:
        """Return a table's best stored result, even if the standings exclude it, or None."""
        held = self.best(chain_id)
        return None if held is None else held.result

    def verified(self, chain_id: bytes, height_max: int = INT_MAX) -> Result | None:
        """Return a table's best stored result that this node has computed or verified, or None.

        Results of blocks above `height_max` are ignored.
        """
        for held in self._tables.get(chain_id, ()):
            if held.is_verified and held.summary.height <= height_max:
                return held.result
        return None

    def closing_stacks(self, group: bytes, *, before: bytes = b"") -> dict[str, int]:
        """Return the chips with which each person finished their latest game in a group.

        The keys are as in `People.stacks`. The game of the table `before` is ignored.
        """
        if (key := (group, before)) not in self._stacks:
            if len(self._stacks) >= STACKS_CACHED:
                self._stacks.clear()
            ignored = result.summary.game if (result := self.get(before)) else before
            counted = (held for held in self._counts(group) if held.summary.game != ignored)
            people = self.people(group)
            self._stacks[key] = people.stacks(
                (each.identity, people.name_of(each.identity, each.name, held.summary.game), stack)
                for held in counted
                for each, stack in held.result.seat_stacks()
            )
        return self._stacks[key]

    def add(self, result: Result, source: Source, sender: bytes = b"", *, floor: int = 0) -> bool:
        """Merge a table's game result into the store, and return True if that changed anything.

        A result from a peer is refused if its chips do not add up, or if it exceeds a limit. A
        result consists of a summary of the players' chips and the evidence for it. If the same
        summary is already stored, a verified `result` replaces the stored evidence. The caller must
        therefore first copy any stored dice shares into `result`, or they are lost.

        Args:
            result: The result. Unless it is unverified, the caller has computed its summary.
            source: The reason to trust the result.
            sender: The identity of the peer that sent the result.
            floor: If this node played at the table, the chips that its player had not bet or
                offered to bet. See `HeldResult`.

        Raises:
            OperatorError: The file cannot be written. The store is unchanged.
        """
        summary = result.summary
        if not summary.is_consistent() or len(result.evidence) > EVIDENCE_BYTES_MAX:
            return False
        if not self._is_within_limit(summary):
            return False
        if summary.chain_id in self.labels.empty:
            if source != Source.OWN:
                return False
            # The player is at that table again, so it must not be deleted again unexamined.
            empty = tuple(other for other in self.labels.empty if other != summary.chain_id)
            self._set_labels(empty=empty)
        if source == Source.UNVERIFIED:
            result = replace(result, evidence=b"")
        old = self._tables.get(summary.chain_id, [])
        sender = self._own_identity if source == Source.OWN else sender
        new = merge(
            [*old, HeldResult(summary_id(summary), result, source, Decision.NONE, sender, floor)]
        )
        if new == old:
            return False
        if source != Source.OWN and not (self.own(summary.chain_id) or self._has_room(old, new)):
            return False
        self._replace(summary.chain_id, new)
        return True

    def discard(self, chain_id: bytes) -> None:
        """Delete a table's results."""
        self._replace(chain_id, [])

    def decide(self, result: str, *, counts: bool) -> str:
        """Record whether the player wants a game result to count in the standings.

        `result` is the result's id as a report shows it. A confirmation covers no other result of
        the same table. Rejecting a verified result also rejects the later results of its table.

        Returns `result` if that result is still stored afterwards, and otherwise the id of the best
        remaining result of the same table.

        Raises:
            OperatorError: There is no such result, it is this node's own, or writing fails.
        """
        held = find_result(self.all(), result)
        if held.source == Source.OWN:
            raise OperatorError(Text("own_result_counts"))
        chain_id = held.summary.chain_id
        if counts:
            self._choose(held.id)
        decided = replace(held, decision=Decision.CONFIRMED if counts else Decision.REJECTED)
        merged = merge([*self._tables[chain_id], decided])
        is_kept = any(entry.id == held.id for entry in merged)
        if not is_kept:  # A power cut can undo the deletion of its file, but not this decision.
            self._write(decided)
        self._replace(chain_id, merged)
        return result if is_kept else merged[0].id.hex()[:ID_CHARS]

    def mark_opened(self, descriptor: Descriptor, chain_id: bytes) -> None:
        """Durably make this the table that counts for its game. Raises `OperatorError`.

        Opening the same table again, as a restart does, does not undo the confirmation of another.
        """
        game = descriptor.continues or chain_id
        if self._last_opened(descriptor.group, game) != chain_id:
            self._choose(chain_id)

    def has_left(self, chain_id: bytes) -> bool:
        """Return True if this node has gone from this table to another that has the whole game."""
        own = self.own(chain_id)
        if own is None or own.summary.rules_version < WHOLE_GAME_VERSION:
            return False
        return self._last_opened(own.summary.group, own.summary.game) not in {chain_id, None}

    def _last_opened(self, group: bytes, game: bytes) -> bytes | None:
        if not self._opened:
            opened = (own.summary for own in map(self.own, self.labels.choices) if own)
            self._opened = {(each.group, each.game): each.chain_id for each in opened}
        return self._opened.get((group, game))

    def _choose(self, choice: bytes) -> None:
        others = (other for other in self.labels.choices if other != choice)
        self._set_labels(choices=(*others, choice))

    def set_alias(self, device: str, name: str, seated: Collection[bytes] = ()) -> None:
        """Credit a device's results to the player `name` in the standings of all games.

        Args:
            device: The start of the device's identity key, in hexadecimal.
            name: A nickname, or "" to go back to the name under which the device played.
            seated: The keys at the running table, which its stored result may still lack.

        Raises:
            OperatorError: `device` matches no key or several, `name` is invalid, or writing fails.
        """
        name = normalize_name(name)
        if name and (problem := validate_name("name", name)):
            raise OperatorError(problem, ErrorCode.INVALID)
        keys = {player.identity for held in self.all() for player in held.summary.players}
        matches = [key for key in keys.union(seated) if key.hex().startswith(device.lower())]
        if len(matches) != 1:
            raise OperatorError(
                f"{device[:70]!r} names {len(matches)} devices",
                ErrorCode.NOT_FOUND,
                hint="use an id that `bitcraps standings --devices` lists",
            )
        aliases = dict(self.labels.aliases) | {matches[0]: name}
        self._set_labels(aliases=tuple(pair for pair in aliases.items() if pair[1]))

    def recognize(
        self, group: bytes, devices: Collection[tuple[bytes, str]], time_ms: int, table: bytes = b""
    ) -> None:
        """Count each identity key in `devices` under its name, in games that start from now on.

        `time_ms` is the Unix time. If the player is letting the devices into a running `table`,
        its game is covered too. Raises `OperatorError`.
        """
        if devices:
            games = {held.summary.chain_id: held.summary.game for held in self.held(group)}
            earlier = sorted({game for game in games.values() if game != games.get(table)})
            click = Recognition(group, tuple(devices), tuple(earlier), time_ms)
            self._set_labels(recognitions=(*self.labels.recognitions, click))

    def mark_hosted(self, group: bytes) -> None:
        """Record that the player has hosted a lobby of a group. Raises `OperatorError`."""
        if group not in self.labels.hosted:
            self._set_labels(hosted=(*self.labels.hosted, group))

    def mark_empty(self, chain_ids: Sequence[bytes]) -> None:
        """Durably label these tables as having ended without a roll. Raises `OperatorError`."""
        self._set_labels(empty=(*self.labels.empty, *chain_ids))

    def mark_served(self, entry: ServedGame) -> None:
        """Durably make a game the latest of `Labels.served`. Raises `OperatorError`."""
        old = self.labels.served_game(entry.group, entry.game)
        served = (*(other for other in self.labels.served if other != old), entry)
        if served != self.labels.served:
            self._set_labels(served=served)

    def unmark_served(self, group: bytes, game: bytes) -> None:
        """Durably take a game off `Labels.served`, if it is listed. Raises `OperatorError`."""
        if (old := self.labels.served_game(group, game)) is not None:
            self._set_labels(served=tuple(other for other in self.labels.served if other != old))

    def delete_served(self, entry: ServedGame) -> None:
        """Delete the results of a game that `limit_to` has excluded, and then its labels.

        Raises `OperatorError`. The call can then be repeated.
        """
        key = entry.group, entry.game
        with trying_to(f"delete old results in {self._directory}"):
            for path in self._other_games.get(key, ()):
                system.remove(path)
            system.sync_directory(self._directory)
        self._other_games.pop(key, None)
        self._set_labels(
            served=tuple(other for other in self.labels.served if other != entry),
            choices=tuple(choice for choice in self.labels.choices if choice not in entry.tables),
        )

    def delete_group(self, group: bytes) -> None:
        """Delete the game results of a group of players, and the local notes on it.

        Raises `OperatorError` on failure.

        A name that the player gave to a device is kept if the device has also played in another
        group. The results that this node computed itself are deleted last: while they exist the
        group is still listed, so the player can repeat an interrupted deletion.
        """
        others = (held.summary for held in self.all() if held.summary.group != group)
        devices = {player.identity for summary in others for player in summary.players}
        aliases = tuple(pair for pair in self.labels.aliases if pair[0] in devices)
        hosted = tuple(other for other in self.labels.hosted if other != group)
        clicks = tuple(click for click in self.labels.recognitions if click.group != group)
        ids = {each for held in self.held(group) for each in (held.id, held.summary.chain_id)}
        choices = tuple(choice for choice in self.labels.choices if choice not in ids)
        self._set_labels(aliases=aliases, hosted=hosted, recognitions=clicks, choices=choices)
        for held in sorted(self.held(group), key=lambda held: held.source):
            table = self._tables[chain_id := held.summary.chain_id]
            self._replace(chain_id, [other for other in table if other.summary.group != group])

    def _set_labels(self, **changes: object) -> None:
        labels = replace(self.labels, **changes)
        write_atomic(self._directory / LABELS_FILE, _LABELS_TAG, encode(labels), replace=True)
        # A tally depends on no other labels than the choices among stored results.
        stored = {*self._tables, *(held.id for held in self.all())}
        old, new = ([c for c in each.choices if c in stored] for each in (self.labels, labels))
        tallies = dict(self._tallies) if old == new else {}
        self.labels = labels
        self._clear_caches()
        self._tallies.update(tallies)

    def _clear_caches(self) -> None:
        for cache in (self._groups, self._opened, self._tallies, self._people, self._stacks):
            cache.clear()

    def _counts(self, group: bytes) -> list[HeldResult]:
        return self.tally(group).counted

    def _has_room(self, old: Sequence[HeldResult], new: Sequence[HeldResult]) -> bool:
        """Return True if replacing the results `old` with `new` stays within the storage limits.

        Results received from peers are limited in bytes, both for each sender and in total.
        """
        replaced = {held.id for held in old}
        charged = [
            held
            for held in (*(held for held in self.all() if held.id not in replaced), *new)
            if held.source != Source.OWN and held.decision != Decision.CONFIRMED
        ]
        senders = {held.sender for held in new if held not in old}
        own_share = sum(_charge(held) for held in charged if held.sender in senders)
        total = sum(_charge(held) for held in charged if held.decision != Decision.REJECTED)
        return own_share <= SENDER_BYTES_MAX and total <= RECEIVED_BYTES_MAX

    def _replace(self, chain_id: bytes, new: list[HeldResult]) -> None:
        old = self._tables.get(chain_id, [])
        for held in new:
            if held not in old:
                self._write(held)
        self._tables[chain_id] = new
        self._clear_caches()
        kept = {*map(self._path, new)}
        # A power cut can bring back the file of a replaced result, which `old` does not have.
        for path in dict.fromkeys(map(self._path, (*self._loaded.pop(chain_id, ()), *old))):
            if path not in kept:
                with suppress(OSError):  # The next load merges the file away again.
                    system.remove(path)

    def _write(self, held: HeldResult) -> None:
        write_atomic(self._path(held), _TAG, encode(held), replace=True)

    def _path(self, held: HeldResult) -> Path:
        return self._directory / f"{held.id.hex()}{SUFFIX}"


def _charge(held: HeldResult) -> int:
    """Return how many bytes a stored game result counts against its sender's storage quota."""
    size = len(held.result.evidence) + PLAYER_BYTES * len(held.summary.players)
    return max(size, RESULT_BYTES_MIN)
