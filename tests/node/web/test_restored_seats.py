"""A phone that has lost its key takes its seat back, in a browser, under each rules version."""

import json
import re

import pytest
from msgspec.structs import replace
from playwright.sync_api import expect

from node.game.versions import KNOWN_RULES
from tests.harness.unattended import SHORT_MATCH, unattended_server
from tests.node.processes import run_checked
from tests.node.web.conftest import (
    GUEST_INVITES,
    UNTIMED,
    single_node_table,
    start_guest_server,
)
from tests.node.web.phones import ask_for_seat, ask_to_restore, wait_for_seat

pytestmark = [pytest.mark.extended, pytest.mark.page_modules, pytest.mark.slow]

TURNS_MAX = 1_000
GAME_JS = "(path) => import('/lib/store.js').then(({ game }) => game.view[path])"
PLAY_JS = """async (bets) => {
  const { op, submit } = await import("/game/operations.js");
  const { game } = await import("/lib/store.js");
  const missing = Object.entries(bets).filter(([name]) => !game.myBets[name]);
  const isOpening = Object.keys(bets).length > 0;
  if (game.rolling || (isOpening && game.point)) return;
  if (missing.length) await submit(missing.map(([name, chips]) => op.bet(name, chips)));
  else if (!game.shooter?.me) await submit([op.ready()]);
  else if (!isOpening || game.players.every((each) => each.bets.length)) await submit([op.roll()]);
}"""
BET_JS = """(bets) => import("/game/operations.js").then(({ op, submit }) =>
  submit(Object.entries(bets).map(([name, chips]) => op.bet(name, chips))))"""
LEAVE_JS = "import('/game/operations.js').then(({ op, submit }) => submit([op.leave()]))"
RECORD_HINTS_JS = """() => {
  window.hints = new Set();
  const record = () => hints.add(document.querySelector("#hint")?.textContent ?? "");
  new MutationObserver(record).observe(document.body, { childList: true, subtree: true });
}"""


def move_seat(host):
    host.get_by_role("button", name="Restore seat").click()
    host.get_by_role("button", name="Move seat").click()


def play_until(is_done, *turns):
    """Let the pages take turns. One with bets makes them before each roll, and stops at a point."""
    for _ in range(TURNS_MAX):
        for page, bets in turns:
            if is_done():
                return
            page.evaluate(PLAY_JS, bets)
            page.wait_for_timeout(100)
    pytest.fail(f"the game is stuck at: {page.locator('body').inner_text()}")


@pytest.mark.parametrize("version", KNOWN_RULES)
def test_seat_restored_in_the_finale_shows_its_bet_and_its_place(visit, tmp_path, version):
    params = replace(UNTIMED, version=KNOWN_RULES.index(version) + 1, hands=1, betting_min_ms=0)
    with single_node_table(tmp_path / "anna", params, "join", "--admit-all") as (address, _):
        url = start_guest_server(address)
        link = f"{url}#invite={GUEST_INVITES[url]}"
        host = visit(address)
        host.evaluate(LEAVE_JS)
        wait_for_seat(lost := ask_for_seat(visit(link), "Gina"))
        wait_for_seat(rival := ask_for_seat(visit(link), "Hugo"))
        ask_to_restore(phone := visit(link), "Gina")
        turns = (rival, {"dont": 5}), (lost, {"pass": 5, "dont": 5})
        play_until(lambda: lost.evaluate(GAME_JS, "board")[0], *turns)
        rival.evaluate(RECORD_HINTS_JS)
        move_seat(host)
        wait_for_seat(phone)
        expect(phone.locator("[id^=bet-buy] .my-chip")).to_have_text("5")
        expect(phone.locator("[id^=bet-lay] .my-chip")).to_have_text(["5"] * (version > 19))
        players = phone.evaluate(GAME_JS, "players")
        assert players[phone.evaluate(GAME_JS, "shooter")]["name"] == (
            "Gina" if version > 19 else "Hugo"
        )
        play_until(lambda: phone.evaluate(GAME_JS, "ended"), (rival, {}), (phone, {}))
        nets = {each["name"]: each["net"] for each in rival.evaluate(GAME_JS, "players")}
        has_won = nets["Gina"] > nets["Hugo"]
        place = "1st" if nets["Gina"] >= nets["Hugo"] else "2nd"
        expect(phone.locator(".summary")).to_contain_text(place)
        expect(phone.locator("#results.victory .sole-winner")).to_have_count(int(has_won))
        assert not any(re.search(r"\bleft\b", hint) for hint in rival.evaluate("[...hints]"))
        for page in phone, lost:
            assert not page.evaluate(
                "import('/lib/store.js').then((m) => m.game.verificationFailed)"
            )


def test_felt_keeps_every_kind_of_bet_and_one_of_them_is_proved(visit, own_party, tmp_path):
    host, link = (
        visit(own_party.host),
        f"{own_party.guest_url}#invite={GUEST_INVITES[own_party.guest_url]}",
    )
    host.evaluate(LEAVE_JS)
    wait_for_seat(lost := ask_for_seat(visit(link), "Gina"))
    play_until(lambda: lost.evaluate(GAME_JS, "board")[0], (lost, {"pass": 10, "dont": 5}))
    bets = {"odds": 10, "come": 5, "dontcome": 5, "place 6": 6, "hard 8": 5, "field": 5}
    lost.evaluate(BET_JS, bets)
    expect(lost.locator("#bet-field .my-chip")).to_have_text("5")
    chips, stack = (
        lost.locator(".my-chip").all_inner_texts(),
        lost.locator(".stack strong").inner_text(),
    )
    ask_to_restore(phone := visit(link), "Gina")
    move_seat(host)
    expect(phone.locator(".my-chip")).to_have_text(chips, use_inner_text=True)
    expect(phone.locator(".stack strong")).to_have_text(stack)
    rolls = phone.evaluate(GAME_JS, "rolls")
    play_until(lambda: phone.evaluate(GAME_JS, "rolls") > rolls, (phone, {}))
    data, proof = ("--data", tmp_path / "anna"), tmp_path / "proof"
    field = run_checked("prove", "--list", *data)[0].splitlines()[-1].split()[0]
    run_checked("prove", "--bet", field, "--out", proof, *data)
    bet = json.loads(run_checked("verify", "--json", proof, *data)[0])["bet"]
    assert (bet["player"], bet["came_down"], abs(bet["won"]) >= 5) == ("Gina", False, True)


def test_unattended_server_says_that_it_cannot_restore_a_seat(visit, tmp_path):
    waits_ms = {"phone_start.COUNTDOWN_MS": 0}
    with unattended_server(tmp_path / "server", *SHORT_MATCH, waits_ms=waits_ms) as server:
        wait_for_seat(ask_for_seat(visit(server.link), "Cleo"))
        phone = ask_for_seat(visit(server.link), "Cleo")
        expect(phone.get_by_role("alert")).to_contain_text("this server cannot restore your seat")
        expect(phone.get_by_role("button", name="ask the table")).to_have_count(0)
