"""A simulated craps table of complete replicas, with simple scripted players."""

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
from consensus.protocol.effects import Persist, SealLogged, Send
from consensus.protocol.messages import Body, Header, parse_frame
from consensus.protocol.validators import Validators
from consensus.simplex.double_sign_guard import SigningFloor
from consensus.vss.keys import BoxKey
from netsim.checkers.early_dice import EarlyDiceChecker
from netsim.checkers.invariants import Invariants, InvariantViolationError
from netsim.checkers.liveness import have_converged
from netsim.cluster.adversary import AdversaryContext
from netsim.cluster.event_loop import LIVENESS_MS, Network
from netsim.cluster.fake_signatures import FakeSignatureScheme
from netsim.model.host import Disk, SimulatedNode
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.params import KB_PER_MINUTE_MAX, GameParams, encode_params
from node.game.receipts import DONE, BlockResult, Receipt, RollResult
from node.recording.recorder import EntryValues, RecordedReplica, RecordingTape
from node.replica.effects import (
    BlockExecuted,
    DiceRevealed,
    StateSyncCompleted,
    Submission,
    SubmissionResult,
)
from node.replica.genesis import (
    Descriptor,
    Join,
    MemberKeys,
    build_descriptor,
    chain_id_of,
)
from node.replica.key_ring import EpochKeys
from node.replica.membership import (
    REQUESTS_PER_VALIDATOR,
    Admit,
    Member,
    SetVote,
    genesis_members,
    new_member,
    prove_key,
    request_id,
)
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica, Setup
from node.replica.state import ChainContext
from node.storage.table_file import Accept, Table

CHAIN_ID = digest("simulated", b"craps")
CRAPS = 1
THINK_MS = 400
"""The interval between a simulated player's decisions."""
PARSE_CACHE_MAX = 512
"""Size of the cluster's cache of parsed frames. Several nodes parse each broadcast frame."""

_ROUTINE_EFFECTS = (Send, Persist)
"""The most common effects, which carry no game events."""

MakeNetwork: TypeAlias = Callable[
    [int, Callable[[int, Disk], SimulatedNode], Callable[[int, object], None]], Network
]
"""Creates a network from the host count, a boot function and an effect observer."""


def _seed(chain_id: bytes, purpose: str, index: int) -> bytes:
    return digest(purpose, chain_id + bytes((index,)))


def _keys_of(member: Member) -> MemberKeys:
    return MemberKeys(member.identity, member.consensus_key, member.dealing_key, member.nickname)


SCRIPTED_PARAMS = GameParams(
    betting_min_ms=3_000, betting_max_ms=60_000, max_sessions=100, kb_per_minute=KB_PER_MINUTE_MAX
)
"""Default parameters of a cluster's table.

Betting may close early, so that a test can roll soon. The automatic roll comes late, so that it
rarely precedes the test's own. A test may open further sessions, and act at any rate.
"""


class CrapsCluster:
    """A simulated craps table whose `n` genesis members are all validators."""

    def __init__(
        self,
        n: int,
        seed: int,
        *,
        links: Links | None = None,
        params: GameParams | None = None,
        signatures: str = "fake",
        newcomers: int = 0,
        guests: int = 0,
        chain_id: Digest = CHAIN_ID,
        adversaries: Mapping[int, Callable[[AdversaryContext], SimulatedNode]] | None = None,
        damaged: Sequence[int] = (),
        make_network: MakeNetwork | None = None,
        begin: bool = True,
        with_descriptor: bool = False,
        follows: "tuple[CrapsCluster, Descriptor] | None" = None,
    ) -> None:
        """Create the table, and boot the genesis members at virtual time 0.

        Args:
            n: The number of genesis members.
            seed: The seed of the default network.
            links: The link behavior of the default network.
            params: The table parameters.
            signatures: "fake" for keyed hashes, "cached" for Ed25519 with a shared verification
                cache, or any other value for plain Ed25519.
            newcomers: The number of additional hosts that can join later.
            guests: The number of further newcomers, which join as guests and never boot.
            chain_id: The table's id, which also seeds the members' keys.
            adversaries: Factories for Byzantine nodes, by host index.
            damaged: Hosts that may lose signed votes undetected. The invariants treat them as
                Byzantine.
            make_network: Creates a network to use instead of the default one.
            begin: If False, no host boots until `begin` is called.
            with_descriptor: If True, all members sign a descriptor, as third-party proofs require.
                The table's id is then the descriptor's hash.
            follows: An earlier table with real signatures, and the descriptor of the next one. Its
                `n` founders keep their keys, and are all validators.
        """
        self._make_signer: Callable[[bytes], Signer] = SigningKey
        self.verify: Verify = verify
        if signatures == "fake":
            scheme = FakeSignatureScheme([])
            self._make_signer, self.verify = scheme.make, scheme.verify
        elif signatures == "cached":
            self.verify = functools.cache(verify)  # All nodes share the results.
        self._parse = functools.lru_cache(PARSE_CACHE_MAX)(parse_frame)
        self._adversaries = dict(adversaries or {})
        self.params = params or SCRIPTED_PARAMS
        self._make_members(chain_id, n, newcomers + guests)
        self.newcomers[newcomers:] = [replace(each, guest=1) for each in self.newcomers[newcomers:]]
        if follows is not None:
            chain_id = self._inherit_members(*follows)
        self._validator_slots = tuple(range(n))
        keys = tuple(PublicKey(member.consensus_key) for member in self._members)
        self.table = self._build_table(n) if with_descriptor else None
        self.chain_id = chain_id if self.table is None else self.table.chain_id
        self._checked_members: tuple[Member, ...] = ()
        self.floors: dict[int, SigningFloor] = {}
        """By host index, the view up to which a node must not vote after it boots.

        An entry replaces the signing floor that the host's disk would supply.
        """
        self.on_record: Callable[[int, EntryValues], None] | None = None
        """If set, each replica's inputs are recorded for replay, and passed to this callback.

        It is called with the host index and each entry of the recording.
        """
        self.replicas: list[Replica] = []
        self.answers: list[list[SubmissionResult]] = [[] for _ in self._keys]
        self.state_synced: list[int] = []
        """The hosts that completed a state sync, in order of completion."""
        self.results: list[BlockResult] = []
        """The result of each block in height order, as reported by the first host to execute it."""
        self.early_dice = EarlyDiceChecker()
        self.validators = Validators(keys, self.chain_id)
        self.invariants = Invariants(
            self.validators,
            self.chain_id,
            self.verify,
            parse=self._parse,
            byzantine=sorted({*self._adversaries, *damaged}),
        )
        self.network = (
            make_network(len(self._keys), self._boot, self._observe)
            if make_network is not None
            else Network(seed, len(self._keys), self._boot, links=links, observe=self._observe)
        )
        self.on_replayed: Callable[[BlockResult, Header, Body], None] = lambda *_block: None
        """Called for a block whose result is first seen when a restarted host re-executes it.

        This happens if the host stored the block, but crashed before it reported the result.
        """
        if begin:
            self.begin()

    def _make_members(self, chain_id: bytes, n: int, newcomers: int) -> None:
        make = self._make_signer
        pairs = [
            (make(_seed(chain_id, "vote", i)), make(_seed(chain_id, "player", i)))
            for i in range(n + newcomers)
        ]
        genesis_keys = sorted(pairs[:n], key=lambda pair: pair[0].public_key)
        self._keys = [*genesis_keys, *pairs[n:]]
        self._box_seeds = [_seed(chain_id, "box", i) for i in range(n + newcomers)]
        members = [
            new_member(
                identity_key.public_key,
                f"player {i}",
                consensus_key.public_key,
                X25519PrivateKey.from_private_bytes(box).public_key().public_bytes_raw(),
                votes=True,
                stack=self.params.buy_in,
            )
            for i, ((consensus_key, identity_key), box) in enumerate(
                zip(self._keys, self._box_seeds, strict=True)
            )
        ]
        self._members, self.newcomers = tuple(members[:n]), members[n:]

    def _inherit_members(self, earlier: "CrapsCluster", descriptor: Descriptor) -> Digest:
        """Reuse the founders' keys from the `earlier` table, and return this table's chain id."""
        hosts = {earlier.identity_of(host): host for host in range(len(earlier.replicas))}
        founders = [hosts[member.identity] for member in descriptor.members]
        self._keys = [earlier._keys[host] for host in founders]  # noqa: SLF001  (same class)
        self._box_seeds = [earlier._box_seeds[host] for host in founders]  # noqa: SLF001
        self._members = genesis_members(descriptor)
        return chain_id_of(descriptor)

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

    def nickname_of(self, index: int) -> str:
        """Return the nickname of a host's player."""
        return (*self._members, *self.newcomers)[index].nickname

    def admission_of(self, index: int) -> Admit:
        """Return the operation that asks the table to admit newcomer `index`.

        It contains the newcomer's signed join request.
        """
        member = self.newcomers[index - len(self._members)]
        proof = prove_key(self._keys[index][0], member.identity, self.chain_id)
        request = encode(Join(_keys_of(member), member.guest, b"" if member.guest else proof))
        signed = sign_envelope(self.key_of(index), Domain.JOIN, self.chain_id, request)
        return Admit(signed, self.params.buy_in, ())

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
                # After validators have left, it can take a repeated approval to admit.
                if sum(map(membership.may_approve, request.approvers))
                < membership.approvals_needed(request.member)
            }
            waiting = [index for index in newcomers if index >= len(membership.members)]
            if owed := [
                self.approval_of(index, host)
                for index in waiting[:REQUESTS_PER_VALIDATOR]
                if self.identity_of(index) not in approved
            ]:
                self.submit(host, *owed)

    @property
    def validator_slots(self) -> list[int]:
        """The slots of the current validators in ascending order, according to host 0."""
        return sorted(self.replicas[0].final.membership.validator_slots)

    @property
    def honest(self) -> list[int]:
        """The booted hosts that the invariants treat as honest, whether or not they are running."""
        return [i for i in range(len(self.replicas)) if i not in self.invariants.byzantine]

    def _build_table(self, n: int) -> Table:
        members = [_keys_of(member) for member in self._members]
        descriptor = build_descriptor("simulated", bytes(16), members, encode_params(self.params))
        chain_id = chain_id_of(descriptor)
        accepts = tuple(
            sign_envelope(player, Domain.ACCEPT, chain_id, encode(Accept(chain_id, proof)))
            for voter, player in self._keys[:n]
            for proof in [prove_key(voter, player.public_key, chain_id)]
        )
        return Table(descriptor, accepts, ((),) * n)

    @property
    def context(self) -> ChainContext:
        """The constants that all chain states of this table share."""
        return ChainContext(self.chain_id, self.params, self.verify)

    def _boot(self, index: int, disk: Disk) -> SimulatedNode:
        consensus_key, identity_key = self._keys[index]
        setup = Setup(
            chain_id=self.chain_id,
            members=self._members,
            validator_slots=self._validator_slots,
            params=self.params,
            identity=identity_key,
            keys=EpochKeys(consensus_key, BoxKey(self._box_seeds[index])),
            make_signer=self._make_signer,
            verify=self.verify,
            parse=self._parse,
        )
        self.invariants.players[key_id(identity_key.public_key)] = index
        floor = self.floors.get(index, disk.signing_floor)
        arguments = setup, disk.load(), disk.block, floor
        if self.on_record is None:
            replica = Replica(*arguments)
        else:
            replica = RecordedReplica(RecordingTape(partial(self.on_record, index)), *arguments)
        self.replicas[index : index + 1] = [replica]
        self.invariants.enter_epoch(replica)
        self.invariants.check_restart(index, replica.engine.final.height, replica.final.root)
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
        if isinstance(effect, _ROUTINE_EFFECTS):  # the common case
            return
        match effect:
            case SubmissionResult():
                self.answers[host].append(effect)
            case BlockExecuted(height, result):
                self._check_convictions(host)
                if (final := self.replicas[host].final).height == height:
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
                self.state_synced.append(host)
                self.network.at(
                    self.network.now_ms + 1, lambda: self._restart_after_state_sync(host)
                )
            case _:
                pass

    def _check_convictions(self, host: int) -> None:
        members = self.replicas[host].final.membership.members
        if members is not self._checked_members:
            self._checked_members = members
            for slot, member in enumerate(members):
                if member.offence:
                    self.invariants.check_conviction(host, slot)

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

    def running_replicas(self) -> list[Replica]:
        """Return the replicas of the hosts that are running."""
        hosts = zip(self.replicas, self.network.hosts, strict=True)
        return [replica for replica, host in hosts if host.node is not None]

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

    def submit_and_wait(self, index: int, operation: AnyOperation) -> Receipt:
        """Submit one operation, run the simulation until its receipt arrives, and return it."""
        answers_before = len(self.answers[index])
        self.submit(index, operation)
        problem = f"no receipt for {operation} within"
        self._wait(lambda: len(self.answers[index]) != answers_before, 10, problem)
        return self.answers[index][-1].receipt

    def change_vote(self, index: int, vote: int) -> None:
        """Change a member's voting status, and wait for the epoch that applies the change."""
        epoch = self.replicas[index].final.membership.epoch
        receipt = self.submit_and_wait(index, SetVote(vote))
        assert receipt == DONE, receipt
        self.run_until(
            lambda: all(r.final.membership.epoch > epoch for r in self.running_replicas())
        )

    def join(self, index: int) -> int:
        """Admit a newcomer, boot its host with an empty disk, and return its slot."""
        member = self.newcomers[index - len(self._members)]
        for validator in self.replicas[0].final.membership.validator_slots:
            if self.replicas[0].final.membership.slot_of(key_id(member.identity)) is None:
                self.submit_and_wait(validator, self.approval_of(index))
        kid = key_id(member.identity)
        self.run_until(lambda: self.replicas[0].final.membership.slot_of(kid) is not None)
        slot = self.replicas[0].final.membership.slot_of(kid)
        assert slot == index, f"slot {slot} for host {index}"
        self.network.boot(index)
        self.run_until(lambda: self.replicas[index].player is not None)
        return slot

    def run_until(self, condition: Callable[[], bool]) -> None:
        """Run until `condition` holds. Raises `InvariantViolationError` after `LIVENESS_MS`."""
        self._wait(condition, 100, "the table did not reach the expected state within")

    def _wait(self, condition: Callable[[], bool], step_ms: int, problem: str) -> None:
        limit_ms = self.network.now_ms + LIVENESS_MS
        while not condition():
            if self.network.now_ms >= limit_ms:
                raise InvariantViolationError(f"L {problem} {LIVENESS_MS} ms")
            self.network.run(self.network.now_ms + step_ms)

    def play(self, rolls: int, limit_ms: int) -> None:
        """Let all players play until `rolls` rolls have been settled in total.

        Raises:
            InvariantViolationError: This takes longer than `limit_ms`.
        """
        limit_ms += self.network.now_ms
        while len(self.rolls) < rolls:
            if self.network.now_ms >= limit_ms:
                raise InvariantViolationError(
                    f"L only {len(self.rolls)} of {rolls} rolls were settled by {limit_ms} ms"
                )
            self.play_turn(THINK_MS)

    def play_turn(self, ms: int, players: Sequence[int] | None = None) -> None:
        """Let `players` (by default, all) act once, then run the simulation for `ms`."""
        for index in range(len(self.replicas)) if players is None else players:
            self.submit(index, *self._next_operations(index))
        self.network.run(self.network.now_ms + ms)

    def _next_operations(self, index: int) -> Sequence[AnyOperation]:
        replica = self.replicas[index]
        game = replica.final.game
        if replica.pending or replica.player is None:
            return ()
        if not game.sessions:
            return (CreateSession(CRAPS),) if index == 0 else ()
        session = game.sessions[0]
        assert session is not None, "the scripted players never end the session"
        seat = session.seats[session.seat_of[index]] if index in session.seat_of else None
        if seat is None or seat.riding:
            return (Sit(0),)
        if game.shooter(0) == index and seat.bets:
            return (Roll(0),)
        bets = (PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(0, CrapsBet.FIELD, 0, 5))
        return (*bets, Ready(0)) if self.network.rng.random() < 0.5 else bets

    def settle(self) -> None:
        """Heal all faults, and run until all nodes are idle with the same state.

        Raises:
            InvariantViolationError: This takes longer than `LIVENESS_MS`, or chips are not
                conserved.
        """
        self.network.recover(len(self.replicas))
        self._wait(
            lambda: have_converged(self.replicas), 500, "the cluster has not converged after"
        )
        game = self.replicas[0].final.game
        layout = sum(session.layout for session in game.sessions if session is not None)
        chips = sum(account.chips for account in game.accounts) + layout + game.bank
        if chips != game.minted:
            raise InvariantViolationError(
                f"G6 the ledger holds {chips} chips, but {game.minted} were minted"
            )
