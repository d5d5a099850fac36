"""Check that the lock files follow `pyproject.toml`, and that an update cannot break the code."""

import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parent.parent
PYPROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
REQUIRED = PYPROJECT["project"]["dependencies"]
EXTRAS = PYPROJECT["project"]["optional-dependencies"]
OPTIONAL = [text for extra in EXTRAS.values() for text in extra]
PRIVATE_IMPORT = re.compile(
    r"^ *(?:from|import) (\w+)[\w.]*(?:\._[a-z]| import .*\b_[a-z])", re.MULTILINE
)


def group(name: str) -> Iterator[str]:
    """Yield the requirements of a dependency group, and of the groups that it includes."""
    for entry in PYPROJECT["dependency-groups"][name]:
        yield from [entry] if isinstance(entry, str) else group(entry["include-group"])


LOCKED = {
    "requirements.lock": [*REQUIRED, *PYPROJECT["build-system"]["requires"]],
    "requirements-test.lock": [*REQUIRED, *EXTRAS["ble"], *EXTRAS["metrics"], *group("test")],
    "requirements-dev.lock": [*REQUIRED, *OPTIONAL, *group("dev")],
    "requirements-dist.lock": [*group("dist")],
}


def pins(lock_file: str) -> dict[str, set[str]]:
    """Return the versions of each package. Different Pythons may get different versions."""
    versions: dict[str, set[str]] = {}
    text = (ROOT / lock_file).read_text("utf-8")
    for name, version in re.findall(r"^([\w.-]+)==(\S+)", text, re.MULTILINE):
        versions.setdefault(name, set()).add(version)
    return versions


@pytest.mark.parametrize("lock_file", sorted(path.name for path in ROOT.glob("requirements*.lock")))
def test_lock_file_pins_an_allowed_version_of_each_requirement(lock_file: str) -> None:
    versions = pins(lock_file)
    for requirement in map(Requirement, LOCKED[lock_file]):
        pinned = versions.get(canonicalize_name(requirement.name), ())
        assert any(map(requirement.specifier.contains, pinned)), f"{requirement}: run `make locks`"


def test_lock_files_agree_on_the_packages_that_they_share() -> None:
    known = pins("requirements-dev.lock")
    for lock_file in LOCKED:
        for name, versions in pins(lock_file).items():
            assert versions <= known.setdefault(name, versions), f"{name} in {lock_file}"


def test_extras_are_the_optional_features_of_the_installation_guide() -> None:
    guide = (ROOT / "docs/how-to/install.md").read_text("utf-8")
    section = guide.split("\n## Optional features\n")[1].partition("\n## ")[0]
    assert set(re.findall(r"^\| `(\w+)` \|", section, re.MULTILINE)) == set(EXTRAS)


def test_dependency_whose_private_module_is_imported_has_an_upper_limit() -> None:
    imported = {
        name
        for package in PYPROJECT["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
        for path in (ROOT / package).rglob("*.py")
        for name in PRIVATE_IMPORT.findall(path.read_text("utf-8"))
    }
    limited = {
        requirement.name
        for requirement in map(Requirement, [*REQUIRED, *OPTIONAL])
        if any(clause.operator == "<" for clause in requirement.specifier)
    }
    assert imported
    assert imported <= limited
