"""The page in Firefox and WebKit. The steps are in `netns_engines.py`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.namespaces import UNSHARE_PREFIX
from tests.node.processes import ROOT

pytestmark = [pytest.mark.namespace, pytest.mark.needs("nat-routers", "firefox")]
TIMEOUT_SECONDS = 600


def play(game: str, directory: Path) -> None:
    script = [sys.executable, "-m", "tests.e2e.netns_engines", game, str(directory)]
    subprocess.run([*UNSHARE_PREFIX, *script], cwd=ROOT, check=True, timeout=TIMEOUT_SECONDS)


@pytest.mark.needs("webkit")
def test_firefox_and_webkit_each_play_as_owner_and_as_guest_over_plain_http(tmp_path: Path) -> None:
    play("wifi", tmp_path)


@pytest.mark.needs("servers")
def test_firefox_plays_from_the_site_through_the_private_relay_of_the_how_to(
    tmp_path: Path,
) -> None:
    play("relay", tmp_path)
