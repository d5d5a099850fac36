"""Wire messages, and the structures that are hashed or signed (PROTOCOL 6).

A frame is one byte for the frame type, followed by a body. Frame types below 16 carry a signed
envelope and equal its `Domain`. The other types carry a `Record`, which only the link
authenticates.
"""

import enum
import functools
from collections.abc import Iterable
from typing import Annotated, NewType, TypeAlias

import msgspec

from consensus.crypto.merkle import merkle_root
from consensus.crypto.signing import Envelope, parse_envelope
from consensus.encoding import (
    INT_MAX,
    Bytes32,
    DecodeError,
    Digest,
    Record,
    Uint,
    decode_as,
    digest,
    encode,
)

BlockHash = NewType("BlockHash", Digest)

MESSAGE_BYTES_MAX = 1 << 20
"""Maximum size of one message of any type."""
BODY_BYTES_MAX = 512 << 10
"""Maximum total size of the system items and actions in one block.

The certificates of the parent and of skipped views do not count. If they did, a busy table could
not recover from a long outage.
"""
SKIPS_MAX = 32
"""Maximum number of nullifications in one block. With 128 validators, they take 264 KiB.

A validator requests the nullifications of older skipped views separately (PROTOCOL 7 R2).
"""
ACTION_BYTES_MAX = 64 << 10
"""Maximum size of one signed action, including all its operations."""
BLOCK_TIME_MS_MAX = 2**46
"""The latest block time, in the year 4199. It is a valid date, and no timer added to it overflows.

Clocks alone do not limit block time: a sole validator can finalize any time, and other nodes follow
its chain later. A header with a later time is therefore malformed, whoever has signed it.
"""
BlockTimeMs: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=BLOCK_TIME_MS_MAX)]
HEADERS_PER_REQUEST_MAX = 128
CERTIFIED_EVERY = 16
"""Interval, in blocks, between the finalization certificates that block sync sends along.

A response includes the finalization of each block whose height is a multiple of this, if the block
has one of its own. A node that catches up can then normally prove any block final with at most 15
descendant headers. With four validators, it verifies three signatures per 16 blocks.
"""
TREES_MAX = 5 + 1_024
"""Maximum number of Merkle trees in the replicated state.

Five always exist (see `GetState`), and each game session has one more for its players' seats.
"""
LEAVES_PER_CHUNK_MAX = 1_024
STEPS_PER_ANCHOR_MAX = 16
CERTIFICATE_BYTES_MAX = 64 * 128 + 256
VOTE_CACHE_SIZE = 1_024
"""Size of the caches for vote payloads (at most 60 bytes each). It covers about 250 views."""

Signature = Annotated[bytes, msgspec.Meta(min_length=64, max_length=64)]
Bitmap = Annotated[bytes, msgspec.Meta(min_length=1, max_length=16)]
ActionBytes = Annotated[bytes, msgspec.Meta(max_length=ACTION_BYTES_MAX)]
BodyBytes = Annotated[bytes, msgspec.Meta(max_length=MESSAGE_BYTES_MAX - (8 << 10))]
CertificateBytes = Annotated[bytes, msgspec.Meta(max_length=CERTIFICATE_BYTES_MAX)]


class VoteKind(enum.IntEnum):
    """The three kinds of vote that a validator can cast in a view (PROTOCOL 7)."""

    NOTARIZE = 1
    NULLIFY = 2
    FINALIZE = 3


NO_DIGEST = Digest(bytes(32))
"""The digest in a nullify vote, which refers to no block."""


class BlockFlag(enum.IntEnum):
    """The role of a block in its epoch (PROTOCOL 13)."""

    PLAIN = 0
    SEAL = 1
    """The last block of its epoch. Its state lists the next validators."""
    TAIL = 2
    """An empty block after the seal (an epoch's last block), only there to get the seal finalized.

    Its header has the seal's hash in place of a receipts root.
    """


class VotePayload(Record, frozen=True):
    """The signed content of a vote. The envelope's key id identifies the signer."""

    kind: Annotated[int, msgspec.Meta(ge=1, le=3)]
    epoch: Uint
    view: Uint
    digest: Bytes32


class Certificate(Record, frozen=True):
    """The votes of a quorum for one statement, with signatures in validator index order."""

    kind: Annotated[int, msgspec.Meta(ge=1, le=3)]
    epoch: Uint
    view: Uint
    digest: Bytes32
    signers: Bitmap
    signatures: Annotated[tuple[Signature, ...], msgspec.Meta(min_length=1, max_length=128)]


class Header(Record, frozen=True):
    """A block header. The state root and receipts root are those after executing this block."""

    version: Annotated[int, msgspec.Meta(ge=1, le=1)]
    chain_id: Bytes32
    epoch: Uint
    view: Uint
    height: Uint
    time_ms: BlockTimeMs
    parent_view: Uint
    parent_hash: Bytes32
    proposer: Annotated[int, msgspec.Meta(ge=0, le=127)]
    flags: Annotated[int, msgspec.Meta(ge=0, le=2)]
    body_hash: Bytes32
    state_root: Bytes32
    receipts_root: Bytes32


class Body(Record, frozen=True):
    """A block body: certificates, system items and the players' signed actions.

    The certificates show that the block may extend its parent (PROTOCOL 7 R1). `parent_cert`
    certifies the parent, and is empty in the first block of an epoch. `skips` holds one
    nullification for each view between the parent's view and this block's, lowest first, or for the
    last `SKIPS_MAX` of them.

    System items are the beacon's entries and evidence of misbehavior. Both they and the actions are
    encoded records, stored as received.
    """

    parent_cert: CertificateBytes
    skips: tuple[CertificateBytes, ...]
    system: tuple[bytes, ...]
    actions: tuple[ActionBytes, ...]


def justified_views(parent_view: int, view: int) -> range:
    """Return the skipped views for which a block must carry a nullification (PROTOCOL 6).

    These are the views between `parent_view` and the block's `view`, or the last `SKIPS_MAX` of
    them.
    """
    return range(parent_view + 1, view)[-SKIPS_MAX:]


class Proposal(Record, frozen=True):
    """A leader's block. The leader's notarize vote serves as the proposal's signature."""

    header: Annotated[bytes, msgspec.Meta(max_length=1024)]
    body: BodyBytes
    vote: Annotated[bytes, msgspec.Meta(max_length=256)]


DRAFT_BYTES_MAX = 4 << 10
"""Maximum body size of a `Draft`, the copy of a block that a leader sends during its disk sync.

Sending a larger block would take longer than that sync.
"""


class Draft(Record, frozen=True):
    """An unsigned copy of a proposal, which the leader sends while it is still storing its vote.

    The signed proposal can be sent only after that write. A draft has no signature, so only the
    link on which it arrives identifies the sender.
    """

    header: Annotated[bytes, msgspec.Meta(max_length=1024)]
    body: Annotated[bytes, msgspec.Meta(max_length=DRAFT_BYTES_MAX)]


ASK_WITH_VOTES = 2
"""Value of `Status.ask` that also asks the peer to send back the requester's own recent votes.

The requester uses them to check that none of its votes is missing from its journal (PROTOCOL 9.2).
"""


class Status(Record, frozen=True):
    """A peer's current view, finalized block and wall-clock time (PROTOCOL 8).

    A nonzero `ask` requests a `Status` in response. A response echoes the request's `wall_ms` in
    `echo_ms`; otherwise `echo_ms` is 0. The sender has not voted to notarize in any view above
    `notarize_view`, which is `INT_MAX` if it cannot tell (PROTOCOL 9.2).
    """

    ask: Annotated[int, msgspec.Meta(ge=0, le=ASK_WITH_VOTES)]
    epoch: Uint
    view: Uint
    final_height: Uint
    final_view: Uint
    final_hash: Bytes32
    wall_ms: Uint
    echo_ms: Uint
    notarize_view: Uint = INT_MAX


class GetCert(Record, frozen=True):
    """Request for the certificates of `view`, or for a finalization at or above it."""

    epoch: Uint
    view: Uint


class GetBlocks(Record, frozen=True):
    """Request for up to `count` blocks (or only their headers), from `hash` backwards."""

    hash: Bytes32
    count: Annotated[int, msgspec.Meta(ge=1, le=HEADERS_PER_REQUEST_MAX)]
    headers_only: Annotated[int, msgspec.Meta(ge=0, le=1)]


class Blocks(Record, frozen=True):
    """Response to `GetBlocks`: (header, body) pairs, newest first.

    The bodies are empty if only headers were requested. `certificates` holds the finalizations of
    some of the blocks, so that the requester can prove them final to other nodes.
    """

    hash: Bytes32
    blocks: Annotated[
        tuple[tuple[bytes, bytes], ...], msgspec.Meta(max_length=HEADERS_PER_REQUEST_MAX)
    ]
    certificates: Annotated[
        tuple[Certificate, ...], msgspec.Meta(max_length=HEADERS_PER_REQUEST_MAX // CERTIFIED_EVERY)
    ]


class GetReveal(Record, frozen=True):
    """Request that a validator reveal its shares of the secrets of a roll.

    `paths` is 1 to request the shares' Merkle proofs too.
    """

    epoch: Uint
    roll: Uint
    paths: Annotated[int, msgspec.Meta(ge=0, le=1)]


class GetState(Record, frozen=True):
    """Request for Merkle leaves of the state after block `hash`, starting at leaf `first`.

    `tree` selects a part of the state: 0 for the single leaf about the chain itself, 1 for members,
    2 for accounts, 3 for game sessions, 4 for the beacon, and 5 + s for the seats of the session in
    slot s.
    """

    hash: Bytes32
    tree: Annotated[int, msgspec.Meta(ge=0, lt=TREES_MAX)]
    first: Uint


class StateChunk(Record, frozen=True):
    """Response to `GetState`: consecutive leaves from `first` on, with their Merkle paths.

    `count` is the number of leaves in the tree. `roots` are the inputs of the state root: the
    digest of the chain leaf, then the roots of members, accounts, sessions and beacon. A block
    header is therefore enough to verify a chunk. The root of a seat tree is stored in the leaf of
    its session.
    """

    hash: Bytes32
    roots: tuple[Bytes32, Bytes32, Bytes32, Bytes32, Bytes32]
    tree: Annotated[int, msgspec.Meta(ge=0, lt=TREES_MAX)]
    count: Uint
    first: Uint
    leaves: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=LEAVES_PER_CHUNK_MAX)]
    paths: Annotated[
        tuple[Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=64)], ...],
        msgspec.Meta(max_length=LEAVES_PER_CHUNK_MAX),
    ]


class GetAnchor(Record, frozen=True):
    """A lagging node's request for a block whose state it can download.

    It also requests the proofs of all epoch changes since `epoch`.
    """

    epoch: Uint


class Anchor(Record, frozen=True):
    """Response to `GetAnchor`: tells a lagging node which block's state it can download.

    `steps` holds proofs of the epoch changes that the lagging node has missed. `hash` identifies
    the block. It is all zeros if more epoch changes must be requested first, or if the sender
    serves no state. `final` proves that the block is final. It is empty if the block ended an
    epoch, and the last proof in `steps` already covers it.

    A node also sends an empty `Anchor` for epoch 0 in response to a `GetState` that it cannot
    serve.
    """

    epoch: Uint
    steps: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=STEPS_PER_ANCHOR_MAX)]
    hash: Bytes32
    final: bytes


class SystemItems(Record, frozen=True):
    """Gossip of deal certificates and evidence that are waiting to be included in a block."""

    items: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=16)]


class DealMessage(Record, frozen=True):
    """The message in which a dealer sends one validator its shares of a batch of secrets.

    `deal` is the batch's signed header, and `box` holds the encrypted shares. The header's hash is
    the associated data of the encryption, so the shares need no separate signature.
    """

    deal: Annotated[bytes, msgspec.Meta(max_length=256)]
    ephemeral: Bytes32
    box: Annotated[bytes, msgspec.Meta(max_length=256 << 10)]


REVEAL_BYTES_MAX = 16 << 10
"""Maximum size of a signed reveal. A reveal with 128 shares has about 4.5 KiB."""


class RevealPaths(Record, frozen=True):
    """A validator's signed message that reveals its secret shares, plus their Merkle proofs.

    `paths` has one proof for each share, in the order of the shares.
    """

    reveal: Annotated[bytes, msgspec.Meta(max_length=REVEAL_BYTES_MAX)]
    paths: Annotated[tuple[tuple[Bytes32, ...], ...], msgspec.Meta(max_length=128)]


GUEST_BATCH_BYTES_MAX = 4 << 10
"""Maximum size of a frame with a `GuestBatch`. It fits 12 of the largest actions, or 45 taps."""
_GUEST_BATCH_HEAD_BYTES = 4  # the frame type, and the heads of two arrays


class GuestBatch(Record, frozen=True):
    """Signed actions of guests, which the sender relays for them."""

    actions: Annotated[tuple[ActionBytes, ...], msgspec.Meta(min_length=1, max_length=64)]


class FrameType(enum.IntEnum):
    """The first byte of every frame.

    A type below 16 carries a signed envelope, whose signature `Domain` has the same number.
    """

    VOTE = 1
    ACTION = 2
    DEAL = 3
    ACK = 4
    REVEAL = 5
    PEER_ADDRS = 8
    PROPOSAL = 16
    CERTIFICATE = 17
    STATUS = 18
    GET_CERT = 19
    GET_BLOCKS = 20
    BLOCKS = 21
    GET_REVEAL = 22
    GUEST_BATCH = 23
    SYSTEM_ITEMS = 25
    REVEAL_PATHS = 26
    GET_STATE = 27
    STATE_CHUNK = 28
    GET_ANCHOR = 29
    ANCHOR = 30
    DRAFT = 31


Message: TypeAlias = (
    Envelope
    | DealMessage
    | Proposal
    | Draft
    | Certificate
    | Status
    | GetCert
    | GetBlocks
    | Blocks
    | GetReveal
    | GuestBatch
    | SystemItems
    | RevealPaths
    | GetState
    | StateChunk
    | GetAnchor
    | Anchor
)
"""A decoded but unverified frame body. VOTE, ACTION, ACK and REVEAL bodies are envelopes."""

RECORD_TYPES: dict[FrameType, type[Record]] = {
    FrameType.DEAL: DealMessage,
    FrameType.PROPOSAL: Proposal,
    FrameType.CERTIFICATE: Certificate,
    FrameType.STATUS: Status,
    FrameType.GET_CERT: GetCert,
    FrameType.GET_BLOCKS: GetBlocks,
    FrameType.BLOCKS: Blocks,
    FrameType.GET_REVEAL: GetReveal,
    FrameType.GUEST_BATCH: GuestBatch,
    FrameType.SYSTEM_ITEMS: SystemItems,
    FrameType.REVEAL_PATHS: RevealPaths,
    FrameType.GET_STATE: GetState,
    FrameType.STATE_CHUNK: StateChunk,
    FrameType.GET_ANCHOR: GetAnchor,
    FrameType.ANCHOR: Anchor,
    FrameType.DRAFT: Draft,
}
_FRAME_TYPES = {int(frame_type): frame_type for frame_type in FrameType}
ENVELOPE_TYPES = frozenset({FrameType.VOTE, FrameType.ACTION, FrameType.ACK, FrameType.REVEAL})


def parse_frame(frame: bytes) -> tuple[FrameType, Message]:
    """Decode a frame received on a table link.

    Raises:
        DecodeError: The frame is too large, has an unexpected type, or is not canonically encoded.
    """
    if not 1 < len(frame) <= MESSAGE_BYTES_MAX:
        raise DecodeError(f"a message of {len(frame)} bytes; the limit is {MESSAGE_BYTES_MAX}")
    frame_type = _FRAME_TYPES.get(frame[0])
    if frame_type is None:
        raise DecodeError(f"unknown frame type {frame[0]}")
    if frame_type is FrameType.GUEST_BATCH and len(frame) > GUEST_BATCH_BYTES_MAX:
        raise DecodeError(f"a batch of {len(frame)} bytes; the limit is {GUEST_BATCH_BYTES_MAX}")
    if frame_type in ENVELOPE_TYPES:
        return frame_type, parse_envelope(frame[1:])
    record = RECORD_TYPES.get(frame_type)
    if record is None:
        raise DecodeError(f"frame type {frame_type.name} is not allowed on a table link")
    return frame_type, decode_as(frame[1:], record)  # type: ignore[return-value]


def frame(frame_type: FrameType, body: Record | bytes) -> bytes:
    """Return the frame for `body`. A body that is already encoded is used unchanged."""
    return bytes((frame_type,)) + (body if isinstance(body, bytes) else encode(body))


def guest_batches(envelopes: Iterable[bytes]) -> list[bytes]:
    """Return as few GUEST_BATCH frames as hold these signed actions of guests, in order."""
    batches: list[list[bytes]] = []
    room = 0
    for envelope in envelopes:
        size = len(encode(envelope))
        if size > room:
            batches.append([])
            room = GUEST_BATCH_BYTES_MAX - _GUEST_BATCH_HEAD_BYTES
        batches[-1].append(envelope)
        room -= size
    return [frame(FrameType.GUEST_BATCH, GuestBatch(tuple(batch))) for batch in batches]


def gossiped_actions(data: bytes) -> tuple[bytes, ...]:
    """Return the signed actions in an ACTION or GUEST_BATCH frame, and none for other frames.

    Raises:
        DecodeError: The frame is a malformed GUEST_BATCH.
    """
    if data.startswith(bytes((FrameType.GUEST_BATCH,))):
        return decode_as(data[1:], GuestBatch).actions
    return (data[1:],) if data.startswith(bytes((FrameType.ACTION,))) else ()


def block_hash(header: bytes) -> BlockHash:
    """Return the hash that identifies a block, computed over its encoded header."""
    return BlockHash(digest("block", header))


def body_hash(body: Body) -> Digest:
    """Return the Merkle root of a block body. The leaves come from `body_leaves`."""
    return merkle_root(body_leaves(body))


def body_leaves(body: Body) -> list[bytes]:
    """Return the Merkle leaves of a block body, each prefixed with a byte for its kind.

    The first leaf holds the certificates of the parent and of skipped views. One leaf for each
    system item follows, and then one for each action.
    """
    return [
        b"j" + encode((body.parent_cert, body.skips)),
        *[b"s" + item for item in body.system],
        *[b"a" + action for action in body.actions],
    ]


VOTE_KINDS = {int(kind): kind for kind in VoteKind}
"""Vote kinds by wire value. This lookup runs for every vote and is faster than `VoteKind(n)`."""


@functools.lru_cache(VOTE_CACHE_SIZE)
def vote_payload(kind: VoteKind, epoch: int, view: int, block_digest: bytes) -> bytes:
    """Return the encoded `VotePayload` that a validator signs for this vote."""
    return encode(VotePayload(kind, epoch, view, block_digest))


@functools.lru_cache(VOTE_CACHE_SIZE)
def parse_vote(payload: bytes) -> VotePayload:
    """Decode a vote payload. Results are cached, because many votes have the same payload.

    Raises:
        DecodeError: The payload is not a canonical `VotePayload`.
    """
    return decode_as(payload, VotePayload)
