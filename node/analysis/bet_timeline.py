"""The life of one bet, in sentences: asked for, signed, final, closed, thrown and paid.

What the table agreed on is what `bitcraps prove --bet` proves to a stranger; the times at which things came to
a node are that node's own.
"""

from contextlib import suppress

from consensus.crypto.signing import Envelope, parse_envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import Committed, Send
from consensus.protocol.messages import Certificate, FrameType
from consensus.vss.reveal import RevealPayload
from node.analysis.sources import Recording, Step, play
from node.analysis.time_format import clock, day
from node.errors import OperatorError
from node.game.operations import PlaceBet, bets_of
from node.game.receipts import RollResult, describe
from node.game.registry import rules_of_table
from node.game.rules import BetKey, GameRules
from node.proofs.bet_outcome import BetName, BetTrail, ProvedGame, ProvedRoll
from node.proofs.receipt import operation_text
from node.recording.entries import Kind
from node.recording.playback import submission_of
from node.recording.ring_buffer import read_entries
from node.replica.effects import Played
from node.replica.mempool import ActionBody, AnyOperation
from node.replica.replica import Replica


def explain_bet(source: Recording, name: BetName) -> list[str]:
    """Return the life of a bet as a node saw it, a sentence a line.

    Raises:
        OperatorError: There is no such bet in the recording.
    """
    life = _Life(name)
    for told in play(read_entries(source.files)):
        if isinstance(told, Step):
            life.take(told)
            if life.is_over:
                break
    if life.lines and not life.is_over:
        life.lines.append("it still lies on the layout where the recording ends")
    if not life.lines:
        raise OperatorError(
            f"block {name.height} is not in this recording: `bitcraps prove --list` names the bets"
        )
    return [f"{day(life.final_ms)}:", *life.lines]


class _Life:
    """Goes along with a recording and takes down what concerns the bet."""

    def __init__(self, name: BetName) -> None:
        self.lines: list[str] = []
        self.is_over = False
        self.final_ms = 0
        """When the block that placed it was final here."""
        self._name = name
        self._ms = 0
        self._asked: dict[AnyOperation, int] = {}  # when the player here asked for it last
        self._seen: dict[bytes, int] = {}  # when this node had an action first
        self._block: Committed | None = None
        self._trail: BetTrail | None = None
        self._player = self._slot = 0
        self._before: ProvedGame | None = None  # the game behind the last block
        self._rolls: dict[int, None] = {}  # the joint rolls in which it is thrown for
        self._told: list[str] = []  # of the roll under way: of no use if it decides nothing

    def take(self, step: Step) -> None:
        """Take an input and what it led to."""
        replica, given = step.played.replica, step.given
        self._ms = given.wall_ms
        for ticket, operation in given.given if given.kind == Kind.SUBMIT else ():
            self._asked[submission_of(ticket, operation).operation] = self._ms
        for _, frame in given.given if given.kind == Kind.RECEIVE else ():
            self._see(frame)
        for number, message in step.heard if self._rolls else ():
            if number is FrameType.REVEAL and isinstance(message, Envelope):
                with suppress(DecodeError):  # a peer may say anything
                    self._note_share(message, replica)
        for effect in step.effects:
            match effect:
                case Send(_, frame):
                    self._see(frame)
                case Committed():
                    self._block = effect
                case Played(height) if height == self._name.height:
                    self._place(effect, replica)
                case Played() if self._trail is not None and not self.is_over:
                    self._follow(effect, replica, self._trail)
                case _:
                    pass

    def _see(self, frame: bytes) -> None:
        if self._trail is None and frame[0] == FrameType.ACTION:
            self._seen.setdefault(frame[1:], self._ms)

    def _line(self, text: str) -> str:
        return f"{clock(self._ms)}.{self._ms % 1_000:03}  {text}"

    def _say(self, text: str) -> None:
        self.lines.append(self._line(text))

    def _note_share(self, message: Envelope, replica: Replica) -> None:
        who = replica.validators.index_of_kid.get(message.kid)
        roll = decode_as(message.payload, RevealPayload).roll
        if who is not None and roll in self._rolls:
            membership = replica.final.membership
            name = membership.members[membership.voters[who]].nickname
            self._told.append(self._line(f"{name}'s shares of the dice were here"))

    # The beginning.

    def _place(self, played: Played, replica: Replica) -> None:
        """Find the operation in its block, and say how it got there."""
        assert self._block is not None, "a block is final before it is played"
        self.final_ms = self._ms
        index, wanted = 0, self._name.index
        for envelope, (player, _, receipts) in zip(
            self._block.body.actions, played.result.actions, strict=True
        ):
            operations = decode_as(parse_envelope(envelope).payload, ActionBody).operations
            if wanted < index + len(operations):
                operation, receipt = operations[wanted - index], receipts[wanted - index]
                rules = rules_of_table(replica.setup.params.rules)
                assert not isinstance(rules, str), rules
                self._tell_beginning(operation, envelope, player, replica, rules)
                if receipt.code:
                    self._say(f"the table refused it: {describe(receipt, rules)}")
                    self.is_over = True
                else:
                    self._begin(operation, player, replica)
                return
            index += len(operations)
        raise OperatorError(f"block {self._name.height} has {index} operations and no {wanted}")

    def _tell_beginning(
        self,
        operation: AnyOperation,
        envelope: bytes,
        player: int,
        replica: Replica,
        rules: GameRules,
    ) -> None:
        block, membership, now_ms = self._block, replica.final.membership, self._ms
        assert block is not None, "a block is final before it is played"
        name = membership.members[player].nickname
        asked_ms = self._asked.get(operation) if player == replica.player else None
        if asked_ms is not None:
            self._ms = asked_ms
            self._say(f"{name} asked here to {operation_text(operation, rules)}")
        self._ms = self._seen.get(envelope, now_ms)
        asks = "" if asked_ms is not None else f", to {operation_text(operation, rules)}"
        self._say(f"{name}'s signed action was here{asks}")
        self._ms = now_ms
        leader = membership.members[membership.voters[block.header.proposer]].nickname
        votes = ""
        if block.certificate:
            signers = decode_as(block.certificate, Certificate).signers
            votes = f" and {sum(byte.bit_count() for byte in signers)} of {len(membership.voters)} finalized"
        self._say(f"block {block.height} with it was final, which {leader} proposed{votes}")

    def _begin(self, operation: AnyOperation, player: int, replica: Replica) -> None:
        """Begin to follow the bet, if it is one."""
        bets = bets_of(operation)
        if len(bets) > 1 and (self._name.part is None or self._name.part >= len(bets)):
            names = ", ".join(f"{self._name.text}.{part}" for part in range(len(bets)))
            raise OperatorError(f"{self._name.text} placed several bets: name one of {names}")
        if not bets:
            self.is_over = True
            return
        placed: PlaceBet = bets[self._name.part or 0]
        self._player, self._slot = player, placed.session
        self._trail = BetTrail(player, placed, self._name)
        self._before = self._game(replica)

    # The way to its end.

    def _game(self, replica: Replica) -> ProvedGame:
        state = replica.final
        return ProvedGame(
            height=state.height, slot=self._slot, session=state.game.sessions[self._slot]
        )

    def _follow(self, played: Played, replica: Replica, trail: BetTrail) -> None:
        """Go on behind one more block."""
        result, before = played.result, self._before
        assert before is not None, "a bet lies in a game"
        for roll in result.rolls:
            if roll.session == self._slot:
                self._rolls.clear()
                if trail.row_of(roll) is None:
                    self._told.clear()
                    news = _news(roll, before)
                    self._say(f"the dice were {_dice(roll)}{news}, which decided nothing for it")
                else:
                    self.lines += self._told
                    self._told.clear()
                    trail.follow(ProvedRoll(height=played.height, result=roll, game=before))
                    self._pay(trail, roll, replica)
        if self._slot in result.closed:
            self._rolls = {
                number: None
                for number, slots in replica.final.closed.items()
                if self._slot in slots
            }
            self._told.append(self._line(f"betting closed with block {played.height}"))
        self._before = self._game(replica)
        if not self.is_over and trail.find(self._before) is None:
            self._say(f"it came down with block {played.height}, before a roll decided it")
            self.is_over = True

    def _pay(self, trail: BetTrail, roll: RollResult, replica: Replica) -> None:
        row, rules = trail.rows[-1], rules_of_table(replica.setup.params.rules)
        assert not isinstance(rules, str), rules
        if row.lost:
            became = f"it lost {row.lost:,}"
        elif row.profit:
            became = f"it won {row.profit:,}"
        elif row.returned:
            became = f"its {row.returned:,} chips came back"
        else:
            became = f"it moved to {rules.bet_name(BetKey(row.new_kind, row.new_number))}"
        rack = f"{replica.final.game.accounts[self._player].chips:,} behind block {trail.height}"
        if row.returned:
            rack = f"{row.returned:,} chips went to the rack, which holds {rack}"
        else:
            rack = f"the rack holds {rack}"
        self._say(f"the dice were {_dice(roll)}: {became}; {rack}")
        if trail.is_decided:
            self.is_over = True
            name = self._name.text
            self.lines.append(
                f"proof: bitcraps prove --bet {name} > bet.proof; bitcraps verify bet.proof"
            )


def _news(roll: RollResult, game: ProvedGame) -> str:
    """Return what a roll has changed of the game, such as the point that a bet waits for from now on."""
    assert game.session is not None, "dice are thrown in a game"
    was, now = (game.session.rules.board_texts(one)[:1] for one in (roll.board_before, roll.board))
    return f" ({now[0]})" if now and now != was else ""


def _dice(roll: RollResult) -> str:
    return " ".join(map(str, roll.dice))
