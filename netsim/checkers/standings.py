"""Recompute a game's result and a group's standings from the independent ledgers (PROTOCOL 16).

The checks raise `InvariantViolationError`. They share only the types of the reports with the node.
"""

import re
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
KEY_CHARS = 8
"""How much of a new device's key the name of its row has."""


class CountedTable(msgspec.Struct, frozen=True, kw_only=True):
    """A game up to the block of the table that a node counts for it.

    Attributes:
        names: The name of each member, by slot. A restored seat has one slot for each of its keys.
        slot_nets: The winnings of each member, by slot. The ledger allows them.
        rolls: The rolls, which the ledger has checked.
        gives_win: False for a match that was not played to its end, or that is disputed.
        is_current: The node is at this table, and so knows more than the table's summary.
        is_behind: It may lack the counted block, and then knows only some of that.
        is_pending: Some chips depend on a roll that is not settled.
    """

    ledger: AccountingChecker
    names: Sequence[str]
    slot_nets: Sequence[int]
    rolls: Sequence[RollResult]
    time_ms: int
    has_ended: bool
    gives_win: bool
    is_current: bool
    is_behind: bool
    is_pending: bool

    @property
    def nets(self) -> dict[str, int]:
        """The winnings of each person, by name."""
        return {name: sum(self.slot_nets[n] for n in self.slots_of(name)) for name in self.names}

    def slots_of(self, name: str) -> list[int]:
        """Return the slots that a person has had, oldest first."""
        return [slot for slot, each in enumerate(self.names) if each == name]

    @property
    def bettors(self) -> set[str]:
        """The members whose bets a roll has affected, or who have won or lost chips."""
        names, nets = self.names, self.nets
        affected = {names[bet.player] for roll in self.rolls for bet in roll.bets}
        return affected | {name for name in names if nets[name]}


def expect(what: str, shown: object, right: object) -> None:
    """Check that a node shows the right value."""
    if shown != right:
        raise InvariantViolationError(f"{what}: {shown}, but the ledger has {right}")


def _under_row_names(table: CountedTable, shown: Standings) -> CountedTable:
    """Return `table` with each member under the name of their row, if that name is their own."""
    rows = {device: row.name for row in shown.players for device in row.devices}
    names = []
    for identity, name in zip(table.ledger.identities, table.names, strict=False):
        row = rows.get(identity.hex(), name)
        names.append(row if first_name(row) == person_of(name) else name)
    return replace(table, names=names)


def _with_device_rows(table: CountedTable, shown: Standings) -> CountedTable:
    """Return `table` with the rows that `shown` gives to new keys of a taken name (PROTOCOL 16.3).

    All keys of a restored seat share one row.
    """
    rows, names = {row.name for row in shown.players}, {}
    for identity, name in zip(table.ledger.identities, table.names, strict=False):
        if (row := f"{name} ({identity.hex()[:KEY_CHARS]})") in rows:
            names[name] = row
    return replace(table, names=[names.get(name, name) for name in table.names])


def without_device(row: str) -> str:
    """Return the name of a row without the key that marks a new device."""
    return re.sub(rf" \([0-9a-f]{{{KEY_CHARS}}}\)$", "", row)


class CountedGame:
    """The table that counts for a game, and the standings that a node shows for it."""

    def __init__(self, tables: Sequence[CountedTable], shown: Standings) -> None:
        """Check that the node counts just one of the game's `tables`, since each has all of it."""
        expect("the number of a game's tables that count", len(tables), 1)
        self.nicknames = tables[0].names
        table = _with_device_rows(_under_row_names(tables[0], shown), shown)
        self.table, self.shown, self._nets = table, shown, Counter(table.nets)
        # As far as the summary shows (PROTOCOL 16.2). It lists each key of a restored seat.
        uneven = {name for name, net in zip(table.names, table.slot_nets, strict=True) if net}
        self._bettors = table.bettors if table.has_ended and uneven else uneven

    def _contenders(self, bettors: Iterable[str]) -> dict[str, int]:
        slots_of, is_removed = self.table.slots_of, self.table.ledger.lifecycle.is_removed
        return {n: self._nets[n] for n in sorted(bettors) if not is_removed(slots_of(n)[-1])}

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
            ledger, slots = table.ledger, table.slots_of(name)
            paid = sum(ledger.bought_in[n] - ledger.handed_over.get(n, 0) for n in slots)
            expect(f"the buy-ins of {name}", row.bought_in, paid)
            expect(f"the rebuys of {name}", row.rebuys, ledger.rebuys[slots[-1]])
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
        is_named = any(each.name for each in charts.dice)  # As in a game from a package.
        totals = Counter(roll.outcome if is_named else sum(roll.dice) for roll in self.table.rolls)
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


def _check_devices(games: Sequence[CountedGame]) -> None:
    """Check that a key has a row of its own only if another key has played under its name."""
    keys: dict[str, set[bytes]] = {}
    for table in (game.table for game in games):
        for identity, row in zip(table.ledger.identities, table.names, strict=False):
            keys.setdefault(without_device(row), set()).add(identity)
    for row in (row for game in games for row in game.table.names):
        if len(keys[without_device(row)]) == 1:
            expect("the row of a person's only device", row, without_device(row))


def check_group(shown: Standings, games: Sequence[CountedGame]) -> None:
    """Check a group's standings, given its games, whose own standings have been checked."""
    latest = max(games, key=lambda game: game.table.time_ms)
    over = (game for game in games if game.table.has_ended or game is not latest)
    wins = Counter(name for game in over for name in game.winners())
    rows = [row for game in games for row in game.shown.players]
    names = sorted({row.name for row in rows})
    expect("the group's players", sorted(row.name for row in shown.players), names)
    _check_names(names, games)
    _check_devices(games)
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
