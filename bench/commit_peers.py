"""The replicated systems that `bench.commit --peers` compares BitCraps with.

All are Raft systems: they trust their nodes and sign nothing. Each run starts a new cluster on
loopback. A single client talks to the leader, which is a peer's best case.
"""

import importlib.util
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from bench import etcd
from bench.clients import distribute_clients, merge_results, total
from bench.processes import free_ports, run_workers

COUNTER_NODES = 3
"""The fewest Raft nodes that survive the loss of one, as four of ours do."""
UNBATCHED_CLIENTS_MAX = 16
"""PySyncObj is fastest without batches for few clients, and with short batches for many."""


@dataclass(frozen=True, slots=True)
class Load:
    """One run. It lasts `warm_s` and then `seconds`, and stores its data in the empty `folder`."""

    nodes: int
    clients: int
    workload: str
    warm_s: float
    seconds: float
    folder: Path


@dataclass(frozen=True, slots=True)
class Peer:
    """A system to compare with.

    Attributes:
        name: The name of its row.
        run: Applies a load. Returns `Clients.results` and `cpu_s` for each process with clients.
        missing: Says what to install if the system is missing, and otherwise returns None.
        ratios_min: The least that our rate may be as a multiple of its rate, by number of clients.
    """

    name: str
    run: Callable[[Load], list[dict[str, object]]]
    missing: Callable[[], str | None]
    ratios_min: Mapping[int, float] = field(default_factory=dict)

    def measure(self, load: Load) -> dict[str, float]:
        """Measure one run, and return its rate, latencies, refusals and CPU time."""
        processes = self.run(load)
        result = merge_results(processes, load.seconds)
        if not (operations := result.pop("operations")):
            raise SystemExit(f"{self.name} completed no operation in {load.seconds:g} s")
        return result | {"cpu_s_per_1000": total(processes, "cpu_s") * 1000 / operations}


def _run_pysyncobj(load: Load, *, is_durable: bool) -> list[dict[str, object]]:
    nodes = load.nodes if is_durable else COUNTER_NODES
    addresses = [f"127.0.0.1:{port}" for port in free_ports(nodes)]
    configurations: list[dict[str, object]] = [
        {
            "me": me,
            "addresses": addresses,
            "clients": count,
            "workload": load.workload,
            "is_batched": load.clients > UNBATCHED_CLIENTS_MAX,
            "journal": str(load.folder / str(me)) if is_durable else None,
        }
        for me, count in enumerate(distribute_clients(load.clients, nodes))
    ]
    with run_workers("bench.pysyncobj_node", configurations) as processes:
        return processes.phase("run", warm_s=load.warm_s, seconds=load.seconds)


def _run_etcd(load: Load, *, is_batched: bool) -> list[dict[str, object]]:
    # One batch for each node is in flight, because each of our nodes batches its own clients.
    batch_size = distribute_clients(load.clients, load.nodes)[0] if is_batched else None
    with etcd.running_cluster(load.nodes, load.folder) as members:
        return [etcd.run_clients(members, load.clients, batch_size, load.warm_s, load.seconds)]


def _missing_pysyncobj() -> str | None:
    return None if importlib.util.find_spec("pysyncobj") else "`make check` installs PySyncObj"


def _missing_etcd() -> str | None:
    return None if shutil.which("etcd") else "install the Debian package etcd-server"


PEERS = (
    Peer(
        "PySyncObj, durable",
        partial(_run_pysyncobj, is_durable=True),
        _missing_pysyncobj,
        ratios_min={256: 1.0, 2_048: 2.0},
    ),
    Peer("etcd", partial(_run_etcd, is_batched=False), _missing_etcd),
    Peer("etcd, batched", partial(_run_etcd, is_batched=True), _missing_etcd),
    Peer(
        "PySyncObj, a counter in memory",
        partial(_run_pysyncobj, is_durable=False),
        _missing_pysyncobj,
    ),
)
