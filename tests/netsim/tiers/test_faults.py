"""Every fault and attack happens, or the verdict says that it did not. Faults can be aimed."""

import re
import typing
from pathlib import Path

import pytest

from netsim import api
from netsim.byzantine.strategies import STRATEGIES
from netsim.runner.artifacts import save_run
from netsim.runner.report import _read_report, _read_result
from netsim.runner.shrink import shrink
from netsim.runner.simulate import simulate
from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.toml_format import format_scenario
from netsim.tiers.core.run import CoreTierRun
from netsim.tiers.outcome import Outcome
from tests.netsim.scenarios import IDLE, NODE_1, fault, scenario_of
from tests.planted.bugs import BUGS, planted

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

CHEATER = '[[byzantine]]\nstrategy = "scripted"\nnodes = [2]\n'
NEWCOMER = "[nodes]\nnewcomers = 1\n"
RELAY = "[relays]\ncount = 1\nonly = true\n"
PHONE = "[table]\nguests = [1]\n"

KINDS = {
    "degraded-links": "loss = 0.1\n", "partition": NODE_1, "clog": NODE_1,
    "black-hole": f"{NODE_1}mtu = 256\n", "reset": NODE_1, "latency-spike": NODE_1,
    "throttle": NODE_1, "crash": NODE_1, "pause": NODE_1, "slow-host": NODE_1, "clock": NODE_1,
    "full": NODE_1, "lying-disk": NODE_1, "bit-rot": NODE_1, "misdirected-write": NODE_1,
    "wipe": NODE_1, "restore": NODE_1, "version": NODE_1, "join": NEWCOMER, "leave": NODE_1,
    "remove": NODE_1, "end-game": "", "follower-flood": NEWCOMER,
    "degraded-relay": f"loss = 0.1\n{RELAY}",
    "relay-down": RELAY, "relay-disconnect": NODE_1 + RELAY, "faulty-leader": NODE_1,
    "distance": NODE_1, "honest-restore": NODE_1, "omit": CHEATER, "delay": CHEATER,
    "replay": CHEATER, "lie": CHEATER, "refuse-links": CHEATER, "meddle": CHEATER,
    "censor": CHEATER, "faulty-forwarder": NODE_1,
    "closed-lid": NODE_1, "distraction": NODE_1 + PHONE, "gate-crasher": NODE_1 + PHONE,
    "phone-offline": PHONE, "phone-reload": PHONE, "lost-guest": PHONE, "phone-reset": PHONE,
    "lost-computer": f'{NODE_1}[workload]\nbuttons = ["play-again", "continue", "offer"]',
    "accomplices": f'{NODE_1}[workload]\nbuttons = ["play-again", "continue", "offer"]',
    "long-sleep": f'{NODE_1}[workload]\nbuttons = ["play-again", "continue", "offer"]',
    "all-quit": f'{NODE_1}[workload]\nbuttons = ["play-again", "continue", "offer"]',
    "faulty-founder": f'{NODE_1}behavior = "withheld-share"\n[workload]\nroll_every = "7s"',
    "former-house": "[nodes]\ncount = 1\nnewcomers = 1\n",
    "phone-flood": 'phones = [2]\nactions = [10]\ntactics = ["hold-dice"]\n',
}  # fmt: skip
"""The keys and sections with which each kind of fault must happen at a busy table."""
NOT_FOR_A_TIME = {
    "reset", "relay-disconnect", "join", "leave", "remove", "end-game", "bit-rot", "distance",
    "gate-crasher", "lost-computer", "lost-guest", "accomplices",
}  # fmt: skip
FOR_FOUR_NODES = {"join", "faulty-forwarder", "faulty-founder"}


def spans(outcome: Outcome) -> list[tuple[str, tuple[int, ...], int, int]]:
    return [(each.kind, each.nodes, each.start_ms, each.end_ms) for each in outcome.faults]


def kinds_and_tiers() -> list[tuple[str, str]]:
    cases = []
    for kind in typing.get_args(s.AnyFault):
        tag = kind.__struct_config__.tag
        for tier in ("core", "node"):
            try:
                scenario_of(fault(tag, KINDS.get(tag, "")), tier)
            except s.ScenarioError:
                continue
            cases.append((tag, tier))
    return cases


def test_every_kind_of_fault_has_a_case() -> None:
    tags = {kind.__struct_config__.tag for kind in typing.get_args(s.AnyFault)}
    assert tags == KINDS.keys() == {tag for tag, _ in kinds_and_tiers()}


@pytest.mark.parametrize(("kind", "tier"), kinds_and_tiers())
def test_every_kind_of_fault_is_recorded_with_its_node_and_times(kind: str, tier: str) -> None:
    keys = KINDS[kind]
    # These two need a QR code on the screen, and a roll.
    at_ms = 6_000 if kind in {"gate-crasher", "faulty-founder"} else 600
    text = fault(kind, keys, at=f"{at_ms}ms", duration="1500ms")
    count = 4
    if tier == "node" and kind not in FOR_FOUR_NODES:
        count, text = 2, f"{text}[nodes]\ncount = 2\n"  # Full nodes are slow to simulate.
    outcome, _ = simulate(scenario_of(text, tier, f"{at_ms + 3_400}ms"), 1, until_ms=at_ms + 2_900)
    assert not outcome.violations
    [record] = [each for each in outcome.faults if each.index == 0]
    nodes = (count,) if kind == "join" or keys == PHONE else (1,) if NODE_1 in keys else ()
    assert (record.kind, record.nodes) == (kind, nodes)
    if kind not in NOT_FOR_A_TIME:
        restart_ms = 300 if (kind, tier) == ("version", "node") else 0
        assert (record.start_ms, record.end_ms) == (at_ms, at_ms + 1_500 + restart_ms)


@pytest.mark.parametrize("strategy", sorted(STRATEGIES))
def test_every_strategy_is_recorded_when_it_departs_from_the_protocol(strategy: str) -> None:
    text = f'[[byzantine]]\nstrategy = "{strategy}"\nnodes = [3]\n'
    text += fault("omit", "", at="0s") if strategy == s.SCRIPTED else ""
    run = CoreTierRun(resolve(scenario_of(text, duration="30s"), 1), 1)
    while not (attacks := [each for each in run.result().faults if each.index is None]):
        assert run.network.now_ms < 30_000
        assert not run.is_done
        run.advance(run.network.now_ms + 50)
    assert [(each.kind, each.nodes) for each in attacks] == [(strategy, (3,))]


@pytest.mark.parametrize(
    ("text", "missing"),
    [
        (fault("full"), "fault 1 (full)"),
        (fault("lying-disk"), "fault 1 (lying-disk)"),
        (fault("misdirected-write"), "fault 1 (misdirected-write)"),
        (fault("black-hole"), "fault 1 (black-hole)"),
        (fault("version", f"{NODE_1}changes = 0\nadds = 0"), "fault 1 (version)"),
        (fault("clog", duration="0s"), "fault 1 (clog)"),
        (fault("crash") + fault("pause", at="2100ms"), "fault 2 (pause)"),
        (fault("crash") + fault("crash", "nodes = [0, 1]", "2100ms"), "fault 2 (crash) on node 1"),
        ('at = "1s"\n' + fault("crash"), "fault 1 (crash)"),  # after healing
        (fault("crash", 'on = "rolls"'), "fault 1 (crash)"),
        (fault("crash", 'nodes = "shooter"'), "fault 1 (crash)"),
        (fault("omit", f'frames = ["reveal"]\n{CHEATER}'), "attack 1 (scripted), fault 1 (omit)"),
        ('[[byzantine]]\nstrategy = "share-withholder"', "attack 1 (share-withholder)"),
        (
            '[nodes]\ncount = 3\n[[byzantine]]\nstrategy = "silent"\ncount = "f"',
            "attack 1 (silent)",
        ),
        (
            "[nodes]\ncount = 8\ntable_size = 4\n" + fault("full"),
            "fault 1 (full) at table 0 and 1 more",
        ),
    ],
)
def test_what_does_not_happen_at_an_idle_table_makes_the_verdict_unknown(
    text: str, missing: str
) -> None:
    outcome, _ = simulate(scenario_of(IDLE + text), 1)
    assert (outcome.verdict, ", ".join(outcome.missing)) == ("unknown", missing)


@pytest.mark.parametrize("kind", ["faulty-leader", "relay-disconnect"])
def test_fault_of_full_nodes_without_an_opportunity_is_missing(kind: str) -> None:
    first = fault("crash", at="1s", duration="2s")
    outcome, _ = simulate(scenario_of(IDLE + first + fault(kind, KINDS[kind]), "node"), 1)
    assert (outcome.verdict, outcome.missing) == ("unknown", (f"fault 2 ({kind})",))


def test_swarm_names_a_drawn_fault_that_did_not_happen_and_is_ok_only_if_another_did() -> None:
    swarm = "[swarm]\nomit_fault = 0.001"
    outcome, _ = simulate(scenario_of(f"{IDLE}{fault('full')}{fault('crash')}{swarm}"), 1)
    assert (outcome.verdict, outcome.skipped) == ("ok", ("fault 1 (full)",))
    outcome, _ = simulate(scenario_of(f"{IDLE}{fault('full')}{swarm}"), 1)
    assert (outcome.verdict, outcome.missing) == ("unknown", ("fault 1 (full)",))


@pytest.mark.parametrize(("keys", "start_ms"), [("", 2_000), ("effects = 1000", 2_500)])
def test_crash_at_an_idle_table_happens_for_its_whole_duration_and_is_drawn_so(
    keys: str, start_ms: int, tmp_path: Path
) -> None:
    outcome, run = simulate(scenario_of(IDLE + fault("crash", NODE_1 + keys)), 1, trace_limit=100)
    assert (outcome.verdict, outcome.counters["crashes"]) == ("ok", 1)
    times = [e.ms for e in run.traces[0] if e.host == 1 and e.kind in {"crash", "boot"}]
    assert times == [0, start_ms, start_ms + 500]
    directory = save_run(tmp_path, outcome, run)
    [period] = _read_report(directory, _read_result(directory)).tables[0].periods
    assert (period.start_ms, period.end_ms, period.nodes) == (start_ms, start_ms + 500, (1,))


def test_report_marks_an_attacker_that_never_attacked(tmp_path: Path) -> None:
    directory = save_run(tmp_path, *simulate(scenario_of(IDLE + CHEATER), 1, trace_limit=100))
    report = _read_report(directory, _read_result(directory))
    assert report.tables[0].byzantine == {2: "scripted, never attacked"}


def test_crash_that_waits_for_effects_is_not_shortened_by_the_wait() -> None:
    scenario = scenario_of(fault("crash", f"{NODE_1}effects = 5"))
    [(_, _, start_ms, end_ms)] = spans(simulate(scenario, 1, until_ms=3_500)[0])
    assert 2_000 < start_ms < 2_500
    assert end_ms == start_ms + 500


def test_record_ends_where_healing_or_a_later_fault_ends_the_fault() -> None:
    text = fault("slow-host", duration="1s") + fault("slow-host", at="2500ms", duration="9s")
    run = CoreTierRun(resolve(scenario_of(IDLE + text), 1), 1)
    run.advance(3_500)
    assert run.network.hosts[1].cost_us, "the end of the first fault must not end the second"
    run.advance(20_000)
    assert [(r.start_ms, r.end_ms) for r in run.result().faults] == [(2_000, 2_500), (2_500, 4_000)]


def test_short_spike_or_black_hole_does_not_end_a_long_one() -> None:
    long = fault("latency-spike", duration="2s") + fault("black-hole", duration="2s")
    short = fault("latency-spike", at="2100ms") + fault("black-hole", at="2100ms")
    run = CoreTierRun(resolve(scenario_of(IDLE + long + short), 1), 1)
    run.advance(3_000)
    assert run.network.model.submit(3_000_000, 1, 0, 2_000) is None
    [(arrival_us, _)] = run.network.model.submit(3_000_000, 1, 0, 10) or ()
    assert arrival_us > 3_500_000


def test_two_joins_at_once_admit_two_members() -> None:
    text = f"{fault('join', '')}{fault('join', '')}[nodes]\nnewcomers = 2\n"
    outcome, _ = simulate(scenario_of(text, duration="9s"), 1, until_ms=6_000)
    assert sorted(each.nodes for each in outcome.faults) == [(4,), (5,)]


# Aiming.


def aimed(on: str, nodes: str, keys: str = "", kind: str = "crash") -> str:
    return f'[[fault]]\nkind = "{kind}"\non = "{on}"\nnodes = "{nodes}"\nfor = "3s"\n{keys}\n'


@pytest.mark.parametrize("role", ["leader", "next-leader", "shooter"])
def test_fault_starts_when_betting_closes_on_the_node_that_has_the_role(role: str) -> None:
    """Compare with a run that has no fault, and is therefore the same until the fault starts."""
    plain = CoreTierRun(resolve(scenario_of("", duration="20s"), 1), 1)
    while not any(result.closed for result in plain.cluster.results):
        plain.advance(plain.network.now_ms + 1)
    replica = max(plain.cluster.replicas, key=lambda each: each.final.height)
    view, now_ms = replica.coordinator.view, plain.network.now_ms
    node = {
        "leader": plain.cluster.invariants.leader_at(0, view),
        "next-leader": plain.cluster.invariants.leader_at(0, view + 1),
        "shooter": replica.final.game.shooter(0),
    }[role]
    scenario = scenario_of(aimed("betting_closes", role), duration="20s")
    outcome, _ = simulate(scenario, 1, until_ms=now_ms + 3_100)
    assert spans(outcome) == [("crash", (node,), now_ms, now_ms + 3_000)]


@pytest.mark.parametrize("tier", ["core", "node"])
def test_every_event_starts_a_fault_once_and_in_order(tier: str) -> None:
    harmless = 'step = "1ms"\n'
    text = "".join(
        aimed(on, "leader", harmless + keys, "clock")
        for on, keys in (
            ("betting_closes", ""), ("betting_closes", 'after = "70ms"'), ("rolls", ""),
            ("betting_closes", "nth = 2"), ("view_changes", ""),
        )
    )  # fmt: skip
    text += aimed("rolls", "next-leader", "nth = 2", "partition")
    outcome, _ = simulate(scenario_of(text, tier, "14s"), 1)
    assert (outcome.verdict, outcome.missing) == ("ok", ())
    closed, later, rolled, closed_again, timeout, cut = (
        record.start_ms for record in sorted(outcome.faults, key=lambda each: each.index or 0)
    )
    assert later == closed + 70
    assert closed < rolled < closed_again < cut < timeout


def test_shooter_who_is_a_guest_stands_for_the_host() -> None:
    watching = f"[workload]\nplayers = {['spectator'] * 4 + ['random']}"
    opening = '[[operation]]\nat = "100ms"\nnode = 0\ncommand = "open"\n'
    text = f"{watching}\n[table]\nguests = [2]\n{opening}{aimed('betting_closes', 'shooter')}"
    outcome, _ = simulate(scenario_of(text, duration="20s"), 1, until_ms=15_000)
    assert [each.nodes for each in outcome.faults] == [(2,)]


def test_fault_starts_with_a_new_epoch() -> None:
    text = fault("leave", at="1s") + aimed("epochs", "leader", kind="pause")
    outcome, _ = simulate(scenario_of(text, duration="9s"), 1, until_ms=4_000)
    starts = {each.kind: each.start_ms for each in outcome.faults}
    assert (outcome.counters["epochs"], starts["pause"] > 1_000) == (1, True)


COUNTING = """
from netsim import EventCounter, Invariant
ticks = EventCounter()
class Ticking(Invariant):
    def on_tick(self, table):
        ticks.add()
"""


@pytest.mark.parametrize("tier", ["core", "node"])
def test_fault_starts_at_the_counter_of_a_plugin(tier: str, tmp_path: Path) -> None:
    (plugin := tmp_path / "counting.py").write_text(COUNTING, encoding="utf-8")
    text = format_scenario(scenario_of(IDLE + aimed("ticks", "leader", "nth = 2"), tier))
    with pytest.raises(s.ScenarioError, match=r"'ticks' is not one of .*betting_closes, "):
        api.parse_scenario(text)
    outcome = api.simulate(api.parse_scenario(text, [plugin]), 1)
    assert (outcome.verdict, [each.start_ms for each in outcome.faults]) == ("ok", [2_000])


def test_example_of_the_guide_crashes_a_node_and_passes() -> None:
    guide = (Path(__file__).parents[3] / "docs/netsim.md").read_text("utf-8")
    [example] = re.findall(r'```toml\n(name = "aimed".*?)```', guide, re.DOTALL)
    outcome = api.simulate(api.parse_scenario(example), 1)
    assert (outcome.verdict, [each.kind for each in outcome.faults]) == ("ok", ["crash"])


def test_failure_after_an_aimed_fault_shrinks_to_that_fault_and_replays() -> None:
    text = fault("clog") + aimed("betting_closes", "leader") + fault("pause", at="7s")
    [bug] = [bug for bug in BUGS if bug.name == "final-not-restored"]
    with planted(bug):
        shrunk = shrink(scenario_of(text, duration="8s"), 1, runs_max=9)
        assert shrunk is not None
        [left] = shrunk.scenario.fault
        assert (left.on, s.role_of(left)) == ("betting_closes", "leader")
        again, _ = simulate(parse_scenario(format_scenario(shrunk.scenario)), shrunk.seed)
    assert (again.verdict, again.digest) == ("violated", shrunk.outcome.digest)


@pytest.mark.parametrize(
    ("text", "tier", "error"),
    [
        (aimed("rolls", "leader"), "process", "events and roles need tier core or node"),
        (fault("crash", 'nodes = "leader"'), "process", "events and roles need tier core or node"),
        (aimed("rolls", "leader", kind="wipe"), "core", "are fixed before the run"),
        (aimed("rolls", "leader", kind="faulty-leader"), "node", "are fixed before the run"),
        (aimed("rolls", "random", kind="honest-restore"), "core", "needs a time"),
        (aimed("rolls", "leader", "swizzle = true", "clog"), "core", "cannot have a role"),
        (aimed("rolls", "leader", "shifts = 1", "partition"), "core", "groups or shifts"),
        (fault("crash", "nth = 2"), "core", "need an event in `on`"),
        ('[[fault]]\nkind = "crash"', "core", "needs a time in `at`, or an event in `on`"),
    ],
)
def test_fault_that_cannot_be_aimed_is_refused(text: str, tier: str, error: str) -> None:
    with pytest.raises(s.ScenarioError, match=re.escape(error)):
        scenario_of(text, tier)
