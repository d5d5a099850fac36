"""The coverage counters that the independent ledger keeps."""

from dataclasses import dataclass


@dataclass(slots=True)
class PlayCounts:
    """Counts of game activity, which show whether a run exercised the game. See `COUNTERS`."""

    guest_bets: int = 0
    guest_rolls: int = 0
    bets_settled: int = 0
    rolls: int = 0
    points_made: int = 0
    seven_outs: int = 0
    refusals: int = 0
    dealings: int = 0
    rebuys: int = 0
    table_pauses: int = 0
    locks: int = 0
    provisional_stacks: int = 0
