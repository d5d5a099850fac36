"""The messages of the live socket (docs/api.md). `requests.py` declares the requests among them."""

from typing import Annotated, Any, ClassVar, Literal, TypeAlias

import msgspec
from msgspec import Meta

from node.control.api import Request
from node.errors import ErrorCode
from node.group.admission.policy import NameTaken
from node.texts import Text, Wording
from node.web.state.app_state import AppState

RequestId: TypeAlias = Annotated[int, Meta(ge=1, le=2**53 - 1)]
ShortText: TypeAlias = Annotated[str, Meta(max_length=256)]


class Hello(msgspec.Struct, frozen=True, tag="hello", forbid_unknown_fields=True):
    """A client's first message, which says who it is. A later one replaces it.

    Attributes:
        token: The owner's token.
        invite: The secret from a guest's link.
        key: A guest's identity key in hexadecimal. It needs no proof, because the players at a
            table have no private state.
        seat_pass: Proves a guest's seat to the budget.
    """

    token: ShortText = ""
    invite: ShortText = ""
    key: ShortText = ""
    seat_pass: ShortText = msgspec.field(default="", name="pass")


class LiveRequest(Request, frozen=True):
    """Base class of the requests on a live socket. The `tag` of each is its `type`."""

    needs_table: ClassVar[bool] = True
    """False if the request is also answered in a lobby, instead of waiting for the table."""

    id: RequestId


class JoinReply(msgspec.Struct, frozen=True):
    """The state of a phone's join request.

    Attributes:
        status: `seated` in the lobby, `waiting` for an approval or a seat, `refused`, or `done` if
            the phone is a member or has withdrawn. `moved` means that the node has gone to another
            lobby or table, so the page must sign a new request for that one.
        refused: The reason for a refusal in English, or "".
        text: The same reason, if it can be translated.
        held: Why the phone has to wait for a seat, or "".
        taken: Present if a request with `new_seat` is refused because of its name.
    """

    status: Literal["seated", "waiting", "refused", "done", "moved"]
    refused: str = ""
    taken: NameTaken | msgspec.UnsetType = msgspec.UNSET
    held: Wording = ""
    text: Text | msgspec.UnsetType = msgspec.UNSET

    @property
    def is_final(self) -> bool:
        """True if the node does not keep the request."""
        return self.status not in {"seated", "waiting"}


class AppMessage(msgspec.Struct, frozen=True, tag="app"):
    """The app's whole state."""

    state: AppState


class TableMessage(msgspec.Struct, frozen=True, tag="table"):
    """A JSON merge patch to the table's document, or with `reset` to an empty one.

    With `reset` comes the `key` for whose seat the document is, or "" if the `hello` had none.
    """

    patch: dict[str, Any]
    reset: bool = False
    key: str = ""


class DiceMessage(msgspec.Struct, frozen=True, tag="dice"):
    """The dice of a roll, which a large crowd gets ahead of the states with its payouts.

    They have no proof, like a view's `early_roll`.

    Attributes:
        chain: The table id in hexadecimal.
        height: The final block that has closed the betting, or else the one that has paid the roll.
        session: The session's slot.
        serial: The session's serial number.
        number: The number of the roll in its session, from 1.
    """

    chain: str
    height: int
    session: int
    serial: int
    number: int
    dice: tuple[int, ...]


class ReplyMessage(msgspec.Struct, frozen=True, tag="reply"):
    """The result of the request `id`."""

    id: int
    result: Any


class ErrorMessage(msgspec.Struct, frozen=True, tag="error"):
    """Why the request `id` has failed or, if that is 0, why the node closes the socket."""

    id: int
    error: str
    code: ErrorCode
    text: Text | msgspec.UnsetType = msgspec.UNSET


class JoinMessage(msgspec.Struct, frozen=True, tag="join"):
    """A new result of the join request `id`."""

    id: int
    result: JoinReply


class Heartbeat(msgspec.Struct, frozen=True, tag="heartbeat"):
    """Shows that a quiet socket works. A page cannot see the pings of a WebSocket.

    From now on, the socket is dead if no message arrives for `timeout_ms`.
    """

    timeout_ms: int


NodeMessage: TypeAlias = (
    AppMessage | TableMessage | DiceMessage | ReplyMessage | ErrorMessage | JoinMessage | Heartbeat
)
