"""The determinism guard: a seed fixes the run, and nondeterministic calls raise."""

import builtins
import datetime as dt
import io
import json
import os
import random
import secrets
import socket
import subprocess
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio
import trio.testing

from netsim.model.determinism import FORBIDDEN_IN_NODE_TIER, NondeterminismError, determinism_guard
from netsim.model.environment import deterministic_environment
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.game.state import GameState
from tests.netsim.command import run_netsim
from tests.netsim.scenarios import QUICK_SCENARIO

EVAL_GLOBALS = {
    "__name__": "node.replica.replica", "dt": dt, "io": io, "os": os, "random": random,
    "secrets": secrets, "socket": socket, "subprocess": subprocess, "threading": threading,
    "time": time, "uuid": uuid,
}  # fmt: skip
CLOCK_CALLS = (
    "time.time()", "time.monotonic()", "time.monotonic_ns()", "time.process_time()",
    "time.sleep(0)", "dt.datetime.now()", "dt.datetime.now(dt.UTC)", "dt.datetime.utcnow()",
    "dt.datetime.today()", "time.thread_time_ns()",
)  # fmt: skip
RANDOM_CALLS = (
    "random.random()", "random.randrange(6)", "random.shuffle([1])", "random.seed(1)",
    "random.Random()", "random.SystemRandom().random()", "uuid.uuid1()",
    "secrets.choice([1])",
)  # fmt: skip
PROCESS_CALLS = (
    "threading.Thread(target=print).start()", "subprocess.Popen(['true'])",
    "os.environ['HOME']", "os.environ.get('HOME')", "os.getenv('HOME')", "list(os.environ)",
    "id(1)", "hash('a')",
    pytest.param("os.fork()", marks=pytest.mark.posix("only POSIX has fork")),
)  # fmt: skip
CORE_TIER_ONLY_CALLS = (
    "time.time_ns()", "time.perf_counter()", "time.perf_counter_ns()", "time.thread_time()",
    "os.urandom(1)", "secrets.randbelow(6)", "os.listdir()", "os.scandir()", "open('/dev/null')",
    "io.open('/dev/null')", "socket.socket()", "secrets.token_bytes()", "uuid.uuid4()",
)  # fmt: skip


@pytest.mark.parametrize("call", CLOCK_CALLS + RANDOM_CALLS + PROCESS_CALLS + CORE_TIER_ONLY_CALLS)
def test_nondeterministic_call_raises_in_replica_only_simulation(call: str) -> None:
    with determinism_guard(), pytest.raises(NondeterminismError, match="is nondeterministic"):
        eval(call, dict(EVAL_GLOBALS))


@pytest.mark.simulation
@pytest.mark.parametrize("call", CLOCK_CALLS + RANDOM_CALLS + PROCESS_CALLS)
def test_nondeterministic_call_raises_in_full_node_simulation(call: str) -> None:
    async def main() -> None:
        await trio.sleep(1)
        with pytest.raises(NondeterminismError, match="is nondeterministic"):
            eval(call, dict(EVAL_GLOBALS))

    with deterministic_environment(1):
        trio.run(main, clock=trio.testing.MockClock(rate=0, autojump_threshold=0))


@pytest.mark.simulation
def test_full_node_simulation_derives_system_randomness_and_time_from_seed() -> None:
    def read_system_values(seed: int) -> list[object]:
        async def main() -> list[object]:
            await trio.sleep(1)
            return [
                os.urandom(8), secrets.randbelow(10**9), time.time_ns(),
                time.perf_counter_ns(), time.thread_time(), time.perf_counter(),
                secrets.token_bytes(), uuid.uuid4(),  # noqa: TID251  # `websockets` calls it.
            ]  # fmt: skip

        with deterministic_environment(seed):
            return trio.run(main, clock=trio.testing.MockClock(rate=0, autojump_threshold=0))

    first, repeated, other_seed = (
        read_system_values(1),
        read_system_values(1),
        read_system_values(2),
    )
    assert first == repeated
    assert first[:2] != other_seed[:2]


@pytest.mark.simulation
def test_replica_that_reads_system_clock_aborts_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    begin_block = GameState.begin_block

    def begin_block_with_clock(self: GameState, height: int, time_ms: int, can_close: bool) -> None:
        begin_block(self, height, time_ms + int(time.monotonic()) % 2, can_close)

    monkeypatch.setattr(GameState, "begin_block", begin_block_with_clock)
    with pytest.raises(NondeterminismError, match=r"time\.monotonic is nondeterministic"):
        simulate(parse_scenario(QUICK_SCENARIO), 1)


def test_determinism_guard_ignores_other_threads_and_restores_patched_functions() -> None:
    for forbidden in (FORBIDDEN_IN_NODE_TIER, None):
        before = [vars(owner)[name] for owner, name in _patched_attributes() if name in vars(owner)]
        with ThreadPoolExecutor(1) as pool:
            pool.submit(int).result()  # start the worker thread before the guard is active
            with determinism_guard() if forbidden is None else determinism_guard(forbidden):
                assert pool.submit(eval, "time.time()", dict(EVAL_GLOBALS)).result() > 0
                assert pool.submit(eval, "dt.datetime.now(dt.UTC)", dict(EVAL_GLOBALS)).result()
                assert pool.submit(eval, "hash('a')", dict(EVAL_GLOBALS)).result()
                assert (
                    pool.submit(eval, "random.Random().random()", dict(EVAL_GLOBALS)).result() >= 0
                )
        assert [
            vars(owner)[name] for owner, name in _patched_attributes() if name in vars(owner)
        ] == before


def _patched_attributes() -> list[tuple[object, str]]:
    attributes = [
        (owner, name) for owner, names in FORBIDDEN_IN_NODE_TIER.items() for name in names
    ]
    return [
        *attributes,
        (builtins, "id"),
        (builtins, "hash"),
        (dt, "datetime"),
        (random.Random, "seed"),
    ]


@pytest.mark.process
@pytest.mark.slow
def test_digest_of_a_run_with_random_faults_does_not_depend_on_python_hash_seed() -> None:
    digests = set()
    for hash_seed in ("1", "2"):
        args = ("run", "swarm-short", "--seed", "6", "--json", "--no-save")
        code, out, _ = run_netsim(*args, hash_seed=hash_seed)
        assert code == 0
        digests.add(json.loads(out)["digest"])
    assert len(digests) == 1
