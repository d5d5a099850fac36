"""Real runtimes, whose replicas and journals are fake."""

import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import cast

import trio
import trio.testing

from node.network.mesh import LinkSetup
from node.replica.replica import Replica
from node.runtime.runtime import ProtocolRuntime
from node.storage.keystore import credentials_of
from tests.harness.ports import address_at, on_host_of
from tests.node.fake_replicas import AnyReplica, ListJournal
from tests.node.tables import TableSetup, make_table
from transport.base import Address


def make_runtime(
    machine: AnyReplica,
    *,
    size: int = 1,
    me: int = 0,
    journal: ListJournal | None = None,
    table: TableSetup | None = None,
) -> tuple[ProtocolRuntime, Address]:
    """Return a runtime and the address on which it should listen."""
    seating = table or make_table(size)
    signed_table, keys, ports = seating
    journal = journal or ListJournal()
    runtime = ProtocolRuntime(
        cast("Replica", machine),  # The fake implements the methods that the runtime calls.
        journal,
        signed_table,
        LinkSetup(credentials_of(keys[me])),
        wall_ms=lambda: 7,
    )
    return runtime, address_at(ports[me])


@contextlib.asynccontextmanager
async def running_table(machines: Sequence[AnyReplica]) -> AsyncIterator[list[ProtocolRuntime]]:
    """Run one runtime for each fake replica, and wait until all are connected."""
    table = make_table(len(machines))
    pairs = [make_runtime(machine, me=i, table=table) for i, machine in enumerate(machines)]
    with trio.fail_after(20):
        async with trio.open_nursery() as nursery:
            for runtime, address in pairs:
                with on_host_of(address.port):
                    await nursery.start(runtime.run, address)
            for runtime, _ in pairs:
                await wait_until_connected(runtime)
            yield [runtime for runtime, _ in pairs]
            nursery.cancel_scope.cancel()


async def wait_until_connected(runtime: ProtocolRuntime) -> None:
    with runtime.events.subscribe() as events:
        while not all(peer.up for peer in runtime.mesh.statistics()):
            await events.receive()


async def wait_until_idle() -> None:
    """Wait until all other tasks are blocked, after a moment for the frames in transit."""
    await trio.sleep(0.01)
    await trio.testing.wait_all_tasks_blocked(0.02)
