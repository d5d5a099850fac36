"""The report shown at the end of a game: the players' standings, and charts of the play."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import product
from math import ceil
from typing import Literal

import msgspec
from msgspec.structs import replace

from node.game.dice import SIDES
from node.results.report import GameTable, StandingsReport
from node.results.standings import Omitted, Standings
from node.views.history import SAMPLES_MAX, GameHistory, Hand

ROWS_MAX = 32
"""The most people whom a page lists in full. Of more, it gets one of the `Excerpts`."""
LEADERS = 10
"""The number of leading rows in an excerpt. They fit on a screen that nobody can scroll."""
HOT_ROLLS = 6
"""The length from which a hand is hot. The table's felt begins to glow at the same length."""


class Award(msgspec.Struct, frozen=True):
    """A feat of the player in one `row` of the game's standings.

    For "biggest_win", `amount` is the most chips that anybody gained on one roll. For "comeback",
    it is the deepest loss after which anybody finished with a profit. A tie earns neither. For
    "hot_hand", it is the rolls of the longest hand, if that was hot and made a point.
    """

    kind: Literal["biggest_win", "comeback", "hot_hand"]
    row: int
    amount: int


class DiceTotal(msgspec.Struct, frozen=True, kw_only=True):
    """How often a total was rolled, and how often fair dice roll it on average.

    At a game from a package, `total` is the index of an outcome, and `name` is its name.
    """

    total: int
    count: int
    expected: float
    name: str = ""


class GameCharts(msgspec.Struct, frozen=True, kw_only=True):
    """Chart data for a game report, covering the rolls that this node saw.

    A position is a value of the x-axis: the number of those rolls so far. A row is the index of a
    player in the game's standings.

    Attributes:
        rolls: The number of rolls.
        duration_ms: The time from the first roll to the block at which the result was taken.
        positions: The position of each bankroll sample, from 0 to `rolls`. There are at most 257.
        bankrolls: For each row of the game's standings, the net result in chips
            at each position. The last value is the net result of the standings.
        rebuys: The row and position of rebuys.
        gaps: The positions at which rolls may be missing, as this node missed blocks or a table.
        dice: Each possible total, in ascending order. It is empty if there was no roll.
        longest_hand: The hand with the most rolls, or None if the game has no hands. Its `shooter`
            is a row.
        awards: The first one that each player with a place has earned. With `gaps` there are none,
            as a missed roll may beat them.
    """

    rolls: int
    duration_ms: int
    positions: tuple[int, ...]
    bankrolls: tuple[tuple[int, ...], ...]
    rebuys: tuple[tuple[int, int], ...]
    gaps: tuple[int, ...]
    dice: tuple[DiceTotal, ...]
    longest_hand: Hand | None
    awards: tuple[Award, ...]


class GameReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one game.

    Attributes:
        standings: The standings of the game and of its group.
        owner: The identity key of the node's player in hexadecimal, or "" if it is not known.
        charts: None if this node did not attend the game, or has deleted its tables.
    """

    standings: StandingsReport
    owner: str
    charts: GameCharts | None


def build_game_report(
    standings: StandingsReport, read_history: Callable[[bytes], GameHistory | None]
) -> GameReport:
    """Combine the standings of a game with the histories of its tables.

    `read_history` takes a chain id, and returns that table's history or None. This function may
    modify the histories that it gets.
    """
    histories = [read_history(bytes.fromhex(table.result.chain)) for table in standings.tables]
    seen = [history for history in histories if history is not None]
    if not seen:
        return GameReport(standings=standings, owner="", charts=None)
    course = _Course(len(standings.game.players))
    for table, history in zip(standings.tables, histories, strict=True):
        course.add(table, history or GameHistory())
    positions = course.sample_positions()
    started_ms = min((history.started_ms for history in seen if history.rolls), default=0)
    ended_ms = max(table.result.time_ms for table in standings.tables)
    awards: dict[int, Award] = {}
    for award in course.awards():
        if standings.game.players[award.row].place:
            awards.setdefault(award.row, award)
    charts = GameCharts(
        rolls=course.rolls,
        duration_ms=max(ended_ms - started_ms, 0) if course.rolls else 0,
        positions=tuple(positions),
        bankrolls=tuple(zip(*(course.nets[position] for position in positions), strict=True)),
        rebuys=tuple(course.rebuys),
        gaps=tuple(dict.fromkeys(course.gaps)),
        dice=_dice_totals(seen) if course.rolls else (),
        longest_hand=course.longest_hand,
        awards=() if course.gaps else tuple(awards.values()),
    )
    return GameReport(standings=standings, owner=seen[-1].owner, charts=charts)


class Excerpts:
    """Reduces the report of a crowd to what one page shows, in a time that does not grow with it.

    Attributes:
        whole: The report.
    """

    def __init__(self, whole: GameReport) -> None:
        """Index the rows of a report."""
        self.whole = whole
        self._game, self._history = _Rows(whole.standings.game), _Rows(whole.standings.history)
        self._rebuys = defaultdict[int, list[int]](list)
        for row, position in whole.charts.rebuys if whole.charts else ():
            self._rebuys[row].append(position)

    def for_device(self, device: str) -> GameReport:
        """Return the excerpt for the page of `device`, a key in hexadecimal.

        The rows of its charts refer to the rows that are left, and its tables list no members.
        """
        standings, charts = self.whole.standings, self.whole.charts
        hand = None if charts is None else charts.longest_hand
        honored = [award.row for award in charts.awards] if charts else []
        game, rows = self._game.excerpt(device, hand.shooter if hand else 0, *honored)
        standings = replace(standings, game=game, history=self._history.excerpt(device)[0])
        if game.omitted:
            tables = tuple(replace(table, rows=(), nets=()) for table in standings.tables)
            standings = replace(standings, tables=tables)
        if charts is not None and game.omitted:
            charts = replace(
                charts,
                bankrolls=tuple(charts.bankrolls[row] for row in rows),
                rebuys=tuple((n, at) for n, row in enumerate(rows) for at in self._rebuys[row]),
                longest_hand=hand and replace(hand, shooter=rows.index(hand.shooter)),
                awards=tuple(replace(award, row=rows.index(award.row)) for award in charts.awards),
            )
        return replace(self.whole, standings=standings, charts=charts)


class _Rows:
    """The rows of standings, with what each excerpt of them needs."""

    def __init__(self, totals: Standings) -> None:
        self._totals, players = totals, totals.players
        self._row_of = {device: n for n, row in enumerate(players) for device in row.devices}
        self._runner_up = next((n for n, row in enumerate(players) if row.place > 1), 0)
        self._bought_in = sum(row.bought_in for row in players)
        self._net = sum(row.net for row in players)

    def excerpt(self, device: str, *named: int) -> tuple[Standings, Sequence[int]]:
        """Keep the leaders, the row of `device` and the `named` rows. Also return their indexes.

        The device's neighbors and the runner-up are kept too, because they show who is tied.
        """
        totals, players = self._totals, self._totals.players
        if len(players) <= ROWS_MAX:
            return totals, range(len(players))
        own = self._row_of.get(device, 0)
        wanted = {*range(LEADERS), own - 1, own, own + 1, self._runner_up, *named}
        rows = sorted(wanted - {-1, len(players)})
        kept = tuple(players[n] for n in rows)
        bought_in = self._bought_in - sum(row.bought_in for row in kept)
        net = self._net - sum(row.net for row in kept)
        count = len(players) - len(kept)
        omitted = Omitted(count=count, bought_in=bought_in, stack=bought_in + net, net=net)
        return replace(totals, players=kept, omitted=omitted), rows


class _Course:
    """The players' winnings over one game. A player is identified by their row in its standings.

    Before rules version 17, each table of a game had its own history and slots. Those histories are
    joined in the order of play.
    """

    def __init__(self, rows: int) -> None:
        self.rolls = 0
        self.nets = {0: (0,) * rows}  # By position, in ascending order.
        self.rebuys: list[tuple[int, int]] = []
        self.gaps: list[int] = []
        self.hands: list[Hand] = []
        self.best_rolls = [0] * rows

    @property
    def longest_hand(self) -> Hand | None:
        return max(self.hands, key=lambda hand: hand.rolls, default=None)

    def sample_positions(self) -> list[int]:
        """Return at most `SAMPLES_MAX` evenly spaced positions in `nets`, and the last roll."""
        stride = ceil(len(self.nets) / (SAMPLES_MAX + 1))
        earlier = list(self.nets)[:-1]
        spaced = earlier[::stride]
        return [*spaced[:SAMPLES_MAX], self.rolls]

    def awards(self) -> Iterator[Award]:
        if record := _sole_record(self.best_rolls):
            yield Award("biggest_win", *record)
        bankrolls = zip(*self.nets.values(), strict=True)
        if record := _sole_record([-min(nets) if nets[-1] > 0 else 0 for nets in bankrolls]):
            yield Award("comeback", *record)
        if (hand := self.longest_hand) and hand.points and hand.rolls >= HOT_ROLLS:
            yield Award("hot_hand", hand.shooter, hand.rolls)

    def add(self, table: GameTable, history: GameHistory) -> None:
        history.skip_to(table.result.height)
        start, opening = self.rolls, self.nets[self.rolls]
        samples = dict(
            zip(range(history.stride, history.rolls, history.stride), history.samples, strict=False)
        )
        if not start and history.gaps[:1] == [0] and history.samples:
            samples[0] = history.samples[0]  # After a gap, the values at position 0 are unknown.
        samples[history.rolls] = table.nets
        rows = {slot: row for slot, row in enumerate(table.rows) if row is not None}
        for position, sample in samples.items():
            nets = list(opening)  # A player's line stays level until they come.
            for slot, net in enumerate(sample):
                if slot in rows:  # A live history can be ahead of the result.
                    nets[rows[slot]] += net
            self.nets[start + position] = tuple(nets)
        for slot, row in rows.items():
            self.best_rolls[row] = max(self.best_rolls[row], history.best_rolls.get(slot, 0))
        self.rolls += history.rolls
        self.rebuys += [(rows[slot], start + at) for slot, at in history.rebuys if slot in rows]
        self.gaps += [start + position for position in history.gaps]
        if (hand := history.longest) is not None and hand.shooter in rows:
            shifted = replace(hand, start=start + hand.start, end=start + hand.end)
            self.hands.append(replace(shifted, shooter=rows[hand.shooter]))


def _sole_record(amounts: Sequence[int]) -> tuple[int, int] | None:
    """Return the index and value of the greatest amount, if it is positive and not tied."""
    best = max(amounts, default=0)
    return (amounts.index(best), best) if best > 0 and amounts.count(best) == 1 else None


def _dice_totals(histories: Sequence[GameHistory]) -> tuple[DiceTotal, ...]:
    dice = max(history.dice for history in histories)
    outcomes = max((history.outcomes for history in histories), key=len)
    names, ways = dict(enumerate(outcomes)), Counter(dict(enumerate(outcomes.values())))
    ways = ways or Counter(map(sum, product(range(1, SIDES + 1), repeat=dice)))
    counts = sum((Counter(history.totals) for history in histories), Counter[int]())
    expected = {total: counts.total() * ways[total] / ways.total() for total in sorted(ways)}
    return tuple(
        DiceTotal(
            total=total, count=counts[total], expected=expected[total], name=names.get(total, "")
        )
        for total in expected
    )
