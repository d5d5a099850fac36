"""Benchmark commit throughput and latency, optionally against other systems or an older commit.

Clients are spread evenly over the nodes, and each has one operation in flight. A client makes,
raises and takes down bets (see `commit_workloads`), in one of 16 sessions at which all players are
seated. No dice are rolled: `bench.footprint` measures rolls. An operation is complete when it is
finalized at the client's node, and a refused one does not count. Each node is a separate process
with its own store, connected over loopback, and every commit is synced to disk.

`commit_peers` describes the other systems.

Results are medians over the runs. Nodes and clients share the machine's cores. On a machine with
other load, many short runs give a better comparison than a few long ones.
"""

import argparse
import json
import math
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from bench import print_interpreter
from bench.clients import distribute_clients, merge_results, total
from bench.commit_peers import PEERS, Load, Peer
from bench.commit_workloads import WORKLOADS
from bench.measures import medians, probe_fsync_ms, probe_verify_per_s, rounded
from bench.processes import ROOT, Processes, free_ports, run_workers
from bench.targets import Target, exit_if_missed

OPEN_LOOP_FRACTIONS = {"half": 0.5, "nine_tenths": 0.9}
"""Open-loop rates to measure, as fractions of the closed-loop throughput."""
SUMMARY_FIELDS = ("ops_per_s", "p50_ms", "p99_ms")
WARMUP_SECONDS = 1.0
"""Load runs this long before each measurement, so that links, caches and batches are stable."""
PEER_TARGET_OPTIONS = {"nodes": 4, "workload": "repeated"}
"""The options to which `Peer.ratios_min` applies."""
SINGLE_BETS = {"nodes": 4, "clients": 1, "rate": 5}
"""The options with which each bet gets its own block. `BET_COSTS_MAX` applies only to them."""
BET_COSTS_MAX = {"frames_per_op": 32, "commits_per_op": 13, "signatures_per_op": 32}
"""The frames, syncs and signature operations that four nodes together may spend on a single bet.

They need about 30, 12 and 30. A node syncs for its two votes and for the final block, and a busy
node combines some of these. One more of a kind at each idle node exceeds its limit.
"""


def check_out(commit: str, directory: Path) -> Path:
    """Extract `commit` into the new `directory`. It brings its own load generator."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise SystemExit(f"cannot measure against {commit}: {archive.stderr.decode().strip()}")
    directory.mkdir()
    subprocess.run(["tar", "-x"], cwd=directory, input=archive.stdout, check=True)
    if not (directory / "bench/commit_load.py").exists():
        raise SystemExit(f"cannot measure against {commit}: it has no bench/commit_load.py")
    return directory


@contextmanager
def running_table(
    nodes: int, clients: int, workload: str, directory: Path, checkout: Path
) -> Iterator[Processes]:
    """Start a table that runs the code in `checkout`, and seat all players."""
    ports = free_ports(nodes)
    directory.mkdir()
    configurations = [
        {
            "nodes": nodes,
            "me": me,
            "ports": ports,
            "clients": count,
            "workload": workload,
            "share": count / clients,
            "folder": str(directory / str(me)),
        }
        for me, count in enumerate(distribute_clients(clients, nodes))
    ]
    with run_workers("bench.commit_load", configurations, checkout) as table:
        table.phase("open")
        table.phase("sit")
        yield table


def measure_table(
    table: Processes, seconds: float, directory: Path, *, is_open: bool, per_s: float
) -> dict[str, float]:
    """Measure one run at `table` and return its metrics.

    Args:
        table: The running nodes.
        seconds: The length of the measurement window.
        directory: Where to measure the fsync time.
        is_open: Whether to add open-loop runs at the rates in `OPEN_LOOP_FRACTIONS`.
        per_s: A fixed rate in operations per second, or 0 for closed-loop load.
    """
    window = {"warm_s": WARMUP_SECONDS, "seconds": seconds}
    node_results = table.phase("run", **window, per_s=per_s)
    result = merge_results(table.phase("report"), seconds)
    if not result["operations"]:
        raise SystemExit(f"no operation completed in {seconds:g} s: increase --seconds")
    for name, fraction in OPEN_LOOP_FRACTIONS.items() if is_open else ():
        table.phase("run", **window, per_s=result["ops_per_s"] * fraction)
        open_loop = merge_results(table.phase("report"), seconds)
        result |= {f"{name}_{field}": open_loop[field] for field in SUMMARY_FIELDS}
    operations = result.pop("operations")
    return result | {
        "cpu_s_per_1000": total(node_results, "cpu_s") * 1000 / operations,
        "frames_per_op": total(node_results, "frames") / operations,
        "commits_per_op": total(node_results, "commits") / operations,
        "signatures_per_op": (total(node_results, "signed") + total(node_results, "verified"))
        / operations,
        "signed_per_op": total(node_results, "signed") / operations,
        "verified_per_op": total(node_results, "verified") / operations,
        "blocks_per_s": node_results[0]["blocks"] / seconds,
        "ed25519_verify_per_s": probe_verify_per_s(),
        "fsync_ms_p50": probe_fsync_ms(directory),
    }


def find_installed(peers: Sequence[Peer]) -> list[Peer]:
    """Return the peers that can run here, and name each other one on standard error."""
    installed = []
    for peer in peers:
        if remedy := peer.missing():
            print(f"skipped {peer.name}: {remedy}", file=sys.stderr)
        else:
            installed.append(peer)
    return installed


def measure(arguments: argparse.Namespace, clients: int, peers: Sequence[Peer]) -> dict[str, Any]:
    """Measure all systems alternately with this number of clients, and return the JSON result."""
    runs: dict[str, list[dict[str, float]]] = defaultdict(list)
    with ExitStack() as cleanup:
        temporary = tempfile.TemporaryDirectory(prefix="bitcraps-bench-", dir=arguments.dir)
        directory = Path(cleanup.enter_context(temporary)).absolute()
        checkouts = {"now": ROOT}
        if arguments.against:
            checkouts["before"] = check_out(arguments.against, directory / "code")
        tables = {
            name: cleanup.enter_context(
                running_table(
                    arguments.nodes,
                    clients,
                    arguments.workload,
                    directory / name,
                    checkout,
                )
            )
            for name, checkout in checkouts.items()
        }
        for _ in range(arguments.runs):
            for name, table in tables.items():
                metrics = measure_table(
                    table,
                    arguments.seconds,
                    directory,
                    is_open=arguments.open,
                    per_s=arguments.rate or 0,
                )
                runs[name].append(metrics)
            for peer in peers:
                with tempfile.TemporaryDirectory(dir=directory) as folder:
                    load = Load(
                        nodes=arguments.nodes,
                        clients=clients,
                        workload=arguments.workload,
                        warm_s=WARMUP_SECONDS,
                        seconds=arguments.seconds,
                        folder=Path(folder),
                    )
                    runs[peer.name].append(peer.measure(load))
    result: dict[str, object] = {
        "benchmark": "commit",
        "nodes": arguments.nodes,
        "clients": clients,
        "workload": arguments.workload,
        "seconds": arguments.seconds,
        "runs": arguments.runs,
        **rounded(medians(runs["now"])),
        "peers": {peer.name: rounded(medians(runs[peer.name])) for peer in peers},
    }
    if arguments.against:
        result["against"] = {"commit": arguments.against, **rounded(medians(runs["before"]))}
    return result


def rate_ratio(result: dict[str, Any], peer_name: str) -> float:
    """Return our rate as a multiple of a peer's."""
    return float(result["ops_per_s"] / result["peers"][peer_name]["ops_per_s"])


def find_targets(arguments: argparse.Namespace, result: dict[str, Any]) -> list[Target]:
    """Return the targets of a result: counts and ratios, because times depend on the machine."""
    clients = result["clients"]
    options = vars(arguments) | {"clients": clients}
    limits = {"refused": 0}
    if SINGLE_BETS.items() <= options.items():
        limits |= BET_COSTS_MAX
    targets = [Target(name, result[name], limit) for name, limit in limits.items()]
    for peer in (peer for peer in PEERS if peer.name in result["peers"]):
        subject = f"{peer.name} ({clients} clients)"
        targets.append(Target(f"refused by {subject}", result["peers"][peer.name]["refused"], 0))
        if PEER_TARGET_OPTIONS.items() <= options.items() and clients in peer.ratios_min:
            ratio, minimum = rate_ratio(result, peer.name), peer.ratios_min[clients]
            targets.append(Target(f"our rate against {subject}", ratio, minimum=minimum))
    return targets


def format_results(result: dict[str, Any]) -> str:
    """Format the results as a text table."""
    lines = [
        f"clients {result['clients']}, {result['workload']} bets, "
        f"runs {result['runs']} of {result['seconds']:g} s, medians",
        f"{'':44}{'op/s':>10}{'p50 ms':>10}{'p99 ms':>10}{'cpu-s/1000':>12}",
        *_format_rows(f"BitCraps, {result['nodes']} nodes, signed, durable", result),
    ]
    if before := result.get("against"):
        lines += _format_rows(f"commit {before['commit']}", before)
        lines.append(_format_ratios(f"ratio to commit {before['commit']}", result, before))
    for name, peer in result["peers"].items():
        lines += _format_rows(name, peer)
    lines += [
        f"refused {result['refused']:g}; per operation: {result['frames_per_op']:.4g} frames, "
        f"{result['commits_per_op']:.4g} syncs, {result['signatures_per_op']:.4g} signatures",
        f"this machine: fsync {result['fsync_ms_p50']:.2f} ms, "
        f"{result['ed25519_verify_per_s']:,.0f} Ed25519 verifications/s",
    ]
    return "\n".join(lines)


def format_peer_ratios(results: Sequence[dict[str, Any]]) -> str:
    """Format our rate as a multiple of each peer's, with a column for each number of clients."""
    heading = "".join(f"{result['clients']:>10,}" for result in results)
    lines = [f"{'our rate against each peer, by clients':44}{heading}"]
    for name in results[0]["peers"]:
        ratios = "".join(f"{rate_ratio(result, name):>10.2f}" for result in results)
        lines.append(f"{name:44}{ratios}")
    return "\n".join(lines)


def _format_ratios(name: str, ours: dict[str, Any], theirs: dict[str, Any]) -> str:
    ratios = (ours[field] / (theirs[field] or math.nan) for field in SUMMARY_FIELDS)
    return f"{name:44}" + "".join(f"{ratio:>10.2f}" for ratio in ratios)


def _format_rows(name: str, row: dict[str, Any]) -> Iterator[str]:
    def columns(prefix: str) -> str:
        rate, p50, p99 = (row[prefix + field] for field in SUMMARY_FIELDS)
        return f"{rate:>10,.{int(rate < 10)}f}{p50:>10.2f}{p99:>10.2f}"

    yield f"{name:44}{columns('')}{row['cpu_s_per_1000']:>12.4f}"
    for part, fraction in OPEN_LOOP_FRACTIONS.items():
        if f"{part}_p50_ms" in row:
            yield f"{f'  open loop at {fraction:.0%} of that rate':44}{columns(f'{part}_')}"


def _positive(kind: Callable[[str], float]) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not 0 < (value := kind(text)) < math.inf:
            raise argparse.ArgumentTypeError(f"{text} is not a finite number above 0")
        return value

    return number


def parse_arguments(options: Sequence[str] | None = None) -> argparse.Namespace:
    """Parse `options`, by default those of the command line. Exits if one is invalid."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.commit",
        description=__doc__.split("\n", 1)[0],
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    positive_int, positive_float = _positive(int), _positive(float)
    parser.add_argument("--nodes", type=positive_int, default=4, help="number of nodes")
    parser.add_argument(
        "--clients",
        type=positive_int,
        nargs="+",
        default=[256],
        help="numbers of operations in flight, each measured by itself",
    )
    parser.add_argument("--workload", choices=WORKLOADS, default="varied", help="the clients' bets")
    parser.add_argument(
        "--seconds", type=positive_float, default=5.0, help="measurement time per run"
    )
    parser.add_argument(
        "--runs", type=positive_int, default=1, help="number of runs; results are medians"
    )
    parser.add_argument(
        "--open",
        action="store_true",
        help="also run open-loop load at 50%% and 90%% of the throughput",
    )
    parser.add_argument(
        "--rate", type=positive_float, help="submit this many operations per second"
    )
    parser.add_argument("--against", metavar="COMMIT", help="alternate with runs of this commit")
    parser.add_argument("--peers", action="store_true", help="also measure PySyncObj and etcd")
    parser.add_argument("--dir", help="directory for the stores; use a real disk")
    parser.add_argument("--json", action="store_true", help="print a JSON list of the results")
    arguments = parser.parse_args(options)
    if arguments.rate and arguments.peers:
        parser.error("--peers supports only closed-loop load: omit --rate or --peers")
    if arguments.dir and not Path(arguments.dir).is_dir():
        parser.error(f"{arguments.dir} is not a directory")
    return arguments


def main() -> None:
    """Run the benchmark from the command line."""
    arguments = parse_arguments()
    peers = find_installed(PEERS) if arguments.peers else []
    results = []
    for clients in arguments.clients:
        results.append(measure(arguments, clients, peers))
        if not arguments.json:
            print(format_results(results[-1]), end="\n\n", flush=True)
    if arguments.json:
        print(json.dumps(results, indent=2))
    elif peers:
        print(format_peer_ratios(results))
    exit_if_missed(*(target for result in results for target in find_targets(arguments, result)))


if __name__ == "__main__":
    print_interpreter()
    main()
