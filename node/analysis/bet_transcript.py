"""Timeline of one bet for `bitcraps log explain`, from recordings that cannot be replayed.

Only the rules tell whether the table accepted a bet, and which roll decided it. This timeline
therefore has the bet's block and the rolls after it.
"""

from collections.abc import Sequence

from consensus.encoding import INT_MAX
from node.analysis.merge import merged_events
from node.analysis.roster import Roster
from node.analysis.sources import Recording
from node.analysis.timeline import EventFilter
from node.analysis.transcript import SeenBlock, Transcript
from node.errors import OperatorError
from node.proofs.bet_outcome import BetId
from node.recording.entries import Input, RunStart
from node.time_format import format_date, format_exact_time
from node.views.wording import name_at

ROLLS_MAX = 10
"""The most rolls that are listed after a bet. Few bets stay on the layout for longer."""


def explain_without_replay(sources: Sequence[Recording], bet_id: BetId) -> list[str]:
    """Return the timeline of a bet, or [] if no recording has its block.

    Raises:
        OperatorError: The block has no such operation.
    """
    height = bet_id.height
    found = [(source, *each) for source in sources if (each := _final_block(source, height))]
    if not found:
        return []
    source, block, roster = max(found, key=lambda each: each[1].body is not None)
    event_filter = EventFilter(kinds=("final", "betting-closed", "roll"), blocks=(height, INT_MAX))
    lines, rolls = list[str](), 0
    for event, _ in merged_events([source], event_filter):
        time = format_exact_time(event.ms)
        if event.kind == "final" and event.block == height:
            lines.append(f"{format_date(event.ms)}, as seen by {event.node}'s node:")
            lines.append(f"{time}  {_block_text(block, roster, bet_id)}")
        elif event.kind == "betting-closed" and lines:
            lines.append(f"{time}  betting closed in block {event.block}")
        elif event.kind == "roll" and lines and event.block > height:
            lines.append(f"{time}  block {event.block}: roll {event.text}")
            if (rolls := rolls + 1) == ROLLS_MAX:
                break
    return lines


def _final_block(source: Recording, height: int) -> tuple[SeenBlock, Roster] | None:
    for run in source.runs():
        transcript = None
        for entry in run.read():
            if isinstance(entry, RunStart):
                transcript = Transcript(entry, run.recorded.last_reports())
            elif isinstance(entry, Input) and transcript:
                for block in transcript.read(entry):
                    if isinstance(block, SeenBlock) and block.height == height:
                        return block, transcript.roster
    return None


def _block_text(block: SeenBlock, roster: Roster, bet_id: BetId) -> str:
    if block.body is None:
        return (
            f"block {block.height} became final; this node proposed it, so only the recordings of "
            "the other nodes have its contents"
        )
    operations = [each for action in block.body.actions for each in roster.operations(action)]
    if bet_id.index >= len(operations):
        raise OperatorError(
            f"block {block.height} has no operation {bet_id.index}: it has only {len(operations)}"
        )
    slot, operation = operations[bet_id.index]
    name = name_at(roster.names, None if slot < 0 else slot)
    return f"{name}'s request to {roster.text_of(operation)} became final in block {block.height}"
