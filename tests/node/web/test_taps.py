"""Double taps, long presses and the tools, with the click counts that iOS reports."""

import random

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from consensus.encoding import encode
from netsim.cluster.genesis import build_signed_table
from node.game.craps.params import CrapsParams
from node.game.craps.rules import CrapsRules
from node.game.options import StakeLimits
from node.game.params import encode_params
from node.settings.table_rules import parse_params
from node.storage.keystore import Keys
from node.views.table import BetView
from node.web.state.app_state import AppState
from node.web.state.feed import game_page_state
from tests.game_packages import ROULETTE, installed, write_package
from tests.node.view_fixtures import RULES
from tests.node.web import staged_matches
from tests.node.web.staged_tables import CRAPLESS, FULL_TABLE, player, send_event, show

__all__ = ["show"]

pytestmark = pytest.mark.extended

PHONE = {"width": 390, "height": 664}
TOUCH_JS = """() => {
  // Events at chosen times, so that the test does not depend on the machine's speed.
  let clock = 0;
  const fire = (target, type, [clientX, clientY]) => {
    const options = { bubbles: true, cancelable: true, clientX, clientY, detail: 1 };
    const event = new PointerEvent(type, { ...options, pointerType: "touch", isPrimary: true });
    target.dispatchEvent(Object.defineProperty(event, "timeStamp", { value: clock }));
  };
  const centerOf = (element) => {
    element.scrollIntoView({ block: "center" });
    const { x, y, width, height } = element.getBoundingClientRect();
    return [x + width / 2, y + height / 2];
  };
  window.touch = (element, { pauseMs = 1000, isLong = false, place = centerOf(element) } = {}) => {
    const [realTimeout, timers] = [setTimeout, []];
    clock += pauseMs;
    window.setTimeout = (action) => void timers.push(action);
    fire(element, "pointerdown", place);
    window.setTimeout = realTimeout;
    if (isLong) for (const action of timers) action();
    fire(element, "pointerup", place);
    if (!element.disabled) fire(element, "click", place);
    return place;
  };
  // The second tap slips a little, and hits whatever is there by then.
  window.touchTwice = (element, second) => {
    const [x, y] = touch(element);
    const place = [x + 3, y + 2];
    touch(second?.() ?? document.elementFromPoint(...place), { pauseMs: 150, place });
  };
  window.settle = async (height) => {
    for (let seen = -1; seen < posted.length; await new Promise((done) => setTimeout(done))) {
      seen = posted.length;
      window.replyToAll?.({ height, refused: "" });
      window.replyToAll = null;
      await new Promise((done) => setTimeout(done));
    }
    return posted.splice(0).flatMap(([, operations]) => operations);
  };
  holdsReplies = true;
}"""
EVERY_AREA_JS = """async ([seed, height]) => {
  const shuffled = (items) =>
    items
      .map((item) => [(seed = (seed * 48271) % 2147483647), item])
      .sort(([a], [b]) => a - b)
      .map(([, item]) => item);
  const $ = (id) => document.getElementById(id);
  const buttons = (isInSheet) => {
    const isOpen = $("sheet").open && $("sheet").querySelector(".chip-picker");
    if (!(isInSheet && isOpen))
      for (const dialog of document.querySelectorAll("dialog[open]")) dialog.close();
    if (isInSheet && !isOpen && $("more")) touch($("more"));
    const selector = isInSheet ? "#sheet[open] .body button" : ":is(#felt, #side, #rail) button";
    return document.querySelectorAll(selector);
  };
  const count = (isInSheet) => [...buttons(isInSheet)].map((_, index) => [isInSheet, index]);
  const tools = ["long", "", ...($("tool-down") ? ["explain", "down", "press"] : [])];
  const places = [...count(false), ...count(true)];
  const steps = [];
  for (const [tool, place] of shuffled(tools.flatMap((each) => places.map((p) => [each, p])))) {
    if (tool && tool !== "long") touch($(`tool-${tool}`), { place: [0, 0] });
    const button = buttons(place[0])[place[1]];
    const label = button?.textContent;
    if (button) touch(button, { isLong: tool === "long", place: [0, 0] });
    steps.push({ tool, label, sent: (await settle(height)).map(({ op }) => op) });
    document.dispatchEvent(new KeyboardEvent("keydown", { key: "Escape" }));
  }
  return steps;
}"""
STAKES = {"pass": 10, "odds": 20, "come 9": 10, "dontcome 4": 10, "place 6": 12, "aces": 2, "yo": 3}


def table(stakes, point=8, **calls):
    anna = player("Anna", 10**6, stakes)
    bets = tuple(replace(bet, working=calls.get(bet.name.split()[0], 0)) for bet in anna.bets)
    players = replace(anna, bets=bets), *FULL_TABLE.players[1:]
    return replace(FULL_TABLE, players=players, board=(point, *FULL_TABLE.board[1:]))


def touchable(show, view, rules=RULES, descriptor="", size=None):
    page = show(AppState())
    if size:
        page.set_viewport_size(size)
    send_event(
        page, "table", replace(game_page_state(rules, view), host="Anna", descriptor=descriptor)
    )
    page.locator("#felt button:not([aria-disabled])").first.wait_for()
    page.evaluate(TOUCH_JS)
    return page


def sent(page):
    """Accept what the page has submitted, and return each operation without its roll."""
    operations = page.evaluate("settle", FULL_TABLE.height + 1)
    return [[v for k, v in each.items() if k not in {"session", "roll"}] for each in operations]


def tap(page, *selectors, is_long=False):
    for selector in selectors:
        page.locator(selector).evaluate("(target, isLong) => touch(target, { isLong })", is_long)
    return sent(page)


def tap_twice(page, selector, second="null"):
    page.locator(selector).first.evaluate(f"(target) => touchTwice(target, {second})")
    return sent(page)


def game(name):
    match name:
        case "craps":
            return table(STAKES), RULES
        case "crapless":
            return table({"pass": 10, "come 9": 10}), CRAPLESS
        case "match":
            return staged_matches.match({"pass": 40}, 6, "24", {}), staged_matches.RULES
    params, rules = parse_params(name, ())
    descriptor = build_signed_table([Keys(bytes(32))], encode_params(params)).descriptor
    key = next(iter(rules.bet_keys))
    bet = BetView(kind=key.kind, number=key.number, name=rules.bet_name(key), stake=10)
    players = (replace(FULL_TABLE.players[0], bets=(bet,), stack=10**6),)
    view = replace(FULL_TABLE, game=name, board=(), players=players, shooter=0, recent_rolls=())
    return replace(view, validator_slots=(0,)), rules, encode(descriptor).hex()


@pytest.mark.parametrize("name", ["craps", "crapless", "match", "sicbo", "roulette"])
def test_only_a_plain_tap_and_press_stake_chips(show, tmp_path, name):
    seed = random.SystemRandom().randrange(1, 2**31 - 1)
    print("seed", seed)
    with installed(write_package(tmp_path, "roulette", ROULETTE)):
        page = touchable(show, *game(name))
    steps = page.evaluate(EVERY_AREA_JS, [seed, FULL_TABLE.height + 1])
    staking = [step for step in steps if {"bet", "bets"} & {*step["sent"]}]
    assert [step for step in staking if step["tool"] not in {"", "press"}] == []
    assert staking


def test_double_tap_in_take_back_does_not_bet_on_the_card_beneath(show):
    view = staged_matches.match({"dont": 40, "buy 6": 40}, 6, "24", {})
    page = touchable(show, view, staged_matches.RULES, size=PHONE)
    tap(page, "#take-back")
    card = "() => document.getElementById('bet-field')"
    assert [op for op, *_ in tap_twice(page, "#sheet li button", card)] == ["take_down"]
    assert [op for op, *_ in tap_twice(page, "#bet-field")] == ["bet", "bet"]


def test_double_tap_does_not_reach_what_the_first_tap_has_put_there(show):
    page = touchable(show, table({"pass": 5, "place 6": 12, "place 4": 10}), size=PHONE)
    assert tap_twice(page, "#bet-odds", "() => document.querySelector('.amounts .primary')") == []
    field = "() => document.getElementById('bet-field')"
    assert tap_twice(page, ".amounts .primary", field) == [["bet", "odds", 25]]
    tap(page, "#my-bets")
    down = "#sheet [aria-label='Take down: Place 4']"
    other = "() => document.querySelector(`[aria-label='Take down: Place 6']`)"
    assert tap_twice(page, down, other) == [["take_down", "place 4"]]
    tap(page, "#sheet .close", "#tool-down")
    assert tap_twice(page, "#bet-place-6") == [["take_down", "place 6"]]


def test_tools_apply_to_the_parts_of_a_combination(show):
    page, horn = touchable(show, table(STAKES)), "#side [data-combination=horn]"
    for way in ("#tool-explain", horn), (horn,):
        assert tap(page, *way, is_long=len(way) == 1) == []
        expect(page.locator("#sheet li")).to_have_count(4)
        tap(page, "#sheet .close")
    doubled = [{"bet": "aces", "amount": 2}, {"bet": "yo", "amount": 3}]
    assert tap(page, "#tool-press", horn) == [["bets", doubled]]
    assert tap(page, "#tool-down", horn) == [["take_down", "aces"], ["take_down", "yo"]]
    assert tap(page, "#tool-down", horn) == []
    assert tap(page, "#tool-undo") == [["bet", "yo", 6], ["bet", "aces", 4]]


def test_tools_apply_to_a_bet_that_has_moved_to_a_number(show):
    page, toast = touchable(show, table(STAKES)), "body > .toast"
    assert tap(page, "#tool-explain", "#lane-9") == []
    expect(page.locator("#sheet")).to_contain_text("Wins if 9 rolls before a 7.")
    assert tap(page, "#sheet .close", "#tool-down", "#lane-9") == []
    expect(page.locator(toast)).to_have_text("This bet stays until it wins or loses.")
    assert tap(page, "#tool-press", "#lane-9", ".amounts .primary") == [["bet", "odds 9", 40]]
    assert tap(page, "#tool-down", "#lane-9") == [["take_down", "odds 9"]]
    assert tap(page, "#tool-down", "#lane-4") == [["take_down", "dontcome 4"]]
    assert tap(page, "#tool-undo") == []
    expect(page.locator(toast)).to_have_text("That bet can’t be made directly on a number.")


@pytest.mark.parametrize(
    ("point", "called", "label", "working"),
    [
        (8, 0, "Bets off", "off"),
        (8, 2, "Bets on", "default"),
        (0, 2, "Bets on", "default"),
        (0, 2, "Turn on", "default"),
        (0, 0, "Bets on for the come-out roll too", "on"),
        (0, 1, "All back to the default", "default"),
        (8, 1, "Default", "default"),
    ],
)
def test_place_bet_works_on_the_come_out_only_on_request(show, point, called, label, working):
    page = touchable(show, table({"place 6": 12}, point, place=called))
    assert tap(page, "#my-bets", f"#sheet button:text-is('{label}')") == [
        ["call", "place 6", working]
    ]


def test_page_says_whether_the_minimum_or_the_payout_has_changed_an_amount(show):
    page = touchable(show, table({}), CrapsRules(CrapsParams(field=StakeLimits(10, 99))))
    assert tap(page, "#bet-field") == [["bet", "field", 10]]
    expect(page.locator("body > .toast")).to_contain_text("Raised to 10")
    assert tap(page, "#bet-place-6") == [["bet", "place 6", 6]]
    expect(page.locator("body > .toast")).to_contain_text("Rounded to 6")
