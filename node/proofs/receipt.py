"""One receipt and why it is true: its leaf, the path to the root in a final header (PROTOCOL 9).

A receipt is what the table's nodes agreed became of one operation, refused ones included. Whoever
knows the voters of its epoch checks it with `check_receipt`; whoever knows only the block's header
needs nothing but SHA-256, as `recipe_of` shows. What became of a bet in the end is for
`node/proofs/verifier.py`.
"""

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated

import msgspec

from consensus.crypto.signing import Domain, PublicKey, Verify, parse_envelope, verify_envelope
from consensus.encoding import Record, Uint, decode_as
from consensus.light_client import FinalHeader, Trusted, check_final
from consensus.protocol.messages import Header, block_hash
from node.game.operations import PlaceBet, PlaceBets, Ready, Reduce, TakeDown, Working, bets_of
from node.game.receipts import Receipt, describe
from node.game.rules import BetKey, GameRules
from node.proofs.replay import RefutedError
from node.replica.epoch_change import Leaf, MemberLeaves
from node.replica.mempool import ActionBody, AnyOperation
from node.replica.state import ActionReceipts

SECONDS_MAX = int(datetime.max.replace(tzinfo=UTC).timestamp()) - 1
"""The last time that a calendar here has, as Unix time."""


class OperationPart(Record, frozen=True):
    """An operation as the table took or refused it: the signed action, its block, the receipt.

    `position` is that of the operation in its action. `identity` has the leaf of a player who came
    later; the terms name the others.
    """

    block: FinalHeader
    player: Uint
    position: Uint
    action: Leaf
    receipt: Leaf
    identity: Annotated[tuple[MemberLeaves, ...], msgspec.Meta(max_length=1)]


@dataclass(frozen=True, slots=True, kw_only=True)
class ProvedReceipt:
    """A receipt as it was read from a leaf that stands in a final block.

    `index` is the place of its operation in the block.
    """

    height: int
    time_ms: int
    index: int
    player: int
    seq: int
    operation: AnyOperation
    receipt: Receipt


def check_receipt(
    part: OperationPart, trusted: Trusted, identity: PublicKey, verify: Verify
) -> ProvedReceipt:
    """Return the receipt of an operation in a final block.

    `trusted` are the voters of the block's epoch, `identity` is the key of the player.

    Raises:
        RefutedError: Something that is shown is wrong; the sentence says what.
        DecodeError: A leaf does not parse.
    """
    header = check_final(trusted, part.block, verify)
    if isinstance(header, str):
        raise RefutedError(header)
    return read_receipt(part, header, identity, verify)


def read_receipt(
    part: OperationPart, header: Header, identity: PublicKey, verify: Verify
) -> ProvedReceipt:
    """Return the same from a header that is known to be final."""
    action, position = part.action, part.position
    if not action.content.startswith(b"a") or not action.is_under(header.body_hash):
        raise RefutedError(f"the action is not in block {header.height}")
    if not part.receipt.is_under(header.receipts_root):
        raise RefutedError(f"the receipt is not in block {header.height}")
    envelope = parse_envelope(action.content[1:])
    if not verify_envelope(verify, identity, Domain.ACTION, header.chain_id, envelope):
        raise RefutedError("the action was not signed by the player")
    body = decode_as(envelope.payload, ActionBody)
    leaf = decode_as(part.receipt.content, ActionReceipts)
    at = position - leaf.start
    same = (leaf.player, leaf.seq) == (part.player, body.seq)
    if not same or not 0 <= at < len(leaf.receipts) or position >= len(body.operations):
        raise RefutedError("the receipt is of another action")
    return ProvedReceipt(
        height=header.height,
        time_ms=header.time_ms,
        index=leaf.index + at,
        player=part.player,
        seq=body.seq,
        operation=body.operations[position],
        receipt=leaf.receipts[at],
    )


def receipt_facts(
    found: ProvedReceipt, name: str, part: OperationPart, rules: GameRules
) -> dict[str, object]:
    """Return a checked receipt as JSON holds it, with all that checks it again."""
    block, leaf = part.block, part.receipt
    return {
        "height": found.height,
        "time_ms": found.time_ms,
        "block_hash": block_hash(block.header).hex(),
        "player": name,
        "action": found.seq,
        "operation": type(found.operation).__name__,
        "fields": msgspec.to_builtins(found.operation),
        "code": found.receipt.code,
        "values": list(found.receipt.values),
        "sentence": describe(found.receipt, rules),
        "header": block.header.hex(),
        "body_leaf": part.action.content.hex(),
        "body_path": [sibling.hex() for sibling in part.action.path],
        "descendants": [header.hex() for header in block.path],
        "certificate": block.certificate.hex(),
        "leaf": leaf.content.hex(),
        "leaf_index": leaf.index,
        "leaf_count": leaf.count,
        "path": [sibling.hex() for sibling in leaf.path],
        "recipe": recipe_of(leaf),
    }


def recipe_of(leaf: Leaf) -> str:
    """Return one line of Python that computes the receipts root of the header with SHA-256 alone.

    `<` and `>` say on which side of the path a sibling stands (RFC 9162, with the tags of ours).
    """
    sides, index, width = "", leaf.index, leaf.count
    siblings = iter(leaf.path)
    while width > 1:
        if index ^ 1 < width:
            sides += f"{'<' if index & 1 else '>'}{next(siblings).hex()} "
        index, width = index >> 1, (width + 1) // 2
    return (
        'python3 -c "from functools import reduce; from hashlib import sha256 as s; '
        "h = lambda tag, data: s(bytes([len(tag)]) + tag + data).digest(); x = bytes.fromhex; "
        f"n = reduce(lambda n, p: h(b'merkle/node', n + x(p[1:]) if p[0] == '>' else x(p[1:]) + n), "
        f"'{sides}'.split(), h(b'merkle/leaf', x('{leaf.content.hex()}'))); "
        f"print(h(b'merkle/root', ({leaf.count}).to_bytes(8, 'big') + n).hex())\""
    )


def receipt_text(found: ProvedReceipt, name: str, part: OperationPart, rules: GameRules) -> str:
    """Say what became of an operation, and how to see that the table agreed so."""
    leaf = part.receipt
    return (
        f"{name} asked to {operation_text(found.operation, rules)} "
        f"{when_text(found.height, found.time_ms)}: {describe(found.receipt, rules)}\n"
        f"leaf {leaf.index} of {leaf.count} under the receipts root of block "
        f"{block_hash(part.block.header).hex()}, which is final\n"
        f"{recipe_of(leaf)}"
    )


def when_text(height: int, time_ms: int) -> str:
    """Say in which block and minute; whoever makes up a table may choose any time."""
    minute = datetime.fromtimestamp(min(time_ms // 1_000, SECONDS_MAX), UTC)
    return f"in block {height:,} ({minute:%Y-%m-%d %H:%M} UTC)"


def operation_text(operation: AnyOperation, rules: GameRules) -> str:
    """Return what a player asked for, as a verb and what follows."""
    match operation:
        case PlaceBet() | PlaceBets():
            bets = bets_of(operation)
            return "bet " + ", ".join(f"{_bet_name(bet, rules)} {bet.amount:,}" for bet in bets)
        case Reduce(amount=amount):
            return f"take {amount:,} off {_bet_name(operation, rules)}"
        case TakeDown():
            return f"take down {_bet_name(operation, rules)}"
        case Working(working=working):
            how = ("as the rules say", "on", "off")[working]
            return f"call {_bet_name(operation, rules)} {how}"
        case Ready():
            return "be ready"
        case _:
            return " ".join(re.findall("[A-Z][a-z]*", type(operation).__name__)).lower()


def _bet_name(named: PlaceBet | Reduce | TakeDown | Working, rules: GameRules) -> str:
    try:
        return rules.bet_name(BetKey(named.kind, named.number))
    except (LookupError, ValueError):  # whoever signs an operation may name what no game has
        return f"a bet of kind {named.kind} and number {named.number}"
