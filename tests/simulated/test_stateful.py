"""Stateful property test: Hypothesis drives the simulator with bets and faults.

Each step is also recorded as a scenario entry with a distinct time. A failure can therefore be
saved as a scenario file that `netsim run` reproduces exactly.
"""

import os
from pathlib import Path
from typing import ClassVar, override

import pytest
from click.testing import CliRunner
from hypothesis import HealthCheck, Phase, settings, strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from msgspec.structs import replace

from netsim.cli import cli
from netsim.model.determinism import determinism_guard
from netsim.model.distributions import ClockJump, Duration, DurationDistribution, Window
from netsim.runner.shrink import shrink
from netsim.runner.simulate import merge_results, simulate
from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.toml_format import format_scenario
from netsim.tiers.core.run import CoreTierRun
from netsim.tiers.faults import Injection
from tests.planted.bugs import BUGS, planted

EXAMPLES = int(os.environ.get("NETSIM_EXAMPLES", "12"))
"""Number of examples to generate. Setting NETSIM_EXAMPLES also randomizes them."""
STEPS = 30
RUNS_MAX = 200
"""Maximum number of runs to spend on shrinking a failing scenario."""
PLANTED_BUG = "free-chip"
"""The planted bug with which the search itself is tested."""
END_MS = 20_000
"""Virtual time at which all faults are healed."""
SEATED_MS = 700
STRATEGIES = (
    "silent", "equivocator", "forking-leader", "selective-proposer", "block-corrupter",
    "random-voter", "sync-liar", "delayer", "vote-withholder", "share-withholder", "false-sharer",
    "time-liar", "flooder", "thief", "double-bettor",
)  # fmt: skip
BETS = ((1, 0, 10), (2, 0, 10), (16, 0, 5), (9, 6, 12), (9, 4, 5), (17, 8, 1), (21, 66, 1),
        (3, 0, 5), (5, 0, 10), (12, 10, 40))  # fmt: skip
NODES = st.integers(0, 3)
DURATIONS_MS = st.sampled_from((20, 200, 1_000, 4_000))


class ViolationFoundError(Exception):
    """An invariant was violated in the run with this scenario and seed."""

    def __init__(self, text: str, scenario: s.Scenario, seed: int) -> None:
        super().__init__(text)
        self.scenario, self.seed = scenario, seed


class TableMachine(RuleBasedStateMachine):
    """A simulated craps table, with one rule for each kind of operation and fault."""

    output_dir: ClassVar[Path] = Path("runs")
    """Directory in which a failing scenario is saved."""

    def __init__(self) -> None:
        """Create the machine. The simulation starts in `start`."""
        super().__init__()
        self.scenario: s.Scenario
        self.run: CoreTierRun | None = None
        self.has_failed = False

    @initialize(
        n=st.sampled_from((4, 5)),
        byzantine=st.none() | st.tuples(st.sampled_from(STRATEGIES), NODES),
        loss=st.sampled_from((0, 0.1)),
        seed=st.integers(0, 3),
    )
    def start(self, n: int, byzantine: tuple[str, int] | None, loss: float, seed: int) -> None:
        """Start the simulation and seat all players."""
        operations = [
            s.ScriptedOperation(at=Duration(100_000), node=node, command="open") for node in (0, 1)
        ]
        operations += [
            s.ScriptedOperation(at=Duration((500 + node) * 1_000), node=node, command="sit")
            for node in range(n)
        ]
        # A Byzantine node has no player, and a skipped operation makes a run inconclusive.
        operations = [each for each in operations if not byzantine or each.node != byzantine[1]]
        scenario = s.Scenario(
            name="stateful",
            seed=seed,
            duration=Duration(END_MS * 1_000),
            nodes=s.NodesSection(count=n),
            link=s.LinkSection(loss=loss),
            workload=s.WorkloadSection(kind="idle"),
            operation=tuple(operations),
            byzantine=()
            if byzantine is None
            else (s.Byzantine(strategy=byzantine[0], nodes=(byzantine[1],)),),
        )
        self.scenario = parse_scenario(format_scenario(scenario))
        with determinism_guard():
            self.run = CoreTierRun(resolve(self.scenario, seed), seed)
            self.run.advance(SEATED_MS)

    # Steps. Each operation or fault takes one millisecond of virtual time.

    @property
    def table(self) -> CoreTierRun:
        """The running simulation. Available after `start`."""
        assert self.run is not None, "start() must be called first"
        return self.run

    @property
    def next_ms(self) -> int:
        """The virtual time of the next step."""
        return self.table.network.now_ms + 1

    def advance_to(self, until_ms: int) -> None:
        """Advance to `until_ms`, but leave enough time before `END_MS` for all steps."""
        with determinism_guard():
            self.table.advance(min(until_ms, END_MS - STEPS))

    def submit_operation(self, operation: s.ScriptedOperation) -> None:
        """Add an operation to the scenario and submit it, unless its node is faulty."""
        if operation.node in self.table.faulty:
            return
        self.scenario = replace(self.scenario, operation=(*self.scenario.operation, operation))
        self.table._players.schedule(operation)
        self.advance_to(operation.at.ms)

    def inject_fault(self, fault: s.AnyFault) -> None:
        """Add a fault to the scenario and inject it."""
        self.scenario = replace(self.scenario, fault=(*self.scenario.fault, fault))
        self.table._injector.schedule(Injection(len(self.table.scenario.fault), fault))
        self.advance_to(fault.at.first_us // 1_000)

    @property
    def now(self) -> Window:
        """The start time for a fault that is injected in the next step."""
        return Window(self.next_ms * 1_000, self.next_ms * 1_000)

    def has_time_left(self) -> bool:
        """Return True if there is time for another step."""
        return self.run is None or self.next_ms < END_MS - STEPS

    @precondition(has_time_left)
    @rule(node=NODES, bet=st.sampled_from(BETS))
    def bet(self, node: int, bet: tuple[int, int, int]) -> None:
        """Place a bet."""
        kind, number, chips = bet
        at = Duration(self.next_ms * 1_000)
        self.submit_operation(
            s.ScriptedOperation(
                at=at, node=node, command="bet", kind=kind, number=number, chips=chips
            )
        )

    @precondition(has_time_left)
    @rule(node=NODES, bet=st.sampled_from(BETS))
    def take_down(self, node: int, bet: tuple[int, int, int]) -> None:
        """Take a bet down."""
        at = Duration(self.next_ms * 1_000)
        self.submit_operation(
            s.ScriptedOperation(at=at, node=node, command="take-down", kind=bet[0], number=bet[1])
        )

    @precondition(has_time_left)
    @rule(node=NODES, command=st.sampled_from(("ready", "roll", "roll", "roll", "leave", "sit")))
    def send_command(self, node: int, command: str) -> None:
        """Submit a command without arguments. A roll is submitted by the current shooter."""
        if command == "roll":
            games = self.table.cluster.replicas[0].final.game
            shooter = games.shooter(0) if games.sessions else None
            node = node if shooter is None else shooter
        self.submit_operation(
            s.ScriptedOperation(at=Duration(self.next_ms * 1_000), node=node, command=command)  # type: ignore[arg-type]
        )

    @rule(ms=st.sampled_from((5, 50, 300, 1_000, 3_000)))
    def wait(self, ms: int) -> None:
        """Advance virtual time."""
        self.advance_to(self.table.network.now_ms + ms)

    @precondition(has_time_left)
    @rule(node=NODES, effects=st.integers(0, 7), ms=DURATIONS_MS)
    def crash(self, node: int, effects: int, ms: int) -> None:
        """Crash a node after `effects` more effects, and restart it after `ms`."""
        duration = DurationDistribution(str(Duration(ms * 1_000)))
        self.inject_fault(s.Crash(at=self.now, duration=duration, nodes=(node,), effects=effects))

    @precondition(has_time_left)
    @rule(first=NODES, second=NODES, oneway=st.booleans(), ms=DURATIONS_MS)
    def partition(self, first: int, second: int, oneway: bool, ms: int) -> None:
        """Partition one or two nodes from the rest, in one direction or both."""
        minority = tuple(sorted({first, second}))
        majority = tuple(node for node in range(self.scenario.table_size) if node not in minority)
        duration = DurationDistribution(str(Duration(ms * 1_000)))
        self.inject_fault(
            s.Partition(at=self.now, duration=duration, groups=(minority, majority), oneway=oneway)
        )

    @precondition(has_time_left)
    @rule(node=NODES, ms=DURATIONS_MS)
    def pause(self, node: int, ms: int) -> None:
        """Suspend a node's process for `ms`."""
        self.inject_fault(
            s.Pause(
                at=self.now, duration=DurationDistribution(str(Duration(ms * 1_000))), nodes=(node,)
            )
        )

    @precondition(has_time_left)
    @rule(node=NODES, step=st.sampled_from((-3_600, -5, 3, 3_600)), ms=DURATIONS_MS)
    def jump_clock(self, node: int, step: int, ms: int) -> None:
        """Offset a node's clock by `step` seconds for `ms`."""
        duration, jump = (
            DurationDistribution(str(Duration(ms * 1_000))),
            ClockJump(step * 1_000_000),
        )
        self.inject_fault(s.ClockStep(at=self.now, duration=duration, nodes=(node,), step=jump))

    @precondition(has_time_left)
    @rule(loss=st.sampled_from((0, 0.4)), duplication=st.sampled_from((0, 0.3)), ms=DURATIONS_MS)
    def degrade_links(self, loss: float, duplication: float, ms: int) -> None:
        """Make all links drop, duplicate and replay frames for `ms`."""
        if not (loss or duplication):  # A saved scenario cannot have a fault that changes nothing.
            return
        duration = DurationDistribution(str(Duration(ms * 1_000)))
        self.inject_fault(
            s.DegradedLinks(
                at=self.now,
                duration=duration,
                loss=loss,
                duplication=duplication,
                replay=duplication,
            )
        )

    # Invariants.

    @invariant()
    def check_no_violation(self) -> None:
        """Raise `ViolationFoundError` if the simulator has detected a violation."""
        violation = None if self.run is None else self.run.violation
        if violation is None:
            return
        self.has_failed = True
        assert self.scenario.seed is not None, "start() sets the seed"
        raise ViolationFoundError(violation.text, self.scenario, self.scenario.seed)

    @override
    def teardown(self) -> None:
        """Heal all faults and check that all nodes converge on the same state."""
        if self.run is None or self.has_failed:
            return
        with determinism_guard():
            until_ms = END_MS
            while not self.run.is_done:
                self.run.advance(until_ms)
                until_ms += 1_000
        self.check_no_violation()


def search(examples: int, runs_max: int) -> None:
    """Run `examples` examples. On a violation, shrink the scenario, save it and fail."""
    search_settings = settings(
        max_examples=examples,
        stateful_step_count=STEPS,
        deadline=None,
        derandomize="NETSIM_EXAMPLES" not in os.environ,
        database=None,
        print_blob=False,
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
        # Shrinking the scenario is faster than Hypothesis's own shrinking.
        phases=(Phase.generate,),
    )
    try:
        run_state_machine_as_test(TableMachine, settings=search_settings)
    except ViolationFoundError as error:
        shrunk = shrink(error.scenario, error.seed, runs_max=runs_max)
        if shrunk is None:
            raise
        path = TableMachine.output_dir / f"stateful-{shrunk.outcome.violations[0].rule}.toml"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(format_scenario(shrunk.scenario).encode())
        pytest.fail(f"{shrunk.outcome.violations[0].text}: netsim run {path}")


@pytest.mark.slow
def test_random_operations_and_faults_violate_no_invariant() -> None:
    search(EXAMPLES, RUNS_MAX)


@pytest.mark.slow
def test_planted_bug_is_shrunk_to_scenario_file_that_netsim_run_reproduces(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    [bug] = [bug for bug in BUGS if bug.name == PLANTED_BUG]
    monkeypatch.setattr(TableMachine, "output_dir", tmp_path)
    with planted(bug), pytest.raises(pytest.fail.Exception, match="netsim run") as failure:
        search(60, 120)
    [path] = tmp_path.iterdir()
    assert str(failure.value).endswith(f"netsim run {path}")
    saved = parse_scenario(path.read_text(encoding="utf-8"))
    # The scenario was shrunk from the seating operations plus up to 30 steps.
    assert len(saved.operation) + len(saved.fault) <= saved.table_size + 3
    command = ["run", str(path), "--no-save"]
    with planted(bug):
        result = CliRunner().invoke(cli, command)
    assert result.exit_code == 1
    assert str(failure.value).partition(": netsim run")[0] in result.stdout
    assert CliRunner().invoke(cli, command).exit_code == 0


@pytest.mark.slow
def test_saved_scenario_reproduces_step_by_step_run_exactly() -> None:
    machine = TableMachine()
    machine.start(5, ("flooder", 3), 0.1, 2)
    for node in range(5):
        machine.bet(node, BETS[node % 2])
        machine.send_command(node, "ready")
    machine.partition(1, 2, True, 1_000)
    machine.crash(0, 3, 200)
    machine.wait(1_000)
    machine.degrade_links(0.4, 0.3, 4_000)
    machine.jump_clock(4, 3, 1_000)
    machine.send_command(0, "roll")
    machine.pause(2, 1_000)
    machine.teardown()
    outcome, rerun = simulate(machine.scenario, 2)
    assert outcome.verdict == "ok"
    stepped = merge_results(rerun, [machine.table.result()])
    assert outcome.counters == stepped.counters
    assert outcome.digest == stepped.digest
