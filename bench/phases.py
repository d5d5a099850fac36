"""Worker side of `bench.processes`: run a node and execute the phases read from stdin."""

from contextlib import closing
from typing import Any, Protocol

import trio

from bench.processes import read_line, send_reply
from node.runtime.runtime import ProtocolRuntime
from node.storage.journal import NodeJournal
from transport.base import Address


class WorkerNode(Protocol):
    """Node that a benchmark worker process runs."""

    runtime: ProtocolRuntime
    journal: NodeJournal
    listen: Address

    async def perform(self, phase: dict[str, Any]) -> object:
        """Run one phase and return its JSON-serializable result. Ignore unknown phases."""
        ...


def run_worker(node: WorkerNode) -> None:
    """Run `node` and execute phases until standard input is closed."""
    with closing(node.journal):
        trio.run(_serve, node)


async def _serve(node: WorkerNode) -> None:
    async with trio.open_nursery() as nursery:
        await nursery.start(node.runtime.run, node.listen)
        while (phase := await trio.to_thread.run_sync(read_line)) is not None:
            send_reply(await node.perform(phase))
        nursery.cancel_scope.cancel()
