"""The summary's lines about rolls that waited for a player."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.analysis.summary import summarize
from node.api import Player, Session, host_table, join_table
from node.recording.player_waits import PlayerWait
from node.recording.run_summary import STOPPED, NodeReport, NodeRun, Stall
from tests.node.analysis.recordings import LogCommand
from tests.node.processes import UNTIMED_RULES


@asynccontextmanager
async def two_players(directory: Path) -> AsyncIterator[tuple[Player, Session, Session]]:
    """Yield Anna, who is the shooter, and the seats of Anna and Ben. Each has bet."""
    rules = UNTIMED_RULES | {"betting_min_ms": "600000"}
    async with (
        host_table("Anna", seats=2, rules=rules, data_dir=directory / "anna") as anna,
        join_table(anna.invite, "Ben", data_dir=directory / "ben") as ben,
    ):
        seats = await anna.sit(), await ben.sit()
        for seat in seats:
            await seat.bet("pass 10")
        yield anna, *seats


def wait_lines(log: LogCommand, *paths: Path) -> list[str]:
    lines = log(*paths)[1].splitlines()
    return [line.partition(", ")[2] for line in lines if line.startswith("wait ")]


@pytest.mark.slow
async def test_summary_names_who_was_betting_and_who_had_to_roll(
    tmp_path: Path, log: LogCommand
) -> None:
    async with two_players(tmp_path) as (_, anna, ben):
        await anna.command("ready")
        await trio.sleep(45)
        await ben.command("ready")
        await trio.sleep(25)
        await anna.roll()
        await ben.bet("field 5")
        await trio.sleep(5)
    for paths in [tmp_path / "anna"], [tmp_path / "anna", tmp_path / "ben"]:
        assert wait_lines(log, *paths) == ["roll 1 waited 45 s for Ben, and 25 s for Anna"]


@pytest.mark.slow
async def test_paused_table_waits_for_nobody(tmp_path: Path, log: LogCommand) -> None:
    async with two_players(tmp_path) as (player, anna, _):
        await anna.command("pause")
        await player.wait_for(lambda view: view.paused_by)
        await trio.sleep(45)
        await anna.command("resume")
    assert wait_lines(log, tmp_path / "anna") == []


def notes_for(waits: list[PlayerWait], **fields: list[object]) -> list[str]:
    runs = [NodeRun(0, 900_000, STOPPED)]
    report = NodeReport(0, ("anna", "ben"), (0,), 1, runs, waits=waits, **fields)
    return [note for note in summarize([report], [False]).notes if note.startswith("wait ")]


@pytest.mark.parametrize(
    "blind", [{"stalls": [Stall(12_000, 40_000)]}, {"freezes": [(12_000, 40_000)]}]
)
def test_player_is_not_blamed_for_time_in_which_no_move_could_arrive(blind) -> None:
    waits = [PlayerWait(0, 1, 1, 10_000, 41_000)]
    assert notes_for(waits)[0].endswith("roll 1 waited 31 s for ben")
    assert notes_for(waits, **blind) == []


def test_only_the_longest_waits_are_listed() -> None:
    *lines, more = notes_for([PlayerWait(0, roll, 1, 0, roll * 1_000) for roll in range(10, 30)])
    assert [line.split()[4] for line in lines] == ["29", "28", "27", "26", "25"]
    assert "more rolls waited 10 s or longer" in more
