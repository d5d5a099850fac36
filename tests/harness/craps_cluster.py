"""A simulated craps table that a test or a benchmark plays step by step."""

from collections.abc import Callable, Mapping, Sequence
from typing import override

from consensus.crypto.signing import (
    Domain,
    key_id,
    sign_envelope,
)
from consensus.encoding import Digest, digest, encode
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.liveness import have_converged
from netsim.cluster.adversary import AdversaryContext
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.model.distributions import DurationDistribution
from netsim.model.host import Disk, SimulatedNode
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.params import KB_PER_MINUTE_MAX, GameParams, encode_params
from node.game.receipts import DONE, Receipt
from node.replica.effects import (
    StateSyncCompleted,
    SubmissionResult,
)
from node.replica.genesis import (
    Descriptor,
    build_descriptor,
    chain_id_of,
)
from node.replica.key_binding import prove_key
from node.replica.membership import (
    SetVote,
    genesis_members,
)
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.replica.state import ChainContext
from node.storage.table_file import Accept, Table
from tests.harness.scripted_network import LIVENESS_MS, ScriptedNetwork

CHAIN_ID = digest("simulated", b"craps")
CRAPS = 1
THINK_MS = 400
"""The interval between a simulated player's decisions."""
SCRIPTED_PARAMS = GameParams(
    betting_min_ms=3_000, betting_max_ms=60_000, max_sessions=100, kb_per_minute=KB_PER_MINUTE_MAX
)
"""Default parameters of a cluster's table.

Betting may close early, so that a test can roll soon. The automatic roll comes late, so that it
rarely precedes the test's own. A test may open further sessions, and act at any rate.
"""
LAN = Links(latency=DurationDistribution("uniform(1ms,4ms)"), stream=True)


class CrapsCluster(ReplicaCluster):
    """A cluster with simple scripted players, and methods that wait for results."""

    network: ScriptedNetwork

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
        make_network: Callable[..., ScriptedNetwork] | None = None,
        begin: bool = True,
        with_descriptor: bool = False,
        follows: tuple[CrapsCluster, Descriptor] | None = None,
    ) -> None:
        """Create and boot the table. `ReplicaCluster` describes the other arguments.

        Args:
            seed: The seed of the default network.
            links: The link behavior of the default network.
            make_network: Creates a network to use instead of the default one.
            begin: If False, no host boots until `begin` is called.
            with_descriptor: If True, all members sign a descriptor, as third-party proofs require.
                The table's id is then the descriptor's hash.
            follows: An earlier table with real signatures, and the descriptor of the next one. Its
                `n` founders keep their keys, and are all validators.
        """

        def make_default_network(
            hosts: int,
            boot: Callable[[int, Disk], SimulatedNode],
            observe: Callable[[int, object], None],
        ) -> ScriptedNetwork:
            return ScriptedNetwork(seed, hosts, boot, links=links, observe=observe)

        self._with_descriptor, self._follows = with_descriptor, follows
        self.answers: list[list[SubmissionResult]] = [[] for _ in range(n + newcomers + guests)]
        self.state_synced: list[int] = []
        """The hosts that completed a state sync, in order of completion."""
        super().__init__(
            n,
            params=params or SCRIPTED_PARAMS,
            signatures=signatures,
            newcomers=newcomers,
            guests=guests,
            chain_id=chain_id,
            adversaries=dict(adversaries or {}),
            damaged=damaged,
            make_network=make_network or make_default_network,
        )
        if begin:
            self.begin()

    @override
    def _make_members(self, n: int, newcomers: int) -> None:
        super()._make_members(n, newcomers)
        if self._follows is not None:
            self.chain_id = self._inherit_members(*self._follows)
            self._follows = None  # A long series of tables must not stay in memory.
        self.table = self._build_table(n) if self._with_descriptor else None
        if self.table is not None:
            self.chain_id = self.table.chain_id

    @override
    def _observe(self, host: int, effect: object) -> None:
        super()._observe(host, effect)
        if isinstance(effect, SubmissionResult):
            self.answers[host].append(effect)
        elif isinstance(effect, StateSyncCompleted):
            self.state_synced.append(host)

    def _inherit_members(self, earlier: CrapsCluster, descriptor: Descriptor) -> Digest:
        """Reuse the founders' keys from the `earlier` table, and return this table's chain id."""
        hosts = {earlier.identity_of(host): host for host in range(len(earlier.replicas))}
        founders = [hosts[member.identity] for member in descriptor.members]
        self._keys = [earlier._keys[host] for host in founders]
        self._box_seeds = [earlier._box_seeds[host] for host in founders]
        self._members = genesis_members(descriptor)
        return chain_id_of(descriptor)

    def _build_table(self, n: int) -> Table:
        members = [member.as_founder() for member in self._members]
        descriptor = build_descriptor("simulated", bytes(16), members, encode_params(self.params))
        chain_id = chain_id_of(descriptor)
        accepts = tuple(
            sign_envelope(player, Domain.ACCEPT, chain_id, encode(Accept(chain_id, proof)))
            for voter, player in self._keys[:n]
            for proof in [prove_key(voter, player.public_key, chain_id)]
        )
        return Table(descriptor, accepts, ((),) * n)

    @property
    def validator_slots(self) -> list[int]:
        """The slots of the current validators in ascending order, according to host 0."""
        return sorted(self.replicas[0].final.membership.validator_slots)

    @property
    def context(self) -> ChainContext:
        """The constants that all chain states of this table share."""
        return ChainContext(self.chain_id, self.params, self.verify)

    def running_replicas(self) -> list[Replica]:
        """Return the replicas of the hosts that are running."""
        hosts = zip(self.replicas, self.network.hosts, strict=True)
        return [replica for replica, host in hosts if host.node is not None]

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


def wait(table: CrapsCluster, ms: int) -> None:
    table.network.run(table.network.now_ms + ms)
