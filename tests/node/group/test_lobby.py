"""The lobby protocol (PROTOCOL 15.4), one case at a time. `tests/stress/groups.py` mixes them.

Nodes are named in the order of their keys, so the first one hosts Play again.
"""

import dataclasses
from collections.abc import Callable, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from consensus.encoding import DecodeError
from node.game.params import CHIPS_MAX, encode_params
from node.group.next_table.commands import Agree
from node.group.next_table.lobby import Screen
from node.group.next_table.lobby_screen import GRACE_MS, show_lobby
from node.group.next_table.machine import SCREENS_KEPT
from node.group.next_table.outgoing import own_consent
from node.group.next_table.situation import ALONE_MS
from node.group.next_table.terms import people_after, validate_terms, with_valid_terms
from node.group.presence import (
    Computer,
    Consent,
    LobbyDescription,
    Presence,
    Terms,
    parse_presence,
    presence_frame,
)
from node.group.roles.lobby_host import NewTable
from node.group.roster import Entry, Roster
from node.replica.genesis import MEMBERS_MAX, Descriptor, build_descriptor, lobby_id_of
from node.replica.membership import Membership, new_member
from node.replica.names import name_key
from node.results.summary import PlayerResult
from node.storage.stored_lobby import StoredLobby
from node.storage.table_file import Table, params_of, sign_accept
from tests.english import english
from tests.stress.group_cluster import (
    FRESH_TERMS,
    GROUP,
    PARAMS,
    GroupNode,
    hosted,
    seated,
    settle,
    signed_request,
)

pytestmark = pytest.mark.simulation

KEPT_TERMS = replace(FRESH_TERMS, keeps_stacks=1)


def press(
    *nodes: GroupNode, terms: Terms | None = FRESH_TERMS, without: Sequence[str] = ()
) -> None:
    """Let these players click at the same time, and run their nodes."""
    for node in nodes:
        node.press(terms, without)
    settle(*nodes)


def founded(*nodes: GroupNode) -> Table:
    """Return the new table at which these nodes are, and which has no other founder."""
    table = nodes[0].table
    assert table is not None
    assert [(node.table, node.situation.click) for node in nodes] == [(table, None)] * len(nodes)
    assert {member.nickname for member in table.descriptor.members} == {n.name for n in nodes}
    assert table.descriptor.nonces[0] != GROUP, "this is the table of `seated`"
    return table


def consent_of(node: GroupNode) -> Consent:
    assert node.situation.click is not None, "the node has no click, or has moved"
    return own_consent(node.situation)[0]


def draft_for(
    *nodes: GroupNode, voters: int | None = None, params: bytes = FRESH_TERMS.params, **fields: Any
) -> Descriptor:
    """Return a draft with the nonces of the nodes' clicks. `fields` are for `build_descriptor`."""
    nonces = {node.identity: consent_of(node).nonce for node in nodes if node.situation.click}
    members = [node.own.member for node in nodes]
    fields.setdefault("nonces", nonces)
    return build_descriptor("friday", GROUP, members, params, voters, **fields)


def lie(
    liar: GroupNode, victims: Sequence[GroupNode], draft: Descriptor | None = None, **fields: Any
) -> None:
    """Tell the victims that `liar` has clicked, with this draft and these fields of a presence."""
    consent = Consent(FRESH_TERMS, GROUP, draft=(draft,) if draft else ())
    chain_id = liar.table.chain_id if liar.table else bytes(32)
    for victim in victims:
        presence = replace(Presence(liar.own, chain_id, consent=(consent,)), **fields)
        liar.cluster.send(liar, victim, presence)
    settle(*victims)


def signed(draft: Descriptor, *nodes: GroupNode) -> Table:
    keys = {node.identity: node.keys for node in nodes}
    accepts = tuple(sign_accept(keys[member.identity], draft) for member in draft.members)
    return Table(draft, accepts, (("192.0.2.66:1",),) * len(accepts))


def barring(*nodes: GroupNode) -> bytes:
    return encode_params(replace(PARAMS, barred=tuple(key_id(node.identity) for node in nodes)))


# Honest players.


def test_only_the_host_publishes_a_draft_and_only_once_all_want_the_same_terms() -> None:
    ann, bob = seated("Ann", "Bob")
    ann.press(FRESH_TERMS)
    bob.press(KEPT_TERMS)
    settle(ann, bob)
    assert consent_of(ann).draft == ()
    bob.press(FRESH_TERMS)
    for node in (bob, ann, bob):
        ann.cluster.step(node)
    assert consent_of(ann).draft
    assert consent_of(bob).accept
    assert (consent_of(bob).draft, bob.situation.signatures.has_left) == ((), False)


@pytest.mark.parametrize("is_approved", [False, True])
def test_new_game_waits_for_a_computer_that_arrives_late_only_if_it_is_approved(
    *, is_approved: bool
) -> None:
    ann, bob, cy = seated("Ann", "Bob", "Cy")
    ann.cluster.partition([cy])
    settle(ann, bob)
    press(bob)
    press(ann)
    assert consent_of(ann).draft
    if not is_approved:
        ann.disk.roster = ann.disk.roster.forget([key_id(cy.identity)])
    ann.cluster.partition([])
    settle(cy, ann)
    assert bool(consent_of(ann).draft) != is_approved


def test_host_is_not_named_before_it_has_had_time_to_draft() -> None:
    ann, bob = seated("Ann", "Bob")
    press(ann)
    bob.press(FRESH_TERMS)
    ann.cluster.step(bob)
    early = bob.agreement.waiting_for
    settle(bob)
    assert (early, bob.agreement.waiting_for) == ((), ("Ann",))


def test_hosts_time_to_draft_starts_with_the_last_click() -> None:
    ann, bob, cy = seated("Ann", "Bob", "Cy")
    press(ann, bob)
    ann.cluster.now_ms += GRACE_MS
    cy.press(FRESH_TERMS)
    for node in (cy, bob):
        ann.cluster.step(node)
    assert bob.agreement.waiting_for == ()


def test_node_that_may_not_sign_neither_signs_nor_blames_the_host() -> None:
    ann, bob = seated("Ann", "Bob")
    press(ann)
    bob.press(FRESH_TERMS)
    for node in (bob, ann, bob):
        ann.cluster.step(node)
    ann.cluster.now_ms += GRACE_MS
    bob.advance()
    lobby = replace(bob.situation.lobby, may_sign=False)
    assert consent_of(bob).accept
    assert (lobby.draft_to_sign, show_lobby(lobby, has_signed=False)[1].waiting_for) == (None, ())


def test_click_at_a_stopped_table_stands_when_other_terms_are_offered() -> None:
    ann, *others = seated("Ann", "Bob", "Cy")
    ann.press(FRESH_TERMS)
    press(*others, terms=KEPT_TERMS)
    settle(ann)
    assert (offered(ann), consent_of(ann).terms) == (KEPT_TERMS, FRESH_TERMS)


@pytest.mark.parametrize(("buy_in", "stack"), [(1, CHIPS_MAX), (CHIPS_MAX, 1)])
def test_no_table_is_drafted_whose_stacks_or_buy_ins_exceed_the_limit(
    buy_in: int, stack: int
) -> None:
    ann, bob = seated("Ann", "Bob")
    ann.stacks = {name_key("Ann"): stack, name_key("Bob"): stack}
    terms = Terms("friday", encode_params(replace(PARAMS, buy_in=buy_in, bank=0)), 1)
    assert validate_terms(terms) is None
    press(ann, bob, terms=terms)
    assert consent_of(ann).draft == ()


def test_table_is_founded_with_the_last_click_and_not_before() -> None:
    nodes = ann, bob, cy = seated("Ann", "Bob", "Cy")
    for node in nodes:
        node.stacks = {name_key("Bob"): 9_000}
    press(ann, bob, terms=KEPT_TERMS)
    assert ann.agreement.waiting_for == bob.agreement.waiting_for == ("Cy",)
    cy.press(KEPT_TERMS)
    ann.cluster.settle(nodes, wait_ms=0)
    descriptor = founded(*nodes).descriptor
    assert sorted(descriptor.stacks) == [9_000, 10_000, 10_000]
    assert len(set(descriptor.nonces)) == 3


@pytest.mark.parametrize("idle", [0, 2], ids=["host", "other"])
def test_one_player_leaves_out_an_idle_one_and_the_other_confirms(idle: int) -> None:
    nodes = list(seated("Ann", "Bob", "Cy"))
    name = nodes.pop(idle).name
    press(*nodes)
    nodes[1].press(without=[name])
    settle(*nodes)
    assert (nodes[0].agreement.must_confirm, nodes[0].agreement.without) == (True, (name,))
    nodes[0].press(without=nodes[0].agreement.without)
    settle(*nodes)
    founded(*nodes)


def test_player_whose_friends_link_closes_is_not_left_alone_unasked() -> None:
    ann, bob = seated("Ann", "Bob")
    bob.press(FRESH_TERMS)
    ann.cluster.partition([ann])
    settle(bob)
    assert bob.agreement.waiting_for == ("Ann",)
    press(bob, without=["Ann"])
    bob.cluster.settle([bob], ALONE_MS)
    founded(bob)


def test_founders_need_a_link_only_to_the_host() -> None:
    nodes = ann, bob, cy = seated("Ann", "Bob", "Cy")
    for node in nodes:
        node.press(FRESH_TERMS)
    for node in nodes * 4:
        ann.cluster.close_links(bob, [cy])
        ann.cluster.step(node)
    founded(*nodes)


def test_node_that_is_a_block_behind_signs_unasked_once_it_has_caught_up() -> None:
    ann, bob = seated("Ann", "Bob")
    ann.stacks = {name_key("Bob"): 9_000}
    for node in (ann, bob):
        node.press(KEPT_TERMS)
    ann.cluster.settle([ann, bob], wait_ms=0)
    assert (consent_of(bob).accept, bob.agreement.must_confirm) == (b"", False)
    bob.stacks = ann.stacks
    settle(ann, bob)
    assert 9_000 in founded(ann, bob).descriptor.stacks


@pytest.mark.parametrize(("votes", "voters"), [((0, 1), {"Bob"}), ((0, 0), {"Ann", "Bob"})])
def test_founders_vote_if_they_want_to_or_if_nobody_does(
    votes: tuple[int, int], voters: set[str]
) -> None:
    nodes = seated("Ann", "Bob")
    for node, wish in zip(nodes, votes, strict=True):
        node.own = replace(node.own, votes=wish)
    settle(*nodes)
    press(*nodes)
    descriptor = founded(*nodes).descriptor
    assert {descriptor.members[slot].nickname for slot in descriptor.validators} == voters


def test_founder_who_gives_up_the_vote_after_the_hosts_click_takes_one_more_click() -> None:
    ann, bob = seated("Ann", "Bob")
    press(ann)
    bob.own = replace(bob.own, votes=0)
    bob.press(FRESH_TERMS)
    settle(ann, bob)
    house = "Only Ann's computer votes, so Ann is the house."
    assert english(ann.agreement.notes) == ("Bob's computer does not vote.", house)
    ann.press()
    settle(ann, bob)
    assert len(founded(ann, bob).descriptor.validators) == 1


def test_host_who_missed_a_removal_is_told_and_bars_the_key() -> None:
    nodes = cy, ann, mal = seated("Cy", "Ann", "Mal")
    ann.remove(Entry.of(mal.own.member))
    settle(*nodes)
    press(*nodes)
    assert (english(cy.agreement.notes)[0], cy.agreement.without) == (
        "Ann has removed Mal.",
        ("Mal",),
    )
    cy.press(without=["Mal"])
    settle(*nodes)
    assert params_of(founded(cy, ann)).barred == (key_id(mal.identity),)
    assert mal.identity not in {entry.identity for entry in cy.disk.roster.entries}
    assert cy.disk.roster.removed == ()


def test_click_on_a_screen_from_before_a_removal_does_not_wait_for_that_person() -> None:
    ann, mal = seated("Ann", "Mal")
    shown = ann.agreement.shown
    ann.remove(Entry.of(mal.own.member))
    ann.press(FRESH_TERMS, shown=shown)
    settle(ann)
    assert (english(ann.agreement.notes), ann.agreement.waiting_for) == (("Mal is left out.",), ())


@pytest.mark.slow
def test_more_computers_than_a_descriptor_holds_found_with_the_lowest_keys() -> None:
    nodes = seated(*(f"player {n}" for n in range(2, MEMBERS_MAX + 4)), apart=2)
    table = nodes[0].at
    assert table is not None
    members = [new_member(node.own.member, votes=True) for node in nodes]
    table.membership = Membership.genesis(members, range(len(members)))
    for node in nodes:
        node.approve([Entry.of(other.own.member) for other in nodes if other is not node])
        node.enter(table.table)
    settle(*nodes)
    press(*nodes)
    table_of_founders = founded(*nodes[:MEMBERS_MAX])
    assert all(node.table == table_of_founders for node in nodes)


def test_forged_names_in_a_result_do_not_spoil_the_next_descriptor() -> None:
    """A sole founder can sign a later state, whose result counts if the player loses nothing."""
    (ann,) = seated("Ann")
    players = [
        PlayerResult(ann.identity, "Ann", 0, 0, 10, 10),
        PlayerResult(bytes(32), "x" * 90, 1, 0, 10, 10),
        PlayerResult(bytes([1] * 32), "two\nlines", 1, 0, 10, 10),
    ]
    assert people_after(draft_for(ann), players) == ["Ann"]


# Offers and screens.


def offered(node: GroupNode) -> Terms | None:
    return node.situation.screen.terms


def test_tie_between_terms_shows_everyone_the_same_offer() -> None:
    ann, bob = seated("Ann", "Bob")
    ann.press(FRESH_TERMS)
    bob.press(KEPT_TERMS)
    settle(ann, bob)
    assert offered(ann) == offered(bob) == FRESH_TERMS
    bob.press(FRESH_TERMS)
    settle(ann, bob)
    founded(ann, bob)


def test_own_terms_are_offered_and_those_of_a_player_who_is_left_out_are_not() -> None:
    ann, _, mal = seated("Ann", "Bob", "Mal")
    ann.advance(Agree(ann.situation.screen, FRESH_TERMS, [mal.identity]))
    lie(mal, [ann], consent=(Consent(KEPT_TERMS, GROUP, is_proposal=1),))
    assert offered(ann) == FRESH_TERMS


def test_consent_to_a_new_game_under_another_name_is_dropped() -> None:
    (ann,) = seated("Ann")
    presence = Presence(ann.own, consent=(Consent(replace(FRESH_TERMS, name="saturday"), GROUP),))
    assert with_valid_terms(presence, KEPT_TERMS) == Presence(ann.own)


def test_terms_that_only_bots_still_agree_to_are_not_offered() -> None:
    ann, *bots = seated("Ann", "Bob", "Cy")
    for bot in bots:
        lie(bot, [ann])
    assert offered(ann) is None
    press(ann, terms=KEPT_TERMS)
    assert offered(ann) == KEPT_TERMS


@pytest.mark.parametrize(
    "terms",
    [
        Terms("friday", b"\x00"),
        Terms("friday", encode_params(replace(PARAMS, buy_in=0))),
        Terms("friday", encode_params(replace(PARAMS, buy_in=CHIPS_MAX))),
        Terms("friday", encode_params(replace(PARAMS, rules=b"\xff"))),
        Terms("friday", encode_params(replace(PARAMS, barred=(bytes(8),)))),
        replace(KEPT_TERMS, continues=bytes(32)),
    ],
    ids=["undecodable", "no buy-in", "chips", "rules", "barred", "continued"],
)
def test_consent_to_invalid_terms_is_dropped(terms: Terms) -> None:
    (ann,) = seated("Ann")
    presence = Presence(ann.own, consent=(Consent(terms, GROUP),))
    assert validate_terms(terms)
    assert with_valid_terms(presence, KEPT_TERMS) == Presence(ann.own)


def test_only_the_recent_screens_are_kept() -> None:
    ann, mal = seated("Ann", "Mal")
    first = ann.agreement.shown
    for number in range(SCREENS_KEPT):
        assert ann.machine.screen(first) is not None
        lie(mal, [ann], sender=Computer(replace(mal.own.member, dealing_key=number.to_bytes(32))))
    assert ann.machine.screen(first) is None


@pytest.mark.parametrize(
    "forge",
    [
        lambda _, bob: Presence(bob),
        lambda ann, _: Presence(replace(ann, addresses=("nowhere",))),
        lambda ann, _: Presence(Computer(replace(ann.member, consensus_key=bytes(32)))),
        lambda ann, _: Presence(
            ann, hosted=(LobbyDescription(FRESH_TERMS, 2, (ann,), (), ("Ann",)),)
        ),
        lambda ann, _: Presence(
            ann, hosted=(LobbyDescription(FRESH_TERMS, 2, (), (), ("two\nlines",)),)
        ),
    ],
    ids=["other sender", "address", "key", "stacks", "name"],
)
def test_malformed_presence_is_refused(forge: Callable[[Computer, Computer], Presence]) -> None:
    ann, bob = seated("Ann", "Bob")
    with pytest.raises(DecodeError):
        parse_presence(presence_frame(forge(ann.own, bob.own)), ann.identity)


# A hostile host.

Forge = Callable[[GroupNode, GroupNode, GroupNode, GroupNode], Descriptor]
DIFFERENCES: dict[str, Forge] = {
    "Bob is left out.": lambda mal, ann, _bob, _zed: draft_for(mal, ann),
    "Zed plays too.": draft_for,
    "Bob's computer does not vote.": lambda mal, ann, bob, _: draft_for(mal, ann, bob, voters=2),
    "Mal starts with 99,000.": lambda mal, ann, bob, _: draft_for(
        mal, ann, bob, stacks={mal.identity: 99_000}
    ),
    "Bob is barred.": lambda mal, ann, bob, _: draft_for(mal, ann, params=barring(bob)),
}
REFUSED: dict[str, Forge] = {
    "rule": lambda *n: draft_for(*n[:3], params=encode_params(replace(PARAMS, rake_bp=1))),
    "undecodable": lambda *n: draft_for(*n[:3], params=b"\x00"),
    "kept stacks": lambda *n: draft_for(*n[:3], keeps_stacks=True),
    "other group": lambda *n: draft_for(*n[:3], group=b"g" * 16),
    "other nonce": lambda *n: draft_for(*n[:3], nonces={}),
    "own vote": lambda *n: draft_for(*n[:3], voters=1),
    "few stacks": lambda *n: replace(draft_for(*n[:3]), stacks=(1,)),
    "no such voter": lambda *n: replace(draft_for(*n[:3]), validators=(0, 1, 2, 9)),
    "barred founder": lambda *n: draft_for(*n[:3], params=barring(n[2])),
    "no host": lambda _mal, ann, bob, _zed: draft_for(ann, bob),
}


@pytest.mark.parametrize("case", [*DIFFERENCES, *REFUSED])
def test_changed_draft_is_not_signed_and_the_others_start_without_its_host(case: str) -> None:
    nodes = mal, ann, bob, _ = seated("Mal", "Ann", "Bob", "Zed", apart=1)
    press(ann, bob)
    lie(mal, [ann, bob], (DIFFERENCES | REFUSED)[case](*nodes))
    assert (consent_of(ann).accept, ann.agreement.waiting_for) == (b"", ("Mal",))
    assert (
        ann.agreement.must_confirm
        == (case in english(ann.agreement.notes))
        == (case in DIFFERENCES)
    )
    press(ann, bob, without=["Mal"])
    assert founded(ann, bob).descriptor.stacks == (10_000, 10_000)


@pytest.mark.parametrize("case", DIFFERENCES)
def test_click_on_a_difference_signs_that_draft(case: str) -> None:
    nodes = mal, ann, bob, _ = seated("Mal", "Ann", "Bob", "Zed", apart=1)
    press(ann, bob)
    lie(mal, [ann], draft := DIFFERENCES[case](*nodes))
    press(ann)
    assert consent_of(ann).accept == sign_accept(ann.keys, draft)


def test_draft_must_bar_every_removed_key() -> None:
    mal, ann, max_ = seated("Mal", "Ann", "Max", apart=1)
    ann.remove(Entry.of(max_.own.member))
    press(ann)
    for params, signs in ((FRESH_TERMS.params, False), (barring(max_), True)):
        lie(mal, [ann], draft_for(mal, ann, params=params))
        assert bool(consent_of(ann).accept) == signs


def test_host_cannot_vote_alone_because_nobody_wants_to_vote() -> None:
    nodes = mal, ann = seated("Mal", "Ann")
    for node in nodes:
        node.own = replace(node.own, votes=0)
    settle(*nodes)
    press(ann)
    lie(mal, [ann], draft_for(mal, ann, voters=1))
    notes = "Mal's computer votes.", "Only Mal's computer votes, so Mal is the house."
    assert (consent_of(ann).accept, english(ann.agreement.notes)) == (b"", notes)


@pytest.mark.parametrize("host_votes", [0, 1])
def test_player_is_not_made_to_vote_by_a_host_whose_computer_was_shown_as_voting(
    host_votes: int,
) -> None:
    mal, ann = seated("Mal", "Ann")
    ann.own = replace(ann.own, votes=0)
    settle(ann)
    press(ann)
    lie(mal, [ann], draft_for(mal, ann), sender=replace(mal.own, votes=host_votes))
    notes = () if host_votes else ("Ann's computer votes.",)  # No click accepts the first draft.
    assert (consent_of(ann).accept, ann.agreement.must_confirm) == (b"", bool(notes))
    assert set(notes) <= set(english(ann.agreement.notes))


def test_friend_who_has_not_clicked_is_named_even_if_the_host_has_drafted() -> None:
    mal, ann, bob = seated("Mal", "Ann", "Bob")
    press(ann)
    lie(mal, [ann], draft_for(mal, ann, bob))
    assert ann.agreement.waiting_for == ("Bob",)


def test_draft_without_a_friend_who_has_not_clicked_is_shown() -> None:
    mal, ann, _ = seated("Mal", "Ann", "Bob")
    press(ann)
    lie(mal, [ann], draft_for(mal, ann))
    assert english(ann.agreement.notes) == ("Bob is left out.",)


def test_host_is_named_if_its_draft_waits_for_an_absent_friend() -> None:
    mal, ann, dan = seated("Mal", "Ann", "Dan", apart=1)
    ann.approve([Entry.of(dan.own.member)])
    press(ann)
    lie(mal, [ann], draft_for(mal, ann, dan))
    assert consent_of(ann).accept
    assert ann.agreement.waiting_for == ("Mal",)


def test_host_is_named_if_it_shows_itself_to_only_one_player() -> None:
    mal, ann, bob = seated("Mal", "Ann", "Bob")
    mal.cluster.close_links(mal, [ann])
    ann.disk.roster = Roster()
    settle(ann)
    press(ann, bob)
    lie(mal, [bob], draft_for(mal, ann, bob))
    assert bob.agreement.waiting_for == ("Mal",)


# A hostile founder.


@pytest.mark.parametrize(
    "fields",
    [
        lambda _ann, _mal: {},
        lambda _ann, _mal: {"consent": (Consent(FRESH_TERMS, GROUP, accept=b"junk"),)},
        lambda _ann, mal: {"removed": (key_id(mal.identity),)},
        lambda ann, _mal: {"removed": (key_id(ann.identity),)},
        lambda ann, mal: {"sender": Computer(replace(mal, dealing_key=ann.dealing_key))},
        lambda _ann, mal: {"sender": Computer(replace(mal, nickname="Bob"))},
    ],
    ids=["silent", "junk", "removes itself", "removes host", "copies a key", "copies a name"],
)
def test_founder_that_stalls_after_the_clicks_is_named(
    fields: Callable[..., dict[str, Any]],
) -> None:
    ann, bob, mal = seated("Ann", "Bob", "Mal")
    press(ann, bob)
    lie(mal, [ann, bob], **fields(ann.own.member, mal.own.member))
    assert {*ann.agreement.waiting_for, *ann.agreement.disputed} == {"Mal"}
    press(ann, bob, without=["Mal"])
    founded(ann, bob)


def test_founder_cannot_evict_another() -> None:
    ann, bob, mal = seated("Ann", "Bob", "Mal")
    press(ann, bob)
    lie(mal, [ann, bob], consent=(Consent(FRESH_TERMS, GROUP, left_out=(bob.identity,)),))
    assert english(ann.agreement.notes) == ("Mal wants to play without Bob.",)
    assert ann.agreement.waiting_for == ("Mal",)
    press(ann, bob, without=["Mal"])
    founded(ann, bob)


def test_computer_with_the_players_own_name_can_be_left_out() -> None:
    ann, mal = seated("Ann", "Mal")
    screen = Screen(computers=(Computer(replace(mal.own.member, nickname="Ann")), ann.own))
    assert ann.situation.lobby.others_named(screen, "ann") == [mal.identity]


def test_player_is_not_asked_again_to_leave_out_the_same_person() -> None:
    nodes = ann, bob, cy, _ = seated("Ann", "Bob", "Cy", "Mal")
    press(*nodes[3:], ann)
    press(bob, cy, without=["Mal"])
    settle(ann, bob, cy)
    assert (english(bob.agreement.notes)[0], bob.agreement.must_confirm) == (
        "Mal plays too.",
        False,
    )
    assert (bob.agreement.waiting_for, ann.agreement.must_confirm) == (("Ann",), True)


# Crashes and replays.


def test_any_peer_can_deliver_the_table_but_not_change_known_addresses() -> None:
    mal, ann, bob = seated("Mal", "Ann", "Bob")
    press(ann, bob)
    table = signed(draft_for(mal, ann, bob), mal, ann, bob)
    lie(mal, [ann], table=(table.record,))
    settle(ann, bob)
    assert bob.table is not None
    assert (bob.table.chain_id, bob.table.addresses) == (table.chain_id, ((),) * 3)


@pytest.mark.parametrize(
    "event", ["signature", "cancel", "restart", "removal", "left out", "stack"]
)
def test_signed_table_moves_nobody_after_a_change(event: str) -> None:
    mal, ann, bob = seated("Mal", "Ann", "Bob")
    press(ann, terms=KEPT_TERMS)
    old, table = ann.table, signed(draft_for(mal, ann, bob, keeps_stacks=True), mal, ann, bob)
    match event:
        case "signature":
            table = dataclasses.replace(table, accepts=table.accepts[:1] * 3)
        case "cancel":
            ann.cancel()
        case "restart":
            ann.restart()
            settle(mal, ann, bob)
        case "removal":
            ann.remove(Entry.of(mal.own.member))
        case "stack":
            ann.stacks = {name_key("Mal"): 9_000}
        case _:
            ann.press(without=["Mal"])
    settle(ann)
    ann.press(KEPT_TERMS)
    lie(bob, [ann], table=(table.record,))
    assert ann.table == old


def test_old_acceptance_does_not_count_for_the_next_draft() -> None:
    ann, mal = seated("Ann", "Mal")
    press(ann)
    consent = Consent(FRESH_TERMS, GROUP, accept=sign_accept(mal.keys, draft_for(ann, mal)))
    ann.cancel()
    ann.press(FRESH_TERMS)
    lie(mal, [ann], consent=(consent,))
    assert ann.agreement.waiting_for == ("Mal",)


@pytest.mark.parametrize("crashed", [0, 2], ids=["host", "founder"])
def test_others_start_without_a_node_that_crashes_after_they_have_signed(crashed: int) -> None:
    nodes = list(seated("Ann", "Bob", "Cy"))
    cluster, old = nodes[0].cluster, nodes[0].table
    for node in nodes:
        node.press(FRESH_TERMS)
    for node in nodes * 2:
        cluster.step(node)
    assert all(consent_of(node).accept for node in nodes[1:])
    (gone := nodes.pop(crashed)).restart()
    settle(*nodes, gone)
    assert [node.agreement.waiting_for for node in nodes] == [(gone.name,)] * 2
    press(*nodes, without=[gone.name])
    founded(*nodes)
    assert gone.table == old


# New table.


def test_new_table_has_the_players_shown_at_start_and_puts_them_on_every_roster() -> None:
    nodes = ann, bob, host = hosted("Ann", "Bob", "Hal")
    assert english(ann.agreement.notes) == ("New to you: Bob and Hal.",)
    assert host.agreement.phones == ()
    press(*nodes, terms=None)
    founded(*nodes)
    assert {entry.name for entry in bob.disk.roster.entries} == {"Ann", "Hal"}
    assert {entry.name for entry in host.disk.roster.entries} == {"Ann", "Bob"}


def test_start_is_withdrawn_when_a_computer_leaves() -> None:
    ann, _, host = hosted("Ann", "Bob", "Hal")
    press(host)
    host.cluster.partition([ann])
    settle(host)
    assert (host.agreement.has_agreed, host.agreement.computers) == (False, ("Bob", "Hal"))


def test_start_does_not_wait_for_a_known_computer_that_arrives_after_it() -> None:
    ann, bob, host = hosted("Ann", "Bob", "Hal")
    host.approve([Entry.of(bob.own.member)])
    screen = Screen(terms=FRESH_TERMS, computers=(ann.own, host.own))
    host.advance(Agree(screen, FRESH_TERMS))
    settle(host)
    assert host.agreement.waiting_for == ("Ann",)


def test_joiners_click_is_withdrawn_when_the_terms_change() -> None:
    ann, host = hosted("Ann", "Hal")
    press(ann)
    lie(
        host,
        [ann],
        hosted=(LobbyDescription(KEPT_TERMS, 2, (ann.own, host.own), (1, 1), ("Ann", "Hal")),),
    )
    assert not ann.agreement.has_agreed


def test_room_cannot_hide_a_stack_by_listing_a_computer_twice() -> None:
    ann, mal = hosted("Ann", "Mal")
    room = LobbyDescription(
        FRESH_TERMS, 2, (mal.own, mal.own, ann.own), (99_000, 10_000, 10_000), ("Mal",)
    )
    lie(mal, [ann], hosted=(room,))
    assert english(ann.agreement.notes) == ("New to you: Mal.",)
    press(ann)
    lie(mal, [ann], draft_for(mal, ann, stacks={mal.identity: 99_000}), hosted=(room,))
    assert (consent_of(ann).accept, english(ann.agreement.notes)[0]) == (
        b"",
        "Mal starts with 99,000.",
    )


@pytest.mark.parametrize(("name", "guest"), [("Mal", 1), ("Max", 0)])
def test_link_is_no_computer_in_the_lobby_without_such_a_request(name: str, guest: int) -> None:
    mal, host = hosted("Mal", "Hal")
    lie(mal, [host], requests=(signed_request(mal.keys, name, lobby_id_of(GROUP), guest),))
    assert host.agreement.computers == ("Hal",)


def test_computer_that_changes_its_name_after_play_again_is_listed_as_it_was_shown() -> None:
    ann, mal = seated("Ann", "Mal")
    press(ann, terms=FRESH_TERMS)
    elsewhere = Presence(Computer(replace(mal.own.member, nickname="Max")))
    lobby = replace(ann.situation.lobby, peers={mal.identity: elsewhere})
    assert lobby.updated_click().listed[mal.identity].member.nickname == "Mal"


def test_computer_that_changes_its_name_after_start_ends_that_click() -> None:
    mal, host = hosted("Mal", "Hal")
    press(host)
    renamed = Computer(replace(mal.own.member, nickname="Max"))
    request = signed_request(mal.keys, "Max", lobby_id_of(GROUP), 0)
    lie(mal, [host], sender=renamed, requests=(request,))
    assert host.situation.click is None


@pytest.mark.parametrize(
    ("name", "is_first", "reopens"),
    [("FRIDAY", True, True), ("Saturday", True, False), ("Friday", False, False)],
)
def test_new_group_reopens_only_a_first_lobby_of_the_same_name(
    name: str, *, is_first: bool, reopens: bool
) -> None:
    stored = StoredLobby(
        group=GROUP, is_first=is_first, in_app=False, last_table="", name="Friday", params=b"",
        previous=b"", keeps_stacks=False,
    )  # fmt: skip
    assert NewTable(name=name, params=b"").reopens(stored) == reopens


def test_host_is_told_who_has_copied_a_key() -> None:
    mal, host = hosted("Mal", "Hal")
    lie(
        mal,
        [host],
        sender=Computer(replace(mal.own.member, dealing_key=host.own.member.dealing_key)),
    )
    press(host)
    assert host.agreement.waiting_for == ("Mal",)
