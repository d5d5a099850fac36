"""The facts of timeline events as named fields, for `log show --json` and `log show --bet`.

A bet gets its id only when its block is final. All events of one operation therefore share one
`OperationFacts`, which is completed then.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from typing import Any, TypeAlias

import msgspec

from consensus.crypto.signing import Envelope, KeyId, parse_envelope
from consensus.encoding import DecodeError, Uint, decode, decode_as
from consensus.protocol.messages import (
    Blocks,
    Body,
    Certificate,
    Draft,
    FrameType,
    GuestBatch,
    Message,
    Proposal,
    VoteKind,
    block_hash,
    parse_vote,
)
from consensus.vss.reveal import RevealPayload
from node.analysis.describer import (
    RECENT_MAX,
    BetOperation,
    decode_body,
    gains_in,
    net_chips,
    parse_once,
)
from node.analysis.roster import UNKNOWN_OPERATION, to_operation
from node.game.operations import bets_of
from node.game.receipts import Receipt, RollResult, describe
from node.game.registry import outcome_name
from node.game.rules import BetKey, GameRules
from node.proofs.bet_outcome import BetId
from node.proofs.receipt import named_slots, operation_text
from node.replica.mempool import AnyOperation
from node.views.wording import name_at

Facts: TypeAlias = dict[str, Any]
ACTION_ID_BYTES = 8
ACTIONS_KEPT_MAX = 100_000
"""More actions than one run has. It bounds the memory of `log show --follow`."""


class BetFacts(msgspec.Struct, omit_defaults=True, gc=False):
    """One bet that an operation asks for."""

    name: str
    chips: int
    id: str = ""


class OperationFacts(msgspec.Struct, omit_defaults=True, gc=False):
    """What one node has learned about an operation. A field is unset until then.

    Attributes:
        author: The player whose key the action names. Only a final action is known to be genuine.
        action_id: A hash of the signer and the payload, which is the same at every node.
        seq: The action's sequence number.
        position: The index of the operation in its action.
        session: The session's slot, if the operation makes, changes or takes down a bet.
        for_roll: The only roll for which such an operation may apply, or 0 for any.
        block: The height of the final block that executed the operation.
        code: The code of the operation's receipt, which is 0 if the table accepted it.
    """

    text: str
    author: str = ""
    action_id: str = ""
    seq: int = 0
    position: int | None = None
    session: int | None = None
    for_roll: int = 0
    bets: tuple[BetFacts, ...] = ()
    id: str = ""
    block: int = 0
    code: int | None = None
    refusal: str = ""

    @property
    def result_text(self) -> str:
        """The operation in words, with the reason if it was refused."""
        return f"{self.text} (refused: {self.refusal})" if self.refusal else self.text


Operations: TypeAlias = tuple[OperationFacts, ...]


def pack_facts(facts: Facts) -> bytes:
    """Encode facts for `TimelineEvent.packed_facts`."""
    return msgspec.msgpack.encode(facts) if facts else b""


def action_id(action: bytes) -> str:
    """Return the id of a signed action; raise `DecodeError` if it is no envelope."""
    return _id_of(parse_envelope(action))


def _id_of(envelope: Envelope) -> str:
    return blake2b(envelope.kid + envelope.payload, digest_size=ACTION_ID_BYTES).hexdigest()


def block_facts(digest: bytes, body: Body | None) -> Facts:
    """Return the hash of a block, and the ids of its actions if they are known and well-formed."""
    facts: Facts = {"hash": digest.hex()}
    if body is not None:
        with suppress(DecodeError):
            facts["action_ids"] = [*map(action_id, body.actions)]
    return facts


def operations_facts(operations: Operations) -> Facts:
    """Return the operations, their bets' ids, and the author, id and number that they share."""
    facts: Facts = {}
    if not operations:
        return facts
    for name in "author", "action_id", "seq":
        values = {getattr(operation, name) for operation in operations}
        if len(values) == 1 and (value := values.pop()):
            facts[name] = value
    facts["bet_ids"] = [bet.id for each in operations for bet in each.bets if bet.id]
    facts["operations"] = msgspec.to_builtins([*operations])
    return facts


class FactFinder:
    """Finds the facts of one node's events, in the order in which they occur.

    Its owner keeps `rules`, `names` and `slot_of` up to date.
    """

    def __init__(self) -> None:
        self.rules: GameRules | None = None
        self.names: Sequence[str] = ()
        self.slot_of: Callable[[KeyId], int | None] = lambda _kid: None
        self._actions = OrderedDict[str, Operations]()
        self._tickets: dict[int, tuple[AnyOperation | None, OperationFacts]] = {}
        self._unsigned = defaultdict[AnyOperation | None, deque[int]](deque)  # The tickets.

    def start_run(self) -> None:
        """Forget the submissions, which a restart loses."""
        self._tickets.clear()
        self._unsigned.clear()

    def submitted(self, ticket: int, encoded: bytes, author: str) -> OperationFacts:
        """Return the facts of an operation that the node's own player has submitted."""
        operation = None
        with suppress(DecodeError):
            operation = to_operation(decode(encoded))
        facts = self._facts_of(operation)
        facts.author = author
        self._tickets[ticket] = operation, facts
        self._unsigned[operation].append(ticket)
        return facts

    def answered(self, ticket: int, receipt: Receipt) -> Operations:
        """Note the result of a submission, and return its operation if that is known."""
        if ticket not in self._tickets:
            return ()
        operation, facts = self._tickets.pop(ticket)
        if not facts.action_id:
            self._unsigned[operation].remove(ticket)
        self._note_receipt(facts, receipt)
        return (facts,)

    def signed(self, action: bytes, *, knows_refusals: bool) -> None:
        """Link the submissions to the action in which the node has signed them.

        Without `knows_refusals`, the latest of equal submissions count as the signed ones.
        """

        def facts_of(operation: AnyOperation | None) -> OperationFacts:
            if tickets := self._unsigned.get(operation):
                ticket = tickets.popleft() if knows_refusals else tickets.pop()
                if ticket in self._tickets:
                    return self._tickets[ticket][1]
            return self._facts_of(operation)

        self._operations(action, facts_of)

    def operations(self, action: bytes) -> Operations:
        """Return the operations of a signed action, or none if it is malformed."""
        return self._operations(action, self._facts_of)

    def _operations(
        self, action: bytes, facts_of: Callable[[AnyOperation | None], OperationFacts]
    ) -> Operations:
        try:
            key = _id_of(envelope := parse_envelope(action))
            if key not in self._actions:
                seq, values = decode_as(envelope.payload, tuple[Uint, list[Any]])
                self._actions[key] = tuple(facts_of(to_operation(value)) for value in values)
                for position, facts in enumerate(self._actions[key]):
                    facts.action_id, facts.seq, facts.position = key, seq, position
        except DecodeError:
            return ()
        operations = self._actions[key]
        if len(self._actions) > ACTIONS_KEPT_MAX:
            self._actions.popitem(last=False)
        if (slot := self.slot_of(envelope.kid)) is not None:
            for facts in operations:
                facts.author = name_at(self.names, slot)
        return operations

    def finalized(
        self, height: int, body: Body, receipts: Iterable[Receipt] = ()
    ) -> dict[int, Operations]:
        """Give the operations of a final block their ids and results.

        Return those on bets by their player's slot, which is -1 if it is unknown.
        """
        operations, on_bets = list[OperationFacts](), defaultdict[int, Operations](tuple)
        for action in body.actions:
            operations += (signed := self.operations(action))
            if bets := tuple(facts for facts in signed if facts.session is not None):
                slot = self.slot_of(parse_envelope(action).kid)
                on_bets[-1 if slot is None else slot] += bets
        for index, facts in enumerate(operations):
            facts.id, facts.block = BetId(height, index).text, height
            for part, bet in enumerate(facts.bets):
                bet.id = BetId(height, index, part if len(facts.bets) > 1 else None).text
        for facts, receipt in zip(operations, receipts, strict=False):
            self._note_receipt(facts, receipt)
        return on_bets

    def message(self, frame: bytes) -> tuple[bytes, Operations]:
        """Return the packed facts of a frame, and the operations that it gossips."""
        try:
            frame_type, message = parse_once(frame)
            if frame_type is FrameType.VOTE and isinstance(message, Envelope):
                return _packed_vote_facts(message.payload), ()
            if isinstance(message, GuestBatch):
                return b"", tuple(op for each in message.actions for op in self.operations(each))
            if frame_type is FrameType.ACTION:
                return b"", self.operations(frame[1:])
            return pack_facts(_message_facts(frame_type, message)), ()
        except DecodeError:
            return b"", ()

    def roll(self, roll: RollResult) -> Facts:
        """Return the dice of a roll, each player's gain, and the result of each affected bet."""
        assert self.rules is not None, "only a replay has a roll's result"
        chips = Counter[str]()
        for slot, gain in gains_in(roll).items():
            chips[name_at(self.names, slot)] += gain
        payouts = [
            {
                "player": name_at(self.names, row.player),
                "bet": self._bet_name(BetKey(row.kind, row.number)),
                "chips": net_chips(row),
                "returned": row.returned,
            }
            for row in roll.bets
        ]
        outcome = outcome_name(self.rules, roll.dice)
        facts = dice_facts(roll.number, roll.dice, outcome)
        return facts | {"session": roll.session, "chips": dict(chips), "payouts": payouts}

    def _facts_of(self, operation: AnyOperation | None) -> OperationFacts:
        if operation is None:
            return OperationFacts(UNKNOWN_OPERATION)
        if not isinstance(operation, BetOperation):
            names = {slot: name_at(self.names, slot) for slot in named_slots(operation)}
            return OperationFacts(operation_text(operation, self.rules, names))
        bets = tuple(
            BetFacts(self._bet_name(BetKey(bet.kind, bet.number)), bet.amount)
            for bet in bets_of(operation)
        )
        text = operation_text(operation, self.rules, {})
        return OperationFacts(text, session=operation.session, for_roll=operation.roll, bets=bets)

    def _bet_name(self, key: BetKey) -> str:
        if self.rules and key in self.rules.bet_keys:
            return self.rules.bet_name(key)
        return f"kind {key.kind} number {key.number}"

    def _note_receipt(self, facts: OperationFacts, receipt: Receipt) -> None:
        facts.code = int(receipt.code)
        facts.refusal = describe(receipt, self.rules) if receipt.code else ""


def dice_facts(number: int, dice: Sequence[int], outcome: str) -> Facts:
    """Return the fields that every roll with known dice has."""
    facts: Facts = {"roll": number, "dice": [*dice]}
    return facts | {"outcome": outcome} if outcome else facts


def _message_facts(frame_type: FrameType, message: Message) -> Facts:
    match message:
        case Proposal(header, body, _) | Draft(header, body):
            is_draft = isinstance(message, Draft)
            return block_facts(block_hash(header), decode_body(body)) | {"draft": is_draft}
        case Envelope() if frame_type is FrameType.REVEAL:
            return {"hash": decode_as(message.payload, RevealPayload).close_hash.hex()}
        case Certificate():
            return _vote_facts(message.kind, message.digest) | {"votes": len(message.signatures)}
        case Blocks(blocks=blocks):
            return {"hashes": [block_hash(header).hex() for header, _ in blocks]}
        case _:
            return {}


@lru_cache(RECENT_MAX)
def _packed_vote_facts(payload: bytes) -> bytes:
    vote = parse_vote(payload)
    return pack_facts(_vote_facts(vote.kind, vote.digest))


def _vote_facts(kind: int, digest: bytes) -> Facts:
    facts = {"vote": VoteKind(kind).name.lower()}
    return facts if kind == VoteKind.NULLIFY else facts | {"hash": digest.hex()}
