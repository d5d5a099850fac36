"""The one owner of the replica: inputs in batches, effects in order, on trio (PROTOCOL 9).

Nothing else touches the replica. Frames and link changes are pulled from the mesh, operations from
whoever submits; each turn of the loop takes what has gathered, hands it over, makes everything that
is to be durable durable in one commit, and only then sends. The loop waits for nobody but the disk.
"""

import logging
import operator
import os
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import asdict
from functools import partial
from typing import Protocol, assert_never

import trio

from consensus.crypto.signing import key_id
from consensus.protocol.effects import (
    Committed,
    Halt,
    LogRecord,
    Now,
    PeerFault,
    RequestEntropy,
    Send,
)
from consensus.protocol.messages import FrameType
from node.errors import LeftTableError, NodeEndedError, OperatorError
from node.game.operations import bets_of
from node.game.receipts import RollResult
from node.network.address_book import AddressBook, founders_of
from node.network.admission import AdmissionServer
from node.network.invite import Invite
from node.network.mesh import Contact, Mesh
from node.replica.effects import (
    Answer,
    PeerId,
    Played,
    Rebased,
    ReplicaEffect,
    Submission,
    sort_effects,
)
from node.replica.membership import MEMBER_OPERATIONS, member_facts
from node.replica.mempool import AnyOperation
from node.replica.rate_limit import TokenBucket
from node.replica.replica import Replica
from node.runtime.events import (
    AskingChanged,
    ClockChanged,
    EventDispatcher,
    Final,
    Halted,
    Leapt,
    LinkChanged,
    PeerHeldOff,
    VoteChanged,
)
from node.runtime.guest_actions import GuestActions, Outcome
from node.runtime.personal_limits import DayBalance, PersonalLimits
from node.runtime.statistics import RuntimeCounters, RuntimeStatistics, SavedStatistics
from node.runtime.submissions import Callback, PendingSubmissions
from node.runtime.tracing import describe_effect, trace_inputs
from node.storage.table_file import Table
from node.views.diagnosis import Diagnosis, clock_text, explain, vote_text
from node.views.fairness import Fairness, fairness_facts
from node.views.players import LocalHalf, PlayerSession, agreed_half, staked
from node.views.table import TableView, build_view, games_of
from transport.base import Address
from transport.link import Credentials
from transport.wakeup import Wakeup

log = logging.getLogger(__name__)

BATCH_FRAMES_MAX = 100
"""Frames handed to the replica at once: enough to share a commit, little enough to stay prompt."""
TURNS_IN_A_ROW_MAX = 4
"""Of the owner, while there is more to do at once; then the other tasks have theirs."""
ENTROPY_BYTES_MAX = 1024
FAULTS_PER_MINUTE_MAX = 100
"""Faults of one peer in a minute after which its link is closed for a while."""
GOSSIP_PER_SECOND = 1_000
"""Signed actions of one peer: an honest one has a single own action under way between two blocks."""
GOSSIP_BURST = 4_000
"""What a peer whose link came up may push at once, of everybody's."""
ROLLS_KEPT = 256
"""Settled rolls of all games that a view may show; a hundred games show their last ones."""
FAREWELL_SECONDS = 1
"""Between the end of a node whose member has left and its links: for answers on their way."""
QUIET_SECONDS = (0.1, 0.1, 0.3, 0.5)
"""The journal settles after the first of these pauses in which it was not written, and after the last in any case: what
others read of it is no further behind the node."""
_MINUTE_MS = 60_000
_ACTION = FrameType.ACTION  # asked of every frame, and a member of an Enum is found slowly


class Journal(Protocol):
    """Where records become durable."""

    def append(self, records: Sequence[LogRecord]) -> None:
        """Make all durable, or none, before returning."""
        ...

    def settle(self) -> None:
        """Bring all that is durable to where other programs read it."""
        ...


def wall_clock_ms() -> int:
    """Return the time of the day: the only place where it enters the node."""
    return time.time_ns() // 1_000_000


class ProtocolRuntime:
    """A running peer. Every method but `run` and `submit` returns at once."""

    def __init__(
        self,
        replica: Replica,
        journal: Journal,
        table: Table,
        credentials: Credentials,
        *,
        book: AddressBook | None = None,
        wall_ms: Callable[[], int] = wall_clock_ms,
        limits: PersonalLimits | None = None,
        resume: Callable[[], Replica] | None = None,
        is_long: Callable[[], bool] = lambda: False,
        on_unlinked: Callable[[Now, PeerId], None] = lambda _now, _peer: None,
        tally: RuntimeCounters | None = None,
        rolls: Iterable[RollResult] = (),
    ) -> None:
        """Take over the replica: from now on only the runtime calls it.

        Without a `book` the addresses are those of the table file. `limits` are those of the player
        here; `tally` and `rolls` are what was counted and settled before this start. Once a run
        `is_long`, the next quiet moment begins another one, by `resume`. The replica is not told of a
        link that is gone; `on_unlinked` is, in the order of its inputs.
        """
        self.table = table
        self._bell = Wakeup()
        self.book = book or AddressBook(table.chain_id, founders_of(table))
        contacts = [
            Contact(slot, identity, nickname)
            for slot, (identity, nickname) in enumerate(self.book.members)
        ]
        self.mesh = Mesh(table.chain_id, contacts, self.book, credentials, self._bell.ring)
        self.events = EventDispatcher()
        self.reception = AdmissionServer(
            table,
            credentials.identity,
            self.book,
            self._tell_asking,
            self.mesh.say,
            self.mesh.doors,
        )
        self.mesh.gate, self.mesh.bell = self.reception, self._bell
        self.halted: str | None = None
        """Why this node stopped voting, if it did."""
        self.bound: tuple[Address, ...] = ()
        """Where it listens, once it does."""
        self.ended = trio.Event()
        """Set when the node has stopped."""
        self.moved = trio.Event()
        """Set when there may be news of where this node is."""
        self.outside: Address | None = None
        """Where the home router lets others in, if it does."""
        self._replica = replica
        self._resume = resume
        self._is_long = is_long
        self._on_unlinked = on_unlinked
        self._journal = journal
        self._wall_ms = wall_ms
        self._limits = limits
        self._gossip: dict[PeerId, TokenBucket] = {}
        self._tally = tally or RuntimeCounters()
        self._written = trio.Event()
        self._submissions = PendingSubmissions(self._bell.ring, self._tally)
        self._relayed = GuestActions(self._bell.ring)
        self._rolls: deque[RollResult] = deque(rolls, maxlen=ROLLS_KEPT)
        self._scope = trio.CancelScope()
        self._no_vote = self._clock = ""
        self._seen: tuple[object, ...] = ()
        self._faults: defaultdict[int, _FaultMeter] = defaultdict(_FaultMeter)
        self._is_traced = log.isEnabledFor(logging.DEBUG)
        self._followed: tuple[object, ...] = (None, None, None)

    async def run(
        self,
        listen: Address,
        task_status: "trio.TaskStatus[list[Address]]" = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run until stopped or cancelled; reports the bound addresses when peers can connect.

        Raises:
            OperatorError: The address cannot be listened on, or the disk refuses; in a group.
            LeftTableError: The member here has left, and nobody needs this node any more.
        """
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    bound = await nursery.start(self.mesh.run, listen)
                    self.bound = tuple(bound)
                    task_status.started(bound)
                    nursery.start_soon(self._bell.run_timer)
                    nursery.start_soon(self._settle)
                    await self._own()
                    self._journal.settle()
                    nursery.cancel_scope.cancel()  # a halted node keeps no links
                if self.halted is None:
                    raise LeftTableError(self.table.descriptor.name)
                await trio.sleep_forever()
        finally:
            self._submissions.end(NodeEndedError)
            self._relayed.drop()
            self.events.end()
            self.ended.set()

    def stop(self) -> None:
        """End `run` soon, in good order."""
        self._scope.cancel()

    def rest(self) -> None:
        """Make durable what waits for a vote to take it along: this run of the node is over."""
        for persist in self._replica.rest():
            self._journal.append(persist.records)

    # What players and pages call.

    async def submit(self, operations: Sequence[AnyOperation]) -> list[Answer]:
        """Submit operations and wait until each is refused here or final; answers in order.

        Cancelled or refused halfway, what was submitted stands; only the answers are lost.

        Raises:
            OperatorError: Too many are waiting, or the node ended before there was an answer.
        """
        return await self._submissions.submit(operations)

    async def relay(self, envelope: bytes) -> Outcome:
        """Pass on an action that a member signed elsewhere; return what became of it once it is final.

        The same envelope may be asked for again.

        Raises:
            OperatorError: It is none, or not for a member who only plays, or the node ended before.
        """
        action = self._replica.open_action(envelope)
        if isinstance(action, str):
            raise OperatorError(f"this cannot be passed on: {action}")
        if any(isinstance(operation, MEMBER_OPERATIONS) for operation in action.operations):
            raise OperatorError("who belongs to the table and votes is only for those with a node")
        final_seq = self._replica.final.game.accounts[action.player].seq
        return await self._relayed.relay(action, final_seq)

    def submit_nowait(self, operation: AnyOperation, callback: Callback) -> int:
        """Submit an operation; `callback` is called by the owner, must not block, and may submit.

        Returns the ticket. Operations submitted before the owner's next turn share one action.

        Raises:
            OperatorError: 65,536 operations have no answer yet, or the node has ended.
        """
        return self._submissions.submit_nowait(operation, callback)

    def view(
        self, shown: int | None = None, since: int | None = None, member: bytes = b""
    ) -> TableView:
        """Return the table after the last final block, as the player here sees it.

        `shown` is the session to look at, if it is open; of its rolls those behind `since` are.
        `member` is the identity key of somebody else who looks, whether the table has admitted them
        or not: they see of requests to join their own alone.
        """
        final, me = self._replica.final, self._replica.player
        waits_for, away = self.absence()
        asking = self.reception.asking(me)
        if member:
            me = final.membership.slot_of(key_id(member))
            asking = tuple(one for one in asking if one.join == member)
        return build_view(
            final.game,
            self._rolls,
            table=self.table.descriptor.name,
            names=[member.nickname for member in final.membership.members],
            me=-1 if me is None else me,
            state_root=final.root,
            membership=final.membership,
            asking=asking,
            shown=shown,
            since=since,
            waits_for=waits_for,
            away=away,
            no_vote_text=self._no_vote,
            clock_text=self._clock,
            pending=() if member else self._replica.pending,
            doors=tuple(self._doors()),
            clock_ms=self._replica.engine.timing.table_clock(self._now()),
        )

    def invite(self) -> str:
        """Return an invite to this table for one person; raises `OperatorError`."""
        return self.reception.invite(
            self._replica.final.membership, self._replica.player, self._wall_ms()
        )

    def invite_near(self, address: str) -> Invite | None:
        """Return what everybody near by may ask to join with, None if this table takes nobody in."""
        return self.reception.invite_near(
            self._replica.final.membership, self._replica.player, address
        )

    def _doors(self) -> Iterator[tuple[str, str]]:
        """Yield who lets guests in, and where; a guest would only send others astray."""
        for member in self._replica.final.membership.members:
            if not (member.guest or member.left) and (door := self.book.door_of(member.identity)):
                yield member.nickname, door

    def open_door(self, door: str) -> None:
        """Tell the others where guests come in here, so that theirs may go on here as well."""
        self.book.door = door
        self.moved.set()

    def announce_external_address(self, outside: Address | None) -> None:
        """Tell the others where the home router lets them in, if that is news."""
        if outside != self.outside:
            self.outside = outside
            self.moved.set()

    def follow_members(self) -> None:
        """Link to whom the final state names as members, and to no others."""
        membership = self._replica.final.membership
        news = membership.members, membership.newcomers, membership.voters
        if all(map(operator.is_, news, self._followed)):
            return
        self._followed = news
        self.book.enrol([(one.identity, one.nickname) for one in membership.members])
        contacts = [
            Contact(
                slot,
                member.identity,
                member.nickname,
                bool(member.left) and slot not in membership.voters,
            )
            for slot, member in enumerate(membership.members)
        ]
        further = self.book.members[len(contacts) :]
        contacts += [
            Contact(slot, identity, nickname)
            for slot, (identity, nickname) in enumerate(further, len(contacts))
        ]
        self.reception.follow(membership)
        self.mesh.update(contacts)

    def absence(self) -> tuple[int, tuple[str, ...]]:
        """Return how many voters are missing for a quorum, and the voters without a link here."""
        members = self.mesh.statistics()
        voters = [members[slot] for slot in self._replica.final.membership.voters]
        away = tuple(sorted(voter.name for voter in voters if not voter.up))
        missing = self._replica.validators.q - (len(voters) - len(away))
        return max(0, missing), away

    def status(self) -> dict[str, object]:
        """Return everything about the node that a person may want to see, as plain values."""
        facts: dict[str, object] = asdict(self.statistics())
        facts["state_root"] = self._replica.final.root.hex()
        facts["view"] = self._replica.engine.view
        facts["waits_for"], facts["away"] = self.absence()
        facts["games"] = [asdict(game) for game in games_of(self._replica.final.game)]
        facts["players"] = [asdict(player) for player in self.players()]
        facts["halted"] = self.halted or ""
        facts["clock"] = self._clock
        facts["listening"] = [str(address) for address in self.bound]
        facts["seen_as"] = [str(place) for place in self.mesh.seen_as if place.is_routable]
        if (fairness := self.fairness()) is not None:
            facts["fairness"] = fairness_facts(fairness)
        facts["members"] = self._member_facts()
        facts["peers"] = [asdict(peer) for peer in self.mesh.statistics()]
        return facts

    def _member_facts(self) -> list[dict[str, object]]:
        membership = self._replica.final.membership
        return [member_facts(membership, slot) for slot in range(len(membership.members))]

    def diagnosis(self) -> Diagnosis:
        """Return why nothing moves."""
        up = [peer.up for peer in self.mesh.statistics()]
        return explain(self._replica.situation(lambda slot: slot < len(up) and up[slot]))

    @property
    def progress(self) -> tuple[int, int]:
        """The height of the last final block, and how many rolls were settled here."""
        return self._replica.final.height, self._tally.counts.rolls

    def statistics(self) -> RuntimeStatistics:
        """Return what this node did since it started."""
        tally, door, links = self._tally, self._replica.pipeline, self.mesh.counters
        final, counts, before = self._replica.final, self._tally.counts, self._tally.before
        tally.look_at_games(final.game.sessions, final.time_ms)
        peers = [peer.counters for peer in self.mesh.statistics()]
        uptime_ms = max(1, self._now().mono_ms - tally.started_ms)

        def per_s(count: int) -> float:
            return round(count * 1000 / uptime_ms, 3)

        return RuntimeStatistics(
            uptime_ms=uptime_ms,
            ran_ms=before.ran_ms + uptime_ms,
            height=final.height,
            blocks=counts.blocks,
            blocks_per_s=per_s(counts.blocks - before.blocks),
            actions=counts.actions,
            operations=counts.operations,
            operations_per_s=per_s(counts.operations - before.operations),
            games_total=counts.games_total,
            games_active=counts.games_total - counts.games_ended,
            games_ended_per_s=per_s(counts.games_ended - before.games_ended),
            game_mean_ms=counts.games_ended_ms // max(1, counts.games_ended),
            rolls=counts.rolls,
            rolls_per_s=per_s(counts.rolls - before.rolls),
            outcomes=dict(sorted(counts.outcomes.items())),
            volume=counts.volume,
            house_profit=counts.house_profit,
            submitted=counts.submitted,
            waiting=len(self._submissions),
            refused_here=counts.refused_here,
            latency_p50_us=tally.latencies.quantile_us(500),
            latency_p90_us=tally.latencies.quantile_us(900),
            latency_p99_us=tally.latencies.quantile_us(990),
            latency_p999_us=tally.latencies.quantile_us(999),
            steps=tally.steps,
            commits=tally.commits,
            records=tally.records,
            frames_received=links.frames_received,
            frames_received_per_s=per_s(links.frames_received),
            frames_sent=links.frames_sent,
            frames_sent_per_s=per_s(links.frames_sent),
            bytes_received=links.bytes_received,
            bytes_sent=links.bytes_sent,
            writes=links.writes,
            frames_dropped=sum(peer.dropped for peer in peers),
            frames_absent=sum(peer.absent for peer in peers),
            stages={
                **{number.name: count for number, count in door.received.items() if count},
                "malformed": door.malformed,
            },
            link_faults={fault.name: count for fault, count in links.faults.items()},
            peer_faults=dict(counts.faults),
            subscribers=len(self.events),
            events_lost=self.events.lost,
        )

    def players(self) -> tuple[PlayerSession, ...]:
        """Return every player as people want to see them: what is agreed, and what is known here."""
        final, links = self._replica.final, self.mesh.statistics()
        own = self._replica.player
        return tuple(
            PlayerSession(
                agreed=agreed_half(final.game, final.membership, slot),
                local=LocalHalf(
                    is_here=slot == own,
                    connected=links[slot].up,
                    remote=links[slot].remote,
                    frames_received=links[slot].counters.frames_received,
                    frames_sent=links[slot].counters.frames_sent,
                    hold_offs=links[slot].counters.hold_offs,
                    actions_per_second_max=GOSSIP_PER_SECOND,
                    actions_left=self._gossip_left(PeerId(slot)),
                ),
            )
            for slot in range(min(len(final.membership.members), len(links)))
        )

    def _gossip_left(self, peer: PeerId) -> int:
        rate = self._gossip.get(peer)
        return GOSSIP_BURST if rate is None else rate.level()

    def fairness(self) -> Fairness | None:
        """Return what the table's rolls say of its dice, None where nobody measures."""
        meter = self._tally.fairness
        return None if meter is None else meter.report()

    def memory(self) -> SavedStatistics:
        """Return what the next run of this node should know."""
        tally, counts = self._tally, self._tally.counts
        counts.ran_ms = tally.before.ran_ms + self._now().mono_ms - tally.started_ms
        return SavedStatistics(
            chain_id=self.table.chain_id.hex(),
            height=self._replica.final.height,
            counts=counts,
            latencies=tally.latencies.kept(),
            fairness=None if tally.fairness is None else tally.fairness.state(),
            rolls=list(self._rolls),
        )

    # The owner.

    def _now(self) -> Now:
        return Now(round(trio.current_time() * 1000), self._wall_ms())

    async def _own(self) -> None:
        """Drive the replica until it halts or is done; an exception of its ends the node."""
        try:
            now = self._now()
            self._tally.started_ms = now.mono_ms
            self._perform(self._replica.start(now), now)
            self._look_at_itself()
            turns = 0
            while self.halted is None and not self._replica.is_done:
                turns += 1
                self._bell.look()
                if not (self.mesh.has_input or self._submissions.untaken or self._relayed.untaken):
                    turns = 0
                    await self._bell.wait(self._replica.deadline_ms)
                elif turns % TURNS_IN_A_ROW_MAX == 0:
                    await trio.lowlevel.checkpoint()
                self._step()
                if self._is_long() and self._is_quiet:
                    now = self._now()
                    self._perform(self._go_on(now), now)
            if self.halted is None:
                log.info("done: the member here has left")
                await trio.sleep(FAREWELL_SECONDS)
        except Exception:
            log.critical("the node ends: its replica, disk or driver failed", exc_info=True)
            raise

    async def _settle(self) -> None:
        """Let the journal settle when there is time, or it is high time."""
        while True:
            await self._written.wait()
            for seconds in QUIET_SECONDS:
                commits = self._tally.commits
                await trio.sleep(seconds)
                if commits == self._tally.commits:
                    break
            self._written = trio.Event()
            self._journal.settle()

    def _step(self) -> None:
        """Hand over what has gathered, then perform everything that comes out of it."""
        replica = self._replica
        now = self._now()
        effects: list[ReplicaEffect] = []
        if self.mesh.changes:
            effects += self._tell_links(now)
        if frames := self._within_rates(self.mesh.take(BATCH_FRAMES_MAX), now):
            if self._is_traced:
                trace_inputs(frames, ())
            effects += replica.receive(frames, now)
        if self._submissions.untaken:
            effects += self._submit(self._submissions.take(), now)
        if self._relayed.untaken:
            effects += replica.relay(self._relayed.take(), now)
        deadline_ms = replica.deadline_ms
        if deadline_ms is not None and deadline_ms <= now.mono_ms:
            effects += replica.handle_deadline(now)
        self._tally.steps += 1
        if effects:
            self._perform(effects, now)
        self.mesh.waiting = self._replica.workload.waiting
        self._look_at_itself()

    def _tell_links(self, now: Now) -> list[ReplicaEffect]:
        effects: list[ReplicaEffect] = []
        for peer, up in self.mesh.take_changes():
            self.events.publish(LinkChanged(peer, up))
            if up:
                effects += self._replica.peer_up(peer, now)
            else:
                self._on_unlinked(now, peer)
        return effects

    def _submit(self, batch: list[Submission], now: Now) -> list[ReplicaEffect]:
        if self._is_traced:
            trace_inputs((), batch)
        self._tally.counts.submitted += len(batch)
        if self._limits is not None:
            batch = self._within_limits(batch, self._limits, now)
        return self._replica.submit(batch, now)

    def _within_rates(
        self, frames: list[tuple[PeerId, bytes]], now: Now
    ) -> list[tuple[PeerId, bytes]]:
        """Drop gossip that exceeds a peer's rate, and count it against the peer."""
        kept = []
        for peer, frame in frames:
            if frame[0] == _ACTION:
                rate = self._gossip.get(peer)
                if rate is None:
                    rate = self._gossip[peer] = TokenBucket(GOSSIP_PER_SECOND, GOSSIP_BURST)
                if rate.take(1, now.mono_ms):
                    self._report(peer, f"more than {GOSSIP_PER_SECOND} actions in a second", now)
                    continue
            kept.append((peer, frame))
        return kept

    def _within_limits(
        self, batch: list[Submission], limits: PersonalLimits, now: Now
    ) -> list[Submission]:
        """Answer what goes beyond the player's own limits; return the rest."""
        try:
            limits.refresh()
        except OperatorError as error:
            log.warning("own limits stay as they were reason=%s", error)
        player = self._replica.player
        if player is None or not limits.are_set(now.wall_ms):
            return batch
        game, pending = self._replica.final.game, self._replica.pending

        def cost(operation: AnyOperation) -> int:
            return sum(game.cost(player, bet) for bet in bets_of(operation))

        at_stake = staked(game, player) + sum(map(cost, pending))
        account, kept = game.accounts[player], []
        for submission in batch:
            chips = cost(submission.operation)
            standing = DayBalance(account.won, account.lost, at_stake)
            refusal = limits.refuse(chips, standing, now.wall_ms) if chips else None
            if refusal is not None:
                self._submissions.answer([Answer(submission.ticket, 0, refusal)])
                continue
            at_stake += chips
            kept.append(submission)
        return kept

    def _perform(self, effects: Sequence[ReplicaEffect], now: Now) -> None:
        """Perform effects in order, except that all of a turn's records share the first commit.

        A record may be durable earlier than its place says, never later, so nothing is promised that
        could be forgotten. The commit runs here, not in a thread: a hop to one adds half of the
        commit's own CPU time (0.1 to 0.2 ms), what arrives meanwhile waits in the sockets and
        shares the next commit, and a view can never show what is not durable yet.
        """
        while effects:
            ahead, records, answers, others = sort_effects(effects)
            for send in ahead:
                self.mesh.send(send.to, send.frame)
            if records:
                self.mesh.flush()
                self._journal.append(records)
                self._written.set()
                self._tally.commits += 1
                self._tally.records += len(records)
            if self._is_traced:
                for effect in effects:
                    log.debug("effect %s", describe_effect(effect))
            if answers:
                self._submissions.answer(answers)
            further: list[ReplicaEffect] = []
            envelopes: Sequence[bytes] = ()
            has_rolled = False
            for effect in others:
                match effect:
                    case Send():
                        self.mesh.send(effect.to, effect.frame)
                    case Committed():
                        envelopes = effect.body.actions
                        self._tally.count_block(effect)
                        self.events.publish(
                            Final(
                                effect.height,
                                effect.hash,
                                effect.header.time_ms,
                                len(effect.body.actions),
                            )
                        )
                    case Played():
                        self._relayed.settle(effect.result, envelopes)
                        self._played(effect)
                        has_rolled = has_rolled or bool(effect.result.rolls)
                    case RequestEntropy(size):
                        assert 0 < size <= ENTROPY_BYTES_MAX, f"{size} bytes of entropy"
                        further += self._replica.entropy(os.urandom(size), now)
                    case PeerFault(peer, fault):
                        self._report(peer, fault, now)
                    case Halt(reason):
                        self._halt(reason)
                    case Rebased(height):
                        further += self._begin_anew(height, now)
                    case _:
                        assert_never(effect)
            self.mesh.flush()
            if has_rolled:
                self._journal.settle()  # whoever saw the dice wants to see their proof
            effects = further

    def _begin_anew(self, height: int, now: Now) -> list[ReplicaEffect]:
        """Go on from a state that was fetched, as after a restart: the journal has it by now."""
        log.info("state fetched height=%d", height)
        self._submissions.drop()
        self._relayed.drop()
        effects = self._go_on(now)
        self.events.publish(Leapt(height))
        return effects

    def _go_on(self, now: Now) -> list[ReplicaEffect]:
        """Begin another run from the journal, with the links that there are."""
        assert self._resume is not None, "a node with a journal to read can go on from it"
        self.rest()
        self._replica = self._resume()
        self.follow_members()
        effects = self._replica.start(now)
        for slot, peer in enumerate(self.mesh.statistics()):
            if peer.up and slot != self._replica.player:
                effects += self._replica.peer_up(PeerId(slot), now)
        return effects

    @property
    def _is_quiet(self) -> bool:
        """Whether nobody waits for anything that another run would have to begin anew."""
        return self._replica.is_quiet and not (len(self._submissions) or self._relayed.untaken)

    def _played(self, played: Played) -> None:
        was_alarmed = self._is_alarmed
        self._tally.count_result(played.result)
        if self._is_alarmed and not was_alarmed:
            log.warning("dice alarm height=%d", played.height)
        for failure in played.result.failures:
            log.error("game failed, its bets went back height=%d %s", played.height, failure)
        self._tally.look_at_games(self._replica.final.game.sessions, played.result.time_ms)
        self._rolls.extend(played.result.rolls)
        self.follow_members()
        self.events.publish(played)

    def _tell_asking(self) -> None:
        asking = self.reception.asking(self._replica.player)
        self.events.publish(AskingChanged(tuple(one.name for one in asking)))

    def _look_at_itself(self) -> None:
        """Tell when this node begins or ceases to vote, or has a wrong clock: no block does."""
        engine = self._replica.engine
        key, lead_ms = engine.own_key, engine.timing.lead_ms
        seen = (engine, key.muted, key.floor, lead_ms, self.halted)
        if seen == self._seen:
            return
        self._seen = seen
        no_vote = vote_text(key.muted, key.floor, self._replica.validators.n)
        if self.halted:
            no_vote = f"this node has stopped for good: {self.halted}"
        if no_vote != self._no_vote:
            self._no_vote = no_vote
            self.events.publish(VoteChanged(no_vote))
        if lead_ms is not None and (problem := clock_text(lead_ms)) != self._clock:
            self._clock = problem
            self.events.publish(ClockChanged(problem))

    @property
    def _is_alarmed(self) -> bool:
        meter = self._tally.fairness
        return meter is not None and meter.is_alarmed

    def _report(self, peer: PeerId, fault: str, now: Now) -> None:
        self._tally.count_fault(fault)
        log.warning("fault peer=%d reason=%s", peer, fault)
        if self._faults[peer].exceeds(now.mono_ms):
            self.mesh.ban_temporarily(
                peer, f"{FAULTS_PER_MINUTE_MAX} faults in a minute, last: {fault}"
            )
            self.events.publish(PeerHeldOff(peer, fault))

    def _halt(self, reason: str) -> None:
        log.critical("halted reason=%s", reason)
        self.halted = reason
        self.events.publish(Halted(reason))
        self._submissions.end(partial(OperatorError, f"the node has halted: {reason}"))
        self._relayed.drop()


class _FaultMeter:
    """Counts the faults of one peer in the current minute."""

    __slots__ = ("_count", "_since_ms")

    def __init__(self) -> None:
        self._count = 0
        self._since_ms = 0

    def exceeds(self, now_ms: int) -> bool:
        """Count one; say whether it is the last that is put up with."""
        if now_ms - self._since_ms >= _MINUTE_MS:
            self._since_ms, self._count = now_ms, 0
        self._count += 1
        if self._count < FAULTS_PER_MINUTE_MAX:
            return False
        self._count = 0
        return True
