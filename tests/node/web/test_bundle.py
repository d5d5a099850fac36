"""The committed bundle is the one that `make page` built from the current source."""

import re
import shutil
from hashlib import sha256
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
HASHED_NAME = re.compile(r"\w.*\.(m?js|css|html|svg)")


def is_current(root: Path) -> bool:
    """Compute the hash that `build.mjs` stores. Reading as text undoes Windows line endings."""
    web = root / "node/web"
    sources = (path for path in web.glob("page/**/*") if HASHED_NAME.fullmatch(path.name))
    outputs = (path for path in web.glob("static/[!.]*") if path.name != "build.sha256")
    paths = {path.relative_to(web).as_posix(): path for path in (*sources, *outputs)}
    paths["package-lock.json"] = root / "package-lock.json"
    lines = sorted(f"{name} {hash_of(path.read_text('utf-8'))}\n" for name, path in paths.items())
    return hash_of("".join(lines)) == (web / "static/build.sha256").read_text("utf-8").strip()


def hash_of(text: str) -> str:
    return sha256(text.encode()).hexdigest()


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    for folder in ("node/web/page", "node/web/static"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    shutil.copy(ROOT / "package-lock.json", tmp_path)
    return tmp_path


def test_bundle_is_current() -> None:
    assert is_current(ROOT), "edit only node/web/page, and then run `make page`"


@pytest.mark.parametrize(
    "name", ["node/web/page/ui/dom.js", "node/web/static/main.js", "package-lock.json"]
)
def test_change_without_a_build_is_noticed(checkout: Path, name: str) -> None:
    (checkout / name).write_bytes((checkout / name).read_bytes() + b" ")
    assert not is_current(checkout)


def test_windows_line_endings_are_no_change(checkout: Path) -> None:
    for path in checkout.rglob("[!.]*.*"):
        path.write_text(path.read_text("utf-8"), "utf-8", newline="\r\n")
    assert is_current(checkout)
