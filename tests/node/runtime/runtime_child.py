"""Child script: `runtime_child.py DATA_DIR CASE` runs a one-member node until it is stopped.

If CASE is "broken", the replica fails an assertion on the first submitted operation.
"""

import sys
from collections.abc import Sequence
from pathlib import Path

import trio

from consensus.crypto.signing import key_id
from consensus.encoding import encode
from consensus.protocol.effects import Now
from node.app.signals import run_until_ended
from node.control.control_socket import serve_control
from node.game.params import GameParams
from node.lifecycle.log_setup import logging_to
from node.lifecycle.startup import replica_setup
from node.replica.effects import ReplicaEffect, Submission
from node.replica.replica import Replica
from node.runtime.runtime import ProtocolRuntime
from node.storage.journal import NodeJournal
from node.storage.keystore import credentials_of
from tests.node.tables import HOST, make_table
from transport.base import Address


class BuggyReplica(Replica):
    """A replica with a simulated bug: submitting any operation fails an assertion."""

    def submit(  # type: ignore[explicit-override]  # typing.override is 3.12
        self, batch: Sequence[Submission], now: Now
    ) -> list[ReplicaEffect]:
        assert not batch, "chips do not add up"
        return super().submit(batch, now)


async def serve(data_dir: Path, case: str) -> None:
    table, keys, _ = make_table(1, params=encode(GameParams()))
    journal = NodeJournal(data_dir, table.chain_id, key_id(keys[0].identity.public_key))
    replica = (BuggyReplica if case == "broken" else Replica)(
        replica_setup(table, keys[0]), journal.load(), journal.block
    )
    runtime = ProtocolRuntime(replica, journal, table, credentials_of(keys[0]))
    async with trio.open_nursery() as nursery:
        await nursery.start(runtime.run, Address(HOST, 0))
        await nursery.start(serve_control, runtime, data_dir)
        print("ready", end="", flush=True)


def main() -> None:
    data_dir = Path(sys.argv[1])
    with logging_to(data_dir):
        run_until_ended(lambda: serve(data_dir, sys.argv[2]))


if __name__ == "__main__":
    main()
