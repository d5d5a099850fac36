"""Inputs and outputs of the sans-IO core: clock readings, effects and journal records.

The runtime performs effects in list order. It makes a `Persist` durable before it performs the next
effect, so a node never sends a message that it could lose in a crash (PROTOCOL 9).
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import TypeAlias, final

import msgspec

from consensus.encoding import Digest
from consensus.protocol.messages import Body, Header
from consensus.protocol.validators import ValidatorIndex


class Now(msgspec.Struct, frozen=True, gc=False):
    """Clock readings in milliseconds: monotonic for deadlines, wall-clock for block times."""

    mono_ms: int
    wall_ms: int


class VoteLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of a vote by this node. Retransmissions reuse the stored envelope."""

    kind: int
    epoch: int
    view: int
    digest: bytes
    envelope: bytes


class FloorLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of a signing floor: this node must not vote in views up to `view`.

    The node may have voted in those views and lost the records. A `view` of 0 means that the floor
    is unknown, until a record with a higher view replaces it.
    """

    epoch: int
    view: int


class BlockLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of a block that this node proposed, voted for, or fetched."""

    hash: bytes
    height: int
    view: int
    header: bytes
    body: bytes


class CertificateLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of a notarization or nullification, so a restart resumes at its view."""

    kind: int
    epoch: int
    view: int
    digest: bytes
    certificate: bytes


class FinalLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record that marks a block as final.

    `certificate` is empty if the block became final through a descendant's finalization.
    """

    height: int
    view: int
    hash: bytes
    certificate: bytes


class SharesLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of the secret shares that a dealer sent to this node, in decrypted form.

    The node stores it before it acknowledges the shares.
    """

    epoch: int
    dealer: int
    batch: int
    deal: bytes
    shares: bytes


class DealCertificateLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of the certificate for a batch of secrets that this node has dealt.

    It is written only if the certificate makes some holders' shares public. The node never sends a
    different certificate for the same batch, because that could disclose more shares.
    """

    epoch: int
    batch: int
    item: bytes


class ActionLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of an action that this node signed and that is not final yet."""

    seq: int
    envelope: bytes


class SnapshotLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of the full state after a final block. Older blocks need no replay."""

    height: int
    hash: bytes
    state: bytes


class RollLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of a settled roll. `proof` is the encoded `RollProof` that yields its seed."""

    session: int
    number: int
    height: int
    proof: bytes


class EpochKeysLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of this node's keys for a future epoch, stored before they are announced."""

    epoch: int
    vote_seed: bytes
    box_secret: bytes


class EpochKeysErased(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Instruction to erase key material that is no longer needed.

    Both fields are epoch numbers. The dice secrets and shares of all epochs before `epoch` are
    erased, and so are this node's keys for all epochs before `keys`.
    """

    epoch: int
    keys: int


class SealLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of an epoch's seal (its last block) and the finalizing certificate.

    The certificate is for the seal itself, or for one of the empty blocks that follow the seal only
    to make it final. `step` is an encoded `EpochChange`, which proves the seal and the next
    validator set to other nodes.
    """

    epoch: int
    height: int
    hash: bytes
    certificate: bytes
    step: bytes


class FetchedLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of a state-sync response, so that a restart need not request it again."""

    part: int
    message: bytes


class FetchEnded(msgspec.Struct, frozen=True, gc=False):
    """Instruction to erase stored state-sync responses after the sync ends or is abandoned."""


class EvidenceLogged(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Journal record of evidence against member number `slot`, kept until a block includes it."""

    slot: int
    proof: bytes


class EvidenceErased(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Instruction to erase the stored evidence against member number `slot`.

    It is issued when that evidence has been included in the chain or has expired.
    """

    slot: int


LogRecord: TypeAlias = (
    VoteLogged
    | FloorLogged
    | BlockLogged
    | CertificateLogged
    | FinalLogged
    | SharesLogged
    | DealCertificateLogged
    | ActionLogged
    | SnapshotLogged
    | RollLogged
    | EpochKeysLogged
    | EpochKeysErased
    | SealLogged
    | FetchedLogged
    | FetchEnded
    | EvidenceLogged
    | EvidenceErased
)


class Recovered(msgspec.Struct, frozen=True, kw_only=True):
    """The journal contents that a node loads at startup, grouped by type, oldest first.

    `snapshot` is the newest snapshot. Blocks, finality records and rolls start at its height.
    """

    snapshot: SnapshotLogged | None = None
    blocks: tuple[BlockLogged, ...] = ()
    finals: tuple[FinalLogged, ...] = ()
    rolls: tuple[RollLogged, ...] = ()
    votes: tuple[VoteLogged, ...] = ()
    certificates: tuple[CertificateLogged, ...] = ()
    floors: tuple[FloorLogged, ...] = ()
    shares: tuple[SharesLogged, ...] = ()
    deal_certificates: tuple[DealCertificateLogged, ...] = ()
    actions: tuple[ActionLogged, ...] = ()
    epoch_keys: tuple[EpochKeysLogged, ...] = ()
    seals: tuple[SealLogged, ...] = ()
    fetched: tuple[FetchedLogged, ...] = ()
    evidence: tuple[EvidenceLogged, ...] = ()

    @classmethod
    def of(cls, records: Iterable[LogRecord]) -> Recovered:
        """Group journal records by type. Erase instructions are ignored."""
        by_type: dict[type, list[LogRecord]] = defaultdict(list)
        for record in records:
            by_type[type(record)].append(record)

        def of_type[Logged: LogRecord](kind: type[Logged]) -> tuple[Logged, ...]:
            return tuple(record for record in by_type[kind] if isinstance(record, kind))

        return cls(
            snapshot=next(reversed(of_type(SnapshotLogged)), None),
            blocks=of_type(BlockLogged),
            finals=of_type(FinalLogged),
            rolls=of_type(RollLogged),
            votes=of_type(VoteLogged),
            certificates=of_type(CertificateLogged),
            floors=of_type(FloorLogged),
            shares=of_type(SharesLogged),
            deal_certificates=of_type(DealCertificateLogged),
            actions=of_type(ActionLogged),
            epoch_keys=of_type(EpochKeysLogged),
            seals=of_type(SealLogged),
            fetched=of_type(FetchedLogged),
            evidence=of_type(EvidenceLogged),
        )


NOTHING_RECOVERED = Recovered()
"""The journal contents on a node's first start."""


@final
class Persist(msgspec.Struct, frozen=True, gc=False):
    """Effect: store these records atomically and durably before performing the next effect."""

    records: tuple[LogRecord, ...]


class Send[PeerT](msgspec.Struct, frozen=True, gc=False):
    """Effect: send a frame to one peer, or to all peers if `to` is None.

    The type of `to` depends on the sender. The consensus coordinator and the beacon use the
    peer's index in the epoch, in which validators come first. The replica, which wraps both, has a
    separate type of peer identifier.
    """

    to: PeerT | None
    frame: bytes


class RequestEntropy(msgspec.Struct, frozen=True, gc=False):
    """Effect: ask the runtime for `size` random bytes, which it passes to `Replica.entropy`."""

    size: int


class PeerFault[PeerT](msgspec.Struct, frozen=True, gc=False):
    """Effect: report that a peer violated the protocol, with a description in `fault`.

    The runtime counts and logs the fault. It sends no reply to the peer.
    """

    peer: PeerT
    fault: str


class Committed(msgspec.Struct, frozen=True, gc=False):
    """Effect: a block is final and durable. Blocks are reported in height order."""

    height: int
    hash: Digest
    header: Header
    body: Body
    certificate: bytes


class Halt(msgspec.Struct, frozen=True, gc=False):
    """Effect: stop the node because its state diverged. The journal is kept for analysis."""

    reason: str


class FetchStalled(msgspec.Struct, frozen=True, gc=False):
    """Effect: report that this node is behind, and that no peer sends the blocks after `height`.

    The peers are unreachable, or they no longer have those blocks. The node keeps asking, and
    repeats this effect for as long as that fails. Tell the operator.
    """

    height: int


Effect: TypeAlias = (
    Persist
    | Send[ValidatorIndex]
    | RequestEntropy
    | PeerFault[ValidatorIndex]
    | Committed
    | FetchStalled
    | Halt
)
