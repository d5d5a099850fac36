"""One peer as one pure object: frames, operations and deadlines in, ordered effects out.

`Replica` composes its parts and does little else: `Epoch` agrees on blocks, `Outbox` knows who waits
for what, `KeyRing` holds the keys, `StateTransfer` fetches and serves states, `ActionRelay` shows
peers what they missed, `TableTimers` says what is due. The runtime performs the effects with sockets
and a disk, the simulator with a heap; neither knows more than this module. Everything that one input
makes durable is one `Persist`, before all that depends on it (PROTOCOL 9).
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from consensus.crypto.signing import Envelope, Signer, Verify, key_id
from consensus.encoding import Digest, encode
from consensus.light_client import Trusted
from consensus.protocol.effects import (
    NOTHING_RECOVERED,
    ActionLogged,
    CertificateLogged,
    Committed,
    EpochKeysErased,
    FinalLogged,
    LogRecord,
    Now,
    PeerFault,
    Persist,
    Recovered,
    RequestEntropy,
    RollLogged,
    SealLogged,
    Send,
    SnapshotLogged,
)
from consensus.protocol.messages import (
    Anchor,
    BlockFlag,
    BlockHash,
    Blocks,
    FrameType,
    GetAnchor,
    GetBlocks,
    GetCert,
    GetState,
    Message,
    StateChunk,
    Status,
    frame,
    parse_frame,
)
from consensus.protocol.timing import earliest
from consensus.protocol.validators import Validators
from consensus.simplex.chain import LoadBlock
from consensus.simplex.double_sign_guard import NOTHING_FORGOTTEN, SigningFloor
from consensus.simplex.engine import genesis
from consensus.vss.keys import BoxKey, DiceKey
from node.game.params import GameParams
from node.game.receipts import BlockResult
from node.replica.action_relay import ActionRelay
from node.replica.early_proposal import around
from node.replica.effects import PeerId, Played, ReplicaEffect, Submission
from node.replica.epoch import Epoch, LocalNode
from node.replica.epoch_change import step_of
from node.replica.inbound import MessageProcessor, Parse
from node.replica.key_ring import EpochKeys, KeyRing
from node.replica.membership import Member, Membership
from node.replica.mempool import Action, AnyOperation, Mempool
from node.replica.outbox import Outbox
from node.replica.peer_budget import PeerBudget, Stopwatch
from node.replica.state import (
    ChainContext,
    ChainState,
    decode_snapshot,
    encode_snapshot,
    genesis_state,
    open_epoch,
)
from node.replica.state_sync import StateTransfer
from node.replica.status import ReplicaStatus
from node.replica.table_timers import TableTimers

SNAPSHOT_BLOCKS = 1_000
"""Blocks between two snapshots: a restart executes at most this many again."""
QUIET_BLOCKS = 50
"""So soon behind a snapshot a restart takes less time than a voter is waited for."""
REST_MS = 50
"""So long a record waits for a vote to take it along, at most."""
_MAY_WAIT = frozenset({ActionLogged, CertificateLogged, FinalLogged})
"""Records that a crash may take: nobody was promised anything yet, or the votes of a quorum say the same
(PROTOCOL 9.1)."""
# Messages that are not for the epoch, and a member of an Enum is found slowly.
_ACTION = FrameType.ACTION
_OF_PLACES = frozenset({FrameType.STATUS, FrameType.GET_CERT})
_OF_STATES = frozenset(
    {FrameType.GET_ANCHOR, FrameType.GET_STATE, FrameType.ANCHOR, FrameType.STATE_CHUNK}
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """Who is at which table, and the private keys of the one who is here.

    `keys` are those that the descriptor, or the request to join, names; later ones are made here
    and kept in the journal as what `make_signer` and `make_dice_key` take.
    """

    chain_id: Digest
    members: tuple[Member, ...]
    voters: tuple[int, ...]
    params: GameParams
    identity: Signer
    keys: EpochKeys
    make_signer: Callable[[bytes], Signer]
    make_dice_key: Callable[[bytes], DiceKey] = BoxKey
    verify: Verify
    parse: Parse = parse_frame
    """How frames become messages: nodes of one process may share what they have parsed."""
    slots: int = 0
    """Slots that have a member as far as this node was told: whom it hears before its own state
    has got so far."""
    stopwatch: Stopwatch = field(default_factory=Stopwatch)
    """Measures what a peer's message takes on this machine; without one the prices alone count."""


class Replica:
    """See the module's text. One owner calls it; it never blocks and no remote input raises."""

    def __init__(
        self,
        setup: Setup,
        recovered: Recovered = NOTHING_RECOVERED,
        load_block: LoadBlock = lambda _hash: None,
        forgotten: SigningFloor = NOTHING_FORGOTTEN,
    ) -> None:
        """Resume from what the journal holds; nothing at the first start.

        `forgotten` says how far this node may have signed what the journal lacks.
        """
        self.setup = setup
        self.pipeline = MessageProcessor(setup.parse)
        self.workload = PeerBudget(setup.verify, load_block, setup.stopwatch)
        self._terms = ChainContext(setup.chain_id, setup.params, self.workload.verify)
        self._kid = key_id(setup.identity.public_key)
        self._keys = KeyRing(
            setup.keys, setup.make_signer, setup.make_dice_key, recovered.epoch_keys
        )
        self._seals = {seal.epoch: seal.certificate for seal in recovered.seals}
        self._forgotten = forgotten
        self._mempool = Mempool(setup.chain_id, self.workload.verify)
        base, state = self._base(recovered.snapshot)
        self._mempool.prune(state.game.seqs())
        self._epoch = self._begin(base, state, recovered)
        self.engine = self._epoch.engine
        """The agreement of the current epoch, for those who watch it."""
        self._outbox = Outbox(
            setup.identity, self._terms, self._mempool, self.final, self.player, recovered.actions
        )
        self.workload.count_members(len(self.final.membership.members))
        self._relay = ActionRelay(self._mempool)
        self._timers = TableTimers()
        self._transfer = StateTransfer(self._terms, recovered)
        self._snapshot_height = state.height
        self._helped_ms: dict[int, int] = {}
        self._records: list[LogRecord] = []
        self._resting: list[LogRecord] = []
        self._rest_ms: int | None = None
        self._effects: list[ReplicaEffect] = []
        self.deadline_ms: int | None = None
        """When `handle_deadline` is due, monotonic milliseconds."""

    def _base(self, newest: SnapshotLogged | None) -> tuple[BlockHash, ChainState]:
        """Return where the journal lets this node begin: its newest snapshot, or genesis."""
        if newest is None:
            membership = Membership.genesis(self.setup.members, self.setup.voters)
            return genesis(self.setup.chain_id).hash, genesis_state(self._terms, membership)
        base = BlockHash(Digest(newest.hash))
        state = decode_snapshot(newest.state, self._terms)
        return base, open_epoch(state, base) if state.is_sealed else state

    def _begin(
        self, base: BlockHash, state: ChainState, recovered: Recovered = NOTHING_RECOVERED
    ) -> Epoch:
        me = LocalNode(
            kid=self._kid,
            keys=self._keys,
            load_block=self.workload.load_block,
            slots=self.setup.slots,
            forgotten=self._forgotten,
        )
        return Epoch(self._terms, state, base, me, mempool=self._mempool, recovered=recovered)

    # Inputs.

    def start(self, now: Now) -> list[ReplicaEffect]:
        """Begin, or resume after a restart."""
        self._epoch.start(now)
        self._collect(self._transfer.resume(self._trusted(), now), now)
        self._effects += self._relay.push(None, self._tip)
        return self._step(now)

    def peer_up(self, peer: PeerId, now: Now) -> list[ReplicaEffect]:
        """Greet a peer whose link came up, and give it what it may have missed."""
        self._transfer.peers[peer] = None
        self._epoch.peer_up(peer, now)
        self._effects += self._relay.push(peer, self._tip)
        return self._step(now)

    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[ReplicaEffect]:
        """Take frames from authenticated peers, in order; who asks too much waits (PROTOCOL 8)."""
        self._hear(batch, now)
        return self._step(now)

    def _hear(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> None:
        for sender, data in self.workload.turns(batch, now.mono_ms):
            taken = self.pipeline.take(data)
            if isinstance(taken, str):
                fault: str | None = taken
                self.workload.refuse(data)
            else:
                number, message = taken
                if isinstance(message, GetBlocks):
                    self.workload.serve_blocks(message.count)
                fault = self._dispatch(sender, number, message, data, now)
            if fault is not None:
                self._effects.append(PeerFault(sender, fault))

    def submit(self, batch: Sequence[Submission], now: Now) -> list[ReplicaEffect]:
        """Take operations of the player here.

        What would be refused now is answered at once, while few operations are under way.
        """
        time_ms = max(self.engine.timing.table_clock(now), self._tip.time_ms + 1)
        self._effects += self._outbox.submit(batch, self.player, self._tip, time_ms)
        return self._step(now)

    def relay(self, envelopes: Sequence[bytes], now: Now) -> list[ReplicaEffect]:
        """Take actions that members signed away from here, and show them to all as they are."""
        for envelope in envelopes:
            if isinstance(self._mempool.find(envelope, self.final.membership), Action):
                self._effects.append(Send(None, frame(_ACTION, envelope)))
        return self._step(now)

    def entropy(self, data: bytes, now: Now) -> list[ReplicaEffect]:
        """Take the answer to a `RequestEntropy`."""
        if (made := self._keys.make(self._epoch.number + 1, data)) is not None:
            self._records.append(made)
        return self._step(now)

    def handle_deadline(self, now: Now) -> list[ReplicaEffect]:
        """Do what is due; call when `deadline_ms` has come."""
        if self.workload.waiting:
            self._hear((), now)
        return self._step(now)

    # What others may look at.

    def open_action(self, envelope: bytes) -> Action | str:
        """Return the action that a member signed, or what is wrong with it."""
        return self._mempool.open(envelope, self.final.membership)

    @property
    def validators(self) -> Validators:
        """The voters of the current epoch."""
        return self._epoch.execution.validators

    @property
    def votes(self) -> bool:
        """Whether this node votes in the current epoch."""
        return self._epoch.votes

    def situation(self, up: Callable[[int], bool] | None = None) -> ReplicaStatus:
        """Return what `explain` needs to say why nothing moves; `up` says which peers are linked."""
        final, fetch = self.final, self._transfer.fetch
        return ReplicaStatus(
            halted=self.engine.halted,
            muted=self.engine.own_key.muted,
            floor=self.engine.own_key.floor,
            standing=self.engine.standing(),
            fetched=(fetch.height, fetch.leaves) if fetch is not None else None,
            rolls=self._epoch.rolls_waiting(),
            final=final,
            accused=self._epoch.accused(),
            up=up,
        )

    @property
    def final(self) -> ChainState:
        """Everything replicated, after the last final block."""
        return self._epoch.execution.final

    @property
    def player(self) -> int | None:
        """The slot of this node's member, None while the table has not admitted it."""
        return self._epoch.slot

    @property
    def is_done(self) -> bool:
        """Whether this member has left for good, and the voters showed that they have the last seal.

        Before, what made it final may be held here alone.
        """
        return self._epoch.has_left and self.engine.has_quorum_in_epoch

    @property
    def is_quiet(self) -> bool:
        """Whether nothing is under way here, and a restart would execute few blocks again."""
        is_busy = self.engine.awake or self.final.closed or self.pending or self._transfer.fetch
        return not is_busy and self.final.height < self._snapshot_height + QUIET_BLOCKS

    def take_replayed(self) -> list[BlockResult]:
        """Return, once, what the journal's blocks above its snapshot did: it was reported before."""
        replayed, execution = self._epoch.execution.replayed, self._epoch.execution
        execution.replayed = []
        return replayed

    @property
    def pending(self) -> tuple[AnyOperation, ...]:
        """The operations of this player that no final block holds."""
        return self._outbox.pending

    # One step.

    def _dispatch(
        self, sender: PeerId, number: FrameType, message: Message, data: bytes, now: Now
    ) -> str | None:
        if number is _ACTION and isinstance(message, Envelope):
            return self._mempool.admit(message, data[1:], self.final.membership)
        if self._transfer.fetch is not None or number in _OF_STATES:
            match message:
                case GetAnchor() | GetState():
                    for answer in self._transfer.serve(sender, message, self._epoch.number):
                        self.workload.serve_state(answer.frame)
                        self._effects.append(answer)
                    return None
                case Anchor() | StateChunk():
                    return self._transfer.take(sender, message, self.final.height)
                case Blocks() if self._transfer.is_syncing:
                    return self._transfer.take(sender, message, self.final.height)
                case _ if self._transfer.is_syncing:
                    return None
                case _:
                    pass
        if number in _OF_PLACES and isinstance(message, Status | GetCert):
            if isinstance(message, Status):
                self.deadline_ms = None  # it may move the table clock, and with it what is due
                if self._transfer.is_wanted(message.final_height, self.final.height, now):
                    self._transfer.begin(self._trusted(), now)
            if message.epoch != self._epoch.number:
                self._meet_other_epoch(sender, message.epoch, now)
                return None
        self._epoch.receive(sender, number, message, now)
        return None

    def _meet_other_epoch(self, peer: PeerId, epoch: int, now: Now) -> None:
        """Give who is behind what sealed its epoch, or show who is ahead where this node stands."""
        if now.mono_ms < self._helped_ms.get(peer, 0):
            return
        self._helped_ms[peer] = now.mono_ms + self.engine.delta_ms
        if epoch > self._epoch.number:
            self._epoch.peer_up(peer, now)
        elif (seal := self._seals.get(epoch)) is not None:
            self._effects.append(Send(peer, frame(FrameType.CERTIFICATE, seal)))

    def _step(self, now: Now) -> list[ReplicaEffect]:
        """Let every part act until none has more to do; each round needs news of the last."""
        if self._transfer.is_over or self._is_at_rest(now):
            # Whoever has to wait, with a frame that was the only news, has a turn all the same.
            if self.workload.waiting:
                self.deadline_ms = earliest(self.deadline_ms, self.workload.deadline_ms)
            return []
        if self._transfer.fetch is not None:
            self._collect(self._transfer.advance(self.final.height, now), now)
        due_ms = None if self._transfer.is_syncing else self._play(now)
        effects, self._effects = self._effects, []
        if self._records or self._resting:
            effects = self._with_records(effects, now)
        if self._transfer.fetch is not None or self.workload.waiting:
            due_ms = earliest(due_ms, self._transfer.deadline_ms, self.workload.deadline_ms)
        self.deadline_ms = earliest(due_ms, self._rest_ms)
        return effects

    def _play(self, now: Now) -> int | None:
        """Let the parts act that stand still while a state is fetched; return when they are due next."""
        voter, final = self._epoch.slot if self._epoch.votes else None, self._epoch.execution.final
        due = self._timers.announce(final, voter, self.engine.timing, now)
        if voter is None and due is None and not self.engine.own_key.muted:
            due = self._timers.request_vote_back(final.membership, self.player)
        if due is not None:
            self._outbox.say(due)
        busy = True
        while busy:
            tip = self.engine.tip
            if self._outbox.waiting:
                self._sign(now)
            committed = self._collect(self._epoch.advance(now), now)
            if self._outbox.waiting:
                busy = committed or self.engine.tip is not tip
            else:
                busy = committed and self._epoch.has_news
        execution = self._epoch.execution
        newest = execution.state_of(self.engine.tip.hash)
        waits = execution.has_actions(newest)
        self._effects += self._relay.repeat(newest, self.engine.timing.delta_ms, now, waits=waits)
        return earliest(self._epoch.deadline_ms, self._relay.deadline_ms, self._timers.deadline_ms)

    def _with_records(self, effects: list[ReplicaEffect], now: Now) -> list[ReplicaEffect]:
        """Put what has to be durable before the effects that need it; the rest waits a moment."""
        fresh, self._records = self._records, []
        self._resting += fresh
        if self._rest_ms is None:
            self._rest_ms = now.mono_ms + REST_MS
        if now.mono_ms >= self._rest_ms:
            return [*self.rest(), *effects]
        if _MAY_WAIT.issuperset(map(type, fresh)):
            return effects
        (persist,) = self.rest()
        return around(persist, [one for one in fresh if type(one) not in _MAY_WAIT], effects)

    def rest(self) -> tuple[Persist, ...]:
        """Return the records that wait for a vote to take them along, for a node that stops."""
        resting, self._resting, self._rest_ms = self._resting, [], None
        return (Persist(tuple(resting)),) if resting else ()

    def _is_at_rest(self, now: Now) -> bool:
        """Say whether nothing is due and nobody has news: a vote of which there were enough, mostly."""
        return (
            self.deadline_ms is not None
            and now.mono_ms < self.deadline_ms
            and not (self._effects or self._records or self._outbox.waiting)
            and self._transfer.fetch is None
            and not self._epoch.has_news
        )

    def _collect(self, effects: Sequence[ReplicaEffect], now: Now) -> bool:
        """Take effects over; say whether a block became final."""
        committed = False
        for effect in effects:
            if type(effect) is Persist:
                self._records.extend(effect.records)
                continue
            self._effects.append(effect)
            if type(effect) is Send:
                if effect.to is not None:
                    self.workload.send(effect.to, effect.frame)
            elif type(effect) is Committed:
                committed = True
                self._finish_block(effect, now)
        return committed

    def _finish_block(self, block: Committed, now: Now) -> None:
        assert not self._transfer.is_syncing, "nothing else writes the chain meanwhile"
        state = self._epoch.execution.take_finalized()
        assert state.height == block.height, f"{state.height} is not {block.height}"
        result, own = state.result, state.membership.slot_of(self._kid)
        played = zip(result.actions, block.body.actions, strict=True)
        for (player, seq, receipts), envelope in played:
            if player == own:
                self._effects += self._outbox.settle(block.height, seq, receipts, envelope)
        for roll in state.rolls:
            self._records.append(
                RollLogged(
                    session=roll.session, number=roll.number, height=block.height, proof=roll.proof
                )
            )
        if result.closed:
            self._rest_ms = now.mono_ms  # shares are shown once the close is on this disk as well
        sealed = state.place.flags == BlockFlag.SEAL
        if sealed or block.height >= self._snapshot_height + SNAPSHOT_BLOCKS:
            self._snapshot_height = block.height
            snapshot = encode_snapshot(state)
            self._records.append(
                SnapshotLogged(height=block.height, hash=block.hash, state=snapshot)
            )
            if not sealed:
                self._transfer.server.snapshot(snapshot)
        if self._transfer.server.is_waiting:
            self._transfer.server.committed(encode(block.header), block.certificate)
        self._effects.append(Played(block.height, result))
        self._timers.schedule_check(now)
        self._epoch.take_members(state.membership)
        self.workload.count_members(len(state.membership.members))
        if sealed:
            self._enter_epoch(BlockHash(block.hash), state, now)
            return
        if block.header.parent_view == 0 and self._epoch.number:
            # What belongs to the epoch before counts nowhere any more (PROTOCOL 13.4).
            member = state.membership.members[own] if own is not None else None
            needed = self._keys.needed_from(member, self._epoch.number)
            self._records.append(EpochKeysErased(epoch=self._epoch.number, keys=needed))
        self._epoch.finalized(state, BlockHash(block.hash), now, block.body.system)

    # Epochs.

    def _enter_epoch(self, seal: BlockHash, state: ChainState, now: Now) -> None:
        """Begin the next epoch on a final seal, and keep what made it final for those behind."""
        ended, proof = self._epoch, self.engine.sealed
        assert proof is not None, "a final seal seals its engine"
        number = ended.number
        self._seals[number] = proof.data
        step = encode(step_of(state.result, ended.seal_proof(seal)))
        self._records.append(
            SealLogged(
                epoch=number, height=state.height, hash=seal, certificate=proof.data, step=step
            )
        )
        self._transfer.server.sealed(number, step, seal, encode_snapshot(state))
        self._forgotten = ended.engine.own_key.floor_for_next_epoch()
        self._epoch = self._begin(seal, open_epoch(state, seal))
        self.engine = self._epoch.engine
        self._epoch.inherit(ended)
        self._epoch.start(now)
        self._effects += self._relay.push(None, self._tip)

    def _trusted(self) -> Trusted:
        """Return the newest final block and the epoch's voters, from where a fetch begins."""
        number, at = self._epoch.number, self._epoch.execution
        return Trusted(self.setup.chain_id, number, at.validators, self.final.height, at.base)

    # Own operations.

    @property
    def _tip(self) -> ChainState:
        return self._epoch.execution.state_of(self.engine.tip.hash)

    def _sign(self, now: Now) -> None:
        """Sign what waits as one action, unless one is under way: then it gathers meanwhile."""
        player, tip = self.player, self._tip
        if player is None or not self._outbox.may_sign(player, tip):
            return
        member = self.final.membership.members[player]
        keys = self._keys.name_next(member, self._epoch.number + 1)
        if isinstance(keys, RequestEntropy):
            self._effects.append(keys)
            keys = None
        next_seq = self._outbox.next_seq
        action = self._outbox.sign(player, tip, keys)
        if action.seq != next_seq or ActionLogged in map(type, (*self._resting, *self._records)):
            self._rest_ms = now.mono_ms  # a restart knows of one number alone that it may have used
        self._records.append(ActionLogged(seq=action.seq, envelope=action.envelope))
        self._effects.append(Send(None, frame(FrameType.ACTION, action.envelope)))
