"""Reads earlier rolls and their proofs from the stored game, for all pages of one table.

That takes executing blocks again. One thread at a time does so, in short turns, and each turn goes
on where the last one has stopped. Guests' turns are followed by a pause (`Budget.thread_turn`).
"""

import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from typing import TypeAlias

import msgspec
import trio

from consensus.encoding import DecodeError, Digest, encode
from consensus.protocol.effects import Committed
from node.errors import ErrorCode, OperatorError
from node.proofs.audit import open_lineage
from node.proofs.checkpoint import CheckpointProof
from node.proofs.lineage import ProvedMove
from node.proofs.prover import Prover, TooLargeError
from node.proofs.reader import BlockCache, GameReader, PausedError, SkippedError
from node.proofs.replay import MissingError, RefutedError, ReplayedBlock, finality_of
from node.results.inspection import open_store, roll_height
from node.runtime.recent_blocks import KeptBlock, KeptState
from node.storage.config import TableDir
from node.storage.table_file import Table
from node.views.table import RollView, roll_view

TURN_SECONDS = 0.5
"""How long a thread executes blocks before other requests get their turn."""
WAIT_SECONDS_MAX = 18
"""The longest wait for an answer, because a page waits for 25 s. The work is not lost."""
ROLLS_KEPT, KEPT_BYTES_MAX = 32, 24 << 20
"""Limits on the rolls, and again on the proof files, that are kept. The last one is exempt."""

ThreadTurn: TypeAlias = Callable[[], AbstractAsyncContextManager[None]]
"""`Visitor.thread_turn`."""
_RollId: TypeAlias = tuple[int, int]


class StoredRoll(msgspec.Struct, frozen=True, kw_only=True):
    """What the stored game has about one roll.

    Attributes:
        view: The roll with all payouts, or None if the node has skipped it.
        kept: The block that settled it. It is None if the roll was skipped, or settled by a move.
        origin: If that block is of an earlier table, the checkpoint at which that table was left.
        keepers: If the roll was skipped, the players whose computers should have it.
    """

    view: RollView | None = None
    kept: KeptState | None = None
    origin: CheckpointProof | None = None
    keepers: tuple[str, ...] = ()

    @property
    def size(self) -> int:
        """The estimated memory in bytes."""
        return self.kept.size if self.kept else 0


class _Answers[Key, Answer](dict[Key, Answer]):
    """The latest answers of one kind."""

    def __init__(self, size_of: Callable[[Answer], int]) -> None:
        super().__init__()
        self._size_of = size_of

    def add(self, key: Key, answer: Answer) -> None:
        self[key] = answer
        bytes_max = max(KEPT_BYTES_MAX, self._size_of(answer))
        while len(self) > ROLLS_KEPT or sum(map(self._size_of, self.values())) > bytes_max:
            del self[next(iter(self))]


class StoredRolls:
    """The stored game of a running table. `serial` is always the serial number of a session.

    Every method raises `OperatorError`. Its code is `not_found` for what the node does not have,
    `unavailable` if reading takes too long, and `refused` if a proof would be too large. With any
    other code, the message can name a local path.
    """

    def __init__(self, table_dir: TableDir, table: Table) -> None:
        """Read nothing until it is needed."""
        self._table_dir, self._table = table_dir, table
        self._lock = trio.Lock()
        self._cache = BlockCache()
        self._moves: list[ProvedMove] = []
        self._rolls = _Answers[_RollId, StoredRoll](lambda roll: roll.size)
        self._files = _Answers[_RollId, bytes](len)
        self._states = _Answers[int, KeptState | None](lambda _kept: KEPT_BYTES_MAX)

    async def roll(self, serial: int, number: int, turn: ThreadTurn) -> StoredRoll:
        """Return a roll with its block."""
        return await self._answer(self._rolls, (serial, number), self._read_roll, turn)

    async def proof_file(self, serial: int, number: int, turn: ThreadTurn) -> bytes:
        """Return what `bitcraps prove --roll` writes."""
        return await self._answer(self._files, (serial, number), self._prove, turn)

    async def state(self, height: int, turn: ThreadTurn) -> KeptState | None:
        """Return the state after a block, or None if no block has this height."""
        return await self._answer(self._states, height, self._read_state, turn)

    async def _answer[Key, Answer](
        self,
        answers: _Answers[Key, Answer],
        key: Key,
        read: Callable[[GameReader, Key], Answer],
        turn: ThreadTurn,
    ) -> Answer:
        with trio.move_on_after(WAIT_SECONDS_MAX):
            while key not in answers:
                async with turn(), self._lock:
                    if key not in answers:
                        with suppress(PausedError):
                            answers.add(key, await trio.to_thread.run_sync(self._run, read, key))
            return answers[key]
        raise OperatorError(
            "this computer is still reading the stored game: try again", ErrorCode.UNAVAILABLE
        )

    def _run[Key, Answer](self, read: Callable[[GameReader, Key], Answer], key: Key) -> Answer:
        """Call `read` for one turn. The stores are open only as long as that lasts."""
        ends_at = time.perf_counter() + TURN_SECONDS
        try:
            with (
                open_store(self._table_dir) as store,
                open_lineage(self._table_dir, self._table, store, known=self._moves) as lineage,
            ):
                self._moves = lineage.moves
                reader = GameReader(lineage, self._cache, lambda: time.perf_counter() > ends_at)
                return read(reader, key)
        except SkippedError as error:
            raise OperatorError(str(error), ErrorCode.NOT_FOUND) from None
        except TooLargeError as error:
            raise OperatorError(error.wording) from None
        except (OperatorError, MissingError, RefutedError, DecodeError) as error:
            if isinstance(error, OperatorError) and error.code is ErrorCode.NOT_FOUND:
                raise
            message = f"the stored game cannot be read: {error}"
            raise OperatorError(message, ErrorCode.INTERNAL) from None

    def _height_of(self, reader: GameReader, roll: _RollId) -> int:
        serial, number = roll
        if (height := roll_height(self._table_dir, number, serial)) is not None:
            return height
        if (keepers := reader.keepers_of_roll(number, serial)) is not None:
            raise SkippedError(f"roll {number}", keepers)
        raise OperatorError(f"session {serial} has no settled roll {number}", ErrorCode.NOT_FOUND)

    def _read_roll(self, reader: GameReader, roll: _RollId) -> StoredRoll:
        try:
            height = self._height_of(reader, roll)
        except SkippedError as error:
            return StoredRoll(keepers=error.keepers)
        if (step := reader.step_at(height)) is None:
            return StoredRoll(keepers=reader.keepers_of_height(height))
        results = {(result.serial, result.number): result for result in step.state.result.rolls}
        if roll not in results:
            raise RefutedError(f"block {height} does not have the roll that is stored for it")
        rules = step.before.game.rules_of(results[roll].session)
        assert rules is not None, "a session exists until its roll is paid"
        view = roll_view(results[roll], rules)
        if isinstance(step, ProvedMove):
            return StoredRoll(view=view)
        origins = {move.checkpoint.chain_id: move.checkpoint.proof for move in self._moves}
        origin = origins.get(step.header.chain_id)
        return StoredRoll(view=view, kept=_kept_state(reader, step), origin=origin)

    def _prove(self, reader: GameReader, roll: _RollId) -> bytes:
        serial, number = roll
        height = self._height_of(reader, roll)
        return Prover(reader.lineage, reader).prove_roll(number, serial, height)

    def _read_state(self, reader: GameReader, height: int) -> KeptState | None:
        block = reader.state_at(height)
        return None if block is None else _kept_state(reader, block)


def _kept_state(reader: GameReader, block: ReplayedBlock) -> KeptState:
    height, final = block.header.height, block.final
    if (finality := finality_of(reader.lineage.chain_of(block), height)) is None:
        raise MissingError(f"no stored certificate shows that block {height} is final")
    committed = Committed(height, Digest(final.hash), block.header, block.body, final.certificate)
    kept = KeptBlock(committed, block.state.result)
    kept.finality = encode(finality)
    return KeptState(kept, block.state)
