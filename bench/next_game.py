"""Measure the time from `continue` to the first roll of the next game.

Run `python -m bench.next_game --nodes 3`.

Bots play at a table of node processes, until just enough of them are killed to lose the quorum.
One of the others is then told to continue. The clock stops when every remaining node has settled a
roll at the new table.
"""

import argparse
import json
import tempfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import trio

from bench import print_interpreter
from node.app.demo_table import NAMES, DemoPlan, NodeProcess, open_table, prepare
from node.control.control_socket import open_control
from node.control.requests import NextGame
from node.errors import OperatorError
from node.views.table import TableView

POLL_SECONDS = 0.05
TIMEOUT_SECONDS = 90


async def wait_for(node: NodeProcess, condition: Callable[[TableView], bool]) -> TableView:
    """Return a node's view as soon as it satisfies `condition`, at whichever table."""
    while True:
        with suppress(OperatorError):
            async with await open_control(node.data_dir.root) as client:
                if condition(view := await client.view()):
                    return view
        await trio.sleep(POLL_SECONDS)


async def measure(root: Path, size: int) -> dict[str, float]:
    """Return the seconds until all remaining nodes have moved, and until they have rolled."""
    plan = DemoPlan(root=root, names=NAMES[:size], you=None, rolls=None, pace_seconds=0.2)
    nodes = prepare(plan)
    with trio.fail_after(TIMEOUT_SECONDS):
        async with open_table(plan, nodes):
            old = await wait_for(nodes[0], lambda view: view.rolls > 0)
            remaining = nodes[: size - old.tolerated - 1]
            for node in nodes[len(remaining) :]:
                assert node.process is not None, "every node was started"
                node.process.kill()
            await wait_for(nodes[0], lambda view: view.quorum_shortfall > 0)
            started = trio.current_time()
            async with await open_control(nodes[0].data_dir.root) as client:
                await client.call(NextGame())
            for node in remaining:
                await wait_for(node, lambda view: view.chain != old.chain)
            moved = trio.current_time()
            for node in remaining:
                await wait_for(node, lambda view: view.rolls > 0)
            rolled = trio.current_time()
    return {
        "nodes": size,
        "remaining": len(remaining),
        "moved_s": round(moved - started, 2),
        "rolled_s": round(rolled - started, 2),
    }


def main() -> None:
    """Run the benchmark and print one JSON object."""
    parser = argparse.ArgumentParser(prog="python -m bench.next_game", description=__doc__)
    parser.add_argument("--nodes", type=int, choices=range(2, len(NAMES) + 1), default=3)
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as directory:
        print(json.dumps(trio.run(measure, Path(directory), parser.parse_args().nodes)))


if __name__ == "__main__":
    print_interpreter()
    main()
