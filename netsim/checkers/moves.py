"""The invariants `left`, `rethrown` and `lost-bet`: a move breaks no promise (PROTOCOL 15.6).

Computers are numbered by member slot. The checks raise `InvariantViolationError`.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence

import msgspec

from netsim.checkers.blocks import GameBlock
from netsim.checkers.invariants import InvariantViolationError, quorum_of


class Successor(msgspec.Struct, frozen=True, kw_only=True):
    """A table that continues the game of another.

    Attributes:
        blocks: The blocks of the game that it has kept, without the move.
        validators: Those of the earlier table after these blocks.
        founders: The computers that have signed it.
        unwarned: Those among them whose player was not told that bets may be lost.
        rethrown: For each closed roll that it throws anew, the hash of the block that closed it.
        is_after_end: The earlier table has ended with these blocks, for lack of validators.
    """

    blocks: Sequence[GameBlock]
    validators: Sequence[int]
    founders: Collection[int]
    unwarned: Sequence[int]
    rethrown: Sequence[bytes]
    is_after_end: bool = False

    @property
    def must_keep_all(self) -> bool:
        """True if no block can be final without an honest founder knowing it."""
        tolerated = len(self.validators) - quorum_of(len(self.validators))
        remaining = sum(slot in self.founders for slot in self.validators)
        return self.is_after_end or remaining > 2 * tolerated


class MoveChecker:
    """Follows what happens at one table once computers begin to leave it for a successor."""

    def __init__(self, final_blocks: Sequence[GameBlock]) -> None:
        """Check against `final_blocks`, the game from height 1, which the caller extends."""
        self._final_blocks = final_blocks
        self._successors: list[Successor] = []
        self._signers: set[int] = set()
        self._without_records: set[int] = set()
        self._revealers = defaultdict[bytes, set[int]](set)  # By the hash of the closing block.
        self._known_rolls: set[bytes] = set()

    def on_lost_records(self, host: int) -> None:
        """Note that a computer no longer has final blocks that it had stored."""
        self._without_records.add(host)

    def on_signature(self, host: int) -> None:
        """Note that a computer's signature of a successor has left it."""
        self._signers.add(host)

    def on_return(self, host: int, validators: Sequence[int], *, has_clicked: bool) -> None:
        """Note that a computer takes part again. That is never allowed if its vote is needed.

        Without a click, a quorum of the others must have stayed, so its silence protects nobody.
        """
        gone = {host} if has_clicked else self._signers
        if sum(slot not in gone for slot in validators) >= quorum_of(len(validators)):
            self._signers.discard(host)

    def on_successor(self, successor: Successor) -> None:
        """Check a successor that a node has opened."""
        self._successors.append(successor)
        self._check_rolls()
        self.check_blocks()
        for host in () if successor.must_keep_all else successor.unwarned:
            raise InvariantViolationError(
                f"lost-bet: host {host} did not say that bets may be lost"
            )

    def on_vote(self, host: int) -> None:
        """Check that a computer may send a vote."""
        if host in self._signers:
            raise InvariantViolationError(f"left: host {host} votes after signing a successor")

    def on_share(self, host: int, close_hash: bytes) -> None:
        """Check that a computer may release its share of a roll."""
        if host in self._signers and host not in self._revealers[close_hash]:
            raise InvariantViolationError(
                f"left: host {host} releases a share after signing a successor"
            )
        self._revealers[close_hash].add(host)
        self._check_rolls()

    def on_dice(self, close_hash: bytes) -> None:
        """Note that some computer knows the dice of a roll."""
        self._known_rolls.add(close_hash)
        self._check_rolls()

    def _check_rolls(self) -> None:
        """The absent may pool their shares, and may have received every share that was sent."""
        for successor in self._successors:
            absent = {*successor.validators}.difference(successor.founders)
            for roll in successor.rethrown:
                shares = len(absent | self._revealers[roll])
                if roll in self._known_rolls or shares >= quorum_of(len(successor.validators)):
                    raise InvariantViolationError(
                        f"rethrown: the roll that was pending at block {len(successor.blocks)} is "
                        "thrown at a new table, although somebody can know its dice"
                    )

    def check_blocks(self) -> None:
        """Check that each successor with enough founders has all final blocks."""
        for successor in (each for each in self._successors if each.must_keep_all):
            warned = {*successor.founders}.difference(successor.unwarned)
            if warned & self._without_records:  # The promise needs intact disks.
                continue
            for index, block in enumerate(self._final_blocks):
                if block not in successor.blocks[index : index + 1]:
                    raise InvariantViolationError(
                        f"lost-bet: a new table lacks the final block {index + 1}, although more "
                        "than 2f validators have founded it"
                    )
