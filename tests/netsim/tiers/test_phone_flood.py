"""A `phone-flood` uses the tactics that it is given, and each limit of its checker can fail."""

from collections import Counter, defaultdict
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from consensus.protocol.messages import gossiped_actions
from netsim.byzantine.phone_flood import AIMED_LEAD_MS, COPIES
from netsim.checkers import flood
from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.sources import load_scenario
from netsim.tiers.core.run import CoreTierRun
from node.game.operations import Roll, Tick
from node.replica import inclusion
from node.replica.effects import PeerId
from node.replica.mempool import ActionBody

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

CHEATER, PHONES = 3, 5
BYZANTINE = f'[[byzantine]]\nstrategy = "scripted"\nnodes = [{CHEATER}]\n'


def start_flood(*tactics: str, table: str = f"[nodes]\ncount = 4\n{BYZANTINE}") -> CoreTierRun:
    text = f"""name = "x"
duration = "4s"
{table}
[link]
latency = "2ms"
stream = true
[table]
rules = ["betting_min_ms=1000", "betting_max_ms=2000"]
guests = [0]
[[fault]]
kind = "phone-flood"
at = "0s"
for = "4s"
phones = [{PHONES}]
actions = [100]
tactics = {list(tactics)}
"""
    return CoreTierRun(resolve(parse_scenario(text), 1), 1)


def finish(run: CoreTierRun) -> str:
    """Run to the end, and return the text of the violation, if there is one."""
    run.advance(60_000)
    assert run.is_done
    return run.violation.text if run.violation else ""


def shown_actions(*tactics: str) -> dict[tuple[bytes, int], dict[int, ActionBody]]:
    """Return what the cheater first showed each host, by phone and number, in order of arrival."""
    run = start_flood(*tactics)
    shown: dict[tuple[bytes, int], dict[int, ActionBody]] = defaultdict(dict)

    def record(host: int, batch: Sequence[tuple[PeerId, bytes]]) -> None:
        membership = run.cluster.replicas[host].final.membership
        for sender, data in batch:
            actions = gossiped_actions(data) if sender == CHEATER else ()
            for envelope in map(parse_envelope, actions):
                if (membership.slot_of(envelope.kid) or 0) > CHEATER + 1:
                    body = decode_as(envelope.payload, ActionBody)
                    shown[envelope.kid, body.seq].setdefault(host, body)

    run.network.on_receive = record
    assert not finish(run)
    return shown


def test_plain_flood_shows_every_node_the_same_actions() -> None:
    shown = shown_actions()
    assert len(shown) >= 100
    assert all(len(bodies) == 3 and len({*bodies.values()}) == 1 for bodies in shown.values())


def test_stored_actions_arrive_before_the_one_that_they_wait_for() -> None:
    numbers = [seq for _, seq in shown_actions("store")]
    assert numbers.index(1) == 3 * PHONES


def test_caller_asks_for_a_roll_in_its_actions() -> None:
    first = [bodies[0] for (_, seq), bodies in shown_actions("call").items() if seq == 1]
    assert len(first) == PHONES
    assert all(isinstance(body.operations[-1], Roll | Tick) for body in first)


def test_equivocator_gives_nodes_different_actions() -> None:
    assert any(len({*bodies.values()}) == 2 for bodies in shown_actions("equivocate").values())


def test_some_actions_are_shown_to_only_one_node() -> None:
    assert any(len(bodies) == 1 for bodies in shown_actions("show-some").values())


def test_repeater_sends_each_frame_many_times() -> None:
    run, frames = start_flood("repeat"), Counter[bytes]()
    run.network.on_receive = lambda host, batch: frames.update(
        data for sender, data in batch if (sender, host) == (CHEATER, 0) and gossiped_actions(data)
    )
    assert not finish(run)
    assert max(frames.values()) >= COPIES


def test_aimed_flood_starts_just_before_the_automatic_roll() -> None:
    scenario = start_flood("hold-dice").scenario
    assert scenario.phone_flood is not None
    table = replace(scenario.table, rules=("betting_min_ms=1000", "betting_max_ms=3500"))
    fault = replace(scenario.phone_flood, aimed=True)
    run = CoreTierRun(replace(scenario, table=table, fault=(fault,)), 1)
    while run.trace.counters.get("flood_actions", 0) < PHONES:
        run.advance(run.now_ms() + 20)
    assert 0 <= run.now_ms() - (3_500 - AIMED_LEAD_MS) < 300
    assert not finish(run)


def test_phone_that_holds_the_dice_leaves_every_roll_to_the_timer() -> None:
    run = start_flood("hold-dice", table="[nodes]\ncount = 1")
    assert not finish(run)
    assert run.cluster.rolls[0].shooter == (1 + PHONES,)


@pytest.mark.parametrize(
    ("limit", "text"),
    [
        ("tap_ms", "flood: a tap of player"),
        ("late_roll_ms", "flood: the roll at host"),
        ("step_ms", "step: host"),
        ("mempool_bytes", "bounded: the mempool"),
    ],
)
def test_each_limit_fails_if_it_is_too_low(
    limit: str, text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(flood, "PARTY", flood.PARTY._replace(**{limit: 3}))
    assert finish(start_flood("store", "hold-dice")).startswith(text)


def test_bet_beyond_a_guests_share_may_miss_the_roll(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.replica.guest_budget.PARTY_GUESTS_MAX", 5_000)
    monkeypatch.setattr(flood, "PARTY", flood.HALL)
    text = """name = "x"
duration = "30s"
nodes = {count = 4}
link = {latency = "2ms", stream = true}
table = {rules = ["betting_min_ms=2000", "betting_max_ms=4000"], guests = [0, 0]}
workload = {think = "1500ms"}
fault = [{kind = "phone-flood", at = "0s", for = "29s", phones = [1], actions = [1]}]
"""
    assert not finish(CoreTierRun(resolve(parse_scenario(text), 1), 1))


def test_guests_that_exceed_the_budget_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(flood, "GUEST_BYTES_PER_HOUR", 200_000)
    assert finish(start_flood()).startswith("flood: guests have added")


def test_false_report_that_actions_are_kept_out_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inclusion, "KEPT_OUT_MS", 0)
    run = start_flood(table="[nodes]\ncount = 4\nspeeds = [0.05]")
    assert "tells its player" in finish(run)


def test_tap_at_a_sole_validator_waits_for_its_work() -> None:
    run = start_flood(table="[nodes]\ncount = 1\nspeeds = [0.001]")
    assert finish(run).startswith("flood: a tap of player")


def test_seeds_draw_both_attackers_at_parties_and_halls() -> None:
    drawn = set()
    for seed in range(200):
        scenario = resolve(load_scenario("phone-flood"), seed)
        assert scenario.phone_flood is not None
        guests = scenario.phone_flood.phones[0] + len(scenario.table.guests)
        drawn.add((scenario.table_size, bool(scenario.byzantine), guests))
    attackers = ((1, False), (4, False), (7, False), (7, True), (4, True))
    assert drawn >= {(*attacker, guests) for attacker in attackers for guests in (64, 1_000)}


def test_flood_beside_another_fault_is_refused() -> None:
    with pytest.raises(s.ScenarioError, match="must be the only fault"):
        start_flood(table='[[fault]]\nkind = "crash"\nat = "1s"')
