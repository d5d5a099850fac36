"""Real nodes that are killed, cut off and let down by disks and clocks, hundreds of times in a row.

    make torture

A round is a table of four with bots, and somebody who bets at one node after the other. What happens to it follows
from the number of the round. strace makes calls of the system fail, or kills at one. Behind all of it the table
has to roll again, with the same blocks and states everywhere, nobody who contradicted himself, and every
bet that a node had called accepted. Then bits are flipped in what a node has left.
"""

# mypy: disable-error-code="explicit-override"
# The decorator is of Python 3.12.

import argparse
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Literal, NamedTuple, TypeAlias

import trio

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from consensus.protocol.effects import VoteLogged
from consensus.protocol.messages import Body
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.genesis import agreed_table
from netsim.scenario.schema import Scenario, parse_scenario
from netsim.stress.bit_rot import flip_bits
from netsim.stress.power_loss import TracedDisk, traced_into, try_writes
from netsim.tiers.process import TERMS, ProcessTierRun, _Node
from netsim.tiers.proxies import LOOPBACK
from node.cli.demo_table import NodeProcess
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from node.game.params import encode_params
from node.recording.ring_buffer import RING_FOLDER, ring_files
from node.replica.mempool import ActionBody
from node.runtime.control_socket import open_control
from node.runtime.startup import begin_table
from node.storage.config import DataDir, held_port, write_config
from node.storage.files import LOCK_FILE, is_held
from node.storage.journal import open_to_read
from node.storage.keystore import create_keys
from node.storage.store import STORE_FILE
from node.storage.wal import STEPS_FILE
from node.storage.watermark import MARK_FILE
from transport.base import Address

Kind: TypeAlias = Literal["kill", "write", "full", "sync", "cut", "clock", "apart", "all"]
SCENARIO, ALONE = (
    parse_scenario(
        f'name = "torture"\ntier = "real"\nduration = "1ms"\n[nodes]\ncount = {nodes}\n'
        '[workload]\nthink = "100ms"\n[liveness]\nwithin = "60s"\nrolls = 3\n'
    )
    for nodes in (4, 1)
)
KILLS = 200
"""Of a round, at random moments."""
PAUSE_SECONDS_MAX = 0.4
FAULTS: Mapping[Kind, str] = {
    "write": "signal=KILL", "full": "error=ENOSPC", "sync": "error=EIO",
}  # fmt: skip
"""What becomes of a call that is struck."""
STRUCK = re.compile(r"\(INJECTED\)|= \?")
"""How strace notes it."""
PLACE = re.compile(r"<(/[^>]*)>")
BACK_SECONDS = 30
"""For a node to answer again."""
SPARED_SECONDS = 2
"""So long behind its first answer a node has made all the calls of its start."""
NOBODY_SECONDS = 3
"""So long without a process a node stays if a kill has hit the one that was to go on as well."""
STOP_SECONDS = 10
COMMITS_APART = 10
"""Of one commit in so many of a node whose power was cut, each write is tried again as the last one."""
FLIPS = 600
FLIPPED_BLOCKS = 20
"""Few, for all are read again behind each flip."""
SAID = re.compile(r"bitcraps: (the disk |cannot )")
"""How a node says that its disk let it down."""
FOUND = Path("runs/torture.json")


@dataclass(frozen=True, slots=True)
class InjectedFault:
    """What happens to a node; `number` says at which of its calls."""

    kind: Kind
    node: int
    number: int = 0


class DiskCalls(NamedTuple):
    """Calls of one name on some files, all of one thread: strace counts each thread's alone."""

    name: str
    files: tuple[str, ...]
    most: int = 0
    """How many are struck; 0 for all that a start makes before the node plays."""


COMMITTED = f"{STORE_FILE}-wal", STEPS_FILE, MARK_FILE
COMMITS: Mapping[Kind, DiskCalls] = {
    "write": DiskCalls("pwrite64", COMMITTED, 180),
    "full": DiskCalls("pwrite64", COMMITTED, 180),
    "sync": DiskCalls("fdatasync", COMMITTED, 40),
}
"""What a node writes while it plays."""


def plan_of(seed: int, kills: int = KILLS) -> list[InjectedFault]:
    """Return what happens in a round, in order."""
    rng, node = Random(f"torture {seed}"), itertools.cycle(range(SCENARIO.table))
    plan = [InjectedFault("kill", rng.randrange(SCENARIO.table)) for _ in range(kills)]
    plan += [
        InjectedFault(kind, next(node), 1 + rng.randrange(calls))
        for kind, (_, _, calls) in COMMITS.items()
    ]
    once: tuple[Kind, ...] = "cut", "clock", "apart", "all"
    plan += [InjectedFault(kind, next(node)) for kind in once]
    rng.shuffle(plan)
    return plan


class CrashRecoveryRun(ProcessTierRun):
    """A table at which one strike follows the other."""

    def __init__(
        self, seed: int, root: Path, plan: Sequence[InjectedFault], scenario: Scenario = SCENARIO
    ) -> None:
        """Make nothing yet."""
        super().__init__(scenario, seed, root, 0)
        self.struck: Counter[str] = Counter()
        self.bets: list[tuple[int, int, PlaceBet]] = []
        """Those that were called accepted, each behind the node and the height of its block."""
        self.cuts: list[tuple[TracedDisk, Path]] = []
        """What was there before a node whose power was cut began, and its calls."""
        self._votes: dict[tuple[int, int, int, int], bytes] = {}
        self._warm: trio.Process
        self._plan = plan
        self._rng = Random(f"moments {seed}")

    # As any real table, but that each node has a second process that goes on in its place.

    def _words(self, at: int) -> tuple[str, ...]:
        return (*super()._words(at), "--standby")

    def _look_alive(self, node: _Node) -> None:
        """Whoever has died is seen by `_answers`."""

    @asynccontextmanager
    async def _ended(self) -> AsyncIterator[None]:
        self._warm = await trio.lowlevel.open_process(
            [sys.executable, "-m", "netsim.stress.fork_server"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        try:
            async with super()._ended():
                yield
                for node in self._nodes:
                    await self._stop(node)
        finally:
            self._warm.kill()  # with what it has split off
            with trio.CancelScope(shield=True):
                await self._warm.wait()
            for node in self._nodes:
                _kill_all(node)

    async def _see_it_end(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._bet)
            await self._torture()
            nursery.cancel_scope.cancel()
        for node in self._nodes:
            await self._answers(node)
        await super()._see_it_end()

    async def _torture(self) -> None:
        for strike in self._plan:
            await self._hit_by(strike)
            self.struck[strike.kind] += 1

    async def _judge(self) -> None:
        await super()._judge()
        for node in self._nodes:
            self._see_bets(node, self.bets)

    def _see_bets(self, node: _Node, bets: Sequence[tuple[int, int, PlaceBet]]) -> None:
        """Look in a node's store for bets, those that it has accepted itself above all."""
        with closing(open_to_read(node.process.folder.root)) as store:
            for accepted_by, height, bet in bets:
                final = store.final(height)
                if (
                    accepted_by == node.index
                    if final is None
                    else bet not in _operations(final.body)
                ):
                    raise InvariantViolationError(
                        f"bets: {bet} was accepted in block {height} and is gone at node {node.index}"
                    )

    def _see_votes(self, node: _Node) -> None:
        """See that a node has signed nothing else than before; no vote leaves it that is not stored."""
        with closing(open_to_read(node.process.folder.root)) as store:
            for one in store.every(VoteLogged):
                place = node.index, one.epoch, one.view, one.kind
                if self._votes.setdefault(place, one.digest) != one.digest:
                    raise InvariantViolationError(
                        f"votes: node {node.index} signed two in {place[1:]}"
                    )

    async def _bet(self) -> None:
        """Bet at one node after the other, and note what is accepted."""
        for number in itertools.count(1):
            node = self._nodes[number % len(self._nodes)]
            bet = PlaceBet(0, CrapsBet.FIELD, 0, 100 + number)
            with suppress(OperatorError), trio.move_on_after(2):
                async with await open_control(node.process.folder.root) as client:
                    (answer,) = await client.submit((bet,))
                    if answer.height and not answer.receipt.code:
                        self.bets.append((node.index, answer.height, bet))
            await trio.sleep(0.05)

    # What happens.

    async def _hit_by(self, strike: InjectedFault) -> None:
        node = self._nodes[strike.node]
        match strike.kind:
            case "kill":
                await trio.sleep(self._rng.uniform(0, PAUSE_SECONDS_MAX))
                while not (runner := _runner(node)):
                    await self._answers(node)
                os.kill(runner, signal.SIGKILL)
                return  # the next one may die before it answers
            case "all":
                for each in self._nodes:
                    _kill_all(each)
                for each in self._nodes:
                    await _end(each)
                    await each.process.start()
            case "apart":
                pairs = list(itertools.permutations(range(len(self._nodes)), 2))
                self._proxies.fabric.block(pairs)
                await trio.sleep(self._rng.uniform(0.5, 3))
                self._proxies.mend(pairs)
            case "clock":
                hours = self._rng.randrange(-9, 9), self._rng.randrange(-9, 9)
                jumps = f"1:{hours[0]},3:{hours[1]}"
                under = (sys.executable, "-m", "netsim.stress.clock_skew", jumps)
                await self._run_under(node, under, 4)
                await node.process.start()
            case "cut":
                await self._cut_power(node)
            case "write" | "full" | "sync":
                await self._let_fail(node, strike.kind, COMMITS[strike.kind], strike.number)
                await node.process.start()
        await self._answers(node)

    async def _let_fail(self, node: _Node, kind: Kind, calls: DiskCalls, number: int) -> str:
        """Run a node until one of its calls kills it or fails; it may only end with a sentence.

        Returns the file that the call was for, nothing if there are not so many calls.
        """
        root, trace, known = node.process.folder.root, self._root / "struck", len(self.bets)
        newest = max((int(file.stem) for file in ring_files(root / RING_FOLDER)), default=0)
        when = f"{number}+" if kind == "full" else f"{number}"
        options = (
            *("-f", "-qq", "-y", "-s", "0", "-o", str(trace)),
            *(word for name in calls.files for word in ("-P", str(root / name))),
            *("-P", str(root / RING_FOLDER / f"{newest + 1:08}.rec")),
            *("-e", f"trace={calls.name}", "-e", f"inject={calls.name}:{FAULTS[kind]}:when={when}"),
        )
        arguments = [word for word in node.process.arguments if word != "--standby"]
        async with node.trouble:
            await _end(node)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_kill_later, node, BACK_SECONDS if calls.most else SPARED_SECONDS)
            code = await self._run_warm(str(node.process.log), options, (*arguments, "--leash"))
            nursery.cancel_scope.cancel()
        struck, words = _struck_file(trace), _last_line(node.process.log)
        if calls.most and not struck:
            raise InvariantViolationError(
                f"liveness: node {node.index} comes to no {calls.name} {number}"
            )
        if code != -signal.SIGKILL and not (code == 1 and SAID.match(words)):
            raise InvariantViolationError(
                f"{kind}: {calls.name} {number} on {struck} ended node {node.index}: {code}: {words}"
            )
        async with node.trouble:
            await self._look(node)
        if (root / STORE_FILE).exists():
            self._see_bets(node, self.bets[known:])
            self._see_votes(node)
        return struck

    async def _run_warm(self, *line: str | Sequence[str]) -> int:
        """Let the process of `netsim/stress/fork_server.py` run a node; return the node's exit code."""
        assert self._warm.stdin is not None, "it is a pipe"
        assert self._warm.stdout is not None, "it is a pipe"
        await self._warm.stdin.send_all(f"{json.dumps(line)}\n".encode())
        return int(await self._warm.stdout.receive_some())

    async def _cut_power(self, node: _Node) -> None:
        """Let a node run for a moment, and lose or tear what it had not synced."""
        root, trace = node.process.folder.root, self._root / f"calls-{len(self.cuts)}"
        async with node.trouble:
            await _end(node)
            disk = TracedDisk(root)
            self.cuts.append((TracedDisk(root), trace))
        await self._run_under(node, traced_into(trace), self._rng.uniform(0.5, 2))
        async with node.trouble:
            while "+++" not in _end_of(trace):  # noqa: ASYNC110  (strace writes on for a moment)
                await trio.sleep(0.01)
            for _ in disk.follow(trace):
                pass
            disk.put(root, self._rng)
            await node.process.start()

    async def _run_under(self, node: _Node, under: tuple[str, ...], seconds: float) -> None:
        """Run a node without another process, and kill it so long after it has begun to answer."""
        process, usual = node.process, node.process.arguments
        async with node.trouble:
            await _end(node)
            process.under = under
            process.arguments = tuple(word for word in usual if word != "--standby")
            await process.start()
            process.under, process.arguments = (), usual
        ran = process.process
        assert ran is not None, "it was started"
        async with trio.open_nursery() as nursery:

            async def kill() -> None:
                await _lives(node, seconds)
                ran.kill()  # and not its group: strace writes on for a moment

            nursery.start_soon(kill)
            await ran.wait()
            nursery.cancel_scope.cancel()

    async def _answers(self, node: _Node) -> None:
        """Wait until a node answers; start it anew if a kill has hit both of its processes."""
        root = node.process.folder.root
        seen = trio.current_time()
        with trio.move_on_after(BACK_SECONDS):
            while True:
                if await _is_answering(node):
                    return
                if is_held(root):
                    seen = trio.current_time()
                elif trio.current_time() > seen + NOBODY_SECONDS:
                    await _end(node)
                    await node.process.start()
                    seen = trio.current_time() + BACK_SECONDS
                await trio.sleep(0.02)
        words = node.process.last_words()
        raise InvariantViolationError(
            f"back: node {node.index} is silent for {BACK_SECONDS} s: {words}"
        )

    async def _stop(self, node: _Node) -> None:
        """End whoever runs a node, in good order."""
        if runner := _runner(node):
            os.kill(runner, signal.SIGTERM)
        with trio.move_on_after(STOP_SECONDS):
            while is_held(node.process.folder.root):  # noqa: ASYNC110  (another process holds it)
                await trio.sleep(0.01)


async def _is_answering(node: _Node) -> bool:
    with suppress(OperatorError):
        async with await open_control(node.process.folder.root) as client:
            await client.status()
            return True
    return False


async def _lives(node: _Node, seconds: float) -> None:
    """Return so long after a node has begun to answer."""
    with trio.move_on_after(BACK_SECONDS):
        while not await _is_answering(node):  # noqa: ASYNC110  (another process does)
            await trio.sleep(0.05)
    await trio.sleep(seconds)


async def _kill_later(node: _Node, seconds: float) -> None:
    """Kill whichever process runs a node, so long after it has begun to answer."""
    await _lives(node, seconds)
    os.kill(int((node.process.folder.root / LOCK_FILE).read_text(encoding="ascii")), signal.SIGKILL)


def _runner(node: _Node) -> int:
    """Return the process that runs a node now, 0 if there is none of ours."""
    root, first = node.process.folder.root, node.process.process
    with suppress(ProcessLookupError, ValueError, OSError):
        runner = int((root / LOCK_FILE).read_text(encoding="ascii"))
        if first is not None and is_held(root) and os.getpgid(runner) == first.pid:
            return runner
    return 0


def _kill_all(node: _Node) -> None:
    """Kill the processes of a node."""
    if node.process.process is not None:
        with suppress(ProcessLookupError):
            os.killpg(node.process.process.pid, signal.SIGKILL)


async def _end(node: _Node) -> None:
    """Kill the processes of a node, and wait until they are gone."""
    _kill_all(node)
    if node.process.process is not None:
        await node.process.process.wait()
    while is_held(node.process.folder.root):  # noqa: ASYNC110  (another process holds it)
        await trio.sleep(0.005)


def _struck_file(trace: Path) -> str:
    """Return the file of the first call that strace struck, nothing if there was none."""
    lines = trace.read_text(encoding="utf-8")
    if struck := STRUCK.search(lines):
        return Path(PLACE.findall(lines, 0, struck.start())[-1]).name
    return ""


def _last_line(log: Path) -> str:
    return log.read_text(encoding="utf-8").rstrip().rpartition("\n")[2]


def _end_of(file: Path) -> str:
    with file.open("rb") as stream:
        stream.seek(max(0, file.stat().st_size - 200))
        return stream.read().decode(errors="replace")


def _operations(body: bytes) -> Iterator[object]:
    for envelope in decode_as(body, Body).actions:
        yield from decode_as(parse_envelope(envelope).payload, ActionBody).operations


def run_round(seed: int, root: Path, plan: Sequence[InjectedFault], flips: int) -> Counter[str]:
    """Go through one round in a folder; return what happened how often.

    Raises:
        InvariantViolationError: Something was lost, or contradicts something else.
    """
    table = CrashRecoveryRun(seed, root, plan)
    trio.run(table.run, None, lambda _ms: None)
    if table.violation is not None:
        raise InvariantViolationError(table.violation.text)
    if table.missing:
        raise InvariantViolationError("; ".join(table.missing))
    rng = Random(f"bits {seed}")
    found = Counter(bets=len(table.bets))
    if flips:
        found += flip_bits(trio.run(play_alone, root / "alone", FLIPPED_BLOCKS), flips, rng)
    for disk, trace in table.cuts:
        (scratch := root / f"{trace.name}-again").mkdir()
        found["states"] += try_writes(disk, trace, scratch, rng, COMMITS_APART)
    return table.struck + found


async def play_alone(root: Path, blocks: int) -> Path:
    """Let somebody play alone in a new folder for so many blocks at least, and return it."""
    folder = DataDir(root)
    write_config(folder, "anna", f"{LOOPBACK}:0")
    with held_port(Address(LOOPBACK, 0)) as here:
        table = agreed_table(
            [create_keys(folder.identity)], encode_params(TERMS), addresses=[(str(here),)]
        )
    begin_table(folder, table)
    process = NodeProcess("anna", folder, ("run", "--data", str(root), "--bot", "pass"))
    await process.start()
    with trio.fail_after(BACK_SECONDS):
        while not ((root / STORE_FILE).exists() and _height(root) >= blocks):  # noqa: ASYNC110
            await trio.sleep(0.05)
    await process.stop()
    return root


def _height(root: Path) -> int:
    with closing(open_to_read(root)) as store:
        return store.final_height()


def main() -> None:
    """Go through rounds until time is over; exit 1 at the first that fails, and keep its folder."""
    parser = argparse.ArgumentParser(
        prog="python -m netsim.stress.crash_recovery", description=__doc__.split("\n", 1)[0]
    )
    parser.add_argument("--seconds", type=float, default=600, help="begin no round after so long")
    parser.add_argument("--seed", type=int, help="only this round, once again")
    chosen = parser.parse_args()
    done: dict[str, Any] = {"next": 1, "counts": {}}
    if FOUND.exists():
        done = json.loads(FOUND.read_text(encoding="utf-8"))
    until = time.monotonic() + chosen.seconds
    while time.monotonic() < until:
        seed = done["next"] if chosen.seed is None else chosen.seed
        root = Path(tempfile.mkdtemp(prefix=f"torture-{seed}-"))
        try:
            struck = run_round(seed, root, plan_of(seed), FLIPS)
        except InvariantViolationError as error:
            print(f"round {seed}: {error}\nits folders: {root}")  # noqa: T201
            sys.exit(1)
        shutil.rmtree(root)
        print(f"round {seed}: {told(struck)}", flush=True)  # noqa: T201
        if chosen.seed is not None:
            return
        done = {"next": seed + 1, "counts": struck + Counter(done["counts"])}
        FOUND.parent.mkdir(exist_ok=True)
        FOUND.write_text(json.dumps(done), encoding="utf-8")
    print(f"all rounds so far: {told(done['counts'])}")  # noqa: T201


def told(counts: Mapping[str, int]) -> str:
    """Return counts in one line."""
    return ", ".join(f"{name} {count:,}" for name, count in sorted(counts.items()))


if __name__ == "__main__":
    main()
