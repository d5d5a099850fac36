"""Fault injection for the core tier: network, host, disk, clock and membership faults."""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import permutations

from consensus.crypto.signing import key_id
from netsim.byzantine.false_states import FORGERS
from netsim.byzantine.follower_flood import start_follower_flood
from netsim.byzantine.former_house import FormerHouse
from netsim.byzantine.phone_flood import TICK_MS, PhoneFloodAttack
from netsim.byzantine.scripted import CheatDriver
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.cluster.version_skew import VersionSkew
from netsim.model.distributions import US_PER_MS
from netsim.model.host import Disk
from netsim.model.topology import DistantNodes
from netsim.scenario import schema as s
from netsim.tiers.core.lifecycle import LifecycleDriver
from netsim.tiers.core.players import PlayerDriver
from netsim.tiers.faults import (
    CRASH_WAIT_MS,
    VERSION_RESTART_MS,
    VERSION_SEED_LABEL,
    Injection,
    Span,
)
from netsim.tiers.network_faults import NetworkFaults
from netsim.tiers.table_run import TableRun
from node.replica.membership import SetVote

ADMISSION_POLL_MS = 250
"""Interval at which the injector checks whether a joining member has been admitted."""
REBOOT_MS = 500
"""Delay before a host restarts after a disk fault has ended in a power cut."""
_OUTAGES = (
    s.Crash, s.Partition, s.HonestRestore, s.NewMember, s.Departure, s.Removal, s.GameEnd,
    s.Cheat, s.Distance, s.PhoneFlood,
)  # fmt: skip
"""The kinds of fault that only stop hosts, cut or lengthen links, cheat, or change the members.

They do not disturb the remaining hosts and links, so they do not make `FaultInjector.is_degraded`
true.
"""


class FaultInjector:
    """Starts and ends the scheduled faults of one table in the simulator's core tier.

    Attributes:
        stay_down: The hosts that remained crashed when all other faults were ended.
        distant: The hosts that a `distance` fault has moved far from the others.
        restored: The hosts that an `honest-restore` fault has restored from a backup.
    """

    def __init__(
        self, run: TableRun, cluster: ReplicaCluster, players: PlayerDriver, cheats: CheatDriver
    ) -> None:
        """Create an injector with no faults scheduled.

        Args:
            run: Has the scenario, and the log of the faults that happen.
            cluster: The table's replicas and network.
            players: Gains a player when a member joins, and loses one when a member leaves.
            cheats: Carries out the faults that the `scripted` cheaters commit.
        """
        self._scenario, self._log, self._trace = run.scenario, run.log, run.trace
        self.cluster, self._players, self.cheats = cluster, players, cheats
        self._network = network = cluster.network
        self._lifecycle = LifecycleDriver(run, cluster, players)
        self._network_faults = NetworkFaults(
            run, network.model, network.cut_links, network.heal_links
        )
        self._due_crashes: dict[int, Injection] = {}
        network.on_countdown_crash = self._begin_outage
        self._newcomers = iter(range(run.scenario.table_size, len(network.hosts)))
        self._make_rng = run.make_rng
        self.stay_down: Sequence[int] = ()
        self.distant: list[int] = []
        self.restored: list[int] = []
        # The copy of each disk, and the epoch in which it was made.
        self._backups: dict[tuple[s.HonestRestore, int], tuple[Disk, int]] = {}
        self._held_ms = 0
        self._is_canceled = False
        self._degraded_until_ms = 0

    @property
    def is_degraded(self) -> bool:
        """True while a fault may slow down or disturb the running hosts and the working links.

        A temporary fault counts for twice its duration, because nodes cannot tell when it ends and
        their retries may stay backed off for that long.
        """
        return self._network.now_ms < self._degraded_until_ms

    def schedule(self, injection: Injection) -> None:
        """Schedule a fault, whose start must lie in the future.

        Its random values, such as its time and its nodes, must already have been drawn.
        """
        fault = injection.fault
        at_ms = fault.at.first_us // US_PER_MS
        if isinstance(fault, s.HonestRestore):
            backup_ms = max(at_ms - fault.age.mean_us // US_PER_MS, 0)
            back_up = partial(self._back_up, fault)
            self._network.first_at(backup_ms, partial(self._fire, backup_ms, back_up))
        start = inject = partial(self._inject, injection)
        if fault.on:
            delay_ms = fault.after.mean_us // US_PER_MS
            start = partial(
                self._log.wait_for_event,
                fault,
                lambda: self.at(self._network.now_ms + delay_ms, inject),
            )
        self._network.first_at(at_ms, partial(self._fire, at_ms, start))

    def at(self, when_ms: int, callback: Callable[[], None]) -> None:
        """Schedule `callback` for the virtual time `when_ms`, as part of the fault schedule.

        The method `hold` postpones the whole schedule, and `cancel` drops it.
        """
        self._network.at(when_ms, partial(self._fire, when_ms - self._held_ms, callback))

    def hold(self, duration_ms: int) -> None:
        """Delay the fault schedule by `duration_ms`, so that no fault starts or ends meanwhile."""
        now_ms = self._network.now_ms
        self._held_ms += duration_ms
        self._trace.count("held_ms", duration_ms)
        self._network.model.prolong(now_ms * US_PER_MS, duration_ms * US_PER_MS)
        if self._degraded_until_ms > now_ms:
            self._degraded_until_ms += 2 * duration_ms

    def cancel(self) -> None:
        """Drop the rest of the schedule. The caller must then call `heal`."""
        self._is_canceled = True

    def _fire(self, scheduled_ms: int, callback: Callable[[], None]) -> None:
        due_ms = scheduled_ms + self._held_ms
        if due_ms > self._network.now_ms:
            self._network.at(due_ms, partial(self._fire, scheduled_ms, callback))
        elif not self._is_canceled:
            callback()

    def heal(self, stay_down: Sequence[int]) -> None:
        """Heal the network, restore all hosts, and restart the hosts that have crashed.

        Args:
            stay_down: Hosts that crash now instead, and never restart.
        """
        network = self._network
        self.stay_down = stay_down
        for a, b in network.model.heal():
            network.reconnect(a, b)
        network.version_skews.clear()
        self._due_crashes.clear()
        self.cheats.heal(is_silent=self._scenario.liveness.cheaters == "silent")
        for index, host in enumerate(network.hosts):
            host.crash_after = None
            host.frozen_until_ms = 0
            host.disk.write_error = ""
            host.disk.lying = False
            host.disk.cancel_misdirection()
            self._restore_speed(index)
            if index in stay_down:
                self._crash_if_up(index, "permanently")
            elif host.node is None and index < len(self.cluster.replicas):
                self._restart(index)
        if self._is_canceled and self._degraded_until_ms > network.now_ms:
            # Real links do not outlast a held fault, so the recovery bound applies to new ones.
            self._degraded_until_ms = 0
            for a, b in permutations(range(len(network.hosts)), 2):
                network.link_up(a, b)

    def _inject(self, injection: Injection) -> None:
        network, now_ms, log = self._network, self._network.now_ms, self._log
        if not log.aim(injection):
            return
        fault = injection.fault
        end_ms = now_ms + fault.duration.mean_us // US_PER_MS
        nodes = s.listed_nodes(fault)
        if not isinstance(fault, _OUTAGES):
            self._degraded_until_ms = max(self._degraded_until_ms, 2 * end_ms - now_ms)
        match fault:
            case _ if isinstance(fault, s.NETWORK_FAULTS):
                self.at(end_ms, self._network_faults.start(injection, end_ms * US_PER_MS))
            case s.Distance(delay=delay):
                self.distant += nodes
                network.model.topology = DistantNodes(network.model.topology, nodes, delay.mean_us)
                for node in nodes:
                    log.start(injection, node, ends_at=())
            case s.Cheat():
                self._start_cheat(injection, fault, end_ms)
            case s.Departure() | s.Removal() | s.GameEnd():
                self._lifecycle.inject(injection)
            case s.FollowerFlood():
                counters = self._trace.counters
                span = log.start(
                    injection, ends_at=(), evidence=lambda: counters.get("flood_responses", 0)
                )
                start_follower_flood(self.cluster, end_ms)
                network.at(end_ms, partial(log.stop, span))
            case s.FormerHouse():
                self._start_former_house(injection, fault, end_ms)
            case s.PhoneFlood():
                self._start_phone_flood(injection, fault, end_ms)
            case s.NewMember():
                if (index := next(self._newcomers, None)) is not None:
                    self._trace.count("joins")
                    self._complete_join(index, partial(log.record, injection, index, now_ms))
            case _:
                for node in nodes:
                    self._inject_host_fault(node, injection, end_ms)

    def _start_cheat(self, injection: Injection, cheat: s.Cheat, end_ms: int) -> None:
        cheats, log = self.cheats, self._log
        ends_at = ("heal",) if self._scenario.liveness.cheaters == "silent" else ()
        span = log.start(injection, ends_at=ends_at, evidence=lambda: cheats.uses[cheat])
        if isinstance(cheat, s.ReplayFrames):
            cheats.replay(cheat, end_ms)  # It is never held: a long flood is slow to simulate.
            self._network.at(end_ms, partial(log.stop, span))
        else:
            cheats.start(cheat)
            self.at(end_ms, lambda: log.stop(span) if cheats.stop(cheat) else None)

    def _start_former_house(self, injection: Injection, fault: s.FormerHouse, end_ms: int) -> None:
        counters = self._trace.counters
        span = self._log.start(injection, evidence=lambda: counters.get("false_states", 0))
        parts = fault.parts or self._make_rng("former house").sample([*FORGERS], len(FORGERS))
        FormerHouse(self.cluster, parts, end_ms)
        self._network.at(end_ms, partial(self._log.stop, span))

    def _start_phone_flood(self, injection: Injection, flood: s.PhoneFlood, end_ms: int) -> None:
        network, counters = self._network, self._trace.counters
        attack = PhoneFloodAttack(flood, self.cluster, self.cheats, self._make_rng("phone flood"))
        span = self._log.start(injection, evidence=lambda: counters.get("flood_actions", 0))

        def tick() -> None:
            if attack.is_working:
                self.hold(TICK_MS)
            if network.now_ms < min(end_ms, self._scenario.heals_at.ms) + self._held_ms:
                attack.tick()
                network.at(network.now_ms + TICK_MS, tick)
            else:
                self._log.stop(span)
                attack.stop()

        tick()

    # Host faults.

    def _inject_host_fault(self, node: int, injection: Injection, end_ms: int) -> None:
        network, fault, log = self._network, injection.fault, self._log
        host, now_ms = network.hosts[node], network.now_ms
        disk, start = host.disk, partial(log.start, injection, node)
        # A node that is down is affected only if it starts before the fault ends.
        boots = None if network.is_up(node) else lambda: host.boots

        def until_end(span: Span, undo: Callable[[], object] = lambda: None) -> None:
            network.at(end_ms, partial(log.stop, span, undo))

        match fault:
            case s.Crash(effects=effects):
                self._crash_after(node, injection, effects)
            case s.Pause() if host.node is None:
                pass
            case s.Pause():
                host.frozen_until_ms = max(host.frozen_until_ms, end_ms)
                self._trace.count("pauses")
                until_end(start(ends_at=("heal", "crash")))
            case s.SlowHost(cpu=cpu, write=write):
                host.cost_us, host.write_us = cpu.us, write.us
                until_end(start(evidence=boots, replaces=True), lambda: self._restore_speed(node))
            case s.ClockStep(step=step):
                undo = host.clock.disturb(step.ms, lambda: network.now_ms)
                until_end(start(ends_at=(), evidence=boots, replaces=not step.ms), undo)
            case s.DiskFull(sync=sync):
                disk.write_error = "a sync failed" if sync else "no space left"
                self._trace.count("disk_errors")
                span = start(evidence=lambda: disk.failed_writes, replaces=True)
                until_end(span, lambda: self._end_disk_full(node))
            case s.LyingDisk(torn=torn):
                disk.lying = True
                span = start(evidence=lambda: disk.writes, replaces=True)
                until_end(span, lambda: self._end_lying_disk(node, torn=torn))
            case s.BitRot():
                disk.is_corrupt = True
                start(ends_at=())
            case s.MisdirectedWrite(lost=lost):
                disk.misdirect(self._make_rng(f"misdirected {node} {now_ms}"), overwrites=not lost)
                span = start(ends_at=("heal", "crash"), evidence=lambda: disk.misdirected_writes)
                until_end(span, lambda: self._end_misdirected_write(node))
            case s.VersionChange():
                skew = VersionSkew(self._make_rng(f"{VERSION_SEED_LABEL} {node} {now_ms}"), fault)
                self._switch_version(node, skew)
                until_end(start(evidence=lambda: skew.skewed_frames, replaces=True))
                network.at(end_ms, lambda: self._end_version_skew(node, skew))
            case s.HonestRestore() if self._would_trust_a_cheater(fault, node):
                pass
            case _:
                self._replace_disk(node, injection, end_ms)

    def _crash_after(self, node: int, injection: Injection, effects: int) -> None:
        """Cut a running host's power once it has performed `effects` more effects.

        An effect is an output of its replica, such as a disk write or a sent message. If the host
        performs too few, its power is cut after `CRASH_WAIT_MS`.
        """
        network = self._network

        def stop_waiting() -> None:
            if self._due_crashes.get(node) is injection:
                if network.is_up(node):
                    network.crash(node)
                    self._begin_outage(node)
                self._due_crashes.pop(node, None)

        if network.is_up(node):
            self._due_crashes[node] = injection
            network.hosts[node].crash_after = effects
            if effects > 0:
                network.at(network.now_ms + CRASH_WAIT_MS, stop_waiting)
            else:
                stop_waiting()

    def _begin_outage(self, node: int) -> None:
        """Schedule the restart of a host that a crash fault has just stopped.

        The host stays down for the fault's `duration`, counted from now.
        """
        if (injection := self._due_crashes.pop(node, None)) is not None:
            self._log.start(injection, node, ends_at=("boot",))
            end_ms = self._network.now_ms + injection.fault.duration.mean_us // US_PER_MS
            self.at(end_ms, lambda: self._restart(node))

    def _crash_if_up(self, node: int, reason: str) -> None:
        if self._network.is_up(node):
            self._network.crash(node, reason)

    def _restart(self, node: int) -> None:
        if not self._network.is_up(node) and node not in self.stay_down:
            self._trace.count("restarts")
            self._network.boot(node)

    def _restart_after(self, node: int, delay_ms: int) -> None:
        self._network.at(self._network.now_ms + delay_ms, lambda: self._restart(node))

    def _restore_speed(self, node: int) -> None:
        host, settings = self._network.hosts[node], self._scenario.nodes
        host.cost_us, host.write_us = settings.cpu.us, settings.write.us

    def _switch_version(self, node: int, skew: VersionSkew | None) -> None:
        """Restart a node as another protocol version, or as the current one if `skew` is None."""
        self._crash_if_up(node, "another version")
        self._network.version_skews.pop(node, None)
        if skew is not None:
            self._network.version_skews[node] = skew
            self.cluster.invariants.version_skewed[node] = None
        self._restart_after(node, VERSION_RESTART_MS)

    def _end_version_skew(self, node: int, skew: VersionSkew) -> None:
        self._trace.count("skewed_messages", skew.skewed_frames)
        if self._network.version_skews.get(node) is skew:
            self._switch_version(node, None)

    # Disk faults.

    def _end_disk_full(self, node: int) -> None:
        self._network.hosts[node].disk.write_error = ""
        self._restart(node)

    def _end_lying_disk(self, node: int, *, torn: bool) -> None:
        host = self._network.hosts[node]
        host.disk.tears_writes = torn
        if host.node is not None:
            records_before = len(host.disk.records)
            self._network.crash(node, "power cut with unsynced writes")
            self._trace.count("records_lost", records_before - len(host.disk.records))
        host.disk.lying = host.disk.tears_writes = False
        self._restart_after(node, REBOOT_MS)

    def _end_misdirected_write(self, node: int) -> None:
        """End a misdirected-write fault by cutting the node's power and restarting it.

        If the node refuses to start from its damaged store, the store is set aside as an operator
        would do, and the node is restarted again.
        """
        disk = self._network.hosts[node].disk
        self._crash_if_up(node, "power cut after a misdirected write")
        disk.cancel_misdirection()
        self._restart(node)
        if not self._network.is_up(node) and node not in self.stay_down:
            self._trace.count("quarantines")
            self._trace.count("records_lost", disk.quarantine())
            self.cluster.invariants.replace_disk(node, disk.records)
            self._restart_after(node, REBOOT_MS)

    def _back_up(self, fault: s.HonestRestore) -> None:
        for node in s.listed_nodes(fault):
            disk = self._network.hosts[node].disk
            epoch = self.cluster.replicas[node].final.membership.epoch
            self._backups[fault, node] = disk.copy(len(disk.records)), epoch

    def _would_trust_a_cheater(self, fault: s.HonestRestore, node: int) -> bool:
        """Return True if `node`, restored from a backup, would depend on a Byzantine host's report.

        A restored node asks its peers which of its own votes it has lost. It has no honest peer to
        ask if it and a Byzantine host were the only validators in an epoch since the backup. The
        protocol promises the restored node nothing in that case (PROTOCOL 9.2).
        """
        invariants, (_, first_epoch) = self.cluster.invariants, self._backups[fault, node]
        for epoch in range(first_epoch, self.cluster.replicas[node].final.membership.epoch + 1):
            hosts = [host for host, _ in invariants.keys_at(epoch)]
            others = [host for host in hosts if host != node]
            if node in hosts and len(others) == 1 and others[0] in invariants.byzantine:
                return True
        return False

    def _make_backup(self, node: int, age_ms: int) -> Disk:
        """Return a copy of a host's disk as it was about `age_ms` ago.

        Records carry no timestamps, so the estimate assumes a constant write rate.
        """
        disk, now_ms = self._network.hosts[node].disk, self._network.now_ms
        fraction = max(now_ms - age_ms, 0) / max(now_ms, 1)
        return disk.copy(int(len(disk.records) * fraction))

    def _replace_disk(self, node: int, injection: Injection, end_ms: int) -> None:
        disk, is_copy = self._network.hosts[node].disk, True
        match fault := injection.fault:
            case s.Wipe():
                backup = Disk()
            case s.Restore(age=age, snapshot=snapshot):
                # If the disk had already lost its signing watermark, so has a snapshot of it.
                backup, is_copy = self._make_backup(node, age.ms), disk.is_copy or not snapshot
            case s.HonestRestore():
                self.restored.append(node)
                backup, _ = self._backups[fault, node]
            case _:
                raise AssertionError(f"{fault} is not a host fault")
        records_before = len(disk.records)
        self._crash_if_up(node, "data directory replaced")
        disk.restore(backup)
        disk.is_copy = is_copy
        self._log.start(injection, node, ends_at=("boot",))
        self.cluster.invariants.replace_disk(node, disk.records)
        self._trace.count("records_lost", records_before - len(disk.records))
        self.at(end_ms, lambda: self._restart(node))

    # Membership changes.

    def _complete_join(self, index: int, on_joined: Callable[[], None]) -> None:
        """Take the next step in adding the newcomer on host `index` to the table.

        The steps are: the validators admit it, its node boots, and it asks to vote and starts
        playing.

        This reschedules itself until the last step, and then calls `on_joined`.
        """
        cluster, network = self.cluster, self._network
        kid = key_id(cluster.identity_of(index))
        if len(cluster.replicas) == index:
            is_admitted = any(
                cluster.replicas[slot].final.membership.slot_of(kid) == index
                for slot in cluster.honest
            )
            if is_admitted:
                network.boot(index)
            elif self._players.is_playing:
                cluster.approve_newcomers(range(index, index + 1))
        elif network.is_up(index) and cluster.replicas[index].player is not None:
            cluster.submit(index, SetVote(1))
            self._players.add_player(index)
            on_joined()
            return
        network.at(
            network.now_ms + ADMISSION_POLL_MS, lambda: self._complete_join(index, on_joined)
        )
