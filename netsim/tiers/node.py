"""The node tier: full nodes in one process, on virtual sockets and in virtual time.

Each node has its real runtime, mesh, handshake, framing and store. Trio's scheduling is
deterministic, its clock skips idle time, and system randomness comes from the seed. Two runs with
the same seed therefore send exactly the same bytes on every connection.
"""

import itertools
import logging
import math
import os
import random
import secrets
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio
import trio.testing

from consensus.crypto.signing import key_id
from consensus.protocol.effects import FinalLogged, LogRecord, Persist, SealLogged, Send
from netsim.byzantine.faulty_leader import LeaderAttack
from netsim.checkers.custom import TICK_MS, InvariantMonitor, TableView
from netsim.checkers.invariants import Invariants, InvariantViolationError
from netsim.checkers.liveness import have_converged
from netsim.cluster.genesis import build_signed_table, member_keys
from netsim.cluster.players import PacedPlayer
from netsim.cluster.version_skew import VersionSkew
from netsim.model.determinism import FORBIDDEN_IN_NODE_TIER, determinism_guard
from netsim.model.distributions import US_PER_MS
from netsim.model.host import WALL_MS_START
from netsim.model.process import PROCESS, Process, Suspender, process_time
from netsim.model.trace import Trace
from netsim.model.virtual_sockets import HOST, PORT, VirtualNetwork, address_of
from netsim.scenario import schema as s
from netsim.tiers.faults import VERSION_RESTART_MS, VERSION_SEED_LABEL, FaultLog, Injection
from netsim.tiers.frame_capture import CapturingReplica, FrameCapture
from netsim.tiers.network_faults import NetworkFaults, build_network_model
from netsim.tiers.node_runtime import ObservedJournal, SimulatedRuntime
from netsim.tiers.outcome import Run, TableResult, Violation, note_violation
from netsim.tiers.registry import Registry
from netsim.tiers.relays import Relays
from node.errors import OperatorError
from node.game.params import encode_params
from node.recording.entries import InputKind
from node.recording.recorder import RecordingTape
from node.recording.ring_buffer import RecordingRing
from node.replica.effects import PeerId
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.runtime.runtime import ProtocolRuntime, replica_setup
from node.storage.journal import NodeJournal
from node.storage.keystore import credentials_of
from transport.base import Address

POLL_SECONDS = 0.5
PACED_ACTIONS = 2
"""Actions of each player per roll if the workload sets `roll_every`, besides the roll itself."""


@contextmanager
def deterministic_environment(seed: int) -> Iterator[None]:
    """Make trio's scheduling, system randomness and the clocks deterministic for `seed`.

    Inside the context, logging is disabled and other sources of nondeterminism raise
    `NondeterminismError`.
    """
    import trio._core._run as run  # Trio has no public API for this; its own tests do the same.

    rng = random.Random(f"system {seed}")

    def now_ns() -> int:
        return round(trio.current_time() * 1_000_000_000)

    thread = threading.get_ident()

    def for_this_thread(
        replacement: Callable[..., Any], original: Callable[..., Any]
    ) -> Callable[..., Any]:
        """Return a function that calls `replacement` in this thread and `original` in others."""

        def dispatch(*args: object) -> object:
            return (replacement if threading.get_ident() == thread else original)(*args)

        return dispatch

    def wall_ns() -> int:
        process = PROCESS.get()
        if process is None:
            return now_ns() + WALL_MS_START * 1_000_000
        return process.clock.now(now_ns() // 1_000_000).wall_ms * 1_000_000

    logging.disable(logging.CRITICAL)  # Log records read the wall clock.
    try:
        with (
            patch.multiple(run, _ALLOW_DETERMINISTIC_SCHEDULING=True, _r=random.Random(seed)),
            patch.object(trio, "current_time", process_time),
            patch.object(os, "urandom", for_this_thread(rng.randbytes, os.urandom)),
            patch.object(secrets, "randbelow", for_this_thread(rng.randrange, secrets.randbelow)),
            patch.object(time, "perf_counter_ns", for_this_thread(now_ns, time.perf_counter_ns)),
            patch.object(time, "time_ns", for_this_thread(wall_ns, time.time_ns)),
            # Computing takes no simulated time.
            patch.object(time, "thread_time", for_this_thread(lambda: 0.0, time.thread_time)),
            determinism_guard(FORBIDDEN_IN_NODE_TIER),
        ):
            yield
    finally:
        logging.disable(logging.NOTSET)


@dataclass(slots=True)
class _Node:
    """State of one simulated node that survives its crashes."""

    index: int
    data_dir: Path
    process: Process
    scope: trio.CancelScope | None = None
    replica: CapturingReplica | None = None
    skew: VersionSkew | None = None
    attack: LeaderAttack | None = None
    runtime: ProtocolRuntime | None = None
    boots: int = 0
    restart: trio.Event = field(default_factory=trio.Event)

    def set_attack(self, attack: LeaderAttack | None) -> None:
        self.attack = attack
        if self.replica is not None:
            self.replica.attack = attack


class NodeTierRun:
    """Simulation of one table of full nodes in virtual time."""

    def __init__(
        self,
        scenario: s.Scenario,
        seed: int,
        table: int,
        root: Path,
        trace_limit: int = 0,
        *,
        registry: Registry | None = None,
    ) -> None:
        """Create the keys, the table parameters and the virtual network. `run` starts the nodes.

        Args:
            scenario: A resolved scenario.
            seed: The seed of the run.
            table: The index of this table in the scenario.
            root: The parent directory of the nodes' data directories.
            trace_limit: Limit on retained messages; 0 retains no events.
            registry: The player behaviors and invariants. The default has no plug-ins.
        """
        self.scenario = scenario
        self.violation: Violation | None = None
        self.done = False
        """True if the run completed, without a violation and without being stopped early."""
        self.trace = Trace(trace_limit)
        self._table_index = table
        self._run_label = f"{seed} {table}"
        n = scenario.table_size
        self._keys = member_keys(
            blake2b(f"{self._run_label} {i}".encode(), digest_size=32).digest() for i in range(n)
        )
        self.table = build_signed_table(
            self._keys,
            encode_params(scenario.params),
            name="simulated",
            addresses=[(f"{address_of(i)}:{PORT}",) for i in range(n)],
        )
        self._model = build_network_model(scenario, random.Random(f"wires {self._run_label}"), n)
        link = scenario.link
        self.network = VirtualNetwork(
            self._model, datagrams=link.transport == "udp", routers=link.nat
        )
        self.relays = Relays(scenario.relays, random.Random(f"relays {self._run_label}"))
        self._nodes = [_Node(i, root / f"{table}-{i}", Process(self.network.at)) for i in range(n)]
        clocks_rng = random.Random(f"clocks {self._run_label}")
        for node in self._nodes:
            node.process.clock.offset_ms = scenario.clocks.offset.draw(clocks_rng) // US_PER_MS
            self._restore_speed(node)
        self.log = FaultLog(scenario, table, self.trace, self._now_ms, self._nonfaulty_replicas)
        self._network_faults = NetworkFaults(
            self._model, link, self.log, self._model.block, self.network.heal_links
        )
        leader_faults = [
            (index, fault.behavior)
            for injection in self.log.injections
            if isinstance(fault := injection.fault, s.FaultyLeader)
            for index in s.listed_nodes(fault)
        ]
        self._faulty = {index for index, _ in leader_faults}
        self.invariants = Invariants(
            self.table.validators(),
            self.table.chain_id,
            replica_setup(self.table, self._keys[0]).verify,
            # The other faulty leaders sign no vote that can become part of a certificate.
            byzantine=[index for index, behavior in leader_faults if behavior == "equivocating"],
        )
        self._is_playing = True
        self._capture = FrameCapture(self.trace, n, self._now_ms) if trace_limit else None
        self._height = 0
        self._skews: list[VersionSkew] = []
        self._registry = registry or Registry()
        self._registry.report_counts_to(self.log.on_event)
        self._monitor = InvariantMonitor(
            self._registry.invariants, TableView(self._now_ms, self._nonfaulty_replicas)
        )

    def _nonfaulty_replicas(self) -> dict[int, Replica]:
        return {
            node.index: node.replica
            for node in self._nodes
            if node.replica is not None and node.index not in self._faulty
        }

    def _now_ms(self) -> int:
        return self.network.now_us // US_PER_MS

    async def run(self, until_ms: int | None, progress: Callable[[int], None]) -> None:
        """Run until the table is idle after healing, or until `until_ms`.

        `progress` is called every virtual second with the time in milliseconds.
        """
        trio.socket.set_custom_socket_factory(self.network)
        trio.lowlevel.add_instrument(Suspender())
        try:
            async with trio.open_nursery() as nursery:
                self._monitor.start()
                nursery.start_soon(self._run_network)
                nursery.start_soon(self._tick, progress)
                for injection in self.log.injections:
                    nursery.start_soon(self._inject, injection)
                await trio.testing.wait_all_tasks_blocked()  # Faults at time 0 precede the boot.
                for node in self._nodes:
                    nursery.start_soon(self._supervise, node)
                    is_paced = self.scenario.workload.roll_every.us
                    nursery.start_soon(self._play_paced if is_paced else self._play, node.index)
                with trio.move_on_after(math.inf if until_ms is None else until_ms / 1_000):
                    await self._heal_and_check_liveness()
                    self._monitor.end()
                    self.done = True
                nursery.cancel_scope.cancel()
        except* Exception as group:  # noqa: BLE001  (any exception in a node is a bug)
            self.violation = note_violation(group, self._table_index, self.trace, self._now_ms())
        if self._capture is not None:
            self._capture.flush()
        self._record_totals()

    def result(self) -> TableResult:
        """Return the table's result. Call this in trio, after `run`."""
        published = self.relays.published()
        relayed = (
            f"{round(each.at * 1e6)} {each.host} ".encode() + each.payload for each in published
        )
        return TableResult(
            table=self._table_index,
            digest=b"".join((self.network.digest.digest(), *relayed)).hex(),
            events=self.network.segments + len(published),
            now_ms=round(trio.current_time() * 1_000),
            counters=self.trace.counters,
            violation=self.violation,
            done=self.done or self.violation is not None,
            traces=self.trace.retained_events(),
            traffic=self.trace.traffic,
            faults=tuple(self.log.records()),
        )

    async def _run_network(self) -> None:
        try:
            await self.network.run()
        finally:
            for node in self._nodes:  # A suspended task cannot be cancelled.
                node.process.cpu_us = node.process.write_us = 0
                node.process.resume()

    async def _tick(self, progress: Callable[[int], None]) -> None:
        while True:
            await trio.sleep(TICK_MS / 1_000)
            self._monitor.tick()
            progress(self._now_ms())

    # Nodes.

    async def _supervise(self, node: _Node) -> None:
        """Run a node, and restart it after each crash once its `restart` event is set."""
        HOST.set(node.index)
        PROCESS.set(node.process)
        while True:
            self.network.dead.pop(node.index, None)
            with trio.CancelScope() as node.scope:
                await self._run_node(node)
            self.network.kill(node.index)
            node.replica = node.runtime = None
            node.restart = trio.Event()
            await node.restart.wait()

    async def _run_node(self, node: _Node) -> None:
        keys = self._keys[node.index]
        node.boots += 1
        self.trace.note(self._now_ms(), node.index, "boot")
        journal = NodeJournal(node.data_dir, self.table.chain_id, key_id(keys.identity.public_key))
        ring = RecordingRing(node.data_dir)
        tape = RecordingTape(ring.append)
        ring.get_report = tape.encode_reports
        try:
            setup = replica_setup(self.table, keys)
            replica_args = setup, journal.load(), journal.block
            replica = node.replica = CapturingReplica(tape, *replica_args)
            replica.capture, replica.host, replica.skew = self._capture, node.index, node.skew
            replica.attack = node.attack
            is_observed = self._registry.invariants or self.log.needs_effects
            if is_observed and node.index not in self._faulty:
                replica.observe = partial(self._observe, node.index)
            final = replica.final
            self.invariants.enter_epoch(replica)
            self.invariants.check_restart(node.index, replica.engine.final.height, final.root)
            self.invariants.set_reported_height(node.index, final.height)

            def on_durable(records: Sequence[LogRecord]) -> None:
                if any(isinstance(record, SealLogged) for record in records):
                    self.invariants.enter_epoch(replica)
                self.invariants.observe(node.index, Persist(tuple(records)))
                self.trace.note_records(self._now_ms(), node.index, replica, records)
                self.trace.note_convictions(self._now_ms(), replica.final.membership)
                for record in records:
                    if isinstance(record, FinalLogged) and record.height > self._height:
                        self._height = record.height
                        text = f"{record.height} view {record.view} by node {node.index}"
                        self.trace.note(self._now_ms(), -1, "final", text)

            observed = ObservedJournal(journal, node.process, on_durable)
            runtime = node.runtime = SimulatedRuntime(
                replica, observed, self.table, credentials_of(keys), node.process,
                relays=self.relays, on_long_wait=partial(self.trace.count, "long_waits"),
            )  # fmt: skip
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ring.run)
                await runtime.run(Address(address_of(node.index), PORT))
                nursery.cancel_scope.cancel()
        finally:
            if node.index in self.network.dead:
                ring.abandon()
            elif node.runtime is not None:
                tape.record_event(InputKind.END, node.runtime.now())
            ring.close()
            journal.close()

    def _observe(self, index: int, effect: object) -> None:
        self._monitor.observe(index, effect)
        self.log.observe(effect)

    async def _play(self, index: int) -> None:
        PROCESS.set(self._nodes[index].process)
        rng = random.Random(f"player {self._run_label} {index}")
        player = self._registry.make_player(index, rng, self.scenario.workload)
        think_seconds = self.scenario.workload.think.us / 1_000_000
        while self.scenario.workload.kind != "idle":
            await trio.sleep(think_seconds * (0.5 + rng.random()))
            self._act(index, player.next_operations)

    async def _play_paced(self, index: int) -> None:
        """Act at random times between rolls, so that few actions share a block."""
        PROCESS.set(self._nodes[index].process)
        rng = random.Random(f"player {self._run_label} {index}")
        player, node = PacedPlayer(index, rng, self.scenario.workload), self._nodes[index]
        period = self.scenario.workload.roll_every.us / 1_000_000
        while node.replica is None or not player.is_seated(node.replica):
            await trio.sleep(POLL_SECONDS)
            if index == 0 or (node.replica is not None and node.replica.final.game.sessions):
                self._act(index, player.next_operations)
        for roll in itertools.count(int(trio.current_time() // period) + 1):
            # The first tenth of the period is left for settling the previous roll.
            for fraction in sorted(rng.uniform(0.1, 0.9) for _ in range(PACED_ACTIONS)):
                await trio.sleep_until((roll - 1 + fraction) * period)
                self._act(index, player.bet)
            await trio.sleep_until(roll * period)
            self._act(index, player.roll)

    def _act(self, index: int, decide: Callable[[Replica], Sequence[AnyOperation]]) -> None:
        node = self._nodes[index]
        if self._is_playing and node.replica is not None and node.runtime is not None:
            for operation in decide(node.replica):
                with suppress(OperatorError):
                    node.runtime.submit_nowait(operation, lambda _answer: None)

    # Faults.

    async def _inject(self, injection: Injection) -> None:
        log, fault = self.log, injection.fault
        await trio.sleep(fault.at.first_us / 1_000_000)
        if fault.on:
            event = trio.Event()
            log.wait_for_event(fault, event.set)
            await event.wait()
            await trio.sleep(fault.after.mean_us / 1_000_000)
        if not log.aim(injection):
            return
        nodes = s.listed_nodes(injection.fault)
        seconds = fault.duration.mean_us / 1_000_000
        match fault:
            case s.Pause():
                for index in (index for index in nodes if index not in self.network.dead):
                    process = self._nodes[index].process
                    process.suspend(fault.duration.mean_us)
                    span = log.start(injection, index, ends_at=("heal", "crash"))
                    self.network.at(process.blocked_until_us, partial(log.stop, span))
                self.trace.count("pauses")
            case s.SlowHost() | s.ClockStep() | s.FaultyLeader():
                ends = [self._start_host_fault(self._nodes[index], injection) for index in nodes]
                await trio.sleep(seconds)
                for end in ends:
                    end()
            case s.Crash():
                running = [self._nodes[i] for i in nodes if self._nodes[i].replica is not None]
                for node in running:
                    self._crash(node)
                    log.start(injection, node.index, ends_at=("boot",))
                await trio.sleep(seconds)
                for node in running:
                    node.restart.set()
            case s.VersionChange():
                skews = {index: self._create_skew(index, fault) for index in nodes}
                spans = []
                for index, skew in skews.items():
                    evidence = partial(getattr, skew, "skewed_frames")
                    spans.append(log.start(injection, index, evidence=evidence, replaces=True))
                await self._restart_as(skews)
                await trio.sleep(seconds)
                for span in spans:
                    log.stop(span)
                await self._restart_as({i: None for i in nodes if self._nodes[i].skew is skews[i]})
            case s.Reset():
                connected = [endpoint.host for endpoint in self.network.open]
                connected += (
                    each.host for broker in self.relays.brokers for each in broker.sessions
                )
                for index in (index for index in nodes if index in connected):
                    log.record(injection, index)
                self.trace.count("resets", self.network.reset_connections(nodes))
                self.relays.disconnect(nodes)
            case s.RelayFault():
                await self.relays.inject(injection, log)
            case _:
                end = self._network_faults.start(
                    injection, self.network.now_us + fault.duration.mean_us
                )
                await trio.sleep(seconds)
                end()

    def _start_host_fault(self, node: _Node, injection: Injection) -> Callable[[], None]:
        """Start a fault on one node, and return the function that ends it."""
        start, stop = partial(self.log.start, injection, node.index), self.log.stop
        # A node that is down is affected only if it starts before the fault ends.
        boots = None if node.replica is not None else lambda: node.boots
        match injection.fault:
            case s.SlowHost(cpu=cpu, write=write):
                node.process.cpu_us, node.process.write_us = cpu.us, write.us
                span = start(evidence=boots, replaces=True)
                return partial(stop, span, lambda: self._restore_speed(node))
            case s.ClockStep(step=step):
                undo = node.process.clock.disturb(step.ms, self._now_ms)
                return partial(stop, start(ends_at=(), evidence=boots, replaces=not step.ms), undo)
            case s.FaultyLeader() as fault:
                peers = [PeerId(other.index) for other in self._nodes if other is not node]
                key = self._keys[node.index].consensus
                attack = LeaderAttack(fault, key, peers, partial(self._send_later, node))
                node.set_attack(attack)
                span = start(evidence=lambda: attack.frames, replaces=True)
                return partial(stop, span, lambda: node.set_attack(None))
            case _:
                raise AssertionError(f"{injection.fault} is not a host fault")

    def _restore_speed(self, node: _Node) -> None:
        settings = self.scenario.nodes
        node.process.cpu_us, node.process.write_us = settings.cpu.us, settings.write.us

    def _send_later(self, node: _Node, delay_us: int, send: Send[PeerId]) -> None:
        runtime = node.runtime

        def send_now() -> None:
            if runtime is not None and node.runtime is runtime:
                runtime.mesh.send(send.to, send.frame)
                runtime.mesh.flush()

        self.network.at(self.network.now_us + delay_us, send_now)

    def _create_skew(self, index: int, fault: s.VersionChange) -> VersionSkew:
        skew = VersionSkew(
            random.Random(f"{VERSION_SEED_LABEL} {self._run_label} {index} {self._now_ms()}"), fault
        )
        self._skews.append(skew)
        return skew

    async def _restart_as(self, skews: Mapping[int, VersionSkew | None]) -> None:
        """Crash nodes, and restart them so that they simulate other protocol versions.

        `skews` maps each node's index to the version to simulate, or to None for the current one.
        """
        for index, skew in skews.items():
            self._crash(self._nodes[index])
            self._nodes[index].skew = skew
        await trio.sleep(VERSION_RESTART_MS / 1_000)
        for index in skews:
            self._nodes[index].restart.set()

    def _crash(self, node: _Node) -> None:
        self.trace.count("crashes")
        self.trace.note(self._now_ms(), node.index, "crash", "power")
        self.network.kill(node.index)
        self.relays.disconnect([node.index])
        node.process.resume()
        if node.scope is not None:
            node.scope.cancel()

    # Healing and liveness.

    async def _heal_and_check_liveness(self) -> None:
        scenario = self.scenario
        await trio.sleep(scenario.heals_at.us / 1_000_000)
        active_faults = self._model.describe_faults(self.network.now_us)
        faults_at_heal = (
            f"; healed at {self._now_ms()} ms: {active_faults}" if active_faults else ""
        )
        self.network.heal_links(self._model.cuts())
        self._model.heal()
        self.relays.heal()
        self.trace.note(self._now_ms(), -1, "heal")
        for node in self._nodes:
            node.restart.set()
            node.process.resume()
            self._restore_speed(node)
            node.set_attack(None)
            node.skew = None
            if node.replica is not None:
                node.replica.skew = None
        deadline = trio.current_time() + scenario.liveness.within.us / 1_000_000
        rolls_at_heal = self._count_rolls()
        while self._is_playing or not self._is_idle():
            await trio.sleep(POLL_SECONDS)
            if self._count_rolls() - rolls_at_heal >= scenario.liveness.rolls:
                self._is_playing = False
            if trio.current_time() > deadline:
                raise InvariantViolationError(
                    f"L the table is still not idle: {self._describe_nodes()}{faults_at_heal}"
                )
        self.trace.count("hole_punches", list(self._link_paths().values()).count("punched") // 2)

    def _record_totals(self) -> None:
        """Store the run's totals, such as rolls and restarts, in the trace's coverage counters.

        This is done even if the run ended with a violation.
        """
        counters = self.trace.counters
        counters.update(self.relays.counters() | self._registry.counts())
        counters["rolls"] = self._count_rolls()
        counters["skewed_messages"] = sum(skew.skewed_frames for skew in self._skews)
        counters["mtu_drops"] = self._model.counters.mtu_drops
        counters["restarts"] = sum(max(node.boots - 1, 0) for node in self._nodes)
        if replica := next((node.replica for node in self._nodes if node.replica), None):
            counters["bets_settled"] = sum(account.rolls for account in replica.final.game.accounts)

    def _running_replicas(self) -> list[Replica]:
        return [node.replica for node in self._nodes if node.replica is not None]

    def _count_rolls(self) -> int:
        games = (replica.final.game for replica in self._running_replicas())
        return max((sum(each.rolls for each in game.sessions if each) for game in games), default=0)

    def _is_idle(self) -> bool:
        replicas = self._running_replicas()
        is_complete = len(replicas) == len(self._nodes)
        return is_complete and have_converged(replicas) and self._has_expected_nat_paths()

    def _link_paths(self) -> dict[tuple[int, int], str]:
        """Return the network path type of the link from each node to each other node."""
        return {
            (node.index, other): peer.transport
            for node in self._nodes
            if node.runtime is not None
            for other, peer in enumerate(node.runtime.mesh.statistics())
            if other != node.index
        }

    def _has_expected_nat_paths(self) -> bool:
        """Return True if each pair of nodes behind NAT uses the best path that is possible.

        If either NAT is symmetric, the best path is through a member that forwards the traffic.
        Otherwise it is hole-punched. Both kinds need help from a member without NAT, so if there is
        no such member, all links must go through the scenario's MQTT brokers.
        """
        kinds, relays = self.scenario.link.nat, self.scenario.relays
        is_unreachable = len(kinds) >= len(self._nodes) and "none" not in kinds
        if relays.only or (relays.count and is_unreachable):
            return all(path == "broker" for path in self._link_paths().values())
        # A node reports a punched link as "udp" if the peer has not sent its public address yet.
        return all(
            path in ({"forwarded"} if "symmetric" in {kinds[a], kinds[b]} else {"punched", "udp"})
            for (a, b), path in self._link_paths().items()
            if max(a, b) < len(kinds) and "none" not in {kinds[a], kinds[b]}
        )

    def _describe_nodes(self) -> str:
        status = "; ".join(
            f"{node.index}: down"
            if node.replica is None
            else f"{node.index}: height {node.replica.final.height} view {node.replica.engine.view}"
            for node in self._nodes
        )
        if self._has_expected_nat_paths():
            return status
        paths = " ".join(f"{a}>{b} {path}" for (a, b), path in self._link_paths().items())
        return f"{status}; {paths}"


def run_node_table(
    run: Run,
    number: int,
    registry: Registry,
    *,
    trace_limit: int,
    until_ms: int | None,
    progress: Callable[[int], None],
) -> TableResult:
    """Simulate one table of a run with complete nodes, on a clock of its own."""
    with tempfile.TemporaryDirectory(prefix="netsim-") as temp, deterministic_environment(run.seed):
        root = run.directory or Path(temp)
        table = NodeTierRun(run.resolved, run.seed, number, root, trace_limit, registry=registry)

        async def run_table() -> TableResult:
            with table.network.patch_udp():
                await table.run(until_ms, progress)
            return table.result()

        return trio.run(run_table, clock=trio.testing.MockClock(rate=0, autojump_threshold=0))
