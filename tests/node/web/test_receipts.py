"""What a guest's page signs and verifies when the node that served it answers dishonestly."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
from playwright.sync_api import Page, Route, expect

from tests.node.processes import binary_output, run_checked
from tests.node.web.apps import App
from tests.node.web.conftest import ROLLED_BY_ANNA, Party, Visit
from tests.node.web.interception import Interceptor, Sent
from tests.node.web.phones import VERIFIED, seated, sit_down
from tests.node.web.playing import bet_on_field
from tests.node.web.started_games import Game, game

__all__ = ["game"]

pytestmark = pytest.mark.extended


def test_refused_tap_is_signed_once_and_is_no_receipt_for_the_next(
    visit: Visit, party: Party
) -> None:
    def hold_and_swap(sent: Sent) -> None:
        first = wire.sent("action")[0]
        if sent is first:
            sent.reply([{"height": 0, "refused": "sign it again"}])
        else:
            sent.forward(envelope=first.message["envelope"])

    phone = seated(visit, party, "Ben")
    wire = Interceptor(phone)
    wire.on_sent["action"] = hold_and_swap
    phone.locator("#bet-field").click()
    expect(phone.locator("body > .toast")).to_have_text("Sign it again.")
    assert len(wire.sent("action")) == 1
    phone.locator("#bet-place-6").click()
    expect(phone.locator(".trust")).to_contain_text("Verification failed")
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text("6 on Place 6")
    expect(phone.locator("#sheet")).not_to_contain_text(VERIFIED)


def test_tampered_block_proof_fails_verification_also_after_a_reload(
    visit: Visit, party: Party
) -> None:
    def tamper(sent: Sent) -> None:
        (result,) = sent.result
        result["proof"] = f"{result['proof'][:-1]}{int(result['proof'][-1], 16) ^ 1:x}"
        sent.deliver()

    phone = seated(visit, party, "Cleo")
    wire = Interceptor(phone)
    wire.on_answer["action"] = tamper
    phone.locator("#bet-field").click()
    expect(phone.locator(".trust")).to_contain_text("Verification failed")
    wire.on_answer.clear()
    phone.reload()
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text("Stop playing.")


@pytest.mark.parametrize("blocks_later", [0, 1_000])
def test_receipt_supported_by_the_block_of_an_earlier_bet_fails_verification(
    visit: Visit, party: Party, blocks_later: int
) -> None:
    phone = seated(visit, party, f"Dan {blocks_later}")
    wire = Interceptor(phone)
    bet_on_field(phone, 10)
    results = wire.sent("action")[-1].result
    results[0]["height"] += blocks_later
    wire.on_sent["action"] = lambda sent: sent.reply(results)
    phone.locator("#bet-field").click()
    expect(phone.locator(".trust")).to_contain_text("Verification failed")


def test_page_says_that_it_could_not_check_a_bet_without_signatures_or_without_its_worker(
    visit: Visit, party: Party
) -> None:
    phone = seated(visit, party, "Finn")
    wire = Interceptor(phone)
    wire.on_sent["action"] = lambda sent: sent.reply([{"height": 1, "refused": ""}])
    phone.locator("#bet-field").click()
    expect(phone.locator("body > .toast")).to_contain_text("Not verified")
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text("did not send the signatures for your move")
    expect(phone.locator("#sheet")).not_to_contain_text(VERIFIED)

    wire.on_sent.clear()
    phone.add_init_script("URL.createObjectURL = () => `blob:${location.origin}/missing`")
    phone.reload()
    bet_on_field(phone, 10)
    phone.locator(".trust").click()
    expect(phone.locator("#sheet .body")).to_contain_text("Not verified")


def assert_failed_verify_raises_a_lasting_warning(page: Page) -> None:
    def swap_secrets(route: Route) -> None:
        response = route.fetch(url=route.request.url.replace("rolls/1?", "rolls/2?"))
        route.fulfill(response=response)

    expect(page.locator("#history li")).to_have_count(2)
    page.route("**/rolls/1?*", swap_secrets)
    page.locator("#history li").first.click()
    expect(page.locator(".trust")).to_contain_text("the house here")
    page.get_by_role("button", name="Verify this roll").click()
    expect(page.locator(".verify-result")).to_contain_text("not the roll that the table signed")
    expect(page.locator(".trust")).to_contain_text("Verification failed")
    page.reload()
    expect(page.locator(".trust")).to_contain_text("Verification failed")


def test_failed_verify_of_a_roll_raises_the_warning_also_after_a_reload(
    visit: Visit, game: Game
) -> None:
    """The automatic check passes, because only the sheet asks for these secrets."""
    phone = sit_down(visit, game.party.guest_url, "Kim")
    for _ in range(2):
        game.roll()
    for page in phone, visit(game.party.host):
        assert_failed_verify_raises_a_lasting_warning(page)
        page.goto(f"{page.url.partition('#')[0]}?view=big-screen")
        expect(page.locator("#table-name")).to_contain_text("Stop playing.")


def test_page_says_in_its_own_words_that_a_rolls_secrets_are_missing(
    visit: Visit, game: Game
) -> None:
    replies = [{"error": "✓ It checks out."}, {"proof": "ff"}]
    phone = sit_down(visit, game.party.guest_url, "Jo")
    game.roll()
    for reply in replies:
        phone.route("**/rolls/*", partial(lambda json, route: route.fulfill(json=json), reply))
        phone.locator("#history button").click()
        result = phone.locator(".verify-result")
        expect(result).to_have_text("This roll’s secrets are not available.")
        phone.keyboard.press("Escape")


def test_roll_of_a_sole_validator_gets_no_check_mark_and_verify_says_why(
    visit: Visit, game: Game, tmp_path: Path
) -> None:
    phone = seated(visit, game.party, "Eve")
    game.roll()
    expect(phone.locator("#history li").last).to_have_attribute("title", ROLLED_BY_ANNA)
    expect(phone.locator("#history .verified")).to_have_count(0)
    phone.locator("#history button").click()
    phone.get_by_role("button", name="Verify this roll").click()
    expect(phone.locator(".verify-result")).to_contain_text("cannot show that the roll was fair")
    expect(phone.locator("#sheet")).to_contain_text(ROLLED_BY_ANNA)
    expect(phone.locator("#sheet")).not_to_contain_text("✓")

    data, proof = ("--data", game.anna.data_dir), tmp_path / "proof"
    proof.write_bytes(binary_output("prove", *data, "--roll", 1))
    for target in ((), (proof,)):
        last_line = run_checked("verify", *data, *target)[0].splitlines()[-1]
        assert "cannot show that the dice were fair: Anna's computer made 1 roll alone" in last_line


def test_guest_counts_a_second_validator_once_the_change_is_proved(
    visit: Visit, game: Game, start_app: Callable[[str], App]
) -> None:
    phone = sit_down(visit, game.party.guest_url, "Ben")
    expect(phone.locator(".trust")).to_contain_text("Anna is the house here")
    start_app("Carl").call("app/join", {"nickname": "Carl", "link": game.link})
    (request,) = game.anna.wait_for_view(lambda view: view["join_requests"])["join_requests"]
    game.anna.call(f"requests/{request['id']}/approve", {})
    expect(phone.locator(".trust")).to_contain_text("2 of 2 computers connected")
