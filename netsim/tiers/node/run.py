"""The node tier: whole programs in one process, on virtual sockets and in virtual time.

Each computer runs the real app on a data directory, and each phone a client of its guest server.
Only the operating system is simulated. Trio's scheduling is deterministic, its clock skips idle
time, and system randomness comes from the seed. Two runs with the same seed therefore send exactly
the same bytes on every connection.
"""

import logging
import math
import random
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from hashlib import blake2b
from itertools import count, cycle
from pathlib import Path
from typing import override
from unittest.mock import patch

import msgspec
import trio
import trio.testing
from msgspec.structs import replace

from consensus.protocol.effects import Send
from netsim.byzantine.faulty_forwarder import ForwarderAttack
from netsim.byzantine.faulty_founder import FounderAttack, cheating_founders
from netsim.byzantine.faulty_leader import LeaderAttack
from netsim.checkers.approvals import Approvals
from netsim.checkers.consent import Consents, Founding, OperatorConsents
from netsim.checkers.custom import TICK_MS
from netsim.checkers.decisions import Decision, Decisions, Fact
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.genesis import build_signed_table, member_keys
from netsim.cluster.players import Behavior, PacedPlayer
from netsim.cluster.version_skew import VersionSkew
from netsim.model.determinism import PLUGIN_PREFIX
from netsim.model.distributions import US_PER_MS
from netsim.model.environment import deterministic_environment
from netsim.model.file_system import simulated_syncs
from netsim.model.lan import VirtualLan
from netsim.model.network_model import pairs_of
from netsim.model.process import simulate_processes
from netsim.model.virtual_sockets import PORT, VirtualNetwork, address_of
from netsim.scenario import schema as s
from netsim.tiers.faults import (
    CRASH_WAIT_MS,
    VERSION_RESTART_MS,
    VERSION_SEED_LABEL,
    Injection,
    find_member,
    node_of,
)
from netsim.tiers.network_faults import NetworkFaults, build_network_model
from netsim.tiers.node.absences import Absences
from netsim.tiers.node.accomplices import Accomplice, draw_plans, modified_programs
from netsim.tiers.node.balancer import Balancer
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.group_messages import GroupMessages
from netsim.tiers.node.guests import PhoneGuest, crash_gate
from netsim.tiers.node.links import WorkingLinks
from netsim.tiers.node.liveness import Recovery, ServerRecovery, keeps_out
from netsim.tiers.node.offered import OfferWatch
from netsim.tiers.node.pace import check_pace
from netsim.tiers.node.party import Party
from netsim.tiers.node.players import Player
from netsim.tiers.node.relays import Relays
from netsim.tiers.node.runtime import SimulatedRuntime
from netsim.tiers.node.screens import OwnerScreen
from netsim.tiers.node.server import Operator, Visitor, simulated_commands
from netsim.tiers.node.tables import Hosts, ObservedTable, ObservedTables
from netsim.tiers.outcome import Run, TableResult
from netsim.tiers.registry import Registry
from netsim.tiers.table_run import TableRun
from node.game.params import encode_params
from node.group.roster import Entry, Roster, save_roster
from node.group.stored_tables import store_new_table
from node.replica.effects import PeerId
from node.runtime.runtime import ProtocolRuntime
from node.storage.app_settings import update_app_settings
from node.storage.config import write_config
from node.storage.keystore import Keys, create_keys

POLL_SECONDS = 0.5


class NodeTierRun(TableRun):
    """Simulation of one group of computers and phones in virtual time, at all of its tables."""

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
        """Create the keys, the players and the virtual network. `run` starts the nodes.

        `root` is the parent of the nodes' data directories. `TableRun` describes the rest.
        """
        super().__init__(scenario, seed, table, trace_limit, registry or Registry())
        n, link, label = scenario.computer_count, scenario.link, self._run_label
        names = [name.replace("node", "player") for name in scenario.host_names]
        size, plans = scenario.table_size, draw_plans(self.log.injections, self.make_rng("plans"))
        names[size : size + len(plans)] = (plan.name for plan in plans)
        secrets = [
            blake2b(f"{label} {i}".encode(), digest_size=32).digest() for i in range(len(names))
        ]
        # At a table that all computers found, each one's member slot is its host number.
        self._keys = [*member_keys(secrets[:size]), *map(Keys, secrets[size:])]
        self._model = build_network_model(self, self.make_rng("wires"))
        self.network = VirtualNetwork(
            self._model, protocols=(link.transport,), routers=link.nat,
            phones=range(n, self._model.nodes),
        )  # fmt: skip
        self.network.on_message = self._on_message
        self._sender = 0
        self._lan = VirtualLan(self.network)
        self.relays = Relays(scenario.relays, self.make_rng("relays"))
        self.computers = [
            Computer(i, names[i], root / f"{table}-{i}", self.network, label) for i in range(n)
        ]
        clocks_rng = self.make_rng("clocks")
        for node in self.computers:
            node.process.clock.offset_ms = scenario.clocks.offset.draw(clocks_rng) // US_PER_MS
            node.process.speed = scenario.nodes.speed_of(node.index)
            self._restore_speed(node)
        self._network_faults = NetworkFaults(
            self, self._model, self._model.block, self.network.heal_links
        )
        self._skews: list[VersionSkew] = []
        self._scope = trio.CancelScope()
        self.tables = ObservedTables(self, self._describe_hosts(names), self._fail)
        party = self.party = Party(
            scenario=scenario, tables=self.tables, computers=self.computers, cuts=self._model.cuts,
            lan=self._lan, wires=WorkingLinks(self.tables.hosts.numbers, self.now_ms),
            balancer=Balancer(len(names), n) if scenario.table.unattended else None,
        )  # fmt: skip
        self._screens = [OwnerScreen(party, node) for node in self.computers]
        self._offers = OfferWatch(party, self._screens)
        self._absences = Absences(party, self.network)
        owner, guest = (Operator, Visitor) if scenario.table.unattended else (Player, PhoneGuest)
        self._accomplices = [
            Accomplice(party, self.computers[i], self._make_behavior(i), plan)
            for i, plan in enumerate(plans, size)
        ]
        for node in self.computers[size + len(plans) :]:  # Only other tables have their faults.
            node.is_lost = True
        owners = (owner(party, self.computers[i], self._make_behavior(i)) for i in range(size))
        self._players = [*owners, *self._accomplices]
        self._guests = [
            guest(party, i, self._keys[i], self._players[node], self._make_behavior(i))
            for i, node in enumerate(scenario.table.guests, n)
        ]

    def _describe_hosts(self, names: list[str]) -> Hosts:
        leader_faults = [
            (index, fault.behavior)
            for injection in self.log.injections
            if isinstance(fault := injection.fault, s.FaultyLeader)
            for index in s.listed_nodes(fault)
        ]
        are_unattended = self.scenario.table.unattended
        consents = OperatorConsents if are_unattended else Consents
        decisions = [Decisions(node.index) for node in self.computers]
        return Hosts(
            names=names,
            numbers={keys.identity.public_key: host for host, keys in enumerate(self._keys)},
            consents=[consents(node.name) for node in self.computers],
            decisions=decisions,
            approvals=[
                Approvals(keys.identity.public_key, own, approves_all=are_unattended)
                for keys, own in zip(self._keys, decisions, strict=False)
            ],
            faulty=[index for index, _ in leader_faults],
            # The other faulty leaders sign no vote that can become part of a certificate.
            equivocators=[index for index, behavior in leader_faults if behavior == "equivocating"],
            params=self.scenario.params,
            runtimes=self.runtimes,
            data_dirs=[node.data_dir for node in self.computers],
            are_unattended=are_unattended,
        )

    def _make_behavior(self, host: int) -> Behavior:
        rng, workload = random.Random(f"player {self._run_label} {host}"), self.scenario.workload
        is_paced = workload.roll_every.us and host < len(self.computers)
        return (PacedPlayer if is_paced else self.registry.make_player)(host, rng, workload)

    def runtimes(self) -> dict[int, ProtocolRuntime]:
        """Return the event loop of each node that is at a table, by node number."""
        return {node.index: runtime for node in self.computers if (runtime := node.runtime)}

    def _tables_in_use(self) -> list[ObservedTable]:
        """Return the tables at which some node is, oldest first."""
        in_use = [self.tables.of(runtime) for runtime in self.runtimes().values()]
        return [table for table in self.tables if table in in_use]

    @override
    def now_ms(self) -> int:
        return self.network.now_us // US_PER_MS

    async def run(self, until_ms: int | None, progress: Callable[[int], None]) -> None:
        """Run until the nodes are at rest after healing, or until `until_ms`.

        Call this in a `deterministic_environment`. `progress` is called every virtual second with
        the time in milliseconds.
        """
        self._install_players()
        try:
            with self._simulating(), self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._run_network)
                    nursery.start_soon(self._tick, progress)
                    for injection in self.log.injections:
                        nursery.start_soon(self._inject, injection)
                    await trio.testing.wait_all_tasks_blocked()  # Faults at 0 precede the boot.
                    for player in self._players:
                        nursery.start_soon(self._run_computer, player)
                    for guest in self._guests:
                        nursery.start_soon(guest.run)
                    if self.party.balancer is not None:
                        nursery.start_soon(self.party.balancer.run)
                    with trio.move_on_after(math.inf if until_ms is None else until_ms / 1_000):
                        await self._heal_and_check_liveness()
                        self.is_done = True
                    self._scope.cancel()
        except* (Exception, KeyboardInterrupt) as group:  # noqa: BLE001  (a node must raise none)
            self._fail(group)
        if self.tables.capture is not None:
            self.tables.capture.flush()
        if self.registry.interruption:
            raise KeyboardInterrupt

    def _install_players(self) -> None:
        """Create each computer's data directory. Without a lobby, it is in the middle of a game."""
        founders = self.computers[: self.scenario.table_size]
        names, n = [node.name for node in founders], len(founders)
        for node, keys in zip(self.computers, self._keys, strict=False):
            create_keys(node.data_dir.identity, master=keys.master)
            write_config(node.data_dir, node.name)
        if self.scenario.table.lobby or self.scenario.table.unattended:
            return
        table = build_signed_table(
            self._keys[:n], encode_params(self.scenario.params), name="simulated", nicknames=names,
            addresses=[(f"{address_of(i)}:{PORT}",) for i in range(n)],
        )  # fmt: skip
        for node, consents in zip(founders, self.tables.hosts.consents, strict=False):
            consents.found(Founding(names))
            decisions = self.tables.hosts.decisions[node.index]
            decisions.group = table.descriptor.group.hex()
            decisions.record(Decision(Fact.PLAYING))
            others = [Entry.of(m) for m in table.descriptor.members if m.nickname != node.name]
            for entry in others:
                decisions.record(Decision(Fact.APPROVED, entry.name))
            save_roster(node.data_dir.roster(table.descriptor.group), Roster().approve(others))
            store_new_table(node.data_dir, table, internet=self.relays.internet)
            update_app_settings(node.data_dir, is_playing=True, table_port=PORT)

    @contextmanager
    def _simulating(self) -> Iterator[None]:
        """Replace the sockets, the disks, the local network and the relays within this context."""

        def fail(
            logger: logging.Logger, message: object, *args: object, **_options: object
        ) -> None:
            caller = sys._getframe(1).f_globals["__name__"]  # noqa: SLF001
            logger.error(message, *args, exc_info=sys.exception())
            if not caller.startswith(PLUGIN_PREFIX):
                self._fail(sys.exception() or AssertionError("an exception was logged"))

        trio.socket.set_custom_socket_factory(self.network)
        simulate_processes()
        with (
            self.network.patch_udp(),
            simulated_syncs(),
            self._lan.installed(),
            self.party.wires.installed(),
            GroupMessages(self.party).installed(),
            cheating_founders(lambda key: self.computers[self.tables.hosts.numbers[key]].founder),
            modified_programs(self.party, self._accomplices),
            self.relays.brokers.installed(),
            simulated_commands() if self.scenario.table.unattended else nullcontext(),
            # A node only logs a bug in the handler of a request or a link, and keeps running.
            patch.object(logging.Logger, "exception", fail),
        ):
            yield

    @override
    def _fail(self, error: BaseException) -> None:
        super()._fail(error)
        self._scope.cancel()

    @override
    def result(self) -> TableResult:
        """Return the group's result. Call this in trio, after `run`."""
        published = self.relays.published()
        relayed = (
            f"{round(each.at * 1e6)} {each.host} ".encode() + each.payload for each in published
        )
        digest = b"".join((self.network.digest.digest(), *relayed)).hex()
        events = self.network.segments + len(published)
        return replace(super().result(), digest=digest, events=events)

    @override
    def _count_totals(self) -> dict[str, int]:
        """Return the coverage counters, summed over the group's tables."""
        played = Counter[str]()
        for table in self.tables:
            played.update(msgspec.to_builtins(table.ledger.tally))
        active_guests = {
            table.hosts[slot]
            for table in self.tables
            for slot in table.ledger.guests
            if table.ledger.seqs[slot]
        }
        totals = {
            "guests": len(active_guests),
            "skewed_messages": sum(skew.skewed_frames for skew in self._skews),
            "mtu_drops": self._model.counters.mtu_drops,
            "restarts": sum(max(node.boots - 1, 0) for node in self.computers),
        }
        return self.relays.counters() | dict(played) | totals

    async def _run_network(self) -> None:
        try:
            await self.network.run()
        finally:
            for node in self.computers:  # A suspended task cannot be cancelled.
                node.process.speed = None
                node.process.cpu_us = node.process.write_us = 0
                node.process.resume()

    async def _tick(self, progress: Callable[[int], None]) -> None:
        while True:
            await trio.sleep(TICK_MS / 1_000)
            for table in self._tables_in_use():
                table.monitor.tick()
            for node in self.computers:
                node.check_synced()
            self._offers.look()
            progress(self.now_ms())

    async def _run_computer(self, player: Player) -> None:
        node, screen = player.computer, self._screens[player.computer.index]
        await player.set_up()
        await node.run(
            partial(
                player.program, self.relays.options, partial(SimulatedRuntime, node, self.tables)
            ),
            lambda: self.trace.note(self.now_ms(), node.index, "boot"),
            partial(screen.run_beside, player.run) if self.party.has_owners else player.run,
        )

    # Faults.

    def _on_message(self, sender: int) -> None:
        self._sender = sender
        self.log.on_event("messages")

    async def _wait_for_event(self, injection: Injection) -> None:
        fault, event = injection.fault, trio.Event()

        def on_event() -> None:
            if s.role_of(fault) == "sender":  # The message waits for the fault to start.
                injection.fault = replace(fault, nodes=(self._sender,))
                self._take_offline(self._sender, self.network.now_us + 1)
            event.set()

        self.log.wait_for_event(fault, on_event)
        await event.wait()
        await trio.sleep(fault.after.mean_us / 1_000_000)

    async def _inject(self, injection: Injection) -> None:
        log, fault = self.log, injection.fault
        await trio.sleep(fault.at.first_us / 1_000_000)
        if fault.on:
            await self._wait_for_event(injection)
        if not log.aim(injection):
            return
        nodes = s.listed_nodes(injection.fault)
        seconds = fault.duration.mean_us / 1_000_000
        match fault:
            case s.Pause() | s.ClosedLid():
                for index in (index for index in nodes if self.computers[index].is_running):
                    self._suspend(self.computers[index], injection)
            case s.PhoneFault(guests=tuple(guests)):
                for guest in (self._guests[index] for index in guests):
                    self._disturb_phone(guest, injection)
            case s.LongSleep():
                await self._absences.sleep(injection, fault)
            case s.AllQuit():
                await self._absences.quit_all(injection)
            case s.LostComputer():
                await self._lose_computers(injection)
            case s.Distraction():
                self._distract(injection)
            case s.Accomplices():
                await self._bring_accomplices(injection, seconds)
            case s.GateCrasher():
                await self._crash_gates(injection, seconds)
            case (
                s.SlowHost()
                | s.ClockStep()
                | s.FaultyLeader()
                | s.FaultyForwarder()
                | s.FaultyFounder()
            ):
                ends = [self._start_host_fault(self.computers[index], injection) for index in nodes]
                await trio.sleep(seconds)
                for end in ends:
                    end()
            case s.Crash(effects=effects):
                async with trio.open_nursery() as nursery:
                    for node in (self.computers[i] for i in nodes if self.computers[i].is_running):
                        nursery.start_soon(self._crash_after, node, injection, effects)
            case s.VersionChange():
                await self._change_version(injection, fault)
            case s.Reset():
                connected = [endpoint.host for endpoint in self.network.open]
                connected += (
                    each.host for broker in self.relays.brokers for each in broker.sessions
                )
                for index in (index for index in nodes if index in connected):
                    log.record(injection, index)
                self.trace.count("resets", self.network.reset_connections(nodes))
                self.relays.disconnect(nodes)
            case s.GameEnd():
                await self._end_game(injection)
            case s.Removal():
                async with trio.open_nursery() as nursery:
                    for index in nodes:
                        nursery.start_soon(self._remove, injection, self.computers[index])
            case s.RelayFault():
                await self.relays.inject(injection, log)
            case _:
                end = self._network_faults.start(
                    injection, self.network.now_us + fault.duration.mean_us
                )
                await trio.sleep(seconds)
                end()

    def _suspend(self, node: Computer, injection: Injection) -> None:
        node.process.suspend(injection.fault.duration.mean_us)
        span = self.log.start(injection, node.index, ends_at=("heal", "crash"))
        self.network.at(node.process.blocked_until_us, partial(self.log.stop, span))
        if isinstance(injection.fault, s.ClosedLid):
            self._take_offline(node.index, node.process.blocked_until_us)
            self.log.count("closed_lids")
        else:
            self.trace.count("pauses")

    def _distract(self, injection: Injection) -> None:
        duration_us = injection.fault.duration.mean_us
        for index in s.listed_nodes(injection.fault):
            self.party.distract(index, duration_us / 1_000_000)
            span = self.log.start(injection, index)
            self.network.at(self.network.now_us + duration_us, partial(self.log.stop, span))

    async def _lose_computers(self, injection: Injection) -> None:
        """Remove computers permanently, but never the last, and none of an incomplete cluster."""
        while self.scenario.table.unattended and not self._have_all_been_at_a_table():
            await trio.sleep(POLL_SECONDS)
            if self.party.is_healed:
                return
        own = self.computers[: self.scenario.table_size]
        for node in (self.computers[index] for index in s.listed_nodes(injection.fault)):
            if not node.is_lost and any(not each.is_lost for each in own if each is not node):
                self._lose(node)
                self.log.start(injection, node.index, ends_at=())
                self.trace.count("lost_computers")

    def _lose(self, node: Computer) -> None:
        node.is_lost = True
        self.network.unplugged.add(node.index)
        if node.boots:
            self._crash(node)

    def _have_all_been_at_a_table(self) -> bool:
        return len({host for each in self.tables for host in each.visitors}) == len(self.computers)

    def _take_offline(self, host: int, until_us: int) -> None:
        self._model.block(links := pairs_of([host], self._model.nodes))
        self.network.at(until_us, partial(self.network.heal_links, links))

    def _disturb_phone(self, guest: PhoneGuest, injection: Injection) -> None:
        is_reset = isinstance(injection.fault, s.PhoneReset)
        if guest.is_lost or (is_reset and guest.name in self.party.outcasts):
            return
        if isinstance(injection.fault, s.LostGuest):
            self.party.lost_guests.add(guest.host)
            self.network.unplugged.add(guest.host)
            guest.close_page()
            self.log.start(injection, guest.host, ends_at=())
            self.trace.count("lost_guests")
            return
        until_us = self.network.now_us + injection.fault.duration.mean_us
        self.network.at(until_us, partial(self.log.stop, self.log.start(injection, guest.host)))
        if isinstance(injection.fault, s.PhoneOffline):
            self._take_offline(guest.host, until_us)
            self.trace.count("phone_outages")
        else:
            guest.close_page()
            if is_reset:
                guest.lose_key()
            self.network.at(min(until_us, self.scenario.heals_at.us), guest.open_page)
            self.trace.count("phone_reloads")

    async def _crash_gates(self, injection: Injection, seconds: float) -> None:
        async with trio.open_nursery() as nursery:
            for index in s.listed_nodes(injection.fault):
                if self._players[index].qr_code.value is not None:
                    rng = self.make_rng(f"stranger {index} {self.now_ms()}")
                    nursery.start_soon(crash_gate, self.party, self._players[index], seconds, rng)
                    self.log.record(injection, index)
                    self.trace.count("gate_crashers")

    async def _bring_accomplices(self, injection: Injection, off_seconds: float) -> None:
        brought = [each for each in self._accomplices if each.plan.fault == injection.index]
        cheaters = s.listed_nodes(injection.fault)[: len(brought)]
        for cheater in cheaters:
            self.log.record(injection, cheater)
        async with trio.open_nursery() as nursery:
            for each, cheater in zip(brought, cycle(cheaters)):
                crash = partial(self._crash, each.computer)
                nursery.start_soon(each.bring, cheater, off_seconds, crash)

    def _start_host_fault(self, node: Computer, injection: Injection) -> Callable[[], None]:
        """Start a fault on one node, and return the function that ends it."""
        start, stop = partial(self.log.start, injection, node.index), self.log.stop
        # A node that is down is affected only if it starts before the fault ends.
        boots = None if node.is_running else lambda: node.boots
        match injection.fault:
            case s.SlowHost(cpu=cpu, write=write):
                node.process.cpu_us, node.process.write_us = cpu.us, write.us
                span = start(evidence=boots, replaces=True)
                return partial(stop, span, lambda: self._restore_speed(node))
            case s.ClockStep(step=step):
                undo = node.process.clock.disturb(step.ms, self.now_ms)
                return partial(stop, start(ends_at=(), evidence=boots, replaces=not step.ms), undo)
            case s.FaultyLeader() as fault:
                key = self._keys[node.index].consensus
                attack = node.attack = LeaderAttack(fault, key, partial(self._send_later, node))
                span = start(evidence=lambda: attack.frames, replaces=True)
                return partial(stop, span, partial(setattr, node, "attack", None))
            case s.FaultyForwarder() as fault:
                rng = random.Random(f"forwarder {self._run_label} {node.index} {self.now_ms()}")
                forwarder = node.forwarder = ForwarderAttack(fault, rng, self.network)
                span = start(evidence=lambda: forwarder.frames, replaces=True)
                return partial(stop, span, partial(setattr, node, "forwarder", None))
            case s.FaultyFounder(behavior=behavior):
                on_keep = partial(self.tables.note_kept, node.index)
                founder = node.founder = FounderAttack(behavior, self._fail, on_keep)
                span = start(evidence=lambda: founder.frames, replaces=True)
                return partial(stop, span, partial(setattr, node, "founder", None))
            case _:
                raise AssertionError(f"{injection.fault} is not a host fault")

    def _restore_speed(self, node: Computer) -> None:
        settings = self.scenario.nodes
        node.process.cpu_us, node.process.write_us = settings.cpu.us, settings.write.us

    def _send_later(self, node: Computer, delay_us: int, send: Send[PeerId]) -> None:
        runtime = node.runtime

        def send_now() -> None:
            if runtime is not None and node.runtime is runtime:
                runtime.mesh.send(send.to, send.frame)
                runtime.mesh.flush()

        self.network.at(self.network.now_us + delay_us, send_now)

    async def _change_version(self, injection: Injection, fault: s.VersionChange) -> None:
        nodes = s.listed_nodes(injection.fault)
        skews = {index: self._create_skew(index, fault) for index in nodes}
        spans = []
        for index, skew in skews.items():
            evidence = partial(getattr, skew, "skewed_frames")
            spans.append(self.log.start(injection, index, evidence=evidence, replaces=True))
        await self._restart_as(skews)
        await trio.sleep(fault.duration.mean_us / 1_000_000)
        for span in spans:
            self.log.stop(span)
        await self._restart_as({i: None for i in nodes if self.computers[i].skew is skews[i]})

    def _create_skew(self, index: int, fault: s.VersionChange) -> VersionSkew:
        skew = VersionSkew(
            random.Random(f"{VERSION_SEED_LABEL} {self._run_label} {index} {self.now_ms()}"), fault
        )
        self._skews.append(skew)
        return skew

    async def _restart_as(self, skews: Mapping[int, VersionSkew | None]) -> None:
        """Crash nodes, and restart them so that they simulate other protocol versions.

        `skews` maps each node's index to the version to simulate, or to None for the current one.
        """
        for index, skew in skews.items():
            self._crash(self.computers[index])
            self.computers[index].skew = skew
        await trio.sleep(VERSION_RESTART_MS / 1_000)
        for index in skews:
            self.computers[index].restart()

    async def _crash_after(self, node: Computer, injection: Injection, points: int) -> None:
        """Crash a node once it has reached `points` crash points, and restart it later."""
        has_crashed, reached = trio.Event(), count(1)
        keeps_unsynced = isinstance(injection.fault, s.Crash) and injection.fault.keeps_unsynced

        def crash() -> None:
            if node.is_running and not has_crashed.is_set():
                if injection.fault.on == "messages":
                    self.network.discard_unsent(node.index)
                self._crash(node, keeps_unsynced=keeps_unsynced)
                self.log.start(injection, node.index, ends_at=("boot",))
                has_crashed.set()

        def on_crash_point() -> None:
            if next(reached) == points:
                self.trace.count("interrupted_steps", node.is_running)
                crash()

        if points > 0 and self.now_ms() + CRASH_WAIT_MS < self.scenario.heals_at.ms:
            node.crash_points.append(on_crash_point)
            with trio.move_on_after(CRASH_WAIT_MS / 1_000):
                await has_crashed.wait()
            node.crash_points.remove(on_crash_point)
        crash()
        if has_crashed.is_set():
            await trio.sleep(injection.fault.duration.mean_us / 1_000_000)
            node.restart()

    def _crash(self, node: Computer, *, keeps_unsynced: bool = False) -> None:
        self.trace.count("crashes")
        self.trace.note(self.now_ms(), node.index, "crash", "power")
        self.relays.disconnect([node.index])
        node.crash(keeps_unsynced=keeps_unsynced)

    async def _end_game(self, injection: Injection) -> None:
        """Let the players vote to end the game, wherever they play, until one game has ended."""
        start_ms, endings = self.now_ms(), self.trace.counters.get("endings", 0)
        while self.trace.counters.get("endings", 0) == endings:
            self.party.ending = [table for table in self._tables_in_use() if not table.has_ended]
            await trio.sleep(POLL_SECONDS)
        self.party.ending = []
        self.log.record(injection, start_ms=start_ms)

    async def _remove(self, injection: Injection, node: Computer) -> None:
        """Let the other players remove a player, until a table has removed or barred them."""
        start_ms, key = self.now_ms(), self._keys[node.index].identity.public_key
        self.party.turn_against(node.name)
        while not any(keeps_out(runtime, key) for runtime in self.runtimes().values()):  # noqa: ASYNC110
            await trio.sleep(POLL_SECONDS)
        self.trace.count("removals")
        self.log.record(injection, node.index, start_ms)

    @override
    def _find_node(self, role: s.Role) -> int | None:
        """Return the node that has `role` at the newest table that is in use, or None.

        The host is the node that runs the lobby, or that drafts the next table (PROTOCOL 15.4).
        """
        if role == "decider":
            return self.party.decider
        runtimes = self.runtimes()
        if not runtimes:
            lobbies = ((node.index, node.screen and node.screen.lobby) for node in self.computers)
            hosts = (index for index, lobby in lobbies if lobby and lobby.is_host)
            return next(hosts, None) if role == "host" else None
        table = self._tables_in_use()[-1]
        if role == "host":
            present = (i for i, runtime in runtimes.items() if self.tables.of(runtime) is table)
            host = min(present, key=lambda index: self._keys[index].identity.public_key)
            self.trace.note(self.now_ms(), host, "table", "is the host of the next table")
            return host
        slot = find_member(role, self.tables.honest_replicas(table.table.chain_id).values())
        return None if slot is None else node_of(table.hosts[slot], self.scenario)

    # Healing and liveness.

    def _heal(self) -> None:
        self.network.heal_links(self._model.cuts())
        self._model.heal()
        self.relays.heal()
        self.party.is_healed = True
        self.party.next_hosts.clear()
        self.trace.note(self.now_ms(), -1, "heal")
        for node in (each.computer for each in self._accomplices if not each.stays):
            self._lose(node)
        for node in self.computers:
            node.is_wanted_off = False
            node.restart()
            node.process.resume()
            self._restore_speed(node)
            node.attack = node.forwarder = node.founder = node.skew = None

    async def _heal_and_check_liveness(self) -> None:
        await trio.sleep(self.scenario.heals_at.us / 1_000_000)
        await self._absences.wait_until_awake()
        check_pace(self.scenario, [wait for node in self.computers for wait in node.waits])
        active_faults = self._model.describe_faults(self.network.now_us)
        faults_at_heal = f"; healed at {self.now_ms()} ms: {active_faults}" if active_faults else ""
        self._heal()
        self._offers.look()
        kind = ServerRecovery if self.scenario.table.unattended else Recovery
        recovery = kind(self.party, self._players, self._guests, self._lan)
        problem, since = await self._recover(recovery), "healing"
        if self.scenario.liveness.restart and not problem:
            await self._restart_all()
            problem, since = await self._recover(recovery), "the last restart"
        screens = "; ".join(map(self._describe_node, self.computers))
        if problem:
            within = self.scenario.liveness.within
            raise InvariantViolationError(
                f"{problem}, {within} after {since}: {screens}{faults_at_heal}"
            )
        phones = ", phones" if self._guests else ""
        text = (
            f"Checked: consent, decisions, recovery{phones} and standings. At the end: {screens}."
        )
        self.trace.note(self.now_ms(), -1, "checked", text)
        self.trace.count("hole_punches", list(self.link_paths().values()).count("punched") // 2)
        for table in self._tables_in_use():
            table.monitor.end()

    async def _recover(self, recovery: Recovery) -> str:
        """Wait until all is well, and return "". Return the problem if that takes too long."""
        problem = "L the nodes have just been healed"
        with trio.move_on_after(self.scenario.liveness.within.us / 1_000_000):
            while problem:
                await trio.sleep(POLL_SECONDS)
                problem = recovery.find_problem_in_play()
                self.party.is_playing = bool(problem)
                if not (problem or self._has_expected_nat_paths()):
                    paths = (f"{a}>{b} {path}" for (a, b), path in self.link_paths().items())
                    problem = f"L the links do not take the best paths: {' '.join(paths)}"
                problem = problem or await recovery.find_problem_at_rest()
        return problem

    async def _restart_all(self) -> None:
        if "reject-result" in self.scenario.workload.whims:  # Most results arrive after healing.
            for player in self._players:
                await player.reject_a_result()
        for node in (each for each in self.computers if not each.is_lost):
            self._crash(node)
            node.restart()

    def link_paths(self) -> dict[tuple[int, int], str]:
        """Return the network path type of the link from each node to each other at its table."""
        runtimes = self.runtimes()
        return {
            (index, other): peer.transport
            for index, runtime in runtimes.items()
            for other, peer in zip(
                self.tables.of(runtime).hosts, runtime.mesh.statistics(), strict=False
            )
            if other != index
            and other in runtimes
            and runtimes[other].table.chain_id == runtime.table.chain_id
        }

    def _has_expected_nat_paths(self) -> bool:
        """Return True if each pair of nodes behind NAT uses the best path that is possible.

        If either NAT is symmetric, the best path is through a member that forwards the traffic.
        Otherwise it is hole-punched. Both kinds need help from a member without NAT, so if there is
        no such member, all links must go through the scenario's MQTT brokers. A link may also stay
        at a broker that is faster than its forwarder, or after that forwarder has failed.
        """
        kinds, relays = self.scenario.link.nat, self.scenario.relays
        is_unreachable = len(kinds) >= len(self.computers) and "none" not in kinds
        if relays.only or (relays.count and is_unreachable):
            return all(path == "broker" for path in self.link_paths().values())
        indirect = {"forwarded", "broker"}
        # A node reports a punched link as "udp" if the peer has not sent its public address yet.
        return all(
            path in (indirect if "symmetric" in {kinds[a], kinds[b]} else {"punched", "udp"})
            for (a, b), path in self.link_paths().items()
            if max(a, b) < len(kinds) and "none" not in {kinds[a], kinds[b]}
        )

    def _describe_node(self, node: Computer) -> str:
        if (runtime := node.runtime) is not None:
            replica, number = runtime.replica, self.tables.of(runtime).number
            place = (
                f"at table {number}, block {replica.final.height}, view {replica.coordinator.view}"
            )
        elif (screen := node.screen) is not None:
            place = f"shows {screen.stage} {screen.error or screen.progress}".strip()
        else:
            place = "lost" if node.is_lost else "down"
        return f"node {node.index} {place}"


def run_node_table(run: Run, number: int, registry: Registry) -> TableResult:
    """Simulate one group of a run with whole programs, on a clock of its own."""
    has_logs = run.directory is not None
    with ExitStack() as stack:
        temp = stack.enter_context(tempfile.TemporaryDirectory(prefix="netsim-"))
        stack.enter_context(deterministic_environment(run.seed, has_logs=has_logs))
        root = run.directory or Path(temp)
        table = NodeTierRun(
            run.resolved, run.seed, number, root, run.trace_limit, registry=registry
        )
        for computer in table.computers if has_logs else ():
            stack.enter_context(computer.logging_to_file())

        async def run_table() -> TableResult:
            with table.interruptible():
                await table.run(run.until_ms, run.progress)
            return table.result()

        return trio.run(run_table, clock=trio.testing.MockClock(rate=0, autojump_threshold=0))
