"""The call after a roll of a match: one remark on what has happened to the players.

The node chooses it, because a page in a crowd has only some of the players. It follows from the
finalized state and the last `ROLLS_SHOWN` rolls, so every node chooses the same one. A call states
the past or the present, and never what the dice are likely to do.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from heapq import nlargest
from typing import Literal, TypeAlias

import msgspec

from node.game.registry import presentation_of
from node.views.crowd import RAIL_PLAYERS
from node.views.restored import bets_in_play, replaced_slots
from node.views.table import ROLLS_SHOWN, RollView, TableView

STREAK_WINS_MIN = 3
COMEBACK_ROLLS_MIN = 3
"""A new leader has made a comeback if they were behind before each of this many rolls."""
OTHERS_MIN = 2
"""One player is against all others only if there are this many."""
SEVEN = 7

CallKind: TypeAlias = Literal[
    "comeback", "streak", "loneWinner", "allWin", "allLose", "nearTarget", "nearSeven", "pair",
    "sideWin", "aloneOnTarget", "aloneOnSeven", "split", "chaser", "leader", "question",
    "nextShooter", "open",
]  # fmt: skip


class StickmanCall(msgspec.Struct, frozen=True):
    """A remark on the last roll of a match.

    Attributes:
        kind: The key of its sentence in the catalog's section `plain.calls`.
        name: The nickname in the sentence, or "".
        n: The sentence's number of chips, wins or players, or the face of a die; or 0.
    """

    kind: CallKind
    name: str = ""
    n: int = 0


class _Moment:
    """A match after one of its last two rolls.

    Attributes:
        view: The table now.
        rolls: That roll and the few before it, oldest first.
        point: The point now.
    """

    def __init__(self, view: TableView, rolls_ago: int) -> None:
        end = len(view.recent_rolls) - rolls_ago
        self.view, self.point = view, presentation_of(view.game).point(view.board)
        self.rolls = view.recent_rolls[:end][1 - ROLLS_SHOWN :]
        self._later = view.recent_rolls[end:]

    @cached_property
    def _successors(self) -> Mapping[int, int]:
        """For each seat that was restored on another device, the slot that has it now."""
        successors: dict[int, int] = {}
        for slot, player in reversed([*enumerate(self.view.players)]):
            for old in player.replaces:
                successors[old] = successors.get(slot, slot)
        return successors

    def gains(self, roll: RollView) -> Mapping[int, int]:
        """Return what each player has won or lost in `roll`, by their present slot."""
        if not self._successors:
            return roll.nets
        gains = Counter[int]()
        for slot, chips in roll.nets.items():
            gains[self._successors.get(slot, slot)] += chips
        return gains

    def undo(self, nets: Mapping[int, int], roll: RollView) -> dict[int, int]:
        """Return the net winnings before `roll`, given those after it."""
        gains = self.gains(roll)
        return {slot: net - gains.get(slot, 0) for slot, net in nets.items()}

    @cached_property
    def nets(self) -> Mapping[int, int]:
        """The net winnings by slot, of the players who have a rank now."""
        nets = {slot: each.net for slot, each in enumerate(self.view.players) if each.is_ranked}
        for roll in self._later:
            nets = self.undo(nets, roll)
        return nets

    @cached_property
    def first_two(self) -> Sequence[int]:
        """The slots of the sole leader and of the next player, if the leader has won chips."""
        slots = nlargest(2, self.nets, key=self.nets.__getitem__)
        return slots if slots[1:] and self.nets[slots[0]] > max(0, self.nets[slots[1]]) else ()

    @cached_property
    def winners(self) -> Sequence[int]:
        """The slots that have won in the roll, the largest win first."""
        gains = self.gains(self.rolls[-1])
        return sorted((slot for slot in gains if gains[slot] > 0), key=lambda slot: -gains[slot])

    @cached_property
    def loser_count(self) -> int:
        """The number of players who have lost in the roll."""
        return sum(chips < 0 for chips in self.gains(self.rolls[-1]).values())

    @property
    def total(self) -> int:
        """The total of the roll."""
        return sum(self.rolls[-1].dice)

    @property
    def is_undecided(self) -> bool:
        """True if the roll has left a point as it was."""
        return self.point not in {0, self.total}

    @property
    def shooter_hopes_for_point(self) -> bool:
        """True if the roll has left a point as it was, and its shooter has no bet on the 7."""
        slot, side_of = self.rolls[-1].shooter, presentation_of(self.view.game).side_of
        if slot < 0 or not self.is_undecided:
            return False
        bets = bets_in_play(self.view.players, self._successors.get(slot, slot))
        return all(side_of(bet.name) >= 0 for bet in bets)

    def about(self, kind: CallKind, slot: int, n: int = 0) -> StickmanCall | None:
        """Return a call that names a player, or None for the slot -1 or a removed player."""
        player = self.view.players[self._successors.get(slot, slot)] if slot >= 0 else None
        return StickmanCall(kind, player.name, n) if player and not player.removed else None


def _comeback(moment: _Moment) -> StickmanCall | None:
    if not moment.first_two or (leader := moment.first_two[0]) not in moment.winners:
        return None
    nets, deficits = moment.nets, []
    for roll in reversed(moment.rolls):
        nets = moment.undo(nets, roll)
        best = max(nets.values())
        if best <= max(0, nets[leader]):  # A player with 0 may have had no rank then.
            break
        deficits.append(best - nets[leader])
    is_comeback = len(deficits) >= COMEBACK_ROLLS_MIN
    return moment.about("comeback", leader, max(deficits)) if is_comeback else None


def _streak(moment: _Moment) -> StickmanCall | None:
    wins, unbeaten = Counter[int](), moment.winners
    for gains in map(moment.gains, reversed(moment.rolls)):
        unbeaten = [slot for slot in unbeaten if gains.get(slot, 0) >= 0]
        wins.update(slot for slot in unbeaten if gains.get(slot))
    for slot, count in wins.most_common(1):
        if count >= STREAK_WINS_MIN:
            return moment.about("streak", slot, count)
    return None


def _lone_winner(moment: _Moment) -> StickmanCall | None:
    is_alone = len(moment.winners) == 1 and moment.loser_count >= OTHERS_MIN
    return moment.about("loneWinner", moment.winners[0]) if is_alone else None


def _all_win(moment: _Moment) -> StickmanCall | None:
    count = len(moment.winners)
    return StickmanCall("allWin", n=count) if count > 1 and not moment.loser_count else None


def _all_lose(moment: _Moment) -> StickmanCall | None:
    count = moment.loser_count
    return StickmanCall("allLose", n=count) if count > 1 and not moment.winners else None


def _near_target(moment: _Moment) -> StickmanCall | None:
    is_near = moment.shooter_hopes_for_point and abs(moment.total - moment.point) == 1
    return moment.about("nearTarget", moment.rolls[-1].shooter) if is_near else None


def _near_seven(moment: _Moment) -> StickmanCall | None:
    is_near = moment.shooter_hopes_for_point and abs(moment.total - SEVEN) == 1
    return moment.about("nearSeven", moment.rolls[-1].shooter) if is_near else None


def _side_win(moment: _Moment) -> StickmanCall | None:
    is_won = moment.is_undecided and moment.winners
    return moment.about("sideWin", moment.winners[0]) if is_won else None


def _pair(moment: _Moment) -> StickmanCall | None:
    roll = moment.rolls[-1]
    return moment.about("pair", roll.shooter, roll.dice[0]) if len({*roll.dice}) == 1 else None


def _sides(moment: _Moment) -> StickmanCall | None:
    """Return a call about the bets on the point and on 7, unless a player has bet on both."""
    players = moment.view.players
    if len(players) > RAIL_PLAYERS:  # The pages of a crowd get the bets at different times.
        return None
    replaced, side_of = replaced_slots(players), presentation_of(moment.view.game).side_of
    in_play = {n: bets_in_play(players, n) for n in range(len(players)) if n not in replaced}
    on_target, on_seven = (
        [n for n, bets in in_play.items() if any(side_of(bet.name) == side for bet in bets)]
        for side in (1, -1)
    )
    if not (on_target and on_seven) or {*on_target} & {*on_seven}:
        return None
    if len(on_target) == 1 and len(on_seven) >= OTHERS_MIN:
        return moment.about("aloneOnTarget", on_target[0])
    if len(on_seven) == 1 and len(on_target) >= OTHERS_MIN:
        return moment.about("aloneOnSeven", on_seven[0])
    return StickmanCall("split")


def _chaser(moment: _Moment) -> StickmanCall | None:
    if not moment.first_two:
        return None
    leader, second = moment.first_two
    return moment.about("chaser", second, moment.nets[leader] - moment.nets[second])


def _leader(moment: _Moment) -> StickmanCall | None:
    return moment.about("leader", moment.first_two[0]) if moment.first_two else None


def _situation(moment: _Moment) -> StickmanCall | None:
    """Return a call on the open point. It stays true for many rolls, so the subjects take turns."""
    shooter = moment.view.shooter
    match moment.view.rolls % 3:
        case 0:
            return _sides(moment) or moment.about("question", shooter)
        case 1:
            return _chaser(moment) or moment.about("nextShooter", shooter)
        case _:
            return _leader(moment) or StickmanCall("open")


_EVENTS: Sequence[Callable[[_Moment], StickmanCall | None]] = (
    _comeback, _streak, _lone_winner, _near_target, _all_win, _all_lose, _side_win, _near_seven,
    _pair,
)  # fmt: skip
"""What a roll can bring about, the most remarkable first."""


def call_of(view: TableView) -> StickmanCall | None:
    """Return the call for the last roll of a match. Two rolls in a row never get the same call.

    The result is None for the roll that ends the match, and for an unremarkable roll that leaves no
    point. It is also None if the node has skipped one of the last `ROLLS_SHOWN` rolls, as in a
    state sync, because its call might then differ from that of the other nodes.
    """
    if not view.match or view.match.is_over or view.ended or not view.rolls:
        return None
    known = [roll.number for roll in view.recent_rolls[-ROLLS_SHOWN:]]
    if known != [*range(1, view.rolls + 1)[-ROLLS_SHOWN:]]:
        return None
    now, before = _Moment(view, rolls_ago=0), _Moment(view, rolls_ago=1)
    for event in _EVENTS:
        if (call := event(now)) and not (before.rolls and event(before)):
            return call
    return _situation(now) if now.point else None
