"""What the page says of a moment at the table, and which step it offers next."""

import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from importlib import resources
from mimetypes import guess_type
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, Route

from node.client.web.feed import TablePage, change, felt_of
from node.views.table import PaidView, RollView, TableView
from tests.node.view_fixtures import ANNA, BEN, CARLA, DMITRI, RULES, TABLE

TOLD = """async ([state, own]) => {
  const names = ["game", "moment", "node", "texts"];
  const [{ read, shownBets }, { nextStep, sentences }, { left }, { TEXT, fill }] = await Promise.all(
    names.map((name) => import(`/${name}.js`)),
  );
  for (const at of ["throw_ms", "due_ms"]) if (state.view[at]) state.view[at] -= left(0);
  const game = { ...read(state), ...own };
  game.lies = shownBets(game, {});
  const [key, values] = nextStep(game, { chip: 5, ...own });
  return [...sentences(game), ...TEXT.go[key].map((text) => fill(text, values))];
}"""
"""Times are milliseconds from now."""


class Told(NamedTuple):
    """A sentence, a hint and what is counted down; the golden button, and what stands below on it."""

    say: str
    hint: str
    soon: str
    step: str
    why: str


Tell = Callable[..., Told]


@pytest.fixture(scope="module")
def still(browser: Browser) -> Iterator[Page]:
    """The page on a phone, without a node."""
    page = browser.new_page(viewport={"width": 390, "height": 760})
    files = resources.files("node.client.web") / "static"

    def serve(route: Route) -> None:
        name = urlsplit(route.request.url).path.strip("/") or "index.html"
        # Nothing runs but what a test calls.
        body = "" if name == "main.js" else (files / name).read_text("utf-8")
        route.fulfill(body=body, content_type=guess_type(name)[0])

    page.route("**", serve)
    page.goto("http://table.example/#secret")  # as the player of a node
    yield page
    page.close()


def state_of(view: TableView) -> Any:
    """Return what a node sends of a table."""
    boxes = felt_of(RULES, view.board, tuple(view.own_bets.items()))
    shown = TablePage(
        host="anna", chain="", view=view, game="craps", point=view.board[0], boxes=boxes
    )
    return json.loads(change(shown, None))


@pytest.fixture
def tell(still: Page) -> Tell:
    """Return what the page says to who looks at a table, with something of the page's `own`."""
    return lambda view, **own: Told(*still.evaluate(TOLD, [state_of(view), own]))


LOST = RollView(
    serial=0, number=17, dice=(1, 2), paid=(PaidView(player=1, name="pass", chips=-60),)
)


def test_who_sits_out_reads_first_what_the_throw_took(tell: Tell) -> None:
    away = replace(TABLE, players=(ANNA, replace(BEN, sits_out=True), CARLA, DMITRI))
    assert tell(away).hint == "You sit out until you bet."
    assert tell(replace(away, last=(LOST,))).hint == "You lost 60 chips. You sit out until you bet."
    assert tell(replace(TABLE, last=(LOST,))).hint == "You lost 60 chips."


def test_while_the_table_is_out_of_sight_nothing_is_counted_down(tell: Tell) -> None:
    soon = replace(TABLE, due_ms=4_500)
    assert "5 s" in tell(soon).soon
    lost = tell(soon, lost="gone", silentFrom=10**9)
    assert (lost.soon, lost.say, lost.why) == (
        "", "Looking for the table …", "It goes on by itself"
    )  # fmt: skip
    assert tell(soon, lost="gone", silentFrom=-60_000).hint == (
        "Open the address that the terminal shows now."
    )


SEVEN_OUT = tuple(
    RollView(serial=0, number=n, dice=dice) for n, dice in enumerate(((1, 5), (3, 4)), 1)
)


def test_nobody_is_said_to_have_the_dice_while_a_bet_may_take_them(tell: Tell) -> None:
    come_out = replace(TABLE, board=(0, *TABLE.board[1:]), last=SEVEN_OUT, thrower=1)
    offered = replace(come_out, thrower_open=True)
    assert tell(offered)[:2] == ("7. The round is over.", "Place your bets.")
    assert tell(come_out)[:2] == ("7. The round is over.", "The dice come to you.")
    assert tell(replace(offered, last=())).say == "New round. Place your bets."
    assert tell(replace(offered, board=TABLE.board)).say == "A 6 has to come before a 7."


def test_what_becomes_of_the_dice_is_counted_down(tell: Tell) -> None:
    soon = replace(TABLE, due_ms=4_500)
    assert tell(soon).soon == "The dice are thrown in 5 s."
    slow = replace(soon, due_passes=True)
    assert tell(slow).soon == "In 5 s the next player gets the dice."
    assert tell(replace(slow, thrower=1)).soon == "Throw within 5 s, or the next player does."


def test_a_thrower_reads_for_whom_it_waits_and_how_long(tell: Tell) -> None:
    mine = replace(TABLE, me=0, throw_ms=1_500)
    assert tell(mine)[3:] == ("You throw next", "Waiting for ben and carla, 2 s at most")
    gone = tuple(replace(player, sits_out=True) for player in (BEN, CARLA))
    assert tell(replace(mine, players=(ANNA, *gone))).why == "In 2 s"
    assert tell(replace(mine, throw_ms=0)).why == ""


def test_with_a_point_and_no_bet_anywhere_the_next_step_is_a_bet(tell: Tell) -> None:
    idle = tuple(replace(player, bets=(), ready=True) for player in TABLE.players)
    empty = replace(TABLE, players=idle)
    assert tell(empty)[3:] == ("Bet 5 on Come", "The dice wait for a first bet")
    assert tell(replace(empty, throw_ms=1_500)).step == "You’re ready"  # somebody has bet


STANDINGS = """async (state) => {
  const [{ read }, { drawStage }] = await Promise.all(["game", "draw"].map((name) => import(`/${name}.js`)));
  drawStage({ ...read(state), lies: {}, checks: new Map() }, null);
  return [...document.querySelectorAll("#players small")].map((one) => {
    const { x, y, width, height } = one.getBoundingClientRect();
    return document.elementFromPoint(x + width / 2, y + height / 2) === one ? one.textContent : "";
  });
}"""


def test_a_phone_shows_of_eight_players_what_each_does(still: Page) -> None:
    gone = replace(CARLA, sits_out=True)
    more = tuple(replace(CARLA, name=f"guest {n}") for n in range(4))
    view = replace(TABLE, players=(ANNA, BEN, replace(CARLA, ready=True), gone, *more))
    assert still.evaluate(STANDINGS, state_of(view)) == [
        "throws", "betting", "ready", "sits out", *["betting"] * 4
    ]  # fmt: skip
    # "You"; and whoever is offered the dice meanwhile, nobody changes places.
    assert still.evaluate(STANDINGS, state_of(replace(view, thrower=1)))[:2] == ["throw", "ready"]
    offered = replace(view, thrower_open=True)
    assert still.evaluate(STANDINGS, state_of(offered))[:2] == ["betting", "ready"]


RESTS = """async (changes) => {
  const { heeded } = await import("/moment.js");
  return changes.map(([before, after, isTapped]) => {
    const first = { ...heeded({}, before, false), from: 0 };
    return heeded(first, after, isTapped).from > performance.now();
  });
}"""


def test_a_button_that_does_something_else_rests_unless_its_own_tap_made_it_ready(
    still: Page,
) -> None:
    changes = {
        ("pass", "ready", True): False,
        ("pass", "ready", False): True,
        ("ready", "odds", False): True,
        ("ready", "roll", True): True,
        ("roll", "again", True): True,
        ("soon", "throw", False): False,
    }
    asked = [[[before], [after], own] for before, after, own in changes]
    assert still.evaluate(RESTS, asked) == list(changes.values())
