"""A player at an old table follows the group with real processes, by clicks or commands."""

import signal

import pytest
from playwright.sync_api import expect

from tests.e2e.rooms import LAPTOP, room
from tests.node.node_processes import nodes, read_until, type_line
from tests.node.processes import UNTIMED_OPTIONS, UNTIMED_RULES, start, wait_until

__all__ = ["nodes", "room"]

pytestmark = pytest.mark.extended

FORM = {"preset": "match", "rules": UNTIMED_RULES | {"hands": "1"}}


def start_match(room, *names):
    """Start a short match in which everybody has a bet up, and return the players."""
    players = [room.computer(name) for name in names]
    host, *others = (room.apps[name] for name in names)
    link = host.open_lobby(names[0], **FORM)["lobby"]["link"]
    for name, app in zip(names[1:], others, strict=True):
        app.call("app/join", {"nickname": name, "link": link})
    for player in players[1:]:
        player.sees(f"{len(names)} players are here")
        player.press("Ready")
    host.wait_for(lambda state: not state["lobby"]["agreement"]["waiting_for"])
    players[0].press("Start now")
    for index, app in enumerate((host, *others)):
        app.wait_for_view(lambda view: view["me"] >= 0 and view["players"][view["me"]]["seated"])
        bet = {"bet": "pass", "amount": 10 + 5 * index}
        assert not app.call("operations", {"op": "bet", **bet})[0]["refused"]
    return players


def finish_match(room, *names):
    def has_ended():
        for index, name in enumerate(names):
            app = room.apps[name]
            if (view := app.wait_for_view(lambda view: view["me"] >= 0))["ended"]:
                return True
            if not view["players"][view["me"]]["bets"]:
                app.call("operations", {"op": "bet", "bet": "pass", "amount": 10 + 5 * index})
            app.call("operations", [{"op": "ready"}, {"op": "roll"}])
        return False

    wait_until(has_ended)


def play_again(first, *others):
    first.press("Play again")
    for player in others:
        player.sees("to play a new match")
        player.press("Play again")
    count = 1 + len(others)
    for player in first, *others:
        player.sees(f"{count} of {count} computers connected")


def assert_nobody_is_called_disconnected(player):
    for words in "not connected", "no signal", "network":
        expect(player.page.locator("body")).not_to_contain_text(
            words, ignore_case=True, use_inner_text=True
        )


@pytest.mark.posix("a sleep is imitated by SIGSTOP")
def test_sleeper_sees_her_result_and_plays_the_next_match(room):
    anna, ben, carla = start_match(room, "Anna", "Ben", "Carla")
    laptop, first = room.apps["Carla"].process, room.apps["Anna"].call("table")["view"]["chain"]
    laptop.send_signal(signal.SIGSTOP)
    try:
        for player in anna, ben:
            player.sees("Carla is not connected")
            player.press("Continue without Carla")
        room.apps["Anna"].wait_for_view(lambda view: view["chain"] != first)
        finish_match(room, "Anna", "Ben")
        play_again(anna, ben)
        finish_match(room, "Anna", "Ben")
    finally:
        laptop.send_signal(signal.SIGCONT)
    carla.sees("Anna and Ben have since finished another game.")
    carla.sees("Your game was finished without you.")
    assert_nobody_is_called_disconnected(carla)
    carla.press("Join the next game")
    carla.sees("This game is over")
    carla.press("See the result")
    carla.sees("Download CSV")
    carla.press("Close")
    assert_nobody_is_called_disconnected(carla)
    play_again(anna, ben, carla)
    assert room.errors == []


@pytest.mark.parametrize("count", [3, 4], ids=["without a quorum", "with a quorum"])
def test_one_click_leads_from_the_old_match_to_the_lobby(room, count):
    names = ("Anna", "Ben", "Carla", "Dora")[:count]
    for player in start_match(room, *names):
        player.page.close()
    for app in room.apps.values():
        app.stop()
    (host := room.apps["Anna"]).start()
    host.wait_for_stage("table")
    host.call("app/home", {})
    (group,) = host.wait_for_stage("home")["groups"]
    host.open_lobby(group=group["id"], **FORM)
    anna, others = room.open("Anna", host.link, LAPTOP), []
    for name in names[1:]:
        room.apps[name].start()
        others.append(room.open(name, room.apps[name].link, LAPTOP))
    for player in others:
        player.sees("Anna has opened a lobby for the next game.")
    first, *later = others
    places = [player.button("Go to the lobby").bounding_box() for player in later]
    first.press("Go to the lobby")
    for player, place in zip(later, places, strict=True):
        room.apps[player.name].wait_for_view(lambda view: view["next_game"]["is_possible"])
        player.sees("Join the others?")
        assert player.button("Go to the lobby").bounding_box() == place
    for player in later:
        player.press("Go to the lobby")
    for player in others:
        player.sees(f"{count} players are here")
        assert player.clicks() == 1
        player.press("Ready")
    anna.press("Start now")
    for player in anna, *others:
        player.sees(f"{count} of {count} computers connected")
    assert room.errors == []


@pytest.mark.process
def test_terminal_follows_from_the_old_game_through_the_lobby_to_the_next(nodes):
    nodes.open_table(["anna", "ben"], *UNTIMED_OPTIONS)
    nodes.stop()
    options = "--name", "friday", "--new-game", "--seats", "2", *UNTIMED_OPTIONS
    read_until(nodes.start("anna", "host", *options).stdout, "bitcraps")
    with start("play", "--data", nodes.data_dir("ben")) as terminal:
        read_until(terminal.stdout, "anna opened a lobby for the next game")
        assert "not connected" not in nodes.cli("ben", "status")
        type_line(terminal, "continue")
        nodes.wait_for("anna", lambda view: not view.quorum_shortfall)
        read_until(terminal.stdout, r"2 of 2 players vote|> ben")
        type_line(terminal, "sit\npass 30")
        nodes.wait_for("anna", lambda view: view.layout == 30)
        terminal.terminate()
