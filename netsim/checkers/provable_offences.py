"""Determine when an honest node has received enough to prove an offence (PROTOCOL 9.3).

The offences are detected from the frames on the wire, independently of the code under test. Only
messages that a correct node cannot have missed are counted. They must arrive within one boot and
one epoch, be within the node's window of views, batches and rolls, and come directly from their
signer or in a certificate.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

import msgspec

from consensus.beacon.block_items import DealCertificate, Settle
from consensus.crypto.signing import (
    Domain,
    Envelope,
    PublicKey,
    Verify,
    key_id,
    parse_envelope,
    signed_bytes,
)
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import SharesLogged
from consensus.protocol.messages import (
    NO_DIGEST,
    Body,
    Certificate,
    DealMessage,
    Draft,
    FrameType,
    Header,
    Message,
    Proposal,
    RevealPaths,
    VoteKind,
    VotePayload,
    block_hash,
    body_hash,
    parse_frame,
    parse_vote,
    vote_payload,
)
from consensus.vss.dealing import DealHeader
from consensus.vss.reveal import RevealPayload
from netsim.checkers.invariants import quorum_of
from netsim.checkers.memory_bounds import BATCHES_AHEAD, EARLY_ROLLS

FIELD_ORDER = 2**255 - 19
"""The order of the prime field over which secrets are shared (PROTOCOL 11.1)."""
SHARE_BYTES = 32
_CERTIFICATE, _SETTLE = 1, 2


class ValidatorSets(Protocol):
    """Provides the validator set of each epoch."""

    def keys_at(self, epoch: int) -> Sequence[tuple[int, PublicKey]]:
        """Return each validator's (host, key) in index order, or nothing for an unknown epoch."""
        ...

    def leader_at(self, epoch: int, view: int) -> int:
        """Return the host of the leader of `view` in a known epoch."""
        ...


class ReceiveWindow(msgspec.Struct, frozen=True, kw_only=True):
    """How far a node had progressed when a frame arrived, which decides what it may ignore.

    A node need not process a message about an epoch, view, batch or roll too far from these. `boot`
    counts the host's boots. `next_batches` holds the number of each validator's next batch of dice
    secrets. `pending` holds the rolls for which betting has closed, but which are not paid yet.
    """

    host: int
    boot: int
    epoch: int
    view: int
    final_view: int
    next_batches: Sequence[int] = ()
    next_roll: int = 0
    pending: Sequence[int] = ()


class ProvableOffence(msgspec.Struct, frozen=True):
    """An offence that a node can prove: the offender's host, and the kind of offence."""

    offender: int
    kind: str


@dataclass(slots=True)
class _Received:
    """The Byzantine messages that one node has received during one boot and one epoch."""

    boot_epoch: tuple[int, int]
    votes: dict[tuple[int, int], list[VotePayload]] = field(default_factory=dict)
    deals: dict[tuple[int, int], bytes] = field(default_factory=dict)
    reveals: dict[tuple[int, int], RevealPayload | None] = field(default_factory=dict)


def is_conflicting(kind: int, digest: bytes, other_kind: int, other_digest: bytes) -> bool:
    """Return True if two votes in the same view conflict (PROTOCOL 9.3, offence codes 1 to 3)."""
    if kind == other_kind:
        return digest != other_digest
    return {kind, other_kind} == {VoteKind.NULLIFY, VoteKind.FINALIZE}


def share_at(shares: Mapping[int, bytes], holder: int) -> bytes:
    """Compute the share of `holder` by Lagrange interpolation from a threshold of `shares`."""
    points = {j + 1: int.from_bytes(share, "big") for j, share in shares.items()}
    total = 0
    for x, y in points.items():
        numerator = denominator = 1
        for other in points:
            if other != x:
                numerator = numerator * (holder + 1 - other) % FIELD_ORDER
                denominator = denominator * (x - other) % FIELD_ORDER
        total += y * numerator * pow(denominator, -1, FIELD_ORDER)
    return (total % FIELD_ORDER).to_bytes(SHARE_BYTES, "big")


class OffenceTracker:
    """Tracks the Byzantine messages that each honest node has received since its last boot."""

    def __init__(
        self,
        chain_id: bytes,
        verify: Verify,
        validator_sets: ValidatorSets,
        byzantine: Sequence[int],
        parse: Callable[[bytes], tuple[FrameType, Message]] = parse_frame,
    ) -> None:
        """Create a tracker for offences by the hosts in `byzantine`. `parse` may have a cache."""
        self._parse = parse
        self._chain_id = chain_id
        self._verify = verify
        self._validator_sets = validator_sets
        self._byzantine = frozenset(byzantine)
        self._received_by_host: dict[int, _Received] = {}
        # (host, epoch, dealer, batch) -> stored deal header
        self._stored_deals: dict[tuple[int, int, int, int], bytes] = {}
        # (epoch, roll) -> closing block hash and secrets digest
        self._roll_secrets: dict[tuple[int, int], tuple[bytes, bytes]] = {}
        self._bodies: dict[bytes, bytes] = {}  # the body of every proposed block, by hash

    def _received(self, host: int, boot_epoch: tuple[int, int]) -> _Received:
        received = self._received_by_host.get(host)
        if received is None or received.boot_epoch < boot_epoch:
            received = self._received_by_host[host] = _Received(boot_epoch)
        return received if received.boot_epoch == boot_epoch else _Received(boot_epoch)

    def _signer(self, epoch: int, domain: Domain, envelope: Envelope) -> tuple[int, int, bool]:
        """Return the signer's index and host (-1 if unknown), and the signature's validity."""
        index, host, key = self._find_signer(epoch, envelope)
        message = signed_bytes(envelope.kid, domain, self._chain_id, envelope.payload)
        return index, host, key is not None and self._verify(key, message, envelope.signature)

    def _find_signer(self, epoch: int, envelope: Envelope) -> tuple[int, int, PublicKey | None]:
        for index, (host, key) in enumerate(self._validator_sets.keys_at(epoch)):
            if key_id(key) == envelope.kid:
                return index, host, key
        return -1, -1, None

    # Actions of honest nodes.

    def on_send(self, host: int, boot: int, data: bytes) -> list[ProvableOffence]:
        """Record a frame that an honest node sends, and return the offences it must have seen.

        Only the node's own vote yields offences: the node has verified the block that it votes for,
        so it has seen any offence in that block. Other frames only supply data for later checks,
        such as which secrets a roll uses.
        """
        frame_type, message = self._parse(data)
        match message:
            case Envelope() if frame_type is FrameType.REVEAL:
                reveal = decode_as(message.payload, RevealPayload)
                self._roll_secrets[reveal.epoch, reveal.roll] = (reveal.close_hash, reveal.secrets)
            case Proposal() | Draft():
                self._bodies[block_hash(message.header)] = message.body
            case Envelope() if frame_type is FrameType.VOTE:
                vote = parse_vote(message.payload)
                _, signer, _ = self._find_signer(vote.epoch, message)
                if signer == host:  # not a forwarded vote of another validator
                    received = self._received(host, (boot, vote.epoch))
                    return list(self._check_voted_block(received, vote))
            case _:
                pass
        return []

    def _check_voted_block(
        self, received: _Received, vote: VotePayload
    ) -> Iterator[ProvableOffence]:
        """Yield the offences that a node can prove from the certificates in a block it voted for.

        The node must have seen those certificates, because it verifies them before it votes to
        notarize the block (consensus rule R2).
        """
        if vote.kind == VoteKind.NOTARIZE and vote.digest in self._bodies:
            body = decode_as(self._bodies[vote.digest], Body)
            for data in (body.parent_cert, *body.skips):
                if data:
                    yield from self._check_certificate(received, decode_as(data, Certificate))

    def on_store(self, host: int, record: SharesLogged) -> None:
        """Record that an honest node has stored secret shares, which thus survive a restart."""
        payload = parse_envelope(record.deal).payload
        self._stored_deals[host, record.epoch, record.dealer, record.batch] = payload

    def on_finalize(
        self, host: int, boot: int, epoch: int, body: Body
    ) -> Iterator[ProvableOffence]:
        """Yield the offences that an honest node can prove once it finalizes a block."""
        received = self._received(host, (boot, epoch))
        for item in body.system:
            if item[1] == _CERTIFICATE:
                signed = parse_envelope(decode_as(item, DealCertificate).deal)
                yield from self._compare_deal(host, received, signed.payload)
            elif item[1] == _SETTLE:
                yield from self._compare_shares(received, epoch, decode_as(item, Settle))

    # Messages from Byzantine nodes.

    def may_prove(self, sender: int, data: bytes) -> bool:
        """Return False for a frame in which `on_receive` would not look for an offence."""
        return sender in self._byzantine or data[0] == FrameType.CERTIFICATE

    def on_receive(self, window: ReceiveWindow, sender: int, data: bytes) -> list[ProvableOffence]:
        """Record a frame that an honest node receives, and return the offences that it proves."""
        if not self.may_prove(sender, data):
            return []
        try:
            return list(self._check_frame(window, sender, data))
        except DecodeError:
            return []

    def _check_frame(
        self, window: ReceiveWindow, sender: int, data: bytes
    ) -> Iterator[ProvableOffence]:
        frame_type, message = self._parse(data)
        match message:
            case Envelope() if frame_type is FrameType.VOTE:
                vote = parse_vote(message.payload)
                if vote.epoch == window.epoch and vote.view <= window.view + 1:
                    yield from self._check_vote(window, sender, vote, message)
            case Proposal():
                yield from self._check_proposal(window, sender, message)
            case Certificate() if (
                message.epoch == window.epoch and message.view > window.final_view
            ):
                received = self._received(window.host, (window.boot, window.epoch))
                yield from self._check_certificate(received, message)
            case DealMessage():
                yield from self._check_deal(window, sender, parse_envelope(message.deal))
            case Envelope() if frame_type is FrameType.REVEAL:
                self._record_reveal(window, sender, message)
            case RevealPaths():
                self._record_reveal(window, sender, parse_envelope(message.reveal), with_paths=True)
            case _:
                pass

    def _check_vote(
        self, window: ReceiveWindow, sender: int, vote: VotePayload, envelope: Envelope
    ) -> Iterator[ProvableOffence]:
        _, host, is_signed = self._signer(window.epoch, Domain.VOTE, envelope)
        is_well_formed = (vote.kind == VoteKind.NULLIFY) == (vote.digest == NO_DIGEST)
        if not is_well_formed or host != sender or not is_signed:
            return
        views = self._received(window.host, (window.boot, window.epoch)).votes
        for key in [earlier for earlier in views if earlier[0] <= window.final_view]:
            del views[key]
        votes = views.setdefault((vote.view, sender), [])
        if any(
            is_conflicting(vote.kind, vote.digest, earlier.kind, earlier.digest)
            for earlier in votes
        ):
            yield ProvableOffence(sender, "votes")
        else:
            votes.append(vote)

    def _check_proposal(
        self, window: ReceiveWindow, sender: int, proposal: Proposal
    ) -> Iterator[ProvableOffence]:
        """Check a well-formed proposal as a vote, because it includes its leader's vote for it.

        A leader that proposes two blocks in one view has thus cast conflicting votes (rule R9).
        """
        header, envelope = decode_as(proposal.header, Header), parse_envelope(proposal.vote)
        if body_hash(decode_as(proposal.body, Body)) != header.body_hash:
            return
        proposed_hash = block_hash(proposal.header)
        self._bodies[proposed_hash] = proposal.body
        if header.epoch != window.epoch or not window.final_view < header.view <= window.view:
            return
        if self._validator_sets.leader_at(window.epoch, header.view) != sender:
            return
        if envelope.payload == vote_payload(
            VoteKind.NOTARIZE, window.epoch, header.view, proposed_hash
        ):
            vote = decode_as(envelope.payload, VotePayload)
            yield from self._check_vote(window, sender, vote, envelope)

    def _check_certificate(
        self, received: _Received, certificate: Certificate
    ) -> Iterator[ProvableOffence]:
        """Yield an offence for each signer whose vote in a certificate conflicts with another.

        The other vote is one that the node has `received` directly from that signer. An invalid
        certificate yields nothing.
        """
        votes, validators = received.votes, self._validator_sets.keys_at(certificate.epoch)
        mask = int.from_bytes(certificate.signers, "little")
        signers = [validators[index] for index in range(len(validators)) if mask >> index & 1]
        offenders = [
            host
            for host, _ in signers
            for vote in votes.get((certificate.view, host), ())
            if is_conflicting(certificate.kind, certificate.digest, vote.kind, vote.digest)
        ]
        if (
            not offenders
            or mask >> len(validators)
            or len(certificate.signers) != (len(validators) + 7) // 8
        ):
            return
        if not quorum_of(len(validators)) <= len(signers) == len(certificate.signatures):
            return
        payload = vote_payload(
            VoteKind(certificate.kind), certificate.epoch, certificate.view, certificate.digest
        )
        for (_, key), signature in zip(signers, certificate.signatures, strict=True):
            message = signed_bytes(key_id(key), Domain.VOTE, self._chain_id, payload)
            if not self._verify(key, message, signature):
                return
        for host in dict.fromkeys(offenders):
            yield ProvableOffence(host, "votes")

    # Dice beacon offences.

    def _check_deal(
        self, window: ReceiveWindow, sender: int, envelope: Envelope
    ) -> Iterator[ProvableOffence]:
        header = decode_as(envelope.payload, DealHeader)
        index, host, is_signed = self._signer(window.epoch, Domain.DEAL, envelope)
        if not is_signed or (header.epoch, header.dealer, host) != (window.epoch, index, sender):
            return
        if not 0 <= header.batch - window.next_batches[index] < BATCHES_AHEAD:
            return
        received = self._received(window.host, (window.boot, window.epoch))
        yield from self._compare_deal(window.host, received, envelope.payload)
        received.deals.setdefault((index, header.batch), envelope.payload)

    def _compare_deal(
        self, host: int, received: _Received, payload: bytes
    ) -> Iterator[ProvableOffence]:
        header = decode_as(payload, DealHeader)
        key = (header.dealer, header.batch)
        earlier = (received.deals.get(key), self._stored_deals.get((host, header.epoch, *key)))
        validators = self._validator_sets.keys_at(header.epoch)
        if any(previous not in {None, payload} for previous in earlier):
            yield ProvableOffence(validators[header.dealer][0], "dealings")

    def _record_reveal(
        self, window: ReceiveWindow, sender: int, envelope: Envelope, *, with_paths: bool = False
    ) -> None:
        """Record the dice shares that a Byzantine validator reveals to an honest node.

        Only the validator's first message for each roll counts. Its shares are kept for a later
        check for offences, unless it lacks a valid signature or carries Merkle paths
        (`with_paths`). In those two cases, only its arrival is recorded.
        """
        reveal = decode_as(envelope.payload, RevealPayload)
        _, host, is_signed = self._signer(window.epoch, Domain.REVEAL, envelope)
        is_early = 0 <= reveal.roll - window.next_roll < EARLY_ROLLS
        if reveal.epoch != window.epoch or host not in self._byzantine:
            return
        if (is_early or reveal.roll in window.pending) and (is_signed or host == sender):
            reveals = self._received(window.host, (window.boot, window.epoch)).reveals
            is_tracked = is_signed and not with_paths
            reveals.setdefault((reveal.roll, host), reveal if is_tracked else None)

    def _compare_shares(
        self, received: _Received, epoch: int, settle: Settle
    ) -> Iterator[ProvableOffence]:
        """Yield an offence for each validator that revealed a false share of a roll's secret.

        The true shares are interpolated from those in `settle`, the block item that settles the
        roll.
        """
        hosts = [host for host, _ in self._validator_sets.keys_at(epoch)]
        for (roll, host), reveal in list(received.reveals.items()):
            if roll != settle.roll:
                continue
            del received.reveals[roll, host]
            if reveal is None or len(reveal.shares) != len(settle.openings):
                continue
            if (reveal.close_hash, reveal.secrets) != self._roll_secrets.get((epoch, roll)):
                continue
            for share, opening in zip(reveal.shares, settle.openings, strict=True):
                # A false dealing does not determine the holders' shares (PROTOCOL 9.3).
                if share and not opening.fault:
                    mask, parts = int.from_bytes(opening.holders, "little"), opening.shares
                    holders = [j for j in range(len(hosts)) if mask >> j & 1]
                    opened_shares = {
                        j: parts[SHARE_BYTES * position : SHARE_BYTES * (position + 1)]
                        for position, j in enumerate(holders)
                    }
                    if share != share_at(opened_shares, hosts.index(host)):
                        yield ProvableOffence(host, "shares")
                        break
