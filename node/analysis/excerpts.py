"""Shorten recordings to the parts that a question about a few blocks or a short time needs.

A replay must begin at the start of a run, but it can stop early, and it can skip whole runs. The
saved reports show when the node passed a block. The run's outline shows whether any later message
still concerns that block, as one from a peer that is far behind does.

A run with a gap is never shortened, so that the gap is still reported.
"""

from collections.abc import Callable, Hashable, Sequence
from itertools import pairwise

from msgspec.structs import replace

from consensus.encoding import INT_MAX
from consensus.simplex.views import VIEWS_KEPT
from node.analysis.outline import Mentions, Outliner
from node.analysis.periods import Period
from node.analysis.sources import Recording, TimedRun
from node.recording.entries import TIME_MS_MAX
from node.replica.replica import QUIET_BLOCKS

SETTLING_BLOCKS = VIEWS_KEPT + 2
"""The blocks, beyond one turn of each leader, after which a node no longer acts on a message.

Until then it may return a vote to a signer that has restarted.
"""
CONTEXT_BLOCKS = 200
"""The messages of this many blocks before and after a delay are searched for signs of a fault."""


class _OutlinedRun:
    """Tells how many segments of a run, from its start, have the events of a question."""

    def __init__(
        self, run: TimedRun, outline: Sequence[Mentions], previous: TimedRun | None
    ) -> None:
        self._run, self._outline = run, outline
        self._previous = previous if run.is_continuation else None
        self._margin = _margin(run)

    def length_for_blocks(self, first: int, last: int) -> int:
        """Return the length that has all events of the blocks from `first` to `last`."""
        heights = (height for each in self._outline for height in each.heights)
        if max(self._run.height, max(heights, default=0)) + self._margin < first:
            return 0
        length = _length_to_pass(self._run, self._previous, last)
        subjects = self._subjects(min(length, self._run.recorded.length_through(last)))
        return self._extended(
            length,
            lambda each: (
                min(each.heights, default=last + 1) <= last
                or not subjects.isdisjoint(each.subjects)
            ),
        )

    def length_for_views(self, first: int, last: int, *, may_start_there: bool) -> int:
        """Return the length that has all events of these views, in any epoch."""
        length = self._settled(0) if may_start_there or self._previous is None else 0
        # The messages of one view can take a node to the next view, or decide the previous one.
        return self._extended(
            length, lambda each: any(first - 1 <= view <= last + 1 for view in each.views)
        )

    def length_for_inputs(self, until_ms: int) -> int:
        """Return the length that has all events up to a time."""
        return self._extended(0, lambda each: each.earliest_ms <= until_ms)

    def length_until(self, until_ms: int) -> int:
        """Return the length that has all events up to a time, and the results of their actions."""
        length = self.length_for_inputs(until_ms)
        subjects = self._subjects(length)
        return self._extended(length, lambda each: not subjects.isdisjoint(each.proposed))

    def _subjects(self, length: int) -> set[Hashable]:
        subjects = set[Hashable]()
        for each in self._outline[:length]:
            subjects.update(each.subjects, each.proposed)
        return subjects

    def _extended(self, length: int, is_relevant: Callable[[Mentions], bool]) -> int:
        """Extend a length to cover the last relevant segment, and the node's reaction to it."""
        indexes = reversed(range(len(self._outline)))
        index = next((index for index in indexes if is_relevant(self._outline[index])), None)
        return length if index is None else max(length, self._settled(index))

    def _settled(self, index: int) -> int:
        """Return the length at which the node has finished reacting to the segment at `index`."""
        recorded = self._run.recorded
        height = max([recorded.height_after(index), *self._outline[index].heights])
        return max(recorded.length_through(height + self._margin), index + 1)


def _length_to_pass(run: TimedRun, previous: TimedRun | None, height: int) -> int:
    """Return the length after which only a late message can concern the block at `height`."""
    # A run begins by executing the blocks since the last snapshot again.
    if run.is_continuation and previous is not None and previous.height > height + QUIET_BLOCKS:
        return 0
    return run.recorded.length_through(height + _margin(run))


def _margin(run: TimedRun) -> int:
    return len(run.reports.run_reports[-1].report.validators) + SETTLING_BLOCKS


class Excerpter:
    """Shortens the recordings of one table. Use one for several questions, to index them once."""

    def __init__(self, sources: Sequence[Recording]) -> None:
        """Prepare to shorten `sources`, without reading them yet."""
        self._sources = sources
        self._outliner = Outliner()

    def matching(
        self,
        blocks: tuple[int, int] | None = None,
        views: tuple[int, int] | None = None,
        period: Period = (0, TIME_MS_MAX),
    ) -> list[Recording]:
        """Return excerpts that have each event that lies in all of these inclusive ranges."""
        if blocks is None and views is None and period[1] == TIME_MS_MAX:
            return [*self._sources]

        def length_of(run: _OutlinedRun, is_previous_whole: bool) -> int:
            lengths = [run.length_until(period[1])] if period[1] < TIME_MS_MAX else []
            if blocks:
                lengths.append(run.length_for_blocks(*blocks))
            if views:
                lengths.append(run.length_for_views(*views, may_start_there=is_previous_whole))
            return min(lengths)

        is_of_blocks = views is None and period[1] == TIME_MS_MAX
        last = blocks[1] if blocks and is_of_blocks else INT_MAX
        return [self._shortened(source, length_of, last, period) for source in self._sources]

    def of_bet(self, first: int, last: int, until_ms: int) -> list[Recording]:
        """Return excerpts for an operation that became final in the block at the height `first`.

        They have all events from its submission to both the block `last` and the time `until_ms`.
        """

        def length_of(run: _OutlinedRun, _is_previous_whole: bool) -> int:
            return max(run.length_for_blocks(0, last), run.length_for_inputs(until_ms))

        return [self._shortened(from_block(each, first), length_of, last) for each in self._sources]

    def _shortened(
        self,
        source: Recording,
        length_of: Callable[[_OutlinedRun, bool], int],
        last: int,
        period: Period = (0, TIME_MS_MAX),
    ) -> Recording:
        """Shorten each run. `last` is the last block that the question concerns, or `INT_MAX`."""
        runs: list[TimedRun] = []
        for run in source.runs(*period):
            previous = runs[-1] if runs else None
            outline = None
            if _is_shortable(source, run) and not run.recorded.is_excerpt:
                outline = self._outliner.outline(run, _length_to_pass(run, previous, last))
            if outline is None:
                runs.append(run)
                continue
            is_previous_whole = previous is None or not previous.recorded.is_excerpt
            length = length_of(_OutlinedRun(run, outline, previous), is_previous_whole)
            runs.append(_cut(run, length))
        return source.with_runs(runs)


def from_block(source: Recording, height: int) -> Recording:
    """Leave out the runs that end before any operation in the block at `height` was submitted.

    An action can be pending for any time while its node is down. But a node that keeps running
    starts a new run only while no action is pending.
    """
    runs = [*source.runs()]
    for index, (run, following) in enumerate(pairwise(runs[:])):
        is_earlier = _is_shortable(source, run) and run.height + _margin(run) < height
        if is_earlier and following.is_continuation:
            runs[index] = _cut(run, 0)
    return source.with_runs(runs)


def around(source: Recording, period: Period) -> Recording:
    """Leave out the messages that are far from a period. Such a recording cannot be replayed.

    The reports, the notes and the changes of links remain, so a fault that began earlier shows.
    """
    runs, overlapping = [], [*source.runs(*period)]
    for run in source.runs():
        recorded, detailed = run.recorded, range(0)
        if not _is_shortable(source, run):
            runs.append(run)
            continue
        if any(run is each for each in overlapping):
            first, last = (recorded.height_after(run.length_before(ms)) for ms in period)
            detailed = range(
                recorded.length_before(first - CONTEXT_BLOCKS),
                recorded.length_through(last + CONTEXT_BLOCKS),
            )
        runs.append(replace(run, recorded=replace(recorded, detailed=detailed)))
    return source.with_runs(runs)


def _is_shortable(source: Recording, run: TimedRun) -> bool:
    return run.is_replayable and not source.force_replay


def _cut(run: TimedRun, length: int) -> TimedRun:
    return replace(run, recorded=run.recorded.excerpt(length))
