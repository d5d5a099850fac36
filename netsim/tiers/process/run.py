"""The process tier: real `bitcraps run` processes, connected through proxies.

The injected faults are signals, a wiped data directory, and connections that are slow, cut, reset
or corrupted. The verdict comes from reading the nodes' stores
(`netsim/checkers/store_consistency.py`). A seed determines the faults and their times, but the
processes react differently in each run. The nodes always exit with the simulator, even if it is
killed.
"""

import random
import shutil
import signal
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal, override

import msgspec
import trio

from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.store_consistency import StoreChecker, check_final_state, verify_data_dir
from netsim.cluster.genesis import build_signed_table
from netsim.model.distributions import US_PER_S
from netsim.scenario import schema as s
from netsim.scenario.toml_format import scenario_hash
from netsim.tiers.faults import Injection
from netsim.tiers.network_faults import NetworkFaults, build_network_model
from netsim.tiers.outcome import FaultRecord, Run, TableResult
from netsim.tiers.process.proxies import LOOPBACK, Proxies
from netsim.tiers.registry import Registry
from netsim.tiers.table_run import TableRun
from node.app.demo_table import NodeProcess
from node.bots.strategies import strategies_of
from node.control.control_socket import open_control
from node.control.requests import GetStatus
from node.errors import OperatorError
from node.game.params import KB_PER_MINUTE_MAX, GameParams, encode_params
from node.game.registry import DEFAULT_GAME
from node.group.stored_tables import store_new_table
from node.network.interfaces import reserve_port
from node.replica.state_sync import SYNC_LAG_BLOCKS
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from transport.base import Address

START_TIMEOUT_SECONDS = 60
"""Time allowed for all nodes to start. Enough for 16 interpreters on a small machine."""
POLL_SECONDS = 0.5
LAG_BLOCKS_MAX = 10
"""Number of blocks by which a node may lag and still count as caught up.

A run waits for the nodes to catch up before it stops them. Otherwise it could stop a node that has
fetched and stored a block, but has not yet received the later certificate that finalizes it.
"""
ERROR_CHARS_MAX = 300
VERIFY_JOBS = 2
EXIT_INCONCLUSIVE = 2
"""Exit code of `bitcraps verify` when data that it needs is missing."""
GAME_PARAMS = GameParams(
    buy_in=1_000_000,
    bank=1_000_000_000,
    betting_min_ms=500,
    betting_max_ms=2_000,
    kb_per_minute=KB_PER_MINUTE_MAX,
)
"""Table parameters for process tests.

Stacks are so large that play never stops for lack of chips. An absent shooter delays a roll by only
two seconds.
"""
NODES_DIR = "nodes"
KEPT_BY_WIPE = (
    "identity.key",
    "bitcraps.toml",
    "current.txt",
    "table.bin",
    "start.bin",
    "node.log",
)
BOT_STRATEGIES = tuple(strategies_of(DEFAULT_GAME))


@dataclass(slots=True)
class ManagedNode:
    """A node process and the faults that currently affect it."""

    index: int
    process: NodeProcess
    should_run: bool = False
    """True while the process is expected to be running."""
    pauses: int = 0
    """Number of active pause faults."""
    stops: int = 0
    """Number of times that a running process was sent SIGSTOP."""
    outages: int = 0
    """Number of active faults that prevent a restart."""
    wiped: bool = False
    lock: trio.Lock = field(default_factory=trio.Lock)
    """Held while the process is started or killed, and while its data directory is accessed."""

    @property
    def name(self) -> str:
        """The node's name in violation messages."""
        return f"node {self.index}"

    async def is_responding(self) -> bool:
        """Return True if the node answers a request on its control socket."""
        with suppress(OperatorError):
            async with await open_control(self.process.data_dir.root) as client:
                await client.call(GetStatus())
                return True
        return False

    def signal(self, name: Literal["SIGSTOP", "SIGCONT", "SIGKILL"]) -> None:
        """Send a signal to the node's process if it is running."""
        process = self.process.process
        if process is not None and process.poll() is None:
            self.stops += name == "SIGSTOP"
            process.send_signal(signal.Signals[name])


class ProcessTierRun(TableRun):
    """Runs one table of node processes, with their data directories under `root`."""

    def __init__(self, scenario: s.Scenario, seed: int, root: Path, trace_limit: int) -> None:
        """Store the settings. `run` creates the data directories and starts the processes."""
        super().__init__(scenario, seed, 0, trace_limit, Registry())
        self.missing: list[str] = []
        """Final checks that could not be completed."""
        self.faults: tuple[FaultRecord, ...] = ()
        """The faults that really happened. Empty until the nodes have finished playing."""
        self._seed = seed
        self._root = root
        self._checker = StoreChecker(scenario.table_size)
        self._nodes: list[ManagedNode] = []
        self._stay_down: tuple[int, ...] = ()
        self._polled = trio.Event()
        self._proxies: Proxies

    @override
    def now_ms(self) -> int:
        return self._proxies.now_ms

    @override
    def _count_totals(self) -> dict[str, int]:
        return {
            "rolls": len(self._checker.rolls),
            "resets": self._proxies.resets,
            "corruptions": self._proxies.model.counters.corrupted,
            "mtu_drops": self._proxies.model.counters.mtu_drops,
        }

    # Setup.

    def _create_table(self, ports: Sequence[int]) -> None:
        """Create each node's data directory, keys and signed table file, as a lobby would."""
        members = []
        for number in range(self.scenario.table_size):
            data_dir = DataDir(self._root / f"new-{number}")
            write_config(data_dir, f"player {number}", f"{LOOPBACK}:0")
            members.append((create_keys(data_dir.identity), data_dir))
        members.sort(key=lambda pair: pair[0].consensus.public_key)
        genesis = build_signed_table(
            [keys for keys, _ in members],
            encode_params(GAME_PARAMS),
            name="real",
            nonce=random.Random(f"nonce {self._seed}").randbytes(16),
        )
        indexes = range(len(ports))
        for index, (_, initial_dir) in enumerate(members):
            data_dir = DataDir(initial_dir.root.rename(self._root / f"node-{index}"))
            addresses = tuple((self._proxies.address(index, other),) for other in indexes)
            self._table = replace(genesis, addresses=addresses)
            store_new_table(data_dir, self._table)
            self._nodes.append(
                ManagedNode(index, NodeProcess(f"node-{index}", data_dir, self._build_argv(index)))
            )

    def _build_argv(self, index: int) -> tuple[str, ...]:
        argv = ("run", "--data", str(self._root / f"node-{index}"))
        pace = str(self.scenario.workload.think.us / US_PER_S)
        return (*argv, "--bot", BOT_STRATEGIES[index % len(BOT_STRATEGIES)], "--pace", pace)

    # Running.

    async def run(self, until_ms: int | None, progress: Callable[[int], None]) -> None:
        """Run the table, and store the first failed check in `violation`.

        Args:
            until_ms: If set, stop at this time and skip the final verification.
            progress: Called periodically with the elapsed time in milliseconds.
        """
        try:
            with ExitStack() as stack:
                listen = Address(LOOPBACK, 0)
                ports = [
                    stack.enter_context(reserve_port(listen)).port
                    for _ in range(self.scenario.table_size)
                ]
            model = build_network_model(self, self.make_rng("wires"))
            self._proxies = Proxies(model, self.trace, ports)
            self._proxies.on_undetected_corruption = self._on_undetected_corruption
            await self._proxies.listen()
            self._create_table(ports)
            async with self._stop_nodes_on_exit():
                try:
                    await self._run_nodes(until_ms, progress)
                finally:
                    self.faults = tuple(self.log.records())
            if until_ms is None:
                await self._verify_stores()
                self.is_done = True
        except* InvariantViolationError as group:
            self._fail(group)

    def _on_undetected_corruption(self, a: int, b: int) -> None:
        raise InvariantViolationError(
            f"corruption: node {b} kept reading after a bit was flipped on its link to node {a}"
        )

    @asynccontextmanager
    async def _stop_nodes_on_exit(self) -> AsyncIterator[None]:
        """Stop all node processes on exit: gracefully, or with SIGKILL after an exception."""
        gracefully = False
        try:
            yield
            gracefully = True
        finally:
            with trio.CancelScope(shield=True):
                async with trio.open_nursery() as nursery:
                    for node in self._nodes:
                        node.signal("SIGCONT")
                        if not gracefully:
                            node.signal("SIGKILL")
                        nursery.start_soon(node.process.stop)

    async def _run_nodes(self, until_ms: int | None, progress: Callable[[int], None]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._proxies.run)
            for node in self._nodes:
                await self._boot(node)
            with trio.move_on_after(START_TIMEOUT_SECONDS) as timeout:
                for node in self._nodes:
                    await self._wait_until_started(node)
            if timeout.cancelled_caught:
                raise InvariantViolationError(
                    f"start: not all nodes responded within {START_TIMEOUT_SECONDS} s"
                )
            self._proxies.reset_clock()
            nursery.start_soon(self._monitor, progress)
            for injection in self.log.injections:
                nursery.start_soon(self._inject, injection)
            with trio.move_on_after(float("inf") if until_ms is None else until_ms / 1000):
                await self._heal_and_check_liveness()
            nursery.cancel_scope.cancel()

    async def _wait_until_started(self, node: ManagedNode) -> None:
        while not await node.is_responding():
            self._check_alive(node)
            await trio.sleep(0.1)

    def _check_alive(self, node: ManagedNode) -> None:
        """Raise `InvariantViolationError` if a node's process exited unexpectedly."""
        process = node.process.process
        if node.should_run and process is not None and process.poll() is not None:
            message = node.process.log_tail().rpartition("event=exit ")[2][-ERROR_CHARS_MAX:]
            raise InvariantViolationError(
                f"exited: {node.name} exited unexpectedly with code {process.returncode}: {message}"
            )

    async def _boot(self, node: ManagedNode) -> None:
        self.trace.note(self.now_ms(), node.index, "boot")
        await node.process.start()
        node.should_run = True

    # Faults.

    async def _inject(self, injection: Injection) -> None:
        fault, proxies, log = injection.fault, self._proxies, self.log
        await trio.sleep(fault.at.first_us / US_PER_S)
        log.aim(injection)
        nodes = s.listed_nodes(fault)
        match fault:
            case s.Crash() | s.Wipe() | s.Pause():
                async with trio.open_nursery() as nursery:
                    for index in nodes:
                        nursery.start_soon(self._inject_host_fault, self._nodes[index], injection)
            case s.Reset():
                for index in proxies.reset_connections(nodes):
                    log.record(injection, index)
            case _:
                faults = NetworkFaults(self, proxies.model, proxies.model.block, proxies.unblock)
                end = faults.start(injection, proxies.now_us + fault.duration.mean_us)
                await trio.sleep(fault.duration.mean_us / US_PER_S)
                end()

    async def _inject_host_fault(self, node: ManagedNode, injection: Injection) -> None:
        fault = injection.fault
        seconds = fault.duration.mean_us / US_PER_S
        if isinstance(fault, s.Pause):
            self.trace.count("pauses")
            node.pauses += 1
            span = self.log.start(injection, node.index, ends_at=(), evidence=lambda: node.stops)
            node.signal("SIGSTOP")  # A node that is down is paused as soon as it restarts.
            await trio.sleep(seconds)
            self.log.stop(span)
            node.pauses -= 1
            if not node.pauses:
                node.signal("SIGCONT")
            return
        await self._kill(node)
        self.log.start(injection, node.index, ends_at=("boot",))
        if isinstance(fault, s.Wipe):
            async with node.lock:
                self._wipe(node)
        await trio.sleep(seconds)
        await self._restart(node)

    async def _kill(self, node: ManagedNode) -> None:
        """Kill a node with SIGKILL, and keep it down until a matching call to `_restart`."""
        node.outages += 1
        async with node.lock:
            if node.should_run:
                self.trace.count("crashes")
                self.trace.note(self.now_ms(), node.index, "crash", "SIGKILL")
                node.should_run = False
                assert node.process.process is not None, "a running node has a process"
                node.signal("SIGKILL")
                await node.process.process.wait()

    async def _restart(self, node: ManagedNode) -> None:
        node.outages -= 1
        async with node.lock:
            if not (node.outages or node.should_run or node.index in self._stay_down):
                self.trace.count("restarts")
                await self._boot(node)
                if node.pauses:
                    node.signal("SIGSTOP")

    def _wipe(self, node: ManagedNode) -> None:
        data_dir = node.process.data_dir
        for entry in (*node.process.table_root.iterdir(), *data_dir.root.iterdir()):
            if entry.name in KEPT_BY_WIPE or entry == data_dir.tables_root:
                continue
            if entry.is_dir():
                shutil.rmtree(entry)
            else:
                entry.unlink()
        node.wiped = True
        self._checker.reset_node(node.index)
        self.trace.count("wipes")
        self.trace.note(self.now_ms(), node.index, "crash", "data directory wiped")

    # Monitoring.

    async def _monitor(self, progress: Callable[[int], None]) -> None:
        """Check every node's process and store periodically, until cancelled."""
        while True:
            for node in self._nodes:
                async with node.lock:
                    # A suspended process may hold an exclusive lock on its store.
                    if not node.pauses:
                        await self._poll_node(node)
            polled, self._polled = self._polled, trio.Event()
            polled.set()
            progress(self.now_ms())
            await trio.sleep(POLL_SECONDS)

    async def _poll_node(self, node: ManagedNode) -> None:
        self._check_alive(node)
        root = node.process.table_root
        heights = await trio.to_thread.run_sync(self._checker.poll, node.index, root)
        for height in heights:
            self.trace.note(self.now_ms(), -1, "final", f"{height} by node {node.index}")

    async def _heal_and_check_liveness(self) -> None:
        """Heal all faults at the scheduled time, then wait for the required rolls."""
        scenario, checker = self.scenario, self._checker
        await trio.sleep(scenario.heals_at.us / US_PER_S)
        await self._heal()
        rolls, height = len(checker.rolls), max(checker.newest)
        with trio.move_on_after(scenario.liveness.within.us / US_PER_S):
            while not self._has_recovered(rolls, height):
                await self._polled.wait()
            return
        raise InvariantViolationError(
            f"liveness: {len(checker.rolls) - rolls} of {scenario.liveness.rolls} rolls "
            f"within {scenario.liveness.within} after healing: {self._describe_nodes()}"
        )

    def _has_recovered(self, rolls: int, height: int) -> bool:
        newest = self._checker.newest
        lowest_height = max(height, max(newest) - LAG_BLOCKS_MAX)
        return len(self._checker.rolls) - rolls >= self.scenario.liveness.rolls and all(
            newest[node.index] > lowest_height
            for node in self._nodes
            if node.index not in self._stay_down
        )

    async def _heal(self) -> None:
        self._stay_down = self._draw_down_hosts(random.Random(f"down {self._seed}"))
        text = f"down {self._stay_down}" if self._stay_down else ""
        self.trace.note(self.now_ms(), -1, "heal", text)
        self._proxies.heal()
        for index in self._stay_down:
            await self._kill(self._nodes[index])

    def _describe_nodes(self) -> str:
        return "; ".join(
            f"{node.name} at block {self._checker.newest[node.index]}"
            + ("" if node.should_run else ", down")
            for node in self._nodes
        )

    # Final verification.

    async def _verify_stores(self) -> None:
        """Check every block in the stopped nodes' stores, and run `bitcraps verify` on each."""
        for node in self._nodes:
            root = node.process.table_root
            while self._checker.poll(node.index, root) or self._has_unchecked_blocks(node):
                continue
            check_final_state(node.index, root)
        limiter = trio.CapacityLimiter(VERIFY_JOBS)
        bets = dict.fromkeys(range(len(self._nodes)), 0)

        async def check(node: ManagedNode) -> None:
            async with limiter:
                code, result = await verify_data_dir(
                    node.process.data_dir.root, self._table.chain_id
                )
            used_state_sync = node.wiped and self._checker.newest[node.index] > SYNC_LAG_BLOCKS
            if code == EXIT_INCONCLUSIVE:
                # After a state sync, a node is expected to lack the early blocks.
                if not used_state_sync:
                    self.missing.append(f"verification of {node.name}: {result.get('reason', '')}")
            elif code:
                raise InvariantViolationError(
                    f"verify: {node.name}: exit {code}: {result.get('reason', '')}"
                )
            bets[node.index] = int(result.get("payouts", 0))

        async with trio.open_nursery() as nursery:
            for node in self._nodes:
                nursery.start_soon(check, node)
        self.trace.counters["bets_settled"] = max(bets.values())

    def _has_unchecked_blocks(self, node: ManagedNode) -> bool:
        return self._checker.heights[node.index] < self._checker.newest[node.index]


def run_process_tier(run: Run) -> TableResult:
    """Run a scenario with each node in its own operating system process, in real time.

    Raises:
        SystemExit: SIGTERM or SIGINT was received, and its usual handler has returned. That handler
            is called after all nodes have exited. The code is 128 plus the signal number.
    """
    with ExitStack() as stack:
        if run.directory is None:
            root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="netsim-")))
        else:
            root = run.directory / NODES_DIR
            root.mkdir(parents=True)
        table = ProcessTierRun(run.resolved, run.seed, root, run.trace_limit)
        return trio.run(_run_until_signal, table, run)


async def _run_until_signal(table: ProcessTierRun, run: Run) -> TableResult:
    interrupted = 0
    started = trio.current_time()

    async def watch_signals(task_status: trio.TaskStatus[None]) -> None:
        nonlocal interrupted
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            task_status.started()
            async for number in signals:
                interrupted = number
                nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        if threading.current_thread() is threading.main_thread():
            await nursery.start(watch_signals)
        await table.run(run.until_ms, run.progress)
        nursery.cancel_scope.cancel()
    if interrupted:
        signal.raise_signal(interrupted)
        raise SystemExit(128 + interrupted)
    return msgspec.structs.replace(
        table.result(),
        digest=scenario_hash(run.resolved),
        now_ms=round((trio.current_time() - started) * 1_000),
        faults=table.faults,
        missing=tuple(table.missing),
    )
