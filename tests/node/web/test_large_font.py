"""Browser tests that every screen and dialog fits a small phone with a large font."""

from collections.abc import Callable, Iterator

import msgspec
import pytest
from msgspec.structs import replace
from playwright.sync_api import BrowserContext, Page, expect

from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import make_rules
from node.qr import qr_rows
from node.results.standings import PlayerStanding
from node.settings.new_table import table_form
from node.views.lobby import Agreement, JoinRequestView, LobbyPlayer
from node.views.next_game import NextGameView
from node.views.table import MotionView
from node.web.state.app_state import AppState, EarlierGame, HomeGroup
from node.web.state.lobby import NearbyTable
from tests.node.processes import UNTIMED_RULES
from tests.node.web.apps import App, phone_link
from tests.node.web.conftest import Visit
from tests.node.web.languages import prefer, text_problems
from tests.node.web.layout import CLIPPED_JS, PHONE, SMALL
from tests.node.web.pages import with_large_font
from tests.node.web.staged_matches import BEHIND, ENDING, OPENING, RULES, TARGET, show_ending
from tests.node.web.staged_tables import (
    CRAPLESS,
    FULL_TABLE,
    LOBBY,
    Open,
    player,
    rolls,
    send,
    send_event,
    show,
    show_table,
    table_of,
)

__all__ = ["show"]

pytestmark = [pytest.mark.extended, pytest.mark.slow]

Tour = Iterator[tuple[str, Page]]
"""Opens one screen after another, and yields the name and the page of each."""

LANGUAGES = ("en", "de")
"""German has the longest words."""
SHORTENED_NAME = "clipped: Maximilian Featherstone"
"""The strip of players ends a long name with an ellipsis, at any font size."""
GAME = EarlierGame(
    id="1", name="Friday", date_ms=1, players=3, winners=(), net=-120, can_resume=True,
    has_result=True, has_unsettled_roll=False,
)  # fmt: skip
GROUP = HomeGroup(
    id="2", name="Friday", me=0, games=(GAME,), results_waiting=0,
    people=(PlayerStanding(name="Anna"), PlayerStanding(name="Maximilian", wins=12)),
)  # fmt: skip
HOME = AppState(stage="home", has_home=True, nickname="Anna")
REQUEST = JoinRequestView(id="3", key="4", name="Elena", guest=True, stack=0, uninvited=True)
HOSTED = replace(
    LOBBY, hands=5, count=3, address="192.168.178.20:8000", qr=tuple(qr_rows("invite")),
    players=(*LOBBY.players, LobbyPlayer("Ben", "computer", "5"), LobbyPlayer("Gus", "phone", "6")),
    requests=(REQUEST,), removed_names=("Dev",),
    agreement=Agreement(computers=("Anna", "Ben"), phones=("Gus",)),
)  # fmt: skip
CASINO = replace(FULL_TABLE, validator_slots=(0, 1, 2), roll_allowed_ms=600_000)
STALLED = replace(
    CASINO, offline=("Ben", "Carla"), quorum_shortfall=1,
    next_game=NextGameView(is_possible=True, is_suggested=True, absent=("Ben", "Carla")),
)  # fmt: skip


def dialogs(page: Page, *openers: str) -> Tour:
    """Open a dialog with each selector in turn, and close it again."""
    for opener in openers:
        page.locator(opener).first.click()
        page.locator("dialog[open]").first.wait_for()
        yield opener, page
        page.keyboard.press("Escape")


def home(show: Open) -> Tour:
    page = show(HOME)
    page.locator("#home").wait_for()
    yield "first start", page
    yield from dialogs(page, "#home .link", ".language")
    nearby = NearbyTable("7", "Saturday", "Ben", "192.168.178.21", started=False)
    send_event(page, "app", replace(HOME, groups=(GROUP,), nearby=(nearby,)))
    page.locator(".group .all").click()
    yield "groups", page
    yield from dialogs(page, ".group .all + .all")
    form = msgspec.json.encode(table_form()).decode()
    page.evaluate("(form) => { window.fetch = async () => new Response(form); }", form)
    page.locator("#open-form").click()
    page.locator("#more-settings > summary").click()
    page.locator(".preset input").nth(1).check()  # The casino table has more fields.
    page.locator("#advanced-rules > summary").click()
    yield "new table", page
    send_event(page, "app", replace(HOME, has_quit=True))
    page.locator(".ended").wait_for()
    yield "quit", page


def lobby(show: Open) -> Tour:
    page = show(AppState(stage="joining", backs_up_phones=True))
    page.locator("#lobby").wait_for()
    yield "joining", page
    lobbies = {
        "joined": replace(HOSTED, is_host=False, you="Ben", requests=()),
        "table": replace(HOSTED, is_table=True),
        "host": HOSTED,
    }
    for name, state in lobbies.items():
        page = show(AppState(stage="lobby", has_home=True, lobby=state))
        page.locator(".arrivals").wait_for()
        yield name, page
    page.locator(".reach summary").click()
    yield "public address", page
    yield from dialogs(page, ".trouble", "#lobby .link")


def casino(show: Open) -> Tour:
    page = show(CASINO)
    yield "craps", page
    yield from dialogs(
        page, "#bar .table", "#trust", "#history button", "#more", "#my-bets", "#lane-9"
    )
    page.locator("#tool-explain").click()
    yield from dialogs(page, "#bet-field")
    page.locator("#open-players").click()
    page.locator("button.member").first.click()
    yield "players", page
    yield from dialogs(page, ".member-controls .danger")
    yield "crapless", show(CASINO, CRAPLESS)
    yield "crowd", show_table(show, table_of(100, 50))
    players = tuple(player(name, 0, {}) for name in ("Anna", "Ben"))
    view = replace(FULL_TABLE, board=(), players=players, shooter=1, rolls=1)
    yield "sic bo", show(replace(view, recent_rolls=rolls((1, 4, 6))), make_rules(SicboParams()))


def interruptions(show: Open) -> Tour:
    page = show(replace(CASINO, join_requests=(REQUEST,)))
    yield "request", page
    motion = MotionView(kind="end_game", approvers=(1,), needed=2)
    send(page, replace(CASINO, motions=(motion,)))
    yield "vote", page
    send(page, CASINO, warnings=("The disk is almost full.",))
    yield "warning", page
    send(page, STALLED)
    page.locator("dialog.stalled").wait_for()
    yield "stalled", page
    page.keyboard.press("Escape")
    yield "waiting", page
    yield from dialogs(page, "#open-players")


def match(show: Open) -> Tour:
    yield "opening", show(replace(OPENING, shooter=1), RULES)
    yield "finale", show(BEHIND, RULES)
    page = show(replace(TARGET, shooter=1), RULES)
    yield "target", page
    yield from dialogs(page, "#help", "#take-back", "#open-players")


def result(show: Open) -> Tour:
    for name, net in {"lost": -50, "won": 90}.items():
        page = show_ending(show(ENDING), {"Anna": net, "Ben": 9, "Carla": 1})
        yield name, page
        page.locator("#results footer > .secondary").first.click()
        page.locator("#sheet .ledger").wait_for()
        yield f"ledger {name}", page


def guest(phone: Page, anna: App) -> Tour:
    yield "form", phone
    phone.locator("#name").fill("Ben")
    phone.locator("#name").press("Enter")
    expect(phone.locator(".arrivals > li")).to_have_count(2)
    yield "lobby", phone
    anna.start_game()
    phone.locator("#players .me:not(.watching)").wait_for(state="attached")
    yield "table", phone
    yield from dialogs(phone, "#bar .table", "#trust", "#open-players")


SIDEWAYS_JS = """() => [document.documentElement, ...document.querySelectorAll("body *")]
  .filter((box) => !box.parentElement || getComputedStyle(box).overflowX === "auto")
  .filter((box) => box.scrollWidth > box.clientWidth)
  .map((box) => `${box.id || box.className || box.localName} scrolls sideways`)"""


def fit_problems(tour: Tour) -> list[str]:
    """List what does not fit on each screen of a tour."""
    problems = []
    for screen, page in tour:
        for size in PHONE, SMALL:
            with_large_font(page, size)
            page.evaluate("scrollTo(0, 1e6)")  # Until then, a sticky rail covers the felt.
            found = page.evaluate(SIDEWAYS_JS) + text_problems(page, ()) + page.evaluate(CLIPPED_JS)
            where = f"{screen}, {size['width']} px"
            problems += [f"{where}: {problem}" for problem in found if problem != SHORTENED_NAME]
    return problems


@pytest.mark.parametrize("tag", LANGUAGES)
@pytest.mark.parametrize("tour", [home, lobby, casino, interruptions, match, result])
def test_owners_screens_fit_a_phone_with_a_large_font(
    show: Open, context: BrowserContext, tour: Callable[[Open], Tour], tag: str
) -> None:
    prefer(context, tag)
    problems = fit_problems(tour(show))
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize("tag", LANGUAGES)
def test_guests_screens_fit_a_phone_with_a_large_font(
    visit: Visit, start_app: Callable[[str], App], tag: str
) -> None:
    anna = start_app("Anna")
    phone = visit(phone_link(anna.open_lobby(rules=UNTIMED_RULES, preset="casino")))
    prefer(phone.context, tag)
    phone.reload()
    phone.locator("#name").wait_for()
    problems = fit_problems(guest(phone, anna))
    assert not problems, "\n".join(problems)
