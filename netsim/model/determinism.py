"""Determinism guard: make every source of nondeterminism raise an error during a simulation.

The guard covers clocks, system randomness, the global random generator, threads, subprocesses,
environment variables, files, directory listings, sockets and object addresses. It applies only to
the thread that runs the simulation, and not to the `DEBUGGING_TOOLS`.

Iteration over a set cannot be intercepted. `tests/test_tidy.py` finds it in the source, and every
sweep detects it by repeating seeds in a second process with a different hash seed.
"""

import builtins
import datetime as dt
import io
import os
import random
import secrets
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from types import FrameType
from typing import Any
from unittest.mock import patch

PROJECT_PACKAGES = ("consensus", "node", "netsim", "transport")
PLUGIN_PREFIX = "netsim.plugin."
"""The start of the name of each plug-in's module."""
DEBUGGING_TOOLS = frozenset({
    "bdb", "pdb", "code", "ipdb", "pudb", "IPython", "debugpy", "pydevd", "_pydevd_bundle",
    "logging", "warnings", "_py_warnings", "traceback", "linecache", "inspect", "importlib",
    "rich",
})  # fmt: skip
"""Packages that only observe a run, and may use the real system. `importlib` loads the others."""
_GLOBAL_RANDOM_FUNCTIONS = tuple(
    name
    for name in dir(random)
    if getattr(getattr(random, name), "__self__", None) is getattr(random, "_inst")  # noqa: B009
)
"""Names of the `random` functions that use the process-wide generator."""
_ENVIRON_METHODS = ("__getitem__", "__iter__", "__contains__")

ForbiddenCalls = Mapping[Any, Sequence[str]]

FORBIDDEN_IN_NODE_TIER: ForbiddenCalls = {
    time: (
        "time", "monotonic", "monotonic_ns", "process_time", "process_time_ns", "thread_time_ns",
        "sleep",
    ),
    random: _GLOBAL_RANDOM_FUNCTIONS,
    random.SystemRandom: ("random", "getrandbits", "randbytes"),
    uuid: ("uuid1",),
    threading.Thread: ("start",),
    subprocess.Popen: ("__init__",),
    os: ("fork", "system", "getrandom"),
    type(os.environ): _ENVIRON_METHODS,
}  # fmt: skip
"""Nondeterministic functions that no simulation in virtual time may call.

They are forbidden both in the node tier, which runs complete nodes, and in the core tier, which
runs only their replicas.
"""

FORBIDDEN_IN_CORE_TIER: ForbiddenCalls = {
    **FORBIDDEN_IN_NODE_TIER,
    time: (
        *FORBIDDEN_IN_NODE_TIER[time],
        "time_ns",
        "thread_time",
        "perf_counter",
        "perf_counter_ns",
    ),
    secrets: ("token_bytes", "token_hex", "token_urlsafe", "randbelow", "randbits", "choice"),
    os: (*FORBIDDEN_IN_NODE_TIER[os], "urandom", "listdir", "scandir"),
    uuid: (*FORBIDDEN_IN_NODE_TIER[uuid], "uuid4"),
    io: ("open",),
    builtins: ("open",),
    socket.socket: ("__init__",),
}
"""Nondeterministic functions that the core tier, which simulates only replicas, may not call.

This adds to `FORBIDDEN_IN_NODE_TIER`. The node tier, which simulates complete nodes, allows the
added functions, because `netsim.model.environment` controls how nodes use them.
"""


class NondeterminismError(BaseException):
    """A simulation used a source of nondeterminism, so it could not be reproduced."""


@contextmanager
def determinism_guard(forbidden: ForbiddenCalls = FORBIDDEN_IN_CORE_TIER) -> Iterator[None]:
    """Make the `forbidden` functions raise `NondeterminismError` in the current thread.

    `datetime.now`, unseeded generators, and calls of `id` or `hash` from project code always raise.
    """
    thread = threading.get_ident()
    with ExitStack() as stack:
        for owner, names in forbidden.items():
            for name in [name for name in names if name in vars(owner)]:
                full_name = f"{getattr(owner, '__name__', owner)}.{name}"
                stack.enter_context(patch_in_thread(owner, name, partial(_refuse, full_name)))
        with (
            patch.object(dt, "datetime", _guarded_datetime(thread)),
            patch_in_thread(random.Random, "seed", partial(_seed_explicitly, random.Random.seed)),
            patch.object(builtins, "id", _guarded_builtin("id", thread)),
            patch.object(builtins, "hash", _guarded_builtin("hash", thread)),
        ):
            yield


def _refuse(name: str, /, *_args: object, **_options: object) -> None:
    raise NondeterminismError(f"{name} is nondeterministic and must not be used in a simulation")


def _is_simulated(thread: int) -> bool:
    """Return True if the simulation in `thread` makes the current call, and no debugging tool.

    The search ends at the nearest project code, because a debugger may have started the program.
    """
    if threading.get_ident() != thread:
        return False
    frame: FrameType | None = sys._getframe(2)  # noqa: SLF001  (needed to identify the caller)
    while frame is not None:
        module = frame.f_globals.get("__name__") or ""
        package = module.partition(".")[0]
        if package in DEBUGGING_TOOLS:
            return False
        if package in PROJECT_PACKAGES and not module.startswith((PLUGIN_PREFIX, __name__)):
            break
        frame = frame.f_back
    return True


def patch_in_thread(
    owner: object, name: str, replacement: Callable[..., object]
) -> AbstractContextManager[object]:
    """Return a context in which only the simulation in this thread calls `replacement`."""
    original, thread = getattr(owner, name), threading.get_ident()

    def dispatch(*args: object, **options: object) -> object:
        return (replacement if _is_simulated(thread) else original)(*args, **options)

    return patch.object(owner, name, dispatch)


def _guarded_datetime(thread: int) -> type[dt.datetime]:
    """Return a `datetime` subclass that cannot read the current time in `thread`."""
    original = dt.datetime

    class GuardedDatetime(original):  # type: ignore[misc, valid-type]
        @classmethod
        def now(cls, tz: dt.tzinfo | None = None) -> dt.datetime:
            if _is_simulated(thread):
                _refuse("datetime.now")
            return original.now(tz)

        utcnow = today = now

    return GuardedDatetime


def _seed_explicitly(
    seed: Callable[..., None], rng: random.Random, a: object = None, version: int = 2
) -> None:
    if a is None:
        _refuse("random.Random without a seed")
    seed(rng, a, version)


def _guarded_builtin(name: str, thread: int) -> Callable[[object], int]:
    """Return a replacement for `id` or `hash` that project code may call only in `__hash__`."""
    original: Callable[[object], int] = getattr(builtins, name)

    def guarded(value: object) -> int:
        caller = sys._getframe(1)  # noqa: SLF001  (needed to identify the caller)
        if (
            caller.f_code.co_name != "__hash__"
            and caller.f_globals.get("__name__", "").partition(".")[0] in PROJECT_PACKAGES
            and _is_simulated(thread)
        ):
            _refuse(f"{name}()")
        return original(value)

    return guarded
