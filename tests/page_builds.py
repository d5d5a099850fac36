"""The page's source, and a build of it whose modules a test can import by their paths."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.web.static_files import PAGE_VARIABLE

PAGE_SOURCE = Path(__file__).parents[1] / "node/web/page"


def read_page_modules() -> dict[str, str]:
    """Return the source of each of the page's modules by its name, such as `ui/dom.js`."""
    paths = sorted(PAGE_SOURCE.rglob("*.js"))
    return {path.relative_to(PAGE_SOURCE).as_posix(): path.read_text("utf-8") for path in paths}


@pytest.fixture(scope="session")
def modules_build(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of that build."""
    directory = tmp_path_factory.mktemp("modules")
    subprocess.run(["node", PAGE_SOURCE / "build.mjs", "--modules", directory], check=True)
    return directory


@pytest.fixture(scope="module", autouse=True)
def choose_page_build(request: pytest.FixtureRequest) -> Iterator[None]:
    """Serve that build from all nodes and sites of a test module with the mark `page_modules`."""
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv(PAGE_VARIABLE, raising=False)
        if request.node.get_closest_marker("page_modules"):
            patch.setenv(PAGE_VARIABLE, str(request.getfixturevalue("modules_build")))
        yield
