"""What anybody may ask of a running node: requests and answers as records, and the checks between.

A terminal or bot in the node's process, the control socket and pages all come through `Control.ask`, so
all of them may do the same and are refused the same. How a request came here is none of its business:
lines and sockets are in `node/runtime/control_socket.py`.
"""

import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Annotated, Any, TypeAlias, TypeVar

import msgspec
import trio

from node.errors import NodeEndedError, OperatorError
from node.game.receipts import Receipt
from node.network.address_book import is_guest_address
from node.replica.effects import Answer
from node.replica.mempool import AnyOperation
from node.replica.rate_limit import TokenBucket
from node.runtime.events import EVENTS, VIEW_EVENTS, Event, EventSource, Final
from node.runtime.guest_actions import RELAYED_BYTES_MAX
from node.runtime.runtime import ProtocolRuntime
from node.views.diagnosis import facts_of
from node.views.table import TableView

log = logging.getLogger(__name__)

OPERATIONS_MAX = 4_096
OPERATIONS_PER_SECOND = 2_000
"""Of one user, in the long run: more than any player means, less than the table settles."""
OPERATIONS_BURST = 8_192
SENTENCE_CHARS_MAX = 400

Id = Annotated[int, msgspec.Meta(ge=0, le=2**53 - 1)]


class _Request(
    msgspec.Struct, frozen=True, kw_only=True, tag_field="do", forbid_unknown_fields=True
):
    """`id` is for who asks several things at once over one connection: the answer carries it."""

    id: Id = 0


class GetView(_Request, frozen=True, tag="view"):
    """Ask for the table as the player here sees it; `session` is the game to show, -1 any.

    It shows the last six rolls, and those behind roll `since`, 64 at most; -1 asks for no more.
    `member` is the identity key of somebody else who looks, a member or not.
    """

    session: Annotated[int, msgspec.Meta(ge=-1)] = -1
    since: Annotated[int, msgspec.Meta(ge=-1)] = -1
    member: Annotated[bytes, msgspec.Meta(max_length=32)] = b""


class GetStatus(_Request, frozen=True, tag="status"):
    """Ask for what the node has done and whom it is linked to."""


class GetDiagnosis(_Request, frozen=True, tag="why"):
    """Ask why nothing moves."""


class Submit(_Request, frozen=True, tag="submit"):
    """Submit operations together; answered when each is refused or final."""

    operations: Annotated[tuple[AnyOperation, ...], msgspec.Meta(max_length=OPERATIONS_MAX)]


class Relay(_Request, frozen=True, tag="relay"):
    """Pass on an action that a member signed elsewhere (PROTOCOL 11.8); answered when it is final.

    The same one may be asked for again: it counts once, and has one answer.
    """

    envelope: Annotated[bytes, msgspec.Meta(max_length=RELAYED_BYTES_MAX)]


class GetInvite(_Request, frozen=True, tag="invite"):
    """Ask for an invite to this table, for one person."""


class OpenDoor(_Request, frozen=True, tag="door"):
    """Say where guests come in with a browser, such as 192.168.1.20:7777; the others are told."""

    at: str


class Stop(_Request, frozen=True, tag="stop"):
    """End the node in good order."""


class Watch(_Request, frozen=True, tag="watch"):
    """Ask for every event from now on, or for those of the kinds named in `only`.

    It is answered by `Control.watch`, with events for as long as somebody takes them.
    """

    only: tuple[str, ...] = ()


class ViewReply(msgspec.Struct, frozen=True):
    """The table."""

    view: TableView


class StatusReply(msgspec.Struct, frozen=True):
    """What the node says of itself, as plain values."""

    status: dict[str, Any]


class DiagnosisReply(msgspec.Struct, frozen=True):
    """Why nothing moves, as plain values: `player` and `developer` are a sentence each."""

    why: dict[str, Any]


class SubmitReply(msgspec.Struct, frozen=True):
    """What became of each operation: the height of its block, 0 if refused here, and its receipt."""

    answers: tuple[tuple[int, Receipt], ...]


class InviteReply(msgspec.Struct, frozen=True):
    """An invite for one person."""

    invite: str


class DoorReply(msgspec.Struct, frozen=True):
    """The others are told that guests come in here."""

    door: str


class StopReply(msgspec.Struct, frozen=True):
    """The node ends."""

    stopping: bool


Request: TypeAlias = (
    GetView | GetStatus | GetDiagnosis | Submit | Relay | GetInvite | OpenDoor | Stop
)
Reply: TypeAlias = (
    ViewReply | StatusReply | DiagnosisReply | SubmitReply | InviteReply | DoorReply | StopReply
)
REPLIES: dict[type[Request], type[Reply]] = {
    GetView: ViewReply,
    GetStatus: StatusReply,
    GetDiagnosis: DiagnosisReply,
    Submit: SubmitReply,
    Relay: SubmitReply,
    GetInvite: InviteReply,
    OpenDoor: DoorReply,
    Stop: StopReply,
}
_decode_request = msgspec.json.Decoder(Request | Watch).decode
R = TypeVar("R", bound=Reply)


class NodeAccess(ABC):
    """A node as its users know it, in this process or in another. Several tasks may call it at once.

    Every method raises `OperatorError` with the node's sentence, `NodeEndedError` when it is gone.
    """

    @abstractmethod
    async def ask(self, request: Request) -> Reply:
        """Return the answer to a request, of the kind that `REPLIES` names."""

    @abstractmethod
    def watch(self, *kinds: type[Event]) -> AbstractAsyncContextManager[EventSource]:
        """Open a source of all events from now on, or of those of some kinds."""

    async def view(self, session: int = -1, since: int = -1, member: bytes = b"") -> TableView:
        """Return the table as the player at the node sees it, with this game if it is open.

        With `since` the rolls behind that one are in it, not only the last six. With the identity key
        of a `member` it is the table as that one sees it.
        """
        request = GetView(session=session, since=since, member=member)
        return (await self._get(request, ViewReply)).view

    async def see(self, condition: Callable[[TableView], bool]) -> TableView:
        """Return the first view of which the condition is true, looking again at whatever happens."""
        async with self.watch(*VIEW_EVENTS) as events:
            while not condition(view := await self.view()):
                await news(events, view)
        return view

    async def status(self) -> dict[str, Any]:
        """Return what the node has done, its peers, and whether it halted."""
        return (await self._get(GetStatus(), StatusReply)).status

    async def why(self) -> dict[str, Any]:
        """Return why nothing moves: `player` and `developer` are a sentence each."""
        return (await self._get(GetDiagnosis(), DiagnosisReply)).why

    async def submit(self, operations: Sequence[AnyOperation]) -> list[Answer]:
        """Submit operations together; answers in order, the tickets count them from 0."""
        return _answers(await self._get(Submit(operations=tuple(operations)), SubmitReply))

    async def relay(self, envelope: bytes) -> list[Answer]:
        """Pass on an action that a member signed elsewhere; answers as from `submit`."""
        return _answers(await self._get(Relay(envelope=envelope), SubmitReply))

    async def invite(self) -> str:
        """Return an invite to the node's table, for one person."""
        return (await self._get(GetInvite(), InviteReply)).invite

    async def open_door(self, at: str) -> None:
        """Tell the table where guests come in here with a browser."""
        await self.ask(OpenDoor(at=at))

    async def stop(self) -> None:
        """End the node in good order."""
        await self.ask(Stop())

    async def _get(self, request: Request, kind: type[R]) -> R:
        reply = await self.ask(request)
        assert isinstance(reply, kind), f"{type(reply).__name__} to {type(request).__name__}"
        return reply


def _answers(reply: SubmitReply) -> list[Answer]:
    return [Answer(ticket, *answer) for ticket, answer in enumerate(reply.answers)]


async def news(events: EventSource, view: TableView) -> None:
    """Wait until something happens that this view does not show yet."""
    while isinstance(event := await events.receive(), Final) and event.height <= view.height:
        pass


class Control(NodeAccess):
    """What one user may do at the node of this process."""

    def __init__(self, runtime: ProtocolRuntime) -> None:
        """Let somebody use a node; what one user submits is bounded for each alone."""
        self._runtime = runtime
        self._rate = TokenBucket(OPERATIONS_PER_SECOND, OPERATIONS_BURST)

    async def ask(self, request: Request) -> Reply:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Check a request, do it, and return the answer."""
        runtime = self._runtime
        if runtime.ended.is_set():
            raise NodeEndedError
        match request:
            case GetView(session=session, since=since, member=member):
                shown = None if session < 0 else session
                return ViewReply(runtime.view(shown, None if since < 0 else since, member))
            case GetStatus():
                return StatusReply(runtime.status())
            case GetDiagnosis():
                return DiagnosisReply(facts_of(runtime.diagnosis()))
            case Submit(operations=operations):
                # A record made here has the types that it says, but nobody has looked at its bounds.
                parse_request(msgspec.json.encode(request))
                self._check_rate(len(operations))
                answers = await runtime.submit(operations)
                return SubmitReply(tuple((answer.height, answer.receipt) for answer in answers))
            case Relay(envelope=envelope):
                self._check_rate(1)
                height, receipts = await runtime.relay(envelope)
                return SubmitReply(tuple((height, receipt) for receipt in receipts))
            case GetInvite():
                return InviteReply(runtime.invite())
            case OpenDoor(at=at):
                if not is_guest_address(at):
                    raise OperatorError(f"{at[:40]!r} is not an IPv4 address with a port")
                runtime.open_door(at)
                return DoorReply(at)
            case Stop():
                log.info("stopping, as one of its users asks")
                runtime.stop()
                return StopReply(stopping=True)

    def _check_rate(self, operations: int) -> None:
        now_ms = round(trio.current_time() * 1000)
        if wait_ms := self._rate.take(operations, now_ms):
            raise OperatorError(
                f"one client may submit {OPERATIONS_PER_SECOND} operations in a second, "
                f"and {operations} now are too many: try again in {wait_ms} ms"
            )

    @asynccontextmanager
    async def watch(self, *kinds: type[Event]) -> AsyncIterator[EventSource]:  # type: ignore[explicit-override]  # typing.override is 3.12
        """Open a source of events; `OperatorError` if too many watch already."""
        with self._runtime.events.subscribe(*kinds) as events:
            yield events


def parse_request(data: bytes) -> Request | Watch:
    """Return the request that a JSON object holds; raises `OperatorError`."""
    try:
        request: Request | Watch = _decode_request(data)
    except msgspec.DecodeError as error:
        problem = str(error)[:SENTENCE_CHARS_MAX]
        raise OperatorError(f"the request cannot be read: {problem}") from None
    return request


def kinds_of(names: Sequence[str]) -> tuple[type[Event], ...]:
    """Return the events of these names; raises `OperatorError`."""
    for name in names:
        if name not in EVENTS:
            raise OperatorError(f"no event is called {name!r}; there are {', '.join(EVENTS)}")
    return tuple(EVENTS[name] for name in names)
