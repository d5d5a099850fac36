"""The terminal's question about computers that its player has not approved."""

import pytest
from msgspec.structs import replace

from node.cli.status import _node_text
from node.control.requests import GetDiagnosis, GetInvite, GetStatus
from node.terminal.table_text import describe_changes, render_table
from node.texts import NAMES_LISTED_MAX
from node.views.next_game import NextGameView
from node.views.unapproved import UnapprovedComputer, unapproved_warning
from tests.node.processes import UNTIMED_OPTIONS
from tests.node.simulated_commands import computers
from tests.node.web.staged_tables import table_of

__all__ = ["computers"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]


def in_one_line(text):
    return " ".join(text.split())


@pytest.mark.parametrize("command", ["approve", "admit Max"])
async def test_bet_is_refused_until_the_player_approves(computers, command):
    await computers.open_table(["Anna", "Ben", "Carla", "Dev"], *UNTIMED_OPTIONS)
    assert "no computer" in await computers.type("Anna", "approve", code=1)
    invite = (await computers.call("Anna", GetInvite())).invite
    computers.start("Max", "join", invite, "--no-vote")
    for name in "Ben", "Carla", "Dev":
        await computers.view(name, lambda view: view.join_requests)
        await computers.type(name, "admit Max")
    await computers.view("Anna", lambda view: view.unapproved)
    assert "Type `approve`, or `leave table`." in in_one_line(await computers.type("Anna", "table"))
    await computers.type("Anna", "sit")
    assert "no new bet until you type `approve`" in await computers.type("Anna", "table")
    status = _node_text(await computers.call("Anna", GetStatus()))
    assert "Max" in status
    assert "To bet, run `bitcraps play -c approve`" in status
    assert "until you approve Max" in (await computers.call("Anna", GetDiagnosis()))["player"]
    refusal = in_one_line(await computers.type("Anna", "pass 10", code=1))
    assert "until you approve Max, who could help to choose the dice: type `approve`" in refusal
    assert "You approved Max." in await computers.type("Anna", command)
    assert "you bet pass 10" in (await computers.type("Anna", "pass 10")).lower()


def test_question_names_every_computer_once_it_arises():
    names = [f"Max {number} (table)" for number in range(NAMES_LISTED_MAX + 1)]
    before = table_of(2, me=0)
    after = replace(before, unapproved=tuple(UnapprovedComputer("", name) for name in names))
    for text in render_table(after), " ".join(describe_changes(before, after)):
        assert all(name in in_one_line(text) for name in names)
        assert "stay at risk" in in_one_line(text)
    assert not describe_changes(after, after)


@pytest.mark.parametrize("is_seated", [True, False])
def test_only_a_seated_player_is_said_to_play_without_voting(is_seated):
    view = table_of(2, me=0)
    follower = replace(view.players[1], votes=False, wants_vote=False, seated=is_seated)
    text = render_table(replace(view, players=(view.players[0], follower)))
    assert ("is playing without voting" in text) == is_seated


def test_finished_game_says_whom_the_next_one_would_approve():
    before = table_of(2, me=0)
    next_game = NextGameView(is_possible=True, notes=(unapproved_warning(["Max"]),))
    after = replace(before, ended=True, next_game=next_game)
    for text in render_table(after), " ".join(describe_changes(before, after)):
        assert "You have not approved the computer Max." in in_one_line(text)
