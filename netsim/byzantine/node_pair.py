"""Two honest nodes that share one key, and so equivocate without a hand-written attack."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress

from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import Now, Send
from consensus.protocol.messages import (
    Certificate,
    FrameType,
    Header,
    Proposal,
)
from netsim.byzantine.consensus_attacks import read_vote
from netsim.cluster.adversary import AdversaryContext
from netsim.model.host import SimulatedNode
from node.replica.effects import PeerId


class NodePair[Twin: SimulatedNode](ABC):
    """Two nodes with one identity. A subclass decides which frames each of them exchanges."""

    def __init__(self, context: AdversaryContext, first: Twin, second: Twin) -> None:
        """Run both nodes on the host of `context`."""
        self.nodes, self._context = (first, second), context

    @property
    def deadline_ms(self) -> int | None:
        """The earlier of the two twins' deadlines, or None."""
        deadlines = [node.deadline_ms for node in self.nodes if node.deadline_ms is not None]
        return min(deadlines, default=None)

    def start(self, now: Now) -> list[object]:
        """Start both twins."""
        return self._run_both(now, lambda node: node.start(now))

    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> list[object]:
        """Notify both twins of a new link to `peer`."""
        return self._run_both(now, lambda node: node.peer_up(peer, now, is_slow=is_slow))

    def peer_down(self, peer: PeerId, now: Now) -> list[object]:
        """Notify both twins that the link to `peer` is lost."""
        return self._run_both(now, lambda node: node.peer_down(peer, now))

    def handle_deadline(self, now: Now) -> list[object]:
        """Fire the expired timers of both twins."""
        return self._run_both(now, lambda node: node.handle_deadline(now))

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[object]:
        """Deliver each frame to each of the two nodes that may receive it from its sender."""
        effects: list[object] = []
        for twin, node in enumerate(self.nodes):
            frames = [(peer, data) for peer, data in batch if self._is_connected(twin, peer, data)]
            if frames:
                effects += self._route_effects(twin, node.receive(frames, now), now)
        return effects

    def entropy(self, data: bytes, now: Now) -> list[object]:
        """Raise `NotImplementedError`, because twins never ask the simulator for random bytes."""
        raise NotImplementedError

    def _run_both(
        self, now: Now, call: Callable[[SimulatedNode], Sequence[object]]
    ) -> list[object]:
        first, second = self.nodes
        return self._route_effects(0, call(first), now) + self._route_effects(1, call(second), now)

    def _route_effects(self, twin: int, effects: Sequence[object], now: Now) -> list[object]:
        """Return the effects of node `twin` (0 or 1), with its frames restricted by the partition.

        Each frame is addressed only to the peers that this node may reach with it.
        """
        context, routed = self._context, list[object]()
        others = [peer for peer in range(context.validators.n) if peer != context.index]
        for effect in effects:
            if not isinstance(effect, Send):
                routed += self._perform(twin, effect, now)
                continue
            for peer in others if effect.to is None else [effect.to]:
                if self._is_connected(twin, peer, effect.frame):
                    routed.append(Send(PeerId(peer), effect.frame))
                    if twin:
                        context.note_attack()
        return routed

    @abstractmethod
    def _is_connected(self, twin: int, peer: int, data: bytes) -> bool:
        """Return True if the frame `data` may pass between a twin and a peer."""

    @abstractmethod
    def _perform(self, twin: int, effect: object, now: Now) -> Sequence[object]:
        """Return the effects to perform instead of `effect`, which node `twin` (0 or 1) emitted.

        This is called for every effect except `Send`.
        """


def view_of(data: bytes) -> int | None:
    """Return the view of a vote, proposal or certificate frame, or None for other frames."""
    with suppress(DecodeError):
        if data[0] == FrameType.PROPOSAL:
            return decode_as(decode_as(data[1:], Proposal).header, Header).view
        if data[0] == FrameType.CERTIFICATE:
            return decode_as(data[1:], Certificate).view
    vote = read_vote(data)
    return None if vote is None else vote.view
