"""A block in which a settlement removes a dealer, and a player calls a roll (PROTOCOL 12.1)."""

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import digest, encode
from consensus.protocol.messages import BlockHash
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.params import GameParams
from node.game.receipts import ReceiptCode
from node.game.registry import CRAPS
from node.replica.execution import Execution
from node.replica.genesis import MemberKeys
from node.replica.membership import EPOCH_MS_MIN, Membership, new_member
from node.replica.mempool import AnyOperation, Mempool, sign_action
from node.replica.state import ChainContext, ChainState, genesis_state
from tests.consensus.beacon.dealt_chain import DealtChain, with_first_opening
from tests.consensus.beacon.harness import (
    CHAIN,
    corrupt_share,
    make_dealing,
    make_signers,
    open_void_secret,
)


@pytest.mark.parametrize(
    ("dealers", "time_ms", "code"),
    [(3, 0, ReceiptCode.NO_DICE), (4, EPOCH_MS_MIN, ReceiptCode.VALIDATORS_CHANGING)],
    ids=["too few dealers remain", "the conviction ends the epoch"],
)
def test_roll_is_refused_after_the_second_settlement_of_its_block_convicts_a_dealer(
    dealers: int, time_ms: int, code: ReceiptCode
) -> None:
    beacon, false_dealing = DealtChain(4, dealers=0), make_dealing(4, 0)
    corrupt_share(false_dealing, 1, 3, bytes(32))
    for dealing in (false_dealing, *(make_dealing(4, dealer) for dealer in range(1, dealers))):
        assert beacon.add(dealing) is None
    keys = make_signers(4)
    members = [
        new_member(
            MemberKeys(key.public_key, key.public_key, bytes(32), f"player {i}"),
            votes=True,
            stack=10_000,
        )
        for i, key in enumerate(keys)
    ]
    context, pool = (
        ChainContext(CHAIN, GameParams(max_sessions=100), verify),
        Mempool(CHAIN, verify),
    )
    state = genesis_state(context, Membership.genesis(members, range(4)))
    pool.prune(state.game.accounts, state.membership)
    items: list[bytes] = []
    execution = Execution(
        context, BlockHash(CHAIN), replace(state, beacon=beacon.state), pool, lambda _state: items
    )

    def roll_in_new_session(slot: int) -> ChainState:
        height, bet = slot + 1, PlaceBet(slot, CrapsBet.PASS, 0, 10)
        operations: list[AnyOperation] = [CreateSession(CRAPS), Sit(slot), bet, Ready(slot)]
        pool.add(sign_action(keys[1], CHAIN, 1, height, [*operations, Roll(slot)]))
        execution.build(execution.base, height, time_ms + height, height)
        block = BlockHash(digest("block", bytes((height,))))
        execution.adopt(block)
        execution.finalize(block)
        return execution.final

    roll_in_new_session(0)
    beacon.state = roll_in_new_session(1).beacon
    void_claim = open_void_secret(false_dealing, 1, (0, 1, 2))
    items += map(
        encode, (beacon.settle_item(0), with_first_opening(beacon.settle_item(1), void_claim))
    )
    final = roll_in_new_session(2)
    assert len(final.result.rolls) == 2
    assert final.membership.members[0].offence
    [(_, _, receipts)] = final.result.actions
    assert (receipts[-1].code, final.closed) == (code, {})
