"""Checks the part of a crowd's report that one page gets."""

from collections import Counter

from msgspec.structs import replace

from netsim.checkers.screens.compare import require
from netsim.checkers.standings import expect
from node.results.game_report import GameCharts, GameReport


def check_excerpt(shown: GameReport, whole: GameReport, key: str, leaders: int) -> None:
    """Check the excerpt for the identity `key` against the `whole` report, which is right.

    Raises:
        InvariantViolationError: It differs, or lacks the viewer or one of the first `leaders`.
    """
    part, game = shown.standings.game, whole.standings.game
    assert part.omitted is not None, "it is an excerpt"
    rows = tuple(
        row
        for n, row in enumerate(game.players)
        if n < leaders or key in row.devices or row in part.players
    )
    expect("the excerpt", part, replace(game, players=rows, omitted=part.omitted))
    others = [row for row in game.players if row not in rows]
    expect("the number of other players", part.omitted.count, len(others))
    for name in "bought_in", "stack", "net":
        total = sum(getattr(row, name) for row in others)
        expect(f"`{name}` of the other players", getattr(part.omitted, name), total)
    require(bool(shown.charts) == bool(whole.charts), "an excerpt without its charts")
    if shown.charts and whole.charts:
        _check_charts(shown.charts, whole.charts, [*map(game.players.index, rows)])


def _check_charts(shown: GameCharts, whole: GameCharts, rows: list[int]) -> None:
    """Check charts whose row n is `rows[n]` of the whole report."""
    original, hand = dict(enumerate(rows)).get, shown.longest_hand
    expect("the bankrolls", shown.bankrolls, tuple(whole.bankrolls[row] for row in rows))
    awards = tuple(replace(award, row=original(award.row)) for award in shown.awards)
    expect("the awards", awards, whole.awards)
    hand = hand and replace(hand, shooter=original(hand.shooter))
    expect("the longest hand", hand, whole.longest_hand)
    rebuys = Counter((original(row), position) for row, position in shown.rebuys)
    expect("the rebuys", rebuys, Counter(each for each in whole.rebuys if each[0] in rows))
