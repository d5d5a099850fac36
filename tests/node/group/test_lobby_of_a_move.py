"""What the lobby protocol does differently for a table that continues a game (PROTOCOL 15.6)."""

import pytest
from msgspec.structs import replace

from node.group.next_table.outgoing import own_consent
from node.group.next_table.signatures import VoidSignature
from node.group.next_table.states import Signed, Stopped, Syncing
from node.group.roster import Entry, Roster
from node.replica.genesis import Descriptor, chain_id_of
from tests.stress.group_cluster import GroupNode, seated, settle

pytestmark = pytest.mark.simulation


def drafts_of(node: GroupNode) -> tuple[Descriptor, ...]:
    return own_consent(node.situation)[0].draft


def has_signed(node: GroupNode) -> bool:
    return bool(own_consent(node.situation)[0].accept)


@pytest.fixture
def founders() -> list[GroupNode]:
    """The host and a friend, who are linked and have pressed Continue, and an absent computer.

    No player has approved another computer.
    """
    nodes = host, friend, absent = seated("Ann", "Bob", "Cy")
    for node in nodes:
        node.disk.roster = Roster()
    host.cluster.partition([absent])
    settle(host, friend)
    host.press_continue()
    friend.press_continue()
    return nodes


def test_only_the_signer_is_asked_again_for_another_draft(founders: list[GroupNode]) -> None:
    host, friend, _ = founders
    old = host.table
    host.cluster.run_until(friend, Signed, [host])
    host.heights[host.chain_id] = 1
    settle(host, friend)
    assert (host.table, friend.table, has_signed(friend)) == (old, old, False)
    assert (host.agreement.must_confirm, friend.agreement.must_confirm) == (False, True)
    friend.press()
    settle(friend, host)
    assert host.table is not None
    assert [origin.height for origin in host.table.descriptor.origins] == [1]


def test_founder_with_another_checkpoint_is_named_and_nothing_is_drafted(
    founders: list[GroupNode],
) -> None:
    host, friend, _ = founders
    friend.heights[friend.chain_id] = 1
    host.cluster.run_until(friend, Syncing, [host])
    settle(host)
    assert (drafts_of(host), host.agreement.waiting_for) == ((), (friend.name,))


@pytest.mark.parametrize(("height", "signs"), [(0, True), (1, False)])
def test_draft_from_another_state_than_the_reported_one_is_not_signed(
    founders: list[GroupNode], height: int, signs: bool
) -> None:
    host, friend, _ = founders
    host.cluster.run_until(friend, Syncing, [host])
    host.cluster.step(host)
    assert host.at is not None
    (draft,), presence = drafts_of(host), host.presence_for(friend)
    draft, _ = host.at.checkpoint(height).successor(draft)
    consent = replace(presence.consent[0], draft=(draft,))
    host.cluster.send(host, friend, replace(presence, consent=(consent,)))
    settle(friend)
    assert has_signed(friend) == signs


def test_founder_that_voids_the_draft_is_named_in_place_of_the_host() -> None:
    nodes = host, friend, liar = seated("Ann", "Bob", "Mal")
    for node in nodes:
        node.press_continue()
    for node in (*nodes, liar, friend, host):
        host.cluster.step(node)
    (draft,) = drafts_of(host)
    friend.disk.void[friend.chain_id] = (VoidSignature(liar.identity, chain_id_of(draft)),)
    settle(host, friend)
    assert (has_signed(friend), friend.agreement.waiting_for) == (False, (liar.name,))
    assert host.table == friend.table


def test_computer_that_returns_after_the_draft_is_not_waited_for(founders: list[GroupNode]) -> None:
    host, friend, absent = founders
    host.cluster.run_until(friend, Signed, [host])
    host.cluster.partition([])
    host.cluster.step(absent)
    host.cluster.step(host)
    assert host.table != absent.table


@pytest.mark.parametrize("is_approved", [False, True])
def test_computer_that_returns_before_the_draft_takes_another_click(
    founders: list[GroupNode], *, is_approved: bool
) -> None:
    host, friend, absent = founders
    if is_approved:
        friend.approve([Entry.of(absent.own.member)])
    host.cluster.partition([])
    absent.press_continue()
    settle(absent, host, friend)
    assert [len(draft.members) for draft in drafts_of(host)] == [3]
    assert (has_signed(friend), friend.agreement.must_confirm) == (False, True)


def test_cancel_after_signing_neither_moves_the_node_nor_lets_it_vote(
    founders: list[GroupNode],
) -> None:
    host, friend, _ = founders
    old = friend.table
    host.cluster.run_until(friend, Signed, [host])
    friend.cancel()
    settle(host, friend)  # The host gets the signature before it hears of the Cancel.
    assert host.table is not None
    assert (host.table != old, friend.table, type(friend.machine.state)) == (True, old, Stopped)
    friend.restart()
    settle(host, friend)
    assert friend.situation.is_suspended
    assert [offer.chain_id for offer in friend.situation.offers.open] == [host.table.chain_id]
    friend.press_continue()
    settle(friend, host)
    assert friend.table == host.table


def test_cancel_after_signing_voids_the_signature_once_a_quorum_is_back(
    founders: list[GroupNode],
) -> None:
    host, friend, absent = founders
    host.cluster.run_until(friend, Signed, [host])
    (draft,) = drafts_of(host)
    friend.cancel()
    settle(friend, host)
    assert (drafts_of(host), friend.situation.is_suspended) == ((), True)
    host.cluster.partition([])
    settle(absent, host, friend)
    assert not friend.situation.is_suspended
    assert all(node.situation.signatures.is_void(draft) for node in founders)
