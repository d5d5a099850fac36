"""Networks with an obstacle: the apps meet, or name the cause. See `netns_networks.py`."""

from pathlib import Path

import pytest

from tests.namespaces import run_script

pytestmark = [
    pytest.mark.namespace,
    pytest.mark.needs("nat-routers", "servers", "chromium", "dnsmasq", "tinyproxy"),
]


@pytest.mark.parametrize(
    "case",
    [
        "first_name_server_is_dead",
        "no_name_server_works",
        "only_way_out_is_a_proxy",
        "relays_do_not_respond",
    ],
)
def test_host_and_joiner_meet_or_read_the_cause(case: str, tmp_path: Path) -> None:
    run_script("tests.e2e.netns_networks", case, tmp_path)
