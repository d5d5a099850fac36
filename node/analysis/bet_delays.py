"""Divide the life of a bet into consecutive phases, to show where a slow bet spent its time."""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress

import msgspec

from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import Committed, Send
from consensus.protocol.messages import Draft, FrameType, Header, Proposal, block_hash, parse_frame
from node.analysis.excerpts import around
from node.analysis.incidents import Incident
from node.analysis.periods import Period, overlap_ms
from node.analysis.sources import Recording, Step
from node.analysis.summary import summarize_recordings
from node.recording.entries import TIME_MS_MAX
from node.recording.run_summary import SLOW_ROUND_MS, Stall
from node.texts import join_names
from node.time_format import format_duration

FAILED_VIEWS_SHOWN = 4
"""The most failed consensus views that the report on a bet's delays lists one by one.

If more views ended without a block while the bet waited, the report gives only their count.
"""
_PROPOSAL_TYPES = frozenset({FrameType.PROPOSAL, FrameType.DRAFT})
_BETTING = "waiting for the players to finish betting"
_STALLED = "waiting for the table, which was stalled while betting was open"
_ROLLING = "waiting for the dice shares and the block with the roll"


class Phase(msgspec.Struct, frozen=True):
    """A period in which a bet waited for one thing."""

    text: str
    since_ms: int
    until_ms: int


class DelayTracker:
    """Follows one bet through a replay, and times each phase, such as waiting in a queue."""

    def __init__(self, height: int) -> None:
        """Track a bet that is placed in the block at `height`."""
        self.phases: list[Phase] = []
        self._height = height
        self._ms = 0
        self._proposed_ms: dict[bytes, int] = {}  # When each block at that height was first seen.
        self._views: dict[int, tuple[int, str]] = {}  # When each view was last current; its leader.

    def observe(self, step: Step) -> None:
        """Note the time, consensus view and block proposals of one replayed input.

        Call this for each step before passing that step to any other method.
        """
        self._ms, replica = step.entry.wall_ms, step.playback.replica
        if self.phases:
            return
        membership, view = replica.final.membership, replica.coordinator.view
        if self._views:
            previous = next(reversed(self._views))
            self._views[previous] = self._ms, self._views[previous][1]
        self._views[view] = self._ms, membership.validator_name(replica.validators.leader(view))
        messages = [message for _, message in step.messages]
        for effect in step.effects:
            if isinstance(effect, Send) and effect.frame[0] in _PROPOSAL_TYPES:
                messages.append(parse_frame(effect.frame)[1])
            elif isinstance(effect, Committed):
                self._views.pop(effect.header.view, None)
        for message in messages:
            with suppress(DecodeError):  # A peer may send a malformed header.
                if (
                    isinstance(message, Proposal | Draft)
                    and decode_as(message.header, Header).height == self._height
                ):
                    self._proposed_ms.setdefault(block_hash(message.header), self._ms)

    def proposed_ms(self, block: Committed) -> int | None:
        """Return when the node first saw `block`, which holds the bet, as a proposal.

        Return None if the node missed the proposal and fetched the block later.
        """
        return self._proposed_ms.get(block.hash)

    def on_final(self, block: Committed, submitted_ms: int | None, seen_ms: int | None) -> None:
        """Split the time from a bet's submission to its block's finalization into `phases`.

        `submitted_ms` is when the player submitted the action, and `seen_ms` when this node first
        saw it. Each is None if the recording does not show it.
        """
        proposed_ms = self.proposed_ms(block)
        sent_ms = min(seen_ms or self._ms, proposed_ms or self._ms)
        if submitted_ms is not None:
            self.phases.append(Phase("queued at the player's node", submitted_ms, sent_ms))
        if proposed_ms is None:
            text = "waiting for the block, which this node fetched after it missed the proposal"
            self.phases.append(Phase(text, sent_ms, self._ms))
            return
        failed = [
            f"view {view} (led by {leader})"
            for view, (last_ms, leader) in self._views.items()
            if last_ms > sent_ms and view < block.header.view
        ]
        text = "waiting for a leader to propose it"
        if failed:
            views = (
                join_names(failed) if len(failed) <= FAILED_VIEWS_SHOWN else f"{len(failed)} views"
            )
            text += f"; {views} ended without a block"
        self.phases += (
            Phase(text, sent_ms, proposed_ms),
            Phase(f"waiting for the votes on block {block.height}", proposed_ms, self._ms),
        )

    def on_betting_closed(self) -> None:
        """Add a phase in which the bet waited for betting to close, from the last phase to now."""
        self.phases.append(Phase(_BETTING, self.phases[-1].until_ms, self._ms))

    def on_roll(self) -> None:
        """Add a phase in which the bet waited for the dice, from the previous phase until now."""
        self.phases.append(Phase(_ROLLING, self.phases[-1].until_ms, self._ms))


def delay_lines(
    phases: Sequence[Phase], stalls: Sequence[Stall], sources: Sequence[Recording]
) -> Iterator[str]:
    """Yield lines that say how long a bet waited for each thing, and what may have delayed it.

    `phases` are the bet's waiting periods, and `stalls` are those of the node that recorded them.
    The last lines name the faults in any of `sources` that overlap an unusually long phase.
    """
    periods = [(stall.since_ms, stall.until_ms or TIME_MS_MAX) for stall in stalls]
    totals_ms: Counter[str] = Counter()
    for phase in phases:
        totals_ms[phase.text] += phase.until_ms - phase.since_ms
        if phase.text == _BETTING and (ms := overlap_ms((phase.since_ms, phase.until_ms), periods)):
            totals_ms[_BETTING] -= ms
            totals_ms[_STALLED] += ms
    yield f"time spent, {format_duration(sum(totals_ms.values()))} in total:"
    for text, ms in totals_ms.items():
        yield f"{ms / 1_000:10.3f} s  {text}"
    spans = ((phase.since_ms, phase.until_ms) for phase in phases)
    if slow := [(since, until) for since, until in spans if until - since >= SLOW_ROUND_MS]:
        nearby = [around(source, (slow[0][0], slow[-1][1])) for source in sources]
        # The nearby messages show whether there was a fault, but its text describes all of it.
        for incident in _incidents_in(sources, slow) if _incidents_in(nearby, slow) else ():
            yield f"during this time: {incident.text}"


def _incidents_in(sources: Sequence[Recording], periods: Sequence[Period]) -> list[Incident]:
    incidents = summarize_recordings(sources).incidents
    return [each for each in incidents if any(map(each.accounted_ms, periods))]
