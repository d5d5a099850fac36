"""A fresh virtual environment with only the built wheel and its dependencies."""

import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Iterable
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement

from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import ROOT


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


class WheelEnvironment:
    """Its commands run in `directory`, and see nothing of the source tree."""

    def __init__(self, directory: Path) -> None:
        self.directory, prefix = directory, directory / "environment"
        venv.create(prefix, with_pip=True)
        paths = sysconfig.get_paths("venv", vars={"base": str(prefix), "platbase": str(prefix)})
        self.scripts, self.site_packages = Path(paths["scripts"]), Path(paths["purelib"])
        self.install(ROOT)
        (self.bitcraps,) = metadata.distributions(name="bitcraps", path=[str(self.site_packages)])
        copy_dependencies(self.bitcraps.requires or (), self.site_packages)
        for workarounds in Path(sysconfig.get_path("purelib")).glob("sitecustomize.py"):  # Wine
            shutil.copy(workarounds, self.site_packages)

    def run(self, *command: object, cwd: Path | None = None, code: int = 0, **variables) -> str:
        result = subprocess.run(
            [*map(str, command)], cwd=cwd or self.directory, check=False,
            env={**os.environ, "PYTHONPATH": "", **variables},
            stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8",
            timeout=TIMEOUT_SECONDS,
        )  # fmt: skip
        assert result.returncode == code, result.stdout + result.stderr
        return result.stdout

    def pip(self, *arguments: object) -> None:
        self.run(self.scripts / "python", "-m", "pip", "--disable-pip-version-check", *arguments)

    def install(self, project: Path) -> None:
        """Build a project's wheel and install that, which needs no package index."""
        wheels = self.directory / f"wheel-of-{project.name}"
        self.run(
            sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", wheels, cwd=project
        )
        self.pip("install", "--no-index", "--no-deps", "--no-compile", *wheels.glob("*.whl"))
