"""Planted bugs that let a player bet on dice which a cheater's computers control."""

from netsim.runner.patcher import Patcher
from node.group import unapproved
from node.runtime.guest_actions import GuestActions
from node.runtime.submissions import PendingSubmissions
from tests.planted.declaration import bug

APPROVAL_SCENARIOS = {
    # Node 0 sleeps. Node 1 continues alone, and admits two computers without a vote. They are off
    # when node 0 rejoins, and then come back and take votes.
    "hidden-computers": """
tier = "node"
duration = "70s"
nodes.count = 2
table.guests = [0]
workload.think = "2s"
workload.buttons = ["play-again", "continue", "offer"]
fault = [
    {kind = "closed-lid", at = "2s", for = "40s", nodes = [0]},
    {kind = "accomplices", on = "moves", nodes = [1], for = "30s", votes = ["later"], poses = 1},
]
""",
}


@bug("unapproved-bet", rule="approval", scenario="hidden-computers", seeds=3)
def _unapproved_bet(patcher: Patcher) -> None:
    """A node takes its player's bets beside an unapproved computer."""
    patcher.patch(PendingSubmissions, "refuse_bets", lambda *_: None)


@bug("unapproved-phone-bet", rule="approval", scenario="hidden-computers", seeds=3)
def _unapproved_phone_bet(patcher: Patcher) -> None:
    """A node forwards a phone's bets beside an unapproved computer."""
    patcher.patch(GuestActions, "refuse_bets", lambda *_: None)


@bug("follower-not-listed", rule="screen", scenario="hidden-computers", seeds=3)
def _follower_not_listed(patcher: Patcher) -> None:
    """The question leaves out the computers that have no vote yet."""
    patcher.patch(unapproved.ComputerCheck, "_may_vote", lambda *_: False)
