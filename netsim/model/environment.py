"""The clocks, randomness and threads of the node tier, all of which follow from the seed."""

import logging
import os
import random
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import patch

import trio

from netsim.model.alarm import sleep_until
from netsim.model.determinism import FORBIDDEN_IN_NODE_TIER, determinism_guard, patch_in_thread
from netsim.model.host import WALL_MS_START
from netsim.model.process import PROCESS, process_time, true_time
from netsim.model.signature_memo import shared_signature_checks
from node.game.versions import NEWEST_RULES
from node.lifecycle import node as lifecycle, open_table
from node.network import upnp
from node.recording import quotes
from node.storage import files, internet, keystore
from node.web.state import feed
from node.web.static_files import PAGE_VARIABLE

WORKER_SECONDS = 0.001
"""The time that work in a worker thread takes. Other tasks run meanwhile, as they really do."""
VERSION = (NEWEST_RULES, 0, 1, 0)
"""The version of simulated nodes. It keeps a run's digest independent of the installed release."""
VARIABLES = {
    upnp.DISABLE_VARIABLE: "1",
    internet.NO_PUBLIC_SERVERS_VARIABLE: "1",
    PAGE_VARIABLE: "",
    "LANGUAGE": "C",  # Click reads it for a server's command line.
}
"""The simulated environment. Reading any other variable is nondeterministic."""


@contextmanager
def deterministic_environment(seed: int, *, has_logs: bool = False) -> Iterator[None]:
    """Enter `seeded_system`, and keep everything else about this computer from affecting a run.

    Inside the context, other sources of nondeterminism raise `NondeterminismError`. The nodes open
    no log files. Their loggers are silent, unless `has_logs` is set.
    """

    def read_variable(name: str, _default: object = None) -> str:
        return VARIABLES[name] if name in VARIABLES else os.environ[name]

    with (
        nullcontext() if has_logs else _silent_nodes(),
        patch.object(open_table, "logging_to", lambda *_args, **_options: nullcontext()),
        seeded_system(seed),
        shared_signature_checks(),
        # A node frees its last table with a full collection, which here would cover all nodes.
        patch.object(lifecycle, "gc", SimpleNamespace(collect=lambda: 0)),
        patch_in_thread(os.environ, "get", read_variable),
        patch.object(keystore, "VERSION", VERSION),
        patch.object(feed, "id", id, create=True),  # It is only the key of a cache there.
        # Quotes in a recording would make the order of tasks depend on whether the nodes log.
        patch.object(quotes, "LOGGERS", ()),
        determinism_guard(FORBIDDEN_IN_NODE_TIER),
    ):
        yield


@contextmanager
def seeded_system(seed: int) -> Iterator[None]:
    """Make trio's scheduling, worker threads, system randomness and the clocks follow from `seed`.

    The clocks read trio's time, so the run inside the context needs a `MockClock`.
    """
    import trio._core._run as run  # Trio has no public API for this; its own tests do the same.

    rng = random.Random(f"system {seed}")
    with (
        patch.multiple(run, _ALLOW_DETERMINISTIC_SCHEDULING=True, _r=random.Random(seed)),
        patch.object(trio, "current_time", process_time),
        patch.object(trio, "sleep_until", sleep_until),
        patch("trio._timeouts.sleep_until", sleep_until),  # `trio.sleep` calls this one.
        patch_in_thread(trio.to_thread, "run_sync", _run_as_worker),
        patch_in_thread(trio.from_thread, "run_sync", lambda function, *args: function(*args)),
        patch_in_thread(os, "urandom", rng.randbytes),
        patch_in_thread(secrets, "randbelow", rng.randrange),
        patch_in_thread(secrets, "token_bytes", lambda size=32: rng.randbytes(size)),
        patch_in_thread(time, "perf_counter_ns", _now_ns),
        patch_in_thread(time, "time_ns", _wall_ns),
        patch_in_thread(time, "thread_time", lambda: 0.0),  # Computing takes no simulated time.
        patch_in_thread(time, "perf_counter", lambda: 0.0),
        patch.object(files, "PROBE_RETRIES", 0),  # No other process can be probing a lock.
    ):
        yield


@contextmanager
def _silent_nodes() -> Iterator[None]:
    """Silence the nodes, which would all share the root logger, and leave that to the plug-ins."""
    with ExitStack() as stack:
        for logger in map(logging.getLogger, ("consensus", "node", "transport", "websockets")):
            stack.callback(logger.setLevel, logger.level)
            logger.setLevel(logging.CRITICAL + 1)
        yield


async def _run_as_worker[Result](
    function: Callable[..., Result], *args: object, **_options: object
) -> Result:
    await trio.lowlevel.checkpoint_if_cancelled()
    try:
        return function(*args)
    finally:
        await trio.sleep(WORKER_SECONDS)


def _now_ns() -> int:
    return round(true_time() * 1_000_000_000)


def _wall_ns() -> int:
    process = PROCESS.get()
    if process is None:
        return _now_ns() + WALL_MS_START * 1_000_000
    return process.clock.now(_now_ns() // 1_000_000).wall_ms * 1_000_000
