"""The default buy-in, bank and bet limits of a new table, in the app and on the command line.

`GameParams` and each game's house rules have defaults of their own, which are part of the protocol.
Only the simulator uses those unchanged.
"""

import msgspec

from node.game.options import StakeLimits
from node.game.params import CHIPS_MAX, GUESTS_MAX
from node.game.registry import game_named

BUY_IN = 1_000
MIN_BET = 5
MAX_BET = 500
BANK_MIN = 100 * GUESTS_MAX * BUY_IN
BUY_INS_PER_BANK = BANK_MIN // BUY_IN
"""Each player may reserve an equal share of the bank (R29), or 100 buy-ins at a full table."""


def default_bank(buy_in: int) -> int:
    """Return the number of chips that a new table's bank starts with.

    The number grows with a large buy-in, so that the bank can still cover the bets.
    """
    return max(BANK_MIN, min(BUY_INS_PER_BANK * buy_in, CHIPS_MAX // 4))


def stake_limits(options: msgspec.Struct) -> dict[str, StakeLimits]:
    """Return the bet limits among a game's house rules (`options`), by the name of the rule.

    The first entry is the limit for the game's main bets.
    """
    values = msgspec.structs.asdict(options)
    return {name: value for name, value in values.items() if isinstance(value, StakeLimits)}


def bet_limits(game: str, min_bet: int, max_bet: int) -> dict[str, StakeLimits]:
    """Return the stake limits of each class of bets in a game.

    The keys are the names of the house rules that set these limits.

    The main bets get `min_bet` and `max_bet`. Classes with other default limits, such as the center
    bets, keep those, but with a maximum of at most `max_bet`.
    """
    own = stake_limits(game_named(game).options())
    main = next(iter(own.values()))
    return {
        name: StakeLimits(min_bet, max_bet)
        if limits == main
        else StakeLimits(limits.minimum, min(limits.maximum, max_bet))
        for name, limits in own.items()
    }
