"""The page's checks and proofs at a real node, where a test has to call the page's modules.

Such a page takes longer to load, so the tests that only click are in test_receipts.py.
"""

from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import expect

from node.group.admission.credentials import pass_digest
from node.storage.keystore import verify_link_signature
from tests.node.web.apps import roll_once
from tests.node.web.conftest import Party, Visit
from tests.node.web.interception import Interceptor
from tests.node.web.phones import seated, sit_down
from tests.node.web.playing import place_first_bet
from tests.node.web.started_games import Game, game

__all__ = ["game"]

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]

VERDICTS_JS = """async () => {
  const { request } = await import("/net/api.js");
  const { verifyRoll } = await import("/game/proofs.js");
  const state = await request("GET", "table");
  const roll = { ...state.view.recent_rolls.at(-1), game: state.game };
  const check = async (payouts) => (await verifyRoll(state, { ...roll, payouts })).isValid;
  return [await check(roll.payouts), await check([])];
}"""
"""Verifies the last roll with its payouts, and without them."""


def test_roll_reported_without_its_payouts_fails_verification(visit: Visit, game: Game) -> None:
    roll_once({game.anna: {"field": 100}})  # Whatever the dice show, Anna's stack changes.
    page = visit(game.anna.link)
    expect(page.locator("#history li")).to_have_count(1)
    assert page.evaluate(VERDICTS_JS) == [True, False]


def test_state_from_before_the_guest_joined_raises_no_alarm_about_a_bet(
    visit: Visit, party: Party
) -> None:
    """A fallback that is catching up can send such a state, and then the result."""
    script = """async () => {
      const { op, submit } = await import("/game/operations.js");
      const { operationValidity } = (await import("/game/checks.js")).checks;
      const store = await import("/lib/store.js");
      const bet = op.bet("field", 5);
      await submit([bet]);
      store.setGame({ ...store.game, view: { ...store.game.view, me: -1 } });
      while (!operationValidity.has(bet)) await new Promise(requestAnimationFrame);
      return operationValidity.get(bet);
    }"""
    assert seated(visit, party, "Ida").evaluate(script) is True


def test_failure_is_stored_although_the_previous_tables_warning_is_still_shown(
    visit: Visit, party: Party
) -> None:
    script = """async () => {
      (await import("/lib/store.js")).game.verificationFailed = true;
      (await import("/game/failure.js")).reportFailedCheck();
    }"""
    phone = sit_down(visit, party.guest_url, "Lea")
    phone.evaluate(script)
    phone.reload()
    expect(phone.locator(".trust")).to_contain_text("Verification failed")


def test_page_proves_its_seat_to_the_server(visit: Visit, party: Party) -> None:
    phone = sit_down(visit, party.guest_url, "Gus")
    wire = Interceptor(phone)
    phone.reload()
    place_first_bet(phone)
    with phone.expect_request("**/players*") as sent:
        phone.evaluate("import('/net/api.js').then((api) => api.request('GET', 'players'))")
    url, hello = urlsplit(sent.value.url), wire.sent("hello")[-1]
    assert hello.url == f"ws://{url.netloc}/api/v1/live"
    for proof in map(bytes.fromhex, (hello.message["pass"], parse_qs(url.query)["pass"][0])):
        assert verify_link_signature(proof[:32], pass_digest(url.netloc), proof[32:])
