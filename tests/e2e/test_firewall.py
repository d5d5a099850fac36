"""A host behind a real packet filter. The steps are in `netns_firewall.py`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.namespaces import UNSHARE_PREFIX
from tests.node.processes import ROOT

TIMEOUT_SECONDS = 200


@pytest.mark.namespace
@pytest.mark.needs("nat-routers", "servers", "chromium")
def test_both_pages_name_the_firewall_and_a_switch_to_internet_play_gets_past_it(
    tmp_path: Path,
) -> None:
    script = [sys.executable, "-m", "tests.e2e.netns_firewall", str(tmp_path)]
    subprocess.run([*UNSHARE_PREFIX, *script], cwd=ROOT, check=True, timeout=TIMEOUT_SECONDS)
