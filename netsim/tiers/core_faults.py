"""Fault injection for the core tier: network, host, disk, clock and membership faults."""

import random
from collections.abc import Callable, Sequence
from functools import partial
from itertools import permutations

from consensus.crypto.signing import key_id
from netsim.byzantine.follower_flood import start_follower_flood
from netsim.byzantine.scripted import CheatDriver
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.cluster.network_faults import links_of, start_expiring_fault
from netsim.cluster.version_skew import VersionSkew
from netsim.model.distributions import US_PER_MS
from netsim.model.host import Disk
from netsim.model.network_model import Rates, pairs_between
from netsim.model.topology import DistantNodes
from netsim.scenario import schema as s
from netsim.tiers.core_lifecycle import LifecycleDriver
from netsim.tiers.core_players import PlayerDriver
from netsim.tiers.faults import VERSION_RESTART_MS, VERSION_SEED_LABEL, describe_fault
from node.replica.membership import SetVote

ADMISSION_POLL_MS = 250
"""Interval at which the injector checks whether a joining member has been admitted."""
REBOOT_MS = 500
"""Delay before a host restarts after a disk fault has ended in a power cut."""
_OUTAGES = (
    s.Crash, s.Partition, s.HonestRestore, s.NewMember, s.Departure, s.Removal, s.GameEnd,
)  # fmt: skip
"""The faults that leave every running host and every working link as fast as before."""


class FaultInjector:
    """Starts and ends the scheduled faults of one core-tier table.

    Attributes:
        stay_down: The hosts that crashed when the table was healed, and never restart.
        distant: The hosts of the `distance` faults so far.
        restored: The hosts of the `honest-restore` faults so far.
    """

    def __init__(
        self,
        scenario: s.Scenario,
        cluster: CrapsCluster,
        players: PlayerDriver,
        cheats: CheatDriver,
        make_rng: Callable[[str], random.Random],
    ) -> None:
        """Create an injector with no faults scheduled.

        Args:
            scenario: The resolved scenario.
            cluster: The table's replicas and network.
            players: Gains a player when a member joins, and loses one when a member leaves.
            cheats: Carries out the faults that the `scripted` cheaters commit.
            make_rng: Returns the seeded random generator for a label.
        """
        self._scenario = scenario
        self._cluster = cluster
        self._network = cluster.network
        self._trace = cluster.network.trace
        self._players = players
        self._lifecycle = LifecycleDriver(scenario, cluster, players)
        self._make_rng = make_rng
        self._cheats = cheats
        self.stay_down: Sequence[int] = ()
        self.distant: list[int] = []
        self.restored: list[int] = []
        self._backups: dict[tuple[s.HonestRestore, int], Disk] = {}
        self._held_ms = 0
        self._is_canceled = False
        self._degraded_until_ms = 0

    @property
    def is_degraded(self) -> bool:
        """True while a fault may slow down or disturb the running hosts and the working links.

        Nothing tells a node that such a fault has ended, so its retries may stay backed off for as
        long again. That time counts too.
        """
        return bool(self.distant) or self._network.now_ms < self._degraded_until_ms

    def schedule(self, fault: s.AnyFault) -> None:
        """Schedule a fault whose random choices are made. It must start in the future."""
        at_ms = fault.at.first_us // US_PER_MS
        if isinstance(fault, s.HonestRestore):
            backup_ms = max(at_ms - fault.age.mean_us // US_PER_MS, 0)
            back_up = partial(self._back_up, fault)
            self._network.first_at(backup_ms, partial(self._fire, backup_ms, back_up))
        self._network.first_at(at_ms, partial(self._fire, at_ms, lambda: self._inject(fault)))

    def at(self, when_ms: int, callback: Callable[[], None]) -> None:
        """Add a callback to the schedule, which `hold` postpones and `cancel` drops."""
        self._network.at(when_ms, partial(self._fire, when_ms - self._held_ms, callback))

    def hold(self, duration_ms: int) -> None:
        """Pause the schedule, so that the network faults, crashes and cheats stay as they are."""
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
            if (a, b) not in network.model.blocked:
                network.link_up(a, b)
                network.link_up(b, a)
        network.version_skews.clear()
        self._cheats.heal(is_silent=self._scenario.liveness.cheaters == "silent")
        for index, host in enumerate(network.hosts):
            host.crash_after = None
            host.frozen_until_ms = 0
            host.disk.write_error = ""
            host.disk.lying = False
            host.disk.cancel_misdirection()
            self._restore_speed(index)
            if index in stay_down:
                self._crash_if_up(index, "permanently")
            elif host.node is None and index < len(self._cluster.replicas):
                self._restart(index)
        if self._is_canceled and self._degraded_until_ms > network.now_ms:
            # Real links do not outlast a held fault, so the recovery bound applies to new ones.
            self._degraded_until_ms = 0
            for a, b in permutations(range(len(network.hosts)), 2):
                network.link_up(a, b)

    def _inject(self, fault: s.AnyFault) -> None:
        network, now_ms = self._network, self._network.now_ms
        end_ms = now_ms + fault.duration.mean_us // US_PER_MS
        nodes = s.listed_nodes(fault)
        host = nodes[0] if len(nodes) == 1 else -1
        self._trace.note(now_ms, host, "fault", describe_fault(fault))
        if not isinstance(fault, _OUTAGES):
            self._degraded_until_ms = max(self._degraded_until_ms, 2 * end_ms - now_ms)
        match fault:
            case s.DegradedLinks():
                link = self._scenario.link
                network.model.set_links(links_of(link, fault, stream=link.stream))
                self.at(end_ms, lambda: network.model.set_links(None))
            case s.Partition():
                pairs = pairs_between(fault.groups, one_way=fault.oneway)
                network.cut_links(pairs)
                self._trace.count("partitions")
                self.at(end_ms, lambda: network.heal_links(pairs))
            case s.Clog() | s.BlackHole() | s.LatencySpike():
                start_expiring_fault(network.model, fault, end_ms * US_PER_MS)
            case s.Throttle():
                network.model.set_rates(nodes, Rates(fault.up, fault.down))
                self.at(end_ms, lambda: network.model.set_rates(nodes, None))
            case s.Distance(delay=delay):
                self.distant += nodes
                topology = DistantNodes(network.model.topology, nodes, delay.mean_us)
                network.model.set_topology(topology)
            case s.ReplayFrames():  # It is never held, because a long flood is slow to simulate.
                self._cheats.replay(fault, end_ms)
            case s.Cheat():
                self._cheats.start(fault)
                self.at(end_ms, lambda: self._cheats.stop(fault))
            case s.Departure() | s.Removal() | s.GameEnd():
                self._lifecycle.inject(fault, end_ms - now_ms)
            case s.NewMember() | s.FollowerFlood():
                self._change_membership(fault, end_ms)
            case _:
                for node in nodes:
                    self._inject_host_fault(node, fault, end_ms)

    # Host faults.

    def _inject_host_fault(self, node: int, fault: s.AnyFault, end_ms: int) -> None:
        network = self._network
        host, now_ms = network.hosts[node], network.now_ms
        match fault:
            case s.Crash(effects=effects):
                if host.node is not None:
                    host.crash_after = max(effects, 0)
                    self.at(end_ms, lambda: self._restart(node))
            case s.Pause():
                host.frozen_until_ms = max(host.frozen_until_ms, end_ms)
                self._trace.count("pauses")
            case s.SlowHost(cpu=cpu, write=write):
                host.cost_us, host.write_us = cpu.us, write.us
                network.at(end_ms, lambda: self._restore_speed(node))
            case s.ClockStep(step=step):
                self._step_clock(node, step.ms, end_ms)
            case s.DiskFull(sync=sync):
                host.disk.write_error = "a sync failed" if sync else "no space left"
                self._trace.count("disk_errors")
                network.at(end_ms, lambda: self._end_disk_full(node))
            case s.LyingDisk(torn=torn):
                host.disk.lying = True
                network.at(end_ms, lambda: self._end_lying_disk(node, torn=torn))
            case s.BitRot():
                host.disk.is_corrupt = True
            case s.MisdirectedWrite(lost=lost):
                rng = self._make_rng(f"misdirected {node} {now_ms}")
                host.disk.misdirect(rng, overwrites=not lost)
                network.at(end_ms, lambda: self._end_misdirected_write(node))
            case s.VersionChange():
                skew = VersionSkew(self._make_rng(f"{VERSION_SEED_LABEL} {node} {now_ms}"), fault)
                self._switch_version(node, skew)
                network.at(end_ms, lambda: self._end_version_skew(node, skew))
            case s.Wipe():
                self._replace_disk(node, Disk(), end_ms)
            case s.Restore(age=age, snapshot=snapshot):
                # If the disk had already lost its signing watermark, so has a snapshot of it.
                had_lost_watermark = host.disk.is_copy
                self._replace_disk(node, self._make_backup(node, age.ms), end_ms)
                host.disk.is_copy = had_lost_watermark or not snapshot
            case s.HonestRestore():
                self.restored.append(node)
                self._replace_disk(node, self._backups[fault, node], end_ms)
            case _:
                raise AssertionError(f"{fault} is not a host fault")

    def _crash_if_up(self, node: int, reason: str) -> None:
        if self._network.is_up(node):
            self._network.crash(node, reason)

    def _restart(self, node: int) -> None:
        host = self._network.hosts[node]
        host.crash_after = None
        if host.node is None and node not in self.stay_down:
            self._trace.count("restarts")
            self._network.boot(node)

    def _restart_after(self, node: int, delay_ms: int) -> None:
        self._network.at(self._network.now_ms + delay_ms, lambda: self._restart(node))

    def _restore_speed(self, node: int) -> None:
        host, settings = self._network.hosts[node], self._scenario.nodes
        host.cost_us, host.write_us = settings.cpu.us, settings.write.us

    def _step_clock(self, node: int, step_ms: int, end_ms: int) -> None:
        network, clock = self._network, self._network.hosts[node].clock
        if not step_ms:
            clock.freeze(network.now_ms)
            network.at(end_ms, lambda: clock.thaw(network.now_ms))
            return
        clock.shift(step_ms)
        network.at(end_ms, lambda: clock.shift(-step_ms))

    def _switch_version(self, node: int, skew: VersionSkew | None) -> None:
        """Restart a node as another protocol version, or as the current one if `skew` is None."""
        self._crash_if_up(node, "another version")
        self._network.version_skews.pop(node, None)
        if skew is not None:
            self._network.version_skews[node] = skew
            self._cluster.invariants.version_skewed[node] = None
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
        """Cut the power and restart the node; quarantine its store if it refuses to start."""
        disk = self._network.hosts[node].disk
        self._crash_if_up(node, "power cut after a misdirected write")
        disk.cancel_misdirection()
        self._restart(node)
        if not self._network.is_up(node) and node not in self.stay_down:
            self._trace.count("quarantines")
            self._trace.count("records_lost", disk.quarantine())
            self._cluster.invariants.replace_disk(node, disk.records)
            self._restart_after(node, REBOOT_MS)

    def _back_up(self, fault: s.HonestRestore) -> None:
        for node in s.listed_nodes(fault):
            disk = self._network.hosts[node].disk
            self._backups[fault, node] = disk.copy(len(disk.records))

    def _make_backup(self, node: int, age_ms: int) -> Disk:
        """Return a copy of a host's disk as it was about `age_ms` ago.

        Records carry no timestamps, so the estimate assumes a constant write rate.
        """
        disk, now_ms = self._network.hosts[node].disk, self._network.now_ms
        fraction = max(now_ms - age_ms, 0) / max(now_ms, 1)
        return disk.copy(int(len(disk.records) * fraction))

    def _replace_disk(self, node: int, backup: Disk, end_ms: int) -> None:
        disk = self._network.hosts[node].disk
        records_before = len(disk.records)
        self._crash_if_up(node, "data directory replaced")
        disk.restore(backup)
        self._cluster.invariants.replace_disk(node, disk.records)
        self._trace.count("records_lost", records_before - len(disk.records))
        self.at(end_ms, lambda: self._restart(node))

    # Membership changes.

    def _change_membership(self, fault: s.NewMember | s.FollowerFlood, end_ms: int) -> None:
        cluster = self._cluster
        if isinstance(fault, s.FollowerFlood):
            start_follower_flood(cluster, end_ms)
            return
        index = len(cluster.replicas)
        if index < len(self._network.hosts):
            self._trace.count("joins")
            self._complete_join(index)

    def _complete_join(self, index: int) -> None:
        """Have a new member admitted, boot its node, then make it a validator and a player."""
        cluster, network = self._cluster, self._network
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
            return
        network.at(network.now_ms + ADMISSION_POLL_MS, lambda: self._complete_join(index))
