"""Plug-ins and the public API, including the examples in `docs/how-to/extend-netsim.md`."""

import json
import re
import runpy
import shlex
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TypeAlias

import pytest

from netsim import Outcome, PluginError, ScenarioError, parse_scenario, simulate
from netsim.__main__ import main
from netsim.cli import EXIT_USAGE
from netsim.runner.simulate import simulate as simulate_with_options
from netsim.runner.sweep import run_seed

Netsim: TypeAlias = Callable[[str], tuple[object, str]]

GUIDE = (Path(__file__).parents[3] / "docs/how-to/extend-netsim.md").read_text("utf-8")
COMMANDS = re.findall(r"^netsim (.*)$", GUIDE, re.MULTILINE)
SHORT = 'name = "short"\nduration = "2s"\n'
ATTACKED = SHORT + '[[byzantine]]\nstrategy = "mine"\n'
PLAYED = SHORT + '[workload]\nplayers = ["mine"]\n'
FAILS_AT_ONCE = """
class Mine(Invariant):
    def on_block(self, table, node, result):
        print("not a result")
        assert False, "no blocks"
"""


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in a directory that holds the files of the guide."""
    monkeypatch.chdir(tmp_path)
    for text, name in re.findall(r"^```\w+\n(# (\S+)\n.*?)^```", GUIDE, re.DOTALL | re.MULTILINE):
        Path(name).write_text(text, "utf-8")
    Path("short.toml").write_text(SHORT, "utf-8")


@pytest.fixture
def netsim(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Netsim:
    """Return a function that runs a command, and returns its exit code and its output or error."""

    def run(line: str) -> tuple[object, str]:
        monkeypatch.setattr(sys, "argv", ["netsim", *shlex.split(line)])
        with pytest.raises(SystemExit) as exit_info:
            main()
        out, err = capsys.readouterr()
        return exit_info.value.code, out or err

    return run


def write_plugin(code: str, name: str = "own.py") -> str:
    """Write a plug-in in which line 1 of `code` is line 1 of the file, if that line is empty."""
    Path(name).write_text(f"import time; from netsim import *; {code}", "utf-8")
    return name


def run_briefly(text: str, code: str) -> Outcome:
    return simulate_with_options(parse_scenario(text, [write_plugin(code)]), 1, until_ms=1_100)[0]


@pytest.mark.slow
@pytest.mark.simulation
def test_guide_finds_replays_and_shrinks_a_planted_bug(netsim: Netsim) -> None:
    passing, _, failing, replay, shrink = COMMANDS
    code, out = netsim(failing)
    assert code == 1
    assert re.search(r"prompt-conviction: node \d .* \(checks.py, line 17\)", out)
    token = out.split()[-1]
    assert netsim(replay.replace("TOKEN", token))[0] == 1
    code, out = netsim(shrink.replace("TOKEN", token))
    assert code == 1
    assert out.startswith("0 faults left")
    (shrunk,) = Path().glob("shrunk-prompt-conviction.*.toml")
    assert 'strategy = "two-votes"' in shrunk.read_text("utf-8")
    assert netsim(f"run {shrunk} {shrink[shrink.index('--plugin') :]}")[0] == 1
    code, out = netsim(f"run {shrunk}")
    assert code == EXIT_USAGE
    assert "needs the plug-in attack.py" in out
    assert netsim(passing)[0] == 0  # The bug has been removed again.


@pytest.mark.process
def test_pytest_example_of_the_guide_passes() -> None:
    tests = runpy.run_path("test_mine.py")
    tests["test_double_voter_is_convicted"](3)
    tests["test_invariant_detects_a_missing_conviction"]()


def test_guide_imports_only_public_names_except_for_the_target_of_its_patch() -> None:
    imports = re.findall(r"^from (\S+) import (.*)", GUIDE, re.MULTILINE)
    assert [names for module, names in imports if module != "netsim"] == ["EvidencePool"]
    assert "table.replicas" not in GUIDE


@pytest.mark.process
def test_sweep_of_the_guide_uses_plugins_in_its_workers(netsim: Netsim) -> None:
    code, out = netsim(f"{COMMANDS[1]} --jobs 2")
    assert code == 0
    assert "strategy two-votes 2" in " ".join(out.split())
    assert re.search(r"second_votes\s+[1-9]", out)


COUNTING = """
ticks, turns, sends, misses = EventCounter(), EventCounter(), EventCounter(), EventCounter()
class Ticker(Invariant):
    def on_tick(self, table): ticks.add(table.now_ms < 1_500)
class Player(Behavior):
    def next_operations(self, replica): return turns.add(2) or []
class Mine(Strategy):
    def on_send(self, adversary, send): return sends.add() or [send, send]
"""
COUNTED = SHORT + 'workload = {players = ["player"]}\nliveness = {rolls = 0}\n'


@pytest.mark.process
@pytest.mark.parametrize("tier", ["core", "node"])
def test_counters_add_up_over_tables_and_workers_and_start_fresh(tier: str) -> None:
    text = f'{COUNTED}tier = "{tier}"\nnodes = {{count = 2, table_size = 1}}'
    scenario = parse_scenario(text, [write_plugin(COUNTING)])
    for jobs in (1, 2):
        counters = simulate_with_options(scenario, 1, jobs=jobs, until_ms=1_100)[0].counters
        assert (counters["ticks"], counters["misses"]) == (2, 0)
        assert counters["turns"] >= 4


@pytest.mark.process
def test_counter_that_stays_zero_is_listed_and_fails_an_expectation(netsim: Netsim) -> None:
    text = COUNTED + 'byzantine = [{strategy = "mine"}]\n[expect]\nbets = 0\nrolls = 0\ncounters = '
    options = f"--plugin {write_plugin(COUNTING)}"
    Path("short.toml").write_text(text + '["ticks", "turns", "sends"]', "utf-8")
    code, out = netsim(f"run short.toml --seed 1 {options}")
    assert code == 0
    assert "never reached: misses\n" in out
    assert (
        out.splitlines()[3:5] == netsim(f"replay {out.split()[-1]} {options}")[1].splitlines()[3:5]
    )
    Path("short.toml").write_text(text + '["misses"]', "utf-8")
    for command in ("run short.toml --seed 1", "sweep short.toml --seeds 1"):
        code, out = netsim(f"{command} {options}")
        assert code == 2
        assert re.search(r"never reached: misses\b", out)
    Path("short.toml").write_text(text + '["tick"]', "utf-8")
    code, out = netsim(f"run short.toml {options}")
    assert code == EXIT_USAGE
    assert re.search(r"line 9: 'tick' is not one of .* ticks", out)


QUIET = SHORT + "liveness.rolls = 0\nexpect.bets = 0\nexpect.rolls = 0\n"
UNCALLED_PATCH = """
from node.results.result_exchange import ResultExchange

def patch(patcher):
    patcher.patch(ResultExchange, "supplied", lambda *_args: [])
"""
LIBRARY = """
class Mine(Strategy):
    def on_send(self, adversary, send): return [send, send]
class Other(Mine): pass
"""


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("keys", "code", "unused"),
    [
        ("", LIBRARY, ["strategy mine", "strategy other"]),
        ('byzantine = [{strategy = "mine"}]', LIBRARY, ["strategy other"]),
        ("", "\nclass Mine(Behavior): pass", ["behavior mine"]),
        (
            'workload.players = ["random", "random", "random", "mine"]\n'
            'byzantine = [{strategy = "silent", nodes = [3]}]',
            "\nclass Mine(Behavior): pass",
            ["behavior mine"],
        ),
        ("", "\nclass Mine(Invariant):\n def check(self): assert False", ["invariant mine"]),
        ("", UNCALLED_PATCH, ["patch supplied"]),
    ],
    ids=["no attack", "one attack", "no player", "faulty player", "no hook", "no call"],
)
def test_class_that_a_run_does_not_use_makes_it_inconclusive(
    keys: str, code: str, unused: list[str]
) -> None:
    outcome = simulate(parse_scenario(QUIET + keys, [write_plugin(code)]), 1)
    assert outcome.verdict == "unknown"
    assert [re.findall(r"plug-in's (\w+ \w+)", text)[0] for text in outcome.missing] == unused


@pytest.mark.simulation
@pytest.mark.parametrize(
    "keys",
    [
        'byzantine = [{strategy = ["mine", "other"]}]',
        'byzantine = [{strategy = "mine"}]\nexpect.plugins_used = false',
    ],
    ids=["drawn", "allowed"],
)
def test_run_that_may_leave_a_strategy_unused_names_it(keys: str, netsim: Netsim) -> None:
    Path("short.toml").write_text(QUIET + keys, "utf-8")
    code, out = netsim(f"run short.toml --seed 1 --no-save --plugin {write_plugin(LIBRARY)}")
    assert code == 0
    assert re.match(r"short seed 1: ok, but it did not use strategy \w+\n", out)


@pytest.mark.process
def test_table_workers_run_the_code_as_loaded_and_may_print() -> None:
    text = SHORT + "[nodes]\ncount = 2\ntable_size = 1\n"
    scenario = parse_scenario(text, [write_plugin(FAILS_AT_ONCE)])
    Path("own.py").unlink()
    outcome, _ = simulate_with_options(scenario, 1, jobs=2)
    assert [violation.rule for violation in outcome.violations] == ["mine", "mine"]
    assert outcome.token == simulate(scenario, 1).token


@pytest.mark.simulation
def test_token_needs_its_plugins_unchanged_except_for_line_endings(netsim: Netsim) -> None:
    path = Path(write_plugin(FAILS_AT_ONCE))
    token = json.loads(netsim("run short.toml --seed 1 --json --plugin own.py")[1])["token"]
    assert re.search(r":own\.py\.\w+$", token)
    path.write_text(path.read_text("utf-8"), "utf-8", newline="\r\n")
    assert netsim(f"replay {token} --plugin own.py --record recorded")[0] == 1
    write_plugin(FAILS_AT_ONCE + "# edited")
    for command in ("replay", "shrink"):
        for option, reason in (("", "needs the plug-in own.py"), ("--plugin own.py", "changed")):
            code, out = netsim(f"{command} {token} {option}")
            assert code == EXIT_USAGE
            assert reason in out


@pytest.mark.slow
@pytest.mark.simulation
def test_shrunk_scenario_expects_only_what_it_covers(netsim: Netsim) -> None:
    faults = 'fault = [{kind = "pause", at = "10ms", for = "10ms"}]\n'
    text = f'{SHORT}{faults}expect = {{counters = ["pauses", "blocks"], bets = 99, rolls = 99}}'
    counting = "\nblocks = EventCounter()" + FAILS_AT_ONCE + "class Unused(Strategy): pass"
    token = run_briefly(text, counting.replace('print("not a result")', "blocks.add()")).token
    shrunk = json.loads(netsim(f"shrink {token} --runs-max 2 --json --plugin own.py")[1])
    assert (shrunk["faults"], shrunk["counters"]["blocks"]) == (0, 1)
    assert 'counters = ["blocks"]' in Path(shrunk["file"]).read_text("utf-8")
    rerun = json.loads(netsim(f"run {shrunk['file']} --json --plugin own.py")[1])
    assert rerun["token"] == shrunk["token"]
    write_plugin(counting.replace('assert False, "no blocks"', "blocks.add()"))  # The bug is fixed.
    assert netsim(f"run {shrunk['file']} --plugin own.py")[0] == 0


@pytest.mark.simulation
def test_report_has_the_docstring_and_a_replay_command_that_works(netsim: Netsim) -> None:
    documented = FAILS_AT_ONCE.replace(":\n", ':\n    """Blocks are\n    bad.\n\n    Why."""\n', 1)
    plugins = f"--plugin {write_plugin(documented)} --plugin players.py"
    directory = json.loads(netsim(f"run short.toml --seed 1 --json {plugins}")[1])["run"]
    html = Path(netsim(f"report {Path(directory).as_posix()}")[1].strip()).read_text("utf-8")
    assert '"Blocks are bad."' in html
    (command,) = re.findall(r'"netsim (replay [^"]+)"', html)
    assert netsim(command)[0] == 1


def test_simulate_explains_that_a_name_is_not_a_scenario() -> None:
    with pytest.raises(TypeError, match=r"load_scenario\('party'\)"):
        simulate("party", 1)  # type: ignore[arg-type]


@pytest.mark.slow
@pytest.mark.simulation
def test_nullify_vote_needs_no_hash() -> None:
    code = """
class Mine(Strategy):
    def on_send(self, adversary, send):
        vote = read_vote(send.frame)
        if vote is None or vote.kind != VoteKind.FINALIZE:
            return [send]
        return [send, Send(None, adversary.vote(VoteKind.NULLIFY, vote.view))]
"""
    outcome = simulate(parse_scenario(ATTACKED, [write_plugin(code)]), 1)
    assert outcome.counters["convicted_for_votes"] == 1


@pytest.mark.simulation
def test_replay_reports_the_violation_of_an_added_invariant(netsim: Netsim) -> None:
    token = simulate_with_options(parse_scenario(SHORT), 1, until_ms=1)[0].token
    assert netsim(f"replay {token} --plugin {write_plugin(FAILS_AT_ONCE)}")[0] == 1


def test_worker_that_cannot_load_a_plugin_reports_the_reason() -> None:
    (violation,) = run_seed(SHORT, 1, {"own.py": "import nowhere"})["violations"]
    assert violation["rule"] == "plugin"
    assert "own.py, line 1: ModuleNotFoundError" in violation["text"]


def test_scenario_cannot_load_the_plugin_that_it_names() -> None:
    write_plugin("open('ran', 'x').close()")
    with pytest.raises(PluginError, match=r"needs the plug-in own\.py"):
        parse_scenario(SHORT + 'plugins = ["own.py"]')
    with pytest.raises(ScenarioError, match=r"line 3: .* is not a plug-in name"):
        parse_scenario(SHORT + 'plugins = [{name = "own.py", source = "1"}]')
    assert not Path("ran").exists()


@pytest.mark.simulation
def test_assert_ok_fails_with_the_violation_and_the_token() -> None:
    outcome = run_briefly(SHORT, FAILS_AT_ONCE)
    with pytest.raises(AssertionError, match=r"mine: no blocks \(own.py, line 5\)\n  replay nets"):
        outcome.assert_ok()
    with pytest.raises(AssertionError, match="missing: the end of the run"):
        run_briefly(SHORT, "unused = EventCounter()").assert_ok()


@pytest.mark.slow
@pytest.mark.simulation
def test_invariant_sees_only_honest_nodes_and_the_end_of_the_run() -> None:
    code = """
class Mine(Invariant):
    def __init__(self): self.nodes = set()
    def on_effect(self, table, node, effect): self.nodes.add(node)
    def on_end(self, table): assert False, (sorted(self.nodes), list(table.replicas))
"""
    text = SHORT + '[workload]\nkind = "idle"\n[[byzantine]]\nstrategy = "thief"\nnodes = [1]'
    (violation,) = simulate(parse_scenario(text, [write_plugin(code)]), 1).violations
    assert violation.text.startswith("mine: ([0, 2, 3], [0, 2, 3])")


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("hook", "expected"),
    [
        ("on_block(self, table, node, result): assert not result.actions", "mine-only: an"),
        ("on_tick(self, table): assert False, list(table.replicas)", "mine-only: [0]"),
        ("on_end(self, table): 1 / 0", "plugin: MineOnly.on_end failed"),
    ],
)
def test_node_tier_runs_behaviors_and_invariants(hook: str, expected: str) -> None:
    code = f"""
from node.game.operations import CreateSession
class Mine(Behavior):
    def next_operations(self, replica): return [] if replica.final.height else [CreateSession(1)]
class MineOnly(Invariant):
    def {hook}
"""
    text = f'tier = "node"\n{PLAYED}[nodes]\ncount = 1\n[liveness]\nrolls = 0'
    (violation,) = simulate(parse_scenario(text, [write_plugin(code)]), 1).violations
    assert violation.text.startswith(expected)


def test_process_tier_rejects_plugins() -> None:
    with pytest.raises(PluginError, match="need tier core or node"):
        parse_scenario(f'tier = "process"\n{SHORT}', ["checks.py"])


@pytest.mark.simulation
def test_behaviors_are_assigned_in_turn_and_global_variables_start_fresh() -> None:
    code = """
slots = []
class Mine(Behavior):
    def __init__(self, slot, *rest): slots.append(slot)
class Count(Invariant):
    def __init__(self): assert False, slots
"""
    scenario = parse_scenario(PLAYED.replace('"mine"', '"random", "mine"'), [write_plugin(code)])
    for seed in (1, 2):
        assert simulate(scenario, seed).violations[0].text.startswith("count: [1, 3] ")


@pytest.mark.parametrize(
    ("text", "base", "method", "reason"),
    [
        (SHORT, "Invariant", "on_tick(*_): 1 / 0", "own.py, line 3: ZeroDivisionError"),
        (SHORT, "Invariant", "on_effect(*_): return False", "must return None; use assert"),
        (SHORT, "Invariant", "on_effect(*_): EventCounter().add()", "must be a global variable"),
        (SHORT, "Invariant", "on_effect(*_): a.add(-1)\na = EventCounter()", "cannot count -1"),
        (SHORT, "Invariant", "on_effect(*_): time.time()", "time.time is nondeterministic"),
        (ATTACKED, "Strategy", "__init__(_): assert False", "line 3: AssertionError"),
        (ATTACKED, "Strategy", "on_send(*_): pass", "returned None, but must return a list"),
        (ATTACKED, "Strategy", "on_send(*_): yield Send(9, b'x')", "is not a Send"),
        (ATTACKED, "Strategy", "on_receive(*_): yield Send(0, b'')", "is not a Send"),
        (ATTACKED, "Strategy", "on_send(_, a, s): a.vote(2, 1, b'')", "32 bytes, not 0"),
        (PLAYED, "Behavior", "next_operations(*_): return ['roll']", "'roll' is not an operation"),
    ],
)
@pytest.mark.simulation
def test_mistake_in_a_hook_is_attributed_to_the_plugin(
    text: str, base: str, method: str, reason: str
) -> None:
    (violation,) = run_briefly(text, f"\nclass Mine({base}):\n  def {method}").violations
    assert violation.rule == "plugin"
    assert f"Mine.{method.partition('(')[0]} failed" in violation.text
    assert reason in violation.text


@pytest.mark.parametrize(
    ("code", "reason"),
    [
        ("\nclass (", "SyntaxError: invalid syntax (own.py, line 2)"),
        ("\nimport nowhere", "own.py, line 2: ModuleNotFoundError"),
        ("\nclass Silent(Strategy): pass", "the name silent is taken"),
        ("\nrolls = EventCounter()", "the name rolls is taken"),
        ("\nclass Ledger(Invariant): pass", "the name ledger is taken"),
        ("\nclass A(Invariant):\n def on_blok(_): pass", "A.on_blok is not one of the hooks"),
        ("\nclass A:\n def on_block(_): pass", "A must inherit from"),
        ("\nclass A: pass\ndef pach(patcher): pass", "defines no strategy, invariant"),
        ("\nclass A(Invariant): pass\ndef pach(p): pass", "line 3: nothing calls pach"),
        ("\nhits = EventCounter()\ndef plant(p): hits.add()", "nothing calls plant"),
        ("\ndef patch(p): p.patch(time, 'tme', 0)", "time has no attribute 'tme'"),
    ],
)
def test_faulty_plugin_is_rejected_before_the_run(netsim: Netsim, code: str, reason: str) -> None:
    exit_code, out = netsim(f"sweep short.toml --seeds 1 --plugin {write_plugin(code)}")
    assert exit_code == EXIT_USAGE
    assert reason in out


@pytest.mark.simulation
@pytest.mark.parametrize("tier", ["core", pytest.param("node", marks=pytest.mark.slow)])
def test_run_that_ends_in_a_violation_keeps_its_counters(tier: str) -> None:
    text = f'{SHORT}tier = "{tier}"\n[[fault]]\nkind = "crash"\nat = "100ms"\nfor = "200ms"\n'
    outcome = run_briefly(text, "\nclass Mine(Invariant):\n  def on_tick(*_): assert False")
    assert [violation.rule for violation in outcome.violations] == ["mine"]
    assert (outcome.counters["crashes"], outcome.counters["restarts"]) == (1, 1)


@pytest.mark.parametrize("text", [ATTACKED, PLAYED])
def test_unknown_name_is_rejected_with_its_line_and_a_hint(text: str) -> None:
    with pytest.raises(ScenarioError, match=r"line 4: 'mine' is not one of .* --plugin FILE"):
        parse_scenario(text)


def test_missing_misnamed_and_clashing_files_are_rejected() -> None:
    Path("other").mkdir()
    for paths, reason in (
        (["absent.py"], "cannot read the plug-in absent.py"),
        ([write_plugin("", "a b.py")], "is not a plug-in name"),
        ([write_plugin("1"), write_plugin("2", "other/own.py")], "two different plug-ins"),
    ):
        with pytest.raises(PluginError, match=reason):
            parse_scenario(SHORT, paths)
