"""Crash-point test of `continue`: a fault at every disk write while a stalled table is replaced.

A table of three has lost one computer, so the other two continue at a new table (PROTOCOL 15.4).
Each trial starts from a copy of their data directories, and strace injects a fault into the next
system call of one node. That node is restarted if it exits.

Both nodes must then reach the same new table with their chips and bets, and roll there. Their
players repeat `continue` while neither node has moved. A node forgets its consent when it restarts,
so the player of the faulty node also accepts an offer to join the new table.
"""

import re
import shutil
import signal
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import trio

from consensus.crypto.signing import verify
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.store_consistency import StoreChecker, check_final_state
from node.control.api import Caller, Handled
from node.control.control_socket import open_control
from node.control.requests import NextGame, Submit
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Roll, Sit
from node.game.params import GameParams
from node.replica.state import ChainContext, start_state
from node.results.result_store import ResultStore
from node.results.summary import summarize
from node.storage.config import DataDir
from node.storage.store import STORE_FILE
from node.storage.table_file import Table, load_table, params_of
from node.storage.watermark import WATERMARK_FILE, SigningWatermark
from node.views.table import TableView
from tests.harness.data_dirs import create_data_dirs
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.stress.crash_points import OnSweep
from tests.stress.crash_recovery import (
    INJECTED_CALL,
    STRACE_ACTIONS,
    FaultKind,
    check_exit,
)
from tests.stress.fork_server import ForkServer, is_traced, open_fork_server

PARAMS = GameParams(betting_min_ms=0, betting_max_ms=600_000)
"""Table parameters under which the shooter may roll at once, and no timer rolls during a trial."""
POLL_SECONDS = 0.05
TABLES = 4
"""Number of trials that run at a time. A trial spends most of its time waiting for timers."""
STDERR_FILE = "stderr.txt"
REQUIRED_FILES = (
    "current.txt", "results/result", "results/roster", "new/table.bin", f"new/{WATERMARK_FILE}",
    f"new/{STORE_FILE}.new", "old/statistics.json",
)  # fmt: skip
"""The full test passes only if it has injected a fault into a system call on each of these files.

This ensures that the test really covers a node's move from the stalled table to the new one.
"""
_BETS = CrapsBet.PASS, CrapsBet.FIELD
_TRACED_PATH = re.compile(r'[<"](/[^>"]*)')


class Sweep(NamedTuple):
    """A series of trials that inject one kind of fault into one system call.

    The first trial hits the first call, the second trial the second call, and so on.

    Attributes:
        kind: The fault.
        call: The name of the system call, or strace's pattern for its variants.
        is_first: True if, of the two nodes that agree to continue a game at a new table, the faulty
            one agrees first. It then receives the other's signature and is the first to store the
            new table. If False, the other node goes first.
    """

    kind: FaultKind
    call: str
    is_first: bool = True


SWEEPS = (
    *(Sweep("kill-at-write", call) for call in ("fsync", "write", "/^unlink", "pwrite64")),
    *(Sweep("kill-at-write", call, is_first=False) for call in ("fsync", "write")),
    *(Sweep("disk-full", call) for call in ("/^mkdir", "write", "pwrite64")),
    *(Sweep("sync-error", call) for call in ("fsync", "fdatasync")),
)
"""The combinations of fault and system call that are tested.

Renames need no sweep. A directory is synced after each one, so the kills at `fsync` cover them.
"""


@dataclass(frozen=True, slots=True)
class _Node:
    """A node that a fork server runs, and that can be down at any time."""

    data_dir: DataDir
    server: ForkServer

    @property
    def stderr(self) -> Path:
        return self.data_dir.root / STDERR_FILE

    @property
    def is_recording(self) -> bool:
        """True if the node has opened a recording file since its directory was restored."""
        roots = self.data_dir.root, self.data_dir.root.with_suffix(".saved")
        now, saved = (len([*root.rglob("*.rec")]) for root in roots)
        return now > saved

    async def start(self) -> None:
        await self.server.start(self.stderr, ("run", "--data", str(self.data_dir.root)))

    async def view(self) -> TableView | None:
        with suppress(OperatorError):
            async with await open_control(self.data_dir.root) as client:
                return await client.view()
        return None

    async def request(self, request: Handled[Caller, object]) -> None:
        with suppress(OperatorError):
            async with await open_control(self.data_dir.root) as client:
                await client.call(request)


class StalledTable:
    """A test table of three nodes that is stalled because one of them is permanently lost.

    The data directories of the other two are backed up, so that every trial starts from that state.
    """

    def __init__(self, root: Path, servers: Sequence[ForkServer]) -> None:
        """Create the data directories of three nodes under `root`, for `open_stalled_table`."""
        self._root = root
        self._table, data_dirs = create_data_dirs([root / name for name in "abc"], PARAMS)
        *self._nodes, self._lost = map(_Node, data_dirs, servers, strict=False)
        self._stacks: dict[bytes, int] = {}
        self._heights: list[int] = []
        self._is_stopping = False

    async def stall(self) -> None:
        """Play one roll, stop all nodes with bets on the layout, and save their directories."""
        nodes = (*self._nodes, self._lost)
        for node in nodes:
            await node.start()
        async with _deadline("the table of three did not roll"):
            await _play(nodes, rolls=1)
        for node in nodes:
            node.server.send_signal(signal.SIGTERM)
            await node.server.wait()
        for node in self._nodes:
            shutil.copytree(node.data_dir.root, node.data_dir.root.with_suffix(".saved"))
        self._stacks = self._closing_stacks(0)
        self._heights = self._check_chain(self._table)

    async def run_trial(self, sweep: Sweep, number: int) -> str:
        """Move a stalled game to a new table, with a fault in one node's `number`th system call.

        Returns:
            A label for the affected file, or "" if the node made fewer than `number` such calls.

        Raises:
            InvariantViolationError: The nodes did not recover, or lost or contradicted something.
        """
        faulty, other = self._nodes
        trace, self._is_stopping = self._root / "injection.strace", False
        trace.write_bytes(b"")
        for node in self._nodes:
            self._restore(node.data_dir)
            await node.start()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._supervise, faulty, sweep.kind, trace)
            nursery.start_soon(self._supervise, other, None, trace)
            async with _deadline("the nodes did not connect"):
                await _poll(self._nodes, self._are_linked)
                # A timer opens the recording, whose calls would otherwise race with the move's.
                while "mkdir" in sweep.call and not faulty.is_recording:  # noqa: ASYNC110
                    await trio.sleep(POLL_SECONDS)
            async with (
                _inject(faulty.server.pid, sweep, number, trace),
                _deadline("the nodes did not reach the same new table"),
            ):
                await self._continue((faulty, other) if sweep.is_first else (other, faulty))
            async with _deadline("the new table did not roll"):
                await _play(self._nodes, rolls=2)  # The old table's roll counts too.
            self._is_stopping = True
            for node in self._nodes:
                node.server.send_signal(signal.SIGTERM)
        self._check_directories()
        return self._label(_find_injected_path(trace))

    def _restore(self, data_dir: DataDir) -> None:
        shutil.rmtree(data_dir.root)
        shutil.copytree(data_dir.root.with_suffix(".saved"), data_dir.root)
        chain_id = self._table.chain_id
        # Rewriting the copied watermark makes it the original, which needs no recovery check.
        SigningWatermark(data_dir.table_dir(chain_id).root, chain_id).raise_to(0, 0)

    async def _supervise(self, node: _Node, kind: FaultKind | None, trace: Path) -> None:
        """Restart a node once if the fault `kind` ends it. Any other early exit is a violation."""
        code = await node.server.wait()
        if kind is not None and not self._is_stopping:
            # A node cannot report that it is unable to write its messages.
            if not _find_injected_path(trace).endswith(STDERR_FILE):
                check_exit(f"{kind}: the node", code, node.stderr)
            await node.start()
            code = await node.server.wait()
        if code or not self._is_stopping:
            raise InvariantViolationError(f"exited: code {code}; see {node.stderr}")

    async def _are_linked(self, views: Sequence[TableView]) -> bool:
        """Return True if both running nodes are at the stalled table and connected to each other.

        Each then reports exactly one absent member: the third node, which is not running.
        """
        return all(
            view.chain == self._table.chain_id.hex()
            and view.next_game.is_possible
            and len(view.next_game.absent) == 1
            for view in views
        )

    async def _continue(self, nodes: Sequence[_Node]) -> None:
        """Have two nodes agree to continue the game, and wait until both are at the new table."""
        faulty = self._nodes[0]

        async def step(views: Sequence[TableView]) -> bool:
            first, second = views
            if await self._are_linked(views):
                if not first.next_game.is_agreed:
                    await nodes[0].request(NextGame())
                elif second.next_game.offer and not second.next_game.is_agreed:
                    await nodes[1].request(NextGame())
            offer = views[nodes.index(faulty)].offer
            if offer is not None and not offer.is_asking:
                await faulty.request(NextGame())
            return first.chain == second.chain != self._table.chain_id.hex()

        await _poll(nodes, step)

    def _check_directories(self) -> None:
        """Check the nodes' data directories after a stalled game has moved to a new table.

        The old table's blocks and result must be intact. The nodes must have opened exactly one new
        table, at which each player starts with the chips and bets of the old one.
        """
        new = load_table(self._nodes[0].data_dir.require_current().table)
        context = ChainContext(new.chain_id, params_of(new), verify)
        start = summarize(new.descriptor, start_state(context, new.descriptor, new.start))
        if (opening := {p.identity: p.stack for p in start.players}) != self._stacks:
            raise InvariantViolationError(f"standings: the new table opens with {opening}")
        for index, node in enumerate(self._nodes):
            # A host that crashes while it stores a table leaves files of one that nobody opens.
            stores = node.data_dir.tables_root.glob(f"*/{STORE_FILE}")
            opened = {path.parent.name for path in stores}
            if opened != {self._table.chain_id.hex(), new.chain_id.hex()}:
                raise InvariantViolationError(f"agreement: node {index} has opened a third table")
            if self._closing_stacks(index) != self._stacks:
                raise InvariantViolationError(f"standings: node {index} changed the old result")
        self._check_chain(new)
        heights = self._check_chain(self._table)
        if any(now < before for now, before in zip(heights, self._heights, strict=True)):
            raise InvariantViolationError(f"finality: heights {self._heights} became {heights}")

    def _check_chain(self, table: Table) -> list[int]:
        """Check that both stopped nodes have the same blocks of a table. Return their heights."""
        checker = StoreChecker(len(self._nodes))
        for index, node in enumerate(self._nodes):
            root = node.data_dir.table_dir(table.chain_id).root
            check_final_state(index, root)
            checker.poll(index, root)
        return checker.newest

    def _closing_stacks(self, index: int) -> dict[bytes, int]:
        """Return the stacks in a node's stored result of the old table, by identity."""
        identity = self._table.descriptor.members[index].identity
        results = ResultStore(self._nodes[index].data_dir.results, identity)
        result = results.verified(self._table.chain_id)
        if result is None or results.damaged:
            raise InvariantViolationError(
                f"standings: node {index} lost a result {results.damaged}"
            )
        return {player.identity: player.stack for player in result.summary.players}

    def _label(self, path: str) -> str:
        """Return a path within the data directory, without the parts that differ between trials."""
        for pattern, replacement in (
            (re.escape(str(self._nodes[0].data_dir.root)) + "$", "the data directory"),
            (re.escape(f"{self._nodes[0].data_dir.root}/"), ""),
            (r"(^|/)\.([^/]*)\.[0-9a-f]{8}$", r"\1\2"),  # the temporary file of an atomic write
            (f"tables/{self._table.chain_id.hex()}", "old"),
            (r"tables/[0-9a-f]{64}", "new"),
            (r"[0-9a-f]{32,64}\.|/\d+\.rec", ""),
        ):
            path = re.sub(pattern, replacement, path)
        return path


@asynccontextmanager
async def open_stalled_table(root: Path) -> AsyncIterator[StalledTable]:
    """Create a stalled table under `root`, and on exit kill its nodes."""
    async with AsyncExitStack() as stack:
        servers = [await stack.enter_async_context(open_fork_server()) for _ in range(3)]
        table = StalledTable(root, servers)
        await table.stall()
        yield table


@asynccontextmanager
async def _deadline(problem: str) -> AsyncIterator[None]:
    """Raise `InvariantViolationError` about `problem` if the block does not finish in time."""
    with trio.move_on_after(TIMEOUT_SECONDS) as timeout:
        yield
    if timeout.cancelled_caught:
        raise InvariantViolationError(f"liveness: {problem} in {TIMEOUT_SECONDS} s")


async def _poll(
    nodes: Sequence[_Node], step: Callable[[Sequence[TableView]], Awaitable[bool]]
) -> None:
    """Call `step` with each node's `TableView` whenever all respond, until it returns True."""
    while True:
        views = [view for node in nodes if (view := await node.view()) and view.me >= 0]
        if len(views) == len(nodes) and await step(views):
            return
        await trio.sleep(POLL_SECONDS)


async def _play(nodes: Sequence[_Node], *, rolls: int) -> None:
    """Play until the game has had `rolls` rolls, and all nodes agree that each player has a bet."""

    async def step(views: Sequence[TableView]) -> bool:
        have_bet = all(view.own.bets and view.height == views[0].height for view in views)
        for number, (node, view) in enumerate(zip(nodes, views, strict=True), 1):
            if not view.own.seated:
                await node.request(Submit(operations=(Sit(0),)))
            elif not view.own.bets:
                bets = tuple(PlaceBet(0, kind, 0, 10 * number) for kind in _BETS)
                await node.request(Submit(operations=bets))
            elif have_bet and view.betting and view.rolls < rolls and view.shooter == view.me:
                await node.request(Submit(operations=(Roll(0),)))
        return have_bet and all(view.rolls >= rolls for view in views)

    await _poll(nodes, step)


@asynccontextmanager
async def _inject(pid: int, sweep: Sweep, number: int, trace: Path) -> AsyncIterator[None]:
    """Attach strace to a node, to inject a fault at the `number`th use of the call `sweep.call`.

    Depending on `sweep.kind`, the fault kills the node or makes the system call fail. Only the main
    thread is traced, because it writes all files that a restart needs.
    """
    injection = f"inject={sweep.call}:{STRACE_ACTIONS[sweep.kind]}:when={number}"
    options = "-qq", "-y", "-s", "0", "-o", str(trace), "-e", f"trace={sweep.call}", "-e", injection
    tracer = await trio.lowlevel.open_process(["strace", *options, "-p", str(pid)])
    try:
        with suppress(FileNotFoundError, ProcessLookupError):  # The fault has already hit.
            while not is_traced(pid) and tracer.poll() is None:  # noqa: ASYNC110  (polls another process)
                await trio.sleep(0.002)
        yield
    finally:
        tracer.terminate()
        with trio.CancelScope(shield=True):
            await tracer.wait()


def _find_injected_path(trace: Path) -> str:
    """Return the path in the call that strace injected a fault into, or ""."""
    for line in filter(INJECTED_CALL.search, trace.read_text(encoding="utf-8").splitlines()):
        return str([line.partition("(")[0], *_TRACED_PATH.findall(line)][-1])
    return ""


@dataclass(slots=True)
class _Progress:
    """The progress of one series of fault-injection trials (`Sweep`).

    Several test tables run the trials in parallel, and share this object.
    """

    numbers: Iterator[int]
    counts: Counter[str] = field(default_factory=Counter)
    is_done: bool = False
    tables_left: int = TABLES


async def run_continue_sweeps(root: Path, numbers: range, on_sweep: OnSweep) -> int:
    """Inject disk faults while two nodes replace a stalled table; return the number of faults.

    Each entry of `SWEEPS` is a series of trials, with the fault at each system call of `numbers`.

    Raises:
        InvariantViolationError: A trial failed. The error may be in an exception group.
    """
    sweeps = {sweep: _Progress(iter(numbers)) for sweep in SWEEPS}

    async def run_trials(directory: Path) -> None:
        async with open_stalled_table(directory) as table:
            for sweep, progress in sweeps.items():
                role = "first" if sweep.is_first else "second"
                title = f"continue, {role} to consent: {sweep.kind}: {sweep.call.lstrip('/^')}"
                while not progress.is_done:
                    number = next(progress.numbers)
                    try:
                        file = await table.run_trial(sweep, number)
                    except* InvariantViolationError as errors:
                        raise InvariantViolationError(
                            f"{errors.exceptions[0]} ({title} {number}, in {directory})"
                        ) from None
                    progress.counts.update([file] if file else [])
                    progress.is_done |= not file
                progress.tables_left -= 1
                if not progress.tables_left:
                    on_sweep(title, progress.counts)

    async with trio.open_nursery() as nursery:
        for index in range(TABLES):
            nursery.start_soon(run_trials, root / f"continue-{index}")
    counts = sum((progress.counts for progress in sweeps.values()), Counter[str]())
    missed = [file for file in REQUIRED_FILES if not counts[file]]
    if missed and numbers.step == 1:  # A sample may miss any file.
        raise InvariantViolationError(f"liveness: no fault hit {', '.join(missed)}")
    return counts.total()
