"""Full nodes behind symmetric NATs play through simulated brokers: message rates and failover."""

from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from netsim.checkers.accounting import AccountingChecker
from netsim.model.broker import BrokerConditions
from netsim.model.environment import deterministic_environment
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.tiers.node.run import NodeTierRun
from node.game.operations import CreateSession
from node.runtime.runtime import ProtocolRuntime
from tests.harness.craps_cluster import CRAPS
from transport.broker.publish_limit import SLOW_BROKERS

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


def run_table[T](
    root: Path, nodes: int, workload: str, script: Callable[[NodeTierRun], Awaitable[T]]
) -> T:
    """Run a table, and return the result of `script`, which starts after 5 s.

    All links must be brokered when the script starts and when it ends.
    Scripts assert nothing, because pytest cannot explain a failure under the determinism guard.
    """
    text = SCENARIO.format(nodes=nodes, nat=["symmetric"] * nodes, workload=workload)
    run = NodeTierRun(resolve(parse_scenario(text), 1), 1, 0, root)
    paths: set[str] = set()

    async def main() -> T:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run.run, None, lambda _ms: None)
            await trio.sleep(5)
            paths.update(run.link_paths().values())
            result = await script(run)
            paths.update(run.link_paths().values())
            nursery.cancel_scope.cancel()
        return result

    with deterministic_environment(1):
        result = trio.run(main, clock=MockClock(autojump_threshold=0))
    assert (run.violation, paths) == (None, {"broker"})
    return result


def runtimes(run: NodeTierRun) -> list[ProtocolRuntime]:
    return [*run.runtimes().values()]


def ledger(run: NodeTierRun) -> AccountingChecker:
    (table,) = run.tables
    return table.ledger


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


def test_node_publishes_at_most_5_messages_a_second(tmp_path: Path) -> None:
    nodes = 8

    async def script(run: NodeTierRun) -> tuple[float, int, int]:
        height = ledger(run).height
        rate = await highest_rate(run, 20)
        return rate, ledger(run).tally.rolls, ledger(run).height - height

    rate, rolls, blocks = run_table(tmp_path, nodes, 'roll_every = "20s"', script)
    print(f"{rate} messages a second, {blocks} blocks")
    assert rolls == 1
    assert blocks >= 2 * nodes - 2  # Each node took two actions, and few shared a block.
    assert rate <= 5


def test_node_at_idle_table_publishes_under_1_message_a_second(tmp_path: Path) -> None:
    """The measurement includes the first and most frequent retries of hole punching."""
    rate = run_table(tmp_path, 8, IDLE, lambda run: highest_rate(run, 60))
    print(f"{rate} messages a second")
    assert rate < 1


def test_idle_node_publishes_under_1_message_a_second_while_members_are_absent(
    tmp_path: Path,
) -> None:
    async def script(run: NodeTierRun) -> float:
        for node in run.computers[1:5]:
            run._crash(node)
        await trio.sleep(45)
        rate = await highest_rate(run, 60)
        for node in run.computers[1:5]:
            node.restart()
        await trio.sleep(FAILOVER_SECONDS)
        return rate

    assert run_table(tmp_path, 6, IDLE, script) < 1


def test_links_return_soon_after_a_long_outage_of_all_relays(tmp_path: Path) -> None:
    async def script(run: NodeTierRun) -> set[str]:
        for broker in run.relays.brokers:
            broker.stop()
        await trio.sleep(60)
        paths = set(run.link_paths().values())
        run.relays.heal()
        await trio.sleep(5)
        return paths

    assert "broker" not in run_table(tmp_path, 4, IDLE, script)


def test_fast_table_keeps_rolling_and_stays_within_a_limit_of_25_a_second(tmp_path: Path) -> None:
    async def script(run: NodeTierRun) -> tuple[float, int, int]:
        rolls = ledger(run).tally.rolls
        rate = await highest_rate(run, 4)
        return rate, ledger(run).tally.rolls - rolls, run.relays.counters()["relay_rate_drops"]

    rate, rolls, drops = run_table(tmp_path, 4, 'think = "50ms"', script)
    assert rate > 10
    assert rolls > 0
    assert drops == 0


def test_table_keeps_rolling_with_only_the_slow_relay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(SLOW_BROKERS, "relay1.invalid", SLOW_BROKERS["broker.emqx.io"])

    async def script(run: NodeTierRun) -> tuple[int, int]:
        run.relays.brokers[0].stop()
        run.relays.brokers[1].conditions = BrokerConditions(rate=8)
        rolls = ledger(run).tally.rolls
        await trio.sleep(20)
        return ledger(run).tally.rolls - rolls, run.relays.counters()["relay_rate_drops"]

    rolls, drops = run_table(tmp_path, 4, 'think = "1s"', script)
    print(f"{rolls} rolls")
    assert rolls >= 3
    assert drops == 0


@pytest.mark.parametrize("silent", [False, True])
def test_idle_table_replaces_a_dead_relay_within_3_seconds(tmp_path: Path, silent: bool) -> None:
    async def script(run: NodeTierRun) -> list[list[int]]:
        in_use = [relays_in_use(run)]
        for broker in run.relays.brokers * 2:  # Each dies at another time between two heartbeats.
            broker.stop(silent=silent)
            await trio.sleep(FAILOVER_SECONDS)
            in_use.append(relays_in_use(run))
            broker.start()
            await trio.sleep(30.45)
        return in_use

    assert run_table(tmp_path, 3, IDLE, script) == [[relay] * 3 for relay in (0, 1, 0, 1, 0)]


@pytest.mark.parametrize("silent", [False, True])
def test_action_sent_to_a_dead_relay_is_final_within_3_seconds(
    tmp_path: Path, silent: bool
) -> None:
    async def script(run: NodeTierRun) -> list[int]:
        run.relays.brokers[0].stop(silent=silent)
        runtimes(run)[1].submit_nowait(CreateSession(CRAPS), lambda _answer: None)
        await trio.sleep(FAILOVER_SECONDS)
        return [len(runtime.replica.final.game.sessions) for runtime in runtimes(run)]

    assert run_table(tmp_path, 4, IDLE, script) == [1] * 4


@pytest.mark.parametrize("fault", ["loss", "corruption"])
def test_links_move_to_the_next_relay_when_one_keeps_losing_messages(
    tmp_path: Path, fault: str
) -> None:
    async def script(run: NodeTierRun) -> tuple[list[int], list[int], int]:
        before = relays_in_use(run)
        run.relays.brokers[0].conditions = (
            BrokerConditions(loss=0.2) if fault == "loss" else BrokerConditions(corruption=0.2)
        )
        await trio.sleep(6)
        rolls = ledger(run).tally.rolls
        await trio.sleep(6)
        return before, relays_in_use(run), ledger(run).tally.rolls - rolls

    before, after, rolls = run_table(tmp_path, 3, 'think = "1s"', script)
    assert (before, after) == ([0] * 3, [1] * 3)
    assert rolls > 0


RESTART_SCENARIO = """
name = "restart"
tier = "node"
duration = "10s"
[nodes]
count = 3
[link]
transport = "udp"
nat = ["none", "cone", "cone"]
[relays]
count = 1
[workload]
kind = "idle"
[liveness]
rolls = 0
within = "20s"
[[fault]]
kind = "crash"
at = "8s"
for = "1s"
nodes = [2]
"""


def test_restarted_node_moves_from_the_relay_to_a_direct_link() -> None:
    """With this seed, it punches through before it has learned its own public address."""
    outcome, _ = simulate(parse_scenario(RESTART_SCENARIO), 3)
    assert (outcome.violations, outcome.verdict) == ((), "ok")
