"""The API requests, with their handlers, that the owner's and guests' pages use at a table."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from fractions import Fraction
from functools import lru_cache
from typing import Annotated, cast

import msgspec
import trio
from msgspec import Meta
from msgspec.structs import replace

from node.control.api import Caller, Callers, Request, Routes
from node.control.requests import Submit
from node.errors import ErrorCode, OperatorError
from node.game.odds import Steps, entry_statistics_in_steps
from node.game.receipts import Receipt, receipt_text
from node.game.registry import presentation_of
from node.game.rules import CatalogEntry, GameRules
from node.replica.names import NAME_CHARS_MAX
from node.results.game_report import GameReport
from node.results.inspection import find_roll
from node.results.standings_text import standings_csv
from node.texts import Text, as_clause, text_of
from node.web.api.operations import OperationsRequest, needs_default_session, to_protocol
from node.web.api.visitor import Visitor
from node.web.http.server import Response
from node.web.state.app_state import AppState
from node.web.state.feed import PageState, PlayersPage
from node.web.state.messages import LiveRequest
from node.web.state.proofs import PayoutProof, RollReply, SeatProof, stored_payout

ROUTES = Routes()
ODDS_KEPT = 1_024
"""Number of bets whose odds are cached. That is enough for the catalogs of several tables."""
GUEST_PROOF_BYTES_MAX = 1 << 20
"""The largest proof file for a guest. A relay needs 17 s for it, and a page waits for 25 s."""

Number = Annotated[int, Meta(ge=0, le=2**53 - 1)]
Slot = Annotated[int, Meta(ge=-1, le=2**53 - 1)]


@ROUTES.add("GET /app", callers=Callers.EVERYONE)
class GetApp(Request, frozen=True):
    """Get the `AppState`, which determines the screen that the web page shows."""

    async def handle(self, caller: Visitor) -> AppState:
        return caller.app.value


@ROUTES.add("GET /table", callers=Callers.EVERYONE)
class GetTable(Request, frozen=True):
    """Get the table's state.

    A guest passes their identity key in hexadecimal as `as`. It is not authenticated, because
    players at a table have no private state.
    """

    viewer: str = msgspec.field(default="", name="as")

    async def handle(self, caller: Visitor) -> PageState:
        state = await caller.feed.page_state(caller.viewer(self.viewer), caller.next_turn)
        return cast("PageState", state)


@ROUTES.add("GET /players", callers=Callers.EVERYONE)
class GetPlayers(Request, frozen=True):
    """Get the players whose names contain `search`, by rank: 20 after the first `offset`."""

    search: Annotated[str, Meta(max_length=NAME_CHARS_MAX)] = ""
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
        table = await caller.node.at_table()
        rules = table.rules
        if table.runtime.replica.final.game.params.hands:  # All hands pay alike.
            rules = presentation_of(rules.name).rules_in_hand(rules, 1)
        offer = next((entry for entry in rules.bet_catalog() if entry.name == self.bet), None)
        if offer is None:
            raise OperatorError(f"unknown bet {self.bet[:40]!r}", ErrorCode.NOT_FOUND)
        odds = _odds_of(rules, offer)
        for _ in odds.steps:
            await trio.lowlevel.checkpoint()  # For the owner, `next_turn` lets no other task run.
            await caller.next_turn()
        return odds.reply


class _Odds:
    """The computation of one bet's odds. All who ask advance the same `steps`.

    A thread would slow every tap down while it runs, whoever had asked (`bench.flood`).

    Attributes:
        reply: The result, once `steps` is exhausted.
    """

    def __init__(self, rules: GameRules, offer: CatalogEntry) -> None:
        self.steps = self._compute(rules, offer)

    def _compute(self, rules: GameRules, offer: CatalogEntry) -> Steps[None]:
        figures = yield from entry_statistics_in_steps(rules, offer)
        self.reply = OddsReply(offer.name, _percent(figures.edge), _percent(figures.win))


_odds_of = lru_cache(maxsize=ODDS_KEPT)(_Odds)


def _percent(fraction: Fraction) -> str:
    return f"{float(fraction) * 100:.2f}"


@contextmanager
def _without_paths(caller: Visitor, *safe: ErrorCode) -> Iterator[None]:
    """Keep a storage error from a guest, unless its code is `not_found` or `safe`."""
    try:
        yield
    except OperatorError as error:
        if error.code in {ErrorCode.NOT_FOUND, *safe} or caller.is_owner:
            raise
        raise OperatorError(
            "the host's computer cannot read its stored rolls: ask the host to open this roll",
            ErrorCode.INTERNAL,
        ) from None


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
        with _without_paths(caller):
            async with caller.thread_turn():
                roll = await trio.to_thread.run_sync(find_roll, table_dir, self.number, serial)
        return RollReply(roll.session, roll.number, roll.height, roll.dice, roll.proof.hex())


@ROUTES.add(
    "GET /rolls/{number}/proof", callers=Callers.EVERYONE, media_type="application/octet-stream"
)
class GetRollProof(Request, frozen=True):
    """Get the file that `bitcraps prove --roll` writes, which `bitcraps verify` checks.

    `session` is the serial number of the roll's session. The error is `not_found` if the node does
    not have the roll, and `refused` if the file is too large: a guest gets at most 1 MiB. After
    `unavailable`, the node goes on reading the stored game when it is asked again.
    """

    number: Number
    session: Number

    async def handle(self, caller: Visitor) -> Response:
        stored = caller.feed.proofs(await caller.node.at_table()).stored
        with _without_paths(caller, ErrorCode.UNAVAILABLE, ErrorCode.REFUSED):
            file = await stored.proof_file(self.session, self.number, caller.thread_turn)
        await caller.next_turn()
        if len(file) > GUEST_PROOF_BYTES_MAX and not caller.is_owner:
            raise OperatorError(
                f"this proof has {len(file)} bytes, but the limit for a guest is "
                f"{GUEST_PROOF_BYTES_MAX}: ask the host to save it"
            )
        return Response(200, file)


@ROUTES.add(callers=Callers.EVERYONE)
class GetPayoutProof(LiveRequest, frozen=True, tag="payout_proof"):
    """Get the proof of a roll, and of its result for the player in `slot`.

    `session` is a serial number. With `payouts`, the reply has the roll too. The reply is empty
    unless `chain` is the id of the node's table, and the roll exists. After the error
    `unavailable`, the node goes on reading the stored game when it is asked again.
    """

    chain: str
    session: Number
    roll: Number
    slot: Slot = -1
    payouts: bool = False

    async def handle(self, caller: Visitor) -> PayoutProof:
        table = await caller.node.at_table()
        if table.runtime.table.chain_id.hex() != self.chain:
            return PayoutProof()
        proofs = caller.feed.proofs(table)
        if not self.payouts and (reply := proofs.recent_payout(self.session, self.roll, self.slot)):
            return reply
        try:
            with _without_paths(caller, ErrorCode.UNAVAILABLE):
                roll = await proofs.stored.roll(self.session, self.roll, caller.thread_turn)
        except OperatorError as error:
            if error.code is ErrorCode.NOT_FOUND:
                return PayoutProof()
            raise
        await caller.next_turn()
        reply = stored_payout(roll, self.slot)
        if self.payouts and roll.view is not None and caller.node.table is table:
            return replace(reply, roll=caller.feed.roll_for(table, roll.view, self.slot))
        return reply


@ROUTES.add(callers=Callers.EVERYONE)
class GetSeatProof(LiveRequest, frozen=True, tag="seat_proof"):
    """Get the proofs of the table's validators, and of the identity key in `slot`.

    The reply is empty unless `chain` is the id of the node's table.
    """

    chain: str
    slot: Slot = -1

    async def handle(self, caller: Visitor) -> SeatProof:
        table = await caller.node.at_table()
        if table.runtime.table.chain_id.hex() != self.chain:
            return SeatProof()
        return await caller.feed.proofs(table).seat(self.slot, caller.thread_turn)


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
    `code` is that of the receipt, and 0 on success. `text` is `refused` in translatable form.

    The first result of a guest's recent action has its `page-action-proof`, in hexadecimal.
    """

    height: int
    refused: str
    proof: str = ""
    code: int = 0
    text: Text | msgspec.UnsetType = msgspec.UNSET


def operation_results(
    answers: Iterable[tuple[int, Receipt]], rules: GameRules
) -> tuple[OperationResult, ...]:
    """Return the results of operations, each given as its block's height and its receipt."""
    return tuple(_result(height, receipt, rules) for height, receipt in answers)


def _result(height: int, receipt: Receipt, rules: GameRules) -> OperationResult:
    reason = receipt_text(receipt, rules) if receipt.code else ""
    return OperationResult(height, as_clause(reason), code=receipt.code, text=text_of(reason))


@ROUTES.add("POST /operations", body="operations")
class SubmitOperations(Request, frozen=True):
    """Submit operations and wait until each is final or refused.

    If one of them is invalid, none is submitted.
    """

    operations: OperationsRequest

    async def handle(self, caller: Caller) -> tuple[OperationResult, ...]:
        named = self.operations if isinstance(self.operations, tuple) else (self.operations,)
        table, session = await caller.node.at_table(), 0
        if any(map(needs_default_session, named)):
            session = max(0, table.view().session)  # Sitting at 0 opens a session.
        operations = tuple(to_protocol(operation, table.rules, session) for operation in named)
        return operation_results(await Submit(operations).handle(caller), table.rules)


@ROUTES.add()
class SendOperations(LiveRequest, frozen=True, tag="operations"):
    """Submit operations as `POST /operations` does."""

    operations: OperationsRequest

    async def handle(self, caller: Caller) -> tuple[OperationResult, ...]:
        return await SubmitOperations(self.operations).handle(caller)
