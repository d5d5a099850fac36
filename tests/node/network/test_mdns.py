"""Nearby players find a lobby or a table by mDNS (PROTOCOL 15)."""

from pathlib import Path

import pytest

from node.game.versions import NEWEST_RULES
from node.network.invite import Invite
from node.network.mdns import (
    TABLES_MAX,
    DiscoveredTable,
    distinct_games,
    lan_address,
    parse_advertisement,
    register_service,
)
from tests.namespaces import run_script
from transport.base import Address


async def test_advertising_an_ipv6_address_with_a_zone_does_not_raise() -> None:
    """A DNS record cannot represent the zone of an address."""
    address = Address("fe80::1%lo", 7_777)
    assert lan_address(address) == address
    invite = Invite(bytes(16), bytes(32), b"", (str(address),))
    await register_service(address, DiscoveredTable("friday", "anna", invite), lambda _: None)


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
@pytest.mark.slow
def test_three_players_on_one_lan_join_a_table_without_an_invite(tmp_path: Path) -> None:
    assert run_script("tests.node.network.netns_lan", tmp_path).split() == ["0", "0", "0"]


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
@pytest.mark.slow
def test_table_is_found_although_its_records_arrive_one_by_one() -> None:
    assert run_script("tests.node.network.netns_repeater") == "friday\n"


def test_list_is_limited_by_tables_and_other_versions_take_only_the_room_that_is_left() -> None:
    def members(table: int) -> list[DiscoveredTable]:
        invites = (Invite(bytes([table]) * 16, bytes([n]) * 32, b"", ()) for n in range(9))
        return [DiscoveredTable(str(table), "anna", invite, has_started=True) for invite in invites]

    def names(count: int) -> list[str]:
        old = [DiscoveredTable("old", str(member), None) for member in range(9)]
        found = [each for table in range(count) for each in members(table)]
        return [table.name for table in distinct_games(old + found)]

    assert names(2) == ["0", "1", "old"]
    assert names(TABLES_MAX + 1) == [str(table) for table in range(TABLES_MAX)]


def test_nameless_advertisement_of_another_version_is_not_listed() -> None:
    invite = f"bitcraps{NEWEST_RULES + 1}:abc"
    assert distinct_games(parse_advertisement(invite, "friday", "anna", "yes"))
    assert not distinct_games(parse_advertisement(invite, "", "", "yes"))


@pytest.mark.namespace
@pytest.mark.needs("namespaces")
@pytest.mark.slow
@pytest.mark.parametrize("case", ["networks", "ipv6", "crowd", "malformed", "copy", "taken_port"])
def test_discovery_on_a_difficult_network(case: str) -> None:
    """`netns_discovery` describes each case."""
    assert run_script("tests.node.network.netns_discovery", case) == "passed\n"
