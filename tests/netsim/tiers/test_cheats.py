"""The `scripted` cheaters do what the scenario says, and harmful faults are held."""

from collections import Counter
from collections.abc import Sequence

import pytest

from consensus.encoding import decode_as
from consensus.protocol.messages import FrameType, Status
from netsim.byzantine.scripted import kind_of
from netsim.runner.plugins import activate_plugins
from netsim.runner.simulate import simulate
from netsim.scenario import schema as s
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.sources import load_scenario
from netsim.scenario.toml_format import format_scenario
from netsim.tiers.core.run import CoreTierRun
from node.replica import replica
from node.replica.effects import PeerId

pytestmark = pytest.mark.simulation

CHEATER = 3
TABLE = f"""name = "x"
[workload]
think = "500ms"
[[operation]]
at = "100ms"
node = 0
command = "open"
[link]
latency = "2ms"
[[byzantine]]
strategy = "scripted"
nodes = [{CHEATER}]
"""


class Observed:
    """A run with one fault from 1 s to 3 s, and the frames that arrive: (ms, from, to, frame)."""

    def __init__(self, fault: str, rest: str = "", duration: str = "6s") -> None:
        text = f'duration = "{duration}"\n{TABLE}{rest}\n[[fault]]\nat = "1s"\n{fault}'
        self.run = CoreTierRun(resolve(parse_scenario(text), 1), 1)
        self.frames: list[tuple[int, int, int, bytes]] = []
        self.run.network.on_receive = self._record

    def _record(self, host: int, batch: Sequence[tuple[PeerId, bytes]]) -> None:
        self.frames += [(self.run.network.now_ms, sender, host, data) for sender, data in batch]

    def between(self, first_ms: int, last_ms: int, sender: int, receiver: int) -> list[bytes]:
        self.run.advance(last_ms)
        assert self.run.violation is None
        return [
            data
            for ms, *link, data in self.frames
            if first_ms <= ms < last_ms and link == [sender, receiver]
        ]

    def kinds(self, first_ms: int, last_ms: int, sender: int, receiver: int) -> Counter[str]:
        return Counter(map(kind_of, self.between(first_ms, last_ms, sender, receiver)))


@pytest.mark.slow
@pytest.mark.parametrize("direction", ["in", "out", "both"])
def test_omission_drops_only_the_selected_frames_and_only_while_it_lasts(direction: str) -> None:
    seen = Observed(f'kind = "omit"\nframes = ["finalize"]\npeers = [0]\ndirection = "{direction}"')
    assert bool(seen.kinds(1_010, 3_000, CHEATER, 0)["finalize"]) == (direction == "in")
    assert bool(seen.kinds(1_010, 3_000, 0, CHEATER)["finalize"]) == (direction == "out")
    assert seen.kinds(1_010, 3_000, CHEATER, 0)["notarize"]
    assert seen.kinds(1_010, 3_000, CHEATER, 1)["finalize"]
    assert seen.kinds(3_000, 5_000, CHEATER, 0)["finalize"]


@pytest.mark.slow
def test_delayed_frames_arrive_late() -> None:
    seen = Observed('kind = "delay"\npeers = [0]\ndelay = "1s"')
    assert not seen.between(1_010, 2_000, CHEATER, 0)
    on_time = seen.between(1_010, 2_000, CHEATER, 1)
    votes = {data for data in on_time if data[0] == FrameType.VOTE}
    assert votes
    assert votes <= set(seen.between(2_000, 3_010, CHEATER, 0))


@pytest.mark.slow
def test_replayed_frames_come_from_other_nodes_at_the_given_rate() -> None:
    seen = Observed('kind = "replay"\nframes = ["status"]\npeers = [0]\nper_s = 100')
    originals = {data for host in range(3) for data in seen.between(0, 1_000, host, CHEATER)}
    assert sum(data in originals for data in seen.between(1_000, 4_000, CHEATER, 0)) == 200


@pytest.mark.slow
def test_liar_claims_heights_that_do_not_exist() -> None:
    seen = Observed('kind = "lie"\nframes = ["status"]\nfor = "29s"', duration="40s")
    frames = [data for host in range(3) for data in seen.between(1_000, 30_000, CHEATER, host)]
    claims = [data for data in frames if data[0] == FrameType.STATUS]
    assert any(decode_as(data[1:], Status).final_height >= 1_000_000 for data in claims)


@pytest.mark.slow
def test_liar_falsifies_the_bytes_of_a_share_of_its_frames() -> None:
    seen = Observed('kind = "lie"\nvalues = "bytes"\nshare = 0.5\npeers = [0]')
    to_victim, to_other = (
        {data for data in seen.between(first, last, CHEATER, host) if data[0] == FrameType.VOTE}
        for host, first, last in ((0, 1_100, 2_900), (1, 0, 3_000))
    )
    assert to_victim - to_other
    assert to_victim & to_other


@pytest.mark.slow
def test_liar_reports_a_connected_validator_and_renews_the_epoch_but_takes_no_vote() -> None:
    fault = 'kind = "lie"\nframes = ["action"]\npeers = [1]\nfor = "30s"'
    run = Observed(fault, '[limits]\nepoch = "1s"', duration="40s").run
    reports, membership = set(), run.cluster.replicas[0].final.membership
    for now_ms in range(1_000, 30_000, 5):
        run.advance(now_ms)
        membership = run.cluster.replicas[0].final.membership
        reports.add(membership.members[CHEATER].reported_absent)
        if membership.epoch and (1,) in reports:
            break
    assert (run.violation, reports, membership.epoch) == (None, {(), (1,)}, 1)
    assert sorted(membership.validator_slots) == [0, 1, 2, 3]


@pytest.mark.slow
def test_refused_link_is_closed_until_the_fault_ends() -> None:
    seen = Observed('kind = "refuse-links"\npeers = [0]')
    assert not seen.between(1_010, 2_900, CHEATER, 0)
    assert [CHEATER in each.linked for each in seen.run.cluster.replicas[:2]] == [False, True]
    assert seen.between(3_000, 3_200, CHEATER, 0)
    assert CHEATER in seen.run.cluster.replicas[0].linked


@pytest.mark.slow
@pytest.mark.parametrize(("cheaters", "kinds"), [("continue", {"notarize"}), ("silent", set())])
def test_healing_does_not_make_the_cheaters_honest(cheaters: str, kinds: set[str]) -> None:
    liveness = f'[liveness]\nat = "2s"\ncheaters = "{cheaters}"'
    seen = Observed('kind = "omit"\nframes = ["finalize"]', liveness)
    assert seen.kinds(2_010, 5_000, CHEATER, 0).keys() & {"notarize", "finalize"} == kinds


@pytest.mark.slow
def test_distance_outlasts_healing() -> None:
    seen = Observed('kind = "distance"\nnodes = [0]\ndelay = "70ms"', '[liveness]\nat = "2s"')
    seen.run.advance(4_000)
    deliveries = (seen.run.network.model.submit(0, host, 1, 1) or () for host in (0, 2))
    assert [at_us for each in deliveries for at_us, _ in each] == [72_000, 2_000]


@pytest.mark.slow
@pytest.mark.parametrize(("mtu", "held_ms"), [(256, 10_000), (1_000_000, 0)])
def test_only_a_harmful_fault_is_held_and_the_table_is_healed_at_the_limit(
    mtu: int, held_ms: int
) -> None:
    fault = f'kind = "black-hole"\nnodes = "all"\nfor = "4s"\nmtu = {mtu}'
    run = Observed(fault, '[liveness]\nhold = "10s"').run
    run.advance(10_000)
    assert bool(run.network.model.describe_faults(10_000_000)) == bool(held_ms)
    run.advance(100_000)
    assert (run.is_done, run.violation) == (True, None)
    assert run.trace.counters.get("held_ms", 0) == held_ms


def test_limits_apply_only_during_a_run() -> None:
    real = replica.SNAPSHOT_BLOCKS
    with activate_plugins(parse_scenario('name = "x"\n[limits]\nsnapshot_blocks = 7')):
        assert replica.SNAPSHOT_BLOCKS == 7
    assert real == replica.SNAPSHOT_BLOCKS


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('name = "x"\n[[fault]]\nkind = "lie"\nat = "1s"', "with strategy scripted"),
        (f'{TABLE}[[fault]]\nkind = "omit"\nat = "1s"\nframes = ["vote"]', "'vote' is not one of"),
        (f'{TABLE}[[fault]]\nkind = "omit"\nat = "1s"\npeers = [4]', "there is no node 4"),
        ('name = "x"\ntier = "process"\n[limits]\nepoch = "1s"', "limits need tier core"),
        ('name = "x"\ntier = "node"\n[liveness]\nhold = "1s"', "hold needs tier core"),
    ],
)
def test_invalid_cheat_limit_or_hold_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(s.ScenarioError, match=reason):
        parse_scenario(text)


@pytest.mark.slow
def test_resolved_omission_run_survives_its_file_format_with_the_same_digest() -> None:
    """`netsim shrink` and `netsim replay` depend on this."""
    scenario = load_scenario("omission")
    resolved = parse_scenario(format_scenario(resolve(scenario, 5)))
    first, second = (simulate(each, 5, until_ms=20_000)[0] for each in (scenario, resolved))
    assert first.counters["cheats"]
    assert first.digest == second.digest
