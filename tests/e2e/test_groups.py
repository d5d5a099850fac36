"""Groups in the browser: the next game, deleting, and a person's devices.

The rolls are played through the API. Nothing here depends on the dice.
"""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.e2e.rooms import LAPTOP, Player, Room, room
from tests.frozen import FROZEN, thaw
from tests.node.processes import UNTIMED_RULES
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App, roll_once

__all__ = ["room"]

pytestmark = pytest.mark.extended


def play_alone(app: App, nickname: str = "Anna", **settings: object) -> str:
    """Play a game of one roll, go to Home, and return the id of its group."""
    app.open_lobby(nickname, rules=UNTIMED_RULES, **settings)
    app.start_game()
    roll_once({app: {"field": 100}})
    app.call("operations", {"op": "end_game"})
    app.wait_for_view(lambda view: view["ended"])
    return str(app.call("app/home", {})["groups"][0]["id"])


def group_of_created_table(host: Player, app: App) -> str:
    """Send the open form, start the game, go back to Home, and return the game's group."""
    host.press("Create table")
    app.wait_for_stage("lobby")
    app.start_game()
    group = str(app.call("table")["group"])
    app.call("app/home", {})
    return group


def test_next_game_stays_in_its_group_and_a_new_table_of_that_name_does_not(
    room: Room,
) -> None:
    anna, app = room.computer("Anna"), room.apps["Anna"]
    group = play_alone(app)
    (before,) = app.call("app")["groups"][0]["people"]
    anna.press("Next game of Friday")
    anna.page.get_by_text("More", exact=True).click()
    anna.page.get_by_role("radio", name="Kept").check()
    assert_accessible(anna.page)
    assert group_of_created_table(anna, app) == group
    (row,) = app.call("standings")["game"]["players"]
    assert row["stack"] == before["stack"] != 1_000

    anna.press("New table")
    anna.type_into("Table name", "Friday")
    assert group_of_created_table(anna, app) != group
    expect(anna.page.get_by_role("group", name="Friday")).to_have_count(2)
    assert_accessible(anna.page)
    assert room.errors == []


def test_game_and_then_its_group_are_deleted_by_clicks(room: Room) -> None:
    anna, app = room.computer("Anna"), room.apps["Anna"]
    play_alone(app, name="Office")
    play_alone(app, group=play_alone(app))
    friday = anna.page.get_by_role("group", name="Friday")
    games = friday.get_by_role("button", name="Results")
    expect(games).to_have_count(2)
    people = app.call("app")["groups"][0]["people"]
    friday.get_by_role("button", name="Manage games").click()
    friday.get_by_role("button", name="Delete this game").first.click()
    anna.press("Delete")
    expect(games).to_have_count(1)
    assert app.call("app")["groups"][0]["people"] == people

    anna.press("Delete this group", "Cancel", "Delete this group", "Delete")
    expect(friday).to_have_count(0)
    expect(anna.page.get_by_role("group", name="Office")).to_be_visible()
    assert [group["name"] for group in app.call("standings")["groups"]] == ["Office"]
    assert room.errors == []


def test_device_counts_under_another_name_and_then_under_its_own_again(
    room: Room, tmp_path: Path
) -> None:
    thaw(FROZEN / "0.3.0", tmp_path / "Anna")  # Anna has played with Ben.
    with App(tmp_path / "Anna") as app:
        anna = room.open("Anna", app.link, LAPTOP)
        on_home = anna.page.locator("#home .people li")
        expect(on_home).to_have_count(2)
        anna.button("Results").first.click()
        sheet = anna.page.get_by_role("dialog")
        sheet.get_by_text("Devices").click()
        assert_accessible(anna.page)
        (ben,) = (row for row in app.call("standings")["game"]["players"] if row["name"] == "Ben")
        choice = sheet.get_by_label(f"device {ben['devices'][0][:8]}")
        rows = (
            sheet.get_by_role("table", name="All games").locator("tbody").get_by_role("rowheader")
        )
        choice.select_option("Anna")
        expect(rows).to_have_text(["AAnna (you)"])
        expect(on_home).to_have_count(1)
        choice.select_option(label="The name that it used")
        expect(rows).to_have_count(2)
        expect(choice).to_have_value("Ben")
    assert room.errors == []
