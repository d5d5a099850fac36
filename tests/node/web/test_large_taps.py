"""The page splits a tap that is too large for one action, and joins taps that have to wait."""

from collections.abc import Sequence

import pytest
from playwright.sync_api import Page, expect

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from node.game.operations import PlaceBet, PlaceBets, Ready
from node.replica.guest_budget import (
    GUEST_ACTION_BYTES_MAX,
    GUEST_ACTION_OPERATIONS_MAX,
    GUEST_ACTIONS_AHEAD_MAX,
)
from node.replica.mempool import ActionBody, AnyOperation
from node.web.api.operations import OPERATIONS_MAX
from node.web.state.app_state import AppState
from tests.node.web.conftest import Visit
from tests.node.web.interception import Interceptor, Sent
from tests.node.web.phones import VERIFIED, seated
from tests.node.web.playing import TOO_MUCH, place_first_bet, tap
from tests.node.web.staged_tables import FULL_TABLE, Open, send, send_event, show
from tests.node.web.started_games import Game, game

__all__ = ["game", "show"]

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]

HOPS = [f"hop {low} {high}" for low in range(1, 7) for high in range(low, 7)]
SUBMIT_JS = """async (calls) => {
  const { op, submit } = await import("/game/operations.js");
  const last = (window.last = { height: null });
  submit(calls.map(([name, ...fields]) => op[name](...fields))).then((n) => (last.height = n));
}"""
BET_JS = """async (names) => {
  const { placeBet } = await import("/game/betting.js");
  for (const name of names) placeBet(name, 1);
}"""
WAITING = "Your move is waiting its turn."


def actions_on(wire: Interceptor) -> list[bytes]:
    """Return the actions that the page has sent, each only once."""
    return list(dict.fromkeys(sent.envelope for sent in wire.sent("action")))


def operations_of(envelope: bytes) -> Sequence[AnyOperation]:
    return decode_as(parse_envelope(envelope).payload, ActionBody).operations


def wait_for_height(page: Page) -> int:
    page.wait_for_function("() => last.height !== null")
    return int(page.evaluate("last.height"))


def submit(page: Page, calls: Sequence[Sequence[object]]) -> int:
    """Submit one tap, whose operations are calls of the page's `op`, and return its height."""
    page.evaluate(SUBMIT_JS, calls)
    return wait_for_height(page)


def fill_with_waiting_actions(wire: Interceptor) -> None:
    """Tap as often as actions may be under way, and hold their results until `release_results`."""
    wire.on_answer["action"] = lambda _sent: None
    for _ in range(GUEST_ACTIONS_AHEAD_MAX):
        tap(wire, 1)
    wire.wait_until(lambda: all(sent.answer for sent in wire.sent("action")))


def release_results(wire: Interceptor) -> None:
    wire.on_answer.clear()
    for sent in wire.sent("action"):
        sent.deliver()


def test_repeat_of_more_bets_than_fit_an_action_places_and_verifies_all(
    visit: Visit, game: Game
) -> None:
    phone = seated(visit, game.party, "Ben")
    phone.evaluate(BET_JS, HOPS)
    expect(phone.locator(".my-chip.pending")).to_have_count(0)
    game.roll()
    expect(phone.locator("#history li")).to_have_count(1)
    wire = Interceptor(phone)
    phone.locator("#tool-repeat").click()
    expect(phone.locator(".stack")).to_contain_text("in play")
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text("1 on Hop 6 6")
    expect(phone.locator("#sheet")).to_contain_text(VERIFIED)
    bets = len(HOPS) + 1  # The Field, too.
    sizes = [GUEST_ACTION_OPERATIONS_MAX, bets - GUEST_ACTION_OPERATIONS_MAX]
    assert [len(operations_of(envelope)) for envelope in actions_on(wire)] == sizes


def test_tap_is_split_by_bytes_and_between_combined_bets_and_says_how_much_went_through(
    visit: Visit, game: Game
) -> None:
    phone = seated(visit, game.party, "Cleo")
    wire = Interceptor(phone)
    assert not submit(phone, [("bet", "hop 6 6", 2**53 - 1)] * GUEST_ACTION_OPERATIONS_MAX)
    first, second = actions_on(wire)
    assert GUEST_ACTION_BYTES_MAX - 32 < len(first) <= GUEST_ACTION_BYTES_MAX
    assert len(operations_of(first)) + len(operations_of(second)) == GUEST_ACTION_OPERATIONS_MAX

    assert submit(phone, [("bets", [(name, 1) for name in HOPS[:6]])] * 3)
    parts = [
        [len(each.parts) for each in operations_of(envelope) if isinstance(each, PlaceBets)]
        for envelope in actions_on(wire)[2:]
    ]
    assert parts == [[6, 6], [6]]

    for size, refused, stake in (20, 0, 24), (18, 17, 41):
        bets = [("bet", "field", TOO_MUCH if i == refused else 1) for i in range(size)]
        assert not submit(phone, bets)
        toast = phone.locator("body > .toast")
        expect(toast).to_contain_text(f"{size - 1} of {size} went through. ")
        expect(phone.locator("#bet-field .my-chip")).to_have_text(str(stake))


def test_part_of_a_tap_that_misses_the_roll_is_reported(visit: Visit, game: Game) -> None:
    def hold_the_second(sent: Sent) -> None:
        if len(operations_of(sent.envelope)) == GUEST_ACTION_OPERATIONS_MAX:
            sent.forward()

    phone = seated(visit, game.party, "Finn")
    wire = Interceptor(phone)
    wire.on_sent["action"] = hold_the_second
    phone.evaluate(BET_JS, HOPS)
    expect(phone.locator("#hint")).to_have_text(WAITING)
    wire.wait_until(lambda: wire.sent("action")[0].answer)
    game.roll()
    wire.on_sent.clear()
    wire.sent("action")[-1].forward()
    expect(phone.locator("body > .toast")).to_contain_text("16 of 21 went through. Too late")
    expect(phone.locator(".my-chip.pending")).to_have_count(0)
    expect(phone.locator("#hint")).not_to_contain_text(WAITING)


def test_taps_that_have_to_wait_share_one_action_and_cost_none_once_their_roll_has_passed(
    visit: Visit, game: Game
) -> None:
    phone = seated(visit, game.party, "Gus")
    wire = Interceptor(phone)
    fill_with_waiting_actions(wire)
    for call in (("bet", "field", 1), ("bet", "field", 1), ("ready",), ("ready",)):
        phone.evaluate(SUBMIT_JS, [call])
    assert len(actions_on(wire)) == GUEST_ACTIONS_AHEAD_MAX
    release_results(wire)
    assert wait_for_height(phone)
    sent = actions_on(wire)
    kinds = [type(each) for each in operations_of(sent[-1])]
    assert (len(sent), kinds) == (GUEST_ACTIONS_AHEAD_MAX + 1, [PlaceBet, PlaceBet, Ready])
    expect(phone.locator("#bet-field .my-chip")).to_have_text("11")

    fill_with_waiting_actions(wire)
    phone.evaluate(SUBMIT_JS, [("bet", "field", 1)])
    game.roll()
    expect(phone.locator("#history li")).to_have_count(1)
    release_results(wire)
    expect(phone.locator("body > .toast")).to_contain_text("Too late for that roll")
    assert len(actions_on(wire)) == len(sent) + GUEST_ACTIONS_AHEAD_MAX


def test_action_without_a_result_stays_pending_and_is_repeated_until_it_is_final(
    visit: Visit, game: Game
) -> None:
    """A node answers `unavailable` while an action waits for the guest's share of the blocks."""
    phone = seated(visit, game.party, "Hana")
    wire = Interceptor(phone)
    wire.on_sent["action"] = lambda sent: sent.refuse("unavailable")
    phone.evaluate(BET_JS, ["field"] * 3)
    expect(phone.locator("#hint")).to_have_text(WAITING)
    expect(phone.locator("#bet-field .my-chip.pending")).to_have_text("8")
    wire.on_sent.clear()
    expect(phone.locator("#bet-field .my-chip:not(.pending)")).to_have_text("8")
    expect(phone.locator("#hint")).not_to_contain_text(WAITING)
    expect(phone.locator("body > .toast")).to_have_text("8 on Field")
    assert len(actions_on(wire)) == 1 < len(wire.sent("action"))


def test_action_that_gets_no_answer_is_sent_again(show: Open) -> None:
    page = show(FULL_TABLE)
    page.clock.install()
    page.reload()  # The heartbeats now follow that clock, so the socket stays open.
    send_event(page, "app", AppState())
    send(page, FULL_TABLE)
    page.evaluate("""async () => {
        holdsReplies = true;
        (await import("/net/requests.js")).sendAction("Bw==", "", { url: "" });
    }""")
    page.clock.run_for(30_000)
    assert page.evaluate("posted") == [["action", "Bw=="]] * 2


def test_owners_tap_may_have_more_operations_than_a_request(page: Page) -> None:
    assert submit(page, [("sit",)])
    place_first_bet(page)
    assert submit(page, [("bet", "field", 1)] * (OPERATIONS_MAX + 1))
    expect(page.locator("#bet-field .my-chip")).to_have_text(str(5 + OPERATIONS_MAX + 1))
