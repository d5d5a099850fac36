"""Start, watch and stop a table of node processes on this computer.

Each node has its own data directory and is started with the ordinary `host` or `join` command. The
nodes run with `--exit-on-eof` and a pipe as standard input, so they exit with the parent process
even if it is killed.
"""

import subprocess
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import msgspec
import trio

from node.bots.strategies import strategies_of
from node.control.api import Caller
from node.control.control_socket import NoAnswerError, open_control, query_node, serve_control
from node.control.requests import ROUTES, GetInvite, GetStatus
from node.errors import OperatorError
from node.game.params import encode_params
from node.game.registry import DEFAULT_GAME, PRESETS
from node.game.session import COUNTDOWN_MS
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import AtTable, Hosting, Joining, Node, NodeOptions
from node.output import READ_AHEAD_BYTES, wait_for_reader
from node.recording.log_setup import create_log
from node.replica.names import name_key, validate_name
from node.results.inspection import NodeSummary, find_inconsistency, read_node_summary
from node.settings.defaults import BUY_IN
from node.settings.table_rules import parse_params
from node.storage.config import DataDir, read_config, write_config
from node.storage.keystore import create_keys
from node.system import OWN_COMMAND, OWN_PROCESS_GROUP
from node.terminal.table_text import render_roll
from node.views.table import TableView

NAMES = (
    "anna", "ben", "carla", "dmitri", "elena", "farid", "greta", "hugo",
    "ines", "jonas", "kira", "luis", "mina", "noor", "olga", "pablo",
)  # fmt: skip
LISTEN = "127.0.0.1:0"
DEMO_STRATEGIES = 4
"""The demo's bots cycle through the first `DEMO_STRATEGIES` strategies of the game."""
CHIPS_PER_ROLL = 10
"""A demo's buy-in is this many chips for each planned roll, but at least the usual `BUY_IN`.

A long demo needs the extra chips, because a bot that has run out of chips cannot roll.
"""
START_TIMEOUT_SECONDS = 60
"""Time for 16 Python processes to start and fill the lobby on a small machine."""
STOP_TIMEOUT_SECONDS = 10
STALL_TIMEOUT_SECONDS = 120
"""The demo fails if no roll is settled for this long."""
SYNC_TIMEOUT_SECONDS = 10
POLL_SECONDS = 0.1
LOG_TAIL_BYTES = 2048
DEFAULT_NODES = 4
DEFAULT_NICKNAME = "Player"
"""The name of a person who has given none. It must fit a sentence in the third person."""
OWN_DIRECTORY = "you"
SLOW_RULES = (f"betting_min_ms={COUNTDOWN_MS}", "betting_max_ms=600000", "absent_ms=3600000")
"""Long timeouts for a table with a human player, whose quick rolls are those of a real match."""
MATCH = next(preset for preset in PRESETS if preset.id == "match")
MATCH_RULES = tuple(f"{rule}={value}" for rule, value in MATCH.rules.items())
PACE_SECONDS = 2.0
"""Delay between a bot's bets and its roll, so that a human player can follow the game."""


@dataclass(slots=True)
class NodeProcess:
    """A node's subprocess, with the command line that starts or restarts it."""

    name: str
    data_dir: DataDir
    arguments: tuple[str, ...]
    process: trio.Process | None = field(default=None, init=False)
    wrapper: tuple[str, ...] = field(default=(), init=False)
    """Command prefix of a program that runs the node, such as `strace`."""

    @property
    def table_root(self) -> Path:
        """The directory of the node's current table. Raises `OperatorError` if it has none."""
        return self.data_dir.require_current().root

    @property
    def log(self) -> Path:
        """Path of the file that receives the process's standard error."""
        return self.data_dir.root / "node.log"

    async def start(self, stdin_text: str = "") -> None:
        """Start or restart the process, and write `stdin_text` to its standard input."""
        command = [*OWN_COMMAND, *self.arguments, "--exit-on-eof"]
        create_log(self.log)
        with self.log.open("ab") as log:
            self.process = await trio.lowlevel.open_process(
                [*self.wrapper, *command],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                # A separate process group keeps Ctrl-C from reaching the node; the parent stops it.
                # The node stays in the same session, so that if the parent dies, the kernel resumes
                # a node that the parent had suspended.
                **OWN_PROCESS_GROUP,
            )
        if stdin_text:
            assert self.process.stdin is not None, "standard input is a pipe"
            # If the node has already exited, the caller that waits for it reports the reason.
            with suppress(trio.BrokenResourceError):
                await self.process.stdin.send_all(stdin_text.encode())

    async def stop(self) -> None:
        """Close the process's standard input, and kill it if it has not exited after 10 seconds.

        Windows has no signal with which to ask another process to stop.
        """
        if self.process is None or self.process.poll() is not None:
            return
        assert self.process.stdin is not None, "standard input is a pipe"
        await self.process.stdin.aclose()
        with trio.move_on_after(STOP_TIMEOUT_SECONDS):
            await self.process.wait()
            return
        self.process.kill()
        await self.process.wait()

    def log_tail(self) -> str:
        """Return the end of the node's log as a single line, for error messages."""
        text = self.log.read_bytes()[-LOG_TAIL_BYTES:].decode(errors="replace")
        return " ".join(text.split()) or "its log is empty"


class DemoPlan(msgspec.Struct, frozen=True, kw_only=True):
    """Configuration of a demo table.

    Attributes:
        root: The parent of the nodes' data directories.
        names: The nicknames of the genesis members. The first one hosts the table.
        you: The nickname of the human player, whose node runs no bot, or None.
        rolls: The number of rolls after which the bots stop, or None for no limit.
        rules: Table rules in the form `NAME=VALUE`.
        joining: Nodes that join one at a time after the first roll and become validators.
    """

    root: Path
    names: tuple[str, ...]
    you: str | None
    rolls: int | None
    rules: tuple[str, ...] = ()
    game: str = DEFAULT_GAME
    pace_seconds: float = 0
    table: str = "demo"
    joining: tuple[str, ...] = ()

    def directory_of(self, name: str) -> Path:
        """Return the data directory of the node called `name`.

        The human player's directory has a fixed name, because a nickname may be unsafe as one.
        """
        return self.root / (OWN_DIRECTORY if name == self.you else name)


def practice_plan(
    root: Path,
    nickname: str,
    nodes: int = DEFAULT_NODES,
    game: str = DEFAULT_GAME,
    rules: Sequence[str] = (),
    *,
    table: str = "",
) -> DemoPlan:
    """Return the plan of a practice table: bots and one person.

    An empty `nickname` stands for `DEFAULT_NICKNAME`. `rules` have the form `NAME=VALUE`.
    """
    you = nickname or DEFAULT_NICKNAME
    others = [name for name in NAMES if not name_key(you).startswith(name_key(name))]
    bots = [f"{name.title()} (bot)" for name in others[: nodes - 1]]
    return DemoPlan(
        root=root, names=(*bots, you), you=you, rolls=None,
        table="Practice" if validate_name("table name", table) else table,
        rules=(*rules, *SLOW_RULES), game=game, pace_seconds=PACE_SECONDS,
    )  # fmt: skip


def prepare(plan: DemoPlan) -> list[NodeProcess]:
    """Create a data directory with keys for each node, and return the unstarted nodes.

    Raises:
        OperatorError: One of the directories is already in use.
    """
    data_dirs = {name: DataDir(plan.directory_of(name)) for name in (*plan.names, *plan.joining)}
    person = b""
    for name, data_dir in data_dirs.items():
        write_config(data_dir, name, LISTEN)
        keys = create_keys(data_dir.identity)
        if name == plan.you:
            person = keys.identity.public_key
    return [
        NodeProcess(name, data_dir, _seat_arguments(plan, index, person))
        for index, (name, data_dir) in enumerate(data_dirs.items())
    ]


def _seat_arguments(plan: DemoPlan, index: int, person: bytes) -> tuple[str, ...]:
    """Return a node's options. `person` is the identity key of the human player, if any."""
    name = (*plan.names, *plan.joining)[index]
    data = ("--data", str(plan.directory_of(name)))
    if name == plan.you:
        return data
    legal = [each for each in strategies_of(plan.game) if each != "illegal"]
    strategies = legal[:DEMO_STRATEGIES]
    limit = () if plan.rolls is None else ("--rolls", str(plan.rolls))
    pace = ("--pace", str(plan.pace_seconds)) if plan.pace_seconds else ()
    votes = ("--votes-with", person.hex()) if person else ()
    return (*data, "--bot", strategies[index % len(strategies)], *limit, *pace, *votes)


@asynccontextmanager
async def open_table(
    plan: DemoPlan, nodes: Sequence[NodeProcess], invite: str = ""
) -> AsyncIterator[None]:
    """Start the genesis members and wait until the table runs; stop all nodes on exit.

    The first node hosts the table, unless there is an `invite` to someone else's lobby.

    Raises:
        OperatorError: A node exited or did not join in time. The message quotes the end of its log.
    """
    try:
        await _start(plan, nodes[: len(plan.names)], invite)
        yield
    finally:
        with trio.CancelScope(shield=True):
            async with trio.open_nursery() as nursery:
                for node in nodes:
                    nursery.start_soon(node.stop)


@asynccontextmanager
async def practice_table(plan: DemoPlan) -> AsyncIterator[Node]:
    """Host a practice table in this process, and yield its node once the bots have joined.

    The node seats the person, because a page and a terminal may both show that seat.

    Raises:
        OperatorError: The table did not start, or the node has failed.
    """
    *bots, own = prepare(plan)
    node = Node(own.data_dir, NodeOptions(takes_seat=True))
    params = encode_params(parse_params(plan.game, plan.rules)[0])
    async with node.running() as nursery:
        table = NewTable(name=plan.table, params=params, seats=len(plan.names))
        node.host(read_config(own.data_dir), table)
        await nursery.start(serve_control, own.data_dir.root, ROUTES, partial(Caller, node))
        stage = await node.stage.wait_for(lambda stage: not isinstance(stage, Joining))
        invite = stage.lobby.invite if isinstance(stage, Hosting) else ""
        async with open_table(plan, bots, invite) if bots else nullcontext():
            await node.stage.wait_for(lambda stage: isinstance(stage, AtTable))
            yield node


async def _start(plan: DemoPlan, nodes: Sequence[NodeProcess], invite: str) -> None:
    host, joiners = nodes[0], nodes if invite else nodes[1:]
    with trio.move_on_after(START_TIMEOUT_SECONDS):
        if not invite:
            rules = [argument for rule in plan.rules for argument in ("--rule", rule)]
            table = ("--name", plan.table, "--seats", str(len(nodes)), "--game", plan.game)
            buy_in = max(BUY_IN, CHIPS_PER_ROLL * (plan.rolls or 0))
            host.arguments = ("host", *table, "--buy-in", str(buy_in), *rules, *host.arguments)
            await host.start()
            invite = await _read_invite(host) if joiners else ""  # One seat needs no invite.
        for joiner in joiners:
            joiner.arguments = ("join", "-", *joiner.arguments)
            await joiner.start(f"{invite}\n")
            joiner.arguments = ("join", *joiner.arguments[2:])  # A restart needs no invite.
        await _wait_until_seated(nodes)
        return
    late = next((node for node in nodes if node.data_dir.current() is None), host)
    log_tail = late.log_tail() if late.process else "not started"
    raise OperatorError(
        f"the table of {len(plan.names)} did not start within {START_TIMEOUT_SECONDS} s; "
        f"{late.name}: {log_tail}"
    )


async def _read_invite(host: NodeProcess) -> str:
    """Return the invite, which is the only line that a host writes to standard output."""
    assert host.process is not None, "the host was started"
    assert host.process.stdout is not None, "standard output is a pipe"
    received = b""
    while b"\n" not in received:
        chunk = await host.process.stdout.receive_some(4096)
        if not chunk:
            await host.process.wait()
            raise OperatorError(f"the host exited: {host.log_tail()}")
        received += chunk
    return received.split(b"\n")[0].decode()


async def _wait_until_seated(nodes: Sequence[NodeProcess]) -> None:
    """Wait until every node has joined the table and responds on its control socket."""
    for node in nodes:
        while await _status(node) is None:
            for other in nodes:
                assert other.process is not None, "every node was started"
                if other.process.poll() is not None:
                    raise OperatorError(f"{other.name} exited: {other.log_tail()}")
            await trio.sleep(POLL_SECONDS)


async def _add_validators(nodes: Sequence[NodeProcess], newcomers: Sequence[NodeProcess]) -> None:
    """After the first roll, add the newcomers to the table as validators, one at a time.

    Raises:
        OperatorError: A newcomer was rejected or did not become a validator in time.
    """
    await _wait_for_roll_after(nodes, 0)
    for newcomer in newcomers:
        with trio.move_on_after(START_TIMEOUT_SECONDS):
            async with await open_control(nodes[0].data_dir.root) as client:
                invite = (await client.call(GetInvite())).invite
            newcomer.arguments = ("join", "-", *newcomer.arguments)
            await newcomer.start(f"{invite}\n")
            await _wait_until_seated([newcomer])
            async with await open_control(newcomer.data_dir.root) as client:
                await client.wait_for_view(lambda view: view.own.votes)
            continue
        raise OperatorError(
            f"{newcomer.name} did not become a validator within {START_TIMEOUT_SECONDS} s"
        )


class DemoReport(msgspec.Struct, frozen=True, kw_only=True):
    """Result of a bots-only demo.

    Attributes:
        difference: A description of how the nodes disagree, or None if they agree.
        summaries: The final state of each node whose database could be read, by nickname.
        seconds: The time from starting the nodes to the last roll.
        p50_ms: The median of the nodes' median latencies from submission to finalization.
        p99_ms: The highest of the nodes' 99th-percentile latencies.
    """

    difference: str | None
    summaries: Mapping[str, NodeSummary]
    seconds: float
    p50_ms: float
    p99_ms: float


async def play_rolls(
    plan: DemoPlan, nodes: Sequence[NodeProcess], show: Callable[[str], None]
) -> DemoReport:
    """Let the bots play `plan.rolls` rolls, then stop the nodes and compare their databases.

    `show` is called with the text of each roll.

    Raises:
        OperatorError: No roll was settled for two minutes. The message gives each node's height.
    """
    assert plan.rolls is not None, "a bots-only plan has a number of rolls"
    started = trio.current_time()
    async with open_table(plan, nodes):
        genesis_nodes, newcomers = nodes[: len(plan.names)], nodes[len(plan.names) :]
        async with trio.open_nursery() as nursery:
            if newcomers:
                nursery.start_soon(_add_validators, genesis_nodes, newcomers)
            await _show_rolls(genesis_nodes, plan.rolls, show)
        seconds = trio.current_time() - started
        statuses = await _wait_for_equal_heights(nodes)
    summaries: dict[str, NodeSummary] = {}
    difference = None
    for node in nodes:
        try:
            summaries[node.name] = read_node_summary(node.data_dir.require_current())
        except OperatorError as error:
            difference = difference or f"{node.name}: {error}"
    return DemoReport(
        difference=difference or find_inconsistency(summaries, plan.rolls),
        summaries=summaries,
        seconds=seconds,
        p50_ms=median([status["latency_p50_us"] / 1000 for status in statuses] or [0.0]),
        p99_ms=max((status["latency_p99_us"] / 1000 for status in statuses), default=0.0),
    )


async def _show_rolls(
    nodes: Sequence[NodeProcess], rolls: int, show: Callable[[str], None]
) -> None:
    """Pass the text of each settled roll to `show` until there are `rolls` of them."""
    shown = 0
    while shown < rolls:
        with trio.move_on_after(STALL_TIMEOUT_SECONDS) as timeout:
            view = await _wait_for_roll_after(nodes, shown)
        if timeout.cancelled_caught:
            node_states = "; ".join([await _describe_node(node) for node in nodes])
            raise OperatorError(f"no roll in {STALL_TIMEOUT_SECONDS} s: {node_states}")
        for roll in view.recent_rolls:
            if shown < roll.number <= rolls:
                show("\n".join(render_roll(roll, [p.name for p in view.players])))
        await wait_for_reader(except_bytes=READ_AHEAD_BYTES)
        shown = view.rolls


async def _wait_for_roll_after(nodes: Sequence[NodeProcess], rolls: int) -> TableView:
    """Wait until the table has had more than `rolls` rolls, and return a view of its state.

    The view comes from the first of `nodes` that is running.
    """
    while True:
        for node in nodes:
            with suppress(OperatorError):
                async with await open_control(node.data_dir.root) as client:
                    await client.wait_for_view(lambda view: view.rolls > rolls)
                    return await client.view(since=rolls)
        await trio.sleep(POLL_SECONDS)


async def _wait_for_equal_heights(nodes: Sequence[NodeProcess]) -> list[Mapping[str, Any]]:
    """Wait up to 10 s for all nodes to reach the same block height, and return their statuses."""
    statuses: list[Mapping[str, Any]] = []
    with trio.move_on_after(SYNC_TIMEOUT_SECONDS):
        heights: set[int] = set()
        while len(heights) != 1 or len(statuses) < len(nodes):
            await trio.sleep(POLL_SECONDS)
            statuses = [status for node in nodes if (status := await _status(node))]
            heights = {status["height"] for status in statuses}
    return statuses


async def _describe_node(node: NodeProcess) -> str:
    """Return a node's block height, or the end of its log if it does not answer."""
    if (status := await _status(node)) is None:
        return f"{node.name} does not answer ({node.log_tail()})"
    return f"{node.name} at block {status['height']}"


async def _status(node: NodeProcess) -> Mapping[str, Any] | None:
    """Return the node's status from its control socket, or None if it does not answer."""
    with suppress(NoAnswerError):
        return await query_node(node.data_dir.root, GetStatus())
    return None
