"""Browser tests of basic play, from the first bet to a verified payout."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, expect

from consensus.beacon.block_items import recompute_seed
from node.game.craps.rules import load_rules
from node.game.rules import derive_roll
from tests.node.web.conftest import (
    UNTIMED,
    Visit,
    single_node_table,
    start_guest_server,
)
from tests.node.web.interception import Interceptor, Sent
from tests.node.web.playing import TAP_ALL_JS, sit, stack
from tests.node.web.staged_tables import FULL_TABLE, Open, send, show
from tests.node.web.started_games import Game, game

__all__ = ["game", "show"]

pytestmark = pytest.mark.extended


def test_player_bets_rolls_and_verifies_the_roll(page: Page) -> None:
    page.emulate_media(reduced_motion="no-preference")  # The other tests turn animations off.
    sit(page)
    primary, dice = page.locator("#primary"), page.locator("#history li")
    before, rolls = stack(page), dice.count()
    wire = Interceptor(page)
    expect(primary).to_be_enabled()
    # The first tap bets 5 on Pass. The second would roll, but the tap guard ignores it.
    page.evaluate(TAP_ALL_JS, ["#primary", "#primary", "#bet-field"])
    for bet in ("pass", "field"):
        chip = page.locator(f"#bet-{bet} .my-chip")
        expect(chip).to_have_text("5")
        expect(chip).not_to_have_class(re.compile("pending"))
    operations = [each for sent in wire.sent("operations") for each in sent.message["operations"]]
    assert {operation["op"] for operation in operations} == {"bet"}
    expect(page.locator(".stack strong")).to_have_text(f"{before - 10:,}")
    expect(primary).to_contain_text("Roll the dice")
    # The proof of a new roll must arrive with the state.
    wire.on_sent["payout_proof"] = Sent.refuse
    primary.click()
    expect(dice).to_have_count(rolls + 1)
    # The page itself has verified the dice and its payout against the signatures.
    expect(dice.last).to_have_attribute("title", "Rolled by your computer")
    expect(page.locator("#history .verified")).to_have_count(0)  # Anna could have chosen them.

    page.locator(".trust").click()
    expect(page.locator("#sheet")).to_contain_text("You’re the house here.")
    page.get_by_role("button", name="Verify this roll").click()
    expect(page.locator(".verify-result")).to_contain_text("the house made it")


def test_owner_page_says_to_restart_when_server_stays_unreachable(page: Page) -> None:
    sit(page)
    expect(page.locator(".trust")).to_contain_text("You’re the house here")
    page.clock.install()
    page.reload()
    page.locator("#primary").wait_for()
    page.context.set_offline(offline=True)
    page.clock.run_for(30_000)
    expect(page.locator("#headline")).to_have_text("BitCraps is not responding.")
    expect(page.locator("#primary")).to_contain_text("Not connected")
    expect(page.locator(".trust")).to_have_count(0)


def test_forged_roll_proof_with_same_dice_fails_verification(visit: Visit, game: Game) -> None:
    rules = load_rules(b"")
    assert not isinstance(rules, str)

    def tamper(sent: Sent) -> None:
        (reply,) = sent.result["proof"]["rolls"]
        dice, proof = tuple(reply["dice"]), bytes.fromhex(reply["proof"])
        last = len(proof) - 1
        candidates = (
            proof[:offset] + bytes((proof[offset] ^ bits,)) + proof[offset + 1 :]
            for offset in range(last, last - 32, -1)  # the bytes of the last secret
            for bits in range(1, 256)
        )
        forged = next(
            candidate
            for candidate in candidates
            if derive_roll(rules, recompute_seed(candidate), reply["session"], reply["number"])[1]
            == dice
        )
        reply["proof"] = forged.hex()
        sent.deliver()

    for _ in range(2):
        game.roll()
    page = visit(game.anna.link)
    Interceptor(page).on_answer["payout_proof"] = tamper
    page.reload()  # After a reload the page requests all roll proofs except the latest.
    expect(page.locator(".trust")).to_contain_text("Verification failed")


def test_roll_sheet_survives_the_end_of_its_session(show: Open) -> None:
    page = show(FULL_TABLE)
    page.locator("#history button").click()
    expect(page.locator("#sheet")).to_contain_text("Where these dice came from")
    players = tuple(replace(each, seated=False, bets=()) for each in FULL_TABLE.players)
    finished = replace(
        FULL_TABLE, session=-1, shooter=-1, board=(), players=players, rolls=0, recent_rolls=()
    )
    send(page, finished)
    expect(page.locator("#sheet")).not_to_contain_text("Where these dice came from")


def test_players_see_that_a_table_has_several_sets_of_dice_before_they_sit_down(
    tmp_path: Path, visit: Visit
) -> None:
    params = replace(UNTIMED, max_sessions=100)
    with single_node_table(tmp_path / "anna", params, "join") as (address, _):
        page, phone = visit(address), visit(start_guest_server(address))
        expect(phone.locator(".rules")).to_contain_text("Up to 100 sets of dice")
        expect(page.locator("#status")).to_contain_text("This table has several sets of dice.")
        sit(page)
        expect(page.locator("#status")).not_to_contain_text("sets of dice")
