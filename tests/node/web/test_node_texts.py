"""How the page translates the texts that a node sends."""

import pytest
from msgspec.structs import replace
from playwright.sync_api import BrowserContext, Page, expect

from node.texts import Text
from node.views.table import MotionView
from node.web.state.app_state import AppState
from node.web.state.feed import game_page_state
from tests.node.web.languages import prefer
from tests.node.web.staged_matches import RULES, TARGET
from tests.node.web.staged_tables import FULL_TABLE, LOBBY, Open, send_event, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow, pytest.mark.page_modules]


def test_nested_texts_cannot_multiply_their_length(static_page: Page) -> None:
    script = """async () => {
      let text = "Ann";
      for (let i = 0; i < 15; i++) text = { code: "note_house", values: { name: text } };
      return (await import("/lib/format.js")).nodeText(text).length;
    }"""
    assert static_page.evaluate(script) == 2000


def test_state_that_cannot_be_drawn_does_not_hide_a_failed_check(show: Open) -> None:
    page = show(FULL_TABLE)
    script = """async () => {
      const { reportFailedCheck } = await import("/game/failure.js");
      (await import("/lib/store.js")).game.resolvedBets = null;
      const reported = new Promise((resolve) => addEventListener("error", resolve));
      addEventListener("error", (event) => event.preventDefault());
      setTimeout(reportFailedCheck);
      await reported;
      return (await import("/game/failure.js")).failedCheckText();
    }"""
    warning = page.evaluate(script)
    expect(page.locator("body > .toast")).to_have_text(warning)


def test_warning_stays_dismissed_in_another_language(show: Open) -> None:
    page = show(AppState(stage="lobby", lobby=LOBBY, warnings=(Text("game_gone"),)))
    page.get_by_role("button", name="Dismiss").click()
    page.evaluate("""async () => {
      await (await import("/texts/catalog.js")).useLanguage("de");
      (await import("/lib/store.js")).redraw();
    }""")
    expect(page.locator("#warnings")).to_have_text("")


def test_viewer_comes_first_among_the_voters(show: Open) -> None:
    motion = MotionView(kind="end_game", approvers=(1, 0, 2), needed=4)
    page = show(replace(FULL_TABLE, motions=(motion,)))
    expect(page.get_by_text("You, Ben and Carla voted to end the game")).to_be_visible()


@pytest.mark.parametrize(
    ("language", "paused", "house"),
    [
        ("en", "The host paused", "Only the host’s computer keeps the ledger"),
        ("de", "Dein Host hat", "von deinem Host führt Buch und würfelt. Dein Host könnte"),
        ("es", "Tu anfitrión pausó", "Solo el PC de tu anfitrión lleva"),
        ("ja", "ホストが一時停止", "ホストのPCだけが"),
    ],
)
def test_only_the_own_node_that_does_not_play_is_called_the_host(
    show: Open, context: BrowserContext, language: str, paused: str, house: str
) -> None:
    prefer(context, language)
    page = show(TARGET, RULES, "?view=big-screen")
    view = replace(TARGET, paused=True, paused_by="root (table)")
    state = game_page_state(RULES, view)
    send_event(page, "table", replace(state, host="Ben (table)"))
    expect(page.locator("#headline")).to_contain_text("root")
    send_event(page, "table", replace(state, host="root (table)"))
    expect(page.locator("#headline")).to_contain_text(paused)
    script = """async () =>
      (await import("/lib/format.js")).aboutMember("table.trust.house.text", "root (table)")"""
    assert house in page.evaluate(script)
