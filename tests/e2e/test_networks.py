"""Networks with an obstacle: the apps meet, or name the cause. See `netns_networks.py`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.namespaces import UNSHARE_PREFIX
from tests.node.processes import ROOT

pytestmark = [
    pytest.mark.namespace,
    pytest.mark.needs("nat-routers", "servers", "chromium", "dnsmasq", "tinyproxy"),
]
TIMEOUT_SECONDS = 200


@pytest.mark.parametrize(
    "case",
    [
        "first_name_server_is_dead",
        pytest.param("no_name_server_works", marks=pytest.mark.long),
        "only_way_out_is_a_proxy",
        pytest.param("proxy_allows_only_port_443", marks=pytest.mark.long),
        "only_port_443_is_open",
        pytest.param("relay_never_answers", marks=pytest.mark.long),
        "relay_delivers_nothing",
    ],
)
def test_host_and_joiner_meet_or_read_the_cause(case: str, tmp_path: Path) -> None:
    script = [sys.executable, "-m", "tests.e2e.netns_networks", case, str(tmp_path)]
    subprocess.run([*UNSHARE_PREFIX, *script], cwd=ROOT, check=True, timeout=TIMEOUT_SECONDS)
