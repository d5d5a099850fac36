"""Crash recovery: restore the coordinator's state from the journal (PROTOCOL 9.1).

Finalized blocks are executed again in order. Stored certificates are not verified again. This
node's stored votes are counted again and retransmitted byte for byte; they are never signed again.
"""

from consensus.crypto.signing import parse_envelope
from consensus.encoding import DecodeError, Digest
from consensus.protocol.effects import BlockLogged, Recovered, VoteLogged
from consensus.protocol.messages import FrameType, Proposal, VoteKind, frame
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.chain import Block, Chain, parse_block
from consensus.simplex.views import OwnVote, Views
from consensus.simplex.votes import FINALIZE, QuorumCertificate


def resume(
    chain: Chain,
    views: Views,
    recovered: Recovered,
    *,
    epoch: int,
    me: ValidatorIndex,
) -> str:
    """Restore `chain` and `views` from the journal. Return a reason to halt, or "".

    Raises:
        DecodeError: A record is malformed, or refers to a block that the journal lacks.
    """
    logged = {record.hash: record for record in recovered.blocks}
    for final in sorted(recovered.finals, key=lambda record: record.height):
        if final.height == chain.final.height + 1:
            if final.hash not in logged:
                raise DecodeError(f"the journal lacks the final block at height {final.height}")
            block = _parse(logged[final.hash])
            if block.parent != chain.final.hash:
                raise DecodeError(f"the final block at height {final.height} has the wrong parent")
            block.certificate = final.certificate
            chain.add(block)
            if problem := chain.execute(block):
                return (
                    f"the journal's block at height {final.height} is invalid on this node "
                    f"({problem})"
                )
            chain.finalize(block)
            views.on_finalized(chain.final, None)
        # The block at which the epoch starts counts as view 0 and needs no certificate.
        position = (final.view, final.hash)
        if position == (chain.final.view, chain.final.hash) and final.certificate:
            block_digest = Digest(final.hash)
            finalization = QuorumCertificate(FINALIZE, final.view, block_digest, final.certificate)
            views.on_finalized(chain.final, finalization)
    _restore_open(chain, logged, epoch)
    for vote in recovered.votes:
        if vote.epoch == epoch and vote.view > chain.final.view:
            _restore_vote(chain, views, vote, me)
    for stored in recovered.certificates:
        if stored.epoch == epoch and stored.view > chain.final.view:
            block_digest = Digest(stored.digest)
            views.restore(
                QuorumCertificate(
                    VoteKind(stored.kind), stored.view, block_digest, stored.certificate
                )
            )
    views.view = max(views.view, chain.final.view + 1, views.top_view + 1)
    return ""


def _parse(record: BlockLogged) -> Block:
    block = parse_block(record.header, record.body)
    block.logged = True
    return block


def _restore_open(chain: Chain, logged: dict[bytes, BlockLogged], epoch: int) -> None:
    """Add the stored non-final blocks of this epoch to the chain."""
    for record in sorted(logged.values(), key=lambda block: block.view):
        if record.view > chain.final.view:
            block = _parse(record)
            if block.header.epoch == epoch:
                chain.add(block)


def _restore_vote(chain: Chain, views: Views, record: VoteLogged, me: ValidatorIndex) -> None:
    view_state = views.get_or_create(record.view)
    kind = VoteKind(record.kind)
    vote = OwnVote(Digest(record.digest), frame(FrameType.VOTE, record.envelope))
    view_state.record_own_vote(kind, vote)
    if kind is VoteKind.NOTARIZE:
        block = chain.get(record.digest)
        if block is None:
            raise DecodeError(f"the journal lacks the block voted for in view {record.view}")
        view_state.proposal = block
        if block.header.proposer == me:
            proposal = Proposal(block.header_bytes, block.body_bytes, record.envelope)
            view_state.proposal_frame = frame(FrameType.PROPOSAL, proposal)
    views.count_own(kind, record.view, vote.digest, parse_envelope(record.envelope))
    views.view = max(views.view, record.view)
