"""The 21 outcomes of a craps roll: unordered pairs, since no bet depends on dice order."""

from node.game import dice
from node.game.dice import SIDES

PAIRS: tuple[tuple[int, int], ...] = tuple(
    (low, high) for low in range(1, SIDES + 1) for high in range(low, SIDES + 1)
)
"""The dice of each outcome, by index, with the lower die first."""
WEIGHTS: tuple[int, ...] = tuple(1 if low == high else 2 for low, high in PAIRS)
"""How many of the 36 ordered rolls produce each outcome."""
SUMS: tuple[int, ...] = tuple(low + high for low, high in PAIRS)
NAMES: tuple[str, ...] = tuple(f"{low}-{high}" for low, high in PAIRS)
_INDEX = {pair: index for index, pair in enumerate(PAIRS)}


def outcome_of(first: int, second: int) -> int:
    """Return the outcome index of two dice, given in either order."""
    return _INDEX[(first, second) if first <= second else (second, first)]


def roll_dice(seed: bytes) -> tuple[int, int]:
    """Derive two dice, in rolled order, from a uniformly random 32-byte seed."""
    first, second = dice.roll_dice(seed, 2, "craps/dice")
    return first, second
