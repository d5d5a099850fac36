"""Detect clocks that differed from the clocks of most validators."""

from collections.abc import Iterator

import msgspec

from node.analysis.clocks import SKEW_MS_MIN
from node.analysis.incidents import Incident, Kind, Table
from node.recording.run_summary import ClockLead, NodeReport
from node.time_format import format_duration


def find_clock_skew(table: Table) -> Iterator[Incident]:
    """Yield an incident for each period in which a member's clock was wrong.

    The member is blamed only if the clocks of most validators agree on another time. Without such a
    majority, nobody can tell which clock was wrong, and the incident has the kind `unknown`.
    """
    skews = [skew for slot in range(len(table.names)) for skew in _skewed_periods(table, slot)]
    for skew in skews:
        middle_ms = (skew.since_ms + skew.until_ms) // 2
        wrong = {other.slot for other in skews if other.since_ms <= middle_ms <= other.until_ms}
        others = [slot for slot in table.validators if slot not in wrong]
        side = "ahead of" if skew.lead_ms > 0 else "behind"
        text = f"{table.name(skew.slot)}'s clock was {format_duration(abs(skew.lead_ms))} {side}"
        end_ms = None if skew.until_ms > table.end_ms - SKEW_MS_MIN else skew.until_ms
        if 2 * len(others) > len(table.validators):
            text += " the others; the times shown here are corrected"
            yield Incident(
                Kind.CLOCK_SKEW, (skew.slot,), skew.since_ms, end_ms, text, wait_ms_max=0
            )
        else:
            text += (
                f" that of {table.join(others) or 'the table'}; no majority of the clocks agrees, "
                "so the recordings cannot tell which is wrong"
            )
            yield Incident(Kind.UNKNOWN, (), skew.since_ms, end_ms, text, wait_ms_max=0)


def _skewed_periods(table: Table, slot: int) -> list[ClockLead]:
    """Return the periods in which one member's clock was wrong.

    Periods with the same offset are joined. The member's own recording is used if there is one,
    because it shows exactly when the clock jumped. Otherwise the peers' recordings are used.
    A peer notices a jump only when it next measures that clock, so the recording that shows the
    clock wrong for the longest time is chosen.
    """
    own = [report for report in table.reports if report.me == slot]
    return max(
        (_skews_in(report, slot) for report in own or table.reports),
        key=lambda skews: sum(skew.until_ms - skew.since_ms for skew in skews),
    )


def _skews_in(report: NodeReport, slot: int) -> list[ClockLead]:
    leads = [lead for lead in report.clock_leads if lead.slot == slot]
    periods: list[ClockLead] = []
    for lead in leads:
        if periods and abs(lead.lead_ms - periods[-1].lead_ms) < SKEW_MS_MIN + lead.error_ms:
            periods[-1] = msgspec.structs.replace(periods[-1], until_ms=lead.until_ms)
        else:
            periods.append(lead)
    return [
        lead
        for lead in periods
        if abs(lead.lead_ms) - lead.error_ms >= SKEW_MS_MIN and lead.since_ms < lead.until_ms
    ]
