"""A simulated computer is busy for as long as its work takes."""

import pytest

from consensus.crypto.signing import Domain, sign_envelope
from consensus.protocol.messages import FrameType, frame
from netsim.model.inbox import Inbox
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import ScenarioError
from netsim.scenario.sources import load_scenario
from netsim.tiers.core.run import CoreTierRun
from node.game.operations import Sit
from node.replica.effects import PeerId
from node.replica.peer_budget import OPERATION_US

pytestmark = pytest.mark.simulation

OPERATIONS = 2_000


def idle_table(count: int, speeds: str) -> CoreTierRun:
    text = (
        f'name = "x"\n[nodes]\ncount = {count}\nspeeds = {speeds}\n[workload]\nkind = "idle"\n'
        '[link]\nlatency = "1ms"\nstream = true\n'
    )
    run = CoreTierRun(resolve(parse_scenario(text), 1), 1)
    run.advance(3_000)
    return run


def time_to_finalize_ms(speeds: str) -> int:
    """Return how long a table of two takes to finalize one large action."""
    run = idle_table(2, speeds)
    start_ms = run.now_ms()
    run.cluster.submit(0, *[Sit(0)] * OPERATIONS)
    while run.cluster.replicas[0].pending:
        run.advance(run.now_ms() + 1)
    assert run.violation is None
    return run.now_ms() - start_ms


@pytest.mark.slow
def test_vote_leaves_only_when_the_block_has_been_executed() -> None:
    free_ms, usual_ms, slow_ms = map(time_to_finalize_ms, ("[]", "[1]", "[1, 0.2]"))
    work_ms = OPERATIONS * OPERATION_US // 1_000
    assert free_ms < 20
    assert 2 * work_ms <= usual_ms < 3 * work_ms, "the leader builds, and then the other executes"
    assert slow_ms >= 6 * work_ms


def send_burst(count: int) -> tuple[CoreTierRun, int]:
    """Send `count` actions of a stranger at once, and return how many of them were handled."""
    run = idle_table(2, "[1]")
    stranger, _ = run.cluster.invent_phone(0)
    received = run.cluster.replicas[0].processor.received
    before = received[FrameType.ACTION]
    for number in range(count):
        action = sign_envelope(stranger, Domain.ACTION, bytes(32), number.to_bytes(4, "big"))
        run.network.transmit(1, 0, frame(FrameType.ACTION, action))
    run.advance(run.now_ms() + 10_000)
    assert run.violation is None
    assert not run.network.frames_in_flight
    return run, received[FrameType.ACTION] - before


@pytest.mark.slow
def test_frames_of_a_throttled_peer_wait_on_a_stream() -> None:
    assert send_burst(5_000)[1] == 5_000


@pytest.mark.slow
def test_link_of_a_peer_that_stays_throttled_is_closed() -> None:
    run, handled = send_burst(30_000)
    assert run.trace.counters["backlogs_discarded"] == 1
    assert 10_000 < handled < 30_000


def test_flood_of_one_peer_does_not_delay_the_frames_of_another() -> None:
    inbox, flooder, other = Inbox(), PeerId(1), PeerId(2)
    flood = [(flooder, number.to_bytes(2, "big")) for number in range(500)]
    inbox.add([*flood, (other, b"vote")])
    assert inbox.take(()) == [*flood[:99], (other, b"vote")]
    assert not inbox.has_frames([flooder])
    assert inbox.take(()) == flood[99:199]


@pytest.mark.slow
def test_slow_computer_in_the_node_tier_makes_its_player_wait() -> None:
    text = 'name = "x"\ntier = "node"\nduration = "5s"\n[nodes]\ncount = 2\nspeeds = '
    usual, slow = (
        simulate(parse_scenario(text + speeds), 1, until_ms=5_000)[0].counters.get("long_waits", 0)
        for speeds in ("[1]", "[1, 0.001]")
    )
    assert usual == 0 < slow


@pytest.mark.slow
@pytest.mark.parametrize("name", ["swarm", "swarm-short", "omission"])
def test_swarm_draws_computers_that_are_five_times_slower(name: str) -> None:
    drawn = [resolve(load_scenario(name), seed).nodes.speeds for seed in range(10)]
    assert any({0.2, 1.0} <= set(speeds) for speeds in drawn)


def test_process_tier_has_no_speeds() -> None:
    with pytest.raises(ScenarioError, match="line 4: speeds need tier core or node"):
        parse_scenario('name = "x"\ntier = "process"\n[nodes]\nspeeds = [0.2]')
