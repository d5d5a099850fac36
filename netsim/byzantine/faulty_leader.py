"""The `faulty-leader` fault: a full node misbehaves in the views that it leads, and votes as usual.

The node's replica stays honest. Only the frames between the replica and its runtime are changed.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from consensus.crypto.signing import Domain, Signer, sign_envelope
from consensus.encoding import digest, encode
from consensus.protocol.effects import Send
from consensus.protocol.messages import (
    Body,
    FrameType,
    Header,
    Proposal,
    VoteKind,
    block_hash,
    frame,
    vote_payload,
)
from netsim.byzantine.consensus_attacks import read_proposal, read_vote
from netsim.scenario.schema import FaultyLeader
from node.replica.effects import PeerId, ReplicaEffect
from node.replica.replica import Replica


@dataclass(slots=True)
class LeaderAttack:
    """Changes the frames of one node as a `faulty-leader` fault specifies.

    Attributes:
        fault: The behavior, and the delay of a slow leader.
        key: The node's consensus key in the first epoch.
        send_later: Sends a frame after a number of microseconds.
        frames: How many frames the attack has ignored, withheld, delayed or replaced.
    """

    fault: FaultyLeader
    key: Signer
    send_later: Callable[[int, Send[PeerId]], None]
    frames: int = 0

    def accepts(self, data: bytes) -> bool:
        """Return False for a received frame that the replica must not see."""
        is_action = data[0] in {FrameType.ACTION, FrameType.GUEST_BATCH}
        is_censored = self.fault.behavior == "censoring" and is_action
        self.frames += is_censored
        return not is_censored

    def rewrite(
        self, replica: Replica, effects: Sequence[ReplicaEffect]
    ) -> Iterator[ReplicaEffect]:
        """Yield a replica's effects, with its own proposals withheld, delayed or replaced."""
        for effect in effects:
            if not isinstance(effect, Send) or self.fault.behavior == "censoring":
                yield effect
                continue
            block, vote = read_proposal(effect.frame), read_vote(effect.frame)
            is_notarize_vote = vote is not None and vote.kind == VoteKind.NOTARIZE
            view = block[0].view if block else vote.view if vote and is_notarize_vote else None
            if view is None or replica.validators.leader(view) != replica.coordinator.me:
                yield effect
                continue
            self.frames += 1
            if self.fault.behavior == "slow":
                self.send_later(self.fault.delay.us, effect)
            elif block is not None and self.fault.behavior != "silent":
                yield from self._forge(replica, effect.to, *block)

    def _forge(
        self, replica: Replica, to: PeerId | None, header: Header, body: Body
    ) -> Iterator[Send[PeerId]]:
        """Yield a signed proposal for each receiver, to replace the node's honest proposal.

        If the fault's behavior is "invalid", the block has a wrong state root. Otherwise the leader
        equivocates: every second peer gets a block whose time is 1 ms later.
        """
        members = range(len(replica.final.membership.members))
        for position, peer in enumerate(PeerId(slot) for slot in members if slot != replica.player):
            if to not in {None, peer}:
                continue
            if self.fault.behavior == "invalid":
                forged = encode(replace(header, state_root=digest("wrong", b"")))
            else:
                forged = encode(replace(header, time_ms=header.time_ms + position % 2))
            payload = vote_payload(VoteKind.NOTARIZE, header.epoch, header.view, block_hash(forged))
            vote = sign_envelope(self.key, Domain.VOTE, header.chain_id, payload)
            yield Send(peer, frame(FrameType.PROPOSAL, Proposal(forged, encode(body), vote)))
