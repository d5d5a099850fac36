"""Quit, and how the errors of a program without a terminal reach its player."""

import sys
import zipfile
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
from playwright.sync_api import Browser, Error, Page, expect

from node.storage.config import APP_LOG_FILE
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import messages
from tests.node.web.apps import App, create_player, double_click
from tests.node.web.conftest import Visit, read_page_url, start_node, store_table
from tests.node.web.pages import press

pytestmark = [pytest.mark.extended, pytest.mark.process]

StartApp = Callable[[str], App]
WITH_BUGS = """
from node.__main__ import main
from node.app import home

def bug(*arguments, **keywords):
    raise ZeroDivisionError("a planted bug")

async def fatal_bug(self):
    self._nursery.start_soon(home.trio.to_thread.run_sync, bug)

home.table_form = home.practice_plan = bug
home.Home.go_home = fatal_bug
main()
"""
"""Plain `bitcraps`, with one bug in a request, one in a practice game, and one that ends it."""


def expect_ended(*pages: Page) -> None:
    for page in pages:
        expect(page.get_by_role("heading")).to_have_text(["BitCraps has ended."])
        assert not page.locator("body > .toast").text_content()


def confirm_quit(page: Page, question: str) -> None:
    expect(dialog := page.get_by_role("alertdialog")).to_contain_text(question)
    dialog.get_by_role("button", name="Quit").click()


def assert_exits(app: App) -> None:
    _, errors = app.process.communicate(timeout=TIMEOUT_SECONDS)
    assert app.process.returncode == 0, errors


def test_quit_on_home_ends_the_program_and_tells_every_tab(
    start_app: StartApp, visit: Visit
) -> None:
    app = start_app("Anna")
    page, other_tab = visit(app.link), visit(app.link)
    assert "no game is recorded" in app.call("app/problem-report")["error"]
    press(page, "Quit")
    assert_exits(app)
    expect_ended(page, other_tab)


def test_practice_table_saves_a_report_and_quit_ends_its_bots(
    start_app: StartApp, visit: Visit
) -> None:
    app = start_app("Anna")
    page = visit(app.link)
    press(page, "Practice with bots")
    page.locator("#open-players").click()
    bots = psutil.Process(app.process.pid).children()
    assert len(bots) == 3
    page.set_viewport_size({"width": 1200, "height": 800})
    widths = page.locator(".table-controls button").evaluate_all("a => a.map(b => b.offsetWidth)")
    assert min(widths) >= 90
    press(page, "Problems?")
    expect(page.get_by_text(str(app.data_dir / APP_LOG_FILE))).to_be_visible()
    with page.expect_download() as download:
        press(page, "Save a problem report")
    with zipfile.ZipFile(download.value.path()) as bundle:
        content = b"".join(map(bundle.read, bundle.namelist()))
    assert b"Anna" not in content
    assert b"Aaaa" in content
    press(page, "Close")
    page.locator("#open-players").click()
    press(page, "Quit")
    assert_exits(app)
    expect_ended(page)
    assert not [bot for bot in bots if bot.is_running()]


def test_quit_asks_first_if_others_are_in_the_lobby_or_the_game(
    start_app: StartApp, visit: Visit
) -> None:
    anna, ben = start_app("Anna"), start_app("Ben")
    link = anna.open_lobby()["lobby"]["link"]
    ben.join_lobby("Ben", link)
    page = visit(anna.link)
    expect(page.locator(".arrivals li")).to_have_count(2)
    expect(links := page.locator("#lobby header .link")).to_have_count(3)
    for width in (1200, 390):
        page.set_viewport_size({"width": width, "height": 800})
        assert links.evaluate_all("all => new Set(all.map(link => link.offsetTop)).size") == 1
    press(page, "Quit")
    expect(page.get_by_role("alertdialog")).to_contain_text("This lobby opens again")
    press(page, "Cancel")
    anna.start_game()
    page.locator("#open-players").click()
    press(page, "Quit")
    confirm_quit(page, "The others may have to wait")
    assert_exits(anna)
    expect_ended(page)
    secrets = anna.link.partition("#")[2], link.partition("invite=")[2][:16]
    for name in (APP_LOG_FILE, "node.log"):
        text = (anna.data_dir / name).read_text()
        assert not [secret for secret in secrets if secret in text]
    anna.start()
    anna.wait_for_stage("table")


def test_uncaught_javascript_errors_appear_in_the_page(
    start_app: StartApp, browser: Browser
) -> None:
    with browser.new_context() as context:
        page = context.new_page()
        page.goto(start_app("Anna").link)
        expect(page.get_by_role("button", name="Quit")).to_be_visible()
        page.evaluate("() => { HTMLDialogElement.prototype.showModal = undefined; }")
        press(page, "Problems?")
        expect(toast := page.locator("body > .toast")).to_contain_text("a bug. Reload it. (Type")
        script = "Promise.reject(new RangeError('planted'))"
        page.route("**/bug.js", lambda r: r.fulfill(body=script, content_type="text/javascript"))
        page.add_script_tag(url="bug.js")
        expect(toast).to_contain_text("a bug. Reload it. (RangeError: planted)")


def test_quit_ends_a_node_that_a_terminal_runs(tmp_path: Path, visit: Visit) -> None:
    store_table({"Anna": tmp_path})
    with start_node("run", "--data", tmp_path, "--page") as node:
        try:
            page = visit(read_page_url(node))
            page.locator("#open-players").click()
            press(page, "Quit")
            assert node.wait(TIMEOUT_SECONDS) == 0
        finally:
            node.kill()
    expect_ended(page)


def read_failure(page: Page, link: str) -> str:
    """Return the text of the page that a failed program has opened."""
    page.goto(link)
    expect(page.get_by_role("heading")).to_have_text("BitCraps has stopped.")
    return page.locator("main").inner_text()


@pytest.mark.posix("the browser is a shell script")
def test_bugs_appear_in_the_page_and_in_the_log_that_it_names(
    tmp_path: Path, browser: Browser
) -> None:
    create_player(data_dir := tmp_path / "anna", "Anna")
    log = data_dir / APP_LOG_FILE
    with (
        double_click(tmp_path, data_dir, (sys.executable, "-c", WITH_BUGS)) as (process, next_link),
        browser.new_context() as context,
    ):
        page = context.new_page()
        page.goto(link := next_link())
        press(page, "New table")
        expect(page.get_by_text(f"run into a bug: the details are in {log}")).to_be_visible()
        assert "in table_form" in log.read_text()
        page.reload()
        press(page, "Problems?")
        with page.expect_download() as download:
            press(page, "Save the log file")
        assert "in table_form" in download.value.path().read_text()
        page.reload()
        press(page, "Practice with bots")
        expect(page.get_by_text("BitCraps has run into a bug.")).to_be_visible()
        expect(page.get_by_text(f"Errors are written to {log}.")).to_be_visible()
        base, _, token = link.partition("#")
        with suppress(Error):  # The program may end before it replies.
            page.request.post(
                f"{base}api/v1/app/home", headers={"Authorization": f"Bearer {token}"}
            )
        failure = read_failure(context.new_page(), next_link())
        assert "BitCraps has run into a bug." in failure
        assert f"The log is in {log}." in failure
        assert process.wait(TIMEOUT_SECONDS) == 1
        expect(page.locator("#warnings")).to_contain_text("BitCraps has stopped")
        expect(page.locator("#warnings")).to_contain_text(str(log))
    assert "in worker_fn" in log.read_text()
    assert token not in log.read_text()


@pytest.mark.posix("the browser is a shell script")
@pytest.mark.parametrize(
    ("blocker", "reason", "is_logged"),
    [
        (f"<b>anna/{APP_LOG_FILE}/file", "must be a regular file", False),
        ("<b>anna/store.lock", "is not a lock file", True),
    ],
)
def test_error_before_the_page_exists_appears_in_the_browser(
    tmp_path: Path, browser: Browser, blocker: str, reason: str, *, is_logged: bool
) -> None:
    data_dir = tmp_path / "<b>anna"
    (tmp_path / blocker).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / blocker).write_text("This file belongs to the user.")
    with double_click(tmp_path, data_dir) as (process, next_link), browser.new_context() as context:
        failure = read_failure(context.new_page(), next_link())
        _, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    assert process.returncode
    assert reason in messages(errors)
    assert reason in failure
    assert str(data_dir) in failure
    assert "--" not in failure
    assert ("The log is in" in failure) == is_logged
    if is_logged:
        assert reason in (data_dir / APP_LOG_FILE).read_text()
