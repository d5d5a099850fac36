"""Run a trio function on netsim's operating system, where all that happens follows from a seed.

Time, TCP, UDP, mDNS, worker threads, the order of tasks, system randomness and thus the dice are
simulated. Files, Unix sockets, logging and environment variables are real, but nothing is synced.
`tests/harness/ports.py` gives each node a host of its own.
"""

import random
import socket
import subprocess
import threading
import time
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn, override
from unittest.mock import patch

import trio
from trio.testing import MockClock

from netsim.model.determinism import NondeterminismError, patch_in_thread
from netsim.model.distributions import DurationDistribution
from netsim.model.environment import seeded_system
from netsim.model.lan import VirtualLan
from netsim.model.network_model import Links, NetworkModel
from netsim.model.virtual_sockets import HOST, LOOPBACK, VirtualNetwork
from node import system
from tests.harness.ports import SIMULATED_PORTS, simulated_ports

LATENCIES = "uniform(0ms,1ms)", "uniform(1ms,8ms)", "exp(20ms)"
"""The one-way delays of a cable, of good Wi-Fi and of bad Wi-Fi. Each run draws one of them."""
RUN_SECONDS_MAX = 2 * 3_600
"""The simulated time after which a run is taken to hang."""


class _Network(VirtualNetwork):
    """The network of a test, beside which a node's control socket is a real Unix socket."""

    @override
    def socket(self, family: int = 0, type: int = 0, proto: int = 0) -> Any:
        if family == getattr(socket, "AF_UNIX", None):
            return trio.socket.from_stdlib_socket(socket.socket(family, type, proto))
        return super().socket(family, type, proto)


class _Resolver(trio.abc.HostnameResolver):
    """Knows only the name "localhost"."""

    @override
    async def getaddrinfo(self, host: bytes | None, port: Any, *options: int) -> Any:
        if host != b"localhost":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return await trio.socket.getaddrinfo(LOOPBACK, port, *options)

    @override
    async def getnameinfo(self, sockaddr: object, flags: int) -> NoReturn:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")


def _refuse(*_arguments: object, **_options: object) -> NoReturn:
    raise NondeterminismError(
        "the simulated operating system has no threads, processes or real time; "
        'mark a test that needs them with @pytest.mark.real_os("reason")'
    )


def _skip_sync(_target: object) -> None:
    """Leave data in the real disk's cache, which no test can tell from a sync."""


def simulated_network() -> VirtualNetwork:
    """Return the network of the running simulation."""
    network = trio.socket.set_custom_socket_factory(None)  # Trio has no other way to read it.
    trio.socket.set_custom_socket_factory(network)
    assert isinstance(network, VirtualNetwork), "the test does not run on the simulated system"
    return network


def run_simulated[Result](
    main: Callable[[], Awaitable[Result]], seed: str, *, is_fast: bool = False
) -> Result:
    """Run `main` on host 0 of a new simulated network, and return its result.

    With `is_fast`, the network has the first of `LATENCIES`.

    Raises:
        trio.TooSlowError: It has not returned after `RUN_SECONDS_MAX` simulated seconds.
        NondeterminismError: It has used something that is not simulated.
    """
    rng = random.Random(seed)
    latency = LATENCIES[0] if is_fast else rng.choice(LATENCIES)
    links = Links(latency=DurationDistribution(latency), stream=True)
    model = NetworkModel(len(SIMULATED_PORTS), rng, links=links)
    network = _Network(model, protocols=("tcp", "udp"))

    async def boot() -> Result:
        HOST.set(0)
        trio.socket.set_custom_socket_factory(network)
        trio.socket.set_custom_hostname_resolver(_Resolver())
        trio.lowlevel.spawn_system_task(network.run)
        with trio.fail_after(RUN_SECONDS_MAX):
            return await main()

    with (
        seeded_system(rng.getrandbits(64)),
        simulated_ports(),
        network.patch_udp(),
        VirtualLan(network).installed(),
        patch.multiple(system, sync=_skip_sync, sync_data=_skip_sync, sync_directory=_skip_sync),
        patch.object(trio._path, "run_sync", trio.to_thread.run_sync),  # for `trio.Path`
        patch_in_thread(time, "monotonic", trio.current_time),
        patch_in_thread(time, "sleep", _refuse),
        patch_in_thread(threading.Thread, "start", _refuse),
        patch_in_thread(subprocess.Popen, "__init__", _refuse),
    ):
        return trio.run(boot, clock=MockClock(autojump_threshold=0))
