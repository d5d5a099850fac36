"""Find the final blocks and the rolls in a run that this version cannot replay.

A recording contains every frame that its node received, and every message that it signed. Consensus
messages do not depend on a table's rules, so they show which blocks became final and which rolls
those settled. No block is executed and no signature is verified.

A recording lacks the blocks that its own node proposed. It has only the node's vote for each.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence, Sized
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple, TypeAlias

from consensus.beacon.block_items import SETTLE_KIND, Settle
from consensus.crypto.signing import SIGNATURE_BYTES, Domain, Envelope, parse_envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import CertificateLogged, Recovered
from consensus.protocol.messages import (
    BlockFlag,
    Blocks,
    Body,
    Certificate,
    Draft,
    FrameType,
    Header,
    Proposal,
    VoteKind,
    VotePayload,
    block_hash,
    parse_frame,
    parse_vote,
)
from consensus.protocol.validators import quorum
from consensus.vss.reveal import RevealPayload
from node.analysis.roster import Roster
from node.recording.entries import Input, InputKind, RunStart, decode_recovered
from node.recording.run_summary import RunReport
from node.replica.execution import item_kind

PENDING_MAX = 64
"""The most pending blocks, and the most open rolls, that are searched for each own block.

A table has only a few of either. Without a limit, a forged recording would take quadratic time.
"""
RollId: TypeAlias = tuple[int, int]
"""An epoch, and the number that the beacon gave to a roll in it."""


@dataclass(slots=True, kw_only=True)
class SeenBlock:
    """A block of which the recording has the contents, or its own node's proposal.

    Attributes:
        height: The height, or 0 for an own block whose parent is unknown.
        body: The contents, or None for an own block.
        seal: For the last block of an epoch and the empty ones after it, the hash of the former.
        rolls: The rolls that the block settles.
    """

    hash: bytes
    epoch: int
    view: int
    height: int
    parent: bytes
    body: Body | None = None
    seal: bytes = b""
    rolls: list[RollId] = field(default_factory=list)


class Signed(NamedTuple):
    """The node has signed a message. A vote with a `proposed` block was sent with that block."""

    domain: int
    payload: bytes
    signature: bytes
    proposed: SeenBlock | None = None


class BettingClosed(NamedTuple):
    """The validators have begun to reveal their shares, because this block closed the betting."""

    block: SeenBlock


class Nullified(NamedTuple):
    """A view has ended without a block."""

    epoch: int
    view: int


Finding: TypeAlias = Signed | SeenBlock | BettingClosed | Nullified
"""What an input shows. A `SeenBlock` has become final."""


def signed_messages(entry: Input) -> Iterator[Signed]:
    """Yield the messages that a node signed while it handled an input."""
    for result in entry.results:
        match result:
            case (bytes(message), bytes(signature)) if len(signature) == SIGNATURE_BYTES:
                if message:
                    yield Signed(message[0], message[1:], signature)
            case _:
                pass


class Transcript:
    """Follows the chain through the inputs of one run. Undecodable messages are skipped."""

    def __init__(self, start: RunStart, saved: Sequence[RunReport] = ()) -> None:
        """Begin at the start of a run. `saved` are the last reports that the node saved in it."""
        recovered = Recovered()
        with suppress(DecodeError):
            recovered = decode_recovered(start.recovered)
        self.start = start
        self.roster = Roster.of(start, recovered, saved)
        self._quorums = {epoch: quorum(n) for epoch, n in self.roster.validator_counts.items()}
        self._blocks: dict[bytes, SeenBlock] = {}
        self._votes = defaultdict[VotePayload, set[bytes]](set)  # The signatures of each.
        self._reveals = defaultdict[RollId, set[bytes]](set)  # Those of each unsettled roll.
        self._settled: set[RollId] = set()
        self._nullified: set[Nullified] = set()
        self._closing: set[bytes] = set()
        self._final: set[bytes] = set()
        self._awaited: set[bytes] = set()  # Final blocks that have not arrived yet.
        self._findings: list[Finding] = []
        self._tip: SeenBlock | None = None  # The notarized block with the highest view.
        self._restore(recovered)

    def _restore(self, recovered: Recovered) -> None:
        for block in recovered.blocks:
            with suppress(DecodeError):
                self._on_block(block.header, block.body)
        for final in recovered.finals:
            self._on_quorum(VoteKind.FINALIZE, final.hash)
        for certificate in recovered.certificates:
            self._on_decision(certificate)
        self._findings = []
        self._closing |= self._final  # An earlier run has shown these blocks.

    def read(self, entry: Input) -> list[Finding]:
        """Return what the next input of the run shows, in order."""
        for _, frame in entry.arguments if entry.kind == InputKind.RECEIVE else ():
            with suppress(DecodeError):
                self._on_frame(frame)
        for signed in signed_messages(entry):
            with suppress(DecodeError):
                self._on_signed(signed)
        findings, self._findings = self._findings, []
        return findings

    def _on_frame(self, frame: bytes) -> None:
        match parse_frame(frame):
            case FrameType.VOTE, Envelope() as vote:
                self._on_vote(parse_vote(vote.payload), vote.signature)
            case FrameType.REVEAL, Envelope() as reveal:
                self._on_reveal(reveal.payload, reveal.signature)
            case FrameType.ACTION, Envelope() as action:
                self.roster.note_applicants(action.payload)
            case _, Draft(header, body):
                self._on_block(header, body)
            case _, Proposal(header, body, signature):
                self._on_block(header, body)
                vote = parse_envelope(signature)
                self._on_vote(parse_vote(vote.payload), vote.signature)
            case _, Certificate() as certificate:
                self._on_certificate(certificate)
            case _, Blocks(_, blocks, certificates):
                for header, body in reversed(blocks):
                    self._on_block(header, body)
                for certificate in certificates:
                    self._on_certificate(certificate)
            case _:
                pass

    def _on_signed(self, signed: Signed) -> None:
        if signed.domain != Domain.VOTE:
            if signed.domain == Domain.REVEAL:
                self._on_reveal(signed.payload, signed.signature)
            elif signed.domain == Domain.ACTION:
                self.roster.note_applicants(signed.payload)
            self._findings.append(signed)
            return
        vote = parse_vote(signed.payload)
        if vote.kind == VoteKind.NOTARIZE and vote.digest not in self._blocks:
            signed = signed._replace(proposed=self._add_own_block(vote))
        self._findings.append(signed)
        if vote.kind == VoteKind.FINALIZE:
            self._on_quorum(VoteKind.NOTARIZE, vote.digest)
        self._on_vote(vote, signed.signature)

    def _on_block(self, encoded_header: bytes, encoded_body: bytes) -> None:
        digest = block_hash(encoded_header)
        if digest in self._blocks:
            return
        header, body = decode_as(encoded_header, Header), decode_as(encoded_body, Body)
        settles = (item for item in body.system if item_kind(item) == SETTLE_KIND)
        seals: dict[int, bytes] = {BlockFlag.SEAL: digest, BlockFlag.TAIL: header.receipts_root}
        self._blocks[digest] = SeenBlock(
            hash=digest, epoch=header.epoch, view=header.view, height=header.height,
            parent=header.parent_hash, body=body, seal=seals.get(header.flags, b""),
            rolls=[(header.epoch, decode_as(item, Settle).roll) for item in settles],
        )  # fmt: skip
        if (parent := self._blocks.get(header.parent_hash)) and parent.body is None:
            parent.height = header.height - 1
        if body.parent_cert:
            self._on_certificate(decode_as(body.parent_cert, Certificate))
        if digest in self._awaited:
            self._on_quorum(VoteKind.FINALIZE, digest)
        for action in body.actions:
            self.roster.note_applicants(parse_envelope(action).payload)

    def _add_own_block(self, vote: VotePayload) -> SeenBlock:
        """Add a block as a leader builds it: on the newest notarized one, with each open roll."""
        parent = self._tip
        if parent and parent.seal and parent.epoch < vote.epoch:
            parent = self._blocks.get(parent.seal)
        block = SeenBlock(
            hash=vote.digest, epoch=vote.epoch, view=vote.view, parent=b"",
            height=self.roster.height + 1 if self._tip is None else 0,
        )  # fmt: skip
        if parent is not None:
            block.parent, block.height = parent.hash, parent.height and parent.height + 1
            block.seal = parent.seal if parent.epoch == vote.epoch else b""
        ancestors = islice(self._pending_chain(block.parent), PENDING_MAX)
        taken = {roll for each in ancestors for roll in each.rolls[:PENDING_MAX]}
        for roll, reveals in islice(reversed(self._reveals.items()), PENDING_MAX):
            if roll[0] == vote.epoch and roll not in taken and self._is_quorum(roll[0], reveals):
                block.rolls.append(roll)
        self._blocks[vote.digest] = block
        return block

    def _on_vote(self, vote: VotePayload, signature: bytes) -> None:
        signatures = self._votes[vote]
        signatures.add(signature)
        if self._is_quorum(vote.epoch, signatures):
            self._on_decision(vote)

    def _on_certificate(self, certificate: Certificate) -> None:
        self._quorums.setdefault(certificate.epoch, len(certificate.signatures))
        if self._is_quorum(certificate.epoch, certificate.signatures):
            self._on_decision(certificate)

    def _is_quorum(self, epoch: int, signatures: Sized) -> bool:
        """Until a certificate shows the quorum of a new epoch, that of the newest report counts."""
        return len(signatures) >= self._quorums.get(epoch, self.roster.quorum)

    def _on_decision(self, decided: VotePayload | Certificate | CertificateLogged) -> None:
        if decided.kind != VoteKind.NULLIFY:
            self._on_quorum(decided.kind, decided.digest)
        elif (view := Nullified(decided.epoch, decided.view)) not in self._nullified:
            self._nullified.add(view)
            self._findings.append(view)

    def _on_quorum(self, kind: int, digest: bytes) -> None:
        block, tip = self._blocks.get(digest), self._tip
        if block and (tip is None or (block.epoch, block.view) > (tip.epoch, tip.view)):
            self._tip = block
        if kind == VoteKind.FINALIZE:
            chain = [*self._pending_chain(digest)]
            self._awaited.add(chain[-1].parent if chain else digest)
            for each in reversed(chain):
                self._finalize(each)

    def _pending_chain(self, digest: bytes) -> Iterator[SeenBlock]:
        """Yield a block and its known ancestors, newest first, as far as they are not final."""
        seen = set()  # A forged vote for an own block can close a cycle.
        while digest in self._blocks and digest not in self._final and digest not in seen:
            seen.add(digest)
            yield self._blocks[digest]
            digest = self._blocks[digest].parent

    def _finalize(self, block: SeenBlock) -> None:
        self._final.add(block.hash)
        self._settled.update(block.rolls)
        for roll in block.rolls:
            self._reveals.pop(roll, None)
        self._findings.append(block)
        if block.hash in self._closing:
            self._findings.append(BettingClosed(block))

    def _on_reveal(self, payload: bytes, signature: bytes) -> None:
        reveal = decode_as(payload, RevealPayload)
        if (roll := (reveal.epoch, reveal.roll)) not in self._settled:
            self._reveals[roll].add(signature)
        if reveal.close_hash not in self._closing:
            self._closing.add(reveal.close_hash)
            if reveal.close_hash in self._final:
                self._findings.append(BettingClosed(self._blocks[reveal.close_hash]))
