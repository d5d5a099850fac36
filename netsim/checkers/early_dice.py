"""Check the dice that nodes show before a roll is settled (PROTOCOL 11.6)."""

from netsim.checkers.invariants import InvariantViolationError
from node.game.receipts import BlockResult, RollResult
from node.replica.effects import DiceRevealed


class EarlyDiceChecker:
    """Checks the dice that nodes show before the block that settles the roll.

    A node may show them only after the block that closed betting is final, and they must equal the
    dice with which the roll is settled.
    """

    def __init__(self) -> None:
        self._last_close: dict[int, int] = {}  # height, by session slot
        # (session slot, closing height) -> the first report of that roll, early or settled
        self._rolls: dict[tuple[int, int], DiceRevealed | RollResult | None] = {}

    def on_block(self, result: BlockResult) -> None:
        """Check the rolls that a final block settles, and note where it closes betting.

        Call this for each final block in order. The settled dice must equal any that a node has
        shown early, before this block.
        """
        for roll in result.rolls:
            self._compare(self._last_close.pop(roll.session), roll, f"block {result.height}")
        for slot in result.closed:
            self._last_close[slot] = result.height
            self._rolls[slot, result.height] = None

    def on_revealed(self, host: int, early: DiceRevealed, stored_height: int) -> None:
        """Check dice that an honest host showed before the block that settles their roll.

        The block that closed betting must be at or below `stored_height`, the highest that the host
        has stored as final.
        """
        if (early.session, early.height) not in self._rolls or early.height > stored_height:
            raise InvariantViolationError(
                f"early-dice: host {host} showed roll {early.number} before the close of betting "
                "was final"
            )
        self._compare(early.height, early, f"host {host}")

    def _compare(self, close_height: int, roll: DiceRevealed | RollResult, source: str) -> None:
        key = roll.session, close_height
        first = self._rolls[key] = self._rolls[key] or roll
        if (first.serial, first.number, first.dice) != (roll.serial, roll.number, roll.dice):
            raise InvariantViolationError(
                f"early-dice: {source} has {roll.dice} for roll {roll.number}, but roll "
                f"{first.number} was reported as {first.dice}"
            )
