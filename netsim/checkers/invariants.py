"""What must hold at every step of every run, stated apart from the code that it judges (PROTOCOL 7.1).

The names are those of the protocol's proof: I1 to I7 hold for each honest validator over all its
lives, G1 to G8 over all of them together. Nobody asks an engine whether it is right: what is judged
is what came out, every certificate with its signatures.
"""

import functools
from collections import Counter
from collections.abc import Callable, Sequence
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
    KINDS,
    BlockFlag,
    Body,
    Certificate,
    Draft,
    FrameType,
    Header,
    Proposal,
    VoteKind,
    block_hash,
    parse_frame,
    parse_vote,
    vote_payload,
)
from consensus.protocol.validators import Validators
from node.replica.inbound import Parse


def quorum_of(n: int) -> int:
    """Return how many of `n` voters make a certificate (PROTOCOL 5)."""
    return n - (n - 1) // 3


class InvariantViolationError(AssertionError):
    """An invariant does not hold; the text names it."""


_ACTION, _CERTIFICATE, _DRAFT = map(int, (FrameType.ACTION, FrameType.CERTIFICATE, FrameType.DRAFT))
_WITH_VOTE = frozenset(map(int, (FrameType.VOTE, FrameType.PROPOSAL)))
# A member of an Enum is found slowly.
_NOTARIZE, _NULLIFY, _FINALIZE = VoteKind.NOTARIZE, VoteKind.NULLIFY, VoteKind.FINALIZE
_EXCLUDED = {_NULLIFY: _FINALIZE, _FINALIZE: _NULLIFY}
"""What nobody says of a view beside it."""
EpochView: TypeAlias = tuple[int, int]
"""An epoch and a view in it."""
_Stated: TypeAlias = tuple[int, EpochView, bytes]
"""What a certificate says: its kind, where, about which block."""
VERIFIED_MAX = 64
"""Votes whose signature is remembered as good: hosts make different certificates of the same ones."""


class Invariants:
    """Watches the effects of honest hosts before they are performed."""

    def __init__(
        self,
        validators: Validators,
        chain_id: bytes,
        verify: Verify,
        *,
        parse: Parse = parse_frame,
        byzantine: Sequence[int] = (),
        root_of: Callable[[Sequence[bytes]], bytes] | None = None,
    ) -> None:
        """Know the keys, whom to leave unjudged, and the state's root after all final actions."""
        self._electorates = {0: validators}
        self._hosts = {0: tuple(range(validators.n))}  # of each epoch's validators
        self._chain_id = chain_id
        self._verify, self._parse = verify, parse
        self._is_signed = functools.lru_cache(VERIFIED_MAX)(self._check_vote)
        self.byzantine = tuple(byzantine)
        self.foreign: dict[int, None] = {}
        """Hosts that spoke another version: their messages may be found wrong, and nothing proven."""
        self.players: dict[bytes, int] = {}
        """The host that signs actions with each key id."""
        self._acted: dict[bytes, None] = {}  # actions that were stored or sent
        self._unstored: dict[
            int, bytes
        ] = {}  # by host: its action that a crash would make it forget
        self._root_of = root_of
        self._durable: dict[tuple[int, EpochView, int], bytes] = {}  # host, round, kind -> digest
        self._sent: dict[tuple[int, EpochView, int], Envelope] = {}
        self._certified: dict[tuple[EpochView, int], bytes] = {}  # round, kind -> digest
        self._proved: dict[bytes, _Stated] = {}  # certificates verified here
        self._own_certificates: dict[tuple[int, EpochView, int], bytes] = {}
        self._blocks: dict[bytes, tuple[bytes, bytes]] = {}  # stored by somebody
        self._chain: list[tuple[bytes, Header]] = []  # agreed blocks from height 1
        self._follows: list[EpochView] = []  # behind which round the next block of each is
        self._notarized = b""  # the last final block that was found notarized
        self._heights: dict[bytes, int] = {}
        self._actions: dict[bytes, int] = {}
        self._shown: Counter[int] = Counter()  # committed height by host
        self._stored: Counter[int] = Counter()  # durable final height by host
        self._final_rounds: dict[int, EpochView] = {}

    def begins(self, epoch: int, validators: Validators, hosts: Sequence[int]) -> None:
        """A node enters an epoch with these voters at these hosts: all have to agree on them."""
        known = self._electorates.setdefault(epoch, validators)
        if known.keys != validators.keys or known.leader(1) != validators.leader(1):
            raise InvariantViolationError(f"G4 two sets of voters in epoch {epoch}")
        self._hosts.setdefault(epoch, tuple(hosts))

    def voters(self, epoch: int) -> int:
        """Return how many vote in an epoch that somebody has entered."""
        return self._electorates[epoch].n

    def host_of(self, epoch: int, kid: bytes) -> int | None:
        """Return whose key a voter's key id is in an epoch, None if it is nobody's."""
        voters = self._electorates.get(epoch)
        index = voters.index_of_kid.get(KeyId(kid)) if voters is not None else None
        return None if index is None else self._hosts[epoch][index]

    def keys_at(self, epoch: int) -> Sequence[tuple[int, PublicKey]]:
        """Return the voters' hosts and keys by index, none of an epoch that nobody entered."""
        voters = self._electorates.get(epoch)
        if voters is None:
            return ()
        return tuple(zip(self._hosts[epoch], voters.keys, strict=True))

    def leader_at(self, epoch: int, view: int) -> int:
        """Return the host that leads a view of a known epoch."""
        return self._hosts[epoch][self._electorates[epoch].leader(view)]

    def hash_at(self, height: int) -> bytes:
        """Return the hash of an agreed block."""
        return self._chain[height - 1][0]

    def height_of(self, hash_: bytes) -> int | None:
        """Return the height of an agreed block, None for any other."""
        return self._heights.get(hash_)

    def shows(self, host: int, height: int) -> None:
        """Take note that a host whose effects are not watched has shown everything up to here."""
        self._shown[host] = height

    def stored_height(self, host: int) -> int:
        """Return the final height that a host has stored."""
        return self._stored[host]

    @property
    def height(self) -> int:
        """The greatest height that an honest host finalized."""
        return len(self._chain)

    def lost_disk(self, host: int, records: Sequence[LogRecord]) -> None:
        """A host has another disk with these records; what it signed and said stays signed."""
        kept = {(one.epoch, one.view, one.kind) for one in records if isinstance(one, VoteLogged)}
        for key in [key for key in self._durable if key[0] == host and key not in self._sent]:
            if (*key[1], key[2]) not in kept:
                del self._durable[key]
        finals = (one.height for one in records if isinstance(one, FinalLogged))
        self._stored[host] = max(finals, default=0)
        self._final_rounds.pop(host, None)

    def restarted(self, host: int, height: int, root: bytes) -> None:
        """A host came back with this final height: exactly what it had stored."""
        if host in self.byzantine:
            return
        if height != self._stored[host]:
            raise InvariantViolationError(
                f"G5 host {host} restarts at {height}, it stored {self._stored[host]}"
            )
        if height and root != self._chain[height - 1][1].state_root:
            raise InvariantViolationError(f"G6 host {host} restarts with another state at {height}")
        self._unstored.pop(host, None)
        self._shown[host] = height

    def observe(self, host: int, effect: object) -> None:
        """Check one effect; raises `InvariantViolationError`."""
        if host in self.byzantine:
            return
        if isinstance(effect, Send):
            number = effect.frame[0]
            if number == _CERTIFICATE:
                self._valid("G1", host, "sends", effect.frame[1:])
            elif number == _ACTION:
                self._sent_action(host, effect.frame[1:])
            elif number == _DRAFT:
                self._sent_draft(host, decode_as(effect.frame[1:], Draft))
            elif number in _WITH_VOTE:
                _, message = self._parse(effect.frame)
                vote = parse_envelope(message.vote) if isinstance(message, Proposal) else message
                assert isinstance(vote, Envelope), "a vote or a proposal with one"
                self._sent_vote(host, vote)
            return
        if isinstance(effect, Persist):
            self._persisted(host, effect.records)
            return
        match effect:
            case Committed():
                self._committed(host, effect)
            case Halt(reason):
                raise InvariantViolationError(f"halt: host {host}: {reason}")
            case PeerFault(peer, fault) if peer not in self.byzantine and peer not in self.foreign:
                raise InvariantViolationError(
                    f"blame: host {host} blames honest host {peer}: {fault}"
                )
            case _:
                pass

    def accused(self, host: int, proofs: Sequence[bytes]) -> list[int]:
        """Return whom the proofs of fault that an honest host holds name.

        Each is valid, and against no honest one: else `InvariantViolationError`.
        """
        offenders: list[int] = []
        if host in self.byzantine:
            return offenders
        for proof in proofs:
            epoch = epoch_of(proof)
            if isinstance(epoch, str):
                raise InvariantViolationError(f"blame: host {host} holds {epoch}")
            voters = self._electorates[epoch]
            offence = verify_evidence(proof, voters, self._chain_id, epoch, self._verify)
            if isinstance(offence, str):
                raise InvariantViolationError(f"blame: host {host} holds {offence}")
            offender = self._hosts[epoch][offence.offender]
            if offender not in self.byzantine:
                raise InvariantViolationError(
                    f"blame: host {host} proves {offence.kind.name} of an honest host"
                )
            offenders.append(offender)
        return offenders

    def convicted(self, host: int, whom: int) -> None:
        """A block that is final at an honest host convicts another one."""
        if host not in self.byzantine and whom not in self.byzantine:
            raise InvariantViolationError(f"blame: the table convicts honest host {whom}")

    def _persisted(self, host: int, records: Sequence[LogRecord]) -> None:
        for record in records:
            if isinstance(record, VoteLogged):
                self._vote(host, record, records)
            elif isinstance(record, CertificateLogged):
                self._valid("G1", host, "stores", record.certificate)
                key = (host, (record.epoch, record.view), record.kind)
                if self._own_certificates.setdefault(key, record.digest) != record.digest:
                    raise InvariantViolationError(
                        f"G1 host {host} stores two certificates of one view"
                    )
            elif isinstance(record, BlockLogged):
                self._blocks[record.hash] = (record.header, record.body)
            elif isinstance(record, FinalLogged):
                self._final(host, record, records)
            elif isinstance(record, ActionLogged):
                self._acted[record.envelope] = None
                if self._unstored.get(host) == record.envelope:
                    del self._unstored[host]
        if any(isinstance(record, VoteLogged) for record in records):
            self._took_along(host)

    def _sent_action(self, host: int, envelope: bytes) -> None:
        """Of its own actions a host may have sent one that it has not stored."""
        if envelope not in self._acted:
            self._acted[envelope] = None
            is_own = self.players.get(parse_envelope(envelope).kid) == host
            if is_own and self._unstored.setdefault(host, envelope) != envelope:
                raise InvariantViolationError(
                    f"I7 host {host} has sent two actions that it has not stored"
                )

    def _took_along(self, host: int) -> None:
        """What a host had shown or done before it votes is on its disk with the vote."""
        if host in self._unstored:
            raise InvariantViolationError(
                f"I7 host {host} votes and has not stored its last action"
            )
        if self._shown[host] > self._stored[host]:
            raise InvariantViolationError(
                f"I7 host {host} shows height {self._shown[host]} and has {self._stored[host]}"
            )

    def _vote(self, host: int, record: VoteLogged, beside: Sequence[LogRecord]) -> None:
        """A host votes; other records become durable with its vote, or not at all."""
        round_, kind = (record.epoch, record.view), KINDS[record.kind]
        if self._durable.setdefault((host, round_, kind), record.digest) != record.digest:
            raise InvariantViolationError(f"I1 host {host} votes {kind.name} twice in {round_}")
        excluded = _EXCLUDED.get(kind)
        if excluded is not None and (host, round_, excluded) in self._durable:
            raise InvariantViolationError(f"I2 host {host} nullifies and finalizes {round_}")
        if kind is _FINALIZE:
            held = self._own_certificates.get((host, round_, _NOTARIZE))
            if held != record.digest and not (
                # A certificate that a final block outdates in the same step is not stored any more.
                any(isinstance(one, FinalLogged) and record.view <= one.view for one in beside)
                and self._is_notarized(round_, record.digest)
            ):
                raise InvariantViolationError(
                    f"I3 host {host} finalizes {round_} without notarization"
                )
        if round_ <= self._final_rounds.get(host, (0, 0)):
            raise InvariantViolationError(
                f"I5 host {host} votes in {round_}, not above its final one"
            )

    def _sent_vote(self, host: int, envelope: Envelope) -> None:
        vote = parse_vote(envelope.payload)
        signer = self._electorates[vote.epoch].index_of_kid[envelope.kid]
        if self._hosts[vote.epoch][signer] != host:
            return
        key = (host, (vote.epoch, vote.view), vote.kind)
        if self._durable.get(key) != vote.digest:
            raise InvariantViolationError(
                f"I6 host {host} sends a vote of view {vote.view} not durable"
            )
        if self._sent.setdefault(key, envelope) != envelope:
            raise InvariantViolationError(
                f"I6 host {host} sends other bytes for its vote of {vote.view}"
            )

    def _sent_draft(self, host: int, draft: Draft) -> None:
        """The certificates in a draft tell votes too."""
        body = decode_as(draft.body, Body)
        for data in filter(None, (body.parent_cert, *body.skips)):
            one = decode_as(data, Certificate)
            is_own = int.from_bytes(one.signers, "little") >> self._hosts[one.epoch].index(host) & 1
            if is_own and self._durable.get((host, (one.epoch, one.view), one.kind)) != one.digest:
                raise InvariantViolationError(
                    f"I6 host {host} drafts with its vote of {one.view} not durable"
                )

    def _valid(self, rule: str, host: int, does: str, data: bytes) -> _Stated:
        """Check a certificate with all its signatures, and against all others ever seen."""
        known = self._proved.get(data)
        if known is not None:
            return known
        who = f"{rule} host {host} {does}"
        try:
            certificate = decode_as(data, Certificate)
        except DecodeError as error:
            raise InvariantViolationError(f"{who} a certificate that does not parse") from error
        kind, view = KINDS[certificate.kind], certificate.view
        payload = vote_payload(kind, certificate.epoch, view, certificate.digest)
        mask = int.from_bytes(certificate.signers, "little")
        voters, round_ = self._electorates[certificate.epoch], (certificate.epoch, view)
        signers = [i for i in range(voters.n) if mask >> i & 1]
        if len(signers) < quorum_of(voters.n) or len(signers) != len(certificate.signatures):
            raise InvariantViolationError(
                f"{who} a {kind.name} certificate of {len(signers)} signers"
            )
        for signer, signature in zip(signers, certificate.signatures, strict=True):
            if not self._is_signed(certificate.epoch, signer, payload, signature):
                raise InvariantViolationError(f"{who} a certificate that {signer} did not sign")
        stated = self._proved[data] = (kind, round_, certificate.digest)
        if self._certified.setdefault((round_, kind), certificate.digest) != certificate.digest:
            raise InvariantViolationError(f"G1 two {kind.name} certificates of {round_}")
        if (round_, _NULLIFY) in self._certified and (
            round_,
            _FINALIZE,
        ) in self._certified:
            raise InvariantViolationError(f"G2 {round_} is nullified and final")
        return stated

    def _check_vote(self, epoch: int, signer: int, payload: bytes, signature: bytes) -> bool:
        voters = self._electorates[epoch]
        message = signed_bytes(voters.kids[signer], Domain.VOTE, self._chain_id, payload)
        return self._verify(voters.keys[signer], message, signature)

    def _final(self, host: int, record: FinalLogged, beside: Sequence[LogRecord]) -> None:
        """A host stores its next final block; here the chains of all hosts meet."""
        height = record.height
        stored = self._stored[host]
        if height != stored + 1 and not (
            # With its whole state beside it a final block may stand far above the last one.
            height > stored
            and any(isinstance(one, SnapshotLogged) and one.hash == record.hash for one in beside)
        ):
            raise InvariantViolationError(f"G5 host {host} stores height {height} after {stored}")
        self._stored[host] = height
        if height > len(self._chain):
            self._extend(height, record.hash, record.view)
        elif self._chain[height - 1][0] != record.hash:
            raise InvariantViolationError(f"G4 two final blocks at height {height}")
        self._final_rounds[host] = self._follows[height - 1]
        if record.certificate:
            self._proven(host, record.certificate, self._chain[height - 1][1], record.hash)

    def _proven(self, host: int, data: bytes, header: Header, hash_: bytes) -> None:
        """A final block is proved by its own certificate, and was notarized before."""
        round_ = (header.epoch, header.view)
        if self._valid("G3", host, "stores", data) != (_FINALIZE, round_, hash_):
            raise InvariantViolationError(
                f"G3 host {host} stores a final block with another's certificate"
            )
        if hash_ != self._notarized:
            if not self._is_notarized(round_, hash_):
                raise InvariantViolationError(f"G3 {round_} is final and not notarized")
            self._notarized = hash_

    def _is_notarized(self, round_: EpochView, hash_: bytes) -> bool:
        """Say whether a quorum may have voted for a block: honest votes stored, and all others."""
        hosts = self._hosts[round_[0]]
        notarizers = sum(self._durable.get((other, round_, _NOTARIZE)) == hash_ for other in hosts)
        return notarizers + len(self.byzantine) >= quorum_of(len(hosts))

    def _committed(self, host: int, block: Committed) -> None:
        height = block.height
        if height != self._shown[host] + 1:
            raise InvariantViolationError(
                f"G5 host {host} shows height {height} after {self._shown[host]}"
            )
        self._shown[host] = height
        if height > len(self._chain):
            self._extend(height, block.hash, block.header.view)
        if (block.hash, block.header) != self._chain[height - 1]:
            raise InvariantViolationError(
                f"G4 host {host} shows another block at {height} than others"
            )
        if block.certificate:
            self._promised(host, block)

    def _promised(self, host: int, block: Committed) -> None:
        """What is shown need not be on this host's disk: a quorum has its votes for it on theirs."""
        round_ = block.header.epoch, block.header.view
        if self._valid("G3", host, "shows", block.certificate) != (_FINALIZE, round_, block.hash):
            raise InvariantViolationError(
                f"G3 host {host} shows a block with another's certificate"
            )
        hosts = self._hosts[round_[0]]
        kept = sum(self._durable.get((one, round_, _FINALIZE)) == block.hash for one in hosts)
        if kept + len(self.byzantine) < quorum_of(len(hosts)):
            raise InvariantViolationError(
                f"G5 host {host} shows height {block.height}, {kept} have stored it"
            )

    def _extend(self, height: int, hash_: bytes, view: int) -> None:
        """A new agreed block: check it against the chain so far."""
        header_bytes, body_bytes = self._blocks[hash_]
        header, body = decode_as(header_bytes, Header), decode_as(body_bytes, Body)
        if (block_hash(header_bytes), header.height, header.view) != (
            hash_,
            height,
            view,
        ):
            raise InvariantViolationError(f"G4 height {height} is not what is said of it")
        if self._chain:
            parent, above = self._chain[-1]
            follows = header.epoch, header.parent_view
            if header.parent_hash != parent or follows != self._follows[-1]:
                raise InvariantViolationError(f"G4 height {height} does not extend the final chain")
            if header.time_ms <= above.time_ms:
                raise InvariantViolationError(f"G4 height {height} is not later than its parent")
        for action in body.actions:
            if action in self._actions:
                raise InvariantViolationError(f"G8 action {action.hex()} is final twice")
            self._actions[action] = height
        self._chain.append((hash_, header))
        is_seal = header.flags == BlockFlag.SEAL
        self._follows.append((header.epoch + 1, 0) if is_seal else (header.epoch, header.view))
        self._heights[hash_] = height
        if self._root_of is not None and self._root_of(self.actions) != header.state_root:
            raise InvariantViolationError(
                f"G6 the state root at height {height} is not the model's"
            )

    @property
    def actions(self) -> tuple[bytes, ...]:
        """Every final action, in order."""
        return tuple(self._actions)
