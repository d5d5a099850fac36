"""Data directories on unusual disks or with wrong permissions, and the way to another folder."""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import override
from urllib.request import urlopen

import pytest
from playwright.sync_api import Browser, expect

from node import system
from node.storage.app_settings import load_app_settings
from node.storage.config import APP_LOG_FILE, DataDir
from node.storage.folder import REDIRECT_FILE, choose_spare, find_folder, find_spare
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import UNTIMED_RULES, command, messages, run_checked, usage_error
from tests.node.web.apps import (
    App,
    create_player,
    double_click,
    roll_once,
)
from tests.node.web.pages import press

pytestmark = [pytest.mark.extended, pytest.mark.process]

LIKE_FAT = "--chmod-ignore --perms=a+r"
UNPRIVILEGED = ("unshare", "--map-user=1000", "--map-group=1000")
"""File permissions apply to a command with this prefix, even if root runs the tests."""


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
    return messages(result.stderr)


def after(script: str) -> Callable[[Path], list[str]]:
    """Run `bitcraps` without privileges, after a script that may mount on the folder `$0`."""
    shell = ("unshare", "-rm", "sh", "-c", f'{script}; exec "$@"')
    return lambda folder: [*shell, str(folder), *UNPRIVILEGED, *command()]


def failing_once(call: str, error: str, number: int = 1) -> list[str]:
    """Return a command prefix with which the system call with this name and number fails."""
    injection = f"--inject={call}:error={error}:when={number}"
    return ["strace", "-D", "-o", os.devnull, f"--trace={call}", injection]


class WrappedApp(App):
    """An app whose command has a prefix."""

    def __init__(self, data_dir: Path, *prefix: str) -> None:
        self._prefix = prefix
        super().__init__(data_dir)

    @override
    def spawn(self, *options: str) -> subprocess.Popen[str]:
        arguments = [*self._prefix, *command("app", *options)]
        return subprocess.Popen(
            arguments,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )


UNUSABLE: dict[str, Callable[[Path], list[str]]] = {
    "cannot keep keys private": lambda folder: on_disk(folder, LIKE_FAT),
    "No locks available": lambda _: [*failing_once("flock", "ENOLCK"), *command()],
    "Read-only file system": after('mount -t tmpfs -o ro none "$0"'),
    "No space left": after('mount -t tmpfs -o size=4k none "$0"; echo > "$0/file"'),
    "Permission denied": after('mount -t tmpfs -o mode=0 none "$0"'),
    "as an administrator": after('mkdir -m 0 "$0/results"'),
    "is not a directory": after('rmdir "$0"; touch "$0"'),
    "Not a directory": after('rmdir "$0"; ln -s unplugged/disk "$0"'),
}


@pytest.mark.needs("bindfs")
@pytest.mark.needs("strace")
@pytest.mark.parametrize("cause", UNUSABLE)
def test_page_names_the_cause_and_offers_a_folder_that_works(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (folder := tmp_path / "disk").mkdir()
    with double_click(tmp_path, folder, UNUSABLE[cause](folder)) as (_, next_link):
        with urlopen(link := next_link(), timeout=TIMEOUT_SECONDS) as page:
            text = page.read().decode()
        assert cause in text
        assert f"your key and your standings stay behind in {folder}" in text
        assert "--data" not in text
        urlopen(link, b"use=", TIMEOUT_SECONDS).close()
        token = next_link().partition("#")[2]
    (spare,) = tmp_path.glob("BitCraps-*")
    assert str(spare) in text
    assert load_app_settings(DataDir(spare)).token == token


@pytest.mark.posix("the browser is a shell script")
def test_folder_that_was_chosen_on_the_page_is_found_again(
    tmp_path: Path, browser: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (file := tmp_path / "<b>file").touch()
    with double_click(tmp_path, file) as (_, next_link), browser.new_context() as context:
        (page := context.new_page()).goto(next_link())
        expect(page.locator("main")).to_contain_text(f"stay behind in {file}")
        press(page, "Use that folder")
        expect(page.get_by_role("heading")).to_contain_text("opening in a new tab")
        page.goto(link := next_link())
        (spare,) = tmp_path.glob("BitCraps-*")
        press(page, "Problems?")
        expect(page.get_by_text(f"Errors are written to {spare}")).to_be_visible()
        with double_click(tmp_path, file) as (_, second_link):
            assert second_link() == link


@pytest.mark.posix("the browser is a shell script")
def test_declined_offer_leaves_nothing_behind(
    tmp_path: Path, browser: Browser, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    (file := tmp_path / "file").touch()
    with double_click(tmp_path, file) as (process, next_link), browser.new_context() as context:
        (page := context.new_page()).goto(next_link())
        press(page, "Quit")
        assert process.wait(TIMEOUT_SECONDS) == 2
    assert not list(tmp_path.glob("BitCraps-*"))


@pytest.mark.posix("file owners")
def test_spare_is_outside_an_unusable_home_and_never_another_users(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", os.devnull)
    monkeypatch.setattr(system, "LOCAL_DISK_DIR", tmp_path)
    spare = find_spare(folder := Path(os.devnull, "data"))
    assert spare is not None
    choose_spare(folder, spare)
    assert find_folder(folder).parent == tmp_path
    monkeypatch.setattr(os, "geteuid", lambda: tmp_path.stat().st_uid + 1)
    assert (find_folder(folder), find_spare(folder)) == (folder, None)


@pytest.mark.needs("bindfs")
@pytest.mark.parametrize("names", [(), ("current.txt", "node.log", APP_LOG_FILE)])
def test_files_left_by_sudo_do_not_block_the_app(tmp_path: Path, names: tuple[str, ...]) -> None:
    create_player(tmp_path, "Anna")
    with App(tmp_path) as app:
        app.open_lobby(rules=UNTIMED_RULES)
        app.start_game()
        roll_once({app: {}})
    for path in (DataDir(tmp_path).require_current().root, *map(tmp_path.joinpath, names)):
        path.chmod(0)
    with WrappedApp(tmp_path, *UNPRIVILEGED) as app:
        home = app.wait_for_stage("home")
        assert not home["error"]
        app.open_lobby(rules=UNTIMED_RULES, group=home["groups"][0]["id"])
        app.start_game()
        roll_once({app: {}})
    assert {path.stem for path in tmp_path.glob("*.old-*")} == set(names)


@pytest.mark.needs("bindfs")
@pytest.mark.parametrize("name", ["bitcraps-app.bin", "lobby.bin"])
def test_choices_left_by_sudo_are_reported_and_not_replaced(tmp_path: Path, name: str) -> None:
    create_player(tmp_path, "Anna")
    (path := tmp_path / name).touch()
    path.chmod(0)
    errors = errors_of([*UNPRIVILEGED, *command("host", "--data", tmp_path, "--exit-on-eof")])
    assert f"cannot read {path}: Permission denied. Delete that file" in errors


@pytest.mark.posix("file modes")
def test_restored_files_are_made_private_again(tmp_path: Path) -> None:
    create_player(tmp_path, "Anna")
    (data_dir := DataDir(tmp_path)).results.mkdir()
    subprocess.run(["chmod", "-R", "a+rX", tmp_path], check=True)
    with App(tmp_path) as app:
        app.open_lobby()
    assert all(map(system.is_private, (data_dir.identity, data_dir.results)))


@pytest.mark.needs("strace")
def test_disk_without_unix_sockets_uses_a_loopback_port(tmp_path: Path) -> None:
    create_player(tmp_path, "Anna")
    with WrappedApp(tmp_path, "strace", "-D", "-o", str(log := tmp_path / "trace"), "--trace=bind"):
        calls = log.read_text().partition("control.sock")[0].count("bind(")
    with WrappedApp(tmp_path, *failing_once("bind", "EOPNOTSUPP", calls)) as app:
        assert (tmp_path / "control.sock").is_file()
        assert app.link in run_checked("app", "--no-browser", "--data", tmp_path)[0]


@pytest.mark.needs("bindfs")
def test_no_key_is_written_to_such_a_disk(tmp_path: Path) -> None:
    errors = errors_of(on_disk(tmp_path, LIKE_FAT, "init", "--data", tmp_path, "--nickname", "A"))
    assert "cannot keep keys private" in errors
    assert "--data" in errors
    assert not (tmp_path / "identity.key").exists()


@pytest.mark.needs("bindfs")
@pytest.mark.parametrize(
    ("options", "cause"),
    [("--chmod-ignore", "cannot keep keys private"), ("--chmod-deny", "identity.key private")],
)
def test_key_that_cannot_be_made_private_is_refused(
    tmp_path: Path, options: str, cause: str
) -> None:
    create_player(tmp_path, "Anna")
    (tmp_path / "identity.key").chmod(0o644)
    assert cause in errors_of(on_disk(tmp_path, options, "host", "--data", tmp_path))


def test_redirect_may_be_written_as_on_windows(tmp_path: Path) -> None:
    other = tmp_path / "other folder"
    (tmp_path / REDIRECT_FILE).write_text(f'"{other}"\r\n', encoding="utf-8-sig")
    assert find_folder(tmp_path) == other


@pytest.mark.parametrize(
    ("text", "problem"),
    [("", "full path"), ("other", "full path"), ("{}\a", "full path"), ("{}", "more than 8")],
)
def test_unusable_redirect_is_refused(tmp_path: Path, text: str, problem: str) -> None:
    (tmp_path / REDIRECT_FILE).write_text(text.format(tmp_path), encoding="utf-8")
    assert problem in usage_error("tables", "--data", tmp_path)
