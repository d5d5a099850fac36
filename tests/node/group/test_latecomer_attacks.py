"""Cheating founders at a table that has latecomers, with four founders at most (PROTOCOL 15.4).

Nodes are named in the order of their keys, so Mal hosts, and Di and Ed are latecomers.
"""

import pytest
from msgspec.structs import replace

from node.group.next_table.states import Moved
from node.group.roster import Entry
from node.replica.genesis import build_descriptor
from node.replica.membership import Remove
from node.storage.table_file import SignedTable
from tests.english import english
from tests.stress.group_cluster import FRESH_TERMS, GROUP, GroupNode, seated, settle

pytestmark = [pytest.mark.simulation, pytest.mark.slow]


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> list[GroupNode]:
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 4)
    return seated("Mal", "Ann", "Bob", "Cy", "Di", "Ed")


@pytest.mark.parametrize("continues", [False, True], ids=["play again", "continue"])
def test_latecomer_follows_only_once_an_honest_founder_is_at_the_table(
    nodes: list[GroupNode], *, continues: bool
) -> None:
    mal, *honest, di, ed = nodes
    cluster, old = mal.cluster, di.table
    for node in nodes:
        node.press(node.situation.terms_to_play_on if continues else FRESH_TERMS)
    cluster.run_until(mal, Moved, nodes[1:])
    for node in honest:  # The host keeps the signed table from the other founders.
        cluster.close_links(mal, [node])
    cluster.partition([mal, di, ed])
    settle(mal, di, ed)
    for late in (di, ed):
        claim = replace(mal.presence_for(late), online=("Ann", "Bob", "Cy", "Mal"))
        cluster.send(mal, late, claim)
    settle(di, ed)
    assert di.situation.offers.open
    assert (di.table, di.situation.chosen, di.agreement.has_agreed) == (old, None, True)

    cluster.partition([])
    for node in honest:
        node.enter(mal.table)
    settle(*nodes)
    assert old != mal.table == di.table == ed.table


@pytest.mark.parametrize("remover", [0, 5], ids=["founder", "latecomer"])
def test_nobody_can_bar_a_latecomer_without_the_players_being_told(
    nodes: list[GroupNode], remover: int
) -> None:
    ann, di, cheater = nodes[1], nodes[4], nodes[remover]
    cheater.remove(Entry.of(di.own.member))
    settle(*nodes)
    assert f"{cheater.name} has removed Di." in english(ann.agreement.notes)
    assert ann.agreement.without == ("Di",)


def test_latecomer_does_not_keep_a_founder_of_its_own_table_on_the_screen(
    nodes: list[GroupNode],
) -> None:
    mal, *others, ed = nodes
    for node in nodes:
        node.press(FRESH_TERMS)
    settle(*nodes)
    assert ed.at is not None
    assert ed.at is mal.at
    mal.cluster.send(mal, ed, replace(mal.presence_for(ed), table=(ed.at.table.record,)))
    settle(ed)
    mal.cluster.partition([mal])
    ed.at.end()
    settle(*others, ed)
    assert ed.agreement.computers == ("Ann", "Bob", "Cy", "Di")


def test_validator_cannot_make_nodes_list_different_founders(nodes: list[GroupNode]) -> None:
    mal, ann, bob, *_ = nodes
    lie = replace(mal.presence_for(ann), sender=replace(mal.own, votes=0))
    mal.cluster.send(mal, ann, lie)
    settle(ann, bob)
    assert ann.agreement.computers == bob.agreement.computers == ("Ann", "Bob", "Cy", "Mal")


def test_member_who_pretends_to_have_moved_leaves_the_screens_once_it_is_voted_out(
    nodes: list[GroupNode],
) -> None:
    mal, ann, *others = nodes
    assert ann.at is not None
    members = [node.own.member for node in (mal, *others[:3])]
    descriptor = build_descriptor("friday", GROUP, members, FRESH_TERMS.params)
    forged = SignedTable(1, descriptor, (), ())
    mal.cluster.send(mal, ann, replace(mal.presence_for(ann), table=(forged,)))
    settle(ann)
    mal.cluster.partition([mal])
    settle(ann)
    assert "Mal" in ann.agreement.computers
    membership = ann.at.membership
    slots = {member.nickname: slot for slot, member in enumerate(membership.members)}
    for node in (ann, *others):
        membership.approve_motion(slots[node.name], Remove(slots["Mal"]), 0)
    settle(ann)
    assert "Mal" not in ann.agreement.computers
