"""The results that a node holds, each in one file that is written atomically (PROTOCOL 16.3).

A better result is written before the ones that it replaces are deleted. Loading merges the files
again, so an interruption between the two steps loses nothing.

Results from peers are charged to their sender. At a limit, a new result is refused, and no stored
result is ever deleted to make room. Results of this node's own tables are not limited.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from consensus.encoding import DecodeError, decode_as, encode
from node import system
from node.errors import ErrorCode, OperatorError
from node.group.report import ID_CHARS, find_result
from node.group.standings import Decision, HeldResult, Source, counted, merge
from node.group.summary import EVIDENCE_BYTES_MAX, PlayerResult, Result, summary_id
from node.storage.files import read_checksummed, write_atomic

__all__ = ["ResultStore", "Source"]

SENDER_BYTES_MAX = 16 << 20
"""The space for the results from one peer that the player has not confirmed."""
RECEIVED_BYTES_MAX = 128 << 20
"""The space for such results from all peers together, not counting rejected ones."""
RESULT_BYTES_MIN = 64 << 10
"""The least space that a result is charged. One peer can supply 256 games: five years of weeks."""
PLAYER_BYTES = 512
"""The space charged for each player of a summary, which covers its longest encoding."""
FILE_BYTES_MAX = EVIDENCE_BYTES_MAX + (1 << 20)
SUFFIX = ".result"
_TAG = "result-file"


class ResultStore:
    """The results of all groups of one player. Only one process at a time may change them.

    Attributes:
        damaged: One message for each file that could not be read and was skipped.
    """

    def __init__(self, directory: Path, own_identity: bytes) -> None:
        """Load the results in `directory`, which is created by the first write."""
        self._directory, self._own_identity = directory, own_identity
        self._tables: dict[bytes, list[HeldResult]] = {}
        self._counted: dict[bytes, list[HeldResult]] = {}
        self.damaged: list[str] = []
        for path in sorted(directory.glob(f"*{SUFFIX}")):
            try:
                held = decode_as(read_checksummed(path, _TAG, FILE_BYTES_MAX), HeldResult)
            except OperatorError as error:
                self.damaged.append(str(error))
            except DecodeError:
                self.damaged.append(f"{path} is damaged: it does not contain a result")
            else:
                self._tables.setdefault(held.summary.chain_id, []).append(held)
        self._tables = {chain_id: merge(held) for chain_id, held in self._tables.items()}

    def groups(self) -> list[bytes]:
        """Return the ids of the groups with a result that counts, the last one played first."""
        groups = dict.fromkeys(held.summary.group for held in self.all())
        latest = {
            group: counts[-1].summary.time_ms for group in groups if (counts := self._counts(group))
        }
        return sorted(latest, key=lambda group: (latest[group], group), reverse=True)

    def results(self, group: bytes) -> list[Result]:
        """Return the results of a group that count, one per table, oldest first."""
        return [held.result for held in self._counts(group)]

    def all(self) -> list[HeldResult]:
        """Return the results of all groups, including those that wait or were rejected."""
        return [held for table in self._tables.values() for held in table]

    def held(self, group: bytes) -> list[HeldResult]:
        """Return all results of a group, including those that wait or were rejected."""
        return [held for held in self.all() if held.summary.group == group]

    def best(self, chain_id: bytes) -> HeldResult | None:
        """Return the best result of a table with its source, whether or not it counts, or None."""
        return next(iter(self._tables.get(chain_id, ())), None)

    def get(self, chain_id: bytes) -> Result | None:
        """Return the best result of a table, whether or not it counts, or None."""
        held = self.best(chain_id)
        return None if held is None else held.result

    def verified(self, chain_id: bytes) -> Result | None:
        """Return the best result of a table if this node computed its summary, otherwise None."""
        held = self.best(chain_id)
        return held.result if held is not None and held.is_verified else None

    def last_entry(
        self, group: bytes, identity: bytes, *, before: bytes | None = None
    ) -> PlayerResult | None:
        """Return a player's entry in the latest counted result that has one, or None.

        A removal in the player's last game with this node stands, whatever other tables report.
        The table with the chain id `before` is ignored. Pass the table that the player is joining.
        """
        latest = None
        for held in reversed(self._counts(group)):
            if held.summary.chain_id != before and (entry := held.summary.player(identity)):
                latest = latest or entry
                if held.source == Source.OWN:
                    return entry if entry.removed else latest
        return latest

    def add(self, result: Result, source: Source, sender: bytes = b"") -> bool:
        """Merge a result into the store, and return True if that changed anything.

        A result from a peer is refused if its chips do not add up, if it exceeds a limit, or if it
        names this player at a table of which the store has no `Source.OWN` result. Verified
        evidence replaces the stored evidence of the same summary, so merge reveals first.

        Args:
            result: The result. Unless it is unverified, the caller has computed its summary.
            source: The reason to trust it.
            sender: The identity of the peer that sent it.

        Raises:
            OperatorError: The file cannot be written. The store is unchanged.
        """
        summary = result.summary
        if not summary.is_consistent() or len(result.evidence) > EVIDENCE_BYTES_MAX:
            return False
        if source == Source.UNVERIFIED:
            result = replace(result, evidence=b"")
        old = self._tables.get(summary.chain_id, [])
        new = merge([*old, HeldResult(summary_id(summary), result, source, Decision.NONE, sender)])
        if new == old:
            return False
        if new[0].source != Source.OWN and (
            summary.player(self._own_identity) or not self._has_room(old, new)
        ):
            return False
        self._replace(summary.chain_id, new)
        return True

    def discard(self, chain_id: bytes) -> None:
        """Delete a table's results, because they are on a branch that this node's chain refutes."""
        self._replace(chain_id, [])

    def confirm(self, chain_id: bytes, result_id: bytes | None = None) -> None:
        """Make a result count. The confirmation applies to this summary only.

        Args:
            chain_id: The result's table.
            result_id: The `summary_id` that the player saw. By default, the table's best result.

        Raises:
            OperatorError: There is no such result, this node attended the table, or writing fails.
        """
        self._decide(chain_id, result_id, Decision.CONFIRMED)

    def reject(self, chain_id: bytes, result_id: bytes | None = None) -> None:
        """Stop a result from counting or waiting. Arguments and errors are those of `confirm`.

        Rejecting a verified result also rejects the later results of its table.
        """
        self._decide(chain_id, result_id, Decision.REJECTED)

    def decide(self, result: str, *, counts: bool) -> str:
        """Confirm or reject the result with the id that a report shows. Raises `OperatorError`.

        Returns that id, or the id of the table's best result if that has now replaced it.
        """
        held = find_result(self.all(), result)
        (self.confirm if counts else self.reject)(held.summary.chain_id, held.id)
        kept = [entry.id for entry in self._tables[held.summary.chain_id]]
        return result if held.id in kept else kept[0].hex()[:ID_CHARS]

    def _decide(self, chain_id: bytes, result_id: bytes | None, decision: Decision) -> None:
        old = self._tables.get(chain_id, [])
        held = next((held for held in old if result_id in {None, held.id}), None)
        if held is None:
            raise OperatorError(
                "this node no longer has that result; list the results again", ErrorCode.NOT_FOUND
            )
        if held.source == Source.OWN:
            raise OperatorError("you played in that game, so its result always counts")
        self._replace(chain_id, merge([*old, replace(held, decision=decision)]))

    def _counts(self, group: bytes) -> list[HeldResult]:
        if group not in self._counted:
            counts = counted(self.held(group))
            if not counts:
                return []  # Not cached, because a peer can name any number of groups.
            self._counted[group] = counts
        return self._counted[group]

    def _has_room(self, old: Sequence[HeldResult], new: Sequence[HeldResult]) -> bool:
        """Return True if replacing a table's results keeps their senders within the limits."""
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
                write_atomic(self._path(held), _TAG, encode(held), replace=True)
        self._tables[chain_id] = new
        self._counted.clear()
        kept = {held.id for held in new}
        for held in old:
            if held.id not in kept:
                with suppress(OSError):  # The next load merges the file away again.
                    system.remove(self._path(held))

    def _path(self, held: HeldResult) -> Path:
        return self._directory / f"{held.id.hex()}{SUFFIX}"


def _charge(held: HeldResult) -> int:
    """Return the bytes that a result is charged to its sender."""
    size = len(held.result.evidence) + PLAYER_BYTES * len(held.summary.players)
    return max(size, RESULT_BYTES_MIN)
