"""The app process, through its HTTP API."""

from collections.abc import Callable

import pytest

from tests.node.client.web.apps import App

pytestmark = pytest.mark.process
StartApp = Callable[[str], App]


def test_two_apps_meet_in_a_lobby_and_one_leaves_the_game(start_app: StartApp) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby()["lobby"]["link"]
    assert "go to Home first" in anna.call("app/practice", {})["error"]
    ben.call("app/join", {"nickname": "Benny", "link": link})
    ben.wait_for_stage("lobby")
    assert "not hosting" in ben.call("app/start", {})["error"]
    anna.call("app/start", {})
    for app in (anna, ben):
        app.wait_for_stage("table")
        players = app.call("table")["view"]["players"]
        assert {player["name"] for player in players} == {"Anna", "Benny"}

    assert "error" not in ben.call("leave", {})
    home = ben.wait_for_stage("home")
    assert (home["error"], home["nickname"]) == ("You have left Friday.", "Benny")
    assert [(game["name"], game["players"]) for game in home["games"]] == [("Friday", 2)]
