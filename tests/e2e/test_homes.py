"""Internet play between homes behind NAT routers. The steps are in `netns_homes.py`."""

from pathlib import Path

import pytest

from tests.namespaces import run_script

pytestmark = [pytest.mark.namespace, pytest.mark.needs("nat-routers", "servers")]


def test_two_homes_meet_at_a_broker_and_play_directly_despite_a_stranger(tmp_path: Path) -> None:
    run_script("tests.e2e.netns_homes", "homes", tmp_path)


@pytest.mark.needs("chromium")
def test_phone_behind_another_nat_joins_from_an_https_site_and_verifies_rolls(
    tmp_path: Path,
) -> None:
    run_script("tests.e2e.netns_homes", "phone", tmp_path)
