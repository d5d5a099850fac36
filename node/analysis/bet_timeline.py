"""Timeline of one bet for `bitcraps log explain`: submitted, finalized, rolled and paid.

The agreed facts are the same ones that `bitcraps prove --bet` proves to a third party. The times
are those at which the recording node saw each event.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress

from consensus.crypto.signing import Envelope, parse_envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import Committed, Send
from consensus.protocol.messages import Certificate, FrameType
from consensus.vss.reveal import RevealPayload
from node.analysis.bet_delays import DelayTracker, delay_lines
from node.analysis.run_summaries import node_report
from node.analysis.sources import Recording, Step
from node.errors import OperatorError
from node.game.operations import PlaceBet, bets_of
from node.game.receipts import RollResult, describe
from node.game.registry import valid_rules
from node.game.rules import BetKey, GameRules
from node.proofs.bet_outcome import BetId, BetTracker, ProvedRoll, ProvedSession
from node.proofs.receipt import operation_text
from node.recording.entries import InputKind
from node.recording.playback import submission_of
from node.replica.effects import BlockExecuted
from node.replica.mempool import ActionBody, AnyOperation
from node.replica.replica import Replica
from node.time_format import format_date, format_exact_time


def explain_bet(sources: Sequence[Recording], bet_id: BetId) -> list[str]:
    """Return the timeline of a bet, one event per line, and then where it spent its time.

    The timeline comes from one recording: that of the player's own node, if it is among `sources`,
    because only that node saw the submission.

    Raises:
        OperatorError: No recording contains the bet.
    """
    timeline = next(filter(None, (_follow_bet(source, bet_id) for source in sources)), None)
    if timeline is None:
        raise OperatorError(
            f"block {bet_id.height} is not in this recording: `bitcraps prove --list` shows "
            "the bet ids"
        )
    for source in sources:
        if not timeline.is_own and timeline.player in source.slots:
            timeline = _follow_bet(source, bet_id) or timeline
    if not timeline.is_complete:
        timeline.lines.append("the bet is still on the layout at the end of the recording")
    return [
        f"{format_date(timeline.final_ms)}, as seen by {timeline.observer}'s node:",
        *timeline.lines,
        *delay_lines(timeline.delays.phases, node_report(timeline.source).stalls, sources),
    ]


def _follow_bet(source: Recording, bet_id: BetId) -> "_BetTimeline | None":
    """Replay a recording until the bet is decided. Return None if it lacks the bet's block."""
    timeline = _BetTimeline(source, bet_id)
    for item in source.replay():
        if isinstance(item, Step):
            timeline.process(item)
            if timeline.is_complete:
                break
    return timeline if timeline.lines else None


class _BetTimeline:
    """Consumes the steps of a replay and collects the lines that concern one bet."""

    def __init__(self, source: Recording, bet_id: BetId) -> None:
        self.source = source
        self.lines: list[str] = []
        self.is_complete = False
        self.final_ms = 0
        """Wall-clock time at which this node finalized the block that placed the bet."""
        self.player = 0
        """The slot of the player who placed the bet."""
        self.is_own = False
        """True if the recording comes from the node of the player who placed the bet."""
        self.observer = "a new player"
        self.delays = DelayTracker(bet_id.height)
        self._bet_id = bet_id
        self._ms = 0
        # When the local player submitted each operation.
        self._submitted_ms: defaultdict[AnyOperation, list[int]] = defaultdict(list)
        self._first_seen_ms: dict[bytes, int] = {}  # When this node first saw each action.
        self._block: Committed | None = None
        self._tracker: BetTracker | None = None
        self._slot = 0
        self._previous_session: ProvedSession | None = None  # The session after the previous block.
        # Numbers of the pending beacon rolls for the bet's session.
        self._pending_rolls: dict[int, None] = {}
        # Lines about the pending roll. They are discarded if it does not affect the bet.
        self._pending_lines: list[str] = []

    def process(self, step: Step) -> None:
        """Process one replayed input and its effects."""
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
        for effect in step.effects:
            match effect:
                case Send(_, frame):
                    self._record_action(frame)
                case Committed():
                    self._block = effect
                case BlockExecuted(height) if height == self._bet_id.height:
                    self._on_bet_block(effect, replica)
                case BlockExecuted() if self._tracker is not None and not self.is_complete:
                    self._on_later_block(effect, replica, self._tracker)
                case _:
                    pass

    def _record_action(self, frame: bytes) -> None:
        if self._tracker is None and frame[:1] == bytes((FrameType.ACTION,)):
            self._first_seen_ms.setdefault(frame[1:], self._ms)

    def _format_line(self, text: str) -> str:
        return f"{format_exact_time(self._ms)}  {text}"

    def _add_line(self, text: str) -> None:
        self.lines.append(self._format_line(text))

    def _record_reveal(self, message: Envelope, replica: Replica) -> None:
        validator = replica.validators.index_of_kid.get(message.kid)
        roll = decode_as(message.payload, RevealPayload).roll
        if validator is not None and roll in self._pending_rolls:
            membership = replica.final.membership
            name = membership.members[membership.validator_slots[validator]].nickname
            self._pending_lines.append(self._format_line(f"received {name}'s dice shares"))

    # Placing the bet.

    def _on_bet_block(self, executed: BlockExecuted, replica: Replica) -> None:
        """Find the bet in the block that placed it, and add its submission to the timeline.

        The timeline ends here if the table refused the bet.
        """
        assert self._block is not None, "a block is finalized before it is executed"
        self.final_ms = self._ms
        index, wanted_index = 0, self._bet_id.index
        for envelope, (player, _, receipts) in zip(
            self._block.body.actions, executed.result.actions, strict=True
        ):
            operations = decode_as(parse_envelope(envelope).payload, ActionBody).operations
            if wanted_index < index + len(operations):
                operation = operations[wanted_index - index]
                receipt = receipts[wanted_index - index]
                rules = valid_rules(replica.setup.params.rules)
                self._describe_submission(operation, envelope, player, replica, rules)
                if receipt.code:
                    self._add_line(f"the table refused it: {describe(receipt, rules)}")
                    self.is_complete = True
                else:
                    self._start_tracking(operation, player, replica)
                return
            index += len(operations)
        raise OperatorError(
            f"block {self._bet_id.height} has no operation {wanted_index}: it has only {index}"
        )

    def _describe_submission(
        self,
        operation: AnyOperation,
        envelope: bytes,
        player: int,
        replica: Replica,
        rules: GameRules,
    ) -> None:
        block, membership, now_ms = self._block, replica.final.membership, self._ms
        assert block is not None, "a block is finalized before it is executed"
        name = membership.members[player].nickname
        text = operation_text(operation, rules, membership.names())
        self.player, self.is_own = player, player == replica.player
        if replica.player is not None:
            self.observer = membership.members[replica.player].nickname
        seen_ms = self._first_seen_ms.get(envelope)
        # The player may have submitted the same operation again while this one was pending.
        submissions = self._submitted_ms[operation] if self.is_own else ()
        submitted_ms = max((ms for ms in submissions if ms <= (seen_ms or now_ms)), default=None)
        self.delays.on_final(block, submitted_ms, seen_ms)
        if submitted_ms is not None:
            self._ms = submitted_ms
            self._add_line(f"{name} submitted a request to {text}")
        self._ms = seen_ms or self.delays.proposed_ms(block) or now_ms
        request = "" if submitted_ms is not None else f" to {text}"
        self._add_line(f"this node first saw {name}'s signed action{request}")
        self._ms = now_ms
        leader = membership.members[membership.validator_slots[block.header.proposer]].nickname
        votes = ""
        if block.certificate:
            signers = decode_as(block.certificate, Certificate).signers
            signer_count = sum(byte.bit_count() for byte in signers)
            votes = f" and finalized by {signer_count} of {len(membership.validator_slots)}"
        self._add_line(f"it became final in block {block.height}, proposed by {leader}{votes}")

    def _start_tracking(self, operation: AnyOperation, player: int, replica: Replica) -> None:
        """Start tracking the bet that `operation` placed, or end the timeline if it placed none."""
        bets = bets_of(operation)
        if len(bets) > 1 and (self._bet_id.part is None or self._bet_id.part >= len(bets)):
            names = ", ".join(f"{self._bet_id.text}.{part}" for part in range(len(bets)))
            raise OperatorError(f"{self._bet_id.text} placed several bets: choose one of {names}")
        if not bets:
            self.is_complete = True
            return
        placed: PlaceBet = bets[self._bet_id.part or 0]
        self._slot = placed.session
        self._tracker = BetTracker(player, placed, self._bet_id)
        self._previous_session = self._proved_session(replica)

    # Following the bet to its end.

    def _proved_session(self, replica: Replica) -> ProvedSession:
        state = replica.final
        return ProvedSession(
            height=state.height, slot=self._slot, session=state.game.sessions[self._slot]
        )

    def _on_later_block(
        self, executed: BlockExecuted, replica: Replica, tracker: BetTracker
    ) -> None:
        """Describe the effect of the next executed block on the bet."""
        result, before = executed.result, self._previous_session
        assert before is not None, "the session was recorded when the bet was placed"
        for roll in result.rolls:
            if roll.session == self._slot:
                self._pending_rolls.clear()
                self.delays.on_roll()
                if tracker.row_of(roll) is None:
                    self._pending_lines.clear()
                    board_change = _board_change_text(roll, before)
                    self._add_line(
                        f"rolled {_dice_text(roll)}{board_change}, which did not affect the bet"
                    )
                else:
                    self.lines += self._pending_lines
                    self._pending_lines.clear()
                    tracker.apply_roll(
                        ProvedRoll(height=executed.height, result=roll, proved=before)
                    )
                    self._describe_payout(tracker, roll, replica)
        if self._slot in result.closed:
            self.delays.on_betting_closed()
            self._pending_rolls = {
                number: None
                for number, slots in replica.final.closed.items()
                if self._slot in slots
            }
            self._pending_lines.append(
                self._format_line(f"betting closed in block {executed.height}")
            )
        self._previous_session = self._proved_session(replica)
        if not self.is_complete and tracker.find(self._previous_session) is None:
            self._add_line(
                f"the bet was taken down in block {executed.height}, before a roll decided it"
            )
            self.is_complete = True

    def _describe_payout(self, tracker: BetTracker, roll: RollResult, replica: Replica) -> None:
        row, rules = tracker.rows[-1], valid_rules(replica.setup.params.rules)
        if row.lost:
            outcome = f"the bet lost {row.lost:,}"
        elif row.profit:
            outcome = f"the bet won {row.profit:,}"
        elif row.returned:
            outcome = f"the bet's {row.returned:,} chips were returned"
        else:
            outcome = f"the bet moved to {rules.bet_name(BetKey(row.new_kind, row.new_number))}"
        stack = f"{replica.final.game.accounts[self.player].chips:,} after block {tracker.height}"
        if row.returned:
            stack = f"{row.returned:,} chips went to the player's stack, which is {stack}"
        else:
            stack = f"the player's stack is {stack}"
        self._add_line(f"rolled {_dice_text(roll)}: {outcome}; {stack}")
        if tracker.is_decided:
            self.is_complete = True
            bet_id = self._bet_id.text
            self.lines.append(
                f"proof: bitcraps prove --bet {bet_id} > bet.proof; bitcraps verify bet.proof"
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


def _dice_text(roll: RollResult) -> str:
    return " ".join(map(str, roll.dice))
