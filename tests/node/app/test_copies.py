"""Two apps run on copies of one data directory, as after a migration assistant (PROTOCOL 15.2)."""

import shutil

import pytest

from node.storage.config import DataDir
from node.web.state.patches import Json
from tests.english import english
from tests.node.app.simulated_apps import Apps, SimulatedApp, apps, roll_once, start_table

__all__ = ["apps"]

pytestmark = pytest.mark.slow

COPIED = "playing as you, because a BitCraps folder was copied"
FOUND = f"Another computer is {COPIED}"
REPORTED = f"Anna's computer sees two computers {COPIED}"
SEEN = "Two computers are playing as Ben, because a BitCraps folder was copied"


async def start_copy(apps: Apps, app: SimulatedApp) -> SimulatedApp:
    """Start a copy at Home, without the settings that would make it resume the game."""
    settings = shutil.ignore_patterns(app.data_dir.app_settings.name)
    shutil.copytree(app.data_dir.root, apps.root / "copy", ignore=settings)
    return await apps.start("copy")


async def warns(app: SimulatedApp, text: str) -> Json:
    """Wait for a warning beside which the page offers to start as a new player."""
    return await app.wait_for(lambda state: text in english(state["copy_warning"]))


async def sees_two_bens(app: SimulatedApp) -> None:
    state = await app.wait_for(lambda state: SEEN in "".join(english(state["warnings"])))
    assert not state["copy_warning"]


async def join_as_new_player(app: SimulatedApp, link: str) -> None:
    assert not await app.call("app/new-player", {})
    await app.join(link, "Cleo")


def has_request_of_cleo(view: Json) -> bool:
    return [request["name"] for request in view["join_requests"]] == ["Cleo"]


async def test_copy_joins_the_table_of_the_original_instead_of_resuming_it(apps: Apps) -> None:
    link = await start_table(ben := await apps.start("Ben"))
    await roll_once(ben)
    await (copy := await start_copy(apps, ben)).join(link, "Ben")
    state = await copy.wait_for(lambda state: state["error"])
    assert (state["stage"], english(state["copy_warning"])[: len(FOUND)]) == ("home", FOUND)
    assert (await warns(ben, FOUND))["stage"] == "table"

    await copy.stop()  # Leave what a crash leaves after the key has been moved.
    copy.data_dir.setting_aside.mkdir()
    copy.data_dir.identity.rename(DataDir(copy.data_dir.setting_aside).identity)
    await copy.start()
    assert (await copy.wait_for_stage("home"))["groups"] == []
    assert DataDir(copy.data_dir.root / "old-player-1").current() is not None
    await copy.join(link, "Cleo")
    await ben.wait_for_view(has_request_of_cleo)


async def test_both_join_the_lobby_of_a_third_player(apps: Apps) -> None:
    anna, ben = await apps.start("Anna"), await apps.start("Ben")
    await ben.join(link := (await anna.open_lobby())["link"])
    await ben.wait_for_stage("lobby")
    await (copy := await start_copy(apps, ben)).join(link, "Ben")
    await sees_two_bens(anna)
    for app in ben, copy:
        await warns(app, REPORTED)
    await join_as_new_player(copy, link)
    names = ["Anna", "Ben", "Cleo"]
    await anna.wait_for(lambda state: sorted(p["name"] for p in state["lobby"]["players"]) == names)


async def test_both_resume_one_table_after_a_restart_that_is_no_copy(apps: Apps) -> None:
    anna, ben = await apps.start("Anna"), await apps.start("Ben")
    link = await start_table(anna, ben)
    await ben.stop()
    await ben.start()
    await ben.wait_for_stage("table")
    await roll_once(anna, ben)
    assert (await anna.call("app"))["warnings"] == (await ben.call("app"))["warnings"] == []

    copy = await start_copy(apps, ben)
    await copy.call("app/resume", {"id": (await ben.call("table"))["chain"]})
    await sees_two_bens(anna)
    for app in ben, copy:
        await warns(app, COPIED)  # The cause is Anna's report, or a vote.
    await join_as_new_player(copy, link)
    await anna.wait_for_view(has_request_of_cleo)
    await anna.wait_for_view(lambda view: not view["quorum_shortfall"])
