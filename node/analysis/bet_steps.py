"""Select the events of one bet at every node, for `bitcraps log show --bet`.

The bet's id leads to its action, and the action to the blocks that proposed it. Which rolls affect
the bet depends on the game's state, so a replay decides that, as it does for `log explain`.
"""

from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from consensus.encoding import INT_MAX
from node.analysis.bet_timeline import BetEnd, BetRoll, bet_end
from node.analysis.describer import net_chips
from node.analysis.excerpts import Excerpter
from node.analysis.facts import Facts, OperationFacts
from node.analysis.merge import merged_events, require_peer
from node.analysis.sources import Recording
from node.analysis.timeline import EventFilter, TimelineEvent
from node.errors import OperatorError
from node.game.receipts import ReceiptCode
from node.proofs.bet_outcome import BetId
from node.recording.notes import SAMPLE_SECONDS

_LATE_CODES = frozenset({ReceiptCode.TOO_LATE, ReceiptCode.NO_MORE_BETS})
_DELAY_KINDS = frozenset(
    {"view-change", "link", "start", "end", "error", "halt", "slow-sync", "gap", "divergence"}
)
"""Events that may explain why an action was pending for so long."""
_CHAIN_KINDS = frozenset({"proposal", "blocks", "final", "betting-closed", "roll", "state-sync"})
_OWN_MESSAGE_KINDS = frozenset({"vote", "reveal"})
"""Each node gets these from every other node, so they are listed only at their sender."""
_OTHER_KINDS = _DELAY_KINDS | _CHAIN_KINDS | {"phones"}
NEARBY_BLOCKS = 100
"""The roll that a late bet has missed is first looked for within this many blocks of the bet."""


def bet_events(
    sources: Sequence[Recording],
    bet_id: BetId,
    event_filter: EventFilter,
    on_gap: Callable[[str], None],
) -> Iterator[tuple[TimelineEvent, Sequence[str]]]:
    """Yield the steps of a bet that match a filter, in causal order and with the members' names.

    Raises:
        OperatorError: No recording has that bet, or the filter's peer is not a member.
    """
    for event, names in _all_steps(sources, bet_id, on_gap, with_frames=event_filter.with_frames):
        require_peer(event_filter, names)
        if event_filter.matches(event, names):
            yield event, names


def _all_steps(
    sources: Sequence[Recording],
    bet_id: BetId,
    on_gap: Callable[[str], None],
    *,
    with_frames: bool,
) -> Iterator[tuple[TimelineEvent, Sequence[str]]]:
    excerpter, height = Excerpter(sources), bet_id.height
    in_block = EventFilter(blocks=(height, height), with_frames=with_frames)
    gaps: list[str] = []
    excerpts = excerpter.matching(blocks=in_block.blocks)
    block_events = [event for event, _ in merged_events(excerpts, in_block, gaps.append)]
    placed, operation = _find_bet(block_events, bet_id, gaps)

    def is_the_bet(other: OperationFacts) -> bool:
        return (other.action_id, other.position) == (operation.action_id, operation.position)

    def may_be_step(event: TimelineEvent) -> bool:
        if event.kind in _OWN_MESSAGE_KINDS:
            return event.direction == ">"
        return event.kind in _OTHER_KINDS or any(map(is_the_bet, event.operations))

    is_on_layout = bool(operation.bets) and operation.code == 0
    first_ms = min(event.ms for event in block_events)
    end = bet_end(sources, bet_id, first_ms) if is_on_layout else None
    candidates = EventFilter(where=may_be_step, with_frames=with_frames)
    last_ms = max(event.ms for event in block_events)
    nearby = excerpter.of_bet(*_blocks_of(operation, height, end), last_ms)
    pairs = list(merged_events(nearby, candidates, on_gap))
    if operation.code in _LATE_CODES and not _has_missed_roll(pairs, operation):
        pairs = list(merged_events(sources, candidates, on_gap))
    events, names = [event for event, _ in pairs], pairs[-1][1]
    steps = _BetSteps(events, bet_id, operation, end)
    for event in events:
        if event.operations:
            yield _narrowed(event, next(filter(is_the_bet, event.operations)), operation), names
        elif steps.includes(event):
            yield event, names
        for outcome in steps.outcomes_after(event):
            yield replace(outcome, peer=placed.peer), names
    if end and end.is_open:
        on_gap(f"no recording of this table shows the end of bet {bet_id.text}")


def _blocks_of(operation: OperationFacts, height: int, end: BetEnd | None) -> tuple[int, int]:
    """Return the first and the last block in which an operation at `height` has its steps."""
    if operation.code is None or (end and end.is_open):
        return height, INT_MAX
    if operation.code in _LATE_CODES:
        return height - NEARBY_BLOCKS, height + NEARBY_BLOCKS
    later = [end.taken_down, *(roll.height for roll in end.rolls)] if end else []
    return height, max([height, *later])


def _has_missed_roll(
    pairs: Sequence[tuple[TimelineEvent, Sequence[str]]], operation: OperationFacts
) -> bool:
    """Return True if the events have the roll that a late bet missed, and its end of betting."""
    events = [event for event, _ in pairs if event.facts.get("session") == operation.session]
    if operation.for_roll:
        rolls = [each for each in events if each.facts.get("roll") == operation.for_roll]
    else:
        rolls = [each for each in events if each.kind == "roll" and each.block > operation.block]
    low, high = operation.block - NEARBY_BLOCKS, operation.block + NEARBY_BLOCKS
    closings = _heights(events, "betting-closed")
    return any(low < _last(closings, roll.block - 1) and roll.block <= high for roll in rolls)


def _find_bet(
    block_events: Sequence[TimelineEvent], bet_id: BetId, gaps: Sequence[str]
) -> tuple[TimelineEvent, OperationFacts]:
    """Return an event in which a bet became final, from a replay if possible, and its operation."""
    height = bet_id.height
    events = [event for event in block_events if event.kind in {"bet", "final"}]
    operations = [(event, each) for event in events for each in event.operations]
    operation_id = BetId(height, bet_id.index).text
    if not (found := [pair for pair in operations if pair[1].id == operation_id]):
        ids = ", ".join(dict.fromkeys(bet.id for _, each in operations for bet in each.bets))
        problem = (
            f"the recordings have no bet {bet_id.text}; block {height} has {ids or 'no bets'}"
            if events
            else f"block {height} is not in the recordings: `bitcraps prove --list` shows the ids"
        )
        raise OperatorError("; ".join([problem, *dict.fromkeys(gaps)]))
    event, operation = max(found, key=lambda pair: pair[0].is_replayed)
    bet_ids = [bet.id for bet in operation.bets]
    if (bet_id.part or 0) >= max(len(bet_ids), 1) or (bet_id.part is None and len(bet_ids) > 1):
        raise OperatorError(f"choose one of the ids {', '.join(bet_ids) or operation_id}")
    return event, operation


def _narrowed(event: TimelineEvent, own: OperationFacts, final: OperationFacts) -> TimelineEvent:
    """Leave out an event's other operations. A node may have stopped before the bet had its id."""
    text = {"bet": own.result_text, "receipt": event.text}.get(event.kind, own.text)
    return replace(event, operations=(own if own.id else final,), block=final.block, text=text)


class _BetSteps:
    """Decides which of a table's events concern a bet, apart from those that carry it."""

    def __init__(
        self,
        events: Sequence[TimelineEvent],
        bet_id: BetId,
        operation: OperationFacts,
        end: BetEnd | None,
    ) -> None:
        self._bet_id, self._operation, self._end = bet_id, operation, end
        blocks = [
            each for each in events if operation.action_id in each.facts.get("action_ids", ())
        ]
        self._hashes = {event.facts["hash"] for event in blocks}
        self._reached: dict[str, TimelineEvent] = {}  # How each node came to have the bet's block.
        for event in events:
            if event.kind in {"final", "state-sync"} and event.block >= bet_id.height:
                self._reached.setdefault(event.node, event)
        in_session = [each for each in events if self._is_in_session(each)]
        self._rolls, self._closings = self._roll_blocks(in_session)
        closings = [
            each for each in events if each.kind == "final" and each.block in self._closings
        ]
        self._closing_hashes = {event.facts["hash"] for event in closings}
        steps = [*blocks, *(event for event in events if event.operations)]
        # A late bet may have been held up since the end of betting, before any node saw it.
        self._first_ms = min(event.ms for event in (*steps, *closings))
        self._last_ms = max(event.ms for event in steps)

    def _is_in_session(self, event: TimelineEvent) -> bool:
        session = self._operation.session
        is_of_roll = event.kind in {"roll", "betting-closed"}
        return is_of_roll and event.facts.get("session", session) == session

    def _roll_blocks(self, events: Sequence[TimelineEvent]) -> tuple[set[int], set[int]]:
        """Return the heights of the bet's rolls, and of the blocks that closed betting for them.

        Those are the rolls that affected the bet, or the one that a late bet missed. Without a
        replay, it is the next roll.
        """
        operation, height = self._operation, self._bet_id.height
        rolls, closings = _heights(events, "roll"), _heights(events, "betting-closed")
        pending = max(closings, default=0)
        if self._end is not None:
            chosen = [roll.height for roll in self._end.rolls]
            is_waiting = self._end.is_open and pending >= max([height, *rolls])
        elif operation.code in _LATE_CODES:
            missed = [each.block for each in events if each.facts.get("roll") == operation.for_roll]
            pending = _last(closings, height)
            chosen = (missed or [each for each in rolls if each > pending])[:1]
            is_waiting = not chosen
        else:
            chosen = [each for each in rolls if each > height and operation.code is None][:1]
            is_waiting = False
        closed = {_last(closings, each - 1) for each in chosen}
        return set(chosen), closed | {pending} if is_waiting else closed

    def includes(self, event: TimelineEvent) -> bool:
        """Return True if an event is a step of the bet, or may have delayed it."""
        facts, reached = event.facts, self._reached.get(event.node)
        match event.kind:
            case "proposal" | "vote" | "final":
                return facts.get("hash") in self._hashes
            case "blocks":
                is_needed = event.direction == "<" and (reached is None or event.ms <= reached.ms)
                return is_needed and not self._hashes.isdisjoint(facts.get("hashes", ()))
            case "betting-closed":
                return event.block in self._closings and self._is_in_session(event)
            case "reveal":
                return facts.get("hash") in self._closing_hashes
            case "roll":
                return event.block in self._rolls and self._is_in_session(event)
            case "state-sync":
                return event is reached
            case "phones":  # A node notes a change at its next sample.
                is_near = self._first_ms <= event.ms <= self._last_ms + 1_000 * SAMPLE_SECONDS
                return is_near and self._operation.author in facts.get("players", ())
            case _:
                until_ms = self._last_ms if reached is None else min(reached.ms, self._last_ms)
                return self._first_ms <= event.ms <= until_ms

    def outcomes_after(self, event: TimelineEvent) -> Iterator[TimelineEvent]:
        """Yield what a node's roll or final block has done to the bet."""
        if self._end is None or not event.is_replayed:
            return
        facts = {"author": self._operation.author, "bet_ids": [self._bet_id.text]}
        if event.kind == "final" and event.block == self._end.taken_down:
            text = "the bet left the layout before a roll decided it"
            yield replace(event, kind="taken-down", text=text, view=0).with_facts(facts)
        for roll in self._end.rolls if event.kind == "roll" else ():
            if (roll.height, roll.session) == (event.block, event.facts["session"]):
                payout = replace(event, kind="payout", text=roll.text)
                yield payout.with_facts(facts | _payout_facts(event, roll))


def _payout_facts(event: TimelineEvent, roll: BetRoll) -> Facts:
    of_roll = {name: value for name, value in event.facts.items() if name != "payouts"}
    return of_roll | {"chips": net_chips(roll.row), "returned": roll.row.returned}


def _heights(events: Sequence[TimelineEvent], kind: str) -> list[int]:
    return sorted({event.block for event in events if event.kind == kind})


def _last(heights: Sequence[int], height_max: int) -> int:
    return max((height for height in heights if height <= height_max), default=0)
