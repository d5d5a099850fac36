"""The fingerprint by which a sweep recognizes a worker with different code."""

import tomllib
from pathlib import Path

import pytest

from netsim.runner.fingerprint import fingerprint_code


def test_fingerprint_covers_every_package_of_the_project() -> None:
    project = tomllib.loads((Path(__file__).parents[3] / "pyproject.toml").read_text("utf-8"))
    packages = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    assert set(fingerprint_code([])) >= {*packages, "Python", "cbor2", "trio"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "plugin"),
    [
        ("mine.py", "import os, mine"),
        ("mine/deep/rules.py", "def late():\n    from mine.deep import rules"),
        ("mine/table.toml", "import mine.deep"),
    ],
)
def test_fingerprint_follows_the_modules_that_a_plugin_imports_but_not_their_line_endings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, plugin: str
) -> None:
    assert fingerprint_code([plugin])["mine"] == "missing"
    (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
    monkeypatch.syspath_prepend(tmp_path)
    fingerprints = []
    for content in (b"a = 1\n", b"a = 1\r\n", b"a = 2\n"):
        (tmp_path / file).write_bytes(content)
        fingerprints.append(fingerprint_code([plugin]))
    assert fingerprints[0] == fingerprints[1] != fingerprints[2]
