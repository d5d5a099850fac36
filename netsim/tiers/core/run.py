"""The core tier: replicas without I/O, driven by a discrete-event simulation.

`CoreTierRun` builds one table and decides when its run is over. It delegates the workload to
`players.py`, fault injection to `faults.py`, per-effect checks to `observer.py`, and the checks of
progress to `liveness.py`.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import override

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import PublicKey
from consensus.encoding import Digest, decode_as, digest
from consensus.protocol.effects import CertificateLogged, FinalLogged
from consensus.protocol.messages import Body, Certificate, FrameType, Header
from consensus.protocol.validators import ValidatorIndex
from netsim.byzantine.scripted import CheatDriver
from netsim.byzantine.strategies import adversary_factory
from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.custom import TICK_MS, InvariantMonitor, TableView
from netsim.checkers.house_edge import table_sums
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.event_loop import Network
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.model.distributions import US_PER_MS
from netsim.model.host import Disk, SimulatedNode
from netsim.model.processor import Processor
from netsim.model.topology import Room
from netsim.scenario import schema as s
from netsim.tiers.core.evidence_monitor import EvidenceMonitor
from netsim.tiers.core.faults import FaultInjector
from netsim.tiers.core.flood import FloodMonitor
from netsim.tiers.core.liveness import LivenessMonitor
from netsim.tiers.core.observer import EffectObserver
from netsim.tiers.core.players import PlayerDriver
from netsim.tiers.faults import find_member, node_of
from netsim.tiers.network_faults import build_network_model
from netsim.tiers.outcome import TableResult, rule_of
from netsim.tiers.registry import Registry
from netsim.tiers.table_run import TableRun
from node.game.params import GameParams
from node.game.receipts import BlockResult
from node.recording.recorder import EntryValues
from node.replica.effects import BlockExecuted
from node.replica.replica import Replica

POLL_MS = 250
"""Interval, in virtual time, at which a run checks its end conditions and moves mobile hosts."""
CHECKPOINT_MS = 1_000
"""Interval, in virtual time, at which a run reports its progress or writes its recordings."""
QUORUM_RULES = frozenset({"G1", "G2", "G3", "G4", "G5", "G6", "halt", "L"})
"""The invariants that hold only with at most f faulty validators. All others must always hold.

`netsim/checkers/rules.py` describes each of these names.
"""


class CoreTierRun(TableRun):
    """Simulation of one table in the core tier, from first boot until the table is idle.

    Attributes:
        cluster: The table's replicas.
        network: The simulated hosts and the event queue.
        flood: The monitor of the scenario's `phone-flood`, if it has one.
    """

    def __init__(
        self,
        scenario: s.Scenario,
        seed: int,
        table: int = 0,
        *,
        registry: Registry | None = None,
        trace_limit: int = 0,
        record: Callable[[int, EntryValues], None] | None = None,
    ) -> None:
        """Build the table and boot its hosts. Virtual time passes only in `advance`.

        `record` is called with the host and the entry for each entry of a replica's recording.
        `TableRun` describes the other arguments.
        """
        super().__init__(scenario, seed, table, trace_limit, registry or Registry())
        view = TableView(self.now_ms, self._nonfaulty_replicas, self.log.active)
        self._monitor = InvariantMonitor(self.registry.invariants, view)
        self._rng = self.make_rng("world")
        self._healed_ms: int | None = None
        self._rolls_at_heal = self._height_at_heal = 0
        self._faults_at_heal = ""

        params = scenario.params
        key_label = scenario.key_label or scenario.name
        chain_id = digest("simulated", f"{key_label} {seed} {table}".encode())
        self.cluster = cluster = self._build_cluster(chain_id, params)
        self.network = cluster.network
        identities = [PublicKey(cluster.identity_of(slot)) for slot in range(scenario.table_size)]
        self._ledger = AccountingChecker(chain_id, params, identities, cluster.verify)
        self._observer = EffectObserver(self, cluster, self._ledger)
        self._evidence = EvidenceMonitor(self, cluster)
        self._players = PlayerDriver(self, cluster)
        scripted = [node for node, name in self.strategies.items() if name == s.SCRIPTED]
        self._cheats = cheats = CheatDriver(scenario, cluster, scripted, self.make_rng("cheats"))
        self._injector = FaultInjector(self, cluster, self._players, cheats)
        self._liveness = LivenessMonitor(self, self._injector, self._players.inclusion, self._heal)
        self.flood: FloodMonitor | None = None
        if scenario.phone_flood:
            self.flood = FloodMonitor(scenario, scenario.phone_flood, cluster)
            self._players.on_tap = self.flood.on_tap
        cluster.on_replayed = self._observer.post_block
        cluster.on_record = record
        self._schedule_scenario()
        self._run_checked(self._begin)

    def advance(self, until_ms: int) -> None:
        """Advance virtual time to `until_ms`, or until the run ends if that is earlier."""
        while not self.is_done and self.network.now_ms < until_ms:
            step_ms = min(self.network.now_ms + POLL_MS, until_ms)
            self._run_checked(partial(self._step, step_ms))
        if self.registry.interruption:
            raise KeyboardInterrupt

    def checkpoints(self, until_ms: int | None) -> Iterator[int]:
        """Yield the times to which a caller that works between them must `advance` the run."""
        while not self.is_done and self.now_ms() != until_ms:
            next_ms = self.now_ms() + CHECKPOINT_MS
            yield next_ms if until_ms is None else min(next_ms, until_ms)

    @override
    def now_ms(self) -> int:
        return self.network.now_ms

    @override
    def result(self) -> TableResult:
        strategies = sorted({*self.strategies.values()})
        dice = table_sums(strategies, self._ledger.outcome_counts, self._ledger.bet_sums)
        return replace(super().result(), dice=dice)

    @override
    def _count_totals(self) -> dict[str, int]:
        return {
            **msgspec.to_builtins(self._ledger.tally),
            "guests": sum(self._ledger.seqs[slot] > 0 for slot in self._ledger.guests),
            "crashes": self.network.crashes,
            "mtu_drops": self.network.model.counters.mtu_drops,
        }

    # Setup.

    def _build_cluster(self, chain_id: Digest, params: GameParams) -> ReplicaCluster:
        scenario, byzantine = self.scenario, sorted(self.strategies)
        # Only a lying disk loses votes without the node detecting it. After any other disk fault
        # the node must still never contradict its earlier votes, so it is checked as honest.
        faults = (injection.fault for injection in self.log.injections)
        lying_disks = [fault for fault in faults if isinstance(fault, s.LyingDisk)]
        adversaries = {}
        for node, name in self.strategies.items():
            rng = self.make_rng(f"adversary {node}")
            adversaries[node] = adversary_factory(name, rng, byzantine, self.registry.strategies)
        return ReplicaCluster(
            scenario.table_size,
            params=params,
            signatures=scenario.signatures,
            newcomers=scenario.nodes.newcomers,
            guests=len(scenario.table.guests),
            chain_id=chain_id,
            adversaries=adversaries,
            damaged=s.damaged_nodes(lying_disks),
            make_network=self._build_network,
        )

    def _build_network(
        self,
        _hosts: int,
        boot: Callable[[int, Disk], SimulatedNode],
        observe: Callable[[int, object], None],
    ) -> Network:
        scenario = self.scenario
        model = build_network_model(self, self.make_rng("network"))

        def observe_all(host: int, effect: object) -> None:
            observe(host, effect)
            self._observer.observe(host, effect)
            if type(effect) is BlockExecuted:
                self._liveness.on_block(host, effect.height)
            self._evidence.observe(host, effect)
            if host not in self.faulty:
                self._monitor.observe(host, effect)
                self.log.observe(effect)

        rng = self.make_rng("hosts")
        network = Network(rng, boot, model=model, observe=observe_all, trace=self.trace)
        drift = scenario.clocks.drift_ppm
        for index, host in enumerate(network.hosts):
            host.clock.offset_ms = scenario.clocks.offset.draw(self._rng) // US_PER_MS
            host.clock.drift_ppm = self._rng.randint(-drift, drift) if drift else 0
            host.cost_us, host.write_us = scenario.nodes.cpu.us, scenario.nodes.write.us
            speed = scenario.nodes.speed_of(index)
            if speed is not None and index not in self.faulty:
                host.processor = Processor(speed)
        if isinstance(model.topology, Room):
            network.at(POLL_MS, partial(self._link_hosts_in_range, model.topology))
        return network

    def _schedule_scenario(self) -> None:
        for operation in self.scenario.operation:
            self._players.schedule(operation)
        for injection in self.log.injections:
            self._injector.schedule(injection)
        self._injector.at(self.scenario.heals_at.ms, self._heal)
        self._observer.schedule_bounds_check()

    def _begin(self) -> None:
        for slot in range(self.scenario.table_size + len(self.scenario.table.guests)):
            self._players.add_player(slot)
        self._observer.on_posted = self._on_posted
        self._monitor.start()
        self.cluster.begin()
        self._liveness.start()
        self.network.at(TICK_MS, self._tick)

    def _on_posted(self, result: BlockResult, header: Header, body: Body, called_ms: int) -> None:
        removed = filter(self._ledger.lifecycle.is_removed, self._ledger.guests)
        self._players.inclusion.on_removed_guests(frozenset(removed))
        self._liveness.on_posted(result, header, body, called_ms)
        if self.flood is not None:
            self.flood.on_posted(result, body)

    def _tick(self) -> None:
        self._monitor.tick()
        self.network.at(self.network.now_ms + TICK_MS, self._tick)

    @override
    def _find_node(self, role: s.Role) -> int | None:
        return node_of(find_member(role, self._nonfaulty_replicas().values()), self.scenario)

    def _nonfaulty_replicas(self) -> dict[int, Replica]:
        running = self.cluster.running_honest()
        return {host: replica for host, replica in running.items() if host not in self.faulty}

    def _link_hosts_in_range(self, room: Room) -> None:
        """Bring up the links between mobile hosts that have just moved into radio range."""
        network = self.network
        for a, b in room.pairs(network.now_ms * US_PER_MS):
            network.link_up(a, b)
            network.link_up(b, a)
        network.at(network.now_ms + POLL_MS, partial(self._link_hosts_in_range, room))

    # Healing and liveness.

    def _heal(self, first_down: Sequence[int] = ()) -> None:
        """End all faults, then crash honest hosts to test that the others progress without them.

        The scenario's `liveness.down` says how many hosts crash. They are taken from the start of
        `first_down` if it is given, and otherwise at random.
        """
        scenario, network = self.scenario, self.network
        self._healed_ms = network.now_ms
        self._rolls_at_heal = len(self.cluster.rolls)
        self._height_at_heal = self._ledger.height
        down = self._draw_down_hosts(self._rng)
        healthy = [
            slot for slot in first_down if slot < scenario.table_size and slot not in self.faulty
        ]
        down = tuple(healthy[: len(down)]) or down
        self.trace.note(network.now_ms, -1, "heal", f"down {down}" if down else "")
        if active_faults := network.model.describe_faults(network.now_ms * US_PER_MS):
            self._faults_at_heal = f"; healed at {network.now_ms} ms: {active_faults}"
        self._injector.heal(down)
        self._liveness.on_healed()

    def _step(self, until_ms: int) -> None:
        scenario = self.scenario
        self.network.run(until_ms)
        if self._cheats.has_quorum:
            self.trace.count("takeovers")
            self.is_done = True
            return
        healed_ms = self._healed_ms
        if healed_ms is None or until_ms < healed_ms + scenario.duration.ms - scenario.heals_at.ms:
            return
        if self._liveness.has_lost_quorum:
            self._liveness.check_stall_is_reported()
            self.trace.count("no_quorum")
            self.is_done = True
            return
        waiting = self._liveness.waiting_players()
        rolls = len(self.cluster.rolls) - self._rolls_at_heal
        rolls_needed = scenario.liveness.rolls if self._players.has_shooter else 0
        if self._players.is_playing:
            if (rolls >= rolls_needed and not waiting) or self._has_ended():
                self._players.is_playing = False
                self._cheats.stop_acting()
        elif self._is_idle() and not self._players.has_waiting_guest:
            self._check_final_state()
            self.is_done = True
        deadline_ms = healed_ms + scenario.liveness.within.ms
        if not self.is_done and until_ms >= deadline_ms:
            if not self._players.is_playing:
                problem = "the table is still not idle"
            elif rolls < rolls_needed:
                problem = f"only {rolls} of {scenario.liveness.rolls} rolls"
            else:
                problem = f"no action of the players {waiting} has become final"
            status = "; ".join(map(self._describe_host, self.cluster.honest)) + self._faults_at_heal
            raise InvariantViolationError(f"L {problem} {deadline_ms} ms after the start: {status}")

    def _describe_host(self, slot: int) -> str:
        if not self.network.is_up(slot):
            return f"{slot}: down"
        replica = self.cluster.replicas[slot]
        final, coordinator = replica.final, replica.coordinator
        notarized = coordinator.tip.height - final.height
        return (
            f"{slot}: height {final.height} epoch {final.membership.epoch} view {coordinator.view}"
            f"{' active' if coordinator.is_active else ''}"
            f"{f' {len(replica.pending)} pending' if replica.pending else ''}"
            f"{f' {notarized} not final' if notarized else ''}"
            f"{f' rolls {sorted(final.closed)} unsettled' if final.closed else ''}"
        )

    def _has_ended(self) -> bool:
        return any(
            self.cluster.replicas[slot].final.membership.has_ended for slot in self.cluster.honest
        )

    def _is_idle(self) -> bool:
        """Return True if all running honest replicas have the same state and no pending work."""
        running = self.cluster.running_honest()
        replicas = [running[slot] for slot in running if slot not in self._injector.stay_down]
        have_same_state = all(replica.final.root == replicas[0].final.root for replica in replicas)
        return have_same_state and not any(
            replica.coordinator.is_active
            or replica.final.closed
            or (replica.pending and not replica.final.membership.has_ended)
            for replica in replicas
        )

    def _check_final_state(self) -> None:
        running = self.cluster.running_honest()
        for slot, replica in running.items():
            self.cluster.invariants.check_evidence(slot, replica.coordinator.evidence)
        if len(self.faulty) <= self.scenario.f:
            reference = next(slot for slot in running if slot not in self._injector.stay_down)
            since = self._height_at_heal if self.log.injections else 0
            counts = self._evidence.check_convictions(reference, list(running), since=since)
            for name, count in counts.items():
                self.trace.count(name, count)
        self.trace.count("endings", self._has_ended())
        self._monitor.end()

    # Violations.

    def _run_checked(self, step: Callable[[], None]) -> None:
        """Call `step`. If it raises an exception, end the run and record the violation."""
        try:
            step()
        except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001  (a replica must raise none)
            rule = rule_of(error) if isinstance(error, InvariantViolationError) else ""
            if self._exceeds_fault_tolerance and rule in QUORUM_RULES:
                self._end_after_consensus_failure(str(error))
            else:
                self._fail(error)

    @property
    def _exceeds_fault_tolerance(self) -> bool:
        """True if the scenario deliberately has more than f faulty validators (PROTOCOL 7.1)."""
        return self.scenario.nodes.faulty == "f+1" and len(self.faulty) > self.scenario.f

    def _end_after_consensus_failure(self, text: str) -> None:
        """End a run that more than f Byzantine validators have stalled or forked.

        Neither outcome is a violation, but a fork must yield evidence against its authors.
        """
        self.trace.note(self.network.now_ms, -1, "broken", text)
        self.is_done = True
        if text.startswith("L "):
            self.trace.count("stalls")
            return
        self.trace.count("forks")
        self._run_checked(self._check_fork_evidence)

    def _check_fork_evidence(self) -> None:
        """Check that the certificates of both sides of a fork identify more than f offenders."""
        cluster, network = self.cluster, self.network
        for slot in cluster.honest:
            network.perform(slot, cluster.replicas[slot].flush())
        stored = dict.fromkeys(
            record.certificate
            for slot in cluster.honest
            for record in network.hosts[slot].disk.records
            if isinstance(record, CertificateLogged | FinalLogged) and record.certificate
        )
        certificates = [decode_as(data, Certificate) for data in stored]
        offenders = set[int]()
        for slot in cluster.honest:
            coordinator, now = cluster.replicas[slot].coordinator, network.clock(slot)
            for certificate in certificates:
                coordinator.receive(ValidatorIndex(slot), FrameType.CERTIFICATE, certificate, now)
            offenders.update(cluster.invariants.check_evidence(slot, coordinator.evidence))
        self.trace.count("offenders_identified", len(offenders))
        if len(offenders) <= self.scenario.f:
            raise InvariantViolationError(
                f"attribution: {len(self.faulty)} Byzantine nodes forked the table, but evidence "
                f"identifies {sorted(offenders)}; it must identify at least {self.scenario.f + 1}"
            )
