"""How a request of the API is declared.

A request is a struct with the method `handle`, whose return type is the type of the reply. The
decorator `Routes.add` says where it is served and who may call it. Routing, decoding and the
OpenAPI file all follow from that declaration. HTTP, the live socket, the guest link and the local
socket only carry requests. `requests.py` has examples.
"""

import enum
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from node.clock import monotonic_ms
from node.errors import ErrorCode, OperatorError
from transport.rate_limit import TokenBucket

if TYPE_CHECKING:  # `simulate` parses commands, but runs no node.
    from node.lifecycle.node import Node

OPERATIONS_PER_SECOND = 2_000
"""Sustained rate limit per client: more than any player needs, less than a table can finalize."""
OPERATIONS_BURST = 8_192
ERROR_CHARS_MAX = 400
ALL_FIELDS = "*"
"""Value of `Route.body` that means that the HTTP body is a JSON object of the request's fields."""


class Callers(enum.Flag):
    """Who may make a request: the player who runs the node, or the guests at its table."""

    OWNER = enum.auto()
    GUESTS = enum.auto()
    EVERYONE = OWNER | GUESTS


def operation_rate() -> TokenBucket:
    """Return the rate limit of a new client."""
    return TokenBucket(OPERATIONS_PER_SECOND, OPERATIONS_BURST)


class Caller(msgspec.Struct, frozen=True):
    """One client of a node, with its rate limit."""

    node: Node
    rate: TokenBucket = msgspec.field(default_factory=operation_rate)

    def phone_link(self) -> str:
        """Return the URL at which the node serves phones now, or "" if it serves none."""
        return ""

    def charge(self, operations: int) -> None:
        """Count operations toward this client's rate limit; raise `OperatorError` if over it."""
        if wait_ms := self.rate.take(operations, monotonic_ms()):
            raise OperatorError(
                f"rate limit exceeded: a client may submit {OPERATIONS_PER_SECOND} "
                f"operations per second; retry these {operations} in {wait_ms} ms",
                ErrorCode.RATE_LIMITED,
            )


class Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Base class of API requests. The docstring of each is its description in the OpenAPI file.

    Start the name of a subclass with `Get` only if the request is safe to repeat, because
    `ControlClient` sends such requests again after a disconnect.
    """


class Handled[CallerT, Reply](Protocol):
    """Structural type of an API request: any object with a `handle` method.

    It is generic in the type of the caller and in the type of the reply.
    """

    async def handle(self, caller: CallerT) -> Reply:
        """Carry out the request. Raises `OperatorError` to refuse it."""
        ...


def reply_type(request: type[Any]) -> Any:  # noqa: ANN401  # any annotation
    """Return the type of the reply to a type of request."""
    return request.handle.__annotations__["return"]


class Route(msgspec.Struct, frozen=True):
    """A request's HTTP route, and who may call it.

    Attributes:
        request: The type of the request. Its name identifies it on the local socket.
        method: The HTTP method, or "" if the local socket or the live socket serves it.
        path: The URL path below the API's root. A segment `{name}` is a field of the request.
        callers: Who may make the request.
        body: The name of the request field that is sent as the HTTP body, as JSON.
            `ALL_FIELDS` puts all fields in the body, and "" means no body.
            Fields that are not in the body are parameters in the URL.
        media_type: The media type of a reply that is not JSON, or "".
    """

    request: type[Any]
    method: str
    path: str
    callers: Callers
    body: str
    media_type: str

    def decode(self, fields: Mapping[str, object]) -> Handled[Any, object]:
        """Return the request with these fields. Raises `OperatorError` if they are invalid."""
        with decoding():
            request: Handled[Any, object] = msgspec.convert(fields, self.request)
        return request


class Routes(list[Route]):
    """The routes that one module declares."""

    def add[RequestType: type[Request]](
        self,
        http: str = "",
        *,
        callers: Callers = Callers.OWNER,
        body: str = "",
        media_type: str = "",
    ) -> Callable[[RequestType], RequestType]:
        """Return a class decorator that registers a type of request as a route.

        `http` is the HTTP method and path, such as `GET /table`, or "" if the request has
        none. `Route` describes the other arguments.
        """
        method, _, path = http.partition(" ")

        def declare(request: RequestType) -> RequestType:
            self.append(Route(request, method, path, callers, body, media_type))
            return request

        return declare


@contextmanager
def decoding(what: str = "request") -> Iterator[None]:
    """Turn the errors of decoding a client's data into an `OperatorError` that names `what`."""
    try:
        yield
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise OperatorError(
            f"invalid {what}: {str(error)[:ERROR_CHARS_MAX]}", ErrorCode.INVALID
        ) from None
