"""Actions that members signed elsewhere, as in a browser: from the asking to the answer.

This node passes them on as they are, and could not make one. It tells what became of an action once that
is final. The last one of each member it remembers, whoever passed it on, so that who lost the connection, or
the node that was asked before, may ask again.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

import trio

from node.errors import OperatorError
from node.game.receipts import BlockResult, Receipt, ReceiptCode
from node.replica.mempool import ACTIONS_AHEAD_MAX, Action

ANSWER_SECONDS = 20
"""Who asks from far away may be gone: nothing is held for them for long, as they can ask again."""

RELAYED_BYTES_MAX = 4_096
"""An action that somebody signed in a browser: 200 operations, more than any tap means."""

Outcome: TypeAlias = tuple[int, tuple[Receipt, ...]]
"""The height of the block, 0 if none took the action, and a receipt for each operation."""


@dataclass(slots=True)
class _Waiting:
    action: Action
    done: trio.Event = field(default_factory=trio.Event)
    outcome: Outcome | None = None


class GuestActions:
    """See the module's text. Of a member it holds one action for each number that may come next."""

    def __init__(self, wake: Callable[[], None]) -> None:
        """Begin without any; `wake` is called when there is something to `take`."""
        self._wake = wake
        self._waiting: dict[tuple[int, int], _Waiting] = {}
        self._last: dict[int, tuple[int, bytes, Outcome]] = {}
        self.untaken: list[bytes] = []
        """What there is to `take`."""

    async def relay(self, action: Action, final_seq: int) -> Outcome:
        """Pass on a verified action of a member whose last final one is `final_seq`; wait for its end.

        Raises:
            OperatorError: It is not final yet, and may be asked for again.
        """
        if action.seq <= final_seq:
            seq, envelope, outcome = self._last.get(action.player, (0, b"", _ousted(action)))
            return outcome if seq == action.seq and action.is_same(envelope) else _ousted(action)
        place = (action.player, action.seq)
        found = self._waiting.get(place)
        if found is None and action.seq <= final_seq + ACTIONS_AHEAD_MAX:
            found = self._waiting[place] = _Waiting(action)
            self.untaken.append(action.envelope)
            self._wake()
        if found is None or not found.action.is_same(action.envelope):
            return _ousted(action)
        with trio.move_on_after(ANSWER_SECONDS):
            await found.done.wait()
        if found.outcome is None:
            raise OperatorError("this is not final yet: ask for it again")
        return found.outcome

    def take(self) -> list[bytes]:
        """Return the envelopes since the last call, for the replica."""
        taken, self.untaken = self.untaken, []
        return taken

    def settle(self, result: BlockResult, envelopes: Sequence[bytes]) -> None:
        """Tell those who wait what a final block did; `envelopes` are its actions, in order."""
        for (player, seq, receipts), envelope in zip(result.actions, envelopes, strict=True):
            outcome = result.height, receipts
            if len(envelope) <= RELAYED_BYTES_MAX:
                self._last[player] = seq, envelope, outcome
            if (found := self._waiting.pop((player, seq), None)) is not None:
                is_same = found.action.is_same(envelope)
                found.outcome = outcome if is_same else _ousted(found.action)
                found.done.set()

    def drop(self) -> None:
        """Let nobody wait for an answer that cannot come."""
        waiting, self._waiting = self._waiting, {}
        self.untaken.clear()
        for one in waiting.values():
            one.done.set()


def _ousted(action: Action) -> Outcome:
    """Say that another action has this number, so that this one never counts."""
    receipt = Receipt(ReceiptCode.OTHER_DEVICE, (action.seq,))
    return 0, (receipt,) * len(action.operations)
