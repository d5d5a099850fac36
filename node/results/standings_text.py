"""Format the standings, which are the players' net results, as text and as CSV.

The names in them are untrusted, because they may come from a game result that a peer forged.
"""

import csv
import io
from collections.abc import Iterator, Sequence

from node.errors import printable_line
from node.results.people import KEY_CHARS
from node.results.report import ID_CHARS, UNCOUNTED, ResultView, StandingsReport
from node.results.standings import Standings
from node.texts import some_names
from node.time_format import local_time
from node.views.columns import max_width, pad
from node.views.wording import plural, signed

_STATUS_TEXTS = {
    "open": "not ended",
    "superseded": "not ended; the group has moved on",
    "roll_pending": "a roll is pending",
    "ended": "ended",
}
_NO_WINNER_TEXTS = {
    "unfinished": "it was not played to its end",
    "disputed": "other computers finished it separately",
}


def standings_text(report: StandingsReport) -> str:
    """Return the standings of one game, then the totals of all its group's games if they differ."""
    result = report.result
    lines = [f"{printable_line(result.name)} ({_STATUS_TEXTS[result.status]})"]
    if result.no_winner:
        lines.append(f"  This match has no winner: {_NO_WINNER_TEXTS[result.no_winner]}.")
    elif result.status in {"ended", "superseded"} and (winner := _winner_text(report.game)):
        lines.append(f"  {winner}")
    for table in report.tables:
        if table.result.state != "played":
            prefix = f"Table result {table.result.id}: " if len(report.tables) > 1 else ""
            lines.append(f"  {prefix}{_trust_text(table.result)}")
    lines += _standings_rows(report.game, has_games=False)
    if result.status != "ended":
        lines.append("  Stacks include the cash-out value of any bets that are up.")
    if report.group.games > 1 or result.state in UNCOUNTED:
        lines += ["", f"All games of this group ({report.group.games})"]
        lines += _standings_rows(report.history, has_games=True)
    if report.new_devices:
        first = report.new_devices[0]
        lines += [
            "",
            f"New devices with a row of their own: {len(report.new_devices)}. To merge one, use",
            f"`bitcraps standings --count-as {first.device[:KEY_CHARS]} NAME`.",
        ]
    if waiting := sum(other.state == "waiting" for other in report.results):
        lines += [
            "",
            f"Results that need confirmation: {waiting}. See `bitcraps standings --results`.",
        ]
    return "\n".join(lines) + "\n"


def _winner_text(game: Standings) -> str:
    """Return who has won a game that is over, or "" if it had no contest or is undecided."""
    leaders = game.leaders if game.ranked > 1 else ()
    if not leaders:
        return ""
    names, net = some_names([printable_line(row.name) for row in leaders]), signed(leaders[0].net)
    return f"{names} wins with {net}." if len(leaders) == 1 else f"{names} tie with {net}."


def results_text(report: StandingsReport) -> str:
    """Return one line per game result of the group, and a hint on confirming undecided ones."""
    lines = [
        f"{result.id}  {_date(result.time_ms)}  {printable_line(result.name)}: "
        f"{_trust_text(result)}"
        for result in report.results
    ]
    if any(result.state == "waiting" for result in report.results):
        lines.append("Look at a result with `--show ID`, then `--confirm ID` or `--reject ID`.")
    return "\n".join(lines) + "\n"


def groups_text(report: StandingsReport) -> str:
    """Return one line per group: its id, the name of its latest game, and its number of games."""
    return "".join(
        f"{group.id[:ID_CHARS]}  {printable_line(group.name)} ({plural(group.games, 'game')})\n"
        for group in report.groups
    )


def devices_text(report: StandingsReport) -> str:
    """Return one line for each person of the group, with the ids of their devices."""
    return "".join(
        f"{printable_line(row.name)}: {', '.join(device[:KEY_CHARS] for device in row.devices)}\n"
        for row in report.history.players
    )


def standings_csv(report: StandingsReport) -> str:
    """Return the standings of one game, and the totals of all its group's games, as CSV.

    In each of the two parts, the column `net` adds up to 0. A name that does not start with a
    letter or digit gets a leading apostrophe, so that no spreadsheet runs it as a formula.
    """
    output = io.StringIO()
    writer = csv.writer(output, lineterminator="\n")
    writer.writerow(
        ("scope", "kind", "name", "devices", "wins", "games", "rebuys", "bought_in", "stack", "net")
    )
    for scope, totals in (("game", report.game), ("history", report.history)):
        for row in totals.players:
            wins = row.wins if scope == "history" else ""
            numbers = (wins, row.games, row.rebuys, row.bought_in, row.stack, row.net)
            writer.writerow((scope, "player", _csv_name(row.name), " ".join(row.devices), *numbers))
        writer.writerow((scope, "bank", "", "", "", "", "", "", "", totals.bank))
        writer.writerow((scope, "on_hold", "", "", "", "", "", "", "", totals.on_hold))
    return output.getvalue()


def _csv_name(name: str) -> str:
    """Return a name escaped so that a spreadsheet does not run it as a formula.

    That also holds for a spreadsheet that splits cells at `;`.
    """
    cells = printable_line(name).split(";")
    return ";".join(cell if cell[:1].isalnum() else f"'{cell}" for cell in cells)


def _standings_rows(totals: Standings, *, has_games: bool) -> Iterator[str]:
    rows = [("Player", "Wins", "Games", "Buy-ins", "Stack", "Net")]
    for row in totals.players:
        numbers = (f"{row.games:,}", f"{row.bought_in:,}", f"{row.stack:,}", signed(row.net))
        rows.append((printable_line(row.name), f"{row.wins:,}", *numbers))
    rows.append(("The bank", "", "", "", "", signed(totals.bank)))
    if totals.on_hold:
        rows.append(("On hold", "", "", "", "", f"{totals.on_hold:,}"))
    return _aligned([row if has_games else (row[0], *row[3:]) for row in rows])


def _aligned(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    first, *widths = (max_width(column) for column in zip(*rows, strict=True))
    for name, *numbers in rows:
        yield "  ".join(["", pad(name, first), *map(str.rjust, numbers, widths, strict=False)])


def _date(time_ms: int) -> str:
    if not time_ms:
        return "not begun "
    return f"{local_time(time_ms):%Y-%m-%d}"


def _trust_text(result: ResultView) -> str:
    return printable_line(" ".join(map(str, result.trust)))
