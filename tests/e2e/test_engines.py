"""The page in Firefox and WebKit. The steps are in `netns_engines.py`."""

from pathlib import Path

import pytest

from tests.namespaces import run_script

pytestmark = [pytest.mark.namespace, pytest.mark.needs("nat-routers", "firefox")]


@pytest.mark.needs("webkit")
def test_firefox_and_webkit_each_play_as_owner_and_as_guest_over_plain_http(tmp_path: Path) -> None:
    run_script("tests.e2e.netns_engines", "wifi", tmp_path)


@pytest.mark.needs("servers")
def test_firefox_plays_from_the_site_through_the_private_relay_of_the_how_to(
    tmp_path: Path,
) -> None:
    run_script("tests.e2e.netns_engines", "relay", tmp_path)
