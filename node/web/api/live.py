"""The live socket of docs/api.md: it pushes the state to a page, and answers the page's requests.

A `LiveSession` is the same on every `Channel`. Its task only reads. A push is a job of the budget,
which builds the message when its turn has come, so a slow client skips states and queues nothing.
"""

import math
from collections import OrderedDict
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import islice
from typing import Any, NamedTuple, Protocol
from urllib.parse import urlencode
from weakref import WeakValueDictionary

import msgspec
import trio
from msgspec.structs import replace

from node.control.api import Route, decoding
from node.control.json_limits import check_json_limits
from node.errors import ErrorCode, OperatorError
from node.texts import text_of
from node.views.crowd import RAIL_PLAYERS
from node.watched import Watched
from node.web.api.visitor import Visitor
from node.web.http.budget import Budget, Client, Part
from node.web.http.channel import Channel, Message, Piece
from node.web.http.server import HttpRequest, Identify
from node.web.state.app_state import AppState
from node.web.state.feed import (
    BATCH_SECONDS,
    HEARTBEAT_SECONDS,
    LARGE_CROWD,
    LARGE_STALE_SECONDS,
    NextRoll,
    TableFeed,
    Viewer,
)
from node.web.state.messages import (
    AppMessage,
    DiceMessage,
    ErrorMessage,
    Heartbeat,
    Hello,
    JoinMessage,
    JoinReply,
    LiveRequest,
    NodeMessage,
    ReplyMessage,
    RequestId,
)
from transport.wakeup import wait_for_tick

HELLO_SECONDS = 30
"""The time for the first message, which includes the wait for its turn."""
REQUESTS_MAX = 16
"""The most requests of one socket that wait for their results."""
REQUEST_BYTES = 8 << 10
"""The memory of a small request that waits."""
REQUEST_COPIES = 8
"""The further memory of a decoded request, as a multiple of its size."""
RENEWALS_PER_SECOND = 512
"""The most join requests that are renewed in a second, each in turn.

A hall's budget has room for 11,000 sockets, so a request is renewed within `PHONE_REQUEST_MS`.
"""
SEATED_RENEWAL_SECONDS = 8
"""How long a request with a place in a hall's lobby skips its turns, unless the lobby changes.

Together with the wait for the next turn, this is less than `PHONE_REQUEST_MS`.
"""
ADMISSION_SECONDS = 60
"""How often a seat that makes requests is admitted again, which keeps its address known."""
SHARED_MESSAGES_PER_TURN = 1_024
"""The sockets that get a heartbeat or the dice in one turn.

A busy node grants few turns, and a late heartbeat makes a page reconnect.
"""


def _encode(message: NodeMessage) -> Message:
    is_random = isinstance(message, ReplyMessage)  # A reply is mostly the hashes of a proof.
    return (Piece(msgspec.json.encode(message), is_random=is_random),)


class _Keepalive(NamedTuple):
    """The heartbeat that a socket gets after `seconds` without a message."""

    seconds: int
    message: Message


_DEFAULT_KEEPALIVE = _Keepalive(HEARTBEAT_SECONDS, _encode(Heartbeat(timeout_ms=4_500)))
"""What a client assumes until a heartbeat says otherwise."""
_CROWD_KEEPALIVE = _Keepalive(
    LARGE_STALE_SECONDS + HEARTBEAT_SECONDS, _encode(Heartbeat(timeout_ms=25_000))
)
"""While a large crowd plays, it needs no heartbeats beside its updates."""


class _Head(msgspec.Struct, frozen=True):
    """The fields that are needed to answer a message, even if the others are invalid."""

    type: str
    id: RequestId | None = None


class _Server(Protocol):
    """What sessions use of their `BaseServer`."""

    budget: Budget

    def visitor(self, request: HttpRequest) -> Visitor: ...

    def admission_version(self) -> object: ...

    def check_caller(self, route: Route) -> None: ...

    def report_bug(self, error: Exception) -> OperatorError: ...


class _JoinRequest(Protocol):
    @property
    def id(self) -> int: ...

    @property
    def envelope(self) -> bytes: ...

    def renew(self, caller: Any) -> JoinReply | None: ...  # noqa: ANN401  # a `Guest`


@dataclass
class _LatestJoin:
    """The join request that one key has last sent on any socket, or `b""` if it has withdrawn.

    A socket can look open for minutes after its phone has lost it, and must not undo what follows.
    """

    key: bytes
    envelope: bytes = b""


class _Application(NamedTuple):
    """A join request that a session keeps alive, and the result that it has last sent."""

    request: _JoinRequest
    result: JoinReply
    latest: _LatestJoin


class LiveSessions:
    """All live sockets of one server. They get updates while `run` runs.

    Attributes:
        server: Admits the sockets.
        routes: The requests that a socket carries, by their `type`.
        admitted: The sessions whose `hello` was accepted.
        count: Their number.
        is_hall: True once the server has served a hall. Only then do many sockets lengthen the
            heartbeat interval, so that a stranger's sockets cannot delay a party's failover.
        applicants: Those with a join request, the one that is renewed next first.
        latest_joins: By the identity keys of those requests.
        called_rolls: The last roll for which a phone has called, by the slot of its session.
    """

    def __init__(self, server: _Server, routes: Sequence[Route]) -> None:
        """Serve those of the `routes` that declare a `LiveRequest`."""
        self.server = server
        self.routes = {
            route.request.__struct_config__.tag: route
            for route in routes
            if issubclass(route.request, LiveRequest)
        }
        self.admitted: dict[LiveSession, None] = {}
        self.count = Watched(0)
        self.is_hall = False
        self.applicants = OrderedDict[LiveSession, None]()
        self.latest_joins = WeakValueDictionary[bytes, _LatestJoin]()
        self.called_rolls: dict[int, NextRoll] = {}
        self._app: tuple[AppState | None, Message] = None, ()

    async def serve(self, request: HttpRequest, channel: Channel, identify: Identify) -> None:
        """Serve the socket that `request` has opened, until it ends."""
        await LiveSession(self, request, channel, identify).run()

    @property
    def keepalive(self) -> _Keepalive:
        """The heartbeat for the current number of sockets."""
        return _CROWD_KEEPALIVE if self.server.budget.is_crowded else _DEFAULT_KEEPALIVE

    def app_message(self, state: AppState) -> Message:
        """Return the message with `state`, which is encoded once for all sessions."""
        if self._app[0] is not state:
            self._app = state, _encode(AppMessage(state))
        return self._app[1]

    async def run(self, app: Watched[AppState]) -> None:
        """Push the changes of `app`, renew join requests and send heartbeats, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_app, app)
            while True:
                await self.count.wait_for(bool)
                await wait_for_tick()
                self.server.budget.is_crowded = self.is_hall and len(self.admitted) > LARGE_CROWD
                for session in [*islice(self.applicants, RENEWALS_PER_SECOND)]:
                    self.applicants.move_to_end(session)
                    session.renew_soon()
                await self._send_heartbeats()

    async def _follow_app(self, app: Watched[AppState]) -> None:
        while True:
            lobby, changed = app.value.lobby, app.changed
            for session in self.admitted:
                session.wake()
            if lobby and len(lobby.players) > RAIL_PLAYERS:
                await trio.sleep(BATCH_SECONDS)
            await changed.wait()

    async def _send_heartbeats(self) -> None:
        """Send heartbeats without the clients' own turns, which may be far off.

        Otherwise a crowd's pages would reconnect to a busy node, and each would cost a whole state.
        """
        now, keepalive = trio.current_time(), self.keepalive
        quiet = [session for session in self.admitted if session.needs_heartbeat(now, keepalive)]
        quiet.sort(key=lambda session: session.client.part)
        for start in range(0, len(quiet), SHARED_MESSAGES_PER_TURN):
            async with self.server.budget.entrance_turn():
                for session in quiet[start : start + SHARED_MESSAGES_PER_TURN]:
                    if session in self.admitted and session.needs_heartbeat(now, keepalive):
                        session.send_heartbeat()

    async def send_dice(self, dice: DiceMessage) -> None:
        """Send the dice to all sockets, seats first, and charge that as heartbeats are charged.

        The first sockets wait for no turn, in which the replica would settle the whole roll.
        """
        message, budget = _encode(dice), self.server.budget
        with budget.ticket():
            sessions = sorted(self.admitted, key=lambda session: session.client.part)
            for start in range(0, len(sessions), SHARED_MESSAGES_PER_TURN):
                if start:
                    await budget.next_turn(goes_ahead=True)
                for session in sessions[start : start + SHARED_MESSAGES_PER_TURN]:
                    session.send_dice(message)


class LiveSession:
    """One live socket."""

    _visitor: Visitor

    def __init__(
        self, sessions: LiveSessions, request: HttpRequest, channel: Channel, identify: Identify
    ) -> None:
        """Create a session, which sends nothing before it has admitted a `hello`."""
        self._sessions, self._server = sessions, sessions.server
        self._request, self.channel, self._identify = request, channel, identify
        self._budget = self._server.budget
        self._scope = trio.CancelScope(relative_deadline=HELLO_SECONDS)
        self._keepalive = _DEFAULT_KEEPALIVE
        self._heartbeat_due_at = trio.current_time() + _DEFAULT_KEEPALIVE.seconds
        self._viewer = Viewer()
        self._watched: TableFeed | None = None
        self._admitted_at: object = None  # The server's `admission_version`.
        self._admitted_until = -math.inf
        self._sent_app: AppState | None = None
        self._application: _Application | None = None
        self._applied_at = -math.inf  # When that request was last made or renewed.
        self._waiting: list[int] = []  # The memory of each request that waits for its result.
        self._push_payer: Client | None = None  # Set while a push waits for its turn.
        self._owes_push = self._owes_renewal = False

    @property
    def client(self) -> Client:
        """Who is charged for the socket."""
        return self.channel.ticket.client

    @property
    def phone(self) -> bytes:
        """The identity key that has proven a seat or is asking for one, or else `b""`."""
        if self.client.part is Part.SEATS:
            return bytes.fromhex(self.client.name)
        return b"" if self._application is None else self._application.latest.key

    async def run(self) -> None:
        """Handle the client's messages in their order, until one side ends the socket."""
        self.channel.on_drained, self.channel.is_urgent = self._on_drained, self._is_urgent
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    try:
                        while True:
                            await self._handle(await self.channel.receive(), nursery)
                    except trio.EndOfChannel:
                        self._scope.cancel()
                    except OperatorError as error:
                        self.refuse(error)
        finally:
            self._leave()

    def refuse(self, error: OperatorError) -> None:
        """Tell the client why, and end the socket."""
        self._send_error(0, error)
        self._scope.cancel()

    def _leave(self) -> None:
        self.channel.on_drained, self.channel.is_urgent = lambda: None, lambda: False
        self._stop_watching()
        self._keep(None)
        if self._push_payer is not None:
            self._budget.withdraw(self._push_payer, self._push)
        if self in self._sessions.admitted:
            del self._sessions.admitted[self]
            self._count_viewers()

    def _count_viewers(self) -> None:
        for count in self._sessions.count, self._visitor.app_viewers:
            count.set(len(self._sessions.admitted))

    def _admit(self) -> None:
        """Decide who the client is now, as for an HTTP request. Raises `OperatorError` to refuse.

        This is repeated, because a phone gains and loses its seat, and the owner changes tables.
        """
        client, request = self._identify(self._request)
        self._visitor = self._server.visitor(request)
        self._admitted_at = self._server.admission_version()
        self._admitted_until = trio.current_time() + ADMISSION_SECONDS
        self._hold(client)

    def _is_admitted_seat(self) -> bool:
        return (
            self.client.part is Part.SEATS
            and trio.current_time() < self._admitted_until
            and self._admitted_at == self._server.admission_version()
        )

    def _hold(self, client: Client) -> None:
        self.channel.hold(client, sum(self._waiting) + self._viewer.seat_bytes)

    def _send(self, message: Message) -> None:
        if not self._scope.cancel_called:
            self.channel.send(message)
            self._heartbeat_due_at = trio.current_time() + self._keepalive.seconds

    def _send_error(self, request_id: int, error: OperatorError) -> None:
        self._send(
            _encode(ErrorMessage(request_id, str(error), error.code, text_of(error.wording)))
        )

    # The client's messages.

    async def _handle(self, text: bytes, nursery: trio.Nursery) -> None:
        """Start on one message. Raises `OperatorError` to end the socket."""
        with decoding("message"):
            check_json_limits(text)
            head = msgspec.json.decode(text, type=_Head)
            hello = msgspec.json.decode(text, type=Hello) if head.type == "hello" else None
        if hello is not None:
            await self._greet(hello)
            return
        if head.id is None or self not in self._sessions.admitted:
            raise OperatorError("send a `hello`, and then requests with an `id`", ErrorCode.INVALID)
        if head.type == "join" or not self._is_admitted_seat():
            self._admit()
        try:
            request = self._decode(head.type, text)
            if head.type == "join":
                await self._join(request)
                return
            if request.needs_table:  # If their tasks waited, requests would lose their order.
                await self._visitor.wait_for_table()
            if head.type == "action":
                await self._let_taps_pass(request)
        except OperatorError as error:
            self._send_error(head.id, error)
            return
        self._waiting.append(size := REQUEST_BYTES + REQUEST_COPIES * len(text))
        self._hold(self.client)
        nursery.start_soon(self._answer, request, size)

    async def _greet(self, hello: Hello) -> None:
        """Admit the client as if its credentials had been in the request, and start afresh."""
        query = urlencode({"invite": hello.invite, "pass": hello.seat_pass})
        headers = {"host": self._request.headers.get("host", "")}
        if hello.token:
            headers["authorization"] = f"Bearer {hello.token}"
        self._request = replace(self._request, query=query, headers=headers)
        self._admit()
        self._scope.deadline = math.inf
        if self._keepalive is not self._sessions.keepalive:
            self.send_heartbeat()
        if self._visitor.node.table is not None:
            await self._visitor.feed.refresh()
        self._stop_watching()
        self._viewer = Viewer(self._visitor.viewer(hello.key))
        self._sessions.admitted[self] = None
        self._count_viewers()
        payer = self.channel.ticket.payer
        if payer.part is Part.KNOWN and self.client.part is Part.SEATS:
            # A seat has reconnected, and cannot tap before it has the state. The state goes to the
            # front of the queue in which the `hello` waited. Taps wait in another queue.
            self._push_soon(payer, goes_ahead=True)
        else:
            self.wake()

    def _decode(self, kind: str, text: bytes) -> Any:  # noqa: ANN401  # any `LiveRequest`
        if (route := self._sessions.routes.get(kind)) is None:
            raise OperatorError(f"no such request: {kind[:40]!r}", ErrorCode.NOT_FOUND)
        self._server.check_caller(route)
        if len(self._waiting) >= REQUESTS_MAX:
            raise OperatorError(
                f"{REQUESTS_MAX} requests are waiting for their results: try again in a moment",
                ErrorCode.RATE_LIMITED,
            )
        with decoding():
            return msgspec.json.decode(text, type=route.request)

    async def _answer(self, request: Any, size: int) -> None:  # noqa: ANN401  # any `LiveRequest`
        with self._budget.ticket(self.client):
            try:
                self._send(_encode(ReplyMessage(request.id, await request.handle(self._visitor))))
            except OperatorError as error:
                self._send_error(request.id, error)
            except Exception as error:  # noqa: BLE001  # The server reports it.
                self._send_error(request.id, self._server.report_bug(error))
            self._waiting.remove(size)
            self._hold(self.client)

    # The shooter's call for a roll.

    @property
    def _own_roll(self) -> NextRoll | None:
        """The next roll, if the client has proven the seat of its shooter."""
        roll = self._viewer.own_roll
        return roll if roll and self.phone == self._viewer.member else None

    def _is_urgent(self) -> bool:
        """Return True if the client is the shooter, and has not called for the next roll yet."""
        roll = self._own_roll
        return roll is not None and roll != self._sessions.called_rolls.get(roll.session)

    async def _let_taps_pass(self, request: Any) -> None:  # noqa: ANN401  # a `ForwardAction`
        """Hold a call for a roll until the taps that have arrived before it are with the replica.

        Only the first call for a roll ends the batch of a crowd. A further one has waited for it.
        """
        roll, table = self._own_roll, self._visitor.node.table
        if roll is None or table is None or not request.calls_roll(table):
            return
        with self._budget.without_batches() if self._is_urgent() else nullcontext():
            self._sessions.called_rolls[roll.session] = roll
            await self._budget.yield_to_seats()

    # The join request.

    async def _join(self, request: Any) -> None:  # noqa: ANN401  # a `JoinAsGuest`
        self._keep(None)
        result = await request.handle(self._visitor)
        self._send(_encode(ReplyMessage(request.id, result)))
        if result.status != "moved" and (key := request.signer()):
            latest = self._sessions.latest_joins.setdefault(key, _LatestJoin(key))
            latest.envelope = b"" if request.withdraw else request.envelope
            self._keep(_Application(request, result, latest))

    def _keep(self, application: _Application | None) -> None:
        if application is None or application.result.is_final:
            self._application = None
            self._sessions.applicants.pop(self, None)
        else:
            self._application, self._applied_at = application, trio.current_time()
            self._sessions.applicants[self] = None

    def renew_soon(self) -> None:
        """Repeat the join request with the next push, unless it has no need of that yet."""
        is_seated = self._application is not None and self._application.result.status == "seated"
        is_recent = trio.current_time() < self._applied_at + SEATED_RENEWAL_SECONDS
        if not (self._sessions.is_hall and is_seated and is_recent):
            self._owes_renewal = True
            self.wake()

    def _renew(self) -> None:
        self._owes_renewal = False
        if self._application is not None and self.channel.probe():
            request, last, latest = self._application
            self._applied_at = trio.current_time()
            is_latest = request.envelope == latest.envelope
            result = request.renew(self._visitor) if is_latest else JoinReply("done")
            if result is not None and result != last:
                self._send(_encode(JoinMessage(request.id, result)))
                self._keep(_Application(request, result, latest))

    # Pushes.

    def needs_heartbeat(self, now: float, keepalive: _Keepalive) -> bool:
        """Return True if the socket is quiet at `now`, or has yet to learn `keepalive`."""
        return self._heartbeat_due_at < now or self._keepalive is not keepalive

    def send_heartbeat(self) -> None:
        """Send a heartbeat, unless other messages wait."""
        if not self.channel.is_behind:
            self._keepalive = self._sessions.keepalive
            self._send(self._keepalive.message)

    def send_dice(self, message: Message) -> None:
        """Send a `DiceMessage` if the client has a state of the table, and no messages wait."""
        if self._watched is not None and not self.channel.is_behind:
            self._send(message)

    def wake(self) -> None:
        """Send what has changed, once the client has read the earlier messages and has a turn."""
        part, name = self.client
        self._push_soon(Client(Part.STREAMS if part is Part.SEATS else part, name))

    def _push_soon(self, payer: Client, *, goes_ahead: bool = False) -> None:
        self._owes_push = True
        if self._push_payer is None and not self.channel.is_behind:
            self._push_payer = payer
            self._budget.submit(payer, self._push, goes_ahead=goes_ahead)

    def _on_drained(self) -> None:
        if self._owes_push:
            self.wake()

    def _push(self) -> None:
        self._push_payer, self._owes_push = None, False
        try:
            if self._admitted_at != self._server.admission_version():
                self._admit()
            self._push_app()
            if self._visitor.app.value.stage == "table":
                self._push_table()
            if self._owes_renewal:
                self._renew()
        except OperatorError as error:
            self.refuse(error)
        except Exception as error:  # noqa: BLE001  # It must not crash the node.
            self.refuse(self._server.report_bug(error))

    def _push_app(self) -> None:
        state = self._visitor.app.value
        if state is self._sent_app:
            return
        self._admit()
        if state.stage != "table":
            self._stop_watching()
        self._sent_app, self._owes_renewal = state, True
        self._send(self._sessions.app_message(state))

    def _push_table(self) -> None:
        feed = self._visitor.feed
        if feed is not self._watched:
            self._stop_watching()
            self._watched, self._viewer = feed, Viewer(self._viewer.member)
            feed.watch(self._viewer, self.wake, self._sessions.send_dice)
        viewer = self._viewer
        place, seat_bytes = viewer.place, viewer.seat_bytes
        message = feed.next_message(viewer)
        if viewer.place != place:
            self._admit()
            self._owes_renewal = True
        elif viewer.seat_bytes != seat_bytes:
            self._hold(self.client)
        if message:
            self._send(message)

    def _stop_watching(self) -> None:
        if self._watched is not None:
            self._watched.unwatch(self._viewer.member, self.wake)
            self._watched = None
