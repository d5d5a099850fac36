"""Test the workloads, statistics and targets of the benchmarks. `make bench` runs them in full."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from bench import agreement, latency
from bench.clients import distribute_clients, merge_results
from bench.commit import find_targets, main, parse_arguments
from bench.commit_node import SESSIONS
from bench.commit_workloads import VARIED_BETS, WORKLOADS
from bench.measures import medians, probe_fsync_ms, quantile
from bench.startup import measure_until_link
from bench.table import PARAMS
from bench.targets import Target, exit_if_missed
from consensus.encoding import ENCODING_CACHE_SIZE
from node.game.operations import CreateSession, Operation, PlaceBet, Sit
from node.game.registry import CRAPS
from node.game.state import GameState

ROOT = Path(__file__).parent.parent.parent
APP_WITH_A_CHILD = """
import pathlib, socket, subprocess, sys
server = socket.create_server(("127.0.0.1", 0))
child = subprocess.Popen([sys.executable, "-P", "-c", "open(0).read()"], stdin=subprocess.PIPE)
print("http://127.0.0.1", flush=True)
child.wait()
pathlib.Path(sys.argv[1]).touch()
"""
"""Prints a link, and creates the file in its first argument if it outlives its child."""
LAUNCHER = "import subprocess, sys; subprocess.run(sys.argv[1:])"


def run_benchmark(*arguments: str) -> dict[str, object]:
    """Run a benchmark module with `--json` in a subprocess and return the parsed output."""
    process = subprocess.run(
        [sys.executable, "-m", *arguments, "--json"],
        cwd=ROOT, capture_output=True, text=True, check=True,
    )  # fmt: skip
    result: dict[str, object] = json.loads(process.stdout)
    return result


@pytest.mark.parametrize(
    "options", ["--nodes 0", "--clients 0", "--seconds nan", "--rate inf", "--dir nowhere"]
)
def test_commit_benchmark_rejects_invalid_option_and_names_the_value(
    options: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["commit", *options.split()])
    with pytest.raises(SystemExit, match="2"):
        main()
    assert f"{options.split()[1]} is not a " in capsys.readouterr().err


@pytest.mark.parametrize("options", ["--validators 3", "--followers 241", "--shared-mbit -1"])
def test_agreement_benchmark_rejects_invalid_option_and_names_the_value(
    options: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit, match="2"):
        agreement.parse_arguments(options.split())
    assert f"{options.replace(' ', ' is ')}, but must" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.simulation
def test_taps_take_longer_on_a_shared_channel() -> None:
    separate, shared = (agreement.measure_traffic(4, 2, mbit) for mbit in (0, 1))
    assert 0 < separate["median_tap_ms"] < shared["median_tap_ms"] < agreement.TAP_WAIT_MS_MAX


@pytest.mark.process
@pytest.mark.slow
def test_runtime_benchmark_measures_the_largest_table_and_fails_if_it_misses_its_target() -> None:
    program = "from bench import runtime; runtime.BET_P99_US_MAX = 0; runtime.main()"
    process = subprocess.run(
        [sys.executable, "-c", program, "--json"],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    result = json.loads(process.stdout)
    assert process.returncode == 1
    assert f"bet_p99_us is {result['bet_p99_us']:g}, but" in process.stderr
    assert 0 < result["bet_p50_us"] <= result["bet_p99_us"]
    assert result["sessions"] == 1_000
    assert result["players"] == 1_000
    assert result["block_operations"] == 1_000


@pytest.mark.process
@pytest.mark.parametrize("has_launcher", [False, True])
def test_startup_benchmark_stops_an_app_that_has_a_child(
    tmp_path: Path, *, has_launcher: bool
) -> None:
    python, outlived = (sys.executable, "-P", "-c"), tmp_path / "outlived"
    launcher = (*python, LAUNCHER) if has_launcher else ()
    measure_until_link(*launcher, *python, APP_WITH_A_CHILD, outlived)
    assert not outlived.exists()


def test_benchmark_exits_only_beyond_a_target_and_names_each_miss() -> None:
    exit_if_missed(Target("met", 2, 2))
    with pytest.raises(SystemExit) as raised:
        exit_if_missed(Target("ratio", 2.01, 2), Target("met", 1, 2), Target("bytes", 9, 8))
    assert str(raised.value).splitlines() == [
        "missed a target: ratio is 2.01, but must be at most 2",
        "missed a target: bytes is 9, but must be at most 8",
    ]


def test_commit_benchmark_limits_the_costs_only_of_single_bets() -> None:
    costs = {"refused": 0, "frames_per_op": 34, "commits_per_op": 12, "signatures_per_op": 30}
    result = {"clients": 1, "peers": {}, **costs}
    exit_if_missed(*find_targets(parse_arguments([]), result))
    with pytest.raises(SystemExit, match=r"^missed a target: frames_per_op is 34, .* 32$"):
        exit_if_missed(*find_targets(parse_arguments(["--clients=1", "--rate=5"]), result))


@pytest.mark.simulation
@pytest.mark.slow
def test_latency_benchmark_fails_if_the_dice_take_too_many_delays(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sys, "argv", ["latency", "--nodes=2", "--links=direct", "--rolls=1"])
    monkeypatch.setattr(latency, "DICE_DELAYS_MAX", 1)
    with pytest.raises(SystemExit, match="missed a target: tap_to_dice is "):
        latency.main()


def play_workload(name: str, clients: int) -> list[Operation]:
    """Return 5,000 operations of a node's clients, after checking that the game accepts each."""
    state = GameState.genesis(PARAMS, 4)
    state.begin_block(1, 1, can_close=False)
    for session in range(SESSIONS):
        state.apply(0, CreateSession(CRAPS), session)
        state.apply(0, Sit(session), session)
    sources = WORKLOADS[name](clients, state.session_in(0).rules, 1)
    operations = [next(sources[turn % clients]) for turn in range(5_000)]
    assert [each for each in operations if state.apply(0, each, 0).code] == []
    return operations


@pytest.mark.parametrize("clients", [1, 64, 512, 1_024])
def test_varied_workload_makes_every_bet_and_fits_no_cache(clients: int) -> None:
    bets = {each for each in play_workload("varied", clients) if isinstance(each, PlaceBet)}
    assert {(bet.kind, bet.number) for bet in bets} == {*VARIED_BETS}
    assert len(bets) > ENCODING_CACHE_SIZE


@pytest.mark.parametrize(("clients", "bets"), [(64, 64), (512, 96)])
def test_repeated_workload_has_two_operations_for_each_bet(clients: int, bets: int) -> None:
    assert len({*play_workload("repeated", clients)}) == 2 * bets


def test_clients_are_distributed_evenly_over_nodes() -> None:
    assert distribute_clients(256, 4) == [64] * 4
    assert distribute_clients(6, 4) == [2, 2, 1, 1]
    assert distribute_clients(1, 4) == [1, 0, 0, 0]


def test_quantile_returns_nearest_rank_value_or_zero_for_empty_input() -> None:
    values = [float(i) for i in range(1, 101)]
    assert [quantile(values, rank) for rank in (1, 500, 990, 1000)] == [1.0, 50.0, 99.0, 100.0]
    assert quantile([7.0], 990) == 7.0
    assert quantile([], 500) == 0.0


def test_merge_results_combines_latencies_and_refusals_of_all_nodes() -> None:
    nodes = [
        {"latencies_us": [1000.0, 3000.0], "refused": 1},
        {"latencies_us": [2000.0], "refused": 0},
    ]
    assert merge_results(nodes, 2) == {
        "operations": 3, "ops_per_s": 1.5, "p50_ms": 2.0, "p99_ms": 3.0, "refused": 1,
    }  # fmt: skip


def test_medians_are_computed_separately_for_each_field() -> None:
    runs = [
        {"a": 1, "b": 9.0, "c": "x"},
        {"a": 3, "b": 7.0, "c": "x"},
        {"a": 2, "b": 8.0, "c": "x"},
    ]
    assert medians(runs) == {"a": 2, "b": 8.0, "c": "x"}


def test_fsync_probe_removes_its_temporary_file(tmp_path: Path) -> None:
    assert probe_fsync_ms(tmp_path, 5) >= 0
    assert list(tmp_path.iterdir()) == []


@pytest.mark.process
@pytest.mark.slow
def test_proofs_benchmark_keeps_a_bet_proof_under_16_kib_across_three_epochs() -> None:
    result = run_benchmark("bench.proofs", "--blocks", "60")
    assert result["bundle_bytes"] < 16 << 10  # type: ignore[operator]
    assert result["epochs"] == 3
    assert result["bundle_max_seals"] >= 5  # type: ignore[operator]
