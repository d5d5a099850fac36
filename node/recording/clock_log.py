"""Measure a node's wall clock against its peers' clocks during one run.

`node/analysis/clocks.py` uses the measurements to put all recordings on one timeline.

The times in a run's report are *steady times*: wall-clock times, plus all amounts by which the
clock was set back earlier in the run. A wall-clock time can occur twice, but a steady time cannot.
"""

from collections.abc import Container
from contextlib import suppress
from typing import Annotated, TypeAlias

import msgspec

from consensus.encoding import DecodeError
from consensus.protocol.messages import Status, parse_frame
from node.recording.entries import TIME_MS_MAX, WallMs

CLOCK_JUMP_MS_MIN = 2_000
"""Difference between elapsed wall-clock and monotonic time that counts as a clock jump."""
PEER_SAMPLES_MAX = 8
"""The most samples of one peer's clock that are kept in one `ClockPeriod`.

Each jump of the peer's clock adds a sample, so without a limit a peer could add any number.
"""

OffsetMs: TypeAlias = Annotated[int, msgspec.Meta(gt=-TIME_MS_MAX, lt=TIME_MS_MAX)]
"""The difference between two clock readings."""


class SteadyClock:
    """Converts a run's clock readings, given in order, to times that never go back.

    Such a *steady time* is the wall-clock time plus all amounts by which the clock was set back.
    """

    def __init__(self) -> None:
        self.set_back_ms = 0
        """The total by which the wall clock was set back so far."""
        self.jump_ms = 0
        """The jump of the wall clock just before the last reading, or 0."""
        self._base_ms: int | None = None

    def read(self, mono_ms: int, wall_ms: int) -> int:
        """Return `wall_ms` with all backward jumps of the wall clock so far added back."""
        base_ms = wall_ms - mono_ms
        jump_ms = 0 if self._base_ms is None else base_ms - self._base_ms
        self._base_ms, self.jump_ms = base_ms, 0
        if not -CLOCK_JUMP_MS_MIN < jump_ms < CLOCK_JUMP_MS_MIN:
            self.jump_ms = jump_ms
            self.set_back_ms += max(0, -jump_ms)
        return min(wall_ms + self.set_back_ms, TIME_MS_MAX - 1)


class ClockSample(msgspec.Struct, array_like=True, frozen=True):
    """One measurement of a peer's clock: it was `offset_ms` ± `error_ms` ahead of this node's.

    `ms` is the time of the measurement, as converted by `SteadyClock`.
    """

    ms: WallMs
    offset_ms: OffsetMs
    error_ms: OffsetMs


class ClockPeriod(msgspec.Struct, array_like=True):
    """A part of a node's recorded run in which its wall clock did not jump.

    Attributes:
        since_ms: The time of the period's first input, as converted by `SteadyClock`.
        jump_ms: The jump that began this period, or 0 for the first period of a run.
        peers: Samples of each peer's clock, by slot: the most precise one before that clock first
            jumped, and one for each of its jumps.
        blocks: The number of blocks finalized.
        block_age_ms: The smallest age of any block when it became final, measured as the wall
            clock minus the block's timestamp.
    """

    since_ms: WallMs
    jump_ms: OffsetMs = 0
    peers: dict[int, Annotated[list[ClockSample], msgspec.Meta(min_length=1)]] = {}
    blocks: int = 0
    block_age_ms: OffsetMs = TIME_MS_MAX - 1


class ClockLog(SteadyClock):
    """Collects the clock measurements of one run.

    They are grouped into `ClockPeriod`s. A new period starts whenever the wall clock jumps.
    """

    def __init__(self) -> None:
        """Create an empty log. The first clock reading starts its first period."""
        super().__init__()
        self.periods: list[ClockPeriod] = []

    def begin_period(self, steady_ms: int) -> None:
        """Start a new `ClockPeriod` at the first clock reading, or after a wall clock jump."""
        if self.jump_ms or not self.periods:
            self.periods.append(ClockPeriod(steady_ms, self.jump_ms))

    def on_status(self, peer: int, frame: bytes, steady_ms: int, members: Container[int]) -> None:
        """Estimate the offset of a peer's clock from the peer's response to a `Status` request.

        The estimate assumes that the request and the response took equally long.
        """
        with suppress(DecodeError):  # A peer may send malformed frames.
            _, status = parse_frame(frame)
            assert isinstance(status, Status), "the caller checked the frame type"
            period, wall_ms = self.periods[-1], steady_ms - self.set_back_ms
            round_trip_ms = wall_ms - status.echo_ms
            if not (
                peer in members
                and 0 <= round_trip_ms <= steady_ms - period.since_ms
                and status.echo_ms
                and status.wall_ms < TIME_MS_MAX // 2
            ):
                return
            error_ms = round_trip_ms // 2 + 1
            sample = ClockSample(steady_ms, status.wall_ms + round_trip_ms // 2 - wall_ms, error_ms)
            samples = period.peers.setdefault(peer, [sample])
            last = samples[-1]
            if abs(sample.offset_ms - last.offset_ms) > (
                last.error_ms + error_ms + CLOCK_JUMP_MS_MIN
            ):
                samples[PEER_SAMPLES_MAX - 1 :] = [sample]
            elif error_ms < last.error_ms:
                samples[-1] = ClockSample(last.ms, sample.offset_ms, error_ms)

    def on_block(self, time_ms: int, steady_ms: int) -> None:
        """Record the age of a newly final block, if it is the smallest in the current period.

        The age is the wall-clock time minus the block's timestamp, `time_ms`. `steady_ms` is the
        current time as `SteadyClock` reports it.
        """
        period = self.periods[-1]
        period.blocks += 1
        period.block_age_ms = min(period.block_age_ms, steady_ms - self.set_back_ms - time_ms)
