"""Byzantine strategies that test evidence handling (PROTOCOL 9.3).

Most of them commit offences that their own signatures prove. `FalseAccuser` instead fabricates
evidence against other validators, which honest nodes must reject.
"""

from typing import override

from msgspec.structs import replace

from consensus.beacon.block_items import CERTIFICATE_KIND, DealCertificate
from consensus.crypto.signing import Domain, build_envelope, parse_envelope
from consensus.encoding import decode_as, digest, encode
from consensus.evidence import ITEM_EVIDENCE, Evidence, build_false_share
from consensus.protocol.effects import Send
from consensus.protocol.messages import (
    Body,
    DealMessage,
    FrameType,
    Header,
    SystemItems,
    VoteKind,
    body_hash,
    frame,
)
from consensus.protocol.validators import bitmap, quorum
from consensus.vss.dealing import BATCH, AckPayload, DealHeader, Dealing, ack_payload
from consensus.vss.reveal import RevealPayload, SecretId
from netsim.byzantine import consensus_attacks as a
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy, LeaderStrategy, Sends
from node.replica.effects import PeerId

ENVELOPES_MAX = 60
"""How many signed messages of each type `FalseAccuser` keeps for fabricating evidence."""


def _deal_of(send: Send[PeerId]) -> DealMessage | None:
    if send.to is None or send.frame[0] != FrameType.DEAL:
        return None
    return decode_as(send.frame[1:], DealMessage)


def _second_dealing(message: DealMessage, adversary: Adversary) -> Dealing:
    """Return a conflicting set of secrets and shares for the same batch as `message`."""
    header = decode_as(parse_envelope(message.deal).payload, DealHeader)
    n = len(adversary.replica.final.membership.validator_slots)
    context = adversary.context
    batch, entropy = header.batch, digest("twice", message.deal)
    return Dealing(
        context.chain_id, header.epoch, header.dealer, batch, t=quorum(n), n=n, entropy=entropy
    )


def _replace_deal(
    dealing: Dealing, send: Send[PeerId], adversary: Adversary
) -> tuple[Send[PeerId], ...]:
    """Return a replacement for `send`: a DEAL frame with the recipient's shares of `dealing`.

    `send` is returned unchanged if it is not addressed to a validator.
    """
    membership = adversary.replica.final.membership
    if send.to not in membership.validator_slots:
        return (send,)
    holder = membership.validator_slots.index(send.to)
    signed = adversary.sign(Domain.DEAL, encode(dealing.header))
    encrypted = dealing.encrypt_for(holder, membership.members[send.to].dealing_key, signed)
    return () if encrypted is None else (Send(send.to, frame(FrameType.DEAL, encrypted)),)


class DoubleProposer(LeaderStrategy):
    """A leader that sends two blocks for its view to every peer, but supports only the first."""

    @override
    def lead(self, adversary: Adversary, send: Send[PeerId], header: Header, body: Body) -> Sends:
        """After each proposal, send a second one whose block time is 1 ms later."""
        other = adversary.proposal(replace(header, time_ms=header.time_ms + 1), body)
        return (send, Send(send.to, other))


class DoubleVoter(HonestStrategy):
    """Votes honestly toward all peers but one, which receives a vote for a nonexistent block."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Replace the vote that one peer receives with a vote for a nonexistent block.

        That peer later finds the real vote in a certificate, and so holds two conflicting votes.
        """
        vote = a.read_vote(send.frame)
        if vote is None or vote.kind == VoteKind.NULLIFY:
            return (send,)
        victim = adversary.others[vote.view % len(adversary.others)]
        other = adversary.vote(VoteKind(vote.kind), vote.view, digest("nothing", vote.digest))
        return [
            Send(peer, other if peer == victim else send.frame)
            for peer in (adversary.others if send.to is None else [send.to])
        ]


class DoubleDealer(HonestStrategy):
    """Signs two different dealings for the same batch of secrets.

    A holder can receive both if a DEAL is retransmitted.
    """

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Replace half of the DEAL frames with shares of a second, conflicting batch of secrets."""
        message = _deal_of(send)
        if message is None or adversary.rng.random() < 0.5:
            return (send,)
        return _replace_deal(_second_dealing(message, adversary), send, adversary)


class DoubleAcker(HonestStrategy):
    """Acknowledges each real dealing, and also a nonexistent one for the same batch."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Send a conflicting acknowledgement of secret shares before each real one."""
        if send.frame[0] != FrameType.ACK:
            return (send,)
        ack = decode_as(parse_envelope(send.frame[1:]).payload, AckPayload)
        other = encode(AckPayload(ack.epoch, ack.dealer, ack.batch, digest("other", send.frame)))
        return (Send(send.to, frame(FrameType.ACK, adversary.sign(Domain.ACK, other))), send)


class FalseDealer(HonestStrategy):
    """Deals inconsistent shares, which do not reconstruct to a single secret."""

    def __init__(self) -> None:
        self._dealings: dict[bytes, tuple[Dealing, dict[int, bytes]]] = {}

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Collect the validators' acknowledgements of the inconsistent shares that were dealt.

        Once all validators have acknowledged a batch of shares, the attacker builds and broadcasts
        the deal certificate itself, without the honest node that it wraps.
        """
        if data[0] != FrameType.ACK:
            return ()
        envelope = parse_envelope(data[1:])
        for dealing, acks in self._dealings.values():
            holder = adversary.context.validators.index_of_kid.get(envelope.kid)
            if envelope.payload == ack_payload(dealing.header) and holder is not None:
                acks[holder] = envelope.signature
                return self._certify(adversary, dealing, acks)
        return ()

    def _certify(
        self, adversary: Adversary, dealing: Dealing, acks: dict[int, bytes]
    ) -> list[Send[PeerId]]:
        n, dealer = len(adversary.replica.final.membership.validator_slots), dealing.header.dealer
        signed = parse_envelope(adversary.sign(Domain.ACK, ack_payload(dealing.header)))
        acks[dealer] = signed.signature
        if len(acks) < n:
            return []
        certificate = DealCertificate(
            CERTIFICATE_KIND,
            adversary.sign(Domain.DEAL, encode(dealing.header)),
            bitmap(sorted(acks), n),
            tuple(acks[j] for j in sorted(acks)),
            bitmap((), n),
            b"",
        )
        items = frame(FrameType.SYSTEM_ITEMS, SystemItems((encode(certificate),)))
        return a.send_to_all(adversary.others, items)

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Replace the secret shares that the wrapped honest node deals with inconsistent ones.

        Also drop the node's SYSTEM_ITEMS frames. Other frames are sent unchanged.
        """
        message = _deal_of(send)
        if message is None:
            return () if send.frame[0] == FrameType.SYSTEM_ITEMS else (send,)
        if message.deal not in self._dealings:
            self._dealings[message.deal] = _corrupt_dealing(_second_dealing(message, adversary)), {}
        return _replace_deal(self._dealings[message.deal][0], send, adversary)


def _corrupt_dealing(dealing: Dealing) -> Dealing:
    """Make a batch of secret shares inconsistent, and return it.

    One validator's share of every secret is set to zero, and the dealer's hash commitments are
    recomputed to match.
    """
    victim = (dealing.header.dealer + 1) % len(dealing.shares)
    dealing.commit(
        [[bytes(32)] * len(row) if j == victim else row for j, row in enumerate(dealing.shares)]
    )
    return dealing


class FalseAccuser(LeaderStrategy):
    """Fabricates evidence from other validators' real signed messages that do not conflict."""

    def __init__(self) -> None:
        self._envelopes: dict[Domain, list[bytes]] = {}

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Collect signed messages, and occasionally send fabricated evidence to a random peer."""
        frame_type, rng = data[0], adversary.rng
        if frame_type in {FrameType.VOTE, FrameType.ACK, FrameType.REVEAL}:
            self._collect(Domain(frame_type), data[1:])
        elif frame_type == FrameType.DEAL:
            self._collect(Domain.DEAL, decode_as(data[1:], DealMessage).deal)
        if rng.random() < 0.9:
            return ()
        proof = self._fabricate_evidence(adversary)
        if not proof:
            return ()
        return [
            Send(rng.choice(adversary.others), frame(FrameType.SYSTEM_ITEMS, SystemItems((proof,))))
        ]

    def _collect(self, domain: Domain, envelope: bytes) -> None:
        envelopes = self._envelopes.setdefault(domain, [])
        if envelope not in envelopes:
            envelopes.append(envelope)
            del envelopes[:-ENVELOPES_MAX]

    def _fabricate_evidence(self, adversary: Adversary) -> bytes:
        rng = adversary.rng
        domain = rng.choice(list(self._envelopes or (Domain.VOTE,)))
        envelopes = self._envelopes.get(domain, [])
        if not envelopes:
            return b""
        first_pick, second_pick = rng.choice(envelopes), rng.choice(envelopes)
        if domain is Domain.REVEAL:
            return self._fabricate_false_share(adversary, first_pick)
        first, second = sorted(
            (first_pick, second_pick), key=lambda pick: parse_envelope(pick).payload
        )
        if rng.random() < 0.2:
            domain = rng.choice((Domain.VOTE, Domain.DEAL, Domain.ACK))
        if rng.random() < 0.2:
            envelope = parse_envelope(second)
            second = build_envelope(
                envelope.kid, a.flip_bit(envelope.payload, rng), envelope.signature
            )
        return encode(Evidence(ITEM_EVIDENCE, domain, first, second))

    def _fabricate_false_share(self, adversary: Adversary, reveal: bytes) -> bytes:
        """Return forged evidence that another validator lied in `reveal`, its dice shares message.

        The forgery compares one of those shares with a dealing that this attacker has made up.
        """
        envelope = parse_envelope(reveal)
        payload = decode_as(envelope.payload, RevealPayload)
        holder = adversary.context.validators.index_of_kid.get(envelope.kid, 0)
        n, chain_id = adversary.context.validators.n, adversary.context.chain_id
        entropy = payload.close_hash
        dealing = Dealing(chain_id, payload.epoch, 0, 0, t=quorum(n), n=n, entropy=entropy)
        root = dealing.header.root
        secret_ids = [SecretId(0, 0, index % BATCH, root) for index in range(len(payload.shares))]
        path = dealing.shares_for(holder).path(0)
        return build_false_share(reveal, secret_ids, 0, dealing.leaves[holder][0], path)

    @override
    def lead(self, adversary: Adversary, send: Send[PeerId], header: Header, body: Body) -> Sends:
        """Insert fabricated evidence into half of this validator's proposals."""
        proof = self._fabricate_evidence(adversary)
        if not proof or adversary.rng.random() < 0.5:
            return (send,)
        body = replace(body, system=(proof, *body.system))
        header = replace(header, body_hash=body_hash(body))
        return a.send_to_all(adversary.others, adversary.proposal(header, body))
