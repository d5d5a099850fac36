"""The page splits a tap that is too large for one action, and joins taps that have to wait."""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import Queue

import pytest
import trio
from playwright.sync_api import Browser, Page, expect

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from node.game.operations import PlaceBet, PlaceBets, Ready
from node.replica import guest_budget
from node.replica.guest_budget import (
    GUEST_ACTION_BYTES_MAX,
    GUEST_ACTION_OPERATIONS_MAX,
    GUEST_ACTIONS_AHEAD_MAX,
)
from node.replica.membership import EndGame
from node.replica.mempool import ActionBody, AnyOperation
from node.runtime import guest_actions
from node.web.api.operations import OPERATIONS_MAX
from tests.node.web.conftest import PHONE, TIMEOUT_SECONDS, UNTIMED, Party, Visit, play_one_roll
from tests.node.web.guest_host import GuestHost, hosting_lobby
from tests.node.web.interception import Interceptor, Sent
from tests.node.web.pages import shows
from tests.node.web.phones import VERIFIED, ask_for_seat, seated
from tests.node.web.playing import TOO_MUCH, place_first_bet, tap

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


def open_betting(visit: Visit, party: Party) -> Page:
    """Return the page of the host, who is the shooter."""
    host = visit(party.host)
    assert submit(host, [("sit",), ("bet", "pass", 5)])
    return host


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
    visit: Visit, own_party: Party
) -> None:
    host, phone = open_betting(visit, own_party), seated(visit, own_party, "Ben")
    phone.evaluate(BET_JS, HOPS)
    expect(phone.locator(".my-chip.pending")).to_have_count(0)
    play_one_roll(own_party.host, host)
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


def test_large_amounts_are_split_by_their_bytes(visit: Visit, party: Party) -> None:
    phone = seated(visit, party, "Cleo")
    wire = Interceptor(phone)
    assert not submit(phone, [("bet", "hop 6 6", 2**53 - 1)] * GUEST_ACTION_OPERATIONS_MAX)
    first, second = actions_on(wire)
    assert GUEST_ACTION_BYTES_MAX - 32 < len(first) <= GUEST_ACTION_BYTES_MAX
    assert len(operations_of(first)) + len(operations_of(second)) == GUEST_ACTION_OPERATIONS_MAX


def test_combined_bet_counts_each_part_and_is_never_split(visit: Visit, party: Party) -> None:
    phone = seated(visit, party, "Dan")
    wire = Interceptor(phone)
    assert submit(phone, [("bets", [(name, 1) for name in HOPS[:6]])] * 3)
    parts = [
        [len(each.parts) for each in operations_of(envelope) if isinstance(each, PlaceBets)]
        for envelope in actions_on(wire)
    ]
    assert parts == [[6, 6], [6]]


@pytest.mark.parametrize("refused", [0, 19])
def test_tap_says_how_much_of_it_went_through(visit: Visit, party: Party, refused: int) -> None:
    phone = seated(visit, party, f"Eve {refused}")
    assert not submit(phone, [("bet", "field", TOO_MUCH if i == refused else 1) for i in range(20)])
    expect(phone.locator("body > .toast")).to_contain_text("19 of 20 went through. ")
    expect(phone.locator("#bet-field .my-chip")).to_have_text("24")


def test_part_of_a_tap_that_misses_the_roll_is_reported(visit: Visit, own_party: Party) -> None:
    host, phone = open_betting(visit, own_party), seated(visit, own_party, "Finn")

    def hold_the_second(sent: Sent) -> None:
        if len(operations_of(sent.envelope)) == GUEST_ACTION_OPERATIONS_MAX:
            sent.forward()

    wire = Interceptor(phone)
    wire.on_sent["action"] = hold_the_second
    phone.evaluate(BET_JS, HOPS)
    expect(phone.locator("#hint")).to_have_text(WAITING)
    play_one_roll(own_party.host, host)
    wire.sent("action")[-1].forward()
    expect(phone.locator("body > .toast")).to_contain_text("16 of 21 went through. Too late")
    expect(phone.locator(".my-chip.pending")).to_have_count(0)
    expect(phone.locator("#hint")).not_to_contain_text(WAITING)


def test_taps_that_have_to_wait_are_shown_as_waiting_and_share_one_action(
    visit: Visit, party: Party
) -> None:
    phone = seated(visit, party, "Gus")
    wire = Interceptor(phone)
    fill_with_waiting_actions(wire)
    for call in (("bet", "field", 1), ("bet", "field", 1), ("ready",), ("ready",)):
        phone.evaluate(SUBMIT_JS, [call])
    expect(phone.locator("#hint")).to_have_text(WAITING)
    assert len(actions_on(wire)) == GUEST_ACTIONS_AHEAD_MAX
    release_results(wire)
    assert wait_for_height(phone)
    sent = actions_on(wire)
    kinds = [type(each) for envelope in sent[-1:] for each in operations_of(envelope)]
    assert (len(sent), kinds) == (GUEST_ACTIONS_AHEAD_MAX + 1, [PlaceBet, PlaceBet, Ready])
    expect(phone.locator("#bet-field .my-chip")).to_have_text("11")
    expect(phone.locator("#hint")).not_to_contain_text(WAITING)


def test_tap_whose_roll_passes_while_it_waits_costs_no_action(
    visit: Visit, own_party: Party
) -> None:
    host, phone = open_betting(visit, own_party), seated(visit, own_party, "Hana")
    wire = Interceptor(phone)
    fill_with_waiting_actions(wire)
    phone.evaluate(SUBMIT_JS, [("bet", "field", 1)])
    play_one_roll(own_party.host, host)
    expect(phone.locator("#history li")).to_have_count(1)
    release_results(wire)
    expect(phone.locator("body > .toast")).to_contain_text("Too late for that roll")
    assert len(actions_on(wire)) == GUEST_ACTIONS_AHEAD_MAX


@pytest.fixture
def hall_phone(
    browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[tuple[Page, Callable[[], None]]]:
    """A seated guest who has the share of one of 5,000, and a function that ends the game."""
    monkeypatch.setattr(guest_budget, "PARTY_GUESTS_MAX", 5_000)
    monkeypatch.setattr(guest_actions, "RESULT_TIMEOUT_SECONDS", 1)
    started: Queue[tuple[GuestHost, trio.lowlevel.TrioToken]] = Queue()
    done = trio.Event()

    async def run() -> None:
        async with hosting_lobby(
            tmp_path / "anna", seconds=5 * TIMEOUT_SECONDS, params=UNTIMED
        ) as host:
            await host.server.open()
            started.put((host, trio.lowlevel.current_trio_token()))
            await done.wait()

    def end_game() -> None:
        trio.from_thread.run(host.table.runtime.submit, [EndGame()], trio_token=loop)

    # Playwright's event loop occupies this thread.
    with ThreadPoolExecutor(1) as thread, browser.new_page(viewport=PHONE) as phone:
        running = thread.submit(trio.run, run)
        host, loop = started.get(timeout=TIMEOUT_SECONDS)
        try:
            port = host.server.address.value.rpartition(":")[2]
            phone.goto(f"http://127.0.0.1:{port}/#invite={host.invite}")
            shows(ask_for_seat(phone, "Ben"), "You’re in, Ben.")
            trio.from_thread.run(host.start_game, trio_token=loop)
            phone.locator("#primary", has_text="on Pass").wait_for()
            yield phone, end_game
        finally:
            loop.run_sync_soon(done.set)
        running.result()


@pytest.mark.long
def test_action_beyond_the_guests_share_waits_until_it_is_final_or_refused(
    hall_phone: tuple[Page, Callable[[], None]],
) -> None:
    def is_not_final(sent: Sent) -> bool:
        return sent.answer is not None and sent.answer.get("code") == "unavailable"

    def tap_and_wait(bets: int) -> None:
        earlier = len(wire.sent("action"))
        phone.evaluate(BET_JS, ["field"] * bets)
        wire.wait_until(lambda: any(map(is_not_final, wire.sent("action")[earlier:])))
        expect(phone.locator("#hint")).to_have_text(WAITING)

    phone, end_game = hall_phone
    wire = Interceptor(phone)
    tap_and_wait(48)
    expect(phone.locator("#bet-field .my-chip.pending")).to_have_text("48")
    expect(phone.locator("#bet-field .my-chip:not(.pending)")).to_have_text("48")
    expect(phone.locator("#hint")).not_to_contain_text(WAITING)
    expect(phone.locator("body > .toast")).to_have_text("48 on Field")

    tap_and_wait(GUEST_ACTION_OPERATIONS_MAX)
    end_game()
    expect(phone.locator("body > .toast")).to_contain_text("The game is over")


def test_owners_tap_may_have_more_operations_than_a_request(visit: Visit, party: Party) -> None:
    host = visit(party.host)
    assert submit(host, [("sit",)])
    place_first_bet(host)
    assert submit(host, [("bet", "field", 1)] * (OPERATIONS_MAX + 1))
    expect(host.locator("#bet-field .my-chip")).to_have_text(str(5 + OPERATIONS_MAX + 1))
