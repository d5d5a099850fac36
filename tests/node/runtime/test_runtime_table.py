"""Full nodes at one table, with loopback links and SQLite stores.

The tests cover agreement on bets and rolls, a member that sends garbage, and wrong clocks.
"""

import contextlib
import os
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from consensus.protocol.messages import FrameType
from node.api import DiceRolled, Session, local_table
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from node.runtime.reporting import collect_statistics, node_status, table_view
from node.storage.keystore import credentials_of
from node.terminal.table_text import member_notices
from tests.node.processes import UNTIMED_RULES
from tests.node.runtime.members import (
    running_members,
    sit_and_bet,
    wait_for_agreement,
    wait_for_view,
)
from transport.base import Counters
from transport.endpoint import dial


@pytest.mark.slow
async def test_four_nodes_agree_on_bets_dice_and_balances() -> None:
    async def play(session: Session) -> None:
        for _ in range(5):
            async with trio.open_nursery() as nursery:
                for number in 4, 5, 6, 8, 9, 10:
                    nursery.start_soon(session.bet, f"place {number} 30")
            await session.command("down place")
        rolls.append(await session.roll())

    rolls: list[DiceRolled] = []
    rules = UNTIMED_RULES | {"betting_min_ms": UNTIMED_RULES["betting_max_ms"], "bank": "1000000"}
    async with local_table(4, rules=rules) as players:
        sessions = [await player.sit() for player in players]
        for session in sessions:
            await session.bet("pass 10")
        async with trio.open_nursery() as nursery:
            for session in sessions:
                nursery.start_soon(play, session)
        assert rolls == [rolls[0]] * 4
        assert (rolls[0].number, len(rolls[0].dice)) == (1, 2)
        views = [await player.view() for player in players]
        while len({view.height for view in views}) > 1:
            await trio.sleep(0.05)
            views = [await player.view() for player in players]
        assert len({view.state_root for view in views}) == 1
        assert all(view.chips == view.minted for view in views)
        statistics = await players[1].statistics()
        assert (statistics.rolls, sum(statistics.outcomes.values())) == (1, 1)
        assert statistics.games_active == 1
        assert statistics.house_profit == views[0].bank - 1_000_000
        assert statistics.peer_faults == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    "attack", ["garbage", "malformed votes", "truncated proposal", "empty status"]
)
async def test_member_that_floods_garbage_is_banned_and_does_not_stall_the_table(
    tmp_path: Path, attack: str
) -> None:
    async with running_members(tmp_path, 4, start=[0, 1, 2]) as (members, nursery):
        await sit_and_bet(members[:3])
        target, hostile = members[0], members[3]
        generators: dict[str, Callable[[], bytes]] = {
            "garbage": lambda: os.urandom(200),
            "malformed votes": lambda: bytes((FrameType.VOTE,)) + os.urandom(200),
            "truncated proposal": lambda: bytes((FrameType.PROPOSAL, 0x83)),
            "empty status": lambda: bytes((FrameType.STATUS,)),
        }
        make_junk = generators[attack]

        async def flood() -> None:
            while True:
                with contextlib.suppress(Exception):
                    link = await dial(
                        target.address, credentials_of(hostile.keys, hostile.table.chain_id),
                        hostile.table.descriptor.group, lambda _: True, Counters(),
                    )  # fmt: skip
                    try:
                        while True:
                            await link.send([make_junk() for _ in range(100)])
                    finally:
                        await link.aclose()
                await trio.sleep(0.01)

        nursery.start_soon(flood)
        for _ in range(5):
            for member in members[:3]:
                await member.submit_ok(PlaceBet(0, CrapsBet.PASS, 0, 1))
        await wait_for_agreement(members[:3])
        faults = collect_statistics(target.runtime).peer_faults
        assert sum(faults.values()) >= 100
        assert target.runtime.mesh.statistics()[3].counters.bans >= 1
        assert collect_statistics(members[1].runtime).peer_faults == {}


@pytest.mark.slow
async def test_table_plays_when_two_of_four_clocks_are_wrong_and_all_see_a_warning(
    tmp_path: Path,
) -> None:
    hours_ms = 8 * 3_600_000
    async with running_members(tmp_path, 4, ahead_ms=[hours_ms, 0, 0, hours_ms]) as (members, _):
        await sit_and_bet(members)
        shooter = members[table_view(members[0].runtime).shooter]
        await shooter.roll()
        for member, direction in zip(
            members, ("ahead of", "behind", "behind", "ahead of"), strict=True
        ):
            view = await wait_for_view(member, lambda view: view.clock_text != "")
            assert f"is 8 hours {direction} most other players' clocks" in view.clock_text
            assert node_status(member.runtime)["clock"] == view.clock_text
            (line,) = [line for line in member_notices(view) if "clock" in line]
            assert "check your date and time settings" in line


@pytest.mark.slow
async def test_clock_warning_at_a_table_of_two_blames_neither_computer(tmp_path: Path) -> None:
    async with running_members(tmp_path, 2, ahead_ms=[-14 * 86_400_000]) as (members, _):
        await sit_and_bet(members)
        views = [await wait_for_view(m, lambda view: view.clock_text != "") for m in members]
        assert views[0].clock_text == views[1].clock_text
        assert "differ by 14 days" in views[0].clock_text


@pytest.mark.slow
async def test_single_wrong_clock_causes_a_warning_only_on_that_node(tmp_path: Path) -> None:
    async with running_members(tmp_path, 4, ahead_ms=[-120_000]) as (members, _):
        await sit_and_bet(members)
        view_behind = await wait_for_view(members[0], lambda view: view.clock_text != "")
        assert "is 2 minutes behind" in view_behind.clock_text
        assert [table_view(member.runtime).clock_text for member in members[1:]] == [""] * 3
