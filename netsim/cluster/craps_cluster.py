"""Simulated craps tables: whole replicas, with players who sit, bet, are ready and throw."""

import functools
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TypeAlias

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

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
from netsim.checkers.invariants import Invariants, InvariantViolationError
from netsim.cluster.counter_cluster import LIVENESS_MS, AdversarySeat, FakeSignatureScheme
from netsim.cluster.event_loop import Network
from netsim.model.host import Disk, Simulated
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Ready, Roll, Sit
from node.game.params import GameParams, encode_params
from node.game.receipts import DONE, BlockResult, Receipt, RollResult
from node.recording.recorder import Plain, RecordedReplica, RecordingTape
from node.replica.effects import Answer, Played, Rebased, Submission
from node.replica.genesis import Join, MemberKeys as JoiningMember, build_descriptor, chain_id_of
from node.replica.key_ring import EpochKeys
from node.replica.membership import Admit, Member, SetVote, founder
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica, Setup
from node.replica.state import ChainContext
from node.storage.table_file import Accept, Table

CHAIN_ID = digest("simulated", b"craps")
CRAPS = 1
THINK_MS = 400
"""How often a simulated player looks at the table."""
PARSED_MAX = 512
"""Frames of a table whose message is remembered: it goes to several nodes within moments."""

_PLAIN = (Send, Persist)
"""Effects that tell nothing of the game, which are nearly all."""

MakeNetwork: TypeAlias = Callable[
    [int, Callable[[int, Disk], Simulated], Callable[[int, object], None]], Network
]
"""Makes the network of so many hosts from what boots them and what observes their effects."""


def remembering(check: Verify) -> Verify:
    """Return a verifier that asks `check` once for each signature: many nodes share its memory."""
    known: dict[tuple[bytes, bytes, bytes], bool] = {}

    def remembered(key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        name = (key, message, signature)
        verdict = known.get(name)
        if verdict is None:
            verdict = known[name] = check(key, message, signature)
        return verdict

    return remembered


def _seed(chain_id: bytes, purpose: str, index: int) -> bytes:
    return digest(purpose, chain_id + bytes((index,)))


class CrapsCluster:
    """`n` players, all of them voters, at one table of craps."""

    def __init__(
        self,
        n: int,
        seed: int,
        *,
        links: Links | None = None,
        params: GameParams | None = None,
        signatures: str = "stand-in",
        newcomers: int = 0,
        chain_id: Digest = CHAIN_ID,
        adversaries: Mapping[int, Callable[[AdversarySeat], Simulated]] | None = None,
        damaged: Sequence[int] = (),
        make_network: MakeNetwork | None = None,
        begin: bool = True,
        described: bool = False,
    ) -> None:
        """Boot the table at virtual time 0, or at `begin`; `newcomers` are hosts that may join later.

        `adversaries` sit where honest nodes would. `damaged` hosts may lose what they signed and not know it, so
        they are not judged either. A table that is `described` has terms that everybody signed, so
        strangers can be shown them, and is named by them.
        """
        self._make_signer: Callable[[bytes], Signer] = SigningKey
        self.verify: Verify = verify
        if signatures == "stand-in":
            scheme = FakeSignatureScheme([])
            self._make_signer, self.verify = scheme.make, scheme.verify
        elif signatures == "memo":
            self.verify = remembering(verify)
        self._parse = functools.lru_cache(PARSED_MAX)(parse_frame)
        self._adversaries = dict(adversaries or {})
        self._make_members(chain_id, n, newcomers)
        self._voters = tuple(range(n))
        keys = tuple(PublicKey(member.consensus_key) for member in self._members)
        self.params = params or GameParams()
        self.table = self._describe(n) if described else None
        self.chain_id = chain_id if self.table is None else self.table.chain_id
        self._members_seen: tuple[Member, ...] = ()
        self.floors: dict[int, SigningFloor] = {}
        """Hosts that boot with a disk which may have forgotten votes, and up to where."""
        self.keep: Callable[[int, Plain], None] | None = None
        """Takes what a host records of its replica, if the table is to be played again."""
        self.replicas: list[Replica] = []
        self.answers: list[list[Answer]] = [[] for _ in self._keys]
        self.rebased: list[int] = []
        """Hosts that fetched a state, in order."""
        self.results: list[BlockResult] = []
        """What blocks did, in height order, as whoever played it first saw it."""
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
        self.replayed: Callable[[BlockResult, Header, Body], None] = lambda *_block: None
        """Called with a block that nobody had shown before the host that stored it restarted."""
        if begin:
            self.begin()

    def _make_members(self, chain_id: bytes, n: int, newcomers: int) -> None:
        make = self._make_signer
        pairs = [
            (make(_seed(chain_id, "vote", i)), make(_seed(chain_id, "player", i)))
            for i in range(n + newcomers)
        ]
        founders = sorted(pairs[:n], key=lambda pair: pair[0].public_key)
        self._keys = [*founders, *pairs[n:]]
        self._boxes = [_seed(chain_id, "box", i) for i in range(n + newcomers)]
        members = [
            founder(
                player.public_key,
                f"player {i}",
                vote.public_key,
                X25519PrivateKey.from_private_bytes(box).public_key().public_bytes_raw(),
                votes=True,
            )
            for i, ((vote, player), box) in enumerate(zip(self._keys, self._boxes, strict=True))
        ]
        self._members, self.newcomers = tuple(members[:n]), members[n:]

    def begin(self) -> None:
        """Boot every founder's host."""
        for index in range(len(self._members)):
            self.network.boot(index)

    def identity_of(self, index: int) -> bytes:
        """Return the identity key of a founder or newcomer."""
        return (*self._members, *self.newcomers)[index].identity

    def admission_of(self, index: int) -> Admit:
        """Return what a voter says to let a newcomer in."""
        member = self.newcomers[index - len(self._members)]
        asked = Join(
            b"an invite's own ",
            JoiningMember(member.identity, member.consensus_key, member.box_key, member.nickname),
            (),
        )
        key = self._keys[index][1]
        return Admit(sign_envelope(key, Domain.JOIN, self.chain_id, encode(asked)))

    def approval_of(self, index: int) -> Admit:
        """Return the same in as few bytes as do: the identity once the request is proposed."""
        identity = self.identity_of(index)
        is_proposed = self.replicas[0].final.membership.proposed(identity) is not None
        return Admit(identity) if is_proposed else self.admission_of(index)

    @property
    def voters(self) -> list[int]:
        """The members that vote, by slot."""
        return sorted(self.replicas[0].final.membership.voters)

    @property
    def honest(self) -> list[int]:
        """The hosts with a replica that are judged, up or down."""
        return [i for i in range(len(self.replicas)) if i not in self.invariants.byzantine]

    def _describe(self, n: int) -> Table:
        seats = [
            JoiningMember(member.identity, member.consensus_key, member.box_key, member.nickname)
            for member in self._members
        ]
        descriptor = build_descriptor("simulated", bytes(16), seats, encode_params(self.params))
        chain_id = chain_id_of(descriptor)
        consent = encode(Accept(chain_id))
        accepts = tuple(
            sign_envelope(player, Domain.ACCEPT, chain_id, consent) for _, player in self._keys[:n]
        )
        return Table(descriptor, accepts, ((),) * n)

    @property
    def terms(self) -> ChainContext:
        """What all states of the table have in common."""
        return ChainContext(self.chain_id, self.params, self.verify)

    def _boot(self, index: int, disk: Disk) -> Simulated:
        vote, player = self._keys[index]
        setup = Setup(
            chain_id=self.chain_id,
            members=self._members,
            voters=self._voters,
            params=self.params,
            identity=player,
            keys=EpochKeys(vote, BoxKey(self._boxes[index])),
            make_signer=self._make_signer,
            verify=self.verify,
            parse=self._parse,
        )
        self.invariants.players[key_id(player.public_key)] = index
        floor = self.floors.get(index, disk.forgotten)
        resumed = setup, disk.load(), disk.block, floor
        if self.keep is None:
            replica = Replica(*resumed)
        else:
            replica = RecordedReplica(RecordingTape(partial(self.keep, index)), *resumed)
        self.replicas[index : index + 1] = [replica]
        self._note_epoch(replica)
        self.invariants.restarted(index, replica.engine.final.height, replica.final.root)
        if index not in self.invariants.byzantine:
            self._take_replayed(replica, disk)
        adversary = self._adversaries.get(index)
        if adversary is None:
            return replica
        return adversary(
            AdversarySeat(
                index=index,
                key=vote,
                player_key=player,
                validators=self.validators,
                verify=self.verify,
                node=replica,
                network=self.network,
                chain_id=self.chain_id,
                epoch=lambda: replica.final.membership.epoch,
            )
        )

    def _take_replayed(self, replica: Replica, disk: Disk) -> None:
        """Take results of blocks that a host had stored but, before its power failed, not shown."""
        for result in replica.take_replayed():
            if result.height == len(self.results) + 1:
                self.results.append(result)
                stored = disk.block(self.invariants.hash_at(result.height)) or (b"", b"")
                header, body = stored[:2]
                self.replayed(result, decode_as(header, Header), decode_as(body, Body))

    def _note_epoch(self, replica: Replica) -> None:
        membership = replica.final.membership
        self.invariants.begins(membership.epoch, replica.validators, membership.voters)

    def _observe(self, host: int, effect: object) -> None:
        if isinstance(effect, Persist) and SealLogged in map(type, effect.records):
            self._note_epoch(self.replicas[host])
        self.invariants.observe(host, effect)
        if isinstance(effect, _PLAIN):  # nearly always
            return
        match effect:
            case Answer():
                self.answers[host].append(effect)
            case Played(height, result):
                self._look_at_members(host)
                if height == len(self.results) + 1:
                    self.results.append(result)
                elif self.results[height - 1] != result:
                    raise InvariantViolationError(
                        f"G6 host {host} plays another result at {height}"
                    )
            case Rebased():
                self.rebased.append(host)
                self.network.at(self.network.now_ms + 1, lambda: self._begin_anew(host))
            case _:
                pass

    def _look_at_members(self, host: int) -> None:
        members = self.replicas[host].final.membership.members
        if members is not self._members_seen:
            self._members_seen = members
            for slot, member in enumerate(members):
                if member.cheated:
                    self.invariants.convicted(host, slot)

    def _begin_anew(self, host: int) -> None:
        """Let a host go on from a state that it fetched, as its journal has it."""
        if self.network.hosts[host].node is not None:
            self.network.perform(host, self.replicas[host].rest())
            self.network.crash(host)
            self.network.boot(host)

    @property
    def rolls(self) -> list[RollResult]:
        """Every settled roll, in order."""
        return [roll for result in self.results for roll in result.rolls]

    def up(self) -> list[Replica]:
        """Return the replicas of hosts that run."""
        hosts = zip(self.replicas, self.network.hosts, strict=True)
        return [replica for replica, host in hosts if host.node is not None]

    def submit(self, index: int, *operations: AnyOperation) -> None:
        """Let a player act; tickets are positions in the call."""
        if self.network.hosts[index].node is None:
            return
        batch = [Submission(ticket, one) for ticket, one in enumerate(operations)]
        effects = self.replicas[index].submit(batch, self.network.clock(index))
        self.network.perform(index, effects)

    def ask(self, index: int, operation: AnyOperation) -> Receipt:
        """Submit one operation, let time pass until it is answered, and return the receipt."""
        known = len(self.answers[index])
        self.submit(index, operation)
        limit_ms = self.network.now_ms + LIVENESS_MS
        while len(self.answers[index]) == known:
            if self.network.now_ms >= limit_ms:
                raise InvariantViolationError(f"L no answer to {operation} within {LIVENESS_MS} ms")
            self.network.run(self.network.now_ms + 10)
        return self.answers[index][-1].receipt

    def change_vote(self, index: int, vote: int) -> None:
        """Let a member want a vote or none any more, and the epoch that changes it begin."""
        epoch = self.replicas[index].final.membership.epoch
        receipt = self.ask(index, SetVote(vote))
        assert receipt == DONE, receipt
        self._pass_until(lambda: all(r.final.membership.epoch > epoch for r in self.up()))

    def join(self, index: int) -> int:
        """Let the host of a newcomer in: voters approve it, its node starts with an empty disk."""
        member = self.newcomers[index - len(self._members)]
        for voter in self.replicas[0].final.membership.voters:
            if self.replicas[0].final.membership.slot_of(key_id(member.identity)) is None:
                self.ask(voter, self.approval_of(index))
        kid = key_id(member.identity)
        self._pass_until(lambda: self.replicas[0].final.membership.slot_of(kid) is not None)
        slot = self.replicas[0].final.membership.slot_of(kid)
        assert slot == index, f"slot {slot} for host {index}"
        self.network.boot(index)
        self._pass_until(lambda: self.replicas[index].player is not None)
        return slot

    def _pass_until(self, happened: Callable[[], bool]) -> None:
        limit_ms = self.network.now_ms + LIVENESS_MS
        while not happened():
            if self.network.now_ms >= limit_ms:
                raise InvariantViolationError(f"L members wait for {LIVENESS_MS} ms to change")
            self.network.run(self.network.now_ms + 100)

    def play(self, rolls: int, limit_ms: int) -> None:
        """Let everybody play until so many rolls are settled; raises `InvariantViolationError` if late."""
        limit_ms += self.network.now_ms
        while len(self.rolls) < rolls:
            if self.network.now_ms >= limit_ms:
                raise InvariantViolationError(
                    f"L {len(self.rolls)} of {rolls} rolls in {limit_ms} ms"
                )
            self.let_play(THINK_MS)

    def let_play(self, ms: int, players: Sequence[int] | None = None) -> None:
        """Let all, or these players, do what they wish, and so much time pass."""
        for index in range(len(self.replicas)) if players is None else players:
            self.submit(index, *self._wishes(index))
        self.network.run(self.network.now_ms + ms)

    def _wishes(self, index: int) -> Sequence[AnyOperation]:
        replica = self.replicas[index]
        game = replica.final.game
        if replica.pending or replica.player is None:
            return ()
        if not game.sessions:
            return (CreateSession(CRAPS),) if index == 0 else ()
        session = game.sessions[0]
        assert session is not None, "nobody finishes the session"
        seat = session.seats[session.seat_of[index]] if index in session.seat_of else None
        if seat is None or seat.riding:
            return (Sit(0),)
        if game.thrower(0) == index and seat.bets:
            return (Roll(0),)
        bets = (PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(0, CrapsBet.FIELD, 0, 5))
        return (*bets, Ready(0)) if self.network.rng.random() < 0.5 else bets

    def settle(self) -> None:
        """Heal everything; all nodes come to rest with one state and every chip, or `InvariantViolationError`."""
        network = self.network
        network.links = Links()
        network.heal()
        for index, host in enumerate(network.hosts[: len(self.replicas)]):
            host.crash_after = None
            if host.node is None:
                network.boot(index)
        limit_ms = network.now_ms + LIVENESS_MS
        while not self._at_rest():
            if network.now_ms >= limit_ms:
                raise InvariantViolationError(f"L not at rest after {LIVENESS_MS} ms")
            network.run(network.now_ms + 500)
        game = self.replicas[0].final.game
        layout = sum(session.layout for session in game.sessions if session is not None)
        chips = sum(account.chips for account in game.accounts) + layout + game.bank
        if chips != game.minted:
            raise InvariantViolationError(f"G6 {chips} chips of {game.minted}")

    def _at_rest(self) -> bool:
        finals = [replica.final for replica in self.replicas]
        return all(state.root == finals[0].root for state in finals) and not any(
            replica.engine.awake or replica.pending or replica.final.closed
            for replica in self.replicas
        )
