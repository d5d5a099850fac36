"""Harness that runs one consensus coordinator while the test acts as all other validators."""

from collections.abc import Sequence

from msgspec.structs import replace

from consensus.crypto.signing import (
    Domain,
    Envelope,
    SigningKey,
    parse_envelope,
    sign_envelope,
    verify,
)
from consensus.encoding import decode_as, digest, encode
from consensus.protocol.effects import Effect, LogRecord, Now, PeerFault, Persist, Recovered, Send
from consensus.protocol.messages import (
    NO_DIGEST,
    BlockFlag,
    Blocks,
    Body,
    Certificate,
    FrameType,
    Header,
    Proposal,
    Status,
    VoteKind,
    VotePayload,
    block_hash,
    body_hash,
    parse_frame,
    vote_payload,
)
from consensus.protocol.validators import ValidatorIndex, Validators, bitmap
from consensus.simplex.chain import Tip, genesis
from consensus.simplex.coordinator import ConsensusCoordinator
from netsim.cluster.counter_chain import root_of
from tests.consensus.counter_app import Counter

CHAIN_ID = digest("test", b"engine")
NOTARIZE, NULLIFY, FINALIZE = VoteKind.NOTARIZE, VoteKind.NULLIFY, VoteKind.FINALIZE
WALL_MS = 1_700_000_000_000
DELTA_MS = 50
"""The coordinator's delay estimate Δ before it has measured any round trip."""


class BuiltBlock:
    """A block built by a test, with its encodings and its hash."""

    def __init__(self, header: Header, body: Body) -> None:
        self.header, self.body = header, body
        self.header_bytes, self.body_bytes = encode(header), encode(body)
        self.hash = block_hash(self.header_bytes)
        self.cumulative_actions: tuple[bytes, ...] = ()

    def with_header(self, **fields: object) -> BuiltBlock:
        """Return a copy of the block with the given header fields replaced."""
        return BuiltBlock(replace(self.header, **fields), self.body)

    def with_body(self, **fields: object) -> BuiltBlock:
        """Return a copy with the given body fields replaced and the body hash updated."""
        body = replace(self.body, **fields)
        return BuiltBlock(replace(self.header, body_hash=body_hash(body)), body)


class ValidatorKeys:
    """The signing keys of `n` validators in index order, with methods to sign votes."""

    def __init__(self, n: int) -> None:
        keys = [SigningKey(digest("key", bytes((i,)))) for i in range(n)]
        self.keys = sorted(keys, key=lambda key: key.public_key)
        self.validators = Validators(tuple(key.public_key for key in self.keys), CHAIN_ID)

    def sign_vote(
        self, signer: int, kind: VoteKind, view: int, block_digest: bytes = NO_DIGEST
    ) -> bytes:
        """Return the encoded envelope of an epoch 0 vote by validator `signer`."""
        payload = vote_payload(kind, 0, view, block_digest)
        return sign_envelope(self.keys[signer], Domain.VOTE, CHAIN_ID, payload)

    def sign_certificate(
        self, signers: Sequence[int], kind: VoteKind, view: int, block_digest: bytes = NO_DIGEST
    ) -> Certificate:
        """Return a certificate with one vote per signer, even if they are not a quorum."""
        votes = [
            parse_envelope(self.sign_vote(i, kind, view, block_digest)) for i in sorted(signers)
        ]
        bits = bitmap(sorted(signers), self.validators.n)
        return Certificate(
            kind, 0, view, block_digest, bits, tuple(vote.signature for vote in votes)
        )


class CoordinatorHarness(ValidatorKeys):
    """One consensus coordinator with a virtual clock, a fake disk and all validators' keys.

    The `receive_*` methods deliver messages to the coordinator, which is validator `me`. `advance`
    runs the coordinator. The `sent_*` methods and `peer_faults` report the effects of the most
    recent `advance`.
    """

    def __init__(self, n: int = 4, leads_view: int | None = None) -> None:
        """Start a coordinator that leads view `leads_view`, or by default none of views 1 to 3."""
        super().__init__(n)
        self.me = self.validators.leader(4 if leads_view is None else leads_view)
        self.now_ms = 1_000
        self.disk: list[LogRecord] = []
        self.start_coordinator()

    def start_coordinator(
        self,
        base: Tip | None = None,
        records: Sequence[LogRecord] | None = None,
        *,
        skip_startup_check: bool = True,
    ) -> None:
        """Start a new coordinator from stored records, as after a restart.

        Args:
            base: The final block to start from. The default is the genesis block.
            records: The journal records to recover from. The default is the fake disk.
            skip_startup_check: Let the coordinator vote without waiting for STATUS responses from
                its peers (PROTOCOL 9.2).
        """
        self.app = Counter((base or genesis(CHAIN_ID)).hash)
        self.coordinator = ConsensusCoordinator(
            chain_id=CHAIN_ID,
            epoch=0,
            validators=self.validators,
            me=self.me,
            signer=self.keys[self.me],
            verify=verify,
            app=self.app,
            base=base,
            recovered=Recovered.of(self.disk if records is None else records),
            load_block=lambda _hash: None,  # The tests see only what the chain itself holds.
        )
        self.coordinator.start(self.now)
        self.startup_request_ms = self.now.wall_ms
        # Real STATUS responses would also change the delay estimate and the table clock.
        if skip_startup_check:
            self.coordinator.sign_guard.is_waiting_for_peers = False
        self.effects = self.advance()

    def receive_status_response(
        self, sender: ValidatorIndex, view: int, notarize_view: int | None = None
    ) -> None:
        """Deliver a peer's response to the coordinator's startup STATUS request, reporting `view`.

        By default, the peer has not voted to notarize in that view.
        """
        times = self.now.wall_ms, self.startup_request_ms
        status = Status(0, 0, view, 0, 0, bytes(32), *times, notarize_view or view - 1)
        self.receive(sender, FrameType.STATUS, status)

    @property
    def now(self) -> Now:
        return Now(self.now_ms, WALL_MS + self.now_ms)

    @property
    def others(self) -> list[ValidatorIndex]:
        return [ValidatorIndex(i) for i in range(self.validators.n) if i != self.me]

    def advance(self, ms: int = 0) -> list[Effect]:
        """Run the coordinator for `ms` of virtual time and return its effects."""
        end_ms, effects = self.now_ms + ms, []
        while True:
            effects += self.coordinator.advance(self.now)
            deadline_ms = self.coordinator.deadline_ms
            if deadline_ms is None or deadline_ms > end_ms:
                break
            self.now_ms = max(deadline_ms, self.now_ms)
        self.now_ms = end_ms
        for effect in effects:
            if isinstance(effect, Persist):
                self.disk += effect.records
        self.effects = effects
        return effects

    def receive(self, sender: int, frame_type: FrameType, message: object) -> None:
        """Deliver a decoded message to the coordinator."""
        self.coordinator.receive(ValidatorIndex(sender), frame_type, message, self.now)  # type: ignore[arg-type]

    def receive_vote(
        self,
        signer: int,
        kind: VoteKind,
        view: int,
        block_digest: bytes = NO_DIGEST,
        sender: int | None = None,
    ) -> None:
        """Deliver a vote by `signer`, on the signer's own link unless `sender` is given."""
        envelope = parse_envelope(self.sign_vote(signer, kind, view, block_digest))
        self.receive(signer if sender is None else sender, FrameType.VOTE, envelope)

    def make_certificate(
        self, kind: VoteKind, view: int, block_digest: bytes = NO_DIGEST
    ) -> Certificate:
        """Return a valid certificate, without the coordinator's own vote if that is possible."""
        return self.sign_certificate(
            (*self.others, self.me)[: self.validators.q], kind, view, block_digest
        )

    def receive_certificate(self, certificate: Certificate, sender: int | None = None) -> None:
        self.receive(
            self.others[0] if sender is None else sender, FrameType.CERTIFICATE, certificate
        )

    def make_block(
        self,
        view: int,
        parent: BuiltBlock | None = None,
        actions: tuple[bytes, ...] = (b"x",),
        *,
        time_ms: int = 0,
        flags: BlockFlag = BlockFlag.PLAIN,
    ) -> BuiltBlock:
        """Return a valid block for `view` that extends `parent` or the genesis block.

        The block carries the parent's notarization and a nullification for each skipped view.
        """
        parent_view = parent.header.view if parent else 0
        cert = b""
        if parent is not None:
            cert = encode(self.make_certificate(NOTARIZE, parent_view, parent.hash))
        skips = tuple(
            encode(self.make_certificate(NULLIFY, skipped))
            for skipped in range(parent_view + 1, view)
        )
        body = Body(cert, skips, (), actions)
        cumulative_actions = (*parent.cumulative_actions, *actions) if parent else actions
        header = Header(
            1,
            CHAIN_ID,
            0,
            view,
            parent.header.height + 1 if parent else 1,
            time_ms or WALL_MS + self.now_ms + view,
            parent_view,
            parent.hash if parent else genesis(CHAIN_ID).hash,
            self.validators.leader(view),
            flags,
            body_hash(body),
            root_of(dict.fromkeys(cumulative_actions)),
            digest("receipts", b""),
        )
        block = BuiltBlock(header, body)
        block.cumulative_actions = cumulative_actions
        return block

    def make_chain(self, count: int, size: int = 1) -> list[BuiltBlock]:
        """Return a chain of `count` blocks, one in each view from view 1."""
        blocks: list[BuiltBlock] = []
        for view in range(1, count + 1):
            action = view.to_bytes(2, "big") + bytes(size)
            blocks.append(self.make_block(view, blocks[-1] if blocks else None, (action,)))
        return blocks

    def receive_proposal(self, block: BuiltBlock, sender: int | None = None) -> None:
        """Deliver a proposal of `block`, signed by the leader of its view."""
        view = block.header.view
        leader = self.validators.leader(view)
        vote = self.sign_vote(leader, NOTARIZE, view, block.hash)
        proposal = Proposal(block.header_bytes, block.body_bytes, vote)
        self.receive(leader if sender is None else sender, FrameType.PROPOSAL, proposal)

    def finalize_block(self, block: BuiltBlock, ms: int = 0) -> None:
        """Deliver a block with its notarization and finalization, then run for `ms`."""
        self.receive_proposal(block)
        for kind in (NOTARIZE, FINALIZE):
            self.receive_certificate(self.make_certificate(kind, block.header.view, block.hash))
        self.advance(ms)

    def receive_block(self, block: BuiltBlock, sender: int | None = None) -> None:
        """Deliver `block` as a peer's response to a block request."""
        response = Blocks(block.hash, ((block.header_bytes, block.body_bytes),), ())
        self.receive(self.others[2] if sender is None else sender, FrameType.BLOCKS, response)

    # Effects of the most recent `advance`.

    def sent_frames(self, frame_type: FrameType) -> list[tuple[int | None, bytes]]:
        """Return (recipient, body) for each sent frame of the given type."""
        return [
            (effect.to, effect.frame[1:])
            for effect in self.effects
            if isinstance(effect, Send) and effect.frame[0] == frame_type
        ]

    def sent_votes(self) -> list[tuple[int, int]]:
        """Return (kind, view) for each vote that the coordinator sent, alone or in a proposal."""
        votes = []
        for effect in self.effects:
            if not isinstance(effect, Send):
                continue
            frame_type, message = parse_frame(effect.frame)
            if frame_type is FrameType.PROPOSAL:
                assert isinstance(message, Proposal)
                message = parse_envelope(message.vote)
            if isinstance(message, Envelope) and message.kid == self.validators.kids[self.me]:
                vote = decode_as(message.payload, VotePayload)
                votes.append((vote.kind, vote.view))
        return votes

    def sent_proposals(self) -> list[tuple[Header, Body]]:
        proposals = [decode_as(data, Proposal) for _, data in self.sent_frames(FrameType.PROPOSAL)]
        return [(decode_as(p.header, Header), decode_as(p.body, Body)) for p in proposals]

    def peer_faults(self) -> list[tuple[int, str]]:
        """Return (peer, error message) for each peer fault that the coordinator reported."""
        return [(e.peer, e.fault) for e in self.effects if isinstance(e, PeerFault)]

    def add_action(self, action: bytes = b"x") -> None:
        """Add a pending action, which makes the coordinator active."""
        self.app.add(action)
