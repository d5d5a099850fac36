"""The page of a node that has halted says why, and does not pretend to wait."""

import pytest
from msgspec.structs import replace
from playwright.sync_api import BrowserContext, expect

from node.texts import Text
from node.web.state.app_state import AppState
from tests.node.web.catalogs import ENGLISH, TRANSLATIONS
from tests.node.web.languages import prefer, text_problems
from tests.node.web.staged_matches import OPENING, RULES, SHORTEST
from tests.node.web.staged_tables import Open, send, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

CATALOGS = {"en": ENGLISH, **TRANSLATIONS}


@pytest.mark.parametrize("language", sorted(CATALOGS))
def test_page_says_that_the_record_is_false_and_offers_to_leave(
    show: Open, context: BrowserContext, language: str
) -> None:
    prefer(context, language)
    catalog = CATALOGS[language]
    page = show(AppState())
    page.set_viewport_size(SHORTEST)
    for me in (-1, 0):  # A newcomer, and a member.
        send(page, replace(OPENING, me=me, shooter=0, halt_text=Text("record_false")), RULES)
        expect(page.locator("#headline")).to_have_text(catalog["table.status.halted.title"])
        expect(page.get_by_text(catalog["node.record_false"]).first).to_be_visible()
        expect(page.get_by_role("button", name=catalog["table.step.halted.label"])).to_be_enabled()
        assert text_problems(page, ()) == []
