"""A page shows, verifies and saves the rolls that its node has only on its disk."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

import pytest
import trio
from msgspec.structs import asdict, replace
from playwright.sync_api import Browser, Page, expect

from consensus.encoding import encode
from consensus.protocol.messages import VoteKind
from node.replica.state import ChainState
from node.storage.app_settings import update_app_settings
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from node.web.state.proofs import stored_payout
from node.web.state.stored_rolls import StoredRolls
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_ports
from tests.node.moving_game import ANNA, BEN, CARLA, KEYS, NAMES, MovingGame, game_with_download
from tests.node.web.apps import LISTEN, App, roll_once, start_together
from tests.node.web.conftest import (
    GUEST_INVITES,
    Visit,
    play_one_roll,
    read_page_url,
    start_guest_server,
    start_node,
)
from tests.node.web.interception import Interceptor, Sent
from tests.node.web.phones import ask_for_seat, open_phone, wait_for_seat
from tests.node.web.playing import save_proof

pytestmark = pytest.mark.extended
VERIFIED = "Verified on this device"
READ_JS = """async ([descriptor, proof, block]) => {
  const { decode } = await import("/verify/cbor.js");
  const { readRolls } = await import("/verify/finality.js");
  const { verifyOrigin } = await import("/verify/lineage.js");
  const { fromHex } = await import("/verify/proof.js");
  try {
    const earlier = verifyOrigin(fromHex(descriptor), proof);
    if (!earlier) return "unknown table";
    const { epochs, origin } = earlier;
    const rolls = readRolls(epochs[0], decode(fromHex(block)), { slot: -1 }, origin);
    return `${rolls.length} roll`;
  } catch (error) {
    return error.message;
  }
}"""


@contextmanager
def node_of(game: MovingGame, root: Path, host: int) -> Iterator[str]:
    """Run one node on what it has stored of a simulated game, and yield its page's URL."""
    data_dir = DataDir(root)
    write_config(data_dir, NAMES[host], LISTEN)
    update_app_settings(data_dir, guest_port=free_ports(1)[0])
    create_keys(data_dir.identity, master=KEYS[host].master)
    node = start_node("play", "--page", "--data", game.write_for_node(root, host))
    try:
        yield read_page_url(node)
    finally:
        node.terminate()
        node.communicate(timeout=TIMEOUT_SECONDS)


def open_first_of_two_rolls(page: Page) -> None:
    page.locator("#history button").click()
    page.get_by_role("button", name="Earlier").click()
    expect(page.locator("#sheet-title")).to_contain_text("Roll 1")


def test_early_roll_has_its_payouts_mark_and_proof_after_a_crash(
    visit: Visit, start_app: Callable[[str], App], tmp_path: Path
) -> None:
    anna, carl = start_app("Anna"), start_app("Carl")
    start_together(anna, carl)
    for _ in range(2):
        roll_once({anna: {"field": 5}, carl: {"field": 10}})
    guest_url = start_guest_server(anna.link)
    phone = visit(f"{guest_url}#invite={GUEST_INVITES[guest_url]}")
    wait_for_seat(ask_for_seat(phone, "Ben"))
    phone.goto("about:blank")
    carl.kill()  # No block follows the restart, so all proofs have to come from the disk.
    anna.kill()
    anna.start()
    anna.wait_for_stage("table")
    phone.goto(start_guest_server(anna.link))
    for page in visit(anna.link), phone:
        expect(page.locator("#history li.verified")).to_have_count(2)
        open_first_of_two_rolls(page)
        expect(page.locator(".payouts")).to_contain_text(re.compile(r"Carl.*Field [+−]\d"))
        assert save_proof(page, tmp_path)["rolls"][0]["number"] == 1


def test_rolls_around_a_download_are_shown_or_said_to_be_skipped(
    visit: Visit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with node_of(game_with_download(monkeypatch), tmp_path / "carla", CARLA) as address:
        page = visit(address)
        sheet = page.locator("#sheet")
        page.locator("#history button").click()
        for number in 8, 4, 2, 1:  # The validators have changed after the first.
            page.get_by_label("Go to roll number").fill(str(number))
            page.keyboard.press("Enter")
            expect(page.locator("#sheet-title")).to_contain_text(f"Roll {number}")
            if number == 4:
                expect(sheet).to_contain_text("Your computer skipped this roll")
                expect(sheet).to_contain_text(re.compile("stayed at the table: .*anna.* and .*ben"))
                expect(page.get_by_role("button", name="Save proof")).to_have_count(0)
                continue
            expect(sheet).to_contain_text(VERIFIED)
            expect(page.locator(".payouts")).to_contain_text(re.compile(r"You: .*Field [+−]\d"))
            assert save_proof(page, tmp_path)["rolls"][0]["number"] == number


def test_owner_waits_for_a_slow_disk_and_is_not_told_that_their_computer_sent_nothing(
    browser: Browser, tmp_path: Path
) -> None:
    game = MovingGame()
    game.play(2, ANNA, BEN)
    with node_of(game, tmp_path / "ben", BEN) as address, open_phone(browser) as page:
        wire = Interceptor(page)
        wire.on_sent["payout_proof"] = Sent.refuse
        page.goto(address)
        expect(page.locator("#history .unchecked")).to_have_count(2)
        page.locator("#history button").click()
        expect(page.locator(".roll-result")).to_contain_text("this page could not check")
        wire.on_sent.clear()
        page.get_by_role("button", name="Earlier").click()
        expect(page.locator("#history li").first).to_have_class(re.compile("verified"))
        busy = {"error": "still reading", "code": "unavailable"}
        page.route("**/proof?*", lambda route: route.fulfill(json=busy, status=503), times=1)
        assert save_proof(page, tmp_path)["rolls"][0]["number"] == 1


@pytest.mark.parametrize(
    ("kind", "when", "text"),
    [
        pytest.param(VoteKind.FINALIZE, lambda _state: False, VERIFIED, id="final"),
        pytest.param(VoteKind.FINALIZE, lambda state: state.rolls, VERIFIED, id="only notarized"),
        pytest.param(
            VoteKind.NOTARIZE, lambda state: state.closed, "being continued", id="by the move"
        ),
    ],
)
def test_roll_from_before_two_continues_is_checked_and_saved(
    visit: Visit, tmp_path: Path, kind: VoteKind, when: Callable[[ChainState], object], text: str
) -> None:
    first = MovingGame()
    first.lose_votes(kind, when)
    first.roll()
    second = first.move(BEN, CARLA)
    second.play(1, BEN, CARLA)
    with node_of(last := second.move(BEN, CARLA), tmp_path / "ben", BEN) as address:
        page = visit(address)
        open_first_of_two_rolls(page)
        expect(page.locator("#sheet")).to_contain_text(text)
        assert save_proof(page, tmp_path)["table_id"] == last.table.chain_id.hex()


def test_page_accepts_only_the_blocks_that_a_continue_has_carried_on(
    static_page: Page, tmp_path: Path
) -> None:
    first = MovingGame()
    stale = first.checkpoint()
    first.play(1, ANNA, BEN, CARLA)
    honest, other = first.move(BEN), first.move(BEN, checkpoint=stale)
    stored = StoredRolls(DataDir(honest.write(tmp_path)).require_current(), honest.table)
    session = first.replicas[BEN].final.game.sessions[0]
    reply = stored_payout(trio.run(stored.roll, session.serial, 1, nullcontext), -1)
    assert reply.proof is not None
    assert reply.origin is not None
    early = replace(reply.origin, header=stale.proof.header.hex())
    cases = [
        (honest, reply.origin, "1 roll"),
        (honest, replace(reply.origin, header=""), "left that table at another block"),
        (other, reply.origin, "left that table at another block"),
        (other, early, "was not carried to the next table"),
        (first, reply.origin, "unknown table"),
    ]
    for game, origin, expected in cases:
        arguments = encode(game.table.descriptor).hex(), asdict(origin), reply.proof.block
        assert expected in static_page.evaluate(READ_JS, arguments)


def test_practice_roll_is_saved(
    visit: Visit, start_app: Callable[[str], App], tmp_path: Path
) -> None:
    anna = start_app("Anna")
    anna.call("app/practice", {"nickname": "Anna"})
    anna.wait_for_stage("table")
    page = visit(anna.link)
    play_one_roll(anna.link, page)
    page.locator("#open-players").click()
    page.locator("#table-trust").click()
    page.get_by_role("button", name="Rolls and proofs").click()
    assert save_proof(page, tmp_path)["table"] == "Practice"
