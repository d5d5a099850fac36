"""The report that ends a game: its standings, and the charts from this node's history of it."""

from collections import Counter
from dataclasses import dataclass
from itertools import product

from node.game.dice import SIDES
from node.group.report import StandingsReport
from node.views.history import CHARTED_PLAYERS_MAX, GameHistory, Hand


@dataclass(frozen=True, slots=True, kw_only=True)
class DiceTotal:
    """How often a total was rolled, and how often fair dice roll it on average."""

    total: int
    count: int
    expected: float


@dataclass(frozen=True, slots=True, kw_only=True)
class GameCharts:
    """The rolls of a game that this node saw. A position is a number of those rolls.

    Attributes:
        rolls: The number of rolls.
        duration_ms: The time from the first roll to the block of the result.
        positions: The position of each bankroll sample, from 0 to `rolls`. There are at most 257.
        bankrolls: For each of the first 64 slots, the net result in chips at each position. The
            last value is the net result of the standings.
        rebuys: The slot and position of rebuys.
        gaps: The positions at which this node missed blocks. Rolls may be missing there.
        dice: Each possible total, in ascending order. It is empty if there was no roll.
        longest_hand: The hand with the most rolls, or None if the game has no hands.
    """

    rolls: int
    duration_ms: int
    positions: tuple[int, ...]
    bankrolls: tuple[tuple[int, ...], ...]
    rebuys: tuple[tuple[int, int], ...]
    gaps: tuple[int, ...]
    dice: tuple[DiceTotal, ...]
    longest_hand: Hand | None


@dataclass(frozen=True, slots=True, kw_only=True)
class GameReport:
    """The result of one game.

    Attributes:
        standings: The standings of the game and of its group.
        owner: The identity key of the node's player in hexadecimal, or "" if it is not known.
        charts: None if this node did not attend the game, or has deleted its table.
    """

    standings: StandingsReport
    owner: str
    charts: GameCharts | None


def build_game_report(standings: StandingsReport, history: GameHistory | None) -> GameReport:
    """Combine the standings with the history of the game that they show. It changes `history`."""
    if history is None:
        return GameReport(standings=standings, owner="", charts=None)
    history.skip_to(standings.result.height)
    positions = (*range(0, history.rolls, history.stride), history.rolls)
    samples = [(), *history.samples][: len(positions) - 1]
    nets = {player.identity: player.net for player in standings.game.players}
    # A player's line is at 0 until they come. After a gap, the value at position 0 is unknown.
    if history.gaps[:1] == [0] and history.samples:
        samples[0] = history.samples[0]
    bankrolls = tuple(
        (*(sample[slot] if slot < len(sample) else 0 for sample in samples), nets[identity])
        for slot, identity in enumerate(standings.slots[:CHARTED_PLAYERS_MAX])
    )
    charts = GameCharts(
        rolls=history.rolls,
        duration_ms=max(standings.result.time_ms - history.started_ms, 0) if history.rolls else 0,
        positions=positions,
        bankrolls=bankrolls,
        rebuys=tuple(history.rebuys),
        gaps=tuple(history.gaps),
        dice=_dice_totals(history) if history.rolls else (),
        longest_hand=history.longest,
    )
    return GameReport(standings=standings, owner=history.owner, charts=charts)


def _dice_totals(history: GameHistory) -> tuple[DiceTotal, ...]:
    ways = Counter(map(sum, product(range(1, SIDES + 1), repeat=history.dice)))
    return tuple(
        DiceTotal(
            total=total,
            count=history.totals.get(total, 0),
            expected=history.rolls * ways[total] / ways.total(),
        )
        for total in sorted(ways)
    )
