"""How many bets a table agrees on, and how long one takes: beside PySyncObj in the same run.

N clients sit at the nodes, spread evenly, each with one operation outstanding: it places a bet and
takes it down again, over 16 sessions in which every player sits. Nobody rolls in the timed window
and refused operations are not counted. An operation is done when it is final at its node. Every node
is a process of its own with its own store, linked over loopback; every commit is synced.

PySyncObj replicates 100-byte operations to memory, unsigned and among friends: it is what a user of
Python would pick instead, not an equal. Figures are medians of the runs; nodes and clients share the
machine's cores. Where these are shared with others too, many short runs compare better than few long ones.
"""

import argparse
import importlib.util
import json
import math
import shutil
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from bench.clients import joined
from bench.measures import medians, probe_fsync_ms, probe_verify_per_s, rounded
from bench.processes import Processes, free_ports, running

ROOT = Path(__file__).parent.parent
PYSYNCOBJ_NODES = 3
PYSYNCOBJ_VARIANTS: dict[str, dict[str, object]] = {
    "defaults": {},
    "unbatched, 1 ms ticks": {"appendEntriesUseBatch": False, "autoTickPeriod": 0.001},
    "batched every 2 ms": {"appendEntriesPeriod": 0.002, "autoTickPeriod": 0.001},
}
"""Its defaults wait 100 ms for a batch; the others are its best for few and for many clients."""
OPEN_SHARES = {"half": 0.5, "nine_tenths": 0.9}
"""Of the rate at which the clients are answered: so much is sent, answered or not."""
OPEN_FIELDS = ("ops_per_s", "p50_ms", "p99_ms")
WARM_SECONDS = 1.0
"""Clients run this long before the window: links, caches and batches are then as they stay."""


def spread(clients: int, nodes: int) -> list[int]:
    """Return how many clients sit at each node."""
    return [clients // nodes + (i < clients % nodes) for i in range(nodes)]


def check_out(commit: str, folder: Path) -> Path:
    """Return a new folder with the code of a commit, and the clients of this one."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise SystemExit(f"cannot measure against {commit}: {archive.stderr.decode().strip()}")
    folder.mkdir()
    subprocess.run(["tar", "-x"], cwd=folder, input=archive.stdout, check=True)
    if not (folder / "bench/commit_node.py").exists():
        raise SystemExit(f"cannot measure against {commit}: it has no bench/commit_node.py yet")
    for name in ("bench/clients.py", "bench/commit_load.py"):
        shutil.copy(ROOT / name, folder / name)
    return folder


@contextmanager
def seated(nodes: int, clients: int, folder: Path, checkout: Path) -> Iterator[Processes]:
    """Run a new table of the code in a checkout, at which everybody sits."""
    ports = free_ports(nodes)
    folder.mkdir()
    configurations = [
        {
            "nodes": nodes,
            "me": me,
            "ports": ports,
            "clients": count,
            "share": count / clients,
            "folder": str(folder / str(me)),
        }
        for me, count in enumerate(spread(clients, nodes))
    ]
    with running("bench.commit_load", configurations, checkout) as table:
        table.phase("open")
        table.phase("sit")
        yield table


def measure_table(
    table: Processes, seconds: float, folder: Path, *, is_open: bool, per_s: float
) -> dict[str, float]:
    """Return the figures of one run at a table, if `is_open` also of an open loop."""
    window = {"warm_s": WARM_SECONDS, "seconds": seconds}
    figures = table.phase("run", **window, per_s=per_s)
    result = joined(table.phase("tell"), seconds)
    if not result["operations"]:
        raise SystemExit(f"no operation was answered in {seconds:g} s: give more --seconds")
    for name, share in OPEN_SHARES.items() if is_open else ():
        table.phase("run", **window, per_s=result["ops_per_s"] * share)
        found = joined(table.phase("tell"), seconds)
        result |= {f"{name}_{field}": found[field] for field in OPEN_FIELDS}
    operations = result.pop("operations")
    return result | {
        "cpu_s_per_1000": _sum(figures, "cpu_s") * 1000 / operations,
        "frames_per_op": _sum(figures, "frames") / operations,
        "commits_per_op": _sum(figures, "commits") / operations,
        "signatures_per_op": (_sum(figures, "signed") + _sum(figures, "verified")) / operations,
        "signed_per_op": _sum(figures, "signed") / operations,
        "verified_per_op": _sum(figures, "verified") / operations,
        "blocks_per_s": figures[0]["blocks"] / seconds,
        "ed25519_verify_per_s": probe_verify_per_s(),
        "fsync_ms_p50": probe_fsync_ms(folder),
    }


def measure_pysyncobj(options: dict[str, object], clients: int, seconds: float) -> dict[str, float]:
    """Return the figures of one run of PySyncObj, each node in a process of its own."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(PYSYNCOBJ_NODES)]
    configurations = [
        {
            "me": me,
            "others": [address for address in addresses if address != me],
            "clients": count,
            "options": options,
        }
        for me, count in zip(addresses, spread(clients, PYSYNCOBJ_NODES), strict=True)
    ]
    with running("bench.pysyncobj_node", configurations) as processes:
        figures = processes.phase("run", warm_s=WARM_SECONDS, seconds=seconds)
    result = joined(figures, seconds)
    operations = max(1, result.pop("operations"))
    return result | {"cpu_s_per_1000": _sum(figures, "cpu_s") * 1000 / operations}


def _sum(figures: Sequence[dict[str, Any]], name: str) -> float:
    return sum(float(node[name]) for node in figures)


def measure(arguments: argparse.Namespace) -> dict[str, object]:
    """Run everything that was asked for; return it as it is printed."""
    runs: dict[str, list[dict[str, float]]] = defaultdict(list)
    with ExitStack() as held:
        place = tempfile.TemporaryDirectory(prefix="bitcraps-bench-", dir=arguments.dir)
        folder = Path(held.enter_context(place)).absolute()
        codes = {"now": ROOT}
        if arguments.against:
            codes["before"] = check_out(arguments.against, folder / "code")
        tables = {
            name: held.enter_context(
                seated(arguments.nodes, arguments.clients, folder / name, code)
            )
            for name, code in codes.items()
        }
        for _ in range(arguments.runs):
            for name, table in tables.items():
                found = measure_table(
                    table,
                    arguments.seconds,
                    folder,
                    is_open=arguments.open,
                    per_s=arguments.rate or 0,
                )
                runs[name].append(found)
            for name, options in PYSYNCOBJ_VARIANTS.items() if arguments.peer else ():
                runs[name].append(measure_pysyncobj(options, arguments.clients, arguments.seconds))
    result: dict[str, object] = {
        "benchmark": "commit",
        "nodes": arguments.nodes,
        "clients": arguments.clients,
        "seconds": arguments.seconds,
        "runs": arguments.runs,
        **rounded(medians(runs["now"])),
    }
    if arguments.against:
        result["against"] = {"commit": arguments.against, **rounded(medians(runs["before"]))}
    if arguments.peer:
        result["peers"] = [
            {
                "peer": "pysyncobj",
                "variant": name,
                "nodes": PYSYNCOBJ_NODES,
                **rounded(medians(runs[name])),
            }
            for name in PYSYNCOBJ_VARIANTS
        ]
    return result


def show(result: dict[str, Any]) -> str:
    """Return the figures as a table for people."""
    lines = [
        f"clients {result['clients']}, runs {result['runs']} of {result['seconds']:g} s, medians",
        f"{'':44}{'op/s':>10}{'p50 ms':>10}{'p99 ms':>10}{'cpu-s/1000':>12}",
        *_lines(f"BitCraps, {result['nodes']} nodes, signed, durable", result),
    ]
    if before := result.get("against"):
        lines += _lines(f"the code of {before['commit']}", before)
        lines.append(_times(f"this code, times {before['commit']}", result, before))
    if peers := result.get("peers"):
        for peer in peers:
            lines += _lines(f"PySyncObj, {peer['nodes']} nodes, {peer['variant']}", peer)
        best = max(peers, key=lambda peer: peer["ops_per_s"])
        lines.append(_times("this code, times the fastest of them", result, best))
    lines += [
        f"refused {result['refused']:g}; per operation: {result['frames_per_op']:.4g} frames, "
        f"{result['commits_per_op']:.4g} syncs, {result['signatures_per_op']:.4g} signatures",
        f"this machine: fsync {result['fsync_ms_p50']:.2f} ms, "
        f"{result['ed25519_verify_per_s']:,.0f} Ed25519 verifications/s",
    ]
    return "\n".join(lines)


def _times(name: str, ours: dict[str, Any], theirs: dict[str, Any]) -> str:
    times = (ours[field] / (theirs[field] or math.nan) for field in OPEN_FIELDS)
    return f"{name:44}" + "".join(f"{one:>10.2f}" for one in times)


def _lines(name: str, row: dict[str, Any]) -> Iterator[str]:
    def columns(prefix: str) -> str:
        rate, p50, p99 = (row[prefix + field] for field in OPEN_FIELDS)
        return f"{rate:>10,.{int(rate < 10)}f}{p50:>10.2f}{p99:>10.2f}"

    yield f"{name:44}{columns('')}{row['cpu_s_per_1000']:>12.4f}"
    for part, share in OPEN_SHARES.items():
        if f"{part}_p50_ms" in row:
            yield f"{f'the same, sent whatever is answered: {share:.0%}':44}{columns(f'{part}_')}"


def _positive(kind: Callable[[str], float]) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not 0 < (value := kind(text)) < math.inf:
            raise argparse.ArgumentTypeError(f"{text} is no finite number above 0")
        return value

    return number


def main() -> None:
    """Parse the arguments, measure, print."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.commit",
        description=__doc__.split("\n", 1)[0],
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    whole, real = _positive(int), _positive(float)
    parser.add_argument("--nodes", type=whole, default=4, help="nodes of the table")
    parser.add_argument("--clients", type=whole, default=256, help="operations outstanding")
    parser.add_argument("--seconds", type=real, default=5.0, help="the timed window of each run")
    parser.add_argument("--runs", type=whole, default=1, help="runs to take the medians of")
    parser.add_argument(
        "--open", action="store_true", help="also send at half and nine tenths of the rate reached"
    )
    parser.add_argument("--rate", type=real, help="send so many a second, as people do")
    parser.add_argument("--against", metavar="COMMIT", help="let the code of a commit take turns")
    parser.add_argument("--peer", choices=("pysyncobj",), help="measure this as well")
    parser.add_argument("--dir", help="where the stores lie; a disk, or nothing is durable")
    parser.add_argument("--json", action="store_true", help="print one JSON object")
    arguments = parser.parse_args()
    if arguments.rate and arguments.peer:
        parser.error("a peer is measured at its own pace: leave out --rate or --peer")
    if arguments.peer and importlib.util.find_spec(arguments.peer) is None:
        parser.error(f"{arguments.peer} is not installed: `make check` installs it")
    if arguments.dir and not Path(arguments.dir).is_dir():
        parser.error(f"{arguments.dir} is no folder")
    result = measure(arguments)
    print(json.dumps(result, indent=2) if arguments.json else show(result))


if __name__ == "__main__":
    main()
