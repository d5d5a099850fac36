"""What an unmodified page from the static site signs and shows for a node that lies to it."""

import json
import math
import re
from base64 import b64decode
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from queue import Queue
from typing import Any, override

import pytest
import trio
from msgspec.structs import replace
from playwright.sync_api import Browser, Locator, Page, StorageState, expect

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from node.game.craps.bets import CrapsBet
from node.game.craps.params import CrapsParams
from node.game.operations import PlaceBet, PlaceBets, Ready
from node.network.site_link import site_link
from node.replica.mempool import ActionBody
from node.storage.internet import InternetOptions
from node.web.guests.server import GuestServer
from node.web.http.channel import Channel, Message, Piece, text_of
from node.web.http.server import HttpRequest, Identify, Response, Upgrade
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.servers import Authority, running_mosquitto
from tests.node.web.conftest import UNTIMED
from tests.node.web.guest_host import GuestHost, hosting_lobby
from tests.node.web.pages import shows
from tests.node.web.phones import VERIFIED, ask_for_seat, open_phone
from tests.node.web.playing import bet_on_field
from tests.node.web.sites import serving_site

pytestmark = [pytest.mark.extended, pytest.mark.page_modules, pytest.mark.needs("servers")]

HONEST_API = GuestServer.handle_api
ROLLED = re.compile(r"^Rolled by")
Forge = Callable[[Any], object]


class Liar:
    """The modified part of the host's node, and Ben's page, which reaches it through a broker.

    Attributes:
        replies: The false reply to each kind of request, such as "action".
        requests: The requests that got a false reply.
    """

    def __init__(self, page: Page) -> None:
        self.page = page
        self.replies: dict[str, object] = {}
        self.requests: Queue[dict[str, Any]] = Queue()
        self._lie: tuple[int, Forge] = (0, lambda _state: None)

    async def answer(self, server: GuestServer, request: HttpRequest) -> Response | Upgrade:
        honest = await HONEST_API(server, request)
        if isinstance(honest, Response):
            return honest

        async def serve(channel: Channel, identify: Identify) -> None:
            lying = LyingChannel(channel, self)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._send_states, server, request, lying)
                await honest.serve(lying, identify)
                nursery.cancel_scope.cancel()

        return Upgrade(serve)

    async def _send_states(
        self, server: GuestServer, request: HttpRequest, channel: LyingChannel
    ) -> None:
        """Send a false state for each true one, and for each new lie."""
        page, told = self.page, None
        await channel.is_at_table.wait()
        while page is self.page:  # A closed page would use up the node's share of the broker.
            due = key, _, (number, forge) = channel.key, channel.withheld, self._lie
            if due != told and not channel.inner.is_behind:
                get_table = replace(request, path="/api/v1/table", query=f"as={key}")
                response = await HONEST_API(server, get_table)
                assert isinstance(response, Response)
                if response.status == 200:
                    state, told = json.loads(response.body), due
                    state["view"]["table"] = f"Lie {number}"
                    forge(state)
                    channel.forge(type="table", patch=state, reset=True, key=key)
            await trio.sleep(0.02)

    def start_over(self, page: Page) -> None:
        """Tell the truth again, to another page."""
        self.page, self.replies, self.requests = page, {}, Queue()
        self.begin(lambda _state: None)

    def begin(self, forge: Forge) -> None:
        """Change every state from now on."""
        self._lie = (self._lie[0] + 1, forge)

    def tell(self, forge: Forge, shown: str = "") -> None:
        """Begin a lie, and wait until the page shows it. `shown` is its false table name."""
        self.begin(forge)
        expect(self.page.locator("#bar")).to_contain_text(shown or f"Lie {self._lie[0]}")

    def signed_by(self, button: Locator) -> object:
        """Tap a button, and return the operation of the next action that the page has signed."""
        button.click()
        envelope = parse_envelope(b64decode(self.requests.get(timeout=TIMEOUT_SECONDS)["envelope"]))
        (operation,) = decode_as(envelope.payload, ActionBody).operations
        expect(self.page.locator(".my-chip.pending")).to_have_count(0)
        return operation


class LyingChannel(Channel):
    """Withholds a node's true states from the page, and gives the liar's replies."""

    def __init__(self, inner: Channel, liar: Liar) -> None:
        super().__init__(inner.ticket)
        self.inner, self._liar = inner, liar
        self.key = ""
        self.withheld = 0
        self.is_at_table = trio.Event()

    def forge(self, **message: object) -> None:
        self.inner.send((Piece(json.dumps(message).encode()),))

    @override
    def _buffered_bytes(self) -> int:
        return 0

    @property
    @override
    def is_behind(self) -> bool:
        return False

    @override
    def send(self, message: Message) -> None:
        if json.loads(text_of(message))["type"] == "table":
            self.withheld += 1
            self.is_at_table.set()
        else:
            self.inner.send(message)

    @override
    async def receive(self) -> bytes:
        while True:
            request = json.loads(text := await self.inner.receive())
            self.key = request.get("key", self.key)
            if request["type"] not in self._liar.replies:
                return text
            self._liar.requests.put(request)
            self.forge(type="reply", id=request["id"], result=self._liar.replies[request["type"]])


@pytest.fixture(scope="module")
def internet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InternetOptions]:
    """A broker and a site."""
    directory = tmp_path_factory.mktemp("internet")
    authority = Authority(directory / "authority")
    with (
        pytest.MonkeyPatch.context() as patch,
        running_mosquitto(authority) as broker,
        serving_site(authority, directory / "www") as site,
    ):
        patch.setenv("SSL_CERT_FILE", str(authority.file))
        yield InternetOptions(enabled=True, relays=(broker.url,), site=site)


@contextmanager
def lying_table(phone: Page, internet: InternetOptions, directory: Path) -> Iterator[Liar]:
    """Seat Ben at a table whose only node has not lied yet."""
    liar, done = Liar(phone), trio.Event()
    started: Queue[tuple[GuestHost, str, trio.lowlevel.TrioToken]] = Queue()

    async def run() -> None:
        async with hosting_lobby(directory, internet, math.inf, UNTIMED) as host:
            driver = await host.node.driver()
            link = site_link(driver.group.internet, driver.group.identity, driver.group.secret)
            started.put((host, link, trio.lowlevel.current_trio_token()))
            await done.wait()

    # Playwright's event loop occupies this thread.
    with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(1) as thread:
        patch.setattr(GuestServer, "handle_api", lambda *arguments: liar.answer(*arguments))  # noqa: PLW0108  (it must bind)
        running = thread.submit(trio.run, run)
        host, link, loop = started.get(timeout=TIMEOUT_SECONDS)
        try:
            phone.goto(link)
            shows(ask_for_seat(phone, "Ben"), "You’re in, Ben.")
            trio.from_thread.run(host.start_game, trio_token=loop)
            phone.locator("#primary", has_text="on Pass").wait_for()
            yield liar
        finally:
            loop.run_sync_soon(done.set)
        running.result()


@pytest.fixture
def first_liar(browser: Browser, internet: InternetOptions, tmp_path: Path) -> Iterator[Liar]:
    """A new table before its first roll."""
    with open_phone(browser) as phone, lying_table(phone, internet, tmp_path / "anna") as liar:
        yield liar


@pytest.fixture(scope="module")
def rolled_table(
    browser: Browser, internet: InternetOptions, data_dir: Path
) -> Iterator[tuple[Liar, str, StorageState]]:
    """A table at which Ben has rolled once, the link to it, and what his browser has stored."""
    with open_phone(browser) as phone, lying_table(phone, internet, data_dir) as liar:
        link = phone.url
        phone.locator("#primary", has_text="on Pass").click()
        phone.locator("#primary", has_text="Roll the dice").click()
        expect(phone.locator("#history li")).to_have_attribute("title", ROLLED)
        storage = phone.context.storage_state()
        phone.close()
        yield liar, link, storage


@pytest.fixture
def liar(browser: Browser, rolled_table: tuple[Liar, str, StorageState]) -> Iterator[Liar]:
    """A new page at that table, which has verified the roll and has not been lied to."""
    liar, link, storage = rolled_table
    with open_phone(browser, storage) as phone:
        liar.start_over(phone)
        phone.goto(link)
        expect(phone.locator("#history li")).to_have_attribute("title", ROLLED)
        yield liar


def with_bets(stakes: dict[str, int], resolved: dict[str, int] | None = None) -> Forge:
    """Return the lie that Ben has these stakes, and that the last roll took the `resolved` ones."""

    def forge(state: Any) -> None:
        view = state["view"]
        bets = [{"name": name, "stake": stake} for name, stake in stakes.items()]
        view["players"][view["me"]] |= {"bets": bets, "stack": 1_000}
        lost = [
            {"player": view["me"], "name": name, "chips": -stake, "stake": stake, "vig": 0}
            for name, stake in (resolved or {}).items()
        ]
        view["recent_rolls"] = [{"serial": 0, "number": 1, "dice": [1, 1], "payouts": lost}]

    return forge


def swap_bets(state: Any) -> None:
    any_craps = {"kind": CrapsBet.ANY_CRAPS, "number": 0}
    for area in state["betting_areas"]:
        area.update(any_craps, min_bet=500, step=500, max_bet=500)
    for combination in state["combinations"]:
        part = any_craps | {"name": "anycraps", "chips": 250}
        combination.update(parts=[part, part], min_units=9)
    state["view"]["match"] = {"hand": 1, "hands": 5, "stake": 500}
    with_bets({"field": -495}, {"anycraps": 50})(state)


def test_tap_signs_once_what_the_screen_showed(first_liar: Liar) -> None:
    def on_field(chips: int) -> PlaceBet:
        return PlaceBet(0, CrapsBet.FIELD, 0, chips, roll=1)

    def assert_nothing_to_repeat() -> None:
        page.locator("#tool-repeat").click()
        expect(page.locator("body > .toast")).to_have_text("No bets to repeat yet.")

    liar, page = first_liar, first_liar.page
    field, offer = page.locator("#bet-field"), page.locator("#sheet button.primary")
    liar.replies["action"] = [{"height": 0, "refused": "sign it again"}]
    liar.tell(swap_bets)
    assert_nothing_to_repeat()
    assert liar.signed_by(field) == on_field(5)
    assert liar.signed_by(page.locator("#bet-place-6")) == PlaceBet(0, CrapsBet.PLACE, 6, 6, 1)
    page.locator("#more").click()
    hi_lo = liar.signed_by(page.locator(".combinations button:has-text('Hi-Lo')"))
    assert hi_lo == PlaceBets(0, ((CrapsBet.HORN, 2, 2), (CrapsBet.HORN, 12, 2)), 1)
    page.keyboard.press("Escape")

    # If this name were taken for attributes, a tap on it would sign that bet.
    liar.tell(lambda state: state["view"].update(table={"data-bet": "anycraps"}), "[object Object]")
    expect(page.locator("#bar [data-bet]")).to_have_count(0)

    # The page stores these rules, and reads them on the join form of the group's next table.
    liar.tell(lambda state: state.update(terms=5))
    guest = page.evaluate_handle("import(new URL('net/guest.js', location))")
    changed = "(guest) => guest.changedTerms({terms: ['New'], term_texts: {}})"
    assert guest.evaluate(changed) == ["New"]

    # The number 0 would stand for any roll.
    liar.tell(lambda state: state["view"].update(rolls=-1))
    assert liar.signed_by(page.get_by_role("button", name="Done betting")) == Ready(0, roll=1)

    # Only 2 of the chip's 5 seem to fit.
    liar.tell(with_bets({"field": CrapsParams().field.maximum - 2}))
    field.click()
    expect(offer).to_have_text("Press by 2")
    liar.tell(with_bets({"field": 10}))
    assert liar.signed_by(offer) == on_field(2)

    # Ben has not tapped this stake, and it changes again under his finger.
    liar.tell(with_bets({"field": 7}))
    page.locator("#tool-press").click()
    field.click()
    expect(offer).to_have_text("Press by 7")
    liar.tell(with_bets({"field": 500}))
    assert liar.signed_by(offer) == on_field(7)

    def with_odds(flat: int) -> Forge:
        def forge(state: Any) -> None:
            with_bets({"pass": flat})(state)
            odds = {"name": "odds", "closed_reason": "", "max_bet": 5 * flat}
            others = [area for area in state["betting_areas"] if area["name"] != "odds"]
            state.update(point=6, betting_areas=[*others, others[0] | odds])

        return forge

    liar.tell(with_odds(5))
    page.locator("#bet-pass").click()
    expect(offer).to_contain_text("25")
    liar.tell(with_odds(100))
    assert liar.signed_by(offer) == PlaceBet(0, CrapsBet.PASS_ODDS, 0, 25, 1)

    # Ben takes a false stake down and taps again before the node has refused that.
    liar.tell(with_bets({"field": 500}))
    page.locator("#tool-down").click()
    field.evaluate("(field) => [field.click(), field.click()]")
    liar.requests.get(timeout=TIMEOUT_SECONDS)
    expect(page.locator(".my-chip.pending")).to_have_count(0)
    liar.tell(with_bets({}, {"field": 500}))
    assert_nothing_to_repeat()

    # One tap on a false stake does not make all of it Ben's own.
    liar.replies |= {"action": [{"height": 1, "refused": ""}]}
    liar.tell(with_bets({"field": 495}))
    assert liar.signed_by(field) == on_field(5)
    for stake in (500, 1):
        liar.tell(with_bets({}, {"field": stake}))
        assert_nothing_to_repeat()
    assert liar.requests.empty()


def test_page_shows_only_the_rolls_and_validators_that_it_has_verified(liar: Liar) -> None:
    def change_dice(state: Any) -> None:
        roll = state["view"]["recent_rolls"][-1]
        roll["dice"] = [die % 6 + 1 for die in roll["dice"]]

    page = liar.page
    liar.replies["seat_proof"] = {"error": "", "newestSet": {"epoch": 1, "names": ["Carl", "Dora"]}}
    liar.tell(lambda state: state["view"].update(epoch=1))
    liar.requests.get(timeout=TIMEOUT_SECONDS)
    liar.tell(lambda _state: None)  # It arrives after that reply.
    expect(page.locator(".trust")).to_contain_text("is the house here")

    liar.replies.clear()
    liar.tell(change_dice)
    expect(page.locator(".trust")).to_contain_text("Verification failed")
    expect(page.locator("#history li[title]")).to_have_count(0)

    # The node cannot hide the failed check by ending the game.
    liar.begin(lambda state: state["view"].update(ended=True))
    expect(page.locator("#results")).to_contain_text("Verification failed")


def test_forged_change_of_validators_fails_verification(liar: Liar) -> None:
    liar.replies["seat_proof"] = {"epoch_steps": ["80"]}
    liar.tell(lambda state: state["view"].update(epoch=1))
    expect(liar.page.locator(".trust")).to_contain_text("Verification failed")


@pytest.mark.parametrize("lie", ["dice", "payouts"])
def test_roll_whose_numbers_are_partly_text_fails_verification(liar: Liar, lie: str) -> None:
    """The dice 1 and "1" would show as 11, and the player 0 would win what the player "0" loses."""

    def forge(state: Any) -> None:
        roll, me = state["view"]["recent_rolls"][-1], state["view"]["me"]
        won = {"player": me, "name": "pass", "chips": 500, "stake": 5, "vig": 0}
        lost = won | {"player": str(me), "chips": -500}
        lies = {
            "dice": [roll["dice"][0], str(roll["dice"][1])],
            "payouts": [*roll["payouts"], won, lost],
        }
        roll[lie] = lies[lie]

    page = liar.page
    liar.tell(forge)
    expect(page.locator(".trust")).to_contain_text("Verification failed")
    expect(page.locator("#history li[title]")).to_have_count(0)


def test_proof_of_an_earlier_tap_does_not_verify_an_equal_one(liar: Liar) -> None:
    page = liar.page
    bet_on_field(page, 5)
    bet_on_field(page, 10)
    # The next tap gets the first one's sequence number, so the node repeats that result.
    liar.tell(lambda state: state["view"].update(seq=state["view"]["seq"] - 2))
    page.locator("#bet-field").click()
    page.locator(".trust").click()
    expect(page.locator("#sheet .body")).to_contain_text("did not send the signatures")
    expect(page.locator("#sheet")).not_to_contain_text(VERIFIED)


def test_amounts_shown_for_a_verified_roll_add_up_to_the_signed_result(liar: Liar) -> None:
    def adding(*rows: dict[str, object]) -> Forge:
        def forge(state: Any) -> None:
            own = {"player": state["view"]["me"], "name": "field", "stake": 5, "vig": 0}
            state["view"]["recent_rolls"][-1]["payouts"] += [own | row for row in rows]

        return forge

    page = liar.page
    page.locator("#history button").click()
    liar.tell(adding({"chips": 500}, {"chips": -500, "name": "__proto__", "moved_to": "come 6"}))
    expect(page.locator("#hint b")).not_to_contain_text(re.compile(r"\d{3}"))
    expect(page.locator("#sheet .payouts")).to_contain_text("−500")
    expect(page.locator("#history li")).to_have_attribute("title", ROLLED)

    def hide_in_rounding(state: Any) -> None:
        amounts = [2**52] * 4 + [1] * 9 + [-(2**52)] * 4
        state["view"]["recent_rolls"][-1]["payouts"][:0] = [
            {"player": state["view"]["me"], "name": "pass" if n == 1 else "field", "chips": n}
            for n in amounts
        ]

    liar.tell(hide_in_rounding)
    expect(page.locator(".trust")).to_contain_text("Verification failed")


def test_result_of_verify_does_not_outlast_the_roll_that_it_checked(liar: Liar) -> None:
    page = liar.page
    page.locator("#history button").click()
    page.get_by_role("button", name="Verify this roll").click()
    expect(page.locator(".verify-result")).to_contain_text("This device also gets")

    def forge(state: Any) -> None:
        won = {"player": state["view"]["me"], "name": "field", "chips": 500}
        state["view"]["recent_rolls"][-1]["payouts"] = [won]
        state["proof"] = None

    liar.replies["payout_proof"] = {}
    liar.tell(forge)
    expect(page.locator("#sheet")).to_contain_text("Not verified")
    expect(page.locator(".verify-result")).to_be_empty()
