"""When a click lapses, when a node takes a seat, and what it tells its peers (PROTOCOL 15)."""

from random import Random

import pytest
from msgspec.structs import replace

from node.group.next_table.commands import AbandonJoin, TakeSeat
from node.group.next_table.facts import PeerLink
from node.group.next_table.lobby_screen import GRACE_MS
from node.group.next_table.offers import is_void
from node.group.next_table.outgoing import presence_for
from node.group.next_table.signatures import VoidSignature
from node.group.next_table.situation import ALONE_MS
from node.group.next_table.states import Agreed, Joining, Playing, Reason, Signed, Stopped, Syncing
from node.group.roster import Entry
from node.replica.membership import Remove
from tests.stress.group_cluster import FRESH_TERMS, GroupCluster, GroupNode, hosted, seated, settle
from tests.stress.group_tables import GroupTable
from transport.link import NO_CHAIN

pytestmark = pytest.mark.simulation

OTHER_CHAIN = b"o" * 32


def table_of(node: GroupNode) -> GroupTable:
    assert node.at is not None
    return node.at


def continue_apart(*nodes: GroupNode) -> None:
    """Let these nodes continue the game while they have no link to the others."""
    cluster, old = nodes[0].cluster, nodes[0].table
    cluster.partition(nodes)
    settle(*nodes)
    for node in nodes:
        node.press_continue()
    cluster.settle(nodes, ALONE_MS)
    assert nodes[0].table != old
    cluster.partition([])


def seat_at(inviter: GroupNode) -> TakeSeat:
    return TakeSeat(inviter.identity, table_of(inviter).table, ())


# The click.


def test_log_has_one_line_for_the_draft_at_each_founder() -> None:
    ann, bob = seated("Ann", "Bob")
    for node in ann, bob:
        node.press(FRESH_TERMS)
    settle(ann, bob)
    assert ann.cluster.transitions[Agreed, Agreed, Reason.DRAFTED] == 2


def test_founder_of_a_new_game_never_compares_checkpoints_even_if_its_draft_lapses() -> None:
    ann, bob = seated("Ann", "Bob")
    for node in ann, bob:
        node.press(FRESH_TERMS)
    ann.cluster.run_until(bob, Signed, [ann])
    ann.cancel()
    settle(ann, bob)
    assert isinstance(bob.machine.state, Agreed)
    assert Syncing not in {state for _, state, _ in ann.cluster.transitions}


def test_node_votes_until_all_founders_have_pressed_continue() -> None:
    ann, bob = seated("Ann", "Bob")
    ann.press_continue()
    settle(ann, bob)
    assert not ann.situation.is_suspended
    bob.press_continue()
    ann.cluster.run_until(ann, Syncing, [bob])
    assert ann.situation.is_suspended


def test_node_that_would_continue_alone_votes_while_it_looks_for_the_others() -> None:
    ann, _ = seated("Ann", "Bob")
    ann.cluster.partition([ann])
    ann.advance()
    ann.press_continue()
    assert (type(ann.machine.state), ann.situation.is_suspended) == (Agreed, False)


def test_click_lapses_when_the_dice_are_rolled() -> None:
    ann, _ = seated("Ann", "Bob")
    ann.press_continue()
    table_of(ann).is_stalled = False
    assert ann.cluster.add_block([ann], has_roll=True)
    table_of(ann).is_stalled = True
    ann.advance()
    assert ann.machine.state == Stopped(Reason.STALLED)


def test_click_lapses_when_the_table_can_play_again() -> None:
    ann, _ = seated("Ann", "Bob")
    ann.press_continue()
    table_of(ann).is_stalled = False
    ann.advance()
    assert ann.machine.state == Playing()


def test_click_on_continue_lapses_when_the_game_ends() -> None:
    ann, _ = seated("Ann", "Bob")
    ann.press_continue()
    table_of(ann).end()
    ann.advance()
    assert ann.machine.state == Stopped(Reason.ENDED)


def test_game_whose_table_has_ended_for_lack_of_validators_can_be_continued() -> None:
    ann, bob = seated("Ann", "Bob")
    table = table_of(ann)
    membership, slot = table.membership, table.table.slot_of(bob.identity)
    assert slot is not None
    for approver in membership.validator_slots:
        membership.approve_motion(approver, Remove(slot), 0)
    membership.seal(0)
    ann.advance()
    assert ann.machine.state == Stopped(Reason.ENDED)
    assert ann.situation.terms_to_play_on.continues == ann.chain_id


@pytest.mark.parametrize("continues", [False, True], ids=["new game", "continue"])
def test_only_a_click_on_continue_lapses_when_the_others_have_continued(*, continues: bool) -> None:
    ann, bob = seated("Ann", "Bob")
    bob.press(bob.situation.terms_to_play_on if continues else FRESH_TERMS)
    continue_apart(ann)
    settle(ann, bob)
    assert bob.situation.offers.open
    assert isinstance(bob.machine.state, Stopped if continues else Agreed)


# A latecomer.


@pytest.fixture
def with_latecomer(monkeypatch: pytest.MonkeyPatch) -> list[GroupNode]:
    """Two founders and a latecomer, who have all pressed Continue."""
    monkeypatch.setattr("node.group.next_table.lobby.MEMBERS_MAX", 2)
    nodes = seated("Ann", "Bob", "Cy")
    for node in nodes:
        node.press_continue()
    return nodes


def test_latecomer_votes_until_the_next_table_is_overdue(with_latecomer: list[GroupNode]) -> None:
    *founders, cy = with_latecomer
    for node in founders:
        cy.cluster.send(node, cy, node.presence_for(cy))
    cy.cluster.step(cy)
    assert not cy.situation.is_suspended
    cy.cluster.now_ms += GRACE_MS
    cy.advance()
    assert cy.situation.is_suspended


def test_latecomer_keeps_its_click_when_the_offer_lapses(with_latecomer: list[GroupNode]) -> None:
    *founders, cy = with_latecomer
    cy.cluster.run_until(cy, Joining, founders)
    for node in founders:
        cy.cluster.send(node, cy, replace(node.presence_for(cy), dealers=()))
    cy.cluster.step(cy)
    assert (cy.situation.chosen, cy.agreement.has_agreed) == (None, True)


# Another table.


@pytest.fixture
def two_games() -> list[GroupNode]:
    """Two friends, each alone at a game. The first, whose table has the lower id, asks to move."""
    cluster = GroupCluster(Random(0), ("Ann", "Bob"))
    for node in cluster.nodes:
        cluster.seat([node])
        node.approve([Entry.of(other.own.member) for other in cluster.nodes if other is not node])
    settle(*cluster.nodes)
    asker, inviter = sorted(cluster.nodes, key=lambda node: node.chain_id)
    (offer,) = asker.situation.offers.open
    asker.accept(offer)
    return [asker, inviter]


def test_player_who_is_alone_at_a_running_table_can_join_another_game(
    two_games: list[GroupNode],
) -> None:
    asker, inviter = two_games
    assert asker.situation.is_live
    asker.advance(seat_at(inviter))
    assert asker.table == inviter.table


def test_only_the_inviters_refusal_ends_a_request(two_games: list[GroupNode]) -> None:
    asker, inviter = two_games
    asker.advance(AbandonJoin(bytes(32), "refused"))
    assert asker.situation.inviter == inviter.identity
    asker.advance(AbandonJoin(inviter.identity, "refused"))
    assert asker.situation.chosen is None


def test_seat_is_not_taken_while_the_inviter_has_no_link(two_games: list[GroupNode]) -> None:
    asker, inviter = two_games
    asker.cluster.partition([asker])
    asker.advance(seat_at(inviter))
    assert isinstance(asker.machine.state, Joining)


def test_two_nodes_that_admit_each_other_do_not_swap_tables(two_games: list[GroupNode]) -> None:
    asker, inviter = two_games
    inviter.accept(inviter.situation.offers.open[0])
    asker.heard[inviter.identity] = inviter.chain_id, inviter.presence_for(asker)
    asker.advance(seat_at(inviter))
    assert isinstance(asker.machine.state, Stopped)


@pytest.mark.parametrize("is_rival", [False, True], ids=["successor", "rival"])
def test_only_a_rival_table_must_welcome_a_node_before_it_moves(*, is_rival: bool) -> None:
    ann, bob = seated("Ann", "Bob")
    continue_apart(ann)
    if is_rival:
        continue_apart(bob)
    settle(ann, bob)
    bob.press_continue()
    bob.advance(seat_at(ann))
    assert (bob.table != ann.table) == is_rival
    settle(bob, ann)
    assert bob.table == ann.table


def test_table_with_a_block_is_not_void_whatever_a_founder_says() -> None:
    ann, bob = seated("Ann", "Bob")
    continue_apart(ann)
    settle(ann, bob)
    (other,) = bob.situation.facts.table.other_tables
    voided = replace(bob.situation.signatures, void=(VoidSignature(ann.identity, ann.chain_id),))
    assert is_void(other, voided)
    assert not is_void(replace(other, has_block=True), voided)


# The presence.


@pytest.mark.parametrize(
    ("is_known", "chain_id", "describes_lobby"),
    [(True, OTHER_CHAIN, True), (True, NO_CHAIN, False), (False, OTHER_CHAIN, False)],
    ids=["friend at a table", "friend without a table", "stranger at a table"],
)
def test_host_describes_its_lobby_to_an_outsider_only_if_that_is_a_friend_at_a_table(
    is_known: bool, chain_id: bytes, describes_lobby: bool
) -> None:
    outsider, host = hosted("Ann", "Bob")
    outsider.enter(None)
    host.restart()
    host.approve([Entry.of(outsider.own.member)] if is_known else [])
    host.enter(None, host.identity)
    link = PeerLink(identity=outsider.identity, is_member=False, chain_id=chain_id)
    assert bool(presence_for(host.situation, link).hosted) == describes_lobby


@pytest.mark.parametrize(
    ("absent", "joins_by_itself", "has_ended", "online"),
    [
        (1, True, False, ("Ann", "Bob")),
        (1, False, False, ()),
        (2, True, False, ()),
        (1, True, True, ()),
    ],
    ids=["awaited", "needs a click", "no quorum even then", "ended"],
)
def test_stopped_table_counts_as_live_for_a_server_that_would_let_it_play(
    absent: int, joins_by_itself: bool, has_ended: bool, online: tuple[str, ...]
) -> None:
    nodes = ann, _, cy = seated("Ann", "Bob", "Cy")
    ann.heights[ann.chain_id] = 1
    ann.cluster.partition(nodes[-absent:])
    if has_ended:
        table_of(ann).end()
    ann.advance()
    now = ann.situation
    table = replace(now.facts.table, auto_joiners=[cy.identity] if joins_by_itself else [])
    now = replace(now, facts=replace(now.facts, role=table))
    link = PeerLink(identity=cy.identity, is_member=False, chain_id=OTHER_CHAIN)
    assert presence_for(now, link).online == online
