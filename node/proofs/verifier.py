"""Format and verification of proof bundles for one bet, roll or operation (PROTOCOL 9).

A bundle starts with the table descriptor, whose hash is the table id. It then proves the validator
set of each epoch, the finality of the relevant block headers, and the relevant leaves of those
blocks with their Merkle paths.

The verifier trusts nothing in the bundle, so changing any byte invalidates the proof. It recomputes
the dice from the secrets to which the dealers had committed in advance. It recomputes the payouts
from the table's rules and the bets on the layout when betting closed.
`_EvidenceVerifier` has all checks that need no rules, and `_BundleVerifier` adds the others.

`node/proofs/bet_outcome.py` determines how a bet ended.
"""

import heapq
import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Annotated

import msgspec

from consensus.beacon.block_items import BeaconContext, Settle, recompute_seed
from consensus.beacon.state import RollsLeaf
from consensus.crypto.merkle import merkle_root
from consensus.crypto.signing import PublicKey, Verify
from consensus.encoding import DecodeError, Record, Uint, decode_as
from consensus.light_client import FinalHeader, TrustedEpoch, check_final
from consensus.protocol.messages import Header, block_hash
from node.game.operations import bets_of
from node.game.receipts import DONE, BetResult, RollResult
from node.game.rules import BetKey, GameRules, derive_roll
from node.game.session import GameSession, next_roll_of, parse_session, seats_root_of
from node.game.treasury import bet_result
from node.game.versions import KNOWN_RULES, release_of
from node.proofs.bet_outcome import BetId, BetTracker, ProvedRoll, ProvedSession
from node.proofs.lineage import ProvedMove, SignedMove, verify_move
from node.proofs.receipt import (
    MemberName,
    OperationPart,
    ProvedReceipt,
    SignedReceipt,
    check_receipt,
    listed_members,
    named_slots,
    names_in,
    read_receipt,
)
from node.proofs.replay import MissingError, RefutedError, prove_epochs, read_table_params
from node.proofs.without_rules import (
    Evidence,
    PartlyCheckedError,
    check_move,
    dice_rules,
    missing_rules,
    reading_layout,
)
from node.replica.descriptor_layouts import LayoutError, decode_any_rules, rules_version_in
from node.replica.epoch_change import Leaf
from node.replica.genesis import Descriptor
from node.replica.names import validate_name
from node.replica.state import StateRoots, chain_digest, decode_chain_leaf
from node.storage.table_file import Table

MAGIC = b"bitcraps proof 5\n"
_ANY_MAGIC = re.compile(rb"bitcraps proof ([0-9]{1,9})\n")
BUNDLE_EXTRA_ITEMS = 1 << 21
"""The further items that a bundle or its roll's result may have. That allows 150,000 paid bets."""
BUNDLE_BYTES_MAX = 8 << 20
"""Limit on the size of a proof. It has room for about 16,000 epochs of four validators."""
ROLLS_MAX = 64
"""Limit on the rolls in one bundle. Most bets need one roll, and a come bet needs two."""
NO_BLOCK = FinalHeader(b"", (), b"")
"""The block of a `SessionPart` that shows the state after one of the bundle's moves."""


class SessionPart(Record, frozen=True):
    """Proof of one game session's state after a block.

    It contains the session's Merkle leaf, which is empty if the session had ended, and the seats of
    all players in the session.
    """

    block: FinalHeader
    roots: StateRoots
    session: Leaf
    seats: tuple[bytes, ...]


class RollPart(Record, frozen=True):
    """Proof of one roll: the state when betting closed, the opened secrets and the result.

    Attributes:
        closed: The game session's state after the block that closed betting.
        chain: The Merkle leaf of that state that lists which sessions wait for which roll.
        dealings: The Merkle leaf of that state with the commitments to the roll's secrets.
        settle: The block that settled the roll.
        item: The settlement with the opened secrets, a leaf of that block's body.
        result: The roll result, a leaf under that block's receipts root.
    """

    closed: SessionPart
    chain: bytes
    dealings: Leaf
    settle: FinalHeader
    item: Leaf
    result: Leaf


class Bundle(Record, frozen=True):
    """A complete, self-contained proof of one bet, one roll or one other operation.

    Attributes:
        descriptor: The table descriptor.
        accepts: The genesis members' signatures of the descriptor.
        epochs: The encoded epoch change proofs, in order from the first epoch. Each is decoded
            separately, because together they can exceed the decoder's limit on items.
        bet: The operation that placed the bet, or the proved operation. It is empty in the proof
            of a roll.
        part: The zero-based index of the bet, if the operation placed several.
        rolls: The rolls that affected the bet, or the single proved roll.
        down: Empty unless the bet was taken down. It then holds the session's state just before and
            just after the block of the takedown. The state before is omitted if the bet was placed,
            or last affected by a roll, in that same block.
        moves: If parts are from before this table's first block, the encoded checkpoint of each
            move since then, oldest first.
        moved_rolls: Further rolls, which a move has settled, as its height and the session's slot.
    """

    descriptor: Descriptor
    accepts: tuple[bytes, ...]
    epochs: tuple[bytes, ...]
    bet: Annotated[tuple[OperationPart, ...], msgspec.Meta(max_length=1)]
    part: Uint
    rolls: Annotated[tuple[RollPart, ...], msgspec.Meta(max_length=ROLLS_MAX)]
    down: Annotated[tuple[SessionPart, ...], msgspec.Meta(max_length=2)]
    moves: tuple[bytes, ...] = ()
    moved_rolls: Annotated[tuple[tuple[Uint, Uint], ...], msgspec.Meta(max_length=ROLLS_MAX)] = ()


class ProvedBet(msgspec.Struct, frozen=True, kw_only=True):
    """A verified bet: who placed it, for how much, and how it ended.

    Attributes:
        amount: The chips that the operation put on the bet.
        stake: The total chips on the bet when it ended.
        rows: The bet's result in each roll that affected it.
        end_height: The block in which a roll decided the bet or it was taken down.
        is_taken_down: True if the bet was taken down before a roll decided it.
    """

    id: BetId
    player: str
    key: BetKey
    amount: int
    stake: int
    rows: tuple[BetResult, ...]
    end_height: int
    is_taken_down: bool

    @property
    def net_chips(self) -> int:
        """Net result of the bet after vig and rake: positive for a win, negative for a loss."""
        return sum(row.profit - row.rake - row.lost - row.vig for row in self.rows)


class ProvedOperation(msgspec.Struct, frozen=True):
    """A verified operation with its receipt, and the verified names of members by slot."""

    proved: ProvedReceipt
    names: Mapping[int, str]


class VerifiedBundle(msgspec.Struct, frozen=True, kw_only=True):
    """The facts that a valid proof bundle establishes, and the table they belong to.

    `times_ms` maps the height of each block in the bundle to its block time. `sole_rolls` counts,
    by chain id, the rolls made while a table had only one validator, which could therefore have
    chosen the dice.
    """

    table: Table
    rules: GameRules
    epochs: int
    times_ms: Mapping[int, int]
    rolls: tuple[ProvedRoll, ...]
    sole_rolls: Mapping[bytes, int]
    moves: tuple[ProvedMove, ...]
    bet: ProvedBet | None
    operation: ProvedOperation | None


class CheckedRoll(msgspec.Struct, frozen=True, kw_only=True):
    """A roll that was checked without rules. `dice` is empty if the program lacks the game."""

    session: int
    number: int
    height: int
    dice: tuple[int, ...]
    failure: str = ""


class BundleEvidence(Evidence, frozen=True, kw_only=True):
    """What was checked of a proof without its rules. `names` includes the receipt's player."""

    times_ms: Mapping[int, int]
    rolls: tuple[CheckedRoll, ...]
    receipt: SignedReceipt | None
    names: Mapping[int, str]


def check_bundle(data: bytes, verify: Verify) -> VerifiedBundle:
    """Verify an encoded proof bundle and return the facts that it proves.

    Raises:
        RefutedError: The proof is invalid.
        PartlyCheckedError: This program lacks the table's rules, and found no fault without them.
        MissingError: The data is truncated or not a bundle, or this version cannot evaluate it.
    """
    bundle = _decode_bundle(data)
    try:
        if missing := missing_rules(bundle.descriptor):
            with reading_layout(bundle.descriptor.version):
                raise PartlyCheckedError(missing, _check_without_rules(bundle, verify))
        return _BundleVerifier(bundle, verify).run()
    except DecodeError as error:
        raise RefutedError(f"a part of the proof is malformed: {error}") from None


def _decode_bundle(data: bytes) -> Bundle:
    if (magic := _ANY_MAGIC.match(data)) is None:
        raise MissingError("this is not a BitCraps proof, or its format version is not 5")
    content = data[magic.end() :]
    try:
        if magic[0] == MAGIC:
            return decode_any_rules(content, Bundle, extra_items=BUNDLE_EXTRA_ITEMS)
    except LayoutError as error:
        raise MissingError(f"the proof cannot be checked: {error}") from None
    except DecodeError as error:
        raise MissingError(f"the proof is truncated or corrupt: {error}") from None
    program = "the version of BitCraps that made it"
    with suppress(DecodeError):
        if (
            version := rules_version_in(content, extra_items=BUNDLE_EXTRA_ITEMS)
        ) not in KNOWN_RULES:
            program = release_of(version)
    raise MissingError(
        f"the proof cannot be checked, because its format version is not 5 but {int(magic[1])}: "
        f"open it with {program}"
    )


def _check_without_rules(bundle: Bundle, verify: Verify) -> BundleEvidence:
    dice = dice_rules(bundle.descriptor)
    evidence = _EvidenceVerifier(bundle, verify, check_move, dice)
    rolls = []
    for part in bundle.rolls:
        _, height, result = evidence.check_roll(part)
        rolls.append(
            CheckedRoll(
                session=result.serial, number=result.number, height=height,
                dice=result.dice if dice else (), failure=result.failure,
            )
        )  # fmt: skip
    for height, slot in bundle.moved_rolls:
        if (roll := evidence.move_at(height, slot).rolls.get(slot)) is None:
            raise _no_moved_roll(height, slot)
        seed = recompute_seed(roll.proof)
        faces = derive_roll(dice, seed, roll.session, roll.number)[1] if dice else ()
        rolls.append(
            CheckedRoll(session=roll.session, number=roll.number, height=height, dice=faces)
        )
    for layout in bundle.down:
        if layout.block == NO_BLOCK and bundle.moves:  # Only the rules give a move's state root.
            _check_leaves(layout, bundle.descriptor.start_height, layout.roots.root())
        else:
            evidence.check_session(layout)
    receipt: SignedReceipt | None = None
    for operation in bundle.bet:
        header, identity = evidence.check_player(operation)
        try:
            receipt = read_receipt(operation, header, identity, verify)
        except DecodeError:  # Only its own rules can decode this operation.
            receipt = check_receipt(operation, header, identity, verify)
    evidence.check_contents()
    return BundleEvidence(
        table=evidence.table, epochs=evidence.epoch_count, moves=evidence.moves_in_order,
        sole_rolls=evidence.sole_rolls, dice=dice, times_ms=evidence.times_ms,
        rolls=tuple(sorted(rolls, key=lambda roll: roll.height)), receipt=receipt,
        names=names_in(bundle.descriptor, bundle.bet[0]) if bundle.bet else {},
    )  # fmt: skip


def _no_moved_roll(height: int, slot: int) -> RefutedError:
    return RefutedError(f"no move in block {height} has settled a roll in session slot {slot}")


def _check_leaves(part: SessionPart, height: int, state_root: bytes) -> None:
    """Verify that a session and its seats are under a state root."""
    block_label, leaf = f"block {height}", part.session.content
    if part.roots.root() != state_root:
        raise RefutedError(f"the subtree roots do not match the state root of {block_label}")
    if not part.session.is_in_tree(part.roots.sessions):
        raise RefutedError(f"the session is not under the state root of {block_label}")
    if leaf and merkle_root(part.seats) != seats_root_of(leaf):
        raise RefutedError(f"the seats do not belong to the session in {block_label}")


class _EvidenceVerifier[Move: SignedMove]:
    """Verifies signatures, Merkle paths and dice. May raise `RefutedError` or `DecodeError`."""

    def __init__(
        self,
        bundle: Bundle,
        verify: Verify,
        check: Callable[[Descriptor, bytes, Verify], Move],
        dice: GameRules | None,
    ) -> None:
        """Verify the table, its epochs, and with `check` each move. `dice` is the table's game."""
        self._bundle, self._verify, self._dice = bundle, verify, dice
        descriptor = bundle.descriptor
        self.table = table = Table(descriptor, bundle.accepts, ((),) * len(descriptor.members))
        self.times_ms: dict[int, int] = {}
        self.sole_rolls = Counter[bytes]()
        self._epochs: dict[bytes, list[TrustedEpoch]] = {}  # By chain id.
        self._epochs[table.chain_id] = prove_epochs(table, bundle.epochs, verify)
        self._moves: dict[bytes, Move] = {}  # By the id of the earlier table, newest first.
        for data in reversed(bundle.moves):
            move = check(descriptor, data, verify)
            self.times_ms[descriptor.start_height] = move.checkpoint.position.time_ms
            proof, descriptor = move.checkpoint.proof, move.checkpoint.proof.descriptor
            table = Table(descriptor, proof.accepts, ((),) * len(descriptor.members))
            self._moves[table.chain_id] = move
            self._epochs[table.chain_id] = prove_epochs(table, proof.epochs, verify)
        self.epoch_count = sum(map(len, self._epochs.values()))
        self.moves_in_order = tuple(reversed(self._moves.values()))

    def check_contents(self) -> None:
        """Check that the bundle is about an operation, or else about one roll."""
        bundle = self._bundle
        rolls = len(bundle.rolls) + len(bundle.moved_rolls)
        if not bundle.bet and (rolls != 1 or bundle.down or bundle.part):
            raise RefutedError(
                "a proof without a bet must contain exactly one roll and nothing else"
            )

    def _check_final(self, proof: FinalHeader) -> tuple[TrustedEpoch, Header]:
        """Verify that a block is final at this table, or that a move has carried it on."""
        claimed = decode_as(proof.header, Header)
        epochs, epoch = self._epochs.get(claimed.chain_id), claimed.epoch
        if epochs is None:
            raise RefutedError(f"block {claimed.height} belongs to another table")
        if epoch >= len(epochs):
            raise RefutedError(
                f"the proof has a block of epoch {epoch}, whose validator set is not proved"
            )
        origin = b""
        if (move := self._moves.get(claimed.chain_id)) is not None:
            origin, certified = move.checkpoint.block, (proof.header, *proof.path)[-1]
            if block_hash(certified) != origin and not move.checkpoint.is_after(certified):
                raise RefutedError(f"block {claimed.height} was not carried to the next table")
        header = check_final(epochs[epoch], proof, self._verify, origin)
        if isinstance(header, str):
            raise RefutedError(header)
        self.times_ms[header.height] = header.time_ms
        return epochs[epoch], header

    def check_session(self, part: SessionPart) -> tuple[TrustedEpoch, int]:
        """Verify a session's leaves after a block, and return the block's epoch and height."""
        trusted, header = self._check_final(part.block)
        _check_leaves(part, header.height, header.state_root)
        return trusted, header.height

    def move_at(self, height: int, slot: int) -> Move:
        """Return the move of an entry of `Bundle.moved_rolls`, and count that roll."""
        for chain_id, move in self._moves.items():
            if move.descriptor.start_height == height:
                self.sole_rolls[chain_id] += move.checkpoint.is_sole
                return move
        raise _no_moved_roll(height, slot)

    def check_roll(self, part: RollPart) -> tuple[int, int, RollResult]:
        """Return the heights at which a roll was closed and settled, and its certified result."""
        trusted, closed = self.check_session(part.closed)
        epoch, settle = self._check_final(part.settle)
        if epoch is not trusted or settle.height <= closed:
            raise RefutedError(
                f"block {settle.height} cannot settle the roll that block {closed} closed"
            )
        seed = self._check_seed(part, trusted, settle)
        if not part.result.is_in_tree(settle.receipts_root):
            raise RefutedError(
                f"the result is not under the receipts root of block {settle.height}"
            )
        result = decode_as(part.result.content, RollResult, extra_items=BUNDLE_EXTRA_ITEMS)
        session = part.closed.session
        if not session.content:
            raise RefutedError(f"the session had ended in block {closed}, which closed its roll")
        identity = result.session, result.serial, result.number
        if identity != (session.index, *next_roll_of(session.content)):
            raise RefutedError("the result belongs to another roll")
        if not _is_voided(result):
            self._check_dice(result, seed)
        self.sole_rolls[trusted.chain_id] += trusted.validators.n == 1
        return closed, settle.height, result

    def _check_dice(self, result: RollResult, seed: bytes) -> None:
        if self._dice is not None:
            outcome, dice = derive_roll(self._dice, seed, result.serial, result.number)
            if (result.outcome, result.dice) != (outcome, dice):
                raise RefutedError(f"the opened secrets give the dice {dice}, not {result.dice}")
        if result.seed != seed:
            raise RefutedError(f"the opened secrets do not give the seed of roll {result.number}")

    def _check_seed(self, part: RollPart, trusted: TrustedEpoch, settle: Header) -> bytes:
        """Verify the dice secrets that the block `settle` reveals, and return the roll's seed.

        The secrets must match the commitments that the table's state held when betting closed.
        """
        roots, close = part.closed.roots, part.closed.block.header
        if chain_digest(part.chain) != roots.chain or not part.dealings.is_in_tree(roots.beacon):
            raise RefutedError("the dealings do not match the table's state when betting closed")
        _, closed, _ = decode_chain_leaf(part.chain)
        context = BeaconContext(trusted.chain_id, trusted.epoch, trusted.validators, self._verify)
        rolls = decode_as(part.dealings.content, RollsLeaf)
        if not part.item.content.startswith(b"s") or not part.item.is_in_tree(settle.body_hash):
            raise RefutedError(f"the opened secrets are not in block {settle.height}")
        opened = decode_as(part.item.content[1:], Settle)
        settled = rolls.open_newest(context, block_hash(close), opened)
        if isinstance(settled, str):
            raise RefutedError(f"the dice: {settled}")
        sessions = dict(closed).get(settled.roll, ())
        if part.closed.session.index not in sessions:
            raise RefutedError(
                "betting in this session did not close for the roll whose secrets were opened"
            )
        return settled.seed

    def check_player(self, part: OperationPart) -> tuple[Header, PublicKey]:
        """Verify an operation's block and member records. Return the header and player's key."""
        _, header = self._check_final(part.block)
        listed = listed_members(self._bundle.descriptor)
        identities = dict(enumerate(member.identity for member in listed))
        for proof in part.identity:
            if leaf_problem := proof.validate(header):
                raise RefutedError(f"the player: {leaf_problem}")
            for leaf in proof.leaves:
                member = decode_as(leaf.content, MemberName)
                if problem := validate_name("nickname", member.nickname):
                    raise RefutedError(f"the player: {problem}")
                identities[leaf.index] = member.identity
        if part.player not in identities or not all(proof.leaves for proof in part.identity):
            raise _unidentified(part)
        return header, PublicKey(identities[part.player])


def _is_voided(result: RollResult) -> bool:
    """Return True if an error in the game rules voided a roll.

    There are then no dice or payouts to compare, and the verifier relies on the validators'
    signatures that the error happened.
    """
    return bool(result.failure) and not result.bets


def _unidentified(part: OperationPart) -> RefutedError:
    return RefutedError(f"the proof does not identify player {part.player}")


class _BundleVerifier:
    """Verifies one bundle under its rules. May raise `RefutedError` or `DecodeError`."""

    def __init__(self, bundle: Bundle, verify: Verify) -> None:
        self._bundle, self._verify = bundle, verify
        self._params, self._rules = read_table_params(bundle.descriptor)
        (self._game,) = self._rules.values()
        self._evidence = _EvidenceVerifier(bundle, verify, verify_move, self._game)

    def run(self) -> VerifiedBundle:
        bundle, evidence = self._bundle, self._evidence
        in_blocks = map(self._check_roll, bundle.rolls)
        in_moves = (self._moved_roll(height, slot) for height, slot in bundle.moved_rolls)
        rolls = tuple(heapq.merge(in_blocks, in_moves, key=lambda roll: roll.height))
        operation = self._check_operation(bundle.bet[0]) if bundle.bet else None
        bet = None
        # The proof of an accepted bet must show how it ended, so that it cannot be cut short.
        if operation and (
            (bets_of(operation.proved.operation) and operation.proved.receipt == DONE)
            or rolls
            or bundle.down
            or bundle.part
        ):
            bet = self._check_bet(operation, rolls)
        evidence.check_contents()
        return VerifiedBundle(
            table=evidence.table,
            rules=self._game,
            epochs=evidence.epoch_count,
            moves=evidence.moves_in_order,
            times_ms=evidence.times_ms,
            rolls=rolls,
            sole_rolls=evidence.sole_rolls,
            bet=bet,
            operation=None if bet else operation,
        )

    # Sessions and rolls.

    def _check_layout(self, part: SessionPart) -> ProvedSession:
        """Verify a session's state after a block or after a move."""
        for move in self._evidence.moves_in_order if part.block == NO_BLOCK else ():
            if move.state.root == part.roots.root():
                _check_leaves(part, move.state.height, move.state.root)
                return self._session_of(part, move.state.height)
        return self._session_of(part, self._evidence.check_session(part)[1])

    def _session_of(self, part: SessionPart, height: int) -> ProvedSession:
        leaf = part.session.content
        session = parse_session(self._params, self._rules, leaf, part.seats) if leaf else None
        return ProvedSession(height=height, slot=part.session.index, session=session)

    def _moved_roll(self, height: int, slot: int) -> ProvedRoll:
        """Return a roll whose dice and payouts were computed when its move was verified."""
        move = self._evidence.move_at(height, slot)
        for result in move.state.result.rolls:
            if result.session == slot:
                closed = ProvedSession.of(move.before, slot)
                return ProvedRoll(height=height, result=result, proved=closed)
        raise _no_moved_roll(height, slot)

    def _check_roll(self, part: RollPart) -> ProvedRoll:
        closed, settled, result = self._evidence.check_roll(part)
        proved = self._session_of(part.closed, closed)
        assert proved.session is not None, "the evidence has a session"
        if result.board_before != proved.session.board:
            raise RefutedError("the result belongs to another roll")
        if not _is_voided(result):
            self._check_payouts(proved.session, result)
        return ProvedRoll(height=settled, result=result, proved=proved)

    def _check_payouts(self, session: GameSession, result: RollResult) -> None:
        rules, number, outcome = session.rules, result.number, result.outcome
        rows = tuple(
            bet_result(seat.player, row, self._params.rake_bp)
            for seat in session.seats
            if seat is not None
            for row in rules.settle(session.board, seat.bets, outcome)
        )
        if rows != result.bets or result.board != rules.advance(session.board, outcome)[0]:
            raise RefutedError(f"the payouts of roll {number} do not match the rules")

    # Bets.

    def _check_bet(self, operation: ProvedOperation, rolls: Sequence[ProvedRoll]) -> ProvedBet:
        """Verify that `operation` placed a bet, and that the bet was decided or taken down."""
        proved = operation.proved
        bets, part_index = bets_of(proved.operation), self._bundle.part
        bet_id = BetId(proved.height, proved.index, part_index if len(bets) > 1 else None)
        if part_index >= len(bets):
            raise RefutedError(f"the operation for bet {bet_id.text} does not place that bet")
        placed = bets[part_index]
        if proved.receipt != DONE:
            raise RefutedError(
                f"the table refused the bet {bet_id.text} with code {proved.receipt.code}"
            )
        tracker = BetTracker(proved.player, placed, bet_id)
        for roll in rolls:
            tracker.apply_roll(roll)
        tracker.check_end([self._check_layout(proved) for proved in self._bundle.down])
        return ProvedBet(
            id=bet_id,
            player=operation.names[proved.player],
            key=BetKey(placed.kind, placed.number),
            amount=placed.amount,
            stake=tracker.stake,
            rows=tuple(tracker.rows),
            end_height=tracker.height,
            is_taken_down=not tracker.is_decided,
        )

    def _check_operation(self, part: OperationPart) -> ProvedOperation:
        """Verify an operation, and that the proof has only the members that it involves."""
        proved = read_receipt(part, *self._evidence.check_player(part), self._verify)
        slots = [leaf.index for proof in part.identity for leaf in proof.leaves]
        if slots != sorted({part.player, *named_slots(proved.operation)}.intersection(slots)):
            raise _unidentified(part)
        return ProvedOperation(proved, names_in(self._bundle.descriptor, part))
