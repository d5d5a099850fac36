"""The guests who wait in a lobby, and the list of nearby tables."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from node.admission.guest_admission import REQUEST_SECONDS, UNINVITED_MAX
from node.app.nearby import NearbyTables
from node.errors import OperatorError
from node.network.invite import Invite, format_invite, parse_invite
from node.network.mdns import DiscoveredTable
from node.web.lobby import WaitingGuest, WaitingList
from node.web.routes import guest_link
from tests.node.admission.lobbies import KEYS

INVITE = Invite(1, bytes(32), KEYS[0].identity.public_key, bytes(16), ("10.0.0.1:1",), 0)


def ask(
    guests: WaitingList, name: str, *, is_invited: bool = False, ticket: str = "", now: float = 0
) -> WaitingGuest:
    arrival = WaitingGuest(name, "10.0.0.9", now)
    return guests.receive(ticket or name, arrival, is_invited=is_invited, taken=["Anna"])


def test_flood_of_requests_takes_no_seat_or_name_and_ends_after_three_declines() -> None:
    guests = WaitingList(seats=2, declines_per_address=3)
    for number in range(1_000):
        with suppress(OperatorError):
            ask(guests, f"s{number}")
    waiting = guests.with_status("waiting")
    assert len(waiting) == UNINVITED_MAX
    assert ask(guests, "s7", is_invited=True, ticket="friend").status == "seated"
    with pytest.raises(OperatorError, match="another player is named s7"):
        guests.decide(waiting[7].id, approve=True, taken=[], now=0)
    for guest in waiting[:3]:
        guests.decide(guest.id, approve=False, taken=[], now=0)
    assert not guests.with_status("waiting")
    assert {ask(guests, f"t{number}").status for number in range(1_000)} == {"declined"}
    assert len(guests.with_status("declined")) == UNINVITED_MAX
    assert ask(guests, "s0", is_invited=True).status == "seated"


def test_request_cannot_change_its_name_or_take_a_computers_name() -> None:
    guests = WaitingList(seats=2, declines_per_address=3)
    ask(guests, "Gus", ticket="one")
    assert ask(guests, "Eve", ticket="one").name == "Gus"
    with pytest.raises(OperatorError, match="another player is named ANNA"):
        ask(guests, "ANNA", is_invited=True)


def test_request_with_an_invalid_name_is_refused() -> None:
    with pytest.raises(OperatorError, match="nickname"):
        ask(WaitingList(seats=2, declines_per_address=3), "Gus\0")


def test_decision_applies_to_one_waiting_request_and_only_once() -> None:
    guests = WaitingList(seats=1, declines_per_address=3)
    gus, uma, dev = (ask(guests, name) for name in ("Gus", "Uma", "Dev"))
    guests.decide(uma.id, approve=False, taken=[], now=0)
    guests.decide(dev.id, approve=True, taken=[], now=0)
    assert ask(guests, "Dev", is_invited=True) is dev
    assert (gus.status, uma.status, dev.status) == ("waiting", "declined", "seated")
    with pytest.raises(OperatorError, match="no longer waiting"):
        guests.decide(uma.id, approve=True, taken=[], now=0)


def test_sleeping_phone_keeps_its_seat_until_a_full_lobby_needs_it() -> None:
    guests = WaitingList(seats=1, declines_per_address=3)
    ask(guests, "Gus", is_invited=True)
    ask(guests, "Uma")
    with pytest.raises(OperatorError, match="the table is full"):
        ask(guests, "Dev", is_invited=True)
    guests.expire(REQUEST_SECONDS)
    assert not guests.with_status("waiting")
    assert [guest.name for guest in guests.with_status("seated")] == ["Gus"]
    ask(guests, "Dev", is_invited=True, now=REQUEST_SECONDS)
    assert [guest.name for guest in guests.with_status("seated")] == ["Dev"]


def test_computer_finds_its_invite_in_the_link_beside_unknown_parameters() -> None:
    link = guest_link("10.0.0.1:7777", "secret", format_invite(INVITE))
    assert parse_invite(link) == parse_invite(f"{link}&other=1") == INVITE


def test_forged_advertisement_is_listed_beside_the_real_one_and_cannot_take_its_id() -> None:
    nearby = NearbyTables(lambda: None)
    nearby.update([DiscoveredTable("Friday", "Anna", INVITE)])
    (real,) = nearby.listing()
    forged = DiscoveredTable("Friday", "Anna", replace(INVITE, addresses=("10.0.0.6:1",)))
    nearby.update([forged])
    assert {table.address for table in nearby.listing()} == {"10.0.0.1", "10.0.0.6"}
    assert nearby.invite(real.id) == INVITE
    nearby.update([forged])
    with pytest.raises(OperatorError, match="no longer nearby"):
        nearby.invite(real.id)
