"""The one budget that all guests share (PROTOCOL 11.9).

A phone's key costs nothing, so a limit for each phone bounds nothing. The limits here bound the
sum: whoever invents phones only divides the same budget into more shares.
"""

GUEST_ACTION_BYTES_MAX = 320
"""Maximum size of a guest's signed action. One tap takes about 90 bytes."""
GUEST_ACTION_OPERATIONS_MAX = 16
"""Maximum operations in a guest's action, where a `PlaceBets` counts once for each of its bets."""
GUEST_ACTIONS_AHEAD_MAX = 4
"""How many of a guest's actions may wait for a final block. 5,000 guests thus hold 6.4 MB."""
PARTY_GUESTS_MAX = 64
"""The most guests at a table that is not a hall. Each of them has ten taps a second."""
GUEST_BYTES_PER_SECOND = 60_000
"""The rate at which all guests together may add actions to the chain, which is 216 MB an hour.

It is about the least that lets each of 5,000 guests send its largest action within 30 s.
"""
GUEST_BURST_BYTES = 2_048
"""The most of its share that a guest can save up: about 20 taps, or a whole layout of bets.

Each admission and each removal can add about this much to the budget, and a table has few enough
slots that the sum stays below 30 MB.
"""
GUEST_BURST_MS_MAX = 30_000
"""The longest time for which a guest can save up its share, which matters from 880 guests on.

Full blocks allow no roll. Seven validators, two of them silent, finalize about 1,900 taps a second
while 680 more arrive. The 25,000 taps that a hall can save then take 20 s of `HALL_BACKLOG_MS`.
"""
GUESTS_PART_BYTES = 256 << 10
"""The part of a block that holds the guests' actions.

It holds all that a party can have waiting, so only a hall can fill it. A hall can keep it full only
while a block takes more than 4 s, or until its guests have used up their burst allowance.
"""
HALL_BACKLOG_MS = 30_000
"""The longest that full blocks may delay an action or a roll before that counts as a stall."""


def guest_charge_ms(size_bytes: int, guests: int) -> int:
    """Return the time in which one of `guests` equal shares of the budget allows `size_bytes`.

    A share is never larger than at a full party, so a phone gains nothing by being alone.
    """
    return -(-size_bytes * max(guests, PARTY_GUESTS_MAX) * 1_000 // GUEST_BYTES_PER_SECOND)


def backlog_ms(guests: int) -> int:
    """Return for how long the actions of this many guests can keep blocks full."""
    return HALL_BACKLOG_MS if guests > PARTY_GUESTS_MAX else 0
