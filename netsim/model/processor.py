"""The processor of a simulated computer, which turns a replica's work into time.

The replica counts its own work, at the costs in `node/replica/peer_budget.py`.
"""

from collections.abc import Collection, Sequence

from consensus.protocol.effects import Send
from node.replica.peer_budget import message_us
from node.replica.replica import Replica


class Processor:
    """Measures how long a computer is busy with the work of one replica at a time.

    Attributes:
        speed: 1 is the machine on which the costs were measured, and 0.2 is five times slower.
        last_step_us: The work that `take_us` has last returned, as it would take at speed 1.
    """

    def __init__(self, speed: float) -> None:
        """Create an idle processor."""
        self.speed = speed
        self.last_step_us = 0
        self._replica: Replica | None = None
        self._taken_us = 0

    def run(self, replica: Replica) -> None:
        """Measure `replica` from now on. What it did to load its journal counts too."""
        self._replica, self._taken_us = replica, 0

    def take_us(self, effects: Sequence[object]) -> int:
        """Return the time for the replica's work since the last call, which produced `effects`."""
        assert self._replica is not None, "take_us() must follow run()"
        total_us = self._replica.budget.total_us
        # The replica counts only the frames that it sends to one peer.
        sending_us = 0
        for each in effects:
            if type(each) is Send and each.to is None:
                sending_us += len(self._replica.linked) * message_us(each.frame)
        self.last_step_us, self._taken_us = total_us - self._taken_us + sending_us, total_us
        return round(self.last_step_us / self.speed)

    def read_ns(self) -> int:
        """Return a clock that advances with the replica's work, for its `Stopwatch`."""
        total_us = 0 if self._replica is None else self._replica.budget.total_us
        return round(total_us / self.speed) * 1_000

    @property
    def throttled(self) -> Collection[int]:
        """The peers that have used up their share of this processor (PROTOCOL 8)."""
        return () if self._replica is None else self._replica.budget.postponed
