"""Whole nodes at one table over loopback and SQLite: they play, agree, restart and put up with
what one of them does.
"""

import contextlib
import os
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from pathlib import Path

import pytest
import trio

from consensus.crypto.signing import key_id
from consensus.protocol.messages import FrameType
from node.client.terminal import standing_texts
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, Operation, PlaceBet, Roll, Sit, TakeDown
from node.game.params import GameParams, encode_params
from node.network.mesh import LocalLinkProvider
from node.replica.replica import Replica
from node.runtime.control import Control
from node.runtime.runtime import ProtocolRuntime, wall_clock_ms
from node.runtime.startup import setup_of
from node.storage.journal import NodeJournal
from node.storage.keystore import Keys, credentials_of
from node.storage.table_file import Table
from node.views.table import TableView
from tests.node.tables import HOST, make_table
from transport.base import Address, Counters
from transport.endpoint import dial

PARAMS = GameParams(betting_min_ms=0)
PASS = PlaceBet(0, CrapsBet.PASS, 0, 10)


class MemberPlace:
    """One member's place: its folder stays, its node may come and go."""

    def __init__(
        self, folder: Path, table: Table, keys: Sequence[Keys], ports: Sequence[int], index: int
    ) -> None:
        self.folder = folder / str(index)
        self.folder.mkdir()
        self.table, self.keys, self.index = table, keys[index], index
        self.address = Address(HOST, ports[index])
        self.clock_ahead_ms = 0
        self.neighbours: LocalLinkProvider | None = None
        self._runtime: ProtocolRuntime | None = None

    @property
    def runtime(self) -> ProtocolRuntime:
        assert self._runtime is not None, "its node was never started"
        return self._runtime

    async def run(
        self, task_status: "trio.TaskStatus[list[Address]]" = trio.TASK_STATUS_IGNORED
    ) -> None:
        journal = NodeJournal(
            self.folder, self.table.chain_id, key_id(self.keys.identity.public_key)
        )
        try:
            setup = setup_of(self.table, self.keys)
            replica = Replica(setup, journal.load(), journal.block)
            self._runtime = ProtocolRuntime(
                replica, journal, self.table, credentials_of(self.keys),
                wall_ms=lambda: wall_clock_ms() + self.clock_ahead_ms,
            )  # fmt: skip
            self._runtime.mesh.neighbours = self.neighbours
            await self._runtime.run(self.address, task_status)
        finally:
            journal.close()

    async def do(self, *operations: Operation) -> None:
        """Submit operations that cannot be refused."""
        answers = await self.runtime.submit(operations)
        assert [answer.receipt.code for answer in answers] == [0] * len(operations)

    async def roll(self) -> None:
        """Throw as soon as the players have dice, and wait until the roll is settled."""
        before = self.runtime.view().rolls
        while (await self.runtime.submit([Roll(0)]))[0].receipt.code:  # noqa: ASYNC110  (no event tells)
            await trio.sleep(0.05)
        await until(self, lambda view: view.rolls > before)


async def until(member: MemberPlace, condition: Callable[[TableView], bool]) -> TableView:
    """Wait until the view of a member fulfils a condition; return the view."""
    return await Control(member.runtime).see(condition)


def reaches(height: int, view: TableView) -> bool:
    return view.height >= height


async def all_agree(members: Sequence[MemberPlace]) -> list[TableView]:
    """Wait until all stand at one height; assert that they hold the same, to the chip."""
    while len(heights := {member.runtime.view().height for member in members}) > 1:
        for member in members:
            await until(member, partial(reaches, max(heights)))
    views = [member.runtime.view() for member in members]
    assert len({view.state_root for view in views}) == 1
    assert all(view.chips == view.minted for view in views)
    return views


@contextlib.asynccontextmanager
async def playing(
    folder: Path, size: int, start: Sequence[int] | None = None, ahead_ms: Sequence[int] = ()
) -> AsyncIterator[tuple[list[MemberPlace], trio.Nursery]]:
    table, keys, ports = make_table(size, params=encode_params(PARAMS))
    members = [MemberPlace(folder, table, keys, ports, index) for index in range(size)]
    for member, ms in zip(members, ahead_ms, strict=False):
        member.clock_ahead_ms = ms
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            for index in range(size) if start is None else start:
                await nursery.start(members[index].run)
            yield members, nursery
            nursery.cancel_scope.cancel()


async def sit_down(members: Sequence[MemberPlace]) -> None:
    await members[0].do(CreateSession(1))
    for member in members:
        await until(member, lambda view: view.session == 0)
        await member.do(Sit(0), PASS)


async def test_four_nodes_agree_on_bets_and_dice_to_the_chip(tmp_path: Path) -> None:
    async with playing(tmp_path, 4) as (members, _):
        await sit_down(members)
        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(bet_much, member)
        thrower = members[members[0].runtime.view().thrower]
        await thrower.roll()
        views = await all_agree(members)
        assert views[0].rolls == 1
        assert len(views[0].last[0].dice) == 2
        assert all(view.last == views[0].last for view in views)
        statistics = members[1].runtime.statistics()
        assert (statistics.rolls, sum(statistics.outcomes.values())) == (1, 1)
        assert statistics.games_active == 1
        assert statistics.house_profit == views[0].bank - PARAMS.bank
        assert statistics.peer_faults == {}


async def bet_much(member: MemberPlace) -> None:
    for _ in range(5):
        bets = [PlaceBet(0, CrapsBet.PLACE, number, 30) for number in (4, 5, 6, 8, 9, 10)]
        await member.do(*bets, *(TakeDown(0, CrapsBet.PLACE, bet.number) for bet in bets))


@pytest.mark.parametrize("attack", ["garbage", "votes of nobody", "cut off", "replay"])
async def test_a_member_that_sends_garbage_stops_nobody(tmp_path: Path, attack: str) -> None:
    async with playing(tmp_path, 4, start=[0, 1, 2]) as (members, nursery):
        await sit_down(members[:3])
        target, hostile = members[0], members[3]
        kinds: dict[str, Callable[[], bytes]] = {
            "garbage": lambda: os.urandom(200),
            "votes of nobody": lambda: bytes((FrameType.VOTE,)) + os.urandom(200),
            "cut off": lambda: bytes((FrameType.PROPOSAL, 0x83)),
            "replay": lambda: bytes((FrameType.STATUS,)),
        }
        junk = kinds[attack]

        async def flood() -> None:
            while True:
                with contextlib.suppress(Exception):
                    link = await dial(
                        target.address, credentials_of(hostile.keys), hostile.table.chain_id,
                        lambda _: True, Counters(),
                    )  # fmt: skip
                    try:
                        while True:
                            await link.send([junk() for _ in range(100)])
                    finally:
                        await link.aclose()
                await trio.sleep(0.01)

        nursery.start_soon(flood)
        for _ in range(5):
            for member in members[:3]:
                await member.do(PlaceBet(0, CrapsBet.PASS, 0, 1))
        await all_agree(members[:3])
        faults = target.runtime.statistics().peer_faults
        assert sum(faults.values()) >= 100
        assert target.runtime.mesh.statistics()[3].counters.hold_offs >= 1
        assert members[1].runtime.statistics().peer_faults == {}


async def test_two_of_four_with_a_wrong_clock_play_on_and_read_that_it_is(tmp_path: Path) -> None:
    hours_ms = 8 * 3_600_000
    async with playing(tmp_path, 4, ahead_ms=[hours_ms, 0, 0, hours_ms]) as (members, _):
        await sit_down(members)
        thrower = members[members[0].runtime.view().thrower]
        await thrower.roll()
        for member, side in zip(members, ("ahead of", "behind", "behind", "ahead of"), strict=True):
            view = await until(member, lambda view: view.clock_text != "")
            assert f"is 8 hours {side} those of most others at the table" in view.clock_text
            assert member.runtime.status()["clock"] == view.clock_text
            (line,) = [line for line in standing_texts(view) if "clock" in line]
            assert "set date and time right" in line


async def test_one_wrong_clock_is_told_to_its_owner_alone(tmp_path: Path) -> None:
    async with playing(tmp_path, 4, ahead_ms=[-120_000]) as (members, _):
        await sit_down(members)
        late = await until(members[0], lambda view: view.clock_text != "")
        assert "is 2 minutes behind" in late.clock_text
        assert [member.runtime.view().clock_text for member in members[1:]] == [""] * 3
