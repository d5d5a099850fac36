"""A node that forwards a guest's signed action reports the action's result to the guest."""

from contextlib import suppress

import pytest
import trio
import trio.testing

from consensus.crypto.signing import SigningKey
from node.errors import ErrorCode, OperatorError
from node.game.operations import Operation, Sit, TakeDown
from node.game.receipts import DONE, BlockResult, ReceiptCode
from node.replica.mempool import ACTIONS_AHEAD_MAX, FORWARDED_BYTES_MAX, Action, sign_action
from node.runtime.guest_actions import (
    COLLECT_MS,
    FORWARDED_BYTES_BURST,
    PARTY_GUESTS_MAX,
    GuestActions,
)
from node.runtime.submissions import BRIEF_WAIT_SECONDS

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
    older, *kept = (make_action(seq, Sit(0)) for seq in range(1, ACTIONS_AHEAD_MAX + 2))
    latest = kept[-1]
    for action in (older, *kept):
        result = BlockResult(action.seq, 0, ((GUEST, action.seq, (DONE,)),), (), ())
        running.on_block_executed(result, [action.envelope])
    for action in kept:
        assert await running.forward(action, latest.seq) == (action.seq, (DONE,))
    await assert_result_is_unknown(running, older, latest.seq)
    await assert_result_is_unknown(restarted, latest, latest.seq)
    assert running.take() == restarted.take() == []


async def test_one_request_of_each_kind_waits_and_none_for_long_behind_a_gap(
    autojump_clock: trio.abc.Clock,
) -> None:
    guest_actions = GuestActions(lambda: None)

    async def forward_briefly(action: Action) -> None:
        assert await guest_actions.forward(action, final_seq=0, is_brief=True) == (0, ())

    async with trio.open_nursery() as nursery:
        for seq in (2, 2, 3):
            nursery.start_soon(assert_result_is_unknown, guest_actions, make_action(seq, Sit(0)), 0)
            nursery.start_soon(forward_briefly, make_action(seq, Sit(0)))
        await trio.testing.wait_all_tasks_blocked()
        assert len(nursery.child_tasks) == 2
    assert trio.current_time() == BRIEF_WAIT_SECONDS
    await forward_briefly(make_action(1, Sit(0)))
    assert trio.current_time() == 2 * BRIEF_WAIT_SECONDS


async def test_guest_over_the_rate_limit_must_wait_and_other_guests_need_not(
    mock_clock: trio.testing.MockClock,
) -> None:
    guest_actions = GuestActions(lambda: None)

    async def is_forwarded(player: int, seq: int) -> bool:
        action = sign_action(KEY, bytes(32), player, seq, [Sit(0)] * 1_000)
        with trio.move_on_after(0), suppress(OperatorError):
            await guest_actions.forward(action, final_seq=seq - 1)
        return bool(guest_actions.take())

    allowed = FORWARDED_BYTES_BURST // 3_100  # The size of one of these actions.
    for seq in range(1, allowed + 1):
        assert await is_forwarded(GUEST, seq)
    assert not await is_forwarded(GUEST, allowed + 1)
    assert await is_forwarded(GUEST + 1, 1)
    mock_clock.jump(2)
    assert await is_forwarded(GUEST, allowed + 1)


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_action_is_forwarded_once_and_gets_only_its_own_receipts(
    autojump_clock: trio.testing.MockClock, *, is_replaced: bool
) -> None:
    guest_actions, action = GuestActions(lambda: None), make_action(1, Sit(0))
    rival, too_early = make_action(1, Sit(1)), make_action(ACTIONS_AHEAD_MAX + 1, Sit(0))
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
    guest_actions.on_block_executed(result, [bytes(FORWARDED_BYTES_MAX + 1)])
    assert not guest_actions._last_results


async def test_actions_are_collected_only_while_a_crowd_is_busy(
    mock_clock: trio.testing.MockClock,
) -> None:
    guest_actions = GuestActions(lambda: None, clock=lambda: 7 * COLLECT_MS + 30)

    async def is_due_at_once(player: int) -> bool:
        with trio.move_on_after(0):
            await guest_actions.forward(sign_action(KEY, bytes(32), player, 1, [Sit(0)]), 0)
        return guest_actions.is_due

    for player in range(PARTY_GUESTS_MAX):
        assert await is_due_at_once(player)
        guest_actions.take()
    assert not await is_due_at_once(100)
    mock_clock.jump(0.05)
    assert not await is_due_at_once(101)
    assert guest_actions.due_ms == COLLECT_MS - 30
    mock_clock.jump(0.2)
    assert guest_actions.is_due
    assert len(guest_actions.take()) == 2
    assert await is_due_at_once(102)
