"""The person's seat and name at a practice table."""

from pathlib import Path

import pytest
import trio

from node.app.demo_table import MATCH_RULES, practice_plan, practice_table
from node.control.control import Control
from tests.harness.hangs import TIMEOUT_SECONDS


@pytest.mark.slow
async def test_node_seats_the_person_under_a_name_without_any_request(tmp_path: Path) -> None:
    async with practice_table(practice_plan(tmp_path, "", nodes=1, rules=MATCH_RULES)) as node:
        with trio.fail_after(TIMEOUT_SECONDS):
            view = await Control(node).wait_for_view(lambda view: view.own.seated)
    assert view.own.name == "Player"
