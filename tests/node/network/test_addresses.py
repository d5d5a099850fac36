"""A node gives out addresses at which it can be reached, on any kind of network."""

from pathlib import Path

import pytest

from tests.namespaces import run_script

pytestmark = [pytest.mark.namespace, pytest.mark.needs("nat-routers")]
SCRIPT = "tests.node.network.netns_addresses"


def test_invite_and_doctor_are_right_with_a_hotspot_only_ipv6_and_a_vpn(tmp_path: Path) -> None:
    run_script(SCRIPT, "choice", tmp_path)


def test_doctor_search_and_join_name_the_local_network_setting_of_macos(tmp_path: Path) -> None:
    run_script(SCRIPT, "permission", tmp_path)


def test_listener_with_several_addresses_answers_udp_from_the_called_one(tmp_path: Path) -> None:
    run_script(SCRIPT, "udp-source", tmp_path)


def test_nodes_and_guests_meet_over_ipv6_and_follow_an_address_change(tmp_path: Path) -> None:
    run_script(SCRIPT, "play", tmp_path)


def test_guest_server_answers_the_local_network_but_not_the_internet(tmp_path: Path) -> None:
    run_script(SCRIPT, "guest-reach", tmp_path)
