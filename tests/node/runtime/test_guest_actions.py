"""A node that forwards a guest's signed action reports the action's result to the guest."""

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from consensus.crypto.signing import SigningKey
from node.errors import ErrorCode, OperatorError
from node.game.operations import Operation, Sit, TakeDown
from node.game.receipts import DONE, BlockResult, ReceiptCode
from node.replica.genesis import MemberKeys
from node.replica.guest_budget import GUEST_ACTION_BYTES_MAX, GUEST_ACTIONS_AHEAD_MAX
from node.replica.membership import Membership, new_member
from node.replica.mempool import Action, sign_action
from node.runtime.guest_actions import GAP_TIMEOUT_SECONDS, RESULT_TIMEOUT_SECONDS, GuestActions

KEY = SigningKey(b"k" * 32)
GUEST = 3


def make_action(seq: int, operation: Operation) -> Action:
    return sign_action(KEY, bytes(32), GUEST, seq, [operation])


async def test_action_finalized_through_another_node_returns_its_receipts_here_too() -> None:
    """A different action with a sequence number that is already used is refused."""
    guest_actions, action = GuestActions(lambda: None), make_action(7, Sit(0))
    guest_actions.on_block_executed(
        BlockResult(12, 0, ((GUEST, 7, (DONE,)),), (), ()), [action.envelope]
    )
    assert await guest_actions.forward(action, final_seq=7) == (12, (DONE,))
    height, (receipt,) = await guest_actions.forward(make_action(7, TakeDown(0, 1, 0)), final_seq=7)
    assert (height, receipt.code) == (0, ReceiptCode.OTHER_DEVICE)
    assert guest_actions.take() == []


async def assert_result_is_unknown(actions: GuestActions, action: Action, final_seq: int) -> None:
    with pytest.raises(OperatorError, match="whether your request went through") as error:
        await actions.forward(action, final_seq)
    assert error.value.code is ErrorCode.REFUSED  # A client would retry UNAVAILABLE forever.


async def test_executed_action_whose_result_is_forgotten_is_not_reported_as_dropped() -> None:
    running, restarted = GuestActions(lambda: None), GuestActions(lambda: None)
    older, *kept = (make_action(seq, Sit(0)) for seq in range(1, GUEST_ACTIONS_AHEAD_MAX + 2))
    latest = kept[-1]
    for action in (older, *kept):
        result = BlockResult(action.seq, 0, ((GUEST, action.seq, (DONE,)),), (), ())
        running.on_block_executed(result, [action.envelope])
    for action in kept:
        assert await running.forward(action, latest.seq) == (action.seq, (DONE,))
    await assert_result_is_unknown(running, older, latest.seq)
    await assert_result_is_unknown(restarted, latest, latest.seq)
    assert running.take() == restarted.take() == []


async def test_one_request_for_each_action_waits_and_none_for_long_behind_a_gap(
    autojump_clock: trio.abc.Clock,
) -> None:
    guest_actions = GuestActions(lambda: None)

    async with trio.open_nursery() as nursery:
        for seq in (2, 2, 3):
            nursery.start_soon(assert_result_is_unknown, guest_actions, make_action(seq, Sit(0)), 0)
        await trio.testing.wait_all_tasks_blocked()
        assert len(nursery.child_tasks) == 2
    assert trio.current_time() == GAP_TIMEOUT_SECONDS
    for seq in 1, 3:  # The first closes the gap.
        with pytest.raises(OperatorError, match="send it again"):
            await guest_actions.forward(make_action(seq, Sit(0)), final_seq=0)
    assert trio.current_time() == pytest.approx(GAP_TIMEOUT_SECONDS + 2 * RESULT_TIMEOUT_SECONDS)


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_action_is_forwarded_once_and_gets_only_its_own_receipts(
    autojump_clock: trio.testing.MockClock, *, is_replaced: bool
) -> None:
    guest_actions, action = GuestActions(lambda: None), make_action(1, Sit(0))
    rival, too_early = make_action(1, Sit(1)), make_action(GUEST_ACTIONS_AHEAD_MAX + 1, Sit(0))
    with pytest.raises(OperatorError, match="send it again"):
        await guest_actions.forward(action, final_seq=0)
    for refused in (rival, too_early):  # Another node may have forwarded them.
        await assert_result_is_unknown(guest_actions, refused, final_seq=0)

    async def finalize() -> None:
        await trio.testing.wait_all_tasks_blocked()
        result = BlockResult(12, 0, ((GUEST, 1, (DONE,)),), (), ())
        guest_actions.on_block_executed(result, [(rival if is_replaced else action).envelope])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(finalize)
        height, _ = await guest_actions.forward(action, final_seq=0)
    assert (height, guest_actions.take()) == (0 if is_replaced else 12, [action.envelope])


def test_action_that_is_too_large_for_a_guest_is_not_cached() -> None:
    guest_actions, result = GuestActions(lambda: None), BlockResult(1, 0, ((GUEST, 1, ()),), (), ())
    guest_actions.on_block_executed(result, [bytes(GUEST_ACTION_BYTES_MAX + 1)])
    assert not guest_actions._last_results


async def test_waiting_action_of_a_removed_guest_is_refused(autojump_clock: trio.abc.Clock) -> None:
    guest_actions = GuestActions(lambda: None)
    member = new_member(MemberKeys(KEY.public_key, KEY.public_key, bytes(32), "Ann"), votes=False)

    async def remove() -> None:
        for removed in (0, 1):
            await trio.sleep(1)
            members = [member] * GUEST + [replace(member, guest=1, removed=removed)]
            guest_actions.refuse_removed(Membership.genesis(members, [0]))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(remove)
        height, (receipt,) = await guest_actions.forward(make_action(1, Sit(0)), final_seq=0)
    assert (height, receipt.code, trio.current_time()) == (0, ReceiptCode.REMOVED, 2)
