"""A click made while a link is down, at a table with four founders at most (PROTOCOL 15.4).

Nodes are named in the order of their keys, so Ann hosts, and Ed and Flo are latecomers. A screen
that lacks one of the founders shows Ed in that place.
"""

import pytest
from msgspec.structs import replace

from node.group.roster import Entry
from node.texts import Text
from tests.stress.group_cluster import FRESH_TERMS, GroupNode, seated, settle

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

JOINS_BY_ITSELF = Text("note_you_are_latecomer")
MUST_CONFIRM = Text("note_latecomer_confirms")
each_game = pytest.mark.parametrize("continues", [False, True], ids=["play again", "continue"])
each_latecomer = pytest.mark.parametrize("late", [4, 5], ids=["shown as founder", "shown as late"])


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> list[GroupNode]:
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 4)
    return seated("Ann", "Bob", "Cy", "Di", "Ed", "Flo")


def press(*nodes: GroupNode, continues: bool = False) -> None:
    for node in nodes:
        node.press(node.situation.terms_to_play_on if continues else FRESH_TERMS)


def press_without_links(node: GroupNode, *others: GroupNode, continues: bool = False) -> None:
    """Click while the links to `others` are down. They are back afterwards."""
    node.cluster.close_links(node, others)
    node.advance()
    assert not {other.name for other in others} & {*node.agreement.computers}
    press(node, continues=continues)
    settle(*node.cluster.nodes)


def forget(node: GroupNode, other: GroupNode) -> None:
    entries = tuple(each for each in node.disk.roster.entries if each.identity != other.identity)
    node.disk.roster = replace(node.disk.roster, entries=entries)


def assert_all_move(nodes: list[GroupNode], clicking: list[GroupNode], *, continues: bool) -> None:
    old = nodes[0].table
    press(*clicking, continues=continues)
    settle(*nodes)
    assert [node.name for node in nodes if node.table == old] == []
    assert len({node.chain_id for node in nodes}) == 1


def test_only_a_latecomers_screen_says_that_it_joins_after_the_start(
    nodes: list[GroupNode],
) -> None:
    assert [node.name for node in nodes if JOINS_BY_ITSELF in node.agreement.notes] == ["Ed", "Flo"]


@each_game
@each_latecomer
@pytest.mark.parametrize("unlinked", [0, 2], ids=["host", "other founder"])
def test_latecomer_follows_with_the_click_that_lacked_a_founder(
    nodes: list[GroupNode], late: int, unlinked: int, *, continues: bool
) -> None:
    node = nodes[late]
    press_without_links(node, nodes[unlinked], continues=continues)
    assert JOINS_BY_ITSELF in node.agreement.notes
    assert not node.agreement.must_confirm
    assert_all_move(nodes, [each for each in nodes if each is not node], continues=continues)


@each_game
@each_latecomer
def test_latecomer_is_asked_at_once_about_a_founder_that_it_has_never_approved(
    nodes: list[GroupNode], late: int, *, continues: bool
) -> None:
    node, cy = nodes[late], nodes[2]
    forget(node, cy)
    press_without_links(node, cy, continues=continues)
    assert node.agreement.must_confirm
    assert node.agreement.notes[:2] == (Text("note_plays_too", {"name": "Cy"}), MUST_CONFIRM)
    assert JOINS_BY_ITSELF not in node.agreement.notes
    press(node, continues=continues)
    assert not node.agreement.must_confirm
    assert JOINS_BY_ITSELF in node.agreement.notes
    assert MUST_CONFIRM not in node.agreement.notes
    assert_all_move(nodes, [each for each in nodes if each is not node], continues=continues)


@each_latecomer
def test_latecomer_that_does_not_confirm_gets_an_offer_and_no_promise(
    nodes: list[GroupNode], late: int
) -> None:
    node, old = nodes[late], nodes[late].table
    forget(node, nodes[2])
    press_without_links(node, nodes[2])
    press(*(each for each in nodes if each is not node))
    settle(*nodes)
    assert (node.table, bool(node.situation.offers.open)) == (old, True)
    assert JOINS_BY_ITSELF not in node.agreement.notes
    assert not node.agreement.must_confirm  # The offer has the button.


@pytest.mark.parametrize("founder", [0, 1], ids=["host", "other founder"])
def test_founder_signs_and_approves_the_computer_that_has_become_a_latecomer(
    nodes: list[GroupNode], founder: int
) -> None:
    node, ed = nodes[founder], nodes[4]
    forget(node, ed)
    press_without_links(node, nodes[2])
    assert_all_move(nodes, [each for each in nodes if each is not node], continues=False)
    assert node.disk.roster.knows(Entry.of(ed.own.member))


def test_host_cannot_give_a_founders_place_to_a_computer_that_ranks_lower(
    nodes: list[GroupNode],
) -> None:
    ann, bob, *_ = nodes
    press(*nodes[1:])
    ann.press(FRESH_TERMS, without=["Di"])
    settle(*nodes)
    assert Text("note_left_out", {"name": "Di"}) in bob.agreement.notes


def test_one_founder_cannot_lead_away_a_latecomer_whose_click_showed_few_computers(
    nodes: list[GroupNode],
) -> None:
    ann, *others, flo = nodes
    old = flo.table
    press_without_links(flo, *others)
    flo.cluster.partition([flo])
    press(ann, *others)
    settle(ann, *others)
    flo.cluster.partition([ann, flo])
    settle(ann, flo)
    flo.cluster.send(ann, flo, replace(ann.presence_for(flo), online=("Ann", "Bob", "Cy", "Di")))
    settle(flo)
    assert flo.situation.offers.open
    assert (flo.table, flo.situation.chosen) == (old, None)
    flo.cluster.partition([])
    settle(*nodes)
    assert old != flo.table == ann.table
