"""The page addresses the viewer in every language, and names them on everybody else's screen."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace
from playwright.sync_api import BrowserContext, expect

from node.views.next_game import NextGameView
from node.views.table import TableView
from node.web.state.feed import game_page_state
from tests.node import view_fixtures
from tests.node.web.catalogs import ENGLISH, PLACEHOLDER, TRANSLATIONS
from tests.node.web.languages import prefer, text_problems
from tests.node.web.staged_matches import (
    ENDING,
    FINALE,
    OPENING,
    RULES,
    SHORTEST,
    TARGET,
    match,
    show_ending,
)
from tests.node.web.staged_tables import Open, player, send, send_event, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

CATALOGS = {"en": ENGLISH, **TRANSLATIONS}
ANNA, BEN, CARLA = player("Anna", 104, {}), player("Ben", 0, {}), player("Carla", 900, {})


def rolled_by_anna(dice: str) -> TableView:
    view = match({}, 0, dice, {})
    return replace(view, recent_rolls=tuple(replace(roll, shooter=0) for roll in view.recent_rolls))


def sentences_about_anna() -> Iterator[tuple[TableView, str, str, str]]:
    """Yield successive states, each with a selector, the key of its text, and the text's `n`."""
    yield replace(OPENING, shooter=0, rolls=0, recent_rolls=()), "#headline", "plain.firstRoll", ""
    yield rolled_by_anna("34"), "#headline", "plain.meanings.natural", "7"
    yield rolled_by_anna("12"), "#headline", "plain.meanings.craps", "3"
    ahead = replace(TARGET, shooter=1, players=(ANNA, BEN))
    yield ahead, "#side header h2", "race.newLeader", "104"
    yield ahead, ".standing .vbox span", "race.leadsAlone", ""
    ahead = replace(match({}, 6, "24 53 53", {}), shooter=1, players=(ANNA, BEN))
    yield ahead, "#side header h2", "race.leads", "104"
    alone = replace(ahead, players=(ANNA, replace(BEN, is_ranked=False)))
    yield alone, "#side header h2", "race.leadsAlone", ""
    first_ending, contest = ".finale li:first-child strong", ".finale li:last-child strong"
    yield FINALE, first_ending, "race.wins", ""
    yield replace(FINALE, players=(ANNA, BEN)), first_ending, "race.winsEitherWay", ""
    yield replace(FINALE, players=(ANNA, replace(ANNA, name="Ben"))), first_ending, "race.share", ""
    yield replace(FINALE, players=(ANNA, BEN, CARLA)), contest, "race.contest", "104"


@pytest.mark.parametrize("language", sorted(CATALOGS))
def test_match_addresses_the_viewer_without_their_name_and_fits_the_smallest_phone(
    show: Open, context: BrowserContext, language: str
) -> None:
    prefer(context, language)
    page, catalog = show(OPENING, RULES), CATALOGS[language]
    for view, selector, key, n in sentences_about_anna():
        send(page, view, RULES)
        text = catalog[f"{key}.me"].replace("{{n}}", n).replace("{{name}}", "Ben")
        expect(page.locator(selector)).to_have_text(text)
        assert "Anna" not in page.locator("#table").inner_text()
    send(page, OPENING, RULES)
    page.set_viewport_size(SHORTEST)
    for view, _, key, _ in sentences_about_anna():
        send(page, view, RULES)
        assert text_problems(page, ()) == [], key


def test_spectator_reads_the_name_in_the_same_sentences(show: Open) -> None:
    page = show(OPENING, RULES, "?view=big-screen")
    for view, selector, key, n in sentences_about_anna():
        if selector.startswith(".standing"):  # The big screen has no score.
            continue
        send(page, view, RULES)
        name = "Anna and Ben" if "name" in PLACEHOLDER.findall(ENGLISH[f"{key}.me"]) else "Anna"
        text = ENGLISH[f"{key}.other"].replace("{{n}}", n).replace("{{name}}", name)
        expect(page.locator(selector.replace("#side", "#felt"))).to_have_text(text)


@pytest.mark.parametrize("language", sorted(CATALOGS))
def test_house_who_has_paused_is_addressed(
    show: Open, context: BrowserContext, language: str
) -> None:
    prefer(context, language)
    view = replace(TARGET, validator_slots=(0,), paused=True, paused_by="Anna")
    page, catalog = show(view, RULES), CATALOGS[language]
    expect(page.locator("#headline")).to_have_text(catalog["table.status.pausedByPlayer.title.me"])
    page.locator("#open-players").click()
    page.locator("#table-trust").click()
    expect(page.locator("#sheet")).to_contain_text(catalog["table.trust.house.text.me"])


def test_play_again_says_that_it_drops_the_lock(show: Open) -> None:
    page = show_ending(show(ENDING), {"Anna": 5, "Ben": -5})
    next_game = NextGameView(shown="seen", computers=("Anna",), is_possible=True)
    for is_locked in True, False:
        view = replace(ENDING, ended=True, locked=is_locked, next_game=next_game)
        send_event(page, "table", game_page_state(view_fixtures.RULES, view))
        expect(page.get_by_role("button", name="Play again")).to_be_visible()
        expect(page.get_by_text("The next game starts unlocked")).to_have_count(int(is_locked))
