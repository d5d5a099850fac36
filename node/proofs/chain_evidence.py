"""Check a stored game's chain, certificates and dice without executing it (PROTOCOL 9.5)."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice

from consensus.beacon.block_items import (
    CERTIFICATE_KIND,
    SETTLE_KIND,
    BeaconContext,
    RollProof,
    SecretPosition,
    Settle,
)
from consensus.beacon.state import PendingRoll, open_roll
from consensus.crypto.signing import Verify
from consensus.encoding import DecodeError, decode_as
from consensus.light_client import TrustedEpoch
from consensus.protocol.effects import RollLogged
from node.proofs.lineage import FindTable, earlier_tables
from node.proofs.replay import (
    CertifiedBlock,
    MissingError,
    RefutedError,
    StoredChain,
    certified_blocks,
    prove_epochs,
)
from node.proofs.without_rules import Evidence, check_move, dice_rules
from node.replica.epoch_change import EpochChange, verify_epoch_change
from node.replica.execution import item_kind
from node.storage.table_file import Table


class ChainEvidence(Evidence, frozen=True, kw_only=True):
    """What was checked of a stored game. The fields are as in `AuditResult`.

    Attributes:
        unstored_rolls: The rolls in blocks that became final only by a move. No store has their
            proofs, so they are not checked.
        trusted: The epochs of the last table, by number.
    """

    blocks: int
    rolls: int
    unstored_rolls: int
    dropped: Mapping[int, int]
    skipped: tuple[tuple[int, int], ...]
    trusted: Mapping[int, TrustedEpoch]


def check_chain(
    table: Table,
    chain: StoredChain,
    find: FindTable,
    verify: Verify,
    on_progress: Callable[[int, int], None],
) -> ChainEvidence:
    """Check a table's blocks and rolls, and those of its game's earlier tables that `find` has.

    The caller checks that the newest block is final.

    Raises:
        RefutedError: A move, block or roll is invalid.
        MissingError: A block or roll of `table` is missing.
        DecodeError: A move or an epoch change is malformed.
    """
    earlier = [*earlier_tables(table, check_move, verify, find)][::-1]
    newest = max(chain.newest, table.descriptor.start_height)
    walk = _Walk(verify, lambda height: on_progress(height, newest))
    skipped = []
    for move, stored in earlier:
        if stored is not None:
            with suppress(MissingError):
                walk.check(stored.table, stored.chain, stored.final_height, stored.block_count)
        last = move.checkpoint.position.height
        if last > walk.height:
            skipped.append((walk.height + 1, last))
            walk.forget_numbers()
        walk.height = last + 1
        checkpoint = move.checkpoint
        walk.add_rolls(move.rolls.values(), checkpoint.chain_id, is_sole=checkpoint.is_sole)
    trusted = walk.check(table, chain, chain.newest, None)
    return ChainEvidence(
        table=table, epochs=walk.epochs, moves=tuple(move for move, _ in earlier),
        sole_rolls=walk.sole_rolls, dice=dice_rules(table.descriptor), blocks=walk.blocks,
        rolls=walk.rolls, unstored_rolls=walk.unstored_rolls, skipped=tuple(skipped),
        dropped={m.descriptor.start_height: stored.dropped for m, stored in earlier if stored},
        trusted=trusted,
    )  # fmt: skip


class _Walk:
    """Checks the tables of one game in order, and counts what has passed."""

    def __init__(self, verify: Verify, on_block: Callable[[int], None]) -> None:
        self._verify, self._on_block = verify, on_block
        self.height = self.blocks = self.epochs = self.rolls = self.unstored_rolls = 0
        self.sole_rolls = Counter[bytes]()
        self._numbers: dict[int, int] = {}  # Of the latest roll, by session.
        self._has_gap = False

    def forget_numbers(self) -> None:
        """Accept any number for each session's next roll, because rolls may have been skipped."""
        self._numbers, self._has_gap = {}, True

    def add_rolls(self, rolls: Iterable[RollLogged], chain_id: bytes, *, is_sole: bool) -> None:
        """Count checked rolls. A roll's number changes its dice, so it must be the next one."""
        for roll in rolls:
            previous = self._numbers.get(roll.session, roll.number - 1 if self._has_gap else 0)
            if roll.number != previous + 1:
                raise roll_mismatch(roll)
            self._numbers[roll.session] = roll.number
            self.rolls += 1
            self.sole_rolls[chain_id] += is_sole

    def check(
        self, table: Table, chain: StoredChain, final_height: int, count: int | None
    ) -> dict[int, TrustedEpoch]:
        """Check the first `count` blocks, whose rolls are stored up to `final_height`."""
        stored, epochs = defaultdict[int, list[RollLogged]](list), {}
        for roll in chain.rolls():
            if roll.height <= final_height:
                stored[roll.height].append(roll)
        dice: dict[int, _EpochDice] = {}  # Only of the current epoch.
        for block in islice(self._blocks(table, chain), count):
            trusted, height = block.trusted, block.header.height
            if trusted.epoch not in epochs:
                epochs[trusted.epoch] = trusted
                dice = {trusted.epoch: _EpochDice(trusted, self._verify)}
                self.epochs += 1
            rolls = stored.pop(height, [])
            if unstored := dice[trusted.epoch].check(block, rolls):
                if height <= final_height:
                    raise MissingError(f"a stored roll of block {height} is missing")
                self.unstored_rolls += unstored
                self.forget_numbers()
            self.add_rolls(rolls, table.chain_id, is_sole=trusted.validators.n == 1)
            self.height, self.blocks = height, self.blocks + 1
            self._on_block(height)
        for rolls in stored.values():
            raise roll_mismatch(rolls[0])
        return epochs

    def _blocks(self, table: Table, chain: StoredChain) -> Iterator[CertifiedBlock]:
        def next_keys(seal: CertifiedBlock) -> Sequence[bytes]:
            height = seal.header.height
            if (data := chain.changes.get(seal.header.epoch)) is None:
                raise MissingError(f"the validator set after block {height} is missing")
            change = decode_as(data, EpochChange)
            proved = verify_epoch_change(seal.trusted, change, self._verify)
            if isinstance(proved, str):
                raise RefutedError(proved)
            if proved[0].hash != seal.final.hash:
                raise RefutedError(f"the validator set after block {height} is from another block")
            return change.validator_keys

        (first,) = prove_epochs(table, (), self._verify)
        return certified_blocks(first, 0, chain, self._verify, next_keys)


def roll_mismatch(roll: RollLogged) -> RefutedError:
    """Return the error for a stored roll that the chain does not have."""
    return RefutedError(
        f"block {roll.height}: the stored proof of roll {roll.number} of session "
        f"{roll.session} does not match the chain"
    )


class _EpochDice:
    """Checks the stored rolls of one epoch against the dealings and settlements in its blocks.

    Only the rules tell which block has closed the betting. The block that a stored roll names must
    at least come after the dealings, and before the settlement.
    """

    def __init__(self, trusted: TrustedEpoch, verify: Verify) -> None:
        self._context = BeaconContext(trusted.chain_id, trusted.epoch, trusted.validators, verify)
        self._heights: dict[bytes, int] = {}  # By block hash.
        self._dealings: dict[tuple[int, int], tuple[int, bytes]] = {}  # Height and Merkle root.

    def check(self, block: CertifiedBlock, rolls: Sequence[RollLogged]) -> int:
        """Check the rolls of the next block. Return how many of its settlements have none."""
        height, settles = block.header.height, {}
        for item in block.body.system:
            if item_kind(item) == SETTLE_KIND:
                settle = decode_as(item, Settle)
                settles[settle.roll] = settle
            elif item_kind(item) == CERTIFICATE_KIND:
                if isinstance(dealt := self._context.check_certificate(item), str):
                    raise RefutedError(f"block {height}: {dealt}")
                self._dealings[dealt.dealer, dealt.dealing.batch] = height, dealt.dealing.root
        stored = {self._check_roll(roll, settles) for roll in rolls}
        self._heights[block.final.hash] = height
        return len(settles) - len(stored)

    def _check_roll(self, roll: RollLogged, settles: Mapping[int, Settle]) -> int:
        """Return the number that the beacon gave to a stored roll, after checking its proof."""
        try:
            proof = decode_as(roll.proof, RollProof)
            closed, settle = self._heights[proof.close_hash], settles[proof.roll]
            heights, roots = zip(
                *(self._dealings[secret.dealer, secret.batch] for secret in proof.secrets),
                strict=True,
            )
        except DecodeError, KeyError:
            raise roll_mismatch(roll) from None
        positions = tuple(SecretPosition(s.dealer, s.batch, s.index) for s in proof.secrets)
        pending = PendingRoll(proof.roll, closed, proof.close_hash, positions)
        settled = open_roll(self._context, pending, roots, settle)
        if isinstance(settled, str) or settled.proof != roll.proof or max(heights) > closed:
            raise roll_mismatch(roll)
        return proof.roll
