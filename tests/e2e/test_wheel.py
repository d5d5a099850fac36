"""Test that the built wheel works in a clean environment, away from the source tree."""

import json
import sys
from pathlib import Path

import pytest

from tests.node.processes import ROOT
from tests.wheel_environment import WheelEnvironment

LIST_ASSETS = "import node.web.static_files as s; print(sorted(s.read_static_files()))"


@pytest.mark.process
def test_installed_wheel_plays_and_has_the_page_and_the_scenarios(tmp_path: Path) -> None:
    environment = WheelEnvironment(tmp_path)
    run, scripts, site_packages = environment.run, environment.scripts, environment.site_packages
    licenses = environment.bitcraps.read_text("licenses/node/web/static/licenses.txt")
    assert "@noble/curves" in (licenses or "")

    assert json.loads(run(scripts / "bitcraps", "demo", "--nodes", 1, "--rolls", 1, "--json"))
    assets = run(scripts / "python", "-c", "import zeroconf; " + LIST_ASSETS)
    assert assets == run(sys.executable, "-c", LIST_ASSETS, cwd=ROOT)
    assert not (site_packages / "node/web/page").exists()
    scenarios = run(scripts / "netsim", "list")
    for file in (ROOT / "netsim/scenario/builtin").glob("*.toml"):
        assert file.stem in scenarios
