"""Block execution: how a block changes the replicated state of a table (PROTOCOL 12.1, 13).

A block applies evidence, deal certificates, settlements and then actions, with the operations of
each action in order. It then closes betting, and finally ends the epoch if a validator change is
due. States are indexed by block hash. The node keeps the final state and the states of proposed or
notarized blocks above it. Each is a copy-on-write fork of its parent's state.
"""

from collections import deque
from collections.abc import Callable, Container, Sequence

import msgspec
from msgspec.structs import replace

from consensus.beacon.state import BeaconState, SettledRoll
from consensus.crypto.signing import key_id
from consensus.encoding import DIGEST_BYTES, Digest
from consensus.evidence import ITEM_EVIDENCE, OffenceKind, epoch_of, verify_evidence
from consensus.protocol.effects import RollLogged
from consensus.protocol.messages import BODY_BYTES_MAX, BlockFlag, BlockHash, Body, Header
from consensus.protocol.timing import TIMER_MS_MAX, earliest
from consensus.protocol.validators import Validators
from consensus.simplex.coordinator import BuiltBlock
from node.game.operations import CreateSession, Finish, Roll, Tick
from node.game.params import OPENING_STACK_MAX, JoinRule
from node.game.receipts import DONE, BlockResult, Receipt, ReceiptCode, RollResult
from node.game.session import CROWD_MS_MAX, SHORT_WINDOW_MS, GameSession, Phase
from node.game.versions import SEAT_MOVES_RULES
from node.replica.batch_wait import BatchWait
from node.replica.block_space import BlockSpace, RateLimit, is_full, rotation, select_actions
from node.replica.inclusion import InclusionList
from node.replica.key_binding import are_keys_proven
from node.replica.membership import (
    MEMBER_OPERATIONS,
    Admit,
    Member,
    Membership,
    NextKeys,
    PlainOperation,
    Removal,
    Remove,
    RemoveGuests,
    needs_one_approval,
    verify_join_request,
)
from node.replica.mempool import Action, AnyOperation, Mempool
from node.replica.state import (
    BlockPosition,
    ChainContext,
    ChainState,
    apply_to_game,
    assemble_state,
    is_validator_change_due,
    tail_state,
)

SYSTEM_ITEMS_MAX = 256
"""The most entries in a block that are not player actions.

That is enough for two deal certificates (each for one batch of dice secrets) from every validator,
plus the settlements of rolls.
"""
MEMBER_OPERATIONS_MAX = 64
"""Maximum membership operations per player and block. Each may require a key or signature check,
which takes 0.1 ms or more. A full hall is seated in 79 blocks.
"""
NOT_FOR_GUESTS = MEMBER_OPERATIONS | {CreateSession, Finish, Tick}
"""The operations that are refused for a guest. No page needs them, and some are costly."""
_JUSTIFICATION_BYTES = 64 << 10
_DEAL_CERTIFICATE, _SETTLEMENT = 1, 2


class _Due(msgspec.Struct, frozen=True):
    """When the pending actions call for a block on top of `state`, by the table clock.

    Attributes:
        state: The state that the block would extend.
        changes: The value of `Mempool.changes` up to which the actions have been considered.
        action_ms: When the first of them may enter a block, or None if none is its player's next.
        block_ms: The same, after the leader's wait for further actions.
    """

    state: ChainState
    changes: int = -1
    action_ms: int | None = None
    block_ms: int | None = None


class Execution:
    """The state machine that consensus replicates: it builds, executes and finalizes blocks."""

    def __init__(
        self,
        context: ChainContext,
        base: BlockHash,
        state: ChainState,
        mempool: Mempool,
        system_items: Callable[[ChainState], Sequence[bytes]],
        *,
        inclusion: InclusionList | None = None,
    ) -> None:
        """Start execution at a final block.

        Args:
            context: The chain id, table parameters and signature verifier.
            base: The hash of the final block.
            state: The state after that block.
            mempool: The pending actions.
            system_items: Returns the system items that this node could propose on a given state.
            inclusion: The actions that this node insists on. The default is none.
        """
        self.context = context
        self.validators = state.membership.validators(Digest(state.position.leader_seed))
        """The validator set of the epoch. One `Execution` handles the blocks of one epoch."""
        self._states: dict[BlockHash, ChainState] = {base: state}
        self._parents: dict[BlockHash, BlockHash] = {}
        self._built: tuple[BlockHash, ChainState] | None = None
        self._built_ms: int | None = None  # monotonic time of the last call to `build`
        self._due = _Due(state)
        self._batch_wait = BatchWait()
        self._clock_ms = self._now_ms = self._delta_ms = 0
        self._finalized_ms: dict[int, int] = {}  # a recent block's time -> when it became final
        # (parent, sessions) -> when a block on that parent could first have closed their betting
        self._called_ms: dict[tuple[BlockHash, tuple[int, ...]], int] = {}
        self._held_ms: dict[int, int] = {}  # player -> monotonic time until which `build` omits it
        self._mempool = mempool
        self._inclusion = inclusion or InclusionList(mempool)
        self._system_items = system_items
        self.base = base
        self.final = state
        """The state after the newest final block."""
        self._finalized: deque[ChainState] = deque()
        self.replayed: list[BlockResult] = []
        """Results of the blocks above the newest snapshot that were executed again at startup."""
        self.is_replaying = False
        """True while blocks come from this node's journal. Their signatures were verified and their
        results reported before the restart.
        """

    def state_of(self, block: BlockHash) -> ChainState:
        """Return the state after `block`, the newest final block or an executed descendant."""
        return self._states[block]

    def build(self, parent: BlockHash, height: int, time_ms: int, view: int) -> BuiltBlock:
        """Choose the contents of a new block and execute them on the parent's state.

        That takes two attempts if the first one closes betting too early, and never more.
        """
        parent_state = self._states[parent]
        assert height == parent_state.height + 1, f"block {height} follows {parent_state.height}"
        if parent_state.is_sealed:
            state = tail_state(parent_state, parent, view, time_ms)
            self._built = (parent, state)
            return BuiltBlock((), (), state.root, state.receipts_root, BlockFlag.TAIL)
        self._built_ms = self._now_ms
        held = {player: None for player, ms in self._held_ms.items() if ms > self._now_ms}
        body, state = self._try_block(parent, time_ms, view, omitted=held)
        if early := self._early_closes(state):
            # Holding only this block's callers would let further ones close the next attempt.
            callers = self._hold_callers(parent_state, early)
            body, state = self._try_block(parent, time_ms, view, omitted=held | callers)
        self._built = (parent, state)
        return BuiltBlock(*body, state.root, state.receipts_root, BlockFlag(state.position.flags))

    def _try_block(
        self, parent: BlockHash, time_ms: int, view: int, omitted: Container[int]
    ) -> tuple[tuple[tuple[bytes, ...], tuple[bytes, ...]], ChainState]:
        """Return the system items and signed actions for a block, and the state after them."""
        parent_state = self._states[parent]
        transition = _Transition(self, parent, parent_state, view, time_ms)
        items = self._system_items(parent_state)
        system = tuple(item for item in items if transition.apply_item(item) is None)
        actions = select_actions(self._mempool, parent_state, time_ms, omitted)
        envelopes = tuple(action.envelope for action in actions)
        if sum(map(len, system + envelopes)) > BODY_BYTES_MAX - _JUSTIFICATION_BYTES:
            # With only some of the actions, the block could close betting without an overdue one.
            actions, envelopes = [], ()
        error = transition.apply_actions(actions)
        assert error is None, f"this node selected invalid actions: {error}"
        return (system, envelopes), transition.finish()

    def adopt(self, block: BlockHash) -> None:
        """Store the state that the last `build` call computed, under the new block's hash."""
        assert self._built is not None, "adopt() must follow build()"
        self._parents[block], self._states[block] = self._built
        self._built = None

    def execute(self, block: BlockHash, header: Header, body: Body) -> str | None:
        """Execute a block on its parent's state. Return an error message, or None if valid."""
        parent = BlockHash(Digest(header.parent_hash))
        parent_state = self._states[parent]
        if parent_state.membership.has_ended and not parent_state.is_sealed:
            return "the table has ended"
        if parent_state.is_sealed:
            if body.system or body.actions:
                return "a block after the seal of an epoch must be empty"
            state = tail_state(parent_state, parent, header.view, header.time_ms)
        else:
            transition = _Transition(self, parent, parent_state, header.view, header.time_ms)
            if error := self._apply_body(transition, parent_state, body):
                return error
            state = transition.finish()
        if header.flags != state.position.flags:
            return f"block has flags {header.flags}, expected {state.position.flags}"
        if state.root != header.state_root:
            return "state root differs"
        if state.receipts_root != header.receipts_root:
            return "receipts root differs"
        self._parents[block], self._states[block] = parent, state
        return None

    def early_ms(self, block: BlockHash) -> int:
        """Return the milliseconds that this node must still wait before it votes for `block`.

        This is 0 unless the block closes betting earlier than this node's own clock allows. If it
        closes betting without an overdue action, the wait outlasts the view (PROTOCOL 12.5).
        """
        state = self._states[block]
        wait_ms = max([self._now_ms, *self._close_times_ms(state).values()]) - self._now_ms
        if wait_ms or not state.result.closed:
            return wait_ms
        # Later actions came after the call. On a slow network, they could make every view fail.
        call = self._parents.get(block, self.base), state.result.closed
        called_ms = self._called_ms.setdefault(call, self._now_ms)
        is_overdue = self._inclusion.is_overdue_after(state, called_ms, self._clock_ms)
        return TIMER_MS_MAX if is_overdue else 0

    def close_ms(self, session: GameSession | None, time_ms: int) -> int:
        """Return the earliest local monotonic time at which a new block may close betting.

        `time_ms` is the new block's timestamp. The result is 0 if no wait applies.

        The minimum betting time is measured on the local clock, because the leader chooses the
        timestamp, and a Byzantine leader could use it to cut betting short (PROTOCOL 12.5). It
        starts when the window's first block is final, because only then do the players see it.
        """
        if session is None:
            return 0
        open_ms, full_ms = time_ms - session.since_ms, session.time_to_bet_ms(self.context.params)
        needed_ms = full_ms if open_ms >= full_ms else max(SHORT_WINDOW_MS, session.crowd_ms)
        if not 0 < needed_ms <= open_ms:
            return 0  # A close before the needed time is valid only if all players are ready.
        if session.since_ms > self.final.time_ms:
            return self._now_ms + self._delta_ms + needed_ms
        opened_ms = self._finalized_ms.get(session.since_ms)  # None if old, or before a restart
        return 0 if opened_ms is None else opened_ms + needed_ms

    def _close_times_ms(self, state: ChainState) -> dict[int, int]:
        """For each session in which a block closes betting, return the earliest time allowed.

        `state` is the state after that block. The result maps session slots to local monotonic
        times. `close_ms` explains how these enforce the minimum betting time. A session is left out
        if its shooter has called the roll and all other players are ready.
        """
        times_ms = {}
        for slot in state.result.closed:
            session = state.game.sessions[slot]
            assert session is not None, "a session exists until its roll is paid"
            # Until the automatic roll is due, only the shooter can close betting.
            is_called = state.time_ms < session.since_ms + session.window_ms(self.context.params)
            if not (is_called and session.is_everyone_ready(session.dice)):
                times_ms[slot] = self.close_ms(session, state.time_ms)
        return times_ms

    def _early_closes(self, state: ChainState) -> dict[int, int]:
        """Return those `_close_times_ms` that are more than the network delay (Δ̂) away.

        Validators would postpone their votes for such a block, which would delay everybody's bets.
        """
        times_ms = self._close_times_ms(state)
        return {slot: ms for slot, ms in times_ms.items() if ms > self._now_ms + self._delta_ms}

    def _hold_callers(self, parent_state: ChainState, early: dict[int, int]) -> dict[int, None]:
        """Delay each player who asks for a roll in a session of `early` until that session's time.

        Returns all players whose pending actions ask for a roll, in whichever session.
        """
        callers: dict[int, None] = {}
        for player in self._mempool.players():
            actions = self._mempool.actions_after(player, parent_state.game.accounts[player].seq)
            operations = (operation for action in actions for operation in action.operations)
            for call in (each for each in operations if isinstance(each, Roll | Tick)):
                callers[player] = None
                if call.session in early:
                    self._held_ms[player] = early[call.session]
        self._due = _Due(self._due.state)
        return callers

    def inherit(self, previous: Execution) -> None:
        """Carry over the local start times of open betting windows from the previous epoch."""
        self._finalized_ms = previous._finalized_ms  # (same class)

    def _apply_body(
        self, transition: _Transition, parent_state: ChainState, body: Body
    ) -> str | None:
        actions = self._read_actions(parent_state.membership, body)
        if isinstance(actions, str):
            return actions
        if len(body.system) > SYSTEM_ITEMS_MAX:
            return f"block has {len(body.system)} system items; the limit is {SYSTEM_ITEMS_MAX}"
        for item in body.system:
            if error := transition.apply_item(item):
                return error
        return transition.apply_actions(actions)

    def _read_actions(self, roster: Membership, body: Body) -> list[Action] | str:
        actions, space = [], BlockSpace(roster)
        for envelope in body.actions:
            action = self._mempool.verify_and_add(envelope, roster, trusted=self.is_replaying)
            if isinstance(action, str):
                return action
            if error := space.add(action):
                return error
            actions.append(action)
        return actions

    def finalize(self, block: BlockHash) -> None:
        """Make the state of `block` the base state, and drop states that do not extend it."""
        states = {block: self._states[block]}
        parents: dict[BlockHash, BlockHash] = {}
        # Dict insertion order puts every parent before its children.
        for other, parent in self._parents.items():
            if parent in states:
                states[other] = self._states[other]
                parents[other] = parent
        self._states, self._parents, self.base = states, parents, block
        self.final = states[block]
        self._called_ms = {call: ms for call, ms in self._called_ms.items() if call[0] in states}
        if self.is_replaying:
            self.replayed.append(self.final.result)
        else:
            self._finalized.append(self.final)
            self._note_time_of_finality()
        self._mempool.prune(self.final.game.accounts, self.final.membership)

    def _note_time_of_finality(self) -> None:
        """Remember that a block has just become final, for as long as `close_ms` needs that."""
        crowd_ms = CROWD_MS_MAX if self.final.membership.is_hall else 0
        cutoff_ms = self._now_ms - max(self.context.params.betting_min_ms, crowd_ms)
        times_ms = self._finalized_ms
        while times_ms and times_ms[oldest := next(iter(times_ms))] <= cutoff_ms:
            del times_ms[oldest]
        times_ms[self.final.time_ms] = self._now_ms

    def pop_finalized(self) -> ChainState:
        """Remove and return the oldest final state that the caller has not yet processed."""
        return self._finalized.popleft()

    def has_work(self, tip: BlockHash) -> bool:
        """Return True if there is valid content for a new block on top of the block `tip`.

        Pending evidence of misbehavior does not count, because often only one node has it. That
        node would run its view timers alone while the other nodes stay idle (PROTOCOL 8).
        """
        state = self._states[tip]
        if state.is_sealed or state.membership.has_ended:
            return False
        if self.has_actions(state):
            return True
        items = self._system_items(state)
        return bool(items) and any(item_kind(item) != ITEM_EVIDENCE for item in items)

    def has_actions(self, state: ChainState) -> bool:
        """Return True if a block on top of `state` could include a pending action now.

        `state` must be the state after the block that a leader would extend. While that state and
        the node's estimate of the table's time stay the same, only new actions are looked at.
        """
        if self.final.membership.has_ended:
            self._due = _Due(state)
            return False
        if self._due.state is not state:
            self._due, computers = _Due(state), state.membership.computer_slots
            self._batch_wait.on_parent(
                state.result, computers, self._now_ms, self._delta_ms, state.membership.guest_count
            )
        if self._due.changes != self._mempool.changes:
            self._due = self._updated_due(self._due)
        if self._due.block_ms is None or self._due.block_ms > self._clock_ms:
            return False
        self._batch_wait.expire()
        return True

    def _updated_due(self, due: _Due) -> _Due:
        """Return `due` with the actions that the mempool has received since it was computed."""
        accounts, members = due.state.game.accounts, due.state.membership.members
        offset_ms = self._clock_ms - self._now_ms  # converts monotonic time to table time
        action_ms = due.action_ms
        for player in self._mempool.players_since(due.changes):
            member, account = members[player], accounts[player]
            if self._mempool.has(player, account.seq + 1) and not member.is_removed_guest:
                wait_ms = self._held_ms.get(player, 0)
                if member.guest and not self._has_first_call(due.state, player):
                    wait_ms = max(wait_ms, self._batch_wait.guests_until_ms)
                action_ms = earliest(action_ms, max(account.free_ms, wait_ms + offset_ms))
        if action_ms is None:
            return _Due(due.state, self._mempool.changes)
        wait_ms = self._batch_wait.until_ms(self._mempool)
        if self._built_ms is not None and self.validators.n == 1:
            # Its blocks are final at once, so it would otherwise execute its backlog in one step.
            wait_ms = max(wait_ms, self._built_ms + 1)
        block_ms = max(action_ms, wait_ms + offset_ms)
        return _Due(due.state, self._mempool.changes, action_ms, block_ms)

    def _has_first_call(self, state: ChainState, player: int) -> bool:
        actions = self._mempool.actions_after(player, state.game.accounts[player].seq)
        return any(self._batch_wait.is_first_call(state.game, action) for action in actions)

    def set_clocks(self, now_ms: int, clock_ms: int, delta_ms: int) -> bool:
        """Update the monotonic time, the validators' common time and the message delay estimate.

        Return True if the caller must check `has_actions` again. This happens when a pending action
        may enter a block only from a certain time, and either `clock_ms` has now reached that time
        or `clock_ms` has jumped relative to the monotonic time.
        """
        due_ms = self._due.block_ms
        before_ms, is_adjusted = self._clock_ms, clock_ms - now_ms != self._clock_ms - self._now_ms
        self._now_ms, self._clock_ms, self._delta_ms = now_ms, clock_ms, delta_ms
        if is_adjusted:
            self._due = _Due(self._due.state, block_ms=due_ms)
        return due_ms is not None and before_ms < due_ms and (is_adjusted or due_ms <= clock_ms)

    def eligible_ms(self) -> int | None:
        """Return the monotonic time at which the first delayed action becomes eligible for a block.

        Return None if no action is pending or one is eligible already.
        """
        due_ms = self._due.block_ms
        if due_ms is None or due_ms <= self._clock_ms:
            return None
        return self._now_ms + due_ms - self._clock_ms


class _Transition:
    """Applies the contents of one block to a fork of its parent's state."""

    def __init__(
        self,
        execution: Execution,
        parent: BlockHash,
        parent_state: ChainState,
        view: int,
        time_ms: int,
    ) -> None:
        self._chain_context, self._validators = execution.context, execution.validators
        self._parent_state, self._rate_limit = parent_state, RateLimit(parent_state)
        self.height, self.view, self.time_ms = parent_state.position.height + 1, view, time_ms
        self.game, self.beacon = parent_state.game.fork(), parent_state.beacon.fork()
        self.membership = parent_state.membership.fork()
        self.closed = dict(parent_state.closed)
        self.beacon.bind(parent)
        if parent_state.is_carried:
            self.game.continue_at(time_ms)
        self.game.begin_block(self.height, time_ms, can_close=False)
        self._stage = 0
        self._rolls: list[RollResult] = []
        self._roll_proofs: list[RollLogged] = []
        self._actions: list[tuple[int, int, tuple[Receipt, ...]]] = []
        self._member_operations: dict[int, int] = {}
        self._seating: list[Admit] = []  # the current action's operations that have added a guest

    def apply_item(self, item: bytes) -> str | None:
        """Apply a block entry other than an action. If invalid, change nothing and return why."""
        kind = item_kind(item)
        stage = {ITEM_EVIDENCE: 1, _DEAL_CERTIFICATE: 2, _SETTLEMENT: 3}.get(kind)
        if stage is None:
            return f"system item has unknown kind {kind}"
        if stage < self._stage:
            return "system items out of order"
        if kind == ITEM_EVIDENCE:
            error = self._convict(item)
        elif kind == _DEAL_CERTIFICATE:
            error = self.beacon.add_certificate(item)
        else:
            error = self._apply_settlement(item)
        if error is None:
            self._stage = stage
        return error

    def _convict(self, item: bytes) -> str | None:
        """Verify evidence of misbehavior and convict the offender. Return an error, or None.

        The evidence must be from the current or the previous epoch.
        """
        offender = find_offender(item, self.membership, self._validators, self._chain_context)
        return offender if isinstance(offender, str) else self.membership.convict(*offender)

    def _apply_settlement(self, item: bytes) -> str | None:
        settled = self.beacon.settle(item)
        if isinstance(settled, str):
            return settled
        for dealer in settled.faulty:
            # The settlement is valid even if the dealer has already been convicted.
            self.membership.convict(
                self.membership.validator_slots[dealer], OffenceKind.FALSE_DEALING
            )
        self._settle(settled)
        return None

    def _is_validator_change_due(self) -> bool:
        return is_validator_change_due(self.game, self.beacon, self.membership, self.time_ms)

    def _settle(self, settled: SettledRoll) -> None:
        for session in self.closed.pop(settled.roll):
            result = self.game.settle(session, settled.seed)
            self._rolls.append(result)
            record = RollLogged(
                session=result.serial, number=result.number, height=self.height, proof=settled.proof
            )
            self._roll_proofs.append(record)

    def _finish_removals(self) -> None:
        """Take removed members out of the sessions whose rolls this block has settled.

        A member that is removed during a roll keeps its seat until that roll is settled.
        """
        game = self.game
        sessions = [session for roll in self._rolls if (session := game.sessions[roll.session])]
        for slot, member in enumerate(self.membership.members):
            if member.removed and any(slot in session.seat_of for session in sessions):
                game.evict(slot)

    def apply_actions(self, actions: Sequence[Action]) -> str | None:
        """Apply actions in order. Return an error message if they make the block invalid."""
        game = self.game
        self._chain_context.charge_execution(len(game.accounts), [each.weight for each in actions])
        if self._rolls:
            self._finish_removals()
        if game.clock.is_over(game.params):
            self.membership.end()
        # Decide this after the last system item, because any settlement can remove a dealer.
        has_dice = self.beacon.can_close() and not self._is_validator_change_due()
        # A full block may lack actions on which validators insist (PROTOCOL 12.5).
        game.can_close = has_dice and not is_full(actions, self.membership)
        players = {action.player: None for action in actions}
        rank = {player: i for i, player in enumerate(rotation(players, self.height))}
        last_rank = index = 0
        for action in actions:
            if rank[action.player] < last_rank:
                return "actions out of order"
            last_rank = rank[action.player]
            if action.seq != game.accounts[action.player].seq + 1:
                return f"action {action.seq} of player {action.player} is out of sequence"
            free_ms = game.accounts[action.player].free_ms
            if free_ms > self.time_ms:
                return (
                    f"player {action.player} is rate limited for another "
                    f"{free_ms - self.time_ms} ms"
                )
            game.next_seq(action.player)
            self._actions.append((action.player, action.seq, self._apply(action, index)))
            index += len(action.operations)
        return None

    def _apply(self, action: Action, first: int) -> tuple[Receipt, ...]:
        """Apply an action's operations. `first` is the index of its first one in the block."""
        game, player, operations = self.game, action.player, action.operations
        numbered = enumerate(operations, first)
        receipts = [self._apply_one(player, operation, index) for index, operation in numbered]
        account = game.accounts[player]  # `next_seq` has copied it.
        self._rate_limit.charge(account, action, self.time_ms, self._seating)
        self._seating.clear()
        return tuple(receipts)

    def _apply_one(self, player: int, operation: AnyOperation, index: int) -> Receipt:
        member, kind = self.membership.members[player], type(operation)
        if member.removed:
            return Receipt(ReceiptCode.REMOVED)
        if member.guest and kind in NOT_FOR_GUESTS:
            return Receipt(ReceiptCode.GUEST)
        if kind in MEMBER_OPERATIONS:
            return self._apply_member(player, operation)
        receipt = apply_to_game(self.game, self.membership, player, operation, index)
        if receipt.code and receipt.code == ReceiptCode.NO_DICE and self._is_validator_change_due():
            return Receipt(ReceiptCode.VALIDATORS_CHANGING)
        return receipt

    def _apply_member(self, player: int, operation: AnyOperation) -> Receipt:
        count = self._member_operations.get(player, 0)
        if count >= MEMBER_OPERATIONS_MAX:
            return Receipt(ReceiptCode.TOO_MANY_OPERATIONS, (MEMBER_OPERATIONS_MAX,))
        self._member_operations[player] = count + 1
        identity, context = self.membership.members[player].identity, self._chain_context
        match operation:
            case NextKeys() if not are_keys_proven(
                operation.keys, operation.proof, identity, context.chain_id, context.verify
            ):
                return Receipt(ReceiptCode.KEYS_IN_USE)
            case Admit():
                return self._admit(player, operation)
            case Remove() | RemoveGuests():
                return self._remove(player, operation)
            case _ if isinstance(operation, PlainOperation):
                before, was_due = self.membership.fork(), self._is_validator_change_due()
                receipt = self.membership.apply(player, operation, self.time_ms)
                # A due change blocks rolls. A validator that could call it off, again and again,
                # would decide in which blocks the dice can be rolled (PROTOCOL 13.2).
                if was_due and before.may_approve(player) and not self._is_validator_change_due():
                    self.membership, receipt = before, Receipt(ReceiptCode.VALIDATORS_CHANGING)
                return receipt
            case _:
                raise AssertionError(f"{operation} is not a membership operation")

    def _remove(self, player: int, motion: Removal) -> Receipt:
        if refusal := self.membership.validate_removal(player, motion):
            return refusal
        if self.membership.would_pass(player, motion, self.time_ms):
            for target in self.membership.targets_of(motion):
                self.game.evict(target)
        self.membership.approve_motion(player, motion, self.time_ms)
        return DONE

    def _admit(self, player: int, operation: Admit) -> Receipt:
        join, stack = operation.join, operation.stack
        params = self._chain_context.params
        if params.join_rule == JoinRule.CLOSED:
            return Receipt(ReceiptCode.CLOSED_TABLE)
        if not self.membership.may_approve(player):
            return Receipt(ReceiptCode.NOT_A_VALIDATOR)
        if len(join) == DIGEST_BYTES:
            applicant = self.membership.find_applicant(join)
        else:
            applicant = verify_join_request(
                join, self._chain_context.chain_id, self._chain_context.verify
            )
        is_outdated = any(n != len(self.membership.removed_guests) for n in operation.removals)
        if applicant is None or is_outdated:
            return Receipt(ReceiptCode.JOIN_INVALID)
        if key_id(applicant.identity) in params.barred:
            return Receipt(ReceiptCode.REMOVED)
        applicant = replace(applicant, opening_stack=0, replaces=operation.replaces)
        if applicant.replaces:
            return self._restore_seat(player, applicant)
        if stack > (stack_max := max(params.buy_in, OPENING_STACK_MAX)):
            return Receipt(ReceiptCode.STACK_TOO_LARGE, (stack, stack_max))
        if not self.game.has_room(stack):
            return Receipt(ReceiptCode.TABLE_FULL, (len(self.game.accounts),))
        applicant = replace(applicant, opening_stack=stack)
        is_enough = needs_one_approval(applicant, params)
        slot = self.membership.approve(player, applicant, is_enough=is_enough)
        if isinstance(slot, Receipt):
            return slot
        admitted = self.game.admit(stack)
        assert admitted == slot, f"account {admitted} was created for member {slot}"
        if applicant.guest:
            self._seating.append(operation)
        return DONE

    def _restore_seat(self, player: int, applicant: Member) -> Receipt:
        """Record the approval by `player` to give a guest's seat and chips to a new key.

        Once a majority of the validators has approved, the new key (`applicant`) is admitted and
        the guest's old key is removed.
        """
        if refusal := self.membership.validate_applicant(applicant):
            return refusal
        (old,) = applicant.replaces
        is_moved = self.membership.rules_version >= SEAT_MOVES_RULES
        if not self.game.has_room(0 if is_moved else self.game.chips_of(old)):
            return Receipt(ReceiptCode.TABLE_FULL, (len(self.game.accounts),))
        membership = self.membership.fork()
        slot = membership.approve(player, applicant)
        if isinstance(slot, Receipt):
            self.membership = membership
            return slot
        admitted = self.game.hand_over(old) if is_moved else self._buy_in_again(old)
        if admitted is None:
            return Receipt(ReceiptCode.DICE_ARE_OUT)
        assert admitted == slot, f"account {admitted} was created for member {slot}"
        self.membership = membership
        return DONE

    def _buy_in_again(self, old: int) -> int | None:
        """Restore a seat under rules version 19: unseat `old`, and mint as many chips as they have.

        Returns the new account's number, or None if a roll keeps `old` from leaving.
        """
        game = self.game
        if game.awaits_dice(old):
            return None
        game.evict(old)
        admitted = game.admit(game.chips_of(old))
        # A new key must not renew the limit on rebuys. `admit` created this account in this block.
        game.accounts[-1].rebuys = game.accounts[old].rebuys
        return admitted

    def _carried_sessions(self) -> tuple[int, ...]:
        """Return the sessions whose betting an earlier table closed, and that have no roll yet."""
        if self.beacon.next_roll:
            return ()
        sessions = enumerate(self.game.sessions)
        return tuple(slot for slot, each in sessions if each and each.phase == Phase.CLOSED)

    def finish(self) -> ChainState:
        """Finish executing the block, and return the resulting state.

        This closes betting in each session whose roll was requested in the block. It also ends the
        epoch if a validator change is due and no roll is pending.
        """
        carried = self._carried_sessions()
        closed = self.game.end_block()
        if carried and self.beacon.can_close():
            closed = tuple(sorted(closed + carried))
        if closed:
            self.closed[self.beacon.close(self.height)] = closed
        flags = BlockFlag.PLAIN
        next_validator_keys: tuple[bytes, ...] = ()
        if not (self.closed or carried) and self._is_validator_change_due():
            flags = BlockFlag.SEAL
            self.membership.seal(self.time_ms)
            next_validator_keys = self.membership.validators(self._chain_context.chain_id).keys
            self.beacon = BeaconState.genesis(self._chain_context.beacon_context(self.membership))
        result = BlockResult(
            self.height,
            self.time_ms,
            tuple(self._actions),
            tuple(self._rolls),
            closed,
            next_validator_keys,
            tuple(self.game.failures),
        )
        seed = self._parent_state.position.leader_seed
        position = BlockPosition(self.height, self.view, self.time_ms, flags, seed)
        parts = position, self.closed, self.game, self.membership, self.beacon
        return assemble_state(*parts, result=result, rolls=tuple(self._roll_proofs))


def find_offender(
    proof: bytes, membership: Membership, validators: Validators, context: ChainContext
) -> tuple[int, OffenceKind] | str:
    """Verify evidence, and return the offender's slot and offence or an error message.

    The evidence must be from the epoch of `membership`, whose validator set is `validators`, or
    from the epoch before it.
    """
    epoch = epoch_of(proof)
    if isinstance(epoch, str):
        return epoch
    epoch_validators = validators if epoch == membership.epoch else None
    if epoch == membership.epoch - 1:
        epoch_validators = membership.previous_validators()
    if epoch_validators is None:
        return f"evidence from epoch {epoch} is not valid in epoch {membership.epoch}"
    offence = verify_evidence(proof, epoch_validators, context.chain_id, epoch, context.verify)
    if isinstance(offence, str):
        return offence
    if epoch_validators is validators:
        return membership.validator_slots[offence.offender], offence.kind
    key = epoch_validators.keys[offence.offender]
    [slot] = [
        slot
        for slot, member in enumerate(membership.members)
        if any(old.consensus_key == key for old in member.previous_keys)
    ]
    return slot, offence.kind


def item_kind(item: bytes) -> int:
    """Return the kind of an encoded system item, which is its first field, or 0 if malformed."""
    return item[1] if len(item) > 1 and 0x80 < item[0] < 0x98 and item[1] < 24 else 0
