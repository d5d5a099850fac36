"""Proof of one receipt: its Merkle leaf and the path to a final block header (PROTOCOL 9).

A receipt is the agreed result of one operation, including a refusal.
`node/proofs/verifier.py` checks that the header is final, and proves how a bet ended.
"""

import re
from collections.abc import Iterator, Mapping
from itertools import count
from typing import Annotated, Any

import msgspec
from msgspec.structs import asdict

from consensus.crypto.signing import Domain, PublicKey, Verify, parse_envelope, verify_envelope
from consensus.encoding import Bytes32, Record, Uint, decode_as, encode
from consensus.light_client import FinalHeader
from consensus.protocol.messages import Body, Header
from node.errors import OperatorError
from node.game.operations import (
    PlaceBet,
    PlaceBets,
    Ready,
    Reduce,
    SetPaused,
    TakeDown,
    Working,
    bets_of,
)
from node.game.receipts import BlockResult, Receipt, describe
from node.game.rules import BetKey, GameRules
from node.proofs.bet_outcome import BetId
from node.proofs.replay import RefutedError
from node.replica.epoch_change import Leaf, MemberLeaves
from node.replica.genesis import Descriptor, MemberKeys
from node.replica.membership import (
    NAME_BYTES_MAX,
    Admit,
    EndGame,
    OpenHall,
    Remove,
    RemoveGuests,
    ReportAbsent,
    SetLocked,
    SetVote,
)
from node.replica.mempool import ActionBody, AnyOperation
from node.replica.state import ActionReceipts
from node.time_format import local_time


class OperationPart(Record, frozen=True):
    """Proof that a final block contains an operation and its receipt.

    Attributes:
        block: The block's header and the proof of its finality.
        player: The slot of the member who signed the action.
        position: The index of the operation within its action.
        action: The signed action, as a leaf of the block body.
        receipt: The leaf under the receipts root that contains the receipt.
        identity: The member records of the player and of any member that the operation removes or
            replaces. Those of `listed_members` are left out.
    """

    block: FinalHeader
    player: Uint
    position: Uint
    action: Leaf
    receipt: Leaf
    identity: Annotated[tuple[MemberLeaves, ...], msgspec.Meta(max_length=1)]


class ExecutedOperation(msgspec.Struct, frozen=True):
    """An operation of a block, with its result.

    `action` is the index of its action in the block, and `position` is its index in that action.
    """

    id: BetId
    action: int
    position: int
    player: int
    operation: AnyOperation
    receipt: Receipt


def operations_of(body: Body, result: BlockResult) -> Iterator[ExecutedOperation]:
    """Yield the operations of an executed block in order, including the refused ones."""
    ids = (BetId(result.height, index) for index in count())
    # Not strict, so that a bug in a simulated node fails a check instead of its description.
    actions = zip(body.actions, result.actions, strict=False)
    for action, (envelope, (player, _, receipts)) in enumerate(actions):
        operations = decode_as(parse_envelope(envelope).payload, ActionBody).operations
        for position, (operation, receipt) in enumerate(zip(operations, receipts, strict=False)):
            yield ExecutedOperation(next(ids), action, position, player, operation, receipt)


def find_operation(body: Body, result: BlockResult, index: int) -> ExecutedOperation:
    """Return operation `index` of an executed block. Raises `OperatorError` if there is none."""
    operations = list(operations_of(body, result))
    if index >= len(operations):
        raise OperatorError(
            f"block {result.height} has no operation {index}: it has only {len(operations)}"
        )
    return operations[index]


class MemberName(Record, frozen=True, forbid_unknown_fields=False):
    """The first fields of a `Member`, which are the same in every rules version."""

    identity: Bytes32
    nickname: Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_BYTES_MAX)]


class _AnyAction(Record, frozen=True):
    """An `ActionBody` of any rules version."""

    seq: Uint
    operations: tuple[Any, ...]


class SignedReceipt(msgspec.Struct, frozen=True, kw_only=True):
    """A receipt whose inclusion in a final block has been verified.

    `index` is the position of its operation within the block.
    """

    height: int
    time_ms: int
    index: int
    player: int
    seq: int
    receipt: Receipt


class ProvedReceipt(SignedReceipt, frozen=True, kw_only=True):
    """A verified receipt with its operation, whose layout depends on the rules."""

    operation: AnyOperation


def read_receipt(
    part: OperationPart, header: Header, identity: PublicKey, verify: Verify
) -> ProvedReceipt:
    """Like `check_receipt`, but also decode the operation."""
    signed = check_receipt(part, header, identity, verify)
    body = decode_as(parse_envelope(part.action.content[1:]).payload, _AnyAction)
    # The action's other operations may be of a kind that only its own rules can decode.
    (operation,) = decode_as(encode([body.operations[part.position]]), tuple[AnyOperation])
    return ProvedReceipt(**asdict(signed), operation=operation)


def check_receipt(
    part: OperationPart, header: Header, identity: PublicKey, verify: Verify
) -> SignedReceipt:
    """Verify that a block contains an operation, and return the receipt.

    Args:
        part: The proof.
        header: The block's header, which the caller has verified to be final.
        identity: The player's identity key.
        verify: The signature verification function.

    Raises:
        RefutedError: The proof is invalid. The message gives the reason.
        DecodeError: A leaf is malformed.
    """
    action, position = part.action, part.position
    if not action.content.startswith(b"a") or not action.is_in_tree(header.body_hash):
        raise RefutedError(f"the action is not in block {header.height}")
    if not part.receipt.is_in_tree(header.receipts_root):
        raise RefutedError(f"the receipt is not in block {header.height}")
    envelope = parse_envelope(action.content[1:])
    if not verify_envelope(verify, identity, Domain.ACTION, header.chain_id, envelope):
        raise RefutedError("the action was not signed by the player")
    body = decode_as(envelope.payload, _AnyAction)
    leaf = decode_as(part.receipt.content, ActionReceipts)
    offset = position - leaf.start
    is_same_action = (leaf.player, leaf.seq) == (part.player, body.seq)
    if (
        not is_same_action
        or not 0 <= offset < len(leaf.receipts)
        or position >= len(body.operations)
    ):
        raise RefutedError("the receipt belongs to another action")
    return SignedReceipt(
        height=header.height,
        time_ms=header.time_ms,
        index=leaf.index + offset,
        player=part.player,
        seq=body.seq,
        receipt=leaf.receipts[offset],
    )


def named_slots(operation: AnyOperation) -> tuple[int, ...]:
    """Return the slot of the member that an operation removes or replaces, if any."""
    match operation:
        case Remove(slot):
            return (slot,)
        case Admit(replaces=replaces):
            return replaces
        case _:
            return ()


def listed_members(descriptor: Descriptor) -> tuple[MemberKeys, ...]:
    """Return the members whose slots a descriptor shows: the founders of a game's first table."""
    return () if descriptor.continues else descriptor.members


def names_in(descriptor: Descriptor, part: OperationPart) -> dict[int, str]:
    """Return the names of the `listed_members` and of the members in a proof, by slot."""
    names = {slot: member.nickname for slot, member in enumerate(listed_members(descriptor))}
    for leaf in part.identity[0].leaves if part.identity else ():
        names[leaf.index] = decode_as(leaf.content, MemberName).nickname
    return names


def outcome_text(proved: ProvedReceipt, names: Mapping[int, str], rules: GameRules) -> str:
    """Describe an operation and its result in one line.

    `names` maps member slots to names, and must include the player who sent the operation.
    """
    return (
        f"{names[proved.player]} asked to {operation_text(proved.operation, rules, names)} "
        f"{when_text(proved.height, proved.time_ms)}: {describe(proved.receipt, rules)}"
    )


def when_text(height: int, time_ms: int) -> str:
    """Format a block height with its local time, to the minute, and the offset from UTC."""
    return f"in block {height:,} ({local_time(time_ms):%Y-%m-%d %H:%M %z})"


def operation_text(
    operation: AnyOperation, rules: GameRules | None, names: Mapping[int, str]
) -> str:
    """Describe an operation as a verb phrase, such as "take down place 6".

    `names` has the members' names by slot. A member who is missing there is shown by number, and
    so is each bet without `rules`.
    """
    target = "".join(names.get(slot, f"player {slot}") for slot in named_slots(operation))
    match operation:
        case PlaceBet() | PlaceBets():
            bets = bets_of(operation)
            return "bet " + ", ".join(f"{_bet_name(bet, rules)} {bet.amount:,}" for bet in bets)
        case Reduce(amount=amount):
            return f"take {amount:,} off {_bet_name(operation, rules)}"
        case TakeDown():
            return f"take down {_bet_name(operation, rules)}"
        case Working(working=working):
            setting = ("back to its default", "on", "off")[working]
            return f"call {_bet_name(operation, rules)} {setting}"
        case Ready(stay=stay):
            return ("be ready", "stay ready", "stop staying ready")[stay]
        case SetPaused(paused):
            return "pause the table" if paused else "resume play"
        case SetLocked(locked):
            return "lock the table" if locked else "unlock the table"
        case SetVote(vote):
            return "become a validator" if vote else "stop being a validator"
        case ReportAbsent(slots):
            absent = ", ".join(f"player {slot}" for slot in slots)
            return f"report {absent or 'nobody'} as absent"
        case Remove():
            return f"approve removing {target}"
        case RemoveGuests():
            return f"approve removing the phones of {len(operation.slots):,} players"
        case EndGame():
            return "approve ending the game"
        case OpenHall():
            return "approve letting a whole hall of phones in"
        case Admit() if target:
            return f"approve restoring the seat of {target}"
        case Admit(stack=stack):
            return f"approve a newcomer with {stack:,} chips"
        case _:
            return " ".join(re.findall("[A-Z][a-z]*", type(operation).__name__)).lower()


def _bet_name(operation: PlaceBet | Reduce | TakeDown | Working, rules: GameRules | None) -> str:
    # A signed operation may name a bet that the game does not have.
    if rules and (key := BetKey(operation.kind, operation.number)) in rules.bet_keys:
        return rules.bet_name(key)
    return f"a bet of kind {operation.kind} and number {operation.number}"
