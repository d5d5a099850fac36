"""Worker process of `bench.commit`: runs one node under the load generator."""

import time
from typing import Any

import trio

from bench import commit_node, phases
from bench.clients import Clients
from bench.commit_workloads import WORKLOADS
from bench.processes import read_line
from bench.table import PARAMS
from node.game.registry import CRAPS, GAMES, load_games


class LoadedNode:
    """Benchmark node together with its local clients."""

    def __init__(self, config: dict[str, Any]) -> None:
        self._node = node = commit_node.MeasuredNode(config)
        self.runtime, self.journal, self.listen = node.runtime, node.journal, node.listen
        # This node's fraction of all clients, and so of an open-loop rate.
        self._load_fraction = config["share"]
        games = load_games(PARAMS, GAMES)
        assert not isinstance(games, str), games
        sources = WORKLOADS[config["workload"]](config["clients"], games[CRAPS], config["me"])
        self._clients = Clients(node.submit, sources)

    async def perform(self, phase: dict[str, Any]) -> object:
        """Run one benchmark phase and return its result."""
        match phase["phase"]:
            case "run":
                return await self._run(phase["warm_s"], phase["seconds"], phase["per_s"])
            # A separate phase, because the node blocks while it writes this long reply.
            case "report":
                return self._clients.results()
            case _:
                return await self._node.perform(phase)

    async def _run(self, warm_s: float, seconds: float, per_s: float) -> object:
        """Run the load for one measurement window and return the counter increases.

        A `per_s` of 0 selects closed-loop load. The method returns once all operations have
        completed.
        """
        node, clients = self._node, self._clients
        start_ns = time.perf_counter_ns() + int(warm_s * 1e9)
        window_ns = start_ns, start_ns + int(seconds * 1e9)
        async with trio.open_nursery() as nursery:
            if per_s and self._load_fraction:
                nursery.start_soon(clients.run_open_loop, window_ns, per_s * self._load_fraction)
            else:
                clients.start(window_ns)
            await trio.sleep(warm_s)
            before = (time.process_time(), node.frames(), *node.totals())
            await trio.sleep(seconds)
            after = (time.process_time(), node.frames(), *node.totals())
            clients.stop()
        while node.has_pending_operations():  # noqa: ASYNC110  (the measurement is over)
            await trio.sleep(0.05)
        names = ("cpu_s", "frames", "commits", "signed", "verified", "blocks")
        return {name: b - a for name, a, b in zip(names, before, after, strict=True)}


if __name__ == "__main__":
    phases.run_worker(LoadedNode(read_line()))
