"""Check that the chain convicts every offender whose offence an honest node can prove.

This module and `provable_offences` reimplement PROTOCOL 9.3 independently of the code under test.
No conviction is required if a correct node could have missed the offence, for example because one
of the conflicting messages arrived too early or was lost in a crash.
"""

from collections.abc import Callable, Sequence

import msgspec

from netsim.checkers.invariants import InvariantViolationError

EPOCHS_PROVABLE = 2
"""The number of epochs in which evidence of an offence can be verified (PROTOCOL 9.3).

They are the epoch of the offence and the next one.
"""
LEADER_ROTATIONS_MAX = 3
"""How long a node that can prove an offence may take to get its evidence into a block.

The unit is leader rotations, of one block per validator. The limit leaves room for a proposal that
is lost in a failed view.
"""
OFFENCES = {
    "votes": "two conflicting votes",
    "dealings": "two different dealings for one batch",
    "shares": "a share that differs from the dealt one",
}
"""The description of each kind of offence."""


class ExpectedConviction(msgspec.Struct, frozen=True):
    """The requirement that the chain convicts host `offender`, which means recording its offence.

    The honest host `witness` has been able to prove the offence since block `height`.
    """

    witness: int
    offender: int
    epoch: int
    height: int
    kind: str = "votes"


class AccountabilityChecker:
    """Checks that the chain convicts each validator whose offence an honest node can prove."""

    def __init__(self) -> None:
        # keyed by (witness, offender, epoch)
        self._expected: dict[tuple[int, int, int], ExpectedConviction] = {}

    def require(self, expected: ExpectedConviction) -> None:
        """Record that the chain must convict an offender, because a host can prove the offence.

        Call this only if that host, `expected.witness`, has not crashed.
        """
        self._expected.setdefault((expected.witness, expected.offender, expected.epoch), expected)

    def check(
        self,
        convicted: Sequence[int],
        validators: Sequence[int],
        epoch: int,
        *,
        since: int,
        height: int,
        is_stored: Callable[[ExpectedConviction], bool],
    ) -> dict[int, list[str]]:
        """Check that every required conviction has happened or is still pending.

        A conviction is no longer required if its witness is not a validator anymore, or if the
        evidence has expired.

        Args:
            convicted: The hosts that the chain has convicted.
            validators: The hosts of the current validators.
            epoch: The current epoch.
            since: The height since which all nodes have been healthy.
            height: The current finalized height.
            is_stored: Returns True if the witness has the evidence on its disk.

        Returns:
            The kinds of offences of each offender whose required conviction has happened.

        Raises:
            InvariantViolationError: A conviction is overdue, or its witness has not stored the
                evidence.
        """
        fulfilled: dict[int, list[str]] = {}
        for expected in self._expected.values():
            is_overdue = height >= max(expected.height, since) + LEADER_ROTATIONS_MAX * len(
                validators
            )
            is_provable = epoch < expected.epoch + EPOCHS_PROVABLE
            prefix = (
                f"attribution: host {expected.witness} received {OFFENCES[expected.kind]} "
                f"from host {expected.offender} by height {expected.height}, but at "
                f"height {height}"
            )
            if expected.offender in convicted:
                kinds = fulfilled.setdefault(expected.offender, [])
                if expected.kind not in kinds:
                    kinds.append(expected.kind)
            elif not is_provable or expected.witness not in validators:
                continue
            elif not is_stored(expected):
                raise InvariantViolationError(f"{prefix} it has no evidence on its disk")
            elif is_overdue:
                raise InvariantViolationError(f"{prefix} no block has convicted the offender")
        return fulfilled
