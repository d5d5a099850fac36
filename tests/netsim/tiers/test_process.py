"""The process tier: node processes behind proxies, their checks and their cleanup."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from random import Random

import pytest
import trio
from msgspec.structs import replace

from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.store_consistency import StoreChecker, check_summary, verify_data_dir
from netsim.model.network_model import Links, NetworkModel, Rates
from netsim.model.trace import Trace
from netsim.runner.report import write_report
from netsim.scenario.parse import parse_scenario
from netsim.scenario.schema import ScenarioError
from netsim.tiers.process.proxies import LOOPBACK, Proxies
from node.results.inspection import read_node_summary
from node.storage.config import TableDir
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.netsim.command import run_netsim
from tests.node.processes import table_root

pytestmark = pytest.mark.real_os("the proxies use real sockets")

SCENARIO_HEADER = 'name = "x"\ntier = "process"\nduration = "9s"\n'
PAUSE_SCENARIO = SCENARIO_HEADER + (
    '[nodes]\ncount = 2\n[workload]\nthink = "50ms"\n'
    '[[fault]]\nkind = "pause"\nat = "0s"\nfor = "60s"\nnodes = [1]\n'
).replace("9s", "99s")
WIPE_SCENARIO = (
    SCENARIO_HEADER.replace("9s", "2s")
    + """
nodes.count = 4
workload.think = "300ms"
liveness = {within = "120s", rolls = 2}
expect.rolls = 2
fault = [
    {kind = "crash", at = "500ms", for = "200ms", nodes = [2]},
    {kind = "wipe", at = "1s", for = "200ms", nodes = [1]},
]
"""
)
"""The fourth bot bets on the field, so a bet is settled whatever the dice show."""


@pytest.mark.process
@pytest.mark.posix("the process tier needs POSIX signals")
def test_node_processes_agree_after_a_kill_and_a_wipe(tmp_path: Path) -> None:
    file = tmp_path / "wipe.toml"
    file.write_text(WIPE_SCENARIO)
    code, out, err = run_netsim("run", str(file), "--seed", "1", "--json", "--runs", str(tmp_path))
    result = json.loads(out)
    assert (code, result["verdict"], result["violations"]) == (0, "ok", []), err
    assert result["counters"]["wipes"] == 1
    assert result["counters"]["restarts"] == 2
    assert result["counters"]["bets_settled"] > 0
    assert "not the same run" in result["note"]
    run_dir = Path(result["run"])
    stores = [table_root(run_dir / "nodes" / f"node-{index}") for index in range(4)]
    assert all((store / "store.db").exists() for store in stores)
    assert running_pids(run_dir) == []
    assert '"encrypted"' in write_report(run_dir).read_text(encoding="utf-8")
    assert_checks_detect_violations(stores)


def assert_checks_detect_violations(stores: list[Path]) -> None:
    """Check that the store checks detect violations that a correct run never produces."""
    checker = StoreChecker(2)
    checker.poll(0, stores[0])
    height, block = next(iter(checker.blocks.items()))
    checker.newest[0] += 1
    with pytest.raises(InvariantViolationError, match=r"finality: node 0 was at block \d+, now at"):
        checker.poll(0, stores[0])
    checker.blocks[height] = type(block)(bytes(32), "00", 0)
    with pytest.raises(InvariantViolationError, match=f"agreement: at block {height} node 0 has"):
        checker.poll(1, stores[1])
    checker.blocks[height] = block
    checker.rolls = dict.fromkeys(checker.rolls, b"another")
    with pytest.raises(InvariantViolationError, match="dice: node 1 has a different proof of roll"):
        checker.poll(1, stores[1])
    code, verification = trio.run(verify_data_dir, stores[0], bytes(32))
    assert (code, "data belongs to table" in verification["reason"]) == (1, True)
    summary = read_node_summary(TableDir(stores[0]))
    check_summary(0, summary, [])
    with pytest.raises(InvariantViolationError, match="evidence: node 0 has convicted anna"):
        check_summary(0, summary, ["anna"])
    with pytest.raises(
        InvariantViolationError, match=r"conservation: node 0 counts [\d,]+ chips; 7 were"
    ):
        check_summary(0, replace(summary, minted=7), [])


# Process cleanup.


def running_pids(root: Path) -> list[int]:
    """Return the IDs of running node processes whose data directory is under `root`."""
    pids = []
    for directory, _, _ in os.walk(root):  # Unlike `glob`, it skips a directory that was renamed.
        try:
            text = Path(directory, "store.lock").read_text().strip()
        except FileNotFoundError:
            continue
        if text.isdecimal() and Path(f"/proc/{text}").exists() and process_state(int(text)) != "Z":
            pids.append(int(text))
    return sorted({*pids})  # A node locks both its data directory and its table directory.


def process_state(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return "Z"


def wait_until(condition: Callable[[], bool], failure_message: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, failure_message
        time.sleep(0.05)


@contextmanager
def run_with_suspended_node(tmp_path: Path) -> Iterator[subprocess.Popen[str]]:
    """Start a two-node run and wait until its pause fault has suspended one node."""
    file = tmp_path / "stopped.toml"
    file.write_text(PAUSE_SCENARIO)
    args = ["run", str(file), "--seed", "1", "--json", "--runs", str(tmp_path / "runs")]
    with subprocess.Popen(
        [sys.executable, "-m", "netsim", *args], stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            wait_until(
                lambda: "T" in map(process_state, running_pids(tmp_path)), "no node was suspended"
            )
            yield process
        finally:
            process.kill()


@pytest.mark.process
@pytest.mark.posix("the process tier needs POSIX signals")
@pytest.mark.parametrize(("name", "code"), [("SIGINT", 130), ("SIGTERM", 143), ("SIGKILL", -9)])
def test_signal_to_run_terminates_all_nodes_including_suspended_one(
    tmp_path: Path, name: str, code: int
) -> None:
    with run_with_suspended_node(tmp_path) as run:
        assert len(running_pids(tmp_path)) == 2
        run.send_signal(signal.Signals[name])
        assert run.wait(TIMEOUT_SECONDS) == code
        wait_until(lambda: not running_pids(tmp_path), "a node process is still running")


@pytest.mark.process
@pytest.mark.posix("the process tier needs POSIX signals")
def test_unexpected_node_exit_is_a_violation_and_stops_other_nodes(tmp_path: Path) -> None:
    with run_with_suspended_node(tmp_path) as run:
        pid = next(pid for pid in running_pids(tmp_path) if process_state(pid) != "T")
        os.kill(pid, signal.Signals["SIGKILL"])
        out, _ = run.communicate(timeout=TIMEOUT_SECONDS)
        assert run.returncode == 1
        result = json.loads(out)
        assert result["violations"][0]["rule"] == "exited"
        assert "exited unexpectedly with code -9" in result["violations"][0]["text"]
        assert running_pids(tmp_path) == []


# Proxies.


class ProxiedPair:
    """Two proxied endpoints. A listener acts as node 1, and nothing listens at node 0."""

    def __init__(self, proxies: Proxies, server: trio.SocketListener) -> None:
        self.proxies = proxies
        self._listener = server

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[tuple[trio.SocketStream, trio.SocketStream]]:
        host, port = self.proxies.address(0, 1).split(":")
        client = await trio.open_tcp_stream(host, int(port))
        async with client, await self._listener.accept() as server:
            yield client, server


@asynccontextmanager
async def proxied_pair(*, loss: float = 0, corruption: float = 0) -> AsyncIterator[ProxiedPair]:
    model = NetworkModel(2, Random(1), links=Links(loss=loss, corruption=corruption, stream=True))
    [server] = await trio.open_tcp_listeners(0, host=LOOPBACK)
    with socket.socket() as unused_socket:
        unused_socket.bind((LOOPBACK, 0))
        ports = [unused_socket.getsockname()[1], server.socket.getsockname()[1]]
        proxies = Proxies(model, Trace(100), ports)
        await proxies.listen()
        async with trio.open_nursery() as nursery, server:
            nursery.start_soon(proxies.run)
            with trio.fail_after(TIMEOUT_SECONDS):
                yield ProxiedPair(proxies, server)
            nursery.cancel_scope.cancel()


async def receive_exactly(stream: trio.SocketStream, count: int) -> bytes:
    data = b""
    while len(data) < count:
        chunk = await stream.receive_some(count - len(data))
        assert chunk, f"the stream ended after {len(data)} bytes"
        data += chunk
    return data


@pytest.mark.slow
async def test_proxy_does_not_schedule_a_backlog_behind_a_bandwidth_limit() -> None:
    async with proxied_pair() as pair, pair.connected() as (a, b):
        model = pair.proxies.model
        model.set_rates([0], Rates(up=4_000, down=0, queue=1 << 20))
        await a.send_all(bytes(2_400))
        while not model.queue_free_us(0, 1):
            await trio.lowlevel.checkpoint()
        await a.send_all(bytes(40_000))
        await receive_exactly(b, 2_400)
        assert model.queue_free_us(0, 1) - pair.proxies.now_us < 2_000_000


async def test_proxy_holds_data_in_blocked_direction_until_link_is_unblocked() -> None:
    async with proxied_pair() as pair, pair.connected() as (a, b):
        pair.proxies.model.block([(0, 1)])
        await a.send_all(b"there")
        await b.send_all(b"back")
        assert await receive_exactly(a, 4) == b"back"
        with trio.move_on_after(0.2) as timeout_scope:
            await b.receive_some(5)
        assert timeout_scope.cancelled_caught
        pair.proxies.unblock([(0, 1)])
        assert await receive_exactly(b, 5) == b"there"
        await a.send_eof()
        assert await b.receive_some(1) == b""


async def test_proxy_delivers_stream_in_order_despite_packet_loss() -> None:
    async with proxied_pair(loss=30) as pair, pair.connected() as (a, b):
        data = Random(2).randbytes(300_000)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.send_all, data)
            assert await receive_exactly(b, len(data)) == data


@pytest.mark.posix("Wine shows a reset as a close")
async def test_proxy_reset_breaks_both_ends_and_allows_new_connection() -> None:
    async with proxied_pair() as pair, pair.connected() as (a, b):
        await a.send_all(b"hello")
        assert await receive_exactly(b, 5) == b"hello"
        pair.proxies.reset_connections([1])
        for end in (a, b):
            with pytest.raises(trio.BrokenResourceError):
                await end.receive_some(1)
        async with pair.connected() as (client, server):
            await server.send_all(b"again")
            assert await receive_exactly(client, 5) == b"again"


async def test_proxy_flips_bits_and_reports_receiver_that_keeps_reading() -> None:
    async with proxied_pair(corruption=1000) as pair, pair.connected() as (a, b):
        undetected: list[tuple[int, int]] = []
        pair.proxies.on_undetected_corruption = lambda a, b: undetected.append((a, b))
        data = bytes(600_000)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(a.send_all, data)
            delivered = await receive_exactly(b, len(data))
        assert 0 < sum(byte != 0 for byte in delivered) == pair.proxies.model.counters.corrupted - 1
        assert undetected[0] == (0, 1)


@pytest.mark.posix("Wine shows a reset as a close")
async def test_proxy_breaks_connection_if_target_is_not_listening() -> None:
    async with proxied_pair() as pair:
        host, port = pair.proxies.address(1, 0).split(":")
        async with await trio.open_tcp_stream(host, int(port)) as stream:
            with pytest.raises(trio.BrokenResourceError):
                await stream.receive_some(1)


# Scenarios that the process tier does not support.


@pytest.mark.parametrize(
    ("part", "reason"),
    [
        (
            '[[fault]]\nkind = "bit-rot"\nat = "1s"\n',
            "line 5: a fault of kind bit-rot needs tier core",
        ),
        ('[[fault]]\nkind = "clock"\nat = "1s"\n', "line 5: a fault of kind clock needs tier core"),
        ('[[fault]]\nkind = "full"\nat = "1s"\n', "line 5: a fault of kind full needs tier core"),
        (
            '[[fault]]\nkind = "degraded-links"\nat = "1s"\nreplay = 0.1\n',
            "line 7: TCP hides replay: use tier core",
        ),
        ("[link]\nreorder = 0.1\n", "line 5: TCP hides reorder"),
        ('[[byzantine]]\nstrategy = "sync-liar"\n', "line 4: Byzantine nodes need tier core"),
        ('[clocks]\noffset = "1s"\n', "line 4: clock offsets need tier core or node"),
        ('[nodes]\nwrite = "1ms"\n', "line 4: slow processors and disks need tier core"),
        ("[nodes]\ncount = 17\n", "line 5: 17 node processes exceed the limit of 16"),
        ("[nodes]\ncount = 8\ntable_size = 4\n", "line 6: tier process supports only one table"),
        ("[nodes]\nnewcomers = 1\n", "line 5: newcomers need tier core"),
        ('[workload]\nkind = "bets-only"\n', "line 5: workload bets-only needs tier core"),
        ('[workload]\nkind = "idle"\n', "line 5: workload idle needs tier core or node"),
        ("[workload]\nsessions = 2\n", "line 4: sessions, leave_per_min and manage_per_min need"),
        ('[topology]\nkind = "room"\n', "line 5: topology room needs tier core"),
    ],
)
def test_unsupported_option_in_multi_process_simulation_is_rejected_with_line_and_reason(
    part: str, reason: str
) -> None:
    with pytest.raises(ScenarioError, match=reason):
        parse_scenario(SCENARIO_HEADER + part)


def test_overlong_multi_process_run_and_reset_fault_in_replica_only_run_are_rejected() -> None:
    with pytest.raises(ScenarioError, match="line 3: 3h exceeds the real-time limit of 2h"):
        parse_scenario(SCENARIO_HEADER.replace("9s", "3h"))
    reset = '[[fault]]\nkind = "reset"\nat = "1s"\n'
    with pytest.raises(ScenarioError, match="line 4: a fault of kind reset needs tier node"):
        parse_scenario('name = "x"\nduration = "9s"\n' + reset)
