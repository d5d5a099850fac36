"""What is shown of a table that has too many players to list: leaders, totals and top wins."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from functools import cache

import msgspec

from node.game.registry import presentation_of
from node.views.restored import bets_in_play
from node.views.table import TableView

RAIL_PLAYERS = 16
"""The most players that fit on a screen. A table with more is a crowd."""


class Totals(msgspec.Struct, frozen=True):
    """How many players are not removed, how many are ready, and the chips on each bet by name.

    `betting` counts the seated players who have not said that they are done with this roll.
    `ranked` counts those who have a rank. `with_shooter` and `against_shooter`
    count those who have more chips on that side than on the other.
    """

    players: int = 0
    ready: int = 0
    chips: dict[str, int] = msgspec.field(default_factory=dict)
    betting: int = 0
    ranked: int = 0
    with_shooter: int = 0
    against_shooter: int = 0


def totals_of(view: TableView) -> Totals:
    """Return the totals of all players of a table."""
    chips, side_of = defaultdict[str, int](int), cache(presentation_of(view.game).side_of)
    present = ready = betting = ranked = with_shooter = against_shooter = 0
    # This is a single pass, because it runs for every update of a crowd (`bench.crowd`).
    for slot, player in enumerate(view.players):
        for bet in player.bets:
            chips[bet.name] += bet.stake
        if player.removed or player.is_table:
            continue
        side = 0
        for bet in bets_in_play(view.players, slot) if player.replaces else player.bets:
            side += side_of(bet.name) * bet.stake
        present += 1
        ready += player.ready or player.stays_ready
        betting += player.seated and not player.ready
        ranked += player.is_ranked
        with_shooter += side > 0
        against_shooter += side < 0
    return Totals(present, ready, dict(chips), betting, ranked, with_shooter, against_shooter)


class Ranking:
    """The players of a view by net winnings.

    Attributes:
        slots: The players who are not removed, the biggest winner first and the unranked last.
        is_crowd: There are more than `RAIL_PLAYERS` of them.
        shown: The slots to list, in ascending order. In a crowd, or after one has been removed,
            those are the rail (the shooter and the leaders), the computers, the viewer and the
            subjects of motions.
    """

    def __init__(self, view: TableView) -> None:
        """Rank the players of `view`."""
        self._players = view.players
        counted = {slot: p for slot, p in enumerate(self._players) if not (p.removed or p.is_table)}
        self._losses = {slot: -player.net for slot, player in counted.items() if player.is_ranked}
        self._sorted_losses = sorted(self._losses.values())
        self.slots = sorted(self._losses, key=self._losses.__getitem__)
        self.slots += [slot for slot in counted if slot not in self._losses]
        self.is_crowd = len(self.slots) > RAIL_PLAYERS
        self.shown: Sequence[int] = range(len(view.players))
        if self.is_crowd or sum(player.removed for player in view.players) > RAIL_PLAYERS:
            leaders = [slot for slot in self.slots[:RAIL_PLAYERS] if slot != view.shooter]
            rail = view.shooter, *leaders[: RAIL_PLAYERS - (view.shooter >= 0)]
            computers = (slot for slot, player in enumerate(view.players) if not player.guest)
            named = (motion.removes for motion in view.motions)
            self.shown = sorted({*rail, *computers, *named, view.me} - {-1})

    def rank(self, slot: int) -> int:
        """Return a player's place from 1, which equal results share; or 0 if they have none."""
        if slot not in self._losses:
            return 0
        return 1 + bisect_left(self._sorted_losses, self._losses[slot])
