"""Follow a guest's seat through the members that it was restored to (PROTOCOL 13.3).

Under rules version 19, a contract bet stays with the old member, but counts for the new one.
"""

from collections.abc import Iterable, Iterator, Sequence

from node.game.rules import NO_BET, Bet, BetKey
from node.replica.membership import Member
from node.views.table import BetView, PlayerView


def replaced_slots(players: Sequence[PlayerView]) -> set[int]:
    """Return the slots of the members whose seat a new member has taken over."""
    return {old for player in players for old in player.replaces}


def earlier_slots(players: Sequence[PlayerView | Member], slot: int) -> Iterator[int]:
    """Yield the members that had the seat of the player at `slot` before, the latest first."""
    while slot < len(players) and players[slot].replaces:
        (slot,) = players[slot].replaces
        yield slot


def bets_in_play(players: Sequence[PlayerView], slot: int) -> tuple[BetView, ...]:
    """Return a player's own bets, and then those that an earlier member has left to them."""
    inherited = (bet for old in earlier_slots(players, slot) for bet in players[old].bets)
    return *players[slot].bets, *inherited


def stakes_in_play(players: Sequence[PlayerView], slot: int) -> dict[BetKey, Bet]:
    """Return `bets_in_play` in the form that `GameRules` methods accept."""
    return stakes_of(bets_in_play(players, slot))


def stakes_of(shown: Iterable[BetView]) -> dict[BetKey, Bet]:
    """Return bets in the form that `GameRules` methods accept. Equal kinds are added up."""
    bets: dict[BetKey, Bet] = {}
    for bet in shown:
        key = BetKey(bet.kind, bet.number)
        same = bets.get(key, NO_BET)
        bets[key] = Bet(same.stake + bet.stake, 0, bet.working, same.vig + bet.vig)
    return bets
