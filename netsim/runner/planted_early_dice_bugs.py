"""Planted bugs in the dice that a node shows before a roll is settled (PROTOCOL 11.6)."""

# ruff: noqa: ANN401, SLF001
# Planting a bug means patching private attributes with loosely typed functions.

from types import SimpleNamespace
from typing import Any

import consensus.beacon.reconstruction
from consensus.beacon.state import open_roll
from netsim.runner.patcher import Bug, Patcher
from node.replica.replica import Replica


def _dice_before_final(patcher: Patcher) -> None:
    advance = Replica._advance_components

    def show_dice_at_tip(self: Replica, now: Any) -> Any:
        deadline_ms = advance(self, now)
        if self._tip is not self.final:
            guessing_beacon: Any = SimpleNamespace(seed=lambda _roll: self._tip.root)
            self._effects += self.early_dice.reveal(self._tip, guessing_beacon)
        return deadline_ms

    patcher.patch(Replica, "_advance_components", show_dice_at_tip)


def _other_early_dice(patcher: Patcher) -> None:
    # The final state lacks the hash of its own block, so a node must add it to the pending roll.
    def open_without_close_hash(context: Any, roll: Any, *rest: Any) -> Any:
        return open_roll(context, roll.with_close_hash(bytes(32)), *rest)

    patcher.patch(consensus.beacon.reconstruction, "open_roll", open_without_close_hash)


EARLY_DICE_BUGS = (
    Bug(
        "dice-before-final",
        "a node shows dice before the close is final",
        _dice_before_final,
        "no-faults",
        5,
    ),
    Bug(
        "other-early-dice",
        "a node shows dice whose seed omits the closing block",
        _other_early_dice,
        "no-faults",
        5,
    ),
)
