"""Summarize the part of a run that cannot be replayed, as `RunObserver` does for a replay."""

from collections.abc import Sequence

from node.analysis.transcript import Finding, SeenBlock, Transcript
from node.recording.entries import Input, InputKind, is_late_note
from node.recording.run_summary import (
    LOST,
    PLAY_SESSION_GAP_MS,
    STOPPED,
    NodeReport,
    NodeRun,
    RunReport,
)


class TranscriptObserver:
    """Builds a report for each play session. Stalls are known only if the node has saved them."""

    def __init__(self) -> None:
        """Start without a report."""
        self.reports: list[RunReport] = []

    def reset(self) -> None:
        """Discard the reports so far."""
        self.reports = []

    def observe(self, transcript: Transcript, entry: Input, findings: Sequence[Finding]) -> None:
        """Update the reports with an input that has a steady time, if the members are known."""
        if is_late_note(entry.kind, entry.arguments) or not transcript.roster.names:
            return
        now, roster = (entry.mono_ms, entry.wall_ms), transcript.roster
        if not self.reports or entry.wall_ms > self.reports[-1].last[1] + PLAY_SESSION_GAP_MS:
            runs = [NodeRun(entry.wall_ms, entry.wall_ms)]
            report = NodeReport(roster.me, roster.names, roster.validators, roster.quorum, runs)
            same_process = bool(self.reports or transcript.start.same_process)
            report.height = roster.height
            self.reports.append(RunReport(report, same_process, now, now))
        self.reports[-1].last, report = now, self.reports[-1].report
        run = report.runs[-1]
        run.until_ms = entry.wall_ms
        if entry.kind == InputKind.CUT:
            run.end = LOST
        elif entry.kind == InputKind.END or entry.error:
            run.end = run.end or entry.error or STOPPED
        for block in (each for each in findings if isinstance(each, SeenBlock)):
            report.height = max(report.height, block.height)
            report.rolls += len(block.rolls)

    def appended_to(
        self, replayed: Sequence[RunReport], saved: Sequence[RunReport]
    ) -> list[RunReport]:
        """Return the reports on the `replayed` part and these, with what the node has `saved`."""
        for each in self.reports:
            report, (_, first_ms), (_, last_ms) = each.report, each.first, each.last
            for own in (each.report for each in saved):
                report.stalls += [s for s in own.stalls if first_ms <= s.since_ms <= last_ms]
                report.freezes += [f for f in own.freezes if first_ms <= f[0] <= last_ms]
                report.clock_jumps += [j for j in own.clock_jumps if first_ms <= j[0] <= last_ms]
                report.leaders |= own.leaders
        self.reports[0].same_process |= bool(replayed)
        self.reports[-1].clock = next((each.clock for each in reversed(saved or replayed)), [])
        return [*replayed, *self.reports]
