"""Re-execute a stored game from the nearest known state, also if the node has skipped blocks.

A known state is the start of a table, a stored snapshot, or a block in a `BlockCache`. A snapshot
must match the state root of its block. The blocks before it are not checked: an audit does that.
On the way to a distant block, the votes are not verified, because its certificate implies them.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from consensus.crypto.signing import key_id
from consensus.light_client import TrustedEpoch
from consensus.protocol.effects import SnapshotLogged
from consensus.simplex.chain import parse_block
from node.proofs.lineage import GameStep, Lineage
from node.proofs.replay import (
    MissingError,
    RefutedError,
    ReplayedBlock,
    StoredChain,
    prove_epochs,
    replay,
    replay_from,
)
from node.replica.genesis import Descriptor
from node.replica.state import ChainState, decode_snapshot, open_epoch, start_state
from node.storage.table_file import Table
from node.texts import join_names

WAYPOINT_BLOCKS = 128
"""The distance between two cached states. Executing that many blocks takes about 0.1 s."""
CERTIFIED_BLOCKS = 64
"""The blocks before a wanted one whose votes are verified. A roll's proof needs one of them."""
ROLL_BLOCKS_CACHED = 64
"""The latest blocks that closed or settled a roll, which is enough for the rolls on a screen."""
CACHE_BYTES_MAX, CACHE_BLOCKS_MIN = 12 << 20, 3
"""Limits the estimated memory of each kind of cached block, except for the latest few."""
STATE_BYTES, ITEM_BYTES = 32 << 10, 512
"""The estimated memory of a state without accounts, and of a bet or half of an account."""


class SkippedError(MissingError):
    """The node has skipped a part of the game. `keepers` names the players who may have it."""

    def __init__(self, subject: str, keepers: Sequence[str]) -> None:
        """Create the error for `subject`, such as `roll 3`."""
        super().__init__(
            f"this computer cannot prove {subject}, because it skipped that part of the game: "
            + advice_text(keepers)
        )
        self.keepers = tuple(keepers)


class PausedError(Exception):
    """A `GameReader` has used up its time. The next one with the same cache goes on from there."""


def advice_text(keepers: Sequence[str]) -> str:
    """Return the end of a message about a skipped part of the game."""
    names = f" ({join_names(keepers)})" if keepers else ""
    return f"ask a player whose computer has stayed at the table{names}"


class _Blocks(dict[int, tuple[ReplayedBlock, int]]):
    """Blocks with their estimated memory by height, from the least recently added."""

    def add(self, block: ReplayedBlock, count_max: int) -> None:
        items = sum(2 + account.open_bets for account in block.state.game.accounts)
        self.pop(block.header.height, None)
        self[block.header.height] = block, STATE_BYTES + items * ITEM_BYTES + len(block.final.body)
        while len(self) > CACHE_BLOCKS_MIN and (
            len(self) > count_max or sum(size for _, size in self.values()) > CACHE_BYTES_MAX
        ):
            del self[next(iter(self))]


class BlockCache:
    """Some executed blocks of one game, which save a later `GameReader` the way to them."""

    def __init__(self) -> None:
        """Start without blocks."""
        self._rolls, self._waypoints = _Blocks(), _Blocks()

    def add(self, block: ReplayedBlock, *, is_certified: bool, is_waypoint: bool = False) -> None:
        """Keep a block if the proof of a roll needs it, or if a replay may start there."""
        if is_certified and (block.state.result.rolls or block.state.result.closed):
            self._rolls.add(block, ROLL_BLOCKS_CACHED)
        if is_waypoint or block.header.height % WAYPOINT_BLOCKS == 0:
            self._waypoints.add(block, CACHE_BYTES_MAX // STATE_BYTES)

    def roll_block(self, height: int) -> ReplayedBlock | None:
        """Return the certified block at a height, if it closed or settled a roll and is kept."""
        return self._rolls[height][0] if height in self._rolls else None

    def latest(self, first: int, last: int) -> ReplayedBlock | None:
        """Return the highest block from the height `first` to `last`, or None."""
        blocks = self._rolls | self._waypoints
        height = max((height for height in blocks if first <= height <= last), default=None)
        return None if height is None else blocks[height][0]


class GameReader:
    """Finds the steps of a stored game. Its methods raise the errors of `replay`."""

    def __init__(
        self,
        lineage: Lineage,
        cache: BlockCache | None = None,
        should_pause: Callable[[], bool] = lambda: False,
    ) -> None:
        """Read `lineage`. If `should_pause` is true between two blocks, raise `PausedError`."""
        self.lineage, self._should_pause = lineage, should_pause
        self._cache = BlockCache() if cache is None else cache

    def steps(self, height: int = 0) -> Iterator[GameStep]:
        """Yield the steps from the nearest known state below `height`, without skipped blocks.

        Those below `height` only lead there, and may lack a valid certificate.
        """
        for move in self.lineage.moves:
            if move.state.height > height and (earlier := self.lineage.table_before(move)):
                with suppress(MissingError):  # The move has the state after these blocks.
                    yield from self._blocks(*earlier, height)
            if move.state.height >= height:
                yield move
        yield from self._blocks(self.lineage.table, self.lineage.chain, height)

    def step_at(self, height: int) -> GameStep | None:
        """Return the step at a height, or None if the node has skipped it or not reached it."""
        if cached := self._cache.roll_block(height):
            return cached
        step = next((step for step in self.steps(height) if step.state.height >= height), None)
        return step if step is not None and step.state.height == height else None

    def state_at(self, height: int) -> ReplayedBlock | None:
        """Like `step_at`, for a block of which only the header and the state are needed.

        If a snapshot has that state, the block's `result` is empty, and `before` is its `state`.
        """
        for table, chain in self._tables():
            if table.descriptor.start_height < height <= chain.newest:
                for snapshot in _snapshots_of(chain):
                    if snapshot.height == height:
                        return self._restore(table, chain, snapshot)
        step = self.step_at(height)
        return step if isinstance(step, ReplayedBlock) else None

    def keepers(self, is_past: Callable[[ChainState], bool]) -> tuple[str, ...] | None:
        """Return the players whose computers should have a part of the game that this one skipped.

        They are the other validators in the first stored state that `is_past` that part. The result
        is None without such a state. A validator that joined later may have skipped the part too,
        so it is named only if no founder is left.
        """
        for descriptor, state in self._stored_states():
            if is_past(state):
                members, owner = state.membership.members, self.lineage.chain.owner
                voters = (members[slot] for slot in state.membership.validator_slots)
                others = [member for member in voters if key_id(member.identity) != owner]
                founders = {member.identity for member in descriptor.members}
                stayed = [member for member in others if member.identity in founders]
                return tuple(sorted(member.nickname for member in stayed or others))
        return None

    def keepers_of_height(self, height: int) -> tuple[str, ...]:
        """Return the `keepers` of a skipped block."""
        return self.keepers(lambda state: state.height >= height) or ()

    def keepers_of_roll(self, number: int, serial: int | None) -> tuple[str, ...] | None:
        """Return the `keepers` of a roll that is not stored, or None if no state has had it."""
        return self.keepers(
            lambda state: any(
                session and serial in {None, session.serial} and 0 < number <= session.rolls
                for session in state.game.sessions
            )
        )

    def _tables(self) -> list[tuple[Table, StoredChain]]:
        earlier = filter(None, map(self.lineage.table_before, self.lineage.moves))
        return [*earlier, (self.lineage.table, self.lineage.chain)]

    def _stored_states(self) -> Iterator[tuple[Descriptor, ChainState]]:
        """Yield the states that need no execution, oldest first, each with its table."""
        for move in self.lineage.moves:
            if earlier := self.lineage.table_before(move):
                yield from self._snapshot_states(*earlier)
            yield move.checkpoint.proof.descriptor, move.before
        yield from self._snapshot_states(self.lineage.table, self.lineage.chain)

    def _snapshot_states(
        self, table: Table, chain: StoredChain
    ) -> Iterator[tuple[Descriptor, ChainState]]:
        """Yield the states that follow skipped blocks, and the newest stored one."""
        for snapshot in (snapshots := _snapshots_of(chain)):
            if snapshot is snapshots[-1] or chain.final(snapshot.height - 1) is None:
                yield table.descriptor, self._restore(table, chain, snapshot).state

    def _blocks(self, table: Table, chain: StoredChain, height: int) -> Iterator[ReplayedBlock]:
        snapshots = _snapshots_of(chain)
        start = self._start(table, chain, snapshots, min(height - 1, chain.newest))
        reached = table.descriptor.start_height if start is None else start.header.height
        certified_from = min(height, chain.newest) - CERTIFIED_BLOCKS
        blocks = self._replay(table, chain, start, certified_from)
        while reached < chain.newest:  # Not beyond it, because a seal there need not be final.
            try:
                block = next(blocks)
            except MissingError:
                download = next((each for each in snapshots if each.height > reached), None)
                if download is None or chain.final(reached + 1) is not None:
                    raise
                reached = download.height
                start = self._restore(table, chain, download)
                blocks = self._replay(table, chain, start, certified_from)
                continue
            reached = block.header.height
            is_certified = reached >= certified_from
            self._cache.add(block, is_certified=is_certified)
            self.lineage.on_progress(reached, self.lineage.newest)
            yield block
            if self._should_pause():
                self._cache.add(block, is_certified=is_certified, is_waypoint=True)
                raise PausedError

    def _start(
        self, table: Table, chain: StoredChain, snapshots: Sequence[SnapshotLogged], last: int
    ) -> ReplayedBlock | None:
        """Return a table's highest known block up to the height `last`, or None for its start."""
        snapshot = next((each for each in reversed(snapshots) if each.height <= last), None)
        first = table.descriptor.start_height if snapshot is None else snapshot.height
        if cached := self._cache.latest(first, last):
            return cached
        return None if snapshot is None else self._restore(table, chain, snapshot)

    def _replay(
        self, table: Table, chain: StoredChain, start: ReplayedBlock | None, certified_from: int
    ) -> Iterator[ReplayedBlock]:
        context = self.lineage.context_of(table)
        if start is None:
            state = start_state(context, table.descriptor, table.start)
            return replay(context, state, chain, certified_from=certified_from)
        resume = partial(replay_from, context, certified_from=certified_from)
        if not start.state.is_sealed:
            return resume(start.trusted, start.state, chain, start)
        trusted = self._epoch(table, chain, start.header.epoch + 1)
        return resume(trusted, open_epoch(start.state, trusted.hash), chain)

    def _epoch(self, table: Table, chain: StoredChain, number: int) -> TrustedEpoch:
        if any(epoch not in chain.changes for epoch in range(number)):
            raise MissingError(f"the proof of the validators of epoch {number} is missing")
        changes = [chain.changes[epoch] for epoch in range(number)]
        return prove_epochs(table, changes, self.lineage.context_of(table).verify)[-1]

    def _restore(self, table: Table, chain: StoredChain, snapshot: SnapshotLogged) -> ReplayedBlock:
        context, final = self.lineage.context_of(table), chain.final(snapshot.height)
        assert final is not None, "`_snapshots_of` has found the block"
        block = parse_block(final.header, final.body)
        state = decode_snapshot(snapshot.state, context, is_trusted=True)
        if state.root != block.header.state_root:
            raise RefutedError(
                f"block {snapshot.height}: the stored snapshot differs from the state after this "
                "block"
            )
        trusted = self._epoch(table, chain, block.header.epoch)
        return ReplayedBlock(
            trusted=trusted, final=final, header=block.header, body=block.body, before=state,
            state=state,
        )  # fmt: skip


def _snapshots_of(chain: StoredChain) -> list[SnapshotLogged]:
    """Return the snapshots of a chain's blocks. A move can leave a branch with others behind."""
    return [
        snapshot
        for snapshot in chain.snapshots()
        if (final := chain.final(snapshot.height)) and final.hash == snapshot.hash
    ]
