"""Full nodes behind symmetric NATs play through simulated brokers: message rates and failover."""

from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from netsim.model.broker import BrokerConditions
from netsim.runner.simulate import simulate
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import load_scenario, parse_scenario
from netsim.tiers.node import NodeTierRun, deterministic_environment
from node.game.operations import CreateSession
from node.runtime.runtime import ProtocolRuntime

pytestmark = pytest.mark.slow

SCENARIO = """
name = "relayed"
tier = "node"
duration = "1h"
[nodes]
count = {nodes}
[link]
transport = "udp"
nat = {nat}
[relays]
count = 2
rate = 25
[workload]
{workload}
"""
IDLE = 'kind = "idle"'
FAILOVER_SECONDS = 3


def run_table(
    root: Path, nodes: int, workload: str, script: Callable[[NodeTierRun], Awaitable[None]]
) -> None:
    """Run a table until `script` returns. It starts after 5 s, when all links must be up."""
    text = SCENARIO.format(nodes=nodes, nat=["symmetric"] * nodes, workload=workload)
    run = NodeTierRun(resolve(parse_scenario(text), 1), 1, 0, root)

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run.run, None, lambda _ms: None)
            await trio.sleep(5)
            assert set(run._link_paths().values()) == {"broker"}
            await script(run)
            assert set(run._link_paths().values()) == {"broker"}
            nursery.cancel_scope.cancel()

    with deterministic_environment(1), run.network.patch_udp():
        trio.run(main, clock=MockClock(autojump_threshold=0))
    assert run.violation is None


def runtimes(run: NodeTierRun) -> list[ProtocolRuntime]:
    return [node.runtime for node in run._nodes if node.runtime is not None]


def relays_in_use(run: NodeTierRun) -> list[int]:
    """Return the index of the relay on which each node publishes."""
    return [
        index
        for runtime in runtimes(run)
        if runtime.mesh.broker_links is not None
        for index, status in enumerate(runtime.mesh.broker_links.rendezvous.status)
        if status.is_in_use
    ]


async def highest_rate(run: NodeTierRun, seconds: float) -> float:
    """Wait, and return the messages per second of the busiest node, on all relays together."""
    start = trio.current_time()
    await trio.sleep(seconds)
    counts = Counter(message.host for message in run.relays.published() if message.at >= start)
    return max(counts.values()) / seconds


def test_node_at_table_of_8_publishes_at_most_5_messages_a_second(tmp_path: Path) -> None:
    async def script(run: NodeTierRun) -> None:
        await trio.sleep_until(22)  # The first roll is over.
        rolls, height = run._count_rolls(), run._height
        rate = await highest_rate(run, 40)
        print(f"{rate} messages a second, {run._height - height} blocks")
        assert run._count_rolls() - rolls == 2
        assert run._height - height >= 28  # Few of the 32 actions shared a block.
        assert rate <= 5

    run_table(tmp_path, 8, 'roll_every = "20s"', script)


def test_node_at_idle_table_of_8_publishes_under_1_message_a_second(tmp_path: Path) -> None:
    async def script(run: NodeTierRun) -> None:
        rate = await highest_rate(run, 40)
        print(f"{rate} messages a second")
        assert rate < 1

    run_table(tmp_path, 8, IDLE, script)


def test_fast_table_keeps_rolling_and_stays_within_a_limit_of_25_a_second(tmp_path: Path) -> None:
    async def script(run: NodeTierRun) -> None:
        rolls = run._count_rolls()
        assert await highest_rate(run, 8) > 10
        assert run._count_rolls() - rolls >= 2
        assert run.relays.counters()["relay_rate_drops"] == 0

    run_table(tmp_path, 4, 'think = "50ms"', script)


@pytest.mark.parametrize("silent", [False, True])
def test_idle_table_replaces_a_dead_relay_within_3_seconds(tmp_path: Path, silent: bool) -> None:
    async def script(run: NodeTierRun) -> None:
        brokers = run.relays.brokers
        for dead in (0, 1, 0, 1):  # The relay dies at different times between two heartbeats.
            assert relays_in_use(run) == [dead] * 3
            brokers[dead].stop(silent=silent)
            await trio.sleep(FAILOVER_SECONDS)
            assert relays_in_use(run) == [1 - dead] * 3
            brokers[dead].start()
            await trio.sleep(30.45)

    run_table(tmp_path, 3, IDLE, script)


@pytest.mark.parametrize("silent", [False, True])
def test_action_sent_to_a_dead_relay_is_final_within_3_seconds(
    tmp_path: Path, silent: bool
) -> None:
    async def script(run: NodeTierRun) -> None:
        run.relays.brokers[0].stop(silent=silent)
        runtimes(run)[1].submit_nowait(CreateSession(1), lambda _answer: None)
        await trio.sleep(FAILOVER_SECONDS)
        assert all(node.replica and node.replica.final.game.sessions for node in run._nodes)

    run_table(tmp_path, 4, IDLE, script)


@pytest.mark.parametrize(
    "conditions",
    [BrokerConditions(loss=0.2), BrokerConditions(corruption=0.2)],
    ids=["lost", "bad"],
)
def test_links_move_to_the_next_relay_when_one_keeps_losing_messages(
    tmp_path: Path, conditions: BrokerConditions
) -> None:
    async def script(run: NodeTierRun) -> None:
        lossy = run.relays.brokers[0]
        assert relays_in_use(run) == [0] * 3
        lossy.conditions = conditions
        await trio.sleep(10)
        assert relays_in_use(run) == [1] * 3
        rolls, published = run._count_rolls(), len(lossy.published)
        await trio.sleep(6)
        assert run._count_rolls() > rolls
        assert len(lossy.published) == published

    run_table(tmp_path, 3, 'think = "1s"', script)


def test_relay_scenario_survives_its_faults() -> None:
    outcome, _ = simulate(load_scenario("relay"), 1)
    assert (outcome.violations, outcome.verdict) == ((), "ok")
