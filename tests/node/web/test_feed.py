"""The page state, and the table feed at a real node."""

from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import pytest

from node.control.control_socket import serve_control
from node.errors import OperatorError
from node.storage.guest_server import PortFile
from node.storage.keystore import Keys
from node.storage.table_file import rules_of
from node.web.feed import ServedTable, TableFeed, game_page_state
from node.web.guests import GuestServer
from node.web.http import Request
from tests.node.admission.test_guest_admission import ask, make_members, running
from tests.node.view_fixtures import ANNA, BEN, CARLA, RULES, TABLE


def no_store(*_args: object) -> NoReturn:
    raise OperatorError("this test has no store")


@pytest.mark.slow
async def test_new_guest_is_not_shown_a_shared_view_from_before_they_joined(tmp_path: Path) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    feed = TableFeed(
        anna.data_dir,
        lambda: ServedTable(rules_of(anna.table), anna.table.chain_id, no_store, no_store),
    )
    guest = Keys(bytes([100]) * 32).identity.public_key
    async with running(members) as nursery:
        await nursery.start(serve_control, anna.runtime, anna.data_dir)
        nursery.start_soon(feed.run)
        async with aclosing(feed.events()) as events:
            while feed._view is None:
                await anext(events)
        shared_view = feed._view
        assert await ask(anna, 0) == ""
        first = await feed.page_state(guest)
        feed._view = shared_view  # The next update is not due yet.
        assert (await feed.page_state(guest, first.view)).view.own.name == "guest 0"


def test_only_the_shooter_may_pass_the_dice_before_a_come_out_to_an_active_player() -> None:
    view = replace(TABLE, shooter=TABLE.me, board=RULES.opening_board())
    others_sit_out = (replace(ANNA, sits_out=True), BEN, replace(CARLA, seated=False))
    assert game_page_state(RULES, view).may_pass_dice
    for refused in (
        replace(view, shooter=0),
        replace(view, board=TABLE.board),
        replace(view, betting=False),
        replace(view, players=others_sit_out),
    ):
        assert not game_page_state(RULES, refused).may_pass_dice


def test_viewer_needs_a_line_bet_only_for_a_come_out_roll() -> None:
    view = replace(TABLE, players=(ANNA, replace(BEN, bets=())))
    assert game_page_state(RULES, view).has_shooter_bet
    assert not game_page_state(RULES, replace(view, board=RULES.opening_board())).has_shooter_bet


@pytest.mark.slow
async def test_guests_share_one_report_until_the_next_block(tmp_path: Path) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    feed = TableFeed(
        anna.data_dir,
        lambda: ServedTable(rules_of(anna.table), anna.table.chain_id, no_store, no_store),
    )
    server = GuestServer(feed, str, PortFile(tmp_path / "port"), print, str, allows_address=bool)

    async def report(address: str) -> object:
        request = Request(address=address, method="GET", path="", query="", headers={}, body=b"")
        return await server.route(request, ["report"], b"")

    async with running(members) as nursery:
        await nursery.start(serve_control, anna.runtime, anna.data_dir)
        nursery.start_soon(feed.run)
        await feed.started.wait()
        for guest in range(2):
            assert await ask(anna, guest) == ""
            await feed.wait_for_block(anna.runtime.replica.final.height)
            block, reply = feed.newest_block, await report("10.0.0.1")
            assert f"guest {guest}" in repr(reply)
            assert await report("10.0.0.2") is reply or feed.newest_block != block
