"""The API requests, with their handlers, that the owner's and guests' pages use at a table."""

from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress
from fractions import Fraction
from functools import lru_cache
from typing import Annotated, Literal, cast

import msgspec
import trio
from msgspec import Meta
from msgspec.structs import replace

from node.control.api import Caller, Callers, Request, Routes
from node.control.requests import Submit
from node.errors import ErrorCode, OperatorError
from node.game.odds import entry_statistics
from node.game.receipts import Receipt, describe
from node.game.rules import CatalogEntry, GameRules
from node.group.desk import Held
from node.group.reception import NameTaken
from node.group.request_queue import Standing
from node.replica.guest_budget import GUEST_ACTION_BYTES_MAX
from node.results.game_report import GameReport
from node.results.inspection import find_roll
from node.results.standings_text import standings_csv
from node.runtime.guest_actions import RESULT_UNKNOWN
from node.web.app_state import AppState, app_events
from node.web.feed import PageState, PlayersPage
from node.web.guests import Guest
from node.web.http import Response
from node.web.operations import OperationsRequest, needs_default_session, to_protocol
from node.web.proofs import PayoutProof, RollReply, SeatProof
from node.web.routes import Visitor

ROUTES = Routes()
ODDS_KEPT = 1_024
"""Number of bets whose odds are cached. That is enough for the catalogs of several tables."""

Number = Annotated[int, Meta(ge=0, le=2**53 - 1)]
Slot = Annotated[int, Meta(ge=-1, le=2**53 - 1)]


@ROUTES.add("GET /app", callers=Callers.EVERYONE)
class GetApp(Request, frozen=True):
    """Get the `AppState`, which determines the screen that the web page shows.

    If it is requested as an event stream, each new state is sent as an event.
    """

    async def handle(self, caller: Visitor) -> AppState:
        return caller.app.value

    def events(self, caller: Visitor) -> AsyncGenerator[bytes, None]:
        return app_events(caller.app, caller.app_viewers, caller.next_turn)


@ROUTES.add("GET /table", callers=Callers.EVERYONE)
class GetTable(Request, frozen=True):
    """Get the table's state, or stream it and its changes as events.

    A guest passes their identity key in hexadecimal as `as`. It is not authenticated, because
    players at a table have no private state.
    """

    viewer: str = msgspec.field(default="", name="as")

    async def handle(self, caller: Visitor) -> PageState:
        state = await caller.feed.page_state(caller.viewer(self.viewer), caller.next_turn)
        return cast("PageState", state)

    def events(self, caller: Visitor) -> AsyncGenerator[bytes, None]:
        return caller.feed.events(caller.viewer(self.viewer), caller.next_turn)


@ROUTES.add("GET /players", callers=Callers.EVERYONE)
class GetPlayers(Request, frozen=True):
    """Get the players whose names contain `search`, by rank: 20 after the first `offset`."""

    search: Annotated[str, Meta(max_length=100)] = ""
    offset: Number = 0

    async def handle(self, caller: Visitor) -> PlayersPage:
        return await caller.feed.players(self.search, self.offset)


class OddsReply(msgspec.Struct, frozen=True):
    """A bet's house edge and its probability of winning, both in percent."""

    bet: str
    edge_percent: str
    wins_percent: str


@ROUTES.add("GET /odds", callers=Callers.EVERYONE)
class GetOdds(Request, frozen=True):
    """Get a bet's house edge and win rate."""

    bet: Annotated[str, Meta(examples=["field"])]

    async def handle(self, caller: Visitor) -> OddsReply:
        rules = (await caller.node.at_table()).rules
        offer = next((entry for entry in rules.bet_catalog() if entry.name == self.bet), None)
        if offer is None:
            raise OperatorError(f"unknown bet {self.bet[:40]!r}", ErrorCode.NOT_FOUND)
        async with caller.thread_turn():
            return await trio.to_thread.run_sync(_odds_of, rules, offer)


@lru_cache(maxsize=ODDS_KEPT)
def _odds_of(rules: GameRules, offer: CatalogEntry) -> OddsReply:
    """Return a bet's odds. This can take a second if the bet lasts for a shooter's whole hand."""
    figures = entry_statistics(rules, offer)
    return OddsReply(offer.name, _percent(figures.edge), _percent(figures.win))


def _percent(fraction: Fraction) -> str:
    return f"{float(fraction) * 100:.2f}"


@ROUTES.add("GET /rolls/{number}", callers=Callers.EVERYONE)
class GetRoll(Request, frozen=True):
    """Get a settled roll with its proof.

    `session` is the serial number of one of the table's sessions (its runs of the dice). The
    default is the session that rolled last.
    """

    number: Number
    session: Number | msgspec.UnsetType = msgspec.UNSET

    async def handle(self, caller: Visitor) -> RollReply:
        table = await caller.node.at_table()
        table_dir = table.player.data_dir.table_dir(table.runtime.table.chain_id)
        serial = None if self.session is msgspec.UNSET else self.session
        latest = caller.feed.proofs(table).latest
        for reply in latest.rolls if latest else ():  # The store may not have these yet.
            if (reply.session, reply.number) == (serial, self.number):
                return reply
        async with caller.thread_turn():
            roll = await trio.to_thread.run_sync(find_roll, table_dir, self.number, serial)
        return RollReply(roll.session, roll.number, roll.height, roll.dice, roll.proof.hex())


@ROUTES.add("GET /proofs/payout", callers=Callers.EVERYONE)
class GetPayoutProof(Request, frozen=True):
    """Get the proof of a recent roll, and of its result for the player in `slot`.

    `session` is a serial number. The reply is empty unless `chain` is the id of the node's table.
    """

    chain: str
    session: Number
    roll: Number
    slot: Slot = -1

    async def handle(self, caller: Visitor) -> PayoutProof:
        table = await caller.node.at_table()
        if table.runtime.table.chain_id.hex() != self.chain:
            return PayoutProof()
        return caller.feed.proofs(table).payout(self.session, self.roll, self.slot)


@ROUTES.add("GET /proofs/seat", callers=Callers.EVERYONE)
class GetSeatProof(Request, frozen=True):
    """Get the proofs of the table's validators, and of the identity key in `slot`.

    The reply is empty unless `chain` is the id of the node's table.
    """

    chain: str
    slot: Slot = -1

    async def handle(self, caller: Visitor) -> SeatProof:
        table = await caller.node.at_table()
        if table.runtime.table.chain_id.hex() != self.chain:
            return SeatProof()
        return caller.feed.proofs(table).seat(self.slot)


class ReportReply(GameReport, frozen=True, kw_only=True):
    """A game's report, with its standings also as CSV.

    The CSV is included so that a page can still save it after the node has stopped. A guest in a
    crowd gets "" instead.
    """

    csv: str


@ROUTES.add("GET /report", callers=Callers.EVERYONE)
class GetReport(Request, frozen=True):
    """Get a game's standings and charts.

    `result` selects the game, by the id of one of its results or tables. The default is the current
    or latest game. Guests always get the current game. Of a crowd, the reply has only the leaders
    and the rows around the viewer. A guest gives its identity key in `as`.
    """

    result: str = ""
    viewer: str = msgspec.field(default="", name="as")

    async def handle(self, caller: Visitor) -> ReportReply:
        excerpts, guest = await caller.game_report(self.result), caller.viewer(self.viewer)
        await caller.next_turn()
        whole = excerpts.whole
        report = excerpts.for_device(guest.hex() or whole.owner)
        standings = report.standings
        csv = "" if guest and standings.history.omitted else standings_csv(whole.standings)
        return ReportReply(standings=standings, owner=report.owner, charts=report.charts, csv=csv)


@ROUTES.add("GET /standings.csv", media_type="text/csv")
class GetStandingsCsv(Request, frozen=True):
    """Get the standings as `bitcraps standings --csv` prints them. See `GetStandings`."""

    group: str = ""
    result: str = ""

    async def handle(self, caller: Caller) -> Response:
        standings = await caller.node.reports.standings(self.group, self.result)
        return Response(200, standings_csv(standings).encode())


class OperationResult(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of an operation: final in block `height`, or refused with a reason.

    `refused` is empty on success. If both fields are set, the block included the operation and
    refused it. An operation that is refused at height 0 is in no block and never will be.

    The first result of a guest's recent action has its `page-action-proof`, in hexadecimal.
    """

    height: int
    refused: str
    proof: str = ""


def _results(
    answers: Iterable[tuple[int, Receipt]], rules: GameRules
) -> tuple[OperationResult, ...]:
    return tuple(
        OperationResult(height, describe(receipt, rules) if receipt.code else "")
        for height, receipt in answers
    )


@ROUTES.add("POST /operations", body="operations")
class SubmitOperations(Request, frozen=True):
    """Submit operations and wait until each is final or refused.

    If one of them is invalid, none is submitted. With a `key`, which the client chooses anew for
    each request, the reply is an empty list if the results take more than 0.4 s.
    """

    operations: OperationsRequest
    key: str = ""

    async def handle(self, caller: Caller) -> tuple[OperationResult, ...]:
        named = self.operations if isinstance(self.operations, tuple) else (self.operations,)
        table, session = await caller.node.at_table(), 0
        if any(map(needs_default_session, named)):
            session = max(0, table.view().session)  # Sitting at 0 opens a session.
        operations = tuple(to_protocol(operation, table.rules, session) for operation in named)
        return _results(await Submit(operations).handle(caller, self.key), table.rules)


@ROUTES.add("GET /operations/{key}")
class GetLateResults(Request, frozen=True):
    """Wait for the results of one of the last 16 `POST /operations` that got an empty list."""

    key: str

    async def handle(self, caller: Caller) -> tuple[OperationResult, ...]:
        table = await caller.node.at_table()
        if (results := table.runtime.submissions.late_results.get(self.key)) is None:
            raise OperatorError(RESULT_UNKNOWN, ErrorCode.NOT_FOUND)
        return _results(((one.height, one.receipt) for one in await results()), table.rules)


class JoinReply(msgspec.Struct, frozen=True):
    """The state of a phone's join request.

    Attributes:
        status: `seated` in the lobby, `waiting` for an approval or a seat, `refused`, or `done` if
            the phone is a member or has withdrawn. `moved` means that the node has gone to another
            lobby or table, so the page must sign a new request for that one.
        refused: The reason for a refusal, or "".
        held: A sentence on why the phone has to wait for a seat, or "".
        taken: Present if a request with `new_seat` is refused because of its name.
    """

    status: Literal["seated", "waiting", "refused", "done", "moved"]
    refused: str = ""
    taken: NameTaken | msgspec.UnsetType = msgspec.UNSET
    held: str = ""


@ROUTES.add("POST /join", callers=Callers.GUESTS, body="envelope")
class JoinAsGuest(Request, frozen=True):
    """Submit a guest's signed join request to this node (PROTOCOL 15.3).

    The guest repeats the request until they are a member. A request that uses the name of a guest
    who is already at the table asks to take over that guest's seat.

    Attributes:
        envelope: The request.
        chain: The id for which it is signed: the `chain` of the lobby or of the table.
        invite: The secret from the QR code, in hexadecimal, or "".
        withdraw: Withdraw the request instead.
        new_seat: Never ask for another guest's seat.
    """

    envelope: bytes
    chain: str
    invite: str = ""
    withdraw: bool = False
    new_seat: bool = False

    async def handle(self, caller: Guest) -> JoinReply:
        place, secret = await caller.node.place(), b""
        venue = place.venue() if place.next_table is None else None
        if venue is None or venue.chain_id.hex() != self.chain:
            return JoinReply("moved")
        if caller.has_seat:  # It could otherwise ask for new keys under its seat's address.
            return JoinReply("done")
        with suppress(ValueError):
            secret = bytes.fromhex(self.invite)
        outcome = place.reception.receive_phone(
            self.envelope, caller.address, secret, withdraws=self.withdraw, new_seat=self.new_seat
        )
        if isinstance(outcome, NameTaken):
            text = f"The name {outcome.name} is taken. Pick another name."
            return JoinReply("refused", text, outcome)
        if isinstance(outcome, Held):
            return JoinReply("waiting", held=outcome.reason)
        if outcome is None or isinstance(outcome, str):
            return JoinReply("refused", outcome) if outcome else JoinReply("done")
        is_seated = venue.seats and outcome.standing(venue.roster) != Standing.UNINVITED
        return JoinReply("seated" if is_seated else "waiting")


@ROUTES.add("POST /actions", callers=Callers.GUESTS, body="envelope")
class ForwardAction(Request, frozen=True):
    """Forward an action that a guest has signed (PROTOCOL 11.8), and wait until it is final.

    A resent action executes at most once. It gets the same reply if the node still has its result,
    and otherwise the error `refused`, which means that it may or may not have executed. With
    `brief`, the reply is an empty list if the action is not final after 0.4 s.
    """

    envelope: bytes
    brief: bool = False

    async def handle(self, caller: Guest) -> tuple[OperationResult, ...]:
        if (size := len(self.envelope)) > GUEST_ACTION_BYTES_MAX:
            raise OperatorError(
                f"the action has {size} bytes, but the limit is {GUEST_ACTION_BYTES_MAX}",
                ErrorCode.INVALID,
            )
        table = await caller.node.at_table()
        height, receipts = await table.runtime.forward(self.envelope, is_brief=self.brief)
        await caller.next_turn()
        results = _results(((height, receipt) for receipt in receipts), table.rules)
        proof = table.runtime.recent_blocks.action_proof(height, self.envelope)
        return (replace(results[0], proof=proof.hex()), *results[1:]) if results else ()


@ROUTES.add("GET /failover-frame", callers=Callers.GUESTS, media_type="text/html")
class GetFailoverFrame(Request, frozen=True):
    """Get an empty page through which a phone can reach the other guest servers of the table.

    Its Content Security Policy allows requests to all of them, for when this server fails.
    """

    async def handle(self, caller: Guest) -> Response:
        servers = await caller.feed.guest_servers()
        sources = " ".join(_csp_source(address) for _, address in servers)
        policy = f"default-src 'none'; connect-src {sources}; frame-ancestors 'self'"
        return Response(200, headers=(("Content-Security-Policy", policy),))


def _csp_source(address: str) -> str:
    """Return a CSP source that matches `address`. For IPv6, CSP can only restrict the port."""
    return f"http://*:{address.rpartition(':')[2]}" if "[" in address else f"http://{address}"
