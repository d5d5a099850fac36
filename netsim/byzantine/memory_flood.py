"""Memory exhaustion attack: send endless distinct messages that a careless node would retain.

The attacker never signs two conflicting messages, so it cannot be convicted and removed.
"""

from collections.abc import Callable, Mapping
from typing import override

from consensus.crypto.signing import Domain, build_envelope, key_id
from consensus.encoding import Record, digest, encode
from consensus.protocol.effects import Send
from consensus.protocol.messages import (
    Anchor,
    Blocks,
    Body,
    Certificate,
    DealMessage,
    Draft,
    FrameType,
    GetAnchor,
    GetBlocks,
    GetCert,
    GetReveal,
    GetState,
    GuestBatch,
    Header,
    Proposal,
    RevealPaths,
    StateChunk,
    Status,
    SystemItems,
    VoteKind,
    block_hash,
    body_hash,
    frame,
    vote_payload,
)
from consensus.protocol.validators import bitmap
from consensus.vss.dealing import AckPayload, DealHeader
from consensus.vss.reveal import RevealPayload
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy, Sends
from node.replica.effects import PeerId

FRAMES_PER_RECEIVED = 4
"""Junk frames that the attacker sends for each frame that it receives.

With many more, the junk and the peers' responses to it would keep multiplying.
"""
SPREAD = 400
"""Bound on the random numbers in junk messages.

Batch, roll and sequence numbers are below it. A view is at most this far from the current one.
"""
_JUNK_TAG = "hoard"  # hash tag for junk digests; changing it changes replay digests
_SUPPRESSED_TYPES = frozenset(
    {
        FrameType.VOTE,
        FrameType.PROPOSAL,
        FrameType.CERTIFICATE,
        FrameType.DEAL,
        FrameType.ACK,
        FrameType.REVEAL,
    }
)


class MemoryFlooder(HonestStrategy):
    """Tries to fill its peers' memory: it answers every frame with junk frames of random types."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Drop the wrapped honest node's signed messages, and send its other frames unchanged.

        A signed message could conflict with a junk message, and so prove that the attacker cheats.
        """
        return () if send.frame[0] in _SUPPRESSED_TYPES else (send,)

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Send junk frames back to the sender."""
        return [
            Send(PeerId(sender), junk_frame(adversary, sender)) for _ in range(FRAMES_PER_RECEIVED)
        ]


def junk_frame(adversary: Adversary, to: int, frame_type: FrameType | None = None) -> bytes:
    """Return a junk frame of the given type, or of a random type.

    A correct receiver discards it, or retains it only briefly.
    """
    frame_type = frame_type or adversary.rng.choice(tuple(JUNK_BUILDERS))
    return frame(frame_type, JUNK_BUILDERS[frame_type](adversary, to))


def _random_near(adversary: Adversary, center: int) -> int:
    spread = adversary.rng.choice((3, SPREAD))
    return max(center + adversary.rng.randrange(-spread, spread), 0)


def _forge(adversary: Adversary, payload: bytes) -> bytes:
    """Return an envelope with the adversary's key id and a random signature."""
    kid = key_id(adversary.context.key.public_key)
    return build_envelope(kid, payload, adversary.rng.randbytes(64))


def _sign(adversary: Adversary, domain: Domain, payload: bytes) -> bytes:
    """Return an envelope for `payload`. Half of the time, its signature is random bytes."""
    if adversary.rng.random() < 0.5:
        return _forge(adversary, payload)
    return adversary.sign(domain, payload)


def _vote(adversary: Adversary, _to: int) -> Record | bytes:
    view, rng = _random_near(adversary, adversary.view), adversary.rng
    if rng.random() < 0.5:  # a vote for a random block, with an invalid signature
        kind = rng.choice((VoteKind.NOTARIZE, VoteKind.FINALIZE))
        payload = vote_payload(kind, adversary.context.epoch(), view, rng.randbytes(32))
        return _forge(adversary, payload)
    kind = VoteKind.NOTARIZE if view % 2 else VoteKind.FINALIZE
    return adversary.vote(kind, view, digest(_JUNK_TAG, encode((view,))))[1:]


def _action(adversary: Adversary, _to: int) -> bytes:
    seq, chips = adversary.rng.randrange(2, SPREAD), adversary.rng.randrange(1, 2**40)
    return adversary.sign(Domain.ACTION, encode((seq, ((4, 0, 16, 0, chips, 0),))))


def _deal(adversary: Adversary, _to: int) -> Record | bytes:
    batch = adversary.rng.randrange(SPREAD)
    root = digest(_JUNK_TAG, encode((batch,)))
    header = encode(DealHeader(adversary.context.epoch(), adversary.index, batch, root))
    return DealMessage(
        _sign(adversary, Domain.DEAL, header), bytes(32), adversary.rng.randbytes(80)
    )


def _ack(adversary: Adversary, to: int) -> Record | bytes:
    batch = adversary.rng.randrange(SPREAD)
    deal_hash = digest(_JUNK_TAG, encode((to, batch)))
    return _sign(
        adversary, Domain.ACK, encode(AckPayload(adversary.context.epoch(), to, batch, deal_hash))
    )


def _reveal(adversary: Adversary, _to: int) -> bytes:
    shares = tuple(adversary.rng.randbytes(32) for _ in range(adversary.context.validators.n))
    roll, junk = adversary.rng.randrange(SPREAD), adversary.rng.randbytes(32)
    payload = RevealPayload(adversary.context.epoch(), roll, junk, junk, shares)
    return _sign(adversary, Domain.REVEAL, encode(payload))


def _reveal_paths(adversary: Adversary, to: int) -> Record | bytes:
    n = adversary.context.validators.n
    return RevealPaths(_reveal(adversary, to), ((bytes(32),),) * n)


def _proposal(adversary: Adversary, _to: int) -> Proposal:
    epoch, view = adversary.context.epoch(), _random_near(adversary, adversary.view)
    body = Body(adversary.rng.randbytes(99), (), (), ())
    junk = adversary.rng.randbytes(32)
    header = encode(
        Header(
            version=1,
            chain_id=adversary.context.chain_id,
            epoch=epoch,
            view=view,
            height=_random_near(adversary, view),
            time_ms=1 + adversary.rng.randrange(2**40),
            parent_view=max(view - 1, 0),
            parent_hash=junk,
            proposer=adversary.index,
            flags=0,
            body_hash=body_hash(body),
            state_root=junk,
            receipts_root=junk,
        )
    )
    payload = vote_payload(VoteKind.NOTARIZE, epoch, view, block_hash(header))
    return Proposal(header, encode(body), _forge(adversary, payload))


def _draft(adversary: Adversary, to: int) -> Record | bytes:
    proposal = _proposal(adversary, to)
    return Draft(proposal.header, proposal.body)


def _certificate(adversary: Adversary, _to: int) -> Record | bytes:
    validators = adversary.context.validators
    signatures = tuple(adversary.rng.randbytes(64) for _ in range(validators.q))
    voted_hash, view = adversary.rng.randbytes(32), _random_near(adversary, adversary.view)
    mask = bitmap(range(validators.q), validators.n)
    return Certificate(
        VoteKind.NOTARIZE, adversary.context.epoch(), view, voted_hash, mask, signatures
    )


def _status(adversary: Adversary, _to: int) -> Record | bytes:
    view, rng = _random_near(adversary, adversary.view), adversary.rng
    return Status(
        ask=rng.randrange(2),
        epoch=adversary.context.epoch() + rng.randrange(2),
        view=view,
        final_height=view,
        final_view=view,
        final_hash=rng.randbytes(32),
        wall_ms=rng.randrange(2**40),
        echo_ms=rng.randrange(2**40),
    )


def _get_blocks(adversary: Adversary, _to: int) -> Record | bytes:
    return GetBlocks(
        adversary.rng.randbytes(32), adversary.rng.randrange(1, 129), adversary.rng.randrange(2)
    )


def _chunk(adversary: Adversary, _to: int) -> Record | bytes:
    junk = adversary.rng.randbytes(32)
    return StateChunk(junk, (junk,) * 5, adversary.rng.randrange(9), 9, 0, (junk,), ((junk,),))


JUNK_BUILDERS: Mapping[FrameType, Callable[[Adversary, int], Record | bytes]] = {
    FrameType.VOTE: _vote,
    FrameType.ACTION: _action,
    FrameType.GUEST_BATCH: lambda adversary, to: GuestBatch((_action(adversary, to),)),
    FrameType.DEAL: _deal,
    FrameType.ACK: _ack,
    FrameType.REVEAL: _reveal,
    FrameType.REVEAL_PATHS: _reveal_paths,
    FrameType.PROPOSAL: _proposal,
    FrameType.DRAFT: _draft,
    FrameType.CERTIFICATE: _certificate,
    FrameType.STATUS: _status,
    FrameType.GET_CERT: lambda adversary, _to: GetCert(
        adversary.context.epoch(), _random_near(adversary, adversary.view)
    ),
    FrameType.GET_BLOCKS: _get_blocks,
    FrameType.BLOCKS: lambda adversary, _to: Blocks(
        adversary.rng.randbytes(32), ((bytes(99), bytes(99)),), ()
    ),
    FrameType.GET_REVEAL: lambda adversary, _to: GetReveal(
        adversary.context.epoch(), adversary.rng.randrange(SPREAD), 1
    ),
    FrameType.SYSTEM_ITEMS: lambda adversary, _to: SystemItems(
        (b"\x86\x01" + adversary.rng.randbytes(60),)
    ),
    FrameType.GET_STATE: lambda adversary, _to: GetState(
        adversary.rng.randbytes(32), adversary.rng.randrange(99), 0
    ),
    FrameType.STATE_CHUNK: _chunk,
    FrameType.GET_ANCHOR: lambda adversary, _to: GetAnchor(adversary.rng.randrange(9)),
    FrameType.ANCHOR: lambda adversary, _to: Anchor(
        0, (adversary.rng.randbytes(9),), adversary.rng.randbytes(32), b""
    ),
}
