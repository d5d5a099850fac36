"""A node that forwards a guest's signed action reports the action's result to the guest."""

from consensus.crypto.signing import SigningKey
from node.game.operations import Operation, Sit, TakeDown
from node.game.receipts import DONE, BlockResult, ReceiptCode
from node.replica.mempool import Action, sign_action
from node.runtime.guest_actions import GuestActions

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
    assert await guest_actions.relay(action, final_seq=7) == (12, (DONE,))
    for other in (make_action(7, TakeDown(0, 1, 0)), make_action(6, Sit(0))):
        height, (receipt,) = await guest_actions.relay(other, final_seq=7)
        assert (height, receipt.code) == (0, ReceiptCode.OTHER_DEVICE)
    assert guest_actions.take() == []
