"""The checks of a move reject each broken promise, also if it is broken after the move."""

import pytest
from msgspec.structs import replace

from consensus.protocol.messages import Body
from netsim.checkers.blocks import GameBlock, MoveHeader
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.moves import MoveChecker, Successor
from node.game.params import GameParams
from node.game.receipts import BlockResult

ROLL = b"closing block"
FIRST, SECOND = b"a successor", b"another successor"
BLOCK = GameBlock(
    MoveHeader(b"", GameParams(), ()), Body(b"", (), (), ()), BlockResult(1, 0, (), (), ()), ()
)
TWO_OF_THREE = Successor(
    chain_id=FIRST, blocks=[], validators=range(3), founders=[0, 1], unwarned=[], rethrown=[]
)


def test_signer_may_repeat_a_share_but_not_release_another() -> None:
    checker = MoveChecker([])
    checker.on_share(0, ROLL)
    checker.on_signature(0, FIRST, is_needed=True)
    checker.on_share(0, ROLL)
    with pytest.raises(InvariantViolationError, match="left: host 0 releases"):
        checker.on_share(0, b"another")


@pytest.mark.parametrize(
    ("validators", "signers", "has_clicked", "may_vote"),
    [(3, 1, True, False), (4, 1, False, True), (4, 2, False, False), (4, 2, True, True)],
)
def test_signer_returns_only_to_a_table_that_does_not_need_it(
    validators: int, signers: int, has_clicked: bool, may_vote: bool
) -> None:
    checker = MoveChecker([])
    for host in range(signers):
        checker.on_signature(host, FIRST, is_needed=False)
    checker.on_return(0, range(validators), has_clicked=has_clicked)
    if may_vote:
        checker.on_vote(0)
    else:
        with pytest.raises(InvariantViolationError, match="left: host 0 votes"):
            checker.on_vote(0)


def test_signer_that_has_voided_may_vote_and_reveal_but_never_joins_that_table() -> None:
    checker = MoveChecker([])
    checker.on_signature(0, FIRST, is_needed=True)
    checker.on_successor(replace(TWO_OF_THREE, rethrown=[ROLL]))
    checker.on_voided(0, [FIRST])
    checker.on_vote(0)
    checker.on_share(0, ROLL)
    checker.on_dice(ROLL)
    with pytest.raises(InvariantViolationError, match="left: host 0 joins"):
        checker.on_open(0, FIRST)


@pytest.mark.parametrize("is_needed", [False, True])
def test_signature_cannot_be_voided_if_it_is_not_needed_or_was_used(is_needed: bool) -> None:
    checker = MoveChecker([])
    checker.on_signature(0, FIRST, is_needed=is_needed)
    if is_needed:
        checker.on_open(0, FIRST)
    with pytest.raises(InvariantViolationError, match="left: host 0 voids"):
        checker.on_voided(0, [FIRST])


def test_signer_must_void_before_it_signs_or_opens_another_table() -> None:
    checker = MoveChecker([])
    checker.on_signature(0, FIRST, is_needed=True)
    with pytest.raises(InvariantViolationError, match="left: host 0 moves on"):
        checker.on_signature(0, SECOND, is_needed=True)
    with pytest.raises(InvariantViolationError, match="left: host 0 moves on"):
        checker.on_open(0, SECOND)


def test_roll_that_is_thrown_anew_must_stay_secret_from_the_absent() -> None:
    checker = MoveChecker([])
    checker.on_share(0, ROLL)
    checker.on_successor(replace(TWO_OF_THREE, rethrown=[ROLL]))
    with pytest.raises(InvariantViolationError, match="rethrown"):
        checker.on_share(1, ROLL)


def test_final_block_may_be_lost_only_by_few_founders_who_were_warned() -> None:
    two_of_four = replace(TWO_OF_THREE, validators=range(4))
    MoveChecker([BLOCK]).on_successor(replace(TWO_OF_THREE, blocks=[BLOCK], unwarned=[0]))
    MoveChecker([BLOCK]).on_successor(two_of_four)
    for successor in TWO_OF_THREE, replace(two_of_four, unwarned=[1]):
        with pytest.raises(InvariantViolationError, match="lost-bet"):
            MoveChecker([BLOCK]).on_successor(successor)


def test_founder_that_has_lost_its_records_must_say_so() -> None:
    checker = MoveChecker([BLOCK])
    checker.on_lost_records(0)
    checker.on_successor(replace(TWO_OF_THREE, unwarned=[1]))
    with pytest.raises(InvariantViolationError, match="lost-bet"):
        checker.on_successor(replace(TWO_OF_THREE, unwarned=[0]))
