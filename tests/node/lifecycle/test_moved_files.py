"""The files of a node whose game has moved, on loopback."""

from pathlib import Path

import pytest

from node.control.requests import NextGame
from node.game.operations import Sit
from node.results.stored_games import delete_files
from node.storage.table_file import load_table
from tests.node.group.groups import party, table_of, together

pytestmark = pytest.mark.slow


async def test_move_is_logged_and_a_founder_recovers_from_a_lost_database(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        anna, ben, carla = await group.table("Anna", "Ben", "Carla")
        await carla.control.submit((Sit(0),))
        old = table_of(carla).runtime.table.chain_id
        await carla.go_home()
        for player in (anna, ben):
            await player.view(lambda view: view.next_game.dealers == ("Anna", "Ben"))
            await player.control.call(NextGame())
        await together(anna, ben, after=old.hex())
        await anna.control.submit((Sit(0),))
        await ben.go_home()
        table_dir, height = ben.data_dir.require_current(), table_of(anna).runtime.progress[0]
        for name in ("store.db", "store.db-wal", "store.db-shm", "steps.bin"):
            (table_dir.root / name).unlink(missing_ok=True)
        ben.node.resume(ben.config, table := load_table(table_dir.table))
        await ben.view(lambda view: view.height >= height > table.descriptor.start_height)
    logged = (ben.data_dir.root / "node.log").read_text("utf-8")
    for event in ("voting suspended", "left for a signed table", "game moved"):
        assert f'event="{event}"' in logged
    delete_files(ben.data_dir, table.chain_id)
    assert [path.name for path in table_dir.root.iterdir()] == ["sign.mark"]
