"""The members of a table, as bare runtimes. `node.api.local_table` starts `Node` objects."""

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from pathlib import Path

import trio

from consensus.crypto.signing import key_id
from node.clock import wall_clock_ms
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, Operation, PlaceBet, Roll, Sit
from node.game.params import KB_PER_MINUTE_MAX, GameParams, encode_params
from node.game.receipts import ReceiptCode
from node.network.mesh import LinkSetup, LocalLinkProvider
from node.replica.replica import Replica
from node.runtime.reporting import table_view
from node.runtime.runtime import ProtocolRuntime, replica_setup
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from node.views.table import TableView
from tests.harness import runtimes
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import address_at, on_host_of
from tests.node.tables import make_table
from transport.base import Address

PARAMS = GameParams(betting_min_ms=0, kb_per_minute=KB_PER_MINUTE_MAX)
PASS = PlaceBet(0, CrapsBet.PASS, 0, 10)


class MemberNode:
    """One member's data directory and keys, with a bare runtime that can be started and stopped."""

    def __init__(
        self, root: Path, table: Table, keys: Sequence[Keys], ports: Sequence[int], index: int
    ) -> None:
        self.data_dir = root / str(index)
        self.data_dir.mkdir()
        self.table, self.keys, self.index = table, keys[index], index
        self.address = address_at(ports[index])
        self.clock_ahead_ms = 0
        self.credentials = credentials_of(self.keys)
        self.local_links: LocalLinkProvider | None = None
        self._runtime: ProtocolRuntime | None = None

    @property
    def runtime(self) -> ProtocolRuntime:
        assert self._runtime is not None, "the node has not been started"
        return self._runtime

    async def run(
        self, task_status: trio.TaskStatus[list[Address]] = trio.TASK_STATUS_IGNORED
    ) -> None:
        journal = NodeJournal(
            self.data_dir, self.table.chain_id, key_id(self.keys.identity.public_key)
        )
        try:
            setup = replica_setup(self.table, self.keys)
            replica = Replica(setup, journal.load(), journal.block)
            self._runtime = ProtocolRuntime(
                replica, journal, self.table, LinkSetup(self.credentials, self.local_links),
                wall_ms=lambda: wall_clock_ms() + self.clock_ahead_ms,
            )  # fmt: skip
            with on_host_of(self.address.port):
                await self._runtime.run(self.address, task_status)
        finally:
            journal.close()

    async def submit_ok(self, *operations: Operation) -> None:
        """Submit operations and assert that all of them succeed."""
        results = await self.runtime.submit(operations)
        assert [result.receipt.code for result in results] == [0] * len(operations)

    async def roll(self) -> None:
        """Roll as soon as the dice have been dealt, then wait until the roll is settled."""
        before = table_view(self.runtime).rolls
        while code := (await self.runtime.submit([Roll(0)]))[0].receipt.code:
            assert code == ReceiptCode.NO_DICE, ReceiptCode(code).name
            await trio.sleep(0.05)
        await wait_for_view(self, lambda view: view.rolls > before)


async def wait_for_view(member: MemberNode, condition: Callable[[TableView], bool]) -> TableView:
    """Wait until a member's table view satisfies `condition`, and return that view."""
    return await runtimes.wait_for_view(member.runtime, condition)


def has_reached(height: int, view: TableView) -> bool:
    return view.height >= height


async def wait_for_agreement(members: Sequence[MemberNode]) -> list[TableView]:
    """Wait until all members are at one height, and return their views.

    Asserts that the state roots are equal and that no chips were created or lost.
    """
    while len(heights := {table_view(member.runtime).height for member in members}) > 1:
        for member in members:
            await wait_for_view(member, partial(has_reached, max(heights)))
    views = [table_view(member.runtime) for member in members]
    assert len({view.state_root for view in views}) == 1
    assert all(view.chips == view.minted for view in views)
    return views


@contextlib.asynccontextmanager
async def running_members(
    root: Path, size: int, start: Sequence[int] | None = None, ahead_ms: Sequence[int] = ()
) -> AsyncIterator[tuple[list[MemberNode], trio.Nursery]]:
    table, keys, ports = make_table(size, params=encode_params(PARAMS))
    members = [MemberNode(root, table, keys, ports, index) for index in range(size)]
    for member, ms in zip(members, ahead_ms, strict=False):
        member.clock_ahead_ms = ms
    async with started(members, start) as nursery:
        yield members, nursery


@contextlib.asynccontextmanager
async def started(
    members: Sequence[MemberNode], start: Sequence[int] | None
) -> AsyncIterator[trio.Nursery]:
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            for index in range(len(members)) if start is None else start:
                await nursery.start(members[index].run)
            yield nursery
            nursery.cancel_scope.cancel()


async def sit_and_bet(members: Sequence[MemberNode]) -> None:
    await members[0].submit_ok(CreateSession(1))
    for member in members:
        await wait_for_view(member, lambda view: view.session == 0)
        await member.submit_ok(Sit(0), PASS)
