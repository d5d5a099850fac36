"""The control API of a running node: request and reply types, validation and dispatch.

In-process terminals and bots, the control socket and the web UI all call `Control.call`, so they
have the same capabilities and the same checks. This module is independent of the transport; the
socket protocol is in `node/control/control_socket.py`.
"""

import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Annotated, Any, Literal, TypeAlias, TypeVar

import msgspec
import trio

from node.errors import NodeEndedError, OperatorError
from node.game.receipts import Receipt
from node.group.game_report import GameReport
from node.group.report import StandingsReport
from node.network.address_book import is_guest_address
from node.replica.effects import SubmissionResult
from node.replica.membership import JOIN_BYTES_MAX
from node.replica.mempool import AnyOperation
from node.runtime.events import EVENTS, VIEW_EVENTS, BlockFinalized, Event, EventSource
from node.runtime.guest_actions import RELAYED_BYTES_MAX
from node.runtime.reporting import diagnose, game_report, node_status, standings_report, table_view
from node.runtime.runtime import ProtocolRuntime
from node.views.diagnosis import diagnosis_to_dict
from node.views.next_game import NextGameView
from node.views.table import TableView
from transport.rate_limit import TokenBucket

log = logging.getLogger(__name__)

OPERATIONS_MAX = 4_096
OPERATIONS_PER_SECOND = 2_000
"""Sustained rate limit per client: more than any player needs, less than a table can finalize."""
OPERATIONS_BURST = 8_192
ERROR_CHARS_MAX = 400
GAME_OVER_NOTICE_SECONDS = 2
"""How long a node that ends the game by leaving keeps running, so that guests get the result."""
RULES_MAX = 128
"""Maximum changes to the rules in one request; more than any game has rules."""

Id = Annotated[int, msgspec.Meta(ge=0, le=2**53 - 1)]


class _Request(
    msgspec.Struct, frozen=True, kw_only=True, tag_field="do", forbid_unknown_fields=True
):
    """Base class of requests. The reply echoes `id`, so a client can pipeline several requests."""

    id: Id = 0


class GetView(_Request, frozen=True, tag="view"):
    """Request the table as the local player sees it.

    Attributes:
        session: The game to show, or -1 for any.
        since: Include up to 64 rolls after this roll number in addition to the last six; -1 for the
            last six only.
        member: The identity key of a different viewer, who need not be a member yet.
    """

    session: Annotated[int, msgspec.Meta(ge=-1)] = -1
    since: Annotated[int, msgspec.Meta(ge=-1)] = -1
    member: Annotated[bytes, msgspec.Meta(max_length=32)] = b""


class GetStatus(_Request, frozen=True, tag="status"):
    """Request the node's statistics and the status of its peers."""


class GetDiagnosis(_Request, frozen=True, tag="why"):
    """Request an explanation of what the table is waiting for."""


class GetStandings(_Request, frozen=True, tag="standings"):
    """Request the standings of a game and of its group.

    Attributes:
        group: The name of a group or the start of its id, or "" for this table's group.
        result: The id of the result to show, or "" for the group's current or latest game.
    """

    group: str = ""
    result: str = ""


class GetReport(_Request, frozen=True, tag="report"):
    """Request a game's standings and charts. `result` is a result's or a table's id, or ""."""

    result: str = ""


class DecideResult(_Request, frozen=True, tag="decide_result"):
    """Confirm or reject the result of a game that this node did not attend (PROTOCOL 16.3)."""

    result: str
    counts: bool


class Submit(_Request, frozen=True, tag="submit"):
    """Submit a batch of operations. The reply comes when each one is refused or finalized."""

    operations: Annotated[tuple[AnyOperation, ...], msgspec.Meta(max_length=OPERATIONS_MAX)]


class Relay(_Request, frozen=True, tag="relay"):
    """Forward an action that a member signed elsewhere, such as in a browser (PROTOCOL 11.8).

    The reply comes when the action is finalized. The request is idempotent: a resent action
    executes once and gets the same reply.
    """

    envelope: Annotated[bytes, msgspec.Meta(max_length=RELAYED_BYTES_MAX)]


class JoinAsGuest(_Request, frozen=True, tag="guest_join"):
    """Pass on a guest's signed join request, which is repeated until the guest is a member.

    Attributes:
        envelope: The join request (PROTOCOL 13.3).
        address: The guest's IP address. Addresses share the waiting places equally.
        invited: Whether the guest presented the guest invite. If not, the owner must approve.
        restores: Whether the guest asks for the seat of the guest who has the same name.
    """

    envelope: Annotated[bytes, msgspec.Meta(max_length=JOIN_BYTES_MAX)]
    address: str
    invited: bool
    restores: bool = False


class Decline(_Request, frozen=True, tag="decline"):
    """Decline a join request, given as the `join` of an entry in the view's `join_requests`."""

    join: Annotated[bytes, msgspec.Meta(max_length=JOIN_BYTES_MAX)]


class SetGuestSeats(_Request, frozen=True, tag="guest_seats"):
    """Set the number of guests at the table up to which this node's guest server admits more."""

    seats: int


class GetInvite(_Request, frozen=True, tag="invite"):
    """Request a single-use invite to this table."""


class SetGuestAddress(_Request, frozen=True, tag="guest_address"):
    """Announce the address of this node's guest server, such as 192.168.1.20:7777, to its peers."""

    address: str


class LeaveTable(_Request, frozen=True, tag="leave"):
    """Give up the player's seats and vote, wait until the table can spare this node, and stop it.

    If leaving would stall the other players, nothing happens unless `force` is set.
    """

    force: bool = False


class NextGame(_Request, frozen=True, tag="next_game"):
    """Consent to the next game, at a table that has ended or is stalled (PROTOCOL 17).

    The reply comes at once. When the next game starts, the node closes all connections, and the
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
    offer: Annotated[str, msgspec.Meta(max_length=64)] = ""
    keep_stacks: bool = False
    rules: Annotated[tuple[str, ...], msgspec.Meta(max_length=RULES_MAX)] = ()


class Stop(_Request, frozen=True, tag="stop"):
    """Shut the node down gracefully."""


class Watch(_Request, frozen=True, tag="watch"):
    """Subscribe to all future events, or only to the event types named in `only`.

    `Control.watch` serves this request with a stream of events instead of a single reply.
    """

    only: tuple[str, ...] = ()


class ViewReply(msgspec.Struct, frozen=True):
    """Reply to `GetView`: the table as of the last finalized block."""

    view: TableView


class StatusReply(msgspec.Struct, frozen=True):
    """Reply to `GetStatus`: the node's status as a JSON-serializable dict."""

    status: dict[str, Any]


class DiagnosisReply(msgspec.Struct, frozen=True):
    """Reply to `GetDiagnosis`. The dict has one message for the `player`, one for a `developer`."""

    why: dict[str, Any]


class StandingsReply(msgspec.Struct, frozen=True):
    """Reply to `GetStandings` and `DecideResult`. This table counts as of its last final block."""

    standings: StandingsReport


class GameReportReply(msgspec.Struct, frozen=True):
    """Reply to `GetReport`."""

    report: GameReport


class SubmitReply(msgspec.Struct, frozen=True):
    """The block height and receipt of each operation. The height is 0 if it was refused locally."""

    answers: tuple[tuple[int, Receipt], ...]


class GuestJoinReply(msgspec.Struct, frozen=True):
    """Reply to `JoinAsGuest`. See `GuestAdmission.receive`."""

    height: int
    refusal: str


class DeclineReply(msgspec.Struct, frozen=True):
    """Reply to `Decline`: the name in the declined request."""

    declined: str


class GuestSeatsReply(msgspec.Struct, frozen=True):
    """Reply to `SetGuestSeats`: the number of guest seats, and the number of guests."""

    seats: int
    guests: int


class InviteReply(msgspec.Struct, frozen=True):
    """Reply to `GetInvite`: the text of a single-use invite."""

    invite: str


class GuestAddressReply(msgspec.Struct, frozen=True):
    """Reply to `SetGuestAddress`: the guest server address that is now being announced."""

    address: str


class LeaveReply(msgspec.Struct, frozen=True):
    """Reply to `LeaveTable`.

    Attributes:
        stalls_on: If not empty, the node has not left, because the table would then have to wait
            for these offline validators.
        handed_over: The seats and the vote were given up in time.
        ended: The game is over.
    """

    stalls_on: tuple[str, ...] = ()
    handed_over: bool = False
    ended: bool = False


class NextGameReply(msgspec.Struct, frozen=True):
    """Reply to `NextGame`: the state of the agreement after the request."""

    next_game: NextGameView


class StopReply(msgspec.Struct, frozen=True):
    """Reply to `Stop`: confirms that the node is shutting down."""

    stopping: bool


Request: TypeAlias = (
    GetView
    | GetStatus
    | GetDiagnosis
    | GetStandings
    | GetReport
    | DecideResult
    | Submit
    | Relay
    | JoinAsGuest
    | Decline
    | SetGuestSeats
    | GetInvite
    | SetGuestAddress
    | LeaveTable
    | NextGame
    | Stop
)
Reply: TypeAlias = (
    ViewReply
    | StatusReply
    | DiagnosisReply
    | StandingsReply
    | GameReportReply
    | SubmitReply
    | GuestJoinReply
    | DeclineReply
    | GuestSeatsReply
    | InviteReply
    | GuestAddressReply
    | LeaveReply
    | NextGameReply
    | StopReply
)
REPLIES: dict[type[Request], type[Reply]] = {
    GetView: ViewReply,
    GetStatus: StatusReply,
    GetDiagnosis: DiagnosisReply,
    GetStandings: StandingsReply,
    GetReport: GameReportReply,
    DecideResult: StandingsReply,
    Submit: SubmitReply,
    Relay: SubmitReply,
    JoinAsGuest: GuestJoinReply,
    Decline: DeclineReply,
    SetGuestSeats: GuestSeatsReply,
    GetInvite: InviteReply,
    SetGuestAddress: GuestAddressReply,
    LeaveTable: LeaveReply,
    NextGame: NextGameReply,
    Stop: StopReply,
}
_decode_request = msgspec.json.Decoder(Request | Watch).decode
R = TypeVar("R", bound=Reply)


class NodeAccess(ABC):
    """Client interface to a node, whether it runs in this process or in another one.

    Several tasks may use one instance concurrently. Every method raises `OperatorError` if the node
    refuses the request, and `NodeEndedError` if the node has stopped.
    """

    @abstractmethod
    async def call(self, request: Request) -> Reply:
        """Send a request and return its reply, whose type is listed in `REPLIES`."""

    @abstractmethod
    def watch(self, *types: type[Event]) -> AbstractAsyncContextManager[EventSource]:
        """Subscribe to future events of the given types, or to all events if none are given."""

    async def view(self, session: int = -1, since: int = -1, member: bytes = b"") -> TableView:
        """Return the table as the node's player sees it.

        Args:
            session: The game to show if it is open, or -1 for any.
            since: Also include the rolls after this roll number, not only the last six.
            member: The identity key of a different viewer whose view to return.
        """
        request = GetView(session=session, since=since, member=member)
        return (await self._call_expecting(request, ViewReply)).view

    async def wait_for_view(self, condition: Callable[[TableView], bool]) -> TableView:
        """Wait until the table view satisfies `condition`, and return that view."""
        async with self.watch(*VIEW_EVENTS) as events:
            while not condition(view := await self.view()):
                await wait_for_change(events, view)
        return view

    async def status(self) -> dict[str, Any]:
        """Return the node's statistics, the status of its peers, and whether it has halted."""
        return (await self._call_expecting(GetStatus(), StatusReply)).status

    async def why(self) -> dict[str, Any]:
        """Return what the table is waiting for, with messages under `player` and `developer`."""
        return (await self._call_expecting(GetDiagnosis(), DiagnosisReply)).why

    async def standings(self, group: str = "", result: str = "") -> StandingsReport:
        """Return the standings of a game and of its group. See `GetStandings`."""
        request = GetStandings(group=group, result=result)
        return (await self._call_expecting(request, StandingsReply)).standings

    async def game_report(self, result: str = "") -> GameReport:
        """Return a game's standings and charts. See `GetReport`."""
        return (await self._call_expecting(GetReport(result=result), GameReportReply)).report

    async def decide_result(self, result: str, *, counts: bool) -> StandingsReport:
        """Confirm or reject a result, and return the standings that show it."""
        request = DecideResult(result=result, counts=counts)
        return (await self._call_expecting(request, StandingsReply)).standings

    async def submit(self, operations: Sequence[AnyOperation]) -> list[SubmissionResult]:
        """Submit a batch of operations and return their results in order, with tickets from 0."""
        return _answers(
            await self._call_expecting(Submit(operations=tuple(operations)), SubmitReply)
        )

    async def relay(self, envelope: bytes) -> list[SubmissionResult]:
        """Forward an action that a member signed elsewhere, and return results like `submit`."""
        return _answers(await self._call_expecting(Relay(envelope=envelope), SubmitReply))

    async def join_as_guest(
        self, envelope: bytes, *, address: str, invited: bool, restores: bool = False
    ) -> GuestJoinReply:
        """Pass on a guest's join request. See `JoinAsGuest`."""
        request = JoinAsGuest(
            envelope=envelope, address=address, invited=invited, restores=restores
        )
        return await self._call_expecting(request, GuestJoinReply)

    async def set_guest_seats(self, seats: int) -> GuestSeatsReply:
        """Change the number of guest seats. See `SetGuestSeats`."""
        return await self._call_expecting(SetGuestSeats(seats=seats), GuestSeatsReply)

    async def invite(self) -> str:
        """Return a single-use invite to the node's table."""
        return (await self._call_expecting(GetInvite(), InviteReply)).invite

    async def set_guest_address(self, address: str) -> None:
        """Announce the address of this node's guest server to the other members."""
        await self.call(SetGuestAddress(address=address))

    async def leave(self, *, force: bool) -> LeaveReply:
        """Leave the table and stop the node. See `LeaveTable`."""
        return await self._call_expecting(LeaveTable(force=force), LeaveReply)

    async def next_game(self, request: NextGame) -> NextGameView:
        """Consent to the next game, and return the state of the agreement."""
        return (await self._call_expecting(request, NextGameReply)).next_game

    async def stop(self) -> None:
        """Shut the node down gracefully."""
        await self.call(Stop())

    async def _call_expecting(self, request: Request, reply_type: type[R]) -> R:
        reply = await self.call(request)
        assert isinstance(reply, reply_type), (
            f"unexpected {type(reply).__name__} in reply to {type(request).__name__}"
        )
        return reply


def _answers(reply: SubmitReply) -> list[SubmissionResult]:
    return [SubmissionResult(ticket, *answer) for ticket, answer in enumerate(reply.answers)]


async def wait_for_change(events: EventSource, view: TableView) -> None:
    """Wait for an event that `view` does not already reflect."""
    while (
        isinstance(event := await events.receive(), BlockFinalized) and event.height <= view.height
    ):
        pass


class Control(NodeAccess):
    """One client's access to the node that runs in this process."""

    def __init__(self, runtime: ProtocolRuntime) -> None:
        """Create a client of `runtime` with a rate limit of its own for submitted operations."""
        self._runtime = runtime
        self._rate = TokenBucket(OPERATIONS_PER_SECOND, OPERATIONS_BURST)

    def follow(self, runtime: ProtocolRuntime) -> None:
        """Send further requests to `runtime`, because the node has moved to another table."""
        self._runtime = runtime

    async def call(self, request: Request) -> Reply:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Validate and execute a request, and return its reply."""
        runtime = self._runtime
        if runtime.ended.is_set():
            raise NodeEndedError
        match request:
            case GetView(session=session, since=since, member=member):
                selected = None if session < 0 else session
                return ViewReply(
                    table_view(runtime, selected, None if since < 0 else since, member)
                )
            case GetStatus():
                return StatusReply(node_status(runtime))
            case GetDiagnosis():
                return DiagnosisReply(diagnosis_to_dict(diagnose(runtime)))
            case GetStandings(group=group, result=result):
                return StandingsReply(await standings_report(runtime, group, result))
            case GetReport(result=result):
                return GameReportReply(await game_report(runtime, result))
            case DecideResult(result=result, counts=counts):
                if runtime.results is None:
                    raise OperatorError("this node does not store results")
                shown = runtime.results.decide(result, counts=counts)
                return StandingsReply(await standings_report(runtime, "", shown))
            case Submit(operations=operations):
                # A request built in this process was never decoded, so its size limits are still
                # unchecked.
                parse_request(msgspec.json.encode(request))
                self._check_rate(len(operations))
                if runtime.departure.is_leaving:
                    raise OperatorError("you are leaving the table: join it again to play")
                answers = await runtime.submit(operations)
                return SubmitReply(tuple((answer.height, answer.receipt) for answer in answers))
            case Relay(envelope=envelope):
                self._check_rate(1)
                height, receipts = await runtime.relay(envelope)
                return SubmitReply(tuple((height, receipt) for receipt in receipts))
            case JoinAsGuest(envelope=envelope, address=address, invited=invited):
                return GuestJoinReply(
                    *await runtime.guest_admission.receive(
                        envelope, address=address, is_invited=invited, restores=request.restores
                    )
                )
            case Decline(join=join):
                return self._decline(join)
            case SetGuestSeats(seats=seats):
                return self._set_guest_seats(seats)
            case GetInvite():
                return InviteReply(runtime.invite())
            case SetGuestAddress(address=address):
                if not is_guest_address(address):
                    raise OperatorError(f"{address[:40]!r} is not an IP address with a port")
                runtime.announcer.set_guest_address(address)
                return GuestAddressReply(address)
            case LeaveTable(force=force):
                return await self._leave(force=force)
            case NextGame():
                return NextGameReply(await self._consent(request))
            case Stop():
                log.info("stop requested by a client")
                runtime.stop()
                return StopReply(stopping=True)

    def _decline(self, join: bytes) -> DeclineReply:
        runtime = self._runtime
        for request in table_view(runtime).join_requests:
            if request.join == join:
                runtime.admission.decline(join, runtime.replica.final.membership)
                return DeclineReply(request.name)
        raise OperatorError("that player is no longer waiting to join: check the list of players")

    def _set_guest_seats(self, seats: int) -> GuestSeatsReply:
        runtime = self._runtime
        has_site = runtime.mesh.internet is not None and runtime.mesh.internet.site
        if not (runtime.book.guest_address or has_site):
            raise OperatorError(
                "this computer does not host guests: start it with --guests N, or press Invite "
                "and then Let phones join on your page"
            )
        runtime.guest_admission.set_seats(seats)
        return GuestSeatsReply(seats, runtime.replica.final.membership.guest_count)

    async def _leave(self, *, force: bool) -> LeaveReply:
        runtime = self._runtime
        if not force and (names := runtime.departure.would_stall_on()):
            return LeaveReply(stalls_on=names)
        handed_over = await runtime.departure.leave()
        log.info("the local player has left handed_over=%s", handed_over)
        ended = runtime.replica.final.membership.has_ended
        try:
            if ended and runtime.book.guest_address:
                await trio.sleep(GAME_OVER_NOTICE_SECONDS)
        finally:
            runtime.stop()
        return LeaveReply(handed_over=handed_over, ended=ended)

    async def _consent(self, request: NextGame) -> NextGameView:
        handler = self._runtime.next_game
        if handler is None:
            raise OperatorError("this node has no data directory, so it cannot change tables")
        match request.action:
            case "continue":
                await handler.continue_game(request.offer)
            case "new":
                await handler.new_game(request.rules, keeps_stacks=request.keep_stacks)
            case "start":
                handler.start()
        return handler.view()

    def _check_rate(self, operations: int) -> None:
        now_ms = round(trio.current_time() * 1000)
        if wait_ms := self._rate.take(operations, now_ms):
            raise OperatorError(
                f"rate limit exceeded: a client may submit {OPERATIONS_PER_SECOND} "
                f"operations per second; retry these {operations} in {wait_ms} ms"
            )

    @asynccontextmanager
    async def watch(self, *types: type[Event]) -> AsyncIterator[EventSource]:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Subscribe to events. Raises `OperatorError` if there are too many subscribers."""
        with self._runtime.events.subscribe(*types) as events:
            yield events


def parse_request(data: bytes) -> Request | Watch:
    """Decode and validate a JSON request. Raises `OperatorError` if it is invalid."""
    try:
        request: Request | Watch = _decode_request(data)
    except msgspec.DecodeError as error:
        problem = str(error)[:ERROR_CHARS_MAX]
        raise OperatorError(f"invalid request: {problem}") from None
    return request


def event_types(names: Sequence[str]) -> tuple[type[Event], ...]:
    """Return the event types with these names. Raises `OperatorError` for an unknown name."""
    for name in names:
        if name not in EVENTS:
            raise OperatorError(f"unknown event {name!r}; the events are {', '.join(EVENTS)}")
    return tuple(EVENTS[name] for name in names)
