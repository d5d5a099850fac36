"""Resuming from the journal: never a fresh signature, never a forgotten one (PROTOCOL 9.1).

Final blocks are executed again, in order. Certificates above the final block were verified before
they were stored. Own votes are counted again, and their stored bytes are what goes out.
"""

from consensus.crypto.signing import parse_envelope
from consensus.encoding import Digest
from consensus.protocol.effects import BlockLogged, Recovered, VoteLogged
from consensus.protocol.messages import FrameType, Proposal, VoteKind, frame
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.chain import Block, Chain, parse_block
from consensus.simplex.views import OwnVote, Views
from consensus.simplex.votes import FINALIZE, QuorumCertificate


def resume(
    chain: Chain,
    rounds: Views,
    recovered: Recovered,
    *,
    epoch: int,
    me: ValidatorIndex,
) -> str:
    """Fill `chain` and `rounds` from the journal; return why the node has to halt, or nothing."""
    logged = {record.hash: record for record in recovered.blocks}
    for final in sorted(recovered.finals, key=lambda record: record.height):
        if final.height == chain.final.height + 1:
            block = _parse(logged[final.hash])
            block.certificate = final.certificate
            chain.add(block)
            if why := chain.execute(block):
                return f"the journal's block at height {final.height} fails here ({why})"
            chain.finalize(block)
            rounds.finalized(chain.final, None)
        # The block that the epoch begins on is view 0 here and needs no certificate.
        at = (final.view, final.hash)
        if at == (chain.final.view, chain.final.hash) and final.certificate:
            about = Digest(final.hash)
            own = QuorumCertificate(FINALIZE, final.view, about, final.certificate)
            rounds.finalized(chain.final, own)
    _restore_open(chain, rounds, logged, epoch)
    for vote in recovered.votes:
        if vote.epoch == epoch and vote.view > chain.final.view:
            _restore_vote(chain, rounds, vote, me)
    for held in recovered.certificates:
        if held.epoch == epoch and held.view > chain.final.view:
            about = Digest(held.digest)
            rounds.restore(
                QuorumCertificate(VoteKind(held.kind), held.view, about, held.certificate)
            )
    rounds.view = max(rounds.view, chain.final.view + 1, rounds.top_view + 1)
    return ""


def _parse(record: BlockLogged) -> Block:
    block = parse_block(record.header, record.body)
    block.logged = True
    return block


def _restore_open(
    chain: Chain, rounds: Views, logged: dict[bytes, BlockLogged], epoch: int
) -> None:
    """Hold blocks above the final one, those of own votes in their views' slots."""
    for record in sorted(logged.values(), key=lambda block: block.view):
        if record.view > chain.final.view:
            block = _parse(record)
            if block.header.epoch == epoch:
                chain.add(block)


def _restore_vote(chain: Chain, rounds: Views, record: VoteLogged, me: ValidatorIndex) -> None:
    known = rounds.at(record.view)
    kind = VoteKind(record.kind)
    own = OwnVote(Digest(record.digest), frame(FrameType.VOTE, record.envelope))
    match kind:
        case VoteKind.NOTARIZE:
            known.notarize = own
            block = chain.get(record.digest)
            assert block is not None, f"the journal lacks the block voted for in view {record.view}"
            known.proposal = block
            if block.header.proposer == me:
                proposal = Proposal(block.header_bytes, block.body_bytes, record.envelope)
                known.proposal_frame = frame(FrameType.PROPOSAL, proposal)
        case VoteKind.NULLIFY:
            known.nullify = own
        case VoteKind.FINALIZE:
            known.finalize = own
    rounds.count_own(kind, record.view, own.digest, parse_envelope(record.envelope))
    rounds.view = max(rounds.view, record.view)
