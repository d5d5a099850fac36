"""Golden examples of every message, signed payload and hashed object in the protocol.

All examples derive from four fixed master secrets, so they are identical on every machine. Fields
have distinct values where possible, so that swapping two fields changes the encoding.
"""

from dataclasses import dataclass
from functools import cache
from typing import TypeAlias

import msgspec

from consensus.beacon.block_items import (
    CERTIFICATE_KIND,
    DealCertificate,
    OpenedSecret,
    Opening,
    RollProof,
    Settle,
    encode_settle,
)
from consensus.crypto.signing import Domain, PublicKey, key_id, parse_envelope, sign_envelope
from consensus.encoding import Digest, decode_as, digest, encode
from consensus.evidence import Evidence, FalseShare, build_evidence, build_false_share
from consensus.light_client import FinalHeader
from consensus.protocol.messages import (
    NO_DIGEST,
    Anchor,
    Blocks,
    Body,
    Certificate,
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
    VotePayload,
    block_hash,
    body_hash,
    vote_payload,
)
from consensus.protocol.validators import Validators, bitmap
from consensus.vss.dealing import AckPayload, Dealing, ack_payload
from consensus.vss.reveal import RevealPayload, SecretId, secrets_digest
from netsim.cluster.genesis import build_signed_table, member_keys
from node.game.operations import (
    CreateSession,
    Finish,
    Leave,
    PassDice,
    PlaceBet,
    PlaceBets,
    Ready,
    Rebuy,
    Reduce,
    Roll,
    SetPaused,
    Sit,
    TakeDown,
    Tick,
    Working,
)
from node.game.receipts import DONE, Receipt, ReceiptCode
from node.group.presence import (
    AddressRule,
    Answer,
    Choice,
    Chunk,
    ClusterStatus,
    Computer,
    Consent,
    Decision,
    Fetch,
    LobbyDescription,
    NextTerms,
    Presence,
    PublicLink,
    Removal,
    SharedAddress,
    SignedRequest,
    Terms,
)
from node.group.roster import Entry, Roster
from node.network.address_book import AddressEntry, PeerAddrs
from node.network.frames import ServiceFrame
from node.network.invite import Invite
from node.proofs.checkpoint import CheckpointProof
from node.proofs.receipt import OperationPart
from node.proofs.verifier import Bundle, RollPart, SessionPart
from node.replica.epoch_change import EpochChange, Leaf, MemberLeaves, Tail
from node.replica.genesis import Descriptor, Join, Origin, lobby_id_of, start_hash
from node.replica.key_binding import BoundKeys
from node.replica.membership import (
    Admit,
    EndGame,
    NextKeys,
    OpenHall,
    Remove,
    RemoveGuests,
    RenewEpoch,
    ReportAbsent,
    SetLocked,
    SetVote,
)
from node.replica.mempool import ActionBody
from node.replica.state import ActionReceipts, StateRoots
from node.results.evidence import ResultEvidence
from node.results.result_exchange import GetResult, ResultChunk, ResultOffer, ResultOffers
from node.storage.table_file import Accept, sign_join

SEATS = 4
EPOCH, VIEW, HEIGHT = 0, 7, 5
NAMES = ("Ann", "Bob", "D\u00fc", "Cleo")
ADDRESSES = (
    ("192.0.2.1:7001",),
    ("[2001:db8::2]:7002", "bob.example:7002"),
    ("192.0.2.3:7003",),
    (),
)
QUORUM = (0, 1, 3)
"""Indices of the validators that sign certificates."""
SECRET = bytes(range(100, 116))

StructType: TypeAlias = type[msgspec.Struct]


@dataclass(frozen=True)
class Golden:
    """One example: its encoding, its CDDL rule, and the schema that decodes it.

    `frame_type` is set for examples that are sent as frames. `schema` is None for signed envelopes.
    """

    name: str
    rule: str
    body: bytes
    schema: StructType | None
    frame_type: FrameType | ServiceFrame | None = None

    @property
    def frame(self) -> bytes:
        """The frame as sent on a link: the frame type byte followed by the body."""
        assert self.frame_type is not None, f"{self.name} is not a frame"
        return bytes((self.frame_type,)) + self.body


class ExampleTable:
    """A four-member table with fixed keys, from which the examples are built."""

    def __init__(self) -> None:
        """Create the keys, the table descriptor, a dealing and a block."""
        self.keys = member_keys(digest("golden", bytes((i,))) for i in range(SEATS))
        self.params = encode((1, 5_000, 100_000))  # only the game interprets these bytes
        self.table = build_signed_table(
            self.keys,
            self.params,
            name="Friday",
            nonce=bytes(range(16)),
            nicknames=NAMES,
            addresses=ADDRESSES,
        )
        self.descriptor, self.chain_id = self.table.descriptor, self.table.chain_id
        self.members = self.descriptor.members
        self.lobby_id = lobby_id_of(self.descriptor.group)
        self.join = Join(self.members[1], guest=1)
        self.announcement = PeerAddrs(1_800_000_000_456, ADDRESSES[1], "192.0.2.2:7777")
        self.signed_announcement = sign_envelope(
            self.keys[1].identity, Domain.PEER_ADDRS, self.chain_id, encode(self.announcement)
        )
        self.contact = AddressEntry(
            self.members[1].identity, NAMES[1], ADDRESSES[1], self.signed_announcement
        )
        self.dealing = Dealing(
            self.chain_id, EPOCH, 2, 3, t=3, n=SEATS, entropy=digest("golden", b"entropy")
        )
        self.action = self.sign(1, Domain.ACTION, encode(ActionBody(9, (Ready(3), Roll(3)))))
        self.body = Body(
            encode(self.certificate(VoteKind.NOTARIZE, VIEW - 2, digest("golden", b"parent"))),
            (encode(self.certificate(VoteKind.NULLIFY, VIEW - 1, NO_DIGEST)),),
            (self.settle(),),
            (self.action,),
        )
        self.header = Header(
            version=1,
            chain_id=self.chain_id,
            epoch=EPOCH,
            view=VIEW,
            height=HEIGHT,
            time_ms=1_800_000_000_123,
            parent_view=VIEW - 2,
            parent_hash=digest("golden", b"parent"),
            proposer=2,
            flags=0,
            body_hash=body_hash(self.body),
            state_root=digest("golden", b"state"),
            receipts_root=digest("golden", b"receipts"),
        )
        self.block = block_hash(encode(self.header))

    def sign(self, member: int, domain: Domain, payload: bytes) -> bytes:
        """Return a signed envelope. Actions use the identity key, all else the consensus key."""
        keys = self.keys[member]
        signer = keys.identity if domain is Domain.ACTION else keys.consensus
        return sign_envelope(signer, domain, self.chain_id, payload)

    def vote(self, member: int, kind: VoteKind, view: int, block_digest: bytes) -> bytes:
        """Return a signed vote."""
        return self.sign(member, Domain.VOTE, vote_payload(kind, EPOCH, view, block_digest))

    def certificate(self, kind: VoteKind, view: int, block_digest: Digest) -> Certificate:
        """Return a certificate signed by the validators in `QUORUM`."""
        votes = [parse_envelope(self.vote(i, kind, view, block_digest)) for i in QUORUM]
        signatures = tuple(vote.signature for vote in votes)
        return Certificate(kind, EPOCH, view, block_digest, bitmap(QUORUM, SEATS), signatures)

    def final(self) -> FinalHeader:
        """Return the finality proof of the example block."""
        certificate = self.certificate(VoteKind.FINALIZE, VIEW, Digest(self.block))
        return FinalHeader(encode(self.header), (b"a header",), encode(certificate))

    def epoch_change(self) -> bytes:
        """Return an encoded `EpochChange` in which the example block ends its epoch."""
        header, tail = self.header, digest("golden", bytes((20,)))
        certificate = self.certificate(VoteKind.FINALIZE, VIEW, Digest(self.block))
        change = EpochChange(
            view=header.view,
            height=header.height,
            time_ms=header.time_ms,
            parent_view=header.parent_view,
            parent_hash=header.parent_hash,
            body_hash=header.body_hash,
            state_root=header.state_root,
            validator_keys=tuple(digest("golden", bytes((21 + i,))) for i in range(4)),
            receipt_count=2,
            path=(digest("golden", bytes((25,))),),
            tail=(Tail(VIEW + 1, header.height + 1, header.time_ms + 7, VIEW, self.block, tail),),
            signers=certificate.signers,
            signatures=certificate.signatures,
        )
        return encode(change)

    def bundle(self) -> Bundle:
        """Return a proof bundle with one part of each kind, and dummy Merkle leaves."""
        path = tuple(digest("golden", bytes((40 + i,))) for i in range(5))
        leaf, final = Leaf(3, 1, b"leaf", path[:2]), self.final()
        members = MemberLeaves(path[0], (path[1], path[2], path[3], path[4]), (leaf,))
        game = SessionPart(final, StateRoots(*path), leaf, (b"seat", b""))
        roll = RollPart(game, b"chain", leaf, final, leaf, leaf)
        bet = OperationPart(final, 4, 2, leaf, leaf, (members,))
        change = self.epoch_change()
        return Bundle(
            self.descriptor, self.table.accepts, (change,), (bet,), 3, (roll,), (game,),
            (b"a checkpoint",), ((HEIGHT + 1, 2),),
        )  # fmt: skip

    def chunk(self) -> StateChunk:
        """Return a state sync chunk with two accounts and their Merkle paths."""
        chain, members, accounts, sessions, beacon = (
            digest("golden", bytes((30 + i,))) for i in range(5)
        )
        roots = (chain, members, accounts, sessions, beacon)
        return StateChunk(self.block, roots, 2, 19, 17, (b"one", b"two"), ((chain, members), ()))

    def deal(self) -> bytes:
        """Return the signed header of the dealing."""
        return self.sign(2, Domain.DEAL, encode(self.dealing.header))

    def two_dealings(self) -> bytes:
        """Return evidence that the dealer signed two different headers for one batch."""
        other = msgspec.structs.replace(self.dealing.header, root=digest("golden", b"deal root"))
        return build_evidence(Domain.DEAL, self.deal(), self.sign(2, Domain.DEAL, encode(other)))

    def ack(self, member: int) -> bytes:
        """Return a share holder's signed acknowledgment of the dealing."""
        return self.sign(member, Domain.ACK, ack_payload(self.dealing.header))

    def deal_certificate(self) -> DealCertificate:
        """Return the certificate with which a block includes the dealing."""
        signatures = tuple(parse_envelope(self.ack(i)).signature for i in QUORUM)
        ackers, empty = bitmap(QUORUM, SEATS), bitmap((), SEATS)
        return DealCertificate(CERTIFICATE_KIND, self.deal(), ackers, signatures, empty, b"")

    def settle(self) -> bytes:
        """Return the encoded `Settle` item for roll 6, which opens two secrets of the dealing."""
        paths = self.dealing.shares_for(0)
        openings = [
            Opening(
                bitmap(QUORUM, SEATS),
                b"".join(self.dealing.shares[j][k] for j in QUORUM),
                b"".join(paths.outer_path(k)),
                (),
            )
            for k in (0, 1)
        ]
        return encode_settle(6, openings)

    def validators(self) -> Validators:
        """Return the validator set, for verifying evidence."""
        keys = tuple(PublicKey(member.consensus_key) for member in self.members)
        return Validators(keys, self.chain_id)

    def secrets(self) -> tuple[SecretId, ...]:
        """Return the three secrets of a reveal. The first and last are from the example dealing."""
        root, other = self.dealing.header.root, digest("golden", b"deal root")
        return SecretId(2, 3, 0, root), SecretId(1, 4, 9, other), SecretId(2, 3, 1, root)

    def false_share(self) -> bytes:
        """Return evidence that member 1 revealed a share that it was not dealt."""
        signed = self.sign(
            1,
            Domain.REVEAL,
            encode(
                msgspec.structs.replace(self.reveal(1)[0], shares=(self.dealing.shares[1][1],) * 3)
            ),
        )
        path = self.dealing.shares_for(1).path(0)
        return build_false_share(signed, self.secrets(), 0, self.dealing.leaves[1][0], path)

    def reveal(self, member: int) -> tuple[RevealPayload, bytes]:
        """Return a share holder's reveal for roll 6, as a payload and as a signed envelope."""
        shares = (self.dealing.shares[member][0], b"", self.dealing.shares[member][1])
        name = secrets_digest(self.secrets())
        payload = RevealPayload(EPOCH, 6, digest("golden", b"close"), name, shares)
        return payload, self.sign(member, Domain.REVEAL, encode(payload))


@cache
def example_table() -> ExampleTable:
    """Return the shared `ExampleTable`."""
    return ExampleTable()


OPERATIONS = (
    CreateSession(1),
    Sit(2),
    Leave(3),
    PlaceBet(4, 5, 6, 1_000, 31),
    Reduce(7, 8, 9, 2**53 - 1, 2**32 - 1),
    TakeDown(10, 11, 12),
    Working(13, 14, 4, 2),
    Ready(15, 1, 32),
    Roll(16),
    PassDice(17),
    Tick(18),
    Finish(1023),
    PlaceBets(3, ((20, 2, 5), (20, 12, 5))),
    Rebuy(),
    SetPaused(1),
    Admit(b"an envelope", 8_400, ()),
    NextKeys(
        7,
        BoundKeys(
            digest("golden", b"vote key"), digest("golden", b"box key"), bytes(range(64, 128))
        ),
        bytes(range(64)),
    ),
    SetVote(1),
    Remove(3),
    EndGame(),
    SetLocked(1),
    ReportAbsent((2, 5)),
    RenewEpoch(7),
    OpenHall(),
    RemoveGuests.of((4, 9)),
)


def frames() -> list[Golden]:
    """Return an example of each frame type that table members exchange."""
    example = example_table()
    action = example.sign(3, Domain.ACTION, encode(ActionBody(10, OPERATIONS)))
    deal_message = example.dealing.encrypt_for(1, example.members[1].dealing_key, example.deal())
    assert deal_message is not None
    proposal = Proposal(
        encode(example.header),
        encode(example.body),
        example.vote(2, VoteKind.NOTARIZE, VIEW, example.block),
    )
    final = example.certificate(VoteKind.FINALIZE, VIEW, Digest(example.block))
    status = Status(
        1, EPOCH, VIEW, HEIGHT, VIEW - 2, digest("golden", b"parent"), 1_799, 1_798, VIEW - 1
    )
    path = tuple(digest("golden", bytes((i,))) for i in range(3))
    _, reveal = example.reveal(1)
    messages: dict[FrameType, msgspec.Struct | bytes] = {
        FrameType.VOTE: example.vote(1, VoteKind.NOTARIZE, VIEW, example.block),
        FrameType.ACTION: action,
        FrameType.DEAL: deal_message,
        FrameType.ACK: example.ack(1),
        FrameType.REVEAL: reveal,
        FrameType.PROPOSAL: proposal,
        FrameType.DRAFT: Draft(proposal.header, proposal.body),
        FrameType.CERTIFICATE: final,
        FrameType.STATUS: status,
        FrameType.GET_CERT: GetCert(EPOCH, VIEW),
        FrameType.GET_BLOCKS: GetBlocks(example.block, 128, 1),
        FrameType.BLOCKS: Blocks(
            example.block,
            ((encode(example.header), encode(example.body)), (b"header", b"")),
            (final,),
        ),
        FrameType.GET_REVEAL: GetReveal(EPOCH, 6, 1),
        FrameType.GUEST_BATCH: GuestBatch((action,)),
        FrameType.SYSTEM_ITEMS: SystemItems((encode(example.deal_certificate()), example.settle())),
        FrameType.REVEAL_PATHS: RevealPaths(reveal, (path, (), path[:1])),
        FrameType.GET_STATE: GetState(example.block, 2, 17),
        FrameType.STATE_CHUNK: example.chunk(),
        FrameType.GET_ANCHOR: GetAnchor(3),
        FrameType.ANCHOR: Anchor(
            3, (example.epoch_change(),), example.block, encode(example.final())
        ),
    }
    return [_message(frame_type, message) for frame_type, message in messages.items()]


def _cluster_status(terms: Terms, removed: Entry) -> ClusterStatus:
    choices: tuple[Choice, ...] = (
        PublicLink("https://craps.example.org", SECRET), NextTerms(terms), Removal(removed, 1),
        AddressRule("203.0.113.7", "blocked"),
    )  # fmt: skip
    return ClusterStatus(
        digest("golden", b"proof"), tuple(map(Decision, range(4), choices, strict=False)),
        (SharedAddress("203.0.113.7", NAMES[:2], 3, 1),), 1, (12,),
    )  # fmt: skip


def admission() -> list[Golden]:
    """Return a presence with every optional field, each record in it, and a roster."""
    example = example_table()
    members, accept = example.members, example.table.accepts[1]
    join = sign_join(example.keys[1], example.lobby_id, example.join)
    host, other = Computer(members[1], ADDRESSES[1]), Computer(members[3], votes=0)
    terms = Terms("Friday", example.params, 1, digest("golden", b"first table"))
    removed = (key_id(members[2].identity),)
    lobby = LobbyDescription(
        terms,
        SEATS,
        (host, other),
        (8_400, 77),
        (NAMES[1], "Pia", NAMES[3]),
        removed,
        (Entry(bytes(range(32)), "Pia", 1),),
    )
    consent = Consent(terms, bytes(16), 1, (members[0].identity,), (example.descriptor,), accept)
    request = SignedRequest(join, 1)
    answer = Answer(
        1, 3, "the table is full", (example.contact,), "join_lobby_full", ("Ann",), 4, b"a game"
    )
    origin = Origin(example.chain_id, HEIGHT, example.block, NAMES[:2])
    fetch, chunk = Fetch(example.chain_id, 131_072), Chunk(Fetch(example.block, 0), b"a part")
    status = _cluster_status(terms, Entry.of(members[2]))
    presence = Presence(
        host, example.chain_id, (example.table.record,), NAMES[:2], NAMES[3:], 1, removed, (lobby,),
        (consent,), (request,), SECRET, (digest("golden", b"request"),), (answer,), 9, 1, 2, 1,
        digest("golden", b"checkpoint"), (fetch,), (chunk,), 1, digest("golden", b"other table"), 1,
        (status,), (digest("golden", b"void table"),), 1, NAMES[:1],
        digest("golden", b"finished table"), digest("golden", b"game"),
    )  # fmt: skip
    entries = Entry.of(members[0]), Entry(members[3].identity, "Pia", guest=1)
    records: dict[str, msgspec.Struct] = {
        "descriptor": example.descriptor,
        "descriptor continuing": msgspec.structs.replace(
            example.descriptor,
            stacks=(0,) * SEATS,
            continues=example.chain_id,
            origins=(origin,),
            start=start_hash(b"a snapshot"),
        ),
        "origin": origin,
        "fetch": fetch,
        "chunk": chunk,
        "checkpoint-proof": CheckpointProof(
            example.descriptor,
            example.table.accepts,
            (example.epoch_change(),),
            encode(example.header),
            example.final().certificate,
            b"a snapshot",
            (example.settle(),),
        ),
        "signed-table": example.table.record,
        "computer": host,
        "terms": terms,
        "lobby-description": lobby,
        "consent": consent,
        "signed-request": request,
        "answer": answer,
        "cluster-status": status,
        "roster": Roster(entries, (Entry.of(members[2]),), bytes(range(16)), 1, removed),
    }
    return [
        _message(ServiceFrame.PRESENCE, presence),
        Golden("join", "envelope", join, None),
        Golden("accept", "envelope", accept, None),
        *(_record(name, record) for name, record in records.items()),
    ]


def payloads() -> list[Golden]:
    """Return an example of each payload that is signed in an envelope."""
    example = example_table()
    records: dict[str, msgspec.Struct] = {
        "vote-payload": VotePayload(VoteKind.NOTARIZE, EPOCH, VIEW, example.block),
        "vote-payload nullify": VotePayload(VoteKind.NULLIFY, EPOCH, VIEW, NO_DIGEST),
        "vote-payload finalize": VotePayload(VoteKind.FINALIZE, 2**63 - 1, 2**32, example.block),
        "action-payload": ActionBody(10, OPERATIONS),
        "deal-payload": example.dealing.header,
        "ack-payload": AckPayload(EPOCH, 2, 3, digest("deal", encode(example.dealing.header))),
        "reveal-payload": example.reveal(1)[0],
        "join-payload": example.join,
        "accept-payload": Accept(example.chain_id, bytes(64)),
        "peer-addrs-payload": example.announcement,
    }
    return [_record(name, record) for name, record in records.items()]


def objects() -> list[Golden]:
    """Return examples of the objects that are hashed, stored in blocks or shared between users."""
    example = example_table()
    proof = RollProof(
        example.chain_id,
        EPOCH,
        6,
        digest("golden", b"close"),
        (OpenedSecret(2, 3, 0, digest("golden", b"secret")), OpenedSecret(3, 1, 63, b"")),
    )
    evidence = build_evidence(
        Domain.VOTE,
        example.vote(3, VoteKind.FINALIZE, VIEW, example.block),
        example.vote(3, VoteKind.NULLIFY, VIEW, NO_DIGEST),
    )
    invite = Invite(example.descriptor.group, example.members[1].identity, SECRET, ADDRESSES[1])
    records: dict[str, msgspec.Struct] = {
        "header": example.header,
        "body": example.body,
        "body genesis": Body(b"", (), (), ()),
        "certificate nullify": example.certificate(VoteKind.NULLIFY, VIEW, NO_DIGEST),
        "deal-certificate": example.deal_certificate(),
        "roll-proof": proof,
        "invite": invite,
        "final-header": example.final(),
        "epoch-step": decode_as(example.epoch_change(), EpochChange),
        "bundle": example.bundle(),
        "action-receipts": ActionReceipts(
            player=2,
            seq=9,
            index=70,
            start=64,
            receipts=(DONE, Receipt(ReceiptCode.NOT_ENOUGH_CHIPS, (12, 7))),
        ),
        "invite with relays": msgspec.structs.replace(
            invite,
            relays=("wss://relay.example",),
            stun=("stun.example:3478",),
            rendezvous=b"r" * 16,
        ),
    }
    encoded = [
        *_result_goldens(example.descriptor),
        Golden("settle", "settle", example.settle(), Settle),
        Golden("evidence", "evidence", evidence, Evidence),
        Golden("evidence two dealings", "evidence", example.two_dealings(), Evidence),
        Golden("false-share", "false-share", example.false_share(), FalseShare),
    ]
    return [*(_record(name, record) for name, record in records.items()), *encoded]


def _message(frame_type: FrameType | ServiceFrame, message: msgspec.Struct | bytes) -> Golden:
    name = frame_type.name.lower().replace("_", "-")
    if isinstance(message, bytes):
        return Golden(name, "envelope", message, None, frame_type)
    return Golden(name, name, encode(message), type(message), frame_type)


def _result_goldens(descriptor: Descriptor) -> list[Golden]:
    """Return a result's evidence, and the records of frame type 140."""
    return [
        _record("result-evidence", ResultEvidence(descriptor, (b"accept",), (), (), b"", ())),
        _record("result-offers", ResultOffers((ResultOffer(bytes(32), 9, bytes(32)),))),
        _record("get-result", GetResult(bytes(32), 16_384)),
        _record("result-chunk", ResultChunk(b"result")),
    ]


def _record(name: str, record: msgspec.Struct) -> Golden:
    return Golden(name, name.partition(" ")[0], encode(record), type(record))


GROUPS = {
    "frames": frames,
    "admission": admission,
    "payloads": payloads,
    "objects": objects,
}


def all_goldens() -> list[Golden]:
    """Return every example."""
    return [golden for group in GROUPS.values() for golden in group()]
