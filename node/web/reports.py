"""Routes for results: a game's report, the standings, their CSV, and confirming a result."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from node.group.game_report import GameReport
from node.group.report import StandingsReport
from node.terminal.standings_text import standings_csv
from node.web.http import Request, Response
from node.web.routes import json_response, query_parameter


class ReportSource(Protocol):
    """A running node (`NodeAccess`), or a data directory without one (`StoredReports`)."""

    async def standings(self, group: str = "", result: str = "") -> StandingsReport:
        """Return the standings of a game and of its group."""
        ...

    async def game_report(self, result: str = "") -> GameReport:
        """Return the report of a game."""
        ...

    async def decide_result(self, result: str, *, counts: bool) -> StandingsReport:
        """Confirm or reject a result, and return the standings that show it."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportReply(GameReport):
    """A game's report. It includes the CSV, so that a page can save that after its node stops."""

    csv: str


async def route_reports(
    source: ReportSource, request: Request, path: Sequence[str]
) -> Response | None:
    """Handle the owner's request for results, or return None if `path` is another route.

    Raises:
        OperatorError: There is no such result, or the source is unavailable.
    """
    group, result = (query_parameter(request, name) for name in ("group", "result"))
    match request.method, path:
        case "GET", ["report"]:
            return report_response(await source.game_report(result))
        case "GET", ["standings"]:
            return json_response(await source.standings(group, result))
        case "GET", ["standings.csv"]:
            return csv_response(await source.standings(group, result))
        case "POST", ["results", result, "confirm" | "reject" as decision]:
            return json_response(await source.decide_result(result, counts=decision == "confirm"))
        case _:
            return None


def report_response(report: GameReport) -> Response:
    """Return a response with the `ReportReply` for a report."""
    standings, csv = report.standings, standings_csv(report.standings)
    return json_response(
        ReportReply(standings=standings, owner=report.owner, charts=report.charts, csv=csv)
    )


def csv_response(standings: StandingsReport) -> Response:
    """Return a response with the output of `bitcraps standings --csv`."""
    return Response(200, standings_csv(standings).encode(), "text/csv; charset=utf-8")
