"""Test that the built wheel works in a clean environment, away from the source tree."""

import json
import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Iterable
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import ROOT

LIST_ASSETS = "import node.web.static_files as s; print(sorted(s.read_static_files()))"


def copy_dependencies(requirements: Iterable[str], site_packages: Path) -> None:
    """Copy the required packages and their dependencies from this environment, without extras."""
    for requirement in map(Requirement, requirements):
        if requirement.marker and not requirement.marker.evaluate({"extra": ""}):
            continue
        package = metadata.distribution(requirement.name)
        for name in {file.parts[0] for file in package.files or ()} - {"..", "__pycache__"}:
            source, target = Path(str(package.locate_file(name))), site_packages / name
            if not target.exists():
                (shutil.copytree if source.is_dir() else shutil.copy2)(source, target)
        copy_dependencies(package.requires or (), site_packages)


@pytest.mark.process
def test_installed_wheel_plays_and_has_the_page_and_the_scenarios(tmp_path: Path) -> None:
    def run(*command: object, cwd: Path = tmp_path) -> str:
        result = subprocess.run(
            [*map(str, command)], cwd=cwd, env={**os.environ, "PYTHONPATH": ""}, check=False,
            stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8",
            timeout=TIMEOUT_SECONDS,
        )  # fmt: skip
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    prefix = tmp_path / "environment"
    venv.create(prefix, with_pip=True)
    paths = sysconfig.get_paths("venv", vars={"base": str(prefix), "platbase": str(prefix)})
    scripts, site_packages = Path(paths["scripts"]), Path(paths["purelib"])
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path, cwd=ROOT)
    (wheel,) = tmp_path.glob("*.whl")
    pip = (scripts / "python", "-m", "pip", "--disable-pip-version-check")
    run(*pip, "install", "--no-index", "--no-deps", "--no-compile", wheel)
    (installed,) = metadata.distributions(name="bitcraps", path=[str(site_packages)])
    assert "@noble/curves" in (installed.read_text("licenses/node/web/static/licenses.txt") or "")
    copy_dependencies(installed.requires or (), site_packages)
    for workarounds in Path(sysconfig.get_path("purelib")).glob("sitecustomize.py"):  # For Wine.
        shutil.copy(workarounds, site_packages)

    assert json.loads(run(scripts / "bitcraps", "demo", "--nodes", 1, "--rolls", 1, "--json"))
    assets = run(scripts / "python", "-c", "import zeroconf; " + LIST_ASSETS)
    assert assets == run(sys.executable, "-c", LIST_ASSETS, cwd=ROOT)
    assert not (site_packages / "node/web/page").exists()
    scenarios = run(scripts / "netsim", "list")
    for file in (ROOT / "netsim/scenario/builtin").glob("*.toml"):
        assert file.stem in scenarios
