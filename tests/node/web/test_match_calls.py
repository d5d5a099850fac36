"""Every call of a match is shown alike on a phone and on the big screen, and fits on both."""

from typing import get_args

import pytest
from msgspec.structs import replace
from playwright.sync_api import BrowserContext, expect

from node.views.calls import CallKind, StickmanCall
from node.web.state.feed import game_page_state
from tests.node.web.catalogs import ENGLISH, TRANSLATIONS
from tests.node.web.languages import prefer, text_problems
from tests.node.web.staged_matches import RULES, SHORTEST, match
from tests.node.web.staged_tables import Open, send_event, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

CATALOGS = {"en": ENGLISH, **TRANSLATIONS}
LONG_NAME, SHORTENED = "Maximiliane Wolkenbrücks", "Maximiliane…"
VIEW = match({"pass": 40}, 10, "46 56", {"field": 40})
VIEW = replace(VIEW, shooter=1, players=VIEW.players[:4])


@pytest.mark.parametrize("language", sorted(CATALOGS))
def test_each_call_fits_with_a_long_name_and_addresses_the_viewer(
    show: Open, context: BrowserContext, language: str
) -> None:
    prefer(context, language)
    catalog, state = CATALOGS[language], game_page_state(RULES, VIEW)
    phone, screen = show(VIEW, RULES), show(VIEW, RULES, "?view=big-screen")
    phone.set_viewport_size(SHORTEST)
    viewers = (phone, "Anna", "me"), (phone, LONG_NAME, "other"), (screen, LONG_NAME, "other")
    for page, name, form in viewers:
        for kind in get_args(CallKind):
            send_event(page, "table", replace(state, call=StickmanCall(kind, name, 480)))
            text = catalog.get(f"plain.calls.{kind}") or catalog[f"plain.calls.{kind}.{form}"]
            for placeholder, value in ("n", "480"), ("point", "10"), ("name", SHORTENED):
                text = text.replace(f"{{{{{placeholder}}}}}", value)
            expect(page.locator("#hint")).to_contain_text(text)
            assert text_problems(page, ()) == [], kind
        expect(page.locator("#hint")).to_be_visible()
        expect(page.locator("#headline")).to_contain_text("11")
