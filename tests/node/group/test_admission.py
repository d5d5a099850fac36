"""The queue of join requests and its approvals, without any I/O (PROTOCOL 15.3)."""

from typing import Any

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from node.game.params import OPENING_STACK_MAX, GameParams, JoinRule
from node.game.receipts import Receipt, ReceiptCode, describe
from node.group.admission.credentials import Codes, SeatPass, pass_digest
from node.group.admission.policy import (
    ARRIVALS_MAX,
    DECLINES_PER_SOURCE,
    WAITING_MAX,
    Approves,
    verified_applicant,
)
from node.group.admission.refusals import LOBBY_FULL_CODE
from node.group.admission.request_queue import PendingRequest, Pool, Standing
from node.group.presence import FORWARDED_MAX, Answer, SignedRequest
from node.group.roster import Entry, Roster
from node.replica.genesis import Join, MemberKeys
from node.replica.membership import (
    REQUESTS_PER_VALIDATOR,
    Admit,
    Member,
    Remove,
    new_member,
)
from node.storage.table_file import sign_join
from node.texts import Wording, as_clause
from tests.english import english
from tests.node.group.approvers import (
    CHAIN,
    CODE,
    LIFETIME_MS,
    PARAMS,
    Approver,
    Table,
    entry,
    keys_of,
    member_keys,
    signed,
)


@pytest.fixture
def ann() -> Approver:
    """The only validator of a table."""
    return Table("Ann").approvers[0]


# Refusals and limits.


def test_invalid_request_is_refused_and_never_listed() -> None:
    ann, bob = Table("Ann", "Bob").approvers
    invalid, join = describe(Receipt(ReceiptCode.JOIN_INVALID)), Join(member_keys("Cy"))
    for envelope, reason in (
        (b"junk", invalid),
        (sign_join(keys_of("Cy"), bytes(32), join), invalid),
        (sign_join(keys_of("Mal"), CHAIN, join), invalid),
        (signed("Cy", consensus_key=bytes(32)), invalid),
        (signed("Cy", nickname="Cy\u202e"), "unprintable character"),
        (signed("Cy", 1, nickname="Cy (tabIe)"), "marks a table's screen"),
        (signed("Cy", nickname="BOB"), "already uses this name"),
        (signed("Cy", 1, nickname="Bob"), "already uses this name"),
        (signed("Cy", consensus_key=member_keys("Bob").consensus_key), invalid),
    ):
        answer = ann.receive(envelope)
        assert isinstance(answer, Wording)
        assert reason in as_clause(answer)
        forwarded = replace(ann.presence, requests=(SignedRequest(envelope, 1),))
        bob.changes = {"members": {forwarded.sender.identity: forwarded}}
        assert ann.listed == bob.listed == []


@pytest.mark.parametrize("guest", [0, 1])
@pytest.mark.parametrize("obstacle", ["closed", "locked", "been removed", "removed you"])
def test_table_that_cannot_admit_a_key_refuses_it_even_if_it_waits_already(
    ann: Approver, obstacle: str, guest: int
) -> None:
    assert ann.ask("Cy", guest) == ""
    ann.click()
    match obstacle:
        case "closed":
            ann.changes = {"params": replace(PARAMS, join_rule=JoinRule.CLOSED)}
        case "locked":
            ann.table.membership.is_locked = True
        case "removed you":
            ann.roster = ann.roster.remove([entry("Cy")])
        case _:
            barred = (key_id(entry("Cy").identity),)
            ann.changes = {"params": replace(PARAMS, barred=barred)}
    assert ann.listed == ann.table.settle() == []
    assert obstacle in ann.ask("Cy", guest)
    assert (ann.admission.waiting, ann.ask("Ann")) == ([], "seated")


def test_lobby_of_a_closed_table_takes_computers_up_to_its_seats_and_no_phones(
    ann: Approver,
) -> None:
    ann.changes = {"seats": 3, "params": replace(PARAMS, join_rule=JoinRule.CLOSED)}
    assert ann.ask("Nearby", invited=False) == ann.ask("Bob") == ann.ask("Cy") == ""
    assert ann.ask("Dee") == "the table is full: it has 3 seats"
    assert ann.ask("Cy") == ""
    assert "closed" in ann.ask("Gina", 1)


def test_computer_waits_for_the_start_if_the_lobby_of_an_open_table_is_full(ann: Approver) -> None:
    ann.changes = {"seats": 2}
    assert ann.receive(signed("Bob")) == Answer(0, 1)
    assert ann.receive(signed("Cy")) == Answer(0, 1, code=LOBBY_FULL_CODE)


def test_computer_waits_for_the_next_game_at_a_closed_table_that_has_ended(ann: Approver) -> None:
    ann.changes = {"params": replace(PARAMS, join_rule=JoinRule.CLOSED)}
    ann.table.membership.has_ended = True
    assert ann.ask("Cy") == ""


def test_uninvited_computers_do_not_take_each_others_seats_in_a_lobby(ann: Approver) -> None:
    ann.changes = {"seats": 2}
    assert ann.ask("Bob", invited=False) == ann.ask("Cy", invited=False) == ""


def test_phones_neither_take_nor_need_the_seats_of_computers_in_a_lobby(ann: Approver) -> None:
    ann.changes = {"seats": 2}
    assert ann.ask("Gina", 1) == ann.ask("Bob") == ann.ask("Hal", 1) == ""
    assert ann.listed == ["Gina", "Bob", "Hal"]


def test_only_a_phone_asks_for_a_phones_seat_and_only_while_that_is_not_removed(
    ann: Approver,
) -> None:
    ann.table.seat_phone("Gina")
    assert "already uses this name" in ann.ask("Gina#2")
    ann.table.membership.approve_motion(0, Remove(1), 0)
    assert (ann.ask("Gina#2", 1), ann.requests[0].applicant.replaces) == ("", ())


def test_request_waits_at_an_ended_table_and_is_dropped_at_the_next(ann: Approver) -> None:
    ann.table.membership.has_ended = True
    ann.know(entry("Cy"))
    assert (ann.ask("Cy"), ann.table.settle()) == ("", [])
    ann.admission.clear(ann.roster)
    assert ann.listed == []


@pytest.mark.parametrize("full", Standing)
def test_each_standing_and_role_has_its_own_places(ann: Approver, full: Standing) -> None:
    def ask(device: str, standing: Standing, role: int) -> str:
        if standing == Standing.KNOWN:
            ann.know(entry(device, role))
        return ann.ask(device, role, invited=standing == Standing.INVITED)

    limit = WAITING_MAX[Pool[f"{full.name}_COMPUTERS"]]
    assert [ask(f"p{number}", full, 0) for number in range(limit)] == [""] * limit
    assert f"{limit} others are already waiting" in ask("late", full, 0)
    assert ask("p0", full, 0) == ask("other role", full, 1) == ""
    for standing in set(Standing) - {full}:
        assert ask(standing.name, standing, 0) == ""


def test_source_that_fills_the_places_loses_all_but_one_to_others(ann: Approver) -> None:
    limit = WAITING_MAX[Pool.UNINVITED_COMPUTERS]
    others = [f"other {number}" for number in range(limit - 1)]
    for number in range(limit):
        assert ann.ask(f"p{number}", invited=False) == ""
    assert ann.ask("p0", invited=False) == ""  # A renewed request is still the oldest.
    for name in others:
        assert ann.ask(name, invited=False, source=name) == ""
        assert "ask for the link" in ann.ask(f"p{limit - 1}", invited=False)
    assert "already waiting" in ann.ask("late", invited=False, source="late")
    assert ann.listed == ["p0", *others]


def test_name_is_held_only_by_an_applicant_who_is_invited(ann: Approver) -> None:
    assert ann.ask("Cy#2", invited=False) == ""
    assert "another player is named CY" in ann.ask("CY#3", invited=False)
    assert ann.ask("Cy") == ""
    assert [request.is_invited for request in ann.requests] == [True, False]
    assert "another player is named Cy" in ann.ask("Cy#4", 1)


@pytest.mark.parametrize("is_seated", [False, True])
def test_copy_of_a_consensus_key_keeps_nobody_out(ann: Approver, is_seated: bool) -> None:
    key, invalid = member_keys("Cy").consensus_key, describe(Receipt(ReceiptCode.JOIN_INVALID))
    assert ann.receive(signed("Mal", consensus_key=key)) == invalid
    assert ann.receive(signed("Pat", 1, consensus_key=key)) == Answer(0, 1)
    ann.click()
    if is_seated:
        assert ann.table.settle() == ["Pat"]
    assert ann.ask("Cy") == ""
    ann.click(-1)
    assert ann.table.settle() == ["Pat", "Cy"]


@pytest.mark.parametrize(("invited", "limit"), [(True, ARRIVALS_MAX), (False, 8)])
def test_phone_waits_outside_a_full_queue(ann: Approver, invited: bool, limit: int) -> None:
    assert {ann.ask(f"p{number}", 1, invited=invited) for number in range(limit + 1)} == {""}
    assert len(ann.listed) == limit
    ann.table.now_ms = LIFETIME_MS
    assert (ann.ask("late", 1, invited=invited), ann.listed) == ("", ["late"])


def test_lobby_is_not_called_full_because_uninvited_phones_fill_their_queue(ann: Approver) -> None:
    ann.changes, limit = {"seats": 4}, WAITING_MAX[Pool.UNINVITED_PHONES]
    assert {ann.ask(f"p{number}", 1, invited=False) for number in range(limit + 1)} == {""}
    assert len(ann.listed) == limit


def test_invited_phone_that_asks_late_keeps_a_place_that_was_not_yet_dropped(ann: Approver) -> None:
    for name in ("Gina", "Hal", "Gina"):
        assert ann.ask(name, 1) == ""
        ann.table.now_ms += LIFETIME_MS // 2
    assert ann.listed == ["Gina", "Hal"]


GUESTS_MAX, GUEST_SLOTS_MAX = 100, 150


@pytest.fixture
def small_hall(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the limits of a hall, so that a test fills it quickly."""
    monkeypatch.setattr("node.group.admission.policy.GUESTS_MAX", GUESTS_MAX)
    monkeypatch.setattr("node.replica.membership.GUESTS_MAX", GUESTS_MAX)
    monkeypatch.setattr("node.replica.membership.GUEST_SLOTS_MAX", GUEST_SLOTS_MAX)


@pytest.mark.usefixtures("small_hall")
def test_removal_frees_a_seat_of_a_full_table_and_the_last_slots_are_for_computers(
    ann: Approver,
) -> None:
    membership = ann.table.membership
    membership.open_hall()
    for slot in range(1, GUEST_SLOTS_MAX):
        if slot == GUESTS_MAX + 1:
            assert "the table is full" in ann.ask("late", 1)
            assert ann.ask("p1", 1) == ""  # It asks to restore that seat.
        if slot > GUESTS_MAX:
            membership.approve_motion(0, Remove(slot - 1), 0)
        key = slot.to_bytes(32, "big")
        phone = replace(new_member(MemberKeys(key, key, key, f"p{slot}"), votes=False), guest=1)
        assert membership.approve(0, phone) == slot
    membership.approve_motion(0, Remove(1), 0)
    assert "the table is full" in ann.ask("late", 1)
    assert ann.ask("Bob") == ""


def test_code_seats_only_new_phones_and_they_are_neither_forwarded_nor_put_on_a_roster() -> None:
    table = Table("Ann", "Bob", params=CODE)
    ann, bob = table.approvers
    ann.admission.approves = Approves.INVITED
    assert ann.receive(signed("Gina", 1)) == Answer(0, 1)
    assert (bob.listed, ann.admission.approved_by_option(ann.facts), table.settle()) == (
        [],
        [],
        ["Gina"],
    )
    assert ann.ask("Gina#2", 1) == ann.ask("Cy") == ann.ask("Hal", 1, invited=False) == ""
    assert ann.ask("Ivy", 1) == ""
    ann.admission.end_invites()
    assert ann.admission.due_approvals(ann.facts) == bob.admission.due_approvals(bob.facts) == []


@pytest.mark.parametrize(("params", "guest"), [(CODE, 0), (PARAMS, 1)])
def test_known_device_that_no_code_seats_is_forwarded(params: GameParams, guest: int) -> None:
    ann, bob = Table("Ann", "Bob", params=params).approvers
    ann.know(entry("Cy", guest))
    assert (ann.ask("Cy", guest), bob.listed) == ("", ["Cy"])


@pytest.mark.parametrize(
    ("name", "counts_as", "seated"),
    [("Ann", "Ann 2", []), ("Ann", "Ann", ["Ann"]), ("Gina", "Gina 2", ["Gina"])],
)
def test_code_seats_no_new_phone_under_the_used_name_of_the_tables_owner(
    name: str, counts_as: str, seated: list[str]
) -> None:
    (ann,) = Table("Ann (table)", params=CODE).approvers
    ann.changes = {"counts_as": lambda _identity, _name: counts_as}
    assert (ann.ask(name, 1), ann.table.settle()) == ("", seated)


def test_carried_stack_of_a_phone_with_the_code_is_checked_by_the_others() -> None:
    table = Table("Ann", "Bob", params=CODE)
    ann, bob = table.approvers
    ann.expect_stack("Gina", 5_000)
    assert (ann.ask("Gina", 1), table.settle()) == ("", [])
    bob.expect_stack("Gina", 5_000)
    assert (table.settle(), table.newcomers[0].opening_stack) == (["Gina"], 5_000)


def test_code_of_a_member_without_a_vote_counts_until_it_misses_a_removal() -> None:
    table = Table("Ann", "Bob", params=CODE)
    _, bob = table.approvers
    bob.changes = {"me": None}
    assert (bob.ask("Gina", 1), table.settle()) == ("", ["Gina"])
    for slot in (0, 1):
        table.membership.approve_motion(slot, Remove(2), 0)
    assert (bob.ask("Hal", 1), table.settle()) == ("", [])


def test_free_name_is_that_of_no_member_and_no_applicant(ann: Approver) -> None:
    assert ann.ask("Ann 2", 1) == ann.ask("Agent 007", 1) == ann.ask("x" * 24, 1) == ""
    wanted = "Bob 7", "ANN", "Ann 2", "Agent 007", "x" * 24
    phones = (new_member(MemberKeys(b"key", b"", b"", name), votes=False) for name in wanted)
    names = [ann.admission.free_name(ann.facts, phone) for phone in phones]
    assert names == ["Bob 7", "ANN 3", "Ann 3", "Agent 007 2", "x" * 22 + " 2"]


@pytest.mark.usefixtures("small_hall")
def test_invited_phone_may_sleep_in_a_lobby_until_its_place_is_needed(ann: Approver) -> None:
    ann.changes = {"seats": 4}
    ann.table.membership.open_hall()
    phones = [f"p{number}" for number in range(GUESTS_MAX)]
    assert ann.ask("Bob") == ann.ask("Nearby", 1, invited=False) == ""
    for name in phones:
        ann.table.now_ms += 1
        assert ann.ask(name, 1) == ""
    assert "the table is full" in ann.ask("late", 1)
    ann.table.now_ms += LIFETIME_MS
    ann.admission.expire(ann.facts, ann.table.now_ms)
    assert (ann.ask("p0", 1), ann.listed) == ("", phones)
    assert (ann.ask("late", 1), ann.listed) == ("", ["p0", *phones[2:], "late"])


def test_declined_phone_that_sleeps_in_a_lobby_holds_no_name(ann: Approver) -> None:
    """It is no longer listed, so the host could not get rid of it."""
    ann.changes = {"seats": 4}
    assert ann.ask("Bob#2", 1) == ""
    ann.admission.decide(ann.requests[0], approves=False)
    ann.table.now_ms += LIFETIME_MS
    assert (ann.ask("Bob"), ann.listed) == ("", ["Bob"])
    assert "declined" in ann.ask("Bob#2", 1)


# Approvals.

GINA_PHONE = Roster((entry("Gina", 1),))
UNASKED: dict[str, tuple[Roster, dict[str, Any], tuple[int, ...], bool]] = {
    "known phone": (GINA_PHONE, {}, (), True),
    "known computer": (Roster((entry("Gina"),)), {"guest": 0}, (), True),
    "known phone as a computer": (GINA_PHONE, {"guest": 0}, (1,), False),
    "known computer as a phone": (Roster((entry("Gina"),)), {}, (), False),
    "known key with another name": (GINA_PHONE, {"nickname": "Eve"}, (), False),
    "known name with another key": (Roster((entry("Gina#2", 1),)), {}, (), False),
    "larger stack": (GINA_PHONE, {"opening_stack": 1_001}, (1,), False),
    "smaller stack": (GINA_PHONE, {"opening_stack": 999}, (1,), False),
    "replaced seat": (GINA_PHONE, {"replaces": (2,)}, (1,), False),
    "new phone": (Roster(), {}, (), False),
    "phone that another approved": (Roster(), {}, (1,), True),
    "computer that another approved": (Roster(), {"guest": 0}, (1,), False),
    "second phone of a person": (Roster((entry("Gina#2", 1),)), {}, (1,), True),
    "phone named like a computer": (Roster((entry("GINA#2"),)), {}, (1,), False),
    "phone named like a removed key": (Roster(removed=(entry("GINA#2", 1),)), {}, (1,), False),
    "removed key": (Roster(removed=(entry("Gina", 1),)), {"nickname": "Eve"}, (1,), False),
}


@pytest.mark.parametrize("case", UNASKED)
def test_approval_without_a_click(case: str) -> None:
    ann = Table("Ann", "Bob").approvers[0]
    ann.roster, changes, approvers, is_approved = UNASKED[case]
    applicant = verified_applicant(signed("Gina", 1), CHAIN)
    assert isinstance(applicant, Member)
    applicant = replace(applicant, **{"opening_stack": PARAMS.buy_in, **changes})
    request = PendingRequest(applicant, is_invited=True, approvers=approvers)
    assert ann.admission.approves_unasked(ann.facts, request) == is_approved


def test_computer_needs_a_click_by_a_quorum_and_is_told_the_count() -> None:
    table = Table("Ann", "Bob", "Cy", "Dee", "Fay")
    ann = table.approvers[0]
    for count, approver in enumerate(table.approvers[1:]):
        assert (table.settle(), ann.receive(signed("Eve"))) == ([], Answer(count, 4))
        assert approver.admission.view(approver.facts, approver.requests[0]).needed == 4
        assert not approver.admission.view(approver.facts, approver.requests[0]).approved
        approver.click()
        assert approver.admission.view(approver.facts, approver.requests[0]).approved
    assert (table.settle(), ann.ask("Eve"), ann.listed) == (["Eve"], "seated", [])


def test_applicant_is_not_told_the_approvals_of_another() -> None:
    ann, _ = Table("Ann", "Bob").approvers
    ann.ask("Cy")
    ann.click()
    assert ann.table.settle() == []
    assert (ann.receive(signed("Cy")), ann.receive(signed("Dee"))) == (Answer(1, 2), Answer(0, 2))


def test_admitted_request_frees_its_place_at_once(ann: Approver) -> None:
    ann.ask("Cy")
    ann.click()
    assert (ann.table.settle(), ann.admission.waiting) == (["Cy"], [])


def test_click_ends_with_the_request(ann: Approver) -> None:
    ann.ask("Cy")
    ann.admission.decide(ann.requests[0], approves=True)
    ann.table.now_ms += LIFETIME_MS
    assert (ann.ask("Cy"), ann.table.settle()) == ("", [])


def test_click_ends_with_a_request_that_another_member_forwarded() -> None:
    ann, bob = Table("Ann", "Bob").approvers
    ann.ask("Cy")
    bob.admission.decide(bob.requests[0], approves=True)
    assert bob.admission.due_approvals(bob.facts)
    ann.admission.withdraw(entry("Cy").identity)
    bob.admission.expire(bob.facts, 0)
    assert (ann.ask("Cy"), bob.listed, bob.admission.due_approvals(bob.facts)) == ("", ["Cy"], [])


def test_click_does_not_cover_another_request_of_the_same_key(ann: Approver) -> None:
    ann.ask("Gina", 1)
    ann.click()
    for envelope in (signed("Gina"), signed("Gina", 1, nickname="Eve")):
        ann.receive(envelope)
        assert ann.table.settle() == []


@pytest.mark.parametrize("changes", [{"me": None}, {"me": 1}], ids=["catching up", "no vote"])
def test_node_without_a_vote_approves_nothing(ann: Approver, changes: dict[str, Any]) -> None:
    ann.table.seat_phone("Gina")
    ann.know(entry("Cy"))
    ann.changes = changes
    assert (ann.ask("Cy"), ann.admission.due_approvals(ann.facts)) == ("", [])


@pytest.mark.parametrize("size", [1, 2, 3, 5])
def test_all_phones_of_a_full_lobby_get_seats_although_only_its_host_knows_them(size: int) -> None:
    table = Table(*("Ann", "Bob", "Cy", "Dee", "Eve")[:size])
    ann, phones = table.approvers[0], [f"p{n}" for n in range(ARRIVALS_MAX)]
    ann.know(*(entry(name, 1) for name in phones))
    assert {ann.ask(name, 1, invited=False) for name in phones} == {""}
    assert sorted(table.settle()) == sorted(phones)


def test_phone_of_a_removed_validator_needs_a_click() -> None:
    table = Table("Mal", "Bob")
    mal, bob = table.approvers
    bob.roster = bob.roster.remove([entry("Mal")])
    mal.ask("Gina", 1)
    mal.click()
    assert table.settle() == []
    bob.click()
    assert table.settle() == ["Gina"]


def test_proposal_is_displaced_only_once_its_applicant_has_gone() -> None:
    table = Table("Ann", "Bob")
    ann, names = table.approvers[0], [f"p{n}" for n in range(REQUESTS_PER_VALIDATOR + 1)]

    def proposed() -> list[str]:
        table.settle()
        return [request.member.nickname for request in table.membership.join_requests]

    for name in names:
        ann.know(entry(name))
        ann.ask(name)
    assert proposed() == names[:-1]
    ann.admission.withdraw(entry(names[0]).identity)
    assert proposed() == names[1:]


def test_abandoned_proposals_behind_a_waiting_one_do_not_keep_others_out() -> None:
    table = Table("Ann", "Bob")
    ann, names = table.approvers[0], [f"p{n}" for n in range(REQUESTS_PER_VALIDATOR)]
    ann.know(*map(entry, names), entry("Gina", 1))
    for name in names:
        ann.ask(name)
    table.settle()
    for name in names[1:]:
        ann.admission.withdraw(entry(name).identity)
    ann.ask("Gina", 1)
    assert table.settle() == ["Gina"]
    assert names[0] in [request.member.nickname for request in table.membership.join_requests]


def test_known_applicants_are_forwarded_first_and_the_rest_follow() -> None:
    ann, bob = Table("Ann", "Bob").approvers
    ann.ask("Nearby", invited=False)
    for number in range(FORWARDED_MAX - 1):
        ann.ask(f"p{number}")
    ann.know(entry("Cy"))
    ann.ask("Cy", invited=False)
    assert (len(bob.listed), bob.listed[0], "Nearby" in bob.listed) == (FORWARDED_MAX, "Cy", False)
    ann.admission.withdraw(entry("Cy").identity)
    assert [request.is_invited for request in bob.requests] == [True] * (FORWARDED_MAX - 1) + [
        False
    ]


@pytest.mark.parametrize(
    ("stacks", "admitted"),
    [
        ((900, 840), None),
        ((900, 840, 840, 840), 840),
        ((OPENING_STACK_MAX + 1,) * 2, OPENING_STACK_MAX),
    ],
)
def test_validator_approves_only_the_stack_that_it_expects_until_its_player_clicks(
    stacks: tuple[int, ...], admitted: int | None
) -> None:
    table = Table(*("Ann", "Bob", "Cy", "Eve")[: len(stacks)])
    for approver, stack in zip(table.approvers, stacks, strict=True):
        approver.know(entry("Dee"))
        approver.expect_stack("Dee", stack)
    ann, bob, *_ = table.approvers
    ann.ask("Dee")
    if admitted is None:
        assert table.settle() == []
        views = [bob.admission.view(bob.facts, request) for request in bob.requests]
        assert [(view.stack, view.approved) for view in views] == [(900, False), (840, True)]
        bob.click()
    assert table.settle() == ["Dee"]
    assert table.newcomers[0].opening_stack == (admitted or 900)


def test_phone_takes_over_a_seat_only_by_clicks_and_even_at_a_locked_table() -> None:
    table = Table("Ann", "Bob")
    ann, _ = table.approvers
    table.seat_phone("Gina")
    table.membership.is_locked = True
    assert ann.ask("Gina#2", 1) == ""
    assert "someone else is asking for Gina's seat" in ann.ask("Gina#3", 1)
    for approver in table.approvers:
        approver.admission.approves = Approves.EVERYONE
        assert approver.admission.approved_by_option(approver.facts) == []
        approver.know(entry("Gina#2", 1))
        table.settle()
        assert (len(table.newcomers), approver.requests[0].applicant.replaces) == (1, (2,))
        approver.click()
    assert table.settle() == ["Gina"]
    assert [member.removed for member in table.newcomers] == [1, 0]
    assert "removed" in ann.ask("Gina", 1)


@pytest.mark.parametrize(
    ("approves", "count"),
    [
        (Approves.NOBODY, 0),
        (Approves.INVITED_PHONES, 0),
        (Approves.INVITED, 1),
        (Approves.EVERYONE, 2),
    ],
)
def test_option_clicks_for_nobody_or_the_invited_or_everyone(
    ann: Approver, approves: Approves, count: int
) -> None:
    ann.admission.approves = approves
    ann.ask("Nearby", invited=False)
    ann.ask("Bob")
    ann.ask("Mal")
    ann.roster = ann.roster.remove([entry("Mal")])
    assert ann.admission.approved_by_option(ann.facts) == [entry("Bob"), entry("Nearby")][:count]


def test_unknown_key_under_a_known_name_is_pointed_out(ann: Approver) -> None:
    ann.know(entry("Bob"), entry("Cy"))
    ann.roster = ann.roster.remove([entry("Mal")])
    ann.expect_stack("Gina", 5)
    for device in ("Bob", "cy#2", "Gina", "Mal#2", "Dee"):
        ann.ask(device)
    notes = [english(ann.admission.view(ann.facts, request).note) for request in ann.requests]
    assert notes == ["", "on a new device", "on a new device", "removed earlier", ""]


# Declines.


def test_declined_applicant_is_told_once_and_can_ask_again(ann: Approver) -> None:
    ann.ask("Cy")
    ann.click(approves=False)
    assert ann.listed == []
    assert "Ann declined your request" in ann.ask("Cy")
    assert (ann.ask("Cy"), ann.listed, ann.admission.declined) == ("", ["Cy"], ())


def test_declines_of_others_count_once_no_quorum_is_left_and_end_with_the_request() -> None:
    ann, bob, cy, *_ = approvers = Table("Ann", "Bob", "Cy", "Eve", "Fay").approvers
    ann.ask("Dee")
    bob.click(approves=False)
    assert (ann.ask("Dee"), bob.listed, cy.listed) == ("", [], ["Dee"])
    cy.click(approves=False)
    assert "declined your request" in ann.ask("Dee")
    ann.table.settle()
    assert ann.ask("Dee") == ""
    assert [approver.listed for approver in approvers] == [["Dee"]] * 5


def test_declined_phone_is_not_seated_when_another_validator_approves_it() -> None:
    table = Table("Ann", "Bob")
    ann, bob = table.approvers
    ann.ask("Gina", 1)
    bob.click()
    ann.click(approves=False)
    assert table.settle() == []
    assert "Ann declined" in ann.ask("Gina", 1)
    assert table.settle() == []


@pytest.mark.parametrize("guest", [0, 1])
def test_decline_outlasts_its_answer_while_another_approval_is_on_the_chain(guest: int) -> None:
    table = Table("Ann", "Bob")
    ann, bob = table.approvers
    ann.ask("Gina", guest)
    table.membership.approve(bob.slot, ann.requests[0].applicant)
    ann.click(approves=False)
    assert "Ann declined" in ann.ask("Gina", guest)
    assert (table.settle(), ann.listed) == ([], [])
    assert (ann.ask("Gina", guest), ann.listed) == ("", ["Gina"])


def test_source_whose_requests_keep_being_declined_needs_the_invite(ann: Approver) -> None:
    for number in range(DECLINES_PER_SOURCE):
        assert ann.ask(f"p{number}", invited=False) == ""
        ann.click(approves=False)
    assert "ask for the table's link" in ann.ask("again", invited=False)
    assert ann.ask("again") == ann.ask("Bob", invited=False, source="another") == ""


def test_conflicting_requests_do_not_make_an_option_change_the_roster_again() -> None:
    ann = Table("Ann", "Mal").approvers[0]
    ann.admission.approves = Approves.EVERYONE
    for envelope in (signed("Gina"), signed("Gina", 1)):
        applicant = verified_applicant(envelope, CHAIN)
        assert isinstance(applicant, Member)
        ann.facts.membership.approve(1, applicant)
    ann.roster = ann.roster.approve(ann.admission.approved_by_option(ann.facts))
    assert (len(ann.roster.entries), ann.admission.approved_by_option(ann.facts)) == (1, [])


@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize("approves", [False, True])
def test_phone_takes_a_place_in_the_lobby_only_by_a_click(
    ann: Approver, approves: bool, is_known: bool
) -> None:
    def placed() -> list[Entry]:
        welcome = (r for r in ann.requests if r.standing(ann.roster) != Standing.UNINVITED)
        return [Entry.of(request.applicant) for request in welcome]

    ann.changes, ann.admission.approves = {"seats": 4, "params": CODE}, Approves.EVERYONE
    if is_known:
        ann.know(entry("Gus#2", 1))
    assert [ann.ask(device, 1) for device in ("Gus", "Gus#2") * 2] == [""] * 4
    assert "someone else is asking" in ann.ask("Gus#3", 1)
    assert (placed(), ann.admission.approved_by_option(ann.facts)) == ([entry("Gus", 1)], [])
    assert not ann.admission.view(ann.facts, ann.requests[1]).approved
    ann.click(1, approves=approves)
    for device in ("Gus", "Gus#2"):
        ann.ask(device, 1)
        assert placed() == [entry("Gus#2" if approves else "Gus", 1)]


def test_faster_phone_does_not_take_a_name_from_the_lobby_at_the_start(ann: Approver) -> None:
    ann.changes = {"seats": 4, "params": CODE}
    ann.ask("Gus", 1)
    ann.admission.clear(ann.roster)
    ann.changes = {"params": CODE}
    assert (ann.ask("Gus#2", 1), ann.admission.due_approvals(ann.facts)) == ("", [])
    assert ann.ask("Gus", 1) == ""
    assert [admit.join for admit in ann.admission.due_approvals(ann.facts)] == [signed("Gus", 1)]


def test_computers_request_holds_no_name_at_the_next_table(ann: Approver) -> None:
    ann.changes = {"params": CODE}
    assert ann.ask("Gus#2") == ""
    ann.admission.clear(ann.roster)
    assert ann.ask("Gus", 1) == ""
    assert [admit.join for admit in ann.admission.due_approvals(ann.facts)] == [signed("Gus", 1)]


def test_only_phones_count_toward_the_seats_of_an_address(ann: Approver) -> None:
    ann.admission.approves = Approves.EVERYONE
    assert ann.ask("Bob") == ann.ask("Gus", 1) == ""
    assert [entry(name).identity in ann.admission.addresses for name in ("Bob", "Gus")] == [
        False,
        True,
    ]


def test_request_for_a_guests_seat_holds_no_name_at_the_next_table(ann: Approver) -> None:
    ann.table.seat_phone("Gus")
    assert ann.ask("Gus#2", 1) == ""
    ann.admission.clear(ann.roster)
    ann.table = Table("Ann", params=CODE)
    assert ann.ask("Gus", 1) == ""
    assert [admit.join for admit in ann.admission.due_approvals(ann.facts)] == [signed("Gus", 1)]


@pytest.mark.parametrize(("device", "listed"), [("Gus", []), ("GINA", ["GINA"])])
def test_validator_cannot_offer_a_guests_seat_under_another_name(
    device: str, listed: list[str]
) -> None:
    table = Table("Ann", "Mal")
    table.membership.rules_version = 19  # Later rules refuse the approval itself.
    table.seat_phone("Gina")
    table.execute(1, Admit(signed(device, 1), 0, (2,)))
    assert table.approvers[0].listed == listed


# Passes.


def pass_of(device: str, signer: str = "") -> SeatPass:
    signature = keys_of(signer or device).sign_link(pass_digest("server"))
    return SeatPass(entry(device).identity, signature, "server")


def admits(approver: Approver, seat_pass: SeatPass | None) -> bool:
    """Return True if a request without a code is served at the public address."""
    codes = Codes(b"invite", b"phone")
    return approver.admission.admits_outsider(
        approver.facts, approver.roster, codes, b"", seat_pass
    )


def test_only_the_genuine_pass_of_a_seated_phone_proves_a_seat(ann: Approver) -> None:
    for phone in ("Gina", "Hal"):
        ann.table.seat_phone(phone)
    membership = ann.table.membership
    membership.approve_motion(0, Remove(2), 0)
    assert ann.admission.proves_seat(membership, pass_of("Gina"))
    assert admits(ann, pass_of("Gina"))
    for seat_pass in (pass_of("Gina", signer="Mal"), *map(pass_of, ("Mal", "Ann", "Hal"))):
        assert not ann.admission.proves_seat(membership, seat_pass)
        assert not admits(ann, seat_pass)
    assert not admits(ann, None)


def test_key_with_the_id_of_a_seated_phone_proves_no_seat(
    ann: Approver, monkeypatch: pytest.MonkeyPatch
) -> None:
    ann.table.seat_phone("Gina")
    same_id = key_id(entry("Gina").identity)
    monkeypatch.setattr("node.group.admission.policy.key_id", lambda _: same_id)
    assert not ann.admission.proves_seat(ann.table.membership, pass_of("Mal"))


@pytest.mark.parametrize("has_seat", [False, True])
def test_phone_needs_no_code_until_the_player_removes_it(ann: Approver, *, has_seat: bool) -> None:
    ann.admission.set_history([entry("Gina").identity])
    if has_seat:
        ann.table.seat_phone("Gina")
    assert admits(ann, pass_of("Gina"))
    ann.roster = ann.roster.remove([entry("Gina", 1)])
    assert not admits(ann, pass_of("Gina"))
