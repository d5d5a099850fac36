"""Recompute a game's result and a group's standings from the independent ledgers (PROTOCOL 16).

The checks raise `InvariantViolationError`. They share only the types of the reports with the node.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.consent import person_of
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.nicknames import first_name, renames_in
from node.game.receipts import RollResult
from node.results.game_report import GameCharts
from node.results.standings import Standings

HOT_ROLLS = 6
"""The length from which a hand that has made a point earns an award."""


class CountedTable(msgspec.Struct, frozen=True, kw_only=True):
    """A game up to the block of the table that a node counts for it.

    Attributes:
        nets: The winnings of each member by name, in slot order. The ledger allows them.
        rolls: The rolls, which the ledger has checked.
        gives_win: False for a match that was not played to its end, or that is disputed.
        is_current: The node is at this table, and so knows more than the table's summary.
        is_behind: It may lack the counted block, and then knows only some of that.
        is_pending: Some chips depend on a roll that is not settled.
    """

    ledger: AccountingChecker
    nets: Mapping[str, int]
    rolls: Sequence[RollResult]
    time_ms: int
    has_ended: bool
    gives_win: bool
    is_current: bool
    is_behind: bool
    is_pending: bool

    @property
    def names(self) -> list[str]:
        """The name of each member, by slot."""
        return list(self.nets)

    @property
    def bettors(self) -> set[str]:
        """The members whose bets a roll has affected, or who have won or lost chips."""
        names = self.names
        affected = {names[bet.player] for roll in self.rolls for bet in roll.bets}
        return affected | {name for name in names if self.nets[name]}


def expect(what: str, shown: object, right: object) -> None:
    """Check that a node shows the right value."""
    if shown != right:
        raise InvariantViolationError(f"{what}: {shown}, but the ledger has {right}")


def _under_row_names(table: CountedTable, shown: Standings) -> CountedTable:
    """Return `table` with each member under the name of their row, if that name is their own."""
    rows = {device: row.name for row in shown.players for device in row.devices}
    nets = {}
    for identity, (name, net) in zip(table.ledger.identities, table.nets.items(), strict=False):
        row = rows.get(identity.hex(), name)
        nets[row if first_name(row) == person_of(name) else name] = net
    return replace(table, nets=nets)


class CountedGame:
    """The table that counts for a game, and the standings that a node shows for it."""

    def __init__(self, tables: Sequence[CountedTable], shown: Standings) -> None:
        """Check that the node counts just one of the game's `tables`, since each has all of it."""
        expect("the number of a game's tables that count", len(tables), 1)
        self.nicknames, table = tables[0].names, _under_row_names(tables[0], shown)
        self.table, self.shown, self._nets = table, shown, Counter(table.nets)
        uneven = {name for name, net in table.nets.items() if net}
        # As far as the summary shows (PROTOCOL 16.2).
        self._bettors = table.bettors if table.has_ended and uneven else uneven

    def _contenders(self, bettors: Iterable[str]) -> dict[str, int]:
        slot_of, is_removed = self.table.names.index, self.table.ledger.lifecycle.is_removed
        return {name: self._nets[name] for name in sorted(bettors) if not is_removed(slot_of(name))}

    def check_standings(self) -> None:
        """Check who is listed, with which chips, and in which place."""
        table, shown, bettors = self.table, self.shown, self._bettors
        listed = {row.name for row in shown.players}
        if table.has_ended and bettors:
            listed = bettors
        else:  # Any member may be listed, because the spectators are not known yet.
            placed = {row.name for row in shown.players if row.place}
            if table.is_current:
                bettors = bettors | (table.bettors & placed if table.is_behind else table.bettors)
            listed = bettors | (listed & self._nets.keys())
        expect("the game's players", sorted(row.name for row in shown.players), sorted(listed))
        for row in shown.players:
            name, net = row.name, self._nets[row.name]
            expect(f"the winnings of {name}", row.net, net)
            expect(f"the stack of {name}", row.stack, row.bought_in + net)
            slot = table.names.index(name)
            expect(f"the buy-ins of {name}", row.bought_in, table.ledger.bought_in[slot])
            expect(f"the rebuys of {name}", row.rebuys, table.ledger.rebuys[slot])
        if not table.is_pending:
            expect("the chips on hold", shown.on_hold, 0)
        expect("the bank's winnings", shown.bank, -self._nets.total() - shown.on_hold)
        scores = {name: (net,) for name, net in self._contenders(bettors).items()}
        _check_places("the game", shown, scores)

    def winners(self) -> list[str]:
        """Return the winners, assuming that the game is over; [] if chips on hold decide it."""
        if not self.table.gives_win:
            return []
        nets, on_hold = self._contenders(self._bettors), self.shown.on_hold
        leaders = [name for name, net in nets.items() if net + on_hold >= max(nets.values())]
        return [] if len(self._bettors) < 2 or (on_hold and len(leaders) > 1) else leaders

    def check_charts(self, charts: GameCharts) -> None:
        """Check the charts and awards. A node that has missed rolls must give no award."""
        names = [row.name for row in self.shown.players]
        awards = {award.kind: (names[award.row], award.amount) for award in charts.awards}
        if charts.gaps:
            expect("the awards despite missed rolls", awards, {})
            return
        totals = Counter(sum(roll.dice) for roll in self.table.rolls)
        expect("the number of rolls", charts.rolls, totals.total())
        expect("the dice", Counter({each.total: each.count for each in charts.dice}), totals)
        course, best_rolls = self._follow_rolls()
        lines = tuple(tuple(course[at][name] for at in charts.positions) for name in names)
        expect("the bankrolls", charts.bankrolls, lines)
        shooter, rolls, points = max(self._hands(), key=lambda hand: hand[1], default=("", 0, 0))
        lows = {name: -min(nets[name] for nets in course) for name in names if self._nets[name] > 0}
        earned = {
            "biggest_win": _sole_record(best_rolls),
            "comeback": _sole_record(lows),
            "hot_hand": (shooter, rolls) if points and rolls >= HOT_ROLLS else None,
        }
        if len(charts.positions) < len(course):  # The node has only samples of a long game.
            earned["comeback"] = awards.get("comeback")
        if shooter in names:
            hand = charts.longest_hand
            shown = hand and (names[hand.shooter], hand.rolls, hand.points)
            expect("the longest hand", shown, (shooter, rolls, points))
        elif shooter:  # A spectator's hand is left out, and another may take its place.
            earned["hot_hand"] = awards.get("hot_hand")
        placed = [row.name for row in self.shown.players if row.place]
        due = {}
        for kind, award in earned.items():
            if award and award[0] in placed:
                due[kind] = award
                placed.remove(award[0])  # Nobody gets a second award.
        expect("the awards", awards, due)

    def _follow_rolls(self) -> tuple[list[Counter[str]], Counter[str]]:
        """Return the winnings after each number of rolls, and each player's best roll."""
        course, best_rolls, names = [Counter[str]()], Counter[str](), self.table.names
        for roll in self.table.rolls:
            gains = Counter[str]()
            for bet in roll.bets:
                gains[names[bet.player]] += bet.profit - bet.lost - bet.vig - bet.rake
            best_rolls |= gains
            course.append(course[-1].copy())
            course[-1].update(gains)
        course[-1] = self._nets  # The open bets are cashed out.
        return course, best_rolls

    def _hands(self) -> Iterable[tuple[str, int, int]]:
        """Yield the shooter, the rolls and the points made of the hand so far, after each roll."""
        hands: dict[int, tuple[str, int, int]] = {}
        for roll in self.table.rolls:
            previous, rolls, points = hands.pop(roll.serial, ("", 0, 0))
            if not (roll.shooter and roll.board_before):
                continue
            if (shooter := self.table.names[roll.shooter[0]]) != previous:
                rolls = points = 0
            hand = shooter, rolls + 1, points + (sum(roll.dice) == roll.board_before[0])
            if not roll.hand_ended:
                hands[roll.serial] = hand
            yield hand


def _sole_record(amounts: Mapping[str, int]) -> tuple[str, int] | None:
    best = [(name, n) for name, n in amounts.items() if 0 < n == max(amounts.values())]
    return best[0] if len(best) == 1 else None


def _check_places(what: str, shown: Standings, scores: Mapping[str, tuple[int, ...]]) -> None:
    """Check the places and their order. Those without a score have no place, and come last."""
    places = {name: 1 + sum(other > scores[name] for other in scores.values()) for name in scores}
    right = sorted((place, name) for name, place in places.items())
    right += [(0, row.name) for row in shown.players if row.name not in scores]
    expect(f"the places in {what}", [(row.place, row.name) for row in shown.players], right)
    expect(f"the number of places in {what}", shown.ranked, len(scores))


def _check_names(names: Sequence[str], games: Sequence[CountedGame]) -> None:
    """Check that each person has one row, under their newest name."""
    people = [first_name(name) for name in names if first_name(name) == person_of(name)]
    expect("the people with a row", sorted(people), sorted({*people}))
    by_time = sorted(games, key=lambda game: game.table.time_ms)
    nicknames = [name for game in by_time if game.table.time_ms for name in game.nicknames]
    for name in (name for name in names if first_name(name) in people):
        used = [each for each in nicknames if first_name(each) == first_name(name)]
        if used and used[-1] == max(used, key=renames_in):  # Or else an old game was resumed.
            expect("the name", name, used[-1])


def check_group(shown: Standings, games: Sequence[CountedGame]) -> None:
    """Check a group's standings, given its games, whose own standings have been checked."""
    latest = max(games, key=lambda game: game.table.time_ms)
    over = (game for game in games if game.table.has_ended or game is not latest)
    wins = Counter(name for game in over for name in game.winners())
    rows = [row for game in games for row in game.shown.players]
    names = sorted({row.name for row in rows})
    expect("the group's players", sorted(row.name for row in shown.players), names)
    _check_names(names, games)
    for total in shown.players:
        own = [row for row in rows if row.name == total.name]
        expect(f"the wins of {total.name}", total.wins, wins[total.name])
        expect(f"the games of {total.name}", total.games, len(own))
        for field in ("net", "stack", "bought_in", "rebuys"):
            right = sum(getattr(row, field) for row in own)
            expect(f"the total {field} of {total.name}", getattr(total, field), right)
    expect("the bank's total", shown.bank, sum(game.shown.bank for game in games))
    expect("the total on hold", shown.on_hold, sum(game.shown.on_hold for game in games))
    _check_places("the group", shown, {row.name: (row.wins, row.net) for row in shown.players})
