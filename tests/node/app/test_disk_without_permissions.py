"""A data directory on a disk that ignores file modes, and the way to another folder."""

import subprocess
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from node.storage.files import REDIRECT_FILE
from tests.node.app.test_quit_and_errors import double_click, read_failure
from tests.node.processes import command, usage_error
from tests.node.web.apps import TIMEOUT_SECONDS, create_player

pytestmark = [pytest.mark.extended, pytest.mark.process]

LIKE_FAT = "--chmod-ignore --perms=a+r"


def on_disk(disk: Path, options: str, *arguments: object) -> list[str]:
    """Return a `bitcraps` command for which `disk` is a FUSE file system with bindfs `options`."""
    script = f'bindfs --no-allow-other -o nonempty {options} "$0" "$0" && exec "$@"'
    namespaces = ("unshare", "-rmpf", "--kill-child")
    return [*namespaces, "sh", "-c", script, str(disk), *command(*arguments)]


def errors_of(arguments: list[str]) -> str:
    result = subprocess.run(
        arguments, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS
    )
    assert result.returncode
    return result.stderr


@pytest.mark.needs("bindfs")
def test_double_click_explains_the_disk_and_its_advice_works(
    tmp_path: Path, browser: Browser
) -> None:
    (disk := tmp_path / "disk").mkdir()
    app, other = on_disk(disk, LIKE_FAT), tmp_path / "other folder"
    with browser.new_context() as context:
        page = context.new_page()
        with double_click(tmp_path, disk, app) as (process, next_link):
            failure = read_failure(page, next_link())
            assert process.wait(TIMEOUT_SECONDS) == 1
        assert f"The disk of {disk} cannot keep keys private" in failure
        assert str(disk / REDIRECT_FILE) in failure
        assert "chmod" not in failure
        assert "--data" not in failure
        assert [path.name for path in disk.iterdir()] == ["bitcraps-app.log"]
        (disk / REDIRECT_FILE).write_text(f'"{other}"\r\n', encoding="utf-8-sig")
        with double_click(tmp_path, disk, app) as (_, next_link):
            page.goto(next_link())
            page.get_by_role("button", name="Problems?").click()
            expect(page.get_by_text(f"Errors are written to {other}")).to_be_visible()


@pytest.mark.needs("bindfs")
def test_no_key_is_written_to_such_a_disk(tmp_path: Path) -> None:
    errors = errors_of(on_disk(tmp_path, LIKE_FAT, "init", "--data", tmp_path, "--nickname", "A"))
    assert "cannot keep keys private" in errors
    assert "--data" in errors
    assert not (tmp_path / "identity.key").exists()


@pytest.mark.needs("bindfs")
@pytest.mark.parametrize(
    ("options", "advises_chmod"), [("", True), ("--chmod-ignore", False), ("--chmod-deny", False)]
)
def test_chmod_is_advised_only_where_it_works(
    tmp_path: Path, options: str, *, advises_chmod: bool
) -> None:
    create_player(tmp_path, "Anna")
    (tmp_path / "identity.key").chmod(0o644)
    errors = errors_of(on_disk(tmp_path, options, "host", "--data", tmp_path))
    assert ("`chmod 600" in errors) == advises_chmod
    assert ("cannot keep keys private" in errors) != advises_chmod


@pytest.mark.parametrize(
    ("text", "problem"),
    [("", "full path"), ("other", "full path"), ("{}\0", "full path"), ("{}", "more than 8")],
)
def test_unusable_redirect_is_refused(tmp_path: Path, text: str, problem: str) -> None:
    (tmp_path / REDIRECT_FILE).write_text(text.format(tmp_path), encoding="utf-8")
    assert problem in usage_error("tables", "--data", tmp_path)
