"""Internet play between homes behind NAT routers. The steps are in `netns_homes.py`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.namespaces import UNSHARE_PREFIX
from tests.node.processes import ROOT

pytestmark = [pytest.mark.namespace, pytest.mark.needs("nat-routers", "servers")]
TIMEOUT_SECONDS = 300


def play(game: str, directory: Path) -> None:
    script = [sys.executable, "-m", "tests.e2e.netns_homes", game, str(directory)]
    subprocess.run([*UNSHARE_PREFIX, *script], cwd=ROOT, check=True, timeout=TIMEOUT_SECONDS)


@pytest.mark.long
def test_four_homes_play_despite_a_stranger_a_dead_broker_and_new_addresses(tmp_path: Path) -> None:
    play("homes", tmp_path)


@pytest.mark.needs("chromium")
def test_phone_behind_another_nat_joins_from_an_https_site_and_verifies_rolls(
    tmp_path: Path,
) -> None:
    play("phone", tmp_path)
