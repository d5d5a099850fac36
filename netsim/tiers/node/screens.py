"""The screens of a node-tier run. Each of their states goes to `netsim.checkers.screens`."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from operator import ne

import msgspec
import trio

from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.screens.compare import Json, require
from netsim.checkers.screens.excerpts import check_excerpt
from netsim.checkers.screens.home import check_home_group
from netsim.checkers.screens.page import check_lobby, check_player_list
from netsim.checkers.screens.privacy import check_guests_app, check_guests_page, check_guests_report
from netsim.checkers.screens.truth import Truth
from netsim.checkers.standings import CountedGame
from netsim.model.virtual_sockets import host_at
from netsim.tiers.node.computer import Computer
from netsim.tiers.node.live_protocol import RefusedError, next_document
from netsim.tiers.node.party import Party
from netsim.tiers.node.phone import Phone
from netsim.tiers.node.tables import ObservedTable
from node.control.requests import GetStandings
from node.errors import OperatorError
from node.results.game_report import GameReport
from node.results.report import UNCOUNTED
from node.watched import Watched
from node.web.api.requests import GetReport
from node.web.http.channel import text_of
from node.web.state.app_state import HomeGroup
from node.web.state.feed import TableFeed, Viewer
from node.web.state.patches import assemble
from transport.base import parse_address

OWNER_STALE_SECONDS = 1
"""How long an owner's page may stay behind its node: five batches, and less than a heartbeat."""
PHONE_STALE_SECONDS = 10
"""The same for a phone. It is twice the silence after which a phone gives up its socket."""
LINK_NOTICE_SECONDS = 4
"""How long a node may take to count a working link, before its page has to follow."""


class _Screen:
    """One person's screen. Its methods raise `InvariantViolationError`.

    Attributes:
        view: The view of the table that the page has last received, or {}.
    """

    def __init__(self, party: Party, host: int) -> None:
        self.view: Json = {}
        tables = party.tables
        self._party, self._tables, self._host = party, tables, host
        self._keys = {number: key.hex() for key, number in tables.hosts.numbers.items()}
        self._heights: dict[tuple[int, ObservedTable], int] = {}  # By the node that sent them.
        self._shown: tuple[ObservedTable, int] | None = None
        self._climax = Watched[object](None)  # Changes at a finale and at the end of a game.

    @contextmanager
    def _showing(self, where: str) -> Iterator[None]:
        try:
            yield
        except InvariantViolationError as error:
            name = self._tables.hosts.names[self._host]
            raise InvariantViolationError(f"screen: {name} is shown {error} ({where})") from None

    def _check(self, state: Json, node: int) -> Truth:
        table, view = self._tables.by_chain[bytes.fromhex(state["chain"])], state["view"]
        height, before = view["height"], self._heights.get((node, table), 0)
        with self._showing(f"block {height} of table {table.number}, from node {node}"):
            may_have_lost_blocks = before <= table.record.restarted_at[node]
            require(height >= before or may_have_lost_blocks, f"an older block than {before}")
            if node != self._host:
                check_guests_page(state, self._keys[self._host])
            truth = table.pages.check(state, self._keys[self._host], node, self._keys[node])
            if table.visitors[node]:  # Otherwise `consent` fails, which names the cause.
                self._tables.hosts.approvals[node].check_question(state, truth.agreed.membership)
        self._heights[node, table], self.view = height, view
        self._shown = None if state.get("node_error") else (table, height)
        if state["finale"] or view["ended"]:
            self._climax.set((table, view["ended"]))
        count = self._tables.trace.count
        count("screens_checked")
        count("forecasts_checked", bool(state["needs"] or any(map(any, state["outlook"]))))
        count("finales_checked", bool(state["finale"]))
        count("questions_checked", bool(view["unapproved"]))
        count("bets_to_win_checked", bool(state.get("bet_to_win")))
        return truth

    async def _watch_age(self, source: Callable[[], Computer | None], seconds: int) -> None:
        """Fail if the screen stands still for `seconds`, while a healthy node has a newer block."""
        lags: list[object] = []  # What was shown at consecutive looks, each time out of date.
        while True:
            await trio.sleep_until(due := trio.current_time() + 1)
            computer = source()
            if computer is None or (runtime := computer.runtime) is None:
                lags.clear()
                continue
            process, table = computer.process, self._tables.of(runtime)
            is_slow = process.blocked_until_us or process.cpu_us or process.write_us
            was_suspended = trio.current_time() > due + 0.01
            if is_slow or was_suspended or self._shown == (table, runtime.replica.final.height):
                lags.clear()
            else:
                lags.append((runtime, self._shown))
                with self._showing(f"table {table.number}, from node {computer.index}"):
                    require(lags.count(lags[-1]) <= seconds, f"no new block for {seconds} s")

    async def _watch_links(self, source: Callable[[], Computer | None], seconds: int) -> None:
        """Fail if the page calls a computer not connected although its node's link to it works.

        The page may lag behind its node for `seconds`.
        """
        looks = Counter[str]()
        while True:
            await trio.sleep(1)
            linked = self._linked_validators(source())
            self._tables.trace.count("distant_links_checked", any(linked.values()))
            denied = (name for name in linked if name in self.view["offline"])
            looks = Counter({name: looks[name] + 1 for name in denied})
            for name in (name for name in looks if looks[name] > LINK_NOTICE_SECONDS + seconds):
                raise InvariantViolationError(
                    f"connected: {self._tables.hosts.names[self._host]} is told that {name} is not "
                    f"connected, although the link has worked for {looks[name] - 1} s"
                )

    def _linked_validators(self, node: Computer | None) -> dict[str, bool]:
        """Return the shown validators to which `node` is linked, and whether each is elsewhere."""
        if node is None or node.runtime is None or not self.view or self.view["ended"]:
            return {}
        table, party = self._tables.of(node.runtime), self._party
        if self.view["chain"] != table.table.chain_id.hex() or node.process.blocked_until_us:
            return {}
        others = {
            table.names[n]: party.computers[table.hosts[n]] for n in self.view["validator_slots"]
        }
        return {
            name: not (other.runtime and self._tables.of(other.runtime) is table)
            for name, other in others.items()
            if party.wires.connects(node.index, other.index)
        }

    async def _read_reports(
        self, source: Callable[[], Computer | None], fetch: Callable[[], Awaitable[GameReport]]
    ) -> None:
        """Check the game's report at each finale, and again when it is the podium."""
        seen: object = None
        while True:
            seen = await self._climax.wait_for(partial(ne, seen))
            if (computer := source()) is None or (runtime := computer.runtime) is None:
                continue
            table, height = self._tables.of(runtime), runtime.replica.final.height
            with suppress(OperatorError, RefusedError), trio.move_on_after(PHONE_STALE_SECONDS):
                whole = report = await fetch()
                if report.standings.game.omitted and computer.feed:
                    whole = await computer.feed.node.reports.game_report("")
                if computer.runtime is runtime:
                    with self._showing(f"report of table {table.number}, node {computer.index}"):
                        self._check_report(report, whole, table, height)

    def _check_report(
        self, report: GameReport, whole: GameReport, table: ObservedTable, height: int
    ) -> None:
        standings = report.standings
        heights = {part.result.chain: part.result.height for part in standings.tables}
        is_current = heights.get(table.table.chain_id.hex(), 0) >= height
        is_replaced = (
            standings.result.state == "confirmed" and table.table.chain_id.hex() not in heights
        )
        require(is_current or is_replaced, f"a result without block {height}")
        if _progress_of(report) != _progress_of(whole):
            return  # The node has moved on between an excerpt and the whole report.
        parts = [self._tables.count(part, table, height) for part in whole.standings.tables]
        game = CountedGame(parts, whole.standings.game)
        game.check_standings()
        if whole.charts is not None:
            game.check_charts(whole.charts)
        if standings.game.omitted:
            check_excerpt(report, whole, self._keys[self._host], self._tables.sizes.leaders)
        self._tables.trace.count("reports_checked")


def _progress_of(report: GameReport) -> object:
    """Return how far a report goes. The charts of a node that catches up grow by themselves."""
    return [part.result for part in report.standings.tables], report.charts and report.charts.rolls


class OwnerScreen(_Screen):
    """The page on a computer, which is also the big screen. It reads the feed without a socket."""

    def __init__(self, party: Party, computer: Computer) -> None:
        """Create the screen of `computer`."""
        super().__init__(party, computer.index)
        self._computer = computer

    async def run_beside(self, play: Callable[[], Awaitable[None]]) -> None:
        """Check the page of the running app for as long as `play` runs."""
        computer, self._shown, self.view = self._computer, None, {}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_age, lambda: computer, OWNER_STALE_SECONDS)
            nursery.start_soon(self._watch_links, lambda: computer, OWNER_STALE_SECONDS)
            nursery.start_soon(self._watch_home)
            fetch = partial(computer.call, GetReport())
            nursery.start_soon(self._read_reports, lambda: computer, fetch)
            if computer.feed is not None:
                nursery.start_soon(self._follow, computer.feed)
            await play()
            nursery.cancel_scope.cancel()

    async def _watch_home(self) -> None:
        checked: object = None
        while True:
            await trio.sleep(1)
            if (screen := self._computer.screen) and screen.groups != checked:
                checked = screen.groups
                for group in screen.groups:
                    with suppress(OperatorError), self._showing("Home"):  # It may have no result.
                        await self._check_home(group)

    async def _check_home(self, group: HomeGroup) -> None:
        computer, count = self._computer, self._tables.count
        report = await computer.call(GetStandings(group.id))
        counted = (each for each in report.results if each.state not in UNCOUNTED)
        reports = [await computer.call(GetStandings(group.id, each.id)) for each in counted]
        if reports and computer.screen and group in computer.screen.groups:
            games = [CountedGame([*map(count, each.tables)], each.game) for each in reports]
            shown, key = msgspec.to_builtins(group), self._keys[self._host]
            check_home_group(shown, key, report.history, games)
            self._tables.trace.count("homes_checked")

    async def _follow(self, feed: TableFeed) -> None:
        viewer, document, has_news = Viewer(), Json(), Watched(value=True)
        feed.watch(viewer, lambda: has_news.set(True))
        while await has_news.wait_for(bool):
            has_news.set(False)
            if self._computer.is_running and (message := feed.next_message(viewer)):
                update = msgspec.json.decode(text_of(message))
                document = next_document(document, update)
                truth = self._check(assemble(document), self._host)
                if "rolls" in update["patch"].get("view", ()) and len(truth.sessions) == 1:
                    await self._search_players(feed, truth)

    async def _search_players(self, feed: TableFeed, truth: Truth) -> None:
        """Check the list of all players. At a table, the feed answers before anything changes."""
        for search, offset in ("", 0), ("", 1), ("2", 0):
            shown = msgspec.json.decode(msgspec.json.encode(await feed.players(search, offset)))
            with self._showing(f"block {truth.height}, search {search!r} from {offset}"):
                check_player_list(shown, truth, search, offset)


class PhoneScreen(_Screen):
    """The page on a guest's phone."""

    def __init__(self, party: Party, host: int) -> None:
        """Create the screen of the phone `host`, with its newest key."""
        super().__init__(party, host)
        self._computers, self._noted = party.computers, ""

    def check(self, phone: Phone) -> None:
        """Check the state that the phone has just received, and trace a change of its place."""
        tables, state, node = self._tables, phone.state, node_serving(phone)
        self._check(state, node)
        table = tables.by_chain[bytes.fromhex(state["chain"])].number
        verb = "watches" if state["view"]["me"] < 0 else "plays at"
        if (text := f"{verb} table {table} through node {node}") != self._noted:
            self._noted = text
            tables.trace.note(tables.now_ms(), self._host, "phone", text)

    async def run(self, phone: Phone) -> None:
        """Run `phone` until cancelled, and check its lobbies, dice, reports and page's age."""

        def source() -> Computer | None:
            return self._computers[node_serving(phone)] if phone.document else None

        phone.on_app, phone.on_dice = self._check_app, self._check_dice
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_age, source, PHONE_STALE_SECONDS)
            nursery.start_soon(self._watch_links, source, PHONE_STALE_SECONDS)
            nursery.start_soon(self._read_reports, source, partial(self._fetch_report, phone))
            await phone.run()

    def _check_app(self, state: Json) -> None:
        with self._showing(f"stage {state['stage']}"):
            check_guests_app(state)
            check_lobby(state, self._tables.hosts.params.hands, self._tables.sizes)

    def _check_dice(self, message: Json) -> None:
        table = self._tables.by_chain[bytes.fromhex(message["chain"])]
        with self._showing(f"dice message of table {table.number}"):
            table.pages.check_dice(message)
        self._tables.trace.count("dice_messages_checked")

    async def _fetch_report(self, phone: Phone) -> GameReport:
        shown = await phone.browser.fetch(
            phone.server, "GET", f"report?as={self._keys[self._host]}"
        )
        with self._showing("report"):
            check_guests_report(shown)
        return msgspec.convert(shown, GameReport)


def node_serving(phone: Phone) -> int:
    """Return the number of the node from which a phone gets its state."""
    return host_at(parse_address(phone.browser.node_behind(phone.server)).host)
