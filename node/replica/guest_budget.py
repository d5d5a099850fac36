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
