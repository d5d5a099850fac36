"""Planted bugs with which a flood of phones stops a table. See `bugs`.

Earlier versions had bugs of each kind.
"""

from collections.abc import Iterable

from consensus.protocol.messages import BlockHash, FrameType, frame
from consensus.simplex.coordinator import BuiltBlock
from netsim.runner.patcher import Patcher
from node.game.operations import Roll, Tick
from node.replica import block_space, guest_budget, mempool
from node.replica.execution import Execution
from node.replica.state import ChainState
from tests.planted.declaration import bug


def _allow_large_actions(patcher: Patcher) -> None:
    """Give each guest limits that would do no harm if it were the only one."""
    for module in (guest_budget, mempool):  # The attacker reads the first.
        patcher.patch(module, "GUEST_ACTION_BYTES_MAX", 1_024)
        patcher.patch(module, "GUEST_ACTION_OPERATIONS_MAX", 200)
        patcher.patch(module, "GUEST_ACTIONS_AHEAD_MAX", 16)
    patcher.patch(block_space, "GUEST_ACTION_BYTES_MAX", 200 * mempool.OPERATION_BYTES)
    patcher.patch(block_space, "GUEST_BURST_BYTES", 64 << 10)


@bug("relayer-charged", rule="blame", scenario="phone-flood", seeds=60)
def _relayer_charged(patcher: Patcher) -> None:
    """A validator is charged for the guests' actions that it must relay.

    It sends one frame for each, and its votes wait behind those.
    """

    def one_frame_each(envelopes: Iterable[bytes]) -> list[bytes]:
        return [frame(FrameType.ACTION, envelope) for envelope in envelopes]

    patcher.patch(mempool, "guest_batches", one_frame_each)


@bug("backlog-in-one-step", rule="step", scenario="phone-flood", seeds=60)
def _backlog_in_one_step(patcher: Patcher) -> None:
    """A sole validator executes all actions at once."""
    build = Execution.build

    def build_without_pause(self: Execution, parent: BlockHash, *position: int) -> BuiltBlock:
        block = build(self, parent, *position)
        self._built_ms = None
        return block

    _allow_large_actions(patcher)
    patcher.patch(Execution, "build", build_without_pause)


@bug("build-for-each-caller", rule="step", scenario="phone-flood", seeds=60)
def _build_for_each_caller(patcher: Patcher) -> None:
    """A leader builds again for each caller.

    It keeps guests who call the roll out of a closing block, but omits only one in each attempt.
    The limits on actions stay as they are, so that only the repeated attempts can do harm.
    """
    try_block = Execution._try_block

    def try_until_nobody_calls(
        self: Execution, parent: BlockHash, time_ms: int, view: int, omitted: Iterable[int]
    ) -> tuple[object, ChainState]:
        before, held = self.state_of(parent), set(omitted)
        while True:
            body, state = try_block(self, parent, time_ms, view, held)
            callers = [
                action.player
                for action in block_space.select_actions(self._mempool, before, time_ms, held)
                if before.membership.members[action.player].guest
                and any(isinstance(operation, Roll | Tick) for operation in action.operations)
            ]
            if not state.result.closed or len(set(callers)) < 2:
                return body, state
            held.add(callers[0])

    patcher.patch(Execution, "_try_block", try_until_nobody_calls)
