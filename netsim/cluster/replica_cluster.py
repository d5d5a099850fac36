"""A simulated table of complete replicas, whose effects are checked against the invariants."""

import functools
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TypeAlias

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from msgspec.structs import replace

from consensus.crypto.signing import (
    Domain,
    PublicKey,
    Signer,
    SigningKey,
    Verify,
    key_id,
    sign_envelope,
    verify,
)
from consensus.encoding import Digest, decode_as, digest, encode
from consensus.protocol.effects import Persist, SealLogged
from consensus.protocol.messages import Body, Header, parse_frame
from consensus.protocol.validators import Validators
from consensus.simplex.double_sign_guard import SigningFloor
from consensus.vss.keys import BoxKey
from netsim.checkers.early_dice import EarlyDiceChecker
from netsim.checkers.invariants import Invariants, InvariantViolationError
from netsim.cluster.adversary import AdversaryContext
from netsim.cluster.event_loop import Network
from netsim.cluster.fake_signatures import FakeSignatureScheme
from netsim.model.host import Disk, SimulatedNode
from node.game.params import GameParams
from node.game.receipts import BlockResult, RollResult
from node.recording.recorder import EntryValues, RecordedReplica, RecordingTape
from node.replica.effects import (
    BlockExecuted,
    DiceRevealed,
    StateSyncCompleted,
    Submission,
)
from node.replica.genesis import (
    Join,
    MemberKeys,
)
from node.replica.key_binding import bind_keys, prove_key
from node.replica.key_ring import EpochKeys
from node.replica.membership import (
    REQUESTS_PER_VALIDATOR,
    Admit,
    new_member,
    request_id,
)
from node.replica.mempool import AnyOperation
from node.replica.peer_budget import Stopwatch
from node.replica.replica import Replica, Setup

PARSE_CACHE_MAX = 2_048
"""Size of the cluster's cache of parsed frames. Several nodes parse each broadcast frame."""


MakeNetwork: TypeAlias = Callable[
    [int, Callable[[int, Disk], SimulatedNode], Callable[[int, object], None]], Network
]
"""Creates a network from the host count, a boot function and an effect observer."""


def _seed(chain_id: bytes, purpose: str, index: int) -> bytes:
    return digest(purpose, chain_id + bytes((index,)))


def _member_keys(identity: Signer, consensus: Signer, box_seed: bytes, name: str) -> MemberKeys:
    dealing_key = X25519PrivateKey.from_private_bytes(box_seed).public_key().public_bytes_raw()
    public = consensus.public_key, dealing_key
    return MemberKeys(identity.public_key, *public, name, bind_keys(identity, *public))


class ReplicaCluster:
    """A simulated craps table whose `n` genesis members are all validators."""

    def __init__(
        self,
        n: int,
        *,
        params: GameParams,
        signatures: str,
        newcomers: int,
        guests: int,
        chain_id: Digest,
        adversaries: Mapping[int, Callable[[AdversaryContext], SimulatedNode]],
        damaged: Sequence[int],
        make_network: MakeNetwork,
    ) -> None:
        """Create the table. No host boots until `begin` is called.

        Args:
            n: The number of genesis members.
            params: The table parameters.
            signatures: "fake" for keyed hashes, "cached" for Ed25519 with a shared verification
                cache, or any other value for plain Ed25519.
            newcomers: The number of additional hosts that can join later.
            guests: The number of further newcomers, which join as guests and never boot.
            chain_id: The table's id, which also seeds the members' keys.
            adversaries: Factories for Byzantine nodes, by host index.
            damaged: Hosts that may lose signed votes undetected. The invariants treat them as
                Byzantine.
            make_network: Creates the network.
        """
        self._make_signer: Callable[[bytes], Signer] = SigningKey
        self.verify: Verify = verify
        if signatures == "fake":
            scheme = FakeSignatureScheme([])
            self._make_signer, self.verify = scheme.make, scheme.verify
        elif signatures == "cached":
            self.verify = functools.cache(verify)  # All nodes share the results.
        self.parse = functools.lru_cache(PARSE_CACHE_MAX)(parse_frame)
        """`parse_frame`, with a cache that all nodes and checkers share."""
        self.chain_id, self.params, self._adversaries = chain_id, params, adversaries
        self._make_members(n, newcomers + guests)
        self.newcomers[newcomers:] = [replace(each, guest=1) for each in self.newcomers[newcomers:]]
        keys = tuple(PublicKey(member.consensus_key) for member in self._members)
        self.floors: dict[int, SigningFloor] = {}
        """By host index, the view up to which a node must not vote after it boots.

        An entry replaces the signing floor that the host's disk would supply.
        """
        self.on_record: Callable[[int, EntryValues], None] | None = None
        """If set, each replica's inputs are recorded for replay, and passed to this callback.

        It is called with the host index and each entry of the recording.
        """
        self.replicas: list[Replica] = []
        self.results: list[BlockResult] = []
        """The result of each block in height order, as reported by the first host to execute it."""
        self.early_dice = EarlyDiceChecker()
        self.validators = Validators(keys, self.chain_id)
        byzantine = sorted({*adversaries, *damaged})
        self.invariants = Invariants(
            self.validators, self.chain_id, self.verify, byzantine=byzantine
        )
        self.network = make_network(len(self._keys), self._boot, self._observe)
        self.on_replayed: Callable[[BlockResult, Header, Body], None] = lambda *_block: None
        """Called for a block whose result is first seen when a restarted host re-executes it.

        This happens if the host stored the block, but crashed before it reported the result.
        """

    def _make_members(self, n: int, newcomers: int) -> None:
        make, chain_id = self._make_signer, self.chain_id
        pairs = [
            (make(_seed(chain_id, "vote", i)), make(_seed(chain_id, "player", i)))
            for i in range(n + newcomers)
        ]
        genesis_keys = sorted(pairs[:n], key=lambda pair: pair[0].public_key)
        self._keys = [*genesis_keys, *pairs[n:]]
        self._box_seeds = [_seed(chain_id, "box", i) for i in range(n + newcomers)]
        members = [
            new_member(
                _member_keys(identity_key, consensus_key, box, f"player {i}"),
                votes=True,
                stack=self.params.buy_in,
            )
            for i, ((consensus_key, identity_key), box) in enumerate(
                zip(self._keys, self._box_seeds, strict=True)
            )
        ]
        self._members, self.newcomers = tuple(members[:n]), members[n:]

    def begin(self) -> None:
        """Boot the hosts of all genesis members."""
        for index in range(len(self._members)):
            self.network.boot(index)

    def identity_of(self, index: int) -> bytes:
        """Return the identity key of a genesis member or newcomer."""
        return (*self._members, *self.newcomers)[index].identity

    def key_of(self, index: int) -> Signer:
        """Return the private identity key of a genesis member or newcomer."""
        return self._keys[index][1]

    def admission_of(self, index: int) -> Admit:
        """Return the operation that asks the table to admit newcomer `index`.

        It contains the newcomer's signed join request.
        """
        member = self.newcomers[index - len(self._members)]
        proof = prove_key(self._keys[index][0], member.identity, self.chain_id)
        request = encode(Join(member.as_founder(), member.guest, b"" if member.guest else proof))
        signed = sign_envelope(self.key_of(index), Domain.JOIN, self.chain_id, request)
        return Admit(signed, self.params.buy_in, ())

    def invent_phone(self, number: int) -> tuple[Signer, Admit]:
        """Return the key of a guest that has no host number, and the operation that admits it."""
        key, unused = (
            self._make_signer(digest(purpose, self.chain_id + number.to_bytes(4, "big")))
            for purpose in ("phone", "phone vote")
        )
        member = MemberKeys(key.public_key, unused.public_key, bytes(32), f"phone {number}")
        signed = sign_envelope(key, Domain.JOIN, self.chain_id, encode(Join(member, guest=1)))
        return key, Admit(signed, self.params.buy_in, ())

    def approval_of(self, index: int, host: int = 0) -> Admit:
        """Return the shortest operation with which node `host` approves newcomer `index`.

        If the newcomer's join request is already in that node's final state, the operation refers
        to the request by its id instead of containing it.
        """
        request = request_id(self.newcomers[index - len(self._members)])
        is_proposed = self.replicas[host].final.membership.find_applicant(request) is not None
        return Admit(request, self.params.buy_in, ()) if is_proposed else self.admission_of(index)

    def approve_newcomers(self, newcomers: range) -> None:
        """Make each running honest validator approve the join requests of `newcomers`.

        A validator skips requests that it has already approved, and waits until its earlier
        operations are final. The newcomers are admitted in order, so that their slots equal their
        host indices.
        """
        for host, replica in self.running_honest().items():
            membership = replica.final.membership
            if (
                replica.pending
                or not membership.may_approve(host)
                or membership.admission_refusal()
            ):
                continue
            approved = {
                request.member.identity
                for request in membership.join_requests
                if host in request.approvers
            }
            waiting = [index for index in newcomers if index >= len(membership.members)]
            if owed := [
                self.approval_of(index, host)
                for index in waiting[:REQUESTS_PER_VALIDATOR]
                if self.identity_of(index) not in approved
            ]:
                self.submit(host, *owed)

    @property
    def honest(self) -> list[int]:
        """The booted hosts that the invariants treat as honest, whether or not they are running."""
        return [i for i in range(len(self.replicas)) if i not in self.invariants.byzantine]

    def _boot(self, index: int, disk: Disk) -> SimulatedNode:
        consensus_key, identity_key = self._keys[index]
        processor = self.network.hosts[index].processor
        setup = Setup(
            chain_id=self.chain_id,
            members=self._members,
            validator_slots=tuple(range(len(self._members))),
            params=self.params,
            identity=identity_key,
            keys=EpochKeys(consensus_key, BoxKey(self._box_seeds[index])),
            make_signer=self._make_signer,
            verify=self.verify,
            parse=self.parse,
            stopwatch=Stopwatch() if processor is None else Stopwatch(processor.read_ns),
        )
        self.invariants.players[key_id(identity_key.public_key)] = index
        floor = self.floors.get(index, disk.signing_floor)
        arguments = setup, disk.load(), disk.block, floor
        if self.on_record is None:
            replica = Replica(*arguments)
        else:
            replica = RecordedReplica(RecordingTape(partial(self.on_record, index)), *arguments)
        self.replicas[index : index + 1] = [replica]
        if processor is not None:
            processor.run(replica)
        self.invariants.enter_epoch(replica)
        self.invariants.check_restart(index, replica.coordinator.final.height, replica.final.root)
        if index not in self.invariants.byzantine:
            self._collect_replayed(replica, disk)
        adversary = self._adversaries.get(index)
        if adversary is None:
            return replica
        return adversary(
            AdversaryContext(
                index=index,
                key=consensus_key,
                player_key=identity_key,
                validators=self.validators,
                verify=self.verify,
                node=replica,
                network=self.network,
                chain_id=self.chain_id,
                epoch=lambda: replica.final.membership.epoch,
            )
        )

    def _collect_replayed(self, replica: Replica, disk: Disk) -> None:
        """Collect the results of blocks that a host stored but did not report before it crashed."""
        for result in replica.pop_replayed():
            if result.height == len(self.results) + 1:
                self.results.append(result)
                self.early_dice.on_block(result)
                stored = disk.block(self.invariants.hash_at(result.height)) or (b"", b"")
                header, body = stored[:2]
                self.on_replayed(result, decode_as(header, Header), decode_as(body, Body))

    def _observe(self, host: int, effect: object) -> None:
        if isinstance(effect, Persist) and SealLogged in map(type, effect.records):
            self.invariants.enter_epoch(self.replicas[host])
        if self.on_record is not None and isinstance(effect, Persist):
            replica, write_us = self.replicas[host], self.network.hosts[host].write_us
            if isinstance(replica, RecordedReplica):
                replica.tape.record_sync(self.network.clock(host), write_us // 1_000)
        self.invariants.observe(host, effect)
        match effect:
            case BlockExecuted(height, result):
                final = self.replicas[host].final
                for slot, member in enumerate(final.membership.members):
                    if member.offence:
                        self.invariants.check_conviction(host, slot)
                if final.height == height:
                    self.invariants.check_state_root(host, height, final.root)
                if height == len(self.results) + 1:
                    self.results.append(result)
                    self.early_dice.on_block(result)
                elif self.results[height - 1] != result:
                    raise InvariantViolationError(
                        f"G6 host {host} computed a different block result at height {height}"
                    )
            case DiceRevealed() if host not in self.invariants.byzantine:
                self.early_dice.on_revealed(host, effect, self.invariants.stored_height(host))
            case StateSyncCompleted():
                self.network.at(
                    self.network.now_ms + 1, partial(self._restart_after_state_sync, host)
                )
            case _:
                pass

    def _restart_after_state_sync(self, host: int) -> None:
        """Restart a host, so that it resumes from the snapshot that state sync stored."""
        if self.network.hosts[host].node is not None:
            self.network.perform(host, self.replicas[host].flush())
            self.network.crash(host)
            self.network.boot(host)

    @property
    def rolls(self) -> list[RollResult]:
        """All settled rolls, in order."""
        return [roll for result in self.results for roll in result.rolls]

    def running_honest(self) -> dict[int, Replica]:
        """Return the replicas of the honest hosts that are running, by host."""
        return {host: self.replicas[host] for host in self.honest if self.network.is_up(host)}

    def submit(self, index: int, *operations: AnyOperation) -> None:
        """Submit operations for the player at host `index`, if that host is running.

        The ticket that identifies an operation in its receipt is its position in `operations`.
        """
        if self.network.hosts[index].node is None:
            return
        batch = [Submission(ticket, operation) for ticket, operation in enumerate(operations)]
        effects = self.replicas[index].submit(batch, self.network.clock(index))
        self.network.perform(index, effects)
