"""How a block changes the replicated state of a table (PROTOCOL 12.1, 13).

Order inside a block: evidence, deal certificates, settlements, then actions, each with its
operations in order; the closing of betting comes next, and the seal of an epoch last. States are
kept by block hash: the final one and those of notarized or proposed blocks above it, each made on
its parent's by copy on write.
"""

from collections import deque
from collections.abc import Callable, Sequence

from consensus.beacon.state import BeaconState, SettledRoll
from consensus.encoding import DIGEST_BYTES, Digest
from consensus.evidence import ITEM_EVIDENCE, OffenceKind, epoch_of, verify_evidence
from consensus.protocol.messages import BODY_BYTES_MAX, BlockFlag, BlockHash, Body, Header
from consensus.protocol.validators import Validators
from consensus.simplex.engine import BuiltBlock
from node.game.operations import PlaceBet, PlaceBets, Reduce, TakeDown, weight
from node.game.params import JoinRule
from node.game.receipts import DONE, BlockResult, Receipt, ReceiptCode, RollResult
from node.replica.batch_wait import BatchWait
from node.replica.membership import (
    MEMBER_OPERATIONS,
    Admit,
    Membership,
    NextKeys,
    Retire,
    SetVote,
    open_newcomer,
)
from node.replica.mempool import OPERATIONS_PER_BLOCK_MAX, Action, AnyOperation, Mempool, rotation
from node.replica.state import (
    BlockPosition,
    ChainContext,
    ChainState,
    RollRecord,
    receipts_root,
    state_roots,
    tail_of,
    voters_change,
)

SYSTEM_ITEMS_MAX = 256
"""System items in one block: two batches of every dealer, with room for settlements."""
MEMBER_OPERATIONS_MAX = 8
"""Of one player in one block: each may cost the check of a key or a signature, 0.1 ms or more."""
_JUSTIFICATION_BYTES = 64 << 10
_DEAL_CERTIFICATE, _SETTLE = 1, 2
_MOVES_CHIPS = frozenset({PlaceBet, PlaceBets, Reduce, TakeDown})


class Execution:
    """The engine's application: builds, executes and finalizes blocks over `ChainState`."""

    def __init__(
        self,
        terms: ChainContext,
        base: BlockHash,
        state: ChainState,
        mempool: Mempool,
        system_items: Callable[[ChainState], Sequence[bytes]],
    ) -> None:
        """Start at the final block `base`; `system_items` are what this node could propose."""
        self.terms = terms
        self.validators = state.membership.validators(Digest(state.place.leader_seed))
        """The voters of the epoch, in which all blocks here are."""
        self._states: dict[BlockHash, ChainState] = {base: state}
        self._parents: dict[BlockHash, BlockHash] = {}
        self._draft: tuple[BlockHash, ChainState] | None = None
        self._awaited: tuple[ChainState, int, int | None] = (state, -1, None)
        self._gathering = BatchWait()
        self._clock_ms = self._now_ms = self._delta_ms = 0
        self._seen_ms: dict[BlockHash, int] = {}  # when this node executed an open block
        self._opened_ms: dict[int, int] = {}  # the same of final ones, by their agreed time
        self._mempool = mempool
        self._system_items = system_items
        self.base = base
        self.final = state
        """The state after the last final block."""
        self._finalized: deque[ChainState] = deque()
        self.replayed: list[BlockResult] = []
        """Results of the blocks above the newest snapshot, when the journal was replayed."""
        self.trusting = False
        """Whether blocks come from this node's own journal: their signatures were verified and
        their results reported before the restart."""

    def state_of(self, block: BlockHash) -> ChainState:
        """Return the state after an executed block that is final or extends the final one."""
        return self._states[block]

    def build(self, parent: BlockHash, height: int, time_ms: int, view: int) -> BuiltBlock:
        """Choose and execute the next block's content on the parent's state."""
        before = self._states[parent]
        if before.is_sealed:
            state = tail_of(before, view, time_ms)
            self._draft = (parent, state)
            return BuiltBlock((), (), state.root, state.receipts_root, BlockFlag.TAIL)
        change = _Change(self, parent, before, view, time_ms)
        system = tuple(
            item for item in self._system_items(before) if change.take_item(item) is None
        )
        room = BODY_BYTES_MAX - _JUSTIFICATION_BYTES - sum(map(len, system))
        actions = self._mempool.next_actions(
            before.game.seqs(),
            height,
            room,
            free=lambda player: before.game.accounts[player].free_ms <= time_ms,
        )
        change.take_actions(actions)
        state = change.finish()
        self._draft = (parent, state)
        envelopes = tuple(action.envelope for action in actions)
        flags = BlockFlag(state.place.flags)
        return BuiltBlock(system, envelopes, state.root, state.receipts_root, flags)

    def adopt(self, block: BlockHash) -> None:
        """The last built draft is this block."""
        assert self._draft is not None, "adopt follows build"
        self._parents[block], self._states[block] = self._draft
        self._seen_ms[block] = self._now_ms
        self._draft = None

    def execute(self, block: BlockHash, header: Header, body: Body) -> str | None:
        """Execute a block on its parent's state; the text says why it is invalid."""
        parent = BlockHash(Digest(header.parent_hash))
        before = self._states[parent]
        if before.is_sealed:
            if body.system or body.actions:
                return "content behind the seal of an epoch"
            state = tail_of(before, header.view, header.time_ms)
        else:
            change = _Change(self, parent, before, header.view, header.time_ms)
            if why := self._change(change, before, body):
                return why
            state = change.finish()
        if header.flags != state.place.flags:
            return f"flags {header.flags} where {state.place.flags} belongs"
        if state.root != header.state_root:
            return "state root differs"
        if state.receipts_root != header.receipts_root:
            return "receipts root differs"
        self._parents[block], self._states[block] = parent, state
        if not self.trusting:
            self._seen_ms[block] = self._now_ms
        return None

    def early_ms(self, block: BlockHash) -> int:
        """Return how much longer betting has to be open before a block may close it (PROTOCOL 12.5).

        Agreed time is what leaders say; this is what has passed here since the betting began.
        """
        state, least_ms = self._states[block], self.terms.params.betting_min_ms
        early_ms = 0
        for slot in state.result.closed:
            session = state.game.sessions[slot]
            assert session is not None, f"session {slot} waits for its dice"
            if state.time_ms >= session.since_ms + least_ms:  # else all were ready
                seen_ms = self._when_seen(block, session.since_ms)
                if seen_ms is not None:
                    early_ms = max(early_ms, seen_ms + least_ms - self._now_ms)
        return early_ms

    def _when_seen(self, block: BlockHash, time_ms: int) -> int | None:
        """Return when this node executed the block of an agreed time, None if it began after that."""
        while block != self.base:
            if self._states[block].time_ms == time_ms:
                return self._seen_ms.get(block)
            block = self._parents[block]
        return self._opened_ms.get(time_ms)

    def inherit(self, ended: "Execution") -> None:
        """Go on with what the epoch before saw of the betting that is open."""
        self._opened_ms = ended._opened_ms  # noqa: SLF001  (one and the same class)

    def _change(self, change: "_Change", before: ChainState, body: Body) -> str | None:
        actions = self._read_actions(before.membership, body)
        if isinstance(actions, str):
            return actions
        if len(body.system) > SYSTEM_ITEMS_MAX:
            return f"{len(body.system)} system items; the limit is {SYSTEM_ITEMS_MAX}"
        for item in body.system:
            if why := change.take_item(item):
                return why
        return change.take_actions(actions)

    def _read_actions(self, roster: Membership, body: Body) -> list[Action] | str:
        actions = []
        operations = 0
        for envelope in body.actions:
            action = self._mempool.find(envelope, roster, trusted=self.trusting)
            if isinstance(action, str):
                return action
            operations += action.weight
            if operations > OPERATIONS_PER_BLOCK_MAX:
                return f"block of more than {OPERATIONS_PER_BLOCK_MAX} operations"
            actions.append(action)
        return actions

    def finalize(self, block: BlockHash) -> None:
        """Make this block's state the base and drop every state that does not extend it."""
        kept = {block: self._states[block]}
        parents: dict[BlockHash, BlockHash] = {}
        # Insertion order puts every parent before its children.
        for other, parent in self._parents.items():
            if parent in kept:
                kept[other] = self._states[other]
                parents[other] = parent
        self._states, self._parents, self.base = kept, parents, block
        self.final = kept[block]
        self._remember(block)
        if self.trusting:
            self.replayed.append(self.final.result)
        else:
            self._finalized.append(self.final)
        self._mempool.prune(self.final.game.seqs())

    def _remember(self, final: BlockHash) -> None:
        """Keep when the final blocks were executed whose betting may still be too short."""
        seen_ms, past_ms = self._seen_ms, self._now_ms - self.terms.params.betting_min_ms
        self._seen_ms = {block: seen_ms[block] for block in self._parents if block in seen_ms}
        opened_ms = self._opened_ms
        while opened_ms and opened_ms[oldest := next(iter(opened_ms))] <= past_ms:
            del opened_ms[oldest]
        if final in seen_ms:
            opened_ms[self.final.place.time_ms] = seen_ms[final]

    def take_finalized(self) -> ChainState:
        """Return the next state that became final and was not taken yet, lowest height first."""
        return self._finalized.popleft()

    def has_work(self, tip: BlockHash) -> bool:
        """Say whether something valid waits that the chain ending at `tip` does not hold.

        Evidence waits for other work: whoever alone holds it would be awake alone (PROTOCOL 8).
        """
        state = self._states[tip]
        if state.is_sealed:
            return False
        if self.has_actions(state):
            return True
        items = self._system_items(state)
        return bool(items) and any(kind_of(item) != ITEM_EVIDENCE for item in items)

    def has_actions(self, state: ChainState) -> bool:
        """Say whether some action waits that could follow on a state; asked of the tip each time."""
        known, at, due_ms = self._awaited
        changes = self._mempool.changes
        if known is not state or at != changes:
            if known is not state:
                self._gathering.follow(state.result, self._clock_ms, self._delta_ms)
            due_ms = self._mempool.next_ms(state.game.accounts)
            if due_ms is not None:
                due_ms = max(due_ms, self._gathering.until_ms(self._mempool))
            self._awaited = (state, changes, due_ms)
        if due_ms is None or due_ms > self._clock_ms:
            return False
        self._gathering.give_up()
        return True

    def set_clocks(self, now_ms: int, clock_ms: int, delta_ms: int) -> bool:
        """Take note of monotonic time, of the table clock, and of the delay between nodes.

        Returns whether an action need not wait any more since then.
        """
        self._now_ms, self._delta_ms = now_ms, delta_ms
        before_ms, self._clock_ms = self._clock_ms, clock_ms
        due_ms = self._awaited[2]
        return due_ms is not None and before_ms < due_ms <= clock_ms

    def wait_ms(self) -> int | None:
        """Return for how long all actions that are here have to wait, None if that is not all."""
        due_ms = self._awaited[2]
        return None if due_ms is None or due_ms <= self._clock_ms else due_ms - self._clock_ms


class _Change:
    """One block being applied to a copy of its parent's state."""

    def __init__(
        self, execution: Execution, parent: BlockHash, before: ChainState, view: int, time_ms: int
    ) -> None:
        self._terms, self._validators = execution.terms, execution.validators
        self._before = before
        self.height, self.view, self.time_ms = before.place.height + 1, view, time_ms
        self.game, self.beacon = before.game.fork(), before.beacon.fork()
        self.membership = before.membership.fork()
        self.closed = dict(before.closed)
        self.beacon.bind(parent)
        leader = self._validators.leader
        missed = [*map(leader, range(before.place.view + 1, view))]
        self.membership.count_turns(missed, leader(view), time_ms)
        self._stage = 0
        self._began = False
        self._rolls: list[RollResult] = []
        self._proved: list[RollRecord] = []
        self._actions: list[tuple[int, int, tuple[Receipt, ...]]] = []
        self._member_operations: dict[int, int] = {}

    def take_item(self, item: bytes) -> str | None:
        """Apply one system item, or change nothing and say why it is invalid here."""
        kind = kind_of(item)
        stage = {ITEM_EVIDENCE: 1, _DEAL_CERTIFICATE: 2, _SETTLE: 3}.get(kind)
        if stage is None:
            return f"system item of unknown kind {kind}"
        if stage < self._stage:
            return "system items out of order"
        if kind == ITEM_EVIDENCE:
            why = self._convict(item)
        elif kind == _DEAL_CERTIFICATE:
            why = self.beacon.add_certificate(item)
        else:
            why = self._take_settle(item)
        if why is None:
            self._stage = stage
        return why

    def _convict(self, item: bytes) -> str | None:
        """Note a proven offence of this epoch, or of the one before."""
        found = find_offender(item, self.membership, self._validators, self._terms)
        return found if isinstance(found, str) else self.membership.convict(*found)

    def _take_settle(self, item: bytes) -> str | None:
        settled = self.beacon.settle(item)
        if isinstance(settled, str):
            return settled
        for dealer in settled.faulty:
            # The settle proves it, whether or not the dealer was convicted of something before.
            self.membership.convict(self.membership.voters[dealer], OffenceKind.FALSE_DEALING)
        self._begin()
        self._settle(settled)
        return None

    def _begin(self) -> None:
        """Open the block for settlements and actions: what was certified before them counts."""
        if not self._began:
            self._began = True
            can_close = self.beacon.can_close() and not self._voters_change()
            self.game.begin_block(self.height, self.time_ms, can_close)

    def _voters_change(self) -> bool:
        return voters_change(self.game, self.beacon, self.membership, self.time_ms)

    def _settle(self, settled: SettledRoll) -> None:
        for session in self.closed.pop(settled.roll):
            result = self.game.settle(session, settled.seed)
            self._rolls.append(result)
            self._proved.append(RollRecord(result.serial, result.number, settled.proof))

    def take_actions(self, actions: Sequence[Action]) -> str | None:
        """Apply actions in their order, or say why they cannot stand like this in a block."""
        self._begin()
        game = self.game
        rank = {player: i for i, player in enumerate(rotation(len(game.seqs()), self.height))}
        last_rank = index = 0
        for action in actions:
            if rank[action.player] < last_rank:
                return "actions out of order"
            last_rank = rank[action.player]
            if action.seq != game.accounts[action.player].seq + 1:
                return f"action {action.seq} of player {action.player} is not its next"
            free_ms = self._before.game.accounts[action.player].free_ms
            if free_ms > self.time_ms:
                return f"player {action.player} has to wait for {free_ms - self.time_ms} ms more"
            game.next_seq(action.player)
            self._actions.append((action.player, action.seq, self._apply(action, index)))
            index += len(action.operations)
        return None

    def _apply(self, action: Action, first: int) -> tuple[Receipt, ...]:
        """Apply the operations of an action, which stand in the block from `first` on."""
        game, player, operations = self.game, action.player, action.operations
        has_left = self.membership.has_left(player)
        receipts = None if has_left else game.apply_batch(player, operations, first)
        if receipts is not None:
            idle = len([receipt for receipt in receipts if receipt.code])
        else:
            receipts, idle = [], 0
            for index, operation in enumerate(operations, first):
                receipts.append(self._apply_one(player, operation, index))
                if receipts[-1].code or type(operation) not in _MOVES_CHIPS:
                    idle += weight(operation)
        if idle:
            game.accounts[player].owe(idle, self.time_ms)  # `next_seq` has made it our own
        return tuple(receipts)

    def _apply_one(self, player: int, operation: AnyOperation, index: int) -> Receipt:
        if self.membership.has_left(player):
            return Receipt(ReceiptCode.HAS_LEFT)
        if type(operation) in MEMBER_OPERATIONS:
            return self._apply_member(player, operation)
        receipt = self.game.apply(player, operation, index)
        if receipt.code == ReceiptCode.NO_DICE and self._voters_change():
            return Receipt(ReceiptCode.VOTERS_CHANGE)
        return receipt

    def _apply_member(self, player: int, operation: AnyOperation) -> Receipt:
        count = self._member_operations.get(player, 0)
        if count >= MEMBER_OPERATIONS_MAX:
            return Receipt(ReceiptCode.OPERATIONS, (MEMBER_OPERATIONS_MAX,))
        self._member_operations[player] = count + 1
        match operation:
            case Admit(join):
                return self._admit(player, join)
            case Retire() if (slot := self.game.seated_in(player)) is not None:
                return Receipt(ReceiptCode.STILL_SEATED, (slot,))
            case NextKeys() | SetVote() | Retire():
                return self.membership.apply(player, operation)
            case _:
                raise AssertionError(f"{operation} is of the game")

    def _admit(self, player: int, join: bytes) -> Receipt:
        rule, voters = self._terms.params.join_rule, len(self.membership.voters)
        if rule == JoinRule.CLOSED:
            return Receipt(ReceiptCode.CLOSED_TABLE)
        if not self.membership.may_approve(player):
            return Receipt(ReceiptCode.NO_VOTE)
        if len(join) == DIGEST_BYTES:
            newcomer = self.membership.proposed(join)
        else:
            newcomer = open_newcomer(join, self._terms.chain_id, self._terms.verify)
        if newcomer is None:
            return Receipt(ReceiptCode.JOIN_INVALID)
        if not self.game.has_place():
            return Receipt(ReceiptCode.TABLE_FULL, (len(self.game.accounts),))
        needed = approvals_needed(rule, voters)
        slot = self.membership.approve(player, newcomer, needed)
        if isinstance(slot, Receipt):
            return slot
        admitted = self.game.admit()
        assert admitted == slot, f"account {admitted} for member {slot}"
        return DONE

    def finish(self) -> ChainState:
        """Close what is to be closed, seal the epoch if it is time, return the state with roots."""
        assert self._began, "behind the actions"
        closed = self.game.end_block()
        if closed:
            self.closed[self.beacon.close(self.height)] = closed
        flags = BlockFlag.PLAIN
        voters: tuple[bytes, ...] = ()
        if not self.closed and self._voters_change():
            flags = BlockFlag.SEAL
            self.membership.seal(self.time_ms)
            voters = self.membership.validators(self._terms.chain_id).keys
            self.beacon = BeaconState.genesis(self._terms.beacon_context(self.membership))
        result = BlockResult(
            self.height,
            self.time_ms,
            tuple(self._actions),
            tuple(self._rolls),
            closed,
            voters,
            tuple(self.game.failures),
        )
        seed = self._before.place.leader_seed
        place = BlockPosition(self.height, self.view, self.time_ms, flags, seed)
        return ChainState(
            place=place,
            game=self.game,
            beacon=self.beacon,
            membership=self.membership,
            closed=self.closed,
            root=state_roots(place, self.closed, self.game, self.membership, self.beacon).root(),
            receipts_root=receipts_root(result),
            result=result,
            rolls=tuple(self._proved),
        )


def find_offender(
    proof: bytes, membership: Membership, validators: Validators, terms: ChainContext
) -> tuple[int, OffenceKind] | str:
    """Return the member whom a proof convicts, and of what, or why it proves nothing.

    It is of the membership's epoch, whose voters are `validators`, or of the one before.
    """
    epoch = epoch_of(proof)
    if isinstance(epoch, str):
        return epoch
    accused = validators if epoch == membership.epoch else None
    if epoch == membership.epoch - 1:
        accused = membership.previous_validators()
    if accused is None:
        return f"evidence of epoch {epoch} in epoch {membership.epoch}"
    offence = verify_evidence(proof, accused, terms.chain_id, epoch, terms.verify)
    if isinstance(offence, str):
        return offence
    if accused is validators:
        return membership.voters[offence.offender], offence.kind
    key = accused.keys[offence.offender]
    [slot] = [i for i, one in enumerate(membership.members) if one.previous_key == key]
    return slot, offence.kind


def approvals_needed(rule: int, voters: int) -> int:
    """Return how many of the voters have to let a newcomer in."""
    return 1 if rule == JoinRule.ANY_VOTER else voters // 2 + 1


def kind_of(item: bytes) -> int:
    """Return the kind of a system item, the first of its fields, or 0 if there is none."""
    return item[1] if len(item) > 1 and 0x80 < item[0] < 0x98 and item[1] < 24 else 0
