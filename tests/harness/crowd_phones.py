"""A crowd of phones: guests who play as the page does, and hostile ones."""

import itertools
import random
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TypeAlias
from urllib.parse import parse_qsl

import trio

from consensus.encoding import digest
from netsim.tiers.node.browser import Browser, Json
from netsim.tiers.node.live_protocol import RefusedError
from netsim.tiers.node.phone import ACTION_SECONDS, RETRY_SECONDS, Phone
from node.clock import wall_clock_ms
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, Ready, Roll, Sit
from node.group.admission.credentials import pass_digest
from node.storage.keystore import Keys
from node.web.static_files import first_visit_paths
from tests.harness.raw_socket import opening
from transport.base import parse_address

STAKE = 5
HTML_SECONDS = 60
"""How long Safari waits for a response. Other browsers wait longer."""
FILE_SECONDS, REPEATED_FILE_SECONDS, FILE_RETRY_SECONDS_MAX = 15, 60, 16
"""How long the page's loader waits for a first and a later response, and at most between them."""
THINKING_SECONDS = 1, 4
"""The shortest and the longest time from seeing a roll of a match to the next tap."""
FIELD_SHARE = 0.2
"""The share of a match's players who bet while the point is on."""
HOSTILE_PAUSE_SECONDS = 0.01
"""A hostile phone's round trip. Without one, it would starve the other phones of this process."""

Code: TypeAlias = tuple[str, str]
"""The address of a guest server, and its secret."""


class Guest:
    """A person with a phone.

    Attributes:
        problems: Counts what went wrong, such as `taps_lost` and `user_has_to_reload`.
        query: Names and proves the seat in a request.
        taps: When each successful tap was made, and when it was answered.
        dice_at: When the phone first had the dice of each roll, by the roll's number.
    """

    def __init__(self, number: int, code: Code, source: str) -> None:
        """Create a guest who scans `code`, and whose phone has the IP address `source`."""
        keys = Keys(digest("crowd", number.to_bytes(2)))
        key = keys.identity.public_key.hex()
        self.query = f"as={key}&pass={key}{keys.sign_link(pass_digest(code[0])).hex()}"
        self._changed, self._rng = trio.lowlevel.ParkingLot(), random.Random(number)
        self.phone = Phone(keys, f"Guest {number}", *code, self._changed.unpark_all)
        self.phone.browser = Browser(source, keeps_alive=True)
        self.problems = Counter[str]()
        self.taps: list[tuple[float, float]] = []
        self.dice_at: dict[int, float] = {}
        self.phone.on_dice = lambda message: self._note_dice(message["number"])
        self._height = 0  # That of the block with the last tap.

    def _note_dice(self, roll: int) -> None:
        self.dice_at.setdefault(roll, trio.current_time())

    async def see(self, condition: Callable[[Json], object] = bool) -> Json:
        """Wait until the phone shows a table view that satisfies `condition`, and return it."""
        while not (self.phone.document and condition(self.phone.view)):
            await self._changed.park()
        return self.phone.view

    async def load_page(self) -> None:
        """Download the HTML, and then the other files at once, as `page/loader/` does."""
        html, *others = first_visit_paths()
        while not await self._load_file(html, HTML_SECONDS):
            self.problems["user_has_to_reload"] = 1
            await self._think()
        async with trio.open_nursery() as nursery:
            for path in others:
                nursery.start_soon(self._keep_loading, path)

    async def _keep_loading(self, path: str) -> None:
        limit, seconds = RETRY_SECONDS, FILE_SECONDS
        while not await self._load_file(path, seconds):
            self.problems["file_retries"] += 1
            await trio.sleep(limit * self._rng.uniform(0.5, 1))
            limit, seconds = min(2 * limit, FILE_RETRY_SECONDS_MAX), REPEATED_FILE_SECONDS

    async def _load_file(self, path: str, seconds: float) -> bool:
        with suppress(RefusedError), trio.move_on_after(seconds):
            await self.phone.browser.load_file(self.phone.server, path)
            return True
        return False

    async def sit(self) -> None:
        """Wait to be admitted to a running table, and sit down."""
        await self.see(lambda view: view["me"] >= 0 and not view["ended"])
        await self._tap(Sit(0))
        await self.see()
        await self.phone.fetch_proofs()

    async def bet(self, seconds: float) -> None:
        """Make two bets and press Ready, at random moments within `seconds`."""
        start, before = trio.current_time(), await self.see()
        roll, expected = before["rolls"] + 1, _stakes(before)
        line = CrapsBet.COME if self.phone.document["point"] else CrapsBet.PASS
        bets = [PlaceBet(0, kind, 0, STAKE, roll) for kind in (line, CrapsBet.FIELD)]
        taps: list[Operation] = [*bets, Ready(0, 0, roll)]
        moments = sorted(self._rng.uniform(0, seconds) for _ in taps)
        for moment, operation in zip(moments, taps, strict=True):
            await trio.sleep_until(start + moment)
            if await self._tap(operation):
                expected += STAKE * (operation in bets)
        after = await self.see(lambda view: view["height"] >= self._height)
        self.problems["bets_lost_or_doubled"] += _stakes(after) != expected

    async def watch_roll(self, roll: int, crowd: Sequence[Guest] = ()) -> None:
        """Wait for the payout of roll number `roll` and its proof. The shooter rolls.

        The last bet may have moved the dice to another phone of `crowd`, and this phone's view may
        not show that yet. The newest view therefore decides, so that only one phone rolls.
        """
        view = await self.see()
        if view["shooter"] == view["me"] and view["rolls"] < roll:
            views = (guest.phone.view for guest in (self, *crowd) if guest.phone.document)
            if max(views, key=lambda each: each["height"])["shooter"] == view["me"]:
                await self._tap(Roll(0, roll))
        await self.see_payout(roll)

    async def play_match_roll(self) -> None:
        """Bet, press Done betting unless the roll is quick, and wait for the payout."""
        view = await self.see()
        roll, match = view["rolls"] + 1, view["match"]
        kind = self._rng.choice((CrapsBet.PASS, CrapsBet.DONT_PASS))
        wants_bet = not _stakes(view)
        if self.phone.document["point"]:
            kind, wants_bet = CrapsBet.FIELD, self._rng.random() < FIELD_SHARE
        await self._think()
        if wants_bet and _own(view)["stack"] >= match["stake"]:
            counts = await self._tap(PlaceBet(0, kind, 0, match["stake"], roll))
            after = await self.see(lambda view: view["height"] >= self._height)
            if after["rolls"] < roll:
                expected = _stakes(view) + counts * match["stake"]
                self.problems["bets_lost_or_doubled"] += _stakes(after) != expected
        if not match.get("is_quick") and (await self.see())["rolls"] < roll:
            await self._tap(Ready(0, 0, roll), may_be_late=True)
        await self._shoot_when_allowed(roll)
        await self.see_payout(roll)

    async def _shoot_when_allowed(self, roll: int) -> None:
        def is_own_turn(view: Json) -> bool:
            return bool(view["shooter"] == view["me"] and view["roll_allowed_ms"])

        while True:
            view = await self.see(lambda view: view["rolls"] >= roll or is_own_turn(view))
            if view["rolls"] >= roll:
                return
            if view["roll_allowed_ms"] <= wall_clock_ms():  # The table runs on this computer.
                await self._tap(Roll(0, roll), may_be_late=True)
            await trio.sleep(RETRY_SECONDS)

    async def fetch_podium(self) -> None:
        """Wait for the end of the game, and ask for its report until that is final."""
        await self.see(lambda view: view["ended"])
        while True:
            with suppress(RefusedError), trio.move_on_after(ACTION_SECONDS):
                reply = await self.phone.browser.fetch(
                    self.phone.server, "GET", f"report?{self.query}"
                )
                if reply["standings"]["result"]["status"] == "ended":
                    return
            self.problems["podium_retries"] += 1
            await trio.sleep(RETRY_SECONDS * self._rng.uniform(0.5, 1))

    async def _think(self) -> None:
        await trio.sleep(self._rng.uniform(*THINKING_SECONDS))

    async def see_payout(self, roll: int) -> None:
        """Wait for the payout of roll number `roll`, and count its proof if that is missing."""
        await self.see(lambda view: view["rolls"] >= roll)
        self._note_dice(roll)
        state = self.phone.document
        is_proved = state.get("proof") and state["proof"]["height"] >= self._height
        self.problems["proofs_missing"] += not (is_proved and "account_proof" in state["seat"])

    async def _tap(self, operation: Operation, *, may_be_late: bool = False) -> bool:
        """Return True if a tap counts. One that `may_be_late` only hastens what the clock does."""
        start = trio.current_time()
        await self.see()
        try:
            _, (result,) = await self.phone.submit([operation])
        except RefusedError as error:
            result = {"refused": f"error {error.code}"}
        if result["refused"]:
            self.problems[f"tap: {result['refused']}"] += 1
            self.problems["taps_lost"] += not may_be_late
            return False
        self._height = result["height"]
        self.taps.append((start, trio.current_time()))
        return True


def _own(view: Json) -> Json:
    player: Json = view["players"][str(view["me"])]
    return player


def _stakes(view: Json) -> int:
    return sum(bet["stake"] for bet in _own(view)["bets"])


async def never_read(address: str, source: str, query: str) -> None:
    """Open another live socket every second with `query`, and read none of them."""
    fields = dict(parse_qsl(query))
    request = opening(address, {"key": fields.get("as", ""), "pass": fields.get("pass", "")})

    async def hold() -> None:
        with suppress(OSError, trio.BrokenResourceError):
            stream = await trio.open_tcp_stream(*parse_address(address), local_address=source)
            async with stream:
                await stream.send_all(request)
                await trio.sleep(60)

    async with trio.open_nursery() as nursery:
        while True:
            nursery.start_soon(hold)
            await trio.sleep(1)


async def ask_without_end(address: str, source: str, query: str) -> None:
    """Repeat the costliest requests with `query`, whatever the answers are."""
    browser = Browser(source, keeps_alive=True)
    for path in itertools.cycle(("table", "players", "report", "odds", "rolls/1")):
        with suppress(RefusedError):
            await browser.download(address, "GET", f"{path}?{query}")
        await trio.sleep(HOSTILE_PAUSE_SECONDS)


def take_counts(guests: Sequence[Guest]) -> Counter[str]:
    """Return the guests' problems, `sockets_cut` and `bytes` since the last call."""
    counts = Counter(sockets_cut=0, taps_lost=0, proofs_missing=0, bets_lost_or_doubled=0)
    for guest in guests:
        browser = guest.phone.browser
        counts.update(guest.problems, sockets_cut=browser.sockets_ended)
        counts["bytes"] += browser.received
        counts["proofs_missing"] += guest.phone.proofs_missing
        browser.received = browser.sockets_ended = guest.phone.proofs_missing = 0
        guest.problems.clear()
    return counts
