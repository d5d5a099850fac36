"""The `faulty-forwarder` fault: a full node mistreats the links that it forwards for others.

It also withholds its own messages, so that the table depends on those links.
"""

import random
from collections.abc import Callable, Sequence

from consensus.protocol.effects import Send
from netsim.model.virtual_sockets import VirtualNetwork
from netsim.scenario.cheats import Forwards
from netsim.scenario.schema import FaultyForwarder
from node.network.forwarding import FIRST_RECORD_BYTES, HEADER_BYTES, Direction
from node.replica.effects import ReplicaEffect

STALL_PROBABILITY = 0.1
_HANDSHAKE_RECORDS = {Direction.FORWARDED_FROM_INITIATOR: 2, Direction.FORWARDED_FROM_RESPONDER: 1}


class ForwarderAttack:
    """Changes what one node forwards as a `faulty-forwarder` fault specifies.

    Attributes:
        frames: How many frames the attack has withheld, delayed or replaced.
    """

    def __init__(self, fault: FaultyForwarder, rng: random.Random, network: VirtualNetwork) -> None:
        """Prepare the attack. Its first phase begins with the first record."""
        self.frames = 0
        self._fault, self._rng, self._network = fault, rng, network
        self._behavior: Forwards = "honest"
        self._directions: Sequence[int] = ()
        self._delay_us = self._phase_ends_us = 0
        # For each pair of an initiator and a responder, and each direction of their link:
        self._released_us: dict[tuple[bytes, bytes, int], int] = {}
        self._spared: dict[tuple[bytes, bytes, int], int] = {}

    def silence(self, effects: Sequence[ReplicaEffect]) -> list[ReplicaEffect]:
        """Return a replica's effects without its messages."""
        kept: list[ReplicaEffect] = [effect for effect in effects if not isinstance(effect, Send)]
        self.frames += len(effects) - len(kept)
        return kept

    def forward(self, send: Callable[[bytes, bytes], bool], recipient: bytes, frame: bytes) -> bool:
        """Pass a forwarding frame to `send` now, later or never. Return False if that failed."""
        direction, size = frame[HEADER_BYTES - 1], len(frame) - HEADER_BYTES
        sender, now_us = frame[1 : HEADER_BYTES - 1], self._network.now_us
        is_outward = direction == Direction.FORWARDED_FROM_INITIATOR
        pair = (sender, recipient) if is_outward else (recipient, sender)
        stream = (*pair, direction)
        if is_outward and size == FIRST_RECORD_BYTES:
            for each, records in _HANDSHAKE_RECORDS.items():
                self._spared[*pair, each], self._released_us[*pair, each] = records, 0
        if self._spared.get(stream):
            self._spared[stream] -= 1
            return send(recipient, frame)
        if now_us >= self._phase_ends_us:
            self._start_phase()
        due_us, previous_us = now_us, self._released_us.get(stream, 0)
        behavior = self._behavior if direction in self._directions else "honest"
        self.frames += behavior != "honest"
        match behavior:
            case "drop":
                return True
            case "close":
                frame = frame[:HEADER_BYTES]
            case "cut" if size:
                if previous_us > now_us:
                    return True
                frame, due_us = frame[:HEADER_BYTES], now_us + self._delay_us
            case "trickle":
                due_us = max(now_us, previous_us + self._delay_us)
            case "delay":
                due_us += self._delay_us
            case "delay-large" if size > FIRST_RECORD_BYTES:
                due_us += self._delay_us
            case "stall" if self._rng.random() < STALL_PROBABILITY:
                due_us += self._delay_us
            case _:
                pass

        def release() -> None:
            send(recipient, frame)

        self._released_us[stream] = max(due_us, previous_us + 1)
        self._network.at(self._released_us[stream], release)
        return True

    def _start_phase(self) -> None:
        fault, rng = self._fault, self._rng
        self._behavior = rng.choice(fault.behaviors)
        self._directions = rng.sample(list(_HANDSHAKE_RECORDS), rng.randint(1, 2))
        self._delay_us = max(rng.choice(fault.delays).draw(rng), 0)
        self._phase_ends_us = self._network.now_us + fault.phase.draw(rng)
