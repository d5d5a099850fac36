"""The requests that need only the node. Those that serve the page are in `node.web.requests`."""

import logging
from dataclasses import dataclass
from typing import Annotated, Any, Literal

import trio
from msgspec import Meta

from node.admission.guest_admission import GUEST_SEATS_MAX
from node.control.api import ALL_FIELDS, Caller, Request, Routes
from node.errors import ErrorCode, OperatorError
from node.game.receipts import Receipt
from node.group.report import StandingsReport
from node.lifecycle.node import Hosting
from node.replica.membership import JOIN_BYTES_MAX
from node.replica.mempool import AnyOperation
from node.views.diagnosis import diagnosis_to_dict
from node.views.next_game import NextGameView
from node.views.table import TableView

log = logging.getLogger(__name__)

ROUTES = Routes()
OPERATIONS_MAX = 4_096
GAME_OVER_NOTICE_SECONDS = 2
"""How long a node that ends the game by leaving keeps running, so that guests get the result."""
RULES_MAX = 128
"""Maximum changes to the rules in one request; more than any game has rules."""

GuestSeats = Annotated[int, Meta(ge=1, le=GUEST_SEATS_MAX)]


@ROUTES.add()
class GetView(Request, frozen=True):
    """Get the table after the last finalized block, as the local player sees it.

    Attributes:
        session: The game to show, or -1 for any.
        since: Include up to 64 rolls after this roll number in addition to the last six; -1 for the
            last six only.
    """

    session: Annotated[int, Meta(ge=-1)] = -1
    since: Annotated[int, Meta(ge=-1)] = -1

    async def handle(self, caller: Caller) -> TableView:
        table = await caller.node.at_table()
        return table.view(
            None if self.session < 0 else self.session, None if self.since < 0 else self.since
        )


@ROUTES.add()
class GetEncodedRules(Request, frozen=True):
    """Get the encoded rules of the table's game, as in `GameParams.rules`."""

    async def handle(self, caller: Caller) -> bytes:
        return (await caller.node.at_table()).runtime.replica.final.game.params.rules


@ROUTES.add()
class GetWarnings(Request, frozen=True):
    """Get the node's warnings that still apply."""

    async def handle(self, caller: Caller) -> tuple[str, ...]:
        return caller.node.notices.warnings


@ROUTES.add()
class GetStatus(Request, frozen=True):
    """Get the node's statistics and the status of its peers."""

    async def handle(self, caller: Caller) -> dict[str, Any]:
        return (await caller.node.at_table()).status()


@ROUTES.add()
class GetDiagnosis(Request, frozen=True):
    """Get what the table is waiting for, explained for a `player` and for a `developer`."""

    async def handle(self, caller: Caller) -> dict[str, Any]:
        return diagnosis_to_dict((await caller.node.at_table()).diagnose())


@ROUTES.add("GET /standings")
class GetStandings(Request, frozen=True):
    """Get the standings of a game and of its group.

    Attributes:
        group: The name of a group or the start of its id, or "" for the current table's group.
        result: The id of the result to show, or "" for the group's current or latest game.
    """

    group: str = ""
    result: str = ""

    async def handle(self, caller: Caller) -> StandingsReport:
        return await caller.node.reports.standings(self.group, self.result)


@ROUTES.add("POST /results/{result}/{decision}")
class DecideResult(Request, frozen=True):
    """Confirm or reject a result that a peer has sent (PROTOCOL 16.3).

    The reply is the standings that show the result.
    """

    result: str
    decision: Literal["confirm", "reject"]

    async def handle(self, caller: Caller) -> StandingsReport:
        shown = caller.node.results.decide(self.result, counts=self.decision == "confirm")
        caller.node.decisions.set(caller.node.decisions.value + 1)
        return await caller.node.reports.standings(result=shown)


@ROUTES.add("POST /aliases", body=ALL_FIELDS)
class SetAlias(Request, frozen=True):
    """Count a device under another name in this node's standings.

    Attributes:
        device: The start of the device's identity key, in hexadecimal.
        name: The name, or "" for the one that the device has played under.
    """

    device: str
    name: str

    async def handle(self, caller: Caller) -> None:
        caller.node.results.set_alias(self.device, self.name)
        caller.node.decisions.set(caller.node.decisions.value + 1)


@ROUTES.add()
class Submit(Request, frozen=True):
    """Submit a batch of operations, and get the block height and the receipt of each.

    The reply comes when each one is refused or finalized. The height is 0 if the node refused it.
    """

    operations: Annotated[tuple[AnyOperation, ...], Meta(max_length=OPERATIONS_MAX)]

    async def handle(self, caller: Caller) -> tuple[tuple[int, Receipt], ...]:
        runtime = (await caller.node.at_table()).runtime
        caller.charge(len(self.operations))
        if runtime.departure.is_leaving:
            raise OperatorError("you are leaving the table: join it again to play")
        answers = await runtime.submit(self.operations)
        return tuple((answer.height, answer.receipt) for answer in answers)


@dataclass(frozen=True, slots=True)
class DeclineReply:
    """The name in the declined request."""

    declined: str


@ROUTES.add("POST /decline", body=ALL_FIELDS)
class Decline(Request, frozen=True):
    """Decline a join request, given as the `join` of an entry in the view's `join_requests`."""

    join: Annotated[bytes, Meta(max_length=JOIN_BYTES_MAX)]

    async def handle(self, caller: Caller) -> DeclineReply:
        table = await caller.node.at_table()
        for request in table.view().join_requests:
            if request.join == self.join:
                table.runtime.admission.decline(self.join, table.runtime.replica.final.membership)
                return DeclineReply(request.name)
        raise OperatorError(
            "that player is no longer waiting to join: check the list of players",
            ErrorCode.NOT_FOUND,
        )


@dataclass(frozen=True, slots=True)
class GuestSeatsReply:
    """The number of guest seats, and the number of guests."""

    seats: int
    guests: int


@ROUTES.add()
class SetGuestSeats(Request, frozen=True):
    """Set the number of guests at the table up to which this node's guest server admits more."""

    seats: int

    async def handle(self, caller: Caller) -> GuestSeatsReply:
        runtime = (await caller.node.at_table()).runtime
        if not runtime.guest_admission.seats:
            raise OperatorError(
                "this computer does not host guests: start it with --guests N, or press Invite "
                "and then Let phones join on your page"
            )
        runtime.guest_admission.set_seats(self.seats)
        return GuestSeatsReply(self.seats, runtime.replica.final.membership.guest_count)


@dataclass(frozen=True, slots=True)
class InviteReply:
    """The text of a single-use invite."""

    invite: str


@ROUTES.add("POST /invite")
class CreateInvite(Request, frozen=True):
    """Create a single-use invite to the table."""

    async def handle(self, caller: Caller) -> InviteReply:
        return InviteReply((await caller.node.at_table()).runtime.invite())


@dataclass(frozen=True, slots=True)
class StartReply:
    """The players in the lobby. The game starts unless one leaves before all have signed."""

    players: tuple[str, ...]


@ROUTES.add("POST /app/start")
class StartGame(Request, frozen=True):
    """Start the game with the players who are in the lobby that this node hosts."""

    async def handle(self, caller: Caller) -> StartReply:
        stage = caller.node.stage.value
        if not isinstance(stage, Hosting):
            raise OperatorError("you are not hosting a lobby: only its host can start a game")
        stage.controls.start()
        return StartReply(stage.lobby.nicknames)


@dataclass(frozen=True, slots=True)
class LeaveReply:
    """The outcome of leaving.

    Attributes:
        stalls_on: If not empty, the node has not left, because the table would then have to wait
            for these offline validators.
        handed_over: The seats and the vote were given up in time.
        ended: The game is over.
    """

    stalls_on: tuple[str, ...] = ()
    handed_over: bool = False
    ended: bool = False


@ROUTES.add("POST /leave")
class LeaveTable(Request, frozen=True):
    """Give up the player's seats and vote, wait until the table can spare this node, and close it.

    If leaving would stall the other players, nothing happens unless `force` is set.
    """

    force: bool = False

    async def handle(self, caller: Caller) -> LeaveReply:
        runtime = (await caller.node.at_table()).runtime
        if not self.force and (names := runtime.departure.would_stall_on()):
            return LeaveReply(stalls_on=names)
        handed_over = await runtime.departure.leave()
        log.info("the local player has left handed_over=%s", handed_over)
        ended = runtime.replica.final.membership.has_ended
        try:
            if ended and runtime.guest_admission.seats:
                await trio.sleep(GAME_OVER_NOTICE_SECONDS)
        finally:
            runtime.stop()
        return LeaveReply(handed_over=handed_over, ended=ended)


@ROUTES.add("POST /next-game", body=ALL_FIELDS)
class NextGame(Request, frozen=True):
    """Consent to the next game, at a table that has ended or is stalled (PROTOCOL 17).

    The reply is the state of the agreement, and comes at once. When the next game starts, the
    view's `chain` changes.

    Attributes:
        action: `continue` with the same rules and stacks, propose a `new` game, or `start` without
            the players who have not agreed.
        offer: With `continue`: agree to these terms instead, from the view's `next_game.offer`.
        keep_stacks: With `new`: players keep their stacks instead of getting the buy-in.
        rules: With `new`: the changes to the rules, as `NAME=VALUE`. The names include `game`,
            `buy_in` and `bank`.
    """

    action: Literal["continue", "new", "start"] = "continue"
    offer: Annotated[str, Meta(max_length=64)] = ""
    keep_stacks: bool = False
    rules: Annotated[tuple[str, ...], Meta(max_length=RULES_MAX)] = ()

    async def handle(self, caller: Caller) -> NextGameView:
        table = await caller.node.at_table()
        match self.action:
            case "continue":
                await table.next_game.continue_game(self.offer)
            case "new":
                await table.next_game.new_game(self.rules, keeps_stacks=self.keep_stacks)
            case "start":
                table.next_game.start()
        return table.next_game_view()


@ROUTES.add()
class CloseTable(Request, frozen=True):
    """Close the lobby or the table, and keep the seat. A node without Home then stops."""

    async def handle(self, caller: Caller) -> None:
        log.info("stop requested by a client")
        caller.node.go_home()
