"""Checks and coverage counters that run on the replicas' effects in the core tier."""

from collections.abc import Callable

from consensus.crypto.signing import parse_envelope
from consensus.encoding import DecodeError, decode_as
from consensus.protocol.effects import (
    BlockLogged,
    CertificateLogged,
    Committed,
    Persist,
    RollLogged,
    Send,
)
from consensus.protocol.messages import (
    HEADERS_PER_REQUEST_MAX,
    Body,
    FrameType,
    Header,
    VoteKind,
    VotePayload,
)
from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.invariants import InvariantViolationError, envelope_in, quorum_of
from netsim.checkers.memory_bounds import exceeded_bounds
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.tiers.table_run import TableRun
from node.game.cash_out import cash_out
from node.game.operations import Roll, Tick
from node.game.receipts import BlockResult
from node.replica.effects import BlockExecuted
from node.replica.mempool import ActionBody
from node.replica.peer_budget import BLOCK_US
from node.replica.state import ChainState

BOUNDS_CHECK_MS = 1_000
"""Interval, in virtual time, at which the memory bounds of honest replicas are checked."""
IN_FLIGHT_FRAMES_MAX = 200_000
"""Limit on one table's frames in flight. More means that the protocol caused a message storm."""
FOLLOWERS_TIME_DIVISOR, BURST_MS = 4, 250
"""The limit on the CPU time that a node spends on all non-validators together (PROTOCOL 8).

They get a quarter of its time. Their unused allowance accumulates for at most 250 ms.
"""


class EffectObserver:
    """Checks the effects of one table's replicas against the ledger and the timing rules.

    Every check raises `InvariantViolationError` when it fails.
    """

    def __init__(self, run: TableRun, cluster: ReplicaCluster, ledger: AccountingChecker) -> None:
        """Post each final block to `ledger`. The states of faulty hosts are not checked."""
        self._cluster, self._network, self._ledger = cluster, cluster.network, ledger
        self._trace, self._faulty = run.trace, run.faulty
        self._checks_cash_out = bool(run.scenario.workload.manage_per_min)  # That check is slow.
        self.on_posted: Callable[[BlockResult, Header, Body, int], None] = lambda *_block: None
        """Called with each final block, and the time of its call for a roll, if it has one."""
        self._cashed_out_height = 0
        self._faulty_votes: dict[tuple[int, int, int, bool], bytes] = {}
        # Virtual time at which an honest node first stored a block: by block hash until the block
        # is finalized, and then by the timestamp in its header.
        self._stored_ms_by_hash: dict[bytes, int] = {}
        self._stored_ms_by_block_time: dict[int, int] = {}
        # By a parent's hash, when an honest node first stored a child that calls for a roll.
        self._called_ms: dict[bytes, int] = {}
        # (host, boot count) -> monotonic time until which the flooders have used up their share
        self._flooded_until_us: dict[tuple[int, int], int] = {}

    def observe(self, host: int, effect: object) -> None:
        """Check one effect that a host's replica produced, and update the coverage counters."""
        match effect:
            case Send(to, data):
                self._inspect_frame(host, to or 0, data)
            case Persist(records):
                if host not in self._faulty:
                    self._trace.describe_table(self._cluster.replicas[host])
                    self._trace.note_records(self._network.now_ms, host, records)
                for record in records:
                    if isinstance(record, RollLogged) and host not in self._faulty:
                        self._ledger.record_proof(host, record.session, record.number, record.proof)
                    elif isinstance(record, CertificateLogged) and record.kind == VoteKind.NULLIFY:
                        self._trace.count("view_changes")
                    elif isinstance(record, BlockLogged) and host not in self._faulty:
                        self._on_stored(record)
            case Committed() if effect.height == self._ledger.height + 1:
                self._next_block = effect
            case BlockExecuted(height, result) if host not in self._faulty:
                if height == self._ledger.height + 1:
                    block = self._next_block
                    self.post_block(result, block.header, block.body)
                    state = self._cluster.replicas[host].final
                    self._check_betting_window(state, result, block.header.epoch)
                self._check_balances(host, height)
            case _:
                pass

    def _on_stored(self, block: BlockLogged) -> None:
        if block.hash in self._stored_ms_by_hash:
            return
        now_ms = self._stored_ms_by_hash[block.hash] = self._network.now_ms
        for envelope in decode_as(block.body, Body).actions:
            action = decode_as(parse_envelope(envelope).payload, ActionBody)
            if any(isinstance(operation, Roll | Tick) for operation in action.operations):
                self._called_ms.setdefault(decode_as(block.header, Header).parent_hash, now_ms)

    def post_block(self, result: BlockResult, header: Header, body: Body) -> None:
        """Apply the next final block to the checker's own ledger, and record it in the trace."""
        now_ms = self._network.now_ms
        if header.parent_view == 0 and header.epoch:
            self._trace.count("epochs")
        validators = [host for host, _ in self._cluster.invariants.keys_at(header.epoch)]
        self._ledger.post_block(header, body, result, validators)
        block_hash = self._cluster.invariants.hash_at(header.height)
        stored_ms = self._stored_ms_by_hash.pop(block_hash, now_ms)
        self._stored_ms_by_block_time[result.time_ms] = stored_ms
        self.on_posted(result, header, body, self._called_ms.pop(header.parent_hash, stored_ms))
        if any(item[1] == 3 for item in body.system):
            self._trace.count("evidence")
        self._trace.note(now_ms, -1, "final", f"{header.height} view {header.view}")
        self._trace.note_play(now_ms, body, result)

    def schedule_bounds_check(self) -> None:
        """Check frames in flight and replica memory every `BOUNDS_CHECK_MS` from now on."""
        self._network.at(self._network.now_ms + BOUNDS_CHECK_MS, self._check_bounds)

    def _check_bounds(self) -> None:
        network = self._network
        in_flight = network.frames_in_flight
        if in_flight > IN_FLIGHT_FRAMES_MAX:
            raise InvariantViolationError(
                f"bounded: {in_flight} frames are in flight; the limit is {IN_FLIGHT_FRAMES_MAX}"
            )
        for slot, replica in self._cluster.running_honest().items():
            if excess := exceeded_bounds(replica, len(network.hosts)):
                raise InvariantViolationError(f"bounded: at host {slot} {excess}")
        self.schedule_bounds_check()

    def _inspect_frame(self, host: int, to: int, data: bytes) -> None:
        match data[0]:
            case FrameType.VOTE | FrameType.PROPOSAL if host in self._faulty:
                self._count_equivocation(host, data)
            case FrameType.BLOCKS if to >= len(self._cluster.replicas) and host not in self._faulty:
                self._check_flood_response(host)  # Only a flooder sends requests without a node.
            case FrameType.GET_BLOCKS:
                self._trace.count("blocks_fetched")
            case FrameType.GET_REVEAL:
                self._trace.count("reveals_requested")
            case _:
                pass

    def _check_flood_response(self, host: int) -> None:
        """Check that a host limits the time that it spends on a flood of non-validators' requests.

        Call this for each response to a `follower-flood` attack. The response is charged its
        minimum cost, independently of the host's own accounting, against the time budget that all
        non-validators share.
        """
        self._trace.count("flood_responses")
        key = host, self._network.hosts[host].boots
        now_us = self._network.clock(host).mono_ms * 1_000
        since_us = max(self._flooded_until_us.get(key, 0), now_us - BURST_MS * 1_000)
        if since_us > now_us:
            raise InvariantViolationError(
                f"budget: host {host} spends more than 1/{FOLLOWERS_TIME_DIVISOR} of its time on "
                "requests of non-validators"
            )
        cost_us = HEADERS_PER_REQUEST_MAX * BLOCK_US
        self._flooded_until_us[key] = since_us + cost_us * FOLLOWERS_TIME_DIVISOR

    def _count_equivocation(self, host: int, data: bytes) -> None:
        """Count a faulty host's vote if it conflicts with an earlier vote by the same host.

        The vote is counted even if no honest node detects the conflict.
        """
        try:
            envelope = envelope_in(data)
            vote = decode_as(envelope.payload, VotePayload)
        except DecodeError:
            return  # Byzantine hosts also send corrupted frames.
        if self._cluster.invariants.host_of(vote.epoch, envelope.kid) != host:
            return  # The host forwarded or forged another validator's vote.
        key = (host, vote.epoch, vote.view, vote.kind == VoteKind.NOTARIZE)
        if self._faulty_votes.setdefault(key, vote.digest) != vote.digest:
            self._trace.count("equivocations")

    def _check_betting_window(self, state: ChainState, result: BlockResult, epoch: int) -> None:
        """Check by the simulator's clock that betting was open for at least half the minimum time.

        The check is skipped in three cases (PROTOCOL 12.5):

        - Every player is ready, and the automatic roll is not yet due.
        - The block times show less than the minimum. The ledger checks that the rules allow it.
        - A quorum of validators is faulty or has restarted since betting opened. That quorum can
          close betting although no honest validator has timed the whole period.
        """
        now_ms, params = self._network.now_ms, self._cluster.params
        for slot in result.closed if state.height == result.height else ():
            session = state.game.sessions[slot]
            minimum_ms = session.time_to_bet_ms(params) if session else 0
            if session is None or result.time_ms < session.since_ms + minimum_ms:
                continue
            is_timer_due = result.time_ms >= session.since_ms + session.window_ms(params)
            if not is_timer_due and self._ledger.is_everyone_ready(slot):
                continue
            opened_ms = self._stored_ms_by_block_time[session.since_ms]
            exempt = [
                host in self._faulty or self._network.hosts[host].booted_ms > opened_ms
                for host, _ in self._cluster.invariants.keys_at(epoch)
            ]
            open_ms = now_ms - opened_ms
            # Half leaves a margin: a validator's clock drifts, and starts when it executes a block.
            if open_ms < minimum_ms // 2 and sum(exempt) < quorum_of(len(exempt)):
                raise InvariantViolationError(
                    f"window: betting was open for {open_ms} ms; the minimum is {minimum_ms} ms"
                )

    def _check_balances(self, host: int, height: int) -> None:
        state = self._cluster.replicas[host].final
        if state.height == height == self._ledger.height:
            self._ledger.compare_state(host, state)
            if height > self._cashed_out_height:  # All hosts have one state at one height.
                self._cashed_out_height = height
                if self._checks_cash_out:
                    bought_in = [account.bought_in for account in state.game.accounts]
                    self._ledger.compare_closing(host, cash_out(state.game).stacks, bought_in)
                self._trace.note_convictions(self._network.now_ms, state.membership)
