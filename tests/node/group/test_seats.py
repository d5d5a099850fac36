"""Who has to wait for a seat: the limits of a party and of an address (PROTOCOL 15.3)."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.errors import OperatorError
from node.group.admission.addresses import KEYS_MAX, SEATS_PER_ADDRESS, Addresses, load_addresses
from node.group.admission.policy import HALL_ARRIVALS_MAX, RETURN_MS, WAITING_MAX, Approves
from node.group.admission.request_queue import Pool
from node.replica.execution import MEMBER_OPERATIONS_MAX
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.membership import Remove
from tests.node.group.approvers import CODE, LIFETIME_MS, Approver, Table, entry

OFFICE = "192.0.2.7"


def host(*, in_lobby: bool = False) -> Approver:
    (ann,) = Table("Ann", params=CODE).approvers
    ann.admission.addresses = Addresses()
    ann.changes = {"seats": 4} if in_lobby else {}
    return ann


def arrive(approver: Approver, count: int, prefix: str = "p", source: str = "") -> list[str]:
    """Let phones ask once, each from its own address unless `source` is given."""
    names = (f"{prefix}{number}" for number in range(count))
    return [approver.ask(name, 1, source=source or name) for name in names]


def asking(approver: Approver) -> list[str]:
    return [
        each.address for each in approver.admission.address_views(approver.facts) if each.is_asking
    ]


def pass_time(approver: Approver, ms: int) -> None:
    approver.table.now_ms += ms
    approver.admission.expire(approver.facts, approver.table.now_ms)


@pytest.mark.parametrize("in_lobby", [False, True])
def test_phone_beyond_a_party_waits_until_there_is_a_hall(in_lobby: bool) -> None:
    ann = host(in_lobby=in_lobby)
    assert set(arrive(ann, PARTY_GUESTS_MAX)) == {""}
    if not in_lobby:
        ann.table.settle()
    assert ann.ask("Eve", 1, invited=False) == ""
    assert not ann.admission.asks_for_hall(ann.facts)
    assert "taken, so Ann has been asked" in ann.ask("late", 1)
    assert ann.admission.asks_for_hall(ann.facts)
    pass_time(ann, LIFETIME_MS)
    assert not ann.admission.asks_for_hall(ann.facts)
    ann.admission.declines_hall = True
    assert "Ann would have to free one" in ann.ask("late", 1)
    assert not ann.admission.asks_for_hall(ann.facts)
    ann.table.membership.open_hall()
    assert (ann.ask("late", 1), ann.listed[-1]) == ("", "late")
    assert len(ann.listed) == 1 + PARTY_GUESTS_MAX * in_lobby


def test_click_on_a_further_phone_costs_nobody_in_a_full_lobby_their_seat() -> None:
    ann = host(in_lobby=True)
    arrive(ann, PARTY_GUESTS_MAX)
    ann.ask("Eve", 1, invited=False)
    ann.click(-1)
    assert set(arrive(ann, PARTY_GUESTS_MAX)) == {""}


def test_phone_that_gets_the_code_in_a_full_lobby_wants_a_hall_until_that_is_declined() -> None:
    ann = host(in_lobby=True)
    arrive(ann, PARTY_GUESTS_MAX)
    assert (ann.ask("Eve", 1, invited=False), ann.presence.wants_hall) == ("", 0)
    assert (ann.ask("Eve", 1).startswith("held"), ann.presence.wants_hall) == (True, 1)
    ann.admission.declines_hall = True
    assert not ann.admission.wants_hall(ann.facts)


def test_waiting_phone_is_not_approved_once_the_party_is_full() -> None:
    ann = host()
    ann.ask("late", 1)
    for number in range(PARTY_GUESTS_MAX):
        ann.table.seat_phone(f"p{number}")
    assert (ann.listed, ann.admission.due_approvals(ann.facts)) == (["late"], [])


@pytest.mark.slow
def test_hall_bounds_its_queue_and_approves_one_block_at_a_time() -> None:
    ann = host()
    ann.table.membership.open_hall()
    assert set(arrive(ann, HALL_ARRIVALS_MAX + 1)) == {""}
    assert len(ann.admission.waiting) == HALL_ARRIVALS_MAX
    assert len(ann.admission.due_approvals(ann.facts)) == MEMBER_OPERATIONS_MAX


def test_address_cannot_fill_the_places_for_uninvited_phones_in_the_lobby_of_a_hall() -> None:
    ann, limit = host(in_lobby=True), WAITING_MAX[Pool.UNINVITED_PHONES]
    ann.table.membership.open_hall()
    for number in range(limit):
        ann.ask(f"p{number}", 1, invited=False, source=OFFICE)
    ann.ask("Eve", 1, invited=False, source="192.0.2.8")
    assert (len(ann.listed), ann.listed[-1]) == (limit, "Eve")


def test_renewed_request_keeps_its_turn_and_its_name_until_it_expires() -> None:
    ann = host()
    ann.ask("Sam#2", 1, invited=False)
    assert ann.ask("Sam", 1) == ann.ask("Tom", 1) == ""
    ann.know(entry("Sam#2", 1))
    waiting = ann.admission.waiting
    assert (ann.ask("Sam", 1), ann.admission.waiting) == ("", waiting)
    pass_time(ann, LIFETIME_MS)
    assert ann.admission.waiting == []


def test_full_party_restores_seats_and_gives_away_a_free_one() -> None:
    ann = host()
    arrive(ann, PARTY_GUESTS_MAX)
    ann.table.settle()
    assert ann.ask("p0#2", 1) == ""
    ann.click()
    assert ann.table.settle()[-1] == "p0"
    assert not ann.admission.asks_for_hall(ann.facts)
    assert ann.ask("late", 1).startswith("held")
    ann.table.membership.approve_motion(0, Remove(2), 0)
    assert (ann.ask("late", 1), ann.table.settle()[-1]) == ("", "late")


def test_all_voting_computers_ask_for_a_hall_but_only_at_a_full_table() -> None:
    table = Table("Ann", "Bob", params=CODE)
    ann, bob = table.approvers
    claim = {"members": {b"ann": replace(ann.presence, wants_hall=1)}}
    assert not bob.admission.asks_for_hall(replace(bob.facts, **claim))
    arrive(ann, PARTY_GUESTS_MAX)
    table.settle()
    ann.changes = {"me": None}
    assert ann.ask("late", 1).startswith("held")
    assert [approver.admission.asks_for_hall(approver.facts) for approver in table.approvers] == [
        False,
        True,
    ]


def test_new_table_keeps_the_seats_of_returning_phones_for_a_while() -> None:
    ann, returning = host(), [f"p{number}" for number in range(PARTY_GUESTS_MAX - 2)]
    ann.admission.clear(ann.roster, [entry(name).identity for name in returning])
    assert [bool(answer) for answer in arrive(ann, 3, "new")] == [False, False, True]
    assert ann.ask("new1", 1) == ""
    assert not ann.admission.asks_for_hall(ann.facts)
    assert set(arrive(ann, len(returning) - 1)) == {""}
    ann.table.settle()
    assert "kept" in ann.ask("new2", 1)
    pass_time(ann, RETURN_MS)
    assert ann.ask("new2", 1) == ""


def test_no_seat_is_kept_for_a_phone_that_has_returned_through_another_node() -> None:
    ann, returning = host(), [f"p{number}" for number in range(PARTY_GUESTS_MAX - 1)]
    ann.admission.clear(ann.roster, [entry(name).identity for name in returning])
    ann.table.seat_phone("p0")
    pass_time(ann, 0)
    assert ann.ask("new", 1) == ""


@pytest.mark.parametrize("way", ["at once", "lobby", "withdrawing", "next table", "uninvited"])
def test_address_gets_its_seats_only_once(way: str) -> None:
    ann = host(in_lobby=way == "lobby")
    if way == "uninvited":
        ann.admission.approves = Approves.EVERYONE

    def ask(name: str) -> str:
        return ann.ask(name, 1, source=OFFICE, invited=way != "uninvited")

    for number in range(SEATS_PER_ADDRESS):
        assert (ask(f"p{number}"), asking(ann)) == ("", [])
        if way in {"withdrawing", "uninvited"}:
            ann.admission.withdraw(entry(f"p{number}").identity)
    if way == "next table":
        ann.admission.clear(ann.roster)
        pass_time(ann, RETURN_MS)
    assert "joined from your address, so Ann has been asked" in ask("late")
    assert ("late" in ann.listed, asking(ann)) == (False, [OFFICE])
    assert ask("p0") == ann.ask("other", 1, source="192.0.2.8") == ""
    ann.admission.addresses.set_state(OFFICE, "declined")
    assert (ask("late").startswith("Ann lets no more phones"), asking(ann)) == (True, [])
    ann.admission.addresses.set_state(OFFICE, "allowed")
    assert (ask("late"), ask("later"), asking(ann)) == ("", "", [])


def test_key_that_moves_to_another_address_frees_no_seat() -> None:
    ann = host()
    arrive(ann, SEATS_PER_ADDRESS, source=OFFICE)
    arrive(ann, SEATS_PER_ADDRESS, source="192.0.2.8")
    assert ann.ask("late", 1, source=OFFICE).startswith("held")
    pass_time(ann, LIFETIME_MS)
    assert asking(ann) == []


def test_limit_of_an_address_holds_back_no_key_that_has_played_and_no_restored_seat() -> None:
    ann = host()
    arrive(ann, SEATS_PER_ADDRESS, source=OFFICE)
    ann.table.settle()
    ann.know(entry("Gina", 1))
    ann.admission.set_history(last_phones=[entry("Hal").identity])
    assert {ann.ask(device, 1, source=OFFICE) for device in ("Gina", "Hal", "p0#2")} == {""}
    assert ann.ask("Bob", source=OFFICE) == ""


@pytest.mark.parametrize("in_lobby", [False, True])
def test_only_a_phone_that_would_get_a_new_seat_counts_for_its_address(in_lobby: bool) -> None:
    ann = host(in_lobby=in_lobby)
    assert ann.ask("Eve", 1, invited=False, source=OFFICE) == ""
    assert set(arrive(ann, SEATS_PER_ADDRESS, source=OFFICE)) == {""}
    if not in_lobby:
        ann.table.settle()
    ann.admission.approves = Approves.EVERYONE
    assert ann.ask("p0#2", 1, source=OFFICE) == ""
    assert entry("p0#2").identity not in ann.admission.addresses
    assert "seat" in ann.ask("p0#3", 1, source=OFFICE)


def test_blocked_address_is_refused_with_all_of_its_keys_wherever_they_ask() -> None:
    ann, bob = Table("Ann", "Bob").approvers
    arrive(ann, 2, source=OFFICE)
    ann.ask("Eve", 1, source=OFFICE, invited=False)
    ann.know(entry("Gina", 1))
    ann.admission.addresses.set_state(OFFICE, "blocked")
    pass_time(ann, 0)
    assert bob.ask("p1", 1) == ""
    assert ann.admission.waiting == ann.requests == []
    for device, source in ("new", OFFICE), ("Gina", OFFICE), ("p0", "192.0.2.8"):
        assert "removed all phones of your address" in ann.ask(device, 1, source=source)
    assert ann.ask("Carl", source=OFFICE) == ""
    ann.admission.addresses.set_state(OFFICE, "limited")
    assert ann.ask("new", 1, source=OFFICE) == ""


def test_list_names_the_seats_that_share_an_address_however_they_were_approved() -> None:
    table = Table("Ann", "Bob", params=CODE)
    ann, bob = table.approvers
    ann.ask("Gina", 1, source=OFFICE)
    ann.ask("Ivy", 1, source="192.0.2.8")
    for name, approver in ("Hal", ann), ("Joe", bob):
        table.settle()
        ann.ask(name, 1, source=OFFICE, invited=False)
        approver.click()
    table.settle()
    ann.ask("Ivy", 1, source=OFFICE)  # Anybody can repeat the request of a member.
    (view,) = ann.admission.address_views(ann.facts)
    assert (view.address, view.names) == (OFFICE, ("Gina", "Hal", "Joe"))
    assert bob.admission.address_views(bob.facts) == ()


def test_list_is_bounded_keeps_the_seated_and_fits_its_file(tmp_path: Path) -> None:
    addresses, path = Addresses(), tmp_path / "group.addresses"
    keys = [number.to_bytes(32) for number in range(KEYS_MAX + 2)]
    for number, key in enumerate(keys):
        addresses.add(key, f"2001:db80:{0x1000 + number:x}:ff00::/56")
    addresses.trim(lambda key: key == keys[0])
    addresses.set_state("2001:db80:1000:ff00::/56", "blocked")
    assert not addresses.knows("2001:db80:1001:ff00::/56")
    addresses.save(path)
    stored = load_addresses(path, SEATS_PER_ADDRESS)
    assert [key for key in keys if key not in stored] == keys[1:3]
    assert stored.is_blocked(keys[0])
    path.write_bytes(path.read_bytes()[1:])
    with pytest.raises(OperatorError, match="addresses is damaged: delete"):
        load_addresses(path, SEATS_PER_ADDRESS)
