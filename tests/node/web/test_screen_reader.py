"""Browser tests of a game without sight: announcements, focus, names, and large text."""

import re
from collections.abc import Callable
from functools import partial
from itertools import takewhile
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, ViewportSize, expect

from node.game.registry import CRAPS, encode_choice
from node.game.rules import GameRules
from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import make_rules
from node.views.finale import BetToWin
from node.web.state.feed import game_page_state
from tests.node import view_fixtures
from tests.node.web.animations import PAUSE_JS, finish_landing
from tests.node.web.conftest import UNTIMED, Visit, single_node_table, start_guest_server
from tests.node.web.layout import PHONE, SIZES, WIDE
from tests.node.web.phones import TAPS_MAX, sit_down, wait_for_seat
from tests.node.web.readers import Reader
from tests.node.web.staged_matches import FINALE, LAST_HAND, OPENING, RULES, TARGET, match
from tests.node.web.staged_tables import FULL_TABLE, Open, player, send, send_event, show

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

FIRST_ROLL = match({"pass": 40}, 6, "24", {})
MY_THROW = replace(
    FIRST_ROLL,
    shooter=0,
    roll_allowed_ms=1,
    players=tuple(replace(each, ready=True) for each in FIRST_ROLL.players),
)
LATER_MS = FULL_TABLE.clock_ms + 900_000


def test_each_piece_of_news_is_announced_once(show: Open) -> None:
    reader = Reader(page := show(FIRST_ROLL, RULES))

    def news(*changes: dict[str, object]) -> list[str]:
        for change in changes:
            state = game_page_state(RULES, replace(view, **change))
            send_event(page, "table", replace(state, host="Anna", rank=rank))
            page.locator(f"#die-{view.rolls}-0").wait_for()
        return [re.sub(r"\d+ seconds", "N seconds", line) for line in reader.listen()]

    view, rank = FIRST_ROLL, 0
    assert news({}, {"betting": False}) == []
    view = replace(TARGET, roll_allowed_ms=LATER_MS)
    assert news({}, {"roll_allowed_ms": LATER_MS - 5_000}) == [
        "8: the target is still 6", "You lost 40.", "Your turn to bet.", "N seconds to bet",
    ]  # fmt: skip
    page.locator("#open-players").click()  # A dialog silences the page's own region.
    rank = 1
    view = replace(
        match({}, 0, "24 53 61", {"dont": 40}),
        match=replace(LAST_HAND, is_quick=False, ending_totals=()),
        players=(player("Anna", 10, {"pass": 40}), player("Ben", 0, {})),
        shooter=0,
    )
    assert news({}, {"roll_allowed_ms": 1}, {"roll_allowed_ms": 2}) == [
        "7 came first", "You won 40.", "You’re 1st of 2, with +10.", "Last hand",
        "The match ends when the first target is decided.", "You have the dice.",
        "Your turn to roll.",
    ]  # fmt: skip
    assert news({"roll_allowed_ms": LATER_MS}) == []  # A late message can set the clock back.
    recent = match({}, 6, "24 53 61 33", {}).recent_rolls
    view = replace(FINALE, rolls=4, recent_rolls=recent, roll_allowed_ms=LATER_MS)
    assert news({}, {}) == [
        "The target is 6", "Ben has the dice.", "Finale: the next 6 or 7 ends the match.",
        "On 6, you’re 1st.", "On 7, you’re 2nd.", "Next roll in N seconds",
    ]  # fmt: skip
    view = replace(
        match({}, 0, "24 53 61 33 61", {"pass": -40}),
        match=replace(LAST_HAND, is_over=True, ending_totals=()),
    )
    rank = 2
    assert news({}) == ["7 came first", "You lost 40."]


def test_result_is_announced_only_when_the_dice_have_landed(show: Open) -> None:
    reader = Reader(page := show(FIRST_ROLL, RULES))
    page.emulate_media(reduced_motion="no-preference")
    page.evaluate(PAUSE_JS)
    for view in (replace(FIRST_ROLL, betting=False), OPENING, OPENING):
        send(page, view, RULES)
    assert reader.listen() == []
    finish_landing(page)
    page.wait_for_function("heard.length")
    assert reader.listen()[:2] == ["7 came first", "You lost 120."]


def test_focus_survives_a_throw(show: Open) -> None:
    reader = Reader(page := show(MY_THROW, RULES))
    assert reader.tab_to("Roll the dice")
    for view in (replace(MY_THROW, betting=False), replace(TARGET, shooter=1)):
        send(page, view, RULES)
        expect(page.locator("#primary")).to_be_focused()
    assert reader.tab_to("7 first")
    send(page, replace(OPENING, shooter=1), RULES)
    assert "Against Ben" in reader.focused()

    reader = Reader(page := show(FULL_TABLE))
    page.locator("#tool-repeat").focus()
    send(page, replace(FULL_TABLE, betting=False))
    expect(page.locator("#tool-repeat")).not_to_be_focused()
    send(page, FULL_TABLE)
    expect(page.locator("#tool-repeat")).to_be_focused()


def test_first_shooter_and_bet_to_win_are_not_repeated(show: Open) -> None:
    reader = Reader(page := show(replace(OPENING, rolls=0, recent_rolls=()), RULES))
    offer = BetToWin(name="buy 6", amount=200, total=6)
    for dice, each in (("24", offer), ("24 53", offer), ("24 53 41", None), ("24 53 41 31", offer)):
        view = replace(match({}, 6, dice, {}), match=FINALE.match)
        send_event(page, "table", replace(game_page_state(RULES, view), bet_to_win=each))
        page.locator(f"#die-{view.rolls}-0").wait_for()
    heard = reader.listen()
    assert not any("has the dice" in line for line in heard)
    assert heard.count("Bet 200 to win on 6") == 2  # It is news again after it was gone.


def test_invented_bet_to_win_is_neither_shown_nor_announced(show: Open) -> None:
    reader = Reader(page := show(TARGET, RULES))
    invented = ("lay 6", 120, 6), ("field", 100, 6), ("buy 6", 100, 7), ("buy 6", 99_000, 6)
    for count, fields in enumerate([*invented, ("lay 6", 120, 7)], 2):
        view = replace(match({}, 6, "24" + " 53" * count, {}), match=FINALE.match)
        state = replace(game_page_state(RULES, view), bet_to_win=BetToWin(*fields))
        send_event(page, "table", state)
        page.locator(f"#die-{view.rolls}-0").wait_for()
        assert page.locator("#bet-to-win").count() == (fields not in invented)
    assert [line for line in reader.listen() if "to win" in line] == ["Bet 120 to win on 7"]


def letters(text: str) -> str:
    return re.sub(r"\W", "", text).lower()


@pytest.mark.parametrize(
    "rules", [view_fixtures.RULES, make_rules(SicboParams())], ids=["craps", "sic bo"]
)
def test_names_contain_the_visible_labels(show: Open, rules: GameRules) -> None:
    is_craps = rules is view_fixtures.RULES
    empty = replace(view_fixtures.TABLE, me=0, board=(), players=(player("Anna", 0, {}),))
    page = show(FULL_TABLE if is_craps else empty, rules)
    for button in page.locator("button.bet").all():
        spoken = button.aria_snapshot().partition("\n")[0]
        labels = button.locator(".name, .pay, .field-numbers").all_text_contents()
        missing = [text for text in labels if letters(text) not in letters(spoken)]
        assert missing == [], spoken
    name = "Place 8 pays 7:6 Your bet: 12" if is_craps else "Total of 4 pays"
    expect(page.get_by_role("button", name=name)).to_be_visible()


def test_race_has_its_own_label(show: Open) -> None:
    for query in ("", "?view=big-screen"):
        region = show(TARGET, RULES, query).get_by_label("The race")
        expect(region.locator("#race li")).to_have_count(8)


UNREACHABLE_JS = """() => [...document.querySelectorAll(".price, #table button")]
  .filter((part) => {
    if (!part.checkVisibility()) return false;
    part.scrollIntoView({ block: "nearest" });
    const { left, right, top, bottom } = part.getBoundingClientRect();
    const isOnTop = (y) => part.contains(document.elementFromPoint((left + right) / 2, y));
    const texts = [part, ...part.querySelectorAll("b, strong")];
    const isCut = texts.some((text) => text.scrollWidth > text.clientWidth + 1);
    return isCut || scrollX > 0 || right > innerWidth || ![top + 3, bottom - 3].every(isOnTop);
  })
  .map((part) => part.id || part.textContent)"""
"""Returns what is cut off, or stays out of sight after scrolling up or down to it."""
ZOOMED = (
    ViewportSize(width=195, height=380),
    ViewportSize(width=180, height=320),
    ViewportSize(width=422, height=170),
    ViewportSize(width=384, height=512),
    SIZES["laptop at 200 %"],
)


def unreachable(page: Page) -> list[str]:
    problems = []
    for view in (OPENING, replace(TARGET, roll_allowed_ms=LATER_MS)):
        send(page, view, RULES)
        problems += page.evaluate(UNREACHABLE_JS)
    return problems


def test_every_price_and_button_can_be_reached_at_twice_the_size(show: Open) -> None:
    page = show(TARGET, RULES)
    for size in ZOOMED:
        page.set_viewport_size(size)
        assert unreachable(page) == [], size
    page.context.new_cdp_session(page).send("Page.setFontSizes", {"fontSizes": {"standard": 32}})
    for size in (PHONE, WIDE):
        page.set_viewport_size(size)
        assert unreachable(page) == [], size
        expect(page.locator("body")).to_have_css("font-size", "30px")
        expect(page.locator(".offers")).to_have_css("font-size", "26px")


def test_phone_with_a_large_font_keeps_its_button_in_view(show: Open) -> None:
    page = show(TARGET, RULES)
    page.context.new_cdp_session(page).send("Page.setFontSizes", {"fontSizes": {"standard": 24}})
    page.set_viewport_size(PHONE)
    expect(page.locator("body")).to_have_css("font-size", "22.5px")
    send(page, TARGET, RULES)
    bottom = page.locator("#primary").evaluate("(button) => button.getBoundingClientRect().bottom")
    assert bottom <= PHONE["height"]


REDRAW_JS = """() => {
  window.presses = 0;
  const draw = (isDisabled) => {
    const button = document.createElement("button");
    Object.assign(button, { textContent: "Roll", ariaDisabled: isDisabled });
    button.onclick = () => (presses += !isDisabled);
    document.body.replaceChildren(button);
    button.focus();
  };
  let left = 300;
  const timer = setInterval(() => {
    draw(--left > 0);
    if (!left) clearInterval(timer);
  });
  draw(true);
}"""
"""Replaces a focused, disabled button many times, and then enables it."""


def test_reader_does_not_take_a_redrawn_button_for_an_enabled_one(show: Open) -> None:
    reader = Reader(page := show(TARGET, RULES).context.new_page())
    page.evaluate(REDRAW_JS)
    wait_until(reader, partial(reader.press, "Roll"))
    assert page.evaluate("presses") == 1


CALL = r"\d+ at once|The target is|\d+: the target is still|\d+ came first"
"""Matches the line that announces a roll."""


def wait_until(reader: Reader, condition: Callable[[], bool]) -> None:
    for _ in range(TAPS_MAX):
        if condition():
            return
        reader.page.wait_for_timeout(50)
    pytest.fail(f"the player is stuck after {reader.transcript}")


def has_heard(reader: Reader, pattern: str) -> bool:
    reader.listen()
    return any(re.match(pattern, line) for line in reader.transcript)


def answer(reader: Reader, button: str) -> None:
    """Press the button, which has to be there unless a roll has ended the turn."""
    wait_until(reader, lambda: reader.is_about_to_hear(CALL) or reader.press(button))


def take_turn(reader: Reader) -> None:
    """Do what the announcements have asked for since the last roll."""
    news = list(takewhile(lambda line: not re.match(CALL, line), reversed(reader.listen())))
    if "Your turn to bet." in news:
        calls = [line for line in reader.transcript if re.match(CALL, line)]
        has_target = calls and "target is" in calls[-1]
        answer(reader, "Done betting|No bet|Roll the dice" if has_target else "With ")
    if "Your turn to roll." in news:
        answer(reader, "Roll the dice")


def make_first_bet(reader: Reader, card: str) -> None:
    answer(reader, card)
    wait_until(reader, partial(has_heard, reader, rf"\d+ on {card}"))


def test_whole_match_is_played_by_keyboard_and_announcements(visit: Visit, tmp_path: Path) -> None:
    params = replace(UNTIMED, hands=2, rules=encode_choice(CRAPS, RULES.options))
    with single_node_table(tmp_path / "anna", params, "join", "--admit-all") as (address, _):
        anna = Reader(visit(address))
        bob = Reader(sit_down(visit, start_guest_server(address), "Bob"))
        answer(anna, "Sit down")
        wait_until(anna, partial(has_heard, anna, "Your turn to bet"))
        wait_for_seat(bob.page)
        # With opposite bets, the first decision gives each a place, whatever the dice show.
        make_first_bet(bob, "Against ")
        make_first_bet(anna, "With ")
        wait_until(bob, partial(has_heard, bob, "Your turn to roll"))
        answer(bob, "Roll the dice")

        def play_on() -> bool:
            take_turn(anna)
            take_turn(bob)
            return all(reader.focused().startswith("- heading") for reader in (anna, bob))

        wait_until(anna, play_on)
        for reader in (anna, bob):
            assert re.search("You win!|wins|share|even", reader.focused())
            wait_until(reader, partial(has_heard, reader, "You (finished|tied)"))
            heard = reader.transcript
            assert heard.count("Last hand") == 1
            assert sum(line.startswith("Finale: ") for line in heard) == 1
            assert any(re.match(r"You’re \w+ of 2, with", line) for line in heard)
            assert "Your turn to roll." in heard
            assert re.fullmatch(r"You (finished|tied for) \w+ of 2: [+−]?[\d,]+", heard[-1]), heard
