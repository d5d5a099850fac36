"""Timeline of one bet for `bitcraps log explain`: submitted, finalized, rolled and paid.

The agreed facts are the same ones that `bitcraps prove --bet` proves to a third party. The times
are those at which the recording node saw each event.
"""

from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from consensus.crypto.signing import Envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import Committed, Send
from consensus.protocol.messages import Certificate, FrameType, gossiped_actions
from consensus.vss.reveal import RevealPayload
from node.analysis.bet_delays import DelayTracker, delay_lines
from node.analysis.bet_transcript import explain_without_replay
from node.analysis.excerpts import from_block
from node.analysis.run_summaries import node_reports
from node.analysis.sources import Recording, RunStarted, Step
from node.analysis.tables import SHORT_ID_CHARS
from node.errors import OperatorError
from node.game.operations import PlaceBet, bets_of
from node.game.receipts import BetResult, RollResult, describe
from node.game.registry import outcome_name, valid_rules
from node.game.rules import BetKey, GameRules
from node.proofs.bet_outcome import BetId, BetTracker, ProvedRoll, ProvedSession
from node.proofs.prover import accepted_bet
from node.proofs.receipt import ExecutedOperation, find_operation, operation_text
from node.recording.entries import Input, InputKind
from node.recording.notes import Moved, decode_note
from node.recording.playback import submission_of
from node.recording.ring_buffer import Gap
from node.replica.effects import BlockExecuted
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.replica.state import ChainState
from node.time_format import format_date, format_exact_time
from node.views.wording import roll_text

_Blocks = Iterator[tuple[Committed, ChainState, Replica]]
"""The final blocks of a replay, each with the state after it and the replica that executed it.

A replica that catches up finalizes many blocks for one input, so its own state may be a later one.
"""


class BetRoll(NamedTuple):
    """A roll that affected a bet, with the bet's result as numbers and in words."""

    height: int
    session: int
    row: BetResult
    text: str


@dataclass(slots=True)
class BetEnd:
    """What became of a bet that the table accepted.

    Attributes:
        taken_down: The height of the block in which it left the layout undecided, or 0.
        is_open: True if it is still on the layout when the recording ends.
    """

    rolls: list[BetRoll] = field(default_factory=list)
    taken_down: int = 0
    is_open: bool = False


def bet_end(sources: Sequence[Recording], bet_id: BetId, since_ms: int) -> BetEnd | None:
    """Return the end of a bet that no node had finalized at `since_ms`, from any recording.

    Returns None if no recording can be replayed through the bet's block.
    """
    open_ends = []
    for source in sources:
        timeline = _BetTimeline(source, bet_id, since_ms)
        timeline.follow()
        if timeline.lines and not timeline.end.is_open:
            return timeline.end
        open_ends += [timeline.end] * bool(timeline.lines)
    return max(open_ends, key=lambda end: len(end.rolls), default=None)


def explain_bet(sources: Sequence[Recording], bet_id: BetId) -> tuple[list[str], list[str]]:
    """Return the timeline of a bet, one event per line, and then where it spent its time.

    The timeline comes from one recording: that of the player's own node, if it is among `sources`,
    because only that node saw the submission. If no recording can be replayed to the end of the
    bet, the second result has the reasons.

    Raises:
        OperatorError: No recording contains the bet.
    """
    gaps: list[str] = []
    timeline = next(filter(None, (_follow_bet(source, bet_id, gaps) for source in sources)), None)
    if timeline is None:
        gaps = [*dict.fromkeys(gaps)]
        if lines := gaps and explain_without_replay(sources, bet_id):
            return lines, gaps
        where = "the readable parts of " * bool(gaps) + "this recording"
        hint = "`bitcraps prove --list` shows the bet ids"
        raise OperatorError("; ".join([f"block {bet_id.height} is not in {where}: {hint}", *gaps]))
    for source in sources:
        if not timeline.is_own and timeline.player in source.slots:
            timeline = _follow_bet(source, bet_id, gaps) or timeline
    (report,) = node_reports([timeline.source])
    return [
        f"{format_date(timeline.final_ms)}, as seen by {timeline.observer}'s node:",
        *timeline.lines,
        *delay_lines(timeline.delays.phases, report.stalls, sources),
    ], []


def _follow_bet(source: Recording, bet_id: BetId, gaps: list[str]) -> _BetTimeline | None:
    """Replay a recording until the bet is decided, or else add to `gaps` and return None."""
    timeline = _BetTimeline(source, bet_id)
    timeline.follow()
    if timeline.lines and not timeline.is_cut_off:
        return timeline
    gaps += timeline.gaps
    return None


class _BetTimeline:
    """Replays a recording and collects the lines that concern one bet."""

    def __init__(self, source: Recording, bet_id: BetId, since_ms: int = 0) -> None:
        self.source = source
        self.end = BetEnd()
        self._since_ms = since_ms
        self.lines: list[str] = []
        self.final_ms = 0
        """Wall-clock time at which this node finalized the block that placed the bet."""
        self.player = 0
        """The slot of the player who placed the bet."""
        self.is_own = False
        """True if the recording comes from the node of the player who placed the bet."""
        self.gaps: list[str] = []
        self.is_cut_off = False
        """True if one of `gaps` came while the bet was open."""
        self.observer = "a new player"
        self.delays = DelayTracker(bet_id.height)
        self._bet_id = bet_id
        self._ms = 0
        # When the local player submitted each operation.
        self._submitted_ms: defaultdict[AnyOperation, list[int]] = defaultdict(list)
        self._first_seen_ms: dict[bytes, int] = {}  # When this node first saw each action.
        # Numbers of the pending beacon rolls for the bet's session.
        self._pending_rolls: list[int] = []
        # Lines about the pending roll. They are discarded if it does not affect the bet.
        self._pending_lines: list[str] = []

    def follow(self) -> None:
        """Replay up to the bet's block, and from there until the bet has ended."""
        blocks = self._replay()
        for block, state, replica in blocks:
            if block.height == self._bet_id.height:
                done = find_operation(block.body, state.result, self._bet_id.index)
                self._describe_submission(done, block, replica)
                if bets_of(done.operation) and not done.receipt.code:
                    self._follow_to_end(accepted_bet(done, self._bet_id), state, blocks)
                return

    def _replay(self) -> _Blocks:
        """Yield each final block once, and note the inputs between them."""
        finalized, height = deque[tuple[Committed, ChainState]](), 0
        for step in from_block(self.source, self._bet_id.height).replay(since_ms=self._since_ms):
            if isinstance(step, Gap):
                self.gaps.append(step.text)
                self.is_cut_off = bool(self.lines)
            if self.is_cut_off:
                return
            if isinstance(step, RunStarted) and step.playback:
                finalized.clear()
                step.playback.replica.on_final = lambda block, state, _: finalized.append(
                    (block, state)
                )
            if not isinstance(step, Step):
                continue
            self._record_input(step)
            for effect in step.effects:
                if isinstance(effect, Send):
                    self._record_action(effect.frame)
                elif isinstance(effect, BlockExecuted):
                    block, state = finalized.popleft()
                    if self.lines and block.height > height + 1:
                        self.gaps.append(
                            f"a node skipped blocks {height + 1} to {block.height - 1}"
                        )
                        self.is_cut_off = True
                        return
                    if block.height > height:  # A node may finalize a block again after a crash.
                        height = block.height
                        yield block, state, step.playback.replica

    def _record_input(self, step: Step) -> None:
        replica, entry = step.playback.replica, step.entry
        self._ms = entry.wall_ms
        self.delays.observe(step)
        for ticket, operation in entry.arguments if entry.kind == InputKind.SUBMIT else ():
            self._submitted_ms[submission_of(ticket, operation).operation].append(self._ms)
        for _, frame in entry.arguments if entry.kind == InputKind.RECEIVE else ():
            self._record_action(frame)
        for frame_type, message in step.messages if self._pending_rolls else ():
            if frame_type is FrameType.REVEAL and isinstance(message, Envelope):
                with suppress(DecodeError):  # A peer may send malformed messages.
                    self._record_reveal(message, replica)

    def _record_action(self, frame: bytes) -> None:
        with suppress(DecodeError):
            for envelope in () if self.lines else gossiped_actions(frame):
                self._first_seen_ms.setdefault(envelope, self._ms)

    def _add_line(self, text: str) -> None:
        self.lines.append(_line(self._ms, text))

    def _record_reveal(self, message: Envelope, replica: Replica) -> None:
        validator = replica.validators.index_of_kid.get(message.kid)
        roll = decode_as(message.payload, RevealPayload).roll
        if validator is not None and roll in self._pending_rolls:
            name = replica.final.membership.validator_name(validator)
            self._pending_lines.append(_line(self._ms, f"received {name}'s dice shares"))

    def _describe_submission(
        self, done: ExecutedOperation, block: Committed, replica: Replica
    ) -> None:
        """Add the lines from the submission of an operation to its result."""
        membership, rules = replica.final.membership, valid_rules(replica.setup.params)
        name = membership.members[done.player].nickname
        text = operation_text(done.operation, rules, membership.names())
        self.final_ms = now_ms = self._ms
        self.player, self.is_own = done.player, done.player == replica.player
        if replica.player is not None:
            self.observer = membership.members[replica.player].nickname
        seen_ms = self._first_seen_ms.get(block.body.actions[done.action])
        # The player may have submitted the same operation again while this one was pending.
        submissions = self._submitted_ms[done.operation] if self.is_own else ()
        submitted_ms = max((ms for ms in submissions if ms <= (seen_ms or now_ms)), default=None)
        self.delays.on_final(block, submitted_ms, seen_ms)
        if submitted_ms is not None:
            self.lines.append(_line(submitted_ms, f"{name} submitted a request to {text}"))
        seen_ms = seen_ms or self.delays.proposed_ms(block) or now_ms
        request = "" if submitted_ms is not None else f" to {text}"
        self.lines.append(_line(seen_ms, f"this node first saw {name}'s signed action{request}"))
        leader = membership.validator_name(block.header.proposer)
        votes = ""
        if block.certificate:
            signers = decode_as(block.certificate, Certificate).signers
            signer_count = sum(byte.bit_count() for byte in signers)
            votes = f" and finalized by {signer_count} of {len(membership.validator_slots)}"
        self._add_line(f"it became final in block {block.height}, proposed by {leader}{votes}")
        if done.receipt.code:
            self._add_line(f"the table refused it: {describe(done.receipt, rules)}")

    def _follow_to_end(self, placed: PlaceBet, start: ChainState, blocks: _Blocks) -> None:
        """Describe the effect of `blocks` on a bet that is on the layout in `start`."""
        tracker, slot = BetTracker(self.player, placed, self._bet_id), placed.session
        session = ProvedSession.of(start, slot)
        for block, state, replica in blocks:
            for roll in state.result.rolls:
                if roll.session == slot:
                    proved = ProvedRoll(height=block.height, result=roll, proved=session)
                    self._describe_roll(tracker, proved, state, valid_rules(replica.setup.params))
            if tracker.is_decided:
                table = replica.setup.chain_id.hex()[:SHORT_ID_CHARS]
                command = f"bitcraps prove --table {table} --bet {self._bet_id.text}"
                file = f"{table}-{self._bet_id.text}.proof"  # `--out` replaces no file.
                self.lines.append(f"proof: {command} --out {file}; bitcraps verify {file}")
                return
            if slot in state.result.closed:
                self.delays.on_betting_closed()
                closed = state.closed
                self._pending_rolls = [number for number in closed if slot in closed[number]]
                self._pending_lines.append(
                    _line(self._ms, f"betting closed in block {block.height}")
                )
            session = ProvedSession.of(state, slot)
            if tracker.find(session) is None:
                self.end.taken_down = block.height
                self._add_line(
                    f"the bet was taken down in block {block.height}, before a roll decided it"
                )
                return
        self.end.is_open = True
        self.lines.append("the bet is still on the layout at the end of the recording")
        if _has_moved(self.source):
            command = f"bitcraps prove --bet {self._bet_id.text}"
            self.lines.append(f"the game then moved to another table: `{command}` follows it there")

    def _describe_roll(
        self, tracker: BetTracker, roll: ProvedRoll, state: ChainState, rules: GameRules
    ) -> None:
        self.delays.on_roll()
        name = outcome_name(rules, roll.result.dice)
        dice = roll_text(roll.result.dice, name)
        if tracker.row_of(roll.result, roll.proved) is None:
            change = _board_change_text(roll.result, roll.proved)
            self._add_line(f"rolled {dice}{change}, which did not affect the bet")
        else:
            self.lines += self._pending_lines
            tracker.apply_roll(roll)
            text = self._payout_text(tracker, state, rules)
            self.end.rolls.append(BetRoll(roll.height, roll.result.session, tracker.rows[-1], text))
            self._add_line(f"rolled {dice}: {text}")
        self._pending_rolls, self._pending_lines = [], []

    def _payout_text(self, tracker: BetTracker, state: ChainState, rules: GameRules) -> str:
        row = tracker.rows[-1]
        if row.lost:
            outcome = f"the bet lost {row.lost:,}"
        elif row.profit:
            outcome = f"the bet won {row.profit:,}"
        elif row.returned:
            outcome = f"the bet's {row.returned:,} chips were returned"
        else:
            outcome = f"the bet moved to {rules.bet_name(BetKey(row.new_kind, row.new_number))}"
        stack = f"{state.game.accounts[row.player].chips:,} after block {tracker.height}"
        if row.returned:
            return f"{outcome}; {row.returned:,} chips went to the player's stack, which is {stack}"
        return f"{outcome}; the player's stack is {stack}"


def _has_moved(source: Recording) -> bool:
    return any(
        isinstance(decode_note(entry.arguments[0][1]), Moved)
        for run in source.runs()
        for entry in run.read()
        if isinstance(entry, Input) and entry.kind == InputKind.NOTE
    )


def _board_change_text(roll: RollResult, proved: ProvedSession) -> str:
    """Return the new state of the game's board in parentheses, or "" if it is unchanged.

    The board is what the game remembers between rolls, such as the point.
    """
    assert proved.session is not None, "a roll belongs to a session"
    old_label, new_label = (
        proved.session.rules.board_labels(board)[:1] for board in (roll.board_before, roll.board)
    )
    return f" ({new_label[0]})" if new_label and new_label != old_label else ""


def _line(ms: int, text: str) -> str:
    return f"{format_exact_time(ms)}  {text}"
