"""A tester can debug a plug-in, and loses nothing by interrupting a command.

Each plug-in sends the signal to its own process, so that it arrives at a known line.
"""

import json
import logging
import signal
from pathlib import Path
from subprocess import CompletedProcess, Popen

import pytest

from netsim import parse_scenario, simulate
from netsim.runner.simulate import RunInterrupt, simulate as simulate_run
from tests.fork_server import run_module
from tests.netsim.scenarios import fault

SCENARIO = """name = "t"
tier = "{tier}"
duration = "2s"
nodes = {{count = {nodes}, table_size = 2}}
expect = {{bets = 0, rolls = 0}}
liveness.rolls = 0
"""
PLUGIN = """import logging, os, signal, threading, time, traceback, warnings
from netsim import Invariant
class Mine(Invariant):
    def on_tick(self, table):
        {}
"""
PLACE = "interrupted at 1000 ms in Mine.on_tick (own.py, line 5)"
RUN = "run t.toml --seed 7"
both_tiers = pytest.mark.parametrize("tier", ["core", "node"])


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(code: str, tier: str = "core", tables: int = 1, faults: str = "") -> str:
    """Write a plug-in with `code` as its line 5, and a scenario. Return the scenario."""
    text = SCENARIO.format(tier=tier, nodes=2 * tables) + faults
    Path("own.py").write_text(PLUGIN.format(code), "utf-8")
    Path("t.toml").write_text(text, "utf-8")
    return text


def netsim(line: str, typed: str = "") -> CompletedProcess[str]:
    words = ["netsim", *line.split(), "--json", "--plugin", "own.py"]
    return run_module(words, cwd=Path.cwd(), stdin_text=typed)


@pytest.mark.simulation
def test_hook_may_log_but_still_may_not_read_the_clock(caplog: pytest.LogCaptureFixture) -> None:
    text = write("logging.warning('seen'); logging.warning(time.time())")
    [violation] = simulate(parse_scenario(text, ["own.py"]), 7).violations
    assert caplog.record_tuples == [("root", logging.WARNING, "seen")]
    assert "time.time is nondeterministic" in violation.text


@pytest.mark.simulation
def test_rich_may_read_the_environment_in_a_hook() -> None:
    # The tests do not depend on rich, so this reads the environment under its name.
    text = write("exec('dict(os.environ)', {'__name__': 'rich.console', 'os': os})")
    simulate(parse_scenario(text, ["own.py"]), 7).assert_ok()


@pytest.mark.process
@both_tiers
def test_debugger_and_diagnostics_work_and_do_not_change_the_run(tier: str) -> None:
    write("pass", tier)
    plain = json.loads(netsim(RUN).stdout)
    lines = (
        "if table.now_ms > 1000: return",
        "logging.basicConfig(filename='x.log', level=10, format='%(message)s')",
        "logging.debug('logged'); logging.getLogger('mine').exception('caught')",
        "warnings.warn('warned'); traceback.print_stack(limit=1)",
        "breakpoint()",
        "stepped = 1",
    )
    write("\n        ".join(lines), tier)
    run = netsim(RUN, "p table.now_ms + len(os.urandom(234))\nn\nl\nw\nc\n")
    result = json.loads(run.stdout)
    assert (result["verdict"], result["digest"]) == ("ok", plain["digest"])
    assert Path("x.log").read_text("utf-8").startswith("logged\ncaught\n")
    for text in "UserWarning: warned", "line 8, in on_tick", "1234", "-> stepped = 1":
        assert text in run.stderr


@pytest.mark.process
@pytest.mark.parametrize("command", [RUN, "sweep t.toml --seeds 1"])
def test_worker_skips_a_breakpoint_and_says_so(command: str) -> None:
    write("breakpoint()", tables=2)
    run = netsim(f"{command} --jobs 2")
    assert run.returncode == 0
    assert "A worker skips breakpoints" in run.stderr


@pytest.mark.process
@both_tiers
def test_quitting_the_debugger_is_no_violation(tier: str) -> None:
    write("breakpoint()", tier)
    run = netsim(RUN, "q\n")
    assert (run.returncode, json.loads(run.stdout)["violations"]) == (130, [])


@pytest.mark.simulation
def test_interrupted_run_names_its_seed_time_and_line() -> None:
    with pytest.raises(RunInterrupt) as caught:
        simulate(parse_scenario(write("raise KeyboardInterrupt"), ["own.py"]), 7)
    assert str(caught.value) == f"t seed 7: {PLACE}"


@pytest.mark.process
@both_tiers
@pytest.mark.parametrize(("name", "code"), [("SIGINT", 130), ("SIGTERM", 143)])
def test_signal_makes_a_run_print_and_save_its_results(tier: str, name: str, code: int) -> None:
    write(f"signal.raise_signal(signal.{name})", tier)
    run = netsim(RUN)
    result = json.loads(run.stdout)
    assert (run.returncode, run.stderr) == (code, "")
    assert (result["seed"], result["verdict"], result["interruption"]) == (7, "unknown", PLACE)
    assert Path(result["run"], "events.jsonl").stat().st_size


@pytest.mark.process
def test_interrupted_run_keeps_the_violation_of_an_earlier_table() -> None:
    write(
        "os.runs = getattr(os, 'runs', 0) + 1; assert os.runs > 1; signal.raise_signal(2)", tables=2
    )
    result = json.loads(netsim(f"{RUN} --jobs 1").stdout)
    assert (result["verdict"], result["interruption"]) == ("violated", f"table 1 {PLACE}")


@pytest.mark.process
def test_interrupted_shrink_saves_its_smallest_failing_scenario() -> None:
    code = "os.runs = getattr(os, 'runs', 0) + 1; assert os.runs == 3; signal.raise_signal(2)"
    write(code, faults=fault("pause", at="100ms") + fault("pause", at="1500ms"))
    run = netsim(f"shrink {json.loads(netsim(RUN).stdout)['token']}")
    result = json.loads(run.stdout)
    assert (run.returncode, result["faults"]) == (130, 1)
    assert netsim(f"run {result['file']}").returncode == 1


@pytest.mark.process
@pytest.mark.posix("sends SIGINT to another process")
def test_interrupted_sweep_names_the_seed_that_does_not_end() -> None:
    write("os.kill(os.getppid(), signal.SIGINT); threading.Event().wait(60)")
    run = netsim("sweep t.toml --seeds 3..9 --jobs 1")
    assert (run.returncode, json.loads(run.stdout)["unfinished"]) == (2, [3])


@pytest.mark.process
def test_second_interrupt_while_workers_stop_loses_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    def kill(process: Popen[bytes]) -> None:
        process.terminate()
        signal.raise_signal(signal.SIGINT)

    def interrupt(*_args: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(Popen, "kill", kill)
    with pytest.raises(RunInterrupt, match=r"table 0 after \d+ ms"):
        simulate_run(parse_scenario(write("pass", tables=2)), 7, jobs=2, progress=interrupt)
