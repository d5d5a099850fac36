"""Check the consensus safety invariants at every step of a simulation (PROTOCOL 7.1).

The labels are those of the protocol's safety proof. I1 to I7 apply to each honest validator, across
restarts. G1 to G8 apply to all honest nodes together. The checker is independent of the
consensus coordinator: it inspects only the nodes' effects, and verifies every signature of every
certificate.

The rules on which the machine-checked proof rests are in `specification.py`, and `Conformance`
checks them. This module checks what the specification leaves out: signatures, heights, states and
actions. It also checks G1, G2 and G4 directly, to detect a fork by more than f validators.
"""

import functools
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import TypeAlias

from consensus.crypto.signing import (
    Domain,
    Envelope,
    KeyId,
    PublicKey,
    Verify,
    parse_envelope,
    signed_bytes,
)
from consensus.encoding import DecodeError, decode_as
from consensus.evidence import epoch_of, verify_evidence
from consensus.protocol.effects import (
    ActionLogged,
    BlockLogged,
    CertificateLogged,
    Committed,
    FetchedLogged,
    FinalLogged,
    Halt,
    LogRecord,
    PeerFault,
    Persist,
    Send,
    SnapshotLogged,
    VoteLogged,
)
from consensus.protocol.messages import (
    VOTE_KINDS,
    BlockFlag,
    Body,
    Certificate,
    Draft,
    FrameType,
    Header,
    Proposal,
    RevealPaths,
    StateChunk,
    VoteKind,
    block_hash,
    parse_frame,
    parse_vote,
    vote_payload,
)
from consensus.protocol.validators import Validators
from consensus.vss.reveal import RevealPayload
from netsim.checkers.conformance import Conformance, StepError
from node.replica.replica import Replica
from node.replica.state import Snapshot
from node.replica.state_sync import snapshot_to_trees


def quorum_of(n: int) -> int:
    """Return the quorum size for `n` validators (PROTOCOL 5)."""
    return n - (n - 1) // 3


def envelope_in(data: bytes) -> Envelope:
    """Return the signed vote or reveal that a frame carries. Raises `DecodeError`."""
    if data[0] == FrameType.PROPOSAL:
        return parse_envelope(decode_as(data[1:], Proposal).vote)
    if data[0] == FrameType.REVEAL_PATHS:
        return parse_envelope(decode_as(data[1:], RevealPaths).reveal)
    return parse_envelope(data[1:])


class InvariantViolationError(AssertionError):
    """An invariant was violated. The first word of the message names the invariant."""


EpochView: TypeAlias = tuple[int, int]
"""An (epoch, view) pair."""
_Statement: TypeAlias = tuple[int, EpochView, bytes]
"""The statement that a certificate certifies: vote kind, (epoch, view) and block hash."""
VOTE_CACHE_MAX = 64
"""Size of the cache of verified votes. Hosts build different certificates from the same votes."""


class Invariants:
    """Checks the effects of all honest hosts against the safety invariants."""

    def __init__(
        self,
        validators: Validators,
        chain_id: bytes,
        verify: Verify,
        *,
        hosts: Sequence[int] = (),
        byzantine: Sequence[int] = (),
        start_height: int = 0,
    ) -> None:
        """Create the checker for a table at genesis.

        Args:
            validators: The validator set of epoch 0.
            chain_id: The id of the table.
            verify: The signature verification function.
            hosts: The host of each validator of epoch 0. By default, validator i runs on host i.
            byzantine: The hosts that are exempt from the checks. The caller may add new hosts.
            start_height: The height before the table's first block.
        """
        self._validator_sets = {0: validators}
        self._hosts = {0: tuple(hosts or range(validators.n))}  # the validators' hosts, by epoch
        self._chain_id = chain_id
        self._verify = verify
        self._is_signed = functools.lru_cache(VOTE_CACHE_MAX)(self._verify_vote)
        self.byzantine = byzantine
        self.version_skewed: dict[int, None] = {}
        """The hosts that have simulated another software version.

        An honest node may report their messages as invalid without violating an invariant.
        """
        self.players: dict[bytes, int] = {}
        """Maps the key id of each player's identity key to its host."""
        self._seen_actions: dict[bytes, None] = {}  # actions that any host has stored or sent
        # by host: its own action that it has sent but not yet stored
        self._unstored_action: dict[int, bytes] = {}
        self._conformance = Conformance(self.byzantine)
        self._conformance.enter_epoch(0, self._hosts[0], quorum_of(validators.n))
        self._sent_votes: dict[tuple[int, EpochView, int], Envelope] = {}
        # ((epoch, view), kind) -> certified block hash
        self._certified: dict[tuple[EpochView, int], bytes] = {}
        self._verified_certificates: dict[bytes, _Statement] = {}  # cache of verified certificates
        self._sole_holders: dict[bytes, int | None] = {}
        """For each certificate, the only host that has it, or None once it has been sent."""
        self._stored_certificates: dict[tuple[int, EpochView, int], bytes] = {}
        self._blocks: dict[bytes, tuple[bytes, bytes]] = {}  # blocks that any host has stored
        self._snapshots: dict[bytes, bytes] = {}  # states that any host has stored, by block hash
        self._chain: list[tuple[bytes, Header]] = []  # the finalized chain
        self._first_height = start_height + 1
        # for each finalized block, the parent (epoch, view) that its child must have
        self._child_parent_views: list[EpochView] = []
        self._promotions: Counter[int] = Counter()  # times that each host became a validator
        self._actions: dict[bytes, int] = {}
        self._reported = defaultdict[int, int](
            lambda: start_height
        )  # reported final height, by host
        self._stored = defaultdict[int, int](lambda: start_height)  # stored final height, by host
        self._final_views: dict[int, EpochView] = {}
        self._false_states: dict[int, tuple[bytes, str]] = {}  # by host: the block, and the lie

    def expect_false_state(self, host: int, block: bytes, part: str) -> None:
        """Record that `host` is offered the state after `block`, in which `part` is false."""
        self._false_states[host] = block, part

    def enter_epoch(self, replica: Replica) -> None:
        """Record the epoch that a node is in, and check that all nodes agree on its validators."""
        epoch, validators = replica.final.membership.epoch, replica.validators
        recorded = self._validator_sets.setdefault(epoch, validators)
        if recorded.keys != validators.keys or recorded.leader(1) != validators.leader(1):
            raise InvariantViolationError(
                f"G4 nodes have different validator sets in epoch {epoch}"
            )
        self._hosts.setdefault(epoch, replica.final.membership.validator_slots)
        self._conformance.enter_epoch(epoch, self._hosts[epoch], quorum_of(validators.n))

    def host_of(self, epoch: int, kid: bytes) -> int | None:
        """Return the host of the validator with key id `kid` in `epoch`, or None."""
        validators = self._validator_sets.get(epoch)
        index = validators.index_of_kid.get(KeyId(kid)) if validators is not None else None
        return None if index is None else self._hosts[epoch][index]

    def keys_at(self, epoch: int) -> Sequence[tuple[int, PublicKey]]:
        """Return each validator's (host, key) in index order, or nothing for an unknown epoch."""
        validators = self._validator_sets.get(epoch)
        if validators is None:
            return ()
        return tuple(zip(self._hosts[epoch], validators.keys, strict=True))

    def leader_at(self, epoch: int, view: int) -> int:
        """Return the host of the leader of `view` in a known epoch."""
        return self._hosts[epoch][self._validator_sets[epoch].leader(view)]

    def last_led_view(self, epoch: int, host: int) -> int:
        """Return the view of the newest final block that a host proposed in `epoch`, or 0."""
        for _, header in reversed(self._chain):
            if header.epoch < epoch:
                break
            if header.epoch == epoch and self._hosts[epoch][header.proposer] == host:
                return header.view
        return 0

    def hash_at(self, height: int) -> bytes:
        """Return the hash of the finalized block at `height`."""
        return self._chain[height - self._first_height][0]

    def set_reported_height(self, host: int, height: int) -> None:
        """Tell the checker the height that `host` has finalized, such as after a restart.

        The checker normally learns this by watching the host finalize each block.
        """
        self._reported[host] = height

    def stored_height(self, host: int) -> int:
        """Return the greatest final height that a host has stored."""
        return self._stored[host]

    @property
    def height(self) -> int:
        """The greatest height that any honest host has finalized."""
        return self._first_height - 1 + len(self._chain)

    def replace_disk(self, host: int, records: Sequence[LogRecord]) -> None:
        """Record that a host's disk now holds only `records`.

        The votes that the host has already sent are still checked against its later ones. That
        includes votes that it sent only as part of a certificate.
        """
        if host not in self.byzantine:
            self._conformance.replace_disk(host, records)
        finals = (record.height for record in records if isinstance(record, FinalLogged))
        self._stored[host] = max(finals, default=self._first_height - 1)
        self._final_views.pop(host, None)

    def check_restart(self, host: int, height: int, root: bytes) -> None:
        """Check that a restarted host resumes at its stored final height, with the right state."""
        if host in self.byzantine:
            return
        if height != self._stored[host]:
            raise InvariantViolationError(
                f"G5 host {host} restarted at height {height}, but had stored height "
                f"{self._stored[host]}"
            )
        self.check_state_root(host, height, root)
        self._conformance.restart(host)
        self._unstored_action.pop(host, None)
        self._reported[host] = height

    def check_state_root(self, host: int, height: int, root: bytes) -> None:
        """Check that an honest host's state has the root in the final header at `height`."""
        if height < self._first_height or host in self.byzantine:
            return
        if root != self._chain[height - self._first_height][1].state_root:
            raise InvariantViolationError(
                f"G6 host {host} has a different state root than the header at height {height}"
            )

    def observe(self, host: int, effect: object) -> None:
        """Check one effect of a host. Raises `InvariantViolationError` on a violation."""
        if host in self.byzantine:
            return
        try:
            self._check_effect(host, effect)
        except StepError as error:
            raise InvariantViolationError(str(error)) from None

    def _check_effect(self, host: int, effect: object) -> None:
        match effect:
            case Send():
                self._check_sent_frame(host, effect.frame)
            case Persist():
                self._check_records(host, effect.records)
            case Committed():
                self._check_reported_block(host, effect)
            case Halt(reason) if host not in self._false_states:
                raise InvariantViolationError(f"halt: host {host}: {reason}")
            case PeerFault(peer, fault) if (
                peer not in self.byzantine and peer not in self.version_skewed
            ):
                raise InvariantViolationError(
                    f"blame: host {host} reported a peer fault of honest host {peer}: {fault}"
                )
            case _:
                pass

    def _check_sent_frame(self, host: int, data: bytes) -> None:
        if data[0] == FrameType.CERTIFICATE:
            self._check_certificate("G1", host, "sent", data[1:])
        elif data[0] == FrameType.ACTION:
            self._check_sent_action(host, data[1:])
        elif data[0] == FrameType.DRAFT:
            self._check_sent_draft(host, decode_as(data[1:], Draft))
        elif data[0] in {FrameType.VOTE, FrameType.PROPOSAL}:
            self._check_sent_vote(host, envelope_in(data))
        elif data[0] in {FrameType.REVEAL, FrameType.REVEAL_PATHS}:
            reveal = decode_as(envelope_in(data).payload, RevealPayload)
            self._conformance.reveal(host, reveal.close_hash)

    def check_evidence(self, host: int, proofs: Sequence[bytes]) -> list[int]:
        """Verify the evidence that an honest host holds, and return the offenders' hosts.

        Raises:
            InvariantViolationError: A piece of evidence is invalid or accuses an honest host.
        """
        offenders: list[int] = []
        if host in self.byzantine:
            return offenders
        for proof in proofs:
            epoch = epoch_of(proof)
            if isinstance(epoch, str):
                raise InvariantViolationError(f"blame: host {host} holds invalid evidence: {epoch}")
            validators = self._validator_sets[epoch]
            offence = verify_evidence(proof, validators, self._chain_id, epoch, self._verify)
            if isinstance(offence, str):
                raise InvariantViolationError(
                    f"blame: host {host} holds invalid evidence: {offence}"
                )
            offender = self._hosts[epoch][offence.offender]
            if offender not in self.byzantine:
                raise InvariantViolationError(
                    f"blame: host {host} holds evidence of {offence.kind.name} against an "
                    "honest host"
                )
            offenders.append(offender)
        return offenders

    def check_conviction(self, host: int, offender: int) -> None:
        """Check that `offender`, which the chain of honest `host` has convicted, is Byzantine."""
        if host not in self.byzantine and offender not in self.byzantine:
            raise InvariantViolationError(f"blame: the chain convicted honest host {offender}")

    def _check_records(self, host: int, records: Sequence[LogRecord]) -> None:
        for record in records:
            if isinstance(record, VoteLogged):
                self._check_stored_vote(host, record, records)
            elif isinstance(record, CertificateLogged):
                self._check_certificate("G1", host, "stored", record.certificate)
                key = (host, (record.epoch, record.view), record.kind)
                self._stored_certificates[key] = record.digest
            elif isinstance(record, BlockLogged):
                self._blocks[record.hash] = (record.header, record.body)
            elif isinstance(record, FinalLogged):
                self._check_is_not_false(host, record.hash)
                self._check_stored_final(host, record, records)
            elif isinstance(record, SnapshotLogged):
                self._snapshots.setdefault(record.hash, record.state)
            elif isinstance(record, FetchedLogged):
                self._check_download(host, record)
            elif isinstance(record, ActionLogged):
                self._seen_actions[record.envelope] = None
                if self._unstored_action.get(host) == record.envelope:
                    del self._unstored_action[host]
        self._conformance.store(host, records)
        if any(isinstance(record, VoteLogged) for record in records):
            self._check_stored_with_vote(host)

    def _check_is_not_false(self, host: int, block: bytes) -> None:
        false_block, part = self._false_states.get(host, (b"", ""))
        if block == false_block:
            raise InvariantViolationError(
                f"false-state: host {host} has adopted a state whose part {part} is false"
            )

    def _check_download(self, host: int, record: FetchedLogged) -> None:
        """Check that state sync stores only true leaves (PROTOCOL 10).

        A node would refuse the whole state later, but a cheater would then have ended its sync.
        """
        _, chunk = parse_frame(record.message)
        if isinstance(chunk, StateChunk) and (state := self._snapshots.get(chunk.hash)):
            tree = snapshot_to_trees(decode_as(state, Snapshot, is_trusted=True))[chunk.tree]
            if chunk.leaves != tree[chunk.first :][: len(chunk.leaves)]:
                raise InvariantViolationError(
                    f"agreement: host {host} stored a false leaf of tree {chunk.tree} in state sync"
                )

    def _check_sent_action(self, host: int, envelope: bytes) -> None:
        """Check that a host has sent at most one action that it has not yet stored on its disk.

        Only the actions of the host's own player count. This is part of invariant I7.
        """
        if envelope not in self._seen_actions:
            self._seen_actions[envelope] = None
            is_own = self.players.get(parse_envelope(envelope).kid) == host
            if is_own and self._unstored_action.setdefault(host, envelope) != envelope:
                raise InvariantViolationError(
                    f"I7 host {host} has sent two actions that it has not stored"
                )

    def _check_stored_with_vote(self, host: int) -> None:
        """Check what a host must have on disk by the time it stores a vote (invariant I7).

        The host must have stored the last player action that it sent, and every block that it has
        reported as final.
        """
        if host in self._unstored_action:
            raise InvariantViolationError(f"I7 host {host} voted without storing its last action")
        if self._reported[host] > self._stored[host]:
            raise InvariantViolationError(
                f"I7 host {host} voted after reporting height {self._reported[host]}, but "
                f"has stored only height {self._stored[host]}"
            )

    def _check_stored_vote(self, host: int, record: VoteLogged, group: Sequence[LogRecord]) -> None:
        """Check a stored vote. `group` holds all records that were written atomically with it."""
        epoch_view, kind = (record.epoch, record.view), VOTE_KINDS[record.kind]
        if kind is VoteKind.FINALIZE:
            notarized_hash = self._stored_certificates.get((host, epoch_view, VoteKind.NOTARIZE))
            # A notarization is not stored if a block finalized in the same write supersedes it.
            if notarized_hash != record.digest and not any(
                isinstance(other, FinalLogged) and record.view <= other.view for other in group
            ):
                raise InvariantViolationError(
                    f"I3 host {host} voted to finalize (epoch, view) {epoch_view} without "
                    "storing a notarization"
                )
        if epoch_view <= self._final_views.get(host, (0, 0)):
            raise InvariantViolationError(
                f"I5 host {host} voted in (epoch, view) {epoch_view}, which is not above "
                "its final view"
            )

    def _check_sent_vote(self, host: int, envelope: Envelope) -> None:
        vote = parse_vote(envelope.payload)
        signer = self._validator_sets[vote.epoch].index_of_kid[envelope.kid]
        if self._hosts[vote.epoch][signer] != host:
            return
        self._conformance.send((host,), vote)
        key = (host, (vote.epoch, vote.view), vote.kind)
        if self._sent_votes.setdefault(key, envelope) != envelope:
            raise InvariantViolationError(
                f"I6 host {host} resent its vote for view {vote.view} with different bytes"
            )

    def _check_sent_draft(self, host: int, draft: Draft) -> None:
        """Check the certificates in a draft, the unsigned copy of a block that a leader sends.

        Like any sent certificate, they may contain only votes that their honest signers have
        already stored (invariant I6).
        """
        body = decode_as(draft.body, Body)
        for data in filter(None, (body.parent_cert, *body.skips)):
            self._check_certificate("G1", host, "sent", data)

    def _check_certificate(self, rule: str, host: int, verb: str, data: bytes) -> _Statement:
        """Check a certificate that a host has stored, sent or reported.

        Return what it certifies: the vote kind, the (epoch, view) and the block hash. `rule`,
        `host` and `verb` form the start of the violation message.
        """
        statement = self._verified_certificates.get(data)
        if statement is None:
            statement = self._verify_certificate(f"{rule} host {host} {verb}", data)
        # The votes in a certificate have left their signers, except that of its only holder.
        is_new, holder = data not in self._sole_holders, self._sole_holders.setdefault(data, host)
        is_shared = holder is not None and (verb == "sent" or holder != host)
        if is_shared:
            self._sole_holders[data] = holder = None
        if is_new or is_shared:
            certificate = decode_as(data, Certificate)
            mask = int.from_bytes(certificate.signers, "little")
            hosts = self._hosts[certificate.epoch]
            signers = [other for i, other in enumerate(hosts) if mask >> i & 1 and other != holder]
            self._conformance.send(signers, certificate)
        return statement

    def _verify_certificate(self, prefix: str, data: bytes) -> _Statement:
        """Verify a new certificate's signatures, and check that no earlier one conflicts with it.

        Return what it certifies: the vote kind, the (epoch, view) and the block hash.
        """
        try:
            certificate = decode_as(data, Certificate)
        except DecodeError as error:
            raise InvariantViolationError(f"{prefix} a malformed certificate") from error
        kind, view = VOTE_KINDS[certificate.kind], certificate.view
        payload = vote_payload(kind, certificate.epoch, view, certificate.digest)
        mask = int.from_bytes(certificate.signers, "little")
        validators, epoch_view = self._validator_sets[certificate.epoch], (certificate.epoch, view)
        signers = [i for i in range(validators.n) if mask >> i & 1]
        if len(signers) < quorum_of(validators.n) or len(signers) != len(certificate.signatures):
            raise InvariantViolationError(
                f"{prefix} a {kind.name} certificate with {len(signers)} signers and "
                f"{len(certificate.signatures)} signatures; the quorum is "
                f"{quorum_of(validators.n)}"
            )
        for signer, signature in zip(signers, certificate.signatures, strict=True):
            if not self._is_signed(certificate.epoch, signer, payload, signature):
                raise InvariantViolationError(
                    f"{prefix} a certificate that validator {signer} did not sign"
                )
        statement = self._verified_certificates[data] = (kind, epoch_view, certificate.digest)
        if self._certified.setdefault((epoch_view, kind), certificate.digest) != certificate.digest:
            raise InvariantViolationError(
                f"G1 two different {kind.name} certificates exist for (epoch, view) {epoch_view}"
            )
        if all(
            (epoch_view, each) in self._certified for each in (VoteKind.NULLIFY, VoteKind.FINALIZE)
        ):
            raise InvariantViolationError(
                f"G2 (epoch, view) {epoch_view} is both nullified and finalized"
            )
        return statement

    def _verify_vote(self, epoch: int, signer: int, payload: bytes, signature: bytes) -> bool:
        validators = self._validator_sets[epoch]
        message = signed_bytes(validators.kids[signer], Domain.VOTE, self._chain_id, payload)
        return self._verify(validators.keys[signer], message, signature)

    def _check_stored_final(
        self, host: int, record: FinalLogged, group: Sequence[LogRecord]
    ) -> None:
        """Check a block that a host stores as final.

        It must follow the host's last stored height, unless it comes with a snapshot. It must also
        equal the block that other hosts have finalized at its height.
        """
        height = record.height
        stored = self._stored[host]
        if height != stored + 1 and not (
            # After a state sync, a final block that is stored with its snapshot may skip heights.
            height > stored
            and any(
                isinstance(other, SnapshotLogged) and other.hash == record.hash for other in group
            )
        ):
            raise InvariantViolationError(
                f"G5 host {host} stored height {height} directly after height {stored}"
            )
        self._stored[host] = height
        if height > self.height:
            self._extend(height, record.hash, record.view)
        elif self._chain[height - self._first_height][0] != record.hash:
            raise InvariantViolationError(f"G4 two different blocks are final at height {height}")
        self._final_views[host] = self._child_parent_views[height - self._first_height]
        if record.certificate:
            header = self._chain[height - self._first_height][1]
            self._check_finalization(host, "stored", record.certificate, header, record.hash)

    def _check_finalization(
        self, host: int, verb: str, data: bytes, header: Header, hash_: bytes
    ) -> None:
        """Check that the finalization that a host has stored or reported matches its block."""
        statement = VoteKind.FINALIZE, (header.epoch, header.view), hash_
        if self._check_certificate("G3", host, verb, data) != statement:
            raise InvariantViolationError(
                f"G3 host {host} {verb} a final block with a certificate that does not finalize it"
            )

    def _check_reported_block(self, host: int, block: Committed) -> None:
        height = block.height
        if height != self._reported[host] + 1:
            raise InvariantViolationError(
                f"G5 host {host} reported height {height} directly after height "
                f"{self._reported[host]}"
            )
        self._reported[host] = height
        if height > self.height:
            self._extend(height, block.hash, block.header.view)
        if (block.hash, block.header) != self._chain[height - self._first_height]:
            raise InvariantViolationError(
                f"G4 host {host} reported a different block at height {height} than other hosts"
            )
        if block.certificate:
            self._check_finalization(host, "reported", block.certificate, block.header, block.hash)
        self._conformance.report(host, block.hash)

    def _extend(self, height: int, hash_: bytes, view: int) -> None:
        """Check a newly finalized block against the chain so far, and append it."""
        header_bytes, body_bytes = self._blocks[hash_]
        header, body = decode_as(header_bytes, Header), decode_as(body_bytes, Body)
        if (block_hash(header_bytes), header.height, header.view) != (hash_, height, view):
            raise InvariantViolationError(
                f"G4 the header at height {height} does not match the reported hash, height "
                "and view"
            )
        if self._chain:
            parent, parent_header = self._chain[-1]
            parent_view = header.epoch, header.parent_view
            if header.parent_hash != parent or parent_view != self._child_parent_views[-1]:
                raise InvariantViolationError(
                    f"G4 the block at height {height} does not extend the final chain"
                )
            if header.time_ms <= parent_header.time_ms:
                raise InvariantViolationError(
                    f"G4 the block time at height {height} is not later than its parent's"
                )
            if header.epoch != parent_header.epoch:
                self._check_promotions(header)
        for action in body.actions:
            if action in self._actions:
                raise InvariantViolationError(f"G8 action {action.hex()} was finalized twice")
            self._actions[action] = height
        self._chain.append((hash_, header))
        is_seal = header.flags == BlockFlag.SEAL
        self._child_parent_views.append(
            (header.epoch + 1, 0) if is_seal else (header.epoch, header.view)
        )

    def _check_promotions(self, header: Header) -> None:
        """Check the rate limit on how often a member may become a validator (PROTOCOL 13.2).

        The limit is 6 times, plus once for each hour of block time since block 1. `header` belongs
        to the first block of a new epoch.
        """
        allowed = 6 + (header.time_ms - self._chain[0][1].time_ms) // 3_600_000
        for host in self._hosts[header.epoch]:
            self._promotions[host] += host not in self._hosts.get(header.epoch - 1, (host,))
            if self._promotions[host] > allowed:
                raise InvariantViolationError(
                    f"G6 host {host} became a validator more than {allowed} times (PROTOCOL 13.2)"
                )
