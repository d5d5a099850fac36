"""The beacon's replicated state: certified dealings and pending rolls (PROTOCOL 11.3).

All fields hold immutable values, so forking the state copies only a few references. When betting
closes, the state determines which secret of which dealing the roll uses. After that, only a settle
item removes the roll, and its secrets are never reused.
"""

from collections.abc import Sequence
from copy import copy
from typing import Annotated

import msgspec

from consensus.beacon.block_items import (
    BeaconContext,
    CertifiedDealing,
    OpenedSecret,
    PublishedShares,
    RollProof,
    SecretPosition,
    Settle,
    check_opening,
)
from consensus.crypto.merkle import EMPTY_ROOT, MerkleTree
from consensus.encoding import Bytes32, DecodeError, Digest, Record, Uint, decode_as, digest, encode
from consensus.vss.dealing import BATCH

UNUSED_BATCHES_MAX = 2
"""Maximum number of a dealer's batches that have unused secrets: one in use and one in reserve."""
PENDING_ROLLS_MAX = 64
"""Maximum number of rolls for which betting has closed, but which no block has settled.

A block closes at most one roll, and the settlement normally follows within a few blocks. At the
limit, no further roll closes until shares arrive.
"""
EVERY_DEALER_MAX = 31
"""With up to this many validators, each of them contributes a secret to every roll.

Those that are faulty or have no unused secret are left out. An honest validator thus knows that
nobody can predict a roll without its secret. In a larger set, each roll uses the secrets of only a
quorum of validators, chosen in rotation, because it would otherwise cost n * n shares.
"""


class PendingRoll(Record, frozen=True):
    """A roll for which betting has closed, and which no block has settled yet.

    `close_hash` is the hash of the block that closed it. It is empty until the next block.
    """

    roll: Uint
    height: Uint
    close_hash: Annotated[bytes, msgspec.Meta(max_length=32)]
    positions: tuple[SecretPosition, ...]

    def with_close_hash(self, close_hash: bytes) -> PendingRoll:
        """Return a copy with `close_hash` set to the hash of the block that closed betting."""
        return PendingRoll(self.roll, self.height, close_hash, self.positions)


class _DealerState(msgspec.Struct, frozen=True):
    """One dealer's state: next batch number, faulty flag and certified dealings."""

    next_batch: int
    faulty: int
    dealings: tuple[CertifiedDealing, ...]


class _DealerLeaf(Record, frozen=True):
    """The part of the beacon state that belongs to one dealer of secrets, as a Merkle leaf.

    It contains the shares that the dealer made public, so it can be large.
    """

    next_batch: Uint
    faulty: Annotated[int, msgspec.Meta(ge=0, le=1)]
    published: tuple[PublishedShares, ...]


class _DealingCursor(Record, frozen=True):
    """A batch of secrets by its number and Merkle root, and the index of its next unused secret."""

    batch: Uint
    root: Bytes32
    cursor: Annotated[int, msgspec.Meta(ge=0, le=BATCH)]


class RollsLeaf(Record, frozen=True):
    """The part of the beacon state that is needed to verify a roll's secrets, as one Merkle leaf.

    It has the next roll number, the Merkle root of each dealer's batches of secrets, and the rolls
    that await settlement. The proof of a roll needs no other leaf of the beacon state.
    """

    next_roll: Uint
    dealings: tuple[tuple[_DealingCursor, ...], ...]
    pending: Annotated[tuple[PendingRoll, ...], msgspec.Meta(max_length=PENDING_ROLLS_MAX)]

    def open_newest(
        self, context: BeaconContext, close_hash: bytes, settle: Settle
    ) -> SettledRoll | str:
        """Verify the settlement of the newest pending roll. Return its result or an error message.

        Call this on the beacon state just after the block that closed betting for that roll.
        `close_hash` must be that block's hash.
        """
        roll = self.pending[-1] if self.pending else None
        if roll is None or roll.close_hash or roll.roll != settle.roll:
            return f"roll {settle.roll} was not closed in that block"
        return open_roll(context, roll.with_close_hash(close_hash), self.roots_of(roll), settle)

    def roots_of(self, roll: PendingRoll) -> list[bytes]:
        """For each secret of `roll`, return the Merkle root of the batch that contains it.

        Raises:
            DecodeError: This leaf lacks one of those batches.
        """
        roots = {
            (dealer, entry.batch): entry.root
            for dealer, dealings in enumerate(self.dealings)
            for entry in dealings
        }
        if any((position.dealer, position.batch) not in roots for position in roll.positions):
            raise DecodeError(f"a secret of roll {roll.roll} has no dealing")
        return [roots[position.dealer, position.batch] for position in roll.positions]


class SettledRoll(msgspec.Struct, frozen=True):
    """A settled roll: its random seed, and the encoded `RollProof` from which the seed is derived.

    `height` is that of the block that closed betting for the roll. `faulty` lists the dealers whose
    shares the settlement proved inconsistent.
    """

    roll: int
    height: int
    seed: bytes
    proof: bytes
    faulty: tuple[int, ...]


class DealerInventory(msgspec.Struct, frozen=True):
    """How many secrets for future rolls one validator has dealt, and in how many batches.

    Only unused secrets count. `published` is True if, for one of those batches, the shares that
    were dealt to some validator have been made public.
    """

    batches: int
    secrets: int
    published: bool


_EMPTY_DEALER = _DealerState(0, 0, ())


class BeaconState:
    """The replicated state of the randomness beacon.

    A method that returns an error message leaves the state unchanged.
    """

    def __init__(
        self, context: BeaconContext, slots: tuple[_DealerState, ...], rolls: RollsLeaf
    ) -> None:
        """Build a state from its parts. Callers use `genesis`, `from_leaves` or `fork` instead."""
        self._context = context
        self._slots = slots
        self._cursors = tuple(
            tuple(entry.cursor for entry in entries) for entries in rolls.dealings
        )
        self.next_roll = rolls.next_roll
        """The number that the next roll will get when betting closes for it."""
        self.pending: tuple[PendingRoll, ...] = rolls.pending
        """The rolls for which betting has closed but which are not settled yet, oldest first."""
        self._tree: MerkleTree | None = None
        self._root = EMPTY_ROOT
        self._stale: tuple[int, ...] = ()
        # cached: t dealers have a secret left; None after a change
        self._has_enough_dealers: bool | None = None

    @classmethod
    def genesis(cls, context: BeaconContext) -> BeaconState:
        """Return the state at the start of an epoch, without dealt secrets or rolls."""
        n = context.validators.n
        return cls(context, (_EMPTY_DEALER,) * n, RollsLeaf(0, ((),) * n, ()))

    @classmethod
    def from_leaves(cls, context: BeaconContext, leaves: tuple[bytes, ...]) -> BeaconState:
        """Rebuild a state from Merkle leaves that the caller has verified against a state root.

        Raises:
            DecodeError: The leaves are malformed or inconsistent.
        """
        n = context.validators.n
        if len(leaves) != n + 1:
            raise DecodeError(f"{len(leaves)} beacon leaves for {n} dealers")
        dealers = [decode_as(leaf, _DealerLeaf) for leaf in leaves[:n]]
        rolls = decode_as(leaves[n], RollsLeaf)
        if [len(entries) for entries in rolls.dealings] != [
            len(leaf.published) for leaf in dealers
        ]:
            raise DecodeError("the dealings in the rolls leaf do not match the dealer leaves")
        for roll in rolls.pending:
            rolls.roots_of(roll)
        slots = tuple(
            _DealerState(leaf.next_batch, leaf.faulty, tuple(
                CertifiedDealing(dealing.batch, dealing.root, published)
                for dealing, published in zip(entries, leaf.published, strict=True)
            ))
            for leaf, entries in zip(dealers, rolls.dealings, strict=True)
        )  # fmt: skip
        return cls(context, slots, rolls)

    def fork(self) -> BeaconState:
        """Return an independent copy of the state."""
        return copy(self)

    def leaves(self) -> tuple[bytes, ...]:
        """Return the encoded Merkle leaves: one for each dealer, then the rolls leaf."""
        return tuple(self._leaf(i) for i in range(len(self._slots) + 1))

    def root(self) -> Digest:
        """Return the Merkle root over `leaves`."""
        if self._tree is None:
            self._tree = MerkleTree(self.leaves())
            self._root = self._tree.root()
        elif self._stale:
            self._tree = self._tree.updated({index: self._leaf(index) for index in self._stale})
            self._root = self._tree.root()
        self._stale = ()
        return self._root

    def _leaf(self, index: int) -> bytes:
        if index < len(self._slots):
            slot = self._slots[index]
            published = tuple(dealing.published for dealing in slot.dealings)
            return encode(_DealerLeaf(slot.next_batch, slot.faulty, published))
        dealings = tuple(
            tuple(
                _DealingCursor(dealing.batch, dealing.root, cursor)
                for dealing, cursor in zip(slot.dealings, cursors, strict=True)
            )
            for slot, cursors in zip(self._slots, self._cursors, strict=True)
        )
        return encode(RollsLeaf(self.next_roll, dealings, self.pending))

    # Dealings.

    def add_certificate(self, item: bytes) -> str | None:
        """Verify and apply a deal certificate. Return an error message, or None on success."""
        certified = self._context.check_certificate(item)
        if isinstance(certified, str):
            return certified
        dealer, dealing = certified.dealer, certified.dealing
        if problem := self.check_batch(dealer, dealing.batch):
            return problem
        slot = self._slots[dealer]
        self._set_slot(
            dealer,
            _DealerState(slot.next_batch + 1, 0, (*slot.dealings, dealing)),
            (*self._cursors[dealer], 0),
        )
        return None

    def check_batch(self, dealer: int, batch: int) -> str | None:
        """Return why `dealer`'s batch of secrets number `batch` cannot be added now, or None."""
        slot = self._slots[dealer]
        if slot.faulty:
            return f"dealer {dealer} was proven faulty"
        if batch != slot.next_batch:
            return f"dealer {dealer} sent batch {batch}, expected batch {slot.next_batch}"
        if (unused := self.inventory(dealer).batches) >= UNUSED_BATCHES_MAX:
            return f"dealer {dealer} has {unused} unused batches; the limit is {UNUSED_BATCHES_MAX}"
        return None

    def next_batch(self, dealer: int) -> int:
        """Return the batch number that the dealer's next certificate must have."""
        return self._slots[dealer].next_batch

    def inventory(self, dealer: int) -> DealerInventory:
        """Return how many unused secrets a dealer has, and in how many batches."""
        batches = secrets = 0
        published = False
        for dealing, cursor in zip(
            self._slots[dealer].dealings, self._cursors[dealer], strict=True
        ):
            if cursor < dealing.size:
                batches += 1
                secrets += dealing.size - cursor
                published |= bool(dealing.published.holders)
        return DealerInventory(batches, secrets, published)

    @property
    def context(self) -> BeaconContext:
        """The beacon parameters of the epoch. All forks of a state share it and its caches."""
        return self._context

    def dealings(self, dealer: int) -> tuple[CertifiedDealing, ...]:
        """Return a dealer's batches that have an unused secret, or one that a pending roll uses."""
        return self._slots[dealer].dealings

    def is_certified(self, dealer: int, batch: int) -> bool:
        """Return True if this state holds batch number `batch` of `dealer`'s certified secrets.

        A batch is held only while it has unused secrets, or a pending roll needs it.
        """
        return dealer < len(self._slots) and any(d.batch == batch for d in self.dealings(dealer))

    def is_faulty(self, dealer: int) -> bool:
        """Return True if a settled roll proved that this dealer dealt inconsistent shares."""
        return bool(self._slots[dealer].faulty)

    def dealing_at(self, position: SecretPosition) -> CertifiedDealing:
        """Return the dealing that holds the secret at `position`, a secret of a pending roll."""
        for dealing in self._slots[position.dealer].dealings:
            if dealing.batch == position.batch:
                return dealing
        raise AssertionError(f"{position} of a pending roll has no dealing")

    def _set_slot(self, dealer: int, slot: _DealerState, cursors: tuple[int, ...]) -> None:
        self._slots = (*self._slots[:dealer], slot, *self._slots[dealer + 1 :])
        self._cursors = (*self._cursors[:dealer], cursors, *self._cursors[dealer + 1 :])
        self._mark_stale(dealer, len(self._slots))

    def _mark_stale(self, *leaves: int) -> None:
        self._stale = tuple(dict.fromkeys((*self._stale, *leaves)))
        self._has_enough_dealers = None

    # Rolls.

    def can_close(self) -> bool:
        """Return True if the beacon is ready for another roll, so that betting can close.

        A quorum of dealers must have an unused secret, and fewer than `PENDING_ROLLS_MAX` rolls may
        be waiting for settlement.
        """
        if self._has_enough_dealers is None:
            self._has_enough_dealers = len(self._usable()) >= self._context.t
        return self._has_enough_dealers and len(self.pending) < PENDING_ROLLS_MAX

    def close(self, height: int) -> int:
        """Select the secrets that will make the next roll's dice, and return the roll's number.

        Call this at most once per block. The selection is deterministic. Every usable dealer
        contributes one secret. With more than 31 validators, only t dealers do, chosen in rotation,
        where t is the number of shares that reconstruct a secret. Each secret comes from the
        dealer's batch with the fewest published shares, or from the oldest such batch.
        """
        assert self.can_close(), "close needs t usable dealers"
        assert all(roll.height < height for roll in self.pending), f"two closes at height {height}"
        roll = self.next_roll
        cursors = list(self._cursors)
        positions = []
        for dealer in self._dealers(roll):
            slot, index = self._slots[dealer], self._next_dealing(dealer)
            assert index is not None, f"dealer {dealer} is usable"
            positions.append(
                SecretPosition(dealer, slot.dealings[index].batch, cursors[dealer][index])
            )
            cursors[dealer] = tuple(
                cursor + (i == index) for i, cursor in enumerate(cursors[dealer])
            )
        self._cursors = tuple(cursors)
        self.next_roll = roll + 1
        self.pending = (*self.pending, PendingRoll(roll, height, b"", tuple(positions)))
        self._mark_stale(len(self._slots))
        return roll

    def bind(self, close_hash: bytes) -> None:
        """Record the hash of the block that closed betting for the newest roll.

        A block's state cannot contain that block's own hash, so call this in the next block.
        """
        if self.pending and not self.pending[-1].close_hash:
            *others, newest = self.pending
            self.pending = (*others, newest.with_close_hash(close_hash))
            self._mark_stale(len(self._slots))

    def _usable(self) -> list[int]:
        """Return the dealers that are not faulty and have an unused secret."""
        return [d for d in range(len(self._slots)) if self._next_dealing(d) is not None]

    def _dealers(self, roll: int) -> list[int]:
        usable = self._usable()
        n = len(self._slots)
        if n <= EVERY_DEALER_MAX:
            return usable
        start = roll % n
        return sorted(usable, key=lambda dealer: (dealer - start) % n)[: self._context.t]

    def _next_dealing(self, dealer: int) -> int | None:
        """Return the index of the dealer's batch of secrets to use next, or None if it has none."""
        slot = self._slots[dealer]
        if slot.faulty:
            return None
        unused = [
            (len(dealing.published.holders), dealing.batch, index)
            for index, dealing in enumerate(slot.dealings)
            if self._cursors[dealer][index] < dealing.size
        ]
        return min(unused)[2] if unused else None

    def settle(self, item: bytes) -> SettledRoll | str:
        """Verify a roll's settlement and remove the pending roll. Return the result or an error."""
        try:
            settle = decode_as(item, Settle)
        except DecodeError as error:
            return f"a settle is malformed: {error}"
        pending = next((roll for roll in self.pending if roll.roll == settle.roll), None)
        if pending is None or not pending.close_hash:
            return f"roll {settle.roll} is not awaiting a settle"
        roots = [self.dealing_at(position).root for position in pending.positions]
        settled = open_roll(self._context, pending, roots, settle)
        if isinstance(settled, SettledRoll):
            self._remove_roll(pending, settled.faulty)
        return settled

    def _remove_roll(self, settled: PendingRoll, faulty_dealers: Sequence[int]) -> None:
        """Remove a settled roll, mark its faulty dealers, and drop unneeded secrets."""
        self.pending = tuple(roll for roll in self.pending if roll is not settled)
        needed = {
            (position.dealer, position.batch)
            for roll in self.pending
            for position in roll.positions
        }
        for dealer in (position.dealer for position in settled.positions):
            slot, cursors = self._slots[dealer], self._cursors
            faulty = 1 if slot.faulty or dealer in faulty_dealers else 0
            remaining = [
                (dealing, cursor)
                for dealing, cursor in zip(slot.dealings, cursors[dealer], strict=True)
                if (dealer, dealing.batch) in needed or not (faulty or cursor == dealing.size)
            ]
            if faulty != slot.faulty or len(remaining) != len(slot.dealings):
                self._set_slot(
                    dealer,
                    _DealerState(
                        slot.next_batch, faulty, tuple(dealing for dealing, _ in remaining)
                    ),
                    tuple(cursor for _, cursor in remaining),
                )
        self._mark_stale(len(self._slots))


def open_roll(
    context: BeaconContext, roll: PendingRoll, roots: Sequence[bytes], settle: Settle
) -> SettledRoll | str:
    """Verify a roll's revealed secrets and compute its seed, or return an error message.

    `settle` is the block item that reveals the secrets. Each secret is checked against the Merkle
    root of the batch in which it was dealt. `roots` holds these roots, in the order of the secrets.
    """
    if len(settle.openings) != len(roll.positions):
        return f"{len(settle.openings)} openings for {len(roll.positions)} secrets"
    secrets = []
    for position, root, opening in zip(roll.positions, roots, settle.openings, strict=True):
        secret, problem = check_opening(context, position, root, opening)
        if secret is None:
            return f"roll {roll.roll}: {problem}"
        secrets.append(OpenedSecret(position.dealer, position.batch, position.index, secret))
    proof = encode(
        RollProof(context.chain_id, context.epoch, roll.roll, roll.close_hash, tuple(secrets))
    )
    faulty = tuple(opened.dealer for opened in secrets if not opened.secret)
    return SettledRoll(roll.roll, roll.height, digest("roll", proof), proof, faulty)
