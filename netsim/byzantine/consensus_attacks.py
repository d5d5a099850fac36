"""Byzantine validators that each attack the consensus protocol in one way (PROTOCOL 7).

An adversary wraps an honest node. The node receives every frame, and its outgoing frames pass
through a strategy, which can drop, replace, redirect or add frames. A strategy can sign only with
the adversary's own keys.
"""

import random
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TypeAlias, override

from msgspec.structs import replace

from consensus.crypto.signing import Domain, build_envelope, sign_envelope
from consensus.encoding import DecodeError, decode_as, digest, encode
from consensus.protocol.effects import Now, Persist, RequestEntropy, Send
from consensus.protocol.messages import (
    NO_DIGEST,
    Blocks,
    Body,
    Certificate,
    Draft,
    FrameType,
    GetBlocks,
    Header,
    Proposal,
    Status,
    VoteKind,
    VotePayload,
    block_hash,
    body_hash,
    frame,
    parse_frame,
    vote_payload,
)
from netsim.checkers.invariants import envelope_in
from netsim.cluster.adversary import AdversaryContext
from netsim.cluster.counter_chain import CHAIN_ID, root_of
from node.replica.effects import PeerId, StateSyncCompleted
from node.replica.replica import Replica

Sends: TypeAlias = Iterable[Send[PeerId]]


class Adversary:
    """A Byzantine node that runs an honest node and filters its traffic through a strategy."""

    def __init__(
        self,
        context: AdversaryContext,
        strategy: HonestStrategy,
        rng: random.Random | None = None,
    ) -> None:
        """Wrap the honest node in `context`.

        If `rng` is None, a new generator is seeded from the simulated network's generator.
        """
        self.context = context
        self.index = context.index
        seed = f"adversary {context.index} {context.network.rng.random()}" if rng is None else ""
        self.rng = rng or random.Random(seed)
        self._strategy = strategy

    @property
    def view(self) -> int:
        """The current view of the wrapped honest node."""
        return self.context.node.coordinator.view

    @property
    def replica(self) -> Replica:
        """The honest `Replica` that this adversary wraps, for attacks that need a craps game."""
        assert isinstance(self.context.node, Replica), "this attack requires a craps replica"
        return self.context.node

    @property
    def others(self) -> list[PeerId]:
        """The peer ids of all other validators."""
        n = self.context.validators.n
        return [PeerId(i) for i in range(n) if i != self.index]

    @property
    def deadline_ms(self) -> int | None:
        """The monotonic time at which `handle_deadline` must be called, or None."""
        return self.context.node.deadline_ms

    def start(self, now: Now) -> list[object]:
        """Start the wrapped node."""
        return self._apply_strategy(self.context.node.start(now))

    def peer_up(self, peer: PeerId, now: Now, *, is_slow: bool = False) -> list[object]:
        """Notify the wrapped node of a new link to `peer`."""
        return self._apply_strategy(self.context.node.peer_up(peer, now, is_slow=is_slow))

    def peer_down(self, peer: PeerId, now: Now) -> list[object]:
        """Notify the wrapped node that the link to `peer` is lost."""
        return self._apply_strategy(self.context.node.peer_down(peer, now))

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[object]:
        """Pass a batch of frames to the strategy, then to the wrapped node."""
        extra_sends: list[object] = []
        for sender, data in batch:
            with suppress(DecodeError):  # a strategy cannot decode frames of other versions
                extra_sends += self._strategy.on_receive(self, sender, data)
        if extra_sends:
            self.context.note_attack()
        return [*self._apply_strategy(self.context.node.receive(batch, now)), *extra_sends]

    def entropy(self, data: bytes, now: Now) -> list[object]:
        """Pass random bytes to the wrapped node."""
        return self._apply_strategy(self.context.node.entropy(data, now))

    def handle_deadline(self, now: Now) -> list[object]:
        """Fire the expired timers of the wrapped node."""
        return self._apply_strategy(self.context.node.handle_deadline(now))

    def _apply_strategy(self, effects: Sequence[object]) -> list[object]:
        filtered: list[object] = []
        draft = None
        for effect in effects:
            match effect:
                # Merge a draft and its vote, so that strategies see a whole proposal.
                case Send(_, data) if data[0] == FrameType.DRAFT:
                    draft = decode_as(data[1:], Draft)
                case Send(to, vote) if draft is not None:
                    proposal, draft = Proposal(draft.header, draft.body, vote[1:]), None
                    filtered += self._replace(Send(to, frame(FrameType.PROPOSAL, proposal)))
                case Send():
                    filtered += self._replace(effect)
                case Persist() | RequestEntropy() | StateSyncCompleted():
                    filtered.append(effect)
                case _:
                    pass
        return filtered

    def _replace(self, send: Send[PeerId]) -> list[Send[PeerId]]:
        sends = list(self._strategy.on_send(self, send))
        if sends != [send] and not (
            send.to is None and sends == send_to_all(self.others, send.frame)
        ):
            self.context.note_attack()
        return sends

    # Helpers for strategies.

    def sign(self, domain: Domain, payload: bytes) -> bytes:
        """Sign `payload` with one of the adversary's keys, and return the signed envelope.

        `domain` is the type of the message. A player's action is signed with the player key, and
        every other type with the validator's consensus key.
        """
        key = self.context.player_key if domain is Domain.ACTION else self.context.key
        return sign_envelope(key, domain, self.context.chain_id, payload)

    def vote(self, kind: VoteKind, view: int, voted_hash: bytes = NO_DIGEST) -> bytes:
        """Return a VOTE frame signed by this validator. Omit the block hash for a nullify vote.

        Raises:
            ValueError: The hash has the wrong length, so no peer could decode the vote.
        """
        if len(voted_hash) != len(NO_DIGEST):
            raise ValueError(f"a block hash has {len(NO_DIGEST)} bytes, not {len(voted_hash)}")
        payload = vote_payload(kind, self.context.epoch(), view, voted_hash)
        return frame(FrameType.VOTE, self.sign(Domain.VOTE, payload))

    def proposal(self, header: Header, body: Body) -> bytes:
        """Return a PROPOSAL frame signed by this validator, without validating the block."""
        header_bytes = encode(header)
        vote = self.vote(VoteKind.NOTARIZE, header.view, block_hash(header_bytes))
        return frame(FrameType.PROPOSAL, Proposal(header_bytes, encode(body), vote[1:]))

    def random_halves(self) -> tuple[list[PeerId], list[PeerId]]:
        """Split the other validators into two random halves."""
        others = self.others
        self.rng.shuffle(others)
        middle = len(others) // 2
        return others[:middle], others[middle:]


BLOCK_FRAME_TYPES = frozenset({FrameType.PROPOSAL, FrameType.DRAFT})


def read_proposal(data: bytes) -> tuple[Header, Body] | None:
    """Return the header and body in a PROPOSAL or DRAFT frame, or None for any other frame."""
    if data[0] not in BLOCK_FRAME_TYPES:
        return None
    try:
        _, proposal = parse_frame(data)
        assert isinstance(proposal, Proposal | Draft)
        return decode_as(proposal.header, Header), decode_as(proposal.body, Body)
    except DecodeError:
        return None


def read_vote(data: bytes) -> VotePayload | None:
    """Return the vote in a VOTE frame, or None for any other frame."""
    if data[0] != FrameType.VOTE:
        return None
    try:
        return decode_as(envelope_in(data).payload, VotePayload)
    except DecodeError:
        return None


def send_to_all(peers: Iterable[PeerId], *frames: bytes) -> list[Send[PeerId]]:
    """Return effects that send every frame to every peer."""
    return [Send(peer, data) for peer in peers for data in frames]


class HonestStrategy:
    """The base class of Byzantine strategies. It changes nothing; subclasses override its hooks."""

    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Return the additional frames to send in response to a received frame."""
        return ()

    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Return the frames to send instead of one that the honest node wants to send."""
        return (send,)


class LeaderStrategy(HonestStrategy, ABC):
    """A strategy that alters the node's block proposals, and sends all other frames unchanged."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Let the `lead` hook replace an outgoing block proposal; send other frames unchanged."""
        block = read_proposal(send.frame)
        return (send,) if block is None else self.lead(adversary, send, *block)

    @abstractmethod
    def lead(self, adversary: Adversary, send: Send[PeerId], header: Header, body: Body) -> Sends:
        """Return the frames to send instead of `send`, which proposes this header and body."""


class Silent(HonestStrategy):
    """A Byzantine validator that never sends a frame."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Drop the frame."""
        return ()


class Equivocator(LeaderStrategy):
    """Proposes different blocks to two halves of its peers, and echoes every vote it receives."""

    def __init__(self) -> None:
        self._echoed: dict[tuple[int, int, bytes, int], None] = {}

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Reply to a peer's vote or proposal by sending that peer votes for the same block or view.

        Each distinct vote or proposal of a peer is answered only once.
        """
        vote = read_vote(data)
        block = read_proposal(data)
        if block is not None:
            header, _ = block
            vote = VotePayload(VoteKind.NOTARIZE, 0, header.view, block_hash(encode(header)))
        if vote is None or (vote.kind, vote.view, vote.digest, sender) in self._echoed:
            return []
        self._echoed[vote.kind, vote.view, vote.digest, sender] = None
        frames = [adversary.vote(VoteKind(vote.kind), vote.view, vote.digest)]
        if vote.kind == VoteKind.NOTARIZE:
            frames.append(adversary.vote(VoteKind.FINALIZE, vote.view, vote.digest))
        return send_to_all([PeerId(sender)], *frames)

    @override
    def lead(self, adversary: Adversary, send: Send[PeerId], header: Header, body: Body) -> Sends:
        """Send a proposal to one half of the peers, and a conflicting one to the other half."""
        left, right = adversary.random_halves()
        other = adversary.proposal(replace(header, time_ms=header.time_ms + 1), body)
        return [*send_to_all(left, send.frame), *send_to_all(right, other)]


class DraftEquivocator(LeaderStrategy):
    """Sends conflicting drafts of blocks, both in its own views and in other leaders' views.

    Drafts are unsigned, so they leave no evidence of equivocation.
    """

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Answer a leader's block by broadcasting a conflicting unsigned one for its view."""
        block = read_proposal(data)
        # Its drafts have odd times, so two such adversaries do not answer each other forever.
        if block is None or block[0].time_ms % 2:
            return ()
        return send_to_all(adversary.others, self._draft(*block, later_ms=1))

    @override
    def lead(self, adversary: Adversary, send: Send[PeerId], header: Header, body: Body) -> Sends:
        """Replace a proposal with two conflicting unsigned ones, and withhold the leader's vote."""
        return [
            Send(peer, self._draft(header, body, later_ms=later_ms))
            for later_ms, half in enumerate(adversary.random_halves())
            for peer in half
        ]

    def _draft(self, header: Header, body: Body, *, later_ms: int) -> bytes:
        other = replace(header, time_ms=header.time_ms + later_ms)
        return frame(FrameType.DRAFT, Draft(encode(other), encode(body)))


class ForkingLeader(LeaderStrategy):
    """A leader that builds on the grandparent block, as if the parent's view were nullified.

    The block lacks valid nullifications for the skipped views. A node that does not verify them
    could revert a finalized block.
    """

    def __init__(self) -> None:
        self._blocks: dict[int, tuple[Header, bytes]] = {}

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Record the header and parent certificate of each received block."""
        block = read_proposal(data)
        if block is not None:
            self._blocks[block[0].view] = (block[0], block[1].parent_cert)
        return ()

    @override
    def lead(self, adversary: Adversary, send: Send[PeerId], header: Header, body: Body) -> Sends:
        """Replace a proposal with one that builds on the grandparent block."""
        self._blocks[header.view] = (header, body.parent_cert)
        parent = self._blocks.get(header.parent_view)
        if parent is None or header.parent_view == 0:
            return [send]
        parent_header = parent[0]
        skips = (b"\x80",) * (header.view - parent_header.parent_view - 1)
        fork_body = Body(parent[1], skips, (), ())
        grandparent = self._blocks.get(parent_header.parent_view)
        fork_header = replace(
            header,
            height=parent_header.height,
            parent_view=parent_header.parent_view,
            parent_hash=parent_header.parent_hash,
            body_hash=body_hash(fork_body),
            state_root=grandparent[0].state_root if grandparent else root_of({}),
        )
        return [Send(None, adversary.proposal(fork_header, fork_body))]


class SelectiveProposer(HonestStrategy):
    """Sends each proposal and vote to only q - f randomly chosen peers.

    q is the quorum size, and f is the number of Byzantine validators that the table tolerates.
    """

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Redirect each proposal or vote to a new random subset of the peers."""
        if send.frame[0] not in (FrameType.PROPOSAL, FrameType.VOTE):
            return [send]
        validators = adversary.context.validators
        recipients = adversary.rng.sample(adversary.others, validators.q - validators.f)
        return send_to_all(recipients, send.frame)


class VoteWithholder(HonestStrategy):
    """Sends each vote to one peer, which may then be the only one to form a certificate."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Redirect each vote to one random peer, and drop all certificates."""
        match send.frame[0]:
            case FrameType.VOTE:
                return [Send(adversary.rng.choice(adversary.others), send.frame)]
            case FrameType.CERTIFICATE:
                return []
            case _:
                return [send]


class Delayer(HonestStrategy):
    """Delays every frame, so that it arrives at around the time when view timers expire."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Delay the frame for each peer by a random time of up to 6 times the node's `delta_ms`.

        `delta_ms` is the node's estimate of the one-way message delay.
        """
        network = adversary.context.network
        delta_ms = adversary.context.node.coordinator.delta_ms
        for peer in adversary.others if send.to is None else [send.to]:
            wait_ms = adversary.rng.randrange(6 * delta_ms)
            network.at(
                network.now_ms + wait_ms,
                lambda peer=peer: network.transmit(adversary.index, peer, send.frame),  # type: ignore[misc]
            )
        return []


class BlockCorrupter(LeaderStrategy):
    """A leader that makes each of its blocks invalid in a randomly chosen way."""

    @override
    def lead(self, adversary: Adversary, send: Send[PeerId], header: Header, body: Body) -> Sends:
        """Corrupt one part of a proposal, then sign and broadcast it."""
        corrupted = body
        match adversary.rng.randrange(9):
            case 0:
                header = replace(header, state_root=digest("wrong", b""))
            case 1:
                header = replace(header, time_ms=header.time_ms + 3_600_000)
            case 2:
                header = replace(header, time_ms=1)
            case 3:
                header = replace(header, height=header.height + 1)
            case 4:
                corrupted = replace(body, actions=(*body.actions, *body.actions, b"x", b"x"))
            case 5:
                corrupted = replace(body, parent_cert=flip_bit(body.parent_cert, adversary.rng))
            case 6:
                corrupted = replace(body, skips=(*body.skips, body.parent_cert or b"\x80"))
            case 7:
                header = replace(
                    header, proposer=(header.proposer + 1) % adversary.context.validators.n
                )
            case _:
                header = replace(header, parent_view=header.view - 1, parent_hash=bytes(32))
        if corrupted is not body:
            header = replace(header, body_hash=body_hash(corrupted))
        return send_to_all(adversary.others, adversary.proposal(header, corrupted))


def flip_bit(data: bytes, rng: random.Random) -> bytes:
    """Return `data` with one random bit flipped, or a single byte if `data` is empty."""
    if not data:
        return b"\x80"
    offset = rng.randrange(len(data))
    return data[:offset] + bytes((data[offset] ^ 1 << rng.randrange(8),)) + data[offset + 1 :]


class RandomVoter(HonestStrategy):
    """Casts random conflicting votes, replays old frames, and forges other validators' votes."""

    def __init__(self) -> None:
        self._received: list[bytes] = []

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Randomly send an arbitrary vote, a replayed frame or a forged vote to random peers."""
        rng = adversary.rng
        self._received.append(data)
        del self._received[:-500]
        sends: list[Send[PeerId]] = []
        vote = read_vote(data)
        if vote is not None and rng.random() < 0.5:
            kind = rng.choice(tuple(VoteKind))
            voted_hash = NO_DIGEST if kind is VoteKind.NULLIFY else vote.digest
            if voted_hash == NO_DIGEST and kind is not VoteKind.NULLIFY:
                voted_hash = digest("made up", bytes((rng.randrange(2),)))
            sends += send_to_all(
                rng.sample(adversary.others, 1), adversary.vote(kind, vote.view, voted_hash)
            )
        if rng.random() < 0.2:
            sends += send_to_all(rng.sample(adversary.others, 1), rng.choice(self._received))
        if rng.random() < 0.1:
            sends += send_to_all(rng.sample(adversary.others, 1), self._forge_vote(adversary))
        return sends

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Send most frames unchanged, but broadcast 10% of them with a flipped bit instead."""
        if adversary.rng.random() < 0.1:
            return send_to_all(adversary.others, flip_bit(send.frame, adversary.rng))
        return [send]

    def _forge_vote(self, adversary: Adversary) -> bytes:
        rng = adversary.rng
        kind = rng.choice(tuple(VoteKind))
        voted_hash = NO_DIGEST if kind is VoteKind.NULLIFY else digest("forged", b"")
        payload = vote_payload(
            kind, rng.randrange(2), adversary.view + rng.randrange(-1, 3), voted_hash
        )
        kid = adversary.context.validators.kids[rng.choice(adversary.others)]
        return frame(FrameType.VOTE, build_envelope(kid, payload, rng.randbytes(64)))


class SyncLiar(HonestStrategy):
    """Votes correctly, but sends false certificates, status messages and requested blocks."""

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Answer a block request immediately with invalid blocks."""
        if data[0] != FrameType.GET_BLOCKS:
            return ()
        request = decode_as(data[1:], GetBlocks)
        rng = adversary.rng
        zero = bytes(32)
        header = Header(1, CHAIN_ID, 0, 5, 5, 5, 4, zero, adversary.index, 0, zero, zero, zero)
        junk = ((encode(header), b"\x80"),) * rng.randrange(1, 4)
        return [Send(PeerId(sender), frame(FrameType.BLOCKS, Blocks(request.hash, junk, ())))]

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Corrupt the outgoing BLOCKS, CERTIFICATE and STATUS frames."""
        rng = adversary.rng
        match send.frame[0]:
            case FrameType.BLOCKS:
                response = decode_as(send.frame[1:], Blocks)
                if rng.random() < 0.3:
                    return []
                prefix = response.blocks[: rng.randrange(1, len(response.blocks) + 1)]
                corrupted = tuple((header, flip_bit(body, rng)) for header, body in prefix)
                response = replace(response, blocks=corrupted)
                return [Send(send.to, frame(FrameType.BLOCKS, response))]
            case FrameType.CERTIFICATE:
                certificate = decode_as(send.frame[1:], Certificate)
                changed = replace(certificate, view=certificate.view + rng.randrange(1, 1_000))
                return [Send(send.to, frame(FrameType.CERTIFICATE, changed))]
            case FrameType.STATUS:
                status = decode_as(send.frame[1:], Status)
                changed_status = replace(
                    status,
                    view=status.view + 1_000,
                    final_view=status.final_view + 900,
                    # Requests do not affect clocks, and changing their time would invalidate the
                    # response.
                    wall_ms=status.wall_ms + (0 if status.ask else 86_400_000),
                )
                return [Send(send.to, frame(FrameType.STATUS, changed_status))]
            case _:
                return [send]
