"""The trio event loop that drives the replica and performs its effects (PROTOCOL 9).

Only this loop passes inputs to the replica. Each step collects frames and link changes from the
mesh and operations from clients, and hands them over in batches. It then writes all resulting
records in one commit, and sends the messages that depend on them afterwards. The loop blocks only
on the disk. Reports on the running node are in `reporting.py`.
"""

import logging
import operator
import os
import time
from collections import defaultdict, deque
from collections.abc import Callable, Container, Iterable, Sequence
from functools import partial
from typing import Protocol, assert_never

import trio

from consensus.crypto.signing import SigningKey, verify
from consensus.light_client import FinalHeader
from consensus.protocol.effects import (
    Committed,
    Halt,
    LogRecord,
    Now,
    PeerFault,
    RequestEntropy,
    Send,
)
from consensus.vss.keys import BoxKey
from node.clock import monotonic_ms, wall_clock_ms
from node.errors import ErrorCode, OperatorError, RemovedError, TableClosedError
from node.game.receipts import Receipt, ReceiptCode, RollResult
from node.network.address_book import AddressBook, genesis_entries
from node.network.announcer import AddressAnnouncer
from node.network.mesh import Contact, LinkSetup, Mesh
from node.replica.effects import (
    BlockExecuted,
    DiceRevealed,
    PeerId,
    ReplicaEffect,
    StateSyncCompleted,
    SubmissionResult,
    partition_effects,
)
from node.replica.key_ring import EpochKeys
from node.replica.membership import MEMBER_OPERATIONS, genesis_members
from node.replica.mempool import AnyOperation
from node.replica.peer_budget import Stopwatch
from node.replica.replica import Replica, Setup
from node.replica.state import ChainState
from node.runtime.departure import Departure
from node.runtime.events import (
    BlockFinalized,
    EventDispatcher,
    Halted,
    LinkChanged,
    PeerBanned,
    StateSynced,
)
from node.runtime.guest_actions import GuestActions, Outcome, refusal
from node.runtime.health import HealthMonitor
from node.runtime.peer_limits import FAULTS_PER_MINUTE_MAX, FaultMeter
from node.runtime.recent_blocks import RecentBlocks
from node.runtime.statistics import RuntimeCounters
from node.runtime.submissions import Callback, PendingSubmissions
from node.storage.keystore import Keys
from node.storage.table_file import Table, params_of
from node.texts import Text, Wording
from node.views.table import ROLLS_SHOWN, PlayerViews
from node.views.unapproved import bet_refusal, guest_bet_refusal
from node.watched import Watched
from transport.base import Address
from transport.wakeup import Wakeup

log = logging.getLogger(__name__)

BATCH_FRAMES_MAX = 100
"""Maximum number of received frames that one step of the event loop processes.

The frames of a step share one write to the disk. The limit keeps the latency of a step low.
"""
STEPS_WITHOUT_YIELD_MAX = 4
"""While input keeps arriving, the event loop yields to other tasks after this many steps."""
ENTROPY_BYTES_MAX = 1024
ROLLS_KEPT = 256
"""The number of recent rolls kept for table views, for all sessions together."""
PAID_BETS_KEPT = 32_000
"""If the kept rolls have decided more bets than this, only the last `ROLLS_SHOWN` need to stay."""
PAID_BETS_MAX = 4 * PAID_BETS_KEPT
"""Beyond this many, only the last roll needs to stay. With its view, a bet takes 300 bytes."""
SHUTDOWN_LINGER_SECONDS = 1
"""How long the node of a removed member keeps its links open once it is no longer needed.

The delay lets its last replies be sent.
"""
CHECKPOINT_WAITS_SECONDS = (0.1, 0.1, 0.3, 0.5)
"""Successive waits before the journal is checkpointed.

The checkpoint happens after the first wait without a write, or after the last wait in any case.
Their sum bounds how far other readers of the store lag behind the node.
"""


class Journal(Protocol):
    """Durable storage for the replica's log records."""

    def append(self, records: Sequence[LogRecord]) -> None:
        """Write the records atomically, and return only when they are durable."""
        ...

    def checkpoint(self) -> None:
        """Checkpoint all durable records into the store that other programs read."""
        ...


def replica_setup(table: Table, keys: Keys, *, slots: int = 0) -> Setup:
    """Return the replica's setup: the genesis members, table parameters and local keys.

    `slots` is the current number of members according to this node's address book.
    """
    descriptor = table.descriptor
    return Setup(
        chain_id=table.chain_id,
        members=genesis_members(descriptor),
        validator_slots=descriptor.validators,
        params=params_of(table),
        identity=keys.identity,
        keys=EpochKeys(keys.consensus, BoxKey(keys.dealing_secret)),
        make_signer=SigningKey,
        verify=verify,
        start=table.start,
        slot_count=slots,
        stopwatch=Stopwatch(time.perf_counter_ns),
    )


def keep_rolls(kept: deque[RollResult], new: Iterable[RollResult]) -> None:
    """Append `new` to `kept`, and drop the oldest rolls beyond the limits on their bets."""
    kept.extend(new)
    for rolls_min, bets_max in (ROLLS_SHOWN, PAID_BETS_KEPT), (1, PAID_BETS_MAX):
        while len(kept) > rolls_min and sum(len(roll.bets) for roll in kept) > bets_max:
            kept.popleft()


class ProtocolRuntime:
    """The event loop of one table: connects its replica to the network, the disk and clients.

    Only `run`, `submit` and `forward` wait; the other methods return immediately. Other code may
    read `replica` but must not pass inputs to it.
    """

    def __init__(
        self,
        replica: Replica,
        journal: Journal,
        table: Table,
        links: LinkSetup,
        *,
        events: EventDispatcher | None = None,
        earlier_players: Callable[[], Container[str]] = tuple,
        book: AddressBook | None = None,
        wall_ms: Callable[[], int] = wall_clock_ms,
        resume: Callable[[], Replica] | None = None,
        is_restart_due: Callable[[], bool] = lambda: False,
        on_sync: Callable[[Now, int], None] = lambda _start, _duration_ms: None,
        counters: RuntimeCounters | None = None,
        rolls: Iterable[RollResult] = (),
    ) -> None:
        """Take ownership of a replica. From now on only the runtime passes inputs to it.

        Args:
            replica: The replica, not yet started.
            journal: Stores the replica's records.
            table: The table file's contents.
            links: How this node links to its peers.
            events: Receives the table's events.
            earlier_players: Returns the `name_key` of everyone who has played in the group before.
            book: The members' addresses. Defaults to those in the table file.
            wall_ms: Returns the wall-clock time in milliseconds.
            resume: Builds a new replica from the journal.
            is_restart_due: Returns True when the current run of the replica has become long. The
                replica is then rebuilt with `resume` as soon as it is idle.
            on_sync: Called after each write to the disk, with its start and its duration in ms.
            counters: Counters restored from earlier runs of the node.
            rolls: Rolls settled before this start.
        """
        self.table = table
        self._wakeup = Wakeup()
        self.book = book or AddressBook(table.chain_id, genesis_entries(table))
        contacts = [Contact(slot, *member) for slot, member in enumerate(self.book.members)]
        self.mesh = Mesh(table, contacts, self.book, links, self._wakeup.wake)
        self.events = EventDispatcher() if events is None else events
        self.earlier_players = earlier_players
        self.members_changed = Watched(0)
        """A counter that grows when the membership changes, so that tasks can wait for that.

        It covers the members, the validators, the join requests, and locking or ending the table.
        """
        self._is_suspended = self._must_greet = False
        self.on_suspension: Callable[[bool], None] = lambda _is_suspended: None
        """Called when the event loop begins or ceases to hold the replica still."""
        self.unapproved_names: Callable[[], Sequence[str]] = tuple
        """Returns the names of the computers because of which no new bet may reach the replica."""
        self.halted: str | None = None
        """The reason why this node halted, for a developer, or None if it has not."""
        self.halt_text: Wording = ""
        """The same for the player, or ""."""
        self.bound_addresses: tuple[Address, ...] = ()
        """The addresses on which the node listens; empty until it has started."""
        self.ended = trio.Event()
        """Set when the event loop has stopped."""
        self.newest_block: Committed | None = None
        """The block finalized last. The journal may not have its certificate yet."""
        self.replica = replica
        self.recent_blocks = RecentBlocks()
        self.on_block: Callable[[Committed, ChainState], None] = lambda _block, _state: None
        """Called with each final block and the state after it, before any client hears of it."""
        replica.on_final = self._on_final
        self._resume = resume
        self._is_restart_due = is_restart_due
        self._on_sync = on_sync
        self._journal = journal
        self._wall_ms = wall_ms
        self.counters = counters or RuntimeCounters()
        self.counters.history.owner = links.credentials.identity.hex()
        self._fault_meters = defaultdict[int, FaultMeter](FaultMeter)
        self.health = HealthMonitor(self.events)
        self.announcer = AddressAnnouncer(self.book, self.mesh)
        self._written = trio.Event()
        self.submissions = PendingSubmissions(self._wakeup.wake, self.counters)
        self._guest_actions = GuestActions(self._wakeup.wake)
        self.departure = Departure(lambda: self.replica, self.mesh.is_up, self.submit)
        self.rolls: deque[RollResult] = deque(rolls, maxlen=ROLLS_KEPT)
        self.player_views = PlayerViews(table.descriptor)
        self._scope = trio.CancelScope()
        self._last_membership: tuple[object, ...] = (None, None, None)

    async def run(
        self,
        listen: Address,
        task_status: trio.TaskStatus[list[Address]] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run the node until it is stopped or cancelled.

        Reports the bound addresses through `task_status` as soon as peers can connect.

        Raises:
            OperatorError: Listening or a disk write failed. It is wrapped in an exception group.
            RemovedError: The local member was removed, and the table no longer needs this node.
        """
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    bound_addresses = await nursery.start(self.mesh.run, listen)
                    self.bound_addresses = tuple(bound_addresses)
                    task_status.started(bound_addresses)
                    nursery.start_soon(self._wakeup.run_timer)
                    nursery.start_soon(self._checkpoint_periodically)
                    await self._event_loop()
                    self._journal.checkpoint()
                    nursery.cancel_scope.cancel()  # A halted node closes all of its links.
                if self.halted is None:
                    raise RemovedError(self.table.descriptor.name)
                await trio.sleep_forever()
        finally:
            self.submissions.close(TableClosedError)
            self._guest_actions.fail_all()
            self.ended.set()

    def stop(self) -> None:
        """Request a graceful shutdown of `run`."""
        self._scope.cancel()

    @property
    def is_suspended(self) -> bool:
        """While True, the replica stands still: it gets no input, and sends nothing."""
        return self._is_suspended

    @is_suspended.setter
    def is_suspended(self, is_suspended: bool) -> None:
        if is_suspended != self._is_suspended:
            self._is_suspended, self._must_greet = is_suspended, not is_suspended
            self._wakeup.wake()

    def flush(self) -> None:
        """Write the journal records that are still in memory. Call this before shutdown.

        Records that are not urgent normally wait to be written together with the node's next vote.
        """
        for persist in self.replica.flush():
            self._journal.append(persist.records)

    # Called by clients.

    async def submit(self, operations: Sequence[AnyOperation]) -> list[SubmissionResult]:
        """Submit operations, and return their results in order once each is refused or final.

        If the call is cancelled or fails partway, the operations already submitted still take
        effect. Only their results are lost.

        Raises:
            OperatorError: Too many operations are pending, or the node stopped first. Or there are
                `unapproved_names`, so that only the operations other than bets were submitted.
        """
        return await self.submissions.submit(operations)

    async def forward(self, envelope: bytes) -> Outcome:
        """Forward an action that a member signed elsewhere, and return its finalized result.

        The same envelope may be sent again, because it executes at most once.

        Raises:
            OperatorError: The action is invalid, contains membership operations, or was not
                finalized before a timeout or shutdown, or this node does not know its result.
        """
        action = self.replica.verify_action(envelope)
        if isinstance(action, str):
            raise OperatorError(f"invalid action: {action}", ErrorCode.INVALID)
        if any(type(operation) in MEMBER_OPERATIONS for operation in action.operations):
            raise OperatorError(
                "invalid action: guests cannot vote or manage the table; "
                "ask a player who runs a node",
                ErrorCode.INVALID,
            )
        final = self.replica.final
        final_seq = final.game.accounts[action.player].seq
        if action.seq > final_seq and final.membership.has_ended:
            return refusal(action, Receipt(ReceiptCode.GAME_OVER))
        if action.seq > final_seq and final.membership.members[action.player].is_removed_guest:
            return refusal(action, Receipt(ReceiptCode.REMOVED))
        return await self._guest_actions.forward(action, final_seq)

    def submit_nowait(self, operation: AnyOperation, callback: Callback) -> int:
        """Submit an operation without waiting, and return the ticket number of its result.

        The event loop calls `callback` with the result. The callback must not block, but it may
        submit more operations. Operations submitted before the loop's next step are signed
        together, as one action.

        Raises:
            OperatorError: 65,536 operations are already pending, or the node has stopped.
        """
        return self.submissions.submit_nowait(operation, callback)

    def sync_members(self) -> None:
        """Update the address book and the mesh from the finalized membership."""
        membership = self.replica.final.membership
        current = (
            membership.members, membership.join_requests, membership.validator_slots,
            membership.is_locked, membership.has_ended, membership.is_hall,
        )  # fmt: skip
        if all(map(operator.is_, current, self._last_membership, strict=False)):
            return
        self._last_membership = current
        self.book.set_members(
            [(member.identity, member.nickname) for member in membership.members],
            guests=(member.identity for member in membership.members if member.guest),
        )
        contacts = [
            Contact(
                slot,
                member.identity,
                member.nickname,
                discharged=membership.is_discharged(slot),
                guest=bool(member.guest),
                is_follower=slot not in membership.validator_slots,
            )
            for slot, member in enumerate(membership.members)
        ]
        hints = self.book.members[len(contacts) :]
        contacts += [
            # A hint without addresses counts as a guest until the state shows otherwise.
            Contact(slot, identity, nickname, guest=not self.book.addresses_of(identity))
            for slot, (identity, nickname) in enumerate(hints, len(contacts))
        ]
        self.members_changed.set(self.members_changed.value + 1)
        self.mesh.update(contacts)

    @property
    def guest_actions_pending(self) -> int:
        """The number of actions that this node has forwarded for phones, and that are not final."""
        return len(self._guest_actions)

    @property
    def progress(self) -> tuple[int, int]:
        """The height of the last finalized block, and the number of rolls this node has settled."""
        return self.replica.final.height, self.counters.counts.rolls

    # The event loop.

    def now(self) -> Now:
        """Return the current monotonic and wall-clock time."""
        return Now(monotonic_ms(), self._wall_ms())

    async def _event_loop(self) -> None:
        """Drive the replica until it halts, or its member is removed and no longer needed.

        An exception is logged, and ends the loop.
        """
        try:
            now = self.now()
            self.counters.started_ms = now.mono_ms
            self._perform(self.replica.start(now), now)
            self.health.check(self.replica, self.halt_text)
            steps = 0
            while self.halted is None and not self.replica.is_done:
                steps += 1
                if self.is_suspended:
                    await self._stand_still()
                    continue
                has_input = self.mesh.has_input or self._must_greet
                if not (has_input or self._can_submit or self._guest_actions.queued):
                    steps = 0
                    await self._wakeup.wait(self.replica.deadline_ms)
                elif steps % STEPS_WITHOUT_YIELD_MAX == 0:
                    await trio.lowlevel.checkpoint()
                self._step()
                if self._is_restart_due() and self._is_idle:
                    now = self.now()
                    self._perform(self._restart_replica(now), now)
            if self.halted is None:
                log.info("stopping because the local member was removed from the table")
                await trio.sleep(SHUTDOWN_LINGER_SECONDS)
        except Exception:
            log.critical(
                "stopping after a failure in the replica, disk or event loop", exc_info=True
            )
            raise

    async def _stand_still(self) -> None:
        log.info("voting suspended height=%d", self.replica.final.height)
        self.on_suspension(self.is_suspended)
        while self.is_suspended:
            await self._discard_input()
        log.info("voting resumed height=%d", self.replica.final.height)
        self.on_suspension(self.is_suspended)

    async def _discard_input(self) -> None:
        """Drop the frames that reach a suspended node, and wait. Operations stay queued."""
        self.mesh.take(BATCH_FRAMES_MAX)
        for peer, up in self.mesh.take_changes():
            self.events.publish(LinkChanged(peer, up))
        if self.mesh.has_input:
            await trio.lowlevel.checkpoint()
        else:
            await self._wakeup.wait(None)

    async def _checkpoint_periodically(self) -> None:
        """Checkpoint the journal when writes pause, or at the latest one second after a write."""
        while True:
            await self._written.wait()
            for seconds in CHECKPOINT_WAITS_SECONDS:
                commits = self.counters.commits
                await trio.sleep(seconds)
                if commits == self.counters.commits:
                    break
            self._written = trio.Event()
            self._write(self._journal.checkpoint, self.now())

    def _write(self, write: Callable[[], None], now: Now) -> None:
        """Perform a write to the disk, and report how long it blocked the event loop."""
        started_ns = time.perf_counter_ns()
        try:
            write()
        finally:  # Otherwise the wait for a write that fails would look like a sleep.
            self._on_sync(now, (time.perf_counter_ns() - started_ns) // 1_000_000)

    def _step(self) -> None:
        """Pass all queued inputs to the replica, then perform the resulting effects."""
        if self.is_suspended:
            return
        replica = self.replica
        now = self.now()
        effects = self._handle_link_changes(now)
        if self._must_greet:
            self._must_greet = False
            effects += self._report_links(now)
        if frames := self.mesh.take(BATCH_FRAMES_MAX):
            effects += self._receive(frames, now)
        if self._can_submit or self._guest_actions.queued:
            self._withhold_bets()
        if self._can_submit:
            effects += replica.submit(self.submissions.take(), now)
        if self._guest_actions.queued:
            effects += replica.forward(self._guest_actions.take(), now)
        deadline_ms = replica.deadline_ms
        if deadline_ms is not None and deadline_ms <= now.mono_ms:
            effects += replica.handle_deadline(now)
        self.counters.steps += 1
        if effects:
            self._perform(effects, now)
        self.mesh.throttle(self.replica.budget.postponed)
        self.health.check(self.replica, self.halt_text)

    def _withhold_bets(self) -> None:
        """Refuse the queued bets if the table has an unapproved computer (PROTOCOL 15.1).

        A bet can wait in a queue while the node catches up, so no earlier check would be enough.
        """
        if names := self.unapproved_names():
            code = ErrorCode.UNAPPROVED_COMPUTERS
            self.submissions.refuse_bets(partial(OperatorError, bet_refusal(names), code))
            self._guest_actions.refuse_bets(partial(OperatorError, guest_bet_refusal(names), code))

    def _receive(self, frames: Sequence[tuple[PeerId, bytes]], now: Now) -> list[ReplicaEffect]:
        return self.replica.receive(frames, now)

    @property
    def _can_submit(self) -> bool:
        """True if operations are queued, and the local player is a member in the final state.

        A newcomer's operations stay queued until its node has caught up with its admission.
        """
        return bool(self.submissions.queued) and self.replica.player is not None

    def _handle_link_changes(self, now: Now) -> list[ReplicaEffect]:
        """Publish the mesh's link changes, and notify the replica of each."""
        effects: list[ReplicaEffect] = []
        for peer, up in self.mesh.take_changes():
            self.events.publish(LinkChanged(peer, up))
            if up:
                effects += self.replica.peer_up(peer, now, is_slow=self.mesh.is_slow(peer))
            else:
                effects += self.replica.peer_down(peer, now)
        return effects

    def _perform(self, effects: Sequence[ReplicaEffect], now: Now) -> None:
        """Perform effects in order, except that all records of a step are committed first.

        A record may become durable earlier than its position requires, but never later. The node
        therefore never sends a message whose record a crash could lose.

        The commit runs inline instead of in a thread for three reasons. A thread switch would add
        half of the commit's own CPU time (0.1 to 0.2 ms). Frames that arrive meanwhile wait in the
        sockets and share the next commit. And a table view can never show state that is not yet
        durable.
        """
        if self.is_suspended:  # A replica has to start even at a table that the node has left.
            effects = [effect for effect in effects if not isinstance(effect, Send)]
        early_sends, records, answers, others = partition_effects(effects)
        for send in early_sends:
            self.mesh.send(send.to, send.frame)
        if records:
            self.mesh.flush()
            self._write(partial(self._journal.append, records), now)
            self._written.set()
            self.counters.commits += 1
            self.counters.records += len(records)
        if answers:
            self.submissions.answer(answers)
        follow_up: list[ReplicaEffect] = []
        envelopes: tuple[bytes, ...] = ()
        has_rolled = False
        for effect in others:
            match effect:
                case Send():
                    self.mesh.send(effect.to, effect.frame)
                case Committed(height=height, header=header):
                    self.newest_block, envelopes = effect, effect.body.actions
                    event = BlockFinalized(height, effect.hash, header.time_ms, len(envelopes))
                    self.events.publish(event)
                case BlockExecuted():
                    self._guest_actions.on_block_executed(effect.result, envelopes)
                    self._on_block_executed(effect)
                    has_rolled = has_rolled or bool(effect.result.rolls)
                case DiceRevealed():
                    self.events.publish(effect)
                case RequestEntropy(size):
                    assert 0 < size <= ENTROPY_BYTES_MAX, f"invalid entropy request of {size} bytes"
                    follow_up += self.replica.entropy(os.urandom(size), now)
                case PeerFault(peer, fault):
                    self._report_fault(peer, fault, now)
                case Halt(reason):
                    self._halt(reason)
                case StateSyncCompleted(height):
                    follow_up += self._restart_after_state_sync(height, now)
                case _:
                    assert_never(effect)
        self.mesh.flush()
        if has_rolled:
            # A player who has seen the dice may request their proof right away.
            self._write(self._journal.checkpoint, now)
        if follow_up:
            self._perform(follow_up, now)

    def _report_fault(self, peer: PeerId, fault: str, now: Now) -> None:
        """Count and log a protocol fault by `peer`, and ban the peer if it has too many."""
        self.counters.count_fault(fault)
        members = self.book.members
        name = members[peer][1] if peer < len(members) else None
        log.warning("fault peer=%s reason=%s", name, fault)
        if self._fault_meters[peer].record_fault(now.mono_ms):
            reason = f"{FAULTS_PER_MINUTE_MAX} faults in a minute, last: {fault}"
            self.mesh.ban_temporarily(peer, reason)
            self.events.publish(PeerBanned(peer, fault))

    def _restart_after_state_sync(self, height: int, now: Now) -> list[ReplicaEffect]:
        """Restart the replica from a downloaded state, which the journal already contains."""
        log.info("state sync finished height=%d", height)
        self.submissions.fail_all()
        self._guest_actions.fail_all()
        effects = self._restart_replica(now)
        self.events.publish(StateSynced(height))
        return effects

    def _restart_replica(self, now: Now) -> list[ReplicaEffect]:
        """Rebuild the replica from the journal, and notify it of the links that are up."""
        assert self._resume is not None, "restarting the replica requires a resume function"
        self.flush()
        self.replica = self._resume()
        self.replica.on_final = self._on_final
        self._guest_actions.requeue()
        self.sync_members()
        return self.replica.start(now) + self._report_links(now)

    def _report_links(self, now: Now) -> list[ReplicaEffect]:
        """Tell the replica which links are up, so that it resends what a peer may have missed."""
        effects: list[ReplicaEffect] = []
        for slot, peer in enumerate(self.mesh.statistics()):
            if peer.up and slot != self.replica.player:
                effects += self.replica.peer_up(PeerId(slot), now, is_slow=self.mesh.is_slow(slot))
            elif slot in self.replica.linked:
                effects += self.replica.peer_down(PeerId(slot), now)
        return effects

    @property
    def _is_idle(self) -> bool:
        """True if nothing is in progress that a restart of the replica would interrupt."""
        return self.replica.is_quiet and not (len(self.submissions) or self._guest_actions.queued)

    def _on_final(self, block: Committed, state: ChainState, seal: FinalHeader | None) -> None:
        self.recent_blocks.add(block, state, seal)
        self.on_block(block, state)

    def _on_block_executed(self, executed: BlockExecuted) -> None:
        """Update statistics, recent rolls and membership for an executed block, and publish it."""
        was_alarmed = self._is_alarmed
        self.counters.count_result(executed.result)
        if self._is_alarmed and not was_alarmed:
            log.warning("dice fairness alarm height=%d", executed.height)
        for failure in executed.result.failures:
            log.error(
                "game failed and its bets were refunded height=%d reason=%s",
                executed.height,
                failure,
            )
        if self.counters.is_scan_due(executed.result.time_ms):
            self.counters.scan_sessions(self.replica.final.game.sessions, executed.result.time_ms)
        if executed.result.rolls:
            keep_rolls(self.rolls, executed.result.rolls)
        final = self.replica.final
        game = final.game if final.height == executed.height else None
        self.counters.history.add(executed.result, game, final.membership.members)
        self.sync_members()
        if game is not None:  # Later blocks of this step could still have the guests' results.
            self._guest_actions.refuse_removed(final.membership)
        if self.replica.final.membership.has_ended:
            self._guest_actions.fail_all()
        self.events.publish(executed)

    @property
    def _is_alarmed(self) -> bool:
        meter = self.counters.fairness
        return meter is not None and meter.is_alarmed

    def _halt(self, reason: str) -> None:
        log.critical("halted reason=%s", reason)
        self.halted = reason
        text = Text("record_false") if self.replica.is_record_false else Text("record_disputed")
        self.halt_text = text
        self.events.publish(Halted(reason))
        self.submissions.close(partial(OperatorError, text))
        self._guest_actions.fail_all()
