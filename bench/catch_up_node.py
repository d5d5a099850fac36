"""Node process for `bench.catch_up`, with real links and a real store."""

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, override

from bench.phases import run_worker
from bench.processes import read_line
from bench.table import make_keys, make_table
from consensus.crypto.signing import key_id
from consensus.protocol.effects import Now
from consensus.protocol.messages import FrameType
from node.game.operations import Sit
from node.network.mesh import LinkSetup
from node.replica.effects import PeerId, ReplicaEffect
from node.replica.replica import Replica
from node.runtime.runtime import ProtocolRuntime, replica_setup
from node.storage.journal import NodeJournal
from node.storage.keystore import credentials_of
from tests.harness.runtimes import wait_for_view
from transport.base import Address


class BlockSyncOnlyReplica(Replica):
    """Replica that serves block sync but ignores state sync requests."""

    @override
    def receive(self, batch: Sequence[tuple[PeerId, bytes]], now: Now) -> list[ReplicaEffect]:
        """Process all received frames except state sync requests."""
        return super().receive(
            [received for received in batch if received[1][0] != FrameType.GET_ANCHOR], now
        )


def rss_mib() -> float:
    """Return the peak resident memory of this process in MiB."""
    # `getrusage` is unsuitable: on Linux a child process inherits its parent's peak.
    status = Path("/proc/self/status").read_text(encoding="ascii")
    (line,) = (line for line in status.splitlines() if line.startswith("VmHWM"))
    return int(line.split()[1]) / 1024


class CatchingUpNode:
    """Node that runs the phases of the catch-up benchmark."""

    def __init__(self, config: dict[str, Any]) -> None:
        keys = make_keys(config["nodes"])
        index = config["me"]
        table = make_table(keys, config["ports"])
        owner_id = key_id(keys[index].identity.public_key)
        self.journal = NodeJournal(Path(config["data_dir"]), table.chain_id, owner_id)
        replica_class = Replica if config["serves_states"] else BlockSyncOnlyReplica

        def resume() -> Replica:
            return replica_class(
                replica_setup(table, keys[index]), self.journal.load(), self.journal.block
            )

        self.runtime = ProtocolRuntime(
            resume(), self.journal, table, LinkSetup(credentials_of(keys[index])), resume=resume
        )
        self.listen = Address("127.0.0.1", config["ports"][index])
        self._start_mib, self._start_s = rss_mib(), time.process_time()

    async def wait_for_height(self, height: int) -> dict[str, float]:
        """Wait until block `height` is finalized, and return the CPU time and memory used."""
        await wait_for_view(self.runtime, lambda view: view.height >= height)
        return {
            "cpu_s": time.process_time() - self._start_s,
            "rss_start_mib": self._start_mib,
            "rss_mib": rss_mib(),
        }

    async def submit_operation(self) -> str:
        """Submit one operation and return its outcome, "final" or "refused"."""
        (result,) = await self.runtime.submit([Sit(0)])
        return "final" if result.height else "refused"

    async def perform(self, phase: dict[str, Any]) -> object:
        """Run one benchmark phase and return its result."""
        match phase["phase"]:
            case "wait_for_height":
                return await self.wait_for_height(phase["height"])
            case "submit":
                return await self.submit_operation()
            case _:
                return "done"


if __name__ == "__main__":
    run_worker(CatchingUpNode(read_line()))
