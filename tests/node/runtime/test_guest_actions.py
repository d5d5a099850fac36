"""Actions that members signed elsewhere: what became of them is told whoever passed them on."""

from consensus.crypto.signing import SigningKey
from node.game.operations import Operation, Sit, TakeDown
from node.game.receipts import DONE, BlockResult, ReceiptCode
from node.replica.mempool import Action, sign_action
from node.runtime.guest_actions import GuestActions

KEY = SigningKey(b"k" * 32)
GUEST = 3


def signed(seq: int, operation: Operation) -> Action:
    return sign_action(KEY, bytes(32), GUEST, seq, [operation])


async def test_an_action_that_another_node_passed_on_has_its_answer_here_as_well() -> None:
    relayed, bet = GuestActions(lambda: None), signed(7, Sit(0))
    relayed.settle(BlockResult(12, 0, ((GUEST, 7, (DONE,)),), (), ()), [bet.envelope])
    assert await relayed.relay(bet, final_seq=7) == (12, (DONE,))
    for other in (signed(7, TakeDown(0, 1, 0)), signed(6, Sit(0))):
        height, (receipt,) = await relayed.relay(other, final_seq=7)
        assert (height, receipt.code) == (0, ReceiptCode.OTHER_DEVICE)
    assert relayed.take() == []
