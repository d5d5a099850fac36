"""Child script: `runtime_child.py DATA_DIR CASE` runs a one-member node until it is stopped.

If CASE is "broken", the replica fails an assertion on the first submitted operation.
"""

import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from consensus.protocol.effects import Now
from node.app.signals import run_until_ended
from node.replica.effects import ReplicaEffect, Submission
from node.replica.replica import Replica
from node.storage.config import DataDir
from tests.node.nodes import solo_node


def broken_submit(_replica: Replica, batch: Sequence[Submission], _now: Now) -> list[ReplicaEffect]:
    """`Replica.submit` with a simulated bug: any operation fails an assertion."""
    assert not batch, "chips do not add up"
    return []


async def serve(data_dir: Path) -> None:
    async with solo_node(DataDir(data_dir)) as node:
        print("ready", end="", flush=True)
        await node.wait_stopped()


def main() -> None:
    with pytest.MonkeyPatch.context() as patch:
        if sys.argv[2] == "broken":
            patch.setattr(Replica, "submit", broken_submit)
        run_until_ended(lambda: serve(Path(sys.argv[1])))


if __name__ == "__main__":
    main()
