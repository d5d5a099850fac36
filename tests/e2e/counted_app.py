"""Runs `bitcraps`, and prints the counts of its resources for each byte of standard input.

The waits between repeated activities are shortened, and mDNS stays on loopback.
"""

import json
import os
import sys
import threading
from functools import partial
from typing import Any, override

import psutil
import trio
import zeroconf

from node.__main__ import main
from node.app import demo_table, home, nearby
from node.network import mdns
from node.recording import ring_buffer
from transport.broker import rendezvous


def _has_extra_opener(task: trio.lowlevel.Task) -> bool:
    """Return True if `task` runs a link's channel, and the peer's dialer did not open the link."""
    if not task.name.endswith(".Channel.run"):
        return False
    return not task.parent_nursery.parent_task.name.endswith(".Mesh._keep_linked")


class Probe(trio.abc.Instrument):
    """Counts the live trio tasks, and all mDNS searches and advertisements so far.

    A link runs in the task that opened it. That is the peer's permanent dialer, or an extra task
    if the peer called or a search of the LAN found it. The extra task is not counted while its link
    is open, so that the count does not depend on who won. The link's own tasks are always counted.
    """

    def __init__(self) -> None:
        self._tasks = self._mdns_starts = 0

    @override
    def task_spawned(self, task: trio.lowlevel.Task) -> None:
        self._tasks += 1 - _has_extra_opener(task)

    @override
    def task_exited(self, task: trio.lowlevel.Task) -> None:
        self._tasks -= 1 - _has_extra_opener(task)

    def open_zeroconf_on_loopback(self) -> zeroconf.Zeroconf:
        self._mdns_starts += 1
        return zeroconf.Zeroconf(interfaces=["127.0.0.1"])

    def answer_requests(self) -> None:
        if sys.platform == "win32":
            raise AssertionError("Windows has no count of file descriptors")
        process = psutil.Process()
        while os.read(sys.stdin.fileno(), 1):
            resources = {
                "threads": process.num_threads(),
                "file descriptors": process.num_fds(),
                "tasks": self._tasks,
                "child processes": len(process.children(recursive=True)),
            }
            print(
                json.dumps({"resources": resources, "mdns_starts": self._mdns_starts}), flush=True
            )


def run() -> None:
    probe = Probe()
    replacements: list[tuple[Any, str, object]] = [
        (trio, "run", partial(trio.run, instruments=[probe])),
        # trio keeps an idle worker thread for 10 s, which would look like a leak.
        (sys.modules["trio._core._thread_cache"], "IDLE_TIMEOUT", 0.01),
        (mdns, "_open_zeroconf", probe.open_zeroconf_on_loopback),
        (mdns, "lan_address", lambda listen: listen),
        (mdns, "multicast_works", lambda: True),
        (mdns, "SERVICE", "_bitcraps-leaks._udp.local."),  # Other tests must not find the tables.
        (mdns, "BROWSE_SECONDS", 0.02),
        (nearby, "BROWSE_PAUSE_SECONDS", 0.2),
        (ring_buffer, "FLUSH_SECONDS", 0.05),  # The first flush opens a file that stays open.
        (rendezvous, "OFFLINE_RECONNECT_SECONDS", 0.1),
        (home, "practice_plan", partial(demo_table.practice_plan, nodes=1)),  # Nodes start slowly.
    ]
    for module, name, value in replacements:
        assert hasattr(module, name), f"{module.__name__} has no {name}"
        setattr(module, name, value)
    threading.Thread(target=probe.answer_requests, daemon=True).start()
    main()


if __name__ == "__main__":
    run()
