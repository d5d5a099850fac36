"""Verify a proof file or a node's whole data directory, trusting only the table id.

To audit a data directory, its game is re-executed from the first block (`node/proofs/lineage.py`).
The last table's stored rolls, snapshot and votes are then compared with the result. The
store's internal checksums are checked last, because they only detect disk corruption and prove
nothing to a third party.

If the program lacks the table's rules, `node/proofs/chain_evidence.py` replaces the re-execution.
"""

import codecs
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from pathlib import Path

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import (
    Domain,
    PublicKey,
    Verify,
    parse_envelope,
    verify,
    verify_envelope,
)
from consensus.encoding import DecodeError, decode_as
from consensus.light_client import TrustedEpoch
from consensus.protocol.effects import RollLogged, SnapshotLogged
from consensus.protocol.messages import VoteKind, VotePayload
from node.errors import OperatorError
from node.game.versions import KNOWN_RULES
from node.proofs.chain_evidence import check_chain, roll_mismatch
from node.proofs.lineage import NO_BLOCKS, FindTable, GameStep, Lineage, ProvedMove
from node.proofs.replay import (
    MissingError,
    RefutedError,
    ReplayedBlock,
    StoredChain,
    finality_of,
)
from node.proofs.verifier import BUNDLE_BYTES_MAX, VerifiedBundle, check_bundle
from node.proofs.without_rules import PartlyCheckedError, missing_rules, reading_layout
from node.replica.membership import offence_text
from node.replica.state import encode_snapshot
from node.storage.config import TableDir, find_table_dir
from node.storage.files import exists
from node.storage.journal import open_for_reading
from node.storage.store import STORE_FILE, FinalBlock, Store
from node.storage.store_copy import open_copy
from node.storage.table_file import OtherVersionError, Table, load_table

STANDARD_INPUT = Path("-")


class Conviction(msgspec.Struct, frozen=True):
    """A member whose offence is proven by evidence in the block at `height`.

    `offence` is a verb phrase that can follow the member's name in a message.
    """

    height: int
    name: str
    offence: str


class AuditResult(msgspec.Struct):
    """Result of a successful data directory audit: counts of everything that was verified.

    Attributes:
        sole_rolls: By chain id, the rolls made while a table had only one validator, which could
            therefore have chosen the dice.
        dealers: The number of rolls that each set of validators has made, by their sorted names.
        moves: The verified moves of the game, oldest first.
        dropped: `Lineage.dropped`.
        skipped: The first and last height of each part of the game that was not re-executed.
    """

    table: Table
    blocks: int = 0
    epochs: int = 0
    actions: int = 0
    rolls: int = 0
    sole_rolls: Counter[bytes] = msgspec.field(default_factory=Counter)
    dealers: Counter[tuple[str, ...]] = msgspec.field(default_factory=Counter)
    moves: tuple[ProvedMove, ...] = ()
    dropped: dict[int, int] = {}
    skipped: tuple[tuple[int, int], ...] = ()
    payouts: int = 0
    chips: int = 0
    has_ended: bool = False
    signatures: int = 0
    convictions: tuple[Conviction, ...] = ()


def audit_file(path: Path, table_id: bytes | None) -> VerifiedBundle:
    """Verify the proof bundle in a file and return the facts that it proves.

    Args:
        path: The proof file, or `STANDARD_INPUT`.
        table_id: The chain id that the proof must belong to, or None to accept any table.

    Raises:
        RefutedError: The proof is invalid or belongs to another table.
        PartlyCheckedError: See `check_bundle`.
        MissingError: The file is unreadable, truncated or not a proof.
    """
    try:
        with nullcontext(sys.stdin.buffer) if path == STANDARD_INPUT else path.open("rb") as stream:
            data = stream.read(BUNDLE_BYTES_MAX + 1)
    except OSError as error:
        raise MissingError(f"cannot read {path}: {error.strerror}") from None
    if len(data) > BUNDLE_BYTES_MAX:
        raise MissingError(
            f"{path} is not a BitCraps proof: it is longer than {BUNDLE_BYTES_MAX} bytes"
        )
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE, codecs.BOM_UTF8)):
        raise MissingError(
            f"{path} was saved as text, which damages a proof: write it with `bitcraps prove --out`"
        )
    try:
        proof = check_bundle(data, verify)
    except PartlyCheckedError as error:
        _check_table_id(error.evidence.table, table_id)
        raise
    _check_table_id(proof.table, table_id)
    return proof


def audit_data_dir(
    root: Path,
    table_id: bytes | None,
    on_progress: Callable[[int, int], None] = lambda _height, _newest: None,
) -> AuditResult:
    """Verify and re-execute every stored block of a table and of its game's earlier tables.

    This takes up to a millisecond per block.

    Args:
        root: A data directory, or one of its table directories.
        table_id: The chain id that the table must have, or None for the current table.
        on_progress: Called with the height of each block, and the last height.

    Raises:
        RefutedError: A block, roll, vote or snapshot is invalid. The message identifies it.
        PartlyCheckedError: This program lacks the table's rules, and found no fault without them.
        MissingError: Data is missing or corrupt. The message identifies it.
    """
    with ExitStack() as resources:
        with _missing_on_error("the data directory"):
            table_dir = find_table_dir(root, table_id)
            table = load_table(table_dir.table, needs_rules=False)
            _check_table_id(table, table_id)
            store = resources.enter_context(open_store_of(table_dir, table))
        if store.chain_id != table.chain_id:
            raise RefutedError(
                f"the store belongs to table {store.chain_id.hex()}, which does not match the "
                "table file"
            )
        if missing := missing_rules(table.descriptor):
            with reading_layout(table.descriptor.version), open_tables(table_dir) as find:
                chain = chain_of_store(store)
                evidence = check_chain(table, chain, find, verify, on_progress)
                _check_newest(table, chain)
                _check_votes(store, evidence.trusted, verify)
            _check_store(store)
            raise PartlyCheckedError(missing, evidence)
        audit = _Audit(store, table)
        with open_lineage(table_dir, table, store, audit.verify) as lineage:
            lineage.on_progress = on_progress
            result = audit.run(lineage)
        _check_store(store)
        return result


def open_store_of(table_dir: TableDir, table: Table) -> AbstractContextManager[Store]:
    """Open a table's store for reading. Raises `OperatorError`.

    A store with unknown rules stays unchanged, because only its own release can use it.
    """
    if table.descriptor.version in KNOWN_RULES:
        return closing(open_for_reading(table_dir.root))
    return open_copy(table_dir.root)


@contextmanager
def open_lineage(
    table_dir: TableDir,
    table: Table,
    store: Store,
    verify_signature: Verify = verify,
    known: Sequence[ProvedMove] = (),
) -> Iterator[Lineage]:
    """Open the earlier tables of a table's game, as far as they are stored next to it.

    Raises:
        RefutedError: A move is invalid.
        MissingError: The files of a table are corrupt.
    """
    with open_tables(table_dir) as find:
        yield Lineage(table, chain_of_store(store), verify_signature, find, known)


@contextmanager
def open_tables(table_dir: TableDir) -> Iterator[FindTable]:
    """Yield a function that opens the tables next to `table_dir`, until the block ends."""
    with ExitStack() as stores:

        def find(chain_id: bytes) -> tuple[Table, StoredChain] | None:
            directory = table_dir.sibling(chain_id)
            if not exists(directory.table):
                return None
            with _missing_on_error(f"the earlier table {chain_id.hex()}"):
                earlier = load_table(directory.table, needs_rules=False)
                _check_table_id(earlier, chain_id)
                if not exists(directory.root / STORE_FILE):
                    return earlier, NO_BLOCKS
                opened = stores.enter_context(open_store_of(directory, earlier))
            return earlier, chain_of_store(opened)

        yield find


def chain_of_store(store: Store) -> StoredChain:
    """Return a view of a store's chain whose reads raise `MissingError` on corrupt data."""
    with _missing_on_error("the store"):
        chain = StoredChain.of(store, store.load().seals)

    def final(height: int) -> FinalBlock | None:
        with _missing_on_error(f"block {height}"):
            stored = store.final(height)
        # A later block is not replayed, so its unverified certificate must prove nothing.
        return stored if height <= chain.newest else None

    def block(block_hash: bytes) -> tuple[bytes, ...] | None:
        with _missing_on_error(f"block {block_hash.hex()[:16]}…"):
            return store.block(block_hash)

    def rolls() -> list[RollLogged]:
        with _missing_on_error("the stored rolls"):
            return [roll for roll in chain.rolls() if roll.height <= chain.newest]

    return replace(chain, final=final, block=block, rolls=rolls)


def _check_table_id(table: Table, table_id: bytes | None) -> None:
    if table_id is not None and table.chain_id != table_id:
        raise RefutedError(
            f"the data belongs to table {table.chain_id.hex()}, not {table_id.hex()}"
        )


@contextmanager
def _missing_on_error(item_name: str) -> Iterator[None]:
    """Convert a storage error to a `MissingError` that names the unreadable item."""
    try:
        yield
    except OtherVersionError as error:
        raise MissingError(str(error)) from None
    except OperatorError as error:
        raise MissingError(f"{item_name} cannot be read: {error}") from None


class _Audit:
    """State of one data directory audit."""

    def __init__(self, store: Store, table: Table) -> None:
        self._store, self._table = store, table
        self._result = AuditResult(table)
        self._rolls: dict[tuple[int, int], tuple[int, bytes]] = {}
        self._epochs: dict[int, TrustedEpoch] = {}

    def run(self, lineage: Lineage) -> AuditResult:
        with _missing_on_error("the snapshot"):
            snapshot = self._store.snapshot()
        height = 0
        for step in lineage.replay():
            if step.before.height > height:
                self._result.skipped += ((height + 1, step.before.height),)
            height = step.state.height
            self._count(step)
            if isinstance(step, ReplayedBlock) and step.header.chain_id == self._table.chain_id:
                self._check_block(step, snapshot)
        _check_newest(self._table, lineage.chain)
        self._compare_rolls()
        _check_votes(self._store, self._epochs, self.verify)
        return replace(self._result, moves=tuple(lineage.moves), dropped=lineage.dropped)

    def verify(self, key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        self._result.signatures += 1
        return verify(key, message, signature)

    def _count(self, step: GameStep) -> None:
        state, before, audit = step.state, step.before.membership, self._result
        audit.chips, audit.has_ended = state.game.minted, state.membership.has_ended
        if isinstance(step, ReplayedBlock):
            audit.blocks += 1
            audit.epochs += step.before.height == step.trusted.height
            audit.actions += len(step.body.actions)
        for result in state.result.rolls:
            dealers = sorted(before.members[slot].nickname for slot in before.validator_slots)
            audit.rolls += 1
            audit.payouts += len(result.bets)
            audit.dealers[tuple(dealers)] += 1
            audit.sole_rolls[step.before.beacon.context.chain_id] += len(dealers) == 1
        for old, new in zip(before.members, state.membership.members, strict=False):
            if new.offence and not old.offence:
                audit.convictions += (Conviction(state.height, new.nickname, offence_text(new)),)

    def _check_block(self, block: ReplayedBlock, snapshot: SnapshotLogged | None) -> None:
        state, height = block.state, block.header.height
        self._epochs.setdefault(block.trusted.epoch, block.trusted)
        for roll in state.rolls:
            self._rolls[roll.session, roll.number] = (height, roll.proof)
        if snapshot is None or snapshot.height != height:
            return
        if (snapshot.hash, snapshot.state) != (block.final.hash, encode_snapshot(state)):
            raise RefutedError(
                f"block {height}: the stored snapshot differs from the state after this block"
            )

    def _compare_rolls(self) -> None:
        with _missing_on_error("the stored rolls"):
            stored = [*self._store.rolls()]
        for roll in stored:
            if self._rolls.get((roll.session, roll.number)) != (roll.height, roll.proof):
                raise roll_mismatch(roll)
        if len(stored) < len(self._rolls):
            raise MissingError(f"{len(self._rolls) - len(stored)} stored rolls are missing")


def _check_newest(table: Table, chain: StoredChain) -> None:
    """Check that the game has a block, and that the newest one has a finalization.

    Each block contains its parent's hash, so all earlier blocks are then final too. The
    certificates themselves were verified with the blocks.
    """
    newest, start = chain.newest, table.descriptor.start_height
    if not (newest or start):
        raise MissingError("the chain has no blocks yet, so there is nothing to verify")
    if newest > start and finality_of(chain, newest) is None:
        raise MissingError(
            f"no stored certificate shows that block {newest} is final; run the node "
            "briefly and try again"
        )


def _check_store(store: Store) -> None:
    with _missing_on_error("the store"):
        store.check()


def _check_votes(store: Store, epochs: Mapping[int, TrustedEpoch], verify: Verify) -> None:
    """Check that the node's stored votes are validly signed and do not conflict."""
    with _missing_on_error("the stored votes"):
        votes = store.load().votes
    kinds_by_view: dict[tuple[int, int], set[int]] = {}
    for vote in votes:
        vote_label = f"the node's stored vote for view {vote.view} of epoch {vote.epoch}"
        trusted = epochs.get(vote.epoch)
        if trusted is None:
            continue  # The newest block is a seal, and this vote is for the next epoch.
        try:
            envelope = parse_envelope(vote.envelope)
            payload = decode_as(envelope.payload, VotePayload)
        except DecodeError as error:
            raise RefutedError(f"{vote_label} is malformed: {error}") from None
        signer = trusted.validators.index_of_kid.get(envelope.kid)
        fields = (vote.kind, vote.epoch, vote.view, vote.digest)
        if signer is None or payload != VotePayload(*fields):
            raise RefutedError(
                f"{vote_label} has an unknown signer or does not match its signed payload"
            )
        key = trusted.validators.keys[signer]
        if not verify_envelope(verify, key, Domain.VOTE, trusted.chain_id, envelope):
            raise RefutedError(f"{vote_label} has an invalid signature")
        kinds_by_view.setdefault((vote.epoch, vote.view), set()).add(vote.kind)
    for (epoch, view), kinds in kinds_by_view.items():
        if {VoteKind.NULLIFY, VoteKind.FINALIZE} <= kinds:
            raise RefutedError(
                f"the node stored conflicting votes for view {view} of epoch {epoch}"
            )
