"""The state with which a table starts if it continues a game (PROTOCOL 15.6).

Every member keeps its slot, and the game keeps its seats, bets, shooter and clock. Only the
validators and their dice are new.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from consensus.beacon.state import BeaconState, SettledRoll
from consensus.crypto.signing import key_id
from consensus.encoding import DIGEST_BYTES, Digest
from consensus.evidence import OffenceKind
from consensus.protocol.effects import RollLogged
from consensus.protocol.messages import BlockFlag
from consensus.protocol.validators import faults_tolerated
from node.game.params import decode_params
from node.game.receipts import BlockResult, RollResult
from node.replica.genesis import Descriptor
from node.replica.state import BlockPosition, ChainContext, ChainState, assemble_state


def settle_rolls(
    state: ChainState, block: bytes, items: Iterable[bytes]
) -> tuple[ChainState, dict[int, bytes]]:
    """Settle pending rolls as the block after `state` would, but without a block (PROTOCOL 16.5).

    Args:
        state: The state after a block.
        block: The hash of that block.
        items: Encoded settlements, in any order. Those that settle no pending roll are ignored.

    Returns:
        The state, whose `result` has just these rolls and whose position and roots are unchanged,
        and the settlements that were used, by roll number in ascending order.
    """
    game, beacon, membership = state.game.fork(), state.beacon.fork(), state.membership.fork()
    beacon.bind(block)
    valid = {
        settled.roll: (settled, item)
        for item in items
        if isinstance(settled := beacon.settle(item), SettledRoll)
    }
    closed, rolls, proofs = dict(state.closed), list[RollResult](), list[RollLogged]()
    game.begin_block(state.height + 1, state.time_ms, can_close=False)
    for number, (roll, _) in sorted(valid.items()):
        for session in closed.pop(number):
            rolls.append(paid := game.settle(session, roll.seed))
            proofs.append(
                RollLogged(
                    session=paid.serial,
                    number=paid.number,
                    height=state.height + 1,
                    proof=roll.proof,
                )
            )
        for dealer in roll.faulty:
            membership.convict(membership.validator_slots[dealer], OffenceKind.FALSE_DEALING)
    game.end_block()
    result = BlockResult(state.height + 1, state.time_ms, (), tuple(rolls), ())
    state = replace(
        state, game=game, beacon=beacon, membership=membership, closed=closed, result=result,
        rolls=tuple(proofs),
    )  # fmt: skip
    return state, {number: valid[number][1] for number in sorted(valid)}


def needs_every_share(state: ChainState) -> bool:
    """Return True if one validator that keeps its shares keeps a roll secret from the others."""
    count = len(state.membership.validator_slots)
    return count > 1 and not faults_tolerated(count)


def carry(state: ChainState, descriptor: Descriptor) -> ChainState | str:
    """Return the start of the table in `descriptor`, or why it cannot continue from `state`.

    `state` comes from `settle_rolls`. Betting stays closed for a roll that is still pending, and
    the new table throws it. The start's leader seed is blank, because the chain id depends on it.
    Raises `DecodeError` if the descriptor's parameters are malformed.
    """
    old, params = state.membership, decode_params(descriptor.params)
    founders = []
    for founder in descriptor.members:
        slot = old.slot_of(key_id(founder.identity))
        member = None if slot is None else old.members[slot]
        if slot is None or member is None or member.guest or member.removed:
            return f"{founder.nickname} has no computer at the earlier table"
        if member.as_founder() != founder:
            return f"{founder.nickname} has another name or other keys at the earlier table"
        founders.append(slot)
    voters = [founders[index] for index in descriptor.validators]
    convicted = [old.members[slot].nickname for slot in voters if old.members[slot].offence]
    if 0 < len(convicted) < len(voters):  # The first block would leave the dice to the others.
        return f"{convicted[0]} is convicted at the earlier table, and cannot vote"
    holds_shares = any(slot in old.validator_slots for slot in founders)
    if state.closed and not (needs_every_share(state) and holds_shares):
        return "somebody may know the dice of a roll that is not settled"
    game, membership = state.game.fork(), old.continued(founders, voters, params.barred)
    for slot, member in enumerate(membership.members):
        if member.removed:
            game.evict(slot)
        elif not member.guest and slot not in founders:
            game.sit_out(slot)
    blank = Digest(bytes(DIGEST_BYTES))
    position = BlockPosition(state.height + 1, 0, state.time_ms, BlockFlag.PLAIN, blank)
    context = ChainContext(blank, params, state.beacon.context.verify)
    beacon = BeaconState.genesis(context.beacon_context(membership))
    return assemble_state(
        position, {}, game, membership, beacon, result=state.result, rolls=state.rolls
    )
