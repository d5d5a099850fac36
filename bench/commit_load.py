"""A process of `bench.commit`: the node of some commit, under the clients of this one.

This file and `clients.py` are laid over an older checkout, so that both codes get the same load.
"""

import time
from typing import Any

import trio

from bench import commit_node
from bench.clients import Clients
from bench.phases import run_led
from bench.processes import read_line
from node.game.craps.bets import POINTS


class LoadedNode:
    """A node with the clients that sit at it."""

    def __init__(self, config: dict[str, Any]) -> None:
        make = getattr(commit_node, "Node", None) or commit_node.MeasuredNode  # as in 4db3e5f
        self._node = node = make(config)
        self.runtime, self.journal, self.listen = node.runtime, node.journal, node.listen
        count = config["clients"]
        self._share = config["share"]  # of all clients, and so of a rate
        alone = count <= commit_node.SESSIONS * len(POINTS)
        sources = [commit_node.bets(client, alone) for client in range(count)]
        self._clients = Clients(node.submit, sources)

    async def perform(self, phase: dict[str, Any]) -> object:
        """Carry out one phase."""
        match phase["phase"]:
            case "run":
                return await self._run(phase["warm_s"], phase["seconds"], phase["per_s"])
            case "tell":  # apart, for a node stands still until so long an answer is read
                return self._clients.figures()
            case _:
                return await self._node.perform(phase)

    async def _run(self, warm_s: float, seconds: float, per_s: float) -> object:
        """Let the clients bet through one window, at their own pace or at a rate, and be answered."""
        node, clients = self._node, self._clients
        begin_ns = time.perf_counter_ns() + int(warm_s * 1e9)
        window_ns = begin_ns, begin_ns + int(seconds * 1e9)
        async with trio.open_nursery() as nursery:
            if per_s and self._share:
                nursery.start_soon(clients.stream, window_ns, per_s * self._share)
            else:
                clients.start(window_ns)
            await trio.sleep(warm_s)
            before = (time.process_time(), node.frames(), *node.totals())
            await trio.sleep(seconds)
            after = (time.process_time(), node.frames(), *node.totals())
            clients.stop()
        while self.runtime.statistics().waiting:  # noqa: ASYNC110  (nothing is measured meanwhile)
            await trio.sleep(0.05)
        names = ("cpu_s", "frames", "commits", "signed", "verified", "blocks")
        return {name: b - a for name, a, b in zip(names, before, after, strict=True)}


if __name__ == "__main__":
    run_led(LoadedNode(read_line()))
