"""Browser tests of choosing a language, and of the screens in each one."""

import re
from collections.abc import Iterator

import pytest
from msgspec.structs import replace
from playwright.sync_api import BrowserContext, Page, ViewportSize, expect

from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import make_rules
from node.texts import Text
from node.web.state.app_state import AppState
from tests.node.web.accessibility import accessibility_problems
from tests.node.web.catalogs import ENGLISH, PLACEHOLDER, TRANSLATIONS
from tests.node.web.languages import PSEUDO_CATALOG, prefer, text_problems, use_catalog
from tests.node.web.layout import CLIPPED_JS, SMALL
from tests.node.web.staged_matches import ENDING, FINALE, OPENING, RULES, TARGET, match, show_ending
from tests.node.web.staged_tables import (
    FULL_TABLE,
    LOBBY,
    Open,
    send,
    send_event,
    show,
    wait_for_roll_checks,
)

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

CATALOGS = {"en": ENGLISH, **TRANSLATIONS}
HOME = AppState(stage="home", has_home=True)
PHONE = ViewportSize(width=375, height=667)
TV = ViewportSize(width=1280, height=720)
NAMES = ("Friday", "friday night", "Anna", "Ben", "Carla", "Dev", r"docs/\S+")
MARKUP = '<img id="injected" src="icon.svg"> &amp;'


def message(tag: str, key: str, **values: object) -> str:
    return PLACEHOLDER.sub(lambda found: str(values[found[1]]), CATALOGS[tag][key])


def expect_home_in(page: Page, tag: str) -> None:
    expect(page.locator("#home h1")).to_have_text(message(tag, "home.headline"))
    expect(page.locator("html")).to_have_attribute("lang", tag)


@pytest.mark.parametrize(
    ("preferred", "tag"),
    [(("de-AT", "en"), "de"), (("fr", "es", "de"), "es"), (("fr",), "en"), ((), "en")],
)
def test_browser_downloads_only_its_preferred_language(
    show: Open, context: BrowserContext, preferred: tuple[str, ...], tag: str
) -> None:
    urls: list[str] = []
    context.on("request", lambda request: urls.append(request.url))
    prefer(context, *preferred)
    expect_home_in(show(HOME), tag)
    assert re.findall(r"/texts/(\S+)\.\w+\.json", " ".join(urls)) == [tag]


CHOICES = {
    # The browser's languages, and then the catalogs other than English and German.
    ("zh-CN zh", "zh-Hant zh-Hans"): "zh-Hans",
    ("zh-HK", "zh-Hans zh-Hant"): "zh-Hant",
    ("zh-TW zh de", "zh-Hans"): "de",
    ("zh-TW de", "zh"): "de",
    ("zh-TW zh-CN de", "zh-Hans"): "zh-Hans",
    ("zh-TW", "zh-Hans"): "zh-Hans",
    ("pt-PT en", "pt-BR"): "pt-BR",
    ("pt", "pt-PT pt-BR"): "pt-BR",
    ("es-AR", "es-MX es"): "es",
    ("no_tag de-CH", "pt_BR"): "de",
}
CHOICE_JS = """async ([preferred, offered]) => {
  const { preferredLanguage } = await import("/loader/language.js");
  const value = preferred.split(" ");
  Object.defineProperty(navigator, "languages", { value, configurable: true });
  return preferredLanguage(["en", "de", ...offered.split(" ")]);
}"""


def test_browser_gets_the_closest_language_in_its_script(static_page: Page) -> None:
    assert {case: static_page.evaluate(CHOICE_JS, list(case)) for case in CHOICES} == CHOICES


ORDER_JS = """async () => {
  const { h, patch } = await import("/ui/dom.js");
  const { formatList } = await import("/lib/format.js");
  const { topWins } = await import("/game/rolls.js");
  const { t } = await import("/texts/catalog.js");
  const [name, other] = ["\u05d3\u05df", "\u0646\u0648\u0631"];
  const cases = {
    sentence: [t("node.setting", { label: name, value: 25 }), "2"],
    row: [[h("b", name), " ", h("span", 25)], "2"],
    list: [formatList([name, other, "Ann"]), other[0]],
    wins: [topWins({ top_wins: [{ name, chips: 25 }] }), "2"],
  };
  const line = document.body.appendChild(document.createElement("p"));
  const leftOf = (letter) => {
    const texts = document.createTreeWalker(line, NodeFilter.SHOW_TEXT);
    while (!texts.nextNode().data.includes(letter));
    const range = new Range();
    range.setStart(texts.currentNode, texts.currentNode.data.indexOf(letter));
    range.setEnd(texts.currentNode, range.startOffset + 1);
    return range.getBoundingClientRect().left;
  };
  return Object.keys(cases).filter((key) => {
    patch(line, cases[key][0]);
    return leftOf(cases[key][1]) < leftOf(name[0]);
  });
}"""


def test_right_to_left_name_stays_before_what_follows_it(static_page: Page) -> None:
    assert static_page.evaluate(ORDER_JS) == []


def test_sic_bo_says_what_its_bets_mean(show: Open, context: BrowserContext) -> None:
    prefer(context, "de")
    players = tuple(replace(player, bets=()) for player in OPENING.players[:4])
    view = replace(OPENING, match=None, board=(), players=players, shooter=1)
    page = show(view, make_rules(SicboParams()))
    page.set_viewport_size(PHONE)
    for bet in ("small", "big", "odd", "even", "any"):
        expect(page.locator(f"#bet-{bet}")).to_contain_text(message("de", f"table.sicboBets.{bet}"))
    expect(page.locator("#felt h2 [lang=en]")).to_have_count(0)
    assert text_problems(page, NAMES) == []


@pytest.mark.parametrize("tag", CATALOGS)
def test_small_phone_says_in_full_who_is_not_connected(
    show: Open, context: BrowserContext, tag: str
) -> None:
    prefer(context, tag)
    page = show(replace(FULL_TABLE, offline=("Ben",)))
    page.set_viewport_size(SMALL)
    page.locator("#open-players").click()
    status = message(tag, "panels.players.offline")
    expect(page.locator(".roster")).to_contain_text(status)
    assert f"clipped: {status}" not in text_problems(page, NAMES)


@pytest.mark.parametrize("tag", CATALOGS)
def test_bets_and_players_fit_a_narrow_casino_table(
    show: Open, context: BrowserContext, tag: str
) -> None:
    prefer(context, tag)
    page = show(replace(FULL_TABLE, roll_allowed_ms=599_000, due_ms=600_000))
    expect(page.locator("#primary .ring")).to_be_visible()
    for width, height in (320, 640), (360, 740), (360, 760), (360, 800), (375, 667), (390, 844):
        page.set_viewport_size(ViewportSize(width=width, height=height))
        assert page.evaluate(CLIPPED_JS) == [], (width, height)


@pytest.mark.parametrize("tag", CATALOGS)
def test_small_phone_names_the_hand_in_full_while_the_table_waits(
    show: Open, context: BrowserContext, tag: str
) -> None:
    prefer(context, tag)
    waiting = replace(TARGET, offline=("Ben",), quorum_shortfall=1, validator_slots=(0, 1, 2))
    page = show(replace(waiting, shooter=1), RULES)
    page.set_viewport_size(SMALL)
    expect(page.locator("#trust.paused")).to_be_visible()
    assert text_problems(page, NAMES) == []


def test_switch_needs_no_reload_and_is_remembered(show: Open, context: BrowserContext) -> None:
    prefer(context, "es")
    page = show(HOME)
    page.locator("#nickname").fill("Gus")
    page.get_by_role("button", name=message("es", "language.title")).click()
    page.get_by_role("button", name="Deutsch").click()
    expect_home_in(page, "de")
    expect(page.get_by_role("button", pressed=True)).to_have_text("Deutsch")
    expect(page.locator("#sheet")).to_contain_text(message("de", "language.unreviewed"))
    expect(page.locator("#nickname")).to_have_value("Gus")
    expect_home_in(show(HOME), "de")


def table_snapshot(page: Page) -> str:
    """Return the table's texts and labels. A new control is disabled for a moment."""
    wait_for_roll_checks(page)
    return page.locator("#table").aria_snapshot().replace(" [disabled]", "")


@pytest.mark.parametrize("is_match", [True, False], ids=["match", "casino"])
def test_switch_in_a_game_leaves_no_text_in_the_old_language(show: Open, is_match: bool) -> None:
    view = TARGET if is_match else replace(TARGET, match=None)
    page = show(view, RULES)
    wait_for_roll_checks(page)
    page.locator("#open-players").click()
    page.get_by_role("button", name="Language").click()
    page.get_by_role("button", name="日本語").click()
    page.get_by_role("button", name=message("ja", "controls.close")).click()
    switched = table_snapshot(page)
    assert switched == table_snapshot(show(view, RULES))


def test_missing_or_empty_text_is_marked_english(show: Open, context: BrowserContext) -> None:
    use_catalog(context, {"home.headline": "", "home.practice": "Üben"})
    page = show(HOME)
    expect(page.locator("#home h1 [lang=en]")).to_have_text(ENGLISH["home.headline"])
    expect(page.locator("#home .lead [lang=en]")).to_have_text(ENGLISH["home.lead"])
    assert page.get_by_role("button", name="Üben").inner_html() == "Üben"


def test_switch_tries_again_if_its_download_fails(show: Open, context: BrowserContext) -> None:
    context.route("**/de.*.json", lambda route: route.abort())
    page = show(HOME)
    page.get_by_role("button", name="Language").click()
    page.get_by_role("button", name="Deutsch").click()
    expect(page.locator("#sheet .toast")).to_have_text(ENGLISH["document.connecting"])
    context.unroute("**/de.*.json")
    expect_home_in(page, "de")


def test_markup_in_a_catalog_or_a_value_stays_text(show: Open, context: BrowserContext) -> None:
    use_catalog(
        context, dict.fromkeys(ENGLISH, MARKUP) | {"node.join_refused": "{{name}}{{detail}}"}
    )
    name = MARKUP + "{{detail}} $&"
    page = show(replace(HOME, error=Text("join_refused", {"name": name, "detail": MARKUP})))
    expect(page.locator("#home h1")).to_have_text(MARKUP)
    expect(page.locator(".cloth .error")).to_have_text(name + MARKUP)
    expect(page.locator(".cloth .error [lang=en]")).to_have_text(MARKUP)
    expect(page.locator("#injected")).to_have_count(0)


def test_node_can_select_only_its_own_texts(show: Open, context: BrowserContext) -> None:
    prefer(context, "de")
    page = show(HOME)
    error = page.locator(".cloth .error")
    for code in ("from_a_later_version", "table.trust.receiptVerified", "__proto__", ""):
        send_event(page, "app", replace(HOME, error=Text("join_unanswered")))
        expect(error).to_have_text(message("de", "node.join_unanswered"))
        send_event(page, "app", replace(HOME, error=Text(code)))
        expect(error).to_have_text(message("de", "format.unknownCode"))


GRAMMAR_JS = """async (tag) => {
  const { t, useLanguage } = await import("/texts/catalog.js");
  const { formatList, ordinal, signed } = await import("/lib/format.js");
  await useLanguage(tag);
  const texts = [
    ...[1, 12000].map((count) => t("results.rollCount", { count })),
    ...[12, 22].map(ordinal),
    formatList(["Ana", "Ben", "Inés"]),
    signed(-12345),
  ];
  await useLanguage("en");
  return texts;
}"""
GRAMMAR = {
    "en": ["1 roll", "12,000 rolls", "12th", "22nd", "Ana, Ben and Inés", "−12,345"],
    "de": ["1 Wurf", "12.000 Würfe", "12.", "22.", "Ana, Ben und Inés", "−12.345"],
    "es": ["1 tirada", "12.000 tiradas", "12.º", "22.º", "Ana, Ben e Inés", "−12.345"],
    "ja": ["1投", "12,000投", "12位", "22位", "Ana、Ben、Inés", "−12,345"],
}


def test_plurals_ordinals_lists_and_numbers_follow_the_language(static_page: Page) -> None:
    assert {tag: static_page.evaluate(GRAMMAR_JS, tag) for tag in GRAMMAR} == GRAMMAR


def test_each_translated_card_posts_the_bet_that_it_names(
    show: Open, context: BrowserContext
) -> None:
    tag = "de"
    prefer(context, tag)
    page = show(OPENING, RULES)
    titles = {}
    for view in (OPENING, TARGET, match({"dont": 40}, 4, "13 23 45", {})):
        send(page, replace(view, shooter=1), RULES)
        for card in page.locator(".offer-card").all():
            title, price = card.locator(".what b, .price b").all_inner_texts()
            card.click()
            _, (bet,) = page.wait_for_function("posted.pop()").json_value()
            kind, _, number = bet["bet"].partition(" ")
            key = f"sides.{kind}" if kind in {"pass", "dont"} else f"bets.{kind}.title"
            assert title == message(tag, f"plain.{key}", n=number, name="Ben")
            assert re.findall(r"\d+", price) == [str(bet["amount"])]
            titles[title] = bet["bet"]
    assert set(titles.values()) == {"pass", "dont", "field", "buy 6", "buy 4", "lay 4"}


def tour(page: Page) -> Iterator[str]:
    """Go from Home through a match to its podium, and yield the name of each screen."""
    page.locator("#home").wait_for()
    yield "Home"
    page.locator(".language").click()
    yield "switch"
    page.keyboard.press("Escape")
    send_event(page, "app", replace(HOME, stage="lobby", lobby=LOBBY))
    page.locator("#lobby").wait_for()
    yield "lobby"
    send_event(page, "app", AppState(is_table=page.viewport_size == TV))
    for name, view in {"opening": OPENING, "finale": FINALE, "target": TARGET}.items():
        send(page, replace(view, chain=ENDING.chain, shooter=1, players=view.players[:4]), RULES)
        expect(page.locator(".offer-card[aria-disabled]")).to_have_count(0)
        wait_for_roll_checks(page)
        yield name
    for opener in page.locator(":is(#help, #take-back, #open-players, #trust):visible").all():
        opener.click()
        yield str(opener.get_attribute("id"))
        page.keyboard.press("Escape")
    show_ending(page, {"Anna": 9, "Ben": 5, "Carla": -14})
    yield "podium"


@pytest.mark.parametrize("size", [PHONE, TV], ids=["phone", "TV"])
def test_pseudo_language_shows_no_english_and_fits(
    show: Open, context: BrowserContext, size: ViewportSize
) -> None:
    use_catalog(context, PSEUDO_CATALOG)
    page = show(HOME)
    page.set_viewport_size(size)
    problems = [
        f"{screen}: {problem}"
        for screen in tour(page)
        for problem in text_problems(page, NAMES) + page.evaluate(CLIPPED_JS)
    ]
    assert not problems, "\n".join(problems)


def test_check_finds_untranslated_and_clipped_text(show: Open, context: BrowserContext) -> None:
    endless = "ó" * 300
    use_catalog(context, PSEUDO_CATALOG | {"home.link": "Link", "home.lead": endless})
    page = show(HOME)
    page.locator("#home").wait_for()
    assert {f"clipped: {endless}", "untranslated: Link"} <= set(text_problems(page, NAMES))


@pytest.mark.parametrize("tag", TRANSLATIONS)
def test_translated_screens_are_accessible(show: Open, context: BrowserContext, tag: str) -> None:
    prefer(context, tag)
    page = show(HOME)
    page.set_viewport_size(PHONE)
    problems = [
        f"{screen}: {problem}"
        for screen in tour(page)
        if screen in {"Home", "switch", "lobby", "target", "podium"}  # Each check is slow.
        for problem in accessibility_problems(page)
    ]
    assert not problems, "\n".join(problems)
