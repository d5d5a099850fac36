"""Full nodes that take a vote, and hand it back when their players leave (PROTOCOL 13.2)."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from node.bots.player import Bot
from node.control.control import Control
from node.control.requests import LeaveReply, LeaveTable
from node.errors import NoTableError
from node.runtime.reporting import table_view
from node.terminal.status_text import QUIT_STOPS_NODE
from tests.node.runtime.members import (
    FullMember,
    running_full_members,
    sit_and_bet,
    wait_for_agreement,
    wait_for_view,
)
from tests.node.terminal.driver import TerminalDriver
from tests.node.view_fixtures import RULES

pytestmark = pytest.mark.slow


async def wait_for_links(members: Sequence[FullMember], absent: int = 0) -> None:
    for member in members:
        await wait_for_view(member, lambda view: len(view.offline) == absent)


@pytest.mark.parametrize("leaver_count", [2, 3, 4])
async def test_simultaneous_departures_leave_the_rest_playing_or_end_the_game(
    tmp_path: Path, leaver_count: int
) -> None:
    async with running_full_members(tmp_path, 4) as (members, _):
        await wait_for_links(members)
        replies = []

        async def leave(member: FullMember) -> None:
            replies.append(await Control(member.node).call(LeaveTable()))

        async with trio.open_nursery() as nursery:
            for member in members[:leaver_count]:
                nursery.start_soon(leave, member)
        assert all(reply.handed_over for reply in replies)
        remaining = members[leaver_count:]
        assert all(table_view(m.runtime).ended == (leaver_count > 2) for m in remaining)
        if leaver_count == 2:
            await sit_and_bet(remaining)


async def test_player_with_a_bot_leaves_the_seat_and_gets_removable_bets_back(
    tmp_path: Path,
) -> None:
    async def run_bot(member: FullMember) -> None:
        bot = Bot(
            Control(member.node), lambda _view: (), RULES,
            pace_seconds=600, ready_timeout_seconds=600,
        )  # fmt: skip
        with suppress(NoTableError):
            await bot.run(None)

    async with running_full_members(tmp_path, 3) as (members, nursery):
        await wait_for_links(members)
        await sit_and_bet(members)
        nursery.start_soon(run_bot, members[2])
        await wait_for_view(members[2], lambda view: view.own.ready)
        nursery.start_soon(Control(members[2].node).call, LeaveTable())
        view = await wait_for_view(members[0], lambda view: not view.players[2].wants_vote)
        assert (view.players[2].seated, view.players[2].stack) == (False, view.buy_in)


async def test_quit_that_stalls_the_table_leaves_the_others_with_continue(tmp_path: Path) -> None:
    async with running_full_members(tmp_path, 4, start=range(3)) as (members, nursery):
        await wait_for_links(members[:3], absent=1)
        driver = TerminalDriver(Control(members[0].node), QUIT_STOPS_NODE)
        nursery.start_soon(driver.run)
        driver.type("quit")
        await driver.expect("Your node is stopping")
        view = await Control(members[1].node).wait_for_view(lambda v: v.next_game.is_possible)
        assert (len(view.voters), view.next_game.may_lose_bets) == (3, False)


async def test_one_of_two_who_leaves_is_absent_and_the_bets_stay_up(tmp_path: Path) -> None:
    async with running_full_members(tmp_path, 2) as (members, _):
        await wait_for_links(members)
        await sit_and_bet(members)
        _, before = await wait_for_agreement(members)
        assert await Control(members[1].node).call(LeaveTable()) == LeaveReply()
        view = await Control(members[0].node).wait_for_view(lambda v: v.next_game.is_possible)
        assert (view.ended, view.layout, view.voters) == (False, before.layout, before.voters)


async def test_leaving_a_table_without_a_quorum_submits_nothing(tmp_path: Path) -> None:
    async with running_full_members(tmp_path, 2, start=(0,)) as (members, _):
        assert await Control(members[0].node).call(LeaveTable()) == LeaveReply()
        assert members[0].runtime.replica.pending == ()


async def test_no_vote_gives_up_a_vote_unless_that_would_end_the_game(tmp_path: Path) -> None:
    async with running_full_members(tmp_path, 3) as (members, _):
        await wait_for_links(members)
        await members[0].runtime.departure.request_vote(votes=False)
        await wait_for_view(members[1], lambda view: len(view.voters) == 2)
        await members[1].runtime.departure.request_vote(votes=False)
        assert table_view(members[1].runtime).own.wants_vote
        await members[0].runtime.departure.request_vote(votes=True)
        await wait_for_view(members[0], lambda view: len(view.voters) == 3)
