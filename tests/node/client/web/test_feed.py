"""The table feed at a real node."""

from contextlib import aclosing
from pathlib import Path
from typing import NoReturn

import pytest

from node.client.web.feed import ServedTable, TableFeed
from node.errors import OperatorError
from node.runtime.control_socket import serve_control
from node.storage.keystore import Keys
from node.storage.table_file import rules_of
from tests.node.runtime.test_guest_admission import ask, make_members, running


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
