"""Nearby players find a lobby or a table by mDNS (PROTOCOL 15)."""

from pathlib import Path

import pytest

from node.network.invite import Invite
from node.network.mdns import DiscoveredTable, lan_address, register_service
from tests.namespaces import run_script
from transport.base import Address


async def test_advertising_an_ipv6_address_with_a_zone_does_not_raise() -> None:
    """A DNS record cannot represent the zone of an address."""
    address = Address("fe80::1%lo", 7_777)
    assert lan_address(address) == address
    invite = Invite(bytes(16), bytes(32), b"", (str(address),))
    await register_service(address, DiscoveredTable("friday", "anna", invite))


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
