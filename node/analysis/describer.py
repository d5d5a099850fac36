"""Describe frames and finalized blocks in words, for recordings and for the simulator's trace."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from functools import lru_cache, partial
from typing import NamedTuple, TypeAlias

from consensus.crypto.signing import Envelope, parse_envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.messages import (
    Blocks,
    Body,
    Certificate,
    DealMessage,
    Draft,
    FrameType,
    GetBlocks,
    GuestBatch,
    Header,
    Message,
    Proposal,
    Status,
    VoteKind,
    block_hash,
    parse_frame,
    parse_vote,
)
from consensus.vss.dealing import AckPayload, DealHeader
from consensus.vss.reveal import RevealPayload
from node.game.operations import PlaceBet, PlaceBets, Reduce, TakeDown, Working
from node.game.receipts import BetResult, BlockResult, RollResult, describe
from node.game.registry import outcome_name, valid_rules
from node.game.rules import GameRules
from node.proofs.receipt import operation_text, operations_of
from node.replica.membership import Member
from node.replica.mempool import ActionBody
from node.replica.replica import Replica
from node.views.wording import plural, roll_text

HASH_CHARS = 8
"""Hex digits shown of a block hash: enough to distinguish the blocks of one play session."""
RECENT_MAX = 64
"""The size of each cache of described votes. Equal votes arrive close together.

This module's caches speed up `log report` and `log show` (see `bench.commands`).
"""
BetOperation: TypeAlias = PlaceBet | PlaceBets | Reduce | TakeDown | Working
FRAME_KINDS = {number.value: number.name.lower() for number in FrameType} | {
    FrameType.DRAFT.value: "proposal"
}
"""The kind of message that each frame type is shown as."""

parse_once = lru_cache(1)(parse_frame)
"""`parse_frame` for the frame of which both the text and the facts are needed."""
# A block arrives as a draft and then as a proposal. Few are kept, because a body can be large.
decode_body = lru_cache(2)(partial(decode_as, schema=Body))
_decode_header = lru_cache(2)(partial(decode_as, schema=Header))


class MessageInfo(NamedTuple):
    """The description of one protocol message: its type (`kind`) and its contents (`text`).

    `view` and `block` are the consensus view and the block height that the message concerns, or 0.
    """

    kind: str
    text: str
    view: int
    block: int


class _Contents(NamedTuple):
    text: str
    view: int = 0
    block: int = 0
    hash: bytes = b""


class Describer:
    """Describes the frames and blocks of one table, in the order in which they occur."""

    def __init__(self) -> None:
        self.replica: Replica | None = None
        """The replica from which the game's rules and the members' names are read.

        While this is None, no bet is described.
        """
        self.heights: dict[bytes, int] = {}
        """The height of each proposed block by hash, because a vote contains only the hash."""
        self._load_rules = lru_cache(1)(valid_rules)
        self._members: tuple[Member, ...] = ()
        self._names: dict[int, str] = {}

    def rules_and_names(self, replica: Replica) -> tuple[GameRules, dict[int, str]]:
        """Return a replica's rules and its members' names by slot, which rarely change."""
        membership = replica.final.membership
        if membership.members is not self._members:
            self._members, self._names = membership.members, membership.names()
        return self._load_rules(replica.setup.params), self._names

    def message(self, frame: bytes) -> MessageInfo:
        """Describe any frame. One that cannot be decoded has the kind `malformed`."""
        try:
            frame_type, message = parse_once(frame)
            text, view, block, digest = self._contents(frame_type, message)
        except DecodeError as error:
            return MessageInfo("malformed", str(error), 0, 0)
        if digest and block:
            self.heights[digest] = block
        return MessageInfo(FRAME_KINDS[frame_type], text, view, self.heights.get(digest, block))

    def play(self, body: Body, result: BlockResult) -> Iterator[tuple[str, int, str]]:
        """Yield (kind, player's slot, text) for each game event in a block.

        A `bet` event lists all of one player's operations on bets, including refused ones. A
        `betting-closed` event names the session. A `roll` event gives the dice and what each player
        won or lost. The last two kinds have the slot -1.
        """
        if self.replica is None:
            return
        rules, names = self.rules_and_names(self.replica)
        bets: dict[int, list[str]] = defaultdict(list)
        for done in operations_of(body, result):
            if isinstance(done.operation, BetOperation):
                refusal = (
                    f" (refused: {describe(done.receipt, rules)})" if done.receipt.code else ""
                )
                bets[done.player].append(operation_text(done.operation, rules, names) + refusal)
        for player, texts in bets.items():
            yield "bet", player, "; ".join(texts)
        for session in result.closed:
            yield "betting-closed", -1, f"in session {session}"
        for roll in result.rolls:
            yield "roll", -1, roll_summary(roll, rules, names)

    def validator_name(self, index: int) -> str:
        """Return the nickname of the validator with this index in the current validator set.

        Return "validator N" if no such validator is known, because a peer may send an invalid
        index.
        """
        membership = self.replica and self.replica.final.membership
        if not membership or index >= len(membership.validator_slots):
            return f"validator {index}"
        return membership.validator_name(index)

    def _contents(self, frame_type: FrameType, message: Message) -> _Contents:
        """Describe a message; raise `DecodeError` if a nested part of it is malformed."""
        match message:
            case Envelope():
                return self._envelope_contents(frame_type, message)
            case Proposal(header, body, _) | Draft(header, body):
                block, items = _decode_header(header), decode_body(body)
                counts = (
                    f"{plural(len(items.actions), 'action')}, {plural(len(items.system), 'item')}"
                )
                block_digest = block_hash(header)
                if isinstance(message, Draft):
                    counts += ", as a draft"
                text = f"{short_hash(block_digest)} with {counts}"
                return _Contents(text, block.view, block.height, block_digest)
            case Certificate(kind, _, view, digest, signers):
                signer_count = sum(byte.bit_count() for byte in signers)
                return _Contents(f"{_vote_text(kind, digest)} by {signer_count}", view, hash=digest)
            case Status(ask=ask, view=view, final_height=height):
                return _Contents("progress, reply requested" if ask else "progress", view, height)
            case DealMessage(deal):
                deal_header = decode_as(parse_envelope(deal).payload, DealHeader)
                return _Contents(
                    f"batch {deal_header.batch} of {self.validator_name(deal_header.dealer)}"
                )
            case GetBlocks(wanted, count):
                return _Contents(f"{plural(count, 'block')} up to {short_hash(wanted)}")
            case GuestBatch(actions):
                return _Contents(plural(len(actions), "action"))
            case Blocks(blocks=blocks):
                return _Contents(plural(len(blocks), "block"))
            case _:
                return _Contents("")

    def _envelope_contents(self, frame_type: FrameType, message: Envelope) -> _Contents:
        match frame_type:
            case FrameType.VOTE:
                return _vote_contents(message.payload)
            case FrameType.ACTION if self.replica is not None:
                rules, names = self.rules_and_names(self.replica)
                operations = decode_as(message.payload, ActionBody).operations
                return _Contents(
                    ", ".join(operation_text(operation, rules, names) for operation in operations)
                )
            case FrameType.ACK:
                acked = decode_as(message.payload, AckPayload)
                return _Contents(f"batch {acked.batch} of {self.validator_name(acked.dealer)}")
            case FrameType.REVEAL:
                revealed = decode_as(message.payload, RevealPayload)
                return _Contents(f"dice shares for beacon round {revealed.roll}")
            case _:
                return _Contents("")


@lru_cache(RECENT_MAX)
def _vote_contents(payload: bytes) -> _Contents:
    vote = parse_vote(payload)
    return _Contents(_vote_text(vote.kind, vote.digest), vote.view, hash=vote.digest)


def net_chips(row: BetResult) -> int:
    """Return the chips that a roll has won for a bet, or lost as a negative number."""
    return row.profit - row.lost - row.vig - row.rake


def gains_in(roll: RollResult) -> Counter[int]:
    """Return the `net_chips` of each player whose bets a roll has affected, by slot."""
    gains = Counter[int]()
    for bet in roll.bets:
        gains[bet.player] += net_chips(bet)
    return gains


def roll_summary(roll: RollResult, rules: GameRules, names: Mapping[int, str]) -> str:
    """Describe a roll: its number, its dice and what each player won or lost."""
    dice = roll_text(roll.dice, outcome_name(rules, roll.dice))
    text = f"{roll.number} is {dice or roll.failure}"
    for slot, gain in sorted(gains_in(roll).items()):
        text += f"; {names.get(slot, f'player {slot}')} {gain:+,}" if gain else ""
    return text


def short_hash(block_digest: bytes) -> str:
    """Return the start of a block's hash in hexadecimal."""
    return block_digest.hex()[:HASH_CHARS]


def _vote_text(kind: int, block_digest: bytes) -> str:
    name = VoteKind(kind).name.lower()
    return name if kind == VoteKind.NULLIFY else f"{name} {short_hash(block_digest)}"
