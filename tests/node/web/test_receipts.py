"""What a guest's page signs and verifies when the node that served it answers dishonestly."""

from collections.abc import Callable
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import Route, expect

from node.group.credentials import pass_digest
from node.storage.keystore import verify_link_signature
from tests.node.processes import binary_output, run_checked
from tests.node.web.apps import App, start_together
from tests.node.web.conftest import ROLLED_BY_ANNA, Party, Visit, play_one_roll
from tests.node.web.interception import Interceptor, Sent
from tests.node.web.phones import VERIFIED, ask_for_seat, seated
from tests.node.web.playing import bet_on_field

pytestmark = [pytest.mark.extended, pytest.mark.page_modules]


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


def test_page_says_that_it_could_not_check_a_bet(visit: Visit, party: Party) -> None:
    phone = seated(visit, party, "Finn")
    Interceptor(phone).on_sent["action"] = lambda sent: sent.reply([{"height": 1, "refused": ""}])
    phone.locator("#bet-field").click()
    expect(phone.locator("body > .toast")).to_contain_text("Not verified")
    phone.locator(".trust").click()
    expect(phone.locator("#sheet")).to_contain_text("did not send the signatures for your move")
    expect(phone.locator("#sheet")).not_to_contain_text(VERIFIED)


def test_page_whose_worker_cannot_run_says_that_it_could_not_check(
    visit: Visit, party: Party
) -> None:
    phone = seated(visit, party, "Hana")
    phone.add_init_script("URL.createObjectURL = () => `blob:${location.origin}/missing`")
    phone.reload()
    bet_on_field(phone, 10)
    phone.locator(".trust").click()
    expect(phone.locator("#sheet .body")).to_contain_text("Not verified")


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


@pytest.mark.parametrize("viewer", ["guest", "owner"])
def test_failed_verify_of_a_roll_raises_the_warning_also_after_a_reload(
    visit: Visit, own_party: Party, viewer: str
) -> None:
    """The automatic check passes, because only the sheet asks for these secrets."""

    def swap_secrets(route: Route) -> None:
        response = route.fetch(url=route.request.url.replace("rolls/1?", "rolls/2?"))
        route.fulfill(response=response)

    phone = seated(visit, own_party, "Kim")
    for _ in range(2):
        play_one_roll(own_party.guest_url, phone)
    page = phone if viewer == "guest" else visit(own_party.host)
    page.route("**/rolls/1?*", swap_secrets)
    page.locator("#history li").first.click()
    expect(page.locator(".trust")).to_contain_text("is the house here")
    page.get_by_role("button", name="Verify this roll").click()
    expect(page.locator(".verify-result")).to_contain_text("not the roll that the table signed")
    expect(page.locator(".trust")).to_contain_text("Verification failed")
    page.reload()
    expect(page.locator(".trust")).to_contain_text("Verification failed")
    page.goto(f"{page.url.partition('#')[0]}?view=big-screen")
    expect(page.locator("#table-name")).to_contain_text("Stop playing.")


def test_failure_is_stored_although_the_previous_tables_warning_is_still_shown(
    visit: Visit, party: Party
) -> None:
    script = """async () => {
      (await import("/lib/store.js")).game.verificationFailed = true;
      (await import("/game/failure.js")).reportFailedCheck();
    }"""
    phone = seated(visit, party, "Lea")
    phone.evaluate(script)
    phone.reload()
    expect(phone.locator(".trust")).to_contain_text("Verification failed")


@pytest.mark.parametrize("reply", [{"error": "✓ It checks out."}, {"proof": "ff"}])
def test_page_says_in_its_own_words_that_a_rolls_secrets_are_missing(
    visit: Visit, own_party: Party, reply: dict[str, str]
) -> None:
    phone = seated(visit, own_party, "Jo")
    play_one_roll(own_party.guest_url, phone)
    phone.route("**/rolls/*", lambda route: route.fulfill(json=reply))
    phone.locator("#history button").click()
    expect(phone.locator(".verify-result")).to_have_text("This roll’s secrets are not available.")


def test_page_proves_its_seat_to_the_server(visit: Visit, party: Party) -> None:
    phone = seated(visit, party, "Gus")
    wire = Interceptor(phone)
    phone.reload()
    bet_on_field(phone, 10)
    with phone.expect_request("**/players*") as sent:
        phone.evaluate("import('/net/api.js').then((api) => api.request('GET', 'players'))")
    url, hello = urlsplit(sent.value.url), wire.sent("hello")[-1]
    assert hello.url == f"ws://{url.netloc}/api/v1/live"
    for proof in map(bytes.fromhex, (hello.message["pass"], parse_qs(url.query)["pass"][0])):
        assert verify_link_signature(proof[:32], pass_digest(url.netloc), proof[32:])


def test_roll_of_a_sole_validator_gets_no_check_mark_and_verify_says_why(
    visit: Visit, own_party: Party, tmp_path: Path
) -> None:
    phone = seated(visit, own_party, "Eve")
    play_one_roll(own_party.guest_url, phone)
    expect(phone.locator("#history li").last).to_have_attribute("title", ROLLED_BY_ANNA)
    expect(phone.locator("#history .verified")).to_have_count(0)
    phone.locator("#history button").click()
    phone.get_by_role("button", name="Verify this roll").click()
    expect(phone.locator(".verify-result")).to_contain_text("cannot show that the roll was fair")
    expect(phone.locator("#sheet")).to_contain_text(ROLLED_BY_ANNA)
    expect(phone.locator("#sheet")).not_to_contain_text("✓")

    data, proof = ("--data", tmp_path / "anna"), tmp_path / "proof"
    proof.write_bytes(binary_output("prove", *data, "--roll", 1))
    for target in ((), (proof,)):
        last_line = run_checked("verify", *data, *target)[0].splitlines()[-1]
        assert "cannot show that the dice were fair: Anna's computer made 1 roll alone" in last_line


@pytest.mark.long
def test_guest_counts_a_second_validator_once_the_change_is_proved(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    def approve() -> None:
        (request,) = anna.wait_for_view(lambda view: view["join_requests"])["join_requests"]
        anna.call(f"requests/{request['id']}/approve", {})

    anna, carl = start_app("Anna"), start_app("Carl")
    link = start_together(anna)
    anna.wait_for_stage("table")
    phone = ask_for_seat(visit(link), "Ben")
    expect(phone.locator(".trust")).to_contain_text("Anna is the house here")
    carl.call("app/join", {"nickname": "Carl", "link": link})
    approve()
    anna.wait_for_view(lambda view: len(view["validator_slots"]) == 2)
    expect(phone.locator(".trust")).to_contain_text("2 of 2 computers online")
