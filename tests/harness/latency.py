"""A simulated table that counts the one-way delays that a player waits for bets and dice."""

import statistics
import tempfile
from collections import defaultdict
from pathlib import Path
from typing import override

import trio
import trio.testing

from netsim.model.environment import deterministic_environment
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node.run import NodeTierRun
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Roll, Sit
from node.game.receipts import DONE
from node.game.registry import CRAPS
from node.replica.effects import BlockExecuted, DiceRevealed
from node.runtime.reporting import table_view
from node.runtime.runtime import ProtocolRuntime

DELAY_MS = 100
CONNECT_SECONDS = 20
"""Time for the nodes to open their links and to measure the delay."""
THINK_SECONDS = 3
"""The player's pause before each operation. The table is idle again after it."""
ROLL_SECONDS_MAX = 60
SEED = 1
LINKS = {
    "direct": "",
    "relayed": f'[relays]\ncount = 1\nonly = true\nlatency = "{DELAY_MS // 2}ms"\n',
}
"""The end of the scenario file for each kind of link."""


class LatencyRun(NodeTierRun):
    """A table without faults, at which the player of node 0 bets and rolls."""

    def __init__(self, nodes: int, links: str, rolls: int, root: Path) -> None:
        """Prepare `nodes` nodes with a kind of `LINKS`, and their data directories in `root`."""
        scenario = parse_scenario(
            f'name = "latency"\ntier = "node"\n[nodes]\ncount = {nodes}\nspeeds = []\n'
            '[workload]\nkind = "idle"\n'
            f'[link]\ntransport = "udp"\nlatency = "{DELAY_MS}ms"\n{LINKS[links]}'
        )
        super().__init__(scenario, SEED, 0, root)
        self._rolls = rolls
        self.delays: dict[str, list[float]] = defaultdict(list)
        """The samples of each measure, in one-way delays."""

    @override
    async def _heal_and_check_liveness(self) -> None:
        """Play the rolls. The run ends when this returns."""
        await trio.sleep(CONNECT_SECONDS)
        runtimes = [*self.runtimes().values()]
        player = runtimes[0]
        await player.submit([CreateSession(CRAPS), Sit(0)])
        for _ in range(self._rolls):
            with trio.fail_after(ROLL_SECONDS_MAX):
                await trio.sleep(THINK_SECONDS)
                started = trio.current_time()
                # The shooter needs the Pass bet. It is refused while a point is on.
                field, _ = await player.submit(
                    [PlaceBet(0, CrapsBet.FIELD, 0, 5), PlaceBet(0, CrapsBet.PASS, 0, 10)]
                )
                assert field.receipt == DONE, field
                self.delays["bet_to_final"].append(_delays_since(started))
                await trio.sleep(THINK_SECONDS)
                waits: list[tuple[float, float]] = []
                async with trio.open_nursery() as nursery:
                    for runtime in runtimes:
                        nursery.start_soon(_time_roll, runtime, waits)
                    await player.submit([Roll(0)])
                self.delays["tap_to_dice"].append(max(dice for dice, _ in waits))
                self.delays["tap_to_payout"].append(max(payout for _, payout in waits))


def _delays_since(started: float) -> float:
    return round((trio.current_time() - started) * 1_000 / DELAY_MS, 2)


async def _time_roll(runtime: ProtocolRuntime, waits: list[tuple[float, float]]) -> None:
    """Append the one-way delays from now until a node has the next dice, and the payouts."""
    started, dice = trio.current_time(), None
    with runtime.events.subscribe(DiceRevealed, BlockExecuted) as events:
        while True:
            match await events.receive():
                case DiceRevealed() if table_view(runtime).early_roll is not None:
                    dice = _delays_since(started)
                case BlockExecuted(result=result) if result.rolls:
                    waits.append((dice or _delays_since(started), _delays_since(started)))
                    return
                case _:
                    pass


def measure(nodes: int, links: str, rolls: int) -> dict[str, dict[str, float]]:
    """Return the minimum, median and maximum of each measure, in one-way delays."""
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as root, deterministic_environment(SEED):
        table = LatencyRun(nodes, links, rolls, Path(root))

        clock = trio.testing.MockClock(autojump_threshold=0)
        trio.run(table.run, None, lambda _ms: None, clock=clock)
    assert table.is_done
    assert table.violation is None, table.violation
    return {
        name: {"min": min(delays), "p50": statistics.median_low(delays), "max": max(delays)}
        for name, delays in table.delays.items()
    }
