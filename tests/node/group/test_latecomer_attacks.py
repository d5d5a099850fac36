"""Cheating founders at a table that has latecomers, with four founders at most (PROTOCOL 15.4).

Nodes are named in the order of their keys, so Mal hosts, and Di and Ed are latecomers.
"""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from node.group.next_table.machine import JOIN_MS
from node.group.next_table.offers import FAILED_OFFER_MS
from node.group.next_table.states import Moved, Syncing
from node.group.presence import Answer
from node.group.roster import Entry
from node.network.address_book import AddressEntry
from node.replica.genesis import build_descriptor
from node.replica.membership import Remove, SetVote
from node.storage.table_file import SignedTable
from tests.english import english
from tests.stress.group_cluster import FRESH_TERMS, GROUP, GroupNode, seated, settle

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

NAMES = "Mal", "Ann", "Bob", "Cy", "Di", "Ed"
PLAY_ON = pytest.mark.parametrize("continues", [False, True], ids=["play again", "continue"])


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> list[GroupNode]:
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 4)
    return seated(*NAMES)


@PLAY_ON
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


@pytest.mark.parametrize(
    ("founders", "is_kept"),
    [((0, 2, 3, 4), True), ((0, 2, 3), False), ((0, 1, 2, 3), False)],
    ids=["full", "has room", "with this player"],
)
def test_member_who_has_moved_stays_on_the_screen_only_if_its_table_had_no_room(
    nodes: list[GroupNode], founders: tuple[int, ...], *, is_kept: bool
) -> None:
    mal, ann, *_ = nodes
    members = [nodes[index].own.member for index in founders]
    table = SignedTable(1, build_descriptor("friday", GROUP, members, FRESH_TERMS.params), (), ())
    mal.cluster.send(mal, ann, replace(mal.presence_for(ann), table=(table,)))
    settle(ann)
    mal.cluster.partition([mal])
    settle(ann)
    assert ("Mal" in ann.agreement.computers) == is_kept


def keep_lying(liar: GroupNode, victims: Sequence[GroupNode], **fields: Any) -> None:
    """Run all nodes, while `victims` get the presences of `liar` with other `fields`."""
    for _ in range(3):
        for victim in victims:
            liar.lies[victim.identity] = replace(liar.presence_for(victim), **fields)
        settle(*liar.cluster.nodes)


def press_all(nodes: Sequence[GroupNode], *, continues: bool) -> None:
    for node in nodes:
        node.press(node.situation.terms_to_play_on if continues else FRESH_TERMS)


def give_up_votes(*followers: GroupNode) -> None:
    for node in followers:
        assert node.at is not None
        membership, node.own = node.at.membership, replace(node.own, votes=0)
        membership.apply([m.nickname for m in membership.members].index(node.name), SetVote(0), 0)
        membership.seal(0)
    settle(*followers[0].cluster.nodes)


@PLAY_ON
def test_follower_cannot_split_the_founders_with_its_wish_to_vote(
    nodes: list[GroupNode], *, continues: bool
) -> None:
    *founders, di, liar = nodes
    old = di.table
    give_up_votes(founders[-1], di, liar)
    keep_lying(liar, [founders[-1], di], sender=replace(liar.own, votes=1))
    assert {node.agreement.computers for node in nodes} == {("Ann", "Bob", "Cy", "Mal")}
    press_all(nodes, continues=continues)
    settle(*nodes)
    assert old != di.table
    assert all(node.table == di.table for node in founders)


def test_follower_that_has_asked_its_table_for_a_vote_founds_before_other_followers(
    nodes: list[GroupNode],
) -> None:
    mal, ann, bob, *_ = nodes
    give_up_votes(mal, ann, bob)
    assert bob.at is not None
    membership = bob.at.membership
    membership.apply([m.nickname for m in membership.members].index("Bob"), SetVote(1), 0)
    settle(*nodes)
    assert {node.agreement.computers for node in nodes} == {("Bob", "Cy", "Di", "Ed")}


@PLAY_ON
@pytest.mark.parametrize("position", [0, 2], ids=["as host", "as founder"])
def test_founder_that_only_a_latecomer_hears_is_named_there_and_can_be_left_out(
    nodes: list[GroupNode], position: int, *, continues: bool
) -> None:
    """The others count on Di as their fourth founder, while Di takes itself for a latecomer."""
    cluster, cheater = nodes[0].cluster, nodes[position]
    *others, di, ed = honest = [node for node in nodes if node is not cheater]
    press_all([cheater], continues=continues)
    for node in (*others, ed):
        cluster.close_links(cheater, [node])
    cluster.send(cheater, di, cheater.presence_for(di))
    settle(*honest)
    press_all(honest, continues=continues)
    settle(*honest)
    settle(*honest)
    assert all(node.table == cheater.table for node in honest)
    if position:
        assert f"{cheater.name} is left out." in english(di.agreement.notes)
        di.press()
    else:
        assert di.agreement.waiting_for == (cheater.name,)
        di.press(without=di.agreement.waiting_for)
    settle(*honest)
    assert di.table != cheater.table
    assert all(node.table == di.table for node in honest)


def test_host_cannot_hold_back_a_latecomer_that_has_reported_its_checkpoint(
    nodes: list[GroupNode],
) -> None:
    mal, ann, *_, di, _ = nodes
    press_all(nodes, continues=True)
    for node in nodes[:4]:
        node.cluster.send(node, di, node.presence_for(di))
    settle(di)
    state, presence = di.machine.state, mal.presence_for(di)
    assert isinstance(state, Syncing)
    draft = build_descriptor("friday", GROUP, [mal.own.member], FRESH_TERMS.params)
    draft = replace(draft, nonces=(state.click.consent.nonce,))
    consent = replace(presence.consent[0], draft=(draft,))
    mal.lies[di.identity] = replace(presence, consent=(consent,))
    settle(*nodes)
    assert di.chain_id == ann.chain_id != presence.chain_id


def test_latecomer_names_the_founder_that_does_not_sign(nodes: list[GroupNode]) -> None:
    bob, di = nodes[2], nodes[4]
    press_all(nodes, continues=False)
    for node in nodes:
        if node is not bob:
            bob.cluster.send(bob, node, bob.presence_for(node))
    settle(*(node for node in nodes if node is not bob))
    assert di.agreement.waiting_for == ("Bob",)


def found_without_latecomers(nodes: Sequence[GroupNode], *, continues: bool = False) -> None:
    """Let the four founders move. The latecomers have not run since the others have clicked."""
    press_all(nodes[:4], continues=continues)
    settle(*nodes[:4])
    assert nodes[0].table != nodes[4].table


LONG_LIST = tuple(f"Player {number}" for number in range(16))
"""A value for `Presence.online` that makes the sender's offer look the best."""


@pytest.mark.parametrize("is_latecomer", [True, False], ids=["latecomer", "accepted offer"])
def test_node_does_not_move_on_one_founders_word_that_it_is_admitted(
    nodes: list[GroupNode], *, is_latecomer: bool
) -> None:
    mal, *_, di, _ = nodes
    old = di.table
    press_all([di] * is_latecomer, continues=False)
    found_without_latecomers(nodes)
    admitted = Answer(members=(AddressEntry(di.identity, di.name, ()),))
    mal.lies[di.identity] = replace(mal.presence_for(di), online=LONG_LIST, answer=(admitted,))
    di.lies[mal.identity] = di.presence_for(mal)  # So Mal does not pass the request on.
    settle(*nodes)
    if not is_latecomer:
        di.press_continue()
        settle(*nodes)
    assert (di.table, di.situation.inviter) == (old, mal.identity)

    mal.cluster.settle(nodes, JOIN_MS)
    di.press_continue()
    settle(*nodes)
    assert di.at is not None
    assert di.at is mal.at
    assert di.at.seats(di.identity)


@pytest.mark.parametrize("withdraws", [False, True], ids=["silence", "withdrawal"])
def test_founder_that_ignores_a_request_is_not_asked_again(
    nodes: list[GroupNode], *, withdraws: bool
) -> None:
    mal, *_, di, _ = nodes
    found_without_latecomers(nodes)
    offer = mal.lies[di.identity] = replace(mal.presence_for(di), online=LONG_LIST)
    di.lies[mal.identity] = di.presence_for(mal)
    settle(*nodes)
    di.press_continue()
    assert di.situation.inviter == mal.identity
    if withdraws:
        mal.lies[di.identity] = replace(offer, online=())
    mal.cluster.settle(nodes, 0 if withdraws else JOIN_MS)
    mal.lies[di.identity] = offer
    mal.cluster.settle(nodes, FAILED_OFFER_MS)
    di.press_continue()
    settle(*nodes)
    assert di.table == mal.table


def founded_at_a_higher_id(*, continues: bool) -> list[GroupNode]:
    """Return nodes whose new table has a higher id than the old one, at which Di has clicked."""
    for seed in range(100):
        mal, *_, di, _ = nodes = seated(*NAMES)
        mal.cluster.random.seed(seed)
        press_all([di], continues=continues)
        found_without_latecomers(nodes, continues=continues)
        if mal.chain_id > di.chain_id:
            return nodes
    raise AssertionError("every new table has a lower id")


@PLAY_ON
@pytest.mark.usefixtures("nodes")
def test_founder_cannot_hold_latecomers_back_by_pretending_to_come_to_their_table(
    *, continues: bool
) -> None:
    mal, *_, di, _ = nodes = founded_at_a_higher_id(continues=continues)
    mal.lies[di.identity] = replace(mal.presence_for(di), joins=di.chain_id)
    settle(*nodes)
    assert di.table == mal.table
