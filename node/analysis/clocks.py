"""Put the recordings of all nodes on one timeline: the median of the validators' clocks.

A node measures its peers' clocks while it runs (`node/recording/clock_log.py`), so each recording
can be corrected by itself. A time is therefore the same whichever other recordings are given.

A forward jump of a wall clock means either that the clock was set or that the computer slept. It
was set if, afterwards, it is that much further ahead of the peers' clocks or of the block
timestamps. Without such evidence the jump counts as sleep.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from functools import cache
from itertools import pairwise
from statistics import median_low
from types import UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

import msgspec
from msgspec.structs import replace

from node.recording.clock_log import CLOCK_JUMP_MS_MIN, ClockPeriod, SteadyClock
from node.recording.entries import TIME_MS_MAX, Input, WallMs
from node.recording.run_summary import ClockLead, NodeReport, RunReport

SKEW_MS_MIN = 5_000
"""The smallest difference between two clocks that counts as clock skew.

It exceeds `CLOCK_LEAD_MS_MAX`, by which a proposed block's timestamp may be ahead of the
validators' clocks.
"""
STALE_BLOCKS_MAX = 3
"""After a stall, up to this many newly finalized blocks may have timestamps from before the stall.

After a node's clock has jumped, block timestamps are therefore used to check that clock only if the
node has finalized more than this many blocks since the jump.
"""


class _Correction(msgspec.Struct, frozen=True):
    """The error of a node's wall clock: from `since_ms` on, it is `lead_ms` ahead.

    `lead_ms` is relative to the common timeline onto which all nodes' recordings are merged.
    `since_ms` is a "steady" time, which never runs backwards: the wall-clock time plus all amounts
    by which the clock was set back earlier in the run.
    """

    period: ClockPeriod
    since_ms: int
    lead_ms: int
    set_back_ms: int
    step_ms: int
    """How far the wall clock was set forward (or back, if negative) at `since_ms`.

    If the clock jumped further forward than this, the computer was asleep for the difference.
    """


class RunClock(msgspec.Struct, frozen=True):
    """Converts one run's recorded times to the common timeline, the validators' median clock.

    The inputs are steady times: wall-clock times with backward jumps removed. Without
    `corrections`, they are returned unchanged.
    """

    corrections: tuple[_Correction, ...] = ()

    def correct(self, steady_ms: int) -> int:
        """Convert a time of this run to the common timeline on which all recordings are compared.

        `steady_ms` is the node's wall-clock time plus all amounts by which that clock was set back.
        """
        if not self.corrections:
            return steady_ms
        index = bisect_right(self.corrections, steady_ms, key=lambda each: each.since_ms)
        correction = self.corrections[max(index - 1, 0)]
        return min(max(steady_ms - correction.set_back_ms - correction.lead_ms, 0), TIME_MS_MAX - 1)

    def input_corrector(self) -> Callable[[Input], Input]:
        """Return a function that converts an input's `wall_ms` to the common timeline of all nodes.

        Call that function on each recorded input of this run, in order. It returns a copy, which
        must not be replayed, because its time is not the one that the node saw.
        """
        clock = SteadyClock()
        return lambda entry: replace(
            entry, wall_ms=self.correct(clock.read(entry.mono_ms, entry.wall_ms))
        )

    def continued(self) -> RunClock:
        """Return the clock to use for this node's next run, if that run measured no peer's clock.

        It assumes that the wall clock is still wrong by as much as at the end of this run.
        """
        return RunClock(tuple(replace(last, set_back_ms=0) for last in self.corrections[-1:]))

    def correct_report(self, run: RunReport) -> RunReport:
        """Return a copy of a run's report with its times moved to the timeline common to all nodes.

        Every field of type `WallMs` is converted. In the copy, `clock_jumps` holds only the jumps
        that the computer's sleep caused, and `clock_leads` says how far the node's clock was ahead
        of the common timeline.
        """
        first_ms, last_ms = self.correct(run.first[1]), self.correct(run.last[1])
        report: NodeReport = _map_times(run.report, NodeReport, self.correct)
        report.clock_jumps, report.clock_leads = [], []
        for since_ms, jump_ms in run.report.clock_jumps:
            index = self._next_period(since_ms)
            sleep_ms = jump_ms - sum(each.step_ms for each in self.corrections[index : index + 1])
            if sleep_ms >= CLOCK_JUMP_MS_MIN:
                report.clock_jumps.append((self.correct(since_ms), sleep_ms))
        first = max(self._next_period(run.first[1]) - 1, 0)
        covered = self.corrections[first : self._next_period(run.last[1])]
        times = [first_ms, *(self.correct(each.period.since_ms) for each in covered[1:]), last_ms]
        for each, span in zip(covered, pairwise(times), strict=False):
            report.clock_leads += self._leads(each, report, *span)
        return RunReport(report, run.same_process, (run.first[0], first_ms), (run.last[0], last_ms))

    def _next_period(self, steady_ms: int) -> int:
        """Return the index of the run's first clock period that begins after `steady_ms`.

        A new period begins at each jump of the wall clock.
        """
        return bisect_right(self.corrections, steady_ms, key=lambda each: each.period.since_ms)

    def _leads(
        self, correction: _Correction, report: NodeReport, since_ms: int, until_ms: int
    ) -> list[ClockLead]:
        """Return how far this node's clock and its peers' clocks were ahead of the common time.

        The common time is the one to which the analysis aligns all nodes' recordings. The result
        covers the period from `since_ms` to `until_ms`.
        """
        lead_ms = correction.lead_ms
        leads = [] if report.me is None else [ClockLead(report.me, since_ms, until_ms, lead_ms)]
        for slot, samples in correction.period.peers.items():
            jumps = (min(max(self.correct(each.ms), since_ms), until_ms) for each in samples[1:])
            for sample, span in zip(samples, pairwise((since_ms, *jumps, until_ms)), strict=True):
                leads.append(ClockLead(slot, *span, lead_ms + sample.offset_ms, sample.error_ms))
        return leads


def run_clocks(runs: Sequence[Sequence[RunReport]]) -> list[RunClock]:
    """Return a `RunClock` for each run of a node, to convert its times to the validators' clock.

    `runs` holds the runs of one recording, oldest first. Each run is given as a list of reports.
    """
    corrections: list[list[_Correction]] = []
    lead_ms, is_measured = 0, False
    for reports in runs:
        corrections.append([])
        set_back_ms = 0
        for period in reports[-1].clock if reports else ():
            measured = _measured_lead(period, reports[-1].report)
            step_ms = _step(period, lead_ms, measured)
            lead_ms += step_ms
            set_back_ms += max(0, -period.jump_ms)
            # An imprecise measurement, as on a congested link, must not move the timeline.
            if measured and not measured[0] <= lead_ms <= measured[1]:
                change_ms = sum(measured) // 2 - lead_ms
                lead_ms += change_ms
                if not is_measured:  # The first measurement also applies to the time before it.
                    corrections = [
                        [replace(each, lead_ms=each.lead_ms + change_ms) for each in run]
                        for run in corrections
                    ]
            is_measured |= measured is not None
            # A report may date an event back from a later input, into the times that were skipped.
            since_ms = period.since_ms - max(0, step_ms - 1)
            corrections[-1].append(_Correction(period, since_ms, lead_ms, set_back_ms, step_ms))
    clocks: list[RunClock] = []
    for run in corrections:
        clocks.append(RunClock(tuple(run)) if run or not clocks else clocks[-1].continued())
    return clocks


def _measured_lead(period: ClockPeriod, report: NodeReport) -> tuple[int, int] | None:
    """Return bounds on how far this node's clock was ahead of the median validator's clock.

    Return None unless the clocks of a majority of the validators are known, counting this node's.
    """
    samples = {
        slot: (first.offset_ms, first.error_ms) for slot, (first, *_) in period.peers.items()
    }
    offsets = [
        (0, 0) if slot == report.me else samples[slot]
        for slot in report.validators
        if slot == report.me or slot in samples
    ]
    if 2 * len(offsets) <= len(report.validators):
        return None
    return (
        -median_low(offset_ms + error_ms for offset_ms, error_ms in offsets),
        -median_low(offset_ms - error_ms for offset_ms, error_ms in offsets),
    )


def _step(period: ClockPeriod, lead_ms: int, measured: tuple[int, int] | None) -> int:
    """Return by how many ms the wall clock was set, in the jump at the start of `period`.

    The result is 0 if the clock only seemed to jump because the computer was asleep. To tell the
    two cases apart, this compares how far the clock was ahead of the other nodes' time before the
    jump (`lead_ms`) and after it (`measured`, a lower and an upper bound, or None if unknown).
    """
    if period.jump_ms <= 0:
        return period.jump_ms
    if measured is not None:
        low_ms, high_ms = measured
    elif period.blocks > STALE_BLOCKS_MAX:
        low_ms = high_ms = period.block_age_ms
    else:
        return 0
    was_set = low_ms - lead_ms > period.jump_ms // 2 and (
        low_ms - SKEW_MS_MIN <= lead_ms + period.jump_ms <= high_ms + SKEW_MS_MIN
    )
    return period.jump_ms if was_set else 0


def _map_times(value: Any, hint: Any, convert: Callable[[int], int]) -> Any:  # noqa: ANN401
    """Return a copy of `value`, which has the type `hint`, with each `WallMs` converted."""
    arguments = get_args(hint)
    if hint == WallMs:
        return convert(value)
    if get_origin(hint) in {Union, UnionType}:  # Reports have no unions other than `X | None`.
        return None if value is None else _map_times(value, arguments[0], convert)
    match value:
        case msgspec.Struct():
            hints = _field_hints(type(value))
            fields = {
                name: _map_times(getattr(value, name), hints[name], convert) for name in hints
            }
            return replace(value, **fields)
        case list() | tuple():
            is_uniform = isinstance(value, list) or arguments[-1:] == (...,)
            item_hints = arguments[:1] * len(value) if is_uniform else arguments
            return type(value)(
                map(_map_times, value, item_hints, [convert] * len(value), strict=False)
            )
        case dict():
            return type(value)(
                {key: _map_times(item, arguments[-1], convert) for key, item in value.items()}
            )
        case _:
            return value


@cache
def _field_hints(struct: type) -> dict[str, Any]:
    return get_type_hints(struct, include_extras=True)
