"""A copy of the program with one more rules version, in which the field always pays 7 to 1."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import override

import pytest

from node.game.versions import NEWEST_RULES
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import ROOT, messages
from tests.node.web.apps import App

_FIELD = "def _field(params: VersionedParams, total: int) -> BetVerdict:\n"
_BRANCH = f"    if params.rules_version > {NEWEST_RULES}:\n        return _win(Odds(7, 1))\n"
CHANGES = (
    ("game/versions.py", "\nNEWEST_RULES = ", "\nNEWEST_RULES = 1 + "),
    ("game/craps/resolution.py", _FIELD, _FIELD + _BRANCH),
    ("web/static/index.html", "<title>", '<meta name="newer" /><title>'),
)


@pytest.fixture(scope="module")
def newer(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory with the newer version's package `node`."""
    package = Path(shutil.copytree(ROOT / "node", tmp_path_factory.mktemp("newer") / "node"))
    for name, old, new in CHANGES:
        source = (package / name).read_text(encoding="utf-8")
        assert source.count(old) == 1, name
        (package / name).write_text(source.replace(old, new), encoding="utf-8")
    return package.parent


def start_python(newer: Path, *arguments: str | Path) -> subprocess.Popen[str]:
    """Start Python with the package `node` that is in the directory `newer`."""
    return subprocess.Popen(
        [sys.executable, "-P", *arguments],
        env=os.environ | {"PYTHONPATH": f"{newer}{os.pathsep}{ROOT}"}, encoding="utf-8",
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    )  # fmt: skip


def run_newer(newer: Path, *arguments: str | Path, code: int = 0) -> tuple[str, str]:
    process = start_python(newer, "-m", "node", *arguments)
    output, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    assert process.returncode == code, output + errors
    return output, messages(errors)


class NewerApp(App):
    def __init__(self, newer: Path, data_dir: Path) -> None:
        self._newer = newer
        super().__init__(data_dir)

    @override
    def spawn(self, *options: str) -> subprocess.Popen[str]:
        return start_python(self._newer, "-m", "node", "app", *options)
