"""The QR code and the link lead to the host's table, whatever its networks and free ports are."""

from pathlib import Path

import pytest

from tests.namespaces import run_script

pytestmark = [pytest.mark.extended, pytest.mark.namespace, pytest.mark.needs("nat-routers")]


def test_host_switches_the_code_between_ethernet_and_wifi_and_both_join(tmp_path: Path) -> None:
    run_script("tests.e2e.netns_qr_code", "switch", tmp_path)


def test_lobby_avoids_ports_that_are_taken_at_any_address(tmp_path: Path) -> None:
    run_script("tests.e2e.netns_qr_code", "ports", tmp_path)
