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
        chain_id: Its id.
        blocks: The blocks of the game that it has kept, without the move.
        validators: Those of the earlier table after these blocks.
        founders: The computers that have signed it.
        unwarned: Those among them whose player was not told that bets may be lost.
        rethrown: For each closed roll that it throws anew, the hash of the block that closed it.
        is_after_end: The earlier table has ended with these blocks, for lack of validators.
    """

    chain_id: bytes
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
        # For each computer, the successors that it has signed, and whether each needs its vote.
        self._signed = defaultdict[int, dict[bytes, bool]](dict)
        self._openers = defaultdict[bytes, set[int]](set)  # By successor.
        self._voiders = defaultdict[bytes, set[int]](set)  # By successor.
        self._without_records: set[int] = set()
        self._revealers = defaultdict[bytes, set[int]](set)  # By the hash of the closing block.
        self._known_rolls: set[bytes] = set()

    def on_lost_records(self, host: int) -> None:
        """Note that a computer no longer has final blocks that it had stored."""
        self._without_records.add(host)

    @property
    def _signers(self) -> set[int]:
        return {host for host, signed in self._signed.items() if signed}

    def has_signed(self, host: int) -> bool:
        """Return True if a signature keeps a computer from voting and revealing."""
        return bool(self._signed[host])

    def on_signature(self, host: int, successor: bytes, *, is_needed: bool) -> None:
        """Note that a computer's signature has left it. `is_needed`: every block needs its vote."""
        self._check_has_voided(host, successor)
        self._signed[host][successor] = is_needed

    def on_voided(self, host: int, successors: Collection[bytes]) -> None:
        """Check the signatures that a computer has stored as void."""
        for successor in sorted(self._signed[host].keys() & successors):
            if not self._signed[host].pop(successor) or host in self._openers[successor]:
                raise InvariantViolationError(
                    f"left: host {host} voids its signature of a table that can play"
                )
            self._voiders[successor].add(host)
            self._successors = [each for each in self._successors if each.chain_id != successor]

    def on_open(self, host: int, successor: bytes) -> None:
        """Check that a computer may open a successor."""
        if host in self._voiders[successor]:
            raise InvariantViolationError(
                f"left: host {host} joins a table whose signature it has voided"
            )
        self._check_has_voided(host, successor)
        self._openers[successor].add(host)

    def _check_has_voided(self, host: int, successor: bytes) -> None:
        """Check that a computer that turns to `successor` leaves no voidable signature behind."""
        for other, is_needed in self._signed[host].items():
            if is_needed and other != successor and host not in self._openers[other]:
                raise InvariantViolationError(
                    f"left: host {host} moves on without voiding its signature of a failed move"
                )

    def on_return(self, host: int, validators: Sequence[int], *, has_clicked: bool) -> None:
        """Note that a computer takes part again. That is never allowed if its vote is needed.

        Without a click, a quorum of the others must have stayed, so its silence protects nobody.
        """
        gone = {host} if has_clicked else self._signers
        if sum(slot not in gone for slot in validators) >= quorum_of(len(validators)):
            self._signed[host].clear()

    def on_successor(self, successor: Successor) -> None:
        """Check a successor that a node has opened, unless it is void and so never plays."""
        if self._voiders[successor.chain_id]:
            return
        self._successors.append(successor)
        self._check_rolls()
        self.check_blocks()
        for host in () if successor.must_keep_all else successor.unwarned:
            raise InvariantViolationError(
                f"lost-bet: host {host} did not say that bets may be lost"
            )

    def on_vote(self, host: int) -> None:
        """Check that a computer may send a vote."""
        if self.has_signed(host):
            raise InvariantViolationError(f"left: host {host} votes after signing a successor")

    def on_share(self, host: int, close_hash: bytes) -> None:
        """Check that a computer may release its share of a roll."""
        if self.has_signed(host) and host not in self._revealers[close_hash]:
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
