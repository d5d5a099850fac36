"""A host behind a real packet filter. The steps are in `netns_firewall.py`."""

from pathlib import Path

import pytest

from tests.namespaces import run_script


@pytest.mark.namespace
@pytest.mark.needs("nat-routers", "servers", "chromium")
def test_both_pages_name_the_firewall_and_a_switch_to_internet_play_gets_past_it(
    tmp_path: Path,
) -> None:
    run_script("tests.e2e.netns_firewall", tmp_path)
