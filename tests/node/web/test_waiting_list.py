"""The invite in a link for phones, and the list of nearby tables."""

import pytest
from msgspec.structs import replace

from node.app.nearby import NearbyTables
from node.errors import OperatorError
from node.game.versions import NEWEST_RULES
from node.network.invite import format_invite, guest_link, parse_invite
from node.network.mdns import DiscoveredTable, parse_advertisement
from tests.english import english
from tests.node.tables import INVITE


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


def test_running_game_is_listed_once_with_its_oldest_advertisement_on_the_network() -> None:
    anna, ben, carla = (
        DiscoveredTable("Friday", name, replace(INVITE, addresses=(f"10.0.0.{n}:1",)), True)
        for n, name in enumerate(("Anna", "Ben", "Carla"))
    )
    nearby = NearbyTables(lambda: None)
    nearby.update([anna], is_bluetooth=True)
    (first,) = nearby.listing()
    assert (first.host, first.address) == ("Anna", "")
    nearby.update([carla])
    for _ in range(2):
        nearby.update([ben, carla])
    assert [(table.host, table.address) for table in nearby.listing()] == [("Carla", "10.0.0.2")]
    assert nearby.invite(first.id) == anna.invite


def test_lobby_that_is_found_both_ways_is_listed_once() -> None:
    nearby = NearbyTables(lambda: None)
    for is_bluetooth in False, True:
        nearby.update([DiscoveredTable("Friday", "Anna", INVITE)], is_bluetooth=is_bluetooth)
    assert [table.address for table in nearby.listing()] == ["10.0.0.1"]


@pytest.mark.parametrize(
    ("step", "member", "who"), [(-1, "Ben", "Ben"), (-1, "\x1b", "?"), (1, "Ben", "Ben")]
)
def test_table_with_other_rules_is_listed_without_advice_to_update(
    step: int, member: str, who: str
) -> None:
    nearby = NearbyTables(lambda: None)
    invite = f"bitcraps{NEWEST_RULES + step}:in any format"
    nearby.update(parse_advertisement(invite, "Friday", member, "yes"))
    (entry,) = nearby.listing()
    assert (entry.table, english(entry.version_text)) == (
        "Friday",
        f"{who} has another version of BitCraps",
    )
    with pytest.raises(OperatorError, match="has another version"):
        nearby.invite(entry.id)
