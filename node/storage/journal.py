"""The journal of a node that runs: its store, with the newest steps in a log in front of it (PROTOCOL 9.2).

A commit of SQLite writes to some ten places, and all that a vote waits for is one of them. So a step is durable in the log,
and the store gets many steps in one commit a moment later. Whoever reads finds all of them in the store.
"""

# mypy: disable-error-code="explicit-override"
# The decorator is of Python 3.12.

from collections.abc import Sequence
from contextlib import suppress
from errno import ENOSPC
from pathlib import Path

from msgspec import Raw, msgpack

from consensus.encoding import decode_as
from consensus.protocol.effects import (
    ActionLogged,
    BlockLogged,
    CertificateLogged,
    FinalLogged,
    LogRecord,
    RollLogged,
    VoteLogged,
)
from consensus.protocol.messages import Body
from node.errors import OperatorError
from node.storage.files import is_held
from node.storage.store import VIEWS_KEPT, NodeStore, Store
from node.storage.wal import STEPS_FILE, WriteAheadLog, has_steps, steps_behind
from node.storage.watermark import SigningWatermark, newest_vote

_PLAIN: tuple[type[LogRecord], ...] = (
    VoteLogged,
    BlockLogged,
    CertificateLogged,
    FinalLogged,
    ActionLogged,
    RollLogged,
)
"""What the log takes, by number: all that a block needs. The rest is rare, large or secret, and goes to the store."""
_NUMBERS = {kind: number for number, kind in enumerate(_PLAIN)}
_KINDS = frozenset(_PLAIN)
_STEP = msgpack.Decoder(list[tuple[int, Raw]])
VOTES_REMEMBERED = 1_024
"""So many own votes are held against a new one at least: more than the views in which a node may vote."""


class NodeJournal(NodeStore):
    """See the module's text. All of it belongs to one thread."""

    def __init__(
        self, folder: Path, chain_id: bytes, owner: bytes, mark: SigningWatermark | None = None
    ) -> None:
        """Open the folder's journal like a `NodeStore`, with the steps that a killed node left in the log.

        Raises:
            OperatorError: As a `NodeStore` does, or the log is damaged.
        """
        self._behind: list[LogRecord] = []  # durable in the log alone
        super().__init__(folder, chain_id, owner, mark)
        try:
            self._behind = [
                record
                for step in steps_behind(folder, self._seal.position)
                for record in _read(step)
            ]
            self.settle()
            if mark is not None and self.is_stepped and not has_steps(folder):
                mark.doubt()
            self._votes = {_place(vote): vote.digest for vote in self.every(VoteLogged)}
            self._log = WriteAheadLog(folder)
            self.enable_wal()
        except OSError as error:
            super().close()
            raise OperatorError(f"cannot write {folder / STEPS_FILE}: {error.strerror}") from None
        except OperatorError:
            super().close()
            raise

    def append(self, records: Sequence[LogRecord]) -> None:
        """Make the records durable, all or none, like `NodeStore.append`."""
        if self._broken:
            raise OperatorError(self._broken)
        for record in records:
            if isinstance(record, VoteLogged):
                known = self._votes.setdefault(_place(record), record.digest)
                assert known == record.digest, f"another vote was cast than {record}"
        if len(self._votes) > 2 * VOTES_REMEMBERED:
            self._votes = dict([*self._votes.items()][-VOTES_REMEMBERED:])
        self._behind += records
        if not (_are_plain(records) and self._log_step(records)):
            self.settle()

    def _log_step(self, records: Sequence[LogRecord]) -> bool:
        """Make a step durable in the log; say whether there was room for it."""
        step = msgpack.encode([(_NUMBERS[type(record)], record) for record in records])
        try:
            if not self._log.append(self._seal.position, step):
                return False
        except OSError as error:
            path = self.path.with_name(STEPS_FILE)
            self._broken = (
                f"the disk is full: {path} cannot take the next step, so the node stops"
                if error.errno == ENOSPC
                else f"the disk failed at {path} ({error.strerror}), so the node stops"
            )
            raise OperatorError(self._broken) from error
        self.cover(records)
        return True

    def settle(self) -> None:
        """Bring all that is durable into the store, where it is read; raises `OperatorError`."""
        behind, self._behind = _lasting(self._behind), []
        if behind:
            self._seal.position += 1  # so what is in the log is old even if all of it was here
            super().append(behind)

    def close(self) -> None:
        """Let go of the folder; what the store does not take any more is in the log."""
        with suppress(OperatorError):
            self.settle()
        self._log.close()
        super().close()


def _are_plain(records: Sequence[LogRecord]) -> bool:
    return _KINDS.issuperset(map(type, records))


def _place(vote: VoteLogged) -> tuple[int, int, int]:
    return vote.epoch, vote.view, vote.kind


def _lasting(records: Sequence[LogRecord]) -> Sequence[LogRecord]:
    """Leave out votes, certificates and own actions that a final block among the records has long passed.

    The newest vote stays, as in the store. Views begin anew with an epoch, but then there are records of other kinds.
    """
    if not _are_plain(records):
        return records
    final = max((one.view for one in records if isinstance(one, FinalLogged)), default=0)
    kept = min(final - VIEWS_KEPT, newest_vote(records)[1] - 1)
    played = _last_played(records)
    return [
        one
        for one in records
        if not isinstance(one, VoteLogged | CertificateLogged) or one.view > kept
        if not isinstance(one, ActionLogged) or one.seq >= played
    ]


def _last_played(records: Sequence[LogRecord]) -> int:
    """Return the number of the last own action among the records that a final block there holds, or 0."""
    own = {one.envelope: one.seq for one in records if isinstance(one, ActionLogged)}
    finals = {one.hash for one in records if isinstance(one, FinalLogged)}
    for one in reversed(records) if own else ():
        if isinstance(one, BlockLogged) and one.hash in finals:
            held = own.keys() & decode_as(one.body, Body).actions
            if held:
                return max(own[envelope] for envelope in held)
    return 0


def _read(step: bytes) -> list[LogRecord]:
    return [msgpack.decode(record, type=_PLAIN[number]) for number, record in _STEP.decode(step)]


def open_to_read(folder: Path) -> Store:
    """Open the store of a folder, with the last steps of a node that was killed; raises `OperatorError`.

    A node that runs brings its own there in a moment.
    """
    store = Store(folder)
    try:
        if not is_held(folder) and next(steps_behind(folder, store.position), None) is not None:
            with suppress(OperatorError):  # a node starts there, or nothing can be written
                NodeJournal(folder, store.chain_id, store.owner).close()
    except OperatorError:
        store.close()
        raise
    return store
