"""Crash-recovery test: kill node processes hundreds of times, and inject other faults.

Run it with `make torture`. In each round, four nodes play with bots while a client bets at each
node in turn. The round number seeds the faults. Disk faults use strace, which fails a chosen system
call or kills the node at it.

After the faults, the table must roll again, and all nodes must have the same blocks and states. No
node may have signed conflicting votes. The round ends with bit flips in a node's files.

An accepted bet stays in its block (PROTOCOL 9.1). A node that has just crashed may not have stored
that this block is final, so the test restarts the node before it looks for the bet.
"""

import itertools
import os
import re
import signal
import sys
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Literal, NamedTuple, TypeAlias, override

import trio

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from consensus.protocol.effects import VoteLogged
from consensus.protocol.messages import Body
from netsim.checkers.invariants import InvariantViolationError
from netsim.model.distributions import US_PER_S
from netsim.scenario.parse import parse_scenario
from netsim.scenario.schema import Scenario
from netsim.tiers.process.run import ManagedNode, ProcessTierRun
from node.control.control_socket import open_control
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from node.recording.ring_buffer import RING_DIR, ring_files
from node.replica.mempool import ActionBody
from node.storage.files import LOCK_FILE, is_locked, read_status_file
from node.storage.journal import open_for_reading
from node.storage.store import STORE_FILE
from node.storage.wal import WAL_FILE
from node.storage.watermark import WATERMARK_FILE
from tests.harness.data_dirs import create_played_data_dir
from tests.stress import clock_skew
from tests.stress.bit_rot import flip_bits
from tests.stress.fork_server import SIGKILL, ForkServer, open_fork_server
from tests.stress.power_loss import TracedDisk, build_strace_prefix, check_crash_states

FaultKind: TypeAlias = Literal[
    "kill",
    "kill-at-write",
    "disk-full",
    "sync-error",
    "power-loss",
    "clock-jump",
    "partition",
    "kill-all",
]
SCENARIO, SOLO_SCENARIO = (
    parse_scenario(
        f'name = "torture"\ntier = "process"\nduration = "1ms"\n[nodes]\ncount = {nodes}\n'
        '[workload]\nthink = "100ms"\n[liveness]\nwithin = "60s"\nrolls = 3\n'
    )
    for nodes in (4, 1)
)
KILLS = 200
"""Number of SIGKILLs per round, at random times."""
PAUSE_SECONDS_MAX = 0.4
STRACE_ACTIONS: Mapping[FaultKind, str] = {
    "kill-at-write": "signal=KILL",
    "disk-full": "error=ENOSPC",
    "sync-error": "error=EIO",
}
"""The strace `inject` action for each kind of disk fault."""
INJECTED_CALL = re.compile(r"\(INJECTED\)|= \?")
"""Matches strace's output for a system call that strace made fail, or that a kill interrupted."""
FILE_PATH = re.compile(r"<(/[^>]*)>")
RECOVERY_TIMEOUT_SECONDS = 30
"""Time allowed for a node to respond again after a fault."""
STARTUP_SECONDS = 2
"""Time that a node needs after its first response to finish the system calls of its startup."""
TAKEOVER_TIMEOUT_SECONDS = 3
"""How long to wait for a killed node's standby process to take over before assuming it dead."""
STOP_TIMEOUT_SECONDS = 10
COMMIT_SAMPLE_INTERVAL = 10
"""Sampling interval for the store commits in a node's strace log: one in this many is tested.

The test checks that the store recovers from a crash after each write of that commit.
"""
FLIPS = 600
BIT_FLIP_BLOCKS = 20
"""Minimum chain length for the bit-flip test. It is short, because each flip rereads all blocks."""
DISK_ERROR = re.compile(
    r'(bitcraps: |.* event=exit code=1 reason=")(the disk |disk error on |cannot )'
)
"""Matches the error message with which a node exits after a disk failure."""


@dataclass(frozen=True, slots=True)
class InjectedFault:
    """A planned fault on one node. For a disk fault, `number` selects the Nth system call."""

    kind: FaultKind
    node: int
    number: int = 0


class DiskCalls(NamedTuple):
    """A target for fault injection: every use of the system call `name` on one of `files`.

    All these calls must come from one thread, because strace counts calls per thread.
    """

    name: str
    files: tuple[str, ...]
    limit: int = 0
    """Number of calls to inject faults into. 0 means all calls that the node makes during
    startup.
    """


COMMIT_FILES = f"{STORE_FILE}-wal", WAL_FILE, WATERMARK_FILE
COMMIT_CALLS: Mapping[FaultKind, DiskCalls] = {
    "kill-at-write": DiskCalls("pwrite64", COMMIT_FILES, 180),
    "disk-full": DiskCalls("pwrite64", COMMIT_FILES, 180),
    "sync-error": DiskCalls("fdatasync", COMMIT_FILES, 40),
}
"""For each kind of disk fault, the system calls with which a running node commits records."""


def plan_faults(seed: int, kills: int = KILLS) -> list[InjectedFault]:
    """Return the faults of the round with this seed, in the order of injection."""
    rng, nodes = Random(f"torture {seed}"), itertools.cycle(range(SCENARIO.table_size))
    plan = [InjectedFault("kill", rng.randrange(SCENARIO.table_size)) for _ in range(kills)]
    plan += [
        InjectedFault(kind, next(nodes), 1 + rng.randrange(call_count))
        for kind, (_, _, call_count) in COMMIT_CALLS.items()
    ]
    other_kinds: tuple[FaultKind, ...] = "power-loss", "clock-jump", "partition", "kill-all"
    plan += [InjectedFault(kind, next(nodes)) for kind in other_kinds]
    rng.shuffle(plan)
    return plan


class CrashRecoveryRun(ProcessTierRun):
    """A process-tier table that goes through a planned sequence of faults."""

    def __init__(
        self, seed: int, root: Path, plan: Sequence[InjectedFault], scenario: Scenario = SCENARIO
    ) -> None:
        """Store the planned faults. `run` creates the table under `root` and injects them."""
        super().__init__(scenario, seed, root, 0)
        self.fault_counts: Counter[str] = Counter()
        self.bets: list[tuple[int, PlaceBet]] = []
        """A (block height, bet) pair for each accepted bet."""
        self.power_cuts: list[tuple[TracedDisk, Path]] = []
        """A (disk, strace log) pair for each simulated power cut.

        The node runs under strace until the cut. The disk holds its files from before that run.
        """
        self._votes: dict[tuple[int, int, int, int], bytes] = {}
        self._killed_pids: dict[int, int] = {}  # by node index: the process that was killed last
        self._fork_server: ForkServer
        self._plan = plan
        self._rng = Random(f"moments {seed}")

    # Overrides of the process tier. Here each node has a standby process that takes over after a
    # kill.

    @override
    def _build_argv(self, index: int) -> tuple[str, ...]:
        return (*super()._build_argv(index), "--standby")

    @override
    def _check_alive(self, node: ManagedNode) -> None:
        """Do nothing: processes die on purpose here, and `_wait_for_recovery` checks the nodes."""

    @asynccontextmanager
    @override
    async def _stop_nodes_on_exit(self) -> AsyncIterator[None]:
        try:
            async with open_fork_server() as self._fork_server, super()._stop_nodes_on_exit():
                yield
                for node in self._nodes:
                    await self._stop(node)
        finally:
            for node in self._nodes:
                _kill_all(node)

    @override
    async def _heal_and_check_liveness(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._place_bets)
            await self._inject_planned_faults()
            nursery.cancel_scope.cancel()
        await self._check_recovery()
        await super()._heal_and_check_liveness()

    async def _inject_planned_faults(self) -> None:
        for fault in self._plan:
            await self._inject_planned_fault(fault)
            self.fault_counts[fault.kind] += 1

    @override
    async def _verify_stores(self) -> None:
        await super()._verify_stores()
        for node in self._nodes:
            self._check_bets(node, self.bets)

    async def _check_recovery(self) -> None:
        """Check that all nodes recover: they respond, and store all bets accepted so far.

        This also checks that no node has stored conflicting votes.
        """
        bets = self.bets.copy()
        for node in self._nodes:
            await self._wait_for_recovery(node)
        height = max((height for height, _ in bets), default=0)
        with trio.move_on_after(self.scenario.liveness.within.us / US_PER_S):
            while min(self._checker.newest) < height:
                await self._polled.wait()
        for node in self._nodes:
            self._check_bets(node, bets)
            self._check_votes(node)

    def _check_bets(self, node: ManagedNode, bets: Sequence[tuple[int, PlaceBet]]) -> None:
        """Check that each bet is in its block, and that a node has stored that block as final."""
        with closing(open_for_reading(node.process.table_root)) as store:
            for height, bet in bets:
                final = store.final(height)
                if final is None or bet not in _decode_operations(final.body):
                    raise InvariantViolationError(
                        f"bets: {bet} was accepted in block {height} but is missing at "
                        f"node {node.index}, which is at block {store.final_height()}"
                    )

    def _check_votes(self, node: ManagedNode) -> None:
        """Check that a node's stored votes do not conflict with any that it stored earlier.

        This covers all votes that the node sent, because it stores each vote before sending it.
        """
        with closing(open_for_reading(node.process.table_root)) as store:
            for vote in store.all_records(VoteLogged):
                key = node.index, vote.epoch, vote.view, vote.kind
                if self._votes.setdefault(key, vote.digest) != vote.digest:
                    raise InvariantViolationError(
                        f"double-vote: node {node.index} signed two different votes for "
                        f"(epoch, view, kind) {key[1:]}"
                    )

    async def _place_bets(self) -> None:
        """Place bets at each node in turn until cancelled, and record the accepted ones."""
        for number in itertools.count(1):
            node = self._nodes[number % len(self._nodes)]
            bet = PlaceBet(0, CrapsBet.FIELD, 0, 100 + number % 500)
            with suppress(OperatorError), trio.move_on_after(2):
                async with await open_control(node.process.data_dir.root) as client:
                    (answer,) = await client.submit((bet,))
                    if answer.height and not answer.receipt.code:
                        self.bets.append((answer.height, bet))
            await trio.sleep(0.05)

    # Fault injection.

    async def _inject_planned_fault(self, fault: InjectedFault) -> None:
        node = self._nodes[fault.node]
        match fault.kind:
            case "kill":
                await trio.sleep(self._rng.uniform(0, PAUSE_SECONDS_MAX))
                while not self._kill_running_process(node):
                    await self._wait_for_recovery(node)
                return  # Do not wait for recovery, so that the next kill can overlap with it.
            case "kill-all":
                for other in self._nodes:
                    _kill_all(other)
                for other in self._nodes:
                    await _kill_and_wait(other)
                    await other.process.start()
            case "partition":
                pairs = list(itertools.permutations(range(len(self._nodes)), 2))
                self._proxies.model.block(pairs)
                await trio.sleep(self._rng.uniform(0.5, 3))
                self._proxies.unblock(pairs)
            case "clock-jump":
                hours = self._rng.randrange(-9, 9), self._rng.randrange(-9, 9)
                jumps = f"1:{hours[0]},3:{hours[1]}"
                wrapper = (sys.executable, "-P", clock_skew.__file__, jumps)
                await self._run_wrapped(node, wrapper, 4)
                await node.process.start()
            case "power-loss":
                await self._cut_power(node)
            case "kill-at-write" | "disk-full" | "sync-error":
                await self._inject_disk_fault(
                    node, fault.kind, COMMIT_CALLS[fault.kind], fault.number
                )
                await node.process.start()
        await self._check_recovery()

    def _kill_running_process(self, node: ManagedNode) -> bool:
        """Kill the process that runs a node. Return False if there is none, or it is dying."""
        pid = _find_running_pid(node)
        if pid in {0, self._killed_pids.get(node.index)}:
            return False
        os.kill(pid, SIGKILL)
        self._killed_pids[node.index] = pid
        return True

    async def _inject_disk_fault(
        self, node: ManagedNode, kind: FaultKind, calls: DiskCalls, number: int
    ) -> str:
        """Run a node under strace, and inject a fault into its `number`th matching system call.

        The node must be killed, or exit with a clear message about the disk.

        Returns:
            The name of the affected file, or "" if the node made fewer than `number` such calls.
        """
        root, trace = node.process.table_root, self._root / "injection.strace"
        newest = max((int(file.stem) for file in ring_files(root / RING_DIR)), default=0)
        when = f"{number}+" if kind == "disk-full" else f"{number}"
        options = (
            *("-f", "-qq", "-y", "-s", "0", "-o", str(trace)),
            *(argument for name in calls.files for argument in ("-P", str(root / name))),
            *("-P", str(root / RING_DIR / f"{newest + 1:08}.rec")),
            *("-e", f"trace={calls.name}"),
            *("-e", f"inject={calls.name}:{STRACE_ACTIONS[kind]}:when={when}"),
        )
        arguments = [argument for argument in node.process.arguments if argument != "--standby"]
        async with node.lock:
            await _kill_and_wait(node)
        await self._fork_server.start(node.process.log, arguments, options)

        async def kill_later() -> None:
            seconds = RECOVERY_TIMEOUT_SECONDS if calls.limit else STARTUP_SECONDS
            await _wait_after_startup(node, seconds)
            self._fork_server.send_signal(SIGKILL)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(kill_later)
            code = await self._fork_server.wait()
            nursery.cancel_scope.cancel()
        file_name = _find_injected_file(trace)
        if calls.limit and not file_name:
            raise InvariantViolationError(
                f"liveness: node {node.index} never made {calls.name} call {number}"
            )
        check_exit(
            f"{kind}: after {calls.name} call {number} on {file_name}, node {node.index}",
            code,
            node.process.log,
        )
        async with node.lock:
            await self._poll_node(node)
        if (root / STORE_FILE).exists():
            self._check_votes(node)
        return file_name

    async def _cut_power(self, node: ManagedNode) -> None:
        """Run a node briefly under strace, kill it, and drop or tear its unsynced writes."""
        root, trace = node.process.table_root, self._root / f"calls-{len(self.power_cuts)}"
        async with node.lock:
            await _kill_and_wait(node)
            disk = TracedDisk(root)
            self.power_cuts.append((TracedDisk(root), trace))
        await self._run_wrapped(node, build_strace_prefix(trace), self._rng.uniform(0.5, 2))
        async with node.lock:
            while "+++" not in _read_tail(trace):  # noqa: ASYNC110  (strace is still writing)
                await trio.sleep(0.01)
            for _ in disk.replay(trace):
                pass
            disk.write_to(root, self._rng)
            await node.process.start()

    async def _run_wrapped(
        self, node: ManagedNode, wrapper: tuple[str, ...], seconds: float
    ) -> None:
        """Run a node under a command such as strace, and kill it `seconds` after it first responds.

        The node runs without a standby process.
        """
        process, original_arguments = node.process, node.process.arguments
        async with node.lock:
            await _kill_and_wait(node)
            process.wrapper = wrapper
            process.arguments = tuple(
                argument for argument in original_arguments if argument != "--standby"
            )
            await process.start()
            process.wrapper, process.arguments = (), original_arguments
        child = process.process
        assert child is not None, "the process was started"
        async with trio.open_nursery() as nursery:

            async def kill() -> None:
                await _wait_after_startup(node, seconds)
                # Kill only the node, not its process group, so that strace can finish its log.
                child.kill()

            nursery.start_soon(kill)
            await child.wait()
            nursery.cancel_scope.cancel()

    async def _wait_for_recovery(self, node: ManagedNode) -> None:
        """Wait until a node responds. Restart it if both it and its standby were killed."""
        root = node.process.data_dir.root
        last_alive = trio.current_time()
        with trio.move_on_after(RECOVERY_TIMEOUT_SECONDS):
            while True:
                if await node.is_responding():
                    return
                if is_locked(root):
                    last_alive = trio.current_time()
                elif trio.current_time() > last_alive + TAKEOVER_TIMEOUT_SECONDS:
                    await _kill_and_wait(node)
                    await node.process.start()
                    last_alive = trio.current_time() + RECOVERY_TIMEOUT_SECONDS
                await trio.sleep(0.02)
        log_tail = node.process.log_tail()
        raise InvariantViolationError(
            f"restart: node {node.index} did not respond within {RECOVERY_TIMEOUT_SECONDS} s: "
            f"{log_tail}"
        )

    async def _stop(self, node: ManagedNode) -> None:
        """Stop the process that currently runs a node with SIGTERM, and wait for it to exit."""
        if pid := _find_running_pid(node):
            os.kill(pid, signal.SIGTERM)
        with trio.move_on_after(STOP_TIMEOUT_SECONDS):
            while is_locked(node.process.data_dir.root):  # noqa: ASYNC110  (polls a file lock)
                await trio.sleep(0.01)


async def _wait_after_startup(node: ManagedNode, seconds: float) -> None:
    """Wait until a node responds, and then for `seconds` more."""
    with trio.move_on_after(RECOVERY_TIMEOUT_SECONDS):
        while not await node.is_responding():  # noqa: ASYNC110  (polls another process)
            await trio.sleep(0.05)
    await trio.sleep(seconds)


def _find_running_pid(node: ManagedNode) -> int:
    """Return the PID of the process that has locked a node's data directory.

    Return 0 if there is none, or if it is outside the process group that the test started.
    """
    root, parent = node.process.data_dir.root, node.process.process
    with suppress(ProcessLookupError, ValueError, OSError):
        pid = int(read_status_file(root / LOCK_FILE))
        if parent is not None and os.getpgid(pid) == parent.pid:  # type: ignore[attr-defined, unused-ignore]
            return pid
    return 0


def _kill_all(node: ManagedNode) -> None:
    """Kill a node's process and its standby."""
    if node.process.process is not None:
        with suppress(ProcessLookupError):
            os.killpg(node.process.process.pid, SIGKILL)  # type: ignore[attr-defined, unused-ignore]


async def _kill_and_wait(node: ManagedNode) -> None:
    """Kill a node's process and its standby, and wait until its lock is released."""
    _kill_all(node)
    if node.process.process is not None:
        await node.process.process.wait()
    while is_locked(node.process.data_dir.root):  # noqa: ASYNC110  (polls a file lock)
        await trio.sleep(0.005)


def _find_injected_file(trace: Path) -> str:
    """Return the file name in the first call that strace injected a fault into, or ""."""
    lines = trace.read_text(encoding="utf-8")
    if match := INJECTED_CALL.search(lines):
        return Path(FILE_PATH.findall(lines, 0, match.start())[-1]).name
    return ""


def check_exit(subject: str, code: int, log: Path) -> None:
    """Check that a node was killed, or exited with a disk error as the last line of `log`.

    Raises:
        InvariantViolationError: It exited in another way. The message starts with `subject`.
    """
    message = log.read_text(encoding="utf-8").rstrip().rpartition("\n")[2]
    if code != -SIGKILL and not (code == 1 and DISK_ERROR.match(message)):
        raise InvariantViolationError(f"{subject} exited with code {code}: {message}")


def _read_tail(file: Path) -> str:
    with file.open("rb") as stream:
        stream.seek(max(0, file.stat().st_size - 200))
        return stream.read().decode(errors="replace")


def _decode_operations(body: bytes) -> Iterator[object]:
    for envelope in decode_as(body, Body).actions:
        yield from decode_as(parse_envelope(envelope).payload, ActionBody).operations


def run_round(seed: int, root: Path, plan: Sequence[InjectedFault], flips: int) -> Counter[str]:
    """Run one round of the crash-recovery test, and return counts of what it exercised.

    Args:
        seed: The number of the round.
        root: A directory for the nodes' data.
        plan: The faults to inject, in order.
        flips: The number of bit flips to test afterwards.

    Raises:
        InvariantViolationError: A node lost data, contradicted itself or failed to recover.
    """
    table = CrashRecoveryRun(seed, root, plan)
    trio.run(table.run, None, lambda _ms: None)
    if table.violation is not None:
        raise InvariantViolationError(table.violation.text)
    if table.missing:
        raise InvariantViolationError("; ".join(table.missing))
    rng = Random(f"bits {seed}")
    counts = Counter(bets=len(table.bets))
    if flips:
        counts += flip_bits(
            trio.run(create_played_data_dir, root / "solo", BIT_FLIP_BLOCKS), flips, rng
        )
    for disk, trace in table.power_cuts:
        (scratch := root / f"{trace.name}-recovery").mkdir()
        counts["crash-states"] += check_crash_states(
            disk, trace, scratch, rng, COMMIT_SAMPLE_INTERVAL
        )
    return table.fault_counts + counts
